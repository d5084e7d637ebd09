//! The findings about added partitions, in the order in which a group meets them: the partitions are not assigned yet, and then it has
//! started at their end. Where the evidence is missing, the check is reported as incomplete.

use ottla_client_sdk::internals::counted;
use ottla_client_sdk::{DescribedGroup, GroupType, TopicPartition};

use super::{Added, Facts, FirstFetch};
use crate::growth::streams::Misfit;
use crate::growth::{named, reset_command};
use crate::why::{Cause, Finding, span};

/// The members of a new group start their partitions within this time.
const STARTS_APART_MS: i64 = 2000;
/// A member fetches a partition within this time after the assignment.
const FIRST_FETCH_MS_MAX: i64 = 30_000;
/// Partitions look added if their first records are this much newer than those of all others, and no older than the limit.
const FIRST_RECORDS_APART_MS: i64 = 1000;
const FIRST_RECORD_AGE_MS_MAX: i64 = 24 * 3_600_000;

/// How a group has begun in a partition.
enum Beginning {
    Harmless,
    Unknown,
    Skipped { offset: i64, count: i64, evidence: String, is_certain: bool },
}

/// What the partitions of a topic say about each other.
struct Siblings {
    /// The earliest time at which the group is known to have read the topic.
    reading_ms: Option<i64>,
    /// The earliest generation in which one is known to have had an owner.
    generation: Option<i32>,
    /// The first index from which the timestamps of the records suggest that the partitions were added.
    younger_from: usize,
    /// Whether the group began one of them elsewhere than at the end, so that it is not a new group that starts at the end.
    has_resumed: bool,
}

impl Added {
    pub(super) fn judge_streams(&mut self, group: &DescribedGroup, misfits: &[Misfit]) {
        let Some(first) = misfits.iter().min_by_key(|it| !it.is_certain) else {
            if group.state == "NotReady" {
                self.unchecked.push(
                    "the brokers cannot tell why the group is not ready; the application's log names topics that are missing or have different partition counts".to_owned(),
                );
            }
            return;
        };
        let is_running = group.state == "Stable" && group.members.iter().any(|it| !it.partitions.is_empty());
        let effect = match (first.is_certain, is_running) {
            (true, true) => "will stop at its next rebalance",
            (true, false) => "cannot run",
            (false, true) => "may stop at its next rebalance",
            (false, false) => "may be unable to run",
        };
        let (application, remedy) = first.application(&group.id);
        let text = format!("The {application} {effect}: {}.", first.text());
        let mut lines: Vec<String> = misfits.iter().filter(|it| *it != first).map(Misfit::text).collect();
        if group.group_type == GroupType::Classic {
            let caveat = "the internal topics were recognized by their names; a repartition topic is not affected if the application sets its partition count";
            lines.insert(0, caveat.to_owned());
        }
        let finding = Finding::new(Cause::InternalTopicMismatch, text, lines, remedy.to_owned());
        self.findings.push(finding.about(&first.source).hint_if(!first.is_certain));
    }

    pub(super) fn judge_topic(
        &mut self,
        group: &DescribedGroup,
        topic: &str,
        partitions: &[Facts],
        now_ms: i64,
    ) {
        let siblings = Siblings::of(partitions, now_ms);
        let (used, unused) = partitions.split_at(used_count(partitions));
        let is_stopped = self.findings.iter().any(|it| it.topic.as_deref() == Some(topic) && !it.is_hint);
        let is_read = group.members.is_empty() || used.iter().any(|it| it.is_assigned);
        if used.is_empty() || is_stopped || !is_read {
            return;
        }
        let is_unassigned = self.judge_unassigned(group, topic, used, unused);
        let (mut skipped, mut lines, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
        let (mut total, mut is_hint) = (0, true);
        for partition in if is_unassigned { used } else { partitions }.iter().skip(1) {
            let place = TopicPartition::new(topic, partition.index);
            match partition.beginning(&siblings, now_ms) {
                Beginning::Harmless => {}
                Beginning::Unknown => unknown.push(partition.index),
                Beginning::Skipped { offset, count, evidence, is_certain } => {
                    lines.push(format!("in {place}, {evidence}"));
                    skipped.push(partition.index);
                    self.skipped.insert(place, offset);
                    self.uncommitted.extend(partition.committed.is_none().then(|| topic.to_owned()));
                    (total, is_hint) = (total + count, is_hint && !is_certain);
                }
            }
        }
        if !skipped.is_empty() {
            let text = format!(
                "The group has skipped about {} of topic {topic}: it had no committed offset for {}, and did not start at the beginning.",
                counted(total, "record"),
                named("partition", &skipped)
            );
            let remedy = format!(
                "Consumers with `auto.offset.reset=latest` start at the end of partitions that are added to a topic. Set `auto.offset.reset=earliest` to prevent that. To read the skipped records, and the later ones of these partitions again, stop all consumers and run:\n{}",
                reset_command(&group.id, topic, skipped.into_iter())
            );
            let finding = Finding::new(Cause::NewPartitionsSkipped, text, lines, remedy);
            self.findings.push(finding.about(topic).hint_if(is_hint));
        }
        if !unknown.is_empty() {
            self.unchecked.push(format!(
                "{} of topic {topic} may have been added recently, and the brokers cannot tell where the group started reading; with `auto.offset.reset=latest` it may have skipped the first records",
                named("partition", &unknown)
            ));
        }
    }

    /// Always a hint, since `auto.offset.reset` is unknown. Returns whether there is a finding.
    fn judge_unassigned(
        &mut self,
        group: &DescribedGroup,
        topic: &str,
        used: &[Facts],
        unused: &[Facts],
    ) -> bool {
        let filled = || unused.iter().filter(|it| it.start < it.end);
        let indexes = Vec::from_iter(unused.iter().map(|it| it.index));
        let (partitions, reset) =
            (named("partition", &indexes), reset_command(&group.id, topic, indexes.into_iter()));
        let (text, remedy) = if group.members.is_empty() {
            // A program that assigns itself some partitions never reads the others.
            let commit_ms = used.iter().filter_map(|it| it.commit_ms).max();
            let is_new = |it: &Facts| {
                used.iter().any(|it| it.owner.is_some())
                    || commit_ms.is_some_and(|ms| it.first_record_ms > Some(ms))
            };
            if !filled().any(is_new) {
                return false;
            }
            (
                format!(
                    "The group has no committed offset for {partitions} of topic {topic}, which it has never read."
                ),
                format!(
                    "Consumers with `auto.offset.reset=latest` will skip the records there. To prevent that, run this before they start:\n{reset}"
                ),
            )
        } else if group.state == "Stable" && !unused.is_empty() {
            self.unnoticed.extend(unused.iter().map(|it| TopicPartition::new(topic, it.index)));
            (
                format!("No member has been assigned {partitions} of topic {topic} yet."),
                format!(
                    "Consumers notice added partitions when they refresh their metadata, by default every five minutes. With `auto.offset.reset=latest` they skip the records that were written until then. To prevent that, stop all consumers and run:\n{reset}"
                ),
            )
        } else {
            return false;
        };
        let lines = filled()
            .map(|it| format!("{} in {topic}-{}", counted(it.end - it.start, "unread record"), it.index));
        let finding = Finding::new(Cause::NewPartitionsUnassigned, text, lines.collect(), remedy);
        self.findings.push(finding.about(topic).hint());
        true
    }
}

/// How many partitions the topic had as far as the group is concerned: it has neither owned nor committed the later ones.
pub(super) fn used_count(partitions: &[Facts]) -> usize {
    let is_used = |it: &Facts| it.is_assigned || it.committed.is_some() || it.owner.is_some();
    partitions.iter().rposition(is_used).map_or(0, |index| index + 1)
}

impl Siblings {
    fn of(partitions: &[Facts], now_ms: i64) -> Siblings {
        let fetches = || partitions.iter().flat_map(|it| &it.fetches);
        let commits = partitions.iter().flat_map(|it| [it.commit_ms, it.past.first_commit.map(|(ms, _)| ms)]);
        let owners = partitions.iter().filter_map(|it| it.owner);
        Siblings {
            reading_ms: fetches().map(|it| it.at_ms + STARTS_APART_MS).chain(commits.flatten()).min(),
            generation: owners.map(|it| it.since_generation - i32::from(!it.is_first)).min(),
            younger_from: younger_from(partitions, now_ms),
            has_resumed: partitions.first().is_some_and(|it| it.fetches.iter().any(|it| !it.is_at_end)),
        }
    }
}

fn younger_from(partitions: &[Facts], now_ms: i64) -> usize {
    // A partition that has lost records to retention is older than its first record.
    let born_ms = |it: &Facts| if it.start > 0 { Some(0) } else { it.first_record_ms };
    let mut oldest_from = vec![i64::MAX; partitions.len() + 1];
    for (index, partition) in partitions.iter().enumerate().rev() {
        oldest_from[index] = oldest_from[index + 1].min(born_ms(partition).unwrap_or(i64::MAX));
    }
    let mut newest_ms = None;
    for (index, partition) in partitions.iter().enumerate() {
        let is_recent = oldest_from[index] >= now_ms - FIRST_RECORD_AGE_MS_MAX;
        if is_recent
            && newest_ms.is_some_and(|ms| oldest_from[index].saturating_sub(ms) >= FIRST_RECORDS_APART_MS)
        {
            return index;
        }
        newest_ms = newest_ms.max(born_ms(partition));
    }
    partitions.len()
}

impl Facts {
    fn beginning(&self, siblings: &Siblings, now_ms: i64) -> Beginning {
        let first = self.fetches.iter().min_by_key(|it| (it.offset, it.at_ms));
        if self.start >= self.end || self.past.is_rewound || self.committed.is_some_and(|it| it <= self.start)
        {
            return Beginning::Harmless;
        }
        let is_assigned_later =
            self.owner.is_some_and(|it| it.is_first && Some(it.since_generation) > siblings.generation);
        let written_ms = self.past.empty_ms.or(self.first_record_ms);
        let is_written_later = siblings.reading_ms.is_some_and(|ms| Some(ms) <= written_ms);
        let looks_added = usize::try_from(self.index).is_ok_and(|index| index >= siblings.younger_from);

        if let Some(first) = first.filter(|it| it.offset <= self.start) {
            // Of two programs with the same client id, either may be the group's.
            let mut others =
                self.fetches.iter().filter(|it| it.is_open && it.is_at_end && it.offset > self.start);
            let is_ambiguous = is_assigned_later && first.is_open && others.next().is_some();
            return if is_ambiguous { Beginning::Unknown } else { Beginning::Harmless };
        }
        // A consumer that resumes at its committed offset may ask for the end too, and find it there.
        let is_new = |at_ms: i64| self.past.first_commit.is_none_or(|(ms, _)| ms > at_ms);
        if let Some(first) = first.filter(|it| it.is_at_end && is_new(it.at_ms)) {
            let is_certain = is_assigned_later || is_written_later;
            let is_likely = is_certain || (looks_added && siblings.has_resumed);
            if !is_likely || self.committed.is_some_and(|it| it < first.offset) {
                return Beginning::Harmless;
            }
            if self.past.sent >= first.offset
                && self.fetches.iter().any(|it| it.is_open && !it.has_listed_end)
            {
                return Beginning::Unknown;
            }
            let (offset, ago) = (first.offset, span(now_ms - first.at_ms));
            let evidence =
                format!("client {} started at the end, offset {offset}, {ago} ago", first.client_id);
            return Beginning::Skipped { offset, count: offset - self.start, evidence, is_certain };
        }
        if let Some((at_ms, offset)) = self.past.first_commit.filter(|_| self.past.empty_ms.is_some()) {
            let (sent, count) = (self.past.sent, offset - self.start - self.past.sent);
            // It may have been a reset, so it is not certain.
            if (is_assigned_later || is_written_later)
                && self.owner.is_some()
                && count >= (offset / 10).max(1)
            {
                let evidence = format!(
                    "it first committed offset {offset}, {} ago, when brokers had sent only {} to any consumer",
                    span(now_ms - at_ms),
                    counted(sent, "record")
                );
                return Beginning::Skipped { offset, count, evidence, is_certain: false };
            }
        }
        // Fetches are sampled, so the first one may be missed. But a consumer that starts at the end has to ask for it.
        let is_start = |it: &FirstFetch| {
            let assigned_ms = self.owner.and_then(|it| it.since_ms).filter(|_| is_assigned_later);
            assigned_ms.is_some_and(|ms| it.at_ms <= ms + FIRST_FETCH_MS_MAX)
                || self.committed.is_none()
                || (self.past.empty_ms.is_some() && is_new(it.at_ms - STARTS_APART_MS))
        };
        if self.fetches.iter().any(is_start)
            && !self.fetches.iter().any(|it| it.has_listed_end || it.is_at_end)
        {
            return Beginning::Harmless;
        }
        let is_recent = self.first_record_ms.is_none_or(|ms| now_ms - ms <= FIRST_RECORD_AGE_MS_MAX);
        // A late first record alone is no evidence: any partition of a quiet topic may have one.
        if is_assigned_later && is_recent { Beginning::Unknown } else { Beginning::Harmless }
    }
}
