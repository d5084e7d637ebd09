//! Handles the events of partitions, writes checkpoints, and closes the logs.

use std::sync::Arc;

use ottla_drivers::checkpoints::{ClosingHost, DirectoryLogs};
use ottla_partition::error::Fault;
use ottla_partition::{Partition, PartitionKey};
use ottla_storage::directory::LogDirectory;
use ottla_storage::files::is_passing;
use ottla_storage::log::ResumeThreshold;
use ottla_storage::names::TopicPartition;

use super::Process;
use super::owner::PartitionEvent;
use crate::env::Env;

/// Low enough for the small logs of the simulation to get resume points.
const RESUME_THRESHOLD: ResumeThreshold = ResumeThreshold { segment_bytes: 256, growth_bytes: 1 };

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
                        self.damage.push((tp, Some(damage.from), format!("{damage:?}")));
                        env.trace.count("damage cut");
                    }
                }
                PartitionEvent::Warned(tp, warning) => {
                    env.trace.tell(|| format!("broker {} warns of {}: {warning}", self.id, tp.1));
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
                    self.damage.push((tp, None, why));
                }
                PartitionEvent::Repaired(tp) => {
                    env.trace.count("damage repaired");
                    env.trace.tell(|| format!("broker {} has repaired {}", self.id, tp.1));
                }
                PartitionEvent::Discarded(tp) => {
                    env.trace.count("damaged logs discarded");
                    env.trace.tell(|| format!("broker {} discards its log of {}", self.id, tp.1));
                    self.mended.push(tp);
                }
                PartitionEvent::Refetching(tp) => {
                    env.trace.count("logs fetched again");
                    env.trace.tell(|| format!("broker {} fetches {tp:?} again", self.id));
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

    fn logs_in<'a>(&self, directory: &'a Arc<LogDirectory>) -> DirectoryLogs<'a> {
        let here = self.partitions.values().filter(|it| Arc::ptr_eq(self.directory_of(it), directory));
        DirectoryLogs { directory, partitions: here.cloned().collect() }
    }

    /// Writes resume points and checkpoints; returns whether all checkpoints were written.
    pub(super) fn checkpoint(&mut self, env: &mut Env) -> bool {
        let mut all_written = true;
        for directory in &self.owner.directories {
            let logs = self.logs_in(directory);
            if logs.write_resume_points(RESUME_THRESHOLD, &mut |_, _| {}) > 0 {
                env.trace.count("resume points");
            }
            if let Err(error) = logs.write_checkpoints() {
                env.trace.tell(|| format!("broker {} cannot write its checkpoints: {error}", self.id));
                if !is_passing(&error) {
                    directory.fence("a checkpoint cannot be written");
                }
                all_written = false;
            }
        }
        all_written
    }

    /// Closes the logs and writes the marker of a clean shutdown. Returns whether that succeeded everywhere.
    pub(super) fn close(mut self, env: &mut Env) -> bool {
        self.finish_flushes(env, |_| true);
        let mut is_clean = true;
        for (directory, unassigned) in self.owner.directories.iter().zip(&self.unassigned) {
            let logs = self.logs_in(directory);
            logs.write_resume_points(RESUME_THRESHOLD, &mut |_, _| {});
            let are_open = logs.partitions.iter().all(|partition| partition.published_bounds().is_some());
            let is_recovered = directory.was_clean() || (self.is_active && are_open && unassigned.is_empty());
            let closing = Closing { directory, is_recovered, is_staged: env.random.one_in(2) };
            if let Err(why) = logs.close(&closing, self.epoch) {
                env.trace.tell(|| format!("broker {} does not stop cleanly: {why}", self.id));
                is_clean = false;
            }
        }
        is_clean
    }
}

/// A log directory whose broker stops.
struct Closing<'a> {
    directory: &'a LogDirectory,
    is_recovered: bool,
    /// Whether the logs are synced together, as a real broker syncs a thousand or more.
    is_staged: bool,
}

impl ClosingHost for Closing<'_> {
    fn close_each(&self, partitions: &[Arc<Partition>], close: &(dyn Fn(&Partition) + Sync)) {
        partitions.iter().for_each(|partition| close(partition));
    }

    fn sync_at_once(&self, _: usize) -> bool {
        self.is_staged && self.directory.files().sync_file_system(self.directory.path()).is_ok()
    }

    fn is_recovered(&self) -> bool {
        self.is_recovered
    }

    fn warn_of_failed_close(&self, _: &PartitionKey, _: &dyn std::error::Error) {}
}

pub(super) fn name_of(partition: &Partition) -> TopicPartition {
    TopicPartition::new(&partition.key().topic, partition.key().index)
}
