//! The partitions that wait for a group commit, and the lanes in which groups run.

use std::ops::Range;
use std::sync::Arc;

use ottla_storage::journal::WriterClass;

use super::{GROUP_PARTITIONS_MAX, LANES, LIGHT_LANE};
use crate::Partition;
use crate::flush::FlushPermit;

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// By [`WriterClass`]. A partition is in at most one line, once.
    lines: [Line; 2],
    pub(super) lanes: [Lane; LANES],
}

#[derive(Debug, Default)]
struct Line {
    partitions: Vec<Arc<Partition>>,
    /// About the bytes of their tails.
    size_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Lane {
    #[default]
    Idle,
    /// With the bytes of its group.
    Running(u64),
    /// Its partitions become free one by one. A group that began now would get only some of them.
    Ending,
}

pub(super) fn class_of(lane: usize) -> WriterClass {
    if lane == LIGHT_LANE { WriterClass::Light } else { WriterClass::Heavy }
}

fn lanes_of(class: WriterClass) -> Range<usize> {
    match class {
        WriterClass::Light => LIGHT_LANE..LIGHT_LANE + 1,
        WriterClass::Heavy => LIGHT_LANE + 1..LANES,
    }
}

impl Queue {
    pub(super) fn push(&mut self, class: WriterClass, partition: &Arc<Partition>) {
        if partition.flushing().try_queue(class) {
            self.lines[class as usize].partitions.push(partition.clone());
            self.grow(class, partition.unsynced_bytes());
        }
    }

    pub(super) fn grow(&mut self, class: WriterClass, size_bytes: u64) {
        let line = &mut self.lines[class as usize];
        // A partition that was just moved may still wait in the queue of another directory.
        if !line.partitions.is_empty() {
            line.size_bytes += size_bytes;
        }
    }

    /// The bytes that wait or are being synced.
    pub(super) fn size_bytes(&self) -> u64 {
        let running = self.lanes.iter().map(|lane| match lane {
            Lane::Running(size_bytes) => *size_bytes,
            Lane::Idle | Lane::Ending => 0,
        });
        running.chain(self.lines.iter().map(|line| line.size_bytes)).sum()
    }

    pub(super) fn len(&self, class: WriterClass) -> usize {
        self.lines[class as usize].partitions.len()
    }

    /// The number and the bytes of the waiting partitions that no flush has now.
    pub(super) fn free(&self, class: WriterClass) -> (usize, u64) {
        let free = self.lines[class as usize].partitions.iter().filter(|it| !it.flushing().is_taken());
        free.fold((0, 0), |(count, sum), partition| (count + 1, sum + partition.unsynced_bytes()))
    }

    fn is_running(&self, class: WriterClass) -> bool {
        lanes_of(class).any(|lane| self.lanes[lane] != Lane::Idle)
    }

    /// The lane in which a group should begin. A second group of a class needs `overlap_bytes`.
    pub(super) fn due_lane(&self, class: WriterClass, overlap_bytes: u64) -> Option<usize> {
        let Line { partitions, size_bytes } = &self.lines[class as usize];
        let is_due = !partitions.is_empty() && (!self.is_running(class) || *size_bytes >= overlap_bytes);
        lanes_of(class).find(|lane| is_due && self.lanes[*lane] == Lane::Idle)
    }

    /// Takes the partitions that no flush has now, until they have `bytes_max`. If there are any, the lane runs.
    pub(super) fn take(&mut self, lane: usize, overlap_bytes: u64, bytes_max: u64) -> Vec<FlushPermit> {
        let (class, is_any_running) = (class_of(lane), self.lanes != [Lane::Idle; LANES]);
        if self.is_running(class) && self.free(class).1 < overlap_bytes {
            self.lines[class as usize].size_bytes = 0;
            return Vec::new();
        }
        let (line, mut taken, mut taken_bytes) = (&mut self.lines[class as usize], Vec::new(), 0);
        line.partitions.retain(|partition| {
            let is_full = taken.len() >= GROUP_PARTITIONS_MAX || taken_bytes >= bytes_max;
            // A light partition must not wait for the end of another group. It asks again when it is free.
            let stays =
                is_full || class == WriterClass::Heavy && is_any_running && partition.flushing().is_taken();
            if !stays {
                partition.flushing().leave_queue();
                taken.extend(
                    FlushPermit::try_take(partition).inspect(|it| taken_bytes += it.unsynced_bytes()),
                );
            }
            stays
        });
        line.size_bytes = line.partitions.iter().map(|partition| partition.unsynced_bytes()).sum();
        if !taken.is_empty() {
            self.lanes[lane] = Lane::Running(taken_bytes);
        }
        taken
    }

    pub(super) fn clear(&mut self) {
        for line in std::mem::take(&mut self.lines) {
            line.partitions.iter().for_each(|partition| partition.flushing().leave_queue());
        }
    }
}
