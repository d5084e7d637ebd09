//! What an operator has decided about a standby's source, and the rule that detects a source's data loss.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use crc_fast::CrcAlgorithm;
use ottla_protocol::copies::{LOSS_SUBJECT, ProblemKind};

use crate::report::Note;

/// Separates the origin of a restored topic from the name of its backup. It is stored, and must not change.
pub(crate) const RESTORED_FROM: &str = " from ";
/// Replaces any advice to delete a copy while its source may have lost its data.
pub(crate) const KEEP_COPY: &str = "keep the copy until you know whether the source has lost its data";

/// The origin of every visible topic of a source, selected or not, by name.
pub(crate) type Origins = BTreeMap<String, String>;

/// The standby stores these for each source, so they outlast the mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decisions {
    /// The ids of the accepted differences.
    pub accepted: BTreeSet<String>,
    /// Fingerprints of the topics that were missing when a loss was last detected, and a random number that
    /// ensures that an earlier confirmation does not apply.
    pub lost: BTreeSet<u64>,
    /// The value of `lost` when an operator last confirmed a loss.
    pub confirmed: BTreeSet<u64>,
}

/// A topic that was copied from the source.
pub(crate) struct CopiedTopic<'a> {
    pub name: &'a str,
    pub origin: &'a str,
    /// Whether the source should still have it. It may delete a topic whose migration is finished.
    pub is_expected: bool,
}

impl CopiedTopic<'_> {
    /// A topic that comes from a backup is no evidence of what the source has now.
    pub(crate) fn is_restored(&self) -> bool {
        self.origin.rsplit_once('/').is_some_and(|(_, topic)| topic.contains(RESTORED_FROM))
    }
}

impl Decisions {
    pub(crate) fn has_unconfirmed_loss(&self) -> bool {
        !self.lost.is_subset(&self.confirmed)
    }

    /// Whether topics of a confirmed loss are back, as from a repaired disk, so that they can be lost again.
    pub(crate) fn is_loss_outdated(&self, origins: &Origins) -> bool {
        !self.lost.is_empty()
            && !self.has_unconfirmed_loss()
            && origins.values().any(|origin| self.lost.contains(&fingerprint(origin)))
    }

    /// The new value of `lost` if the source has none of the copied topics, unless that is known already.
    pub(crate) fn detect_loss<'a>(
        &self,
        copies: impl Iterator<Item = CopiedTopic<'a>>,
        origins: &Origins,
    ) -> Option<BTreeSet<u64>> {
        let (mut missing, mut is_new) = (BTreeSet::from([RandomState::new().hash_one(0)]), false);
        for copy in copies.filter(|it| !it.is_restored()) {
            if origins.get(copy.name).is_some_and(|origin| origin == copy.origin) {
                return None;
            }
            let fingerprint = fingerprint(copy.origin);
            is_new |= copy.is_expected && !self.lost.contains(&fingerprint);
            missing.insert(fingerprint);
        }
        is_new.then_some(missing)
    }
}

fn fingerprint(origin: &str) -> u64 {
    crc_fast::checksum(CrcAlgorithm::Crc64Nvme, origin.as_bytes())
}

pub(crate) fn note_of_loss() -> Note {
    let problem = "all copied topics have disappeared from the source, which may have lost its data; until that is \
                   confirmed, no copy, ACL or quota is removed here, and only new topics get new permissions";
    Note::new(LOSS_SUBJECT, problem, ProblemKind::Lost.remedy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_restore_neither_indicates_nor_hides_a_loss() {
        let is_lost = |copies: &[(&str, &str)]| {
            let copies = copies.iter().map(|(name, origin)| CopiedTopic { name, origin, is_expected: true });
            Decisions::default().detect_loss(copies, &[("t".to_owned(), "c/1".to_owned())].into()).is_some()
        };
        let restored = ("t", "c/1 from backup 1");
        assert!(!is_lost(&[restored]));
        assert!(is_lost(&[restored, ("mirrored", "c/2")]));
    }
}
