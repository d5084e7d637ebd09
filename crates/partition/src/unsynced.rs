//! What was appended to a partition and waits for a sync to begin.

use ottla_protocol::ids::Offset;

use crate::backlog::BacklogShare;

/// When this many bytes have gathered on a durable topic, a sync is needed soon even if nobody waits.
const UNSYNCED_BYTES_MAX: u64 = 16 * 1024 * 1024;

#[derive(Default)]
pub(crate) struct Unsynced {
    /// When the oldest bytes were appended that no sync covers yet.
    pub(crate) since_ms: Option<i64>,
    /// Bytes that were appended since the last sync began.
    bytes: u64,
    /// Whether these bytes are more than transaction markers.
    has_records: bool,
    /// Bytes that were appended since the last call of [`Unsynced::take_new_bytes`].
    new_bytes: u64,
    /// The offset after the last batch whose producer did not wait for its commit.
    acknowledged_end: Offset,
    /// What was fetched from a leader. Unlike `bytes`, it counts until its sync has ended.
    pub(crate) fetched: BacklogShare,
}

impl Unsynced {
    pub(crate) fn add_bytes(&mut self, size_bytes: usize, are_markers: bool) {
        self.bytes += size_bytes as u64;
        self.new_bytes += size_bytes as u64;
        self.has_records |= !are_markers;
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn has_records(&self) -> bool {
        self.has_records
    }

    pub(crate) fn take_new_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.new_bytes)
    }

    /// A sync begins, or none is needed any more. Returns the bytes that have waited for it.
    pub(crate) fn take_bytes(&mut self) -> u64 {
        self.stop_waiting();
        self.has_records = false;
        self.fetched.begin_sync();
        std::mem::take(&mut self.bytes)
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.since_ms.is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_waiting() && self.bytes == 0
    }

    pub(crate) fn is_much(&self) -> bool {
        self.bytes >= UNSYNCED_BYTES_MAX
    }

    pub(crate) fn begin_waiting(&mut self, now_ms: i64) {
        self.since_ms.get_or_insert(now_ms);
    }

    pub(crate) fn stop_waiting(&mut self) {
        self.since_ms = None;
    }

    pub(crate) fn note_acknowledged(&mut self, end: Offset) {
        self.acknowledged_end = end;
    }

    pub(crate) fn acknowledged_end(&self) -> Offset {
        self.acknowledged_end
    }
}
