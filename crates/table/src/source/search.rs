//! Searches for a committed record at a bounded cost.

use std::ops::{Range, RangeInclusive};

use super::{Cursor, FirstRecord, Log, Source};
use crate::catalog::TableError;

/// The sizes of the fetches of one search.
const SEARCH_BYTES: [usize; 5] = [1 << 10, 1 << 20, 4 << 20, 4 << 20, 4 << 20];
/// The number of offsets that are searched at the end of a range that is too large to read.
const LAST_OFFSETS: i64 = 100;

impl Source {
    /// The timestamp of the first committed record, or of the first one with a time in `times_ms`. The
    /// cursor stops after that record, or where the search was abandoned.
    pub async fn search(
        &self,
        log: Log<'_>,
        cursor: &mut Cursor,
        times_ms: Option<RangeInclusive<i64>>,
    ) -> Result<Option<i64>, TableError> {
        let mut first = FirstRecord { times_ms, ..FirstRecord::default() };
        for bytes in SEARCH_BYTES {
            if first.found.is_none() && !cursor.is_at_end() {
                self.fetch(log, cursor.next, bytes).await?.visit(log, cursor, &mut first).await?;
            }
        }
        Ok(first.found.map(|(timestamp_ms, _)| timestamp_ms))
    }

    /// Like [`Source::search`], but also searches the last offsets of a large range.
    pub async fn search_both_ends(
        &self,
        log: Log<'_>,
        offsets: Range<i64>,
        times_ms: Option<RangeInclusive<i64>>,
    ) -> Result<Option<i64>, TableError> {
        let mut cursor = Cursor::new(offsets);
        if let Some(timestamp_ms) = self.search(log, &mut cursor, times_ms.clone()).await? {
            return Ok(Some(timestamp_ms));
        }
        cursor.next = cursor.next.max(cursor.end - LAST_OFFSETS);
        self.search(log, &mut cursor, times_ms).await
    }
}
