//! `ottla table verify`. It compares one snapshot with the records below that snapshot's position, so a
//! running writer does not affect the result.

pub(crate) mod comparison;
mod current;
mod kept;
pub(crate) mod window;

use futures_util::future::BoxFuture;
use ottla_protocol::text::counted;
use serde::Serialize;

use self::comparison::Comparison;
pub use self::comparison::Counts;
use self::current::CurrentRows;
use crate::catalog::TableError;
use crate::commit::Table;
use crate::continuity::{BreakKind, ContinuitySurvey, check_complete};
use crate::decoding::Decoding;
use crate::source::SourceTopic;
use crate::tables::Tables;
use crate::upsert::check_state;
use crate::warnings;

/// The field names are those of the command's JSON output.
#[derive(Debug, Default, Serialize)]
pub struct Verification {
    pub topic: String,
    pub table: String,
    #[serde(flatten)]
    pub counts: Counts,
    /// The offsets after the table's position.
    pub pending_offsets: i64,
    /// What was not compared and why, and what to do about differences.
    pub notes: Vec<String>,
    /// Why the comparison is incomplete, or why the topic does not continue from the table.
    pub error: Option<String>,
}

impl Verification {
    pub fn is_success(&self) -> bool {
        let Counts { missing, duplicate, altered, unexpected, .. } = self.counts;
        self.error.is_none() && missing + duplicate + altered + unexpected == 0
    }
}

pub fn verify<'a>(
    tables: &'a Tables,
    decoding: &'a Decoding,
    topic: &'a SourceTopic,
) -> BoxFuture<'a, Verification> {
    Box::pin(async move {
        let empty = || Verification {
            topic: topic.name().to_owned(),
            table: tables.name_of(topic.name()),
            ..Default::default()
        };
        let mut result = empty();
        let mut compared = compare(tables, decoding, topic, &mut result).await;
        // A new leader may have another log, so the comparison starts again.
        if matches!(compared, Err(TableError::Retry(_)))
            && let Some(topic) = tables.await_leaders(topic.name()).await
        {
            result = empty();
            compared = compare(tables, decoding, &topic, &mut result).await;
        }
        result.error = compared.err().map(|error| error.to_string());
        if result.is_success() && result.counts.matched_values == 0 && result.counts.undecodable > 0 {
            result.error = Some("no value could be compared".to_owned());
        }
        result
    })
}

async fn compare(
    tables: &Tables,
    decoding: &Decoding,
    topic: &SourceTopic,
    result: &mut Verification,
) -> Result<(), TableError> {
    check_complete(topic)?;
    let table = Table::load(&tables.warehouse, &result.table, topic.name()).await?;
    let table = table.ok_or_else(|| TableError::Paused {
        problem: format!("the table does not exist in {}", tables.warehouse),
        remedy: "create it with `ottla table sync`".to_owned(),
    })?;
    let bounds = tables.source.bounds(&topic.metadata).await;
    let survey = ContinuitySurvey::take(&tables.source, topic, &table.state(), bounds, true).await;
    let (source, position, bounds) = (&tables.source, &survey.position, &survey.bounds);
    let compared = if !table.state.is_upsert {
        let mut comparison = Comparison::new(source, decoding, topic, &table, position);
        let compared = comparison.run(&table, bounds).await;
        result.counts = comparison.counts;
        compared
    } else if survey.error.is_none() {
        CurrentRows { source, decoding, topic, table: &table, position, bounds }
            .compare(&mut result.counts)
            .await
    } else {
        // The latest record of any key may be in the partition that is unavailable.
        Ok(())
    };
    let mut earlier_offsets = 0;
    if survey.broken.as_ref().is_none_or(|broken| broken.kind == BreakKind::Gap) {
        for (index, bounds) in &survey.bounds {
            let at = survey.position.partitions()[index];
            result.pending_offsets += (bounds.stable - at.next_offset.max(bounds.start)).max(0);
            earlier_offsets += (at.first_offset - bounds.start).max(0).unsigned_abs();
        }
    }
    for (count, noun, reason) in [
        (result.counts.not_retained, "row", "whose record the topic no longer has"),
        (
            result.counts.undecodable,
            "value",
            "that can no longer be decoded; check the registry, --schema-file and --value-type",
        ),
        (table.state().columns.dropped_count(), "column", "dropped from the table"),
        (table.state().columns.incomplete_count(), "column", "converted to JSON, or dropped and added again"),
        (result.counts.uncertain, "key", "without a row, whose tombstone may have expired"),
        (earlier_offsets, "offset", "before the table's first row"),
        (result.pending_offsets.unsigned_abs(), "offset", "after the table's last commit"),
        (survey.position.notes().skipped_offsets.unsigned_abs(), "offset", "skipped with --accept"),
    ] {
        result.notes.extend((count > 0).then(|| format!("not compared: {} {reason}", counted(count, noun))));
    }
    result.notes.extend(warnings::of(&table.state).into_iter().map(|warning| warning.text));
    let checked = check_state(&table.state, &survey.position);
    let continues = survey.error.or(survey.broken.map(|broken| broken.pause())).map_or(Ok(()), Err);
    compared.and(checked).and(continues).map_err(|error| table.state.advise(error))?;
    if !result.is_success() {
        let remedy = "sync does not repair these differences; unless they are intended, write the topic to a new \
                      table with `ottla table sync --table NAME`";
        result.notes.push(table.state.with_options(remedy));
    }
    Ok(())
}
