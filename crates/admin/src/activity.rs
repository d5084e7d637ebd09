//! Who writes, who reads and who gets on: topics, groups and clients with their rates over a window. They come from the brokers'
//! [history](crate::history). Kafka has none, so there the counters that it does report are sampled.

mod samples;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{Admin, Error, GroupListing, Isolation, Position, Topic, TopicPartition};
use serde::Serialize;

pub use self::samples::Samples;
use self::samples::{Counter, Sample};
use crate::history::{HOUR, History, Kind, Measure, Query, Subject};
use crate::lag::{self, Lag, ListedGroup};
use crate::lookups::{Leaders, Lookups, PATIENCE, briefly};
use crate::omissions;
use crate::times::now_ms;
use crate::why::stuck::{GroupStatuses, StatusFields};

/// What to say where [`clients`] has no answer.
pub const NO_CLIENTS: &str = "this cluster does not report client activity: that requires a recent release of Ottla with the history enabled";

/// Consumers commit every 5 s by default, and the lag goes up and down by what they read in between.
const COMMIT_PAUSE_MS: i64 = 6000;
/// The hour of a topic takes some kilobytes. Of more topics only the window is asked for, which is too short to tell every last use.
const WHOLE_HOUR_TOPICS_MAX: usize = 500;

/// Rows in the order of their names.
#[derive(Clone, Debug)]
pub struct Activity<Row> {
    pub rows: Vec<Row>,
    pub coverage: Coverage,
}

/// What the rows rest on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The cluster has no history, so the rates come from [`Samples`].
    pub is_sampled: bool,
    /// The time that the rates are averages of. It is 0 after a first sample, when there are no rates yet.
    pub window_ms: i64,
    /// Since when all is known, at most as far back as was looked.
    pub since_ms: i64,
}

impl Coverage {
    fn of(history: &History, window: Duration) -> Coverage {
        let now_ms = history.now_ms();
        let from_ms = now_ms.saturating_sub(millis(window));
        let begin_ms = history.times_ms.iter().rfind(|ms| **ms <= from_ms).or(history.times_ms.first());
        history.report_omissions();
        let window_ms = begin_ms.map_or(0, |begin_ms| now_ms - begin_ms);
        Coverage { is_sampled: false, window_ms, since_ms: history.since_ms }
    }

    fn per_second(&self, count: i64) -> Option<f64> {
        // Three decimals show one record in a quarter of an hour.
        (self.window_ms > 0).then(|| (count as f64 * 1e6 / self.window_ms as f64).round() / 1000.0)
    }
}

/// `None` is unknown. The names of the fields of this and the other rows are those of `ottla top` in JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct TopicActivity {
    pub topic: String,
    pub is_internal: bool,
    pub records_in_per_second: Option<f64>,
    pub bytes_in_per_second: Option<f64>,
    pub records_out_per_second: Option<f64>,
    pub bytes_out_per_second: Option<f64>,
    /// The end of the last interval with a write; `None` if there was none since [`Coverage::since_ms`].
    pub last_write_ms: Option<i64>,
    pub last_read_ms: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct GroupActivity {
    pub group: String,
    pub group_type: &'static str,
    pub state: Option<String>,
    pub members: Option<usize>,
    /// By how much its committed offsets advance.
    pub offsets_per_second: Option<f64>,
    pub lag: Option<i64>,
    /// The sum of those partitions whose lag is known.
    pub lag_min: Option<i64>,
    /// Like `lag` and `lag_min`, for [`Lag::unread`].
    pub unread: Option<i64>,
    pub unread_min: Option<i64>,
    #[serde(flatten)]
    pub status: StatusFields,
    /// Negative while it catches up.
    pub lag_change_per_second: Option<f64>,
    pub lag_trend: Option<Trend>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Trend {
    Rising,
    /// It changes by no more than it does between two commits.
    Steady,
    Falling,
}

/// All connections with one client id, user and address.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ClientActivity {
    pub client_id: String,
    pub user: String,
    pub host: String,
    pub records_in_per_second: f64,
    pub bytes_in_per_second: f64,
    pub records_out_per_second: f64,
    pub bytes_out_per_second: f64,
    /// `None` if it has written nothing.
    pub records_per_batch: Option<f64>,
    /// In the window.
    pub new_connections: i64,
    pub new_producer_ids: i64,
    /// The part of the window, from 0 to 1, for which quotas have held it back. The times of its connections add up.
    pub throttled_share: f64,
}

/// All topics that the user may describe, also idle ones. `samples` is only used for Kafka; keep it for the next call.
///
/// # Errors
/// Errors that keep all brokers from answering.
pub fn topics<'a>(
    admin: &'a Admin,
    window: Duration,
    samples: &'a mut Samples,
) -> BoxFuture<'a, Result<Activity<TopicActivity>, Error>> {
    Box::pin(async move {
        let topics = admin.list_topics().await?;
        let age_max = if topics.len() <= WHOLE_HOUR_TOPICS_MAX { HOUR } else { window };
        let query = Query { kinds: &[Kind::Topic], age_max, ..Query::default() };
        let mut activity = match History::ask(admin, &query).await? {
            Some(history) => remembered_topics(&topics, &history, window),
            None => sampled_topics(admin, &topics, window, samples).await?,
        };
        activity.rows.sort_by(|a, b| a.topic.cmp(&b.topic));
        Ok(activity)
    })
}

fn remembered_topics(topics: &[Topic], history: &History, window: Duration) -> Activity<TopicActivity> {
    let window = known_part(window, history);
    let coverage = Coverage::of(history, window);
    let rows = topics.iter().map(|topic| {
        let subject = Subject::Topic(topic.name.to_string());
        let rate = |measure| coverage.per_second(history.sum(&subject, measure, window).0);
        TopicActivity {
            topic: topic.name.to_string(),
            is_internal: topic.is_internal,
            records_in_per_second: rate(Measure::RecordsIn),
            bytes_in_per_second: rate(Measure::BytesIn),
            records_out_per_second: rate(Measure::RecordsOut),
            bytes_out_per_second: rate(Measure::BytesOut),
            last_write_ms: history.last_counted_ms(&subject, Measure::BytesIn),
            last_read_ms: history.last_counted_ms(&subject, Measure::BytesOut),
        }
    });
    Activity { rows: rows.collect(), coverage }
}

async fn sampled_topics(
    admin: &Admin,
    topics: &[Topic],
    window: Duration,
    samples: &mut Samples,
) -> Result<Activity<TopicActivity>, Error> {
    let mut lookups = Lookups::partial(admin, PATIENCE);
    let (leaders, mut sample) = (Leaders::of(topics), Sample::at(now_ms()));
    let (ends, directories) = tokio::join!(
        lookups.offsets(&leaders, Position::End, Isolation::Uncommitted),
        briefly(PATIENCE, admin.describe_log_directories()),
    );
    let ends = ends?;
    let sizes: BTreeMap<_, _> = (directories.iter().flatten())
        .flat_map(|it| it.replicas.iter().map(|(place, bytes)| ((place, it.broker), *bytes)))
        .collect_map();
    for topic in topics {
        for partition in &topic.partitions {
            let place = TopicPartition { topic: topic.name.clone(), partition: partition.index };
            // A new topic of the same name has new counters, and so has a new leader for its size.
            let key = (topic.id, partition.index);
            if let Some(end) = ends.get(&place) {
                sample.add(&topic.name, Counter::Records, key, end.offset);
            }
            if let Some(bytes) = partition.leader.and_then(|leader| sizes.get(&(&place, leader))) {
                sample.add(&topic.name, Counter::Bytes, (key, partition.leader), *bytes);
            }
        }
    }
    let coverage = samples.add(sample, window);
    if directories.is_none() {
        omissions::report("the brokers did not report log sizes, so byte rates are unknown");
    }
    let rows = topics.iter().map(|topic| {
        let rate = |counter| coverage.per_second(samples.growth(&topic.name, counter)?);
        TopicActivity {
            topic: topic.name.to_string(),
            is_internal: topic.is_internal,
            records_in_per_second: rate(Counter::Records),
            bytes_in_per_second: rate(Counter::Bytes),
            ..TopicActivity::default()
        }
    });
    Ok(Activity { rows: rows.collect(), coverage })
}

/// All groups that the user may describe. `samples` is as for [`topics`].
///
/// # Errors
/// Errors that keep a broker from listing its groups.
pub fn groups<'a>(
    admin: &'a Admin,
    window: Duration,
    samples: &'a mut Samples,
) -> BoxFuture<'a, Result<Activity<GroupActivity>, Error>> {
    Box::pin(async move {
        let query = Query { kinds: &[Kind::Group, Kind::Partition], age_max: window, ..Query::default() };
        let (groups, history) = tokio::try_join!(admin.list_groups(), History::ask(admin, &query))?;
        let mut lookups = Lookups::partial(admin, PATIENCE);
        let at_ms = now_ms();
        let groups = Vec::from_iter(&groups);
        let listed = lag::of_groups(&mut lookups, &groups).await?;
        let GroupStatuses { statuses, .. } = GroupStatuses::of(admin, &groups, Some(&listed)).await;
        let window = history.as_ref().map_or(window, |history| known_part(window, history));
        let coverage = match &history {
            Some(history) => Coverage::of(history, window),
            None => samples.add(sample_of_groups(&listed, at_ms), window),
        };
        let rows = groups.iter().map(|group| {
            let listed = listed.get(&group.id);
            let progress = match &history {
                Some(history) => remembered_progress(history, &group.id, listed, window),
                None => Progress {
                    advanced: samples.growth(&group.id, Counter::Committed),
                    lag_change: samples.growth(&group.id, Counter::Lag),
                    window_ms: coverage.window_ms,
                },
            };
            GroupActivity { status: statuses.get(&group.id).into(), ..group_row(group, listed, progress) }
        });
        Ok(Activity { rows: rows.collect(), coverage })
    })
}

/// What a group has done in the window, in offsets.
struct Progress {
    advanced: Option<i64>,
    lag_change: Option<i64>,
    window_ms: i64,
}

fn sample_of_groups(groups: &BTreeMap<String, ListedGroup>, at_ms: i64) -> Sample {
    let mut sample = Sample::at(at_ms);
    for (id, group) in groups {
        for partition in &group.partitions {
            for (counter, value) in
                [(Counter::Committed, partition.committed), (Counter::Lag, partition.unread())]
            {
                let Some(value) = value else { continue };
                sample.add(id, counter, &partition.place, value);
            }
        }
    }
    sample
}

fn remembered_progress(
    history: &History,
    id: &str,
    listed: Option<&ListedGroup>,
    window: Duration,
) -> Progress {
    let group = Subject::Group(id.to_owned());
    // After a change of coordinator or leader, earlier commits or writes are missing, which would look like a jump of the lag.
    let logs = listed.iter().flat_map(|it| &it.partitions).map(|it| Subject::Partition(it.place.clone()));
    let since_ms =
        logs.map(|log| history.known_since_ms(&log)).fold(history.known_since_ms(&group), i64::max);
    let window = window.min(Duration::from_millis((history.now_ms() - since_ms).max(1).unsigned_abs()));
    let [(advanced, window_ms), (rewound, _)] =
        [Measure::Advanced, Measure::Rewound].map(|it| history.sum(&group, it, window));
    let lag_change = listed.map(|listed| {
        let measured = listed.partitions.iter().filter(|partition| partition.lag().is_some());
        let written: i64 = measured.map(|partition| log_growth(history, &partition.place, window)).sum();
        written.saturating_add(rewound).saturating_sub(advanced)
    });
    Progress { advanced: Some(advanced), lag_change, window_ms }
}

/// The markers of transactions take offsets too, so the log's end counts from where it is known, and the records only before.
fn log_growth(history: &History, place: &TopicPartition, window: Duration) -> i64 {
    let subject = Subject::Partition(place.clone());
    let from_ms = history.now_ms().saturating_sub(millis(window));
    let recent = |measure| history.intervals(&subject, measure).filter(|(_, end_ms, _)| *end_ms > from_ms);
    let ends = recent(Measure::LogEnd).next().zip(recent(Measure::LogEnd).next_back());
    let (known_ms, growth) =
        ends.map_or((i64::MAX, 0), |((_, end_ms, first), (.., last))| (end_ms, (last - first).max(0)));
    let before = recent(Measure::RecordsIn).filter(|(_, end_ms, _)| *end_ms <= known_ms);
    growth + before.map(|(.., records)| records).sum::<i64>()
}

fn group_row(group: &GroupListing, listed: Option<&ListedGroup>, progress: Progress) -> GroupActivity {
    let coverage = Coverage { window_ms: progress.window_ms, ..Coverage::default() };
    let unread = listed.map(|listed| Lag::unread(&listed.partitions)).unwrap_or_default();
    let lag = listed.map(|listed| Lag::in_records(&listed.partitions)).unwrap_or_default();
    // A new group has not been behind by what was written before its first commit.
    let change = progress.lag_change.zip(unread.least()).map(|(change, lag)| change.min(lag));
    let trend = change.filter(|_| coverage.window_ms > 0).map(|change| {
        let ripple = progress.advanced.unwrap_or(0).saturating_mul(COMMIT_PAUSE_MS) / coverage.window_ms;
        match change {
            _ if change.abs() <= ripple => Trend::Steady,
            1.. => Trend::Rising,
            _ => Trend::Falling,
        }
    });
    GroupActivity {
        group: group.id.clone(),
        group_type: group.group_type.name(),
        state: group.state.clone(),
        members: listed.map(|listed| listed.members),
        offsets_per_second: progress.advanced.and_then(|advanced| coverage.per_second(advanced)),
        lag: lag.exact(),
        lag_min: lag.least(),
        unread: unread.exact(),
        unread_min: unread.least(),
        status: StatusFields::default(),
        lag_change_per_second: change.and_then(|change| coverage.per_second(change)),
        lag_trend: trend,
    }
}

/// The clients that have done something in the window; `None` for a cluster without a history, see [`NO_CLIENTS`].
///
/// # Errors
/// Errors that keep all brokers from answering.
pub async fn clients(admin: &Admin, window: Duration) -> Result<Option<Activity<ClientActivity>>, Error> {
    let query = Query { kinds: &[Kind::Client], age_max: window, ..Query::default() };
    Ok(History::ask(admin, &query).await?.map(|history| remembered_clients(&history, window)))
}

/// Like [`clients`], from a history that is at hand.
pub fn remembered_clients(history: &History, window: Duration) -> Activity<ClientActivity> {
    let window = known_part(window, history);
    let coverage = Coverage::of(history, window);
    if history.is_own_only {
        omissions::report(
            "other users' clients are not shown: that requires the Describe permission on the cluster",
        );
    }
    let rows = history.series.iter().filter_map(|(subject, series)| {
        let Subject::Client(name) = subject else { return None };
        let sum = |measure| history.sum(subject, measure, window).0;
        let rate = |measure| coverage.per_second(sum(measure)).unwrap_or(0.0);
        let batches = sum(Measure::BatchesIn);
        series.curves.keys().any(|measure| sum(*measure) > 0).then(|| ClientActivity {
            client_id: name.client_id.clone(),
            user: name.user.clone(),
            host: name.host.clone(),
            records_in_per_second: rate(Measure::RecordsIn),
            bytes_in_per_second: rate(Measure::BytesIn),
            records_out_per_second: rate(Measure::RecordsOut),
            bytes_out_per_second: rate(Measure::BytesOut),
            records_per_batch: (batches > 0)
                .then(|| (sum(Measure::RecordsIn) as f64 * 10.0 / batches as f64).round() / 10.0),
            new_connections: sum(Measure::Connections),
            new_producer_ids: sum(Measure::ProducerIds),
            throttled_share: (rate(Measure::ThrottledMs).round() / 1000.0).min(1.0),
        })
    });
    Activity { rows: rows.collect(), coverage }
}

/// When a topic was last used. The names of the fields are those of `ottla topic list` in JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LastUse {
    /// `None` if the brokers remember no write, and the topic has no record with a timestamp.
    pub last_write_ms: Option<i64>,
    /// The brokers remember no write, so the time is the highest timestamp of a record, which its producer may have chosen.
    pub is_record_timestamp: bool,
    /// `None` is unknown: there was none since [`Coverage::since_ms`], or the cluster does not tell.
    pub last_read_ms: Option<i64>,
}

/// A row for each of the topics, in their order.
///
/// # Errors
/// Errors that keep all brokers from answering.
pub fn last_uses<'a>(
    admin: &'a Admin,
    topics: &'a [&'a Topic],
) -> BoxFuture<'a, Result<Activity<LastUse>, Error>> {
    Box::pin(async move {
        let query = Query { kinds: &[Kind::Topic], age_max: HOUR, ..Query::default() };
        let history = History::ask(admin, &query).await?;
        let last = |topic: &Topic, measure| {
            history.as_ref()?.last_counted_ms(&Subject::Topic(topic.name.to_string()), measure)
        };
        let quiet = topics.iter().copied().filter(|topic| last(topic, Measure::BytesIn).is_none());
        let mut lookups = Lookups::partial(admin, PATIENCE);
        let found =
            lookups.offsets(&Leaders::of(quiet), Position::MaxTimestamp, Isolation::Uncommitted).await?;
        let mut newest: BTreeMap<&str, BTreeSet<i64>> = BTreeMap::new();
        for (place, found) in &found {
            newest.entry(&place.topic).or_default().extend(found.timestamp_ms.filter(|ms| *ms >= 0));
        }
        let rows = topics.iter().map(|topic| {
            let timestamp_ms = newest.get(topic.name.as_str()).and_then(BTreeSet::last).copied();
            LastUse {
                last_write_ms: last(topic, Measure::BytesIn).or(timestamp_ms),
                is_record_timestamp: timestamp_ms.is_some(),
                last_read_ms: last(topic, Measure::BytesOut),
            }
        });
        let coverage = match &history {
            Some(history) => Coverage::of(history, HOUR),
            None => Coverage { is_sampled: true, since_ms: now_ms(), ..Coverage::default() },
        };
        Ok(Activity { rows: rows.collect(), coverage })
    })
}

/// The part of the window that all brokers remember. Rates over the time before a broker's start would be too low.
fn known_part(window: Duration, history: &History) -> Duration {
    window.min(Duration::from_millis((history.now_ms() - history.since_ms).max(1).unsigned_abs()))
}

fn millis(time: Duration) -> i64 {
    time.as_millis().try_into().unwrap_or(i64::MAX)
}
