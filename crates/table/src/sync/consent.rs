//! Finds the position from which a table continues after the user has accepted a break.

use std::collections::BTreeMap;

use ottla_protocol::text::counted;

use super::Shared;
use crate::catalog::TableError;
use crate::commit::Table;
use crate::continuity::{Break, BreakKind, ContinuitySurvey};
use crate::position::{Position, Successor};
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
    survey: ContinuitySurvey,
    broken: &Break,
    refusal: &mut Refusal,
) -> Result<Position, TableError> {
    let partial_id = format!("{}{PARTIAL}", broken.id);
    let allows_partial = shared.options.accepted.contains(&partial_id);
    if !broken.is_acceptable || !allows_partial && !shared.options.accepted.contains(&broken.id) {
        return Err(broken.pause());
    }
    if let Some((_, error)) = refusal.as_ref().filter(|(id, _)| *id == broken.id) {
        return Err(error.clone());
    }
    let ContinuitySurvey { mut position, bounds, error, .. } = survey;
    if broken.kind == BreakKind::Gap {
        broken.partitions.iter().for_each(|index| position.skip_gap(*index, bounds[index].start));
        return Ok(position);
    }
    error.map_or(Ok(()), Err)?;

    // The log may share a prefix with the table, as after the promotion of a standby that was behind. Only a
    // comparison of rows with records shows where that prefix ends.
    let topic_id = topic.metadata.id.to_string();
    let successor = Successor { cluster_id: &topic.cluster_id, topic_id: &topic_id, bounds: &bounds };
    let scope = position.scope(&successor, broken.partitions.clone());
    let mut compared = bounds.clone();
    compared.retain(|index, _| {
        scope.unconfirmed.contains(index) || (scope.incomplete.contains(index) && !allows_partial)
    });
    let (mut matches, mut diverged) = (BTreeMap::new(), BTreeMap::new());
    // The last records of an upsert table match, and most of the earlier ones have no row anyway.
    if !compared.is_empty() && !table.state.is_upsert {
        let _slot = shared.comparisons.acquire().await;
        let mut comparison =
            Comparison::new(&shared.tables.source, &shared.decoding, topic, table, &scope.position);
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
        (matches, diverged) = (comparison.last_shared, comparison.diverged);
    }
    for (index, at) in position.partitions() {
        if let Some(last_row) = at.last_row.filter(|_| !diverged.contains_key(index)) {
            check_settled(topic, *index, last_row, bounds.get(index))?;
        }
    }
    position.continue_in(&successor, &scope.unconfirmed, &matches);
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
