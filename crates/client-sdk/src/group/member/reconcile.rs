//! A member with the consumer protocol (KIP-848): the coordinator assigns, and the member follows. Heartbeats have a
//! task of their own, since there is no phase in which they pause.

use super::Member;
use crate::error::Error;
use crate::group::calls::millis;
use crate::heartbeats::{Heartbeats, Subscription, new_member_id};
use crate::offsets::TopicPartition;

impl Member {
    /// Runs from one assignment to the next.
    pub(super) async fn run_assignment(&mut self) -> Result<(), Error> {
        self.update_subscription().await?;
        self.count_subscribed().await?;
        self.note_first_counts(self.counts.clone());
        match &self.heartbeats {
            Some(heartbeats) => heartbeats.resubscribe(self.subscription()),
            None => self.heartbeats = Some(self.start_heartbeats()),
        }
        let assigned = self.heartbeats.as_mut().expect("just started").assigned().await?;
        let places: Vec<TopicPartition> =
            assigned.partitions.iter().map(|(place, _)| place.clone()).collect();
        self.note_first_counts(self.counted(places.iter().map(|place| &place.topic)));
        self.revoke(|place| !places.contains(place)).await;
        // Before new partitions are started, which may have to wait for a transaction.
        self.heartbeats.as_ref().expect("just started").release_all_but(&assigned);
        self.start_assigned(places).await?;
        self.heartbeat_loop().await
    }

    /// Later counts are of no use: a partition that was added may be assigned many assignments later.
    fn note_first_counts(&mut self, counts: impl IntoIterator<Item = (crate::Str, i32)>) {
        for (topic, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            self.known_counts.entry(topic).or_insert(count);
        }
    }

    fn subscription(&self) -> Subscription {
        Subscription::Consumer {
            topics: self.topics.clone(),
            // Only an empty pattern removes an earlier one.
            pattern: self
                .has_had_pattern
                .then(|| self.options.subscribed.pattern.clone().unwrap_or_default()),
            assignor: self.options.server_assignor.clone(),
            rebalance_ms: millis(self.options.rebalance_max),
            rack: self.options.consumer.rack.clone(),
        }
    }

    fn start_heartbeats(&self) -> Heartbeats {
        let mut me = self.handle.committer();
        if me.member.is_empty() {
            me.member = new_member_id();
        }
        let (handle, consumer) = (&self.handle, self.handle.consumer.clone());
        Heartbeats::start(
            handle.client.clone(),
            self.subscription(),
            handle.committer.clone(),
            handle.condition.membership.clone(),
            move |error| consumer.raise(error),
        )
    }
}

/// Waits until the coordinator has something new for a member with the consumer protocol. Cancel-safe.
pub(super) async fn reassigned(heartbeats: Option<&Heartbeats>) {
    match heartbeats {
        Some(heartbeats) => heartbeats.changed().await,
        None => std::future::pending().await,
    }
}
