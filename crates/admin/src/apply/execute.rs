//! Makes the steps of a plan. A step that someone else has made meanwhile is no error.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{LocalBoxFuture, join_all};
use ottla_client_sdk::internals::{Attempts, time_limits};
use ottla_client_sdk::{Acl, Admin, Error, ErrorCode, NewTopic, ScramMechanism, Topic, TopicPartition};

use super::Target;
use super::plan::{Plan, PlannedStep, Stage, Step};
use super::read::{REQUESTS_AT_ONCE, resolve};
use super::snapshot::Snapshot;
use super::wanted::{Password, Wanted};
use crate::acls::{self, ACLS_PER_REQUEST};
use crate::error::PlanError;
use crate::lookups::{PATIENCE, briefly};
use crate::moves::{self, Move, Observer};
use crate::planner::Resizer;
use crate::schemas::RegistryError;
use crate::{brokers, users};

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    Cluster(#[from] PlanError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

impl From<Error> for ApplyError {
    fn from(error: Error) -> ApplyError {
        ApplyError::Cluster(error.into())
    }
}

/// How a plan is carried out.
pub struct Execution<'a> {
    pub moves: moves::Options,
    pub observer: Observer<'a>,
    /// Called for each step that has been made.
    pub done: &'a mut dyn FnMut(&PlannedStep),
}

/// Makes the steps in their order, and waits for moves. It may be dropped at any point.
///
/// # Errors
/// The first step that fails. The steps that were sent together with it are finished and reported, and no later ones are begun.
pub fn carry_out<'a>(
    target: Target<'a>,
    wanted: &'a Wanted,
    snapshot: &'a Snapshot,
    plan: &'a Plan,
    execution: Execution<'a>,
) -> LocalBoxFuture<'a, Result<(), ApplyError>> {
    Box::pin(async move {
        assert!(plan.mistakes.is_empty(), "a plan with mistakes is not applied");
        let mut run = Run { target, admin: target.client.admin(), wanted, execution };
        for steps in plan.steps.chunk_by(|one, next| one.stage == next.stage) {
            match steps[0].stage {
                Stage::Schemas => run.schemas(steps, snapshot).await?,
                Stage::AddDenials | Stage::AddGrants => run.acls(steps, true).await?,
                Stage::RemoveGrants | Stage::RemoveDenials | Stage::RemoveOwnGrants => {
                    run.acls(steps, false).await?
                }
                Stage::UsersAndQuotas
                | Stage::Topics
                | Stage::DeleteTopics
                | Stage::AfterMoves
                | Stage::OwnUser => run.each(steps).await?,
                Stage::Moves => run.moves(steps).await?,
            }
        }
        // The moves of an interrupted run have ended without it.
        if snapshot.has_throttles() && plan.steps.iter().all(|step| step.stage < Stage::Moves) {
            run.moves(&[]).await?;
        }
        Ok(())
    })
}

/// The request of [`Step::CreateTopic`].
pub(super) fn new_topic(step: &Step) -> Option<NewTopic> {
    let Step::CreateTopic { name, partitions, replicas, settings } = step else { return None };
    let topic =
        NewTopic::new(name).partitions(partitions.unwrap_or(-1)).replication_factor(replicas.unwrap_or(-1));
    Some(settings.iter().fold(topic, |topic, (key, value)| topic.config(key, value)))
}

fn unless(code: ErrorCode, result: Result<(), Error>) -> Result<(), Error> {
    result.or_else(|error| if error.code() == Some(code) { Ok(()) } else { Err(error) })
}

struct Run<'a> {
    target: Target<'a>,
    admin: Admin,
    wanted: &'a Wanted,
    execution: Execution<'a>,
}

impl Run<'_> {
    async fn schemas(&mut self, steps: &[PlannedStep], snapshot: &Snapshot) -> Result<(), RegistryError> {
        let registry = self.target.registry;
        let mut versions = snapshot.wanted_versions();
        for planned in steps {
            match &planned.step {
                Step::SetCompatibility { subject, to, .. } => {
                    registry.set_compatibility(Some(subject), to).await?
                }
                Step::RegisterSchema { subject, .. } => {
                    let schema = &self.wanted.schemas[subject];
                    let register = async {
                        let source = resolve(registry, self.wanted, subject, &versions).await?;
                        registry
                            .register(
                                subject,
                                &source.expect("references are registered first"),
                                schema.normalize,
                            )
                            .await
                    };
                    let registered = register
                        .await
                        .map_err(|error| error.about(&format!("{}: subject {subject}", schema.origin)))?;
                    versions.insert(subject.clone(), registered.version);
                }
                other => unreachable!("{other:?} is not about a schema"),
            }
            (self.execution.done)(planned);
        }
        Ok(())
    }

    async fn acls(&mut self, steps: &[PlannedStep], adds: bool) -> Result<(), Error> {
        let acl = |planned: &PlannedStep| match &planned.step {
            Step::AddAcl(acl) | Step::RemoveAcl(acl) => acl.clone(),
            other => unreachable!("{other:?} is not about an ACL"),
        };
        for steps in steps.chunks(ACLS_PER_REQUEST) {
            let acls: Vec<Acl> = steps.iter().map(acl).collect();
            let changed = if adds {
                self.admin.create_acls(&acls).await
            } else {
                acls::remove(self.target.client, &acls).await
            };
            if changed.is_ok() {
                steps.iter().for_each(&mut *self.execution.done);
            } else if let Some(Some(present)) = briefly(PATIENCE, acls::list(&self.admin)).await {
                // The cluster accepts or refuses each entry on its own.
                steps
                    .iter()
                    .filter(|it| present.binary_search(&acl(it)).is_ok() == adds)
                    .for_each(&mut *self.execution.done);
            }
            changed?;
        }
        Ok(())
    }

    async fn each(&mut self, steps: &[PlannedStep]) -> Result<(), PlanError> {
        for steps in steps.chunks(REQUESTS_AT_ONCE) {
            let results = join_all(steps.iter().map(|planned| self.one(&planned.step))).await;
            steps
                .iter()
                .zip(&results)
                .filter(|(_, result)| result.is_ok())
                .for_each(|(step, _)| (self.execution.done)(step));
            // An error that reports a partial change must not be hidden by another one.
            let mut errors: Vec<PlanError> = results.into_iter().filter_map(Result::err).collect();
            errors.sort_by_key(|error| !matches!(error, PlanError::PartlyDone { .. }));
            errors.into_iter().next().map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    async fn one(&self, step: &Step) -> Result<(), PlanError> {
        let admin = &self.admin;
        match step {
            Step::CreateTopic { .. } => {
                let topic = new_topic(step).expect("it creates a topic");
                Ok(unless(ErrorCode::TopicAlreadyExists, admin.create_topic(&topic).await)?)
            }
            Step::AlterTopic { .. } => step.topic_change().expect("it alters a topic").carry_out(admin).await,
            Step::DeleteTopic(name) => {
                Ok(unless(ErrorCode::UnknownTopicOrPartition, admin.delete_topic(name).await)?)
            }
            Step::SetQuota { entity, key, to: Some(value), .. } => {
                Ok(admin.set_quotas(entity, &[(*key, *value)]).await?)
            }
            Step::SetQuota { entity, key, to: None, .. } => Ok(admin.delete_quotas(entity, &[*key]).await?),
            Step::SetPassword { user, mechanisms, .. } => {
                let Some(Password::Given(secret)) = &self.wanted.users[user].password else {
                    return Err(PlanError::Invalid(format!("the password of user {user} is not available")));
                };
                users::set_password(admin, user, mechanisms, &secret.0).await
            }
            Step::DeleteUser { user, mechanisms } => {
                let delete = async |it: ScramMechanism| {
                    unless(ErrorCode::ResourceNotFound, admin.delete_password(user, it).await)
                };
                let mechanisms = users::deletion_order(mechanisms.clone(), self.target.options.mechanism());
                users::for_each_mechanism(user, &mechanisms, "deleted", delete).await
            }
            Step::SetCompatibility { .. }
            | Step::RegisterSchema { .. }
            | Step::AddAcl(_)
            | Step::RemoveAcl(_)
            | Step::ChangeReplicas { .. } => {
                unreachable!("{step:?} has a stage of its own")
            }
        }
    }

    /// The brokers are chosen only now, when the topics have all their partitions.
    async fn moves(&mut self, steps: &[PlannedStep]) -> Result<(), PlanError> {
        let admin = &self.admin;
        let (online, conditions) =
            (admin.describe_cluster().await?.brokers, brokers::conditions(admin).await);
        let cordoned: BTreeSet<i32> =
            conditions.iter().filter(|it| it.is_cordoned).map(|it| it.broker).collect();
        let mut all = Vec::new();
        let mut topics = Vec::new();
        for planned in steps {
            let Step::ChangeReplicas { name, to, .. } = &planned.step else {
                unreachable!("it is in the stage of moves")
            };
            topics.push((self.with_all_partitions(name).await?, *to));
        }
        // Requested second, so that it has every move that the metadata shows.
        let mut ongoing = if steps.is_empty() { BTreeMap::new() } else { moves::in_progress(admin).await? };
        for (topic, wanted) in &topics {
            let mut resizer = Resizer::new(&online, &cordoned, &topic.partitions);
            for partition in &topic.partitions {
                let place = TopicPartition { topic: topic.name.clone(), partition: partition.index };
                let staying = || Move::new(&place, partition.replicas.clone(), partition.replicas.clone());
                // A move in progress has to be changed even if that returns the partition to where it was.
                let is_moving = ongoing.contains_key(&place);
                let mut one = ongoing.remove(&place).unwrap_or_else(staying);
                resizer.grow(&mut one.to, *wanted);
                resizer.shrink(&mut one.to, &partition.in_sync_replicas, *wanted);
                if one.to.len() < *wanted {
                    return Err(PlanError::Invalid(format!(
                        "{place} needs {wanted} replicas, but too few brokers are online"
                    )));
                }
                all.extend((is_moving || one.changes_anything()).then_some(one));
            }
        }
        if let Some(place) =
            moves::carry_out(admin, all, self.execution.moves, self.execution.observer).await?
        {
            return Err(PlanError::Invalid(format!(
                "the move of {place} was cancelled or changed by someone else"
            )));
        }
        steps.iter().for_each(&mut *self.execution.done);
        Ok(())
    }

    /// The metadata of a broker may not have the partitions yet that an earlier step has added.
    async fn with_all_partitions(&self, name: &str) -> Result<Topic, Error> {
        let mut attempts = Attempts::new(
            format!("waiting for the new partitions of {name}"),
            time_limits(self.target.client).call_max,
        );
        loop {
            let topic = self.admin.describe_topic(name).await?;
            if self.wanted.topics[name].partitions.is_none_or(|wanted| topic.partitions_count() >= wanted) {
                return Ok(topic);
            }
            attempts
                .pause(Error::Topic {
                    topic: name.to_owned(),
                    code: ErrorCode::LeaderNotAvailable,
                    message: None,
                })
                .await?;
        }
    }
}
