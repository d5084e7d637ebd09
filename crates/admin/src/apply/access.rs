//! Plans the steps for ACLs, users and quotas.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Bound;

use ottla_client_sdk::{Acl, PatternType, Permission, QuotaEntity, QuotaName, ResourceType, ScramMechanism};
use ottla_protocol::text::counted;

use super::plan::{Plan, Step};
use super::snapshot::Snapshot;
use super::wanted::{Mistake, Password, Scope, Wanted};
use crate::acls;

/// Whether the ACL is for the caller, or may be because the caller's principal is unknown.
pub(super) fn names_caller(acl: &Acl, snapshot: &Snapshot) -> bool {
    let name = acl.principal.strip_prefix("User:");
    snapshot.caller.as_deref().is_none_or(|caller| name == Some(caller) || name == Some("*"))
}

/// Returns one of the topics to which the ACL applies.
fn topic_of<'a>(acl: &Acl, topics: &BTreeSet<&'a str>) -> Option<&'a str> {
    let is_wildcard = acl.pattern_type == PatternType::Literal && acl.resource == "*";
    let is_own = |name: &str| acl.pattern_type == PatternType::Literal && acl.resource == name;
    let from = if is_wildcard { "" } else { acl.resource.as_str() };
    let candidates = topics.range::<str, _>((Bound::Included(from), Bound::Unbounded)).copied();
    // Every cluster has internal topics, so they would keep all broad patterns.
    candidates
        .take_while(|name| acls::applies_to(acl, name))
        .find(|name| is_own(name) || !name.starts_with('_'))
}

/// `spared` are the topics that are not pruned, and keep their ACLs.
pub(super) fn plan_acls(wanted: &Wanted, snapshot: &Snapshot, spared: &BTreeSet<&str>, plan: &mut Plan) {
    if snapshot.lacks_authorizer
        && let Some(entry) =
            wanted.acls.values().filter(|entry| !entry.is_absent).min_by_key(|entry| &entry.origin)
    {
        let text =
            "the cluster has no authorizer, so it cannot have ACLs: set authorizer.class.name on its nodes";
        plan.mistakes.push(Mistake::at(&entry.origin, text));
    }
    if snapshot.are_acls_hidden {
        plan.notes.push(
            "ACLs were not compared, since this user lacks the Describe permission on the cluster".to_owned(),
        );
    }
    let Some(present) = &snapshot.acls else { return };
    let revoked_by = |acl: &Acl| wanted.complete_users.get(acl.principal.strip_prefix("User:")?);
    let mut pruned = BTreeSet::new();
    for acl in present.iter().filter(|acl| !wanted.acls.contains_key(*acl)) {
        if revoked_by(acl).is_some() {
            pruned.insert(acl);
            continue;
        }
        let mut scopes = wanted.prune.iter().filter(|scope| is_within(acl, scope)).peekable();
        // The ACLs of hidden topics must stay, and so must the denial that hides them.
        if scopes.peek().is_none() || scopes.any(|scope| snapshot.partly_hidden_scopes.contains(scope)) {
            continue;
        }
        match topic_of(acl, spared) {
            None => _ = pruned.insert(acl),
            Some(topic) if topic == acl.resource && acl.pattern_type == PatternType::Literal => {}
            Some(topic) => plan.notes.push(format!(
                "the ACL \"{acl}\" is not pruned, since it applies to topic {topic}: an entry with `absent: true` removes it"
            )),
        }
    }
    let is_removed =
        |acl: &&Acl| wanted.acls.get(*acl).map_or_else(|| pruned.contains(*acl), |entry| entry.is_absent);
    let described = BTreeSet::from_iter(wanted.topics_with_acls.iter().map(String::as_str));
    let is_described = |acl: &&Acl| {
        acl.principal.strip_prefix("User:").is_some_and(|name| wanted.users.contains_key(name))
            || topic_of(acl, &described).is_some()
    };
    let unlisted = present.iter().filter(|acl| !wanted.acls.contains_key(*acl) && !pruned.contains(*acl));
    plan.unlisted_acls = unlisted.filter(is_described).cloned().collect();
    let added = wanted.acls.iter().filter(|(acl, entry)| !entry.is_absent && !present.contains(acl));
    for (acl, entry) in added.clone() {
        let step = plan.add(Step::AddAcl(acl.clone()), Some(&entry.origin), snapshot);
        if acl.permission == Permission::Deny {
            step.warnings.extend(about_caller(acl, snapshot, "takes a permission from"));
        }
    }
    let remaining = present.iter().filter(|acl| !is_removed(acl)).chain(added.map(|(acl, _)| acl));
    let guarded: BTreeSet<_> =
        remaining.map(|acl| (acl.resource_type, acl.pattern_type, acl.resource.as_str())).collect();
    for acl in present.iter().filter(is_removed) {
        let origin = wanted.acls.get(acl).map(|it| &it.origin).or_else(|| revoked_by(acl));
        let step = plan.add(Step::RemoveAcl(acl.clone()), origin, snapshot);
        match acl.permission {
            Permission::Deny => step.warnings.push("Removing this denial widens access.".to_owned()),
            Permission::Allow => step.warnings.extend(about_caller(acl, snapshot, "removes a permission of")),
        }
        if !snapshot.denies_by_default && !is_guarded(acl, &guarded) {
            step.warnings.push(
                "No ACL remains for this resource. With allow.everyone.if.no.acl.found=true, that opens it to everyone.".to_owned(),
            );
        }
    }
}

/// Whether an ACL can apply only to topics of the scope.
fn is_within(acl: &Acl, scope: &Scope) -> bool {
    acl.resource_type == ResourceType::Topic
        && (scope.prefix().is_some() || acl.pattern_type == PatternType::Literal)
        && scope.contains(&acl.resource)
}

/// Whether one of these resource patterns covers all resources of the ACL.
fn is_guarded(acl: &Acl, patterns: &BTreeSet<(ResourceType, PatternType, &str)>) -> bool {
    let has = |pattern_type, name| patterns.contains(&(acl.resource_type, pattern_type, name));
    let mut prefixes = (1..=acl.resource.len()).filter_map(|length| acl.resource.get(..length));
    has(PatternType::Literal, "*")
        || has(acl.pattern_type, &acl.resource)
        || prefixes.any(|it| has(PatternType::Prefixed, it))
}

fn about_caller(acl: &Acl, snapshot: &Snapshot, effect: &str) -> Option<String> {
    match &snapshot.caller {
        Some(caller) => names_caller(acl, snapshot).then(|| format!("This {effect} {caller}, the user who runs this command.")),
        None => (acl.resource_type == ResourceType::Cluster).then(|| {
            format!("Check whether this {effect} the user who runs this command, whose principal only the brokers know.")
        }),
    }
}

pub(super) fn plan_users(wanted: &Wanted, snapshot: &Snapshot, plan: &mut Plan) {
    let Some(present) = &snapshot.users else { return };
    // The next plan can notice a change that was interrupted between two mechanisms, if one that it can compare comes last.
    let mut all = ScramMechanism::ALL.to_vec();
    all.sort_by_key(|mechanism| snapshot.login_mechanisms.contains(mechanism));
    let (mut without_login, mut without_source) = (0, 0);
    for (name, entry) in &wanted.users {
        let (user, state) = (name.clone(), present.get(name));
        let set =
            |is_new_user| Step::SetPassword { user: name.clone(), mechanisms: all.clone(), is_new_user };
        let step = match (&entry.password, state) {
            (None, None) | (Some(Password::Omitted | Password::Generated), Some(_)) => continue,
            (None, Some(state)) => Step::DeleteUser { user, mechanisms: state.mechanisms.clone() },
            (Some(Password::Given(_) | Password::Unavailable), None) => set(true),
            (Some(Password::Omitted), None) => {
                plan.mistakes.push(Mistake::at(
                    &entry.origin,
                    format!("user {name} does not exist: add passwordEnv or passwordFile"),
                ));
                continue;
            }
            (Some(Password::Generated), None) => {
                plan.notes.push(format!(
                    "{}: user {name} is not created, since its password is in a Kubernetes Secret: add an entry to `users` with \
                     passwordEnv or passwordFile",
                    entry.origin
                ));
                continue;
            }
            (Some(password @ (Password::Given(_) | Password::Unavailable)), Some(state)) => {
                let is_complete = all.iter().all(|mechanism| state.mechanisms.contains(mechanism));
                if is_complete && !wanted.sets_passwords && state.has_wanted_password != Some(false) {
                    let count = if matches!(password, Password::Unavailable) {
                        &mut without_source
                    } else {
                        &mut without_login
                    };
                    *count += usize::from(state.has_wanted_password.is_none());
                    continue;
                }
                set(false)
            }
        };
        let step = plan.add(step, Some(&entry.origin), snapshot);
        if snapshot.caller.as_ref() == Some(name) && state.is_some() {
            step.warnings.push(
                "This is the user who runs this command, so its present credentials may stop working."
                    .to_owned(),
            );
        }
    }
    for (count, reason) in [
        (without_source, "their variables or files are not available here"),
        (
            without_login,
            "this listener accepts no SCRAM login; `ottla apply --set-passwords` sets them all the same",
        ),
    ] {
        if count > 0 {
            plan.notes.push(format!(
                "the passwords of {} were not compared, since {reason}",
                counted(count, "user")
            ));
        }
    }
}

/// Brokers spell an address in their own way.
pub(super) fn canonical(mut entity: QuotaEntity) -> QuotaEntity {
    if let Some(address) =
        entity.ip.as_ref().and_then(QuotaName::given).and_then(|it| it.parse::<IpAddr>().ok())
    {
        entity.ip = Some(address.to_canonical().to_string().into());
    }
    entity
}

pub(super) fn plan_quotas(wanted: &Wanted, snapshot: &Snapshot, plan: &mut Plan) {
    let Some(present) = &snapshot.quotas else { return };
    let mut mentioned = BTreeSet::new();
    for ((entity, key), entry) in &wanted.quotas {
        let place = (canonical(entity.clone()), *key);
        let (from, to) = (present.get(&place).copied(), entry.value);
        if from != to {
            plan.add(
                Step::SetQuota { entity: place.0.clone(), key: *key, from, to },
                Some(&entry.origin),
                snapshot,
            );
        }
        mentioned.insert(place);
    }
    let entities: BTreeSet<&QuotaEntity> = mentioned.iter().map(|(entity, _)| entity).collect();
    for ((entity, key), value) in present.iter().filter(|(place, _)| !mentioned.contains(place)) {
        let user = entity.user.as_ref().and_then(QuotaName::given).filter(|_| entity.client_id.is_none());
        if let Some(origin) = user.and_then(|name| wanted.complete_users.get(name)) {
            let step = Step::SetQuota { entity: entity.clone(), key: *key, from: Some(*value), to: None };
            plan.add(step, Some(origin), snapshot);
        } else if entities.contains(entity) {
            plan.notes.push(format!(
                "{entity} keeps its quota {}: an entry with `absent: true` removes it",
                key.name()
            ));
        }
    }
}
