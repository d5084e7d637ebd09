//! Cuts the stored series into the intervals that a request wants.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_protocol::generated::explain_broker::{
    ExplainedCurve, ExplainedHistory, ExplainedSeries, WantedHistory,
};
use ottla_protocol::history::{Kind, Measure};

use super::curves::{AGE_MS_MAX, COARSE_MS, FINE_MS, Values, fine_since_ms, floor, oldest_ms, place};
use super::store::{Key, Series, Source, Store, UNKNOWN};

/// The present levels of something that is returned even if it is idle.
pub struct Present {
    /// For a partition its bounds; for a group its members, and for a group's partition its offset, as the first.
    pub levels: [i64; 2],
    pub source: Option<Source>,
}

/// Who asks for what.
pub struct Question<'a> {
    pub wanted: &'a WantedHistory,
    pub present: BTreeMap<Key, Present>,
    /// A series with its names; `None` if it is not wanted, or may not be seen.
    pub name: &'a dyn Fn(&Key) -> Option<ExplainedSeries>,
    /// Whether there is room for one more.
    pub fits: &'a mut dyn FnMut(&ExplainedSeries) -> bool,
}

impl Store {
    pub(super) fn answer(&self, question: Question<'_>, now_ms: i64) -> ExplainedHistory {
        let Question { wanted, present, name, fits } = question;
        let is_wanted = |kind: Kind| wanted.kinds & kind as i8 != 0;
        let times_ms = self.times_ms(wanted, now_ms);
        let is_recent = |series: &Series| self.is_within(&times_ms, series.curves.last_ms);
        let active =
            self.series.iter().filter(|(key, series)| is_recent(series) || present.contains_key(key));
        let idle = present.keys().filter(|key| !self.series.contains_key(key)).map(|key| (key, None));
        let all = active.map(|(key, series)| (key, Some(series))).chain(idle);
        let mut all: Vec<_> = all.filter(|(key, _)| is_wanted(key.kind())).collect();
        all.sort_by_cached_key(|(key, series)| {
            (self.is_abandoned(key), Reverse(series.map(|it| it.activity)))
        });
        let mut kinds = (0..i8::BITS - 1).filter_map(|bit| Kind::from_code(1 << bit));
        let mut history = ExplainedHistory {
            times_ms: times_ms.iter().map(|ms| ms + self.skew_ms).collect(),
            since_ms: times_ms[0] + self.skew_ms,
            incomplete: kinds.any(|kind| is_wanted(kind) && self.has_lost(kind, times_ms[0])),
            ..Default::default()
        };
        for (key, series) in all {
            let Some(named) = name(key) else { continue };
            let present = present.get(key);
            let since_ms = self.since_ms(key.kind(), present.and_then(|it| it.source.as_ref()));
            let idle = Series::idle(since_ms);
            let series = series.unwrap_or(&idle);
            let explained = ExplainedSeries {
                kind: key.kind() as i8,
                since_ms: series.since_ms.clamp(times_ms[0], now_ms.max(times_ms[0])) + self.skew_ms,
                curves: self.curves(key, series, present.map(|it| (it.levels, since_ms)), &times_ms),
                ..named
            };
            if !fits(&explained) {
                history.incomplete = true;
                break;
            }
            history.series.push(explained);
        }
        history
    }

    /// The bounds of the intervals.
    fn times_ms(&self, wanted: &WantedHistory, now_ms: i64) -> Vec<i64> {
        let step_ms = i64::from(wanted.step_ms).clamp(1, AGE_MS_MAX);
        let [fine_ms, coarse_ms] = [FINE_MS, COARSE_MS].map(|unit_ms| floor(step_ms + unit_ms - 1, unit_ms));
        let fine_ms = if fine_ms < COARSE_MS { fine_ms } else { coarse_ms };
        let is_bound = |ms: &i64| {
            (ms + self.skew_ms) % if *ms < fine_since_ms(now_ms) { coarse_ms } else { fine_ms } == 0
        };
        let age_ms = if wanted.age_ms_max < 0 { AGE_MS_MAX } else { wanted.age_ms_max.min(AGE_MS_MAX) };
        let oldest_ms = oldest_ms(now_ms).max(self.started_ms);
        let all = (0..).map(|steps| floor(now_ms - 1, FINE_MS) - steps * FINE_MS);
        let mut times_ms = vec![now_ms.max(oldest_ms + 1)];
        for ms in all.take_while(|ms| *ms > oldest_ms).filter(is_bound).chain([oldest_ms]) {
            times_ms.push(ms);
            if ms <= now_ms - age_ms {
                break;
            }
        }
        times_ms.reverse();
        times_ms
    }

    /// Whether a stored interval belongs to the answer. The one in which the broker has started begins before that.
    fn is_within(&self, times_ms: &[i64], begin_ms: i64) -> bool {
        begin_ms >= times_ms[0] || times_ms[0] == self.started_ms
    }

    /// `present` has levels for a series that knows none, and since when they hold.
    fn curves(
        &self,
        key: &Key,
        series: &Series,
        present: Option<([i64; 2], i64)>,
        times_ms: &[i64],
    ) -> Vec<ExplainedCurve> {
        let ends_ms = &times_ms[1..];
        let mut sums = vec![Values::default(); ends_ms.len()];
        for (begin_ms, values) in
            series.curves.iter().filter(|(begin_ms, _)| self.is_within(times_ms, *begin_ms))
        {
            let index = ends_ms.partition_point(|end_ms| *end_ms <= begin_ms).min(ends_ms.len() - 1);
            sums[index].iter_mut().zip(values).for_each(|(sum, value)| *sum = sum.wrapping_add(value));
        }
        let column = |measure| sums.iter().map(move |values| values[place(measure)]);
        let curve = |measure: Measure, values| ExplainedCurve {
            measure: measure as i8,
            values,
            ..Default::default()
        };
        let counted =
            Measure::ALL.into_iter().filter(|it| !it.is_level() && column(*it).any(|count| count != 0));
        let mut curves: Vec<_> = counted.map(|measure| curve(measure, column(measure).collect())).collect();
        let Some((levels, since_ms)) =
            series.levels.map(|levels| (levels, series.levels_since_ms)).or(present)
        else {
            return curves;
        };
        for (measure, mut level) in key.levels().iter().zip(levels) {
            let mut values = vec![UNKNOWN; ends_ms.len()];
            for (index, change) in column(*measure).enumerate().rev() {
                if ends_ms[index] > since_ms || index == ends_ms.len() - 1 {
                    values[index] = level.max(UNKNOWN);
                }
                level = level.wrapping_sub(change);
            }
            curves.push(curve(*measure, values));
        }
        curves
    }
}
