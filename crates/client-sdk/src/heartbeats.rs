//! Membership in groups whose coordinator assigns the partitions: consumer groups of KIP-848 and share groups
//! (KIP-932). One request joins, stays and leaves, and its answers carry the assignment. What a member does with its
//! partitions is not known here.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, RequestTopicPartitions,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::generated::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::{Message, Str};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::client::{Client, Route};
use crate::committed::Committer;
use crate::coordinator;
use crate::error::{Error, check};
use crate::health::LastFailure;
use crate::offsets::TopicPartition;
use crate::retry::{Backoff, FailureStreak, Retries};

const CONSUMER_HEARTBEAT_VERSIONS: (i16, i16) = (0, 1);
const CONSUMER_HEARTBEAT_PATTERN_VERSIONS: (i16, i16) = (1, 1);
const SHARE_HEARTBEAT_VERSIONS: (i16, i16) = (1, 1);
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// A static member keeps its partitions until its session ends.
const STATIC_LEAVE_EPOCH: i32 = -2;
/// The shortest pause between heartbeats, whatever the coordinator asks for.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// How long the other partitions wait for a topic whose name is not known yet.
const NAMES_MAX: Duration = Duration::from_secs(1);
/// Time limit for leaving. Without an answer the member is removed when its session ends.
pub(crate) const LEAVE_MAX: Duration = Duration::from_secs(5);

/// A topic's id and a partition's index.
pub(crate) type PartitionId = (Uuid, i32);

/// The type of the group, and what the member asks of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Subscription {
    Consumer {
        topics: Vec<Str>,
        pattern: Option<Str>,
        assignor: Option<Str>,
        rebalance_ms: i32,
        rack: Option<Str>,
    },
    Share {
        topics: Vec<Str>,
    },
}

/// Sends heartbeats from joining until the coordinator refuses one, or until it is dropped.
pub(crate) struct Heartbeats {
    sender: Arc<Sender>,
    state: watch::Receiver<State>,
    task: JoinHandle<()>,
}

/// Receivers are only notified when the member has something to do.
#[derive(Default)]
struct State {
    /// `None` until the member has joined.
    assigned: Option<BTreeSet<PartitionId>>,
    /// All that the member may be reading: what it was ever assigned and has not released. If a partition were missing
    /// here while the member is about to start it, the coordinator could give it to another one.
    owned: BTreeSet<PartitionId>,
    /// Whether an assigned topic was left out because its name is not known.
    lacks_names: bool,
    /// Why heartbeats have ended.
    refusal: Option<Error>,
}

struct Sender {
    client: Client,
    subscription: watch::Sender<Subscription>,
    me: Arc<Mutex<Committer>>,
    state: watch::Sender<State>,
    /// Asks for a heartbeat before its time.
    due: Notify,
}

/// The partitions that the coordinator has assigned.
pub(crate) struct Assigned {
    ids: BTreeSet<PartitionId>,
    /// Those whose topic is known, each with its id.
    pub partitions: Vec<(TopicPartition, Uuid)>,
}

struct Answer {
    epoch: i32,
    interval_ms: i32,
    assigned: Option<BTreeSet<PartitionId>>,
}

/// Members choose their own id (KIP-1082).
pub(crate) fn new_member_id() -> Str {
    Str::from(random_uuid().to_string().as_str())
}

pub(crate) fn random_uuid() -> Uuid {
    let random = || u128::from(RandomState::new().hash_one(std::process::id()));
    Uuid((random() << 64 | random()).to_be_bytes())
}

impl Heartbeats {
    /// Joins without partitions, and keeps the member's epoch in `me`. Failures that are retried are noted in
    /// `last_failure`, and `report` gets them once they have lasted for `call_max`.
    pub fn start(
        client: Client,
        subscription: Subscription,
        me: Arc<Mutex<Committer>>,
        last_failure: Arc<LastFailure>,
        report: impl Fn(Error) + Send + 'static,
    ) -> Heartbeats {
        let (state, receiver) = watch::channel(State::default());
        let subscription = watch::Sender::new(subscription);
        let sender = Arc::new(Sender { client, subscription, me, state, due: Notify::new() });
        let task = tokio::spawn(sender.clone().run(last_failure, report));
        Heartbeats { sender, state: receiver, task }
    }

    /// The latest assignment; waits for the first.
    ///
    /// # Errors
    /// The refusal that has ended the heartbeats; errors that keep brokers from answering.
    pub async fn assigned(&mut self) -> Result<Assigned, Error> {
        let ids = {
            let state = self.state.wait_for(|state| state.assigned.is_some() || state.refusal.is_some());
            let state = state.await.expect("the sender is kept");
            state.refusal.clone().map_or(Ok(()), Err)?;
            state.assigned.clone().unwrap_or_default()
        };
        let partitions = name_partitions(&self.sender.client, &ids).await?;
        self.sender.state.send_if_modified(|state| {
            state.lacks_names = partitions.len() < ids.len();
            false
        });
        Ok(Assigned { ids, partitions })
    }

    /// Whether [`Heartbeats::assigned`] has something new to tell.
    pub fn has_changed(&self) -> bool {
        self.state.has_changed().expect("the sender is kept")
    }

    /// Waits until [`Heartbeats::assigned`] has something new to tell. Cancel-safe.
    pub async fn changed(&self) {
        self.state.clone().changed().await.expect("the sender is kept");
    }

    /// Whether the coordinator has refused a heartbeat, so that the member has to join again.
    pub fn has_ended(&self) -> bool {
        self.state.borrow().refusal.is_some()
    }

    /// Tells the coordinator that the member has given up all partitions but these.
    pub fn release_all_but(&self, kept: &Assigned) {
        self.sender.state.send_if_modified(|state| {
            let owned = kept.ids.iter().chain(state.assigned.iter().flatten()).copied().collect();
            if state.owned != owned {
                state.owned = owned;
                self.sender.due.notify_one();
            }
            false
        });
    }

    /// Tells the coordinator of the subscription, if it has changed.
    pub fn resubscribe(&self, subscription: Subscription) {
        if *self.sender.subscription.borrow() != subscription {
            self.sender.subscription.send_replace(subscription);
            self.sender.due.notify_one();
        }
    }

    /// Leaves the group, if the coordinator answers within `LEAVE_MAX`.
    pub async fn leave(mut self) {
        self.task.abort();
        // It has been cancelled, or had ended before.
        let _ended = (&mut self.task).await;
        if self.has_ended() {
            return;
        }
        let me = self.sender.me();
        let epoch = if me.instance.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        let mut retries = Retries::new(format!("leaving group {}", me.group), LEAVE_MAX);
        while let Err(error) = retries.attempt(self.sender.send(&mut None, epoch, false, None)).await {
            if let Err(error) = retries.pause(error).await {
                tracing::debug!(group = %me.group, %error, "cannot tell the group that this member leaves");
                break;
            }
        }
    }
}

impl Drop for Heartbeats {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Sender {
    fn me(&self) -> Committer {
        self.me.lock().expect("no panic under this lock").clone()
    }

    async fn run(self: Arc<Self>, last_failure: Arc<LastFailure>, report: impl Fn(Error)) {
        let (mut coordinator, mut epoch) = (None, JOIN_EPOCH);
        let (mut failures, mut backoff) = (FailureStreak::default(), Backoff::default());
        // What the coordinator knows to be owned. After a failure all is sent again, and then the answer is complete too.
        let mut told: Option<BTreeSet<PartitionId>> = None;
        let mut pause = PAUSE_MIN;
        let mut subscription = self.subscription.subscribe();
        loop {
            if subscription.borrow_and_update().has_changed() {
                (told, pause) = (None, PAUSE_MIN);
            }
            let owned = self.state.borrow().owned.clone();
            let news = (told.as_ref() != Some(&owned)).then_some(&owned);
            match self.send(&mut coordinator, epoch, told.is_none(), news).await {
                Ok(answer) => {
                    (failures, backoff) = Default::default();
                    last_failure.clear();
                    (epoch, told) = (answer.epoch, Some(owned));
                    self.me.lock().expect("no panic under this lock").generation = epoch;
                    self.state.send_if_modified(|state| state.accept(answer.assigned));
                    let interval = Duration::from_millis(answer.interval_ms.try_into().unwrap_or(0));
                    // A new member's partitions are often ready a moment after it has joined.
                    let is_idle = self.state.borrow().owned.is_empty();
                    pause = if is_idle { interval.min(pause * 2) } else { interval }.max(PAUSE_MIN);
                    // Either is a reason for the next heartbeat.
                    let _elapsed = timeout(pause, self.due.notified()).await;
                }
                Err(error) if error.is_retriable() || coordinator::is_coordinator_error(&error) => {
                    (coordinator, told) = (None, None);
                    last_failure.note(&error);
                    if failures.is_news_after(self.client.call_max()) {
                        report(error);
                    }
                    sleep(backoff.next()).await;
                }
                Err(error) => return self.state.send_modify(|state| state.refusal = Some(error)),
            }
        }
    }

    /// Sends one heartbeat. The subscription is only part of a full one.
    async fn send(
        &self,
        coordinator: &mut Option<i32>,
        member_epoch: i32,
        is_full: bool,
        owned: Option<&BTreeSet<PartitionId>>,
    ) -> Result<Answer, Error> {
        let me = self.me();
        let broker = match *coordinator {
            Some(broker) => broker,
            None => *coordinator.insert(coordinator::find(&self.client, &me.group).await?),
        };
        let judge = |code, message: Option<Str>| {
            check(code, |code| match message.filter(|message| !message.is_empty()) {
                Some(message) => Error::Refused {
                    what: format!("group {}", me.group),
                    code,
                    message: Some(message.to_string()),
                },
                None => Error::group(&me.group, code),
            })
        };
        let subscription = self.subscription.borrow().clone();
        match &subscription {
            Subscription::Consumer { topics, pattern, assignor, rebalance_ms, rack } => {
                let owned = owned.map(|owned| {
                    let topics = by_topic(owned.iter().map(|id| (*id, id.1))).into_iter();
                    let topic = |(topic_id, partitions)| RequestTopicPartitions {
                        topic_id,
                        partitions,
                        ..Default::default()
                    };
                    topics.map(topic).collect()
                });
                let request = ConsumerGroupHeartbeatRequest {
                    group_id: me.group.clone(),
                    member_id: me.member.clone(),
                    member_epoch,
                    instance_id: me.instance.clone(),
                    rack_id: rack.clone().filter(|_| is_full),
                    rebalance_timeout_ms: if is_full { *rebalance_ms } else { -1 },
                    subscribed_topic_names: is_full.then(|| topics.clone()),
                    subscribed_topic_regex: pattern.clone().filter(|_| is_full),
                    server_assignor: assignor.clone().filter(|_| is_full),
                    topic_partitions: owned,
                    ..ConsumerGroupHeartbeatRequest::default()
                };
                let versions = match pattern {
                    Some(_) => CONSUMER_HEARTBEAT_PATTERN_VERSIONS,
                    None => CONSUMER_HEARTBEAT_VERSIONS,
                };
                let response: ConsumerGroupHeartbeatResponse = self.call(broker, &request, versions).await?;
                judge(response.error_code, response.error_message)?;
                let assigned = response.assignment.map(|assignment| {
                    ids_of(
                        assignment
                            .topic_partitions
                            .into_iter()
                            .map(|topic| (topic.topic_id, topic.partitions)),
                    )
                });
                Ok(Answer {
                    epoch: response.member_epoch,
                    interval_ms: response.heartbeat_interval_ms,
                    assigned,
                })
            }
            Subscription::Share { topics } => {
                let request = ShareGroupHeartbeatRequest {
                    group_id: me.group.clone(),
                    member_id: me.member.clone(),
                    member_epoch,
                    subscribed_topic_names: is_full.then(|| topics.clone()),
                    ..ShareGroupHeartbeatRequest::default()
                };
                let response: ShareGroupHeartbeatResponse =
                    self.call(broker, &request, SHARE_HEARTBEAT_VERSIONS).await?;
                judge(response.error_code, response.error_message)?;
                let assigned = response.assignment.map(|assignment| {
                    ids_of(
                        assignment
                            .topic_partitions
                            .into_iter()
                            .map(|topic| (topic.topic_id, topic.partitions)),
                    )
                });
                Ok(Answer {
                    epoch: response.member_epoch,
                    interval_ms: response.heartbeat_interval_ms,
                    assigned,
                })
            }
        }
    }

    async fn call<Q: Message + Sync, R: Message + Send>(
        &self,
        broker: i32,
        request: &Q,
        versions: (i16, i16),
    ) -> Result<R, Error> {
        let connection = self.client.connection(broker).await?;
        // Even with a single broker: a dead connection has to be replaced before the session ends.
        self.client.call(Route::Over { connection: &connection, is_impatient: true }, request, versions).await
    }
}

impl State {
    /// Takes the assignment of an answer; returns whether the member has something to do.
    fn accept(&mut self, assigned: Option<BTreeSet<PartitionId>>) -> bool {
        let is_new = assigned.is_some() && assigned != self.assigned;
        if is_new {
            self.owned.extend(assigned.iter().flatten());
            self.assigned = assigned;
        }
        is_new || self.lacks_names
    }
}

/// Whether the group goes on without this member, which can simply join again.
pub(crate) fn is_removed(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch))
}

/// Groups what is sorted by partition as requests have it.
pub(crate) fn by_topic<T>(partitions: impl IntoIterator<Item = (PartitionId, T)>) -> Vec<(Uuid, Vec<T>)> {
    let mut topics: Vec<(Uuid, Vec<T>)> = Vec::new();
    for ((id, _), item) in partitions {
        match topics.last_mut() {
            Some((last, items)) if *last == id => items.push(item),
            _ => topics.push((id, vec![item])),
        }
    }
    topics
}

fn ids_of(topics: impl Iterator<Item = (Uuid, Vec<i32>)>) -> BTreeSet<PartitionId> {
    topics.flat_map(|(id, partitions)| partitions.into_iter().map(move |index| (id, index))).collect()
}

/// Looks up the names of topics. Those that stay unknown are left out: they have been deleted, or brokers lag behind.
async fn name_partitions(
    client: &Client,
    ids: &BTreeSet<PartitionId>,
) -> Result<Vec<(TopicPartition, Uuid)>, Error> {
    let mut patience = Retries::new("looking up assigned topics", NAMES_MAX);
    let mut names = client.cluster().names_by_id();
    loop {
        let unknown: BTreeSet<Uuid> =
            ids.iter().map(|(id, _)| *id).filter(|id| !names.contains_key(id)).collect();
        if unknown.is_empty() {
            break;
        }
        let topic =
            |topic_id| MetadataRequestTopic { topic_id, name: None, ..MetadataRequestTopic::default() };
        let request = MetadataRequest {
            topics: Some(unknown.iter().copied().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        client.request_metadata(request, Retries::new("asking for metadata", client.call_max())).await?;
        names.extend(client.cluster().names_by_id());
        let Some(missing) = unknown.iter().find(|id| !names.contains_key(id)) else { break };
        if let Err(error) =
            patience.pause(Error::topic(&missing.to_string(), ErrorCode::UnknownTopicId)).await
        {
            tracing::warn!(%error, "an assigned topic is not read yet");
            break;
        }
    }
    let named = |(id, partition): &PartitionId| {
        Some((TopicPartition { topic: names.get(id)?.clone(), partition: *partition }, *id))
    };
    Ok(ids.iter().filter_map(named).collect())
}
