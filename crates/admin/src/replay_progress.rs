//! The stored progress of `ottla replay`: for each partition of the source, the ranges of offsets that are done.
//!
//! One offset would not be enough, because runs may select different ranges, and a record that could not be
//! replayed must remain to be done. The ranges are stored in the metadata of a group's committed offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_client_sdk::{CommittedOffset, Topic, TopicPartition};
use sha2::{Digest as _, Sha256};

use crate::dead_letters::REPLAY_GROUP_PREFIX;

const FORMAT: &str = "replay1";
/// The default of `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4096;
/// A run stops at a gap once there are this many ranges, which leaves room for later runs to fill gaps.
pub const RANGES_MAX: usize = 250;

pub type Checkpoints = BTreeMap<TopicPartition, Checkpoint>;

/// Sorted ranges that are not empty and do not touch each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint(Vec<Range<i64>>);

#[derive(Debug, thiserror::Error)]
#[error("the progress has too many gaps to be stored: replay a range that includes earlier gaps")]
pub struct TooManyGaps;

/// The group id and transactional id of a replay. Changing this function would discard all stored progress.
pub fn group_id(source: &Topic, into: Option<&str>, filter: &str) -> String {
    let hash = Sha256::digest(format!("{}\n{}\n{filter}", source.id, into.unwrap_or_default()));
    let hash = hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte));
    format!("{REPLAY_GROUP_PREFIX}{}-{hash:016x}", source.name)
}

/// Whether two group ids differ at most in their hashes.
pub fn has_same_source(one: &str, other: &str) -> bool {
    one.rsplit_once('-').zip(other.rsplit_once('-')).is_some_and(|(one, other)| one.0 == other.0)
}

impl Checkpoint {
    /// The first offset at or after `offset` that is not done.
    pub fn next_from(&self, offset: i64) -> i64 {
        let range = self.0.get(self.0.partition_point(|range| range.end <= offset));
        range.filter(|range| range.start <= offset).map_or(offset, |range| range.end)
    }

    pub fn contains(&self, offset: i64) -> bool {
        self.next_from(offset) > offset
    }

    pub(crate) fn start(&self) -> i64 {
        self.0.first().map_or(0, |range| range.start)
    }

    pub(crate) fn count(&self) -> i64 {
        self.0.iter().map(|range| range.end - range.start).sum()
    }

    /// The offsets of `within` that are not done.
    pub(crate) fn gaps(self, within: Range<i64>) -> Checkpoint {
        let mut left = Checkpoint::default();
        left.insert(within);
        self.0.into_iter().for_each(|done| left.remove(done));
        left
    }

    pub fn end(&self) -> i64 {
        self.0.last().map_or(0, |range| range.end)
    }

    pub fn is_full(&self) -> bool {
        self.0.len() >= RANGES_MAX
    }

    pub fn insert(&mut self, new: Range<i64>) {
        if !new.is_empty() {
            let first = self.0.partition_point(|range| range.end < new.start);
            let after = self.0.partition_point(|range| range.start <= new.end);
            let merged =
                self.0.drain(first..after).fold(new, |all, it| all.start.min(it.start)..all.end.max(it.end));
            self.0.insert(first, merged);
        }
    }

    pub fn merge(&mut self, other: Checkpoint) {
        other.0.into_iter().for_each(|range| self.insert(range));
    }

    pub fn remove(&mut self, old: Range<i64>) {
        if !old.is_empty() {
            let rest =
                self.0.iter().flat_map(|it| [it.start..it.end.min(old.start), it.start.max(old.end)..it.end]);
            self.0 = rest.filter(|range| !range.is_empty()).collect();
        }
    }

    /// The metadata has `GAP+LENGTH` for each range.
    ///
    /// # Errors
    /// The metadata would be too large.
    pub fn to_committed(&self) -> Result<CommittedOffset, TooManyGaps> {
        let (mut text, mut end) = (FORMAT.to_owned(), 0);
        for range in &self.0 {
            text += &format!(" {}+{}", range.start - end, range.end - range.start);
            end = range.end;
        }
        if text.len() > METADATA_BYTES_MAX {
            return Err(TooManyGaps);
        }
        Ok(CommittedOffset::new(end, text))
    }

    /// Reads the metadata of a committed offset; `None` if another program has written it.
    pub fn parse(text: &str) -> Option<Checkpoint> {
        let mut words = text.split(' ');
        words.next().filter(|word| *word == FORMAT)?;
        let mut checkpoint = Checkpoint::default();
        for word in words {
            let (gap, length) = word.split_once('+')?;
            let start = checkpoint.end().checked_add_unsigned(gap.parse().ok()?)?;
            checkpoint.insert(start..start.checked_add_unsigned(length.parse().ok()?)?);
        }
        Some(checkpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_behave_like_a_set() {
        let of = |bits: u32| {
            let mut checkpoint = Checkpoint::default();
            (0..7).filter(|n| bits >> n & 1 == 1).for_each(|n: i64| checkpoint.insert(n..n + 1));
            assert!((0..8).all(|n| checkpoint.contains(n) == (bits >> n & 1 == 1)));
            checkpoint
        };
        for bits in 0..128 {
            assert_eq!(Checkpoint::parse(&of(bits).to_committed().unwrap().metadata), Some(of(bits)));
            for range in (0..64_i64).map(|n| n / 8..n % 8) {
                let mask: u32 = range.clone().map(|n| 1_u32 << n).sum();
                assert_eq!(of(bits).gaps(range.clone()), of(mask & !bits));
                let (mut more, mut fewer) = (of(bits), of(bits));
                more.insert(range.clone());
                fewer.remove(range);
                assert_eq!((more, fewer), (of(bits | mask), of(bits & !mask)));
            }
        }
    }

    #[test]
    fn stored_progress_stays_readable() {
        let mut source = Topic::default();
        source.name = "dlq".into();
        assert_eq!(group_id(&source, Some("t"), "f"), "ottla-replay-dlq-b4027e26980801a1");
        assert_eq!(Checkpoint::parse("replay1 2+3 1+4"), Some(Checkpoint(vec![2..5, 6..10])));
        for text in ["", "replay2 0+1", "replay1 -1+2", "replay1 1", "replay1 1+9223372036854775807"] {
            assert_eq!(Checkpoint::parse(text), None, "{text}");
        }
    }
}
