//! Rules about a group's partitions: their leaders, their transactions, and the group's place in their logs.

use std::collections::BTreeMap;

use super::evidence::{Evidence, Log, RECENT_MS, Reader, Readers, is_open, is_within, readers_of};
use super::gather::OFFSETS_TOPIC;
use super::state_topics::{TRANSACTIONS_TOPIC, replicas_line};
use super::wording::{command, counted, option, quoted, seen, span};
use super::{Cause, Finding};
use crate::admin::{DescribedTransaction, OpenTransaction};
use crate::metadata::Partition;
use crate::offsets::TopicPartition;

const ABORT_WARNING: &str = OpenTransaction::ABORT_WARNING;
const READ_COMMITTED: i8 = 1;
const LEADER_REMEDY: &str = "Start a broker that has an in-sync replica. `ottla cluster brokers` and `ottla cluster health` show which are offline. If that broker is running, its log names the damaged file or failed disk.";

type Logs<'a> = [(&'a TopicPartition, &'a Log)];

pub(super) fn find(evidence: &Evidence) -> Vec<Finding> {
    let readers = evidence.readers();
    let mut findings = no_leader(evidence);
    let logs: Vec<(&TopicPartition, &Log)> = evidence.logs.iter().collect();
    for of_topic in logs.chunk_by(|a, b| a.0.topic == b.0.topic) {
        findings.extend(out_of_range(evidence, of_topic, &readers));
        findings.extend(started_at_end(evidence, of_topic, &readers));
    }
    // A transaction that is open because it cannot be committed must not be aborted.
    if !evidence.shortages.iter().any(|it| it.topic == TRANSACTIONS_TOPIC) {
        findings.extend(open_transactions(evidence, &readers));
        findings.extend(withheld_offsets(evidence, &readers));
    }
    findings
}

fn no_leader(evidence: &Evidence) -> Vec<Finding> {
    let finding = |topic: &str, text: String, partitions: Vec<&Partition>| {
        let line = |it: &&Partition| replicas_line(topic, it);
        Finding::new(Cause::NoLeader, text, partitions.iter().map(line).collect(), LEADER_REMEDY.to_owned())
            .about(topic)
    };
    let mut findings = Vec::new();
    if let Some(partition) = &evidence.leaderless_coordinator {
        let text =
            "The group has no coordinator, since the partition that stores it has no leader.".to_owned();
        findings.push(finding(OFFSETS_TOPIC, text, vec![partition]));
    }
    for (name, topic) in &evidence.topics {
        let leaderless: Vec<&Partition> = topic.partitions.iter().filter(|it| it.leader.is_none()).collect();
        if !leaderless.is_empty() {
            let (count, all) = (leaderless.len(), topic.partitions.len());
            let text = format!(
                "Topic {name} has no leader for {count} of its {all}, so consumers cannot read them.",
                all = counted(all, "partition")
            );
            findings.push(finding(name, text, leaderless));
        }
    }
    findings
}

fn reset(evidence: &Evidence, topic: &str, options: &str) -> String {
    command("group reset", &evidence.id, &format!("{} {options}", option("topic", topic)))
}

fn out_of_range<'a>(evidence: &Evidence, logs: &Logs<'a>, readers: &Readers<'a>) -> Option<Finding> {
    let (mut lines, mut indexes, mut is_beyond) = (Vec::new(), Vec::new(), false);
    for &(place, log) in logs {
        // A share group moves up to the start by itself. One offset short of an empty log is a transaction's marker.
        let is_before = |offset: i64| offset < log.start && !evidence.is_share() && offset + 1 != log.end;
        let is_outside = |offset: &i64| *offset > log.end || is_before(*offset);
        let is_stuck = |(connection, position): &&Reader<'_>| {
            is_open(connection)
                && is_within(position.out_of_range_age_ms, RECENT_MS)
                && (position.offset < 0 || position.offset == position.out_of_range_offset)
                && is_outside(&position.out_of_range_offset)
        };
        let range = format!("{place}, which starts at {} and ends at {}", log.start, log.end);
        let (offset, line) = if let Some(offset) = log.committed.filter(is_outside) {
            (offset, format!("the group is at offset {offset} of {range}"))
        } else if let Some((connection, position)) = readers_of(readers, place).iter().find(is_stuck) {
            let offset = position.out_of_range_offset;
            (offset, seen(connection, &format!("asked for offset {offset} of {range}")))
        } else {
            continue;
        };
        is_beyond |= offset > log.end;
        lines.push(line);
        indexes.push(place.partition.to_string());
    }
    let topic = &logs.first().filter(|_| !lines.is_empty())?.0.topic;
    let text = if is_beyond {
        format!(
            "An offset of the group is beyond the end of topic {topic}: it was set incorrectly, or the log has lost records."
        )
    } else {
        format!(
            "Records of topic {topic} were deleted before the group read them: its offset is before the start of the log."
        )
    };
    let reset = reset(evidence, topic, &format!("--partitions {} --to beginning", indexes.join(",")));
    let remedy = format!(
        "Stop the consumers and run {reset}. Otherwise `auto.offset.reset` determines where they resume."
    );
    Some(Finding::new(Cause::OffsetOutOfRange, text, lines, remedy).about(topic))
}

/// A group that has got a record of the topic since it started works as intended.
fn started_at_end<'a>(evidence: &Evidence, logs: &Logs<'a>, readers: &Readers<'a>) -> Option<Finding> {
    let topic = &logs.first().filter(|(place, _)| evidence.has_offsets && evidence.is_input(place))?.0.topic;
    let mut lines = Vec::new();
    for &(place, log) in logs.iter().filter(|(_, log)| log.start < log.end) {
        let records = format!("the end of {place}, after {}", counted(log.end - log.start, "older record"));
        // Java's consumer commits its position even if it has read nothing.
        let is_untouched = |committed: i64| committed == log.end && evidence.first_joined_ms().is_some();
        if !log.committed.is_none_or(is_untouched) {
            return None;
        }
        if evidence.is_share() {
            let is_older = log.newest_ms? < evidence.first_joined_ms()?;
            if !is_older
                || log.committed.is_none()
                || evidence.share_setting("share.auto.offset.reset")? != "latest"
            {
                return None;
            }
            lines.push(format!(
                "the group is at {records}, which were written before its first member joined"
            ));
            continue;
        }
        let readers = readers_of(readers, place);
        let fetching = readers.iter().filter(|(_, position)| position.first_offset >= 0);
        let (connection, first) = fetching.min_by_key(|(_, position)| position.first_offset)?;
        if first.first_offset != log.end || !readers.iter().any(|(_, it)| it.listed_end_offset == log.end) {
            return None;
        }
        lines.push(seen(connection, &format!("began {} ago at {records}", span(first.first_age_ms))));
    }
    if lines.is_empty() {
        return None;
    }
    let setting = if evidence.is_share() { "share.auto.offset.reset" } else { "auto.offset.reset" };
    let reset = reset(evidence, topic, "--to beginning");
    let finding = Finding::new(
        Cause::StartedAtEnd,
        format!(
            "The group had no committed offset and started at the end of topic {topic}. No records have been written since."
        ),
        lines,
        format!(
            "To read the older records, stop the consumers and run {reset}. Set `{setting}=earliest` to make new groups start at the beginning."
        ),
    );
    Some(finding.about(topic).hint_if(evidence.is_share()))
}

/// Whether readers wait at the last stable offset: the evidence, and whether that is certain.
fn waiting(
    evidence: &Evidence,
    place: &TopicPartition,
    log: &Log,
    readers: &[Reader<'_>],
) -> Option<(String, bool)> {
    let held = format!("offset {} of {place}, which ends at {}", log.stable, log.end);
    if evidence.is_share() {
        let is_isolated = evidence.share_setting("share.isolation.level") == Some("read_committed");
        return (is_isolated && log.committed == Some(log.stable))
            .then(|| (format!("the group waits at {held}"), true));
    }
    let mut fetching = readers
        .iter()
        .filter(|(connection, position)| is_open(connection) && position.offset >= 0)
        .peekable();
    if fetching.peek().is_some() {
        let (connection, _) =
            fetching.find(|(_, it)| it.isolation_level == READ_COMMITTED && it.offset >= log.stable)?;
        return Some((seen(connection, &format!("waits with read_committed at {held}")), true));
    }
    // The offset before the transaction may be a marker, which not all clients commit.
    let is_there = (log.stable - 1..=log.stable).contains(&log.committed.unwrap_or(log.start));
    is_there.then(|| (format!("with read_committed, the group cannot pass {held}"), false))
}

fn open_transactions<'a>(evidence: &'a Evidence, readers: &Readers<'a>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut known: BTreeMap<&str, (&DescribedTransaction, Vec<String>, bool)> = BTreeMap::new();
    for (place, log) in evidence.logs.iter().filter(|(_, log)| log.stable < log.end) {
        let Some((line, is_certain)) = waiting(evidence, place, log, readers_of(readers, place)) else {
            continue;
        };
        let open: Option<Vec<_>> = evidence
            .open_transactions
            .as_ref()
            .map(|open| open.iter().filter(|it| it.place == *place).collect());
        // A transaction has a partition before it has records there.
        let has_records =
            |id: i64| open.as_ref().is_none_or(|open| open.iter().any(|it| it.producer.id == id));
        let here: Vec<&DescribedTransaction> = evidence
            .transactions
            .iter()
            .filter(|it| it.partitions.contains(place) && has_records(it.producer_id))
            .collect();
        for &transaction in &here {
            let entry = known.entry(transaction.id.as_str()).or_insert((transaction, Vec::new(), false));
            entry.1.push(line.clone());
            entry.2 |= is_certain;
        }
        let (topic, index) = (option("topic", &place.topic), place.partition);
        let unnamed = |text: String, remedy: String| {
            Finding::new(Cause::OpenTransaction, text, vec![line.clone()], remedy)
                .about(&place.topic)
                .hint_if(!is_certain)
        };
        for one in open.iter().flatten().filter(|it| it.transactional_id.is_none()) {
            let Some(written_ms) = one.producer.last_timestamp_ms else { continue };
            let Some(overdue) = evidence.overdue(one.producer.id, None) else { continue };
            let (producer, ago, start) =
                (one.producer.id, span(evidence.age_ms(written_ms)), one.start_offset);
            findings.push(unnamed(
                format!("A transaction of producer {producer}, which last wrote {ago} ago, is blocking the group. It is a hanging transaction, or you lack the Describe permission on its transactional id."),
                format!("If `ottla transaction hanging` lists it for an administrator, abort it with `ottla transaction abort {topic} --partition {index} --start-offset {start}`. {ABORT_WARNING}"),
            ).hint_if(overdue.is_hint));
        }
        if open.is_none() && here.is_empty() && log.aged.is_some_and(|aged| aged > log.stable) {
            findings.push(unnamed(
                format!("A transaction that is older than {} is blocking the group. Its producer could not be determined.", span(evidence.patience_ms())),
                format!("An administrator can find it with `ottla transaction list --open {topic}`."),
            ));
        }
    }
    findings.extend(known.into_values().filter_map(|(transaction, lines, is_certain)| {
        held_by(evidence, transaction, "Consumers cannot read past its first record.", lines)
            .map(|finding| finding.hint_if(!is_certain))
    }));
    findings
}

/// Members do not begin to read while a transaction has offsets of their partitions.
fn withheld_offsets<'a>(evidence: &'a Evidence, readers: &Readers<'a>) -> Vec<Finding> {
    let is_read = |place: &'a TopicPartition| {
        readers_of(readers, place)
            .iter()
            .any(|(connection, position)| is_open(connection) && position.offset >= 0)
    };
    let mut assigned = evidence.members().iter().flat_map(|member| &member.partitions);
    if evidence.committing_transactions.is_empty() || assigned.all(|it| is_read(it) || !evidence.is_input(it))
    {
        return Vec::new();
    }
    let finding = |transaction| {
        let line = "the coordinator returns UNSTABLE_OFFSET_COMMIT for the group's offsets".to_owned();
        held_by(
            evidence,
            transaction,
            "It contains offset commits, so new members cannot fetch their starting offsets.",
            vec![line],
        )
        .map(|it| it.hint_if(evidence.complete_ms == 0 || evidence.committing_transactions.len() > 1))
    };
    evidence.committing_transactions.iter().filter_map(finding).collect()
}

/// `None` unless the transaction is overdue.
fn held_by(
    evidence: &Evidence,
    transaction: &DescribedTransaction,
    effect: &str,
    lines: Vec<String>,
) -> Option<Finding> {
    let overdue = evidence.overdue(transaction.producer_id, Some(transaction))?;
    let lines = overdue.evidence.into_iter().chain(lines).collect();
    let id = &transaction.id;
    let age = span(evidence.age_ms(transaction.start_timestamp_ms.unwrap_or(evidence.now_ms)));
    let remedy = if transaction.state == "Ongoing" {
        let timeout = span(i64::try_from(transaction.timeout.as_millis()).unwrap_or(i64::MAX));
        let abort = command("transaction abort", id, "");
        format!(
            "Wait for the producer to commit or for the transaction timeout ({timeout}), or abort it with {abort}. {ABORT_WARNING}"
        )
    } else {
        "It completes as soon as all its partitions are writable. Check `ottla cluster health`.".to_owned()
    };
    let text =
        format!("Transaction {} has been open for {age} and is blocking the group. {effect}", quoted(id));
    Some(Finding::new(Cause::OpenTransaction, text, lines, remedy).hint_if(overdue.is_hint))
}
