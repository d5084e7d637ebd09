//! The comparison of access control, without clusters.

use ottla_client_sdk::{ConfigEntry, Operation, ResourceType};

use super::*;
use crate::cluster::access::fingerprint;
use crate::model::{Security, SourceFacts};

fn allow(principal: &str, topic: &str) -> Acl {
    Acl::allow(principal, Operation::Read, ResourceType::Topic, topic)
}

fn deny(principal: &str, topic: &str) -> Acl {
    Acl::deny(principal, Operation::Read, ResourceType::Topic, topic)
}

/// Each broker has one setting.
fn settings(brokers: &[(&str, &str)]) -> Option<AccessSettings> {
    let brokers = brokers.iter().map(|(key, value)| {
        let mut entry = ConfigEntry::default();
        (entry.key, entry.value) = ((*key).to_owned(), Some((*value).to_owned()));
        (Resource::Brokers, vec![entry])
    });
    Some(security::settings_of(&brokers.collect::<Vec<_>>()))
}

fn target(copied: &[Acl], own: &[Acl]) -> TargetState {
    let mut acls = [copied, own].concat();
    acls.sort();
    TargetState {
        acls: Some(acls),
        copied_acls: copied.iter().map(fingerprint).collect(),
        settings: settings(&[]),
        has_copies: true,
        live_topics: ["live".to_owned()].into(),
        kept_copies: ["gone".to_owned()].into(),
        own_topics: ["own".to_owned()].into(),
        groups: ["billing".to_owned()].into(),
        ..TargetState::default()
    }
}

fn check(
    source: &[Acl],
    settings: Option<AccessSettings>,
    target: &TargetState,
    policy: AclPolicy,
) -> Review {
    let prints = source.iter().map(fingerprint).collect();
    let standing = SourceFacts { acls: Some(prints), users: Some(Vec::new()), ..SourceFacts::default() };
    let mut review = Review { wanted: source.to_vec(), ..Review::default() };
    acls::plan(&standing, target, policy, &mut review);
    users::plan(&[], target, policy, &mut review);
    let of_source = Security { has_authorizer: true, settings };
    review.notes.extend(security::compare(&of_source, &standing, target, &review));
    review
}

fn problems(review: &Review) -> Vec<String> {
    review.notes.iter().filter(|note| note.kind.is_some()).map(|note| note.subject.clone()).collect()
}

fn subject(acl: &Acl) -> String {
    format!("ACL \"{acl}\"")
}

fn alter_cluster(principal: &str) -> Acl {
    Acl::allow(principal, Operation::Alter, ResourceType::Cluster, "")
}

/// It also has the topic `open`, whose copy was finished or promoted.
fn partly_opened(copied: &[Acl]) -> TargetState {
    let mut state = target(copied, &[]);
    state.live_topics.insert("open".to_owned());
    state.opened_topics.insert("open".to_owned());
    state
}

#[test]
fn acl_changes_are_applied_or_reported() {
    let outcome = |topic, policy| {
        let review =
            check(&[deny("User:new", topic)], None, &partly_opened(&[allow("User:old", topic)]), policy);
        (review.wanted.len(), review.removed.len(), problems(&review).len())
    };
    assert_eq!(outcome("live", AclPolicy::Follow), (1, 1, 0));
    assert_eq!(outcome("*", AclPolicy::Follow), (1, 1, 0));
    assert_eq!(outcome("open", AclPolicy::Follow), (1, 0, 1));
    assert_eq!(outcome("open", AclPolicy::Sync), (1, 1, 0));
    assert_eq!(outcome("live", AclPolicy::Keep), (1, 1, 0));
    assert_eq!(outcome("*", AclPolicy::Keep), (0, 0, 2));
    assert_eq!(outcome("open", AclPolicy::Keep), (0, 0, 2));

    let of_group = [Acl::allow("User:old", Operation::Read, ResourceType::Group, "billing")];
    let states = [target(&of_group, &[]), partly_opened(&of_group)];
    assert_eq!(states.map(|it| check(&[], None, &it, AclPolicy::Follow).removed.len()), [1, 0]);
}

#[test]
fn the_mirror_the_nodes_and_the_targets_administrators_are_not_locked_out() {
    let copied = [
        alter_cluster("User:of-source"),
        alter_cluster("User:mirror"),
        Acl::allow("User:node", Operation::ClusterAction, ResourceType::Cluster, ""),
        allow("User:operator", "live"),
    ];
    let mut state = target(&copied, &[alter_cluster("User:operator")]);
    state.login = Some("User:mirror".to_owned());
    state.settings = settings(&[("super.users", "User:root")]);
    state.source_users = ["alice", "mirror", "of-source", "operator", "root"].map(String::from).into();
    state.users =
        Some(["alice", "local", "mirror", "of-source", "operator", "root"].map(String::from).into());
    let review = check(&[deny("User:mirror", "live")], None, &state, AclPolicy::Follow);
    assert_eq!((review.wanted, review.removed), (vec![], [fingerprint(&copied[0])].into()));
    assert_eq!(Vec::from_iter(review.deleted_users), ["alice", "of-source"]);
}

#[test]
fn users_are_kept_while_their_deletion_could_do_harm() {
    let deletes = |mut state: TargetState, policy| {
        (state.users, state.source_users) = (Some(vec!["a".to_owned()]), ["a".to_owned()].into());
        let review = check(&[], None, &state, policy);
        assert_eq!(review.shared_users, Some(state.source_users), "a later run can still delete it");
        !review.deleted_users.is_empty()
    };
    assert!(deletes(partly_opened(&[allow("User:a", "live")]), AclPolicy::Follow));
    assert!(!deletes(partly_opened(&[allow("User:a", "open")]), AclPolicy::Follow));
    assert!(!deletes(target(&[], &[]), AclPolicy::Keep));
    assert!(!deletes(TargetState { settings: None, ..target(&[], &[]) }, AclPolicy::Follow));
    assert!(!deletes(TargetState { has_copies: false, ..target(&[], &[]) }, AclPolicy::Follow));
}

#[test]
fn kept_records_keep_their_protection() {
    for (revoked, allows_everyone, is_kept, is_problem) in [
        (deny("User:a", "gone"), "false", true, false),
        (deny("User:a", "ow").prefixed(), "false", true, false),
        (deny("User:a", "*"), "false", true, true),
        (deny("User:a", "go"), "false", false, false),
        (allow("User:a", "gone"), "false", false, false),
        (allow("User:a", "gone"), "true", true, false),
        (allow("User:a", "live"), "true", false, false),
    ] {
        let mut state = target(std::slice::from_ref(&revoked), &[]);
        state.settings = settings(&[("allow.everyone.if.no.acl.found", allows_everyone)]);
        let review = check(&[], None, &state, AclPolicy::Follow);
        assert_eq!(
            (review.removed.is_empty(), !problems(&review).is_empty()),
            (is_kept, is_problem),
            "{revoked}"
        );
    }
    let granted = [allow("User:a", "gone"), allow("User:b", "*"), deny("User:c", "gone")];
    let review = check(&granted, None, &target(&[], &[]), AclPolicy::Follow);
    assert_eq!(
        (&review.wanted[..], problems(&review)),
        (&granted[2..], vec![subject(&granted[0]), subject(&granted[1])])
    );
    assert_eq!(problems(&check(&granted, None, &target(&granted, &[]), AclPolicy::Follow)), [""; 0]);
    let open =
        TargetState { settings: settings(&[("allow.everyone.if.no.acl.found", "true")]), ..target(&[], &[]) };
    assert_eq!(
        check(&granted, None, &open, AclPolicy::Follow).wanted,
        granted[1..],
        "the wildcard protects a topic"
    );
}

#[test]
fn additional_denials_and_group_permissions_are_reported_if_they_affect_the_copy() {
    let group = |principal, id| Acl::allow(principal, Operation::Read, ResourceType::Group, id);
    let no_transactions =
        |principal| Acl::deny(principal, Operation::Write, ResourceType::TransactionalId, "*");
    let copied = [
        group("User:mirror", "*"),
        group("User:a", "app-").prefixed(),
        Acl::allow("User:a", Operation::Write, ResourceType::TransactionalId, "pay"),
    ];
    for (own, is_reported) in [
        (deny("User:a", "live"), true),
        (deny("User:a", "own"), false),
        (deny("User:a", "gone"), false),
        (group("User:b", "billing"), true),
        (group("User:b", "app-1"), true),
        (group("User:b", "local"), false),
        (no_transactions("User:a"), true),
        (no_transactions("User:b"), false),
    ] {
        let review = check(&copied, None, &target(&copied, std::slice::from_ref(&own)), AclPolicy::Follow);
        assert_eq!(problems(&review), Vec::from_iter(is_reported.then(|| subject(&own))), "{own}");
    }
}

/// A backup with these ACLs, which are not restored.
fn backup(acls: &[Acl], settings: Option<AccessSettings>) -> Catalog {
    let security = Some(Security { has_authorizer: true, settings });
    Catalog {
        standing: SourceFacts { security, omitted_acls: acls.to_vec(), ..SourceFacts::default() },
        ..Catalog::default()
    }
}

/// Whether a client that the source denies could read the topic `live`.
fn is_exposed(source: &Catalog, target: &TargetState) -> bool {
    !exposure::find(source, target, &Review::default(), &target.live_topics).is_empty()
}

#[test]
fn a_topic_is_exposed_if_any_client_gains_access() {
    let claim = || settings(&[("ottla.oauthbearer.groups.claim.name", "groups")]);
    let [everybody, alice, analysts] = ["User:*", "User:alice", "Group:analysts"].map(|it| allow(it, "live"));
    let [no_bob, no_interns] = ["User:bob", "Group:interns"].map(|it| deny(it, "live"));
    let from = |acl: &Acl, host| acl.clone().from_host(host);
    let (network, subnet) = (from(&alice, "10.0.0.0/8"), from(&alice, "10.1.0.0/16"));
    let write = Acl::allow("User:bob", Operation::Write, ResourceType::Topic, "live");
    let cases: &[(&[&Acl], &[&Acl], bool)] = &[
        (&[&alice], &[], false),
        (&[&alice], &[&allow("User:alice", "li").prefixed(), &write, &allow("User:bob", "own")], false),
        (&[&alice], &[&allow("User:bob", "li").prefixed()], true),
        (&[&alice], &[&allow("User:*", "*")], true),
        (&[&alice], &[&analysts], true),
        (&[&alice], &[&allow("User:bob", "*"), &no_bob], false),
        (&[&alice], &[&allow("User:bob", "*"), &alter_cluster("User:bob")], false),
        (&[&everybody], &[&alice, &analysts], false),
        (&[&everybody, &no_bob], &[&alice], false),
        (&[&everybody, &no_bob], &[&everybody], true),
        (&[&everybody, &no_bob], &[&analysts], true),
        (&[&everybody, &no_bob], &[&analysts, &deny("User:bob", "*")], false),
        (&[&everybody, &no_bob], &[&everybody, &from(&no_bob, "10.0.0.1")], true),
        (&[&everybody, &no_interns], &[&alice], true),
        (&[&everybody, &no_interns], &[&alice, &deny("Group:*", "live")], false),
        (&[&analysts], &[&allow("Group:*", "live")], true),
        (&[&network], &[&subnet], false),
        (&[&subnet], &[&network], true),
        (&[&alice, &from(&deny("User:*", "live"), "10.2.0.1")], &[&subnet], false),
        (&[&alice, &from(&deny("User:*", "live"), "10.2.0.1")], &[&network], true),
    ];
    for (of_source, of_target, expected) in cases {
        let [of_source, of_target] =
            [of_source, of_target].map(|all| Vec::from_iter(all.iter().copied().cloned()));
        let state = TargetState { settings: claim(), ..target(&[], &of_target) };
        assert_eq!(
            is_exposed(&backup(&of_source, claim()), &state),
            *expected,
            "{of_source:?} {of_target:?}"
        );
    }
}

#[test]
fn settings_can_expose_a_topic() {
    let with = |acls: &[Acl], brokers: &[(&str, &str)]| TargetState {
        settings: settings(brokers),
        ..target(&[], acls)
    };
    let (open, alice) = ([("allow.everyone.if.no.acl.found", "true")], [allow("User:alice", "live")]);
    let no_authorizer = TargetState { acls: None, ..target(&[], &[]) };
    assert!(
        is_exposed(&backup(&[], None), &no_authorizer) && is_exposed(&backup(&[], None), &with(&[], &open))
    );
    assert!(!is_exposed(&backup(&[], settings(&open)), &no_authorizer));
    assert!(!is_exposed(&backup(&[allow("User:*", "*")], None), &no_authorizer));
    assert!(!is_exposed(&Catalog::default(), &no_authorizer));
    assert!(!is_exposed(&backup(&alice, None), &with(&alice, &open)));

    let mut unread = backup(&[], settings(&open));
    unread.standing.hides_acls = true;
    assert!(is_exposed(&unread, &with(&alice, &[])) && !is_exposed(&unread, &with(&[], &[])));

    let bob = [allow("User:bob", "own")];
    let of_ottla = backup(&bob, settings(&[("super.users", "User:root")]));
    for (super_user, expected) in
        [("User:root", false), ("User:local", false), ("User:bob", true), ("User:ANONYMOUS", true)]
    {
        let state = with(&[], &[("super.users", super_user)]);
        assert_eq!(is_exposed(&of_ottla, &state), expected, "{super_user}");
        assert!(!is_exposed(&backup(&bob, settings(&[])), &state), "Kafka hides its super users");
    }

    let (claim, acls) =
        ("ottla.oauthbearer.groups.claim.name", [allow("User:*", "live"), deny("Group:interns", "live")]);
    for (of_source, of_target, expected) in [
        (Some("groups"), "groups", false),
        (Some("groups"), "roles", true),
        (Some("groups"), "", true),
        (Some(""), "", false),
        (None, "", true),
        (None, "groups", false),
    ] {
        let source = backup(&acls, settings(of_source.map(|it| (claim, it)).as_slice()));
        assert_eq!(
            is_exposed(&source, &with(&acls, &[(claim, of_target)])),
            expected,
            "{of_source:?} {of_target}"
        );
    }
}

#[test]
fn a_permission_that_is_newer_than_the_backup_of_the_same_cluster_exposes_nothing() {
    let is_refused = |acl| {
        is_exposed(&backup(&[], None), &TargetState { is_origin_of_backup: true, ..target(&[], &[acl]) })
    };
    assert_eq!([allow("User:new", "live"), allow("User:*", "live")].map(is_refused), [false, true]);
}

#[test]
fn a_renamed_topic_gets_the_denials_of_its_old_name() {
    let omitted =
        [deny("User:a", "ol").prefixed().from_host("10.0.0.1"), deny("User:b", "*"), deny("User:c", "other")];
    let mut source = backup(&omitted, None).standing;
    source.old_names.insert("live".to_owned(), "old".to_owned());
    let state = target(&[], &[deny("User:b", "*"), deny("User:d", "old")]);
    let mut review = Review::default();
    acls::add_omitted_denials(&source, &state, &state.live_topics, &mut review);
    assert_eq!(review.wanted, [deny("User:a", "live").from_host("10.0.0.1"), deny("User:d", "live")]);
}

#[test]
fn extra_access_is_reported_except_for_administrators() {
    let copied = [allow("User:deleted", "live")];
    let own = [
        allow("User:guest", "li").prefixed(),
        allow("User:tenant", "own"),
        allow("User:mirror", "*"),
        Acl::allow("User:mirror", Operation::Alter, ResourceType::Cluster, ""),
        Acl::allow("User:monitor", Operation::Describe, ResourceType::Topic, "*"),
    ];
    let mut state = target(&copied, &own);
    state.users =
        Some(["admin", "deleted", "former", "mirror", "monitor", "tenant"].map(String::from).into());
    state.settings = settings(&[("super.users", "User:admin; User:former")]);
    let review = check(&copied, settings(&[("super.users", "User:former")]), &state, AclPolicy::Follow);
    assert_eq!(problems(&review), [subject(&own[0]).as_str(), "user deleted", "user former"]);
    state.users = None;
    state.settings = settings(&[("super.users", "User:deleted")]);
    assert_eq!(
        problems(&check(&copied, settings(&[]), &state, AclPolicy::Follow))[1],
        "principal User:deleted"
    );
    state.users = Some(vec!["admin".to_owned()]);
    let missing = security::missing_users(&["admin".to_owned(), "new".to_owned()], &state);
    assert!(matches!(&missing[..], [note] if note.subject == "user new"));
}

#[test]
fn security_settings_are_compared_on_every_broker() {
    let claim = ("ottla.oauthbearer.groups.claim.name", "groups");
    let found = |acls: &[Acl], brokers: &[(&str, &str)]| {
        let state = TargetState { settings: settings(brokers), ..target(acls, &[]) };
        problems(&check(acls, settings(&[claim]), &state, AclPolicy::Follow))
    };
    let denial = [deny("Group:interns", "live")];
    assert_eq!(found(&denial, &[(&format!("listener.name.users.{}", claim.0), "groups")]), [""; 0]);
    assert_eq!(found(&denial, &[claim, (claim.0, "")]), [format!("setting {}", claim.0)]);
    for setting in [("allow.everyone.if.no.acl.found", "true"), ("super.users", "User:ANONYMOUS")] {
        assert_eq!(found(&[], &[setting]), [format!("setting {}", setting.0)]);
    }
    assert_eq!(problems(&check(&[], None, &TargetState::default(), AclPolicy::Follow)), ["access control"]);
}

#[test]
fn after_a_loss_only_new_topics_get_permissions() {
    let added = [deny("User:a", "*"), allow("User:a", "live"), allow("User:a", "*"), allow("User:a", "gone")];
    assert_eq!(
        added.map(|acl| acls::is_safe_after_loss(&acl, &target(&[], &[]))),
        [true, true, false, false]
    );
}
