//! Counts what uses a device, in total and as moving averages.

use std::time::Duration;

/// The time constant of the averages that are reported.
const RECENT: Duration = Duration::from_secs(3);
/// The time constant of the average by which writes are routed.
const MOMENT: Duration = Duration::from_millis(400);
/// A device is saturated if it is the limit for this share of the time.
const SATURATED_SHARE: f64 = 0.7;
/// A busy device is reported as the limit for this long after it had a queue. With a single writer or task, the
/// queue drains at every sync, and a volume then serves the next requests from the bandwidth that it has saved.
const QUEUE_REMEMBERED: Duration = Duration::from_millis(250);
const CLASSES: usize = IoClass::ALL.len();

/// The kinds of bulk I/O, which share the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IoClass {
    /// The syncs of heavy writers.
    Writes,
    /// Writing the segments behind the journal.
    WriteBack,
    /// Clients' reads that miss the page cache.
    Reads,
    /// Replicas that catch up or are repaired.
    CatchUp,
    /// Log compaction.
    Compaction,
    /// The periodic verification of checksums.
    Scrub,
    /// Reads for tiered storage.
    Upload,
    /// Moves between log directories.
    Move,
}

impl IoClass {
    /// All classes, in the order of their declaration.
    pub const ALL: [Self; 8] = [
        Self::Writes,
        Self::WriteBack,
        Self::Reads,
        Self::CatchUp,
        Self::Compaction,
        Self::Scrub,
        Self::Upload,
        Self::Move,
    ];

    /// The word for it in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Writes => "writes",
            Self::WriteBack => "write_back",
            Self::Reads => "reads",
            Self::CatchUp => "catch_up",
            Self::Compaction => "compaction",
            Self::Scrub => "scrub",
            Self::Upload => "upload",
            Self::Move => "move",
        }
    }
}

/// What uses a device. Rates and shares cover the last few seconds, and the rest the life of the process.
#[derive(Clone, Debug)]
pub struct Usage {
    /// The bulk I/O, in the order of [`IoClass::ALL`].
    pub classes: [ClassUsage; CLASSES],
    /// The bytes of urgent writes.
    pub urgent_bytes: u64,
    /// Their rate.
    pub urgent_bytes_per_second: u64,
    /// The time with bulk I/O in flight.
    pub busy: Duration,
    /// Its share of the time.
    pub busy_percent: u8,
    /// How much bulk I/O may be in flight.
    pub bound_bytes: u64,
    /// Whether bulk I/O has mostly been waiting, in the pacer or in the device.
    pub is_saturated: bool,
}

/// The part of one class in [`Usage`].
#[derive(Clone, Copy, Debug)]
pub struct ClassUsage {
    /// The class.
    pub class: IoClass,
    /// The bytes that it has read or written.
    pub bytes: u64,
    /// How long its pieces have waited for permits, added up.
    pub waited: Duration,
    /// The rate of its bytes.
    pub bytes_per_second: u64,
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    classes: [Bytes; CLASSES],
    waited: [Duration; CLASSES],
    urgent: Bytes,
    busy: Duration,
    busy_share: f64,
    limit_share: f64,
    momentary_limit_share: f64,
    /// Of all classes together.
    momentary_bytes_per_second: f64,
    /// What is left of [`QUEUE_REMEMBERED`].
    queue_remembered: Duration,
    /// How much of the next idle time counts as busy for `limit_share`; see [`Meter::note_piece`].
    pause: Duration,
}

#[derive(Debug, Default)]
struct Bytes {
    total: u64,
    per_second: f64,
}

impl Bytes {
    fn add(&mut self, size_bytes: u64) {
        self.total += size_bytes;
        self.per_second += size_bytes as f64 / RECENT.as_secs_f64();
    }
}

impl Meter {
    /// Time has passed, in which the device was in this state.
    pub(super) fn pass(&mut self, time: Duration, was_busy: bool, had_queue: bool) {
        if had_queue {
            self.queue_remembered = time + QUEUE_REMEMBERED;
        }
        let limit_time = if was_busy { time } else { time.min(self.pause) }.min(self.queue_remembered);
        self.queue_remembered = self.queue_remembered.saturating_sub(time);
        self.pause = self.pause.saturating_sub(time);
        let [recent, moment] = [RECENT, MOMENT].map(|period| (-time.div_duration_f64(period)).exp());
        let average = |share: f64, kept: f64, was: bool| share * kept + f64::from(was) * (1.0 - kept);
        self.classes.iter_mut().chain([&mut self.urgent]).for_each(|bytes| bytes.per_second *= recent);
        self.momentary_bytes_per_second *= moment;
        self.busy += time * u32::from(was_busy);
        self.busy_share = average(self.busy_share, recent, was_busy);
        for (part, was_limit) in [(limit_time, true), (time - limit_time, false)] {
            self.limit_share = average(self.limit_share, (-part.div_duration_f64(RECENT)).exp(), was_limit);
        }
        self.momentary_limit_share = average(self.momentary_limit_share, moment, had_queue);
    }

    pub(super) fn note_wait(&mut self, class: IoClass, time: Duration) {
        self.waited[class as usize] += time;
    }

    /// Compaction and moves process each piece before they request the next, so they never keep a device busy.
    /// Counting a part of these pauses makes it saturated if they wait for it about half of the time.
    pub(super) fn note_piece(&mut self, class: IoClass, took: Duration) {
        if matches!(class, IoClass::Compaction | IoClass::Move) {
            self.pause = took / 2;
        }
    }

    pub(super) fn note_bytes(&mut self, class: IoClass, size_bytes: u64) {
        self.classes[class as usize].add(size_bytes);
        self.momentary_bytes_per_second += size_bytes as f64 / MOMENT.as_secs_f64();
    }

    /// The rate of bulk I/O in the last moment. The device's bandwidth is at least that.
    pub(super) fn bytes_per_second_now(&self) -> f64 {
        self.momentary_bytes_per_second
    }

    pub(super) fn note_urgent(&mut self, size_bytes: u64) {
        self.urgent.add(size_bytes);
    }

    pub(super) fn is_saturated_now(&self) -> bool {
        self.momentary_limit_share >= SATURATED_SHARE
    }

    pub(super) fn usage(&self, bound_bytes: u64) -> Usage {
        let of_class = |class: IoClass| {
            let (bytes, waited) = (&self.classes[class as usize], self.waited[class as usize]);
            ClassUsage { class, bytes: bytes.total, waited, bytes_per_second: bytes.per_second as u64 }
        };
        Usage {
            classes: IoClass::ALL.map(of_class),
            urgent_bytes: self.urgent.total,
            urgent_bytes_per_second: self.urgent.per_second as u64,
            busy: self.busy,
            busy_percent: (100.0 * self.busy_share).round() as u8,
            bound_bytes,
            is_saturated: self.limit_share >= SATURATED_SHARE,
        }
    }
}
