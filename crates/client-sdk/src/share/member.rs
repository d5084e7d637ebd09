//! Keeps a share consumer in its group, and gives each assigned partition to the session with its leader.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Shared, session};
use crate::committed::Committer;
use crate::error::Error;
use crate::heartbeats::{Heartbeats, Subscription, is_removed};
use crate::offsets::TopicPartition;
use crate::retry::{Backoff, FailureStreak, Retries};

/// Runs until `Shared::stop`, then closes the sessions and leaves the group.
pub(super) fn run(shared: Arc<Shared>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut member =
            Member { heartbeats: join(&shared), shared: shared.clone(), sessions: JoinSet::new() };
        tokio::select! {
            _never = async { tokio::join!(member.run(), report_missing_topics(&shared)) } => {}
            () = shared.stop.notified() => {}
        }
        {
            let mut state = shared.state();
            state.is_closing = true;
            state.wake_leaders();
        }
        let (options, what) = (&shared.options.consumer, "sending the last acknowledgements");
        let time = Retries::new(what, options.wait_max + options.client.close_max());
        let closed = time.attempt(async {
            while member.sessions.join_next().await.is_some() {}
            Ok(())
        });
        if let Err(error) = closed.await {
            shared.state().fail_unanswered(error);
        }
        // Without a response, the member is removed when its session ends.
        let _elapsed = timeout(time.left(), member.heartbeats.leave()).await;
    })
}

fn join(shared: &Arc<Shared>) -> Heartbeats {
    let options = &shared.options;
    let me = Committer { member: shared.member.clone(), ..Committer::without_membership(&options.group) };
    let (subscription, shared) = (Subscription::Share { topics: options.topics.clone() }, shared.clone());
    let (client, membership) = (options.consumer.client.clone(), shared.membership.clone());
    let report = move |error| shared.state().raise(error);
    Heartbeats::start(client, subscription, Arc::new(Mutex::new(me)), membership, report)
}

/// The group would wait for them without a word.
async fn report_missing_topics(shared: &Shared) {
    for topic in &shared.options.topics {
        if let Err(error @ Error::Topic { .. }) = shared.options.consumer.client.topic(topic).await {
            shared.state().raise(error);
        }
    }
}

struct Member {
    shared: Arc<Shared>,
    heartbeats: Heartbeats,
    sessions: JoinSet<()>,
}

impl Member {
    async fn run(&mut self) {
        let mut backoff = Backoff::default();
        loop {
            match self.heartbeats.assigned().await {
                Ok(assigned) => {
                    backoff = Backoff::default();
                    self.shared.has_joined.store(true, Ordering::Relaxed);
                    self.heartbeats.release_all_but(&assigned);
                    self.follow_leaders(&assigned.partitions).await;
                }
                Err(error) => {
                    self.shared.membership.note(&error);
                    if !is_removed(&error) {
                        self.shared.state().raise(error);
                    }
                    // Records that the program has stay locked: that does not depend on the membership.
                    self.route(&[]);
                    sleep(backoff.next()).await;
                    if self.heartbeats.has_ended() {
                        self.heartbeats = join(&self.shared);
                    }
                }
            }
        }
    }

    /// Runs until the assignment changes.
    async fn follow_leaders(&mut self, assigned: &[(TopicPartition, Uuid)]) {
        let shared = self.shared.clone();
        let client = &shared.options.consumer.client;
        let mut topics: Vec<Str> = assigned.iter().map(|(place, _)| place.topic.clone()).collect();
        topics.dedup();
        let (mut failures, mut backoff) = (FailureStreak::default(), Backoff::default());
        loop {
            let pause = match self.route(assigned) {
                None => {
                    failures.reset();
                    client.metadata_age_max()
                }
                Some(place) => {
                    if failures.is_news_after(client.call_max()) {
                        shared.state().raise(Error::partition(
                            &place.topic,
                            place.partition,
                            ErrorCode::LeaderNotAvailable,
                        ));
                    }
                    Duration::ZERO
                }
            };
            let refreshed = async {
                // Either is a reason to look.
                let _elapsed = timeout(pause, shared.misdirected.notified()).await;
                sleep(backoff.next()).await;
                client.refresh(&topics, false, client.call_max()).await
            };
            // Both are cancel-safe.
            tokio::select! {
                () = self.heartbeats.changed() => return,
                refreshed = refreshed => if let Err(error) = refreshed {
                    tracing::debug!(%error, "cannot look up the leaders of a share group's partitions");
                },
            }
        }
    }

    /// Tells the sessions what to fetch. Returns a partition that has no leader, if there is one.
    fn route<'a>(&mut self, assigned: &'a [(TopicPartition, Uuid)]) -> Option<&'a TopicPartition> {
        let cluster = self.shared.options.consumer.client.cluster();
        let mut state = self.shared.state();
        state.assignment = assigned.iter().map(|(place, _)| place.clone()).collect();
        state.assignment.sort();
        state.leaders.values_mut().for_each(|leader| leader.partitions.clear());
        let mut leaderless = None;
        for (place, id) in assigned {
            let topic = cluster.topic(&place.topic, Duration::MAX).filter(|topic| topic.id == *id);
            let Some(broker) = topic.and_then(|topic| topic.partition(place.partition)?.leader) else {
                leaderless = Some(place);
                continue;
            };
            if !state.leaders.contains_key(&broker) {
                self.sessions.spawn(session::run(self.shared.clone(), broker));
            }
            state.leader(broker).partitions.insert((*id, place.partition), place.clone());
        }
        state.wake_leaders();
        leaderless
    }
}
