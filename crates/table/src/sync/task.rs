//! The task of one table: when it commits, retries and runs maintenance, and what it reports.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::round::COMMIT_BYTES;
use super::writer::TableWriter;
use super::{EventKind, Shared};
use crate::catalog::TableError;
use crate::commit::Table;
use crate::continuity::is_same_topic;
use crate::lag_group::TableState;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Shorter failures, such as leader changes, are not reported.
const REPORT_AFTER: Duration = Duration::from_secs(2);
/// A lasting problem is reported again at most this often, and only if its text has changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// The task of a deleted topic ends after this time.
const DELETED_MAX: Duration = Duration::from_secs(600);
/// How long a table may take to commit after the stop signal. Kubernetes kills a process after 30 seconds.
const STOP_MAX: Duration = Duration::from_secs(20);
/// How long a table retries after the stop signal.
const STOP_RETRIES_MAX: Duration = Duration::from_secs(2);
/// Maintenance counts as failed after a retry that follows each of these pauses.
const MAINTENANCE_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];

pub(super) struct Task {
    shared: Arc<Shared>,
    topic: String,
    writer: TableWriter,
    /// Holds at most one task, which is aborted when this is dropped.
    maintenance: JoinSet<Option<String>>,
    /// The result of the last of these tasks.
    maintenance_error: Option<String>,
    failing_since: Option<Instant>,
    reported: Option<(TableState, String, Instant)>,
}

impl Task {
    /// Returns the topic, and whether its table has ended without an error.
    pub async fn run(shared: Arc<Shared>, topic: String) -> (String, bool) {
        let writer = TableWriter::new(shared.clone());
        let mut task = Task {
            shared: shared.clone(),
            topic,
            writer,
            maintenance: JoinSet::new(),
            maintenance_error: None,
            failing_since: None,
            reported: None,
        };
        task.publish(Some(TableState::Running));
        let overdue = shared.stopped().then(|()| sleep(STOP_MAX));
        // A table survives a kill at any point, so its work can be cancelled.
        let result = tokio::select! {
            result = task.work() => result,
            () = overdue => Err(TableError::Retry("the last commit did not finish in time".to_owned())),
        };
        if shared.options.is_once && result.is_ok() {
            tokio::select! {
                () = task.finish_maintenance() => {}
                () = shared.stopped() => {}
            }
        }
        let error = result.as_ref().err().map(ToString::to_string);
        if let Some(error) = error.as_ref().filter(|_| shared.topic(&task.topic).is_some()) {
            shared.group.update(&task.topic, &|entry| entry.set_error(error));
        }
        let (rows, bad_rows, complete) = (task.writer.rows, task.writer.bad_rows, matches!(result, Ok(true)));
        let error = error.or(task.maintenance_error.filter(|_| shared.options.is_once));
        // Stopping a service is not a failure just because one of its tables is paused.
        let is_success = if shared.options.is_once {
            complete && error.is_none()
        } else {
            !matches!(result, Err(TableError::Retry(_)))
        };
        shared.emit(
            Some(&task.topic),
            EventKind::Result { rows, bad_rows, changes: task.writer.changes, complete, error },
        );
        (task.topic, is_success)
    }

    /// Returns whether the table has reached the end of its topic.
    async fn work(&mut self) -> Result<bool, TableError> {
        let shared = self.shared.clone();
        // The time of the first failure since the table has last advanced.
        let (mut stuck_since, mut backoff) = (None, BACKOFF_MIN);
        loop {
            let (began, is_stopping) = (Instant::now(), shared.is_stopping());
            let is_ending = is_stopping || shared.options.is_once;
            let step = self.writer.step(&self.topic).await;
            if let (Some(error), Some(table)) = (&step.error, &mut self.writer.table)
                && shared.options.has_maintenance
                && table.make_room(error).boxed().await
            {
                continue;
            }
            self.report(step.error.as_ref());
            if step.has_advanced || step.error.is_none() {
                (stuck_since, backoff) = (None, BACKOFF_MIN);
                self.start_maintenance();
            }
            if shared.is_out_of_time() {
                return step.error.map_or(Ok(!step.has_more), Err);
            }
            match step.error {
                _ if step.has_more => {}
                None if is_ending => return Ok(true),
                _ if step.has_advanced && !is_ending => self.wait_for_next_commit(began).await,
                None => self.rest(shared.poll_interval()).await,
                Some(error) => {
                    let patience = match error {
                        TableError::Paused { .. } if is_ending => Duration::ZERO,
                        _ if is_stopping => STOP_RETRIES_MAX,
                        _ if is_ending => shared.options.retry_max,
                        _ if shared.topic(&self.topic).is_none() => DELETED_MAX,
                        _ => Duration::MAX,
                    };
                    if stuck_since.get_or_insert_with(Instant::now).elapsed() >= patience {
                        return Err(error);
                    }
                    if is_stopping {
                        sleep(BACKOFF_MIN).await
                    } else {
                        self.rest(backoff).await
                    }
                    backoff = (backoff * 2).min(BACKOFF_MAX).min(patience / 4);
                }
            }
        }
    }

    /// Waits for the end of the commit interval, or until the unread records fill a commit.
    async fn wait_for_next_commit(&self, began: Instant) {
        loop {
            let left = self.shared.options.commit_interval.saturating_sub(began.elapsed());
            let pause = left.min(self.shared.poll_interval());
            self.rest(pause).await;
            let is_waiting = pause < left && !self.shared.is_stopping();
            let Some(topic) = self.shared.topic(&self.topic).filter(|_| is_waiting) else { return };
            match self.writer.lag(&topic).await {
                Some(lag) if lag.saturating_mul(self.writer.record_bytes) >= COMMIT_BYTES as u64 => return,
                None if self.reported.is_none() => return,
                _ => {}
            }
        }
    }

    async fn rest(&self, duration: Duration) {
        let _elapsed = timeout(duration, self.shared.stopped()).await;
    }

    fn report(&mut self, error: Option<&TableError>) {
        let Some(error) = error else {
            self.failing_since = None;
            if self.reported.take().is_some() {
                self.shared.emit(Some(&self.topic), EventKind::Resumed { message: "resumed".to_owned() });
            }
            return self.publish(Some(TableState::Running));
        };
        let failing_for = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let state = match error {
            TableError::Paused { .. } => TableState::Paused,
            TableError::Retry(_) => {
                self.shared.listing_wanted.notify_one();
                TableState::Retrying
            }
        };
        if state == TableState::Retrying && failing_for < REPORT_AFTER {
            return self.publish(None);
        }
        let message = error.to_string();
        self.shared.group.update(&self.topic, &|entry| entry.set_error(&message));
        self.publish(Some(state));
        let is_news = self.reported.as_ref().is_none_or(|(old_state, old, at)| {
            *old_state != state
                || (*old != message && (state == TableState::Paused || at.elapsed() >= REPORT_INTERVAL))
        });
        // With `--once`, a pause ends the table, and its result has the message.
        if is_news && !(self.shared.options.is_once && state == TableState::Paused) {
            self.reported = Some((state, message.clone(), Instant::now()));
            self.shared
                .emit(Some(&self.topic), EventKind::Problem { paused: state == TableState::Paused, message });
        }
    }

    fn publish(&self, state: Option<TableState>) {
        let Some(topic) = self.shared.topic(&self.topic) else {
            return self.shared.group.remove(&self.topic);
        };
        let table = self.writer.table.as_ref().map(Table::state);
        self.shared.group.update(&self.topic, &|entry| {
            entry.heartbeat.state = state.unwrap_or(entry.heartbeat.state);
            entry.offsets = match table.as_ref().and_then(|table| table.position.as_ref()) {
                Some(position) if is_same_topic(position, &topic) => {
                    position.partitions().iter().map(|(index, at)| (*index, at.next_offset)).collect()
                }
                // Nothing of a recreated topic has been read, and the lag must show that.
                Some(_) => (0..topic.metadata.partitions_count()).map(|index| (index, 0)).collect(),
                None => Vec::new(),
            };
        });
    }

    fn start_maintenance(&mut self) {
        if let Some(ended) = self.maintenance.try_join_next() {
            self.maintenance_error = ended.expect("maintenance does not panic");
        }
        if self.shared.options.has_maintenance
            && self.maintenance.is_empty()
            && !self.shared.is_stopping()
            && let Some(table) = self.writer.table.as_ref().filter(|table| table.is_maintenance_due())
        {
            self.maintenance.spawn(maintain(self.shared.clone(), self.topic.clone(), table.clone()));
        }
    }

    /// The current run may have begun before the last commit, so another one follows it.
    async fn finish_maintenance(&mut self) {
        self.join_maintenance().await;
        self.start_maintenance();
        self.join_maintenance().await;
    }

    async fn join_maintenance(&mut self) {
        if let Some(ended) = self.maintenance.join_next().await {
            self.maintenance_error = ended.expect("maintenance does not panic");
        }
    }
}

/// Returns the error, if it has failed.
async fn maintain(shared: Arc<Shared>, topic: String, mut table: Table) -> Option<String> {
    let mut pauses = MAINTENANCE_PAUSES.into_iter();
    let error = loop {
        let slot = shared.maintenance.acquire().await;
        let result = pause_on_panic(table.maintain().boxed()).await;
        drop(slot);
        match result {
            Ok(true) => {}
            Ok(false) => break None,
            Err(error) => match pauses.next().filter(|_| matches!(error, TableError::Retry(_))) {
                Some(pause) => sleep(pause).await,
                None => break Some(format!("maintenance failed: {error}")),
            },
        }
    };
    shared.group.update(&topic, &|entry| entry.set_maintenance_error(error.as_deref()));
    if let Some(error) = error.clone().filter(|_| !shared.options.is_once) {
        shared.note(&topic, error);
        // No other run starts until this one has ended.
        sleep(REPORT_INTERVAL).await;
    }
    error
}

/// Keeps a defect that one table's records or files trigger from ending the other tables. `work` must be
/// cancel-safe.
pub(super) async fn pause_on_panic<T>(work: BoxFuture<'_, Result<T, TableError>>) -> Result<T, TableError> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_panic| {
        Err(TableError::paused("an internal error occurred", "report it with the panic message from the log"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_becomes_a_pause() {
        let result = pause_on_panic::<()>(async { panic!("a defect") }.boxed()).await;
        assert!(matches!(result, Err(TableError::Paused { .. })));
    }
}
