//! Removes from a target the ACLs and users that its source has removed.
//!
//! A listing comes from one broker, whose metadata may be outdated, and a deleted password cannot be brought
//! back. So all brokers of the source are asked first.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_admin::acls::{self, ACLS_PER_REQUEST};
use ottla_client_sdk::{self as sdk, AclFilter, Admin, Client, ErrorCode, Permission, internals};
use tokio::time::timeout;

use crate::cluster::access::{fingerprint, list_acls};
use crate::error::Error;
use crate::report::{Lack, Note};

const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Removes the ACLs with these fingerprints, as far as the source confirms. Returns those that are gone.
pub(in crate::cluster) async fn remove_acls(
    source: &Client,
    target: &Client,
    revoked: &BTreeSet<u64>,
    notes: &mut Vec<Note>,
) -> Result<BTreeSet<u64>, Error> {
    let list = async |broker: &Admin| {
        Ok(broker.list_acls(&AclFilter::all()).await?.iter().map(fingerprint).collect())
    };
    let confirmed = confirm(source, revoked, list).await?;
    notes.extend((confirmed != *revoked).then(|| note_of_delay("removed ACLs")));
    let mut acls = list_acls(&target.admin()).await.map_err(Error::Target)?.unwrap_or_default();
    acls.retain(|acl| confirmed.contains(&fingerprint(acl)));
    // Denials come last, so that nobody may do more than before for a moment.
    acls.sort_by_key(|acl| acl.permission == Permission::Deny);
    for acls in acls.chunks(ACLS_PER_REQUEST) {
        acls::remove(target, acls).await.map_err(Error::Target)?;
    }
    Ok(confirmed)
}

/// Deletes these users, as far as the source confirms. Returns those that are gone.
pub(in crate::cluster) async fn delete_users(
    source: &Client,
    target: &Client,
    deleted: &BTreeSet<String>,
    notes: &mut Vec<Note>,
) -> Result<BTreeSet<String>, Error> {
    let list =
        async |broker: &Admin| Ok(broker.list_users().await?.into_iter().map(|user| user.name).collect());
    let confirmed = confirm(source, deleted, list).await?;
    notes.extend((confirmed != *deleted).then(|| note_of_delay("deleted users")));
    let admin = target.admin();
    for user in
        admin.list_users().await.map_err(Error::Target)?.iter().filter(|it| confirmed.contains(&it.name))
    {
        for (mechanism, _) in &user.mechanisms {
            match admin.delete_password(&user.name, *mechanism).await {
                Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => {}
                done => done.map_err(Error::Target)?,
            }
        }
    }
    Ok(confirmed)
}

/// The candidates that the source's brokers agree to be gone.
async fn confirm<T: Ord + Clone>(
    source: &Client,
    candidates: &BTreeSet<T>,
    list: impl AsyncFn(&Admin) -> Result<BTreeSet<T>, sdk::Error>,
) -> Result<BTreeSet<T>, Error> {
    let admin = source.admin();
    let brokers = admin.describe_cluster().await.map_err(Error::Source)?.brokers;
    let listings = brokers.iter().map(async |broker| {
        timeout(ANSWER_MAX, list(&internals::pinned(&admin, &broker.address()))).await.ok()?.ok()
    });
    Ok(absent(candidates, &join_all(listings).await))
}

/// The candidates that no broker lists, if a majority has answered. `None` stands for one that has not.
fn absent<T: Ord + Clone>(candidates: &BTreeSet<T>, listings: &[Option<BTreeSet<T>>]) -> BTreeSet<T> {
    let answers = || listings.iter().flatten();
    let has_majority = 2 * answers().count() > listings.len();
    candidates.iter().filter(|it| has_majority && !answers().any(|all| all.contains(it))).cloned().collect()
}

fn note_of_delay(subject: &str) -> Note {
    let problem =
        "the target still has them, because the source's brokers disagree or most of them do not respond";
    Note::new(subject, problem, "check the source; a mirror retries, and so does a repeated command")
        .of_access()
        .lacking(Lack::Acls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_needs_a_majority_of_the_brokers_and_no_objection() {
        let confirmed = |listings: &[Option<&str>]| {
            let listings = Vec::from_iter(listings.iter().map(|it| it.map(|names| names.chars().collect())));
            String::from_iter(absent(&['a', 'b'].into(), &listings))
        };
        assert_eq!(confirmed(&[Some("x")]), "ab");
        assert_eq!(confirmed(&[Some(""), Some(""), Some("a")]), "b");
        assert_eq!(confirmed(&[Some(""), Some(""), None]), "ab");
        assert_eq!(confirmed(&[Some(""), None, None]), "");
    }
}
