//! `ottla table status`. The lag and the reason for a pause are derived from the table and the topic, so they
//! are true without a writer. Only the writer's own state comes from the lag group.

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, stream};
use ottla_admin::times::now_ms;
use ottla_client_sdk::ConfigEntry;
use serde::Serialize;

use crate::catalog::TableError;
use crate::commit::Table;
use crate::continuity::{BreakKind, ContinuitySurvey, check_complete};
pub use crate::lag_group::TableState;
use crate::lag_group::{Heartbeat, SILENCE_MS_MAX};
use crate::maintenance::ROLLED_BACK;
use crate::source::{Cursor, Listing, SourceTopic};
use crate::tables::Tables;
use crate::upsert::check_state;
use crate::warnings;

const CONCURRENT_TABLES: usize = 16;

/// What limits the time for which the topic keeps unread records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Retention {
    None,
    Time,
    /// `retention.bytes` is set, so the time depends on future writes.
    Size,
    #[default]
    Unknown,
}

/// The field names are those of the command's JSON output. A number that is `None` is unknown.
#[derive(Debug, Default, Serialize)]
pub struct Status {
    pub topic: String,
    pub table: String,
    pub state: TableState,
    pub rows: Option<u64>,
    pub bad_rows: Option<u64>,
    pub files: Option<u64>,
    pub bytes: Option<u64>,
    pub location: Option<String>,
    pub committed_ms: Option<i64>,
    /// The offsets from the first unread record to the last stable offset.
    pub lag: Option<i64>,
    /// The offsets from the first open transaction on, which cannot be read yet.
    pub unstable_offsets: Option<i64>,
    pub skipped_offsets: Option<i64>,
    pub retention: Retention,
    /// The time until the first unread record may expire.
    pub retention_left_ms: Option<i64>,
    pub writer_seen_ms: Option<i64>,
    pub error: Option<String>,
    pub last_error: Option<String>,
    pub last_error_ms: Option<i64>,
    pub group: String,
    /// Whether the table has one row for each key.
    pub upsert: Option<bool>,
    /// The options with which the table decodes values that have no schema id.
    pub decoding: Option<String>,
    /// Why a query may give a wrong answer, although the writer continues.
    pub warnings: Vec<String>,
}

impl Status {
    pub fn is_healthy(&self) -> bool {
        self.error.is_none() && (self.state == TableState::Running || self.lag == Some(0))
    }
}

pub fn status<'a>(
    tables: &'a Tables,
    listing: &'a Listing,
    group: &'a str,
) -> LocalBoxFuture<'a, Vec<Status>> {
    Box::pin(async move {
        let offsets = tables.source.group_offsets(group).await;
        let now = now_ms();
        let each = listing.iter().map(|(name, topic)| {
            let mut status = Status {
                topic: name.clone(),
                table: tables.name_of(name),
                group: group.to_owned(),
                ..Status::default()
            };
            match &offsets {
                Ok(offsets) => add_writer(&mut status, Heartbeat::find(offsets, name), now),
                Err(error) => status.error = Some(format!("the writer's state is unknown: {error}")),
            }
            async move {
                let mut added = add_table(&mut status, tables, topic).await;
                let is_table_loaded = status.location.is_some();
                if is_table_loaded
                    && matches!(added, Err(TableError::Retry(_)))
                    && let Some(topic) = tables.await_leaders(name).await
                {
                    added = add_table(&mut status, tables, &topic).await;
                }
                if let Err(error) = added {
                    if matches!(error, TableError::Paused { .. }) {
                        status.state = TableState::Paused;
                    }
                    status.error = Some(error.to_string());
                }
                status
            }
        });
        stream::iter(each).buffered(CONCURRENT_TABLES).collect().await
    })
}

fn add_writer(status: &mut Status, heartbeat: Option<Heartbeat>, now_ms: i64) {
    let Some(Heartbeat { state, seen_ms, error, maintenance_error }) = heartbeat else { return };
    status.state = if now_ms - seen_ms > SILENCE_MS_MAX { TableState::Stopped } else { state };
    status.writer_seen_ms = Some(seen_ms);
    (status.last_error, status.last_error_ms) = error.unzip();
    if matches!(status.state, TableState::Retrying | TableState::Paused) {
        status.error = status.last_error.clone();
    } else {
        status.error = maintenance_error;
    }
}

async fn add_table(status: &mut Status, tables: &Tables, topic: &SourceTopic) -> Result<(), TableError> {
    check_complete(topic)?;
    let Some(table) = Table::load(&tables.warehouse, &status.table, topic.name()).await? else {
        status.state = TableState::Absent;
        return Ok(());
    };
    add_state(status, tables, topic, &table).await.map_err(|error| table.state.advise(error))
}

async fn add_state(
    status: &mut Status,
    tables: &Tables,
    topic: &SourceTopic,
    table: &Table,
) -> Result<(), TableError> {
    let (source, state) = (&tables.source, table.state());
    let survey =
        ContinuitySurvey::take(source, topic, &state, source.bounds(&topic.metadata).await, true).await;
    let notes = survey.position.notes();
    (status.rows, status.files, status.bytes) = (state.rows, state.files, state.bytes);
    (status.location, status.committed_ms) = (Some(state.location.clone()), state.committed_ms);
    (status.bad_rows, status.skipped_offsets) =
        (Some(notes.upsert.as_ref().map_or(notes.bad_rows, |it| it.error_rows)), Some(notes.skipped_offsets));
    status.upsert = Some(state.is_upsert);
    status.decoding = Some(state.decoding.current.to_string());
    status.warnings = warnings::of(&state).into_iter().map(|warning| warning.text).collect();
    if let Some(broken) = survey.broken {
        status.retention_left_ms = (broken.kind == BreakKind::Gap).then_some(0);
        return Err(broken.pause());
    }
    check_state(&state, &survey.position)?;
    // This user's failure to read the topic does not mean that the writer is paused.
    let unknown = |error: TableError| TableError::Retry(format!("the lag is unknown: {error}"));
    let (lag, age_ms) = measure_lag(tables, topic, &survey).await.map_err(unknown)?;
    status.lag = Some(lag);
    status.unstable_offsets = Some(survey.bounds.values().map(|bounds| bounds.end - bounds.stable).sum());
    if let Ok(settings) = source.settings(&status.topic).await {
        (status.retention, status.retention_left_ms) = retention(&settings, age_ms);
    }
    if table.has_former_files().await? {
        return Err(TableError::retry(format!(
            "{ROLLED_BACK}; it is null in their rows until sync rewrites them"
        )));
    }
    table.check_manifests().await
}

/// The lag, and the greatest age of a partition's first unread record.
async fn measure_lag(
    tables: &Tables,
    topic: &SourceTopic,
    survey: &ContinuitySurvey,
) -> Result<(i64, Option<i64>), TableError> {
    survey.error.clone().map_or(Ok(()), Err)?;
    let (mut lag, mut age_ms) = (0, Some(0));
    for (index, bounds) in &survey.bounds {
        let mut cursor = Cursor::new(survey.position.partitions()[index].next_offset..bounds.stable);
        let first_ms = tables.source.search(topic.log(*index), &mut cursor, None).await?;
        // Offsets that the search has not reached count as records.
        let unread = (cursor.end - cursor.next).max(0) + i64::from(first_ms.is_some());
        if unread > 0 {
            let timestamp_ms = first_ms.filter(|ms| *ms >= 0);
            age_ms =
                age_ms.zip(timestamp_ms).map(|(age_ms, timestamp_ms)| (now_ms() - timestamp_ms).max(age_ms));
            lag += unread;
        }
    }
    Ok((lag, age_ms))
}

fn retention(settings: &[ConfigEntry], age_ms: Option<i64>) -> (Retention, Option<i64>) {
    let text = |key: &str| settings.iter().find(|entry| entry.key == key)?.value.as_deref();
    let number = |key: &str| text(key)?.parse::<i64>().ok();
    let deletes = text("cleanup.policy").map(|policy| policy.contains("delete"));
    match (deletes, number("retention.bytes"), number("retention.ms")) {
        (Some(false), ..) | (_, Some(..0), Some(..0)) => (Retention::None, None),
        (_, Some(0..), _) => (Retention::Size, None),
        (_, Some(_), Some(limit_ms)) => (Retention::Time, age_ms.map(|age_ms| (limit_ms - age_ms).max(0))),
        _ => (Retention::Unknown, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_writer_counts_as_stopped() {
        for (now_ms, expected) in
            [(SILENCE_MS_MAX, TableState::Running), (SILENCE_MS_MAX + 1, TableState::Stopped)]
        {
            let mut status = Status { lag: Some(1), ..Status::default() };
            add_writer(
                &mut status,
                Some(Heartbeat { state: TableState::Running, ..Heartbeat::default() }),
                now_ms,
            );
            assert_eq!((status.state, status.is_healthy()), (expected, expected == TableState::Running));
        }
    }
}
