//! The comparison of access control, without clusters.

use ottla_client_sdk::{ConfigEntry, Operation, ResourceType};

use super::*;
use crate::cluster::access::fingerprint;
use crate::model::{Security, Standing};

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
        users: None,
        live_topics: ["live".to_owned()].into(),
        kept_copies: ["gone".to_owned()].into(),
        own_topics: ["own".to_owned()].into(),
        groups: ["billing".to_owned()].into(),
    }
}

fn check(
    source: &[Acl],
    settings: Option<AccessSettings>,
    target: &TargetState,
    policy: AclPolicy,
) -> Review {
    let prints = source.iter().map(fingerprint).collect();
    let standing = Standing { acls: Some(prints), users: Some(Vec::new()), ..Standing::default() };
    let mut review = Review { wanted: source.to_vec(), ..Review::default() };
    acls::plan(&standing, target, policy, &mut review);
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

#[test]
fn acl_changes_are_applied_or_reported() {
    let (old, new) = ([allow("User:old", "live")], [deny("User:new", "live")]);
    let outcome = |policy| {
        let review = check(&new, None, &target(&old, &[]), policy);
        (review.wanted.len(), review.removed.len(), problems(&review))
    };
    assert_eq!(outcome(AclPolicy::AddAndRemove), (1, 1, vec![]));
    assert_eq!(outcome(AclPolicy::Add), (1, 0, vec![subject(&old[0])]));
    assert_eq!(outcome(AclPolicy::Keep), (0, 0, vec![subject(&new[0]), subject(&old[0])]));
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
        let review = check(&[], None, &state, AclPolicy::AddAndRemove);
        assert_eq!(
            (review.removed.is_empty(), !problems(&review).is_empty()),
            (is_kept, is_problem),
            "{revoked}"
        );
    }
    let granted = [allow("User:a", "gone"), allow("User:b", "*"), deny("User:c", "gone")];
    let review = check(&granted, None, &target(&[], &[]), AclPolicy::Add);
    assert_eq!(
        (&review.wanted[..], problems(&review)),
        (&granted[2..], vec![subject(&granted[0]), subject(&granted[1])])
    );
    assert_eq!(problems(&check(&granted, None, &target(&granted, &[]), AclPolicy::Add)), [""; 0]);
    let open =
        TargetState { settings: settings(&[("allow.everyone.if.no.acl.found", "true")]), ..target(&[], &[]) };
    assert_eq!(
        check(&granted, None, &open, AclPolicy::Add).wanted,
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
        let review = check(&copied, None, &target(&copied, std::slice::from_ref(&own)), AclPolicy::Add);
        assert_eq!(problems(&review), Vec::from_iter(is_reported.then(|| subject(&own))), "{own}");
    }
}

#[test]
fn a_selective_restore_names_topics_that_lose_their_protection() {
    for (omitted, present, allows_everyone, count) in [
        (allow("User:a", "old"), allow("User:a", "old"), "true", 1),
        (allow("User:a", "old"), allow("User:a", "old"), "false", 0),
        (allow("User:a", "old"), allow("User:b", "new"), "true", 0),
        (deny("User:a", "old"), allow("User:*", "*"), "false", 1),
        (deny("User:a", "old"), deny("User:a", "*"), "false", 0),
    ] {
        let source =
            Standing { omitted_acls: [("new".to_owned(), vec![omitted])].into(), ..Standing::default() };
        let mut state = target(&[], &[present]);
        state.settings = settings(&[("allow.everyone.if.no.acl.found", allows_everyone)]);
        assert_eq!(acls::unprotected(&source, &state).len(), count, "{source:?}");
    }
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
    let review = check(&copied, settings(&[("super.users", "User:former")]), &state, AclPolicy::Add);
    assert_eq!(problems(&review), [subject(&own[0]).as_str(), "user deleted", "user former"]);
    state.users = None;
    state.settings = settings(&[("super.users", "User:deleted")]);
    assert_eq!(problems(&check(&copied, settings(&[]), &state, AclPolicy::Add))[1], "principal User:deleted");
    state.users = Some(vec!["admin".to_owned()]);
    let missing = security::missing_users(&["admin".to_owned(), "new".to_owned()], &state);
    assert!(matches!(&missing[..], [note] if note.subject == "user new"));
}

#[test]
fn security_settings_are_compared_on_every_broker() {
    let claim = ("ottla.oauthbearer.groups.claim.name", "groups");
    let found = |acls: &[Acl], brokers: &[(&str, &str)]| {
        let state = TargetState { settings: settings(brokers), ..target(acls, &[]) };
        problems(&check(acls, settings(&[claim]), &state, AclPolicy::Add))
    };
    let denial = [deny("Group:interns", "live")];
    assert_eq!(found(&denial, &[(&format!("listener.name.users.{}", claim.0), "groups")]), [""; 0]);
    assert_eq!(found(&denial, &[claim, (claim.0, "")]), [format!("setting {}", claim.0)]);
    for setting in [("allow.everyone.if.no.acl.found", "true"), ("super.users", "User:ANONYMOUS")] {
        assert_eq!(found(&[], &[setting]), [format!("setting {}", setting.0)]);
    }
    assert_eq!(problems(&check(&[], None, &TargetState::default(), AclPolicy::Add)), ["access control"]);
}

#[test]
fn after_a_loss_only_new_topics_get_permissions() {
    let added = [deny("User:a", "*"), allow("User:a", "live"), allow("User:a", "*"), allow("User:a", "gone")];
    assert_eq!(
        added.map(|acl| acls::is_safe_after_loss(&acl, &target(&[], &[]))),
        [true, true, false, false]
    );
}
