//! Reads a [`Snapshot`] from a cluster, in few large requests.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_client_sdk::internals::{self, CollectMap as _};
use ottla_client_sdk::{
    Acl, Admin, Error, ErrorCode, Operation, Permission, QuotaEntity, Resource, ResourceType, SaslLogin,
    ScramMechanism, Topic, TopicPartition,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::text::counted;

use super::access::canonical;
use super::snapshot::{Gap, Snapshot, SubjectState, THROTTLE_KEYS, TopicState, UserState};
use super::subjects::subjects_in_order;
use super::topics::is_of_brokers;
use super::wanted::{Password, Scope, Wanted};
use super::{ApplyError, Target};
use crate::internal_topics::is_internal;
use crate::lookups::{PATIENCE, briefly};
use crate::moves::{self, Move};
use crate::refusals::is_denial;
use crate::schemas::{Registry, RegistryError, Source};
use crate::{acls, brokers, topic_settings};

pub(super) const REQUESTS_AT_ONCE: usize = 16;
/// From this version on, a request can forbid the creation of topics.
const METADATA_VERSIONS: (i16, i16) = (4, 12);
const NAMES_PER_REQUEST: usize = 1000;
/// Follows a prefix to make the name of a topic that does not exist.
const PROBE_SUFFIX: &str = "ottla-permission-check";
/// The most other topics whose settings are read to learn the defaults.
const SAMPLE_TOPICS_MAX: usize = 200;
/// The most names in the text of a gap.
const NAMES_SHOWN_MAX: usize = 3;

impl Snapshot {
    /// Reads what a plan for `wanted` needs.
    ///
    /// # Errors
    /// Errors of the cluster or the registry, except missing permissions, which become gaps.
    pub fn read<'a>(
        target: Target<'a>,
        wanted: &'a Wanted,
    ) -> LocalBoxFuture<'a, Result<Snapshot, ApplyError>> {
        Box::pin(async move {
            let mut reader = Reader::new(target, wanted, &wanted.prune);
            let changes_acls = !wanted.acls.is_empty() || !wanted.complete_users.is_empty();
            if changes_acls || !wanted.prune.is_empty() {
                reader.acls(changes_acls).await?;
            } else if !wanted.topics_with_acls.is_empty() || !wanted.users.is_empty() {
                reader.acls_if_authorized().await?;
            }
            if !wanted.topics.is_empty() || !wanted.prune.is_empty() {
                reader.topics().await?;
            }
            if !wanted.users.is_empty() {
                reader.users().await?;
                reader.compare_passwords().await?;
            }
            if !wanted.quotas.is_empty() || !wanted.complete_users.is_empty() {
                reader.quotas().await?;
            }
            if !wanted.schemas.is_empty() {
                let subjects = wanted_subjects(target.registry, wanted).await;
                reader.snapshot.subjects = reader.unless_registry_denies(subjects)?;
            }
            Ok(reader.snapshot)
        })
    }

    /// Reads everything, for an export.
    ///
    /// # Errors
    /// As for [`Snapshot::read`].
    pub fn read_all(target: Target<'_>) -> LocalBoxFuture<'_, Result<Snapshot, ApplyError>> {
        Box::pin(async move {
            let (nothing, everything) = (Wanted::default(), [Scope::everything()]);
            let mut reader = Reader::new(target, &nothing, &everything);
            reader.acls(false).await?;
            reader.topics().await?;
            reader.users().await?;
            reader.quotas().await?;
            reader.snapshot.subjects = match all_subjects(target.registry).await {
                Err(RegistryError::Absent(_)) => None,
                subjects => reader.unless_registry_denies(subjects)?,
            };
            Ok(reader.snapshot)
        })
    }
}

struct Reader<'a> {
    target: Target<'a>,
    admin: Admin,
    wanted: &'a Wanted,
    /// All topics in these are of interest, besides the wanted ones.
    scopes: &'a [Scope],
    snapshot: Snapshot,
}

impl<'a> Reader<'a> {
    fn new(target: Target<'a>, wanted: &'a Wanted, scopes: &'a [Scope]) -> Reader<'a> {
        let snapshot = Snapshot { caller: target.options.user().map(str::to_owned), ..Snapshot::default() };
        Reader { target, admin: target.client.admin(), wanted, scopes, snapshot }
    }

    fn add_gap(&mut self, text: String, prevents_apply: bool) {
        self.snapshot.gaps.push(Gap { text, prevents_apply });
    }

    fn unless_denied<T>(
        &mut self,
        result: Result<T, Error>,
        lack: &str,
        prevents_apply: bool,
    ) -> Result<Option<T>, Error> {
        match result {
            Err(error) if error.code().is_some_and(is_denial) => {
                self.add_gap(format!("listing {lack} permission on the cluster"), prevents_apply);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn unless_registry_denies<T>(
        &mut self,
        result: Result<T, RegistryError>,
    ) -> Result<Option<T>, RegistryError> {
        match result {
            Err(error) if error.is_denied() => {
                self.add_gap(format!("the schemas cannot be read: {error}"), true);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    async fn acls(&mut self, are_wanted: bool) -> Result<(), Error> {
        let listed = acls::list(&self.admin).await;
        match self.unless_denied(listed, "ACLs requires the Describe", are_wanted)? {
            Some(Some(acls)) => self.snapshot.acls = Some(acls.into_iter().collect()),
            Some(None) => self.snapshot.lacks_authorizer = true,
            None => {}
        }
        let may_remove = !self.wanted.prune.is_empty()
            || !self.wanted.complete_users.is_empty()
            || self.wanted.acls.values().any(|entry| entry.is_absent);
        if may_remove && self.snapshot.acls.is_some() {
            // Kafka describes the settings of an authorizer only if they are set, and then without their values.
            let settings = self.broker_settings().await;
            self.snapshot.denies_by_default = settings.is_some_and(|settings| {
                settings
                    .get("allow.everyone.if.no.acl.found")
                    .is_none_or(|value| value.as_deref() == Some("false"))
            });
        }
        Ok(())
    }

    /// Files without ACLs need no permission on the cluster, and must not cause a denial.
    async fn acls_if_authorized(&mut self) -> Result<(), Error> {
        match self.admin.cluster_authorized_operations().await {
            Ok(granted) if granted.contains(&Operation::Describe) => self.acls(false).await,
            Ok(_) | Err(Error::Unsupported { .. }) => {
                self.snapshot.are_acls_hidden = true;
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// The settings of any broker, if the user may read them.
    async fn broker_settings(&self) -> Option<BTreeMap<String, Option<String>>> {
        let operations = briefly(PATIENCE, self.admin.cluster_authorized_operations()).await?;
        let cluster = self
            .admin
            .describe_cluster()
            .await
            .ok()
            .filter(|_| operations.contains(&Operation::DescribeConfigs))?;
        let broker = Resource::Broker(cluster.controller.or(cluster.brokers.first().map(|it| it.id))?);
        Some(
            briefly(PATIENCE, self.admin.describe_configs(&broker))
                .await?
                .into_iter()
                .map(|it| (it.key, it.value))
                .collect_map(),
        )
    }

    fn is_in_scope(&self, topic: &str) -> bool {
        self.scopes.iter().any(|scope| scope.contains(topic))
    }

    async fn topics(&mut self) -> Result<(), Error> {
        let listed = self.admin.list_topics().await?;
        let closed = match self.wanted.prune.is_empty() {
            true => Vec::new(),
            false => match self.admin.list_closed_topics().await {
                Err(Error::Unsupported { .. }) => Vec::new(),
                closed => closed?,
            },
        };
        let closed: BTreeSet<&str> = closed.iter().map(|topic| topic.name.as_str()).collect();
        let moving = self.moves(&listed).await?;
        for topic in &listed {
            let counts = topic.partitions.iter().flat_map(|partition| {
                let place = || TopicPartition { topic: topic.name.clone(), partition: partition.index };
                let moved = if moving.is_empty() { None } else { moving.get(&place()) };
                moved.map_or([partition.replicas.len(); 2], |it| [it.from.len(), it.to.len()])
            });
            let state = TopicState {
                partitions: topic.partitions_count(),
                replicas: (counts.clone().min().unwrap_or(0), counts.max().unwrap_or(0)),
                settings: None,
                is_internal: is_internal(topic),
                is_closed: closed.contains(topic.name.as_str()),
            };
            self.snapshot.topics.insert(topic.name.to_string(), state);
        }
        drop(listed);
        let lacks_replicas = |(name, topic): (&String, &super::WantedTopic)| {
            let state = self.snapshot.topics.get(name);
            state
                .zip(topic.replicas)
                .is_some_and(|(state, wanted)| usize::try_from(wanted).is_ok_and(|it| it > state.replicas.0))
        };
        if self.wanted.topics.iter().any(lacks_replicas) {
            let (cluster, conditions) =
                (self.admin.describe_cluster().await?, brokers::conditions(&self.admin).await);
            let is_cordoned = |id| conditions.iter().any(|it| it.broker == id && it.is_cordoned);
            self.snapshot.usable_brokers =
                cluster.brokers.iter().filter(|broker| !is_cordoned(broker.id)).count();
        }
        if !self.snapshot.lacks_authorizer {
            self.find_hidden_topics().await?;
        }
        self.settings().await
    }

    /// The moves in progress, unless it is obvious that no topic of interest has any.
    async fn moves(&self, listed: &[Topic]) -> Result<BTreeMap<TopicPartition, Move>, Error> {
        let mut topics = listed
            .iter()
            .filter(|it| self.wanted.topics.contains_key(it.name.as_str()) || self.is_in_scope(&it.name));
        if !topics
            .any(|topic| topic.partitions.iter().any(|it| it.in_sync_replicas.len() < it.replicas.len()))
        {
            return Ok(BTreeMap::new());
        }
        match moves::in_progress(&self.admin).await {
            Err(error)
                if error.code().is_some_and(is_denial) || matches!(error, Error::Unsupported { .. }) =>
            {
                Ok(BTreeMap::new())
            }
            moving => moving,
        }
    }

    /// A listing silently omits the topics that the user may not describe. A request for a name is refused instead, whether or not the
    /// topic exists. So this asks for the wanted topics that are not listed, and for names that stand for each scope and each denial.
    async fn find_hidden_topics(&mut self) -> Result<(), Error> {
        let probe =
            |name: &str, is_prefix| if is_prefix { format!("{name}{PROBE_SUFFIX}") } else { name.to_owned() };
        let hides = |acl: &&Acl| {
            (acl.resource_type, acl.permission) == (ResourceType::Topic, Permission::Deny)
                && matches!(acl.operation, Operation::Describe | Operation::All)
                && super::access::names_caller(acl, &self.snapshot)
        };
        let denials = self.snapshot.acls.iter().flatten().filter(hides);
        let mut probes: BTreeSet<String> = denials
            .map(|acl| probe(&acl.resource, acl.pattern_type == ottla_client_sdk::PatternType::Prefixed))
            .collect();
        probes.retain(|name| self.is_in_scope(name));
        probes.extend(self.scopes.iter().map(|scope| probe(scope.name(), scope.prefix().is_some())));
        let names =
            self.wanted.topics.keys().chain(&probes).filter(|name| !self.snapshot.topics.contains_key(*name));
        let mut hidden = BTreeSet::new();
        for names in Vec::from_iter(names).chunks(NAMES_PER_REQUEST) {
            let topics = names
                .iter()
                .map(|name| MetadataRequestTopic { name: Some(name.as_str().into()), ..Default::default() });
            let request = MetadataRequest {
                topics: Some(topics.collect()),
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            let response: MetadataResponse =
                internals::ask_controller(self.target.client, &request, METADATA_VERSIONS, |_| Ok(()))
                    .await?;
            let refused = response
                .topics
                .iter()
                .filter(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code());
            hidden.extend(refused.filter_map(|topic| topic.name.as_ref().map(ToString::to_string)));
        }
        for scope in self.scopes.iter().filter(|scope| hidden.iter().any(|name| scope.contains(name))) {
            self.snapshot.partly_hidden_scopes.push(scope.clone());
            let acls = if self.wanted.prune.is_empty() { "" } else { ", so no ACLs are pruned there" };
            self.add_gap(
                format!(
                    "there may be more topics in '{scope}', on which this user lacks the Describe permission{acls}"
                ),
                false,
            );
        }
        hidden.retain(|name| self.wanted.topics.contains_key(name));
        if !hidden.is_empty() {
            self.add_gap(
                format!("this user lacks the Describe permission on {}", some_topics(&hidden)),
                true,
            );
        }
        self.snapshot.hidden_topics = hidden;
        Ok(())
    }

    async fn settings(&mut self) -> Result<(), Error> {
        let is_read = |(name, state): &(&String, &TopicState)| {
            self.wanted.topics.contains_key(*name) || self.is_in_scope(name) && !is_of_brokers(name, state)
        };
        let names: Vec<String> =
            self.snapshot.topics.iter().filter(is_read).map(|(name, _)| name.clone()).collect();
        let unreadable = self.describe(&names, true).await?;
        if !unreadable.is_empty() {
            let is_wanted = unreadable.iter().any(|name| self.wanted.topics.contains_key(name));
            self.add_gap(
                format!("this user lacks the DescribeConfigs permission on {}", some_topics(&unreadable)),
                is_wanted,
            );
        }
        // All topics inherit the same values, so a topic without its own value shows the default.
        if self.snapshot.defaults.is_empty() || !self.unknown_defaults().is_empty() {
            let others = self
                .snapshot
                .topics
                .iter()
                .filter(|(name, state)| state.settings.is_none() && !unreadable.contains(*name));
            let others: Vec<String> = others.map(|(name, _)| name.clone()).take(SAMPLE_TOPICS_MAX).collect();
            self.describe(&others, false).await?;
        }
        for (key, topic) in self.unknown_defaults() {
            if let Some(value) = self.inherited(&key, topic).await {
                self.snapshot.defaults.insert(key, value);
            }
        }
        Ok(())
    }

    /// Learns defaults from these topics, and returns those whose settings the user may not read.
    async fn describe(&mut self, names: &[String], keeps_settings: bool) -> Result<BTreeSet<String>, Error> {
        let (Snapshot { topics, defaults, .. }, mut unreadable, mut failure) =
            (&mut self.snapshot, BTreeSet::new(), Ok(()));
        let mut visit = |name: &str, outcome: topic_settings::Outcome<'_>| match outcome {
            Ok(Some(described)) => {
                let mut own = BTreeMap::new();
                for (key, value, is_own) in described.settings() {
                    if is_own {
                        own.insert(key.to_owned(), value.to_owned());
                    } else if !defaults.contains_key(key) {
                        defaults.insert(key.to_owned(), value.to_owned());
                    }
                }
                if let Some(state) = topics.get_mut(name).filter(|_| keeps_settings) {
                    state.settings = Some(own);
                }
            }
            // It has just been deleted.
            Ok(None) => _ = topics.remove(name),
            Err(error) if error.code().is_some_and(is_denial) => _ = unreadable.insert(name.to_owned()),
            Err(error) => failure = Err(error),
        };
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        topic_settings::describe(self.target.client, &names, &mut visit).await?;
        failure.map(|()| unreadable)
    }

    /// The keys that would be reset to an unknown default, each with a topic that has it.
    fn unknown_defaults(&self) -> BTreeMap<String, String> {
        let mut unknown = BTreeMap::new();
        for (name, topic) in &self.wanted.topics {
            let own = self.snapshot.topics.get(name).and_then(|state| state.settings.as_ref());
            for key in
                own.into_iter().flat_map(BTreeMap::keys).filter(|key| !THROTTLE_KEYS.contains(&key.as_str()))
            {
                if !topic.settings.contains_key(key) && !self.snapshot.defaults.contains_key(key) {
                    unknown.insert(key.clone(), name.clone());
                }
            }
        }
        unknown
    }

    /// The value that a topic overrides. Kafka does not tell it if the brokers' setting has another unit.
    async fn inherited(&self, key: &str, topic: String) -> Option<String> {
        let entries = briefly(PATIENCE, self.admin.explain_configs(&Resource::Topic(topic))).await?;
        let overridden = entries.into_iter().find(|entry| entry.key == key)?.synonyms.into_iter().skip(1);
        let mut candidates: Vec<_> = overridden.map(|synonym| (synonym.key, synonym.value)).collect();
        let stem = [
            ("retention.ms", "log.retention"),
            ("segment.ms", "log.roll"),
            ("segment.jitter.ms", "log.roll.jitter"),
        ];
        if let Some((_, stem)) = stem.iter().find(|(of_topic, _)| *of_topic == key && candidates.is_empty()) {
            let mut settings = self.broker_settings().await?;
            candidates.extend(
                ["ms", "minutes", "hours"]
                    .iter()
                    .filter_map(|unit| settings.remove_entry(&format!("{stem}.{unit}"))),
            );
        }
        let (name, value) = candidates.into_iter().find_map(|(name, value)| Some((name, value?)))?;
        let unit_ms =
            [(".minutes", 60_000), (".hours", 3_600_000)].into_iter().find(|(unit, _)| name.ends_with(unit));
        let Some((_, unit_ms)) = unit_ms else { return Some(value) };
        Some(value.trim().parse::<i64>().ok()?.saturating_mul(unit_ms).max(-1).to_string())
    }

    async fn users(&mut self) -> Result<(), Error> {
        let listed = self.admin.list_users().await;
        let users = self.unless_denied(listed, "users requires the Describe", true)?.map(|users| {
            let state = |mechanisms: &[(ScramMechanism, i32)]| UserState {
                mechanisms: mechanisms.iter().map(|(mechanism, _)| *mechanism).collect(),
                has_wanted_password: None,
            };
            users.into_iter().map(|user| (user.name, state(&user.mechanisms))).collect_map()
        });
        self.snapshot.users = users;
        Ok(())
    }

    /// A password cannot be read back, so this logs in with it.
    async fn compare_passwords(&mut self) -> Result<(), Error> {
        let options = self.target.options;
        let Some(users) = self.snapshot.users.as_mut() else { return Ok(()) };
        if self.wanted.sets_passwords || options.user() == Some("ANONYMOUS") {
            return Ok(());
        }
        // The broker would record a login with another mechanism as an error.
        let offered =
            options.clone().without_login().probe(&options.addresses()?[0]).await?.mechanisms().await;
        for mechanism in
            ScramMechanism::ALL.into_iter().filter(|it| offered.iter().any(|name| name == it.name()))
        {
            let logins = self.wanted.users.iter().filter_map(|(name, user)| {
                let state = users
                    .get(name)
                    .filter(|it| it.mechanisms.contains(&mechanism) && it.has_wanted_password != Some(false));
                let (Some(Password::Given(secret)), Some(_)) = (&user.password, state) else { return None };
                Some(async move {
                    match options.clone().login(SaslLogin::scram(mechanism, name, &secret.0)).connect().await
                    {
                        Ok(_) => Ok((name, Some(true))),
                        Err(Error::Login { reason, .. }) => {
                            Ok((name, reason.contains("invalid credentials").then_some(false)))
                        }
                        // A listener without SASL may close the connection.
                        Err(Error::Bootstrap { .. } | Error::Unsupported { .. }) => Ok((name, None)),
                        Err(error) => Err(error),
                    }
                })
            });
            let mut logins = Vec::from_iter(logins).into_iter();
            // The first login shows whether the listener has this mechanism.
            let Some(first) = logins.next() else { continue };
            let first = first.await?;
            if first.1.is_none() {
                continue;
            }
            let others: Vec<_> =
                stream::iter(logins).buffer_unordered(REQUESTS_AT_ONCE).try_collect().await?;
            for (name, is_accepted) in others.into_iter().chain([first]) {
                let state = users.get_mut(name).expect("only existing users log in");
                state.has_wanted_password = is_accepted.or(state.has_wanted_password);
            }
            self.snapshot.login_mechanisms.push(mechanism);
        }
        Ok(())
    }

    async fn quotas(&mut self) -> Result<(), Error> {
        let listed = self.admin.list_quotas(&QuotaEntity::default()).await;
        let quotas = self.unless_denied(listed, "quotas requires the DescribeConfigs", true)?;
        self.snapshot.quotas = quotas.map(|quotas| {
            quotas.into_iter().map(|it| ((canonical(it.entity), it.key), it.value)).collect_map()
        });
        Ok(())
    }
}

fn some_topics(names: &BTreeSet<String>) -> String {
    let shown = Vec::from_iter(names.iter().take(NAMES_SHOWN_MAX).map(String::as_str)).join(", ");
    format!(
        "{} ({shown}{})",
        counted(names.len(), "topic"),
        if names.len() > NAMES_SHOWN_MAX { ", ..." } else { "" }
    )
}

fn found<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    // A wrong URL is "not found" as well, but without a registry's code.
    result.map(Some).or_else(|error| match error {
        RegistryError::Refused { code: 40401..=40403, .. } => Ok(None),
        error => Err(error),
    })
}

/// The schema with the versions of its references. `versions` has those of the wanted schemas that are registered. `None` if it refers
/// to a wanted schema that is not.
pub(super) async fn resolve(
    registry: &Registry,
    wanted: &Wanted,
    subject: &str,
    versions: &BTreeMap<String, i32>,
) -> Result<Option<Source>, RegistryError> {
    let mut source = wanted.schemas[subject].source.clone();
    for reference in &mut source.references {
        reference.version = match (versions.get(&reference.subject), reference.version) {
            (None, _) if wanted.schemas.contains_key(&reference.subject) && reference.subject != subject => {
                return Ok(None);
            }
            (_, version @ 1..) => version,
            (Some(version), _) => *version,
            (None, _) => registry.version(&reference.subject, None, false).await?.version,
        };
    }
    Ok(Some(source))
}

async fn wanted_subjects(
    registry: &Registry,
    wanted: &Wanted,
) -> Result<BTreeMap<String, SubjectState>, RegistryError> {
    let (mut subjects, mut versions) = (BTreeMap::new(), BTreeMap::new());
    for subject in subjects_in_order(wanted).ordered {
        let schema = &wanted.schemas[subject];
        let latest = found(registry.version(subject, None, false).await)?.map(|it| (it.version, it.source));
        let source = if latest.is_some() {
            found(resolve(registry, wanted, subject, &versions).await)?.flatten()
        } else {
            None
        };
        let wanted_version = match (&latest, source) {
            (Some((version, latest)), Some(source)) if *latest == source => Some(*version),
            (_, Some(source)) => match registry.look_up(subject, &source, schema.normalize).await {
                Err(error) if error.is_general() || error.is_denied() => return Err(error),
                // The review says what is wrong with an invalid schema.
                looked_up => looked_up.ok().map(|it| it.version),
            },
            (_, None) => None,
        };
        let compatibility = match schema.compatibility {
            Some(_) => Some(registry.compatibility(Some(subject)).await?),
            None => None,
        };
        versions.extend(wanted_version.map(|version| (subject.to_owned(), version)));
        subjects.insert(subject.to_owned(), SubjectState { compatibility, latest, wanted_version });
    }
    Ok(subjects)
}

async fn all_subjects(registry: &Registry) -> Result<BTreeMap<String, SubjectState>, RegistryError> {
    let states = registry.latest_versions().await?.into_iter().map(async |it| {
        let compatibility = Some(registry.compatibility(Some(&it.subject)).await?);
        Ok((
            it.subject,
            SubjectState {
                compatibility,
                wanted_version: Some(it.version),
                latest: Some((it.version, it.source)),
            },
        ))
    });
    stream::iter(states).buffered(REQUESTS_AT_ONCE).try_collect().await
}
