//! Makes the index match a snapshot. It reads only the files that are new or have other deleted rows than the
//! index expects, whether that is due to a start, a merge, a failed commit, another writer or another engine.

use std::collections::{HashMap, HashSet};

use super::NEW_TABLE;
use super::index::Index;
use crate::catalog::TableError;
use crate::commit::planted::Bug;
use crate::commit::{LiveFile, Table};
use crate::data::{KeyedRow, read_keys};

/// It can be cancelled or fail at any point, but the index is only usable after it has succeeded.
pub(super) async fn load(index: &mut Index, table: &Table) -> Result<(), TableError> {
    if Bug::StaleIndex.is_planted() && index.keys() > 0 {
        return Ok(());
    }
    let (state, files) = (table.state(), table.scan().await?);
    let mut deletions = HashMap::new();
    for file in &files {
        // A position delete applies only to files with its own partition spec.
        if file.spec_id != state.spec_id {
            let remedy = format!("rewrite it, for example with Spark's rewrite_data_files, or {NEW_TABLE}");
            return Err(TableError::paused(format!("{} is partitioned", file.path), &remedy));
        }
        deletions.insert(file.path.as_str(), table.deletion_totals(file).await?.hash);
    }
    if index.is_out_of_numbers() {
        index.clear();
    }
    index.retain_files(|file| deletions.get(file.path.as_str()) == Some(&file.deletions));
    let known: HashSet<String> = index.files().map(|file| file.path.clone()).collect();
    for file in files.iter().filter(|file| !known.contains(&file.path)) {
        add_file(index, table, file).await?;
        // Only now does the file count as known.
        let added = index.last_file();
        (added.path, added.deletions) = (file.path.clone(), deletions[file.path.as_str()]);
        added.bytes = file.bytes;
        index.charge_memory()?;
        tokio::task::yield_now().await;
    }
    index.remove_outdated();
    Ok(())
}

async fn add_file(index: &mut Index, table: &Table, file: &LiveFile) -> Result<(), TableError> {
    let columns = &table.state.columns;
    let contents = table.read_columns(file, &columns.key_ids()?).await?;
    let mut deleted = table.deleted_rows(file).await?.into_iter().peekable();
    let (mut position, mut repeated) = (0, None);
    index.begin_file();
    let read = read_keys(contents, columns, &mut |KeyedRow { partition, offset, key, has_error }| {
        let is_deleted = deleted.next_if_eq(&position).is_some();
        position += 1;
        match key.filter(|_| !is_deleted) {
            Some(key) if index.add_row(index.hash(key), partition, offset, has_error).is_some() => {
                repeated = Some((partition, offset))
            }
            Some(_) => {}
            None => index.skip_row(),
        }
    });
    read.map_err(|error| TableError::unreadable(&file.path, error))?;
    repeated.map_or(Ok(()), |(partition, offset)| {
        Err(TableError::paused(
            format!(
                "the row with kafka_partition {partition} and kafka_offset {offset} has the same key as \
                 another row"
            ),
            &format!(
                "another engine has inserted one of them, or Ottla 0.1.4 has taken equal JSON keys for different \
                 ones; delete the outdated row, or {NEW_TABLE}"
            ),
        ))
    })
}
