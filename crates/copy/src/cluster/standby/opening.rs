//! What an opened copy remembers of where it has left its source, as its note. A failback finds by that what the copy never had.
//!
//! A promotion stores the note while the topic is still closed, before it appends anything. From then on no mirror takes the topic.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::generated::alter_copies::DescribedCopy;
use ottla_protocol::records::BatchHeader;
use serde::{Deserialize, Serialize};

use crate::model::Cut;
use crate::outcomes::Begun;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cluster) struct Opening {
    pub time_ms: i64,
    pub is_promotion: bool,
    /// Only of the partitions that have more than their source's batches, or not all of those, when they are opened.
    pub forks: BTreeMap<i32, Fork>,
}

/// Where one partition has left its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cluster) struct Fork {
    /// What it has of the source.
    pub cut: Cut,
    /// Where that ends. What a promotion appends begins here.
    pub end: i64,
    /// The transactions that a promotion aborts, in the order of their markers.
    pub aborted: Vec<Begun>,
}

impl Opening {
    /// `None` for a copy that is under way, and for one that was opened without a note (before `ottla.version` 10).
    pub(in crate::cluster) fn of(copy: &DescribedCopy) -> Option<Self> {
        // Not the array of a note with cuts, from which serde would read a struct, too.
        serde_json::from_slice(&copy.note).ok().filter(|_| copy.note.starts_with(b"{"))
    }

    pub(in crate::cluster) fn note(&self) -> Bytes {
        serde_json::to_vec(self).expect("numbers can be encoded").into()
    }

    /// `end` is where the partition was opened.
    pub(in crate::cluster) fn fork(&self, index: i32, end: i64) -> Fork {
        self.forks.get(&index).cloned().unwrap_or_else(|| Fork::at(end))
    }

    /// The fork of each of so many partitions of an opened copy.
    pub(in crate::cluster) fn forks_of(copy: &DescribedCopy, partitions: i32) -> Vec<Fork> {
        let opening = Self::of(copy).unwrap_or_default();
        let end = |index: i32| copy.end_offsets.get(index as usize).copied().unwrap_or(0);
        (0..partitions).map(|index| opening.fork(index, end(index))).collect()
    }
}

impl Fork {
    pub(in crate::cluster) fn at(end: i64) -> Self {
        Self { cut: Cut { end, ..Cut::default() }, end, aborted: Vec::new() }
    }

    /// Below this offset, the copy has kept every batch.
    pub(in crate::cluster) fn kept_end(&self) -> i64 {
        self.aborted.iter().map(|begun| begun.first_offset).fold(self.cut.end, i64::min)
    }

    /// Whether the copy got this batch of its source, and has not aborted it.
    pub(in crate::cluster) fn has_kept(&self, header: &BatchHeader) -> bool {
        let offset = header.base_offset.0;
        let is_aborted =
            |begun: &Begun| begun.producer_id == header.producer_id.0 && begun.first_offset <= offset;
        offset < self.end
            && self.cut.has(header)
            && !(header.attributes.is_transactional() && self.aborted.iter().any(is_aborted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::copies::note_of;

    #[test]
    fn a_stored_note_stays_readable_and_is_told_from_cuts() {
        let stored = r#"{"time_ms":7,"is_promotion":true,"forks":{"1":{"cut":{"start":0,"end":9,"tail":{}},"end":9,
            "aborted":[{"producer_id":3,"producer_epoch":2,"first_offset":4}]}}}"#;
        let copy = DescribedCopy { note: stored.into(), end_offsets: vec![5, 10], ..Default::default() };
        let aborted = vec![Begun { producer_id: 3, producer_epoch: 2, first_offset: 4 }];
        assert_eq!(Opening::forks_of(&copy, 3), [Fork::at(5), Fork { aborted, ..Fork::at(9) }, Fork::at(0)]);
        let opening = Opening::of(&copy).unwrap();
        assert_eq!(Opening::of(&DescribedCopy { note: opening.note(), ..copy.clone() }), Some(opening));
        assert_eq!(Opening::of(&DescribedCopy { note: note_of(&[Cut::default()]), ..copy }), None);
    }
}
