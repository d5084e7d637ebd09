//! The file with a log's *removal offset*: below it, the log may lack tombstones and transaction markers, and has none of the values
//! that those tombstones delete. The replicas of a partition agree on it; see `cluster::replica::compaction`.

use std::path::Path;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::store::SegmentStore;
use super::{Log, LogError};
use crate::checkpoint::{read_whole, write_atomically};
use crate::descriptors::Descriptors;
use crate::files::{Entry, is_passing};

const FILE: &str = "removal-offset";
const VERSION: &str = "0";

/// The contents of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RemovalOffset {
    /// The removal offset.
    pub offset: Offset,
    /// The leader epoch in which it was stored.
    pub epoch: LeaderEpoch,
    /// Whether the records below it were being copied from the leader of that epoch.
    pub is_copying: bool,
}

impl RemovalOffset {
    /// Three lines: the version, the fields, and the CRC-32C of the first two.
    fn encode(self) -> String {
        let text = format!("{VERSION}\n{} {} {}\n", self.offset.0, self.epoch.0, u8::from(self.is_copying));
        format!("{text}{:08x}\n", crc_fast::crc32_iscsi(text.as_bytes()))
    }

    fn decode(contents: &[u8]) -> Option<Self> {
        let mut fields = std::str::from_utf8(contents).ok()?.lines().nth(1)?.split(' ');
        let decoded = Self {
            offset: Offset(fields.next()?.parse().ok()?),
            epoch: LeaderEpoch(fields.next()?.parse().ok()?),
            is_copying: fields.next()? == "1",
        };
        (decoded.encode().as_bytes() == contents).then_some(decoded)
    }

    /// Reads the file of the log in `dir`; `None` if it is absent or damaged.
    pub(crate) fn read_file(descriptors: &Descriptors, dir: &Path) -> Result<Option<Self>, LogError> {
        match descriptors.with_reclaim(|| read_whole(&**descriptors.files(), &dir.join(FILE))) {
            Err(error) if is_passing(&error) => Err(LogError::read(format!("cannot read {FILE}"), error)),
            read => Ok(read.ok().flatten().and_then(|contents| Self::decode(&contents))),
        }
    }

    /// Reads the file, if it is among `entries`. Adds a warning if it is damaged. It then counts as absent: tombstones stay until the
    /// offset has been learned again from the other replicas.
    pub(super) fn read(
        store: &SegmentStore,
        entries: &[Entry],
        warnings: &mut Vec<String>,
    ) -> Result<Self, LogError> {
        if !entries.iter().any(|entry| entry.name == FILE) {
            return Ok(Self::default());
        }
        let decoded = Self::read_file(&store.descriptors, &store.dir)?;
        warnings.extend(decoded.is_none().then(|| {
            let path = store.dir.join(FILE);
            format!(
                "{} is damaged and is ignored; tombstones are kept until compaction has written it again",
                path.display()
            )
        }));
        Ok(decoded.unwrap_or_default())
    }
}

impl Log {
    /// The removal offset; 0 if none is stored. It is above the log end offset while the log is being copied from a leader.
    #[must_use]
    pub fn removal_offset(&self) -> Offset {
        let RemovalOffset { offset, epoch, .. } = self.removal_offset;
        // A later epoch begins below the offset only if records were lost, as in an unclean election. The offset says nothing about
        // the records that replace them.
        let entries = self.epochs().entries();
        let later = entries.get(entries.partition_point(|entry| entry.epoch <= epoch));
        later.map_or(offset, |later| offset.min(later.start_offset))
    }

    /// Whether the records below the removal offset were copied from the leader of `epoch`.
    #[must_use]
    pub fn is_copied_from(&self, epoch: LeaderEpoch) -> bool {
        self.removal_offset.is_copying && self.removal_offset.epoch == epoch
    }

    /// Replaces the removal offset, durably.
    ///
    /// # Errors
    /// `NoSpace`, `Io`, `Failed`: the old one stays in effect.
    pub fn store_removal_offset(&mut self, new: RemovalOffset) -> Result<(), LogError> {
        if new == self.removal_offset {
            return Ok(());
        }
        self.store.check_usable()?;
        match self.store.segments.back() {
            None => self.store.make_dir()?,
            Some(active) if !active.log.is_made() => self.write_buffer()?,
            Some(_) => {}
        }
        let write =
            || write_atomically(self.store.files(), &self.store.dir.join(FILE), new.encode().as_bytes());
        let written = self.store.descriptors.with_reclaim(write);
        written.map_err(|error| self.store.creation_error("cannot write the removal offset in", error))?;
        self.removal_offset = new;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_truncation_is_detected() {
        let stored = RemovalOffset { offset: Offset(1234), epoch: LeaderEpoch(7), is_copying: true };
        let bytes = stored.encode().into_bytes();
        assert_eq!(RemovalOffset::decode(&bytes), Some(stored));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(RemovalOffset::decode(&flipped), None, "{bit}");
            assert_eq!(RemovalOffset::decode(&bytes[..bit / 8]), None);
        }
    }
}
