//! Plans for a model of a cluster: examples, and seeded random states.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::{Acl, Operation, Permission, QuotaEntity, QuotaKey, ResourceType, ScramMechanism};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option::of as maybe;
use proptest::prelude::*;
use proptest::sample::select;

use super::snapshot::{SubjectState, TopicState, UserState};
use super::*;
use crate::schemas::{Compatibility, Reference, SchemaType, Source};

const TOPICS: &[&str] =
    &["shop.a", "shop.b", "shop.app-store-changelog", "shopping", "other", "__consumer_offsets"];
const USERS: &[&str] = &["admin", "billing"];
const DEFAULTS: [(&str, &str); 5] = [
    ("cleanup.policy", "delete"),
    ("min.cleanable.dirty.ratio", "0.5"),
    ("min.insync.replicas", "1"),
    ("ottla.deletion.protection", "false"),
    ("retention.ms", "1000"),
];
const SETTINGS: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("cleanup.policy", "delete, compact"),
    ("cleanup.policy", "compact,delete"),
    ("min.cleanable.dirty.ratio", "0.50"),
    ("min.insync.replicas", "2"),
    ("ottla.deletion.protection", "TRUE"),
    ("retention.ms", "+1000"),
    ("retention.ms", "-1"),
    ("retention.ms", "5"),
];
/// The listener has only one of the two mechanisms.
const LOGIN: ScramMechanism = ScramMechanism::Sha256;

#[derive(Clone, Debug, Default)]
struct Cluster {
    topics: BTreeMap<String, TopicState>,
    acls: BTreeSet<Acl>,
    /// By user and the code of the mechanism.
    passwords: BTreeMap<(String, i8), String>,
    quotas: BTreeMap<(QuotaEntity, QuotaKey), f64>,
    /// The level and the versions.
    subjects: BTreeMap<String, (Option<String>, Vec<String>)>,
}

fn source(text: &str) -> Source {
    Source { kind: SchemaType::Avro, text: text.to_owned(), references: Vec::new() }
}

impl Cluster {
    fn snapshot(&self, wanted: &Wanted) -> Snapshot {
        let mut users: BTreeMap<String, UserState> = BTreeMap::new();
        for ((name, code), password) in &self.passwords {
            let (state, mechanism) =
                (users.entry(name.clone()).or_default(), ScramMechanism::from_code(*code).unwrap());
            state.mechanisms.push(mechanism);
            if let Some(WantedUser { password: Some(Password::Given(given)), .. }) =
                wanted.users.get(name).filter(|_| mechanism == LOGIN)
            {
                state.has_wanted_password = Some(given.0 == *password);
            }
        }
        let subjects = self.subjects.keys().chain(wanted.schemas.keys()).map(|subject| {
            let (level, versions) = self.subjects.get(subject).cloned().unwrap_or_default();
            let numbered = || (1..).zip(&versions);
            let state = SubjectState {
                compatibility: Some(Compatibility {
                    is_inherited: level.is_none(),
                    level: level.unwrap_or("BACKWARD".to_owned()),
                }),
                latest: numbered().last().map(|(version, text)| (version, source(text))),
                wanted_version: wanted
                    .schemas
                    .get(subject)
                    .and_then(|it| Some(numbered().find(|(_, text)| **text == it.source.text)?.0)),
            };
            (subject.clone(), state)
        });
        Snapshot {
            topics: self.topics.clone(),
            defaults: DEFAULTS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            usable_brokers: 3,
            acls: Some(self.acls.clone()),
            users: Some(users),
            login_mechanisms: vec![LOGIN],
            quotas: Some(self.quotas.clone()),
            subjects: Some(subjects.collect()),
            caller: Some("admin".to_owned()),
            ..Snapshot::default()
        }
    }

    /// Makes a step, or only the first of its requests.
    fn make(&mut self, step: &Step, wanted: &Wanted, is_whole: bool) {
        let requests = if is_whole { usize::MAX } else { 1 };
        match step.clone() {
            Step::SetCompatibility { subject, to, .. } => {
                self.subjects.entry(subject).or_default().0 = Some(to)
            }
            Step::RegisterSchema { subject, .. } => {
                self.subjects
                    .entry(subject.clone())
                    .or_default()
                    .1
                    .push(wanted.schemas[&subject].source.text.clone());
            }
            Step::AddAcl(acl) => assert!(self.acls.insert(acl)),
            Step::RemoveAcl(acl) => assert!(self.acls.remove(&acl)),
            Step::SetPassword { user, mechanisms, .. } => {
                let Some(Password::Given(secret)) = &wanted.users[&user].password else {
                    panic!("{user} has no password")
                };
                self.passwords.extend(
                    mechanisms.iter().take(requests).map(|it| ((user.clone(), it.code()), secret.0.clone())),
                );
            }
            Step::DeleteUser { user, mechanisms } => {
                mechanisms
                    .iter()
                    .take(requests)
                    .for_each(|it| _ = self.passwords.remove(&(user.clone(), it.code())).unwrap());
            }
            Step::SetQuota { entity, key, to: Some(value), .. } => {
                _ = self.quotas.insert((entity, key), value)
            }
            Step::SetQuota { entity, key, to: None, .. } => _ = self.quotas.remove(&(entity, key)).unwrap(),
            Step::CreateTopic { name, partitions, replicas, settings } => {
                let state = topic(partitions.unwrap_or(1), replicas.unwrap_or(1), settings);
                assert!(self.topics.insert(name, state).is_none());
            }
            Step::AlterTopic { name, settings, added, .. } => {
                let state = self.topics.get_mut(&name).unwrap();
                for SettingChange { key, new, is_reset, .. } in settings {
                    let own = state.settings.as_mut().unwrap();
                    _ = if is_reset { own.remove(&key) } else { own.insert(key, new.unwrap()) };
                }
                state.partitions = added.filter(|_| is_whole).map_or(state.partitions, |it| it.to);
            }
            Step::ChangeReplicas { name, from: (fewest, most), to } => {
                self.topics.get_mut(&name).unwrap().replicas =
                    if is_whole { (to, to) } else { (fewest.min(to), most.max(to)) };
            }
            Step::DeleteTopic(name) => _ = self.topics.remove(&name).unwrap(),
        }
    }

    /// Who may read which topic.
    fn access(&self) -> BTreeSet<(&'static str, &'static str)> {
        let has = |user: &str, topic, permission| {
            let is_for = |acl: &Acl| [format!("User:{user}"), "User:*".to_owned()].contains(&acl.principal);
            self.acls
                .iter()
                .any(|acl| acl.permission == permission && is_for(acl) && crate::acls::applies_to(acl, topic))
        };
        let pairs = USERS.iter().flat_map(|user| TOPICS.iter().map(|topic| (*user, *topic)));
        pairs
            .filter(|(user, topic)| {
                has(user, topic, Permission::Allow) && !has(user, topic, Permission::Deny)
            })
            .collect()
    }
}

fn topic(partitions: i32, replicas: i16, settings: impl IntoIterator<Item = (String, String)>) -> TopicState {
    let replicas = usize::try_from(replicas).unwrap();
    TopicState {
        partitions,
        replicas: (replicas, replicas),
        settings: Some(settings.into_iter().collect()),
        ..TopicState::default()
    }
}

fn name(names: &'static [&str]) -> impl Strategy<Value = String> {
    select(names).prop_map(str::to_owned)
}

fn settings() -> impl Strategy<Value = Vec<(String, String)>> {
    vec(select(SETTINGS).prop_map(|(key, value)| (key.to_owned(), value.to_owned())), 0..4)
}

fn acl() -> impl Strategy<Value = Acl> {
    let resource = select(&["*", "shop.a", "shop.", "shop", "other"][..]);
    (name(&["User:admin", "User:billing", "User:*"]), resource, any::<bool>(), any::<bool>()).prop_map(
        |(who, name, denies, is_group)| {
            let make = if denies { Acl::deny } else { Acl::allow };
            let acl = make(
                &who,
                Operation::Read,
                if is_group { ResourceType::Group } else { ResourceType::Topic },
                name,
            );
            if name.starts_with("shop") && name != "shop.a" { acl.prefixed() } else { acl }
        },
    )
}

fn quota() -> impl Strategy<Value = (QuotaEntity, QuotaKey)> {
    (name(USERS), select(&QuotaKey::ALL[..2]))
        .prop_map(|(user, key)| (QuotaEntity::default().user(user), key))
}

prop_compose! {
    fn cluster()(
        topics in btree_map(name(TOPICS), (1..4, 1..4_i16, settings()), 0..6),
        acls in btree_set(acl(), 0..8),
        users in btree_map(name(USERS), (name(&["old", "new"]), 1..3_usize), 0..3),
        quotas in btree_map(quota(), select(&[1.0, 2.0][..]), 0..4),
        subjects in btree_map(name(&["s", "t"]), (maybe(name(&["FULL", "NONE"])), vec(name(&["a", "b"]), 1..3)), 0..3),
    ) -> Cluster {
        let topics = topics.into_iter().map(|(name, (partitions, replicas, settings))| {
            let is_internal = crate::internal_topics::is_internal_name(&name);
            (name, TopicState { is_internal, ..topic(partitions, replicas, settings) })
        });
        let passwords = users.into_iter().flat_map(|(user, (password, count))| {
            ScramMechanism::ALL.into_iter().rev().take(count).map(move |it| ((user.clone(), it.code()), password.clone()))
        });
        Cluster { topics: topics.collect(), acls, passwords: passwords.collect(), quotas, subjects }
    }
}

prop_compose! {
    fn wanted()(
        topics in btree_map(name(&TOPICS[..5]), (maybe(2..6), maybe(1..4_i16), settings()), 0..5),
        acls in btree_map(acl(), any::<bool>(), 0..8),
        users in btree_map(name(USERS), maybe(name(&["old", "new"])), 0..3),
        quotas in btree_map(quota(), maybe(select(&[1.0, 3.0][..])), 0..4),
        schemas in btree_map(name(&["s", "t"]), (maybe(name(&["FULL", "BACKWARD"])), name(&["a", "c"])), 0..3),
        prune in vec(select(&["shop.*", "other", "*"][..]), 0..2),
        complete_users in btree_set(name(USERS), 0..2),
    ) -> Wanted {
        let origin = Origin::default;
        let topics = topics.into_iter().map(|(name, (partitions, replicas, settings))| {
            let settings = settings.into_iter().map(|(key, value)| (key, (value, 0))).collect();
            (name, WantedTopic { partitions, replicas, settings, origin: origin() })
        });
        let user = |password: Option<String>| WantedUser { password: password.map(|it| Password::Given(Secret(it))), origin: origin() };
        let schema = |(compatibility, text): (_, String)| WantedSchema { source: source(&text), normalize: false, compatibility, origin: origin() };
        Wanted {
            topics: topics.collect(),
            acls: acls.into_iter().map(|(acl, is_absent)| (acl, WantedAcl { is_absent, origin: origin() })).collect(),
            users: users.into_iter().map(|(name, password)| (name, user(password))).collect(),
            quotas: quotas.into_iter().map(|(place, value)| (place, WantedQuota { value, origin: origin() })).collect(),
            schemas: schemas.into_iter().map(|(subject, it)| (subject, schema(it))).collect(),
            complete_users: complete_users.into_iter().map(|name| (name, origin())).collect(),
            prune: prune.into_iter().map(|text| Scope::parse(text).unwrap()).collect(),
            ..Wanted::default()
        }
    }
}

/// Makes a whole plan, and returns who had access at any time.
fn complete(cluster: &mut Cluster, wanted: &Wanted) -> BTreeSet<(&'static str, &'static str)> {
    let (plan, mut access) = (plan(wanted, &cluster.snapshot(wanted)), BTreeSet::new());
    assert_eq!(plan.mistakes, []);
    for planned in &plan.steps {
        cluster.make(&planned.step, wanted, true);
        access.extend(cluster.access());
    }
    access
}

proptest! {
    #[test]
    fn a_plan_leaves_an_empty_plan_also_after_an_interruption_at_any_step(before in cluster(), wanted in wanted()) {
        let first = plan(&wanted, &before.snapshot(&wanted));
        prop_assume!(first.mistakes.is_empty());
        let mut after = before.clone();
        let meanwhile = complete(&mut after, &wanted);
        prop_assert!(meanwhile.is_subset(&(&before.access() | &after.access())), "access was wider than before and after");
        for name in before.topics.keys().filter(|name| !after.topics.contains_key(*name)) {
            prop_assert!(wanted.prune.iter().any(|scope| scope.contains(name)) && !wanted.topics.contains_key(name));
            prop_assert!(!name.starts_with("__") && !name.ends_with("-changelog"));
        }
        let is_complete = |acl: &&Acl| wanted.complete_users.contains_key(&acl.principal["User:".len()..]);
        prop_assert!(after.acls.iter().filter(is_complete).all(|acl| wanted.acls.contains_key(acl)));
        for acl in before.acls.difference(&after.acls).filter(|acl| !wanted.acls.contains_key(acl) && !is_complete(acl)) {
            prop_assert!(acl.resource_type == ResourceType::Topic && wanted.prune.iter().any(|scope| scope.contains(&acl.resource)));
        }
        for count in 0..=first.steps.len() {
            for has_begun_next in [false, true] {
                let mut cluster = before.clone();
                first.steps[..count].iter().for_each(|it| cluster.make(&it.step, &wanted, true));
                first.steps.get(count).filter(|_| has_begun_next).into_iter().for_each(|it| cluster.make(&it.step, &wanted, false));
                complete(&mut cluster, &wanted);
                prop_assert_eq!(plan(&wanted, &cluster.snapshot(&wanted)).steps, []);
                prop_assert_eq!(format!("{cluster:?}"), format!("{after:?}"));
            }
        }
    }

    #[test]
    fn an_export_has_no_difference(cluster in cluster()) {
        let wanted = export(&cluster.snapshot(&Wanted::default())).0;
        let plan = plan(&wanted, &cluster.snapshot(&wanted));
        prop_assert_eq!((plan.steps, plan.mistakes), (Vec::new(), Vec::new()));
        prop_assert!(cluster.acls.iter().eq(wanted.acls.keys()) && cluster.quotas.keys().eq(wanted.quotas.keys()));
        prop_assert_eq!(wanted.topics.contains_key("shop.a"), cluster.topics.contains_key("shop.a"));
    }
}

/// Topics with three partitions and one replica, each written as `NAME KEY=VALUE...`.
fn topics(texts: &[&str]) -> (Cluster, Wanted) {
    let mut cluster = Cluster::default();
    for text in texts {
        let settings = text
            .split(' ')
            .filter_map(|it| it.split_once('='))
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        cluster.topics.insert(text.split(' ').next().unwrap().to_owned(), topic(3, 1, settings));
    }
    let wanted = export(&cluster.snapshot(&Wanted::default())).0;
    (cluster, wanted)
}

fn planned(present: &[&str], wanted: &[&str], change: impl FnOnce(&mut Wanted)) -> Plan {
    let (cluster, mut wanted) = (topics(present).0, topics(wanted).1);
    change(&mut wanted);
    plan(&wanted, &cluster.snapshot(&wanted))
}

#[test]
fn explicit_defaults_and_other_spellings_are_no_drift() {
    for (present, wanted) in [
        ("t", "t retention.ms=1000 min.cleanable.dirty.ratio=0.50"),
        ("t retention.ms=1000 leader.replication.throttled.replicas=00:1", "t"),
        ("t ottla.deletion.protection=TRUE", "t ottla.deletion.protection=true"),
    ] {
        assert_eq!(planned(&[present], &[wanted], |_| {}).steps, [], "{present}");
    }
}

#[test]
fn ending_compaction_a_protection_or_an_unlimited_retention_is_destructive() {
    for (present, wanted, is_destructive) in [
        ("t retention.ms=-1", "t", true),
        ("t cleanup.policy=compact,delete", "t cleanup.policy=delete", true),
        ("t ottla.deletion.protection=true", "t", true),
        ("t retention.ms=5", "t retention.ms=-1 ottla.deletion.protection=true", false),
    ] {
        assert_eq!(
            planned(&[present], &[wanted], |_| {}).steps[0].is_destructive,
            is_destructive,
            "{present}"
        );
    }
}

#[test]
fn a_pattern_prunes_no_topic_of_an_application_and_none_with_the_wrong_files() {
    let present = [
        "a.kept",
        "a.old",
        "a.x-changelog",
        "a.connect-offsets cleanup.policy=compact",
        "a.safe ottla.deletion.protection=true",
        "ab",
        "__beat.a",
        "__beat.b",
    ];
    let pruned = |wanted: &[&str], scopes: &[&str]| {
        let plan = planned(&present, wanted, |it| {
            it.prune = scopes.iter().map(|text| Scope::parse(text).unwrap()).collect()
        });
        let deleted = plan
            .steps
            .iter()
            .filter_map(|it| if let Step::DeleteTopic(name) = &it.step { Some(name.as_str()) } else { None });
        plan.mistakes.is_empty().then(|| Vec::from_iter(deleted).join(" "))
    };
    assert_eq!(pruned(&["a.kept"], &["a.*"]).as_deref(), Some("a.old"));
    assert_eq!(pruned(&["__beat.a"], &["__beat.*"]).as_deref(), Some("__beat.b"));
    assert_eq!(pruned(&["a.kept"], &["*"]).as_deref(), Some("a.old ab"));
    assert_eq!(pruned(&["a.kept"], &["a.x-changelog", "a.safe"]).as_deref(), Some("a.x-changelog"));
    assert_eq!(
        [pruned(&["ab"], &["a.*"]), pruned(&["a.new"], &["a.*"]), pruned(&[], &["*"])],
        [None, None, None]
    );
}

#[test]
fn fewer_partitions_and_too_many_replicas_are_mistakes() {
    for (partitions, replicas, said) in [(2, 1, "cannot be reduced to 2"), (3, 4, "only 3 brokers")] {
        let plan = planned(&["t"], &["t retention.ms=5"], |wanted| {
            let topic = wanted.topics.get_mut("t").unwrap();
            (topic.partitions, topic.replicas) = (Some(partitions), Some(replicas));
        });
        assert!(plan.mistakes[0].text.contains(said), "{plan:?}");
    }
}

#[test]
fn a_higher_minimum_of_replicas_follows_the_move_that_adds_them() {
    let plan = planned(&["t"], &["t min.insync.replicas=2 retention.ms=5"], |it| {
        it.topics.get_mut("t").unwrap().replicas = Some(3)
    });
    let steps = plan.steps.iter().map(|it| match &it.step {
        Step::AlterTopic { settings, .. } => settings[0].key.as_str(),
        _ => "move",
    });
    assert_eq!(Vec::from_iter(steps), ["retention.ms", "move", "min.insync.replicas"]);
}

#[test]
fn a_plan_warns_of_wider_access_and_removes_the_callers_permission_last() {
    let own = Acl::allow("User:admin", Operation::Alter, ResourceType::Cluster, "");
    let denial = Acl::deny("User:billing", Operation::Read, ResourceType::Topic, "t");
    let cluster = Cluster { acls: [own.clone(), denial.clone()].into(), ..Cluster::default() };
    let absent = |acl: &Acl| (acl.clone(), WantedAcl { is_absent: true, origin: Origin::default() });
    let wanted = Wanted { acls: cluster.acls.iter().map(absent).collect(), ..Wanted::default() };
    let steps = plan(&wanted, &cluster.snapshot(&wanted)).steps;
    assert_eq!([&steps[0].step, &steps[1].step], [&Step::RemoveAcl(denial), &Step::RemoveAcl(own)]);
    assert!(
        steps[0].warnings[0].contains("widens access") && steps[0].warnings[1].contains("No ACL remains")
    );
    assert!(steps[1].warnings[0].contains("admin, the user who runs this command"));
}

#[test]
fn a_denial_on_the_cluster_outlives_the_grant_that_it_restricts() {
    let grant = Acl::allow("User:*", Operation::Alter, ResourceType::Cluster, "");
    let denial = Acl::deny("User:billing", Operation::Alter, ResourceType::Cluster, "");
    let cluster = Cluster { acls: [grant.clone(), denial.clone()].into(), ..Cluster::default() };
    let absent = |acl: &Acl| (acl.clone(), WantedAcl { is_absent: true, origin: Origin::default() });
    let wanted = Wanted { acls: cluster.acls.iter().map(absent).collect(), ..Wanted::default() };
    let steps = plan(&wanted, &cluster.snapshot(&wanted)).steps;
    assert_eq!([&steps[0].step, &steps[1].step], [&Step::RemoveAcl(grant), &Step::RemoveAcl(denial)]);
    assert_eq!(steps[0].stage, steps[1].stage, "the caller may lose its permission with the first");
}

#[test]
fn pruning_keeps_the_acls_of_spared_unmanaged_and_hidden_topics() {
    let (mut cluster, mut wanted) =
        (topics(&["a.kept", "a.app-x-changelog", "a.manual", "a.old"]).0, topics(&["a.kept"]).1);
    let read = |name| Acl::allow("User:app", Operation::Read, ResourceType::Topic, name);
    cluster.acls = [read("a.app-").prefixed(), read("a.manual"), read("a.old")].into();
    wanted.unmanaged_topics.insert("a.manual".to_owned());
    wanted.prune = vec![Scope::parse("a.*").unwrap()];
    let removed = |plan: &Plan| {
        Vec::from_iter(
            plan.steps
                .iter()
                .filter_map(|it| if let Step::RemoveAcl(acl) = &it.step { Some(acl.clone()) } else { None }),
        )
    };
    let mut snapshot = cluster.snapshot(&wanted);
    let planned = plan(&wanted, &snapshot);
    assert_eq!(removed(&planned), [read("a.old")]);
    assert!(
        planned.notes.iter().any(|note| note.contains("applies to topic a.app-x-changelog")),
        "{planned:?}"
    );
    snapshot.partly_hidden_scopes.clone_from(&wanted.prune);
    assert_eq!(removed(&plan(&wanted, &snapshot)), []);
}

#[test]
fn a_complete_user_loses_its_other_acls_and_quotas_and_those_of_others_are_reported() {
    let (mut cluster, mut wanted) = topics(&["shop.a"]);
    let read =
        |user: &str, topic| Acl::allow(&format!("User:{user}"), Operation::Read, ResourceType::Topic, topic);
    let (kept, revoked) = (read("app", "kept"), read("app", "old"));
    let unlisted = [read("anna", "other"), read("bob", "shop.").prefixed()];
    cluster.acls =
        [kept.clone(), revoked.clone(), read("bob", "other")].into_iter().chain(unlisted.clone()).collect();
    let (entity, key) = (QuotaEntity::default().user("app"), QuotaKey::ProducerByteRate);
    cluster.quotas = [((entity.clone(), key), 1.0), ((entity.clone().client_id("one"), key), 2.0)].into();
    wanted.acls.insert(kept, WantedAcl { is_absent: false, origin: Origin::default() });
    wanted.complete_users.insert("app".to_owned(), Origin::default());
    wanted.users.insert("anna".to_owned(), WantedUser { password: None, origin: Origin::default() });
    wanted.topics_with_acls.insert("shop.a".to_owned());
    let plan = plan(&wanted, &cluster.snapshot(&wanted));
    assert_eq!(
        Vec::from_iter(plan.steps.into_iter().map(|it| it.step)),
        [Step::SetQuota { entity, key, from: Some(1.0), to: None }, Step::RemoveAcl(revoked)]
    );
    assert_eq!(BTreeSet::from_iter(plan.unlisted_acls), unlisted.into());
}

#[test]
fn subjects_follow_their_references_and_long_chains_and_cycles_are_mistakes() {
    let chain = |length: usize, last: Option<usize>| {
        let schema = |next: Option<usize>| {
            let mut source = source("a");
            source.references.extend(next.map(|it| Reference {
                name: "n".to_owned(),
                subject: it.to_string(),
                version: -1,
            }));
            WantedSchema { source, normalize: false, compatibility: None, origin: Origin::default() }
        };
        let schemas =
            (0..=length).map(|at| (at.to_string(), schema(if at < length { Some(at + 1) } else { last })));
        let wanted = Wanted { schemas: schemas.collect(), ..Wanted::default() };
        let order = subjects::subjects_in_order(&wanted);
        (order.ordered.join(" "), Vec::from_iter(order.mistakes.into_iter().map(|it| it.text)))
    };
    assert_eq!(chain(2, None), ("2 1 0".to_owned(), Vec::new()));
    assert_eq!(chain(1000, None).1, [""; 0]);
    assert_eq!(chain(100_000, None).1, ["subject 98999: it ends a chain of more than 1000 references"]);
    assert_eq!(chain(1, Some(0)).1[0], "subject 0: its references form a cycle");
}

#[test]
fn confirming_the_deletion_of_an_empty_topic_does_not_cover_records() {
    let deletion = |warning: &str| {
        let mut plan = planned(&["a", "b"], &["a"], |it| it.prune = vec![Scope::parse("b").unwrap()]);
        plan.steps[0].warnings.push(warning.to_owned());
        plan.steps.remove(0)
    };
    assert!(!deletion("This deletes up to 5 records.").is_equivalent_to(&deletion(plan::EMPTY_TOPIC)));
    assert!(
        deletion("This deletes up to 6 records.")
            .is_equivalent_to(&deletion("This deletes up to 5 records."))
    );
}

#[test]
fn an_export_says_what_another_cluster_would_lack() {
    let mut cluster = topics(&["t"]).0;
    cluster.subjects.insert("money".to_owned(), (None, vec!["a".to_owned(), "b".to_owned(), "c".to_owned()]));
    cluster.subjects.insert("order".to_owned(), (None, vec!["d".to_owned()]));
    let exported = |version| {
        let mut snapshot = cluster.snapshot(&Wanted::default());
        let (_, source) =
            snapshot.subjects.as_mut().unwrap().get_mut("order").unwrap().latest.as_mut().unwrap();
        source.references.push(Reference { name: "Money".to_owned(), subject: "money".to_owned(), version });
        let (wanted, lacks) = export(&snapshot);
        (lacks.len(), plan(&wanted, &Cluster::default().snapshot(&wanted)).mistakes.len())
    };
    assert_eq!([exported(3), exported(2)], [(0, 0), (1, 1)]);
    cluster.topics.get_mut("t").unwrap().replicas = (1, 2);
    assert!(export(&cluster.snapshot(&Wanted::default())).1[0].contains("1 to 2 replicas"));
}
