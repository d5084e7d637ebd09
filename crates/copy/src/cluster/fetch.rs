//! Reads the batches of one partition from its leader, as they are stored.
//!
//! An answer without batches below the high watermark is a gap that compaction has left at the end of the log. But brokers give the same
//! answer when they throttle, redirect, or wait for tiered storage, and taking one of those for a gap would lose records.

use std::ops::Range;

use bytes::Bytes;
use ottla_client_sdk::internals::{Attempts, check};
use ottla_client_sdk::{Error as ClientError, ErrorCode, Isolation, Position};
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use ottla_protocol::records::{Batch, BatchError, Batches};

use super::brokers::{Brokers, Log};
use crate::error::{Error, is_storage_error};
use crate::model::Run;

/// A larger batch is returned all the same, if it is the first.
const FETCH_BYTES: i32 = 2 << 20;
/// The first version that returns zstd, and the last one to which a leader never answers with another replica.
const PLAIN_VERSION: i16 = 10;
const BY_NAME_VERSION_MAX: i16 = 12;
const VERSION_MAX: i16 = 18;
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
    let (mut reader, mut failing_since) = (Reader::new(brokers, log, WAIT_MS), None);
    loop {
        let lacks = |why: &str| {
            let message = format!("the leader returns nothing at offset {from}: {why}");
            log.error(ErrorCode::OffsetNotAvailable, Some(message))
        };
        let error = match reader.fetch(from).await {
            Ok(data) => match take(&data, from, until).map_err(|error| unreadable(log, from, &error))? {
                Some(run) => return Ok(run),
                None if data.high_watermark < until => lacks(&format!(
                    "its log ends at {}, but previously ended at {until}",
                    data.high_watermark
                )),
                None if data.records.size_bytes() > 0 => {
                    let message = format!(
                        "the leader returns no complete batch at offset {from}: check the broker's log"
                    );
                    log.error(ErrorCode::KafkaStorageError, Some(message))
                }
                None if ends_with_batch => lacks("check the broker's log"),
                // If there is nothing from here on, there is nothing at the last offset either.
                None => match reader.fetch(data.high_watermark - 1).await {
                    Ok(last) if last.records.size_bytes() == 0 && last.high_watermark >= until => {
                        let log_start = data.log_start_offset.clamp(0, until);
                        return Ok(Run { batches: Bytes::new(), next: until, log_start });
                    }
                    Ok(_) => lacks("check the broker's log"),
                    Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                        lacks("it has changed")
                    }
                    Err(error) => error,
                },
            },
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
    let (mut reader, mut has_failed) = (Reader::new(brokers, log, 0), false);
    loop {
        let error = match reader.fetch(offset).await {
            Ok(data) if data.records.size_bytes() > 0 => {
                return Ok(matches!(take(&data, offset, offset + 1), Ok(Some(_))));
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

struct Reader<'a> {
    brokers: &'a Brokers,
    log: Log<'a>,
    version_max: i16,
    wait_ms: i32,
}

impl<'a> Reader<'a> {
    fn new(brokers: &'a Brokers, log: Log<'a>, wait_ms: i32) -> Self {
        let version_max = if log.topic.id.is_zero() { BY_NAME_VERSION_MAX } else { VERSION_MAX };
        Self { brokers, log, version_max, wait_ms }
    }

    /// One request. An answer that lacks records for a reason that it tells is a retriable error.
    async fn fetch(&mut self, fetch_offset: i64) -> Result<PartitionData, ClientError> {
        let log = self.log;
        let leader = self.brokers.connect(log).await?;
        let version = leader.connection.version::<FetchRequest>((PLAIN_VERSION, self.version_max))?;
        let partition = FetchPartition {
            partition: log.index,
            current_leader_epoch: leader.epoch,
            fetch_offset,
            partition_max_bytes: FETCH_BYTES,
            ..FetchPartition::default()
        };
        let topic = FetchTopic {
            topic: log.topic.name.into(),
            topic_id: log.topic.id,
            partitions: vec![partition],
            ..FetchTopic::default()
        };
        let request = FetchRequest {
            max_wait_ms: self.wait_ms,
            min_bytes: 0,
            max_bytes: FETCH_BYTES,
            topics: vec![topic],
            ..FetchRequest::default()
        };
        let response: FetchResponse = leader.connection.send(&request, version, &[]).await?.await?;
        self.brokers.keep(leader);
        check(response.error_code, |code| log.error(code, None))?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        if let Some(data) = &data {
            check(data.error_code, |code| log.error(code, None))?;
        }
        match data {
            Some(data) if data.records.size_bytes() > 0 => Ok(data),
            _ if response.throttle_time_ms > 0 => Err(log.error(ErrorCode::ThrottlingQuotaExceeded, None)),
            Some(data) if data.preferred_read_replica < 0 => Ok(data),
            _ => {
                self.version_max = PLAIN_VERSION;
                Err(log.error(ErrorCode::ReplicaNotAvailable, None))
            }
        }
    }
}

/// The whole batches of an answer that end after `from` and begin below `until`. `None` if it has no whole batch after `from`.
fn take(data: &PartitionData, from: i64, until: i64) -> Result<Option<Run>, BatchError> {
    let Some(bytes) = data.records.as_bytes() else { return Ok(None) };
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
    let log_start = data.log_start_offset.clamp(0, next.max(0));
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
    use ottla_protocol::wire::Records;

    use super::*;
    use crate::cluster::fixtures::{batch, ranges};

    fn taken(bytes: &[u8], from: i64, until: i64) -> Result<Option<(String, i64)>, BatchError> {
        let records = Records::Bytes(Bytes::copy_from_slice(bytes));
        let run = take(&PartitionData { records, ..PartitionData::default() }, from, until)?;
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
