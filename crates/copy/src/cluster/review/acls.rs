//! Decides which of the source's ACL changes are applied to the target, and reports the others.

use std::collections::BTreeSet;

use ottla_client_sdk::{Acl, PatternType, Permission, ResourceType};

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
    wanted.retain(|acl| {
        let (problem, advice) = match covered(acl, &target.kept_copies).next() {
            _ if present.binary_search(acl).is_ok() => return true,
            _ if policy == AclPolicy::Keep => ("only the source has it".to_owned(), PROMOTED),
            Some(topic) if acl.permission == Permission::Allow && !is_live(acl) => (
                format!("it is not copied, since it would apply to the copy of the deleted topic {topic}"),
                KEPT,
            ),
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
    let may_allow_everyone = target.settings.as_ref().is_none_or(|it| it.allows_everyone);
    for acl in outdated {
        let is_denial = acl.permission == Permission::Deny;
        let own = covered(acl, &target.own_topics).filter(|_| !is_live(acl));
        let protected = covered(acl, &target.kept_copies).chain(own).find(|topic| {
            is_denial || may_allow_everyone && !remaining.iter().any(|other| applies_to(other, topic))
        });
        let Some(topic) = protected else {
            notes.push(note(acl, "it was removed on the source, so --sync-acls removes it", "nothing to do"));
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

fn applies_to(acl: &Acl, topic: &str) -> bool {
    acl.resource_type == ResourceType::Topic
        && match acl.pattern_type {
            PatternType::Literal => acl.resource == "*" || acl.resource == topic,
            PatternType::Prefixed => topic.starts_with(&acl.resource),
        }
}
