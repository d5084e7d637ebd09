//! Handles the events of partitions, writes checkpoints, and closes the logs.

use std::sync::Arc;

use ottla_partition::Partition;
use ottla_partition::error::Fault;
use ottla_storage::directory::{CheckpointOffsets, LogDirectory};
use ottla_storage::log::ResumeThreshold;
use ottla_storage::names::TopicPartition;

use super::Process;
use super::owner::PartitionEvent;
use crate::env::Env;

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
                PartitionEvent::Flush(tp, urgency) => self.want_sync(env, tp, urgency),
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
    pub(super) fn close(mut self, env: &mut Env) -> bool {
        self.finish_flushes(env, |_| true);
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
