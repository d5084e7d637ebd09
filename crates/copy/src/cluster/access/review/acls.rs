//! Decides which of the source's ACL changes are applied to the target, and reports the others.

use std::collections::BTreeSet;

use ottla_admin::acls::applies_to;
use ottla_client_sdk::{Acl, Operation, Permission, ResourceType};

use super::security::is_administrative;
use super::{AclPolicy, Review, TargetState};
use crate::cluster::access::fingerprint;
use crate::model::SourceFacts;
use crate::report::Note;

const PROMOTED: &str = "clients of promoted topics may rely on the present ACLs: delete those topics after a drill, or \
                        make the change with `ottla acl`";
const FINISHED: &str =
    "clients of finished topics may need it; if they do not, use `ottla acl remove` or --sync-acls";
const KEPT: &str =
    "delete that topic on the target when it is no longer needed, or make the change with `ottla acl`";
const ADMINISTRATOR: &str =
    "make the change with `ottla acl` if the target's administrators and nodes can do without it";

pub(super) fn plan(source: &SourceFacts, target: &TargetState, policy: AclPolicy, review: &mut Review) {
    let (Some(of_source), Some(present)) = (&source.acls, &target.acls) else { return };
    let own = present.iter().filter(|acl| acl.permission == Permission::Allow && is_administrative(acl));
    review.own_acls = &own.map(fingerprint).collect::<BTreeSet<_>>() - &target.copied_acls;
    plan_additions(present, target, policy, review);
    plan_removals(present, &target.copied_acls - of_source, target, policy, review);
}

fn plan_additions(present: &[Acl], target: &TargetState, policy: AclPolicy, review: &mut Review) {
    let Review { wanted, notes, .. } = review;
    let needs_acls = dependent_on_acls(target);
    let is_open =
        |topic: &String| target.may_allow_everyone() && !present.iter().any(|acl| applies_to(acl, topic));
    wanted.retain(|acl| {
        let (problem, advice) = match covered(acl, &target.kept_copies).next() {
            _ if present.binary_search(acl).is_ok() => return true,
            _ if policy == AclPolicy::Keep && !is_only_for_copies(acl, target) => {
                ("only the source has it".to_owned(), PROMOTED)
            }
            _ if acl.permission == Permission::Deny && needs_acls.contains(acl.principal.as_str()) => {
                let problem = "it is not copied, since it could lock out an administrator of the target";
                (problem.to_owned(), "if that is intended, add it with `ottla acl add`")
            }
            Some(topic) if acl.permission == Permission::Allow => {
                let copy = format!("the copy of the deleted topic {topic}");
                if let Some(live) = covered(acl, &target.live_topics).find(|it| is_open(it)) {
                    let problem = format!("it is copied to protect topic {live}, but also applies to {copy}");
                    notes.push(note(acl, &problem, "delete that copy when it is no longer needed"));
                    return true;
                }
                (format!("it is not copied, since it would apply to {copy}"), KEPT)
            }
            _ => return true,
        };
        notes.push(note(acl, &problem, advice).of_access());
        false
    });
}

fn plan_removals(
    present: &[Acl],
    revoked: BTreeSet<u64>,
    target: &TargetState,
    policy: AclPolicy,
    review: &mut Review,
) {
    let Review { wanted, removed, notes, .. } = review;
    *removed = revoked;
    let needs_acls = dependent_on_acls(target);
    let is_live = |acl: &Acl| covers(acl, &target.live_topics);
    let (outdated, mut remaining): (Vec<&Acl>, Vec<&Acl>) =
        present.iter().partition(|acl| removed.contains(&fingerprint(acl)));
    remaining.extend(wanted.iter());
    for acl in outdated {
        let is_denial = acl.permission == Permission::Deny;
        // The nodes may have the same name as those of the source.
        let is_needed =
            acl.operation == Operation::ClusterAction || needs_acls.contains(acl.principal.as_str());
        let obstacle = match policy {
            AclPolicy::Keep if !is_only_for_copies(acl, target) => Some(PROMOTED),
            AclPolicy::Follow if may_serve_moved_clients(acl, target) => Some(FINISHED),
            AclPolicy::Keep | AclPolicy::Follow | AclPolicy::Sync => {
                (is_needed && !is_denial).then_some(ADMINISTRATOR)
            }
        };
        if let Some(advice) = obstacle {
            removed.remove(&fingerprint(acl));
            notes.push(
                note(acl, "it was removed on the source, but still applies on the target", advice)
                    .of_access(),
            );
            continue;
        }
        let own = covered(acl, &target.own_topics).filter(|_| !is_live(acl));
        let protected = covered(acl, &target.kept_copies).chain(own).find(|topic| {
            is_denial
                || target.may_allow_everyone() && !remaining.iter().any(|other| applies_to(other, topic))
        });
        let Some(topic) = protected else {
            notes.push(note(
                acl,
                "the source no longer has it, so it is removed on the target",
                "nothing to do",
            ));
            continue;
        };
        removed.remove(&fingerprint(acl));
        let problem = format!(
            "it was removed on the source, but protects the records that the target keeps in {topic}"
        );
        // Deleting a topic together with its ACLs is routine, and affects no client after a failover.
        let kept = note(acl, &problem, KEPT);
        notes.push(if is_live(acl) { kept.of_access() } else { kept });
    }
}

/// The target's own administrators whom a change of ACLs could lock out.
fn dependent_on_acls(target: &TargetState) -> BTreeSet<&str> {
    target.own_administrators().into_iter().filter(|it| !target.is_super_user(it)).collect()
}

/// Whether an ACL applies to a topic that is still being copied.
fn is_for_copies(acl: &Acl, target: &TargetState) -> bool {
    covered(acl, &target.live_topics).any(|topic| !target.opened_topics.contains(topic))
}

fn is_only_for_copies(acl: &Acl, target: &TargetState) -> bool {
    is_for_copies(acl, target)
        && acl.resource != "*"
        && !covers(acl, &target.opened_topics)
        && !covers(acl, &target.own_topics)
}

/// When an application has moved to the target, its ACLs are often removed on the source to keep it away.
fn may_serve_moved_clients(acl: &Acl, target: &TargetState) -> bool {
    match acl.resource_type {
        ResourceType::Topic => covers(acl, &target.opened_topics) && !is_for_copies(acl, target),
        _ => !target.opened_topics.is_empty(),
    }
}

/// Gives each of `topics` the denials that applied to it and that it would lose, because the source's ACLs are
/// omitted or the topic is renamed. They name only that topic, since the target may have others.
pub(super) fn add_omitted_denials(
    source: &SourceFacts,
    target: &TargetState,
    topics: &BTreeSet<String>,
    review: &mut Review,
) {
    let Some(present) = &target.acls else { return };
    let is_denial = |acl: &&Acl| acl.permission == Permission::Deny;
    let omitted = Vec::from_iter(source.omitted_acls.iter().filter(is_denial));
    let needs_acls = dependent_on_acls(target);
    for topic in topics.iter().filter(|it| !omitted.is_empty() || source.old_names.contains_key(*it)) {
        let mut applying = Vec::from_iter(present.iter().filter(|acl| applies_to(acl, topic)).cloned());
        // A first ACL would close the topic to everyone, including the user of this run.
        if applying.is_empty() && target.may_allow_everyone() {
            continue;
        }
        let denials = omitted.iter().copied().chain(present.iter().filter(is_denial));
        for acl in denials.filter(|acl| applies_to(acl, source.old_name(topic))) {
            let rule = (Permission::Deny, &acl.principal, &acl.host, acl.operation);
            if !needs_acls.contains(acl.principal.as_str())
                && !applying.iter().any(|it| (it.permission, &it.principal, &it.host, it.operation) == rule)
            {
                let denial =
                    Acl::deny(&acl.principal, acl.operation, ResourceType::Topic, topic).from_host(&acl.host);
                let problem = "it is added, since this denial applied to the original topic";
                review.notes.push(note(
                    &denial,
                    problem,
                    "if it is outdated, remove it with `ottla acl remove`",
                ));
                review.wanted.push(denial.clone());
                applying.push(denial);
            }
        }
    }
}

/// Whether an ACL opens nothing that the target had before its source's data loss. New topics need their
/// permissions, since a topic without ACLs may be open to everyone.
pub(super) fn is_safe_after_loss(acl: &Acl, target: &TargetState) -> bool {
    acl.permission == Permission::Deny
        || covers(acl, &target.live_topics)
            && !covers(acl, &target.kept_copies)
            && !covers(acl, &target.own_topics)
}

pub(super) fn note(acl: &Acl, problem: &str, advice: &str) -> Note {
    Note::new(format!("ACL \"{acl}\""), problem, advice)
}

pub(super) fn covers(acl: &Acl, topics: &BTreeSet<String>) -> bool {
    covered(acl, topics).next().is_some()
}

/// The topics to which an ACL applies.
pub(super) fn covered<'a>(acl: &'a Acl, topics: &'a BTreeSet<String>) -> impl Iterator<Item = &'a String> {
    // The wildcard sorts before all topic names.
    topics.range(acl.resource.clone()..).take_while(move |topic| applies_to(acl, topic))
}
