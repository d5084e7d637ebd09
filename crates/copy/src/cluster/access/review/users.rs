//! Decides which SCRAM users are deleted on the target because the source has deleted them.

use std::collections::BTreeSet;

use ottla_client_sdk::Permission;

use super::acls::covers;
use super::{AclPolicy, Review, TargetState};
use crate::report::Note;

/// `of_source` is sorted.
pub(super) fn plan(of_source: &[String], target: &TargetState, policy: AclPolicy, review: &mut Review) {
    let Some(present) = &target.users else { return };
    let administrators = target.own_administrators();
    let shared = review.shared_users.insert(BTreeSet::new());
    for name in present {
        let principal = format!("User:{name}");
        if of_source.binary_search(name).is_ok() {
            shared.insert(name.clone());
        } else if target.source_users.contains(name)
            && !administrators.contains(principal.as_str())
            && !target.is_super_user(&principal)
        {
            // It stays listed until it is gone, so that a later run can delete it.
            shared.insert(name.clone());
            let are_super_users_known = target.acls.is_none() || target.settings.is_some();
            if policy != AclPolicy::Keep
                && are_super_users_known
                && target.has_copies
                && !may_use_opened_topics(&principal, target)
            {
                review.deleted_users.insert(name.clone());
                let problem = "the source has deleted it, so it is deleted on the target";
                review.notes.push(Note::new(format!("user {name}"), problem, "nothing to do"));
            }
        }
    }
}

/// An application that has moved to the target needs its user there, although the source no longer does.
fn may_use_opened_topics(principal: &str, target: &TargetState) -> bool {
    let Some(acls) = target.acls.as_ref().filter(|_| !target.may_allow_everyone()) else {
        return !target.opened_topics.is_empty();
    };
    acls.iter().any(|acl| {
        acl.permission == Permission::Allow
            && (acl.principal == principal || acl.principal == "User:*")
            && covers(acl, &target.opened_topics)
    })
}
