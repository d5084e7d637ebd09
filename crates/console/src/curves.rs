//! Charts from the hour that brokers remember.

use std::time::Duration;

use maud::{Html, html};
use ottla_admin::history::{HOUR, History, Measure, Query, Subject};
use ottla_client_sdk::Error;

use crate::chart::{self, Series, Unit};
use crate::visit::Visit;
use crate::{format, page};

/// In how many intervals brokers have their hour.
const INTERVALS_MAX: usize = 120;
const INTERVALS_MIN: usize = 4;
/// Up to this many series are asked for in those. More series get fewer intervals.
const FINE_SERIES_MAX: usize = 200;
/// Intervals are joined into about this many points at most, and a point is never for less than this time, which would make it jump.
const POINTS_MAX: i64 = 150;
const POINT_MS_MIN: i64 = 4000;
/// Brokers that start within this time are assumed to have started together, so no traffic is missing.
const START_SPREAD_MS_MAX: i64 = 15_000;
/// The time ranges of charts: the value of the parameter `range`, the label, and the length.
const RANGES: [(&str, &str, Duration); 3] = [
    ("5m", "5 min", Duration::from_secs(300)),
    ("15m", "15 min", Duration::from_secs(900)),
    ("", "1 hour", HOUR),
];

/// The links that select the time range of a page's charts.
pub(crate) fn ranges(visit: &Visit) -> Html {
    html! {
        nav.record-views.ranges aria-label="Time range" {
            @for (word, label, length) in RANGES {
                a href=(visit.link_with(&[("range", word)])) aria-current=[(length == range(visit)).then_some("true")] { (label) }
            }
        }
    }
}

fn range(visit: &Visit) -> Duration {
    RANGES
        .into_iter()
        .find(|(word, ..)| *word == visit.query.text("range"))
        .map_or(HOUR, |(.., length)| length)
}

/// The selected range, in intervals that keep the answer small. `series_max` is how many series there can be; if that is a lot, a first
/// question without details finds out how many there are.
pub(crate) async fn ask(
    visit: &Visit,
    query: Query<'_>,
    series_max: usize,
) -> Result<Option<History>, Error> {
    let admin = &visit.admin();
    let mut query = Query { age_max: range(visit), ..query };
    if series_max > FINE_SERIES_MAX {
        let Some(all) = History::ask(admin, &Query { step: HOUR, ..query }).await? else { return Ok(None) };
        query.step = step(all.series.len(), all.now_ms() - all.times_ms.first().unwrap_or(&0));
    }
    History::ask(admin, &query).await
}

/// A multiple of the brokers' intervals, which are 5 s and 1 min.
fn step(series_count: usize, span_ms: i64) -> Duration {
    if series_count <= FINE_SERIES_MAX {
        return Duration::ZERO;
    }
    let intervals = (FINE_SERIES_MAX * INTERVALS_MAX / series_count).max(INTERVALS_MIN) as u64;
    let seconds = (span_ms.unsigned_abs() / 1000).div_ceil(intervals);
    let short = [5, 15, 30].into_iter().find(|step| *step >= seconds);
    Duration::from_secs(short.unwrap_or(seconds.next_multiple_of(60)))
}

/// The curves of some subjects, added up.
pub(crate) struct Curves<'a> {
    history: &'a History,
    subjects: Vec<&'a Subject>,
}

impl<'a> Curves<'a> {
    pub fn of(history: &'a History, is_wanted: impl Fn(&Subject) -> bool) -> Curves<'a> {
        Curves { history, subjects: history.series.keys().filter(|subject| is_wanted(subject)).collect() }
    }

    /// A count for each second. A point stands at the end of its time, and the first also at the begin.
    pub fn rate(&self, name: &str, measure: Measure) -> Series {
        let times_ms = &self.history.times_ms;
        let mut counts = vec![0.0; times_ms.len().saturating_sub(1)];
        for subject in &self.subjects {
            for (sum, (.., count)) in counts.iter_mut().zip(self.history.intervals(subject, measure)) {
                *sum += count as f64;
            }
        }
        let length_ms_min =
            ((self.history.now_ms() - times_ms.first().unwrap_or(&0)) / POINTS_MAX).max(POINT_MS_MIN);
        // From now backwards, so that the last point, which the legend shows, is never for a moment.
        let mut joined: Vec<(i64, i64, f64)> = Vec::new();
        for (bounds, count) in times_ms.windows(2).zip(counts).rev() {
            match joined.last_mut() {
                Some((begin_ms, end_ms, sum)) if *end_ms - *begin_ms < length_ms_min => {
                    (*begin_ms, *sum) = (bounds[0], *sum + count);
                }
                _ => joined.push((bounds[0], bounds[1], count)),
            }
        }
        let mut points = Vec::new();
        for (begin_ms, end_ms, sum) in joined.into_iter().rev() {
            let rate = sum * 1000.0 / (end_ms - begin_ms).max(1) as f64;
            points.extend(points.is_empty().then_some((begin_ms, rate)));
            points.push((end_ms, rate));
        }
        Series { name: name.to_owned(), points }
    }

    /// Two cards, with the records and the bytes that were written and read.
    pub fn traffic(&self) -> Html {
        let both = |written, read| [self.rate("Written", written), self.rate("Read", read)];
        html! {
            (chart::card("Records per second", Unit::Count, &both(Measure::RecordsIn, Measure::RecordsOut)))
            (chart::card("Bytes per second", Unit::Bytes, &both(Measure::BytesIn, Measure::BytesOut)))
        }
    }

    /// Since when the charts are complete, and what they lack.
    pub fn note(&self) -> Html {
        let history = self.history;
        let since_ms = self.subjects.iter().map(|subject| history.known_since_ms(subject)).max();
        self.note_since(since_ms.unwrap_or(0).max(history.since_ms))
    }

    /// For charts of the whole cluster, which one new topic does not make younger.
    pub fn note_of_cluster(&self) -> Html {
        self.note_since(self.history.since_ms)
    }

    fn note_since(&self, since_ms: i64) -> Html {
        self.history.report_omissions();
        let started_ms = self.history.since_ms;
        let has_restart =
            self.history.times_ms.first().is_some_and(|first_ms| started_ms - first_ms > START_SPREAD_MS_MAX);
        html! {
            @if has_restart { (page::notice(page::Tone::Warn, html! {
                strong { "Incomplete: a broker started at " (format::time_of_day(started_ms)) "." } " Earlier values may be too low."
            })) }
            p.muted.small data-since {
                "History since " (format::time_of_day(since_ms)) ". Brokers keep up to one hour in memory; a restart or leader change resets it."
            }
        }
    }
}

/// What stands in the place of something for which there is no history.
pub(crate) fn only_ottla(what: &str) -> Html {
    let hint = format!("This cluster keeps no history of {what}. That requires Ottla with history enabled.");
    page::card("", page::empty("Not available on this cluster", &hint))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn history(times_ms: &[i64], curves: &[(&Subject, Measure, &[i64])]) -> History {
        let mut history =
            History { times_ms: times_ms.to_vec(), since_ms: times_ms[0], ..History::default() };
        for (subject, measure, values) in curves {
            history.series.entry((*subject).clone()).or_default().curves.insert(*measure, values.to_vec());
        }
        history
    }

    #[test]
    fn rates_add_up_and_a_moment_joins_the_interval_before_it() {
        let [a, b, other] = ["a", "b", "other"].map(|name| Subject::Topic(name.to_owned()));
        let history = history(
            &[0, 60_000, 65_000, 66_000],
            &[
                (&a, Measure::RecordsIn, &[60, 5, 7]),
                (&b, Measure::RecordsIn, &[120, 0, 0]),
                (&other, Measure::RecordsIn, &[9, 9, 9]),
            ],
        );
        let curves = Curves::of(&history, |subject| *subject != other);
        assert_eq!(curves.rate("", Measure::RecordsIn).points, [(0, 3.0), (60_000, 3.0), (66_000, 2.0)]);
        assert_eq!(curves.rate("", Measure::RecordsOut).points, [(0, 0.0), (60_000, 0.0), (66_000, 0.0)]);
    }

    #[tokio::test]
    async fn the_note_says_since_when_and_what_is_missing() {
        let topic = Subject::Topic("a".to_owned());
        let mut history = history(&[0, 3_600_000], &[(&topic, Measure::RecordsIn, &[1])]);
        assert!(Curves::of(&history, |_| true).note().into_string().contains("00:00:00 UTC"));
        history.series.get_mut(&topic).unwrap().since_ms = 1_800_000;
        history.silent_brokers = vec![2, 3];
        let (note, omissions) =
            ottla_admin::omissions::collect(async { Curves::of(&history, |_| true).note().into_string() })
                .await;
        assert!(note.contains("00:30:00 UTC") && omissions.texts()[0].contains("brokers 2, 3"), "{note}");
        assert!(!note.contains("a broker started"), "{note}");
        history.since_ms = 600_000;
        assert!(Curves::of(&history, |_| true).note().into_string().contains("Incomplete: a broker started"));
    }

    #[test]
    fn many_series_are_asked_for_in_longer_intervals() {
        let seconds = |span_ms| [200, 201, 2000, 10_000].map(|count| step(count, span_ms).as_secs());
        assert_eq!(seconds(3_600_000), [0, 60, 300, 900]);
        assert_eq!(seconds(100_000), [0, 5, 15, 30]);
    }
}
