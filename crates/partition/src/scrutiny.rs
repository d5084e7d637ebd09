//! Which reads are checked before their batches are sent. Ordinary fetches are not: they get recent records, whose checksums consumers
//! and followers verify themselves. There are two exceptions.
//!
//! * A checksum does not cover the batch's offset, and a reader that gets a wrong one skips records without noticing. So the headers of
//!   old batches are checked, and those for a follower that is catching up.
//! * A reader that requests the same offset again may be stuck at a corrupt batch, or at one that sendfile cannot read. Then all of its
//!   batches are verified. A consumer that fails and starts again may be stuck further on, so if the records are old, all reads of the next
//!   seconds are verified too.
//! * librdkafka reads a meaningless offset from a corrupt batch, requests that, and then resets its position. So a request beyond the
//!   end of the log has all reads of the next seconds verified. The request itself starts no repair: after a change of leader, the
//!   consumer would continue at the end of the log instead of resetting its position.

use std::collections::BTreeMap;

use ottla_protocol::ids::{BrokerId, Offset};
use ottla_storage::log::LogSlice;
use ottla_storage::repair::Headers;

use crate::damage::BatchVerifier;
use crate::error::PartitionError;

/// Records are recent for at least this long after they were written by this process.
const RECENT_MS: i64 = 600_000;
/// A consumer counts as stuck if its offset is requested again after this time. Groups that read the same new records are quicker.
const STUCK_MS: i64 = 1000;
/// After this time, another offset is watched.
const WATCHED_MS: i64 = 10_000;
/// The headers of a cached slice up to this size are read without leaving the runtime's worker.
const SHORT_BYTES: usize = 64 << 10;

/// How closely a read is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scrutiny {
    offsets: bool,
    is_for_follower: bool,
    checksums: bool,
}

/// What a partition remembers of its readers.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// Records from this offset on are recent.
    recent_from: Offset,
    /// Where the log ended at this time: the next `recent_from`.
    ended: (Offset, i64),
    /// The lowest offset from which consumers got records lately, and when that was first noticed or last verified.
    watched: Option<(Offset, i64)>,
    /// When consumers last behaved as if they had met a corrupt batch somewhere.
    suspected_ms: Option<i64>,
    /// The offset from which each follower was last sent records.
    given: BTreeMap<BrokerId, Offset>,
}

impl Readers {
    /// The log was opened, and ends here.
    pub(crate) fn note_opened(&mut self, end: Offset, now_ms: i64) {
        (self.recent_from, self.ended) = (end, (end, now_ms));
    }

    /// Lets records become old. To be called from time to time with the log's end.
    pub(crate) fn note_time(&mut self, end: Offset, now_ms: i64) {
        if !(0..RECENT_MS).contains(&(now_ms - self.ended.1)) {
            (self.recent_from, self.ended) = (self.ended.0, (end, now_ms));
        }
    }

    /// A new leadership begins: what followers were sent before says nothing about damage.
    pub(crate) fn forget_given(&mut self) {
        self.given.clear();
    }

    /// A consumer gets records from `from` on.
    pub(crate) fn of_consumer(&mut self, from: Offset, now_ms: i64) -> Scrutiny {
        let (watched, since_ms) = *self.watched.get_or_insert((from, now_ms));
        let waited_ms = now_ms - since_ms;
        let is_stuck = from == watched && waited_ms >= STUCK_MS;
        // A consumer that is stuck is soon behind the others.
        if is_stuck || from < watched || !(0..WATCHED_MS).contains(&waited_ms) {
            self.watched = Some((from, now_ms));
        }
        if is_stuck && from < self.recent_from {
            self.suspected_ms = Some(now_ms);
        }
        let checksums = is_stuck || self.suspects_damage(now_ms);
        Scrutiny { offsets: from < self.recent_from, is_for_follower: false, checksums }
    }

    /// A consumer requests an offset beyond the end of the log.
    pub(crate) fn note_overshoot(&mut self, now_ms: i64) {
        self.suspected_ms = Some(now_ms);
    }

    fn suspects_damage(&self, now_ms: i64) -> bool {
        self.suspected_ms.is_some_and(|then_ms| (0..WATCHED_MS).contains(&(now_ms - then_ms)))
    }

    /// A follower gets records from `from` on.
    pub(crate) fn of_follower(
        &mut self,
        follower: BrokerId,
        from: Offset,
        high_watermark: Offset,
    ) -> Scrutiny {
        let is_behind = from < high_watermark.max(self.recent_from);
        Scrutiny {
            offsets: is_behind,
            is_for_follower: true,
            checksums: self.given.insert(follower, from) == Some(from),
        }
    }
}

impl BatchVerifier<'_> {
    /// Checks the batches of `slice`, which were read from `from` on. Returns those before a wrong header. To be called without the lock.
    ///
    /// # Errors
    /// The first header is wrong, or the read of a consumer has revealed damage.
    pub(crate) fn scrutinize(
        &self,
        scrutiny: Scrutiny,
        from: Offset,
        slice: LogSlice,
    ) -> Result<LogSlice, PartitionError> {
        let paced = self.paced(slice.io_class());
        if scrutiny.checksums {
            let was_known = self.context.published.has_damage();
            let verified =
                self.context.while_others_continue(|| paced.verify_batches(from, slice.len_bytes()));
            // The consumer retries, by when the log is repaired or another replica leads. If neither happens, it gets the intact batches and
            // the corrupt one. A follower verifies batches itself.
            if let Err(corrupt) = verified
                && !was_known
                && !scrutiny.is_for_follower
            {
                return Err(PartitionError::Failed(format!("{} is damaged: {corrupt}", self.context.key())));
            }
        }
        if !scrutiny.offsets && !self.context.published.has_damage() {
            return Ok(slice);
        }
        let check =
            |verifier: &Self| verifier.first_unsound(from, slice.len_bytes(), scrutiny.is_for_follower);
        let may_take_long = slice.len_bytes() > SHORT_BYTES || slice.pacer_if_cold().is_some();
        let unsound =
            if may_take_long { self.context.while_others_continue(|| check(&paced)) } else { check(self) };
        match unsound {
            None => Ok(slice),
            Some((offset, 0)) => Err(PartitionError::Failed(format!(
                "the batch at offset {offset} of {} is damaged",
                self.context.key()
            ))),
            Some((offset, sound_bytes)) => Ok(slice.before(offset, sound_bytes)),
        }
    }

    /// The offset of the first batch whose header is damaged, and the size of those before it.
    fn first_unsound(
        &self,
        mut from: Offset,
        len_bytes: usize,
        with_epochs: bool,
    ) -> Option<(Offset, usize)> {
        loop {
            let view = self.state.with_open_log(|log| log.view(from).ok().flatten()).flatten()?;
            let view = self.pace(view, len_bytes);
            match view.check_headers(from, len_bytes, with_epochs) {
                Headers::Sound => return None,
                Headers::Later => from = view.end().filter(|end| *end > from)?,
                Headers::Unsound { offset, sound_bytes } => {
                    let is_known = self.state.lock().damage.is_known_in(&view);
                    let is_damaged =
                        is_known || self.context.while_others_continue(|| self.confirm_damage(offset));
                    return is_damaged.then_some((offset, sound_bytes));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_consumer_that_stays_at_its_offset_is_verified() {
        let mut readers = Readers::default();
        let mut is_verified = |from, now_ms| readers.of_consumer(Offset(from), now_ms).checksums;
        // Three groups read each new batch.
        assert!((0..3000).all(|tick| !is_verified(tick / 3, tick * 10)));
        // One stays at offset 500 while the others continue.
        let verified =
            (3000..3350).filter(|tick| is_verified(tick / 3, tick * 10) | is_verified(500, tick * 10));
        assert_eq!(verified.collect::<Vec<_>>(), [3100, 3200, 3300]);
    }

    #[test]
    fn reads_are_verified_for_a_while_after_a_request_beyond_the_end() {
        let mut readers = Readers::default();
        assert!(!readers.of_consumer(Offset(7), 0).checksums);
        readers.note_overshoot(10);
        assert!(readers.of_consumer(Offset(8), 30).checksums);
        assert!(!readers.of_consumer(Offset(9), 10 + WATCHED_MS).checksums);
    }

    #[test]
    fn all_reads_of_a_consumer_that_starts_again_at_old_records_are_verified() {
        let mut readers = Readers::default();
        readers.note_opened(Offset(100), 0);
        let mut read_all =
            |now_ms| [0, 30, 60].map(|from| readers.of_consumer(Offset(from), now_ms).checksums);
        assert_eq!([read_all(0), read_all(2000)], [[false; 3], [true; 3]]);
    }

    #[test]
    fn only_the_headers_of_old_records_are_checked() {
        let mut readers = Readers::default();
        readers.note_opened(Offset(10), 0);
        let checked =
            |readers: &mut Readers| [9, 10, 20].map(|from| readers.of_consumer(Offset(from), 0).offsets);
        for (end, now_ms) in [(15, RECENT_MS - 1), (20, RECENT_MS)] {
            readers.note_time(Offset(end), now_ms);
            assert_eq!(checked(&mut readers), [true, false, false]);
        }
        readers.note_time(Offset(30), 2 * RECENT_MS);
        assert_eq!(checked(&mut readers), [true, true, false]);
    }
}
