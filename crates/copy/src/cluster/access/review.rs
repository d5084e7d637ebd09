//! Compares a target's access control and group settings with those of a source, and decides which ACLs and
//! users a copy adds and removes. Restores, migrations, mirrors and failbacks all use it. It changes nothing.

mod acls;
pub(in crate::cluster) mod exposure;
pub(in crate::cluster) mod security;
#[cfg(test)]
mod tests;
mod users;

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use ottla_client_sdk::{self as sdk, Acl, Admin, Quota, QuotaEntity, Resource, internals};

use crate::cluster::access;
use crate::cluster::catalog::{REQUESTS_MAX, describe_brokers};
use crate::cluster::copies::is_opened;
use crate::cluster::standby::opening::Opening;
use crate::cluster::standby::standing;
use crate::cluster::target::{Described, Target};
use crate::decisions::{Origins, note_of_loss};
use crate::error::Error;
use crate::model::{AccessSettings, Catalog};
use crate::options::Selection;
use crate::report::Note;

/// Which of the source's ACL changes a run applies to the target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::cluster) enum AclPolicy {
    /// All, except removals that could lock out the clients of topics whose migration is finished.
    #[default]
    Follow,
    /// All.
    Sync,
    /// Topics of the source were promoted, so clients rely on the target's ACLs. Only those change that apply
    /// to nothing but the remaining copies.
    Keep,
}

impl AclPolicy {
    pub(in crate::cluster) fn of(selection: &Selection) -> Self {
        if selection.syncs_acls { Self::Sync } else { Self::Follow }
    }
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Review {
    /// Whether the source may have lost its data. Nothing is compared then.
    pub suspects_loss: bool,
    /// The source's ACLs that the target should have.
    pub wanted: Vec<Acl>,
    /// The fingerprints of those among them that make the target's own administrators. They do not count as copied.
    pub own_acls: BTreeSet<u64>,
    /// The fingerprints of the ACLs to remove.
    pub removed: BTreeSet<u64>,
    /// The target's users that the source has or had. `None` if the users were not compared.
    pub shared_users: Option<BTreeSet<String>>,
    pub deleted_users: BTreeSet<String>,
    /// The differences that remain after those changes.
    pub notes: Vec<Note>,
    /// How clients that the source denies could then read the topics that have no copy yet.
    pub exposed: Vec<Note>,
}

/// What the comparison needs to know of the target.
#[derive(Default)]
struct TargetState {
    /// Sorted. `None` without an authorizer.
    acls: Option<Vec<Acl>>,
    /// The fingerprints of the ACLs that came from the source.
    copied_acls: BTreeSet<u64>,
    settings: Option<AccessSettings>,
    /// The principal of this run, if it logs in with a password.
    login: Option<String>,
    users: Option<Vec<String>>,
    /// The users that the source is known to have had.
    source_users: BTreeSet<String>,
    /// Whether a backup of this very cluster is restored.
    is_origin_of_backup: bool,
    /// Whether it has any copy of the source. Without one, a data loss of the source cannot be detected.
    has_copies: bool,
    /// The catalog's topics.
    live_topics: BTreeSet<String>,
    /// Copies that were finished or promoted, so that clients may have moved to them.
    opened_topics: BTreeSet<String>,
    /// Read-only copies of topics that the source has deleted or recreated.
    kept_copies: BTreeSet<String>,
    /// Other topics that the source does not have.
    own_topics: BTreeSet<String>,
    /// The groups whose offsets are copied.
    groups: BTreeSet<String>,
}

impl TargetState {
    fn may_allow_everyone(&self) -> bool {
        self.settings.as_ref().is_none_or(|it| it.allows_everyone)
    }

    fn is_super_user(&self, principal: &str) -> bool {
        self.settings.as_ref().is_some_and(|it| it.super_users.contains(principal))
    }

    /// The user of this run, and the administrators and nodes whose ACLs on the cluster were not copied.
    fn own_administrators(&self) -> BTreeSet<&str> {
        let own =
            self.acls.iter().flatten().filter(|acl| !self.copied_acls.contains(&access::fingerprint(acl)));
        security::administrators(own).chain(self.login.as_deref()).collect()
    }

    /// Sorts the target's topics by their relation to a running source.
    fn classify(
        &mut self,
        topics: &[Described],
        source: &str,
        origins: &Origins,
        returning: &BTreeSet<String>,
    ) {
        for topic @ Described { name, copy, .. } in topics {
            let origin = origins.get(name).map(String::as_str);
            let copied = topic.copied_from(source).filter(|it| !it.is_restored());
            let is_open = is_opened(copy) || Opening::of(copy).is_some_and(|it| it.is_promotion);
            self.has_copies |= copied.is_some() || returning.contains(name);
            if copied.is_some() && is_open && !copy.sealed && !returning.contains(name) {
                self.opened_topics.insert(name.clone());
            }
            if copied.is_some_and(|it| it.is_expected && Some(it.origin) != origin) {
                self.live_topics.remove(name);
                self.kept_copies.insert(name.clone());
            } else if origin.is_none() {
                self.own_topics.insert(name.clone());
            }
        }
    }
}

/// What the target of a failback had in common with the new primary before the failover.
#[derive(Default)]
pub(in crate::cluster) struct Baseline {
    /// The topics that the failback turns into copies.
    pub topics: BTreeSet<String>,
    /// The fingerprints of the ACLs that count as copied from the new primary.
    pub acls: BTreeSet<u64>,
    pub users: BTreeSet<String>,
    pub quotas: Vec<Quota>,
}

/// `baseline` is added to what the target has stored, for a failback that has not begun.
pub(in crate::cluster) async fn review(
    target: &Target,
    catalog: &Catalog,
    policy: AclPolicy,
    baseline: &Baseline,
) -> Result<Review, Error> {
    let (admin, source) = (target.client().admin(), catalog.cluster_id.as_str());
    let mut state = TargetState {
        copied_acls: baseline.acls.clone(),
        source_users: baseline.users.clone(),
        login: internals::login_name(target.client()).map(|name| format!("User:{name}")),
        live_topics: catalog.topics.iter().map(|topic| topic.name.clone()).collect(),
        groups: catalog.groups.clone(),
        ..TargetState::default()
    };
    let mut review = Review { wanted: catalog.acls.clone(), ..Review::default() };
    let compares_acls = catalog.standing.security.is_some() || !catalog.standing.old_names.is_empty();
    let topics = match compares_acls || catalog.standing.origins.is_some() {
        true => target.describe(|_| true).await?,
        false => Vec::new(),
    };
    let mut quotas = baseline.quotas.clone();
    if let Some(origins) = &catalog.standing.origins {
        // After the topics, because a loss is stored before a new copy can hide it.
        let decisions = standing::decisions(target, source).await?;
        state.copied_acls.extend(standing::acls(target, source).await?);
        state.source_users.extend(standing::users(target, source).await?);
        if catalog.standing.has_quotas {
            quotas.extend(standing::baseline_quotas(target, source).await?);
        }
        state.classify(&topics, source, origins, &baseline.topics);
        let copies = topics.iter().filter_map(|it| it.copied_from(source));
        if decisions.has_unconfirmed_loss() || decisions.detect_loss(copies, origins).is_some() {
            review.wanted.retain(|acl| acls::is_safe_after_loss(acl, &state));
            return Ok(Review { suspects_loss: true, notes: vec![note_of_loss()], ..review });
        }
    }
    compare_group_settings(&admin, catalog, &mut review.notes).await?;
    find_deleted_quotas(&admin, catalog, quotas, &mut review.notes).await?;
    if let Some(users) = &catalog.standing.users {
        let listed = or_note(admin.list_users().await, "SCRAM users", &mut review.notes)?;
        state.users = listed.map(|all| all.into_iter().map(|user| user.name).collect());
        review.notes.extend(security::missing_users(users, &state));
    }
    if !compares_acls {
        return Ok(review);
    }
    let listed = access::list_acls(&admin).await;
    let Some(listed) = or_note(listed, "ACLs", &mut review.notes)? else {
        let is_protected = catalog.standing.security.as_ref().is_some_and(|it| it.has_authorizer);
        review.exposed.extend(review.notes.last().filter(|_| is_protected).cloned());
        return Ok(review);
    };
    state.acls = listed;
    if state.acls.is_some() {
        let brokers = or_note(describe_brokers(&admin).await, "broker settings", &mut review.notes)?;
        state.settings = brokers.as_deref().map(security::settings_of);
        state.is_origin_of_backup = catalog.standing.origins.is_none()
            && admin.describe_cluster().await.map_err(Error::Target)?.id.as_deref() == Some(source);
    }
    let (unfinished, new) = progress(catalog, &topics, &baseline.topics);
    acls::plan(&catalog.standing, &state, policy, &mut review);
    acls::add_omitted_denials(&catalog.standing, &state, &unfinished, &mut review);
    if let Some(of_source) = &catalog.standing.users {
        users::plan(of_source, &state, policy, &mut review);
    }
    if let Some(of_source) = &catalog.standing.security {
        review.notes.extend(security::compare(of_source, &catalog.standing, &state, &review));
    }
    review.exposed = exposure::find(catalog, &state, &review, &new);
    Ok(review)
}

/// The catalog's topics whose copies are not finished, and those among them that have no copy yet.
fn progress(
    catalog: &Catalog,
    on_target: &[Described],
    returning: &BTreeSet<String>,
) -> (BTreeSet<String>, BTreeSet<String>) {
    let (mut unfinished, mut new) = (BTreeSet::new(), BTreeSet::new());
    for topic in &catalog.topics {
        let found = on_target.binary_search_by(|it| it.name.cmp(&topic.name)).ok();
        let copy = found.map(|at| &on_target[at].copy);
        let copy = copy.filter(|it| it.origin == topic.origin && !returning.contains(&topic.name));
        unfinished.extend(copy.is_none_or(|it| !is_opened(it)).then(|| topic.name.clone()));
        new.extend(copy.is_none().then(|| topic.name.clone()));
    }
    (unfinished, new)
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
