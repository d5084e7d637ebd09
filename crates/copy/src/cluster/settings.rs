//! Creates topics on a target, and keeps their partitions and settings like those of the source.
//!
//! What the target refuses is found out by asking it, so that there is no second list of Ottla's keys here.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_admin::topic_settings;
use ottla_client_sdk::internals::{Attempts, CollectMap as _};
use ottla_client_sdk::{self as sdk, Admin, Client, ConfigChange, ErrorCode, NewTopic, Resource};
use ottla_protocol::copies::MIRRORED;
use ottla_protocol::generated::alter_copies::{WantedCopy, WantedSetting};
use ottla_protocol::phrases::CLEANUP_POLICY;

use super::catalog::REQUESTS_MAX;
use super::copies::{self, Action};
use super::durability;
use super::target::{Claim, Target};
use crate::SCHEMAS_TOPIC;
use crate::error::Error;
use crate::model::{Setting, TIERING, Topic};
use crate::report::{Lack, Note};

type Settings = BTreeMap<String, Setting>;
type Pairs = Vec<(String, String)>;

/// These decide which records are kept and accepted, so they are copied also where the source's broker supplies them.
const CARRIED: [&str; 14] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "segment.ms",
    SEGMENT_BYTES,
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "min.cleanable.dirty.ratio",
    "message.timestamp.type",
    TIMESTAMP_LIMITS[0],
    TIMESTAMP_LIMITS[1],
    "max.message.bytes",
    "max.decompressed.message.bytes",
];
const SEGMENT_BYTES: &str = "segment.bytes";
/// Kafka before 4.0 allows less.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;
const LOCAL_RETENTION: &str = "local.retention.";
const RELAY: &str = "ottla.relay.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
/// The default of the local retention.
const LIKE_RETENTION: i64 = -2;
pub(super) const MIN_INSYNC: &str = "min.insync.replicas";
/// Kafka before 4.0 has one limit in place of these two (KIP-937).
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];

/// The notes that [`align`] would give. Changes nothing.
pub(super) async fn check(client: &Client, topics: &[&Topic]) -> Result<Vec<Note>, Error> {
    let admin = client.admin();
    for_each(client, topics, async |plan, present| match present {
        Some(present) => Ok(plan.changes(&admin, &present).await?.1),
        None => Ok(plan.creatable(&admin, plan.pairs(|_, _| true)).await?.1),
    })
    .await
}

/// A note if topics validate their records, and the target will have no schemas for that.
pub(super) async fn check_schemas(client: &Client, topics: &[Topic]) -> Result<Option<Note>, Error> {
    let validates = |topic: &&Topic| {
        let is_on = |value: &str| value.eq_ignore_ascii_case("true") || value == "records";
        topic
            .settings
            .iter()
            .any(|(key, it)| it.is_own && key.ends_with(".schema.validation") && is_on(&it.value))
    };
    let Some(topic) = topics.iter().find(validates) else { return Ok(None) };
    if topics.iter().any(|topic| topic.name == SCHEMAS_TOPIC) {
        return Ok(None);
    }
    let present = describe(client, &[SCHEMAS_TOPIC]).await.map_err(Error::Target)?;
    Ok(matches!(present[..], [Ok(None)]).then(|| {
        Note::new(
            format!("topics that validate schemas, such as {}", topic.name),
            format!("{SCHEMAS_TOPIC} is neither copied nor on the target, so they will refuse new records"),
            format!(
                "copy {SCHEMAS_TOPIC}, too, or import the schemas with their ids, before producers start"
            ),
        )
    }))
}

/// Fails unless the target takes what the user has `asked` for on this topic. Changes nothing.
pub(crate) async fn require(client: &Client, topic: &Topic, asked: &[(String, String)]) -> Result<(), Error> {
    let (admin, topics) = (client.admin(), [topic]);
    // The last value of a key counts.
    let asked: Pairs = asked.iter().cloned().collect::<BTreeMap<String, String>>().into_iter().collect();
    let changes: Vec<ConfigChange> =
        asked.iter().map(|(key, value)| ConfigChange::Set(key.clone(), value.clone())).collect();
    let checked = for_each(client, &topics, async |plan, present| {
        if present.is_some() {
            admin.validate_configs(&Resource::Topic(topic.name.clone()), &changes).await?;
        } else {
            admin.create_topic(&plan.new_topic(&asked).validate_only(true)).await?;
        }
        Ok(Vec::new())
    });
    checked.await.map(drop)
}

/// Creates the topics that are missing, with their own settings. [`align`] adds those that the target's brokers do not supply.
/// It also sets `min.insync.replicas`, once the target's own value is known.
pub(super) async fn create(client: &Client, topics: &[&Topic]) -> Result<(), Error> {
    let admin = client.admin();
    let created = for_each(client, topics, async |plan, present| {
        if present.is_none() {
            let (own, _) = plan
                .creatable(&admin, plan.pairs(|key, setting| setting.is_own && key != MIN_INSYNC))
                .await?;
            let mut new_topic = plan.new_topic(&own);
            // With the default, it also gains replicas when brokers join, as the target's own topics do.
            if !plan.topic.is_below_default
                && durability::default_topic(client, &plan.topic.name).await?.map(|it| it.replication_factor)
                    >= Some(plan.replication_factor)
            {
                new_topic = new_topic.replication_factor(-1);
            }
            unless(ErrorCode::TopicAlreadyExists, admin.create_topic(&new_topic).await)?;
        }
        Ok(Vec::new())
    });
    created.await.map(drop)
}

/// Gives topics that are closed the partitions, settings and replicas of the source.
pub(super) async fn align(target: &Target, topics: &[&Topic]) -> Result<Vec<Note>, Error> {
    let (client, admin) = (target.client(), target.client().admin());
    // The controller refuses the usual requests for some changes of a mirrored topic. A mirror does not try them, since they would
    // be listed among its errors.
    let is_mirror = target.holder > 0;
    let configure = async |claim: Claim, partitions, changes: &[ConfigChange]| {
        let settings = changes.iter().map(wanted_setting).collect();
        let wanted = WantedCopy { partitions, settings, ..claim.wanted() };
        copies::alter(client, Action::Configure, &[wanted]).await.map(drop)
    };
    let insist =
        async |result: Result<(), sdk::Error>, name: &str, partitions, changes: &[ConfigChange]| match target
            .claim_of(name)
            .filter(|_| result.as_ref().is_err_and(is_mirrored))
        {
            Some(claim) => configure(claim, partitions, changes).await,
            None => result,
        };
    let notes = for_each(client, topics, async |plan, mut present| {
        let Topic { name, partitions, .. } = plan.topic;
        // The broker that is asked may not know a new topic yet.
        let mut attempts = Attempts::new(name, target.brokers.limits.call_max);
        let unknown = || sdk::Error::Topic {
            topic: name.clone(),
            code: ErrorCode::UnknownTopicOrPartition,
            message: None,
        };
        let claim = target.claim_of(name).filter(|_| is_mirror);
        if client.topic(name).await?.partitions_count() < *partitions {
            if let Some(claim) = claim {
                configure(claim, *partitions, &[]).await?;
            } else {
                // The count may have been an old one.
                let added =
                    unless(ErrorCode::InvalidPartitions, admin.create_partitions(name, *partitions).await);
                insist(added, name, *partitions, &[]).await?;
            }
        }
        while present.is_none() {
            attempts.pause(unknown()).await?;
            present = describe(client, &[name.as_str()]).await?.remove(0)?;
        }
        let mut present = present.unwrap_or_default();
        if target.is_min_insync_chosen {
            present.remove(MIN_INSYNC);
        }
        let (lacking, outdated) = (plan.lacking(&present), plan.outdated(&present));
        if let Some(claim) = claim
            && lacking.iter().map(|(key, _)| key).chain(&outdated).any(|key| is_guarded(key))
        {
            let sets = lacking.into_iter().map(|(key, value)| ConfigChange::Set(key, value));
            let changes = Vec::from_iter(outdated.into_iter().map(ConfigChange::Reset).chain(sets));
            // After a refusal, the requests below find the settings that the target takes.
            if configure(claim, 0, &changes).await.is_ok() {
                return Ok(Vec::new());
            }
        }
        let (changes, notes) = plan.changes(&admin, &present).await?;
        if !changes.is_empty() {
            let altered = admin.alter_configs(&Resource::Topic(name.clone()), &changes).await;
            insist(altered, name, 0, &changes).await?;
        }
        Ok(notes)
    });
    Ok([notes.await?, durability::add_replicas(target, topics).await?].concat())
}

/// The topics that [`align`] would try to change, and the notes that need no attempt.
pub(super) async fn drifted(client: &Client, topics: &[&Topic]) -> Result<(Vec<String>, Vec<Note>), Error> {
    let brokers = count_brokers(client).await?;
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let (mut drifted, mut notes) = (Vec::new(), Vec::new());
    for (topic, present) in topics.iter().zip(describe(client, &names).await.map_err(Error::Target)?) {
        let plan = Plan::new(topic, brokers);
        let is_aligned =
            |present: Settings| plan.lacking(&present).is_empty() && plan.outdated(&present).is_empty();
        if !present.is_ok_and(|present| present.is_none_or(is_aligned)) {
            drifted.push(topic.name.clone());
        }
        notes.extend(plan.notes);
    }
    Ok((drifted, notes))
}

/// Whether a change is only refused because it has to come from the run that has claimed the topic.
fn is_mirrored(error: &sdk::Error) -> bool {
    matches!(error, sdk::Error::Topic { code: ErrorCode::PolicyViolation, message: Some(why), .. } if why.contains(MIRRORED))
}

fn wanted_setting(change: &ConfigChange) -> WantedSetting {
    let (name, value) = match change {
        ConfigChange::Set(name, value) => (name, Some(value.into())),
        ConfigChange::Reset(name) => (name, None),
        _ => unreachable!("a plan only sets and resets"),
    };
    WantedSetting { name: name.into(), value, ..WantedSetting::default() }
}

/// The settings in effect for each of these topics; `None` if it does not exist.
pub(super) async fn describe(
    client: &Client,
    names: &[&str],
) -> Result<Vec<Result<Option<Settings>, sdk::Error>>, sdk::Error> {
    let mut all = Vec::with_capacity(names.len());
    let mut add = |_: &str, outcome: topic_settings::Outcome<'_>| {
        let setting = |(key, value, is_own): (&str, &str, bool)| {
            (key.to_owned(), Setting { value: value.to_owned(), is_own })
        };
        all.push(outcome.map(|described| Some(described?.settings().map(setting).collect_map())));
    };
    topic_settings::describe(client, names, &mut add).await?;
    Ok(all)
}

/// Calls `act` with the plan of each topic and with its settings on the target. Returns all notes, each once.
async fn for_each(
    client: &Client,
    topics: &[&Topic],
    act: impl AsyncFn(&Plan<'_>, Option<Settings>) -> Result<Vec<Note>, sdk::Error>,
) -> Result<Vec<Note>, Error> {
    let brokers = count_brokers(client).await?;
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let present = describe(client, &names).await.map_err(Error::Target)?;
    let notes = stream::iter(topics.iter().zip(present)).map(async |(topic, present)| {
        let plan = Plan::new(topic, brokers);
        let refused = act(&plan, present?).await?;
        Ok([plan.notes, refused].concat())
    });
    let notes: Vec<Vec<Note>> =
        notes.buffer_unordered(REQUESTS_MAX).try_collect().await.map_err(Error::Target)?;
    Ok(notes.into_iter().flatten().collect::<BTreeSet<_>>().into_iter().collect())
}

pub(super) async fn count_brokers(client: &Client) -> Result<i16, Error> {
    let admin = client.admin();
    // A broker that is restarting must not cost a topic a replica.
    let online = admin.describe_cluster().await.map_err(Error::Target)?.brokers;
    let fenced = admin.list_fenced_brokers().await;
    let fenced = match fenced {
        Err(sdk::Error::Unsupported { .. }) => Vec::new(),
        fenced => fenced.map_err(Error::Target)?,
    };
    let brokers: BTreeSet<i32> = online.iter().chain(&fenced).map(|broker| broker.id).collect();
    Ok(i16::try_from(brokers.len()).unwrap_or(i16::MAX).max(1))
}

fn unless(code: ErrorCode, result: Result<(), sdk::Error>) -> Result<(), sdk::Error> {
    result.or_else(|error| if error.code() == Some(code) { Ok(()) } else { Err(error) })
}

/// What a topic is to be on the target.
struct Plan<'a> {
    topic: &'a Topic,
    replication_factor: i16,
    /// One that is not the topic's own is set only if the target would supply another value.
    settings: Settings,
    notes: Vec<Note>,
}

impl<'a> Plan<'a> {
    fn new(topic: &'a Topic, brokers: i16) -> Plan<'a> {
        let is_wanted = |(key, setting): &(String, Setting)| {
            let limits_disk = key.starts_with(LOCAL_RETENTION) && number(setting) != Some(LIKE_RETENTION);
            setting.is_own || CARRIED.contains(&key.as_str()) || key == TIERING || limits_disk
        };
        let mut plan = Plan {
            topic,
            replication_factor: topic.replication_factor.min(brokers),
            settings: topic.settings.clone().into_iter().filter(is_wanted).collect_map(),
            notes: Vec::new(),
        };
        plan.translate_old_settings();
        plan.drop_foreign_settings();
        plan
    }

    fn translate_old_settings(&mut self) {
        if let Some(difference) = self.topic.settings.get(TIMESTAMP_DIFFERENCE) {
            self.settings.remove(TIMESTAMP_DIFFERENCE);
            for key in TIMESTAMP_LIMITS {
                let limit = self.settings.entry(key.to_owned()).or_insert_with(|| difference.clone());
                if number(limit) == Some(i64::MAX) && number(difference) != Some(i64::MAX) {
                    limit.clone_from(difference);
                }
            }
        }
        let is_small = |size: &&mut Setting| number(size).is_some_and(|bytes| bytes < SEGMENT_BYTES_MIN);
        if let Some(size) = self.settings.get_mut(SEGMENT_BYTES).filter(is_small) {
            let was = std::mem::replace(&mut size.value, SEGMENT_BYTES_MIN.to_string());
            self.note(
                format!("{SEGMENT_BYTES}={was} becomes {SEGMENT_BYTES_MIN}, the minimum"),
                "lower segment.ms if records have to be cleaned as early as before",
            );
        }
    }

    fn drop_foreign_settings(&mut self) {
        let throttles = self.take(|key| key.ends_with(".replication.throttled.replicas"));
        if throttles.iter().any(|(_, replicas)| !replicas.is_empty()) {
            self.note(
                "the lists of throttled replicas are not copied, since they name the source's brokers",
                "nothing to do: `ottla topic move` sets its own throttles",
            );
        }
        // Off is the default, and Kafka does not know the key.
        self.settings.retain(|key, it| key != RELAY || it.value.trim().eq_ignore_ascii_case("true"));
        if !self.topic.is_tiered() {
            self.take(is_about_tiering);
        }
        if self.settings.get(COPY_DISABLE).is_some_and(|it| it.value.trim().eq_ignore_ascii_case("true")) {
            self.note(
                format!(
                    "with {COPY_DISABLE}=true nothing is uploaded, so all records go to the brokers' disks"
                ),
                "make sure that the disks can also hold the data in remote storage",
            );
        }
        let vendors = self.take(|key| key.starts_with("confluent.") && !is_about_schemas(key));
        if !vendors.is_empty() {
            let pairs: Vec<String> = vendors.iter().map(|(key, value)| format!("{key}={value}")).collect();
            self.note(
                format!("Confluent's own settings are not copied: {}", pairs.join(", ")),
                "check that nothing relies on them: Ottla places replicas by broker.rack, and tiers topics by remote.storage.enable",
            );
        }
    }

    fn take(&mut self, is_taken: impl Fn(&str) -> bool) -> Pairs {
        let taken = self.pairs(|key, _| is_taken(key));
        self.settings.retain(|key, _| !is_taken(key));
        taken
    }

    fn note(&mut self, problem: impl Into<String>, advice: &str) {
        self.notes.push(Note::new(format!("topic {}", self.topic.name), problem, advice));
    }

    fn pairs(&self, is_wanted: impl Fn(&str, &Setting) -> bool) -> Pairs {
        let wanted = self.settings.iter().filter(|(key, setting)| is_wanted(key, setting));
        wanted.map(|(key, setting)| (key.clone(), setting.value.clone())).collect()
    }

    /// What has to be set on a topic that has these settings. Its `min.insync.replicas` is never lowered.
    fn lacking(&self, present: &Settings) -> Pairs {
        self.pairs(|key, wanted| {
            !present.get(key).is_some_and(|has| {
                let is_stricter = key == MIN_INSYNC && number(has) > number(wanted);
                is_stricter
                    || topic_settings::is_same(&has.value, &wanted.value) && (has.is_own || !wanted.is_own)
            })
        })
    }

    /// The keys that are set on the target, but no longer on the source. Keys that the source lacks are the choice of whoever has created
    /// the topic on the target, and so are the number of replicas in sync, tiering and the relay.
    fn outdated(&self, present: &Settings) -> Vec<String> {
        let is_outdated = |(key, has): &(&String, &Setting)| {
            let is_unset = self.topic.settings.get(*key).is_some_and(|source| !source.is_own);
            let is_targets = *key == MIN_INSYNC || *key == RELAY || is_about_tiering(key);
            has.is_own && is_unset && !self.settings.contains_key(*key) && !is_targets
        };
        present.iter().filter(is_outdated).map(|(key, _)| key.clone()).collect()
    }

    fn new_topic(&self, settings: &[(String, String)]) -> NewTopic {
        let topic = NewTopic::new(&self.topic.name).partitions(self.topic.partitions);
        let topic = topic.replication_factor(self.replication_factor);
        settings.iter().fold(topic, |topic, (key, value)| topic.config(key, value))
    }

    async fn creatable(&self, admin: &Admin, settings: Pairs) -> Result<(Pairs, Vec<Note>), sdk::Error> {
        let validate = async |settings: &[(String, String)]| {
            let validated = admin.create_topic(&self.new_topic(settings).validate_only(true)).await;
            unless(ErrorCode::TopicAlreadyExists, validated)
        };
        self.accepted(settings, validate).await
    }

    async fn changes(
        &self,
        admin: &Admin,
        present: &Settings,
    ) -> Result<(Vec<ConfigChange>, Vec<Note>), sdk::Error> {
        let set = |settings: &[(String, String)]| -> Vec<ConfigChange> {
            settings.iter().map(|(key, value)| ConfigChange::Set(key.clone(), value.clone())).collect()
        };
        let resource = Resource::Topic(self.topic.name.clone());
        let validate = async |settings: &[(String, String)]| match settings {
            [] => Ok(()),
            _ => admin.validate_configs(&resource, &set(settings)).await,
        };
        let (accepted, notes) = self.accepted(self.lacking(present), validate).await?;
        let resets = self.outdated(present).into_iter().map(ConfigChange::Reset);
        Ok((resets.chain(set(&accepted)).collect(), notes))
    }

    /// The settings that the target takes, and a note for each of the others.
    async fn accepted(
        &self,
        settings: Pairs,
        validate: impl AsyncFn(&[(String, String)]) -> Result<(), sdk::Error>,
    ) -> Result<(Pairs, Vec<Note>), sdk::Error> {
        let objection = async |settings: &[(String, String)]| match validate(settings).await {
            Ok(()) => Ok(None),
            Err(error) if is_mirrored(&error) => Ok(None),
            Err(sdk::Error::Topic { code: ErrorCode::InvalidConfig, message, .. }) => {
                Ok(Some(message.unwrap_or_default()))
            }
            // The target's topic is compacted and protected, as its registry makes `_schemas`.
            Err(sdk::Error::Topic { code: ErrorCode::PolicyViolation, message: Some(why), .. })
                if why.contains(CLEANUP_POLICY) =>
            {
                Ok(Some(why))
            }
            Err(error) => Err(error),
        };
        if objection(&settings).await?.is_none() {
            return Ok((settings, Vec::new()));
        }
        let (mut accepted, mut notes) = (Vec::new(), Vec::new());
        // Tiering is judged by the other settings, and its companions only count with it.
        let (mut tiering, others): (Pairs, Pairs) =
            settings.into_iter().partition(|(key, _)| is_about_tiering(key));
        tiering.sort_by_key(|(key, _)| key != TIERING);
        for setting in others.into_iter().chain(tiering.clone()) {
            let is_switch = setting.0 == TIERING;
            if is_switch && objection(&[&accepted[..], &tiering].concat()).await?.is_none() {
                accepted.extend(tiering);
                break;
            }
            accepted.push(setting);
            if let Some(why) = objection(&accepted).await? {
                let (key, value) = accepted.pop().expect("just pushed");
                if is_switch {
                    notes.push(Note::new(
                        format!("topic {}", self.topic.name),
                        format!("{TIERING} and related settings are not copied, so all records go to the brokers' disks: {why}"),
                        "set up tiered storage on the target first, or make sure that the disks can also hold the data in remote storage",
                    ));
                    break;
                }
                // The copy is the same without it, so a standby does not list it among its problems.
                if key == RELAY {
                    notes.push(Note::new(
                        format!("topic {}", self.topic.name),
                        format!("{RELAY} is not copied, so the target sends records directly between zones: {why}"),
                        "nothing to do, unless you want the relay there: it requires Ottla with broker.rack and a bucket",
                    ));
                    continue;
                }
                let note = Note::new(
                    format!("topic {}", self.topic.name),
                    format!("{key}={value} is not copied: {why}"),
                    "check that nothing relies on it; `ottla config describe topic TOPIC --all` shows what is in effect",
                );
                let lack = is_essential(&key).then(|| Lack::Topic(self.topic.name.clone()));
                notes.push(Note { rejected_setting: Some(key), lack, ..note });
            }
        }
        Ok((accepted, notes))
    }
}

/// Without these settings, a copy would not keep the records that its source keeps.
fn is_essential(key: &str) -> bool {
    key == "cleanup.policy" || key.starts_with("retention.")
}

/// Whether the controller may refuse a change of this setting in a mirrored topic.
fn is_guarded(key: &str) -> bool {
    is_essential(key) || ["delete.retention.ms", "min.compaction.lag.ms", TIERING].contains(&key)
}

fn is_about_tiering(key: &str) -> bool {
    key.starts_with("remote.") || key.starts_with(LOCAL_RETENTION)
}

fn is_about_schemas(key: &str) -> bool {
    key.contains(".schema.validation") || key.ends_with(".subject.name.strategy")
}

pub(super) fn number(setting: &Setting) -> Option<i64> {
    setting.value.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `KEY=VALUE` is set on the topic, `KEY:VALUE` is supplied by the broker.
    fn settings(text: &str) -> Settings {
        let setting = |word: &str| {
            let (key, value) = word.split_once(['=', ':']).unwrap();
            (key.to_owned(), Setting { value: value.to_owned(), is_own: word.contains('=') })
        };
        text.split_whitespace().map(setting).collect()
    }

    fn topic(text: &str) -> Topic {
        Topic { name: "t".to_owned(), replication_factor: 3, settings: settings(text), ..Topic::default() }
    }

    /// Checks what is changed on a target with three brokers, where `-KEY` is a reset, and a word of each note.
    #[track_caller]
    fn check(source: &str, target: &str, changes: &str, noted: &[&str]) {
        let (topic, present) = (topic(source), settings(target));
        let plan = Plan::new(&topic, 3);
        let set = plan.lacking(&present).into_iter().map(|(key, value)| format!("{key}={value}"));
        let reset = plan.outdated(&present).into_iter().map(|key| format!("-{key}"));
        assert_eq!(set.chain(reset).collect::<Vec<_>>().join(" "), changes);
        assert_eq!(plan.notes.len(), noted.len(), "{:?}", plan.notes);
        assert!(
            plan.notes.iter().zip(noted).all(|(note, word)| note.problem.contains(word)),
            "{:?}",
            plan.notes
        );
    }

    #[test]
    fn own_settings_are_copied_and_supplied_ones_where_they_matter_and_differ() {
        check("retention.ms=5 flush.ms=7", "retention.ms:5 flush.ms:1", "flush.ms=7 retention.ms=5", &[]);
        check("retention.ms:-1 flush.ms:7", "retention.ms:5 flush.ms:1", "retention.ms=-1", &[]);
        check("cleanup.policy:delete,compact unknown.key:1", "cleanup.policy:compact,delete", "", &[]);
    }

    #[test]
    fn changes_on_the_source_are_followed() {
        check("retention.ms=5", "retention.ms=5", "", &[]);
        check("retention.ms=6", "retention.ms=5", "retention.ms=6", &[]);
        check("retention.ms:9 flush.ms:9", "retention.ms=5 flush.ms=5", "retention.ms=9 -flush.ms", &[]);
        check("min.insync.replicas:1", "min.insync.replicas=2 ottla.durability=replicated", "", &[]);
    }

    #[test]
    fn min_insync_replicas_is_raised_but_never_lowered() {
        check("min.insync.replicas=1", "min.insync.replicas:2", "", &[]);
        check("min.insync.replicas=2", "min.insync.replicas=3", "", &[]);
        check("min.insync.replicas=2", "min.insync.replicas=1", "min.insync.replicas=2", &[]);
    }

    #[test]
    fn settings_of_older_kafka_are_translated() {
        check("segment.bytes=1000", "", "segment.bytes=1048576", &["segment.bytes=1000"]);
        let [before, after] = TIMESTAMP_LIMITS;
        check(&format!("{TIMESTAMP_DIFFERENCE}=5"), "", &format!("{after}=5 {before}=5"), &[]);
        let both = format!("{TIMESTAMP_DIFFERENCE}:5 {before}=7 {after}:{}", i64::MAX);
        check(&both, "", &format!("{after}=5 {before}=7"), &[]);
    }

    #[test]
    fn what_belongs_to_the_sources_brokers_is_a_note() {
        let source = "leader.replication.throttled.replicas=* local.retention.ms=5 \
            confluent.value.schema.validation=true confluent.tier.enable=false confluent.tier.local.hotset.ms:1";
        let noted = ["throttled", ": confluent.tier.enable=false"];
        check(source, "", "confluent.value.schema.validation=true", &noted);
        check("follower.replication.throttled.replicas= remote.storage.enable=false", "", "", &[]);
    }

    #[test]
    fn tiering_is_copied_and_that_of_the_target_stays() {
        let source = "remote.storage.enable=true local.retention.ms:5 local.retention.bytes:-2";
        check(source, "local.retention.bytes=9", "local.retention.ms=5 remote.storage.enable=true", &[]);
        check(
            "remote.storage.enable:false local.retention.ms:5",
            "remote.storage.enable=true local.retention.ms=7",
            "",
            &[],
        );
    }

    #[test]
    fn a_tiered_topic_that_uploads_nothing_needs_room() {
        let stopped = "remote.log.copy.disable=true remote.storage.enable=true";
        check(stopped, "", stopped, &["disks"]);
        let uploading = "remote.log.copy.disable=false remote.storage.enable=true";
        check(uploading, "", uploading, &[]);
        check("remote.log.copy.disable=true", "", "", &[]);
    }

    #[tokio::test]
    async fn the_companions_of_tiering_go_with_it() {
        let topic =
            topic("local.retention.ms=5 remote.copy.lag.ms=9 remote.storage.enable=true segment.ms=7");
        let plan = Plan::new(&topic, 3);
        let refusing = async |is_refused: fn(&str) -> bool| {
            let validate = async |settings: &[(String, String)]| {
                let (topic, code) = ("t".to_owned(), ErrorCode::InvalidConfig);
                let refusal = sdk::Error::Topic { topic, code, message: None };
                if is_refused(&format!("{settings:?}")) { Err(refusal) } else { Ok(()) }
            };
            let (accepted, notes) = plan.accepted(plan.pairs(|_, _| true), validate).await.unwrap();
            (Vec::from_iter(accepted.into_iter().map(|(key, _)| key)).join(" "), notes.len())
        };
        assert_eq!(refusing(|keys| keys.contains(TIERING)).await, ("segment.ms".to_owned(), 1));
        let without_lag = "segment.ms remote.storage.enable local.retention.ms";
        assert_eq!(refusing(|keys| keys.contains("lag")).await, (without_lag.to_owned(), 1));
        let needs_local =
            |keys: &str| keys.contains("segment") || keys.contains(TIERING) && !keys.contains("local");
        let all = "remote.storage.enable local.retention.ms remote.copy.lag.ms";
        assert_eq!(refusing(needs_local).await, (all.to_owned(), 1));
    }

    #[tokio::test]
    async fn the_relay_is_copied_where_it_is_possible_and_that_of_the_target_stays() {
        check("ottla.relay.enable=true", "ottla.relay.enable:false", "ottla.relay.enable=true", &[]);
        check("ottla.relay.enable:false", "ottla.relay.enable=true", "", &[]);
        check("ottla.relay.enable=false", "", "", &[]);
        let topic = topic("ottla.relay.enable=true segment.ms=7");
        let plan = Plan::new(&topic, 3);
        let validate =
            async |settings: &[(String, String)]| match settings.iter().any(|(key, _)| key == RELAY) {
                true => Err(sdk::Error::Topic {
                    topic: "t".to_owned(),
                    code: ErrorCode::InvalidConfig,
                    message: None,
                }),
                false => Ok(()),
            };
        let (accepted, notes) = plan.accepted(plan.pairs(|_, _| true), validate).await.unwrap();
        assert_eq!(accepted, plan.pairs(|key, _| key != RELAY));
        assert!(matches!(&notes[..], [note] if note.rejected_setting.is_none()), "{notes:?}");
    }

    #[test]
    fn replicas_are_limited_by_the_brokers_but_min_insync_replicas_is_kept() {
        let topic = topic("min.insync.replicas=2");
        let fitted = [1, 2, 5].map(|brokers| Plan::new(&topic, brokers));
        let fitted = fitted
            .map(|plan| (plan.replication_factor, number(&plan.settings[MIN_INSYNC]), plan.notes.len()));
        assert_eq!(fitted, [(1, Some(2), 0), (2, Some(2), 0), (3, Some(2), 0)]);
    }

    #[tokio::test]
    async fn a_refused_setting_is_a_note_and_another_error_a_failure() {
        let topic = topic("a=1 b=2 c=3");
        let plan = Plan::new(&topic, 3);
        let refusing = async |code| {
            let validate =
                async |settings: &[(String, String)]| match settings.iter().any(|(key, _)| key == "b") {
                    true => {
                        Err(sdk::Error::Topic { topic: "t".to_owned(), code, message: Some("no".to_owned()) })
                    }
                    false => Ok(()),
                };
            plan.accepted(plan.pairs(|_, _| true), validate).await
        };
        let (accepted, notes) = refusing(ErrorCode::InvalidConfig).await.unwrap();
        assert_eq!(accepted, plan.pairs(|key, _| key != "b"));
        assert!(matches!(&notes[..], [note] if note.problem == "b=2 is not copied: no"), "{notes:?}");
        assert_eq!(notes[0].rejected_setting.as_deref(), Some("b"));
        assert!(refusing(ErrorCode::TopicAuthorizationFailed).await.is_err());
    }
}
