//! Rules about members: those that are missing, have nothing to do, do not do it, or disturb the others.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::field_values::group_event;

use super::evidence::{
    Evidence, RECENT_MS, Readers, is_foreign, is_of, is_open, is_same_client, is_within, may_be_observer,
    readers_of,
};
use super::wording::{self, command, counted, option, seen, span};
use super::{Cause, Finding};
use crate::admin::{GroupEvent, GroupMember};
use crate::offsets::TopicPartition;

/// The default of `max.poll.interval.ms`. Until then a silent member may be busy.
const BUSY_MS_MAX: i64 = 300_000;
/// A client that has a topic has joined this long after it looked for its group.
const JOIN_MS_MAX: i64 = 10_000;
/// Older events say nothing about the present.
const REBALANCES_MS: i64 = 30 * 60_000;
/// How often a client has to be thrown out, or to disturb the group in other ways.
const EXPULSIONS_MIN: usize = 3;
const DISTURBANCES_MIN: usize = 4;
/// Rebalances are over if the next is overdue by twice their distance and this.
const OVERDUE_MS: i64 = 15_000;

/// `found` are the findings of other rules, which may explain why a member does nothing.
pub(super) fn find(evidence: &Evidence, found: &[Finding]) -> Vec<Finding> {
    if found.iter().any(|it| it.cause == Cause::TooFewReplicas && !it.is_hint) {
        return Vec::new();
    }
    let mut findings = endless_rebalances(evidence);
    findings.extend(nobody_reads(evidence));
    findings.extend(no_subscription(evidence).filter(|_| found.is_empty()));
    if evidence.group.as_ref().is_none_or(|group| group.state != "Stable") {
        return findings;
    }
    findings.extend(spare_members(evidence));
    let stable_ms = evidence.events.last().map_or(0, |event| evidence.age_ms(event.timestamp_ms));
    let is_hindered = found.iter().any(|finding| {
        !finding.is_hint
            && matches!(
                finding.cause,
                Cause::GroupDenied | Cause::TopicDenied | Cause::Throttled | Cause::OffsetsPending
            )
    });
    if !evidence.has_offsets || is_hindered || stable_ms < evidence.patience_ms() {
        return findings;
    }
    let readers = evidence.readers();
    let may_begin = evidence.committing_transactions.is_empty();
    let is_connected =
        |member: &&GroupMember| !found.iter().any(|it| it.member_id.as_ref() == Some(&member.id));
    for member in evidence.members().iter().filter(is_connected) {
        let is_recent = |ms: i64| evidence.age_ms(ms) < evidence.patience_ms();
        if !member.partitions.iter().filter_map(|place| evidence.logs.get(place)?.commit_ms).any(is_recent) {
            let silent = not_fetching(evidence, member, stable_ms).filter(|_| may_begin);
            let finding = silent.or_else(|| not_committing(evidence, member, &readers));
            findings.extend(finding.map(|it| it.of_member(&member.id)));
        }
    }
    findings
}

/// Always a hint: the program may run now and then, or read without joining and commit rarely.
fn nobody_reads(evidence: &Evidence) -> Option<Finding> {
    if evidence.group.is_none() || !evidence.members().is_empty() || !evidence.has_offsets {
        return None;
    }
    let inputs = || evidence.logs.iter().filter(|(place, _)| evidence.is_input(place));
    let logs = || inputs().map(|(_, log)| log);
    let commit_ms = logs().filter_map(|log| log.commit_ms).max();
    let has_commits = !evidence.is_share() && logs().any(|log| log.committed.is_some());
    let event_ms = evidence.events.last().filter(|_| !has_commits).map(|event| event.timestamp_ms);
    let silence = match commit_ms.or(event_ms).map(|ms| evidence.age_ms(ms)) {
        Some(..RECENT_MS) => return None,
        Some(ms) if has_commits => format!("its last commit was {} ago", span(ms)),
        Some(ms) => format!("it has had no members for {}", span(ms)),
        None if logs().any(|log| log.committed.is_some() && log.aged > Some(log.next() + 1)) => format!(
            "unread records are older than {}; the cluster does not report when the group last committed",
            span(evidence.patience_ms())
        ),
        None => return None,
    };
    let waiting = inputs().filter(|(_, log)| log.waiting() > 0);
    let mut lines = vec![silence];
    lines.extend(
        waiting.map(|(place, log)| format!("{} in {place}", counted(log.waiting(), "unread record"))),
    );
    let count = logs().map(|log| log.waiting().max(0)).fold(0, i64::saturating_add);
    let is_attempt = |event: &&GroupEvent| {
        event.kind == group_event::JOINED
            && Some(event.timestamp_ms) > commit_ms
            && evidence.age_ms(event.timestamp_ms) <= REBALANCES_MS
    };
    let delete = command("group delete", &evidence.id, "");
    let start = format!("Start its consumers, or delete the group if it is not needed: {delete}.");
    let remedy = match evidence.events.iter().filter(is_attempt).count() {
        // A share group has no commits, and only its members can read for it.
        _ if evidence.is_share() => start,
        attempts @ 2.. => format!(
            "Members have joined {attempts} times and left without committing. Check the consumers' logs."
        ),
        _ => format!(
            "{start} An application that does not join the group may still be reading. Flink, for example, commits only at checkpoints."
        ),
    };
    let text = format!("The group has no active members and a lag of {count}.");
    let finding = Finding::new(Cause::NobodyReads, text, lines, remedy);
    (count > 0).then(|| finding.hint())
}

/// Brokers see no error here: librdkafka does not join while it has no topic, and other clients join with none.
fn no_subscription(evidence: &Evidence) -> Option<Finding> {
    let (text, lines): (_, Vec<String>) = match &evidence.group {
        None if evidence.is_hidden => return None,
        None => {
            let waiting = evidence.connections.iter().filter(|it| {
                let own = || evidence.connections.iter().filter(|other| is_same_client(it, other));
                // It may assign itself partitions, and never commit.
                let mut positions =
                    own().filter(|other| !is_foreign(other)).flat_map(|other| &other.positions);
                let reads = positions.any(|position| is_within(position.age_ms, RECENT_MS));
                it.group_age_ms >= JOIN_MS_MAX
                    && own().any(is_open)
                    && !reads
                    && !it.other_group
                    && !may_be_observer(it)
            });
            let lines = waiting
                .map(|it| seen(it, &format!("looked for its coordinator {} ago", span(it.group_age_ms))));
            (
                "A client has looked up the group's coordinator, but has neither joined nor committed.",
                lines.collect(),
            )
        }
        Some(group) => {
            let is_settled =
                evidence.events.last().is_none_or(|it| evidence.age_ms(it.timestamp_ms) >= JOIN_MS_MAX);
            let has_topic = |member: &GroupMember| !member.topics.is_empty() || !member.partitions.is_empty();
            let is_stable = group.state == "Stable" && group.protocol_type == "consumer" && is_settled;
            if !is_stable || group.members.iter().any(has_topic) {
                return None;
            }
            let lines =
                group.members.iter().map(|member| format!("{} has no subscription", wording::member(member)));
            ("No member of the group subscribes to a topic.", lines.collect())
        }
    };
    let remedy = format!(
        "Check `ottla errors {}`. If there are none, check the subscription: a pattern must match a topic that the client may describe (`ottla topic list`), and manually assigned partitions must exist.",
        option("group", &evidence.id)
    );
    (!lines.is_empty()).then(|| Finding::new(Cause::NoSubscription, text.to_owned(), lines, remedy).hint())
}

fn spare_members(evidence: &Evidence) -> Option<Finding> {
    let members = evidence.members();
    let assigned: BTreeSet<&TopicPartition> = members.iter().flat_map(|member| &member.partitions).collect();
    // Between the two rounds of a cooperative rebalance the group is stable, and some partitions have no member.
    let partitions_count: usize = evidence.topics.values().map(|topic| topic.partitions.len()).sum();
    if evidence.is_share() || assigned.len() != partitions_count {
        return None;
    }
    let is_spare = |member: &&GroupMember| {
        let has_topic =
            member.topics.is_empty() || member.topics.iter().any(|it| evidence.topics.contains_key(it));
        has_topic
            && member.partitions.is_empty()
            && member.active_tasks.is_empty()
            && member.standby_tasks.is_empty()
    };
    let spare: Vec<&GroupMember> = members.iter().filter(is_spare).collect();
    let widest = evidence.topics.values().max_by_key(|topic| topic.partitions.len())?;
    let (count, width) = (members.len(), widest.partitions.len());
    if spare.is_empty() || count <= width {
        return None;
    }
    let mut lines = vec![format!("members: {count}, partitions of topic {}: {width}", widest.name)];
    lines.extend(
        spare
            .iter()
            .map(|member| format!("member {}, {}, has no partitions", member.id, wording::member(member))),
    );
    let alter = command("topic alter", &widest.name, &format!("--partitions {count}"));
    let mut remedy = format!(
        "Run fewer consumers, or add partitions with {alter}, which changes the partition of existing keys. If each application needs all records, give each its own `group.id`."
    );
    if partitions_count >= count {
        remedy.push_str(
            " An assignor other than `range` spreads the partitions of several topics over all members.",
        );
    }
    let text = format!(
        "No partition is assigned to {} of the {count} members, because a partition has only one consumer in a group.",
        spare.len()
    );
    Some(Finding::new(Cause::MoreMembersThanPartitions, text, lines, remedy).about(&widest.name))
}

fn not_fetching(evidence: &Evidence, member: &GroupMember, stable_ms: i64) -> Option<Finding> {
    let connections: Vec<_> =
        evidence.connections.iter().filter(|connection| is_of(member, connection)).collect();
    let connected_ms = connections
        .iter()
        .filter(|it| is_open(it) && it.group_age_ms >= 0)
        .map(|it| it.opened_age_ms)
        .max()?;
    let own: BTreeSet<(&str, i32)> =
        member.partitions.iter().map(|it| (it.topic.as_str(), it.partition)).collect();
    let mut ages = Vec::new();
    for connection in connections {
        let positions =
            connection.positions.iter().filter(|it| own.contains(&(it.topic.as_str(), it.partition_index)));
        ages.extend(positions.map(|position| position.age_ms));
        ages.extend(evidence.is_share().then_some(connection.fetch_age_ms));
    }
    let silent_ms = ages
        .into_iter()
        .filter(|age| *age >= 0)
        .fold(stable_ms.min(connected_ms).min(evidence.complete_ms), i64::min);
    let mut lines = evidence.unread_lines(member);
    if silent_ms < evidence.patience_ms() || lines.is_empty() {
        return None;
    }
    lines.insert(0, format!("its client id has not fetched from its partitions for {}", span(silent_ms)));
    let finding = Finding::new(
        Cause::NotFetching,
        format!("Member {}, {}, is in the group but is not fetching.", member.id, wording::member(member)),
        lines,
        "The consumer is blocked or busy, has paused its partitions, cannot reach their leaders, or has stopped without closing its connections. Take a thread dump, and run `ottla doctor` on its host. A lower `max.poll.interval.ms` gets its partitions reassigned sooner.".to_owned(),
    );
    Some(finding.hint_if(silent_ms < BUSY_MS_MAX))
}

fn not_committing<'a>(
    evidence: &Evidence,
    member: &'a GroupMember,
    readers: &Readers<'a>,
) -> Option<Finding> {
    let (mut lines, mut reading_ms) = (Vec::new(), 0);
    for place in member.partitions.iter().filter(|place| !evidence.is_share() && evidence.is_input(place)) {
        let Some(log) = evidence.logs.get(place) else { continue };
        let own = readers_of(readers, place)
            .iter()
            .filter(|(it, position)| is_of(member, it) && position.first_offset >= 0);
        let Some((connection, position)) = own.max_by_key(|(it, position)| (is_open(it), position.offset))
        else {
            continue;
        };
        let (read, first) = (position.offset, position.first_offset);
        let is_earlier = |ms: i64| evidence.age_ms(ms) > position.first_age_ms;
        if log.committed.is_some_and(|committed| committed > first || !log.commit_ms.is_some_and(is_earlier))
        {
            return None;
        }
        // A record that has just arrived is not due. After a commit, one offset alone may be a transaction's marker.
        let due = log.aged.map_or(0, |aged| aged.min(read) - first);
        if due > i64::from(log.committed.is_some())
            && position.first_age_ms >= evidence.patience_ms()
            && is_within(position.age_ms, evidence.patience_ms())
        {
            reading_ms = reading_ms.max(position.first_age_ms);
            let since = span(position.first_age_ms);
            lines.push(seen(
                connection,
                &format!("has fetched {place} from offset {first} to {read} in {since}, without a commit"),
            ));
        }
    }
    if lines.is_empty() {
        return None;
    }
    let finding = Finding::new(
        Cause::NotCommitting,
        format!("Member {}, {}, fetches but does not commit. After a restart it reads the same records again, or skips some.", member.id, wording::member(member)),
        lines,
        "Commit after processing, or set `enable.auto.commit=true`. If the application already does, its next commit is not due yet, or it has not finished processing its first records.".to_owned(),
    );
    Some(finding.hint_if(reading_ms < BUSY_MS_MAX))
}

/// Kafka's clients say only in the words of their reason (KIP-800) that they leave because the application does not poll.
fn is_expulsion(event: &GroupEvent) -> bool {
    matches!(event.kind.as_str(), group_event::TIMED_OUT | group_event::REMOVED)
        || (event.kind == group_event::LEFT && event.text.contains("poll "))
}

/// The events by which each client has caused a rebalance. Members that go together count once.
fn disturbances(evidence: &Evidence) -> BTreeMap<&str, Vec<&GroupEvent>> {
    let mut by_client: BTreeMap<&str, Vec<&GroupEvent>> = BTreeMap::new();
    let mut gone = BTreeSet::new();
    let mut changed_in = i32::MIN;
    for event in evidence.events.iter().filter(|event| evidence.age_ms(event.timestamp_ms) <= REBALANCES_MS) {
        let Some(client) = event.client_id.as_deref() else {
            if event.kind == group_event::REBALANCING {
                changed_in = event.generation;
            }
            continue;
        };
        let counts = match event.kind.as_str() {
            "joined" => {
                changed_in = event.generation;
                gone.remove(client);
                false
            }
            "left" | "timed-out" | "removed" => {
                changed_in = event.generation;
                gone.insert(client)
            }
            // Cooperative members ask for a second round after each change.
            "changed" | "rebalancing" => event.generation > changed_in.saturating_add(2),
            _ => false,
        };
        if counts {
            by_client.entry(client).or_default().push(event);
        }
    }
    by_client
}

fn endless_rebalances(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (client, events) in disturbances(evidence) {
        let (Some(first), Some(last)) = (events.first(), events.last()) else { continue };
        let count = events.len();
        let is_expelled = events.iter().filter(|event| is_expulsion(event)).count() >= EXPULSIONS_MIN;
        let members_count = evidence.members().iter().filter(|member| member.client_id == client).count();
        // In a rolling restart each member leaves once.
        let is_often = is_expelled || count >= DISTURBANCES_MIN.max(members_count + 2);
        let lasted_ms = last.timestamp_ms.saturating_sub(first.timestamp_ms);
        let distance_ms = lasted_ms / i64::try_from(count.max(2) - 1).unwrap_or(1);
        let goes_on = evidence.age_ms(last.timestamp_ms) <= 2 * distance_ms + OVERDUE_MS;
        // A job that runs now and then, alone, disturbs nobody.
        let stays = evidence.connections.iter().any(|it| {
            it.client_id == client
                && it.group_age_ms >= 0
                && is_open(it)
                && !may_be_observer(it)
                && it.opened_age_ms > evidence.age_ms(last.timestamp_ms)
        });
        if !is_often || !goes_on || !(is_expelled || stays || evidence.members().len() > 1) {
            continue;
        }
        let remedy = match last.kind.as_str() {
            "timed-out" => {
                "The consumer stops sending heartbeats. Check for crashes, long pauses and network problems, or increase `session.timeout.ms` (the group's `consumer.session.timeout.ms` with the consumer protocol)."
            }
            "changed" | "rebalancing" => "Subscribe only once, and do not keep changing the subscription.",
            _ => {
                "If processing takes too long between polls, increase `max.poll.interval.ms` or lower `max.poll.records`. If the consumer restarts, fix the cause or give it a `group.instance.id`."
            }
        };
        let lines = events
            .iter()
            .rev()
            .map(|event| format!("{} ago: {}", span(evidence.age_ms(event.timestamp_ms)), event.text));
        let text = format!(
            "Client {client} has caused {count} rebalances in {}.",
            span(evidence.age_ms(first.timestamp_ms))
        );
        findings.push(
            Finding::new(Cause::EndlessRebalances, text, lines.collect(), remedy.to_owned())
                .hint_if(!is_expelled),
        );
    }
    findings
}
