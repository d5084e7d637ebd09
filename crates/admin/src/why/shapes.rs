//! The shapes of curves: what stands still, climbs, sinks, repeats, shifts or is lopsided. Nothing here knows what a curve is about.

use crate::history::{History, Measure, Subject};

/// A shape has to last this long. It is short enough for a finding within two minutes.
pub(super) const LASTING_MS: i64 = 90_000;
/// A shift is looked for in slices of this length, of which this many before and after it have to agree.
const SLICE_MS: i64 = 15_000;
const SLICES_MIN: usize = 3;
/// The factor by which a rate has to change, and how many slices ago at most.
const SHIFT_FACTOR_MIN: f64 = 4.0;
const SHIFT_SLICES_MAX: usize = 40;

/// What was counted in an interval, or the level at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub begin_ms: i64,
    pub end_ms: i64,
    pub value: i64,
}

/// The intervals of which a measure is known, the oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Curve(pub Vec<Step>);

/// A rate that was steady and has changed for good.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Shift {
    pub at_ms: i64,
    /// For each second.
    pub before: f64,
    pub after: f64,
}

impl Curve {
    pub fn of(history: &History, subject: &Subject, measure: Measure) -> Curve {
        let since_ms = history.known_since_ms(subject);
        let known = history.intervals(subject, measure).filter(|(_, end_ms, _)| *end_ms > since_ms);
        Curve(known.map(|(begin_ms, end_ms, value)| Step { begin_ms, end_ms, value }).collect())
    }

    pub fn last(&self) -> Option<i64> {
        self.0.last().map(|step| step.value)
    }

    /// The level at the end of the interval that has this time, or of the nearest.
    pub fn around(&self, ms: i64) -> Option<i64> {
        let index = self.0.partition_point(|step| step.end_ms < ms);
        self.0.get(index).map(|step| step.value).or(self.last())
    }

    /// What was counted between two times. An interval counts with the part that lies between them.
    pub fn sum(&self, from_ms: i64, to_ms: i64) -> f64 {
        let part = |step: &Step| {
            let inside_ms = step.end_ms.min(to_ms) - step.begin_ms.max(from_ms);
            step.value as f64 * inside_ms as f64 / (step.end_ms - step.begin_ms).max(1) as f64
        };
        let inside = self.0.iter().filter(|step| step.end_ms > from_ms && step.begin_ms < to_ms);
        inside.map(part).fold(0.0, |sum, part| sum + part)
    }

    /// The intervals that end after a time, and in which something was counted.
    pub fn counted(&self, after_ms: i64) -> impl DoubleEndedIterator<Item = &Step> {
        self.0.iter().filter(move |step| step.end_ms > after_ms && step.value > 0)
    }

    /// All that was counted in the intervals that end after a time.
    pub fn total(&self, after_ms: i64) -> i64 {
        self.counted(after_ms).map(|step| step.value).fold(0, i64::saturating_add)
    }

    /// The interval in which a level took its last value.
    pub fn standstill(&self) -> Option<Step> {
        let last = self.last()?;
        self.0.iter().rev().take_while(|step| step.value == last).last().copied()
    }

    /// The interval since which a level that only rises is above a value.
    pub fn passing(&self, value: i64) -> Option<Step> {
        self.0.get(self.0.partition_point(|step| step.value <= value)).copied()
    }

    /// The intervals in which a level has risen, each with the level before it.
    pub fn rises(&self) -> impl DoubleEndedIterator<Item = (i64, Step)> {
        self.0.windows(2).filter(|pair| pair[1].value > pair[0].value).map(|pair| (pair[0].value, pair[1]))
    }

    /// The sums of the thirds of the time that a shape has to last. What repeats is in each of them, and a burst is not.
    pub fn thirds(&self, now_ms: i64) -> [f64; 3] {
        [3, 2, 1].map(|back| self.sum(now_ms - back * LASTING_MS / 3, now_ms - (back - 1) * LASTING_MS / 3))
    }

    /// A change of a steady count to a rate that it has not had before. What comes in bursts has had both.
    pub fn shift(&self, now_ms: i64) -> Option<Shift> {
        let first_ms = self.counted(i64::MIN).next()?.end_ms;
        let rate = |back: i64| {
            let end_ms = now_ms - back * SLICE_MS;
            self.sum(end_ms - SLICE_MS, end_ms) * 1000.0 / SLICE_MS as f64
        };
        // The latest first.
        let rates: Vec<f64> = (0..(now_ms - first_ms) / SLICE_MS).map(rate).collect();
        let range = |rates: &[f64]| {
            rates.iter().fold((f64::INFINITY, 0.0_f64), |(low, high), rate| (low.min(*rate), high.max(*rate)))
        };
        let mean = |rates: &[f64]| rates.iter().sum::<f64>() / rates.len() as f64;
        (SLICES_MIN..=SHIFT_SLICES_MAX).find_map(|count| {
            // The slice in between has some of both.
            let (after, earlier) = (rates.get(..count)?, rates.get(count + 1..)?);
            let before = earlier.get(..SLICES_MIN)?;
            let ((low, high), (after_low, after_high)) = (range(before), range(after));
            let (ever_low, ever_high) = range(earlier);
            let has_dropped = after_high * SHIFT_FACTOR_MIN <= low && after_high * 2.0 < ever_low;
            let has_surged = after_low >= high * SHIFT_FACTOR_MIN && after_low > ever_high * 2.0;
            (low > 0.0 && high <= 3.0 * low && (has_dropped || has_surged)).then(|| Shift {
                at_ms: now_ms - count as i64 * SLICE_MS - SLICE_MS / 2,
                before: mean(before),
                after: mean(after),
            })
        })
    }
}

/// A time and a level.
pub(super) type Point = (i64, i64);

/// The lowest points of the first and the last third of a window, if the troughs climb throughout. Neither a sawtooth nor one step does.
pub(super) fn climb(points: &[Point], now_ms: i64, window_ms: i64) -> Option<(Point, Point)> {
    let trough = |back: i64| {
        let third = now_ms - back * window_ms / 3 + 1..=now_ms - (back - 1) * window_ms / 3;
        points.iter().filter(|(ms, _)| third.contains(ms)).min_by_key(|(_, level)| *level).copied()
    };
    let (first, middle, last) = (trough(3)?, trough(2)?, trough(1)?);
    let least = (last.1 - first.1) / 8;
    (least > 0 && middle.1 - first.1 >= least && last.1 - middle.1 >= least).then_some((first, last))
}

/// The highest point after a time, and the last one, if that is lower.
pub(super) fn descent(points: &[Point], after_ms: i64) -> Option<(Point, Point)> {
    let peak = *points.iter().filter(|(ms, _)| *ms > after_ms).max_by_key(|(_, level)| *level)?;
    points.last().filter(|last| last.1 < peak.1).map(|last| (peak, *last))
}

/// The one of `count` parts that has far more than its share, and how much of the whole that is. `parts` may lack those that have nothing.
pub(super) fn lopsided(parts: &[f64], count: usize) -> Option<(usize, f64)> {
    let (index, most) = parts.iter().enumerate().max_by(|a, b| a.1.total_cmp(b.1))?;
    let share = most / parts.iter().sum::<f64>();
    (count > 1 && share >= (2.4 / count as f64).clamp(0.5, 0.95)).then_some((index, share))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A history of `seconds` in intervals of 5 s, which begins at the time 0.
    pub fn history(seconds: i64) -> History {
        History { times_ms: (0..=seconds / 5).map(|index| index * 5000).collect(), ..History::default() }
    }

    /// `at` gives a level, or all that was counted, up to a second.
    pub fn draw(history: &mut History, subject: &Subject, measure: Measure, at: impl Fn(i64) -> i64) {
        let value =
            |bounds: &[i64]| at(bounds[1] / 1000) - if measure.is_level() { 0 } else { at(bounds[0] / 1000) };
        let values = history.times_ms.windows(2).map(value).collect();
        history.series.entry(subject.clone()).or_default().curves.insert(measure, values);
    }

    fn curve(seconds: i64, measure: Measure, at: impl Fn(i64) -> i64) -> Curve {
        let (mut history, subject) = (history(seconds), Subject::Topic("t".to_owned()));
        draw(&mut history, &subject, measure, at);
        Curve::of(&history, &subject, measure)
    }

    #[test]
    fn a_level_stands_since_its_last_change_and_a_count_is_split_by_time() {
        let level = curve(60, Measure::Committed, |s| s.min(20));
        assert_eq!(level.standstill(), Some(Step { begin_ms: 15_000, end_ms: 20_000, value: 20 }));
        assert_eq!((level.passing(10).map(|step| step.end_ms), level.passing(20)), (Some(15_000), None));
        assert_eq!(curve(60, Measure::RecordsIn, |s| 10 * s).sum(2_000, 13_000).round() as i64, 110);
    }

    #[test]
    fn neither_a_sawtooth_nor_a_step_climbs() {
        let climbs = |at: fn(i64) -> i64| {
            climb(&Vec::from_iter((1..=18).map(|n| (n * 5000, at(n * 5)))), 90_000, 90_000).is_some()
        };
        assert!(climbs(|s| 10 * s) && climbs(|s| 10 * s + s % 20 * 100));
        assert!(!climbs(|s| s % 20 * 100) && !climbs(|s| if s > 25 { 1000 + s } else { 0 }));
    }

    #[test]
    fn a_steady_rate_shifts_and_bursts_do_not() {
        let shift = |at: fn(i64) -> i64| {
            let shift = curve(300, Measure::RecordsIn, at).shift(300_000)?;
            Some((shift.before.round() as i64, shift.after.round() as i64))
        };
        assert_eq!(shift(|s| 100 * s.min(210) + 2 * (s - 210).max(0)), Some((100, 2)));
        assert_eq!(shift(|s| 5 * s.min(210) + 90 * (s - 210).max(0)), Some((5, 90)));
        assert_eq!(shift(|s| 50 * s), None);
        assert_eq!(shift(|s| s + s / 100 * 5000), None);
        assert_eq!(shift(|s| s + 100 * (s.clamp(100, 220) - 100)), None, "it is back at its usual rate");
    }

    #[test]
    fn lopsided_is_far_more_than_a_fair_share() {
        assert_eq!(lopsided(&[5.0, 90.0, 5.0], 3), Some((1, 0.9)));
        assert_eq!(lopsided(&[9.0], 6), Some((0, 1.0)));
        for (parts, count) in [(&[60.0, 20.0, 20.0][..], 3), (&[9.0], 1), (&[0.0, 0.0], 2)] {
            assert_eq!(lopsided(parts, count), None, "{parts:?}");
        }
    }
}
