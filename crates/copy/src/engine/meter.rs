//! How far a stage has come, and how long it will take.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::report::{Observer, Progress, Stage};

const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// A shorter time says too little of the speed.
const MEASURED_MIN: Duration = Duration::from_secs(1);
/// Longer than a mirror pauses between two looks at its source.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(20);

/// What is to be done. The time depends on the bytes, since offsets differ in size from one partition to another.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Work {
    pub offsets: u64,
    /// An estimate.
    pub bytes: f64,
}

impl std::iter::Sum for Work {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, work| Self {
            offsets: sum.offsets.saturating_add(work.offsets),
            bytes: sum.bytes + work.bytes,
        })
    }
}

#[derive(Clone, Copy)]
struct Reading {
    stage: Stage,
    left: Work,
    /// When the speed was last measured anew, and the bytes that were left then.
    since: (Instant, f64),
}

pub(crate) struct Meter<'a> {
    observer: &'a dyn Observer,
    reading: Cell<Option<Reading>>,
    is_in_doubt: Cell<bool>,
    copied_bytes: Cell<u64>,
    compared_bytes: Cell<u64>,
}

impl<'a> Meter<'a> {
    pub(super) fn new(observer: &'a dyn Observer) -> Self {
        Self {
            observer,
            reading: Cell::new(None),
            is_in_doubt: Cell::new(false),
            copied_bytes: Cell::new(0),
            compared_bytes: Cell::new(0),
        }
    }

    /// Begins a stage whose length is unknown.
    pub(crate) fn enter(&self, stage: Stage) {
        self.begin(stage, Work::default());
    }

    /// Stops the reports until a stage begins or a lag is set.
    pub(super) fn clear(&self) {
        self.reading.set(None);
        self.is_in_doubt.set(false);
    }

    pub(super) fn begin(&self, stage: Stage, left: Work) {
        self.reading.set(Some(Reading { stage, left, since: (Instant::now(), left.bytes) }));
    }

    /// The lag is only what was measured against fresh bounds: to count it down would hide what the source has got meanwhile.
    pub(super) fn set_lag(&self, left: Work) {
        self.is_in_doubt.set(false);
        match self.reading.get() {
            Some(reading) if left.offsets > 0 && left.bytes < reading.since.1 => {
                self.reading.set(Some(Reading { left, ..reading }));
            }
            _ => self.begin(Stage::Following, left),
        }
    }

    /// Like `set_lag`, while some topics do not tell theirs. A lag of 0 is then reported as unknown.
    pub(super) fn doubt(&self, left: Work) {
        if left.offsets > 0 || !self.is_in_doubt.get() {
            self.set_lag(left);
        }
        self.is_in_doubt.set(left.offsets == 0);
    }

    /// For work that has turned up in the middle of a stage.
    pub(super) fn add(&self, work: Work) {
        if let Some(reading) = self.reading.get() {
            self.begin(reading.stage, [reading.left, work].into_iter().sum());
        }
    }

    pub(super) fn copied(&self, work: Work, bytes: usize) {
        self.copied_bytes.update(|sum| sum + bytes as u64);
        self.count_down(Stage::Copying, work);
    }

    pub(super) fn compared(&self, work: Work, bytes: usize) {
        self.compared_bytes.update(|sum| sum + bytes as u64);
        self.count_down(Stage::Comparing, work);
    }

    fn count_down(&self, stage: Stage, done: Work) {
        if let Some(mut reading) = self.reading.get().filter(|reading| reading.stage == stage) {
            reading.left.offsets = reading.left.offsets.saturating_sub(done.offsets);
            reading.left.bytes = (reading.left.bytes - done.bytes).max(0.0);
            self.reading.set(Some(reading));
        }
    }

    pub(super) fn report(&self) {
        let Some(Reading { stage, left, since: (since, bytes_then) }) = self.reading.get() else { return };
        let (measured, done) = (since.elapsed(), bytes_then - left.bytes);
        let time_left = if left.offsets == 0 {
            (stage != Stage::Waiting).then_some(Duration::ZERO)
        } else if measured >= MEASURED_MIN && done > 0.0 {
            Duration::try_from_secs_f64(measured.as_secs_f64() * left.bytes / done).ok()
        } else {
            None
        };
        let bytes = if stage == Stage::Comparing { &self.compared_bytes } else { &self.copied_bytes }.get();
        let unconfirmed = (stage == Stage::Following
            && left.offsets == 0
            && (measured > UNCONFIRMED_MAX || self.is_in_doubt.get()))
        .then_some(measured);
        self.observer.progress(&Progress {
            stage,
            bytes,
            offsets_left: left.offsets,
            time_left,
            unconfirmed,
        });
    }

    pub(super) async fn keep_reporting(&self) -> Infallible {
        loop {
            sleep(REPORT_INTERVAL).await;
            self.report();
        }
    }
}
