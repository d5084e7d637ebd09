//! Where a table continues after the user has accepted a break of its topic, or of its own history.

use std::collections::{BTreeMap, BTreeSet};

use super::{PartitionPosition, Position};
use crate::source::Bounds;

/// The log that has replaced the one from which the table was written.
pub struct Successor<'a> {
    pub cluster_id: &'a str,
    pub topic_id: &'a str,
    pub bounds: &'a BTreeMap<i32, Bounds>,
}

/// What has to be compared to find the end of the prefix that the table shares with its [`Successor`].
pub struct Scope {
    /// The offsets that may have rows.
    pub position: Position,
    /// The partitions whose last row cannot be trusted.
    pub unconfirmed: BTreeSet<i32>,
    /// The partitions that may have records without a row, even if their last row matches.
    pub incomplete: BTreeSet<i32>,
}

/// By partition, the offset and checksum of the last record that has its row.
pub type Matches = BTreeMap<i32, (i64, u32)>;

impl Position {
    /// Passes the offsets that were deleted before they were read.
    pub fn skip_gap(&mut self, index: i32, log_start: i64) {
        let at = self.partition(index);
        let skipped = log_start - at.next_offset;
        assert!(skipped > 0, "the log starts after the position");
        (at.next_offset, at.leader_epoch) = (log_start, None);
        self.notes.skipped_offsets += skipped;
    }

    /// `unconfirmed` has the partitions in which the last row does not match its record.
    pub fn scope(&self, successor: &Successor<'_>, unconfirmed: BTreeSet<i32>) -> Scope {
        let is_other_topic =
            (self.cluster_id(), self.topic_id()) != (successor.cluster_id, successor.topic_id);
        let mut scope = Scope { position: self.clone(), unconfirmed, incomplete: BTreeSet::new() };
        for (index, at) in &mut scope.position.partitions {
            let Some(bounds) = successor.bounds.get(index) else { continue };
            // A restore can bring back records whose rows are from before an earlier break.
            let replaced_end = self.notes.replaced_end(*index);
            if replaced_end > at.next_offset && (is_other_topic || scope.unconfirmed.contains(index)) {
                at.next_offset = replaced_end;
                scope.unconfirmed.insert(*index);
            }
            if is_other_topic {
                // The topic may have corrected records, or some that were never read.
                if self.cluster_id == successor.cluster_id
                    || bounds.start < at.first_offset
                    || self.notes.skipped_offsets > 0
                {
                    scope.incomplete.insert(*index);
                }
                at.first_offset = 0;
            }
        }
        scope
    }

    /// Continues each partition after its last matching row. Later rows remain, and are noted as replaced.
    pub fn continue_in(&mut self, successor: &Successor<'_>, unconfirmed: &BTreeSet<i32>, matches: &Matches) {
        let (bounds, notes) = (successor.bounds, &mut self.notes);
        for (index, at) in &mut self.partitions {
            let old = *at;
            if unconfirmed.contains(index) || !bounds.contains_key(index) {
                (at.last_row, at.checksum) = matches.get(index).copied().unzip();
            }
            // A gap before the log start remains, and needs its own consent.
            let start = bounds.get(index).map_or(0, |bounds| bounds.start);
            let unmatched = at.last_row.map_or(0, |row| row + 1);
            at.next_offset = unmatched.max(start.min(at.next_offset));
            (at.first_offset, at.leader_epoch) = (at.first_offset.min(at.next_offset), None);
            match old.last_row {
                // This includes the rows before the log start, whose offsets a later break can reuse.
                Some(row) if row >= at.next_offset => notes.replace(*index, unmatched, row),
                _ if at.last_row >= old.last_row => {}
                _ => (at.last_row, at.checksum) = (old.last_row, old.checksum),
            }
            notes.resume_at(*index, at.next_offset);
            assert!(at.last_row < Some(at.next_offset), "the position is after the last row");
        }
        self.partitions.retain(|index, _| bounds.contains_key(index));
        self.reuses_offsets |= !notes.replaced.is_empty();
        (self.cluster_id, self.topic_id) = (successor.cluster_id.to_owned(), successor.topic_id.to_owned());
        notes.initial_ends.clear();
        notes.initial_partitions = notes.initial_partitions.min(bounds.len() as i32);
    }

    /// Continues after the highest offset that each partition has in the table, as is right after a rollback.
    pub fn recover_from_rows(&mut self, last_rows: &BTreeMap<i32, i64>) {
        assert!(!self.reuses_offsets, "offsets identify rows");
        for index in last_rows.keys() {
            self.partitions.entry(*index).or_default();
        }
        for (index, at) in &mut self.partitions {
            let last_row = last_rows.get(index).copied();
            if last_row != at.last_row {
                let next_offset = last_row.map_or(at.first_offset, |offset| offset + 1);
                let first_offset = at.first_offset.min(next_offset);
                *at = PartitionPosition { first_offset, next_offset, last_row, ..Default::default() };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_before_the_log_start_remain_replaced_after_a_second_break() {
        let at = PartitionPosition { next_offset: 5, last_row: Some(4), ..Default::default() };
        let mut position = Position { partitions: [(0, at)].into(), ..Position::default() };
        for (topic_id, start) in [("second", 2), ("third", 0)] {
            let bounds = [(0, Bounds { start, stable: 3, end: 3 })].into();
            let successor = Successor { cluster_id: "", topic_id, bounds: &bounds };
            position.continue_in(&successor, &[0].into(), &Matches::new());
        }
        assert_eq!(position.partitions[&0].next_offset, 0);
        assert!((0..5).all(|offset| position.notes.is_replaced(0, offset)));
    }
}
