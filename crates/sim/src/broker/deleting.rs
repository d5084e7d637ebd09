//! Deletes old records: by retention, by compaction, and by DeleteRecords, which is answered once all replicas that
//! serve have deleted them.

use std::sync::Arc;

use ottla_partition::wait::Waiter;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::compaction::CleaningOptions;

use super::Process;
use crate::env::Env;
use crate::history::History;
use crate::message::{Address, ClientAnswer, Correlation, Failure, Message, Tp};

/// How long a request waits for the followers.
const DELETE_WAIT_US: u64 = 1_000_000;
/// DeleteRecords deletes one in this many committed records.
pub(crate) const DELETED_SHARE: i64 = 3;

/// A DeleteRecords request that waits for followers.
pub(super) struct ParkedDelete {
    tp: Tp,
    start: Offset,
    epoch: LeaderEpoch,
    to: Address,
    correlation: Correlation,
    until_us: u64,
}

impl Process {
    pub(super) fn handle_delete(&mut self, env: &mut Env, to: Address, correlation: Correlation, tp: Tp) {
        let deleted = self.delete(env, tp);
        match deleted {
            Ok((start, epoch)) => {
                let until_us = env.now_us + DELETE_WAIT_US;
                self.deletes.push(ParkedDelete { tp, start, epoch, to, correlation, until_us });
            }
            Err(error) => {
                env.trace.tell(|| format!("broker {} does not delete: {error}", self.id));
                let answer = ClientAnswer::Deleted(Err(Failure::Retry));
                env.send(self.address(), to, Message::Answer(correlation, answer));
            }
        }
    }

    fn delete(&mut self, env: &mut Env, tp: Tp) -> Result<(Offset, LeaderEpoch), PartitionError> {
        let partition = self.partitions.get(&tp).ok_or(PartitionError::NotLeader)?;
        let now_ms = self.wall_ms(env);
        let epoch = partition.bounds(LeaderEpoch::NONE, now_ms)?.epoch;
        let upto = Offset(partition.high_watermark().0 / DELETED_SHARE);
        if let Some(request) = partition.check_deletion(upto, now_ms)? {
            // The answer waits for this replica's log start, too.
            self.alter_tier(env, request);
            return Ok((upto, epoch));
        }
        let start = partition.delete_records(upto, now_ms)?;
        if self.checkpoint(env) { Ok((start, epoch)) } else { Err(PartitionError::NoSpace) }
    }

    pub(super) fn answer_deletes(&mut self, env: &mut Env) {
        let (me, now_ms) = (self.address(), self.wall_ms(env));
        let (partitions, image) = (&self.partitions, &self.image);
        self.deletes.retain(|parked| {
            let Some(partition) = partitions.get(&parked.tp) else { return false };
            let serving = |id| image.serving_epoch(id);
            let is_led = partition.bounds(parked.epoch, now_ms).is_ok();
            let answer =
                match partition.as_leader().low_watermark(parked.start, &Waiter::new(), &serving, now_ms) {
                    Ok(lowest) if is_led && lowest >= parked.start => Ok(parked.start),
                    Ok(_) if is_led && env.now_us < parked.until_us => return true,
                    Ok(_) | Err(_) => Err(Failure::Unknown),
                };
            env.send(me, parked.to, Message::Answer(parked.correlation, ClientAnswer::Deleted(answer)));
            false
        });
    }

    /// Applies retention, and removes files whose delay is over.
    pub(super) fn maintain(&mut self, env: &mut Env, history: &mut History) {
        let now_ms = self.wall_ms(env);
        for (tp, partition) in self.partitions.iter().filter(|(_, p)| self.directory_of(p).fenced().is_none())
        {
            match partition.retention().maintain_guarded(now_ms, self.clock.time.may_expire_records()) {
                Ok(done) if done.removed_segments > 0 => env.trace.count("retentions"),
                Ok(_) => {}
                Err(error) => {
                    env.trace.tell(|| format!("broker {} cannot maintain {}: {error}", self.id, tp.1));
                }
            }
            history.check_deleted_keys(env, self.address(), *tp, partition);
            if self.clock.time.is_known && !env.stalled_cleaners.contains(&self.address()) {
                self.compact(env, history, *tp, partition);
            }
        }
    }

    fn compact(&self, env: &mut Env, history: &mut History, tp: Tp, partition: &Arc<Partition>) {
        let options = CleaningOptions {
            dedupe_buffer_bytes: 1 << 20,
            load_factor: 0.9,
            io_buffer_bytes: 1 << 16,
            hash: self.hash.clone(),
            now_ms: self.wall_ms(env),
        };
        let dirty = partition.cleaner().log_to_clean(options.now_ms).ok().flatten();
        let Some(dirty) = dirty.filter(|dirty| dirty.cleanable.dirty_bytes > 0) else { return };
        let is_closed = partition.with_open_log(|log| log.config().copy.is_closed()) == Some(true);
        match partition.cleaner().clean_guarded(&options, self.clock.time.may_expire_records(), &mut |_| true)
        {
            Ok(Some(cleaned)) if is_closed && cleaned.stats.kept_bytes < cleaned.stats.replaced_bytes => {
                env.trace.count("closed logs that compaction has shrunk");
            }
            Ok(Some(_)) => env.trace.count("compactions"),
            Ok(None) => {}
            Err(error) => {
                // Its first segments may be cleaned.
                history.note_cleaned(tp, dirty.cleanable.end);
                env.trace.tell(|| format!("broker {} cannot clean {}: {error}", self.id, partition.key()));
            }
        }
    }
}
