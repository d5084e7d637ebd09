//! The topics that a replay reads and writes, as they were when it first looked them up.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use ottla_admin::internal_topics::{SCHEMAS_TOPIC, is_internal, is_internal_name};
use ottla_admin::key_placement::KeyPlacement;
use ottla_admin::lookups::PATIENCE;
use ottla_client_sdk::{Admin, Client, Error, ErrorCode, Topic};

use super::current_values::CurrentValues;
use crate::failure::NotFound;
use crate::produce::TopicSettings;

/// Maximum number of topic names that are looked up for headers.
const TOPICS_MAX: usize = 1000;

pub struct Topics {
    client: Client,
    admin: Admin,
    /// Each topic, or why it cannot be used.
    known: BTreeMap<String, Result<Topic, String>>,
    settings: BTreeMap<String, Option<TopicSettings>>,
    placements: BTreeMap<String, Option<KeyPlacement>>,
    values: BTreeMap<String, CurrentValues>,
}

impl Topics {
    pub fn new(client: &Client) -> Topics {
        Topics {
            client: client.clone(),
            admin: client.admin(),
            known: BTreeMap::new(),
            settings: BTreeMap::new(),
            placements: BTreeMap::new(),
            values: BTreeMap::new(),
        }
    }

    /// Looks up a topic, and never creates it.
    ///
    /// # Errors
    /// The topic is internal or cannot be described.
    pub async fn require(&mut self, name: &str) -> Result<Topic> {
        let refusal =
            || format!("topic {name} is internal, and replay does not read or write internal topics");
        ensure!(!is_internal_name(name) && name != SCHEMAS_TOPIC, refusal());
        let topic = self.admin.describe_topic(name).await?;
        ensure!(!is_internal(&topic), refusal());
        self.known.insert(name.to_owned(), Ok(topic.clone()));
        Ok(topic)
    }

    /// The number of partitions of a topic that a header names, or why the topic cannot be used.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn partitions_count(&mut self, name: &str) -> Result<Result<i32, String>> {
        if !self.known.contains_key(name) {
            if self.known.len() >= TOPICS_MAX {
                return Ok(Err(format!("the headers name more than {TOPICS_MAX} topics")));
            }
            if let Err(error) = self.require(name).await {
                if !matches!(error.downcast_ref(), None | Some(Error::Topic { .. })) {
                    return Err(error);
                }
                self.known.insert(name.to_owned(), Err(error.to_string()));
            }
        }
        Ok(self.known[name].as_ref().map(Topic::partitions_count).map_err(String::clone))
    }

    /// `None` if the settings cannot be read.
    pub async fn settings(&mut self, name: &str) -> Option<TopicSettings> {
        if !self.settings.contains_key(name) {
            self.settings.insert(name.to_owned(), TopicSettings::of(&self.admin, name).await);
        }
        self.settings[name]
    }

    pub async fn placement(&mut self, name: &str) -> Option<KeyPlacement> {
        if !self.placements.contains_key(name) {
            self.placements.insert(name.to_owned(), KeyPlacement::of(&self.client, name).await);
        }
        self.placements[name]
    }

    /// `None` if the topic is known not to be compacted.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn current_values(&mut self, name: &str) -> Result<Option<&mut CurrentValues>> {
        if !self.values.contains_key(name) && self.settings(name).await.is_none_or(|it| it.is_compacted) {
            self.values.entry(name.to_owned()).or_default().catch_up(&self.client, name).await?;
        }
        Ok(self.values.get_mut(name))
    }

    /// Adds the values that were written while the plan was made and confirmed.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn catch_up(&mut self) -> Result<()> {
        for (name, values) in &mut self.values {
            values.catch_up(&self.client, name).await?;
        }
        Ok(())
    }

    /// The first of these topics that is known to have been deleted since it was looked up.
    pub async fn find_deleted<'a>(&self, names: impl Iterator<Item = &'a String>) -> Option<&'a String> {
        for name in names {
            let Err(error) = tokio::time::timeout(PATIENCE, self.check_unchanged(name)).await.ok()? else {
                continue;
            };
            let code = error.downcast_ref::<Error>().and_then(Error::code);
            if error.is::<NotFound>() || code == Some(ErrorCode::UnknownTopicOrPartition) {
                return Some(name);
            }
        }
        None
    }

    /// # Errors
    /// The topic was deleted or recreated since it was looked up.
    pub async fn check_unchanged(&self, name: &str) -> Result<()> {
        let id = self.admin.describe_topic(name).await?.id;
        if !matches!(self.known.get(name), Some(Ok(known)) if known.id == id) {
            bail!(NotFound(format!("topic {name} was deleted and created again during the replay")));
        }
        Ok(())
    }
}
