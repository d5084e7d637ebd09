//! The share session with one broker. Its requests are numbered, so there is one at a time; and the broker releases its
//! records when the connection closes, so it has a connection of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::share_acknowledge::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use ottla_protocol::generated::share_fetch::{
    FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest, ShareFetchResponse,
};
use ottla_protocol::wire::Str;
use tokio::time::{Instant, timeout, timeout_at};

use super::Shared;
use super::acknowledgements::Acknowledgements;
use super::decode::decode;
use super::state::Acquired;
use crate::connection::Connection;
use crate::error::{Error, check};
use crate::heartbeats::{LEAVE_MAX, PartitionId, by_topic};
use crate::offsets::TopicPartition;
use crate::retry::{Backoff, FailureStreak};

const VERSIONS: (i16, i16) = (1, 2);
/// With renewals (KIP-1222), and with a limit of records that splits batches (KIP-1206).
const RENEWAL_VERSIONS: (i16, i16) = (2, 2);
const RECORD_LIMIT_MODE: i8 = 1;
const FETCH_RECORDS_DEFAULT: i32 = 500;
const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;
/// How long an acknowledgement waits for more. Each request costs the broker a sync, and delays the next fetch.
const LINGER: Duration = Duration::from_millis(5);

type Partitions = BTreeMap<PartitionId, TopicPartition>;

/// Fetches and acknowledges until the consumer is closed.
pub(super) async fn run(shared: Arc<Shared>, broker: i32) {
    let work = shared.state().leader(broker).work.clone();
    let takes_turns = shared.options.fetch_records.is_some();
    let mut session =
        Session { shared, broker, connection: None, epoch: OPEN_EPOCH, partitions: BTreeSet::new() };
    let (mut failures, mut backoff) = (FailureStreak::default(), Backoff::default());
    let mut fetch_at = Instant::now();
    loop {
        let send_at = Instant::now() + LINGER;
        while session.shared.state().may_linger(broker) && timeout_at(send_at, work.notified()).await.is_ok()
        {
        }
        // Read first, so that all is sent that was acknowledged before closing, or before asking for more.
        let (is_closing, has_asked) = {
            let state = session.shared.state();
            (state.is_closing, state.wants_records())
        };
        session.acknowledge().await;
        if is_closing {
            return session.close().await;
        }
        let (is_paused, is_connected) = (Instant::now() < fetch_at, session.connection.is_some());
        let wanted = {
            let mut state = session.shared.state();
            // A broker is connected to outside of its turn, so that one that cannot be reached holds up no other.
            let is_ready = is_connected && !is_paused && !state.leader(broker).partitions.is_empty();
            state.change_turns(|turns| turns.set_ready(broker, takes_turns && is_ready));
            let may_ask = !takes_turns || !is_ready || state.turns.current() == Some(broker);
            let is_wanted = may_ask && has_asked && state.wants_records();
            if is_wanted { state.leader(broker).partitions.clone() } else { Partitions::new() }
        };
        if wanted.is_empty() {
            work.notified().await;
        } else if is_paused {
            // Acknowledgements do not wait for the pause.
            let _elapsed = timeout_at(fetch_at, work.notified()).await;
        } else {
            let mut count = 0;
            let result = if is_connected {
                let fetched = session.fetch(&wanted, &mut count).await;
                session.shared.state().change_turns(|turns| turns.pass(count > 0));
                fetched.inspect(|()| (failures, backoff) = Default::default())
            } else {
                session.connect().await
            };
            let Err(error) = result else { continue };
            // A partition that fails does not slow down those that have records.
            if count == 0 {
                fetch_at = Instant::now() + backoff.next();
            }
            let shared = &session.shared;
            shared.state().meters.retries += 1;
            let is_transient = error.is_retriable() || error.is_misdirected();
            if is_transient {
                shared.misdirected.notify_one();
            }
            let limit = if is_transient { shared.options.consumer.client.call_max() } else { Duration::ZERO };
            if failures.is_news_after(limit) {
                shared.state().raise(error);
            }
        }
    }
}

struct Session {
    shared: Arc<Shared>,
    broker: i32,
    connection: Option<Connection>,
    /// Of the next request.
    epoch: i32,
    /// Those that the broker has in the session.
    partitions: BTreeSet<PartitionId>,
}

impl Session {
    async fn connect(&mut self) -> Result<(), Error> {
        self.connection = Some(self.shared.options.consumer.client.dedicated_connection(self.broker).await?);
        Ok(())
    }

    /// Fetches once, and counts the records.
    ///
    /// # Errors
    /// Also that of one partition, while others have delivered.
    async fn fetch(&mut self, wanted: &Partitions, count: &mut usize) -> Result<(), Error> {
        let response = self.request_records(wanted).await.inspect_err(|error| self.reset(error))?;
        let lock_duration = u64::try_from(response.acquisition_lock_timeout_ms).ok().filter(|ms| *ms > 0);
        let lock_duration = lock_duration.map(Duration::from_millis);
        let expires = lock_duration.map(|duration| Instant::now() + duration);
        let mut result = Ok(());
        for topic in response.responses {
            for data in topic.partitions {
                let partition = (topic.topic_id, data.partition_index);
                let Some(place) = wanted.get(&partition) else { continue };
                result = result.and(check(data.error_code, |code| refusal(place, code, data.error_message)));
                let bytes = data.records.as_bytes().cloned().unwrap_or_default();
                let fetched_bytes = bytes.len();
                let decoded =
                    decode(place, bytes, &data.acquired_records, self.shared.options.consumer.check_crcs);
                *count += decoded.records.len();
                let mut state = self.shared.state();
                state.meters.records.add(decoded.records.len() as u64);
                state.meters.bytes.add(fetched_bytes as u64);
                state.lock_duration = lock_duration.or(state.lock_duration);
                let leader = state.leader(self.broker);
                for (offsets, what) in decoded.others {
                    leader.pending.add(partition, offsets, what);
                }
                let (broker, session) = (self.broker, leader.session.clone());
                for (record, delivery_count) in decoded.records {
                    let session = session.clone();
                    state.deliver(Acquired { record, delivery_count, partition, broker, session, expires });
                }
                if let Some(error) = decoded.error {
                    state.raise(error);
                }
            }
        }
        result
    }

    async fn request_records(&mut self, wanted: &Partitions) -> Result<ShareFetchResponse, Error> {
        // A connection whose login is about to expire is kept while records depend on it.
        if self.connection.as_ref().is_some_and(Connection::needs_replacement) && !self.has_records() {
            self.close().await;
            self.connect().await?;
        }
        let (options, consumer) = (&self.shared.options, &self.shared.options.consumer);
        let connection = self.connection.as_ref().expect("connected before the fetch");
        let version = connection.version::<ShareFetchRequest>(VERSIONS)?;
        let topics =
            wanted.keys().map(|id| (*id, FetchPartition { partition_index: id.1, ..Default::default() }));
        let topic = |(topic_id, partitions)| FetchTopic { topic_id, partitions, ..Default::default() };
        let gone = self.partitions.iter().filter(|id| !wanted.contains_key(id)).map(|id| (*id, id.1));
        let forgotten =
            |(topic_id, partitions)| ForgottenTopic { topic_id, partitions, ..Default::default() };
        let (wait, asked) = {
            let state = self.shared.state();
            (state.turns.wait(consumer.wait_max), i32::try_from(state.asked).unwrap_or(i32::MAX))
        };
        let max_records = options.fetch_records.map_or(FETCH_RECORDS_DEFAULT, |count| count.min(asked));
        let is_exact = options.fetch_records.is_some() && version >= RENEWAL_VERSIONS.0;
        let request = ShareFetchRequest {
            group_id: Some(options.group.clone()),
            member_id: Some(self.shared.member.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(wait.as_micros().div_ceil(1000)).unwrap_or(i32::MAX),
            min_bytes: consumer.min_bytes,
            max_bytes: i32::try_from(consumer.fetch_bytes).expect("checked when the consumer started"),
            max_records,
            batch_size: max_records,
            share_acquire_mode: if is_exact { RECORD_LIMIT_MODE } else { 0 },
            topics: by_topic(topics).into_iter().map(topic).collect(),
            forgotten_topics_data: by_topic(gone).into_iter().map(forgotten).collect(),
            ..ShareFetchRequest::default()
        };
        let limit = consumer.client.request_max() + consumer.wait_max;
        let begun = Instant::now();
        let response: ShareFetchResponse = connection.call_within(&request, version, limit).await?;
        self.shared.state().meters.latency.add(begun.elapsed());
        self.advance(response.error_code, response.error_message.as_ref())?;
        self.partitions = wanted.keys().copied().collect();
        Ok(response)
    }

    /// Whether the program has records of this session, or has yet to have their acknowledgements sent.
    fn has_records(&self) -> bool {
        let mut state = self.shared.state();
        let leader = state.leader(self.broker);
        Arc::strong_count(&leader.session) > 1 || !leader.pending.is_empty()
    }

    /// Sends what is pending. It is not sent twice: after a failure the records are no longer this member's.
    async fn acknowledge(&mut self) {
        let mut pending = {
            let mut state = self.shared.state();
            let leader = state.leader(self.broker);
            if leader.pending.is_empty() {
                return;
            }
            leader.sent += 1;
            leader.is_awaited = false;
            std::mem::take(&mut leader.pending)
        };
        if let Some(connection) = self.connection.as_ref().filter(|_| pending.has_renewals())
            && let Err(error) = connection.version::<ShareAcknowledgeRequest>(RENEWAL_VERSIONS)
        {
            pending.remove_renewals();
            self.shared.state().fail(error);
        }
        let limit = self.shared.options.consumer.client.request_max();
        let failure = match self.send(&pending, self.epoch, limit).await {
            Ok(response) => self.first_refusal(response),
            Err(error) => {
                self.reset(&error);
                Some(error)
            }
        };
        let mut state = self.shared.state();
        if let Some(error) = failure {
            state.fail(error);
        }
        let leader = state.leader(self.broker);
        leader.answered = leader.sent;
        self.shared.answered.notify_waiters();
    }

    async fn send(
        &mut self,
        what: &Acknowledgements,
        epoch: i32,
        limit: Duration,
    ) -> Result<ShareAcknowledgeResponse, Error> {
        let group = &self.shared.options.group;
        let connection =
            self.connection.as_ref().ok_or_else(|| Error::group(group, ErrorCode::ShareSessionNotFound))?;
        let request = ShareAcknowledgeRequest {
            group_id: Some(group.clone()),
            member_id: Some(self.shared.member.clone()),
            share_session_epoch: epoch,
            is_renew_ack: what.has_renewals(),
            topics: what.to_wire(),
            ..ShareAcknowledgeRequest::default()
        };
        let version = connection.version::<ShareAcknowledgeRequest>(VERSIONS)?;
        let response: ShareAcknowledgeResponse = connection.call_within(&request, version, limit).await?;
        self.advance(response.error_code, response.error_message.as_ref())?;
        Ok(response)
    }

    fn first_refusal(&self, response: ShareAcknowledgeResponse) -> Option<Error> {
        response.responses.into_iter().find_map(|topic| {
            topic.partitions.into_iter().find_map(|data| {
                let refused = check(data.error_code, |code| {
                    let name =
                        self.shared.options.consumer.client.cluster().names_by_id().remove(&topic.topic_id);
                    let name = name.map_or_else(|| topic.topic_id.to_string(), |name| name.to_string());
                    refusal(&TopicPartition::new(&name, data.partition_index), code, data.error_message)
                });
                refused.err()
            })
        })
    }

    /// Counts a request, unless the broker has refused it as a whole.
    fn advance(&mut self, code: i16, message: Option<&Str>) -> Result<(), Error> {
        check(code, |code| Error::Refused {
            what: format!("group {}", self.shared.options.group),
            code,
            message: message.map(ToString::to_string),
        })?;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }

    /// Ends the session, so that the broker releases its records.
    async fn close(&mut self) {
        if self.epoch != OPEN_EPOCH {
            // The request's own limit would begin only after the pause of a quota.
            let nothing = Acknowledgements::default();
            let closed = timeout(LEAVE_MAX, self.send(&nothing, CLOSE_EPOCH, LEAVE_MAX)).await;
            if let Ok(Err(error)) = closed {
                tracing::debug!(%error, "cannot close a share session: it ends with its connection");
            }
        }
        self.reset(&Error::Closed("consumer"));
    }

    /// Gives the session up, and with it all its records.
    fn reset(&mut self, why: &Error) {
        (self.connection, self.epoch) = (None, OPEN_EPOCH);
        self.partitions.clear();
        let mut state = self.shared.state();
        let leader = state.leader(self.broker);
        leader.session = Arc::default();
        if !std::mem::take(&mut leader.pending).is_empty() {
            leader.sent += 1;
            leader.answered = leader.sent;
            state.fail(why.clone());
            self.shared.answered.notify_waiters();
        }
    }
}

fn refusal(place: &TopicPartition, code: ErrorCode, message: Option<Str>) -> Error {
    let message = message.filter(|message| !message.is_empty()).map(|message| message.to_string());
    Error::Partition { topic: place.topic.to_string(), partition: place.partition, code, message }
}
