//! Starts reading newly assigned partitions, and stays in the group while their positions are looked up.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use tokio::time::{Instant, sleep};

use super::Member;
use crate::committed::{self, FetchedOffsets, OffsetAndEpoch};
use crate::consumer::{Start, StartAt};
use crate::error::Error;
use crate::offsets::{self, FoundOffset, Position, TopicPartition};
use crate::retry::{Backoff, FailureStreak, Retries};

/// Time limit for looking up where partitions start: one of them may have no leader.
const FIND_MAX: Duration = Duration::from_secs(2);
/// Time limit for committing that.
const COMMIT_MAX: Duration = Duration::from_secs(5);

impl Member {
    /// Gives up partitions that are no longer assigned, and starts new ones. Returns true when the member has to join
    /// again.
    pub(super) async fn apply_assignment(&mut self, assigned: Vec<TopicPartition>) -> Result<bool, Error> {
        let gone = self.owned.iter().any(|place| !assigned.contains(place));
        if gone {
            self.revoke(|place| !assigned.contains(place)).await;
        }
        // A static member that returns has its old partitions, but topics may have got more since. Requested first,
        // since the next rebalance would hide it.
        let may_be_back = self.known_counts.is_empty() && self.options.instance.is_some();
        let assigned_counts = match self.options.consumer.start_at {
            StartAt::End if may_be_back => self.assigned_counts().await,
            _ => None,
        };
        let is_back = assigned_counts.is_some();
        self.known_counts.extend(assigned_counts.unwrap_or_default());
        self.start_assigned(assigned).await?;
        if !is_back {
            let there = self.counts.iter().filter(|(_, count)| **count > 0);
            self.known_counts.extend(there.map(|(topic, count)| (topic.clone(), *count)));
        }
        Ok(gone && self.options.is_cooperative())
    }

    /// Starts those of the assigned partitions that are new, and tells the listener even if there are none.
    pub(super) async fn start_assigned(&mut self, mut assigned: Vec<TopicPartition>) -> Result<(), Error> {
        assigned.retain(|place| !self.owned.contains(place));
        let has_begun = self.start_partitions(assigned).await?;
        if self.owned.is_empty() && self.unauthorized.is_empty() {
            // An empty assignment has a known lag.
            self.handle.consumer.add(&[]);
        }
        if let Some(listener) = &self.options.listener
            && !has_begun
        {
            listener.assigned(&[]);
        }
        Ok(())
    }

    /// Starts reading partitions at the committed offsets; false when there are none. Those whose offset must not be
    /// read are tried again later.
    pub(super) async fn start_partitions(&mut self, mut fresh: Vec<TopicPartition>) -> Result<bool, Error> {
        let FetchedOffsets { committed, refused } = self.fetch_committed(&fresh).await?;
        fresh.retain(|place| !refused.contains_key(place));
        self.unauthorized = refused.keys().cloned().collect();
        for error in refused.into_values() {
            self.report_missing(Duration::ZERO, error);
        }
        self.check_topics();
        if fresh.is_empty() {
            return Ok(false);
        }
        let own = match &self.options.listener {
            Some(listener) => self.with_heartbeats(listener.positions(&fresh)).await,
            None => Vec::new(),
        };
        let own = self.look_up(own).await;
        let mut bare = fresh.clone();
        bare.retain(|place| !committed.contains_key(place) && !own.contains_key(place));
        let start_positions = self.commit_start_positions(&bare).await;
        let mut starts = Vec::with_capacity(fresh.len());
        let mut without = Vec::new();
        for place in &fresh {
            let start = match (committed.get(place), self.options.consumer.start_at) {
                _ if own.contains_key(place) => own[place].into(),
                (Some(found), _) => Start::from(found.offset_and_epoch()),
                (None, StartAt::Beginning) => Position::Beginning.into(),
                (None, StartAt::End) => match start_positions.get(place) {
                    Some(position) => Start::from(*position),
                    None => self.known_start(place).into(),
                },
                (None, StartAt::Nowhere) => {
                    without.push(place);
                    continue;
                }
            };
            starts.push((place.clone(), start));
        }
        tracing::info!(group = %self.options.group, partitions = fresh.len(), "assigned");
        if let Some(listener) = &self.options.listener {
            listener.assigned(&fresh);
        }
        self.handle.consumer.add(&starts);
        for place in without {
            let (topic, partition) = (place.topic.to_string(), place.partition);
            self.handle.consumer.add_failed(place, Error::OffsetOutOfRange { topic, partition, offset: -1 });
        }
        self.owned.extend(fresh);
        Ok(true)
    }

    /// Turns the listener's positions into offsets where that is possible now, so that they are fixed before `assigned` is called.
    async fn look_up(&self, wanted: Vec<(TopicPartition, Position)>) -> BTreeMap<TopicPartition, Position> {
        let isolation = self.options.consumer.isolation;
        let found = self
            .with_heartbeats(offsets::find_within(&self.handle.client, &wanted, isolation, FIND_MAX))
            .await;
        let found = found.into_iter().map(|(place, found)| (place, Position::Offset(found.offset)));
        wanted.into_iter().chain(found).collect()
    }

    /// Where [`StartAt::End`] begins: at the first record of a partition that was added to its topic, otherwise at the
    /// end.
    fn known_start(&self, place: &TopicPartition) -> Position {
        match self.known_counts.get(&place.topic) {
            Some(count) if place.partition >= *count => Position::Beginning,
            _ => Position::End,
        }
    }

    /// With [`StartAt::End`], looks up where partitions without a committed offset start, and commits it immediately.
    /// Otherwise another member could get them before the program's first commit, and would skip the records written
    /// meanwhile.
    async fn commit_start_positions(
        &self,
        places: &[TopicPartition],
    ) -> BTreeMap<TopicPartition, OffsetAndEpoch> {
        if places.is_empty() || self.options.consumer.start_at != StartAt::End {
            return BTreeMap::new();
        }
        let wanted: Vec<_> = places.iter().map(|place| (place.clone(), self.known_start(place))).collect();
        let (client, me) = (&self.handle.client, self.handle.committer().clone());
        let find = offsets::find_within(client, &wanted, self.options.consumer.isolation, FIND_MAX);
        let found = self.with_heartbeats(find).await;
        let position =
            |found: FoundOffset| OffsetAndEpoch { offset: found.offset, leader_epoch: found.leader_epoch };
        let positions: Vec<_> = found.into_iter().map(|(place, found)| (place, position(found))).collect();
        let what = format!("committing the start offsets of group {}", self.options.group);
        let (retries, commit) = (Retries::new(what, COMMIT_MAX), committed::commit(client, &me, &positions));
        if let Err(error) = self.with_heartbeats(retries.attempt(commit)).await {
            tracing::warn!(%error, "cannot commit the start offsets of partitions");
        }
        positions.into_iter().collect()
    }

    /// Fetches the committed offsets. While they are not stable, for example during a hanging transaction, this is
    /// retried: joining again would make the whole group rebalance.
    async fn fetch_committed(&mut self, places: &[TopicPartition]) -> Result<FetchedOffsets, Error> {
        if places.is_empty() {
            return Ok(FetchedOffsets::default());
        }
        let (client, group) = (self.handle.client.clone(), self.options.group.clone());
        let consumer = self.handle.consumer.clone();
        let fetched = async {
            let (mut failures, mut backoff) = (FailureStreak::default(), Backoff::default());
            loop {
                match committed::fetch_each(&client, &group, Some(places), true).await {
                    Err(error) if error.is_retriable() => {
                        // `fetch_each` has already retried for `call_max`.
                        if failures.is_news_after(Duration::ZERO) {
                            consumer.raise(error);
                        }
                        sleep(backoff.next()).await;
                    }
                    fetched => return fetched,
                }
            }
        };
        self.until_rebalance(fetched).await?
    }

    /// Runs `work`, and sends heartbeats and commits meanwhile.
    ///
    /// # Errors
    /// When the group is rebalancing or continues without this member.
    async fn until_rebalance<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Error> {
        tokio::select! {
            result = work => Ok(result),
            error = self.heartbeat_until_error() => Err(error),
        }
    }

    /// Sends heartbeats and commits until the group rebalances or continues without this member.
    async fn heartbeat_until_error(&mut self) -> Error {
        let commit_every = self.options.commit_every;
        let mut commit_at = commit_every.map(|pause| Instant::now() + pause);
        loop {
            sleep(self.options.heartbeat_every).await;
            match self.heartbeat().await {
                Ok(true) => {}
                Ok(false) => return Error::group(&self.options.group, ErrorCode::RebalanceInProgress),
                Err(error) => return error,
            }
            if commit_at.is_some_and(|at| at <= Instant::now()) {
                self.commit_done(|_| true).await;
                commit_at = commit_every.map(|pause| Instant::now() + pause);
            }
        }
    }
}
