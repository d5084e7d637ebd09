//! Keeps an upsert table from missing a tombstone.
//!
//! Compaction removes a tombstone `delete.retention.ms` after it was written, or later, and leaves a gap. A gap
//! is harmless as long as its offsets are younger than that. So the table stores a time at which all of its unread
//! offsets were still unwritten.

use ottla_admin::units::duration_text;
use ottla_client_sdk::Topic;

use crate::catalog::TableError;
use crate::commit::planted::Bug;
use crate::source::{Gap, Log, Source};

/// An idle table commits this often, so that the time is recent when its writer stops.
pub(super) const IDLE_COMMIT_MS: i64 = 60 * 60 * 1000;
/// A new table may take this long to catch up. Otherwise a very short retention would rule out any table.
const FIRST_LOAD_MS: i64 = 60 * 60 * 1000;

#[derive(Default)]
pub(super) struct TombstoneWatch {
    /// Every tombstone that deletes one of the table's rows and has not been read was written after this time.
    complete_ms: i64,
    /// Whether this process has begun with an empty table, and has not caught up yet.
    is_first_load: bool,
    /// The topic's `delete.retention.ms`, as of this round.
    retention_ms: Option<i64>,
}

impl TombstoneWatch {
    pub fn begin_round(&mut self, stored_ms: i64, has_rows: bool, now_ms: i64) {
        self.complete_ms = if has_rows { self.complete_ms.max(stored_ms) } else { now_ms };
        self.is_first_load |= !has_rows;
        self.retention_ms = None;
    }

    /// The table has all records that the topic had at this time.
    pub fn caught_up(&mut self, time_ms: i64) {
        (self.complete_ms, self.is_first_load) = (self.complete_ms.max(time_ms), false);
    }

    /// The table may lack records that this writer has read, after a rollback or a commit that was given up.
    pub fn forget(&mut self) {
        *self = TombstoneWatch::default();
    }

    pub fn is_first_load(&self) -> bool {
        self.is_first_load
    }

    pub fn complete_ms(&self) -> i64 {
        self.complete_ms
    }

    pub async fn retention_ms(&mut self, source: &Source, topic: &Topic) -> Result<i64, TableError> {
        Ok(match self.retention_ms {
            Some(known) => known,
            None => *self.retention_ms.insert(source.tombstone_retention_ms(topic).await?),
        })
    }

    /// Returns why the gap may have had a tombstone that the table needs, if it may.
    ///
    /// `newest_ms` is the highest timestamp that the table has read from the gap's partition.
    pub async fn check(
        &mut self,
        source: &Source,
        log: Log<'_>,
        gap: Gap,
        newest_ms: Option<i64>,
        now_ms: i64,
    ) -> Result<Option<String>, TableError> {
        // A writer that never catches up still knows that the gap is younger than the records before it.
        let earlier_ms = [gap.after_ms, newest_ms].into_iter().flatten().filter(|ms| *ms <= now_ms);
        let age_ms = now_ms - earlier_ms.fold(self.complete_ms, i64::max);
        if self.is_first_load && age_ms < FIRST_LOAD_MS {
            return Ok(None);
        }
        let retention_ms = self.retention_ms(source, log.topic).await?;
        if age_ms < retention_ms || Bug::IgnoredTombstoneExpiry.is_planted() {
            return Ok(None);
        }
        Ok(Some(format!(
            "compaction has removed offset {} of {log} before it was read, and it may have been a tombstone, \
                 because the table was {} behind and delete.retention.ms was {}",
            gap.offset,
            duration_text(age_ms.unsigned_abs()),
            duration_text(retention_ms.unsigned_abs())
        )))
    }
}
