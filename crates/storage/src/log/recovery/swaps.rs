//! Swaps of cleaned segments that a crash has interrupted. A swap is finished if `.log.swap` exists; otherwise it is undone by
//! removing what was written. See [`crate::log::clean`] for the order of the renames.

use std::io;

use ottla_protocol::ids::Offset;

use super::{OnDamage, remove, sync_dir};
use crate::aborts::remove_index;
use crate::files::{Entry, Open};
use crate::log::store::SegmentStore;
use crate::log::{LogError, RecoveryReport, SIDE_EXTENSIONS, SWAPPED_EXTENSIONS, read_error};
use crate::names::{base_offset_of, segment_path};
use crate::segment::{HeaderReader, SegmentError};

/// Finishes the swaps that were committed. Returns the directory's entries after that.
pub(super) fn finish(
    store: &SegmentStore,
    entries: Vec<Entry>,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<Vec<Entry>, LogError> {
    let decided: Vec<(Offset, u64)> = entries
        .iter()
        .filter_map(|entry| Some((base_offset_of(&entry.name, "log.swap")?, entry.size_bytes)))
        .collect();
    if decided.is_empty() {
        return Ok(entries);
    }
    for (base_offset, size_bytes) in decided {
        let end = match end_of(store, base_offset, size_bytes) {
            Err(LogError::Damaged(damage)) => {
                // It is unknown which segments it replaces: all later ones are removed, and what it holds before the damage stays.
                on_damage.handle(*damage, report)?;
                Offset(i64::MAX)
            }
            found => found?,
        };
        let bases = entries.iter().filter_map(|entry| base_offset_of(&entry.name, "log"));
        let mut replaced: Vec<Offset> = bases.filter(|base| *base > base_offset && *base < end).collect();
        // From the end, like the swap itself.
        replaced.reverse();
        for base in replaced {
            for extension in std::iter::once("log").chain(SIDE_EXTENSIONS) {
                remove(store, &segment_path(&store.dir, base, extension))?;
            }
        }
        let removed = remove_index(store.files(), &store.dir, base_offset);
        removed.map_err(|error| LogError::io("cannot remove an index of aborted transactions", error))?;
        for extension in SWAPPED_EXTENSIONS {
            let path = |extension: &str| segment_path(&store.dir, base_offset, extension);
            match store.files().rename(&path(&format!("{extension}.swap")), &path(extension)) {
                // It was renamed already. An index that is wrong is rebuilt.
                Err(error) if error.kind() == io::ErrorKind::NotFound && extension != "log" => {}
                other => other
                    .map_err(|error| LogError::io("cannot complete the replacement of a segment", error))?,
            }
        }
    }
    sync_dir(store)?;
    store.list()
}

/// Where the segments end that the cleaned one replaces: at the end of its last batch.
fn end_of(store: &SegmentStore, base_offset: Offset, size_bytes: u64) -> Result<Offset, LogError> {
    let path = segment_path(&store.dir, base_offset, "log.swap");
    let read = || -> Result<Offset, SegmentError> {
        let file = store.files().open(&path, Open::Read)?;
        let mut headers = HeaderReader::new(&*file, 0, size_bytes);
        let mut end = base_offset;
        while let Some(header) = headers.next_header()? {
            end = header.next_offset();
        }
        Ok(end)
    };
    read().map_err(|error| read_error(&path, base_offset, error))
}
