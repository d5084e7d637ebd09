//! What a request does to a transactional id, with Kafka's error codes. Nothing here knows of writes or markers in progress: a prepared
//! transaction is passed as what it will be once it is complete.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;

use super::limits::{OWNER_NAME_BYTES_MAX, RECORD_PARTITIONS_BYTES_MAX};
use super::transaction::Transaction;
use super::{Partitions, Producer, Reply, Request, State, TransactionVersion, record};
use crate::machine::StoreError;
use crate::planted::{Bug, planted};

pub(super) enum Decision {
    /// Nothing changes.
    Reply(Reply),
    /// The reply is given once this is stored.
    Store(Transaction, Reply),
    /// This abort is stored and completed, and then the request is decided again.
    AbortFirst(Transaction),
}

/// `Err` is a reply, too.
type Decided<T = Decision> = Result<T, Reply>;

const FENCED: Reply = Reply::Refused(ErrorCode::ProducerFenced);
const UNKNOWN_PRODUCER: Reply = Reply::Refused(ErrorCode::InvalidProducerIdMapping);
const INVALID_STATE: Reply = Reply::Refused(ErrorCode::InvalidTxnState);

/// `present` is `None` for an unknown id.
pub(super) fn decide(present: Option<&Transaction>, request: &Request, wall_ms: i64) -> Decision {
    let decided = match (request, present) {
        (&Request::Init { ref owner, timeout_ms, current, spare_id, .. }, _) => {
            init(present, owner, timeout_ms, current, spare_id, wall_ms)
        }
        (Request::Fence { .. }, None) => Err(Reply::Refused(ErrorCode::TransactionalIdNotFound)),
        (&Request::Fence { spare_id, .. }, Some(present)) => {
            init(Some(present), &present.owner, present.timeout_ms, None, spare_id, wall_ms)
        }
        (Request::MarkersWritten { .. }, _) => Err(Reply::Done),
        (_, None) => Err(UNKNOWN_PRODUCER),
        (Request::AddPartitions { producer, partitions, version, .. }, Some(present)) => {
            add(present, *producer, partitions, *version, wall_ms)
        }
        (Request::Verify { producer, partitions, .. }, Some(present)) => {
            verify(present, *producer, partitions)
        }
        (&Request::End { producer, is_commit, version, spare_id, .. }, Some(present)) => match version {
            TransactionVersion::V1 => end_v1(present, producer, is_commit, wall_ms),
            TransactionVersion::V2 => end_v2(present, producer, is_commit, spare_id, wall_ms),
        },
    };
    decided.unwrap_or_else(Decision::Reply)
}

/// The coordinator's own abort of an ongoing transaction. The higher epoch keeps its producer from adding to it; `last` may go on.
///
/// It counts as [`TransactionVersion::V2`] whatever the client speaks: `last` is given the epoch of these markers, and one that comes late
/// must not end its next transaction.
pub(super) fn fence(ongoing: &Transaction, last: Option<Producer>, wall_ms: i64) -> Transaction {
    Transaction {
        producer: Producer { epoch: ongoing.producer.epoch.saturating_add(1), ..ongoing.producer },
        last,
        state: State::PrepareAbort,
        version: TransactionVersion::V2,
        updated_ms: wall_ms,
        ..ongoing.clone()
    }
}

fn init(
    present: Option<&Transaction>,
    owner: &Str,
    timeout_ms: i32,
    current: Option<Producer>,
    spare_id: Option<ProducerId>,
    wall_ms: i64,
) -> Decided {
    let producer = match present {
        // Also for a producer whose id has expired.
        None => first_epoch(spare_id)?,
        // It has lost an answer, or its transaction has timed out: nobody has used the present epoch.
        Some(present) if current.is_some() && current == present.last => {
            if present.state == State::Empty && present.timeout_ms == timeout_ms {
                return Err(Reply::Producer(present.producer));
            }
            usable(present.producer, spare_id)?
        }
        // Unlike in Kafka, a producer that is fenced already does not abort the transaction of its successor.
        Some(present) if current.is_some_and(|current| check(present, current).is_err()) => {
            return Err(FENCED);
        }
        Some(present) if present.state == State::Ongoing => {
            return Ok(Decision::AbortFirst(fence(present, current, wall_ms)));
        }
        Some(present) => next_epoch(present.producer, spare_id)?,
    };
    let empty = Transaction {
        owner: Str::from(&owner[..owner.floor_char_boundary(OWNER_NAME_BYTES_MAX)]),
        producer,
        last: current,
        next_id: None,
        state: State::Empty,
        version: present.map_or(TransactionVersion::V1, |present| present.version),
        timeout_ms,
        partitions: Partitions::new(),
        start_ms: -1,
        updated_ms: wall_ms,
    };
    Ok(Decision::Store(empty, Reply::Producer(producer)))
}

fn add(
    present: &Transaction,
    producer: Producer,
    partitions: &Partitions,
    version: TransactionVersion,
    wall_ms: i64,
) -> Decided {
    check(present, producer)?;
    let is_ongoing = present.state == State::Ongoing;
    let added = missing(present, partitions);
    if is_ongoing && added.is_empty() {
        return Err(Reply::Done);
    }
    let mut ongoing = Transaction {
        // The client knows its epoch, so whatever comes with the one before is late.
        last: None,
        state: State::Ongoing,
        version,
        start_ms: if is_ongoing { present.start_ms } else { wall_ms },
        updated_ms: wall_ms,
        ..present.clone()
    };
    for (topic, indexes) in added {
        ongoing.partitions.entry(topic.detached()).or_default().extend(indexes);
    }
    if record::partitions_bytes(&ongoing.partitions) > RECORD_PARTITIONS_BYTES_MAX {
        return Err(Reply::Refused(StoreError::TooLarge.code()));
    }
    Ok(Decision::Store(ongoing, Reply::Done))
}

fn verify(present: &Transaction, producer: Producer, partitions: &Partitions) -> Decided {
    check(present, producer)?;
    let missing = missing(present, partitions);
    Err(if missing.is_empty() { Reply::Done } else { Reply::NotAdded(missing) })
}

fn end_v1(present: &Transaction, producer: Producer, is_commit: bool, wall_ms: i64) -> Decided {
    check(present, producer)?;
    if present.state != State::Ongoing {
        return Err(if present.state == State::complete(is_commit) {
            Reply::Producer(producer)
        } else {
            INVALID_STATE
        });
    }
    let (state, version) = (State::prepared(is_commit), TransactionVersion::V1);
    let prepared = Transaction { state, version, updated_ms: wall_ms, ..present.clone() };
    Ok(Decision::Store(prepared, Reply::Producer(producer)))
}

fn end_v2(
    present: &Transaction,
    producer: Producer,
    is_commit: bool,
    spare_id: Option<ProducerId>,
    wall_ms: i64,
) -> Decided {
    if present.last == Some(producer) && present.state != State::Empty {
        return end_again(present, is_commit, spare_id, wall_ms);
    }
    check(present, producer)?;
    let is_ongoing = present.state == State::Ongoing;
    if is_commit && !is_ongoing {
        return Err(INVALID_STATE);
    }
    if planted(Bug::EpochNotRaised) && is_ongoing {
        return end_v1(present, producer, is_commit, wall_ms);
    }
    let next = next_epoch(producer, spare_id)?;
    let prepared = Transaction {
        producer: Producer { epoch: producer.epoch + 1, ..producer },
        last: Some(producer),
        next_id: Some(next.id).filter(|id| *id != producer.id),
        state: State::prepared(is_commit),
        version: TransactionVersion::V2,
        start_ms: if is_ongoing { present.start_ms } else { wall_ms },
        updated_ms: wall_ms,
        ..present.clone()
    };
    // A client may abort without knowing whether a partition was added. Then only the epoch changes, which refuses what is under way.
    let ended = if is_ongoing { prepared } else { prepared.completed(wall_ms) };
    Ok(Decision::Store(ended, Reply::Producer(next)))
}

/// The transaction has been ended by an earlier copy of the request, or by its timeout.
fn end_again(complete: &Transaction, is_commit: bool, spare_id: Option<ProducerId>, wall_ms: i64) -> Decided {
    if complete.state != State::complete(is_commit) {
        // Kafka Streams recovers from being fenced after a timeout, and dies of the other code (KAFKA-20785).
        return Err(if is_commit { FENCED } else { INVALID_STATE });
    }
    let producer = usable(complete.producer, spare_id)?;
    if producer == complete.producer {
        return Err(Reply::Producer(producer));
    }
    let renewed = Transaction { producer, updated_ms: wall_ms, ..complete.clone() };
    Ok(Decision::Store(renewed, Reply::Producer(producer)))
}

fn check(present: &Transaction, producer: Producer) -> Decided<()> {
    if producer.id != present.producer.id {
        Err(UNKNOWN_PRODUCER)
    } else if producer.epoch != present.producer.epoch || producer.epoch == i16::MAX {
        Err(FENCED)
    } else {
        Ok(())
    }
}

fn next_epoch(producer: Producer, spare_id: Option<ProducerId>) -> Decided<Producer> {
    usable(Producer { epoch: producer.epoch.saturating_add(1), ..producer }, spare_id)
}

/// The producer, or a new one if its epoch is the one that no client is given.
fn usable(producer: Producer, spare_id: Option<ProducerId>) -> Decided<Producer> {
    if producer.epoch == i16::MAX { first_epoch(spare_id) } else { Ok(producer) }
}

fn first_epoch(spare_id: Option<ProducerId>) -> Decided<Producer> {
    spare_id.map(|id| Producer { id, epoch: 0 }).ok_or(Reply::NeedsProducerId)
}

/// Those of the partitions that are not in the transaction.
fn missing(transaction: &Transaction, partitions: &Partitions) -> Partitions {
    let topics = partitions.iter().map(|(topic, indexes)| match transaction.partitions.get(topic) {
        Some(added) => (topic.clone(), indexes - added),
        None => (topic.clone(), indexes.clone()),
    });
    topics.filter(|(_, indexes)| !indexes.is_empty()).collect()
}
