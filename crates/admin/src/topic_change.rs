//! Changes an existing topic in up to two requests, neither of which can be undone. So both are validated before the first is sent.

use ottla_client_sdk::{Admin, ConfigChange, Error, ErrorCode, NewPartitions, Resource};

use crate::error::PlanError;
use crate::growth::GrownTopic;

/// What changes in a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicChange {
    pub name: String,
    pub settings: Vec<ConfigChange>,
    pub added: Option<AddedPartitions>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddedPartitions {
    /// The numbers of partitions before and after.
    pub from: i32,
    pub to: i32,
    /// The brokers of each new partition; empty if the cluster chooses them.
    pub assignments: Vec<Vec<i32>>,
}

impl AddedPartitions {
    /// `None` if the topic already has the wanted number.
    ///
    /// # Errors
    /// The topic has more partitions than that.
    pub fn between(topic: &str, from: i32, to: i32) -> Result<Option<AddedPartitions>, Error> {
        if to < from {
            let message = Some(format!("the topic has {from} partitions, and cannot be reduced to {to}"));
            return Err(Error::Topic {
                topic: topic.to_owned(),
                code: ErrorCode::InvalidPartitions,
                message,
            });
        }
        Ok((to > from).then_some(AddedPartitions { from, to, assignments: Vec::new() }))
    }
}

impl TopicChange {
    pub fn is_empty(&self) -> bool {
        self.settings.is_empty() && self.added.is_none()
    }

    /// The input of [`crate::growth::warnings`], if partitions are added.
    pub fn grown(&self) -> Option<GrownTopic> {
        let added = self.added.as_ref()?;
        Some(GrownTopic {
            name: self.name.clone(),
            partitions_before: added.from,
            partitions_after: added.to,
        })
    }

    /// Asks the cluster whether it would accept the change.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn validate(&self, admin: &Admin) -> Result<(), Error> {
        if !self.settings.is_empty() {
            admin.validate_configs(&Resource::Topic(self.name.clone()), &self.settings).await?;
        }
        match self.new_partitions() {
            Some(new) => admin.add_partitions(&new.validate_only(true)).await,
            None => Ok(()),
        }
    }

    /// Makes the change, which should have been validated.
    ///
    /// # Errors
    /// The cluster's refusal, with what has been changed before it.
    pub async fn carry_out(&self, admin: &Admin) -> Result<(), PlanError> {
        if !self.settings.is_empty() {
            admin.alter_configs(&Resource::Topic(self.name.clone()), &self.settings).await?;
        }
        let Some(new) = self.new_partitions() else { return Ok(()) };
        let Err(error) = admin.add_partitions(&new).await else { return Ok(()) };
        // Someone else may have added them meanwhile.
        if error.code() == Some(ErrorCode::InvalidPartitions) && self.has_partitions(admin).await {
            return Ok(());
        }
        if self.settings.is_empty() {
            return Err(error.into());
        }
        let settings: Vec<String> = self.settings.iter().map(setting_text).collect();
        let done =
            format!("the settings were changed ({}), but adding partitions failed", settings.join(", "));
        Err(PlanError::PartlyDone { done, error })
    }

    /// Whether the topic already has the wanted number of partitions.
    pub(crate) async fn has_partitions(&self, admin: &Admin) -> bool {
        let count = admin.describe_topic(&self.name).await.ok().map(|topic| topic.partitions_count());
        self.added.as_ref().is_none_or(|added| count == Some(added.to))
    }

    fn new_partitions(&self) -> Option<NewPartitions> {
        let added = self.added.as_ref()?;
        Some(NewPartitions::up_to(&self.name, added.to).assignments(added.assignments.clone()))
    }
}

fn setting_text(change: &ConfigChange) -> String {
    match change {
        ConfigChange::Set(key, value) => format!("{key}={value}"),
        ConfigChange::Reset(key) => format!("{key} unset"),
        ConfigChange::Append(key, value) => format!("{value} added to {key}"),
        ConfigChange::Subtract(key, value) => format!("{value} removed from {key}"),
    }
}
