//! Reads the batches of one partition from its leader, as they are stored.

use std::future::ready;
use std::ops::Range;

use bytes::Bytes;
use ottla_client_sdk::internals::{Attempts, PartitionRead, ReadContent, ReadOutcome};
use ottla_client_sdk::{Error as ClientError, ErrorCode, Isolation, Position};
use ottla_protocol::records::{Batch, BatchError, Batches};

use super::brokers::{Brokers, Log};
use crate::error::{Error, is_storage_error};
use crate::model::Run;

/// A larger batch is returned all the same, if it is the first.
const FETCH_BYTES: usize = 2 << 20;
/// Only tiered storage makes a broker wait, since no bytes are demanded.
const WAIT_MS: i32 = 5000;
/// Pauses for a quota that do not count towards the time limit of a read.
const THROTTLES_MAX: usize = 100;

/// See [`Source::read`](crate::ends::Source::read). A log that `ends_with_batch` has no gap at its end, as tiered ones, which are
/// not compacted.
pub(super) async fn read(
    brokers: &Brokers,
    log: Log<'_>,
    mut from: i64,
    until: i64,
    ends_with_batch: bool,
) -> Result<Run, Error> {
    let new_attempts = || Attempts::new(format!("reading {log}"), brokers.limits.call_max);
    let (mut attempts, mut throttles) = (new_attempts(), 0);
    let mut failing_since = None;
    loop {
        let lacks = |why: &str| {
            let message = format!("the leader returns nothing at offset {from}: {why}");
            log.error(ErrorCode::OffsetNotAvailable, Some(message))
        };
        let error = match fetch(brokers, log, from, WAIT_MS, !ends_with_batch).await {
            Ok(outcome) => {
                match take(&outcome, from, until).map_err(|error| unreadable(log, from, &error))? {
                    Some(run) => return Ok(run),
                    None if outcome.end < until => {
                        lacks(&format!("its log ends at {}, but previously ended at {until}", outcome.end))
                    }
                    None if matches!(outcome.content, ReadContent::Batches(..)) => {
                        let message = format!(
                            "the leader returns no complete batch at offset {from}: check the broker's log"
                        );
                        log.error(ErrorCode::KafkaStorageError, Some(message))
                    }
                    None => lacks("check the broker's log"),
                }
            }
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                let start = brokers.offsets(&[log], Position::Beginning, Isolation::Uncommitted).await?[0];
                if start >= until {
                    return Ok(Run { batches: Bytes::new(), next: until, log_start: until });
                }
                let error = lacks("the offset is not in its log");
                from = from.max(start);
                error
            }
            Err(error) => error,
        };
        if let (ClientError::Connection { .. }, Some((leader, _))) = (&error, brokers.leader_of(log)) {
            brokers.distrust(leader);
        }
        if brokers.skips(&error, &mut failing_since) {
            return Err(brokers.failed(error));
        }
        if error.code() == Some(ErrorCode::ThrottlingQuotaExceeded) && throttles < THROTTLES_MAX {
            // The connection pauses by itself.
            (attempts, throttles) = (new_attempts(), throttles + 1);
        } else {
            brokers.pause(&mut attempts, error, &[log.topic]).await?;
        }
    }
}

/// Hands on the batches that overlap these offsets, in their order.
pub(super) async fn each_batch(
    brokers: &Brokers,
    log: Log<'_>,
    Range { start: mut at, end }: Range<i64>,
    mut take: impl FnMut(&Batch<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    while at < end {
        let run = read(brokers, log, at, end, false).await?;
        Batches::new(&run.batches).flatten().try_for_each(|batch| take(&batch))?;
        at = run.next;
    }
    Ok(())
}

/// Whether `read` gets anywhere from this offset. It does not wait for damage to pass.
pub(super) async fn is_readable(
    brokers: &Brokers,
    log: Log<'_>,
    offset: i64,
    is_tiered: bool,
) -> Result<bool, Error> {
    let mut attempts = Attempts::new(format!("reading {log}"), brokers.limits.call_max);
    let mut has_failed = false;
    loop {
        let error = match fetch(brokers, log, offset, 0, false).await {
            Ok(outcome) if matches!(outcome.content, ReadContent::Batches(..)) => {
                return Ok(matches!(take(&outcome, offset, offset + 1), Ok(Some(_))));
            }
            Ok(_) if is_tiered => log.error(ErrorCode::OffsetNotAvailable, None),
            Ok(_) => return Ok(true),
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => return Ok(true),
            // The first failure may be that of later records, which the broker has read ahead.
            Err(error) if is_storage_error(&error) => {
                if std::mem::replace(&mut has_failed, true) {
                    return Ok(false);
                }
                continue;
            }
            Err(error) => error,
        };
        brokers.pause(&mut attempts, error, &[log.topic]).await?;
    }
}

/// One attempt. An empty response counts as a gap only if the log `may_end_with_gap`.
async fn fetch(
    brokers: &Brokers,
    log: Log<'_>,
    offset: i64,
    wait_ms: i32,
    may_end_with_gap: bool,
) -> Result<ReadOutcome, ClientError> {
    let leader = brokers.connect(log).await?;
    let read = PartitionRead {
        place: log.place(),
        topic_id: log.topic.id,
        leader_epoch: leader.epoch,
        isolation: Isolation::Uncommitted,
        offset,
        bytes_max: FETCH_BYTES,
        wait_ms,
    };
    let outcome = leader.connection.read(&read, Box::pin(ready(may_end_with_gap))).await;
    if !matches!(outcome, Err(ClientError::Connection { .. })) {
        brokers.keep(leader);
    }
    outcome
}

/// The whole batches that end after `from` and begin below `until`. `None` if there is no whole batch after `from`, and no gap up to
/// `until`.
fn take(outcome: &ReadOutcome, from: i64, until: i64) -> Result<Option<Run>, BatchError> {
    let bytes = match &outcome.content {
        ReadContent::Batches(bytes, _) => bytes,
        ReadContent::GapUntil(end) if *end >= until => {
            return Ok(Some(Run {
                batches: Bytes::new(),
                next: until,
                log_start: outcome.start.clamp(0, until),
            }));
        }
        ReadContent::GapUntil(_) | ReadContent::Nothing => return Ok(None),
    };
    let (mut first, mut last, mut next) = (0, 0, from);
    for batch in Batches::new(bytes).verifying() {
        let header = match batch {
            Ok(batch) => batch.header().clone(),
            // It is reported when it comes first, if it is needed at all.
            Err(_) if next > from => break,
            Err(error) => return Err(error),
        };
        if header.base_offset.0 >= until {
            next = next.max(until);
            break;
        }
        last += header.size_bytes();
        if header.next_offset().0 <= from && next == from {
            first = last;
        }
        next = next.max(header.next_offset().0);
    }
    let log_start = outcome.start.clamp(0, next.max(0));
    // An empty slice keeps no frame alive.
    Ok((next > from).then(|| Run { batches: bytes.slice(first..last), next, log_start }))
}

fn unreadable(log: Log<'_>, from: i64, error: &BatchError) -> Error {
    match error {
        BatchError::Magic(magic @ (0 | 1)) => Error::Refused(format!(
            "{log} has records in message format {magic} (of Kafka before 0.11) at offset {from}, which Ottla cannot store: \
             delete them with kafka-delete-records.sh, or exclude the topic and copy it with MirrorMaker"
        )),
        error => Error::Corrupt(format!(
            "{log} is damaged at offset {from}: {error}: elect another leader, delete the records up to that offset, or exclude the topic"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::fixtures::{batch, ranges};

    fn taken(bytes: &[u8], from: i64, until: i64) -> Result<Option<(String, i64)>, BatchError> {
        let content = ReadContent::Batches(Bytes::copy_from_slice(bytes), Vec::new());
        let run = take(&ReadOutcome { content, start: 0, end: until }, from, until)?;
        Ok(run.map(|run| (ranges(&run.batches), run.next)))
    }

    #[test]
    fn a_run_has_the_whole_batches_between_its_offsets() {
        let log = [batch(0, 5, 1), batch(5, 5, 1), batch(20, 5, 1)].concat();
        let run = |text: &str, next| Ok(Some((text.to_owned(), next)));
        assert_eq!(taken(&log, 0, 25), run("0..5 5..10 20..25", 25));
        assert_eq!(taken(&log, 7, 10), run("5..10", 10));
        assert_eq!(taken(&log, 7, 15), run("5..10", 15), "the batch beyond shows the gap");
        assert_eq!(taken(&log, 10, 20), run("", 20));
        let cut_off = &log[..log.len() - 1];
        assert_eq!(taken(cut_off, 0, 25), run("0..5 5..10", 10));
        assert_eq!(taken(cut_off, 10, 25), Ok(None));
    }

    #[test]
    fn damage_and_old_formats_are_reported_when_they_come_first() {
        let (mut damaged, mut old) = (batch(5, 5, 1), batch(5, 5, 1));
        *damaged.last_mut().unwrap() ^= 1;
        old[16] = 1;
        assert!(matches!(taken(&damaged, 5, 10), Err(BatchError::Crc { .. })));
        assert_eq!(taken(&old[..30], 5, 10), Err(BatchError::Magic(1)));
        assert_eq!(taken(&[batch(0, 5, 1), old].concat(), 0, 10), Ok(Some(("0..5".to_owned(), 5))));
    }
}
