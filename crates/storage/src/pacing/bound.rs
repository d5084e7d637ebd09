//! Decides how many bytes of bulk I/O and how many urgent frames may be in flight, from the measured latency.
//!
//! The target is the latency of the unloaded device plus [`DELAY`]. After each round of pieces, the bound
//! shrinks in proportion if they took longer, and grows a little if they were faster although they used much of
//! it. It grows slowly, since a volume that has been idle is much faster than its limit for a moment.
//!
//! Urgent frames overlap so that a record need not wait for the frame before it. That helps only while the device serves them in parallel,
//! so their number falls when they become slower than a write that is alone.

use std::time::Duration;

/// The delay that bulk I/O may add to an urgent write on a fast device. On a slower one, it may double the latency.
const DELAY: Duration = Duration::from_millis(4);
/// Each urgent write keeps the bound tight for this much longer, up to [`URGENT_REMEMBERED_MAX`]. After that, the
/// bound and the target are [`OPEN_FACTOR`] times as large.
const URGENT_REMEMBERED: Duration = Duration::from_secs(1);
const URGENT_REMEMBERED_MAX: Duration = Duration::from_secs(10);
const OPEN_FACTOR: u32 = 8;
const BYTES_MIN: u64 = 256 << 10;
const BYTES_MAX: u64 = 64 << 20;
/// Smaller pieces would use up the operations of a volume before its bandwidth.
const PIECE_BYTES_MIN: u64 = 128 << 10;
pub(super) const PIECE_BYTES_MAX: u64 = 8 << 20;
/// The bound has room for about this many pieces, so that the device is not idle between two of them.
const PIECES: u64 = 2;
/// With this many frames in flight, a record waits on average for a sixteenth of a sync before its own begins.
pub const FRAMES_MAX: usize = 8;
/// Frames overlap only as far as they stay this far apart: default cloud volumes have 3,000 IOPS, and on a faster device another frame costs
/// more CPU time than it saves.
const FRAME_INTERVAL: Duration = Duration::from_micros(400);

#[derive(Debug)]
pub(super) struct Bound {
    /// The bound while there are urgent writes.
    bytes: u64,
    /// The latency of an urgent write on the unloaded device.
    base: Option<Duration>,
    /// How many urgent frames the device serves in parallel.
    frames: f64,
    tight_until: Duration,
    round: Measurements,
    /// Whether the pieces of the last round have queued in the device.
    is_queueing: bool,
}

/// The measurements since the last decision.
#[derive(Debug, Default)]
struct Measurements {
    busy: Duration,
    pieces: u32,
    latencies: Duration,
    slowest_urgent: Option<Duration>,
    peak_bytes: u64,
}

impl Default for Bound {
    fn default() -> Self {
        Self {
            bytes: 1 << 20,
            base: None,
            frames: 1.0,
            tight_until: Duration::ZERO,
            round: Measurements::default(),
            is_queueing: false,
        }
    }
}

impl Bound {
    pub(super) fn bytes(&self, now: Duration) -> u64 {
        self.bytes * u64::from(self.factor(now))
    }

    pub(super) fn piece_bytes(&self, now: Duration) -> u64 {
        (self.bytes(now) / PIECES / PIECE_BYTES_MIN * PIECE_BYTES_MIN).min(PIECE_BYTES_MAX)
    }

    pub(super) fn is_contended(&self, now: Duration) -> bool {
        self.factor(now) == 1 && self.piece_bytes(now) < PIECE_BYTES_MAX
    }

    pub(super) fn frames_max(&self) -> usize {
        self.frames.min(self.base.unwrap_or_default().div_duration_f64(FRAME_INTERVAL)).max(1.0) as usize
    }

    pub(super) fn is_queueing(&self) -> bool {
        self.is_queueing
    }

    /// The latency that pieces may have now.
    pub(super) fn latency(&self, now: Duration) -> Duration {
        self.target() * self.factor(now)
    }

    /// The latency that pieces should have while there are urgent writes.
    fn target(&self) -> Duration {
        let base = self.base.unwrap_or_default();
        base + DELAY.max(base)
    }

    fn factor(&self, now: Duration) -> u32 {
        if now < self.tight_until { 1 } else { OPEN_FACTOR }
    }

    /// Notes an urgent write. Only one that `was_alone` on the device changes the base latency; otherwise the
    /// target would follow the delay that it causes. The base falls gradually, too, since a sync returns at once if
    /// another one has done its work. A frame that `overlapped` with earlier ones can only lower it.
    pub(super) fn note_urgent(&mut self, took: Duration, was_alone: bool, overlapped: bool, now: Duration) {
        let base = self.base.unwrap_or(DELAY.min(took));
        // The number is stable if a fifth of the writes is slow.
        let change = if took > base + base / 2 { -0.25 } else { 0.0625 };
        self.frames = (self.frames + change).clamp(1.0, FRAMES_MAX as f64);
        self.base = Some(match took.checked_sub(base) {
            _ if !was_alone => base,
            Some(_) if overlapped => base,
            Some(excess) => base + excess.min(base + DELAY) / 8,
            None => base - (base - took) / 4,
        });
        self.tight_until = (self.tight_until.max(now) + URGENT_REMEMBERED).min(now + URGENT_REMEMBERED_MAX);
        if !was_alone {
            self.round.slowest_urgent = self.round.slowest_urgent.max(Some(took));
        }
    }

    /// Notes that so many bytes have been in flight for this long.
    pub(super) fn note_busy(&mut self, in_flight_bytes: u64, time: Duration) {
        self.round.busy += time;
        self.round.peak_bytes = self.round.peak_bytes.max(in_flight_bytes);
    }

    /// Notes that a piece has ended.
    pub(super) fn note_piece(&mut self, took: Duration, now: Duration) {
        self.round.pieces += 1;
        self.round.latencies += took;
        let (base, target, factor) = (self.base.unwrap_or_default(), self.target(), self.factor(now));
        if self.round.busy < 2 * target {
            return;
        }
        let Measurements { pieces, latencies, slowest_urgent, peak_bytes, .. } =
            std::mem::take(&mut self.round);
        self.is_queueing = latencies / pieces >= (base + target) / 2;
        // A device with several queues may serve urgent writes quickly although pieces take long.
        let latency = (latencies / pieces).min(slowest_urgent.unwrap_or(Duration::MAX));
        let (target, peak_bytes) = (target * factor, peak_bytes / u64::from(factor));
        if latency > target {
            // A single stall of the device or of this process halves the bound at most.
            let ratio = target.div_duration_f64(latency).max(0.5);
            self.bytes = ((self.bytes.min(2 * peak_bytes) as f64 * ratio) as u64).max(BYTES_MIN);
        } else if 2 * PIECES * peak_bytes >= self.bytes {
            self.bytes = (self.bytes + self.bytes / 8).min(BYTES_MAX);
        }
    }
}
