//! Decides which of the source's ACL changes are applied to the target, and reports the others.

use std::collections::BTreeSet;

use ottla_admin::acls::applies_to;
use ottla_client_sdk::{Acl, Permission};

use super::{AclPolicy, Review, TargetState};
use crate::cluster::access::fingerprint;
use crate::model::Standing;
use crate::report::Note;

const PROMOTED: &str = "the mirror changes no ACL while promoted topics exist: delete them after a drill, or \
                        make the change with `ottla acl`";
const KEPT: &str =
    "delete that topic on the target when it is no longer needed, or make the change with `ottla acl`";

pub(super) fn plan(source: &Standing, target: &TargetState, policy: AclPolicy, review: &mut Review) {
    let (Some(of_source), Some(present)) = (&source.acls, &target.acls) else { return };
    let Review { wanted, removed, notes, .. } = review;
    let is_live = |acl: &Acl| covered(acl, &target.live_topics).next().is_some();
    let may_allow_everyone = target.settings.as_ref().is_none_or(|it| it.allows_everyone);
    let is_open = |topic: &String| may_allow_everyone && !present.iter().any(|acl| applies_to(acl, topic));
    wanted.retain(|acl| {
        let (problem, advice) = match covered(acl, &target.kept_copies).next() {
            _ if present.binary_search(acl).is_ok() => return true,
            _ if policy == AclPolicy::Keep => ("only the source has it".to_owned(), PROMOTED),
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

    let revoked = &target.copied_acls - of_source;
    let (outdated, mut remaining): (Vec<&Acl>, Vec<&Acl>) =
        present.iter().partition(|acl| revoked.contains(&fingerprint(acl)));
    if policy != AclPolicy::AddAndRemove {
        let advice =
            if policy == AclPolicy::Keep { PROMOTED } else { "use --sync-acls, or `ottla acl remove`" };
        let problem = "it was removed on the source, but still applies on the target";
        return notes.extend(outdated.iter().map(|acl| note(acl, problem, advice).of_access()));
    }
    *removed = revoked;
    remaining.extend(wanted.iter());
    for acl in outdated {
        let is_denial = acl.permission == Permission::Deny;
        let own = covered(acl, &target.own_topics).filter(|_| !is_live(acl));
        let protected = covered(acl, &target.kept_copies).chain(own).find(|topic| {
            is_denial || may_allow_everyone && !remaining.iter().any(|other| applies_to(other, topic))
        });
        let Some(topic) = protected else {
            notes.push(note(acl, "the source does not have it, so --sync-acls removes it", "nothing to do"));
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

/// Names the restored topics that are less protected on the target than they were by the backup's ACLs.
pub(super) fn unprotected(source: &Standing, target: &TargetState) -> Vec<Note> {
    let Some(present) = &target.acls else { return Vec::new() };
    let allows_everyone = target.settings.as_ref().is_some_and(|it| it.allows_everyone);
    let mut notes = Vec::new();
    for (topic, omitted) in &source.omitted_acls {
        let applying = Vec::from_iter(present.iter().filter(|acl| applies_to(acl, topic)));
        let is_open = allows_everyone && applying.is_empty();
        let is_missing_denial = |acl: &Acl| {
            let rule = (Permission::Deny, &acl.principal, &acl.host, acl.operation);
            acl.permission == Permission::Deny
                && !applying.iter().any(|it| (it.permission, &it.principal, &it.host, it.operation) == rule)
        };
        let missing = Vec::from_iter(
            omitted.iter().filter(|acl| is_open || is_missing_denial(acl)).map(Acl::to_string),
        );
        if missing.is_empty() {
            continue;
        }
        let problem = if is_open {
            "every client may read and write it, since it has no ACL on the target and \
             allow.everyone.if.no.acl.found is true"
        } else {
            "the target lacks denials that applied to it"
        };
        let advice = format!("protect it with `ottla acl add`; the backup has: {}", missing.join("; "));
        notes.push(Note::new(format!("topic {topic}"), problem, advice).of_access());
    }
    notes
}

/// Whether an ACL opens nothing that the target had before its source's data loss. New topics need their
/// permissions, since a topic without ACLs may be open to everyone.
pub(super) fn is_safe_after_loss(acl: &Acl, target: &TargetState) -> bool {
    let covers = |topics| covered(acl, topics).next().is_some();
    acl.permission == Permission::Deny
        || covers(&target.live_topics) && !covers(&target.kept_copies) && !covers(&target.own_topics)
}

pub(super) fn note(acl: &Acl, problem: &str, advice: &str) -> Note {
    Note::new(format!("ACL \"{acl}\""), problem, advice)
}

/// The topics to which an ACL applies.
pub(super) fn covered<'a>(acl: &'a Acl, topics: &'a BTreeSet<String>) -> impl Iterator<Item = &'a String> {
    // The wildcard sorts before all topic names.
    topics.range(acl.resource.clone()..).take_while(move |topic| applies_to(acl, topic))
}
