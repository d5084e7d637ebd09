//! The topics of a member: which it subscribes to, how many partitions they have, and which are missing.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;
use tokio::time::Instant;

use super::Member;
use crate::error::Error;
use crate::retry::Backoff;

impl Member {
    /// Takes over the program's latest subscription.
    pub(super) async fn update_subscription(&mut self) -> Result<(), Error> {
        self.options.subscribed = self.subscribed.borrow_and_update().clone();
        self.has_had_pattern |= self.options.subscribed.pattern.is_some();
        self.topics = self.subscribed_topics().await?;
        Ok(())
    }

    async fn subscribed_topics(&self) -> Result<Vec<Str>, Error> {
        self.with_heartbeats(self.options.subscribed.topics(&self.handle.client, self.options.protocol)).await
    }

    /// The reason to join again, if the topics have changed.
    pub(super) async fn change_of_topics(&mut self, now: Instant) -> Result<Option<&'static str>, Error> {
        // This is called every second while a topic is missing, which is too often to list all topics.
        if now - self.matched_at >= self.handle.client.metadata_age_max() {
            if self.subscribed_topics().await? != self.topics {
                return Ok(Some("its pattern matches other topics"));
            }
            self.matched_at = now;
        }
        let counts = self.count_partitions(self.counts.keys().cloned()).await?;
        Ok((counts != self.counts).then_some("a topic has more partitions"))
    }

    pub(super) async fn count_subscribed(&mut self) -> Result<(), Error> {
        match self.with_heartbeats(self.handle.client.ensure_topics(&self.topics)).await {
            // The other topics are read all the same.
            Err(error @ Error::Topic { .. }) => self.report_missing(Duration::ZERO, error),
            seen => seen?,
        }
        self.counts = self.counted(&self.topics);
        Ok(())
    }

    /// Requests the partition counts of topics.
    pub(super) async fn count_partitions(
        &self,
        topics: impl IntoIterator<Item = Str>,
    ) -> Result<BTreeMap<Str, i32>, Error> {
        let topics: Vec<Str> = topics.into_iter().collect();
        match self.with_heartbeats(self.handle.client.ensure_topics(&topics)).await {
            // The other topics are read all the same.
            Ok(()) | Err(Error::Topic { .. }) => Ok(self.counted(&topics)),
            Err(error) => Err(error),
        }
    }

    /// The cached partition counts of topics; 0 for those that do not exist yet.
    pub(super) fn counted<'a>(&self, topics: impl IntoIterator<Item = &'a Str>) -> BTreeMap<Str, i32> {
        let cluster = self.handle.client.cluster();
        let count =
            |topic: &Str| cluster.topic(topic, Duration::MAX).map_or(0, |known| known.partitions_count());
        topics.into_iter().map(|topic| (topic.clone(), count(topic))).collect()
    }

    /// Reports each missing topic to the program once.
    pub(super) fn report_missing_topics(&mut self) {
        for topic in self.options.subscribed.names.clone() {
            if self.counts.get(&topic).is_none_or(|count| *count == 0) {
                let error = Error::topic(&topic, ErrorCode::UnknownTopicOrPartition);
                self.report_missing(self.handle.client.unknown_topic_max(), error);
            } else if self.unauthorized.iter().all(|place| place.topic != topic) {
                self.missing_topics.remove(&topic);
            }
        }
        self.check_topics();
    }

    /// Lets the member's health recover when all topics that it subscribes to can be read.
    pub(super) fn check_topics(&self) {
        let is_missing = |topic| self.counts.get(topic) == Some(&0);
        if self.unauthorized.is_empty() && !self.options.subscribed.names.iter().any(is_missing) {
            self.handle.condition.topics.clear();
        }
    }

    /// Reports a topic that cannot be read to the program, once and after that has lasted for `limit`.
    pub(super) fn report_missing(&mut self, limit: Duration, error: Error) {
        let (Error::Topic { topic, .. } | Error::Partition { topic, .. }) = &error else { return };
        self.handle.condition.topics.note(&error);
        if self.missing_topics.entry(Str::from(topic)).or_default().is_news_after(limit) {
            self.handle.consumer.raise(error);
        }
    }

    /// When to count again: soon while a topic is missing, since brokers learn of new topics at different times.
    pub(super) fn count_again_after(&self, backoff: &mut Backoff) -> Duration {
        match self.counts.values().any(|count| *count == 0) {
            true => backoff.next(),
            false => self.handle.client.metadata_age_max(),
        }
    }
}
