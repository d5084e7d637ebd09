//! The records of a modern group on their way to the log. Its state changes in memory at once and is never rolled back, so no record may be
//! skipped: one batch is written at a time, and again if it fails. Thus the log always ends in a state that the group has had. Replies wait
//! until the records before them are committed.

use std::collections::VecDeque;
use std::fmt;

use ottla_cluster::invariants::VISITED_MAX;
use ottla_protocol::generated::ErrorCode;

use super::context::Context;
use super::group::Core;
use super::limits::{GROUP_BATCH_BYTES_MAX, QUEUED_BYTES_MAX, STORE_RETRY_MS};
use super::pending_stores::Write;
use super::timers::Timer;
use super::{Event, Reply, RequestId, StateRecord, StoreError};

#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    /// Records of the present event that have to be written atomically.
    open: Vec<StateRecord>,
    /// Earlier such parts that are not committed.
    parts: VecDeque<Vec<StateRecord>>,
    parts_bytes: usize,
    /// How many of the parts are being written.
    writing_count: usize,
    /// How many parts have been committed.
    committed_count: usize,
    /// Why the last write failed.
    error: Option<StoreError>,
    /// The topic allows only small batches: parts are written one by one until none is left.
    is_one_by_one: bool,
    retry_due_ms: Option<i64>,
    waiting: VecDeque<Waiting>,
}

struct Waiting {
    /// The `committed_count` that it waits for; `None` until the present event ends.
    until: Option<usize>,
    request_id: RequestId,
    reply: Reply,
    failed: Box<dyn FnOnce(ErrorCode) -> Reply + Send>,
}

impl fmt::Debug for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} until {:?}", self.request_id, self.until)
    }
}

/// Approximate size in a batch.
pub(super) fn bytes_of(records: &[StateRecord]) -> usize {
    const OVERHEAD: usize = 16;
    records
        .iter()
        .map(|record| OVERHEAD + record.key.len() + record.value.as_ref().map_or(0, |v| v.len()))
        .sum()
}

impl WriteQueue {
    /// Adds records to the open part.
    pub fn add(&mut self, records: impl IntoIterator<Item = StateRecord>) {
        self.open.extend(records);
    }

    /// Records that are added later may go into another batch.
    pub fn end_part(&mut self) {
        if !self.open.is_empty() {
            self.parts_bytes += bytes_of(&self.open);
            self.parts.push_back(std::mem::take(&mut self.open));
        }
    }

    /// Whether all records are committed.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.parts.is_empty()
    }

    /// Whether requests have to be refused until the log has caught up.
    pub fn is_full(&self) -> bool {
        self.parts_bytes > QUEUED_BYTES_MAX
    }

    pub fn held_bytes(&self) -> usize {
        self.parts_bytes
    }

    /// Ends the wait of all replies with an error.
    pub fn fail_waiting(&mut self, code: ErrorCode) -> impl Iterator<Item = (RequestId, Reply)> + use<> {
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        waiting.map(move |waiting| (waiting.request_id, (waiting.failed)(code)))
    }

    /// The first part is too large for the topic. If its largest record is removed by a later part, as when its member has left, it is
    /// removed at once, so that the group can go on. Returns whether it was.
    fn shrink_first(&mut self) -> bool {
        let mut parts = self.parts.iter_mut();
        let size = |record: &StateRecord| record.value.as_ref().map(|value| value.len());
        let largest = parts.next().and_then(|part| part.iter_mut().max_by_key(|record| size(record)));
        let Some(largest) = largest.filter(|record| record.value.is_some()) else { return false };
        let is_removed = parts.flatten().any(|later| later.key == largest.key && later.value.is_none());
        if is_removed {
            self.parts_bytes -= largest.value.take().map_or(0, |value| value.len());
        }
        is_removed
    }

    /// A batch that is written again has at least the parts that it had before, which may have reached the log after all.
    fn next_batch(&mut self) -> Vec<StateRecord> {
        let bytes_max = if self.is_one_by_one { 0 } else { GROUP_BATCH_BYTES_MAX };
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for part in &self.parts {
            bytes += bytes_of(part);
            if bytes > bytes_max && !batch.is_empty() {
                break;
            }
            batch.extend_from_slice(part);
            self.writing_count += 1;
        }
        batch
    }
}

impl Core {
    /// Replies when the records of this event and of all earlier ones are committed; with `failed` if a write fails before that.
    pub(super) fn reply_when_stored(
        &mut self,
        request_id: RequestId,
        reply: Reply,
        failed: impl FnOnce(ErrorCode) -> Reply + Send + 'static,
    ) {
        self.queue.waiting.push_back(Waiting { until: None, request_id, reply, failed: Box::new(failed) });
    }

    /// Sends the replies whose records are committed, and begins the next write if it is its turn.
    pub(super) fn write_queued(&mut self, cx: &mut Context<'_>) {
        let queue = &mut self.queue;
        queue.end_part();
        for waiting in queue.waiting.iter_mut().rev().take_while(|waiting| waiting.until.is_none()) {
            waiting.until = Some(queue.committed_count + queue.parts.len());
        }
        while queue.waiting.front().is_some_and(|waiting| waiting.until <= Some(queue.committed_count)) {
            let waiting = queue.waiting.pop_front().expect("it has just been seen");
            cx.reply(waiting.request_id, waiting.reply);
        }
        if queue.parts.is_empty() {
            // Also frees the buffers.
            *queue = WriteQueue::default();
        } else if queue.writing_count == 0 && queue.retry_due_ms.is_none() {
            let batch = queue.next_batch();
            self.store(cx, batch, Write::Queued);
        }
    }

    pub(super) fn queued_stored(&mut self, cx: &mut Context<'_>, outcome: Result<(), StoreError>) {
        let queue = &mut self.queue;
        let count = std::mem::take(&mut queue.writing_count);
        let before = std::mem::replace(&mut queue.error, outcome.err());
        match outcome {
            Ok(()) => {
                queue.parts_bytes -= queue.parts.drain(..count).map(|part| bytes_of(&part)).sum::<usize>();
                queue.committed_count += count;
            }
            Err(StoreError::TooLarge) if count > 1 => (queue.is_one_by_one, queue.error) = (true, before),
            Err(StoreError::TooLarge) if queue.shrink_first() => queue.error = before,
            Err(error) => {
                queue.fail_waiting(error.code()).for_each(|(request_id, reply)| cx.reply(request_id, reply));
                let due_ms = cx.now.mono_ms + STORE_RETRY_MS;
                cx.set_timer(&self.id, Timer::Store, &mut queue.retry_due_ms, Some(due_ms));
                if before != Some(error) {
                    cx.log(Event::Stalled { group_id: self.id.clone(), error });
                }
            }
        }
    }

    /// To be called after [`Core::write_queued`].
    pub(super) fn assert_queue(&self, cx: &Context<'_>) {
        let WriteQueue { parts, parts_bytes, writing_count, committed_count, retry_due_ms, .. } = &self.queue;
        assert!(*writing_count <= parts.len(), "only queued records are written");
        assert!(*writing_count == 0 || self.stores_count > 0, "a write of the queue is in flight");
        let is_retried = retry_due_ms.is_some_and(|at_ms| cx.timers.is_set(at_ms, &self.id, Timer::Store));
        assert_eq!(
            usize::from(*writing_count > 0) + usize::from(is_retried),
            usize::from(!parts.is_empty()),
            "queued records are being written, or will be again"
        );
        for waiting in [self.queue.waiting.front(), self.queue.waiting.back()].into_iter().flatten() {
            let queued = committed_count + 1..=committed_count + parts.len();
            assert!(
                waiting.until.is_some_and(|until| queued.contains(&until)),
                "a reply waits for queued records"
            );
        }
        if parts.len() <= VISITED_MAX && parts.iter().all(|part| part.len() <= VISITED_MAX) {
            assert_eq!(
                *parts_bytes,
                parts.iter().map(|part| bytes_of(part)).sum(),
                "queued records are counted"
            );
        }
    }

    pub(super) fn retry_is_due(&mut self) {
        self.queue.retry_due_ms = None;
    }
}
