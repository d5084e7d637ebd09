//! What holds between two operations of a log that is not fenced, whatever its files contained and whichever calls have failed.
//! Checked in tests and in the simulation; the parts assert the conditions of their own changes in every build.
//!
//! Some things that seem obvious do not hold. Checksums do not cover offsets, so a damaged segment may claim any. A failed append
//! may leave an empty active segment behind a gap of more than 2³¹ offsets, which begins above the log's end. And a removal that fails
//! midway leaves the start below the first segment.

use ottla_protocol::ids::Offset;

use super::epoch_file::EpochFile;
use super::snapshots::Snapshots;
use super::store::SegmentStore;
use crate::planted::{Bug, planted};

impl SegmentStore {
    fn is_checked(&self) -> bool {
        cfg!(any(debug_assertions, feature = "planted-bugs")) && self.fenced.is_none()
    }

    /// Takes constant time: for appends and syncs.
    pub(super) fn assert_ends(&self, snapshots: &Snapshots) {
        if !self.is_checked() {
            return;
        }
        let (start, end, active) = (self.start_offset(), self.end_offset(), self.segments.back());
        match active {
            None => assert_eq!(start, end, "a log without segments has no records"),
            Some(active) => {
                assert!(start <= end.max(active.base_offset), "the start {start} is not above the end {end}");
                let has_index = active.aborts.as_ref().is_some_and(|aborts| !aborts.is_shrunk);
                assert!(has_index, "the active segment has its index of aborted transactions in memory");
            }
        }
        // An emptied log is durable up to 0. The planted bug is left to the simulation, which finds the records that it loses.
        let durable = self.durability.end();
        assert!(
            durable <= end.max(Offset(0)) || planted(Bug::SyncCoversCut),
            "the durable offset {durable} is not above the end {end}"
        );
        self.durability.assert_active(active);
        snapshots.assert_not_above(end);
    }

    /// Walks all segments and epochs: for operations that remove or replace segments.
    pub(super) fn assert_invariants(&self, epochs: &EpochFile, snapshots: &Snapshots) {
        if !self.is_checked() {
            return;
        }
        self.assert_ends(snapshots);
        self.durability.assert_rolled();
        for closed in self.segments.iter().rev().skip(1) {
            assert!(closed.filled_to <= closed.size_bytes, "a closed segment has no filler");
        }
        let epochs = epochs.current().entries();
        let do_ascend = epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset < b.start_offset);
        assert!(do_ascend, "leader epochs and their starts ascend: {epochs:?}");
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};

    use crate::descriptors::Descriptors;
    use crate::files::faulty::FaultyFiles;
    use crate::log::{Log, LogConfig, OpenFrom};

    #[test]
    #[should_panic(expected = "the durable offset 1 is not above the end 0")]
    fn a_ticket_of_another_log_breaks_an_invariant() {
        let descriptors = Descriptors::new(FaultyFiles::new().shared(), 8);
        let open = |dir: &str| {
            Log::open(&descriptors, dir.into(), LogConfig::default(), OpenFrom::default(), 0).unwrap().0
        };
        let (mut written, mut empty) = (open("/t-0"), open("/t-1"));
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(b"v"), &[]).unwrap();
        let batch = builder.finish().unwrap();
        written.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0).unwrap();
        let mut ticket = written.sync_begin();
        ticket.sync().unwrap();
        drop(empty.sync_end(ticket));
    }
}
