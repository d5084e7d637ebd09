//! The topics that a replay reads and writes, as they were when it first looked them up.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use ottla_admin::lookups::PATIENCE;
use ottla_client_sdk::{Admin, Error, ErrorCode, Topic};

use crate::failure::NotFound;
use crate::patterns;
use crate::produce::TopicSettings;

/// Maximum number of topic names that are looked up for headers.
const TOPICS_MAX: usize = 1000;

pub struct Topics {
    admin: Admin,
    /// Each topic, or why it cannot be used.
    known: BTreeMap<String, Result<Topic, String>>,
    settings: BTreeMap<String, Option<TopicSettings>>,
}

impl Topics {
    pub fn new(admin: Admin) -> Topics {
        Topics { admin, known: BTreeMap::new(), settings: BTreeMap::new() }
    }

    /// Looks up a topic, and never creates it.
    ///
    /// # Errors
    /// The topic is internal or cannot be described.
    pub async fn require(&mut self, name: &str) -> Result<Topic> {
        let refusal =
            || format!("topic {name} is internal, and replay does not read or write internal topics");
        // Brokers report the schema registry's topic as an ordinary one.
        ensure!(!name.starts_with("__") && name != "_schemas", refusal());
        let topic = self.admin.describe_topic(name).await?;
        ensure!(!patterns::is_internal(&topic), refusal());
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

    pub async fn load_settings(&mut self, name: &str) -> Option<TopicSettings> {
        if !self.settings.contains_key(name) {
            self.settings.insert(name.to_owned(), TopicSettings::of(&self.admin, name).await);
        }
        self.settings(name)
    }

    /// `None` if the settings could not be loaded.
    pub fn settings(&self, name: &str) -> Option<TopicSettings> {
        self.settings.get(name).copied().flatten()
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
