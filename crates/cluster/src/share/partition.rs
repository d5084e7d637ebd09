//! The deliveries of one partition to one share group (KIP-932): which records are locked by whom, and how often each was delivered.
//! Knows nothing of sessions, or of how records are read and state is stored.
//!
//! Changes take effect at once, and whoever tells a client of them stores [`SharePartition::state`] first. Locks and delays are never
//! stored: a new leader delivers those records again at once.

use std::ops::Range;

use ottla_protocol::wire::Str;

use super::settings::ShareSettings;
use super::{DeliveryState, ShareState, StateBatch};
use crate::invariants::ARE_CHECKED;
use crate::planted::{Bug, planted};

/// Records by which the rest of a batch may exceed the limit of locks. A batch can have any number, and each may become a span.
const OVERSHOOT_MAX: i64 = 5000;

/// Adjacent offsets in the same state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    offsets: Range<i64>,
    phase: Phase,
    delivery_count: i16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Available,
    Acquired {
        member: Str,
        until_ms: i64,
    },
    /// Released by a member. The end is not kept, so that a change of the backoff also applies to records that wait.
    Delayed {
        since_ms: i64,
    },
    Acknowledged,
    Archiving(Cause),
    Archived,
}

/// Why a record goes to the dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected,
    DeliveryLimit,
}

/// What a member says of records that it has locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// There is no record at this offset.
    Gap,
    Accept,
    Release,
    Reject,
    /// The member needs more time (KIP-1222).
    Renew,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub offsets: Range<i64>,
    pub kind: AcknowledgeType,
}

/// Why none of a request's acknowledgements for a partition was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgeError {
    #[error("offset {0} is not locked by this member: its lock has expired, or it was not delivered to it")]
    NotLocked(i64),
    #[error("share.renew.acknowledge.enable is false for this group")]
    RenewalDisabled,
}

/// A batch of the log.
#[derive(Clone, Debug)]
pub struct LogBatch {
    pub offsets: Range<i64>,
    /// False for markers, batches without records, and aborted ones that the group must not see.
    pub is_deliverable: bool,
}

/// What a member asks for.
#[derive(Clone, Copy, Debug)]
pub struct Demand<'a> {
    pub member: &'a Str,
    pub records_max: i64,
    /// Whether `records_max` also holds inside a batch (KIP-1206). Otherwise a member gets the rest of the last batch, too.
    pub is_strict: bool,
    /// Whether records may be delivered for the first time, which takes more memory.
    pub may_grow: bool,
}

/// Records with the same delivery count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
}

/// Records that wait to be written to the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetters {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
    pub cause: Cause,
}

/// Numbers of records, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub delivered: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    pub renewed: u64,
    pub expired: u64,
    /// Given up at the limit of deliveries.
    pub exhausted: u64,
}

/// See the module.
#[derive(Clone, Debug)]
pub struct SharePartition {
    state_epoch: i32,
    /// All records below are done with.
    start: i64,
    /// They begin at `start` and have no holes. Records behind them were never delivered.
    spans: Vec<Span>,
    is_dirty: bool,
    counts: Counts,
}

impl SharePartition {
    /// Continues from stored state, whose start offset is set and whose batches are sorted.
    #[must_use]
    pub fn new(stored: &ShareState, settings: &ShareSettings) -> Self {
        let (state_epoch, start) = (stored.state_epoch, stored.start_offset);
        let mut partition =
            Self { state_epoch, start, spans: Vec::new(), is_dirty: false, counts: Counts::default() };
        for batch in &stored.batches {
            let offsets = batch.first_offset.max(partition.end())..batch.last_offset.saturating_add(1);
            if offsets.is_empty() {
                continue;
            }
            let phase = match batch.state {
                DeliveryState::Available | DeliveryState::Acquired => Phase::Available,
                DeliveryState::Acknowledged if planted(Bug::AcknowledgementsForgotten) => Phase::Available,
                DeliveryState::Acknowledged => Phase::Acknowledged,
                // The cause is not stored.
                DeliveryState::Archiving if batch.delivery_count >= settings.delivery_count_limit => {
                    Phase::Archiving(Cause::DeliveryLimit)
                }
                DeliveryState::Archiving => Phase::Archiving(Cause::Rejected),
                DeliveryState::Archived => Phase::Archived,
            };
            partition.extend_to(offsets.start);
            partition.spans.push(Span { offsets, phase, delivery_count: batch.delivery_count });
        }
        partition.tidy();
        partition
    }

    /// Where to read for the next member; `None` while the limit of locks allows no delivery.
    #[must_use]
    pub fn next_offset(&self, settings: &ShareSettings, may_grow: bool) -> Option<i64> {
        let available = self.spans.iter().find(|span| span.phase == Phase::Available);
        let has_room = may_grow && self.end() - self.start < settings.locks_max;
        available.map(|span| span.offsets.start).or(has_room.then(|| self.end()))
    }

    /// Locks available records for a member. `batches` are those of the log from the one that holds `from`, and are taken only as far as
    /// needed. Offsets that they leave out have no records.
    pub fn acquire(
        &mut self,
        demand: Demand<'_>,
        from: i64,
        batches: impl IntoIterator<Item = LogBatch>,
        settings: &ShareSettings,
        now_ms: i64,
    ) -> Vec<Delivery> {
        let until_ms = now_ms + settings.lock_duration_ms;
        let (mut deliveries, mut left, mut next) = (Vec::<Delivery>::new(), demand.records_max, from);
        for batch in batches {
            let first = batch.offsets.start.max(next);
            self.skip(next..if batch.is_deliverable { first } else { batch.offsets.end });
            next = batch.offsets.end.max(first);
            let mut at = first;
            while at < next
                && let Some((mut offsets, count)) = self.available(at..next, demand, settings)
            {
                let suspects = suspects_max(count, offsets.end - offsets.start, settings);
                if suspects.is_some() && !deliveries.is_empty() {
                    left = 0;
                    break;
                }
                let most = suspects.unwrap_or(i64::MAX).min(if demand.is_strict { left } else { i64::MAX });
                offsets.end = offsets.end.min(offsets.start.saturating_add(most));
                let delivery_count = count.saturating_add(1);
                self.extend_to(offsets.end);
                for span in self.isolate(&offsets) {
                    if ARE_CHECKED {
                        assert_eq!(span.phase, Phase::Available, "only available records are delivered");
                    }
                    span.phase = Phase::Acquired { member: demand.member.clone(), until_ms };
                    span.delivery_count = delivery_count;
                }
                self.counts.delivered += size(&offsets);
                (at, left) =
                    (offsets.end, if suspects.is_some() { 0 } else { left - (offsets.end - offsets.start) });
                match deliveries.last_mut() {
                    Some(last)
                        if (last.offsets.end, last.delivery_count) == (offsets.start, delivery_count) =>
                    {
                        last.offsets.end = offsets.end;
                    }
                    Some(_) | None => deliveries.push(Delivery { offsets, delivery_count }),
                }
                if suspects.is_some() || demand.is_strict && left <= 0 {
                    break;
                }
            }
            if left <= 0 || self.available(next..i64::MAX, demand, settings).is_none() {
                break;
            }
        }
        self.tidy();
        deliveries
    }

    /// The first run of offsets in `within` that may be delivered, and how often they have been.
    fn available(
        &self,
        within: Range<i64>,
        demand: Demand<'_>,
        settings: &ShareSettings,
    ) -> Option<(Range<i64>, i16)> {
        let spans = self.spans[self.index_of(within.start)..].iter();
        let mut spans = spans.take_while(|span| span.offsets.start < within.end);
        if let Some(span) = spans.find(|span| span.phase == Phase::Available) {
            let offsets = span.offsets.start.max(within.start)..span.offsets.end.min(within.end);
            return Some((offsets, span.delivery_count));
        }
        let limit = self.start.saturating_add(settings.locks_max);
        let overshoot = if demand.is_strict { 0 } else { OVERSHOOT_MAX };
        let offsets = self.end().max(within.start)..within.end.min(limit.saturating_add(overshoot));
        (demand.may_grow && offsets.start < limit && !offsets.is_empty()).then_some((offsets, 0))
    }

    /// Applies all acknowledgements or none. They are sorted and do not overlap. As in Kafka, those below the start offset are ignored.
    ///
    /// # Errors
    /// See [`AcknowledgeError`].
    pub fn acknowledge(
        &mut self,
        member: &Str,
        acknowledgements: &[Acknowledgement],
        settings: &ShareSettings,
        now_ms: i64,
    ) -> Result<(), AcknowledgeError> {
        self.expire(settings, now_ms);
        for Acknowledgement { offsets, kind } in acknowledgements {
            if *kind == AcknowledgeType::Renew && !settings.is_renewal_enabled {
                return Err(AcknowledgeError::RenewalDisabled);
            }
            let spans = self.spans[self.index_of(offsets.start)..].iter();
            let mut spans = spans.take_while(|span| span.offsets.start < offsets.end);
            if let Some(span) = spans.find(|span| !span.is_locked_by(member)) {
                return Err(AcknowledgeError::NotLocked(span.offsets.start.max(offsets.start)));
            }
            if offsets.end > self.end() {
                return Err(AcknowledgeError::NotLocked(self.end().max(offsets.start)));
            }
        }
        let mut counts = self.counts;
        for Acknowledgement { offsets, kind } in acknowledgements {
            self.is_dirty |= *kind != AcknowledgeType::Renew;
            for span in self.isolate(offsets) {
                let records = size(&span.offsets);
                match kind {
                    AcknowledgeType::Gap => span.phase = Phase::Archived,
                    AcknowledgeType::Accept => {
                        counts.accepted += records;
                        span.phase = Phase::Acknowledged;
                    }
                    AcknowledgeType::Release => {
                        counts.released += records;
                        span.unlock(settings, &mut counts);
                        if span.phase == Phase::Available && settings.backoff_ms > 0 {
                            span.phase = Phase::Delayed { since_ms: now_ms };
                        }
                    }
                    AcknowledgeType::Reject => {
                        counts.rejected += records;
                        span.give_up(Cause::Rejected, settings);
                    }
                    AcknowledgeType::Renew => {
                        counts.renewed += records;
                        let until_ms = now_ms + settings.lock_duration_ms;
                        span.phase = Phase::Acquired { member: member.clone(), until_ms };
                    }
                }
            }
        }
        self.counts = counts;
        self.tidy();
        Ok(())
    }

    /// Ends the locks of a member that has gone. Its records get no delay, since it may only have fetched them ahead.
    pub fn release(&mut self, member: &Str, settings: &ShareSettings) {
        self.counts.released += self.unlock(|span| span.is_locked_by(member), settings);
    }

    /// Ends the locks whose time is over.
    pub fn expire(&mut self, settings: &ShareSettings, now_ms: i64) {
        let is_over =
            |span: &Span| matches!(span.phase, Phase::Acquired { until_ms, .. } if until_ms <= now_ms);
        self.counts.expired += self.unlock(is_over, settings);
    }

    /// Makes the records available whose delay is over. That changes nothing that is stored.
    pub fn end_delays(&mut self, settings: &ShareSettings, now_ms: i64) {
        let mut has_changed = false;
        for span in &mut self.spans {
            if span.due_ms(settings).is_some_and(|due_ms| due_ms <= now_ms) {
                (span.phase, has_changed) = (Phase::Available, true);
            }
        }
        if has_changed {
            self.tidy();
        }
    }

    /// When the next delay ends; `None` if no record is delayed.
    #[must_use]
    pub fn next_due_ms(&self, settings: &ShareSettings) -> Option<i64> {
        self.spans.iter().filter_map(|span| span.due_ms(settings)).min()
    }

    fn unlock(&mut self, is_chosen: impl Fn(&Span) -> bool, settings: &ShareSettings) -> u64 {
        let mut records = 0;
        for span in self.spans.iter_mut().filter(|span| is_chosen(span)) {
            records += size(&span.offsets);
            span.unlock(settings, &mut self.counts);
        }
        if records > 0 {
            self.is_dirty = true;
            self.tidy();
        }
        records
    }

    /// Gives up records that the log does not have anymore. Those that are locked can still be acknowledged.
    pub fn skip_to(&mut self, log_start: i64) {
        self.skip(self.start..log_start);
        self.tidy();
    }

    fn skip(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        self.extend_to(offsets.end);
        for span in self.isolate(&offsets) {
            if matches!(span.phase, Phase::Available | Phase::Delayed { .. }) {
                span.phase = Phase::Archived;
            }
        }
        self.is_dirty = true;
        // So that what is skipped at the start does not count against the limit of locks.
        self.advance();
    }

    /// The first records that wait for the dead-letter topic, at most `records_max`.
    #[must_use]
    pub fn dead_letters(&self, records_max: i64) -> Vec<DeadLetters> {
        let (mut all, mut left) = (Vec::new(), records_max);
        for span in &self.spans {
            if let Phase::Archiving(cause) = span.phase
                && left > 0
            {
                let offsets =
                    span.offsets.start..span.offsets.end.min(span.offsets.start.saturating_add(left));
                left -= offsets.end - offsets.start;
                all.push(DeadLetters { offsets, delivery_count: span.delivery_count, cause });
            }
        }
        all
    }

    /// Finishes records of [`SharePartition::dead_letters`].
    pub fn archive(&mut self, letters: &[DeadLetters]) {
        for letters in letters {
            for span in self.isolate(&letters.offsets) {
                // The state may have been replaced since.
                if matches!(span.phase, Phase::Archiving(_)) {
                    span.phase = Phase::Archived;
                }
            }
        }
        self.is_dirty = true;
        self.tidy();
    }

    /// All that is to be stored. It is always the whole state, so a write that fails is made up for by the next one.
    #[must_use]
    pub fn state(&self) -> ShareState {
        let (mut batches, mut complete) = (Vec::<StateBatch>::new(), 0);
        for span in &self.spans {
            let (state, delivery_count) = match span.phase {
                Phase::Available | Phase::Delayed { .. } => (DeliveryState::Available, span.delivery_count),
                Phase::Acquired { .. } => (DeliveryState::Available, span.delivery_count - 1),
                Phase::Acknowledged => (DeliveryState::Acknowledged, span.delivery_count),
                Phase::Archiving(_) => (DeliveryState::Archiving, span.delivery_count),
                Phase::Archived => (DeliveryState::Archived, span.delivery_count),
            };
            complete += if span.is_done() { size(&span.offsets) } else { 0 };
            if state != DeliveryState::Available || delivery_count > 0 {
                let (first_offset, last_offset) = (span.offsets.start, span.offsets.end - 1);
                batches.push(StateBatch { first_offset, last_offset, state, delivery_count });
            }
        }
        let delivery_complete_count = i32::try_from(complete).unwrap_or(i32::MAX);
        ShareState {
            state_epoch: self.state_epoch,
            start_offset: self.start,
            delivery_complete_count,
            batches,
        }
    }

    /// Whether [`SharePartition::state`] has changed since the last call.
    pub fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.is_dirty)
    }

    /// What has happened since the last call.
    pub fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }

    /// Number of records that are locked.
    #[must_use]
    pub fn locked(&self) -> u64 {
        let locked = self.spans.iter().filter(|span| matches!(span.phase, Phase::Acquired { .. }));
        locked.map(|span| size(&span.offsets)).sum()
    }

    /// Memory that it takes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.spans.capacity() * size_of::<Span>()
    }

    fn end(&self) -> i64 {
        self.spans.last().map_or(self.start, |span| span.offsets.end)
    }

    /// Index of the first span that ends behind `offset`.
    fn index_of(&self, offset: i64) -> usize {
        self.spans.partition_point(|span| span.offsets.end <= offset)
    }

    fn extend_to(&mut self, end: i64) {
        if end > self.end() {
            self.spans.push(Span { offsets: self.end()..end, phase: Phase::Available, delivery_count: 0 });
        }
    }

    /// Splits spans at both ends of `offsets`, and returns those in between.
    fn isolate(&mut self, offsets: &Range<i64>) -> &mut [Span] {
        let (first, end) = (self.split_at(offsets.start), self.split_at(offsets.end));
        &mut self.spans[first..end]
    }

    /// Returns the index of the first span that begins at or behind `offset`.
    fn split_at(&mut self, offset: i64) -> usize {
        let index = self.index_of(offset);
        let Some(span) = self.spans.get_mut(index).filter(|span| span.offsets.start < offset) else {
            return index;
        };
        let behind = Span { offsets: offset..span.offsets.end, ..span.clone() };
        span.offsets.end = offset;
        self.spans.insert(index + 1, behind);
        index + 1
    }

    fn advance(&mut self) {
        let done = self.spans.iter().take_while(|span| span.is_done()).count();
        if let Some(last) = self.spans.drain(..done).next_back() {
            self.start = last.offsets.end;
        }
    }

    /// Moves the start, and joins equal neighbours.
    fn tidy(&mut self) {
        self.advance();
        self.spans.dedup_by(|span, before| {
            let is_same = span.phase == before.phase && span.delivery_count == before.delivery_count;
            if is_same {
                before.offsets.end = span.offsets.end;
            }
            is_same
        });
        self.spans.shrink_to(4 * self.spans.len() + 8);
        if ARE_CHECKED {
            self.assert_invariants();
        }
    }

    /// Visits all spans, as the step before it has.
    fn assert_invariants(&self) {
        assert!(!self.spans.first().is_some_and(Span::is_done), "the start passes what is done: {self:?}");
        let mut next = self.start;
        for Span { offsets, .. } in &self.spans {
            assert!(offsets.start == next && next < offsets.end, "each record is in one span: {self:?}");
            next = offsets.end;
        }
    }
}

impl Span {
    fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Acknowledged | Phase::Archived)
    }

    fn is_locked_by(&self, asked: &Str) -> bool {
        matches!(&self.phase, Phase::Acquired { member, .. } if member == asked)
    }

    fn due_ms(&self, settings: &ShareSettings) -> Option<i64> {
        let Phase::Delayed { since_ms } = self.phase else { return None };
        Some(since_ms + settings.delay_ms(self.delivery_count))
    }

    fn unlock(&mut self, settings: &ShareSettings, counts: &mut Counts) {
        if self.delivery_count < settings.delivery_count_limit {
            self.phase = Phase::Available;
        } else {
            counts.exhausted += size(&self.offsets);
            self.give_up(Cause::DeliveryLimit, settings);
        }
    }

    fn give_up(&mut self, cause: Cause, settings: &ShareSettings) {
        self.phase = if settings.has_dead_letters { Phase::Archiving(cause) } else { Phase::Archived };
    }
}

/// How many of `records` that came back `count` times may be delivered together, and without others; `None` if they are not suspect yet.
/// One record that kills its consumers would otherwise use up the deliveries of its neighbours. The last delivery is of a single record.
fn suspects_max(count: i16, records: i64, settings: &ShareSettings) -> Option<i64> {
    let limit = settings.delivery_count_limit;
    let suspect_from = (limit - limit / 2).max(2);
    let halvings = u32::try_from(count - suspect_from).ok()? + 1;
    Some(if count >= limit - 1 { 1 } else { records.checked_shr(halvings).unwrap_or(0).max(1) })
}

fn size(offsets: &Range<i64>) -> u64 {
    offsets.end.abs_diff(offsets.start)
}

#[cfg(test)]
mod tests;
