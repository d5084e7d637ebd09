//! The topics that a migration, a mirror, a restore or a failback has closed, and how old a standby's copy is.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::internals::{CollectMap as _, explain_copies};
use ottla_client_sdk::{Admin, ClosedTopic};
use ottla_protocol::copies::{LOSS_ID, Problem, ProblemKind};
use ottla_protocol::text::counted;
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::lookups::{PATIENCE, briefly, checked};
use crate::times::now_ms;
use crate::units::duration_text;

/// From this age on, a copy is worth a warning. The alert `OttlaStandbyStale` has the same.
const STALE_MS: i64 = 300_000;
/// The most topics that one sentence names.
const NAMES_MAX: usize = 5;

/// Why a topic is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closure {
    Copy,
    Sealed,
}

impl Closure {
    pub fn of(topic: &ClosedTopic) -> Closure {
        if topic.is_sealed { Closure::Sealed } else { Closure::Copy }
    }

    /// Follows the word "closed".
    pub fn cause(self) -> &'static str {
        match self {
            Closure::Copy => "by a copy",
            Closure::Sealed => "by a failback",
        }
    }

    pub fn meaning(self) -> &'static str {
        match self {
            Closure::Copy => {
                "A migration, a mirror or a restore is copying into it: clients can read it, but their writes are refused."
            }
            Closure::Sealed => {
                "A failback in progress has made it read-only: clients can read it, but their writes are refused."
            }
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Closure::Copy => {
                "It becomes writable when the copy ends: run `ottla migrate` with `--finish`, or with `--promote` if the \
                 source is lost, or repeat an interrupted `ottla restore`."
            }
            Closure::Sealed => "If the failback has stopped, repeat `ottla migrate` with `--failback`.",
        }
    }
}

/// The closed topics that the user may describe. None if the cluster does not tell in time; Kafka has none.
pub async fn list(admin: &Admin) -> Vec<ClosedTopic> {
    briefly(PATIENCE, admin.list_closed_topics()).await.unwrap_or_default()
}

/// [`list`], by name.
pub async fn closed(admin: &Admin) -> BTreeMap<String, Closure> {
    list(admin).await.iter().map(|topic| (topic.name.clone(), Closure::of(topic))).collect_map()
}

/// The ids of the clusters that are copied into these topics, if the user may describe the cluster.
pub fn sources(topics: &[ClosedTopic]) -> BTreeSet<&str> {
    let origins = topics.iter().filter(|topic| !topic.is_sealed).filter_map(|topic| topic.origin.as_deref());
    origins.filter_map(|origin| Some(origin.rsplit_once('/')?.0)).collect()
}

/// The closed topics of a cluster, in sum. The names of its fields are those of `ottla health` in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Standby {
    pub topics: usize,
    /// How many of them have no complete round.
    pub incomplete: usize,
    /// Of the oldest complete round.
    pub age_ms: Option<i64>,
    pub oldest_topic: Option<String>,
    pub is_stale: bool,
    pub may_lack_tombstones: Vec<String>,
    pub sealed: Vec<String>,
    /// The topics in which groups wait for their committed offsets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pending_offsets: Vec<String>,
    /// Ordered by topic.
    #[serde(serialize_with = "serialize_problems")]
    pub problems: Vec<Problem>,
    /// The differences that an operator has accepted.
    #[serde(serialize_with = "serialize_problems")]
    pub accepted: Vec<Problem>,
    /// Always true. It is part of the documented JSON output.
    pub are_problems_known: bool,
    /// Whether the copies come from more than one cluster, as on a second standby after a failover.
    #[serde(skip)]
    pub has_several_sources: bool,
}

impl Standby {
    /// `None` without closed topics.
    ///
    /// # Errors
    /// Why it is not known whether the cluster is a standby.
    pub async fn read(admin: &Admin) -> Result<Option<Standby>, String> {
        let (topics, problems) = checked("mirrored topics", PATIENCE, explain_copies(admin)).await?;
        Ok(Standby::of(&topics, &problems, now_ms()))
    }

    fn of(topics: &[ClosedTopic], problems: &[Problem], now_ms: i64) -> Option<Standby> {
        let names = |is_so: fn(&&ClosedTopic) -> bool| {
            topics.iter().filter(is_so).map(|topic| topic.name.clone()).collect()
        };
        // The copy of a deleted topic does not get outdated.
        let deleted: BTreeSet<&String> =
            problems.iter().filter(|it| it.kind == ProblemKind::Deleted).map(|it| &it.topic).collect();
        let followed = || topics.iter().filter(|topic| !deleted.contains(&topic.name));
        let oldest = followed().filter_map(|topic| Some((topic.round_time_ms?, &topic.name))).min();
        let age_ms = oldest.and_then(|(time_ms, _)| age_ms(time_ms, now_ms));
        // Mirrors of different topics report the same problems of the cluster.
        let mut ids = BTreeSet::new();
        let distinct = problems.iter().filter(|it| it.id().is_none_or(|id| ids.insert(id)));
        let (accepted, problems) = distinct.cloned().partition(|it| it.kind == ProblemKind::Accepted);
        (!topics.is_empty()).then(|| Standby {
            topics: topics.len(),
            incomplete: followed().filter(|topic| topic.round_time_ms.is_none()).count(),
            age_ms,
            oldest_topic: oldest.map(|(_, name)| name.clone()),
            is_stale: age_ms > Some(STALE_MS),
            may_lack_tombstones: names(|topic| topic.may_lack_tombstones),
            sealed: names(|topic| topic.is_sealed),
            pending_offsets: names(|topic| topic.has_pending_groups),
            problems,
            accepted,
            are_problems_known: true,
            has_several_sources: sources(topics).len() > 1,
        })
    }

    /// `3 topics, copy 2s old (oldest: orders), 1 without a complete copy`
    pub fn summary(&self) -> String {
        let mut text = counted(self.topics, "topic");
        if let (Some(age_ms), Some(topic)) = (self.age_ms, &self.oldest_topic) {
            text += &format!(", copy {} old (oldest: {topic})", duration_text(age_ms));
        } else if self.oldest_topic.is_some() {
            text += ", age unknown (the copy's time is in the future: check the clocks)";
        }
        if self.incomplete > 0 {
            text += &format!(", {} without a complete copy", self.incomplete);
        }
        if !self.problems.is_empty() {
            let count = self.problems.len();
            text += &format!(", {}", counted(count, "problem"));
        }
        if !self.accepted.is_empty() {
            text += &format!(", {}", counted(self.accepted.len(), "accepted difference"));
        }
        text
    }

    /// What needs an operator, each with its remedy.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = problem_warnings(&self.problems, self.has_several_sources);
        if let (true, Some(age_ms), Some(topic)) = (self.is_stale, self.age_ms, &self.oldest_topic) {
            warnings.push(format!(
                "the copy of topic {topic} is {} old: check that the mirror (`ottla migrate --follow`) runs and \
                 reaches its source; {CLOCK_ADVICE}",
                duration_text(age_ms)
            ));
        }
        if !self.may_lack_tombstones.is_empty() {
            warnings.push(format!(
                "keys that were deleted on the source may still exist in {}: delete the affected topics on the standby, so \
                 that the mirror copies them again",
                some_names(&self.may_lack_tombstones)
            ));
        }
        if !self.pending_offsets.is_empty() {
            warnings.push(format!(
                "groups wait for their committed offsets in {} until a restore or a migration finishes: if it has \
                 stopped, run it again; to abandon it, delete the topics, or open them as they are with \
                 `ottla migrate --promote --topic TOPIC`",
                some_names(&self.pending_offsets)
            ));
        }
        if !self.sealed.is_empty() {
            warnings.push(format!(
                "a failback has made {} read-only: if it has stopped, repeat `ottla migrate` with `--failback`",
                some_names(&self.sealed)
            ));
        }
        warnings
    }
}

/// The age of a copy that is complete until `time_ms`. `None` if that is so far in the future that a clock is wrong.
pub fn age_ms(time_ms: i64, now_ms: i64) -> Option<i64> {
    let age_ms = now_ms.saturating_sub(time_ms);
    (age_ms >= -STALE_MS).then_some(age_ms.max(0))
}

/// The times of a copy come from the mirror's clock, so a wrong clock looks like a stopped mirror.
const CLOCK_ADVICE: &str =
    "if the mirror is running, compare its clock with the standby's: run `ottla doctor` on its machine";

fn is_loss(problem: &Problem) -> bool {
    problem.id().is_some_and(|id| id == LOSS_ID)
}

/// After a data loss on the source, the copies have the only remaining records.
fn remedy(problem: &Problem, has_loss: bool) -> String {
    if has_loss && matches!(problem.kind, ProblemKind::Deleted | ProblemKind::Recreated) {
        return "keep the copy, since it may have the only remaining records".to_owned();
    }
    match problem.kind {
        ProblemKind::Unattended => format!("{}; {CLOCK_ADVICE}", problem.remedy()),
        _ => problem.remedy(),
    }
}

/// The first problems of each kind in full, and the names of some others. A data loss comes first.
fn problem_warnings(problems: &[Problem], has_several_sources: bool) -> Vec<String> {
    let has_loss = problems.iter().any(is_loss);
    let advice = |problem: &Problem| {
        if has_several_sources && problem.kind == ProblemKind::Unattended {
            return "each source needs its own `ottla migrate --follow`; if this topic's source is lost, promote \
                    this cluster, or, if there is a new primary, copy the topic there with \
                    `ottla migrate --topic` and repeat --failback here".to_owned();
        }
        remedy(problem, has_loss)
    };
    let mut by_kind: BTreeMap<_, Vec<&Problem>> = BTreeMap::new();
    problems.iter().for_each(|it| by_kind.entry((!is_loss(it), it.kind)).or_default().push(it));
    let mut warnings = Vec::new();
    for mut problems in by_kind.into_values() {
        problems.dedup_by_key(|problem| (problem.subject(), problem.id()));
        let (first, rest) = problems.split_at(problems.len().min(NAMES_MAX));
        warnings
            .extend(first.iter().map(|it| format!("{}: {}: {}", it.subject(), it.description(), advice(it))));
        if !rest.is_empty() {
            let names = some_names(&rest.iter().map(|it| it.subject()).collect::<Vec<_>>());
            warnings.push(format!(
                "the same kind of problem affects {names}: `ottla health --output json` lists all"
            ));
        }
    }
    warnings
}

fn serialize_problems<S: Serializer>(problems: &[Problem], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(problems_json(problems))
}

/// The problems of one standby. Their remedies depend on whether a data loss is among them.
pub fn problems_json(problems: &[Problem]) -> Vec<serde_json::Value> {
    let has_loss = problems.iter().any(is_loss);
    problems.iter().map(|problem| problem_json(problem, has_loss)).collect()
}

fn problem_json(it: &Problem, has_loss: bool) -> serde_json::Value {
    let group = it.group.as_ref().filter(|_| !it.is_of_cluster());
    json!({
        "topic": it.topic, "kind": it.kind.name(), "partition": it.partition, "group": group, "detail": it.detail,
        "since_ms": it.since_ms, "holds_offsets": it.holds_offsets, "remedy": remedy(it, has_loss), "subject": it.subject(), "id": it.id(),
    })
}

fn some_names(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str, round_time_ms: Option<i64>) -> ClosedTopic {
        let mut topic = ClosedTopic::default();
        (topic.name, topic.round_time_ms) = (name.to_owned(), round_time_ms);
        topic
    }

    #[test]
    fn a_copy_is_as_old_as_its_oldest_topic_and_stale_after_five_minutes() {
        assert_eq!(Standby::of(&[], &[], 0), None);
        let topics = [topic("a", Some(9000)), topic("b", Some(8000)), topic("c", None)];
        let at = |now_ms| Standby::of(&topics, &[], now_ms).unwrap();
        assert_eq!(at(10_000).summary(), "3 topics, copy 2s old (oldest: b), 1 without a complete copy");
        assert_eq!(at(0).age_ms, Some(0), "this machine's clock may be behind");
        assert!(at(-300_000).summary().starts_with("3 topics, age unknown"));
        assert_eq!(at(308_000).warnings(), [""; 0]);
        assert!(at(308_001).warnings()[0].starts_with("the copy of topic b is 5m old"));
        let restored = Standby::of(&topics[2..], &[], i64::MAX).unwrap();
        assert_eq!(
            (restored.summary().as_str(), restored.warnings().len()),
            ("1 topic, 1 without a complete copy", 0)
        );
    }

    #[test]
    fn json_remedies_advise_keeping_copies_after_a_data_loss() {
        let problems = [
            Problem::new("gone", ProblemKind::Deleted, "it was deleted", 0),
            Problem::of_cluster(ottla_protocol::copies::LOSS_SUBJECT, ProblemKind::Lost, "it is empty", 0),
        ];
        let keeps =
            |all: &[Problem]| problems_json(all)[0]["remedy"].to_string().contains("only remaining records");
        assert_eq!([keeps(&problems[..1]), keeps(&problems)], [false, true]);
    }

    #[test]
    fn problems_are_warnings_and_the_copy_of_a_deleted_topic_has_no_age() {
        let topics = [topic("gone", Some(0)), topic("kept", Some(999_000))];
        let problems = [Problem::new("gone", ProblemKind::Deleted, "it was deleted", 0)];
        let standby = Standby::of(&topics, &problems, 1_001_000).unwrap();
        assert_eq!(standby.summary(), "2 topics, copy 2s old (oldest: kept), 1 problem");
        assert!(matches!(&standby.warnings()[..], [one] if one.starts_with("topic gone: it was deleted: ")));
    }

    #[test]
    fn an_unattended_copy_of_a_former_primary_gets_advice_for_a_second_standby() {
        for (origin, is_former) in [("old/2", true), ("new/2", false)] {
            let mut topics = [topic("a", Some(0)), topic("b", Some(0))];
            (topics[0].origin, topics[1].origin) = (Some("new/1".to_owned()), Some(origin.to_owned()));
            let standby =
                Standby::of(&topics, &[Problem::new("b", ProblemKind::Unattended, "", 0)], 0).unwrap();
            assert_eq!(standby.warnings()[0].contains("--failback"), is_former);
            assert_eq!(standby.warnings()[0].contains("compare its clock"), !is_former);
        }
    }

    #[test]
    fn warnings_name_some_topics_and_a_sealed_one_has_no_source() {
        let mut topics = ["a", "b", "c", "d", "e", "f", "g"].map(|name| topic(name, None));
        for topic in &mut topics {
            (topic.is_sealed, topic.may_lack_tombstones) = (topic.name == "g", topic.name != "g");
            topic.origin = Some(if topic.is_sealed { "former/id" } else { "one/two/id" }.to_owned());
        }
        let warnings = Standby::of(&topics, &[], 0).unwrap().warnings();
        assert!(warnings[0].contains("in a, b, c, d, e and 1 more: delete"), "{warnings:?}");
        assert!(warnings[1].starts_with("a failback has made g read-only: "), "{warnings:?}");
        assert_eq!(sources(&topics), ["one/two"].into());
    }
}
