//! The errors of this crate. Each names the topic, partition, group or broker, and says what to do about it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::CHANGED_NOTHING;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::phrases::{FROM_INTERNAL_TOPIC, IS_NOT_A};
use ottla_protocol::text::counted;
use ottla_transport::client::{ClientError, ExpectedNode, TOKEN_USER};

use crate::coordinator::Key;

/// The APIs from this key on are not Kafka's.
const OWN_API_KEY_MIN: i16 = 1000;

/// Ends the reason for a closed connection if the size of a request is the likely cause.
pub(crate) const REQUEST_LIMIT: &str = "socket.request.max.bytes";

/// Why a batch could not be encoded or decoded, or why a handler has failed.
pub(crate) type Reason = Arc<dyn std::error::Error + Send + Sync>;

/// Why a call failed. Transient failures have already been retried until the call's deadline.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No address of the bootstrap list could be reached.
    #[error("no broker responds at {addresses} ({}): {}", plain(last), where_to_begin(last))]
    Bootstrap {
        /// The addresses tried.
        addresses: String,
        /// The error of one of them, a retriable one if there is any.
        last: Box<Error>,
    },
    /// A connection could not be opened or was closed, or no answer came in time.
    #[error("broker {broker}: {source}{}", on_the_way(source))]
    Connection {
        /// Host and port.
        broker: Arc<str>,
        /// The cause.
        source: ClientError,
    },
    /// A login failed, or the broker requires one and the client has no credentials.
    #[error("broker {broker}: {}: {reason}: {}", as_whom(user), what_to_check(user))]
    Login {
        /// Host and port.
        broker: Arc<str>,
        /// The user name; `None` when the client did not log in.
        user: Option<String>,
        /// The broker's reason, or why the client does not trust the broker.
        reason: String,
    },
    /// An [`OAuthLogin`](crate::OAuthLogin) got no token, and has none that is still valid.
    #[error("cannot get a token from {from}: {reason}")]
    #[non_exhaustive]
    Token {
        /// The token endpoint and the client id, or the file.
        from: String,
        /// What went wrong. It contains no secret.
        reason: String,
        /// Whether the provider may only be down, as opposed to refusing the client.
        is_retriable: bool,
    },
    /// The call did not succeed before its deadline, retries included.
    #[error("{what} did not succeed {}; last: {last}", within(*after))]
    TimedOut {
        /// What was attempted.
        what: String,
        /// The time limit.
        after: Duration,
        /// The error of the last attempt.
        last: Box<Error>,
    },
    /// The broker and this crate have no version of an API in common.
    #[error("broker {broker} {}", unsupported(api, *needed, *served))]
    Unsupported {
        /// Host and port.
        broker: Arc<str>,
        /// The API's name.
        api: &'static str,
        /// First and last version that this call can use.
        needed: (i16, i16),
        /// First and last version that the broker serves; `None` when it does not serve the API.
        served: Option<(i16, i16)>,
    },
    /// The cluster refused a request for a topic.
    #[error("topic {topic}: {code}: {why}", code = code.name(), why = why(*code, message))]
    Topic {
        /// The topic's name.
        topic: String,
        /// Kafka's error code.
        code: ErrorCode,
        /// The broker's error message.
        message: Option<String>,
    },
    /// The cluster refused a request for a partition.
    #[error("{topic}-{partition}: {code}: {why}", code = code.name(), why = why(*code, message))]
    Partition {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// Kafka's error code.
        code: ErrorCode,
        /// The broker's error message.
        message: Option<String>,
    },
    /// The cluster refused a request for a consumer group.
    #[error("group {group}: {code}: {why}", code = code.name(), why = why(*code, &None))]
    Group {
        /// The group's id.
        group: String,
        /// Kafka's error code.
        code: ErrorCode,
    },
    /// The cluster refused a request as a whole, or for a broker or another resource.
    #[error("{what}: {code}: {why}", code = code.name(), why = why(*code, message))]
    Refused {
        /// The API or the resource.
        what: String,
        /// Kafka's error code.
        code: ErrorCode,
        /// The broker's error message.
        message: Option<String>,
    },
    /// The topic has no partition with this index.
    #[error("{topic}-{partition}: the topic has {partitions}: choose one from 0 to {last}", partitions = counted(count, "partition"), last = count - 1)]
    NoSuchPartition {
        /// The topic's name.
        topic: String,
        /// The partition asked for.
        partition: i32,
        /// The topic's number of partitions.
        count: i32,
    },
    /// A record is larger than a batch or the producer's buffer can hold.
    #[error(
        "topic {topic}: a record of {bytes} bytes is too large, at most {bytes_max} fit: send smaller records, or raise batch_bytes, buffer_bytes and the topic's max.message.bytes"
    )]
    RecordTooLarge {
        /// The topic's name.
        topic: String,
        /// Size of the encoded record.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// A batch could not be encoded.
    #[error("{topic}-{partition}: {source}: choose another compression, or lower batch_bytes")]
    Encode {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// The cause.
        source: Reason,
    },
    /// A fetched batch is corrupt. To skip it, seek to the next batch; the error's text has its offset where it
    /// is known. From any lower offset the corrupt batch is fetched again.
    #[error(
        "{topic}-{partition}: damaged batch at offset {offset}: {source}: seek to the next batch to skip it"
    )]
    Corrupt {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// The base offset of the corrupt batch.
        offset: i64,
        /// What is wrong with it.
        source: Reason,
    },
    /// The consumer's position is not in the log, and [`start_at`](crate::ConsumerOptions::start_at) does not say where
    /// to continue.
    #[error("{topic}-{partition}: offset {offset} is not in the log: seek, or set start_at")]
    OffsetOutOfRange {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// The offset asked for.
        offset: i64,
    },
    /// An unclean leader election has truncated the log below the consumer's position. Records that were read have been
    /// lost, and others may have taken their offsets.
    #[error(
        "{topic}-{partition}: records before offset {offset}, which were read, are no longer in the log{}: seek, or set start_at",
        diverges(*diverges_at)
    )]
    Truncated {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// The consumer's position.
        offset: i64,
        /// Below this offset the log still has the records that were read; `None` when the leader does not know.
        diverges_at: Option<i64>,
    },
    /// [`Consumer::read_to_end`](crate::Consumer::read_to_end) has waited for `call_max`, and a transaction is still open.
    /// The cluster aborts it after its producer's transaction timeout.
    #[error(
        "{topic}-{partition}: an open transaction hides the records from offset {offset} on: try again after it has ended or timed out"
    )]
    #[non_exhaustive]
    OpenTransaction {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// The first offset of the transaction.
        offset: i64,
    },
    /// The partition is not assigned to this consumer.
    #[error("{topic}-{partition}: not assigned to this consumer: assign it first, or wait for the group to")]
    NotAssigned {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
    },
    /// The producer, consumer or client has been closed.
    #[error("the {0} is closed: create a new one")]
    Closed(&'static str),
    /// Options are invalid or contradict each other.
    #[error("options: {0}")]
    Options(String),
    /// The transaction is not committed, and never will be. The producer can begin another one, which may succeed if
    /// this error [`is_retriable`](Error::is_retriable).
    #[error("transactional id {transactional_id:?}: the transaction is aborted{}", because(cause.as_deref()))]
    Aborted {
        /// The producer's transactional id.
        transactional_id: String,
        /// The first failure in the transaction; `None` when the program has aborted it.
        cause: Option<Box<Error>>,
    },
    /// The transaction is not committed, and this producer can commit no other. Another producer has started with the
    /// same transactional id, or the cluster has ended a transaction that took too long and does not tell the two apart.
    #[error(
        "transactional id {transactional_id:?}: the producer is fenced: another one has started with this id, or a transaction took longer than its timeout: stop this one"
    )]
    Fenced {
        /// The producer's transactional id.
        transactional_id: String,
    },
    /// The transaction is committed as a whole or not at all, but no answer says which. Sending its records again may
    /// write them twice.
    #[error(
        "transactional id {transactional_id:?}: the transaction may or may not be committed: look for its records before you send them again ({last})"
    )]
    CommitUnknown {
        /// The producer's transactional id.
        transactional_id: String,
        /// The error of the last attempt.
        last: Box<Error>,
    },
    /// The handler of a [`ConcurrentConsumer`](crate::ConcurrentConsumer) or a [`Processor`](crate::Processor) has failed for good.
    /// The record is not committed, so the group reads it again.
    #[error(
        "{topic}-{partition}: the handler has failed at offset {offset}, in attempt {attempts}: {source}: remove the cause, since the group continues with this record"
    )]
    #[non_exhaustive]
    Handler {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// The record's offset.
        offset: i64,
        /// How often the handler was called for it.
        attempts: u32,
        /// The handler's last error.
        source: Reason,
    },
    /// A record whose handler has failed for good could not be written to the dead-letter topic. It is not committed, so
    /// the group reads it again.
    #[error(
        "{topic}-{partition}: the handler has failed at offset {offset} ({source}), and the dead letter cannot be written: {last}"
    )]
    #[non_exhaustive]
    DeadLetter {
        /// The name of the record's own topic.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// The record's offset.
        offset: i64,
        /// The handler's last error.
        source: Reason,
        /// Why the dead letter was not written.
        last: Box<Error>,
    },
    /// A [`Processor`](crate::Processor) has stopped, since its state is too large or does not match its input.
    #[error("changelog topic {changelog}: {problem}")]
    #[non_exhaustive]
    State {
        /// The name of the topic that stores the state.
        changelog: String,
        /// What is wrong, and what to do about it.
        problem: String,
    },
}

impl Error {
    pub(crate) fn topic(topic: &str, code: ErrorCode) -> Error {
        Error::Topic { topic: topic.to_owned(), code, message: None }
    }

    pub(crate) fn partition(topic: &str, partition: i32, code: ErrorCode) -> Error {
        Error::Partition { topic: topic.to_owned(), partition, code, message: None }
    }

    pub(crate) fn group(group: &str, code: ErrorCode) -> Error {
        Error::Group { group: group.to_owned(), code }
    }

    pub(crate) fn transaction(id: &str, code: ErrorCode) -> Error {
        Error::Refused { what: Key::Transaction(id).to_string(), code, message: None }
    }

    /// Kafka's error code, if a broker returned one.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Error::Topic { code, .. }
            | Error::Partition { code, .. }
            | Error::Group { code, .. }
            | Error::Refused { code, .. } => Some(*code),
            Error::TimedOut { last, .. }
            | Error::Bootstrap { last, .. }
            | Error::DeadLetter { last, .. }
            | Error::CommitUnknown { last, .. } => last.code(),
            Error::Aborted { cause, .. } => cause.as_ref()?.code(),
            _ => None,
        }
    }

    /// Whether the same call may succeed later. Calls have already been retried until their deadline.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Error::Connection { source, .. } => {
                matches!(
                    source,
                    ClientError::Connect { .. } | ClientError::Timeout(_) | ClientError::Closed(_)
                )
            }
            Error::Bootstrap { last, .. } | Error::DeadLetter { last, .. } => last.is_retriable(),
            Error::Token { is_retriable, .. } => *is_retriable,
            Error::TimedOut { .. } | Error::OpenTransaction { .. } => true,
            Error::Aborted { cause, .. } => {
                cause.as_ref().is_none_or(|cause| cause.is_retriable() || cause.ends_with_transaction())
            }
            Error::CommitUnknown { .. } => false,
            other => other.code().is_some_and(ErrorCode::is_retriable),
        }
    }

    /// Whether a failure concerns only one transaction: it has timed out, a partition has lost track of it, or the group
    /// has rebalanced.
    fn ends_with_transaction(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::TransactionAbortable
                    | ErrorCode::InvalidTxnState
                    | ErrorCode::InvalidProducerEpoch
                    | ErrorCode::ProducerFenced
                    | ErrorCode::InvalidProducerIdMapping
                    | ErrorCode::UnknownProducerId
                    | ErrorCode::OutOfOrderSequenceNumber
                    | ErrorCode::UnknownMemberId
                    | ErrorCode::IllegalGeneration
                    | ErrorCode::RebalanceInProgress
                    | ErrorCode::StaleMemberEpoch
                    | ErrorCode::FencedMemberEpoch
            )
        )
    }

    /// Whether the broker has closed the connection.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(self, Error::Connection { source: ClientError::Closed(_), .. })
    }

    /// Whether the cause is unknown, and with it whether a retry can help: an unexpected error of the broker, or a code
    /// that this crate does not know.
    pub(crate) fn is_unforeseen(&self) -> bool {
        self.code() == Some(ErrorCode::UnknownServerError)
    }

    /// Whether the request may have been executed: no answer says that it was not.
    pub(crate) fn is_without_answer(&self) -> bool {
        match self {
            Error::Connection { source, .. } => {
                matches!(source, ClientError::Closed(_) | ClientError::Timeout(_))
            }
            // These errors keep only the message of the response, which says whether the request has changed nothing.
            Error::Topic { code: ErrorCode::RequestTimedOut, message, .. }
            | Error::Refused { code: ErrorCode::RequestTimedOut, message, .. } => {
                message.as_ref().is_none_or(|said| !said.ends_with(CHANGED_NOTHING))
            }
            other => other.code() == Some(ErrorCode::RequestTimedOut),
        }
    }

    /// Whether the connection has failed and must not be used again.
    pub(crate) fn is_connection(&self) -> bool {
        matches!(self, Error::Connection { .. })
    }

    /// Whether a broker of another cluster has answered.
    pub(crate) fn is_other_cluster(&self) -> bool {
        matches!(self, Error::Connection { source: ClientError::Connect { source, .. }, .. } if source.kind() == ExpectedNode::MISMATCH)
    }

    /// Whether another broker may lead the partition by now, so that metadata has to be refreshed.
    pub(crate) fn is_misdirected(&self) -> bool {
        self.is_connection()
            || matches!(
                self.code(),
                Some(
                    ErrorCode::NotLeaderOrFollower
                        | ErrorCode::LeaderNotAvailable
                        | ErrorCode::ReplicaNotAvailable
                        | ErrorCode::FencedLeaderEpoch
                        | ErrorCode::UnknownLeaderEpoch
                        | ErrorCode::UnknownTopicOrPartition
                        | ErrorCode::UnknownTopicId
                        | ErrorCode::InconsistentTopicId
                        | ErrorCode::KafkaStorageError
                )
            )
    }
}

/// Converts an error code from the wire. A code that this crate does not know becomes `UnknownServerError`.
pub(crate) fn code_of(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

/// `Ok` for code 0, otherwise what `error` returns.
pub(crate) fn check(code: i16, error: impl FnOnce(ErrorCode) -> Error) -> Result<(), Error> {
    match code_of(code) {
        ErrorCode::None => Ok(()),
        code => Err(error(code)),
    }
}

/// Whether the broker closed the connection during the TLS handshake without giving a reason.
fn is_without_tls(source: &ClientError) -> bool {
    let ClientError::Connect { source, .. } = source else { return false };
    matches!(source.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
}

/// Advice for a connection that failed.
fn on_the_way(source: &ClientError) -> &'static str {
    match source {
        source if is_without_tls(source) => {
            ": check whether the listener uses TLS, or whether the broker is still starting"
        }
        ClientError::Connect { source, .. } if source.kind() == ExpectedNode::MISMATCH => {
            ": check the broker's advertised.listeners, and what that name resolves to on this machine"
        }
        ClientError::Connect { .. } => {
            ": check that the broker is running, and that this machine can connect to its advertised.listeners"
        }
        ClientError::Timeout(_) => {
            ": check that the broker is running, that this machine can connect to its advertised.listeners, and whether the listener requires TLS"
        }
        ClientError::Closed(reason) if reason.ends_with(REQUEST_LIMIT) => {
            ": send smaller records, or raise that setting and the topic's max.message.bytes"
        }
        ClientError::Closed(_) => {
            ": check whether the listener requires TLS or a login, or whether the broker is still starting; see its log for the reason"
        }
        ClientError::Encode { .. } => {
            ": upgrade the broker if it is too old for that, or send less if a value is too long"
        }
        ClientError::Decode { .. } => {
            ": check that a broker listens there, and upgrade the older of broker and client"
        }
        // The messages of the others say what to do.
        _ => "",
    }
}

/// The text of an error without its advice, for an outer error that has better advice.
fn plain(error: &Error) -> String {
    match error {
        Error::Connection { broker, source } => format!("broker {broker}: {source}"),
        other => other.to_string(),
    }
}

fn where_to_begin(last: &Error) -> &'static str {
    match last {
        Error::Connection { source: ClientError::Closed(_), .. } => {
            "check the addresses, whether the listener requires TLS or a login, and whether the broker is still starting"
        }
        Error::Connection { source, .. } if is_without_tls(source) => {
            "check the addresses, whether the listener uses TLS, and whether the broker is still starting"
        }
        _ => "check the addresses and that a broker listens there",
    }
}

fn as_whom(user: &Option<String>) -> String {
    user.as_ref().map_or_else(|| "not logged in".to_owned(), |user| format!("cannot log in as {user}"))
}

fn what_to_check(user: &Option<String>) -> &'static str {
    match user.as_deref() {
        Some(TOKEN_USER) => "check the token, and the broker's settings sasl.oauthbearer.*",
        _ => "check user, password and mechanism",
    }
}

fn because(cause: Option<&Error>) -> String {
    cause.map(|cause| format!(": {cause}")).unwrap_or_default()
}

/// A call may have had no time at all: its caller's time was over, or it was closed.
fn within(limit: Duration) -> String {
    if limit < Duration::from_millis(1) { "in time".to_owned() } else { format!("within {limit:.1?}") }
}

/// Precedes the name in a broker's refusal of an unknown setting, after `Unknown topic` or the like.
pub const UNKNOWN_CONFIG_NAME: &str = " config name: ";

fn diverges(at: Option<i64>) -> String {
    at.map(|offset| format!(" from {offset} on")).unwrap_or_default()
}

fn unsupported(api: &str, (needed_min, needed_max): (i16, i16), served: Option<(i16, i16)>) -> String {
    let api = api.trim_end_matches("Request");
    let is_ours = ApiKey::ALL.iter().any(|key| key.name() == api && key.code() >= OWN_API_KEY_MIN);
    let serves = match served {
        None if is_ours => {
            return format!("does not support {api}: only Ottla has this");
        }
        None => format!("does not support {api}"),
        Some((first, last)) => format!("supports {api} in versions {first} to {last}"),
    };
    format!("{serves}, but this client needs one of {needed_min} to {needed_max}: upgrade the older side")
}

/// The text for an error code: our advice, the broker's message, or both.
fn why(code: ErrorCode, said: &Option<String>) -> String {
    match (advice(code), said) {
        // Also the code of a cluster without transactions, where no right would help.
        (_, Some(said)) if code == ErrorCode::TransactionalIdAuthorizationFailed => said.clone(),
        // Also the code of a cluster whose programs are new enough, but whose level is not finalized.
        (_, Some(said)) if code == ErrorCode::UnsupportedVersion && !said.is_empty() => said.clone(),
        // Also the code for an operation that internal topics do not allow, where the name is not at fault.
        (_, Some(said))
            if code == ErrorCode::InvalidTopicException && said.ends_with(FROM_INTERNAL_TOPIC) =>
        {
            said.clone()
        }
        // Also the code for a cluster whose brokers exist, but cannot get new replicas.
        (_, Some(said)) if code == ErrorCode::InvalidReplicationFactor && said.contains("cordoned") => {
            format!(
                "each replica needs a broker that is not cordoned: run `ottla cluster uncordon BROKER`, or add brokers ({said})"
            )
        }
        (_, Some(said)) if code == ErrorCode::MessageTooLarge && said.contains(REQUEST_LIMIT) => {
            format!("{said}: send smaller records, or raise that setting and the topic's max.message.bytes")
        }
        (_, Some(said)) if code == ErrorCode::InvalidConfig && said.contains(UNKNOWN_CONFIG_NAME) => {
            format!("correct the name of the setting ({said})")
        }
        // Also the code for a group of another type, which Kafka tells only in words.
        (_, Some(said)) if code == ErrorCode::GroupIdNotFound && said.contains(IS_NOT_A) => {
            format!("the id belongs to a group of another type: choose another one ({said})")
        }
        (Some(advice), Some(said)) => format!("{advice} ({said})"),
        (Some(advice), None) => advice.to_owned(),
        (None, Some(said)) => said.clone(),
        (None, None) if code.is_retriable() => {
            "a temporary error that has lasted too long: try again later".to_owned()
        }
        (None, None) => code.description().to_owned(),
    }
}

/// Advice that holds whatever the broker's message says; `None` where the message alone is better.
fn advice(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => {
            "it does not exist: check its name, or create the topic"
        }
        ErrorCode::TopicAlreadyExists => "choose another name, or use the existing topic",
        ErrorCode::InvalidTopicException => {
            "use 1 to 249 letters, digits, dots, underscores and hyphens, and a name that is not taken: a_b and a.b cannot both exist, and only brokers write to internal topics such as __consumer_offsets"
        }
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
            "send smaller records; if max.message.bytes is the limit, `ottla topic alter TOPIC --config max.message.bytes=BYTES` raises it"
        }
        ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend => {
            "fewer replicas are in sync than min.insync.replicas requires: start the missing brokers, or lower it"
        }
        ErrorCode::NotLeaderOrFollower => {
            "the broker does not lead the partition, or cannot confirm that it does: start the brokers and coordinators that are down"
        }
        ErrorCode::LeaderNotAvailable | ErrorCode::EligibleLeadersNotAvailable => {
            "the partition has no leader: start the brokers of its replicas"
        }
        ErrorCode::PreferredLeaderNotAvailable => {
            "the preferred leader is down or not in sync: start its broker, or wait until it is in sync; a degraded or cordoned broker is not elected"
        }
        ErrorCode::RequestTimedOut
        | ErrorCode::NotController
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress => {
            "start the coordinators and brokers that are down, or try again later"
        }
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed => "ask the cluster's operator for the required permission",
        ErrorCode::InvalidPartitions => "choose a number of partitions above the current one",
        ErrorCode::InvalidReplicationFactor => "choose a replication factor of at most the number of brokers",
        ErrorCode::NonEmptyGroup => "stop the group's members first",
        ErrorCode::TransactionalIdNotFound => "no producer has used the id, or it has expired: check it",
        ErrorCode::GroupIdNotFound => "the group does not exist: check its id; unused groups also expire",
        ErrorCode::UnknownMemberId
        | ErrorCode::IllegalGeneration
        | ErrorCode::RebalanceInProgress
        | ErrorCode::StaleMemberEpoch
        | ErrorCode::FencedMemberEpoch => {
            "the group has reassigned the partitions: continue with the current assignment"
        }
        ErrorCode::FencedInstanceId | ErrorCode::UnreleasedInstanceId => {
            "another member joined with the same instance id: give each member its own"
        }
        ErrorCode::InconsistentGroupProtocol => "use an assignor that all members of the group support",
        ErrorCode::UnsupportedAssignor => "choose one of the brokers' group.consumer.assignors",
        ErrorCode::InvalidRegularExpression => "correct the pattern, which has the syntax of RE2",
        ErrorCode::InvalidRecordState => {
            "a record is no longer locked for this member: acknowledge or renew records sooner, or fetch fewer"
        }
        ErrorCode::ShareSessionNotFound | ErrorCode::InvalidShareSessionEpoch => {
            "the session with the broker has ended, and with it the locks: continue with the next records"
        }
        ErrorCode::OutOfOrderSequenceNumber => {
            "the partition lacks earlier records of this producer, for example after an unclean leader election"
        }
        ErrorCode::InvalidTransactionTimeout => {
            "choose a timeout of at most the brokers' transaction.max.timeout.ms"
        }
        ErrorCode::InvalidTxnState | ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced => {
            "the transaction has ended: check whether it took longer than its timeout, or another producer has the same id"
        }
        ErrorCode::SecurityDisabled => "the brokers have no access control: set authorizer.class.name",
        ErrorCode::UnacceptableCredential => "choose another user name or password",
        ErrorCode::ResourceNotFound => "it does not exist: check the name",
        ErrorCode::UnsupportedVersion => "upgrade the older of broker and client",
        ErrorCode::InvalidConfig | ErrorCode::InvalidRequest => "correct the value",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::BuildError;
    use ottla_protocol::wire::{DecodeError, EncodeError};

    use super::*;

    #[test]
    fn connections_that_fail_say_what_to_look_at() {
        let connection = |source| Error::Connection { broker: "db1:9092".into(), source };
        let late = |last| Error::TimedOut {
            what: "Fetch".to_owned(),
            after: Duration::from_secs(15),
            last: Box::new(last),
        };
        let bootstrap = |last| Error::Bootstrap { addresses: "db1:9092".to_owned(), last: Box::new(last) };
        let silence = || connection(ClientError::Timeout(Duration::from_secs(5)));
        let hung_up = || connection(ClientError::Closed("by the peer".into()));
        let no_tls = || {
            let source = Arc::new(ErrorKind::UnexpectedEof.into());
            connection(ClientError::Connect { address: "db1:9092".to_owned(), source })
        };
        let (message, version) = ("Fetch", 4);
        let unwritten = ClientError::Encode { message, version, source: EncodeError::TooLong { length: 7 } };
        let unread = ClientError::Decode { message, version, source: DecodeError::UnexpectedNull { at: 7 } };
        let cases = [
            (
                silence(),
                "no answer within 5s: check that the broker is running, that this machine can connect to its",
            ),
            (late(silence()), "last: broker db1:9092: no answer within 5s: check that the broker is running"),
            (
                hung_up(),
                "closed: by the peer: check whether the listener requires TLS or a login, or whether the broker",
            ),
            (
                connection(unwritten),
                "than its length can say: upgrade the broker if it is too old for that, or",
            ),
            (
                connection(unread),
                "null at byte 7 where a value is needed: check that a broker listens there, and",
            ),
            (no_tls(), "check whether the listener uses TLS, or"),
            (bootstrap(no_tls()), "check the addresses, whether the listener uses TLS, and"),
            (bootstrap(silence()), "(broker db1:9092: no answer within 5s): check the addresses and"),
            (
                bootstrap(hung_up()),
                "(broker db1:9092: connection closed: by the peer): check the addresses, whether",
            ),
        ];
        for (error, said) in cases {
            assert!(error.to_string().contains(said), "{error}");
        }
    }

    #[test]
    fn what_a_broker_says_takes_the_place_of_general_advice() {
        let cases = [
            (
                ErrorCode::InvalidTopicException,
                Some("not from an internal topic"),
                "topic t: INVALID_TOPIC_EXCEPTION: not from an internal topic",
            ),
            (
                ErrorCode::GroupIdNotFound,
                Some("Group g is not a share group."),
                "topic t: GROUP_ID_NOT_FOUND: the id belongs to a group of another type: choose another one \
                 (Group g is not a share group.)",
            ),
            (ErrorCode::PolicyViolation, Some("too many"), "topic t: POLICY_VIOLATION: too many"),
            (
                ErrorCode::PolicyViolation,
                None,
                "topic t: POLICY_VIOLATION: A policy of the cluster forbids the request.",
            ),
            (
                ErrorCode::ThrottlingQuotaExceeded,
                None,
                "topic t: THROTTLING_QUOTA_EXCEEDED: a temporary error that has lasted too long: try again later",
            ),
            (ErrorCode::ThrottlingQuotaExceeded, Some("slow"), "topic t: THROTTLING_QUOTA_EXCEEDED: slow"),
            (
                ErrorCode::UnsupportedVersion,
                Some("run `ottla cluster upgrade`"),
                "topic t: UNSUPPORTED_VERSION: run `ottla cluster upgrade`",
            ),
            (ErrorCode::InvalidConfig, Some("x=y"), "topic t: INVALID_CONFIG: correct the value (x=y)"),
        ];
        for (code, said, expected) in cases {
            let error = Error::Topic { topic: "t".to_owned(), code, message: said.map(str::to_owned) };
            assert_eq!(error.to_string(), expected);
        }
    }

    #[test]
    fn nobody_is_told_to_upgrade_kafka_for_an_api_of_ottla() {
        let said = |api, served| {
            Error::Unsupported { broker: "db1:9092".into(), api, needed: (1, 2), served }.to_string()
        };
        assert_eq!(
            said("ExplainGroupsRequest", None),
            "broker db1:9092 does not support ExplainGroups: only Ottla has this"
        );
        assert_eq!(
            said("ExplainGroupsRequest", Some((0, 0))),
            "broker db1:9092 supports ExplainGroups in versions 0 to 0, but this client needs one of 1 to 2: upgrade the older side"
        );
        assert_eq!(
            said("ShareFetchRequest", None),
            "broker db1:9092 does not support ShareFetch, but this client needs one of 1 to 2: upgrade the older side"
        );
    }

    #[test]
    fn a_batch_that_cannot_be_encoded_says_what_to_change() {
        let source = Arc::new(BuildError::TooLarge(7));
        let error = Error::Encode { topic: "t".to_owned(), partition: 3, source };
        let said =
            "t-3: the record batch is larger than 7 bytes: choose another compression, or lower batch_bytes";
        assert_eq!(error.to_string(), said);
    }
}
