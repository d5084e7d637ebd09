//! Whether each partition of a group makes progress. Progress is an offset that advances, never a commit as such. The brokers' history
//! shows that at once; without one, offsets have to be watched.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::{commit_patience_ms, counted, option};
use ottla_client_sdk::{
    Admin, Cause, Client, DescribedGroup, Error, GroupExplanation, GroupType, Isolation,
    PartitionExplanation, Position,
};
use tokio::time::Instant;

use super::added::Added;
use super::backoff::Backoffs;
use super::course::{Course, Wait};
use super::stuck::Status;
use super::{Finding, SHORT_HISTORY_MS, client_errors, dead_letters, hindrance, is_disconnected, span};
use crate::lag::{self, ConsumedPartition};
use crate::lookups::{Lookups, PATIENCE};
use crate::omissions;
use crate::times::now_ms;

/// Clients commit every 5 seconds by default. Where no history tells, partitions are watched for this long.
pub const COMMITS_APART_MAX: Duration = Duration::from_secs(6);
/// How often committed offsets are checked meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long a partition may wait for its turn while its reader has no backlog elsewhere.
const TURN_MAX: Duration = Duration::from_secs(300);
pub(super) const UNASSIGNED: &str =
    "the partition is not assigned yet: consumers notice added partitions when they refresh their metadata";

/// Whether a group gets further in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Moving,
    Done,
    /// It makes no progress now, but not for long enough to be stuck, or no consumer is trying.
    Waiting,
    Stuck,
    /// Only [`Why::watch`] can tell.
    Unknown,
}

impl Progress {
    /// For people.
    pub fn label(self) -> &'static str {
        if self == Progress::Waiting { "waiting" } else { self.name() }
    }

    /// For programs; it does not change.
    pub fn name(self) -> &'static str {
        match self {
            Progress::Moving => "moving",
            Progress::Done => "done",
            Progress::Waiting | Progress::Stuck => "stuck",
            Progress::Unknown => "unknown",
        }
    }
}

/// What is known of a group.
pub struct Why {
    pub group: DescribedGroup,
    /// `None` if the broker keeps no explanations.
    pub explanation: Option<GroupExplanation>,
    pub partitions: Vec<WatchedPartition>,
    /// `None` if the brokers keep no history.
    course: Option<Course>,
    added: Added,
    dead_letters: Option<Finding>,
    client_errors: Option<Finding>,
}

/// What the history says of a group, besides findings.
pub struct Outlook {
    /// Since when the brokers know the group and its partitions.
    pub known_since_ms: i64,
    /// How long it will take to read its backlog, if it is catching up.
    pub catch_up_ms: Option<i64>,
    /// Both for people, as far as they are worth saying.
    pub sentences: Vec<String>,
}

impl Why {
    /// # Errors
    /// A group that does not exist; errors that keep brokers from answering.
    pub fn ask<'a>(
        client: &'a Client,
        lookups: &'a mut Lookups<'_>,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Why, Error>> {
        Box::pin(async move {
            let admin = &client.admin();
            let explanation = match admin.explain_group(id).await {
                Err(Error::Unsupported { .. }) => None,
                explanation => Some(explanation?),
            };
            let group = admin.describe_group(id).await?;
            let now_ms = now_ms();
            let consumed = lag::of_group(lookups, &group).await?;
            let backoffs = Backoffs::of(admin, &consumed).await;
            let asked_ms = crate::times::now_ms();
            let course = Course::ask(admin, &group, &consumed, &backoffs).await;
            let skew_ms = course.as_ref().map_or(0, |course| course.now_ms - asked_ms);
            let added =
                Added::ask(admin, &group, explanation.as_ref(), &consumed, course.as_ref(), skew_ms).await;
            added.unchecked.iter().for_each(omissions::report);
            let dead_letters =
                if group.group_type == GroupType::Share { dead_letters::find(admin, id).await } else { None };
            let mut why =
                Why { added, dead_letters, ..Why::new(group, explanation, consumed, course, now_ms) };
            why.find_retries(&backoffs, now_ms);
            why.find_old_records(admin, now_ms).await;
            why.find_turns();
            if let Some(explanation) = &why.explanation
                && why.partitions.iter().any(|it| it.is_stuck == Some(true) || !(it.is_done() || it.moves()))
            {
                why.client_errors = client_errors::find(admin, &why.group, explanation).await;
            }
            Ok(why)
        })
    }

    /// Adds the findings of the group's history to those of [`super::group::findings`], and removes what it refutes. Leading findings
    /// that are [final](Why::is_final) stay the first. The findings also correct the reasons of [`Why::verdict`].
    pub fn revise(&mut self, findings: &mut Vec<Finding>) {
        if let Some(errors) = &self.client_errors {
            if !errors.is_hint {
                findings.retain(|it| !assumes_unread_records(it));
                let first_hint = findings.iter().position(|it| it.is_hint).unwrap_or(findings.len());
                findings.insert(first_hint, errors.clone());
            } else if self.partitions.iter().any(|it| it.is_stuck == Some(true))
                || (errors.cause == Cause::TransactionalIdExpired
                    && findings.iter().any(assumes_unread_records))
            {
                findings.push(errors.clone());
            }
        }
        self.partitions.iter_mut().for_each(|partition| partition.find_obstacle(findings));
        if self.has_moved() {
            findings.retain(|finding| finding.cause != Cause::NobodyReads);
        }
        if !self.partitions.is_empty() && self.partitions.iter().all(WatchedPartition::is_done) {
            findings.retain(|finding| !assumes_unread_records(finding));
        }
        findings.retain(|it| {
            !(assumes_unread_records(it) && it.member_id.as_ref().is_some_and(|id| self.awaits_retries(id)))
        });
        if let Some(course) = &self.course {
            course.revise(findings);
        }
        self.added.revise(findings);
        findings.extend(self.dead_letters.clone());
    }

    /// Explains the group's state.
    pub fn state_meaning(&self) -> &'static str {
        let has_unassigned =
            self.added.has_unassigned() || self.partitions.iter().any(|it| it.consumed.member.is_none());
        match self.group.state.as_str() {
            "Stable" if has_unassigned => "some partitions have no member",
            "Stable" if self.group.group_type == GroupType::Share => "its members share the partitions",
            "Stable" if self.partitions.is_empty() => "its members have no partitions",
            "Stable" => "all partitions are assigned",
            "NotReady" => "topics of its topology are missing or have the wrong number of partitions",
            "Empty" => "it has no active members; its offsets are retained",
            "PreparingRebalance" => "it is waiting for all members to rejoin",
            "CompletingRebalance" => "the group leader is computing the assignment",
            "Assigning" => "the coordinator is computing the assignment",
            "Reconciling" => "partitions are being revoked and reassigned",
            _ => "see the events",
        }
    }

    /// Whether [`Why::revise`] neither removes a finding nor puts another before it.
    pub fn is_final(finding: &Finding) -> bool {
        !finding.is_hint && !assumes_unread_records(finding) && finding.cause != Cause::StartedAtEnd
    }

    /// `None` if the brokers keep no history, or it is too short.
    pub fn status(&self) -> Option<Status> {
        self.course.as_ref().filter(|course| !course.is_undecided()).map(Course::status)
    }

    /// Why a lack of findings does not mean that the group is healthy.
    pub fn doubt(&self) -> Option<&'static str> {
        self.course
            .as_ref()?
            .is_undecided()
            .then_some("the group has a backlog, and its history is too short to tell whether it keeps up")
    }

    /// `None` if the brokers keep no history.
    pub fn outlook(&self) -> Option<Outlook> {
        let course = self.course.as_ref()?;
        let (catch_up_ms, known_ms) = (course.catch_up_ms(), course.now_ms - course.since_ms);
        let catches_up = catch_up_ms.map(|ms| {
            format!(
                "The group is catching up. At the current rate, that will take about {}.",
                span(ms.max(1000))
            )
        });
        let is_new = (known_ms < SHORT_HISTORY_MS)
            .then(|| format!("The history of this group covers only the last {}.", span(known_ms)));
        let sentences = catches_up.into_iter().chain(is_new).collect();
        Some(Outlook { known_since_ms: course.since_ms, catch_up_ms, sentences })
    }

    fn find_retries(&mut self, backoffs: &Backoffs, now_ms: i64) {
        for partition in self.partitions.iter_mut().filter(|it| it.consumed.member.is_some()) {
            let left_ms = backoffs.due_ms(&partition.consumed).map(|ms| ms - now_ms);
            partition.retry_in_ms = left_ms
                .filter(|ms| *ms > 0 || u128::from(ms.unsigned_abs()) < partition.patience.as_millis());
        }
    }

    /// Whether a member has unread records, and none of them is overdue for its retry.
    fn awaits_retries(&self, member_id: &str) -> bool {
        let is_own =
            |it: &&WatchedPartition| it.consumed.member.as_ref().is_some_and(|it| it.id == member_id);
        let mut unread = self.partitions.iter().filter(is_own).filter(|it| !it.is_done()).peekable();
        unread.peek().is_some() && unread.all(|it| it.retry_in_ms.is_some())
    }

    /// Looks them up by time, which takes no right to read. It stays unknown where no leader answers soon.
    async fn find_old_records(&mut self, admin: &Admin, now_ms: i64) {
        let is_read = |it: &&WatchedPartition| it.consumed.member.is_some() || it.is_read_outside;
        let behind =
            self.partitions.iter().filter(is_read).filter(|it| it.consumed.end.is_some() && !it.is_done());
        let places: BTreeSet<_> = behind.map(|it| it.consumed.place.clone()).collect();
        let due = Position::Timestamp(now_ms - commit_patience_ms(&self.group.id, Some(&self.group)));
        let mut lookups = Lookups::partial(admin, PATIENCE);
        let leaders = lookups.leaders(&places).await.unwrap_or_default();
        let young = lookups.offsets(&leaders, due, Isolation::Committed).await.unwrap_or_default();
        for WatchedPartition { consumed, has_old_records, .. } in &mut self.partitions {
            *has_old_records =
                young.get(&consumed.place).map(|young| young.offset > consumed.committed.unwrap_or(0));
        }
    }

    fn new(
        group: DescribedGroup,
        explanation: Option<GroupExplanation>,
        consumed: Vec<ConsumedPartition>,
        course: Option<Course>,
        now_ms: i64,
    ) -> Why {
        let (told, events) =
            explanation.as_ref().map_or((&[][..], &[][..]), |it| (&it.partitions, &it.events));
        let left_ms = events.iter().rfind(|event| event.member_id.is_some()).map(|event| event.timestamp_ms);
        let usual_patience_ms = commit_patience_ms(&group.id, Some(&group));
        let stuck = course.as_ref().map(|it| {
            BTreeSet::from_iter(it.standstills().into_iter().map(|(track, _)| track.place.clone()))
        });
        let subscribed = group
            .members
            .iter()
            .flat_map(|it| it.topics.iter().chain(it.partitions.iter().map(|it| &it.topic)));
        let subscribed: BTreeSet<_> = subscribed.collect();
        let partitions = consumed.into_iter().map(|consumed| {
            let told = told.iter().find(|told| told.place == consumed.place).cloned();
            let commit_ms = told.as_ref().and_then(|told| told.commit_timestamp_ms);
            // Offset 0 is that of a reset: nothing was read.
            let is_read_outside = group.members.is_empty()
                && group.group_type != GroupType::Share
                && consumed.committed > Some(0)
                && (commit_ms.is_none() || commit_ms > left_ms);
            let seen = course.as_ref().and_then(|course| Some((course, course.track(&consumed.place)?)));
            let patience_ms = seen.map_or(usual_patience_ms, |(course, track)| course.patience_ms(track));
            let advanced_ms = seen.and_then(|(course, track)| Some(course.now_ms - track.advanced_ms()?));
            let wait = seen.and_then(|(course, track)| course.wait(track));
            WatchedPartition {
                is_stuck: stuck.as_ref().map(|stuck| stuck.contains(&consumed.place)),
                advanced_ago: advanced_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
                // A history that has just begun says too little.
                wait: wait.filter(|wait| !wait.is_longer || wait.ms > patience_ms),
                // The clocks of the two machines may differ in either direction.
                committed_ago: commit_ms.map(|at| Duration::from_millis(now_ms.abs_diff(at))),
                told: told.filter(|told| told.since_generation >= 0),
                is_subscribed: subscribed.contains(&consumed.place.topic),
                obstacle: None,
                consumed,
                commit_ms,
                is_read_outside,
                is_watched: false,
                has_moved: false,
                patience: Duration::from_millis(patience_ms.unsigned_abs()),
                has_old_records: None,
                retry_in_ms: None,
                turn: Turn::None,
            }
        });
        Why {
            partitions: partitions.collect(),
            group,
            explanation,
            course,
            added: Added::default(),
            dead_letters: None,
            client_errors: None,
        }
    }

    /// A reader that is getting on with one partition may leave its others for later: for long only if it has a backlog there.
    fn find_turns(&mut self) {
        let reader =
            |partition: &WatchedPartition| partition.consumed.member.as_ref().map(|it| it.id.clone());
        let moving = || self.partitions.iter().filter(|it| it.moves() && !it.is_done());
        let busy: BTreeSet<_> = moving().map(reader).collect();
        let behind: BTreeSet<_> =
            moving().filter(|it| it.has_old_records == Some(true)).map(reader).collect();
        let has_members = !self.group.members.is_empty();
        for partition in &mut self.partitions {
            let reader = reader(partition);
            let is_recent = partition.advanced_ago.is_some_and(|ago| ago <= TURN_MAX)
                || partition.has_old_records == Some(false);
            partition.turn = if reader.is_some() != has_members || !busy.contains(&reader) {
                Turn::None
            } else if (is_recent && !partition.is_overdue()) || behind.contains(&reader) {
                Turn::Awaited
            } else {
                Turn::Overdue
            };
        }
    }

    /// Whether [`Why::watch`] has anything to wait for.
    pub fn may_be_stuck(&self) -> bool {
        self.partitions.iter().any(|partition| !partition.is_watched && partition.may_be_stuck())
    }

    /// Whether [`Why::watch`] has seen an offset move.
    fn has_moved(&self) -> bool {
        self.partitions.iter().any(|partition| partition.has_moved)
    }

    /// Watches partitions that may be stuck, until all of them make progress or it is clear that they do not.
    ///
    /// # Errors
    /// Errors that keep the coordinator from answering.
    pub fn watch<'a>(&'a mut self, admin: &'a Admin) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let until = Instant::now() + COMMITS_APART_MAX;
            while self.may_be_stuck() && Instant::now() < until {
                tokio::time::sleep(LOOK_EVERY).await;
                let committed = lag::committed(admin, &self.group).await?;
                for partition in &mut self.partitions {
                    if let Some((offset, share_lag)) = committed.get(&partition.consumed.place) {
                        partition.observe(*offset, *share_lag);
                    }
                }
                self.find_turns();
            }
            self.partitions.iter_mut().for_each(|partition| partition.is_watched = true);
            Ok(())
        })
    }

    /// The progress of one of the partitions, and the reason.
    pub fn verdict(&self, partition: &WatchedPartition) -> (Progress, String) {
        let judged = judge(self.group.group_type, &self.group.state, partition);
        let (progress, reason) = match (judged, partition.is_stuck) {
            ((Progress::Stuck, reason), Some(false)) => (Progress::Waiting, reason),
            ((Progress::Moving | Progress::Unknown, _), Some(true)) => {
                (Progress::Stuck, "the committed offset is not advancing".to_owned())
            }
            (verdict, _) => verdict,
        };
        (progress, self.added.amend(&partition.consumed, reason))
    }
}

fn assumes_unread_records(finding: &Finding) -> bool {
    [Cause::NobodyReads, Cause::NotFetching, Cause::NotCommitting].contains(&finding.cause)
}

/// What is known of a partition.
pub struct WatchedPartition {
    pub consumed: ConsumedPartition,
    /// Whether it makes its group stuck; `None` if the brokers keep no history.
    pub is_stuck: Option<bool>,
    /// The broker's explanation of its owner, if it keeps any.
    pub told: Option<PartitionExplanation>,
    /// When and how long ago its offset was committed, if the broker reports that.
    pub commit_ms: Option<i64>,
    committed_ago: Option<Duration>,
    /// How long ago its offset last went forward, and how long its records have waited, if the history shows that.
    advanced_ago: Option<Duration>,
    wait: Option<Wait>,
    /// Whether its offset may be that of a program that reads without joining: no member has left since the commit.
    is_read_outside: bool,
    /// Whether a member subscribes to its topic.
    is_subscribed: bool,
    /// Why it cannot advance, if a finding explains that.
    obstacle: Option<String>,
    is_watched: bool,
    /// Whether its offset advanced while it was watched.
    has_moved: bool,
    /// How long a healthy reader of its group may go without a commit.
    patience: Duration,
    /// Whether its first unread record is older than `patience`, if that is known.
    has_old_records: Option<bool>,
    /// How long its member has to wait for the next record of a retry topic. Negative if that became due less than `patience` ago.
    retry_in_ms: Option<i64>,
    turn: Turn,
}

/// What it means for a partition that its reader is busy with another.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// It is not.
    None,
    Awaited,
    Overdue,
}

impl WatchedPartition {
    fn find_obstacle(&mut self, findings: &[Finding]) {
        let is_gone = self.consumed.member.as_ref().is_some_and(|it| is_disconnected(findings, &it.id));
        self.obstacle = match hindrance(findings, &self.consumed.place.topic).filter(|it| !it.is_hint) {
            Some(finding) => Some(format!("the group cannot advance: see the finding {}", finding.cause)),
            None => is_gone.then(|| {
                "its member has disconnected or is silent, and keeps the partition until its session expires".to_owned()
            }),
        };
    }

    fn is_done(&self) -> bool {
        self.consumed.is_caught_up() || self.wait.is_some_and(|wait| wait.count == 0)
    }

    /// One record can hold back the start offset of a share group while later ones are acknowledged.
    fn observe(&mut self, offset: i64, share_lag: Option<i64>) {
        let has_less_lag = share_lag.zip(self.consumed.share_lag).is_some_and(|(now, before)| now < before);
        self.has_moved |= has_less_lag || Some(offset) > self.consumed.committed;
    }

    /// Whether a watch is too short to see its member commit, as with Kafka Streams and Kafka Connect.
    fn commits_rarely(&self) -> bool {
        self.consumed.member.is_some() && self.patience > 2 * COMMITS_APART_MAX
    }

    fn awaits_rare_commit(&self) -> bool {
        self.wait.is_none() && self.commits_rarely() && self.has_old_records == Some(false)
    }

    fn is_overdue(&self) -> bool {
        self.wait.is_some_and(|wait| u128::from(wait.ms.unsigned_abs()) > self.patience.as_millis())
    }

    fn moves(&self) -> bool {
        let is_read = self.consumed.member.is_some() || self.is_read_outside;
        self.has_moved || (is_read && self.advanced_ago.is_some_and(|ago| ago <= self.patience))
    }

    fn may_be_stuck(&self) -> bool {
        let may_be_read = self.consumed.member.is_some()
            || (self.is_read_outside
                && self.advanced_ago.is_none()
                && self.committed_ago.is_none_or(|ago| ago <= self.patience));
        let is_well =
            self.is_done() || self.moves() || self.turn == Turn::Awaited || self.awaits_rare_commit();
        may_be_read
            && self.wait.is_none()
            && self.retry_in_ms.is_none()
            && self.consumed.end.is_some()
            && !is_well
    }
}

/// Whether a partition makes progress, and why.
fn judge(group_type: GroupType, state: &str, partition: &WatchedPartition) -> (Progress, String) {
    let consumed = &partition.consumed;
    if consumed.end.is_none() {
        let why = "the topic was deleted, the partition's leader is unavailable, or you lack the Describe permission";
        return (Progress::Stuck, why.to_owned());
    }
    // Behind an open transaction the log goes on, and a reader of uncommitted records with it.
    if let Some((offset, end)) = consumed.committed.zip(consumed.log_end)
        && offset > end
    {
        return (Progress::Stuck, format!("its offset {offset} is beyond the end of the log, {end}"));
    }
    if partition.is_done() && consumed.held_back() > Some(0) {
        let list = format!("`ottla transaction list {}`", option("topic", &consumed.place.topic));
        return (
            Progress::Done,
            format!("all committed records have been read; an open transaction holds back the rest: {list}"),
        );
    }
    if partition.is_done() {
        // A single offset is a marker, which no consumer receives.
        let may_be_aborted =
            consumed.readable.none_from.is_some() && consumed.end > Some(consumed.next().saturating_add(1));
        let scope = if may_be_aborted { " for a read_committed consumer" } else { "" };
        return (Progress::Done, format!("no unread records{scope}"));
    }
    if let Some(ms) = partition.retry_in_ms {
        let due = if ms < 1000 { "now".to_owned() } else { format!("in {}", span(ms)) };
        return (Progress::Moving, format!("the next record of this Spring retry topic is due {due}"));
    }
    let is_shared = group_type == GroupType::Share;
    if partition.moves() && is_shared {
        return (Progress::Moving, "its records are being acknowledged".to_owned());
    }
    let ago = partition
        .committed_ago
        .map_or(String::new(), |ago| format!(", {} ago", super::span(ago.as_millis() as i64)));
    if partition.moves() {
        let why = match &consumed.member {
            None if !partition.has_moved => format!(
                "it was committed without a member{ago}: by an application that does not join the group, such as Flink or Spark, or by a reset"
            ),
            _ => "the committed offset is advancing".to_owned(),
        };
        return (Progress::Moving, why);
    }
    if let Some(wait) = partition.wait.filter(|_| consumed.member.is_some() && !partition.is_overdue()) {
        return (
            Progress::Moving,
            format!("no commit is due yet: records have been unread for {}", span(wait.ms)),
        );
    }
    let standing = partition
        .wait
        .zip(consumed.committed)
        .map(|(wait, offset)| format!("at offset {offset} {}", wait.text()));
    if let Some(standing) = standing.as_ref().filter(|_| partition.wait.is_some_and(|it| it.restarts > 0)) {
        let why = partition.obstacle.as_deref().unwrap_or("the consumers keep restarting without committing");
        return (Progress::Stuck, format!("{standing}: {why}"));
    }
    if partition.awaits_rare_commit() {
        let why = "the unread records are recent, and Kafka Streams and Kafka Connect commit infrequently";
        return (Progress::Moving, why.to_owned());
    }
    if partition.turn == Turn::Awaited {
        let reader = consumed.member.as_ref().map_or("its consumer", |member| &member.client_id);
        return (Progress::Moving, format!("{reader} is processing the backlog of another partition first"));
    }
    if let Some(obstacle) = &partition.obstacle {
        return (Progress::Stuck, obstacle.clone());
    }
    // What is overdue needs no watch. An old commit alone says nothing: the topic may have been quiet until now.
    let is_overdue = partition.committed_ago.is_some_and(|ago| ago > partition.patience)
        && partition.has_old_records == Some(true);
    if partition.may_be_stuck() && !partition.is_watched && !is_overdue {
        return (
            Progress::Unknown,
            "there are unread records; `ottla group why` checks whether they are being consumed".to_owned(),
        );
    }
    let Some(member) = &consumed.member else {
        let why = match state {
            "Empty" if partition.is_read_outside => {
                "the group has no members: start one, unless an application such as Flink reads without joining and commits infrequently"
            }
            "Empty" => "the group has no members: start one",
            "Stable" if partition.is_subscribed => UNASSIGNED,
            "Stable" => "no member reads this topic",
            "NotReady" => "the group waits for the topics of its topology",
            _ => "the group is rebalancing: the partition is currently unassigned",
        };
        return (Progress::Stuck, why.to_owned());
    };
    if is_shared {
        let why = match consumed.committed.zip(consumed.unread()) {
            Some((start, lag)) => format!(
                "{} from offset {start} on: the consumers are blocked or busy, or released records are waiting for the group's backoff",
                counted(lag, "unacknowledged record")
            ),
            None => "no member has fetched from it yet".to_owned(),
        };
        return (Progress::Stuck, why);
    }
    let last = match (consumed.committed, consumed.unread()) {
        (Some(offset), Some(lag)) => format!("last committed offset {offset}{ago} (lag {lag})"),
        _ => "has not committed anything for this partition yet".to_owned(),
    };
    let why = if partition.turn == Turn::Overdue {
        "the consumer is reading other partitions, and has paused or is starving this one"
    } else if consumed.committed.is_some() {
        "the consumer is blocked, is busy with a record, does not commit, or has stopped"
    } else {
        "the consumer is blocked or does not commit, or it started at the end of the log"
    };
    let standing = standing.map(|text| format!("; {text}")).unwrap_or_default();
    (Progress::Stuck, format!("client {} {last}: {why}{standing}", member.client_id))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_client_sdk::{GroupMember, TopicPartition};

    use super::*;

    fn partition(committed: Option<i64>, end: Option<i64>, has_member: bool) -> WatchedPartition {
        let member = has_member.then(|| {
            let mut member = GroupMember::default();
            member.client_id = "app".to_owned();
            Arc::new(member)
        });
        let consumed = ConsumedPartition {
            share_lag: None,
            place: TopicPartition::new("t", 0),
            committed,
            end,
            log_end: end,
            member,
            lag_ms: None,
            readable: Default::default(),
        };
        WatchedPartition {
            consumed,
            is_stuck: None,
            told: None,
            commit_ms: None,
            committed_ago: None,
            advanced_ago: None,
            wait: None,
            is_read_outside: false,
            is_subscribed: false,
            obstacle: None,
            is_watched: true,
            has_moved: false,
            patience: Duration::from_secs(12),
            has_old_records: None,
            retry_in_ms: None,
            turn: Turn::None,
        }
    }

    fn judged(state: &str, partition: &WatchedPartition) -> String {
        let (progress, why) = judge(GroupType::Classic, state, partition);
        format!("{}: {why}", progress.name())
    }

    #[test]
    fn a_partition_stands_for_a_reason() {
        let cases = [
            ("Stable", partition(Some(5), None, true), "stuck: the topic was deleted"),
            ("Stable", partition(Some(5), Some(5), true), "done: no unread records"),
            ("Stable", partition(Some(6), Some(5), true), "stuck: its offset 6 is beyond the end"),
            ("Stable", partition(None, Some(0), true), "done: no unread records"),
            ("Empty", partition(Some(5), Some(9), false), "stuck: the group has no members"),
            ("Stable", partition(Some(5), Some(9), false), "stuck: no member reads"),
            ("PreparingRebalance", partition(None, Some(9), false), "stuck: the group is rebalancing"),
            ("Stable", partition(None, Some(9), true), "stuck: client app has not committed anything"),
            (
                "Stable",
                partition(Some(5), Some(9), true),
                "stuck: client app last committed offset 5 (lag 4)",
            ),
        ];
        for (state, partition, expected) in cases {
            let judged = judged(state, &partition);
            assert!(judged.starts_with(expected), "{state}: {judged}");
        }
    }

    #[test]
    fn an_added_partition_of_a_topic_that_is_read_is_unassigned() {
        let (mut group, mut member) = (DescribedGroup::default(), GroupMember::default());
        member.topics = vec!["t".into()];
        (group.state, group.members) = ("Stable".to_owned(), vec![member]);
        let why = Why::new(group, None, vec![partition(Some(0), Some(9), false).consumed], None, 0);
        assert_eq!(why.verdict(&why.partitions[0]).1, UNASSIGNED);
        assert_eq!(why.state_meaning(), "some partitions have no member");
    }

    #[test]
    fn an_open_transaction_hides_no_offset_beyond_the_end() {
        for (committed, expected) in [(8, "done: "), (9, "stuck: its offset 9 is beyond the end")] {
            let mut partition = partition(Some(committed), Some(5), true);
            partition.consumed.log_end = Some(8);
            let judged = judged("Stable", &partition);
            assert!(judged.starts_with(expected), "{judged}");
        }
    }

    #[test]
    fn a_shared_partition_moves_while_its_lag_falls() {
        let mut partition = partition(Some(5), Some(20), true);
        partition.consumed.share_lag = Some(9);
        partition.observe(5, Some(9));
        let (progress, why) = judge(GroupType::Share, "Stable", &partition);
        assert!(
            progress == Progress::Stuck && why.starts_with("9 unacknowledged records from offset 5"),
            "{why}"
        );
        partition.observe(5, Some(8));
        assert_eq!(judge(GroupType::Share, "Stable", &partition).0, Progress::Moving);
        partition.consumed.share_lag = Some(0);
        assert_eq!(judge(GroupType::Share, "Stable", &partition).0, Progress::Done);
    }

    #[test]
    fn a_program_that_commits_without_joining_is_not_stuck() {
        let mut partition = partition(Some(5), Some(9), false);
        partition.committed_ago = Some(Duration::from_secs(2));
        assert_eq!(
            judged("Empty", &partition),
            "stuck: the group has no members: start one",
            "it has just left"
        );
        (partition.is_read_outside, partition.patience) = (true, Duration::from_secs(60));
        for (seconds, expected) in
            [(59, "moving: it was committed without a member, 59 s ago"), (61, "stuck: ")]
        {
            partition.committed_ago = Some(Duration::from_secs(seconds));
            partition.advanced_ago = partition.committed_ago;
            assert!(judged("Empty", &partition).starts_with(expected), "{}", judged("Empty", &partition));
        }
        (partition.committed_ago, partition.advanced_ago) = (None, None);
        assert!(partition.may_be_stuck(), "Kafka tells no time, so it is watched");
        partition.observe(6, None);
        assert!(judged("Empty", &partition).starts_with("moving"));
    }

    #[test]
    fn partitions_wait_their_turn_while_their_member_works_through_another() {
        let consumed = |member: &str, committed| {
            let mut consumed = partition(Some(committed), Some(9), true).consumed;
            Arc::make_mut(consumed.member.as_mut().expect("a member")).id = member.to_owned();
            consumed
        };
        let mut group = DescribedGroup::default();
        (group.state, group.members) = ("Stable".to_owned(), vec![GroupMember::default()]);
        let all = vec![consumed("a", 1), consumed("a", 1), consumed("b", 9), consumed("b", 1)];
        let mut why = Why::new(group, None, all, None, 0);
        let verdicts =
            |why: &Why| why.partitions.iter().map(|it| why.verdict(it).0.name()).collect::<Vec<_>>();
        assert_eq!(verdicts(&why), ["unknown", "unknown", "done", "unknown"]);
        why.partitions[0].observe(2, None);
        why.partitions[2].advanced_ago = Some(Duration::ZERO);
        why.partitions[3].committed_ago = Some(Duration::from_secs(13));
        why.partitions[3].has_old_records = Some(true);
        why.partitions[1].has_old_records = Some(true);
        for (has_backlog, waited_s, expected) in
            [(false, 300, "moving"), (true, 301, "moving"), (false, 301, "stuck")]
        {
            why.partitions[0].has_old_records = Some(has_backlog);
            why.partitions[1].advanced_ago = Some(Duration::from_secs(waited_s));
            why.partitions[1].committed_ago = why.partitions[1].advanced_ago;
            why.find_turns();
            assert_eq!(verdicts(&why), ["moving", expected, "done", "stuck"], "{has_backlog} {waited_s}");
        }
        assert!(why.verdict(&why.partitions[1]).1.ends_with("is starving this one"));
    }

    #[test]
    fn without_a_watch_both_the_commit_and_a_record_have_to_be_overdue() {
        for (patience_s, committed_s, has_old_records, expected) in [
            (12, 3600, Some(false), "unknown"),
            (12, 3600, None, "unknown"),
            (12, 13, Some(true), "stuck"),
            (90, 59, Some(true), "moving"),
            (90, 3600, Some(false), "moving"),
            (90, 91, Some(true), "stuck"),
        ] {
            let partition = WatchedPartition {
                is_watched: false,
                patience: Duration::from_secs(patience_s),
                committed_ago: Some(Duration::from_secs(committed_s)),
                advanced_ago: Some(Duration::from_secs(committed_s)),
                has_old_records,
                ..partition(Some(5), Some(9), true)
            };
            let judged = judged("Stable", &partition);
            assert!(judged.starts_with(expected), "{patience_s} {committed_s}: {judged}");
        }
    }

    #[test]
    fn a_partition_moves_while_its_offset_advances() {
        let mut partition = partition(Some(5), Some(1005), true);
        partition.committed_ago = Some(Duration::from_secs(3600));
        let expected =
            "stuck: client app last committed offset 5, 60 min ago (lag 1000): the consumer is blocked";
        assert!(judged("Stable", &partition).starts_with(expected), "{}", judged("Stable", &partition));
        partition.has_moved = true;
        assert_eq!(judged("Stable", &partition), "moving: the committed offset is advancing");
        partition.has_moved = false;
        partition.committed_ago = Some(Duration::from_secs(4));
        assert!(judged("Stable", &partition).starts_with("stuck"), "a commit alone is no progress");
        partition.advanced_ago = partition.committed_ago;
        assert_eq!(judged("Stable", &partition), "moving: the committed offset is advancing");
    }

    #[test]
    fn aborted_records_are_only_done_for_read_committed_consumers() {
        let mut partition = partition(Some(4), Some(9), true);
        partition.consumed.readable.none_from = Some(4);
        assert_eq!(judged("Stable", &partition), "done: no unread records for a read_committed consumer");
    }
}
