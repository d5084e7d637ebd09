//! Finds the settings, users and ACLs through which a target admits other clients than its source.

use std::collections::BTreeSet;

use ottla_admin::acls::matches_name;
use ottla_client_sdk::{Acl, ConfigEntry, Operation, Permission, Resource, ResourceType};

use super::acls::{covered, note};
use super::{Review, TargetState};
use crate::cluster::access::{fingerprint, note_of_no_authorizer};
use crate::model::{AccessSettings, Security, SourceFacts};
use crate::report::Note;

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
const GROUPS_CLAIM: &str = "ottla.oauthbearer.groups.claim.name";
const SUPER_USERS: &str = "super.users";
pub(super) const ANONYMOUS: &str = "User:ANONYMOUS";

/// Combines the settings of all brokers. Listener prefixes are ignored, since clusters name listeners freely.
pub(in crate::cluster) fn settings_of(brokers: &[(Resource, Vec<ConfigEntry>)]) -> AccessSettings {
    let mut all = AccessSettings::default();
    for (_, entries) in brokers {
        let values = |key: &str| -> BTreeSet<&str> {
            let found = entries.iter().filter(|entry| entry.key.ends_with(key));
            found
                .filter_map(|entry| entry.value.as_deref())
                .map(str::trim)
                .filter(|it| !it.is_empty())
                .collect()
        };
        all.allows_everyone |= values(ALLOW_EVERYONE).iter().any(|it| it.eq_ignore_ascii_case("true"));
        if entries.iter().any(|entry| entry.key.ends_with(GROUPS_CLAIM)) {
            all.groups_claims.insert(Vec::from_iter(values(GROUPS_CLAIM)).join(","));
        }
        let users = values(SUPER_USERS).into_iter().flat_map(|list| list.split(';'));
        all.super_users.extend(users.map(str::trim).filter(|user| !user.is_empty()).map(str::to_owned));
    }
    all
}

/// Both lists of users are sorted.
pub(super) fn missing_users(of_source: &[String], target: &TargetState) -> Vec<Note> {
    let Some(present) = &target.users else { return Vec::new() };
    let missing = of_source.iter().filter(|name| present.binary_search(name).is_err());
    let advice = "create it there with `ottla user create NAME`";
    missing
        .map(|name| Note::new(format!("user {name}"), "it does not exist on the target", advice).of_access())
        .collect()
}

pub(super) fn compare(
    security: &Security,
    source: &SourceFacts,
    target: &TargetState,
    review: &Review,
) -> Vec<Note> {
    let staying = target.acls.iter().flatten().filter(|acl| !review.removed.contains(&fingerprint(acl)));
    let acls: Vec<&Acl> = staying.chain(&review.wanted).collect();
    let mut notes = compare_settings(security, target, &acls);

    let is_from_source = |acl: &&Acl| {
        let print = fingerprint(acl);
        target.copied_acls.contains(&print) || source.acls.as_ref().is_some_and(|all| all.contains(&print))
    };
    let (mut copied, own): (Vec<&Acl>, Vec<&Acl>) = acls.into_iter().partition(is_from_source);
    copied.retain(|acl| acl.permission == Permission::Allow);
    let (mut own, mut own_denials): (Vec<&Acl>, Vec<&Acl>) =
        own.into_iter().partition(|acl| acl.permission == Permission::Allow);
    let covers_group = |acl: &Acl| {
        acl.resource_type == ResourceType::Group
            && (target.groups.iter().any(|id| matches_name(acl, id))
                || copied.iter().any(|it| it.resource != "*" && overlap(acl, it)))
    };
    own_denials.retain(|acl| {
        let overrides =
            |it: &&Acl| overlap(acl, it) && (acl.principal == it.principal || acl.principal.ends_with(":*"));
        match acl.resource_type {
            ResourceType::Topic => covered(acl, &target.live_topics).next().is_some(),
            _ => covers_group(acl) || copied.iter().any(overrides),
        }
    });
    // Every cluster has its own administrators and brokers, and the user of the copy is one of them.
    let is_public = |acl: &Acl| acl.principal.ends_with(":*") || acl.principal == ANONYMOUS;
    let administrators: BTreeSet<&String> = own
        .iter()
        .copied()
        .filter(|acl| is_administrative(acl) && !is_public(acl))
        .map(|acl| &acl.principal)
        .collect();
    own.retain(|acl| {
        let mut topics = covered(acl, &target.live_topics).chain(covered(acl, &target.kept_copies));
        !administrators.contains(&acl.principal)
            && !matches!(acl.operation, Operation::Describe | Operation::DescribeConfigs)
            && (is_administrative(acl) || topics.next().is_some() || covers_group(acl))
    });
    if source.acls.is_some() {
        let problem = "it gives access to copied topics or groups, and the source does not have it";
        notes.extend(own.iter().map(|acl| note(acl, problem, "remove it with `ottla acl remove`")));
        let problem =
            "only the target has this denial, so the source may admit clients that the target refuses";
        let advice = "add it on the source with `ottla acl add`, or remove it with `ottla acl remove`";
        notes.extend(own_denials.iter().map(|acl| note(acl, problem, advice)));
    }

    let is_current = |acl: &&Acl| source.acls.as_ref().is_none_or(|all| all.contains(&fingerprint(acl)));
    let current = Vec::from_iter(copied.iter().copied().filter(is_current));
    notes.extend(elevated_users(security, target, &current, &administrators));

    let permitted: BTreeSet<&str> = copied.iter().chain(&own).map(|acl| acl.principal.as_str()).collect();
    let is_open = target.acls.is_none()
        || target.settings.as_ref().is_some_and(|it| it.allows_everyone)
        || permitted.contains("User:*");
    for name in target.users.iter().flatten().filter(|name| !review.deleted_users.contains(*name)) {
        let principal = format!("User:{name}");
        let is_super_user = |it: &AccessSettings| it.super_users.contains(&principal);
        let has_unexpected_access = if target.settings.as_ref().is_some_and(is_super_user) {
            security.settings.as_ref().is_some_and(is_super_user)
        } else {
            !administrators.contains(&principal) && (is_open || permitted.contains(principal.as_str()))
        };
        if has_unexpected_access && source.users.as_ref().is_some_and(|all| all.binary_search(name).is_err())
        {
            notes.push(Note::new(
                format!("user {name}"),
                "it has access on the target, but is not a SCRAM user of the source",
                "delete it with `ottla user delete NAME`",
            ));
        }
    }
    notes.into_iter().map(Note::of_access).collect()
}

/// The target's administrators that are ordinary users of the source: they have ACLs there, but unlike the
/// user of a copy, none on the cluster.
fn elevated_users(
    source: &Security,
    target: &TargetState,
    copied: &[&Acl],
    administrators: &BTreeSet<&String>,
) -> Vec<Note> {
    let super_users = target.settings.iter().flat_map(|it| &it.super_users);
    let elevated = super_users.chain(administrators.iter().copied()).filter(|principal| {
        let mut acls = copied.iter().filter(|acl| acl.principal == **principal).peekable();
        acls.peek().is_some()
            && acls.all(|acl| acl.resource_type != ResourceType::Cluster)
            && source.settings.as_ref().is_some_and(|it| !it.super_users.contains(*principal))
    });
    let problem =
        "it is an administrator of the target, but its ACLs on the source are those of an ordinary user";
    let advice = "remove it from super.users, or remove its ACLs on the cluster";
    elevated.map(|principal| Note::new(format!("principal {principal}"), problem, advice)).collect()
}

/// Whether there is a resource to which both ACLs apply.
fn overlap(a: &Acl, b: &Acl) -> bool {
    a.resource_type == b.resource_type && (matches_name(a, &b.resource) || matches_name(b, &a.resource))
}

/// The named principals that these ACLs allow to change permissions, or to act as nodes.
pub(super) fn administrators<'a>(acls: impl Iterator<Item = &'a Acl>) -> impl Iterator<Item = &'a str> {
    acls.filter(|acl| {
        acl.permission == Permission::Allow && is_administrative(acl) && !acl.principal.ends_with(":*")
    })
    .map(|acl| acl.principal.as_str())
}

pub(super) fn is_administrative(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Cluster
        && matches!(acl.operation, Operation::All | Operation::Alter | Operation::ClusterAction)
}

fn compare_settings(source: &Security, target: &TargetState, acls: &[&Acl]) -> Vec<Note> {
    match (source.has_authorizer, target.acls.is_some()) {
        (true, true) => {}
        (false, false) => return Vec::new(),
        (true, false) => return vec![note_of_no_authorizer()],
        (false, true) => {
            let problem = "only the target has an authorizer, so it may refuse the source's clients";
            return vec![Note::new("access control", problem, "add their ACLs with `ottla acl add`")];
        }
    }
    let (Some(theirs), Some(ours)) = (&source.settings, &target.settings) else { return Vec::new() };
    let mut notes = Vec::new();
    let mut differs = |key: &str, problem: &str| {
        notes.push(Note::new(
            format!("setting {key}"),
            problem,
            "give the target's brokers the source's value",
        ));
    };
    // Kafka does not reveal this setting or the super users.
    match (theirs.allows_everyone, ours.allows_everyone) {
        (false, true) => {
            differs(ALLOW_EVERYONE, "it is true on the target, but false or hidden on the source")
        }
        (true, false) => differs(ALLOW_EVERYONE, "it is false on the target, but true on the source"),
        (true, true) | (false, false) => {}
    }
    if ours.super_users.contains(ANONYMOUS) && !theirs.super_users.contains(ANONYMOUS) {
        differs(
            SUPER_USERS,
            "only the target lists User:ANONYMOUS, so unauthenticated clients may do everything",
        );
    }
    if theirs.groups_claims != ours.groups_claims
        && acls.iter().any(|acl| acl.principal.starts_with("Group:"))
    {
        let [theirs, ours] = [theirs, ours].map(|it| {
            let names =
                it.groups_claims.iter().map(|name| if name.is_empty() { "unset" } else { name.as_str() });
            match names.collect::<Vec<_>>() {
                names if names.is_empty() => "unknown".to_owned(),
                names => names.join(" or "),
            }
        });
        differs(
            GROUPS_CLAIM,
            &format!(
                "it is {ours} on the target and {theirs} on the source, so ACLs for groups match other clients"
            ),
        );
    }
    notes
}
