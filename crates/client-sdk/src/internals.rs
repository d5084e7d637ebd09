//! No public interface: what `ottla` needs to send requests of its own with this crate's metadata, connections and retries, and to
//! word findings of its own. Anything here may change or vanish in any release.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse, WantedNote};
use ottla_protocol::wire::{Message, Str};
use ottla_transport::tls::TlsOptions;

pub use crate::admin::explain_broker::{
    BrokerHealth, explain_copies, explain_health, explain_history, explain_usage, pending_topics, pinned,
    pinned_to_connected,
};
pub use crate::admin::findings::diagnose;
pub use crate::admin::findings::evidence::{commit_patience_ms, is_own_changelog, is_own_tool};
pub use crate::admin::findings::gather::{consumer_connections, gap, visible_group_settings};
pub use crate::admin::findings::overdue::Overdue;
pub use crate::admin::findings::state_topics::transaction_outage;
pub use crate::admin::findings::wording::{command, counted, option};
pub use crate::admin::group_types::streams_group;
use crate::connection::Connection;
pub use crate::current::prefer_current_broker;
pub use crate::error::UNKNOWN_CONFIG_NAME;
use crate::message::api_key;
pub use crate::reading::aborted::AbortedFilter;
pub use crate::reading::attempt::{PartitionRead, ReadContent, ReadOutcome, is_stored_locally};
pub use crate::reading::peek::Peeked;
pub use crate::reading::single::{Fetched, SingleFetcher};
use crate::retry::{Retries, TIMEOUT_MAX};
use crate::{
    Admin, Client, ClientError, CommittedOffset, ConsumerRecord, Error, ErrorCode, FoundOffset, Isolation,
    Partitioner, Position, ProducerOptions, Topic, TopicPartition, Transaction,
};
use crate::{committed, coordinator, error, offsets};

/// The time limits of a client, as [`ClientOptions`](crate::ClientOptions) describes them.
#[derive(Clone, Copy, Debug)]
pub struct TimeLimits {
    /// For a call with all its retries.
    pub call_max: Duration,
    /// For one request.
    pub request_max: Duration,
    /// For a topic to become known.
    pub unknown_topic_max: Duration,
}

/// The time limits of a client.
#[must_use]
pub fn time_limits(client: &Client) -> TimeLimits {
    TimeLimits {
        call_max: client.call_max(),
        request_max: client.request_max(),
        unknown_topic_max: client.unknown_topic_max(),
    }
}

/// The TLS settings that a client with these options would use.
#[must_use]
pub fn tls_options(options: crate::ClientOptions) -> Option<TlsOptions> {
    options.tls.map(|tls| tls.options)
}

/// The user's name, if the client logs in with a password.
#[must_use]
pub fn login_name(client: &Client) -> Option<&str> {
    client.login_name()
}

/// Asks once whether the user may describe the cluster. If not, this client no longer asks for log directories, the quorum or the
/// brokers' health, but fails as the cluster would. A program that asks for those on its own initiative would otherwise fill the audit
/// trail with denials.
pub async fn avoid_cluster_denials(client: &Client) {
    let granted = client.admin().cluster_authorized_operations().await;
    client.set_lacks_cluster_describe(
        granted.is_ok_and(|granted| !granted.contains(&crate::Operation::Describe)),
    );
}

/// The end of the last pause that a quota has demanded of any connection of this client.
#[must_use]
pub fn throttled_until(client: &Client) -> Option<tokio::time::Instant> {
    client.throttled_until()
}

/// `Ok` for the error code 0, otherwise what `error` returns.
pub fn check(code: i16, error: impl FnOnce(ErrorCode) -> Error) -> Result<(), Error> {
    error::check(code, error)
}

/// Whether the error says that a broker has closed connections, probably because of the size of a request.
#[must_use]
pub fn suspects_size(error: &Error) -> bool {
    matches!(error, Error::Connection { source: ClientError::Closed(reason), .. } if reason.ends_with(error::REQUEST_LIMIT))
}

/// The metadata of a topic as it was last received.
#[must_use]
pub fn cached_topic(client: &Client, name: &str) -> Option<Arc<Topic>> {
    client.cluster().topic(name, Duration::MAX)
}

/// Removes a topic from the cache, which otherwise never goes back to a lower leader epoch.
pub fn forget_topic(client: &Client, name: &str) {
    client.forget_topic(name);
}

/// A client with connections of its own, which does not wait for the brokers at these addresses: requests to them fail immediately.
#[must_use]
pub fn avoiding(client: &Client, addresses: Vec<String>) -> Client {
    client.avoiding(addresses)
}

/// The cluster id in the last metadata that was received.
#[must_use]
pub fn cached_cluster_id(client: &Client) -> Option<String> {
    client.cluster().cluster_id.clone()
}

/// Requests the metadata of these topics, and creates none. Those that do not exist leave the cache.
pub async fn refresh(client: &Client, names: &[Str]) -> Result<(), Error> {
    client.refresh(names, false, client.call_max()).await
}

/// Asks each cached leader once. A partition may lack in the answer.
pub async fn find_offsets_once(
    client: &Client,
    wanted: &[(TopicPartition, Position)],
    isolation: Isolation,
) -> Vec<(TopicPartition, Result<FoundOffset, Error>)> {
    offsets::find_once(client, wanted, isolation, TIMEOUT_MAX).await
}

/// A note that a mirror has stored in the cluster; empty if there is none.
pub fn shared_note<'a>(admin: &'a Admin, name: &'a str) -> BoxFuture<'a, Result<Bytes, Error>> {
    Box::pin(async move {
        let shared_notes = vec![WantedNote { name: name.into(), ..Default::default() }];
        let request = AlterCopiesRequest { shared_notes, ..Default::default() };
        let judge = |response: &AlterCopiesResponse| {
            let message = response.error_message.as_ref().map(ToString::to_string);
            error::check(response.error_code, |code| Error::Refused {
                what: "the mirror's notes".to_owned(),
                code,
                message,
            })
        };
        let mut response = admin.ask_controller(&request, (0, 0), judge).await?;
        Ok(response.shared_notes.pop().map(|note| note.value).unwrap_or_default())
    })
}

/// Sends a request to the controller until `judge` accepts the answer, or returns an error that is not retriable.
pub async fn ask_controller<Q: Message + Sync, R: Message + Send>(
    client: &Client,
    request: &Q,
    versions: (i16, i16),
    judge: impl Fn(&R) -> Result<(), Error> + Send,
) -> Result<R, Error> {
    client.admin().ask_controller(request, versions, judge).await
}

/// Like [`ask_controller`], for the coordinator of a group.
pub async fn ask_coordinator<Q: Message + Sync, R: Message + Send>(
    client: &Client,
    group: &str,
    request: &Q,
    versions: (i16, i16),
    judge: impl Fn(&R) -> Result<(), Error> + Send,
) -> Result<R, Error> {
    coordinator::ask(client, group, request, versions, judge).await
}

/// Stores a group's offsets from another cluster, for topics that are closed for a copy. They replace none that a client has committed.
pub async fn commit_copied(
    client: &Client,
    group: &str,
    offsets: &[(TopicPartition, CommittedOffset)],
) -> Result<(), Error> {
    committed::until_topics_are_known(client, || committed::commit_copied(client, group, offsets)).await
}

/// Commits a transaction together with the offsets of a group that has no members.
pub async fn commit_with_offsets(
    transaction: Transaction<'_>,
    group: &str,
    offsets: Vec<(TopicPartition, CommittedOffset)>,
) -> Result<(), Error> {
    transaction.commit_with_offsets(group, offsets).await
}

/// Lets consumers and single fetches refuse a batch whose records would take more memory than this.
pub fn with_batch_bytes_max(mut options: crate::ClientOptions, bytes: usize) -> crate::ClientOptions {
    options.batch_bytes_max = bytes;
    options
}

/// See [`with_batch_bytes_max`].
#[must_use]
pub fn batch_bytes_max(client: &Client) -> usize {
    client.batch_bytes_max()
}

/// Prevents a producer from creating missing topics.
pub fn without_topic_creation(mut options: ProducerOptions) -> ProducerOptions {
    options.creates_topics = false;
    options
}

/// The partition of a key among `count` (at least 1); `None` if the partitioner may choose any.
#[must_use]
pub fn partition_with(partitioner: Partitioner, key: &[u8], count: i32) -> Option<i32> {
    partitioner.partition(Some(key), count)
}

/// A copy of `record` with the key and value of `other`. Headers that only `other` has are placed first.
#[must_use]
pub fn with_payload_of(record: &ConsumerRecord, other: &ConsumerRecord) -> ConsumerRecord {
    record.with_payload_of(other)
}

/// The size of a record's key, value and headers.
#[must_use]
pub fn content_bytes(record: &ConsumerRecord) -> usize {
    record.content_bytes()
}

/// The attempts of one call.
#[derive(Debug)]
pub struct Attempts(Retries);

impl Attempts {
    /// `what` names the call in the error after `limit`.
    pub fn new(what: impl Into<String>, limit: Duration) -> Attempts {
        Attempts(Retries::new(what, limit.min(TIMEOUT_MAX)))
    }

    /// Waits before the next attempt. Fails if `error` is not retriable, or if the time is over.
    pub async fn pause(&mut self, error: Error) -> Result<(), Error> {
        self.0.pause(error).await
    }
}

/// A connection to a broker that nobody else uses. It keeps the pauses that quotas demand.
#[derive(Debug)]
pub struct DedicatedConnection {
    connection: Connection,
    request_max: Duration,
}

impl DedicatedConnection {
    /// Connects and logs in.
    pub async fn open(client: &Client, broker: i32) -> Result<DedicatedConnection, Error> {
        let connection = client.dedicated_connection(broker).await?;
        Ok(DedicatedConnection { connection, request_max: client.request_max() })
    }

    /// Whether it is closed, or its login is about to expire.
    #[must_use]
    pub fn needs_replacement(&self) -> bool {
        self.connection.needs_replacement()
    }

    /// The highest of these versions of `Q` that the broker serves.
    pub fn version<Q: Message>(&self, versions: (i16, i16)) -> Result<i16, Error> {
        self.connection.version::<Q>(versions)
    }

    /// Makes one attempt to read a partition that this broker leads. `is_local` says whether the offset is known not to be in tiered
    /// storage, as [`is_stored_locally`] does; it is awaited only if that matters.
    ///
    /// A throttled read fails with `ThrottlingQuotaExceeded`, and the connection then pauses by itself.
    pub fn read<'a>(
        &'a self,
        read: &'a PartitionRead,
        is_local: BoxFuture<'a, bool>,
    ) -> BoxFuture<'a, Result<ReadOutcome, Error>> {
        read.attempt(&self.connection, self.request_max, is_local)
    }

    /// Sends a request, with `spliced` in the places of its records, and returns the future of the answer. Others may be sent meanwhile.
    pub async fn send<'a, Q: Message + Sync, R: Message + Send>(
        &'a self,
        request: &Q,
        version: i16,
        spliced: &[Bytes],
    ) -> Result<impl Future<Output = Result<R, Error>> + use<'a, Q, R>, Error> {
        let pending = self.connection.send_spliced(request, version, spliced, true).await?;
        let pending = pending.expect("an answer was asked for");
        Ok(async move {
            let frame = self.connection.receive(self.request_max, pending).await?;
            self.connection.decode(frame, api_key::<Q>(), version)
        })
    }
}

/// Collects pairs into a `BTreeMap` by inserting them. `collect` sorts them first, and compiles a whole sort for each call site.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// As with `collect`, the last value of a key is kept.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}
