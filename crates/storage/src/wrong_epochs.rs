//! Finds batches whose leader epoch is damaged, for [`crate::mending`]. The checksum of a batch does not cover that field. The records
//! are intact, so the field is corrected in place.

use std::fmt;
use std::io::{self, IoSlice};
use std::path::Path;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;

use crate::checksums::CheckedFile;
use crate::epochs::{LEADER_EPOCH_FILE, LeaderEpochs};
use crate::files::{Entry, Files, Open};
use crate::names::segment_path;

/// A batch with another leader epoch than the one in which it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrongEpoch {
    batch: PlacedBatch,
    expected: LeaderEpoch,
}

/// A batch, and where it is in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlacedBatch {
    /// The base offset of its segment.
    pub(crate) segment: Offset,
    pub(crate) position: u64,
    pub(crate) header: BatchHeader,
}

impl fmt::Display for WrongEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (offset, found, expected) =
            (self.offset(), self.batch.header.partition_leader_epoch, self.expected);
        write!(
            f,
            "no offset is lost, but the batch at offset {offset} has leader epoch {found} instead of {expected}"
        )
    }
}

impl WrongEpoch {
    pub(crate) fn offset(&self) -> Offset {
        self.batch.header.base_offset
    }

    /// Writes the expected epoch into the batch of the log in `dir`, durably.
    pub(crate) fn correct(&self, files: &dyn Files, dir: &Path) -> io::Result<()> {
        let header = BatchHeader { partition_leader_epoch: self.expected, ..self.batch.header.clone() };
        let file = files.open(&segment_path(dir, self.batch.segment, "log"), Open::ReadWrite)?;
        file.write_all_at(&mut [IoSlice::new(&header.encode())], self.batch.position)?;
        file.sync_data()
    }
}

/// Compares batches with the log's file of leader epochs. Where that may be outdated, a batch is wrong if both its neighbours agree on
/// another epoch.
pub(crate) struct EpochCheck {
    epochs: LeaderEpochs,
    /// The file is known to be complete below this offset.
    complete_below: Offset,
    /// The last batch if it is yet to be judged, and the right epoch of the batch before that.
    pending: Option<PlacedBatch>,
    before: Option<LeaderEpoch>,
}

impl EpochCheck {
    /// Ignores a file without a valid checksum, which may be the damaged one of the two.
    pub(crate) fn new(files: &dyn Files, dir: &Path, entries: &[Entry], complete_below: Offset) -> Self {
        let file =
            Some(CheckedFile::among(entries, dir, LEADER_EPOCH_FILE)).filter(CheckedFile::has_checksum);
        let epochs = file.and_then(|file| LeaderEpochs::read_file(files, &file).ok()).unwrap_or_default();
        Self { epochs, complete_below, pending: None, before: None }
    }

    /// Takes the next batch of the log. Returns it, or the one before it, if that is wrong.
    pub(crate) fn check(&mut self, batch: PlacedBatch) -> Option<WrongEpoch> {
        let (offset, epoch) = (batch.header.base_offset, batch.header.partition_leader_epoch);
        if epoch == LeaderEpoch::NONE {
            return None;
        }
        let (batch, expected) = match self.epochs.epoch_at(offset).filter(|_| offset < self.complete_below) {
            Some(known) => {
                self.pending = None;
                (batch, known)
            }
            None => {
                let middle = self.pending.replace(batch)?;
                let expected =
                    if self.before == Some(epoch) { epoch } else { middle.header.partition_leader_epoch };
                (middle, expected)
            }
        };
        self.before = Some(expected);
        (batch.header.partition_leader_epoch != expected).then_some(WrongEpoch { batch, expected })
    }
}
