//! Coordinated compaction: decides below which offset tombstones and transaction markers may be removed, and when a follower's log is
//! too old to be continued.
//!
//! Each replica stores a *removal offset*. Below it, its log may lack tombstones, and has none of the values that they delete. Followers
//! report how far they have compacted. The leader raises its removal offset to the minimum over all assigned replicas, and followers
//! take it from the leader. So every assigned replica has applied a tombstone before any replica removes it.
//!
//! That leaves replicas which were not assigned at the time, or whose disk went back: see [`CatchUp`].

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use super::Replica;

/// What a follower tells its leader with each fetch of a compacted partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionReport {
    /// Its log is durably compacted below this offset.
    pub cleaned_to: Offset,
    /// Its removal offset, at most its log end offset. A new leader learns from it what earlier leaders have decided.
    pub removal_offset: Offset,
}

impl CompactionReport {
    /// Whether one of two replicas may replace its batches from this offset on by the other's. Each must have applied all tombstones
    /// that the other may have removed there. Otherwise the result could have a value without the tombstone that deletes it.
    #[must_use]
    pub fn is_compatible_with(self, other: Self, from: Offset) -> bool {
        let applied_to = |report: Self| report.cleaned_to.max(report.removal_offset).max(from);
        self.removal_offset <= applied_to(other) && other.removal_offset <= applied_to(self)
    }
}

/// What a replica has heard from the others in one leader epoch.
#[derive(Debug, Default)]
pub struct CompactionProgress {
    epoch: LeaderEpoch,
    /// On the leader: the last report of each follower.
    reports: Vec<(BrokerId, CompactionReport)>,
    /// On a follower: the leader's removal offset.
    leaders_offset: Offset,
}

impl CompactionProgress {
    /// A follower whose log matches the leader's has sent a report in `epoch`.
    pub fn handle_report(&mut self, epoch: LeaderEpoch, follower: BrokerId, report: CompactionReport) {
        self.begin(epoch);
        self.reports.retain(|(id, _)| *id != follower);
        self.reports.push((follower, report));
    }

    /// The leader of `epoch` has sent its removal offset.
    pub fn handle_leaders_offset(&mut self, epoch: LeaderEpoch, offset: Offset) {
        self.begin(epoch);
        self.leaders_offset = offset;
    }

    fn begin(&mut self, epoch: LeaderEpoch) {
        if self.epoch != epoch {
            *self = Self { epoch, ..Self::default() };
        }
    }

    /// The offset to which `replica`, which has compacted its own log up to `cleaned_to`, may raise its removal offset. An assigned
    /// replica that has not reported in this epoch counts as not compacted at all.
    #[must_use]
    pub fn allowed_removal_offset(&self, replica: &Replica, cleaned_to: Offset) -> Offset {
        let is_current = replica.leader().is_some_and(|leader| leader.epoch == self.epoch);
        let Some(leadership) = replica.leadership() else {
            return if is_current { self.leaders_offset.min(cleaned_to) } else { Offset(0) };
        };
        let report_of = |id: &BrokerId| {
            let found = self.reports.iter().find(|(of, _)| is_current && of == id);
            found.map(|(_, report)| *report).unwrap_or_default()
        };
        let reports = leadership.replicas.iter().filter(|id| **id != replica.me).map(report_of);
        let by_all = reports.clone().map(|report| report.cleaned_to).min().unwrap_or(cleaned_to);
        let decided_earlier = reports.map(|report| report.removal_offset).max().unwrap_or_default();
        by_all.max(decided_earlier).min(cleaned_to)
    }
}

/// A follower's log, as far as it matters for [`CatchUp`].
#[derive(Clone, Copy, Debug)]
pub struct FollowerLog {
    /// The log end offset.
    pub end: Offset,
    /// Whether it has no records, apart from those that the leader has deleted.
    pub is_empty: bool,
    /// Its removal offset. This is above `end` while the log is being copied.
    pub removal_offset: Offset,
    /// Whether it ends inside of a transaction that was not copied from the present leader. That leader may have removed the
    /// transaction's records together with its marker.
    pub has_foreign_transaction: bool,
}

/// What a follower has to do before it appends records of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatchUp {
    /// Nothing: the leader has all tombstones and markers that follow.
    Append,
    /// Store this removal offset, since the records below it are copied from a log that has this one.
    Copy(Offset),
    /// Empty the log, and fetch all of it again: the leader may have removed tombstones or markers for records in it.
    Refetch,
}

impl CatchUp {
    /// Decides by the leader's removal offset. A log that began as a copy below the same offset is continued, also from another leader.
    #[must_use]
    pub fn of(log: FollowerLog, leaders_offset: Offset) -> Self {
        if log.end >= log.removal_offset.max(leaders_offset) {
            Self::Append
        } else if log.is_empty {
            Self::Copy(leaders_offset)
        } else if log.end >= leaders_offset {
            Self::Copy(log.end)
        } else if log.removal_offset < leaders_offset || log.has_foreign_transaction {
            Self::Refetch
        } else {
            Self::Copy(leaders_offset)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::{Durability, Following, Leadership, Progress};

    fn leader(epoch: i32, replicas: &[i32]) -> Replica {
        let mut replica = Replica::new(BrokerId(1), Durability::Durable, Progress::default(), Offset(0));
        replica.handle_lead(Leadership {
            epoch: LeaderEpoch(epoch),
            replicas: replicas.iter().copied().map(BrokerId).collect(),
            isr: vec![BrokerId(1)],
            min_insync_replicas: 1,
            ..Leadership::default()
        });
        replica
    }

    #[test]
    fn the_leader_waits_for_every_assigned_replica() {
        let mut progress = CompactionProgress::default();
        for (id, cleaned_to, removal_offset) in [(2, 70, 0), (3, 50, 20)] {
            let (cleaned_to, removal_offset) = (Offset(cleaned_to), Offset(removal_offset));
            progress.handle_report(
                LeaderEpoch(4),
                BrokerId(id),
                CompactionReport { cleaned_to, removal_offset },
            );
        }
        for (epoch, replicas, own, expected) in [
            (4, &[1, 2, 3][..], 90, 50),
            (4, &[1, 2, 3], 30, 30),
            (4, &[1, 2], 90, 70),
            (5, &[1], 90, 90),
            (5, &[1, 2, 3], 90, 0),
            // Broker 4 has not reported, but an earlier leader had decided on 20.
            (4, &[1, 2, 3, 4], 90, 20),
        ] {
            let allowed = progress.allowed_removal_offset(&leader(epoch, replicas), Offset(own));
            assert_eq!(allowed, Offset(expected), "{epoch}, {replicas:?}, {own}");
        }
    }

    #[test]
    fn a_follower_takes_the_leaders_offset_as_far_as_it_has_compacted() {
        let (mut replica, mut progress) = (leader(0, &[1, 2]), CompactionProgress::default());
        progress.handle_leaders_offset(LeaderEpoch(1), Offset(50));
        for (epoch, own, expected) in [(1, 90, 50), (1, 30, 30), (2, 90, 0)] {
            replica.handle_follow(Following { leader: BrokerId(2), epoch: LeaderEpoch(epoch) });
            assert_eq!(progress.allowed_removal_offset(&replica, Offset(own)), Offset(expected));
        }
    }

    #[test]
    fn only_a_log_that_may_miss_tombstones_or_markers_is_fetched_again() {
        for (end, removal_offset, has_foreign_transaction, expected) in [
            (100, 0, true, CatchUp::Append),
            (0, 0, false, CatchUp::Copy(Offset(100))),
            (50, 40, false, CatchUp::Refetch),
            (50, 100, false, CatchUp::Copy(Offset(100))),
            (50, 100, true, CatchUp::Refetch),
            // This leader may still have values whose tombstones are between 100 and 200.
            (50, 200, false, CatchUp::Copy(Offset(100))),
            (150, 200, true, CatchUp::Copy(Offset(150))),
        ] {
            let (is_empty, end, removal_offset) = (end == 0, Offset(end), Offset(removal_offset));
            let log = FollowerLog { end, is_empty, removal_offset, has_foreign_transaction };
            assert_eq!(CatchUp::of(log, Offset(100)), expected, "{log:?}");
        }
    }
}
