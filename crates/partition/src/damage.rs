//! Damage that is found while a log is in use: a batch that no longer matches its checksum, or an invalid header. If a leader has
//! such a batch, another replica has to lead once one is in sync; the former leader, as a follower, truncates its log there and
//! fetches the rest again. So does a follower that finds damage when its leader has it truncate the end of its log.
//!
//! What is sent is not verified: consumers and followers verify what they get. A follower that requests the same offset twice may
//! have found damage, so the leader then verifies that batch itself. What nobody reads is verified from time to time.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::Following;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::records::{Batch, BatchError, BatchHeader, HEADER_BYTES};
use ottla_storage::log::{LogError, LogSlice};

use crate::error::PartitionError;
use crate::follow::progress_of;
use crate::guard::Published;
use crate::partition::{Inner, Partition};

/// The result of [`Partition::verify_batches`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedBatches {
    /// Where the next batch begins.
    pub next: Offset,
    /// Bytes of the batches.
    pub size_bytes: usize,
}

/// A damaged batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the batch at offset {offset}: {why}")]
pub struct CorruptBatch {
    /// Its first offset.
    pub offset: Offset,
    /// What is wrong.
    pub why: String,
}

/// What is known to be damaged in an open log, and when it is cut.
#[derive(Default)]
pub(crate) struct Damage {
    /// Offset of the first batch that is known to be damaged.
    from: Option<Offset>,
    /// The leader epoch in which the damage has to be cut, before anything is fetched from its leader. Set only with `from`.
    cut_in_epoch: Option<LeaderEpoch>,
    /// The offset from which each follower was last sent records.
    given: BTreeMap<BrokerId, Offset>,
}

impl Damage {
    pub(crate) fn assert_invariants(&self, published: &Published) {
        assert_eq!(self.from.is_some(), published.has_damage(), "damage is published until it is cut");
        assert!(self.from.is_some() || self.cut_in_epoch.is_none(), "only damage is cut");
    }

    /// A new leadership begins: what followers were sent before says nothing about damage.
    pub(crate) fn forget_given(&mut self) {
        self.given.clear();
    }

    /// The damage that is known now is cut in `epoch`.
    fn plan_cut(&mut self, epoch: LeaderEpoch) {
        self.cut_in_epoch = self.from.and(Some(epoch));
    }

    /// Where the log has to be cut before anything is fetched in `epoch`.
    fn due_in(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.from.filter(|_| self.cut_in_epoch == Some(epoch))
    }

    fn note_found(&mut self, from: Offset, published: &Published) {
        self.from = Some(from);
        published.set_damage(true);
    }

    fn note_cut(&mut self, published: &Published) {
        (self.from, self.cut_in_epoch) = (None, None);
        published.set_damage(false);
    }
}

impl Inner {
    /// Offset of the first batch that is known to be damaged. Damage that was deleted since does not count.
    fn known_damage(&mut self) -> Option<Offset> {
        let start = self.slot.log().map(|log| log.start_offset());
        self.damage.from.filter(|from| start.is_none_or(|start| *from >= start))
    }

    /// Whether damage was found after the current leadership had begun: it is cut only in the next one.
    fn is_damage_late(&mut self) -> bool {
        let following = self.replica.following();
        let is_late = following.is_some_and(|following| self.damage.due_in(following.epoch).is_none());
        is_late && self.known_damage().is_some()
    }
}

impl Partition {
    /// Verifies the batch at `offset`, which was found to be damaged. If it is, calls [`HealthObserver::damaged`] and returns true.
    ///
    /// [`HealthObserver::damaged`]: crate::observers::HealthObserver::damaged
    pub fn confirm_damage(&self, offset: Offset) -> bool {
        let mut inner = self.lock();
        let Some(log) = inner.slot.log() else { return false };
        let why = match log.read(offset, log.end_offset(), 1, true) {
            Ok(slice) => batch_error(&slice),
            Err(LogError::Damaged(damage)) => Some(damage.to_string()),
            Err(_) => None,
        };
        if let Some(why) = &why {
            self.note_damage(&mut inner, offset, why);
        }
        why.is_some()
    }

    /// Like [`Partition::confirm_damage`], but only if there are other replicas, and all are in sync. Another one then leads, and this one
    /// cuts its log and fetches again. Otherwise that could cost the last intact copy, or the only possible leader: damage that no
    /// client has met can wait.
    pub fn repair_if_replicated(&self, offset: Offset) -> bool {
        let has_spare = {
            let inner = self.lock();
            let leads_others = inner.replica.leadership().is_some_and(|led| led.isr.len() > 1);
            !inner.lacks_replicas && (leads_others || inner.replica.following().is_some())
        };
        has_spare && self.confirm_damage(offset)
    }

    /// Reads batches that are on disk, from the one that holds `from` on and about `bytes_max`, and verifies their checksums, while
    /// others use the log. `None` at the end, or if the log is not open.
    ///
    /// # Errors
    /// The first batch that is damaged, or cannot be read. A log that is cut meanwhile may look damaged:
    /// [`Partition::confirm_damage`] decides.
    pub fn verify_batches(
        &self,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Option<VerifiedBatches>, CorruptBatch> {
        let read = self.with_open_log(|log| {
            let from = from.max(log.start_offset());
            (from, log.read(from, log.recovery_point(), bytes_max, true))
        });
        let (mut next, slice) = match read {
            Some((from, Ok(slice))) => (from, slice),
            Some((_, Err(LogError::OffsetOutOfRange { .. }))) | None => return Ok(None),
            Some((_, Err(error))) if error.is_out_of_files() => return Ok(None),
            Some((offset, Err(error))) => return Err(CorruptBatch { offset, why: error.to_string() }),
        };
        let mut bytes = vec![0; slice.len_bytes()];
        fill(&slice, &mut bytes, 0).map_err(|error| CorruptBatch { offset: next, why: error.to_string() })?;
        let mut size_bytes = 0;
        while size_bytes < bytes.len() {
            let batch = Batch::parse(&bytes[size_bytes..]);
            let why = match batch.and_then(|batch| batch.verify_crc().map(|()| batch)) {
                Ok(batch) if batch.header().next_offset() > next => {
                    next = batch.header().next_offset();
                    size_bytes += batch.header().size_bytes();
                    continue;
                }
                // The read has ended inside of this batch.
                Err(BatchError::Truncated { .. }) if size_bytes > 0 => break,
                Ok(batch) => format!("its header says offset {}", batch.header().base_offset),
                Err(error) => error.to_string(),
            };
            return Err(CorruptBatch { offset: next, why });
        }
        Ok((size_bytes > 0).then_some(VerifiedBatches { next, size_bytes }))
    }

    /// A follower gets the batches of `slice`, which begin at `offset`. If it was sent them before, the first one is verified.
    pub(crate) fn check_refetched(
        &self,
        inner: &mut Inner,
        follower: BrokerId,
        offset: Offset,
        slice: &LogSlice,
    ) {
        let is_again = inner.damage.given.insert(follower, offset) == Some(offset);
        if let Some(why) = is_again.then(|| batch_error(slice)).flatten() {
            self.note_damage(inner, offset, &why);
        }
    }

    fn note_damage(&self, inner: &mut Inner, offset: Offset, why: &str) {
        if planted(Bug::DamageKept) {
            return;
        }
        let known = inner.known_damage();
        inner.damage.note_found(known.map_or(offset, |known| known.min(offset)), &self.published);
        if known.is_none() {
            // Last, because the observer then queries this partition for what is damaged.
            self.observers
                .health()
                .damaged(self.key(), &format!("the batch at offset {offset} is damaged: {why}"));
        }
    }

    /// The error for a follower that could not truncate its log. Damage is only recorded here: others may rely on the records
    /// before it, so it is cut in the next leadership, which the controller begins when it learns of the damage. Until then the
    /// follower may retry the truncation.
    pub(crate) fn cut_error(&self, inner: &mut Inner, error: LogError) -> PartitionError {
        match error {
            LogError::Damaged(damage) => {
                let why = damage.to_string();
                // Damage below the log's start matters, too: the deleted batches of the first segment still show what producers
                // have written.
                let start = inner.slot.log().map_or(damage.from, |log| log.start_offset());
                self.note_damage(inner, damage.from.max(start), &why);
                PartitionError::Storage(why)
            }
            error => self.write_error(inner, error),
        }
    }

    /// Whether another replica has to lead because something in this log is damaged. Does not wait for a log that is being opened.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        if !self.published.has_damage() && !self.has_failed() {
            return false;
        }
        let mut inner = self.lock();
        let leads = inner.replica.leadership().is_some();
        // A follower that was eligible when it opened its log has not cut the damage. It will in the next leadership.
        let could_cut = inner.replica.following().is_some() && inner.slot.is_closed_by_damage();
        inner.known_damage().is_some() || (inner.slot.failure().is_some() && leads) || could_cut
    }

    /// Whether to report to the controller that this replica is damaged; `is_told` if the controller believes so already. Damage
    /// that was found since the last cut has to wait for another leadership, which the controller begins only for a replica that it
    /// considers whole. So the replica is first reported as whole, and then as damaged.
    #[must_use]
    pub fn counts_as_damaged(&self, is_told: bool) -> bool {
        self.is_damaged() && !(is_told && self.lock().is_damage_late())
    }

    /// Follows a leader, when the controller has removed this replica from the ISR because of its damage: in the new
    /// leadership, the log is cut where it is known to be damaged, and fetched again from there. Returns the log's end then, or
    /// `None` if nothing was damaged. A new leader epoch is needed first, since within one epoch a leader never accepts that a follower has
    /// less than before.
    ///
    /// # Errors
    /// A failed log, or one that cannot be cut now: this is retried before anything is fetched from the leader.
    pub fn follow_and_mend(
        self: &Arc<Self>,
        following: Following,
        now_ms: i64,
    ) -> Result<Option<Offset>, PartitionError> {
        let mut inner = self.lock();
        if self.follow_locked(&mut inner, following) {
            inner.damage.plan_cut(following.epoch);
        }
        self.mend(&mut inner, now_ms)
    }

    /// Cuts what was damaged when the current leadership began, if that is still to be done. Damage that is found later waits for
    /// the next leadership: within one, a leader never accepts that a follower has less than before.
    pub(crate) fn mend(&self, inner: &mut Inner, now_ms: i64) -> Result<Option<Offset>, PartitionError> {
        let due = inner.replica.following().and_then(|following| inner.damage.due_in(following.epoch));
        let Some(from) = due else { return Ok(None) };
        if inner.slot.log().is_none() {
            return Ok(None);
        }
        // The damage may have been deleted since, and the rest is whole.
        if inner.known_damage().is_some() {
            self.cut_damage(inner, from, now_ms)?;
        }
        let local = progress_of(self.log(inner, now_ms)?);
        inner.damage.note_cut(&self.published);
        // This loses no committed record: the leader has them.
        inner.replica.handle_truncated(local);
        inner.progressed();
        self.observers.health().mended(self.key(), local.end);
        Ok(Some(local.end))
    }

    /// Cuts the log before the damage. If a header is damaged, it is unknown where its batch begins: then the whole segment is cut,
    /// or the whole log. A compacted log is always cut whole.
    fn cut_damage(&self, inner: &mut Inner, from: Offset, now_ms: i64) -> Result<(), PartitionError> {
        let log = self.log(inner, now_ms)?;
        let (segment_start, start) = (log.segment_start(from), log.start_offset());
        // The tombstones and markers behind the cut may be gone from the leader, while damage has kept compaction from applying them here.
        let is_compacted = log.config().compact_enabled;
        for to in [from, segment_start].into_iter().filter(|_| !is_compacted) {
            let point = match self.log(inner, now_ms)?.truncation_point(to) {
                Ok(point) => point,
                // A lack of file descriptors is no damage.
                Err(error) if error.is_out_of_files() => return Err(error.into()),
                Err(_) => continue,
            };
            self.lower_recovery_point(inner, point)?;
            let cut = self.log(inner, now_ms)?.truncate_to(to, now_ms);
            // Something before it may be damaged, too.
            if !matches!(cut, Err(LogError::Damaged(_))) {
                return cut.map_err(|error| self.write_error(inner, error));
            }
        }
        self.lower_recovery_point(inner, start)?;
        let emptied = self.log(inner, now_ms)?.truncate_all_and_start_at(start, now_ms);
        emptied.map_err(|error| self.write_error(inner, error))
    }
}

/// What is wrong with the first batch of a slice, if anything.
fn batch_error(slice: &LogSlice) -> Option<String> {
    let mut bytes = vec![0; HEADER_BYTES.min(slice.len_bytes())];
    // A read error is no damage.
    fill(slice, &mut bytes, 0).ok()?;
    let header = match BatchHeader::parse(&bytes) {
        Ok(header) => header,
        Err(error) => return Some(error.to_string()),
    };
    let size_bytes = header.size_bytes();
    if size_bytes > slice.len_bytes() {
        // The slice ends inside of the batch.
        return None;
    }
    bytes.resize(size_bytes, 0);
    fill(slice, &mut bytes, HEADER_BYTES).ok()?;
    Batch::parse(&bytes).and_then(|batch| batch.verify_crc()).err().map(|error| error.to_string())
}

/// Reads the slice from byte `from` to the end, into the same positions of `bytes`.
pub(crate) fn fill(slice: &LogSlice, bytes: &mut [u8], from: usize) -> io::Result<()> {
    let mut filled = from;
    while filled < bytes.len() {
        match slice.read_at(&mut bytes[filled..], filled)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => filled += count,
        }
    }
    Ok(())
}
