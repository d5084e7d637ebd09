//! Plans the steps for topics.

use std::collections::BTreeSet;

use ottla_protocol::text::counted;

use super::plan::{Plan, SettingChange, Step};
use super::snapshot::{Snapshot, THROTTLE_KEYS, TopicState};
use super::wanted::{Mistake, Scope, Wanted, WantedTopic};
use crate::internal_topics::{SCHEMAS_TOPIC, is_internal_name};
use crate::purge::PROTECTION;
use crate::topic_change::AddedPartitions;
use crate::topic_settings::is_same;

const POLICY: &str = "cleanup.policy";
const MIN_INSYNC: &str = "min.insync.replicas";

/// Returns the topics that `prune` keeps although the files do not manage them.
pub(super) fn plan<'a>(wanted: &'a Wanted, snapshot: &'a Snapshot, plan: &mut Plan) -> BTreeSet<&'a str> {
    for (name, topic) in wanted.topics.iter().filter(|(name, _)| !snapshot.hidden_topics.contains(*name)) {
        match snapshot.topics.get(name) {
            Some(state) if state.is_internal => {
                plan.mistakes.push(Mistake::at(
                    &topic.origin,
                    format!("topic {name} is internal: the brokers manage it"),
                ));
            }
            Some(state) => alter(name, topic, state, snapshot, plan),
            None => {
                let settings =
                    topic.settings.iter().map(|(key, (value, _))| (key.clone(), value.clone())).collect();
                let step = Step::CreateTopic {
                    name: name.clone(),
                    partitions: topic.partitions,
                    replicas: topic.replicas,
                    settings,
                };
                let warnings = &mut plan.add(step, Some(&topic.origin), snapshot).warnings;
                if is_internal_name(name) {
                    warnings.push("Brokers use this name for an internal topic.".to_owned());
                }
                let minimum = number(topic.settings.get(MIN_INSYNC).map(|(value, _)| value.as_str()));
                if topic.replicas.is_some_and(|replicas| minimum > Some(replicas.into())) {
                    warnings.push(format!("It has fewer replicas than {MIN_INSYNC} requires."));
                }
            }
        }
    }
    let mut spared = prune(wanted, snapshot, plan);
    spared.extend(wanted.unmanaged_topics.iter().map(String::as_str));
    spared
}

fn alter(name: &str, topic: &WantedTopic, state: &TopicState, snapshot: &Snapshot, plan: &mut Plan) {
    let origin = Some(&topic.origin);
    let partitions = topic.partitions.unwrap_or(state.partitions);
    let Ok(added) = AddedPartitions::between(name, state.partitions, partitions) else {
        let text = format!(
            "topic {name} has {} partitions, and cannot be reduced to {partitions}",
            state.partitions
        );
        return plan.mistakes.push(Mistake::at(&topic.origin, text));
    };
    let mut settings = setting_changes(topic, state, snapshot);
    let (fewest, most) = state.replicas;
    if let Some(to) =
        topic.replicas.and_then(|to| usize::try_from(to).ok()).filter(|to| (*to, *to) != state.replicas)
    {
        if to > fewest && to > snapshot.usable_brokers {
            let usable = counted(snapshot.usable_brokers, "broker");
            let text = format!(
                "topic {name} needs {to} replicas, but the cluster has only {usable} online and not cordoned"
            );
            return plan.mistakes.push(Mistake::at(&topic.origin, text));
        }
        let step = plan.add(
            Step::ChangeReplicas { name: name.to_owned(), from: state.replicas, to },
            origin,
            snapshot,
        );
        if to < most {
            step.warnings.push(match to {
                1 => "With one replica, the loss of a broker's disk loses records.".to_owned(),
                _ => "With fewer replicas, the topic survives the loss of fewer brokers.".to_owned(),
            });
        }
        // A higher minimum would refuse writes until the new replicas have caught up.
        let is_raised = |it: &mut SettingChange| {
            it.key == MIN_INSYNC && number(it.new.as_deref()) >= number(it.old.as_deref())
        };
        let later: Vec<_> = settings.extract_if(.., |it| to > fewest && is_raised(it)).collect();
        if !later.is_empty() {
            plan.add(
                Step::AlterTopic { name: name.to_owned(), settings: later, added: None, follows_move: true },
                origin,
                snapshot,
            );
        }
    }
    if !settings.is_empty() || added.is_some() {
        let warnings: Vec<String> = settings.iter().filter_map(lifted_protection).collect();
        let step = plan.add(
            Step::AlterTopic { name: name.to_owned(), settings, added, follows_move: false },
            origin,
            snapshot,
        );
        (step.is_destructive, step.warnings) = (!warnings.is_empty(), warnings);
    }
}

fn number(value: Option<&str>) -> Option<i64> {
    value?.trim().parse().ok()
}

fn has_word(list: Option<&str>, word: &str) -> bool {
    list.is_some_and(|list| list.split(',').any(|item| item.trim().eq_ignore_ascii_case(word)))
}

/// Only the values in effect count, so it makes no difference whether a default is written out.
fn setting_changes(topic: &WantedTopic, state: &TopicState, snapshot: &Snapshot) -> Vec<SettingChange> {
    let Some(own) = &state.settings else { return Vec::new() };
    let set = topic.settings.iter().map(|(key, (value, _))| (key, Some(value), false));
    let omitted =
        own.keys().filter(|key| !topic.settings.contains_key(*key) && !THROTTLE_KEYS.contains(&key.as_str()));
    let all = set.chain(omitted.map(|key| (key, snapshot.defaults.get(key), true)));
    let changes = all.filter_map(|(key, new, is_reset)| {
        let old = snapshot.effective(state, key);
        let differs = old.zip(new).is_none_or(|(old, new)| !is_same(old, new));
        differs.then(|| SettingChange {
            key: key.clone(),
            old: old.map(str::to_owned),
            new: new.cloned(),
            is_reset,
        })
    });
    changes.collect()
}

/// A warning if the change is destructive whatever the topic contains. Changes that delete records are found by the review.
fn lifted_protection(change: &SettingChange) -> Option<String> {
    let (old, new) = (change.old.as_deref(), change.new.as_deref());
    let effect = match change.key.as_str() {
        POLICY if has_word(old, "compact") && !has_word(new, "compact") => "ends compaction",
        PROTECTION if has_word(old, "true") && !has_word(new, "true") => {
            "lifts the protection against deletion"
        }
        "retention.ms" if number(old).is_some_and(|ms| ms < 0) && number(new).is_none_or(|ms| ms >= 0) => {
            "ends the unlimited retention"
        }
        _ => return None,
    };
    let cause = if change.is_reset { "Omitting" } else { "Changing" };
    Some(format!("{cause} {} {effect}.", change.key))
}

fn prune<'a>(wanted: &Wanted, snapshot: &'a Snapshot, plan: &mut Plan) -> BTreeSet<&'a str> {
    let is_in_files = |name: &str| wanted.topics.contains_key(name) || wanted.unmanaged_topics.contains(name);
    let mut spared = BTreeSet::new();
    for (name, state) in snapshot.topics.iter().filter(|(name, _)| !is_in_files(name)) {
        let mut scopes = wanted.prune.iter().filter(|scope| scope.contains(name)).peekable();
        if scopes.peek().is_none() {
            continue;
        }
        let is_named = scopes.clone().any(|scope| scope.prefix().is_none());
        // Only `*` matches such a name by accident.
        let tool = (name.starts_with('_') && scopes.all(|scope| scope.name().is_empty())).then_some(
            "its name suggests that it belongs to a tool; --prune with its prefix or name deletes it",
        );
        let owner = application_of(name, state, snapshot).or(tool).filter(|_| !is_named);
        match reason_to_keep(name, state, snapshot).or(owner) {
            Some(reason) => {
                spared.insert(name.as_str());
                if is_named || !is_of_brokers(name, state) {
                    plan.notes.push(format!("topic {name} is not pruned: {reason}"));
                }
            }
            None => _ = plan.add(Step::DeleteTopic(name.clone()), None, snapshot),
        }
    }
    // The wrong files would otherwise delete everything in a scope.
    for scope in wanted.prune.iter().filter(|scope| scope.prefix().is_some()) {
        let mut in_scope =
            snapshot.topics.keys().filter(|name| scope.contains(name) && !spared.contains(name.as_str()));
        let is_declared =
            wanted.topics.keys().chain(&wanted.unmanaged_topics).any(|name| scope.contains(name));
        if !is_declared || in_scope.clone().next().is_some() && !in_scope.any(|name| is_in_files(name)) {
            plan.mistakes.push(Mistake {
                origin: None,
                text: wrong_files(scope, is_declared),
                is_denial: false,
            });
        }
    }
    spared
}

fn wrong_files(scope: &Scope, is_declared: bool) -> String {
    let found =
        if is_declared { "none of the existing topics in this scope" } else { "no topic in this scope" };
    format!(
        "--prune '{scope}': the files have {found}, so they may be the wrong ones. Check the paths, or delete the topics by their names"
    )
}

pub(super) fn is_of_brokers(name: &str, state: &TopicState) -> bool {
    state.is_internal || name == SCHEMAS_TOPIC
}

fn reason_to_keep(name: &str, state: &TopicState, snapshot: &Snapshot) -> Option<&'static str> {
    if is_of_brokers(name, state) {
        Some("it is internal")
    } else if state.is_closed {
        Some("it is a read-only copy")
    } else if state.settings.is_none() {
        Some("its settings cannot be read")
    } else {
        has_word(snapshot.effective(state, PROTECTION), "true").then_some("it is protected against deletion")
    }
}

/// Whether a stream processing application has created the topic for its state, according to its name.
pub(super) fn is_of_streams(name: &str) -> bool {
    ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"]
        .iter()
        .any(|end| name.ends_with(end))
        || ["changelog__", "repartition__"].iter().any(|start| name.starts_with(start))
        || name.contains("-FK-JOIN-SUBSCRIPTION-")
}

/// Applications create these topics for themselves, so files rarely have them.
fn application_of(name: &str, state: &TopicState, snapshot: &Snapshot) -> Option<&'static str> {
    let last_word = name.rsplit(['.', '_', '-']).next().unwrap_or(name);
    let is_compacted = has_word(snapshot.effective(state, POLICY), "compact");
    let letters = name.replace(['.', '_', '-'], "").to_lowercase();
    if is_of_streams(name) {
        Some("it seems to belong to a Streams application; --prune with its full name deletes it")
    } else if is_compacted
        && ["config", "configs", "offset", "offsets", "status", "statuses"].contains(&last_word)
        || name.ends_with(".internal")
        || ["schemahistory", "schemachanges", "dbhistory"].iter().any(|word| letters.contains(word))
    {
        Some("it seems to belong to Kafka Connect; --prune with its full name deletes it")
    } else {
        None
    }
}
