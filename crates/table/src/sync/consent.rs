//! Finds the position from which a table continues after the user has accepted a break.

use std::collections::BTreeMap;

use ottla_protocol::text::counted;

use super::Shared;
use crate::catalog::TableError;
use crate::commit::{Position, Table};
use crate::continuity::{Break, BreakKind, Survey};
use crate::source::{Bounds, SourceTopic};
use crate::verify::comparison::Comparison;

/// With this suffix, the id of a break also accepts that some records remain without a matching row.
const PARTIAL: &str = "-partial";

/// The id of a break, and why accepting it is not sufficient. It is kept because a comparison is expensive.
pub(super) type Refusal = Option<(String, TableError)>;

pub(super) async fn position_after(
    shared: &Shared,
    topic: &SourceTopic,
    table: &Table,
    survey: Survey,
    broken: &Break,
    refusal: &mut Refusal,
) -> Result<Position, TableError> {
    let partial_id = format!("{}{PARTIAL}", broken.id);
    let allows_partial = shared.options.accepted.contains(&partial_id);
    if !allows_partial && !shared.options.accepted.contains(&broken.id) {
        return Err(broken.pause());
    }
    if let Some((_, error)) = refusal.as_ref().filter(|(id, _)| *id == broken.id) {
        return Err(error.clone());
    }
    let Survey { mut position, bounds, error, .. } = survey;
    if broken.kind == BreakKind::Gap {
        for (index, at) in
            position.partitions.iter_mut().filter(|(index, _)| broken.partitions.contains(index))
        {
            position.notes.skipped_offsets += bounds[index].start - at.next_offset;
            (at.next_offset, at.leader_epoch) = (bounds[index].start, None);
        }
        return Ok(position);
    }
    error.map_or(Ok(()), Err)?;

    // The log may share a prefix with the table, as after the promotion of a standby that was behind. Only a
    // comparison of rows with records shows where that prefix ends.
    let (mut last_shared, mut diverged) = (BTreeMap::new(), BTreeMap::new());
    let (mut scope, mut compared) = (position.clone(), BTreeMap::new());
    let mut unconfirmed = broken.partitions.clone();
    let notes = &mut position.notes;
    for (index, at) in &mut scope.partitions {
        let Some(bounds) = bounds.get(index) else { continue };
        let mut may_lack_rows = false;
        // A restore can bring back records whose rows are from before an earlier break.
        let replaced_end = notes.replaced_end(*index);
        if replaced_end > at.next_offset
            && (broken.kind == BreakKind::OtherTopic || unconfirmed.contains(index))
        {
            at.next_offset = replaced_end;
            unconfirmed.insert(*index);
        }
        if broken.kind == BreakKind::OtherTopic {
            // Even if its last records match, the topic may have corrected ones, or some that were never read.
            may_lack_rows = position.cluster_id == topic.cluster_id
                || bounds.start < at.first_offset
                || notes.skipped_offsets > 0;
            at.first_offset = 0;
        }
        if unconfirmed.contains(index) || (may_lack_rows && !allows_partial) {
            compared.insert(*index, *bounds);
        }
    }
    if !compared.is_empty() {
        let _slot = shared.comparisons.acquire().await;
        let mut comparison = Comparison::new(&shared.tables.source, &shared.decoding, topic, table, &scope);
        comparison.run(table, &compared).await?;
        // Adding these records could restore data that a user has deleted from the table on purpose.
        if comparison.unmatched_earlier > 0 && !allows_partial {
            let error = TableError::paused(
                format!(
                    "the table can only continue after its last matching rows, which would leave {} without \
                     a matching row",
                    counted(comparison.unmatched_earlier, "earlier record")
                ),
                &format!(
                    "to get all records, start a new table with --table NAME; to continue anyway, for \
                     example because rows were deleted on purpose, use --accept {partial_id}"
                ),
            );
            *refusal = Some((broken.id.clone(), error.clone()));
            return Err(error);
        }
        (last_shared, diverged) = (comparison.last_shared, comparison.diverged);
    }
    for (index, at) in &mut position.partitions {
        let old = *at;
        if let Some(last_row) = old.last_row.filter(|_| !diverged.contains_key(index)) {
            check_settled(topic, *index, last_row, bounds.get(index))?;
        }
        if unconfirmed.contains(index) || !bounds.contains_key(index) {
            (at.last_row, at.checksum) = last_shared.get(index).copied().unzip();
        }
        // A gap before the log start remains, and needs its own consent.
        let start = bounds.get(index).map_or(0, |bounds| bounds.start);
        at.next_offset = at.last_row.map_or(0, |row| row + 1).max(start.min(at.next_offset));
        (at.first_offset, at.leader_epoch) = (at.first_offset.min(at.next_offset), None);
        match old.last_row {
            Some(row) if row >= at.next_offset => notes.replace(*index, at.next_offset, row),
            _ if at.last_row >= old.last_row => {}
            _ => (at.last_row, at.checksum) = (old.last_row, old.checksum),
        }
        notes.resume_at(*index, at.next_offset);
    }
    position.partitions.retain(|index, _| bounds.contains_key(index));
    position.reuses_offsets |= !notes.replaced.is_empty();
    (position.cluster_id, position.topic_id) = (topic.cluster_id.clone(), topic.metadata.id.to_string());
    notes.initial_ends.clear();
    notes.initial_partitions = notes.initial_partitions.min(topic.metadata.partitions_count());
    Ok(position)
}

/// Fails if the records of the last rows may still become readable, so that these rows are not yet replaced.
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
