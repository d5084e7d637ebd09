//! The last hour of topics, groups and clients, as the brokers remember it. The answers of all brokers are merged into one set of curves.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_client_sdk::{Admin, Error, TopicPartition, internals};
use ottla_protocol::generated::explain_broker::{ExplainedHistory, ExplainedSeries, WantedHistory};
pub use ottla_protocol::history::{Kind, Measure};

/// As far back as brokers remember.
pub const HOUR: Duration = Duration::from_secs(3600);

/// Which curves are wanted.
#[derive(Clone, Debug, Default)]
pub struct Query<'a> {
    pub kinds: &'a [Kind],
    /// Empty for all that the user may describe.
    pub topics: &'a [&'a str],
    pub groups: &'a [&'a str],
    /// How far back.
    pub age_max: Duration,
    /// Intervals are joined until they are this long, which makes the answer smaller. Zero for the finest.
    pub step: Duration,
}

/// What a series of curves is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Topic(String),
    Partition(TopicPartition),
    Group(String),
    GroupPartition(String, TopicPartition),
    Client(ClientName),
}

/// All connections with one client id, user and address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientName {
    pub client_id: String,
    pub user: String,
    pub host: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Series {
    /// Before this time its curves may be incomplete: a broker has started, or become its leader or coordinator.
    pub since_ms: i64,
    /// A value for each interval of [`History::times_ms`]; -1 for an unknown level. A count that is 0 throughout has no curve.
    pub curves: BTreeMap<Measure, Vec<i64>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The bounds of the intervals, ascending, by the brokers' clocks. The last one is now.
    pub times_ms: Vec<i64>,
    /// What has been idle throughout has none, unless it was asked for by name.
    pub series: BTreeMap<Subject, Series>,
    /// Since when all brokers that have answered are running, at most as far back as was asked for.
    pub since_ms: i64,
    /// The brokers that are down or did not answer in time.
    pub silent_brokers: Vec<i32>,
    /// Whether something was forgotten or left out for lack of room, so that an absence proves nothing.
    pub is_incomplete: bool,
    /// Whether the clients of other users are left out, since the user may not describe the cluster.
    pub is_own_only: bool,
}

impl History {
    /// `None` if no broker keeps a history, as in Kafka.
    ///
    /// # Errors
    /// Errors that keep all brokers from answering.
    pub fn ask<'a>(admin: &'a Admin, query: &'a Query<'a>) -> BoxFuture<'a, Result<Option<History>, Error>> {
        Box::pin(async move {
            let wanted = WantedHistory {
                kinds: query.kinds.iter().fold(0, |all, kind| all | *kind as i8),
                topics: query.topics.iter().copied().map(Into::into).collect(),
                group_ids: query.groups.iter().copied().map(Into::into).collect(),
                age_ms_max: query.age_max.as_millis().try_into().unwrap_or(i64::MAX),
                step_ms: query.step.as_millis().try_into().unwrap_or(i32::MAX),
                ..WantedHistory::default()
            };
            let report = match internals::explain_history(admin, wanted).await {
                Err(Error::Unsupported { .. }) => return Ok(None),
                report => report?,
            };
            let mut silent_brokers = report.silent_brokers;
            silent_brokers
                .extend(report.entries.iter().filter(|(_, said)| said.is_none()).map(|(broker, _)| broker));
            let answers: Vec<_> = report.entries.into_iter().filter_map(|(_, said)| said).collect();
            let Some(history) = History::merged(&answers) else { return Ok(None) };
            crate::brokers::add_fenced(admin, &mut silent_brokers).await?;
            Ok(Some(History { silent_brokers, ..history }))
        })
    }

    /// Brokers begin their intervals at the same multiples of their clocks' time. The bounds that all of them have are those of the result.
    fn merged(answers: &[ExplainedHistory]) -> Option<History> {
        let now_ms = *answers.iter().filter_map(|said| said.times_ms.last()).max()?;
        let first_ms = *answers.iter().filter_map(|said| said.times_ms.first()).min()?;
        let has = |said: &ExplainedHistory, ms: i64| {
            said.times_ms.first().is_none_or(|first| ms < *first) || said.times_ms.binary_search(&ms).is_ok()
        };
        let all = answers.iter().flat_map(|said| said.times_ms.iter().copied());
        let mut times_ms: Vec<i64> =
            all.filter(|ms| answers.iter().all(|said| has(said, *ms))).chain([first_ms, now_ms]).collect();
        times_ms.sort_unstable();
        times_ms.dedup();
        let mut history = History {
            times_ms,
            since_ms: answers.iter().map(|said| said.since_ms).max()?,
            is_incomplete: answers.iter().any(|said| said.incomplete),
            is_own_only: answers.iter().any(|said| said.own_only),
            ..History::default()
        };
        let mut all: Vec<_> =
            answers.iter().flat_map(|said| said.series.iter().map(|it| (&said.times_ms, it))).collect();
        // Of a level, the latest leader's value counts.
        all.sort_by_key(|(_, series)| series.since_ms);
        all.into_iter().for_each(|(times_ms, series)| history.add(times_ms, series));
        Some(history)
    }

    fn add(&mut self, times_ms: &[i64], said: &ExplainedSeries) {
        let Some(subject) = subject_of(said) else { return };
        let count = self.times_ms.len() - 1;
        let series = self.series.entry(subject).or_default();
        series.since_ms = series.since_ms.max(said.since_ms);
        for curve in &said.curves {
            let Some(measure) = Measure::from_code(curve.measure) else { continue };
            let values =
                series.curves.entry(measure).or_insert_with(|| vec![-i64::from(measure.is_level()); count]);
            for (end_ms, value) in times_ms.iter().skip(1).zip(&curve.values) {
                let index = self.times_ms[1..].partition_point(|bound| bound < end_ms);
                let Some(merged) = values.get_mut(index) else { continue };
                match measure.is_level() {
                    true if *value >= 0 => *merged = *value,
                    true => {}
                    false => *merged = merged.saturating_add(*value),
                }
            }
        }
    }

    /// Reports why figures that are taken from this history may be too low.
    pub fn report_omissions(&self) {
        if !self.silent_brokers.is_empty() {
            let ids: Vec<String> = self.silent_brokers.iter().map(i32::to_string).collect();
            let brokers = if ids.len() == 1 { "broker" } else { "brokers" };
            crate::omissions::report(format!(
                "no history from {brokers} {}, so the rates may be too low",
                ids.join(", ")
            ));
        }
        if self.is_incomplete {
            crate::omissions::report(
                "the least active entries are missing because the history reached a size limit",
            );
        }
    }

    pub fn now_ms(&self) -> i64 {
        self.times_ms.last().copied().unwrap_or(self.since_ms)
    }

    /// Since when all is known of a subject.
    pub fn known_since_ms(&self, subject: &Subject) -> i64 {
        self.series.get(subject).map_or(self.since_ms, |series| series.since_ms)
    }

    /// The begin, the end and the value of each interval. An unknown level is left out, and a count without a curve is 0.
    pub fn intervals(
        &self,
        subject: &Subject,
        measure: Measure,
    ) -> impl DoubleEndedIterator<Item = (i64, i64, i64)> + use<'_> {
        let values = self.series.get(subject).and_then(|series| series.curves.get(&measure));
        self.times_ms.windows(2).enumerate().filter_map(move |(index, bounds)| {
            let value = values.map_or(-i64::from(measure.is_level()), |values| values[index]);
            (value >= 0).then_some((bounds[0], bounds[1], value))
        })
    }

    /// A count's sum over the last intervals that cover `window`, and how long those are in ms.
    pub fn sum(&self, subject: &Subject, measure: Measure, window: Duration) -> (i64, i64) {
        let from_ms = self.now_ms().saturating_sub(window.as_millis().try_into().unwrap_or(i64::MAX));
        let recent = self.intervals(subject, measure).filter(|(_, end_ms, _)| *end_ms > from_ms);
        recent.fold((0, 0), |(sum, ms), (begin_ms, end_ms, value)| {
            (sum.saturating_add(value), ms + end_ms - begin_ms)
        })
    }

    /// A count for each second, over about `window`.
    pub fn rate(&self, subject: &Subject, measure: Measure, window: Duration) -> f64 {
        let (sum, ms) = self.sum(subject, measure, window);
        if ms > 0 { sum as f64 * 1000.0 / ms as f64 } else { 0.0 }
    }

    /// The end of the last interval in which something was counted.
    pub fn last_counted_ms(&self, subject: &Subject, measure: Measure) -> Option<i64> {
        self.intervals(subject, measure).rfind(|(.., value)| *value > 0).map(|(_, end_ms, _)| end_ms)
    }
}

fn subject_of(said: &ExplainedSeries) -> Option<Subject> {
    let place = || TopicPartition::new(&said.topic, said.partition_index);
    Some(match Kind::from_code(said.kind)? {
        Kind::Topic => Subject::Topic(said.topic.to_string()),
        Kind::Partition => Subject::Partition(place()),
        Kind::Group => Subject::Group(said.group_id.to_string()),
        Kind::GroupPartition => Subject::GroupPartition(said.group_id.to_string(), place()),
        Kind::Client => Subject::Client(ClientName {
            client_id: said.client_id.to_string(),
            user: said.principal.to_string(),
            host: said.host.to_string(),
        }),
    })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::explain_broker::ExplainedCurve;

    use super::*;

    fn answer(times_ms: &[i64], records: &[i64], ends: &[i64]) -> ExplainedHistory {
        let curve = |measure: Measure, values: &[i64]| ExplainedCurve {
            measure: measure as i8,
            values: values.to_vec(),
            ..Default::default()
        };
        let series = ExplainedSeries {
            kind: Kind::Partition as i8,
            topic: "t".into(),
            since_ms: times_ms[0],
            curves: vec![curve(Measure::RecordsIn, records), curve(Measure::LogEnd, ends)],
            ..Default::default()
        };
        ExplainedHistory {
            times_ms: times_ms.to_vec(),
            since_ms: times_ms[0],
            series: vec![series],
            ..Default::default()
        }
    }

    #[test]
    fn counts_of_two_leaders_add_up_and_the_later_one_has_the_levels() {
        let former = answer(&[0, 5000, 10_000, 15_000, 16_001], &[1, 2, 3, 0], &[1, 3, 6, 6]);
        let later = answer(&[12_000, 15_000, 16_000], &[4, 5], &[10, 15]);
        let history = History::merged(&[later, former]).unwrap();
        let subject = Subject::Partition(TopicPartition::new("t", 0));
        let values = |measure| Vec::from_iter(history.intervals(&subject, measure).map(|(.., value)| value));
        assert_eq!(history.times_ms, [0, 5000, 10_000, 15_000, 16_001]);
        assert_eq!(
            (values(Measure::RecordsIn), values(Measure::LogEnd)),
            (vec![1, 2, 7, 5], vec![1, 3, 10, 15])
        );
        assert_eq!((values(Measure::BytesOut), values(Measure::LogStart)), (vec![0; 4], vec![]));
        assert_eq!(history.sum(&subject, Measure::RecordsIn, Duration::from_secs(2)), (12, 6001));
        assert_eq!(history.known_since_ms(&subject), 12_000);
    }
}
