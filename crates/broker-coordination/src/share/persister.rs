//! The way to the stored state of share partitions, whichever broker coordinates it.

use std::sync::Arc;

use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::share::state::{Operation, Reply};
use ottla_cluster::share::{SharePartitionKey, ShareState};
use ottla_cluster::topic_name::SHARE_STATE_TOPIC;
use ottla_protocol::generated::{
    ErrorCode, delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use ottla_protocol::ids::BrokerId;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::state_messages::{Asked, write_data};
use crate::limits::{SHARE_STATE_ASKED_MAX, SHARE_STATE_RETRY_MAX, SHARE_STATE_RETRY_PAUSE};
use crate::peers::{Peers, Queues};
use crate::shards::share_state::{ShareStates, coordinator_of};

/// Asks share coordinators. A change is answered when it is committed; after an error it may still take effect.
pub struct Persister {
    partitions: Arc<Partitions>,
    controller: ControllerClient,
    own: Arc<ShareStates>,
    initializations: Queues<Asked<initialize::PartitionData>>,
    reads: Queues<Asked<read::PartitionData>>,
    writes: Queues<Asked<write::PartitionData>>,
    deletions: Queues<Asked<delete::PartitionData>>,
    summaries: Queues<Asked<summary::PartitionData>>,
}

impl Persister {
    pub fn new(
        partitions: Arc<Partitions>,
        controller: ControllerClient,
        own: Arc<ShareStates>,
        peers: &Arc<Peers>,
    ) -> Arc<Self> {
        Arc::new(Self {
            partitions,
            controller,
            own,
            initializations: Queues::new(peers.clone()),
            reads: Queues::new(peers.clone()),
            writes: Queues::new(peers.clone()),
            deletions: Queues::new(peers.clone()),
            summaries: Queues::new(peers.clone()),
        })
    }

    /// The state, which earlier leaders cannot change from now on.
    ///
    /// # Errors
    /// INVALID_REQUEST if the group's coordinator has not initialized it, FENCED_LEADER_EPOCH, and those of [`Self::ask`].
    pub async fn read(&self, key: &SharePartitionKey, leader_epoch: i32) -> Result<ShareState, ErrorCode> {
        let state = self.ask(key, Operation::Read { leader_epoch }).await?.state;
        // The response of another broker does not have the count.
        Ok(ShareState { delivery_complete_count: state.complete_in_batches(), ..state })
    }

    /// # Errors
    /// FENCED_STATE_EPOCH if the state was reset or deleted since it was read, FENCED_LEADER_EPOCH, and those of [`Self::ask`].
    pub async fn write(
        &self,
        key: &SharePartitionKey,
        leader_epoch: i32,
        changed: ShareState,
    ) -> Result<(), ErrorCode> {
        self.ask(key, Operation::Write { leader_epoch, changed }).await.map(drop)
    }

    /// Has `__share_group_state` created, unless it exists. If that fails, there is no coordinator.
    pub async fn create_topic(&self) {
        if self.partitions.image().topic_by_name(SHARE_STATE_TOPIC).is_none() {
            self.controller.auto_create(vec![SHARE_STATE_TOPIC.into()], &self.partitions.config.fixed).await;
        }
    }

    /// Tries for [`SHARE_STATE_RETRY_MAX`] while the coordinator moves, loads, or does not know the partition yet.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE after that time, UNKNOWN_TOPIC_OR_PARTITION if the topic is deleted, and what the machine refuses.
    pub async fn ask(&self, key: &SharePartitionKey, operation: Operation) -> Reply {
        let (deadline, mut pause) = (Instant::now() + SHARE_STATE_RETRY_MAX, SHARE_STATE_RETRY_PAUSE);
        loop {
            let image = self.partitions.image();
            if operation != Operation::Delete && image.partition(key.topic_id, key.partition).is_none() {
                return Err(ErrorCode::UnknownTopicOrPartition);
            }
            match self.ask_once(&image, key, &operation).await {
                Err(
                    ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnsupportedVersion,
                ) => {}
                reply => return reply,
            }
            if Instant::now() + pause >= deadline {
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(SHARE_STATE_RETRY_MAX / 20);
        }
    }

    /// [`Self::ask`] for many, with the replies in their order. What is not answered by the deadline has COORDINATOR_NOT_AVAILABLE.
    pub async fn ask_all(
        self: &Arc<Self>,
        all: Vec<(SharePartitionKey, Operation)>,
        deadline: Instant,
    ) -> Vec<Reply> {
        let mut replies = vec![Err(ErrorCode::CoordinatorNotAvailable); all.len()];
        let (mut waiting, mut asked) = (all.into_iter().enumerate(), JoinSet::new());
        loop {
            for (at, (key, operation)) in waiting.by_ref().take(SHARE_STATE_ASKED_MAX - asked.len()) {
                let persister = self.clone();
                asked.spawn(async move { (at, persister.ask(&key, operation).await) });
            }
            let Ok(Some(Ok((at, reply)))) = timeout_at(deadline, asked.join_next()).await else {
                return replies;
            };
            replies[at] = reply;
        }
    }

    async fn ask_once(&self, image: &MetadataImage, key: &SharePartitionKey, operation: &Operation) -> Reply {
        fn asked<D>(key: &SharePartitionKey, data: D) -> Asked<D> {
            Asked { key: key.clone(), data, batch_count: 0 }
        }
        let broker = coordinator_of(image, key).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        if broker == BrokerId(self.partitions.config.node_id) {
            if matches!(operation, Operation::Read { .. } | Operation::Summarize) {
                self.own.await_standing(&self.controller).await;
            }
            return self.own.ask(image, key.clone(), operation.clone()).ready().await;
        }
        match *operation {
            Operation::Initialize { state_epoch, start_offset } => {
                let data = initialize::PartitionData { state_epoch, start_offset, ..Default::default() };
                self.initializations.ask(broker, asked(key, data)).await
            }
            Operation::Read { leader_epoch } => {
                self.reads
                    .ask(broker, asked(key, read::PartitionData { leader_epoch, ..Default::default() }))
                    .await
            }
            Operation::Write { leader_epoch, ref changed } => {
                let asked = Asked {
                    batch_count: changed.batches.len(),
                    ..asked(key, write_data(leader_epoch, changed))
                };
                self.writes.ask(broker, asked).await
            }
            Operation::Delete => {
                self.deletions.ask(broker, asked(key, delete::PartitionData::default())).await
            }
            Operation::Summarize => {
                self.summaries.ask(broker, asked(key, summary::PartitionData::default())).await
            }
        }
    }

    /// See [`ShareStates::remove_deleted_topics`].
    pub fn remove_deleted_topics(&self) {
        self.own.remove_deleted_topics(|| self.partitions.image());
    }
}
