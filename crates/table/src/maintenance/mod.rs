//! Keeps a table fast and small: the `expiry` of snapshots, the `merge` of files and manifests by their
//! `size_classes`, and the deletion of `orphans`. An upsert table gets a `rewrite` instead of a merge.
//! The writer calls `retype` when a column's type changes.

mod expiry;
mod merge;
mod orphans;
mod retype;
mod rewrite;
mod size_classes;

use std::sync::{MutexGuard, PoisonError};

pub(crate) use self::retype::{ROLLED_BACK, Retyping};
use crate::catalog::TableError;
use crate::commit::{DAY_MS, Table};

/// A pass is due after this many commits, or after this time if there is more than one snapshot.
const PASS_COMMITS: i64 = 10;
const PASS_INTERVAL_MS: i64 = 60 * 60 * 1000;

/// When maintenance last ran. It is not stored, so each process begins with a daily pass.
#[derive(Clone, Copy, Default)]
pub(crate) struct Schedule {
    /// Files up to this sequence number have been considered for merging.
    examined: i64,
    /// Whether the last pass has left files to merge.
    has_backlog: bool,
    /// After a lasting failure, the next pass repeats all parts, so that its success means a repair.
    has_failed: bool,
    pass_ms: i64,
    /// A daily pass examines all files, and also merges the leftovers of past days.
    daily_pass_ms: i64,
    orphans_ms: i64,
}

impl Table {
    pub fn is_maintenance_due(&self) -> bool {
        let (schedule, now_ms) = (*self.schedule(), self.warehouse.host.now_ms());
        self.state.current.is_some()
            && (schedule.has_backlog
                || self.state.last_sequence_number >= schedule.examined + PASS_COMMITS
                || (self.state.snapshots > 1 || schedule.has_failed)
                    && now_ms >= schedule.pass_ms + PASS_INTERVAL_MS
                || now_ms >= schedule.daily_pass_ms + DAY_MS)
    }

    /// Runs one pass if it is due, and returns whether another is due at once. A part that fails does not keep
    /// the other parts from running.
    pub async fn maintain(&mut self) -> Result<bool, TableError> {
        if !self.is_maintenance_due() {
            return Ok(false);
        }
        let (before, now_ms) = (*self.schedule(), self.warehouse.host.now_ms());
        let expired = self.expire_snapshots(now_ms, false).await;
        let examined = self.state.last_sequence_number;
        let is_daily = before.has_failed || now_ms >= before.daily_pass_ms + DAY_MS;
        let since = if is_daily || before.has_backlog { None } else { Some(before.examined) };
        let merged = match self.state.is_upsert {
            true => self.rewrite().await,
            false => self.merge(since, is_daily.then_some(now_ms / DAY_MS)).await,
        };
        let merged = match merged {
            Err(error) if self.make_room(&error).await => Ok(true),
            merged => merged,
        };
        let mut deleted = Ok(());
        if before.has_failed || now_ms >= before.orphans_ms + DAY_MS {
            deleted = self.delete_orphans(now_ms).await;
            if !matches!(deleted, Err(TableError::Retry(_))) {
                self.schedule().orphans_ms = now_ms;
            }
        }
        let has_backlog = matches!(merged, Ok(true));
        let result = expired.and(deleted).and(merged);
        // A pass is expensive, so only a temporary failure makes it due again at once.
        if !matches!(result, Err(TableError::Retry(_))) {
            let daily_pass_ms = if is_daily && !has_backlog { now_ms } else { before.daily_pass_ms };
            let mut schedule = self.schedule();
            *schedule = Schedule {
                examined,
                has_backlog,
                has_failed: result.is_err(),
                pass_ms: now_ms,
                daily_pass_ms,
                ..*schedule
            };
        }
        result
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
