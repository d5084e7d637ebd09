//! Options of a consumer.

use std::time::Duration;

use ottla_protocol::wire::Str;

use crate::client::Client;
use crate::error::Error;
use crate::group::GroupOptions;
use crate::retry::TIMEOUT_MAX;
use crate::share::ShareOptions;

use super::Consumer;

/// Where to start reading without a valid position: none was committed, or it is beyond the end of the log.
///
/// If the records at a position have been deleted, reading continues at the start of the log, unless this is
/// [`StartAt::Nowhere`]. The consumer logs a warning, and counts them in
/// [`ConsumerStatistics::missed`](crate::ConsumerStatistics::missed).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartAt {
    /// At the first record of the log.
    Beginning,
    /// At the end, so that only new records are read. Members of a group read partitions that are added to the topic
    /// later from their beginning.
    #[default]
    End,
    /// Nowhere: reading fails with an error.
    Nowhere,
}

/// Which records of transactions are returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All, including those of open and aborted transactions.
    Uncommitted,
    /// Only those of committed transactions. Records outside of transactions are always returned.
    #[default]
    Committed,
}

/// Options of a [`Consumer`]; created by [`Client::consumer`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ConsumerOptions {
    pub(crate) client: Client,
    pub(crate) start_at: StartAt,
    pub(crate) isolation: Isolation,
    pub(crate) wait_max: Duration,
    pub(crate) min_bytes: i32,
    pub(crate) fetch_bytes: usize,
    pub(crate) partition_bytes: usize,
    pub(crate) prefetch_bytes: usize,
    pub(crate) check_crcs: bool,
    pub(crate) rack: Option<Str>,
}

impl ConsumerOptions {
    pub(crate) fn new(client: Client) -> ConsumerOptions {
        ConsumerOptions {
            rack: client.rack(),
            client,
            start_at: StartAt::End,
            isolation: Isolation::Committed,
            wait_max: Duration::from_millis(500),
            min_bytes: 1,
            fetch_bytes: 16 << 20,
            partition_bytes: 1 << 20,
            prefetch_bytes: 16 << 20,
            check_crcs: true,
        }
    }

    /// Where to start reading without a valid position; [`StartAt::End`] by default.
    pub fn start_at(mut self, start: StartAt) -> Self {
        self.start_at = start;
        self
    }

    /// Which records of transactions are returned; [`Isolation::Committed`] by default.
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.isolation = isolation;
        self
    }

    /// How long a broker may wait until it has `min_bytes`; 500 ms by default. A newly assigned partition may have to
    /// wait as long for a fetch that is in progress.
    pub fn wait_max(mut self, limit: Duration) -> Self {
        self.wait_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// Bytes that a broker collects before it answers; 1 by default.
    pub fn min_bytes(mut self, bytes: i32) -> Self {
        self.min_bytes = bytes;
        self
    }

    /// Maximum size of a fetch; 16 MiB by default.
    pub fn fetch_bytes(mut self, bytes: usize) -> Self {
        self.fetch_bytes = bytes;
        self
    }

    /// Maximum size of one partition's data in a fetch, unless its first batch is larger; 1 MiB by default.
    pub fn partition_bytes(mut self, bytes: usize) -> Self {
        self.partition_bytes = bytes;
        self
    }

    /// Bytes, as transmitted, that are fetched ahead of the program; 16 MiB by default. One fetch may exceed it.
    pub fn prefetch_bytes(mut self, bytes: usize) -> Self {
        self.prefetch_bytes = bytes;
        self
    }

    /// Whether to verify the checksums of batches; on by default.
    pub fn check_crcs(mut self, on: bool) -> Self {
        self.check_crcs = on;
        self
    }

    /// The rack or availability zone that this consumer runs in, as in the brokers' `broker.rack`; empty for none. By
    /// default that of [`ClientOptions::rack`](crate::ClientOptions::rack).
    ///
    /// If the brokers have a `replica.selector.class`, a leader may send the consumer to a follower in its rack (KIP-392).
    /// The consumer asks the leader again when that follower fails, and after
    /// [`ClientOptions::metadata_age_max`](crate::ClientOptions::metadata_age_max).
    pub fn rack(mut self, rack: &str) -> Self {
        self.rack = (!rack.is_empty()).then(|| rack.into());
        self
    }

    /// Options of a member of a consumer group. The group assigns the partitions.
    pub fn group(self, id: &str) -> GroupOptions {
        GroupOptions::new(self, id)
    }

    /// Options of a member of a share group. Of the options here, `wait_max`, `min_bytes`, `fetch_bytes` and
    /// `check_crcs` apply to it.
    pub fn share_group(self, id: &str) -> ShareOptions {
        ShareOptions::new(self, id)
    }

    /// Starts a consumer without a group, to which you assign partitions yourself.
    ///
    /// # Errors
    /// [`Error::Options`]. Must be called within a tokio runtime.
    pub fn start(self) -> Result<Consumer, Error> {
        self.check()?;
        Ok(Consumer::start(self))
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let fits = |bytes: usize| bytes > 0 && i32::try_from(bytes).is_ok();
        if !fits(self.fetch_bytes) || !fits(self.partition_bytes) || self.prefetch_bytes == 0 {
            return Err(Error::Options("the sizes of fetches must be from 1 byte to 2 GiB".to_owned()));
        }
        if self.rack.as_ref().is_some_and(|rack| i16::try_from(rack.len()).is_err()) {
            return Err(Error::Options("the name of a rack may have at most 32767 bytes".to_owned()));
        }
        Ok(())
    }
}
