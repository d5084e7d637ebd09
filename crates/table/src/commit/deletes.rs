//! The rows that position delete files remove from a data file.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{LiveFile, Table};
use crate::catalog::TableError;
use crate::data::read_position_deletes;
use crate::iceberg::manifest::{Content, ContentFile};

/// The contents of a position delete file, by the path of the data file.
pub(crate) type DeletedPositions = BTreeMap<String, Positions>;

#[derive(Default)]
pub(crate) struct Positions {
    pub rows: Vec<u32>,
    hash: u64,
}

/// A row that several delete files list counts several times.
#[derive(Default)]
pub(crate) struct DeletionTotals {
    pub rows: u64,
    /// The sum of [`deletion_hash`], which does not change when delete files are merged.
    pub hash: u64,
}

/// The delete files of an upsert table, by path. Each commit and each merge needs all of them.
#[derive(Default)]
pub(crate) struct DeleteCache(Mutex<HashMap<String, Arc<DeletedPositions>>>);

impl DeleteCache {
    pub(super) fn retain<'a>(&self, live: impl Iterator<Item = &'a str>) {
        let live: HashSet<&str> = live.collect();
        self.files().retain(|path, _| live.contains(path.as_str()));
    }

    fn files(&self) -> MutexGuard<'_, HashMap<String, Arc<DeletedPositions>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn deletion_hash(position: u32) -> u64 {
    mix(position.into())
}

/// Positions store the sum of these, so the function must not change.
pub(crate) fn row_fingerprint(partition: i32, offset: i64) -> u16 {
    mix(mix(partition as u64) ^ offset as u64) as u16
}

/// One step of SplitMix64.
fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

impl Table {
    /// The sorted positions of the deleted rows of a file.
    pub async fn deleted_rows(&self, file: &LiveFile) -> Result<Vec<u64>, TableError> {
        let mut rows = Vec::new();
        for delete in &file.deletes {
            if let Some(positions) = self.deleted_positions(&delete.entry.file).await?.get(&file.path) {
                rows.extend(positions.rows.iter().map(|row| u64::from(*row)));
            }
        }
        rows.sort_unstable();
        rows.dedup();
        Ok(rows)
    }

    /// In an upsert table, its cost does not depend on the number of deleted rows.
    pub(crate) async fn deletion_totals(&self, file: &LiveFile) -> Result<DeletionTotals, TableError> {
        let mut totals = DeletionTotals::default();
        for delete in &file.deletes {
            if let Some(positions) = self.deleted_positions(&delete.entry.file).await?.get(&file.path) {
                totals.rows += positions.rows.len() as u64;
                totals.hash = totals.hash.wrapping_add(positions.hash);
            }
        }
        Ok(totals)
    }

    pub(crate) async fn deleted_positions(
        &self,
        delete: &ContentFile,
    ) -> Result<Arc<DeletedPositions>, TableError> {
        if delete.content == Content::EqualityDeletes {
            let remedy = "apply them by compacting the table, for example with Spark's rewrite_data_files";
            return Err(TableError::paused(
                "the table has equality deletes, which Ottla cannot read",
                remedy,
            ));
        }
        if let Some(cached) = self.delete_cache.files().get(&delete.path) {
            return Ok(cached.clone());
        }
        // The rows are sorted by path, so they are collected in runs.
        let mut runs = Vec::<(Vec<u8>, Vec<u32>)>::new();
        let contents = self.store.require(&delete.path, None).await?;
        read_position_deletes(contents, &mut |path, row| match (runs.last_mut(), u32::try_from(row)) {
            (Some((last, rows)), Ok(row)) if last == path => rows.push(row),
            (_, Ok(row)) => runs.push((path.to_vec(), vec![row])),
            (_, Err(_)) => {}
        })
        .map_err(|error| TableError::unreadable(&delete.path, error))?;
        let mut deleted = DeletedPositions::new();
        for (path, rows) in runs {
            let positions = deleted.entry(String::from_utf8_lossy(&path).into_owned()).or_default();
            positions.hash =
                rows.iter().map(|row| deletion_hash(*row)).fold(positions.hash, u64::wrapping_add);
            positions.rows.extend(rows);
        }
        let deleted = Arc::new(deleted);
        if self.state.is_upsert {
            self.delete_cache.files().insert(delete.path.clone(), deleted.clone());
        }
        Ok(deleted)
    }
}
