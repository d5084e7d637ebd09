//! What is known to be damaged in a replica's log: a wrong checksum, an invalid header, a gap or jump in the offsets, or bytes that
//! cannot be read. Whoever meets damage has [`BatchVerifier::verify_batches`] confirm it. The owner then reports the replica to the
//! controller, so that another one leads, and runs a [`Repair`](crate::repair::Repair).

use std::collections::BTreeSet;
use std::io;

use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::Following;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::log::{DamagedRange, LogError, PacedSlice};
use ottla_storage::pacing::IoClass;
use ottla_storage::repair::{DamagedPart, SegmentView};

use crate::context::PartitionContext;
use crate::error::PartitionError;
use crate::guard::Published;
use crate::partition::{Inner, Partition};
use crate::replica_core::ReplicaCore;
use crate::state_lock::StateLock;

/// How many damaged segments of a log are remembered. Further ones are found again after the repair.
const SEGMENTS_MAX: usize = 1024;
/// Size of one read when a segment is searched for damage.
const SEARCH_BYTES: usize = 1 << 20;

/// The result of [`BatchVerifier::verify_batches`].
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
    /// Where its segment ends.
    pub segment_end: Offset,
    /// What is wrong.
    pub why: String,
}

/// What is known to be damaged in a log.
#[derive(Default)]
pub(crate) struct Damage {
    /// For an open log: a damaged offset in each segment that has one.
    offsets: BTreeSet<Offset>,
    /// The leader epoch in which nothing is fetched before the repair is done. Within one epoch a leader never accepts that a follower has
    /// less than before, so only then can the log be discarded. Set only while there are `offsets`.
    held_in_epoch: Option<LeaderEpoch>,
    /// Why the log could not be opened.
    refusal: Option<Box<Refusal>>,
}

/// What the last attempt to open a log has found.
struct Refusal {
    damage: DamagedRange,
    /// How many attempts have failed.
    attempts: u64,
    /// Whether a repair has had the log opened again since this damage was first found.
    is_retried: bool,
}

impl Damage {
    pub(crate) fn assert_invariants(&self, published: &Published) {
        assert_eq!(
            self.first().is_some(),
            published.has_damage(),
            "damage is published until it is repaired"
        );
        assert!(self.first().is_some() || self.held_in_epoch.is_none(), "only damage holds a follower back");
    }

    /// The lowest offset that is known to be damaged in the open log, although it may have been deleted since.
    pub(crate) fn first(&self) -> Option<Offset> {
        self.offsets.first().copied()
    }

    /// Whether damage is known in the segment of this view.
    pub(crate) fn is_known_in(&self, view: &SegmentView) -> bool {
        let mut from_base = self.offsets.range(view.base_offset()..);
        from_base.next().is_some_and(|offset| view.end().is_none_or(|end| *offset < end))
    }

    /// The log cannot be opened because of this damage.
    pub(crate) fn note_refusal(&mut self, damage: DamagedRange) {
        let last = self.refusal.take();
        let attempts = last.as_ref().map_or(0, |last| last.attempts) + 1;
        let is_retried = last.is_some_and(|last| last.is_retried && last.damage == damage);
        self.refusal = Some(Box::new(Refusal { damage, attempts, is_retried }));
    }

    /// A repair has the log opened again.
    pub(crate) fn note_retry(&mut self) {
        self.refusal.iter_mut().for_each(|refusal| refusal.is_retried = true);
    }

    /// The number of the last attempt to open the log, where it has found damage, and whether a repair has left that as it was.
    pub(crate) fn refusal(&self) -> (u64, Offset, bool) {
        self.refusal.as_ref().map_or((0, Offset(0), false), |it| (it.attempts, it.damage.from, it.is_retried))
    }

    /// Forgets the damaged offsets for which `is_gone` holds.
    pub(crate) fn forget(&mut self, published: &Published, is_gone: impl Fn(Offset) -> bool) {
        self.offsets.retain(|offset| !is_gone(*offset));
        self.held_in_epoch = self.held_in_epoch.filter(|_| !self.offsets.is_empty());
        published.set_damage(!self.offsets.is_empty());
    }
}

/// Verifies stored batches without the lock, and records the damage that it finds.
#[derive(Clone, Copy)]
pub struct BatchVerifier<'a> {
    pub(crate) context: &'a PartitionContext,
    pub(crate) state: StateLock<'a>,
    /// `None` if reads do not wait for the pacer.
    pub(crate) io_class: Option<IoClass>,
}

impl Inner {
    /// Whether the open log is known to be damaged. Damage that was deleted since does not count.
    fn has_damage(&mut self) -> bool {
        let start = self.core.slot.log().map(|log| log.start_offset());
        self.damage.offsets.last().is_some_and(|last| start.is_none_or(|start| *last >= start))
    }

    /// Whether this follower fetches nothing before its log is repaired.
    pub(crate) fn awaits_repair(&self) -> bool {
        let is_held = |following: Following| self.damage.held_in_epoch == Some(following.epoch);
        self.core.slot.is_closed_by_damage() || self.core.replica.following().is_some_and(is_held)
    }

    /// The leadership from which the log can be fetched again, if nobody relies on what it has now. That holds for a log that was never
    /// open, since a broker that registers leaves every ISR with other members, and the last member of an ISR follows nobody.
    pub(crate) fn may_discard(&self) -> Option<Following> {
        self.core.replica.following().filter(|_| self.awaits_repair() && !self.is_eligible)
    }
}

impl Partition {
    /// Verifies the batch at `offset`, which a reader has found to be damaged. True if it is.
    pub fn confirm_damage(&self, offset: Offset) -> bool {
        self.verifier().confirm_damage(offset)
    }

    /// Whether a [`Repair`](crate::repair::Repair) has work to do. Waits for the lock only if the log is damaged or has failed.
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        if !self.context().published.has_damage() && !self.has_failed() {
            return false;
        }
        let mut inner = self.lock();
        inner.core.slot.is_closed_by_damage()
            || (inner.core.slot.log().is_some() && inner.damage.first().is_some())
    }

    /// Whether another replica has to lead because something in this log is damaged. Does not wait for a log that is being opened.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        if !self.context().published.has_damage() && !self.has_failed() {
            return false;
        }
        let mut inner = self.lock();
        let leads = inner.core.replica.leadership().is_some();
        let awaits_repair = inner.core.replica.following().is_some() && inner.core.slot.is_closed_by_damage();
        inner.has_damage() || (inner.core.slot.failure().is_some() && leads) || awaits_repair
    }

    /// Whether the next start has to find this log's damage again. Not for a partition's only replica: nothing could repair it, and it
    /// would stop serving its intact records.
    #[must_use]
    pub fn needs_verification(&self) -> bool {
        self.is_damaged() && !self.lock().is_only_replica
    }

    /// Whether to report to the controller that this replica is damaged; `is_told` if the controller believes so already. A follower that
    /// has fetched in this leadership could not discard its log, and the controller begins another leadership only for a replica that it
    /// considers whole. So such a replica is first reported as whole, and then as damaged.
    #[must_use]
    pub fn counts_as_damaged(&self, is_told: bool) -> bool {
        let is_late = || {
            let mut inner = self.lock();
            inner.core.replica.following().is_some() && !inner.awaits_repair() && inner.has_damage()
        };
        self.is_damaged() && !(is_told && is_late())
    }

    /// Follows a leader, when the controller has removed this replica from the ISR because of its damage. If the leadership is
    /// new, nothing is fetched in it before the log is repaired.
    pub(crate) fn follow_damaged(&self, following: Following) {
        let mut inner = self.lock();
        if inner.follow(following) {
            inner.damage.held_in_epoch = inner.damage.first().and(Some(following.epoch));
        }
    }

    /// Searches the log for damage.
    #[must_use]
    pub fn verifier(&self) -> BatchVerifier<'_> {
        self.state().verifier()
    }
}

impl PartitionContext {
    fn note_damage(&self, damage: &mut Damage, offset: Offset, why: &str) {
        if planted(Bug::DamageKept) || damage.offsets.len() >= SEGMENTS_MAX || !damage.offsets.insert(offset)
        {
            return;
        }
        self.published.set_damage(true);
        // Last, because the observer then queries this partition for what is damaged.
        self.observers.health().damaged(self.key(), why);
    }

    /// The segment that holds `offset` is intact now, or deleted.
    pub(crate) fn note_repaired(&self, damage: &mut Damage, offset: Offset) {
        damage.forget(&self.published, |other| other == offset);
        if damage.first().is_none() {
            self.observers.health().repaired(self.key());
        }
    }

    /// The error for a truncation or for retention, which read under the lock. They are retried after the repair of damage.
    pub(crate) fn cut_error(
        &self,
        core: &mut ReplicaCore,
        damage: &mut Damage,
        error: LogError,
    ) -> PartitionError {
        match error {
            LogError::Damaged(range) => {
                let why = range.to_string();
                // Damage below the log's start matters, too: the deleted batches of the first segment still show what producers
                // have written.
                let start = core.slot.log().map_or(range.from, |log| log.start_offset());
                self.note_damage(damage, range.from.max(start), &why);
                PartitionError::Storage(why)
            }
            error => self.write_error(core, error),
        }
    }
}

impl BatchVerifier<'_> {
    /// Makes reads that miss the page cache wait for the pacer. Not for a thread that serves connections.
    #[must_use]
    pub fn paced(self, class: IoClass) -> Self {
        Self { io_class: Some(class), ..self }
    }

    /// Applies the verifier's pacing to a view of which about `expected_bytes` will be read.
    pub(crate) fn pace(&self, view: SegmentView, expected_bytes: usize) -> SegmentView {
        match self.io_class {
            Some(class) => view.paced(class, expected_bytes),
            None => view,
        }
    }

    /// Verifies batches of one segment, from the one that holds `from` on and about `bytes_max`, while others use the log. `None` at the
    /// end, or if the log is not open or has changed meanwhile.
    ///
    /// # Errors
    /// The first batch that is damaged. [`HealthObserver::damaged`] has been called then.
    ///
    /// [`HealthObserver::damaged`]: crate::observers::HealthObserver::damaged
    pub fn verify_batches(
        &self,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Option<VerifiedBatches>, CorruptBatch> {
        let found = self.state.with_open_log(|log| {
            let from = from.max(log.start_offset());
            // A lack of file descriptors is no damage.
            Some((from, log.view(from).ok().flatten().filter(|_| from < log.end_offset())?))
        });
        let Some((from, view)) = found.flatten() else { return Ok(None) };
        let view = self.pace(view, bytes_max);
        let Ok(scanned) = view.scan(from, bytes_max) else { return Ok(None) };
        let size_bytes = (scanned.bytes.end - scanned.bytes.start) as usize;
        match scanned.damage {
            None => Ok((scanned.next > from).then_some(VerifiedBatches { next: scanned.next, size_bytes })),
            Some(part) if self.note_damaged_part(&view, &part) => Err(CorruptBatch {
                offset: part.from,
                segment_end: view.end().unwrap_or(from),
                why: part.why,
            }),
            Some(_) => Ok(None),
        }
    }

    /// Verifies a segment from `from` to its end, after an error that does not say exactly where the damage is. True if there is any.
    pub(crate) fn find_damage(&self, mut from: Offset) -> bool {
        let Some(view) = self.state.with_open_log(|log| log.view(from).ok().flatten()).flatten() else {
            return false;
        };
        if self.state.lock().damage.is_known_in(&view) {
            return true;
        }
        while Some(from) < view.end() {
            match self.paced(IoClass::Reads).verify_batches(from, SEARCH_BYTES) {
                Ok(Some(verified)) => from = verified.next,
                Ok(None) => break,
                Err(_) => return true,
            }
        }
        false
    }

    /// Converts the error of a read at `from`, and confirms the damage that it may show. To be called without the lock.
    pub(crate) fn read_error(&self, from: Offset, error: LogError) -> PartitionError {
        match &error {
            LogError::Damaged(damage) => self.context.while_others_continue(|| self.find_damage(damage.from)),
            LogError::Io { .. } => {
                !error.is_out_of_files() && self.context.while_others_continue(|| self.find_damage(from))
            }
            LogError::OffsetOutOfRange { .. }
            | LogError::NoSpace
            | LogError::Failed(_)
            | LogError::InvalidAppend(_) => false,
        };
        error.into()
    }

    /// Records what a scan has found, unless the log is not open or has changed since the view was made. True if it was recorded.
    pub(crate) fn note_damaged_part(&self, view: &SegmentView, part: &DamagedPart) -> bool {
        let mut inner = self.state.lock();
        let Some(log) = inner.core.slot.log().filter(|log| log.reader().still_has(view)) else {
            return false;
        };
        // The offset only has to lead to the segment.
        let last = view.end().map_or(part.from, |end| end.plus(-1)).max(view.base_offset());
        let offset = part.until.map_or(part.from, |until| until.plus(-1)).clamp(view.base_offset(), last);
        let offset = offset.max(log.start_offset());
        if !inner.damage.is_known_in(view) {
            self.context.note_damage(
                &mut inner.damage,
                offset,
                &format!("the batch at offset {} is damaged: {}", part.from, part.why),
            );
        }
        true
    }

    pub(crate) fn confirm_damage(&self, offset: Offset) -> bool {
        self.verify_batches(offset, 1).is_err()
    }
}

/// Reads the slice from byte `from` to the end, into the same positions of `bytes`.
pub(crate) fn fill(slice: &PacedSlice, bytes: &mut [u8], from: usize) -> io::Result<()> {
    let mut filled = from;
    while filled < bytes.len() {
        match slice.read_at(&mut bytes[filled..], filled)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => filled += count,
        }
    }
    Ok(())
}
