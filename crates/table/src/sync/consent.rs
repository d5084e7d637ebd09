//! Finds the position from which a table continues after the user has accepted a break.

use std::collections::{BTreeMap, BTreeSet};

use super::Shared;
use crate::catalog::TableError;
use crate::commit::{Position, Table};
use crate::continuity::{Break, BreakKind, Survey};
use crate::notes::Notes;
use crate::source::{Bounds, SourceTopic};
use crate::verify::comparison::Comparison;

pub(super) async fn position_after(
    shared: &Shared,
    topic: &SourceTopic,
    table: &Table,
    survey: Survey,
    broken: &Break,
) -> Result<Position, TableError> {
    let Survey { mut position, bounds, error, .. } = survey;
    let mut notes = Notes::of(&position);
    if broken.kind == BreakKind::Gap {
        for (index, at) in
            position.partitions.iter_mut().filter(|(index, _)| broken.partitions.contains(index))
        {
            notes.skipped_offsets += bounds[index].start - at.next_offset;
            (at.next_offset, at.leader_epoch) = (bounds[index].start, None);
        }
        notes.store(&mut position);
        return Ok(position);
    }
    error.map_or(Ok(()), Err)?;

    // The log may share a prefix with the table, as after the promotion of a standby that was behind. Only a
    // comparison of rows with records shows where that prefix ends.
    let (mut last_shared, mut diverged) = (BTreeMap::new(), BTreeSet::new());
    if !broken.partitions.is_empty() {
        let _slot = shared.comparisons.acquire().await;
        let mut compared = bounds.clone();
        compared.retain(|index, _| broken.partitions.contains(index));
        let mut comparison =
            Comparison::new(&shared.tables.source, &shared.decoding, topic, table, &position);
        comparison.run(table, &compared).await?;
        (last_shared, diverged) = (comparison.last_shared, comparison.diverged);
    }
    for (index, at) in &mut position.partitions {
        let old = *at;
        if let Some(last_row) = old.last_row.filter(|_| !diverged.contains(index)) {
            check_settled(topic, *index, last_row, bounds.get(index))?;
        }
        if broken.partitions.contains(index) || !bounds.contains_key(index) {
            (at.last_row, at.checksum) = last_shared.get(index).copied().unzip();
        }
        // A gap before the log start remains, and needs its own consent.
        let start = bounds.get(index).map_or(0, |bounds| bounds.start);
        at.next_offset = at.last_row.map_or(0, |row| row + 1).max(start.min(at.next_offset));
        (at.first_offset, at.leader_epoch) = (at.first_offset.min(at.next_offset), None);
        match old.last_row {
            Some(row) if row >= at.next_offset => notes.replaced.push((*index, at.next_offset, row)),
            _ => (at.last_row, at.checksum) = (old.last_row, old.checksum),
        }
    }
    position.partitions.retain(|index, _| bounds.contains_key(index));
    position.reuses_offsets |= !notes.replaced.is_empty();
    (position.cluster_id, position.topic_id) = (topic.cluster_id.clone(), topic.metadata.id.to_string());
    notes.initial_partitions = notes.initial_partitions.min(topic.metadata.partitions_count());
    notes.store(&mut position);
    Ok(position)
}

/// Fails if records that already have rows may still become readable, because they would be added again.
fn check_settled(
    topic: &SourceTopic,
    partition: i32,
    last_row: i64,
    bounds: Option<&Bounds>,
) -> Result<(), TableError> {
    let (log, (stable, end)) = (topic.log(partition), bounds.map_or((0, 0), |it| (it.stable, it.end)));
    if stable <= last_row && topic.is_copy {
        Err(TableError::paused(
            format!("{log} is a copy that has not reached offset {last_row}, the table's last row"),
            "wait until the mirror has caught up, or promote the standby; then use the same --accept",
        ))
    } else if stable <= last_row && stable < end {
        Err(TableError::paused(
            format!("{log} cannot be compared with the table while a transaction is open at offset {stable}"),
            "wait until it ends; then use the same --accept",
        ))
    } else {
        Ok(())
    }
}
