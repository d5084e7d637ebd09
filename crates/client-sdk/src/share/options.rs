//! Options of a member of a share group.

use ottla_protocol::wire::Str;

use super::ShareConsumer;
use crate::consumer::ConsumerOptions;
use crate::error::Error;

/// Options of a [`ShareConsumer`]; created by [`ConsumerOptions::share_group`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ShareOptions {
    pub(super) consumer: ConsumerOptions,
    pub(super) group: Str,
    pub(super) topics: Vec<Str>,
    pub(super) fetch_records: Option<i32>,
}

impl ShareOptions {
    pub(crate) fn new(consumer: ConsumerOptions, group: &str) -> ShareOptions {
        ShareOptions { consumer, group: Str::from(group), topics: Vec::new(), fetch_records: None }
    }

    /// The topics to read.
    pub fn subscribe(mut self, topics: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.topics = topics.into_iter().map(|topic| Str::from(topic.as_ref())).collect();
        self
    }

    /// The most records that are fetched, and so locked, at a time; brokers are then asked in turn. By default all are
    /// asked at once, each for about 500 records in whole batches.
    /// Choose as many as the program processes well within the duration of a lock. Kafka 4.1 always locks whole batches.
    pub fn fetch_records(mut self, count: usize) -> Self {
        self.fetch_records = Some(i32::try_from(count).unwrap_or(i32::MAX));
        self
    }

    /// Starts the member, which joins the group in the background.
    ///
    /// # Errors
    /// [`Error::Options`]. Must be called within a tokio runtime.
    pub fn start(self) -> Result<ShareConsumer, Error> {
        self.consumer.check()?;
        if self.group.is_empty() || self.topics.is_empty() {
            return Err(Error::Options("a member of a share group needs a group id and a topic".to_owned()));
        }
        if self.fetch_records == Some(0) {
            return Err(Error::Options("fetch_records must be greater than 0".to_owned()));
        }
        Ok(ShareConsumer::start(self))
    }
}
