//! Records the ACLs, users and quotas from before a failover, so that the new primary's deletions can be recognized.

use std::collections::BTreeSet;

use ottla_client_sdk::Permission;

use crate::cluster::access;
use crate::cluster::access::review::Baseline;
use crate::cluster::standby::standing;
use crate::cluster::target::Target;
use crate::error::Error;
use crate::options::Selection;
use crate::report::Note;

/// `former_ids` are the lost primaries of which `old` is a second standby.
pub(super) async fn read(
    new: &Target,
    old: &Target,
    old_id: &str,
    former_ids: &BTreeSet<String>,
    selection: &Selection,
) -> Result<Baseline, Error> {
    let mut baseline = Baseline::default();
    if !selection.skips_acls {
        baseline.acls = standing::acls(new, old_id).await.map_err(Error::of_source)?;
        // A user that was never created on the new primary was not deleted there.
        for former in former_ids.iter().map(String::as_str).chain([old_id]) {
            baseline.users.extend(standing::shared_users(new, former).await.map_err(Error::of_source)?);
        }
    }
    if !selection.skips_quotas {
        baseline.quotas = standing::quotas(new, old_id).await.map_err(Error::of_source)?;
    }
    for former in former_ids {
        let present = access::list_acls(&old.client().admin()).await.map_err(Error::Target)?;
        let denials = present.iter().flatten().filter(|acl| acl.permission == Permission::Deny);
        let denials: BTreeSet<u64> = denials.map(access::fingerprint).collect();
        // A denial that never reached the new primary was not revoked there. It stays, and is reported.
        let unseen = &denials - &standing::acls(new, former).await.map_err(Error::of_source)?;
        baseline.acls.extend(&standing::acls(old, former).await? - &unseen);
    }
    Ok(baseline)
}

pub(super) async fn store(
    mut baseline: Baseline,
    old: &Target,
    new_id: &str,
    former_ids: &BTreeSet<String>,
    selection: &Selection,
) -> Result<Vec<Note>, Error> {
    baseline.acls.extend(standing::acls(old, new_id).await?);
    let mut notes = Vec::from_iter(standing::keep_acls(old, new_id, &baseline.acls).await?);
    baseline.users.extend(standing::shared_users(old, new_id).await?);
    notes.extend(standing::keep_shared_users(old, new_id, &baseline.users).await?);
    if !selection.skips_quotas {
        notes.extend(standing::keep_baseline_quotas(old, new_id, &baseline.quotas).await?);
        for former in former_ids.iter().filter(|id| *id != new_id) {
            notes.extend(standing::move_quotas(old, former, new_id).await?);
        }
    }
    Ok(notes)
}
