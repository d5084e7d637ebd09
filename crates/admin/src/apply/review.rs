//! Asks the cluster whether it would accept the steps of a plan, and what they would do. Changes nothing.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_client_sdk::{Admin, ConfigEntry, ConfigSynonym, Error, ErrorCode, Operation, Resource};
use ottla_protocol::text::counted;

use super::execute::new_topic;
use super::plan::{EMPTY_TOPIC, Plan, PlannedStep, Step};
use super::read::{REQUESTS_AT_ONCE, resolve};
use super::snapshot::Snapshot;
use super::wanted::{Mistake, Origin, Wanted};
use super::{ApplyError, Target, capacity};
use crate::error::is_unreachable;
use crate::refusals::is_denial;
use crate::schemas::{RegistryError, Verdict};
use crate::units::count_text;
use crate::{growth, losses, names};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The user may only be authorized to read. Steps that cannot be validated for that reason are no mistakes.
    Compare,
    Apply,
}

/// Adds warnings to the steps, and the cluster's refusals to the mistakes.
///
/// # Errors
/// Errors that keep the cluster or the registry from answering.
pub fn review<'a>(
    target: Target<'a>,
    wanted: &'a Wanted,
    snapshot: &'a Snapshot,
    plan: &'a mut Plan,
    purpose: Purpose,
) -> LocalBoxFuture<'a, Result<(), ApplyError>> {
    Box::pin(async move {
        if plan.steps.is_empty() {
            return Ok(());
        }
        let admin = target.client.admin();
        let (versions, is_read_only) = (snapshot.wanted_versions(), Cell::new(false));
        let reviewer = Reviewer { target, admin: &admin, wanted, snapshot, versions, purpose, is_read_only };
        if purpose == Purpose::Apply {
            plan.mistakes.extend(missing_cluster_permissions(&admin, &plan.steps).await?);
        }
        let level_changes: BTreeSet<String> = plan
            .steps
            .iter()
            .filter_map(|it| match &it.step {
                Step::SetCompatibility { subject, .. } => Some(subject.clone()),
                _ => None,
            })
            .collect();
        let reviews = plan.steps.iter_mut().map(|step| reviewer.review(step, &level_changes));
        let refusals: Vec<Option<Mistake>> =
            stream::iter(reviews).buffered(REQUESTS_AT_ONCE).try_collect().await?;
        plan.mistakes.extend(refusals.into_iter().flatten());
        if reviewer.is_read_only.get() {
            plan.mistakes.extend(misspelled_settings(wanted, snapshot));
            plan.notes.push(
                "the cluster has not validated all steps, since this user is not authorized to make them"
                    .to_owned(),
            );
        } else if plan.mistakes.is_empty() {
            plan.mistakes.extend(capacity::check(target, &plan.steps).await?);
        }
        let grown: Vec<_> = plan.steps.iter().filter_map(|it| it.step.topic_change()?.grown()).collect();
        let mut warnings =
            if grown.is_empty() { BTreeMap::new() } else { growth::warnings(&admin, &grown).await };
        for planned in &mut plan.steps {
            if let Step::AlterTopic { name, added: Some(_), .. } = &planned.step {
                planned.warnings.extend(warnings.remove(name).unwrap_or_default());
            }
        }
        Ok(())
    })
}

/// For a user whose steps the cluster does not validate. Brokers do not describe every key, so an unknown one counts only if it
/// resembles a known one.
fn misspelled_settings(wanted: &Wanted, snapshot: &Snapshot) -> Vec<Mistake> {
    let own = snapshot.topics.values().filter_map(|state| state.settings.as_ref()).flat_map(BTreeMap::keys);
    let known: BTreeSet<&str> = snapshot.defaults.keys().chain(own).map(String::as_str).collect();
    let mut mistakes = Vec::new();
    for (name, topic) in &wanted.topics {
        for (key, (_, line)) in topic.settings.iter().filter(|(key, _)| !known.contains(key.as_str())) {
            let Some(meant) = names::nearest(key, known.iter().copied()) else { continue };
            let origin = Origin { line: *line, ..topic.origin.clone() };
            mistakes.push(Mistake::at(
                &origin,
                format!("topic {name}: unknown setting {key}; did you mean {meant}?"),
            ));
        }
    }
    mistakes
}

/// These requests cannot be validated without being made.
async fn missing_cluster_permissions(admin: &Admin, steps: &[PlannedStep]) -> Result<Vec<Mistake>, Error> {
    let needed = steps.iter().filter_map(|planned| match &planned.step {
        Step::AddAcl(_) | Step::RemoveAcl(_) => Some(("changing ACLs", Operation::Alter)),
        Step::SetPassword { .. } | Step::DeleteUser { .. } => Some(("changing users", Operation::Alter)),
        Step::SetQuota { .. } => Some(("changing quotas", Operation::AlterConfigs)),
        Step::ChangeReplicas { .. } => Some(("changing replicas", Operation::Alter)),
        Step::SetCompatibility { .. }
        | Step::RegisterSchema { .. }
        | Step::CreateTopic { .. }
        | Step::AlterTopic { .. }
        | Step::DeleteTopic(_) => None,
    });
    let mut needed: BTreeMap<_, _> = needed.collect();
    if steps
        .iter()
        .any(|it| matches!(it.step, Step::ChangeReplicas { from: (fewest, _), to, .. } if to > fewest))
    {
        needed.insert("throttling the copies of new replicas", Operation::AlterConfigs);
    }
    let granted = match needed.is_empty() {
        true => return Ok(Vec::new()),
        false => match admin.cluster_authorized_operations().await {
            Err(Error::Unsupported { .. }) => return Ok(Vec::new()),
            granted => granted?,
        },
    };
    let missing = needed.into_iter().filter(|(_, operation)| !granted.contains(operation));
    let text = |(what, operation)| format!("{what} requires the {operation} permission on the cluster");
    Ok(missing.map(|it| Mistake { origin: None, text: text(it), is_denial: true }).collect())
}

struct Reviewer<'a> {
    target: Target<'a>,
    admin: &'a Admin,
    wanted: &'a Wanted,
    snapshot: &'a Snapshot,
    versions: BTreeMap<String, i32>,
    purpose: Purpose,
    /// Set when a comparison has been denied a validation. No more are attempted, since each denial is audited.
    is_read_only: Cell<bool>,
}

impl Reviewer<'_> {
    async fn review(
        &self,
        planned: &mut PlannedStep,
        level_changes: &BTreeSet<String>,
    ) -> Result<Option<Mistake>, ApplyError> {
        let validated = match &planned.step {
            Step::RegisterSchema { subject, .. } => {
                return self.check_schema(subject, level_changes.contains(subject)).await;
            }
            _ if self.is_read_only.get() => Ok(()),
            step => self.validate(step).await,
        };
        match validated {
            Err(error) if self.purpose == Purpose::Compare && error.code().is_some_and(is_denial) => {
                self.is_read_only.set(true)
            }
            Err(error) if is_unreachable(&error) || matches!(error, Error::TimedOut { .. }) => {
                return Err(error.into());
            }
            Err(error) => return Ok(Some(self.refusal(planned, &error))),
            Ok(()) => {}
        }
        match &planned.step {
            Step::DeleteTopic(name) => {
                planned.warnings.push(match losses::records_in(self.admin, name).await {
                    Some(0) => EMPTY_TOPIC.to_owned(),
                    Some(count) => format!("This deletes up to {}.", counted(count_text(count), "record")),
                    None => "This deletes all of its records, which could not be counted.".to_owned(),
                })
            }
            Step::AlterTopic { .. } => self.count_losses(planned).await,
            _ => {}
        }
        Ok(None)
    }

    async fn validate(&self, step: &Step) -> Result<(), Error> {
        let admin = self.admin;
        let validated = match (step, new_topic(step), step.topic_change()) {
            (_, Some(topic), _) => admin.create_topic(&topic.validate_only(true)).await,
            (_, _, Some(mut change)) => match change.validate(admin).await {
                // Another run may just have added the partitions.
                Err(error)
                    if error.code() == Some(ErrorCode::InvalidPartitions)
                        && change.has_partitions(admin).await =>
                {
                    change.added = None;
                    change.validate(admin).await
                }
                validated => validated,
            },
            (Step::DeleteTopic(topic), ..) if self.purpose == Purpose::Apply => {
                match admin.topic_authorized_operations(topic).await {
                    Ok(granted) if !granted.contains(&Operation::Delete) => {
                        let message = Some("pruning it requires the Delete permission".to_owned());
                        Err(Error::Topic {
                            topic: topic.clone(),
                            code: ErrorCode::TopicAuthorizationFailed,
                            message,
                        })
                    }
                    Err(error)
                        if error.code() != Some(ErrorCode::UnknownTopicOrPartition)
                            && !matches!(error, Error::Unsupported { .. }) =>
                    {
                        Err(error)
                    }
                    Ok(_) | Err(_) => Ok(()),
                }
            }
            _ => Ok(()),
        };
        // Another run may just have created it.
        validated.or_else(|error| {
            if error.code() == Some(ErrorCode::TopicAlreadyExists) { Ok(()) } else { Err(error) }
        })
    }

    /// Points at the setting that the error names, if there is one.
    fn refusal(&self, planned: &PlannedStep, error: &Error) -> Mistake {
        let (text, mut origin) = (error.to_string(), planned.origin.clone());
        if let (Step::CreateTopic { name, .. } | Step::AlterTopic { name, .. }, Some(Origin { line, .. })) =
            (&planned.step, &mut origin)
        {
            let named =
                self.wanted.topics[name].settings.iter().filter(|(key, _)| text.contains(key.as_str()));
            *line = named.max_by_key(|(key, _)| key.len()).map_or(*line, |(_, (_, line))| *line);
        }
        Mistake { origin, text, is_denial: error.code().is_some_and(is_denial) }
    }

    async fn count_losses(&self, planned: &mut PlannedStep) {
        let (Step::AlterTopic { name, settings, .. }, Some(change)) =
            (&planned.step, planned.step.topic_change())
        else {
            return;
        };
        let state = &self.snapshot.topics[name];
        let keys = settings.iter().map(|it| it.key.as_str()).chain(["cleanup.policy"]);
        let entries = keys.map(|key| {
            let (mut entry, mut inherited) = (ConfigEntry::default(), ConfigSynonym::default());
            (inherited.key, inherited.value) = (key.to_owned(), self.snapshot.defaults.get(key).cloned());
            (entry.key, entry.value) =
                (key.to_owned(), self.snapshot.effective(state, key).map(str::to_owned));
            (entry.is_set_here, entry.synonyms) = (true, vec![ConfigSynonym::default(), inherited]);
            entry
        });
        let resource = Resource::Topic(name.clone());
        for loss in losses::assess(self.admin, &resource, &Vec::from_iter(entries), &change.settings).await {
            // Whoever has omitted a setting has not decided to lose records later, either.
            planned.is_destructive |= loss.affected != Some(0) || loss.is_reset;
            planned.warnings.push(loss.text);
        }
    }

    async fn check_schema(&self, subject: &str, has_new_level: bool) -> Result<Option<Mistake>, ApplyError> {
        let (schema, registry) = (&self.wanted.schemas[subject], self.target.registry);
        let verdict = match resolve(registry, self.wanted, subject, &self.versions).await {
            Ok(Some(source)) => registry.check(subject, &source, None, schema.normalize).await,
            // It cannot be parsed before the schemas that it refers to are registered.
            Ok(None) => return Ok(None),
            Err(error) => Err(error),
        };
        let (text, is_denial) = match verdict {
            Ok(Verdict::Incompatible(reasons)) if !has_new_level => {
                (format!("the schema is not compatible: {}", reasons.join("; ")), false)
            }
            Ok(_) => return Ok(None),
            Err(error) if error.is_denied() && self.purpose == Purpose::Compare => {
                self.is_read_only.set(true);
                return Ok(None);
            }
            Err(error @ (RegistryError::Refused { status: ..500, .. } | RegistryError::Unusable(_))) => {
                (error.to_string(), error.is_denied())
            }
            Err(error) => return Err(error.into()),
        };
        Ok(Some(Mistake { is_denial, ..Mistake::at(&schema.origin, format!("subject {subject}: {text}")) }))
    }
}
