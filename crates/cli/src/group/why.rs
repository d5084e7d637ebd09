//! `ottla group why`: shows the findings and recent events of a group, and why each partition is assigned to its member or makes no
//! progress. Uses the broker's own explanations, or, if there are none, what every broker reports.

use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use ottla_client_sdk::{
    Admin, DescribedGroup, Error, Finding, GroupEvent, GroupExplanation, GroupType, PartitionExplanation,
};
use serde::Serialize;
use tokio::time::Instant;

use super::{ConsumedPartition, committed, consumed_partitions};
use crate::output::{Column, Highlight, remark};
use crate::session::Session;

/// Clients commit every 5 seconds by default. Partitions whose last commit is older are watched for this long.
const COMMITS_APART_MAX: Duration = Duration::from_secs(6);
/// How often committed offsets are checked meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// A finding.
#[derive(Serialize)]
struct FindingRow<'a> {
    kind: &'static str,
    group: &'a str,
    cause: &'static str,
    hint: bool,
    topic: Option<&'a str>,
    text: &'a str,
    evidence: &'a [String],
    remedy: &'a str,
}

/// An event.
#[derive(Serialize)]
struct EventRow<'a> {
    kind: &'static str,
    group: &'a str,
    time: String,
    timestamp_ms: i64,
    generation: i32,
    event: &'a str,
    member_id: Option<&'a str>,
    client_id: Option<&'a str>,
    text: &'a str,
}

/// A partition.
#[derive(Serialize)]
struct PartitionRow<'a> {
    kind: &'static str,
    group: &'a str,
    topic: &'a str,
    partition: i32,
    /// `moving`, `done` or `stuck`.
    progress: &'static str,
    lag: Option<i64>,
    member_id: Option<&'a str>,
    previous_member_id: Option<&'a str>,
    since_generation: Option<i32>,
    commit_timestamp_ms: Option<i64>,
    reason: String,
}

/// Runs the command.
///
/// # Errors
/// A group that does not exist; errors that keep brokers from answering.
pub async fn run(id: &str, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    // They come first also because a group that does not exist may have some.
    findings(id, &admin.diagnose_group(id).await?, session)?;
    let explanation = match admin.explain_group(id).await {
        Ok(explanation) => Some(explanation),
        Err(Error::Unsupported { .. }) => None,
        Err(error) => return Err(error.into()),
    };
    let group = admin.describe_group(id).await?;
    let told = explanation.as_ref().map_or(&[][..], |explanation| &explanation.partitions);
    let now_ms = Timestamp::now().as_millisecond();
    let consumed_partitions = consumed_partitions(&admin, &group).await?.into_iter();
    let mut partitions: Vec<WatchedPartition<'_>> =
        consumed_partitions.map(|consumed| WatchedPartition::new(consumed, told, now_ms)).collect();
    watch(&group, &admin, &mut partitions).await?;
    headline(&group, explanation.as_ref(), session)?;
    if let Some(explanation) = &explanation {
        events(id, &explanation.events, session)?;
        session.out.line("")?;
    }
    show(&group, &partitions, session)
}

fn findings(id: &str, findings: &[Finding], session: &mut Session) -> Result<()> {
    for finding in findings {
        let Finding { cause, text, evidence, remedy, .. } = finding;
        let row = FindingRow {
            kind: "finding",
            group: id,
            cause: cause.name(),
            hint: finding.is_hint,
            topic: finding.topic.as_deref(),
            text,
            evidence,
            remedy,
        };
        let weight = if finding.is_hint { "hint" } else { "problem" };
        session.out.done(&row, &format!("{weight} ({cause}): {text}"))?;
        for line in evidence {
            session.out.line(&format!("  - {line}"))?;
        }
        session.out.line(&format!("  {remedy}"))?;
        session.out.line("")?;
    }
    Ok(session.out.flush()?)
}

/// What is known of a partition.
struct WatchedPartition<'a> {
    consumed: ConsumedPartition,
    told: Option<&'a PartitionExplanation>,
    /// How long ago its offset was committed, if the broker reports that.
    committed_ago: Option<Duration>,
    /// Whether its offset was committed while it was watched.
    has_moved: bool,
}

impl<'a> WatchedPartition<'a> {
    fn new(
        consumed: ConsumedPartition,
        told: &'a [PartitionExplanation],
        now_ms: i64,
    ) -> WatchedPartition<'a> {
        let told = told.iter().find(|told| told.place == consumed.place);
        // The clocks of the two machines may differ in either direction.
        let ago = |at: i64| Duration::from_millis(now_ms.abs_diff(at));
        let committed_ago = told.and_then(|told| told.commit_timestamp_ms).map(ago);
        WatchedPartition { consumed, told, committed_ago, has_moved: false }
    }

    fn is_done(&self) -> bool {
        self.consumed.share_lag == Some(0)
            || self.consumed.end.is_some_and(|end| self.consumed.committed.unwrap_or(0) >= end)
    }

    /// One record can hold back the start offset of a share group while later ones are acknowledged.
    fn observe(&mut self, offset: i64, share_lag: Option<i64>) {
        let has_less_lag = share_lag.zip(self.consumed.share_lag).is_some_and(|(now, before)| now < before);
        self.has_moved |= has_less_lag || Some(offset) > self.consumed.committed;
    }

    fn moves(&self) -> bool {
        self.has_moved || self.committed_ago.is_some_and(|ago| ago <= COMMITS_APART_MAX)
    }
}

/// Watches partitions that may be stuck, until all of them make progress or it is clear that they do not.
async fn watch(
    group: &DescribedGroup,
    admin: &Admin,
    partitions: &mut [WatchedPartition<'_>],
) -> Result<(), Error> {
    let is_doubtful = |partition: &WatchedPartition<'_>| {
        let consumed = &partition.consumed;
        consumed.member.is_some() && consumed.end.is_some() && !partition.is_done() && !partition.moves()
    };
    let until = Instant::now() + COMMITS_APART_MAX;
    if partitions.iter().any(is_doubtful) {
        remark(&format!("watching the commits of the members for {} s", COMMITS_APART_MAX.as_secs()));
    }
    while partitions.iter().any(is_doubtful) && Instant::now() < until {
        tokio::time::sleep(LOOK_EVERY).await;
        let committed = committed(admin, group).await?;
        for partition in &mut *partitions {
            if let Some((offset, share_lag)) = committed.get(&partition.consumed.place) {
                partition.observe(*offset, *share_lag);
            }
        }
    }
    Ok(())
}

fn headline(
    group: &DescribedGroup,
    explanation: Option<&GroupExplanation>,
    session: &mut Session,
) -> Result<()> {
    let unit = if group.group_type == GroupType::Classic { "generation" } else { "epoch" };
    let generation = explanation.map_or(String::new(), |told| format!(" in {unit} {}", told.generation));
    let members = group.members.len();
    session.out.line(&format!(
        "group {} is {}{generation}, members {members}: {}",
        group.id,
        group.state,
        state_meaning(group)
    ))?;
    if explanation.is_none() {
        session.out.line(
            "this broker keeps no explanations (Ottla's do); the following is derived from offsets and members",
        )?;
    }
    Ok(())
}

/// Explains a state.
fn state_meaning(group: &DescribedGroup) -> &'static str {
    match group.state.as_str() {
        "Stable" if group.group_type == GroupType::Share => "its members share the partitions",
        "Stable" => "each partition has its member",
        "NotReady" => "topics of its topology are missing or have the wrong number of partitions",
        "Empty" => "nobody is in it; its offsets are kept",
        "PreparingRebalance" => "it waits for all members to join",
        "CompletingRebalance" => "its leader is deciding who gets what",
        "Assigning" => "its coordinator is deciding who gets what",
        "Reconciling" => "its members are letting go of partitions and taking others over",
        _ => "see the events",
    }
}

fn events(id: &str, events: &[GroupEvent], session: &mut Session) -> Result<()> {
    let rows: Vec<EventRow> = events
        .iter()
        .map(|event| EventRow {
            kind: "event",
            group: id,
            time: Timestamp::from_millisecond(event.timestamp_ms)
                .map_or("-".to_owned(), |time| format!("{time:.3}")),
            timestamp_ms: event.timestamp_ms,
            generation: event.generation,
            event: &event.kind,
            member_id: event.member_id.as_deref(),
            client_id: event.client_id.as_deref(),
            text: &event.text,
        })
        .collect();
    let columns = [
        Column::new("time", "TIME"),
        Column::new("generation", "GENERATION"),
        Column::new("event", "EVENT").highlight(|event| match event.as_str() {
            Some("timed-out" | "removed" | "not-stored") => Highlight::Bad,
            Some("stable") => Highlight::Good,
            _ => Highlight::Plain,
        }),
        Column::new("text", "WHAT HAPPENED").brief(),
    ];
    session.out.rows(&columns, &rows, "nothing happened since its coordinator started")?;
    Ok(())
}

fn show(group: &DescribedGroup, partitions: &[WatchedPartition<'_>], session: &mut Session) -> Result<()> {
    let rows: Vec<PartitionRow> = partitions
        .iter()
        .map(|partition| {
            let WatchedPartition { consumed, told, .. } = partition;
            let (progress, judged) = judge(group.group_type, &group.state, partition);
            let reason = match told.map(|told| told.reason.as_str()).filter(|reason| !reason.is_empty()) {
                Some(told) => format!("{judged}; {told}"),
                None => judged,
            };
            PartitionRow {
                kind: "partition",
                group: &group.id,
                topic: consumed.place.topic.as_str(),
                partition: consumed.place.partition,
                progress,
                lag: consumed.lag(),
                member_id: consumed.member.as_ref().map(|member| member.id.as_str()),
                previous_member_id: told.and_then(|told| told.previous_member_id.as_deref()),
                since_generation: told.map(|told| told.since_generation),
                commit_timestamp_ms: told.and_then(|told| told.commit_timestamp_ms),
                reason,
            }
        })
        .collect();
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("progress", "PROGRESS").highlight(|progress| match progress.as_str() {
            Some("stuck") => Highlight::Bad,
            _ => Highlight::Good,
        }),
        Column::new("lag", "LAG"),
        Column::new("since_generation", "SINCE"),
        Column::new("member_id", "MEMBER").brief(),
        Column::new("reason", "WHY").brief(),
    ];
    session.out.rows(&columns, &rows, "no partitions: nothing is assigned or committed")?;
    Ok(())
}

/// Whether a partition makes progress, and why.
fn judge(group_type: GroupType, state: &str, partition: &WatchedPartition<'_>) -> (&'static str, String) {
    let consumed = &partition.consumed;
    if consumed.end.is_none() {
        let why = "the topic was deleted, or the partition has no leader, or you may not describe it";
        return ("stuck", why.to_owned());
    }
    // Behind an open transaction the log goes on, and a reader of uncommitted records with it.
    if let Some((offset, end)) = consumed.committed.zip(consumed.log_end)
        && offset > end
    {
        return ("stuck", format!("its offset {offset} is beyond the end of the log, {end}"));
    }
    if partition.is_done() && consumed.is_held_back {
        let list = format!("`ottla transaction list --topic {}`", consumed.place.topic);
        return (
            "done",
            format!("all that can be read has been; an open transaction holds back the rest: {list}"),
        );
    }
    if partition.is_done() {
        return ("done", "all that is there has been read".to_owned());
    }
    let is_shared = group_type == GroupType::Share;
    if partition.has_moved && is_shared {
        return ("moving", "its records are being acknowledged".to_owned());
    }
    if partition.has_moved {
        return ("moving", "its committed offset is moving".to_owned());
    }
    let Some(member) = &consumed.member else {
        let why = match state {
            "Empty" => "the group has no members: start one",
            "Stable" => "no member reads this topic",
            "NotReady" => "the group waits for the topics of its topology",
            _ => "the group is rebalancing: nobody has the partition now",
        };
        return ("stuck", why.to_owned());
    };
    if partition.moves() {
        return ("moving", format!("{} committed just now", member.client_id));
    }
    if is_shared {
        let why = match consumed.committed.zip(consumed.lag()) {
            Some((start, lag)) => format!(
                "{lag} records from offset {start} on are not acknowledged: its members hang, are busy, or release them"
            ),
            None => "no member has fetched from it yet".to_owned(),
        };
        return ("stuck", why);
    }
    let ago = partition.committed_ago.map_or(String::new(), |ago| format!(", {} ago", rounded(ago)));
    let last = match (consumed.committed, consumed.lag()) {
        (Some(offset), Some(lag)) => format!("committed {offset} last{ago}, {lag} behind"),
        _ => "has not committed anything yet".to_owned(),
    };
    let why = if consumed.committed.is_some() {
        "its program hangs, is busy with a record, or does not commit"
    } else {
        "no record has arrived since it started, or its program hangs or does not commit"
    };
    ("stuck", format!("{} has it and {last}: {why}", member.client_id))
}

/// A duration, rounded for people.
fn rounded(span: Duration) -> String {
    let seconds = span.as_secs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client_sdk::{GroupMember, TopicPartition};

    fn partition(committed: Option<i64>, end: Option<i64>, has_member: bool) -> WatchedPartition<'static> {
        let member = has_member.then(|| {
            let mut member = GroupMember::default();
            member.client_id = "app".to_owned();
            member
        });
        let consumed = ConsumedPartition {
            share_lag: None,
            place: TopicPartition::new("t", 0),
            committed,
            end,
            log_end: end,
            is_held_back: false,
            member,
        };
        WatchedPartition { consumed, told: None, committed_ago: None, has_moved: false }
    }

    fn judged(state: &str, partition: &WatchedPartition<'_>) -> String {
        let (progress, why) = judge(GroupType::Classic, state, partition);
        format!("{progress}: {why}")
    }

    #[test]
    fn a_partition_stands_for_a_reason() {
        let cases = [
            ("Stable", partition(Some(5), None, true), "stuck: the topic was deleted"),
            ("Stable", partition(Some(5), Some(5), true), "done: all that is there"),
            ("Stable", partition(Some(6), Some(5), true), "stuck: its offset 6 is beyond the end"),
            ("Stable", partition(None, Some(0), true), "done: all that is there"),
            ("Empty", partition(Some(5), Some(9), false), "stuck: the group has no members"),
            ("Stable", partition(Some(5), Some(9), false), "stuck: no member reads"),
            ("PreparingRebalance", partition(None, Some(9), false), "stuck: the group is rebalancing"),
            ("Stable", partition(None, Some(9), true), "stuck: app has it and has not committed anything"),
            ("Stable", partition(Some(5), Some(9), true), "stuck: app has it and committed 5 last, 4 behind"),
        ];
        for (state, partition, expected) in cases {
            let judged = judged(state, &partition);
            assert!(judged.starts_with(expected), "{state}: {judged}");
        }
    }

    #[test]
    fn an_open_transaction_hides_no_offset_beyond_the_end() {
        for (committed, expected) in [(8, "done: "), (9, "stuck: its offset 9 is beyond the end")] {
            let mut partition = partition(Some(committed), Some(5), true);
            (partition.consumed.log_end, partition.consumed.is_held_back) = (Some(8), true);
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
        assert!(progress == "stuck" && why.starts_with("9 records from offset 5 on are not"), "{why}");
        partition.observe(5, Some(8));
        assert_eq!(judge(GroupType::Share, "Stable", &partition).0, "moving");
        partition.consumed.share_lag = Some(0);
        assert_eq!(judge(GroupType::Share, "Stable", &partition).0, "done");
    }

    #[test]
    fn a_partition_moves_while_its_member_commits() {
        let mut partition = partition(Some(5), Some(1005), true);
        partition.committed_ago = Some(Duration::from_secs(3600));
        let expected = "stuck: app has it and committed 5 last, 60 min ago, 1000 behind: its program hangs";
        assert!(judged("Stable", &partition).starts_with(expected), "{}", judged("Stable", &partition));
        partition.has_moved = true;
        assert_eq!(judged("Stable", &partition), "moving: its committed offset is moving");
        partition.has_moved = false;
        partition.committed_ago = Some(Duration::from_secs(4));
        assert_eq!(judged("Stable", &partition), "moving: app committed just now");
    }
}
