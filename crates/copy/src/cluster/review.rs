//! Compares a target's access control and group settings with those of a source, and decides which ACLs a
//! copy may add and remove. Restores, migrations, mirrors and failbacks all use it. It changes nothing.

mod acls;
pub(super) mod security;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use ottla_client_sdk::{self as sdk, Acl, Admin, Quota, QuotaEntity, Resource};

use super::catalog::{REQUESTS_MAX, describe_brokers};
use super::target::{Described, Target};
use super::{access, standing};
use crate::decisions::note_of_loss;
use crate::error::Error;
use crate::model::{AccessSettings, Catalog};
use crate::options::Selection;
use crate::report::Note;

/// Which changes a run makes to the target's ACLs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum AclPolicy {
    #[default]
    Add,
    AddAndRemove,
    /// Topics of the source were promoted, so clients rely on the target's ACLs.
    Keep,
}

impl AclPolicy {
    pub(super) fn of(selection: &Selection) -> Self {
        if selection.syncs_acls { Self::AddAndRemove } else { Self::Add }
    }
}

#[derive(Debug, Default)]
pub(super) struct Review {
    /// Whether the source may have lost its data. Nothing is compared then.
    pub suspects_loss: bool,
    /// The source's ACLs that the target should have.
    pub wanted: Vec<Acl>,
    /// The fingerprints of the ACLs to remove.
    pub removed: BTreeSet<u64>,
    /// The differences that remain after those changes.
    pub notes: Vec<Note>,
}

/// What the comparison needs to know of the target.
#[derive(Default)]
struct TargetState {
    /// Sorted. `None` without an authorizer.
    acls: Option<Vec<Acl>>,
    /// The fingerprints of the ACLs that came from the source.
    copied_acls: BTreeSet<u64>,
    settings: Option<AccessSettings>,
    users: Option<Vec<String>>,
    /// The catalog's topics.
    live_topics: BTreeSet<String>,
    /// Read-only copies of topics that the source has deleted or recreated.
    kept_copies: BTreeSet<String>,
    /// Other topics that the source does not have.
    own_topics: BTreeSet<String>,
    /// The groups whose offsets are copied.
    groups: BTreeSet<String>,
}

/// What the target of a failback had in common with the new primary before the failover.
#[derive(Default)]
pub(super) struct Baseline {
    /// The fingerprints of the ACLs that count as copied from the new primary.
    pub acls: BTreeSet<u64>,
    pub quotas: Vec<Quota>,
}

/// `baseline` is added to what the target has stored, for the dry run of a failback.
pub(super) async fn review(
    target: &Target,
    catalog: &Catalog,
    policy: AclPolicy,
    mut baseline: Baseline,
) -> Result<Review, Error> {
    let (admin, source) = (target.client().admin(), catalog.cluster_id.as_str());
    let live_topics = catalog.topics.iter().map(|topic| topic.name.clone()).collect();
    let mut state = TargetState {
        copied_acls: baseline.acls,
        live_topics,
        groups: catalog.groups.clone(),
        ..TargetState::default()
    };
    let mut review = Review { wanted: catalog.acls.clone(), ..Review::default() };
    if let Some(origins) = &catalog.standing.origins
        && target.has_standby_level().await?
    {
        // In this order, because a loss is stored before a new copy can hide it.
        let topics = target.describe(|_| true).await?;
        let decisions = standing::decisions(target, source).await?;
        state.copied_acls.extend(standing::acls(target, source).await?);
        if catalog.standing.has_quotas {
            baseline.quotas.extend(standing::baseline_quotas(target, source).await?);
        }
        for topic @ Described { name, .. } in &topics {
            let origin = origins.get(name).map(String::as_str);
            let copy = topic.copied_from(source).filter(|it| !it.is_restored());
            if copy.is_some_and(|it| it.is_expected && Some(it.origin) != origin) {
                state.live_topics.remove(name);
                state.kept_copies.insert(name.clone());
            } else if origin.is_none() {
                state.own_topics.insert(name.clone());
            }
        }
        let copies = topics.iter().filter_map(|it| it.copied_from(source));
        if decisions.has_unconfirmed_loss() || decisions.detect_loss(copies, origins).is_some() {
            review.wanted.retain(|acl| acls::is_safe_after_loss(acl, &state));
            return Ok(Review { suspects_loss: true, notes: vec![note_of_loss()], ..review });
        }
    }
    compare_group_settings(&admin, catalog, &mut review.notes).await?;
    find_deleted_quotas(&admin, catalog, baseline.quotas, &mut review.notes).await?;
    if let Some(users) = &catalog.standing.users {
        let listed = or_note(admin.list_users().await, "SCRAM users", &mut review.notes)?;
        state.users = listed.map(|all| all.into_iter().map(|user| user.name).collect());
        review.notes.extend(security::missing_users(users, &state));
    }
    let Some(of_source) = &catalog.standing.security else { return Ok(review) };
    let listed = access::list_acls(&admin).await;
    let Some(listed) = or_note(listed, "ACLs", &mut review.notes)? else { return Ok(review) };
    state.acls = listed;
    if state.acls.is_some() {
        let brokers = or_note(describe_brokers(&admin).await, "broker settings", &mut review.notes)?;
        state.settings = brokers.as_deref().map(security::settings_of);
    }
    acls::plan(&catalog.standing, &state, policy, &mut review);
    review.notes.extend(acls::unprotected(&catalog.standing, &state));
    review.notes.extend(security::compare(of_source, &catalog.standing, &state, &review));
    Ok(review)
}

/// Names the quotas of the baseline that only the target still has.
async fn find_deleted_quotas(
    admin: &Admin,
    catalog: &Catalog,
    baseline: Vec<Quota>,
    notes: &mut Vec<Note>,
) -> Result<(), Error> {
    let [former, current] = [&baseline, &catalog.quotas]
        .map(|all| BTreeSet::from_iter(all.iter().map(|it| (&it.entity, it.key))));
    let deleted = &former - &current;
    if deleted.is_empty() || !catalog.standing.has_quotas {
        return Ok(());
    }
    let present = or_note(admin.list_quotas(&QuotaEntity::default()).await, "quotas", notes)?;
    for quota in present.iter().flatten().filter(|it| deleted.contains(&(&it.entity, it.key))) {
        let problem = format!(
            "the target keeps its {}={}, which the source does not have",
            quota.key.name(),
            quota.value
        );
        let advice = "delete it with `ottla quota delete`";
        notes.push(Note::new(format!("quota of {}", quota.entity), problem, advice).unmirrored());
    }
    Ok(())
}

async fn compare_group_settings(
    admin: &Admin,
    catalog: &Catalog,
    notes: &mut Vec<Note>,
) -> Result<(), Error> {
    let groups = &catalog.standing.group_settings;
    let asked = stream::iter(groups.keys())
        .map(async |id| admin.describe_configs(&Resource::Group(id.clone())).await);
    let answers: Vec<_> = asked.buffered(REQUESTS_MAX).collect().await;
    for ((id, settings), answer) in groups.iter().zip(answers) {
        let subject = format!("settings of group {id}");
        let Some(present) = or_note(answer, &subject, notes)? else { continue };
        for (key, value) in settings {
            if !present.iter().any(|it| it.key == *key && it.value.as_ref() == Some(value)) {
                let advice = "set it on the target with `ottla config set group GROUP KEY=VALUE`";
                notes.push(
                    Note::new(&subject, format!("only the source has {key}={value}"), advice).unmirrored(),
                );
            }
        }
    }
    Ok(())
}

/// A refusal of the target becomes a note. If the target does not respond, that is an error.
fn or_note<T>(read: Result<T, sdk::Error>, subject: &str, notes: &mut Vec<Note>) -> Result<Option<T>, Error> {
    let error = match read {
        Ok(value) => return Ok(Some(value)),
        Err(error) => error,
    };
    let Some(code) = error.code().filter(|_| !error.is_retriable()) else { return Err(Error::Target(error)) };
    let problem =
        format!("they are not compared, since they cannot be read from the target ({})", code.name());
    let advice = "grant the target's user Describe and DescribeConfigs on the cluster and the groups";
    notes.push(Note::new(subject, problem, advice).unmirrored());
    Ok(None)
}
