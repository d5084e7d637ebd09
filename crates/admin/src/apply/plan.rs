//! The steps from a snapshot to the wanted state, and their order.

use ottla_client_sdk::{Acl, ConfigChange, Permission, QuotaEntity, QuotaKey, ResourceType, ScramMechanism};

use super::snapshot::Snapshot;
use super::wanted::{Mistake, Origin, Wanted};
use super::{access, subjects, topics};
use crate::topic_change::{AddedPartitions, TopicChange};

/// The warning of a deletion that loses no record.
pub(super) const EMPTY_TOPIC: &str = "The topic is empty.";

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    SetCompatibility {
        subject: String,
        from: Option<String>,
        to: String,
    },
    RegisterSchema {
        subject: String,
        is_new_subject: bool,
    },
    AddAcl(Acl),
    RemoveAcl(Acl),
    /// The mechanisms are in the order in which they are set.
    SetPassword {
        user: String,
        mechanisms: Vec<ScramMechanism>,
        is_new_user: bool,
    },
    DeleteUser {
        user: String,
        mechanisms: Vec<ScramMechanism>,
    },
    /// A value is `None` if there is no such quota.
    SetQuota {
        entity: QuotaEntity,
        key: QuotaKey,
        from: Option<f64>,
        to: Option<f64>,
    },
    CreateTopic {
        name: String,
        partitions: Option<i32>,
        replicas: Option<i16>,
        settings: Vec<(String, String)>,
    },
    AlterTopic {
        name: String,
        settings: Vec<SettingChange>,
        added: Option<AddedPartitions>,
        follows_move: bool,
    },
    /// `from` has the fewest and the most replicas of a partition.
    ChangeReplicas {
        name: String,
        from: (usize, usize),
        to: usize,
    },
    DeleteTopic(String),
}

/// A value is `None` if it is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingChange {
    pub key: String,
    pub old: Option<String>,
    pub new: Option<String>,
    /// Whether the setting returns to its default.
    pub is_reset: bool,
}

impl Step {
    /// The requests of [`Step::AlterTopic`].
    pub(super) fn topic_change(&self) -> Option<TopicChange> {
        let Step::AlterTopic { name, settings, added, .. } = self else { return None };
        let settings = settings.iter().map(|change| match change.new.clone().filter(|_| !change.is_reset) {
            Some(value) => ConfigChange::Set(change.key.clone(), value),
            None => ConfigChange::Reset(change.key.clone()),
        });
        Some(TopicChange { name: name.clone(), settings: settings.collect(), added: added.clone() })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct PlannedStep {
    pub step: Step,
    /// `None` for what is pruned.
    pub origin: Option<Origin>,
    /// What the user should know before the step is made, as sentences.
    pub warnings: Vec<String>,
    /// Whether it changes settings in a way that deletes records, ends compaction or lifts a protection.
    pub is_destructive: bool,
    pub(super) stage: Stage,
}

impl PlannedStep {
    /// Whether the step may take away what the caller needs to read the cluster's state.
    pub fn concerns_caller(&self) -> bool {
        matches!(self.stage, Stage::RemoveOwnGrants | Stage::OwnUser)
    }

    /// Whether a user who has confirmed the other step has also confirmed this one. The numbers of records may have changed.
    pub fn is_equivalent_to(&self, other: &PlannedStep) -> bool {
        let is_empty = |it: &PlannedStep| it.warnings.iter().any(|warning| warning == EMPTY_TOPIC);
        self.step == other.step
            && self.is_destructive == other.is_destructive
            && is_empty(self) == is_empty(other)
    }
}

/// The order of steps. Steps of one stage do not depend on each other, except schemas.
///
/// Nobody may do more at any moment than before or after the plan, so denials are added first and removed last. Moves may take hours,
/// so only what could lock out the caller comes after them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// A schema cannot be checked in advance against a new compatibility level, so it should fail before anything else has changed.
    Schemas,
    AddDenials,
    AddGrants,
    UsersAndQuotas,
    Topics,
    DeleteTopics,
    RemoveGrants,
    RemoveDenials,
    Moves,
    AfterMoves,
    RemoveOwnGrants,
    OwnUser,
}

#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub steps: Vec<PlannedStep>,
    /// What is left as it is, although a reader might expect otherwise.
    pub notes: Vec<String>,
    /// The ACLs of the files' topics and users that the files do not have, and that no step removes.
    pub unlisted_acls: Vec<Acl>,
    /// If there are any, the steps must not be made.
    pub mistakes: Vec<Mistake>,
}

impl Plan {
    pub(super) fn add(
        &mut self,
        step: Step,
        origin: Option<&Origin>,
        snapshot: &Snapshot,
    ) -> &mut PlannedStep {
        let (stage, origin) = (stage(&step, snapshot), origin.cloned());
        self.steps.push(PlannedStep { step, origin, warnings: Vec::new(), is_destructive: false, stage });
        self.steps.last_mut().expect("it was just added")
    }
}

fn stage(step: &Step, snapshot: &Snapshot) -> Stage {
    match step {
        Step::SetCompatibility { .. } | Step::RegisterSchema { .. } => Stage::Schemas,
        Step::AddAcl(acl) if acl.permission == Permission::Deny => Stage::AddDenials,
        Step::AddAcl(_) => Stage::AddGrants,
        Step::RemoveAcl(acl) if acl.permission == Permission::Deny => Stage::RemoveDenials,
        Step::RemoveAcl(acl)
            if acl.resource_type == ResourceType::Cluster && access::names_caller(acl, snapshot) =>
        {
            Stage::RemoveOwnGrants
        }
        Step::RemoveAcl(_) => Stage::RemoveGrants,
        Step::SetPassword { user, .. } | Step::DeleteUser { user, .. }
            if snapshot.caller.as_ref() == Some(user) =>
        {
            Stage::OwnUser
        }
        Step::SetPassword { .. } | Step::DeleteUser { .. } | Step::SetQuota { .. } => Stage::UsersAndQuotas,
        Step::AlterTopic { follows_move: true, .. } => Stage::AfterMoves,
        Step::CreateTopic { .. } | Step::AlterTopic { .. } => Stage::Topics,
        Step::ChangeReplicas { .. } => Stage::Moves,
        Step::DeleteTopic(_) => Stage::DeleteTopics,
    }
}

/// The same inputs always give the same plan.
pub fn plan(wanted: &Wanted, snapshot: &Snapshot) -> Plan {
    let mut plan = Plan::default();
    subjects::plan(wanted, snapshot, &mut plan);
    let spared = topics::plan(wanted, snapshot, &mut plan);
    access::plan_acls(wanted, snapshot, &spared, &mut plan);
    access::plan_users(wanted, snapshot, &mut plan);
    access::plan_quotas(wanted, snapshot, &mut plan);
    // A grant that is removed last must not outlive a denial that restricts it. Both are removed by one request.
    if plan.steps.iter().any(|step| step.stage == Stage::RemoveOwnGrants) {
        for planned in plan.steps.iter_mut().filter(|planned| removes_cluster_denial(&planned.step)) {
            planned.stage = Stage::RemoveOwnGrants;
        }
    }
    plan.steps.sort_by_key(|planned| (planned.stage, removes_cluster_denial(&planned.step)));
    plan
}

fn removes_cluster_denial(step: &Step) -> bool {
    matches!(step, Step::RemoveAcl(acl) if acl.permission == Permission::Deny && acl.resource_type == ResourceType::Cluster)
}
