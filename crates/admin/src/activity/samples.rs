//! Rates from counters that any Kafka reports: end offsets, the sizes of logs, and committed offsets.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use super::{Coverage, millis};

/// With more steps in the window, the latest ones are joined.
const STEPS_MAX: i64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Counter {
    Records,
    Bytes,
    Committed,
    /// The only one that may go down.
    Lag,
}

/// The counters of all partitions at one time.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    at_ms: i64,
    /// By the hashes of the row's counter and of the partition.
    values: HashMap<(u64, u64), (Counter, i64)>,
}

impl Sample {
    pub fn at(at_ms: i64) -> Sample {
        Sample { at_ms, values: HashMap::new() }
    }

    /// `name` is that of a topic or a group.
    pub fn add(&mut self, name: &str, counter: Counter, partition: impl Hash, value: i64) {
        self.values.insert((hash((name, counter)), hash(partition)), (counter, value));
    }
}

/// By how much the counters of each row have grown from one sample to a later one.
#[derive(Clone, Debug)]
struct Step {
    begin_ms: i64,
    end_ms: i64,
    growths: HashMap<u64, i64>,
}

/// What is kept between two looks at a cluster without a history. Topics and groups each need their own.
#[derive(Clone, Debug, Default)]
pub struct Samples {
    last: Option<Sample>,
    steps: VecDeque<Step>,
}

impl Samples {
    /// Only counters that are in two successive samples count, and none but the lag counts backwards. So retention, deleted topics and
    /// brokers that come back cause no spikes.
    pub(super) fn add(&mut self, sample: Sample, window: Duration) -> Coverage {
        let now_ms = sample.at_ms;
        match self.last.take().filter(|last| last.at_ms <= now_ms) {
            Some(last) => self.add_step(&last, &sample, millis(window) / STEPS_MAX),
            None => self.steps.clear(),
        }
        self.last = Some(sample);
        self.steps.retain(|step| step.end_ms > now_ms.saturating_sub(millis(window)));
        let since_ms = self.steps.front().map_or(now_ms, |step| step.begin_ms);
        Coverage { is_sampled: true, window_ms: now_ms - since_ms, since_ms }
    }

    fn add_step(&mut self, last: &Sample, now: &Sample, length_ms_min: i64) {
        let short = self.steps.pop_back_if(|step| step.end_ms - step.begin_ms < length_ms_min);
        let mut step = short.unwrap_or(Step { begin_ms: last.at_ms, end_ms: 0, growths: HashMap::new() });
        step.end_ms = now.at_ms;
        for (key, (counter, value)) in &now.values {
            let Some((_, before)) = last.values.get(key) else { continue };
            let growth = value.saturating_sub(*before);
            let sum = step.growths.entry(key.0).or_default();
            *sum = sum.saturating_add(if *counter == Counter::Lag { growth } else { growth.max(0) });
        }
        self.steps.push_back(step);
    }

    /// Over the window; `None` if no two successive samples have the counter.
    pub(super) fn growth(&self, name: &str, counter: Counter) -> Option<i64> {
        let row = hash((name, counter));
        self.steps.iter().filter_map(|step| step.growths.get(&row).copied()).reduce(i64::saturating_add)
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
