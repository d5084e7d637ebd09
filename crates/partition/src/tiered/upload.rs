//! What a leader reads for an upload. All of it lies below the last stable offset, where the outcome of every transaction is known.

use bytes::Bytes;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::Batches;
use ottla_storage::log::{CommittedRead, Log, LogError, first_markers};
use ottla_storage::pacing::IoClass;
use ottla_tier::{Aborted, Crossing, Ending};

use crate::damage::fill;
use crate::error::PartitionError;
use crate::tiered::TieredReplica;

/// Indexes of aborted transactions that one read may load. They stay loaded, so that the next read gets further.
const ATTEMPTS_MAX: usize = 4096;

impl TieredReplica<'_> {
    /// Whole batches of one segment, from the one that holds `from` on and below `until`: about `bytes_max`, and at least one if there is
    /// any. With them, all aborted transactions that have batches there. Checksums are not verified.
    ///
    /// # Errors
    /// Not the leader, another epoch, a failed log or read. `OffsetOutOfRange` if `from` is not on this disk, `OffsetNotAvailable` if
    /// `until` is above the last stable offset.
    pub fn read_for_upload(
        &self,
        epoch: LeaderEpoch,
        from: Offset,
        until: Offset,
        bytes_max: usize,
        now_ms: i64,
    ) -> Result<(Bytes, Vec<Aborted>), PartitionError> {
        let mut read = CommittedRead::new(from, bytes_max, true);
        let failed = |error| self.state.verifier().read_error(from, error);
        for _ in 0..ATTEMPTS_MAX {
            let attempt = self.ask_stable(epoch, until, now_ms, |log| Ok(read.attempt(log, until)))?;
            let Some((slice, aborted)) = attempt.map_err(failed)? else {
                read.prepare().map_err(failed)?;
                continue;
            };
            let mut bytes = vec![0; slice.len_bytes()];
            fill(&slice.paced_as(IoClass::Upload), &mut bytes, 0)
                .map_err(|error| failed(LogError::read("cannot read a segment", error)))?;
            let (mut size_bytes, mut end, mut has_jump) = (0, from, false);
            for batch in Batches::new(&bytes).map_while(Result::ok) {
                has_jump |= batch.header().base_offset != end;
                size_bytes += batch.header().size_bytes();
                end = batch.header().next_offset();
            }
            // Checksums do not cover offsets.
            if has_jump && let Err(corrupt) = self.state.verifier().verify_batches(from, size_bytes) {
                return Err(PartitionError::Storage(corrupt.to_string()));
            }
            if size_bytes == 0 && !bytes.is_empty() {
                self.state.verifier().confirm_damage(from);
                return Err(PartitionError::Storage(format!("the batch at offset {from} cannot be read")));
            }
            bytes.truncate(size_bytes);
            let aborted = aborted.iter().filter(|it| it.first_offset < end).map(|it| Aborted {
                producer_id: it.producer_id,
                first_offset: it.first_offset,
                last_offset: it.last_offset,
            });
            return Ok((bytes.into(), aborted.collect()));
        }
        Err(PartitionError::Storage(format!("the aborted transactions at offset {from} are not known yet")))
    }

    /// The producers at `end`, and how the transactions end that are open there.
    ///
    /// # Errors
    /// As [`TieredReplica::read_for_upload`].
    pub fn upload_ending(
        &self,
        epoch: LeaderEpoch,
        end: Offset,
        now_ms: i64,
    ) -> Result<Ending, PartitionError> {
        let state = |log: &mut Log| Ok((log.producers_before(end, now_ms)?, log.config().copy.mark()));
        let (producers, mark) = self.ask_stable(epoch, end, now_ms, state)?;
        let open = || producers.iter().filter_map(|it| Some((it, it.transaction_first_offset?)));
        // Behind the mark, the same ids are other producers.
        let is_copied = end < mark;
        let offsets = end..if is_copied { mark } else { Offset(i64::MAX) };
        // Without the lock: the markers may lie far behind.
        let next_range = |from| {
            self.ask_stable(epoch, end, now_ms, |log| match log.start_offset() {
                start if from < start => Err(LogError::OffsetOutOfRange { asked: from, start, end }),
                _ => log.reader().scan_range(from),
            })
        };
        let outcomes = first_markers(open().map(|(it, _)| it.producer_id), offsets, next_range)?;
        let mut crossing = Vec::new();
        for (producer, first_offset) in open() {
            let producer_id = producer.producer_id;
            let (producer_epoch, coordinator_epoch, is_aborted) = match outcomes[&producer_id] {
                Some(it) => (it.producer_epoch, it.marker.coordinator_epoch, it.marker.is_abort),
                // The mark has ended it, and readers get its records.
                None if is_copied => (producer.epoch, producer.coordinator_epoch.max(0), false),
                None => {
                    let why = format!("the transaction that begins at offset {first_offset} has no marker");
                    return Err(PartitionError::Storage(why));
                }
            };
            crossing.push(Crossing {
                producer_id,
                producer_epoch,
                coordinator_epoch,
                first_offset,
                is_aborted,
            });
        }
        crossing.sort_unstable_by_key(|crossing| crossing.first_offset);
        Ok(Ending { producers: producers.encode().into(), crossing })
    }

    /// Runs `ask` on the log of the leadership of `epoch`, if that is stable below `until`.
    fn ask_stable<T>(
        &self,
        epoch: LeaderEpoch,
        until: Offset,
        now_ms: i64,
        ask: impl FnOnce(&mut Log) -> Result<T, LogError>,
    ) -> Result<T, PartitionError> {
        let mut inner = self.state.lock();
        inner.core.check_leader(epoch)?;
        let (log, replica) = self.state.log_and_replica(&mut inner, now_ms)?;
        if until > log.last_stable_offset(replica.high_watermark()) {
            return Err(PartitionError::OffsetNotAvailable { asked: until });
        }
        Ok(ask(log)?)
    }
}
