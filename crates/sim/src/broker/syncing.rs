//! Syncs partitions, one sync at a time for each, which takes some time; and handles the events of partitions.

use std::sync::Arc;

use ottla_partition::Partition;
use ottla_partition::error::Fault;
use ottla_partition::partition::SyncUrgency;
use ottla_storage::directory::{CheckpointOffsets, LogDirectory};
use ottla_storage::log::{ResumeThreshold, SyncTicket};
use ottla_storage::names::TopicPartition;

use super::Process;
use super::owner::PartitionEvent;
use crate::env::Env;
use crate::message::{Timer, Tp};

/// A partition's syncs.
#[derive(Default)]
pub(super) struct Syncing {
    pub(super) under_way: Option<SyncTicket>,
    /// The directory whose journal has yet to look at it.
    pub(super) awaits_journal: Option<usize>,
    /// Whether the data reaches the disk before the sync completes.
    is_done: bool,
    /// When to start the next sync.
    due_us: Option<u64>,
}

impl Process {
    /// Handles the events of partitions.
    pub(super) fn handle_partition_events(&mut self, env: &mut Env) {
        if !self.owner.take(&mut self.events) {
            return;
        }
        let (mut proposals, mut reports) = (Vec::new(), Vec::new());
        let mut events = std::mem::take(&mut self.events);
        for event in events.drain(..) {
            match event {
                PartitionEvent::Flush(tp, urgency) => {
                    let after_us = match urgency {
                        SyncUrgency::Now => 0,
                        SyncUrgency::Soon => 2_000,
                        SyncUrgency::Later => 100_000,
                    };
                    self.sync_after(env, tp, after_us);
                }
                PartitionEvent::Opened(tp, report) => {
                    let bounds = self.partitions.get(&tp).and_then(|partition| {
                        partition.with_open_log(|log| {
                            (log.start_offset(), log.end_offset(), log.epochs().entries().to_vec())
                        })
                    });
                    env.trace.tell(|| format!("broker {} opened {tp:?} {bounds:?}: {report:?}", self.id));
                    if let Some(damage) = &report.damage {
                        self.damage.push((tp, format!("{damage:?}")));
                        env.trace.count("damage cut");
                    }
                }
                PartitionEvent::Failed(tp, fault, reason) => {
                    env.trace.tell(|| format!("broker {} lost {}: {fault:?} {reason}", self.id, tp.1));
                    if let (Fault::Write, Some(partition)) = (fault, self.partitions.get(&tp)) {
                        self.lose_directory(self.directory_of(partition), &reason);
                    }
                }
                PartitionEvent::NoRoom => env.trace.count("no room"),
                PartitionEvent::Damaged(tp, why) => {
                    env.trace.count("damage met");
                    env.trace.tell(|| format!("broker {} is damaged in {}: {why}", self.id, tp.1));
                    self.damage.push((tp, why));
                }
                PartitionEvent::Mended(tp, end) => {
                    env.trace.count("damage mended");
                    env.trace.tell(|| format!("broker {} cuts {} to {end}", self.id, tp.1));
                    self.mended.push(tp);
                }
                PartitionEvent::Propose(tp, proposal) => proposals.push((tp, proposal)),
                PartitionEvent::Ticks(tp) => {
                    self.ticking.insert(tp);
                }
                PartitionEvent::Tiering(tp) => self.hasten_round(tp),
                PartitionEvent::Report(tp, following, durable) => reports.push((tp, following, durable)),
            }
        }
        self.events = events;
        if !proposals.is_empty() {
            self.propose(env, proposals);
        }
        if !reports.is_empty() {
            self.report(env, reports);
        }
    }

    fn sync_after(&mut self, env: &mut Env, tp: Tp, after_us: u64) {
        let due_us = env.now_us + after_us;
        let syncing = self.syncing.get_or_default(tp);
        if syncing.due_us.is_some_and(|due| due <= due_us) {
            return;
        }
        syncing.due_us = Some(due_us);
        if syncing.under_way.is_none() {
            self.wait(env, after_us, Timer::Flush(tp));
        }
    }

    pub(super) fn begin_sync(&mut self, env: &mut Env, tp: Tp) {
        let Some(partition) = self.partitions.get(&tp).cloned() else { return };
        let syncing = self.syncing.get_or_default(tp);
        if syncing.under_way.is_some() || syncing.due_us.is_none_or(|due| due > env.now_us) {
            return;
        }
        syncing.due_us = None;
        let Some(ticket) = partition.begin_flush() else { return };
        syncing.is_done = false;
        if self.offer_to_journal(env, tp) {
            self.syncing.get_or_default(tp).under_way = Some(ticket);
        } else {
            self.run_sync(env, tp, ticket);
        }
    }

    /// Syncs what the journal has not taken.
    pub(super) fn run_sync(&mut self, env: &mut Env, tp: Tp, mut ticket: SyncTicket) {
        let hangs_us = self.hangs_until_us.saturating_sub(env.now_us);
        let syncing = self.syncing.get_or_default(tp);
        syncing.is_done = env.random.one_in(2);
        if syncing.is_done {
            // The ticket keeps the result.
            drop(ticket.sync());
        }
        syncing.under_way = Some(ticket);
        let slow_us = if env.random.one_in(60) { env.random.below(60_000) } else { 0 };
        let takes_us = env.random.between(200, 2000) + slow_us + hangs_us;
        self.wait(env, takes_us, Timer::Flushed(tp));
    }

    pub(super) fn end_sync(&mut self, env: &mut Env, tp: Tp) {
        let Some(syncing) = self.syncing.get_mut(&tp) else { return };
        let Some(mut ticket) = syncing.under_way.take() else { return };
        if !syncing.is_done {
            drop(ticket.sync());
        }
        if let Some(due_us) = syncing.due_us {
            let after_us = due_us.saturating_sub(env.now_us);
            self.wait(env, after_us, Timer::Flush(tp));
        }
        if let Some(partition) = self.partitions.get(&tp).cloned() {
            partition.end_flush(ticket);
        }
    }

    /// The directory that contains a partition.
    pub(super) fn directory_of(&self, partition: &Partition) -> &Arc<LogDirectory> {
        self.owner.directory_of(&name_of(partition))
    }

    /// Called when a write or sync failed: takes the directory offline, with all its partitions.
    pub(super) fn lose_directory(&self, directory: &Arc<LogDirectory>, why: &str) {
        directory.fence(why);
        for partition in self.partitions.values().filter(|p| Arc::ptr_eq(self.directory_of(p), directory)) {
            partition.take_offline(why);
        }
    }

    /// Writes the checkpoints; returns whether all were written.
    pub(super) fn checkpoint(&mut self, env: &mut Env) -> bool {
        let mut all_written = true;
        for directory in self.owner.directories.iter().filter(|directory| directory.fenced().is_none()) {
            self.write_resume_points(env, directory);
            let written = directory.write_checkpoints(self.progress(directory));
            if let Err(error) = &written {
                env.trace.tell(|| format!("broker {} cannot write its checkpoints: {error}", self.id));
                if error.raw_os_error() == Some(5) {
                    directory.fence("a checkpoint cannot be written");
                }
            }
            all_written &= written.is_ok();
        }
        all_written
    }

    fn write_resume_points(&self, env: &mut Env, directory: &Arc<LogDirectory>) {
        let threshold = ResumeThreshold { segment_bytes: 256, growth_bytes: 1 };
        for partition in self.partitions.values().filter(|p| Arc::ptr_eq(self.directory_of(p), directory)) {
            if partition.is_damaged() {
                drop(partition.with_open_log(|log| log.forget_resume_points()));
            } else if let Some(write) =
                partition.with_open_log(|log| log.take_resume_point(threshold)).flatten()
                && matches!(write.run(), Ok(true))
            {
                env.trace.count("resume points");
            }
        }
    }

    fn progress(&self, directory: &Arc<LogDirectory>) -> Vec<(TopicPartition, CheckpointOffsets)> {
        let here = self.partitions.values().filter(|p| Arc::ptr_eq(self.directory_of(p), directory));
        let all = here.filter_map(|partition| {
            let progress = partition.observe(|log, high_watermark| CheckpointOffsets {
                high_watermark: Some(high_watermark).filter(|known| known.0 > 0),
                recovery_point: log.recovery_point(),
                log_start_offset: Some(log.start_offset()).filter(|start| start.0 > 0),
                cleaned_to: Some(log.cleaned_to()).filter(|cleaned_to| cleaned_to.0 > 0),
            })?;
            Some((name_of(partition), progress))
        });
        all.collect()
    }

    /// Closes the logs and writes the marker of a clean shutdown. Returns whether that succeeded everywhere.
    pub(super) fn close(mut self) -> bool {
        for (tp, syncing) in self.syncing.iter_mut() {
            // Waits for the sync in progress.
            let Some(mut ticket) = syncing.under_way.take() else { continue };
            if !syncing.is_done {
                drop(ticket.sync());
            }
            if let Some(partition) = self.partitions.get(tp) {
                partition.end_flush(ticket);
            }
        }
        let directories = self.owner.directories.clone();
        directories.iter().filter(|directory| !self.close_directory(directory)).count() == 0
    }

    fn close_directory(&self, directory: &Arc<LogDirectory>) -> bool {
        let here = self.partitions.values().filter(|p| Arc::ptr_eq(self.directory_of(p), directory));
        let here: Vec<_> = here.collect();
        let mut progress = self.progress(directory);
        // Logs that were not recovered must not count as clean at the next start.
        let mut is_clean = directory.fenced().is_none() && (self.is_active || directory.was_clean());
        is_clean &= here.len() == progress.len();
        for partition in here {
            let name = name_of(partition);
            let Some(mut log) = partition.retire() else { continue };
            is_clean &= log.close().is_ok();
            for (_, progress) in progress.iter_mut().filter(|(known, _)| *known == name) {
                progress.recovery_point = log.recovery_point();
            }
        }
        // Without the marker, the next start checks everything.
        is_clean && directory.write_checkpoints(progress).is_ok() && directory.close_clean(self.epoch).is_ok()
    }
}

pub(super) fn name_of(partition: &Partition) -> TopicPartition {
    TopicPartition::new(&partition.key().topic, partition.key().index)
}
