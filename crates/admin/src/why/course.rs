//! The course that a group has taken in the last hour: how long its records wait, whether it gains on its topics, and where it has jumped.
//! This file measures; the `rules` decide what is a finding.

mod rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ottla_client_sdk::internals::{SingleFetcher, commit_patience_ms, is_own_changelog};
use ottla_client_sdk::{Admin, DescribedGroup, GroupType, Isolation, Position, TopicPartition};

use super::backoff::Backoffs;
use super::shapes::{self, Curve, LASTING_MS, Point};
use super::topic_settings;
use crate::history::{HOUR, History, Kind, Measure, Query, Subject};
use crate::lag::{ConsumedPartition, first_record};
use crate::lookups::{Lookups, PATIENCE, briefly, checked};
use crate::omissions;

/// Of more partitions, coarser curves are asked for.
pub(super) const FINE_PARTITIONS_MAX: usize = 500;
/// The most topics of a group whose settings or records are looked up.
const CONFIGURED_TOPICS_MAX: usize = 20;
/// What happens in this many intervals repeats.
const REPEATS_MIN: usize = 3;
/// Attempts go on if the last is no older. Kubernetes restarts a program that crashes after five minutes at most.
pub(super) const ATTEMPTS_APART_MS_MAX: i64 = 360_000;
/// Attempts that fail are a finding after this time.
const FAILING_MS: i64 = 60_000;
/// A reader has a backlog if it commits records that have waited this long.
pub(super) const BACKLOG_MS: i64 = 15_000;
/// So many offsets at the end of a log may all be markers, such as one for each producer of a parallel sink.
const MARKERS_MAX: i64 = 32;
/// Trends are looked for in these windows; a group that commits rarely shows only in a long one.
const WINDOWS_MS: [i64; 3] = [LASTING_MS, 300_000, 900_000];

/// A group's curves.
pub(super) struct Course {
    id: String,
    is_share: bool,
    /// Not so the groups of Kafka Connect's workers and of schema registries, which never commit.
    reads_topics: bool,
    has_members: bool,
    /// How long a healthy reader of its kind may go without a commit.
    patience_ms: i64,
    /// See [`commit_interval_ms`].
    commit_interval_ms: i64,
    pub now_ms: i64,
    /// Since when the brokers know the group.
    pub since_ms: i64,
    /// Whether what the curves lack has not happened.
    pub is_complete: bool,
    members: Curve,
    joins: Curve,
    leaves: Curve,
    /// The partitions whose leaders have answered, in order.
    tracks: Vec<Track>,
    /// Of topics in which the group is behind, or has jumped.
    retention: BTreeMap<String, Retention>,
}

/// The curves of a partition, and of the group in it.
pub(super) struct Track {
    pub place: TopicPartition,
    member_id: Option<String>,
    offset: Option<i64>,
    /// The log start offset if it was looked up, or else 0.
    log_start: i64,
    /// The last stable offset.
    stable: i64,
    /// Whether a record is left to read; `None` if the log could not be examined.
    has_unread: Option<bool>,
    is_examination_attempted: bool,
    /// The offset of the first unread record, if it was looked up. Markers, aborted records and compacted ones may lie before it.
    first_unread: Option<i64>,
    /// See [`Backoffs::due_ms`].
    due_ms: Option<i64>,
    since_ms: i64,
    pub committed: Curve,
    commits: Curve,
    advanced: Curve,
    pub rewound: Curve,
    start: Curve,
    pub end: Curve,
    pub written: Curve,
    /// To all consumers, since a fetch names no group.
    pub sent: Curve,
}

#[derive(Default)]
struct Retention {
    is_compacted: bool,
    /// `None` if records are not deleted by their age.
    ms: Option<i64>,
    /// The partitions whose first unread record has had three quarters of that time.
    expiring: BTreeSet<i32>,
    /// For a share group, by how many offsets all groups have advanced in each third of [`LASTING_MS`].
    advanced_by_all: [f64; 3],
}

/// Records wait, and the offset stays where it is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    /// For how long somebody has been there to read them.
    pub ms: i64,
    /// Whether it began before the history does.
    pub is_longer: bool,
    /// Whether it may have done so, for example before the leader or the coordinator changed.
    may_be_longer: bool,
    /// How many offsets wait. It is 0 if all are markers of transactions.
    pub count: i64,
    pub restarts: i64,
    /// Commits of the same offset.
    recommits: i64,
}

/// How a lag changes, in offsets for each second.
#[derive(Clone, Copy, Debug)]
struct Trend {
    from: Point,
    to: Point,
    written: f64,
    read: f64,
}

impl Trend {
    fn is_growing(&self) -> bool {
        self.to.1 > self.from.1
    }
}

impl Course {
    /// `None` if the cluster keeps no history, or does not tell it soon, which is an omission.
    pub fn ask<'a>(
        admin: &'a Admin,
        group: &'a DescribedGroup,
        consumed: &'a [ConsumedPartition],
        backoffs: &'a Backoffs,
    ) -> BoxFuture<'a, Option<Course>> {
        Box::pin(async move {
            let histories = Course::histories(admin, &[(group, consumed)]).await;
            let [of_group, of_topics] = histories.map_err(omissions::report).ok()??;
            if of_group.silent_brokers.contains(&group.coordinator) {
                omissions::report(format!("the history of broker {} is unavailable", group.coordinator));
                return None;
            }
            let is_share = group.group_type == GroupType::Share;
            let mut course = Course::new(group, consumed, &of_group, &of_topics);
            course.set_backoffs(consumed, backoffs);
            let asked = course.topics().filter(|tracks| {
                is_share || tracks.iter().any(|it| course.is_behind(it) || course.skip(it).is_some())
            });
            let asked = asked.take(CONFIGURED_TOPICS_MAX).map(|tracks| course.ask_retention(admin, tracks));
            course.retention = join_all(asked).await.into_iter().flatten().collect();
            course.count_readers(&of_topics);
            course.find_first_unread(admin).await;
            Some(course)
        })
    }

    /// Looks up the record that the finding of each stuck topic names, if the user may read it.
    async fn find_first_unread(&mut self, admin: &Admin) {
        let fetcher = &SingleFetcher::for_lag(admin);
        let (mut seen, mut asked) = (BTreeSet::new(), Vec::new());
        for (track, _) in self.standstills() {
            // Partitions without a commit may be left to another finding.
            if seen.insert((track.place.topic.clone(), track.offset.is_some()))
                && track.has_unread == Some(true)
                && asked.len() < CONFIGURED_TOPICS_MAX
                && let Some(offset) = track.offset.or(track.start.last())
            {
                let place = track.place.clone();
                asked.push(async move {
                    let first = briefly(PATIENCE, first_record(fetcher, &place, offset)).await??;
                    Some((place, first.offset()))
                });
            }
        }
        let found: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
        for track in &mut self.tracks {
            track.first_unread = found.get(&track.place).copied();
        }
    }

    /// The histories of groups and of their topics, for [`Course::new`]; `None` if the cluster keeps none.
    pub fn histories<'a>(
        admin: &'a Admin,
        groups: &'a [(&DescribedGroup, &[ConsumedPartition])],
    ) -> BoxFuture<'a, Result<Option<[History; 2]>, String>> {
        let consumed = || groups.iter().flat_map(|(_, consumed)| *consumed);
        let (age_max, step) = match consumed().count() {
            ..=FINE_PARTITIONS_MAX => (HOUR, Duration::ZERO),
            _ => (HOUR / 6, Duration::from_secs(30)),
        };
        let ids: Vec<&str> = groups.iter().map(|(group, _)| group.id.as_str()).collect();
        let visible = consumed().filter(|it| it.end.is_some());
        let topics = Vec::from_iter(visible.map(|it| it.place.topic.as_str()).collect::<BTreeSet<_>>());
        let has_share = groups.iter().any(|(group, _)| group.group_type == GroupType::Share);
        Box::pin(async move {
            let kinds = [Kind::Group, Kind::GroupPartition];
            let query = Query { kinds: &kinds, groups: &ids, age_max, step, ..Query::default() };
            let of_groups = checked("the group's history", 2 * PATIENCE, History::ask(admin, &query)).await?;
            let Some(of_groups) = of_groups else { return Ok(None) };
            let kinds =
                if has_share { &[Kind::Partition, Kind::GroupPartition][..] } else { &[Kind::Partition] };
            let query = Query { kinds, topics: &topics, age_max, step, ..Query::default() };
            let of_topics = match topics.is_empty() {
                true => Some(History::default()),
                false => {
                    checked("the history of its topics", 2 * PATIENCE, History::ask(admin, &query)).await?
                }
            };
            Ok(of_topics.map(|of_topics| [of_groups, of_topics]))
        })
    }

    async fn ask_retention(&self, admin: &Admin, tracks: &[Track]) -> Option<(String, Retention)> {
        let topic = tracks.first()?.place.topic.to_string();
        let settings = topic_settings(admin, &topic).await?;
        let setting = |key: &str| settings.iter().find(|it| it.key == key)?.value.as_deref();
        let policy = setting("cleanup.policy")?;
        let ms = setting("retention.ms").and_then(|ms| ms.parse::<i64>().ok());
        let ms = ms.filter(|ms| *ms >= 0 && policy.contains("delete"));
        let mut retention =
            Retention { is_compacted: policy.contains("compact"), ms, ..Retention::default() };
        if let Some(due_ms) = ms.map(|ms| self.now_ms - ms / 4 * 3).filter(|due_ms| *due_ms > 0) {
            let behind = || tracks.iter().filter(|it| self.is_behind(it));
            let mut lookups = Lookups::partial(admin, PATIENCE);
            let leaders = lookups.leaders(&behind().map(|it| it.place.clone()).collect()).await.ok()?;
            let young =
                lookups.offsets(&leaders, Position::Timestamp(due_ms), Isolation::Committed).await.ok()?;
            let is_old = |it: &&Track| young.get(&it.place).map(|young| young.offset) > it.offset;
            retention.expiring = behind().filter(is_old).map(|it| it.place.partition).collect();
        }
        Some((topic, retention))
    }

    fn count_readers(&mut self, of_topics: &History) {
        for subject in of_topics.series.keys() {
            if let Subject::GroupPartition(_, place) = subject
                && let Some(retention) = self.retention.get_mut(place.topic.as_str())
            {
                let thirds = Curve::of(of_topics, subject, Measure::Advanced).thirds(self.now_ms);
                retention.advanced_by_all.iter_mut().zip(thirds).for_each(|(sum, third)| *sum += third);
            }
        }
    }

    pub fn new(
        group: &DescribedGroup,
        consumed: &[ConsumedPartition],
        of_group: &History,
        of_topics: &History,
    ) -> Course {
        let subject = Subject::Group(group.id.clone());
        let since_ms = of_group.known_since_ms(&subject);
        let inputs = consumed.iter().filter(|it| !is_own_changelog(&group.id, &it.place.topic));
        let tracks = inputs.filter_map(|it| {
            let own = Subject::GroupPartition(group.id.clone(), it.place.clone());
            let log = Subject::Partition(it.place.clone());
            Some(Track {
                place: it.place.clone(),
                member_id: it.member.as_ref().map(|member| member.id.clone()),
                offset: it.committed,
                log_start: it.readable.start,
                stable: it.end?,
                has_unread: if it.is_caught_up() {
                    Some(false)
                } else {
                    (it.readable.one_at >= Some(it.next())).then_some(true)
                },
                is_examination_attempted: it.readable.is_attempted,
                first_unread: None,
                due_ms: None,
                since_ms: since_ms.max(of_group.known_since_ms(&own)).max(of_topics.known_since_ms(&log)),
                committed: Curve::of(of_group, &own, Measure::Committed),
                commits: Curve::of(of_group, &own, Measure::Commits),
                advanced: Curve::of(of_group, &own, Measure::Advanced),
                rewound: Curve::of(of_group, &own, Measure::Rewound),
                start: Curve::of(of_topics, &log, Measure::LogStart),
                end: Curve::of(of_topics, &log, Measure::LogEnd),
                written: Curve::of(of_topics, &log, Measure::RecordsIn),
                sent: Curve::of(of_topics, &log, Measure::RecordsOut),
            })
        });
        let tracks: Vec<Track> = tracks.collect();
        Course {
            id: group.id.clone(),
            is_share: group.group_type == GroupType::Share,
            reads_topics: matches!(group.protocol_type.as_str(), "" | "consumer" | "share" | "streams"),
            has_members: !group.members.is_empty(),
            patience_ms: commit_patience_ms(&group.id, Some(group)),
            commit_interval_ms: commit_interval_ms(&tracks),
            now_ms: of_group.now_ms(),
            since_ms: tracks.iter().map(|it| it.since_ms).fold(since_ms, i64::max),
            is_complete: [of_group, of_topics]
                .iter()
                .all(|it| !it.is_incomplete && it.silent_brokers.is_empty()),
            members: Curve::of(of_group, &subject, Measure::Members),
            joins: Curve::of(of_group, &subject, Measure::Joins),
            leaves: Curve::of(of_group, &subject, Measure::Leaves),
            tracks,
            retention: BTreeMap::new(),
        }
    }

    pub fn set_backoffs(&mut self, consumed: &[ConsumedPartition], backoffs: &Backoffs) {
        let due: BTreeMap<_, _> =
            consumed.iter().filter_map(|it| Some((&it.place, backoffs.due_ms(it)?))).collect();
        self.tracks.iter_mut().for_each(|track| track.due_ms = due.get(&track.place).copied());
    }

    /// Whether the lag consists of records that are not due for their retry, or have only just become due.
    fn is_on_schedule(&self, track: &Track) -> bool {
        track.due_ms > Some(self.now_ms - BACKLOG_MS)
    }

    pub fn track(&self, place: &TopicPartition) -> Option<&Track> {
        self.tracks.binary_search_by(|it| it.place.cmp(place)).ok().map(|index| &self.tracks[index])
    }

    fn topics(&self) -> impl Iterator<Item = &[Track]> {
        self.tracks.chunk_by(|a, b| a.place.topic == b.place.topic)
    }

    /// Since when the group has had members without a break.
    fn attended_since_ms(&self) -> Option<i64> {
        let attended = self.members.0.iter().rev().take_while(|step| step.value > 0).last();
        let unchanged_ms = if self.members.0.is_empty() { self.since_ms } else { self.now_ms };
        self.has_members.then(|| attended.map_or(unchanged_ms, |step| step.end_ms))
    }

    /// When members began to come and go after a time, and how often they have come, if that goes on.
    fn restarts(&self, after_ms: i64) -> Option<(i64, i64)> {
        let first_ms = self.repeats_since_ms(&self.joins, after_ms)?;
        let leaves = self.leaves.total(first_ms - 1);
        (leaves >= 2).then(|| (first_ms, self.joins.total(after_ms).min(leaves + 1)))
    }

    /// The end of the first interval after a time in which something was counted, if that repeats and goes on.
    fn repeats_since_ms(&self, curve: &Curve, after_ms: i64) -> Option<i64> {
        let goes_on = curve.counted(self.now_ms - ATTEMPTS_APART_MS_MAX).next().is_some();
        let first = curve.counted(after_ms).next()?;
        (goes_on && curve.counted(after_ms).count() >= REPEATS_MIN).then_some(first.end_ms)
    }

    /// `None` if nothing waits or is due, nobody tries to read, or the history cannot tell.
    pub fn wait(&self, track: &Track) -> Option<Wait> {
        if track.due_ms > Some(self.now_ms) {
            return None;
        }
        let attended_ms = self.attended_since_ms().filter(|_| track.member_id.is_some());
        // Without an offset it may have begun at the end.
        let next = track.offset.or_else(|| track.end.around(attended_ms?))?;
        let count =
            Some(track.stable - next).filter(|count| *count > 0 && track.has_unread != Some(false))?;
        let moved_ms = track.moved_ms(self.now_ms);
        let (arrived_ms, markers) =
            track.arrival(next).map_or((None, 0), |(ms, markers)| (Some(ms), markers));
        let known_ms = moved_ms.max(arrived_ms).max(track.due_ms.filter(|ms| *ms > track.since_ms));
        let stands_ms = known_ms.unwrap_or(track.since_ms).max(track.since_ms);
        let restarts = self.restarts(stands_ms).filter(|_| !self.has_abandoned(track));
        // Where the log could not be examined, the history has to tell records from markers. It can do so after its first interval.
        let is_examined = track.has_unread.is_some() && track.offset.is_some();
        let are_markers_known =
            is_examined || (arrived_ms.is_some() && track.end.0.first().is_some_and(|it| it.value <= next));
        if !are_markers_known && count <= if restarts.is_some() { 1 } else { MARKERS_MAX } {
            return None;
        }
        let recommits_ms = self.repeats_since_ms(&track.commits, stands_ms);
        let tried_ms = [attended_ms, restarts.map(|(ms, _)| ms), recommits_ms].into_iter().flatten().min()?;
        Some(Wait {
            ms: self.now_ms - stands_ms.max(tried_ms),
            is_longer: known_ms.is_none() && tried_ms <= stands_ms + FAILING_MS,
            may_be_longer: arrived_ms <= Some(track.since_ms)
                && stands_ms.max(tried_ms) <= track.since_ms + FAILING_MS
                && track.advanced.total(track.since_ms) == 0
                && track.rewound.total(track.since_ms) == 0,
            count: if count <= markers && !is_examined { 0 } else { count },
            restarts: restarts.map_or(0, |(_, count)| count),
            recommits: recommits_ms.map_or(0, |_| track.commits.total(stands_ms)),
        })
    }

    /// Whether the group has an old offset in this topic, and has gone on to others.
    fn has_abandoned(&self, track: &Track) -> bool {
        let is_read = |it: &Track| it.member_id.is_some() || it.commits.total(0) > 0;
        let is_own = |it: &&Track| it.place.topic == track.place.topic;
        track.member_id.is_none()
            && !self.tracks.iter().filter(is_own).any(is_read)
            && self.tracks.iter().any(|it| !is_own(&it) && is_read(it))
    }

    /// How long records may wait in a partition: as long as for all groups of its kind, or twice as long as they usually do.
    pub fn patience_ms(&self, track: &Track) -> i64 {
        self.patience_ms.max(2 * track.usual_wait_ms().max(self.commit_interval_ms))
    }

    /// The partitions that stand still for so long that it is a finding, the longest verified standstill first.
    pub fn standstills(&self) -> Vec<(&Track, Wait)> {
        // A member that works through a backlog leaves its other partitions for later.
        let is_busy = |it: &&Track| {
            it.advanced_ms().is_some_and(|ms| self.now_ms - ms < LASTING_MS) && it.delay_ms() >= BACKLOG_MS
        };
        let busy: BTreeSet<_> = self.tracks.iter().filter(is_busy).map(|it| &it.member_id).collect();
        // A working application may never commit in one of its topics, such as one with state or settings.
        let committed_topics: BTreeSet<_> =
            self.tracks.iter().filter(|it| it.offset.is_some()).map(|it| &it.place.topic).collect();
        let advanced_ms = self.tracks.iter().filter_map(Track::advanced_ms).max();
        let is_side_input = |track: &Track, wait: &Wait| {
            !committed_topics.contains(&track.place.topic)
                && advanced_ms.is_some_and(|ms| self.now_ms - ms < wait.ms && self.restarts(ms).is_none())
        };
        let standing = self.tracks.iter().filter_map(|track| {
            let wait = self.wait(track).filter(|wait| wait.count > 0 && !track.is_overtaken())?;
            let limit_ms = match (wait.restarts, wait.recommits) {
                (0, _) if busy.contains(&track.member_id) => return None,
                (0, 0) => LASTING_MS.max(self.patience_ms(track)),
                (0, _) => FAILING_MS.max(self.patience_ms(track)),
                _ => FAILING_MS,
            };
            (wait.ms >= limit_ms && !is_side_input(track, &wait)).then_some((track, wait))
        });
        let mut standing: Vec<_> = standing.collect();
        standing.sort_by_key(|(track, wait)| (track.is_unverified(), -wait.ms));
        standing
    }

    /// Whether it has not read what was there half a minute ago.
    fn is_behind(&self, track: &Track) -> bool {
        let age_ms = |offset| self.now_ms - track.end.passing(offset).map_or(track.since_ms, |it| it.end_ms);
        let markers = |offset| track.arrival(offset).map_or(MARKERS_MAX, |(_, markers)| markers.max(1));
        track.offset.is_some_and(|offset| {
            track.has_unread.unwrap_or_else(|| track.stable - offset > markers(offset))
                && age_ms(offset) >= 2 * BACKLOG_MS
        })
    }

    /// How the lag of some partitions together changes, if they have a backlog. It is taken when an offset has advanced, so that the time
    /// between two commits does not count.
    fn trend(&self, tracks: &[&Track]) -> Option<Trend> {
        let tracks: Vec<&Track> = tracks.iter().copied().filter(|it| !self.is_on_schedule(it)).collect();
        if !tracks.iter().any(|it| it.delay_ms() >= BACKLOG_MS && it.has_unread != Some(false)) {
            return None;
        }
        let times: BTreeSet<i64> =
            tracks.iter().flat_map(|it| it.committed.rises().map(|(_, step)| step.end_ms)).collect();
        let lag = |it: &&Track, ms| Some((it.end.around(ms)? - it.committed.around(ms)?).max(0));
        let points = times.into_iter().map(|ms| (ms, tracks.iter().filter_map(|it| lag(it, ms)).sum()));
        let points: Vec<Point> = points.collect();
        let measured = |(from, to): (Point, Point)| {
            let rate = |level: fn(&Track) -> &Curve| {
                let rise = |it: &&Track| Some(level(it).around(to.0)? - level(it).around(from.0)?);
                tracks.iter().filter_map(rise).sum::<i64>() as f64 * 1000.0 / (to.0 - from.0).max(1) as f64
            };
            let (written, read) = (rate(|it| &it.end), rate(|it| &it.committed));
            let is_clear = (written - read).abs() >= 0.1 * written.max(read) && (to.1 - from.1).abs() >= 20;
            (is_clear && to.0 - from.0 >= BACKLOG_MS).then_some(Trend { from, to, written, read })
        };
        WINDOWS_MS.into_iter().find_map(|window_ms| {
            let growing = shapes::climb(&points, self.now_ms, window_ms).and_then(measured);
            let sinking = shapes::descent(&points, self.now_ms - window_ms).and_then(measured);
            growing.or(sinking.filter(|it| self.now_ms - it.to.0 <= window_ms / 3))
        })
    }

    /// In how many milliseconds it will have read everything, if it is catching up.
    pub fn catch_up_ms(&self) -> Option<i64> {
        let trend = self.trend(&Vec::from_iter(&self.tracks)).filter(|it| it.read > it.written)?;
        // A partition without a commit has not had its turn yet.
        let next = |it: &Track| it.offset.or(it.start.last()).unwrap_or(0).max(it.log_start);
        let unread = self.tracks.iter().filter(|it| it.offset.is_some() || it.member_id.is_some());
        let lag: i64 = unread.map(|it| (it.stable - next(it)).max(0)).sum();
        self.standstills().is_empty().then(|| (lag as f64 * 1000.0 / (trend.read - trend.written)) as i64)
    }

    /// Whether it is away for no longer than it was before, as batch jobs are, and Flink between its checkpoints.
    fn keeps_its_rhythm(&self) -> bool {
        let is_due = |it: &Track, ms| self.now_ms - ms > 2 * it.usual_wait_ms();
        self.tracks.iter().any(|it| it.advanced_ms().is_some_and(|ms| !is_due(it, ms)))
    }

    /// The last time that the offset went forward over more records than brokers had sent to anybody.
    fn skip(&self, track: &Track) -> Option<Skip> {
        // The offsets of a group that nobody joins may be copies of those in another cluster.
        let is_joined = self.has_members || self.members.total(0) > 0 || self.joins.total(0) > 0;
        if !self.is_complete || !is_joined {
            return None;
        }
        let recent = track.committed.rises().rev();
        recent.take_while(|(_, step)| self.now_ms - step.end_ms <= rules::JUMP_AGE_MS_MAX).find_map(
            |(from, step)| {
                let count = track.unsent(from, step.value, step.end_ms);
                let is_deleted = track.start.around(step.end_ms) > Some(from);
                let skip = Skip { at_ms: step.end_ms, from, to: step.value, count, is_deleted };
                (count >= rules::JUMP_MIN.max((step.value - from) / 10)).then_some(skip)
            },
        )
    }
}

/// The usual time between two commits of a group, which also applies to partitions that rarely get a record.
/// It counts only as far as records have waited, since many clients do not commit while they are idle.
fn commit_interval_ms(tracks: &[Track]) -> i64 {
    let commits = tracks.iter().flat_map(|it| it.commits.counted(0)).map(|it| (it.begin_ms, it.end_ms));
    let commits = Vec::from_iter(commits.collect::<BTreeSet<_>>());
    let gap_ms = recent_median(commits.windows(2).map(|pair| pair[1].0 - pair[0].1).collect());
    gap_ms.min(tracks.iter().map(Track::usual_wait_ms).max().unwrap_or(0))
}

/// The median of the last five values; 0 if there are none.
fn recent_median(mut values: Vec<i64>) -> i64 {
    let mut recent = values.split_off(values.len().saturating_sub(5));
    recent.sort_unstable();
    recent.get(recent.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

#[derive(Clone, Copy, Debug)]
struct Skip {
    at_ms: i64,
    from: i64,
    to: i64,
    /// At least so many were not read.
    count: i64,
    is_deleted: bool,
}

impl Track {
    /// When the offset took its value; `None` if that was before the history.
    fn moved_ms(&self, now_ms: i64) -> Option<i64> {
        let step = self.committed.standstill()?;
        if self.offset.is_some_and(|offset| offset != step.value) {
            return Some(now_ms);
        }
        let is_first = self.committed.0.first() == Some(&step);
        // A level that appears while brokers watch is that of a first commit.
        let is_new = step.begin_ms > self.since_ms || self.advanced.sum(step.begin_ms, step.end_ms) > 0.0;
        let is_committed = self.commits.sum(step.begin_ms, step.end_ms) > 0.0;
        (!is_first || is_new || is_committed).then_some(step.end_ms)
    }

    /// When the offset last went forward, or was first committed. In a share group, when a record was last settled.
    pub fn advanced_ms(&self) -> Option<i64> {
        let first = self.committed.0.first().filter(|it| self.commits.sum(it.begin_ms, it.end_ms) > 0.0);
        let is_net = |step: &&shapes::Step| step.value as f64 > self.rewound.sum(step.begin_ms, step.end_ms);
        self.advanced.counted(0).rfind(is_net).or(first).map(|step| step.end_ms)
    }

    /// When the record at an offset could first be read, and how many markers of transactions have been written since. `None` if that
    /// was before the history.
    fn arrival(&self, offset: i64) -> Option<(i64, i64)> {
        let passing = self.end.passing(offset)?;
        let index = self.end.0.partition_point(|step| step.end_ms < passing.end_ms);
        let written = |to_ms| self.written.sum(passing.begin_ms, to_ms).round() as i64;
        let before = match index.checked_sub(1) {
            Some(earlier) => self.end.0[earlier].value,
            None => Some(passing.value - written(passing.end_ms)).filter(|before| *before <= offset)?,
        };
        let markers = |step: &shapes::Step| step.value - before - written(step.end_ms);
        let count = self.end.0.last().map_or(0, markers).max(0);
        // A record of a transaction can be read after its marker. The first marker may be that of the transaction before.
        let readable = self.end.0[index..].iter().find(|step| count == 0 || markers(step) >= count.min(2));
        Some((readable.unwrap_or(&passing).end_ms, count))
    }

    /// How long records have waited for each of the last few commits, in the median.
    fn usual_wait_ms(&self) -> i64 {
        let mut moved_ms = self.committed.0.first().map_or(0, |step| step.end_ms);
        let waits = self.committed.rises().map(|(from, step)| {
            let arrived_ms = self.end.passing(from).map_or(step.end_ms, |it| it.end_ms);
            // Of a long interval it is unknown when in it the commit came.
            (step.begin_ms - std::mem::replace(&mut moved_ms, step.end_ms).max(arrived_ms)).max(0)
        });
        recent_median(waits.collect())
    }

    /// How long the first record that it left unread had waited when the offset last advanced.
    fn delay_ms(&self) -> i64 {
        let delay_ms = self.committed.rises().next_back().and_then(|(_, step)| {
            // The offset after it may be a marker.
            Some(step.begin_ms - self.end.passing(step.value.saturating_add(1))?.end_ms)
        });
        delay_ms.unwrap_or(0)
    }

    /// Whether the examination of the log ended before it could tell if a record is left.
    fn is_unverified(&self) -> bool {
        self.is_examination_attempted && self.has_unread.is_none()
    }

    fn is_overtaken(&self) -> bool {
        self.offset.is_some() && self.offset < self.start.last()
    }

    /// How many of the offsets `from..to` nobody can have got by a time: what was written after some moment has to be sent after it.
    fn unsent(&self, from: i64, to: i64, by_ms: i64) -> i64 {
        // The clocks of the leader and the coordinator may differ a little.
        let lacking = |ms: i64, end: i64| to - from.max(end) - self.sent.sum(ms, by_ms + 1000).ceil() as i64;
        let known = self.end.0.iter().filter(|step| step.end_ms < by_ms);
        // A consumer may still have records that it fetched before the history begins.
        let is_usual = self
            .committed
            .rises()
            .any(|(other, step)| other != from && step.value - other >= (to - from) / 10);
        let is_all_known =
            self.arrival(from).is_some() || by_ms - self.since_ms > ATTEMPTS_APART_MS_MAX && !is_usual;
        let whole = is_all_known.then(|| lacking(0, from));
        let is_in_log = self.end.last() >= Some(to);
        known
            .map(|step| lacking(step.end_ms, step.value))
            .chain(whole)
            .max()
            .filter(|_| is_in_log)
            .unwrap_or(0)
    }
}
