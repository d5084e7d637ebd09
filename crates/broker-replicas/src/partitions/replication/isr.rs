//! Sends ISR proposals of leaders to the controller, in one AlterPartition request after the other, and ticks leaders so that they detect
//! slow followers.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::replica::{HandoverAnswer, Objection, Proposal, ProposalAnswer, ProposalError};
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerState, RequestPartitionData, RequestTopicData,
    ResponsePartitionData,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Uuid};
use tokio::time::Instant;

use super::{Shared, clock};
use crate::partitions::topics::Topics;

/// Interval of ticks for leaders with a follower that lags.
const TICK: Duration = Duration::from_millis(100);
/// Pause before a request whose outcome is unknown is sent again.
const AGAIN: Duration = Duration::from_millis(100);

/// The errors which show that the leader epoch of a proposal has ended. A repeated proposal gets the second one.
const LEADER_CHANGED: [i16; 2] = [ErrorCode::NewLeaderElected.code(), ErrorCode::FencedLeaderEpoch.code()];

/// The controller's response, or the error code if it could not be asked.
pub type IsrAnswer<'a> = Pin<Box<dyn Future<Output = Result<AlterPartitionResponse, ErrorCode>> + Send + 'a>>;

/// Access to the controller.
pub trait IsrController: Send + Sync {
    /// Sends AlterPartition.
    fn alter_partition(&self, request: AlterPartitionRequest) -> IsrAnswer<'_>;
}

impl IsrController for ControllerClient {
    fn alter_partition(&self, request: AlterPartitionRequest) -> IsrAnswer<'_> {
        Box::pin(ControllerClient::alter_partition(self, request))
    }
}

type Proposed = Vec<(Arc<Partition>, Proposal)>;

/// Sends proposals, one request at a time, until the stop.
pub(super) async fn propose(shared: Arc<Shared>, controller: Arc<dyn IsrController>) {
    loop {
        tokio::select! {
            () = shared.observer.outbox.proposed() => {}
            () = shared.stop.cancelled() => return,
        }
        let proposed = shared.observer.outbox.take_proposals();
        if proposed.is_empty() {
            continue;
        }
        let request = request(&shared, &proposed);
        let answer = tokio::select! {
            answer = controller.alter_partition(request) => answer,
            () = shared.stop.cancelled() => return,
        };
        let answers = answers_of(&answer);
        let image = shared.image.borrow().clone();
        let serving = |id| image.serving_epoch(id);
        let mut is_unknown = false;
        for (partition, proposal) in proposed {
            let key = (partition.key().topic_id, partition.key().index);
            let response = answers.get(&key);
            let answer = response.map_or(Err(ProposalError::Unknown), |it| answer_of(it));
            if response.is_some_and(|it| LEADER_CHANGED.contains(&it.error_code)) {
                report_handover(&shared, &partition, &proposal);
            }
            is_unknown |= answer == Err(ProposalError::Unknown);
            partition.as_leader().handle_proposal_answer(&proposal, answer, &serving, clock::steady_ms());
        }
        if is_unknown {
            tracing::debug!(error = ?answer.err(), "the outcome of a proposed ISR change is not known");
            tokio::select! {
                () = tokio::time::sleep(AGAIN) => {}
                () = shared.stop.cancelled() => return,
            }
        }
    }
}

/// Logs a change of the leader that needs the operator's attention.
fn report_handover(shared: &Shared, partition: &Partition, proposal: &Proposal) {
    match proposal.successor_of(shared.me).zip(proposal.objection) {
        Some((successor, Objection::CommittedRecords)) => tracing::warn!(
            partition = %partition.key(),
            %successor,
            "handing over the leadership: a follower has committed records that this replica lacks; unless this machine has lost power, check its disk"
        ),
        // This is normal after a restart of the whole cluster: the last leader may have records that were never committed.
        Some((successor, Objection::LongerLog)) => tracing::info!(
            partition = %partition.key(),
            %successor,
            "handing over the leadership to a follower that has a longer log"
        ),
        None => {}
    }
    if let Some(HandoverAnswer { next_leader, lost }) =
        proposal.handover.as_ref().filter(|it| !it.lost.is_empty())
    {
        shared.metrics.replication.handover_lost_records.add(lost.end.0.abs_diff(lost.start.0));
        tracing::warn!(
            partition = %partition.key(),
            successor = %next_leader,
            first_offset = lost.start.0,
            last_offset = lost.end.0 - 1,
            "records that were written with acks=0 or acks=1 are lost: this broker had to hand over the partition, and no replica \
             fetched them in time"
        );
    }
}

fn request(shared: &Shared, proposed: &Proposed) -> AlterPartitionRequest {
    let mut topics: BTreeMap<Uuid, RequestTopicData> = BTreeMap::new();
    for (partition, proposal) in proposed {
        let key = partition.key();
        let member = |(id, epoch): &(BrokerId, i64)| BrokerState {
            broker_id: id.0,
            broker_epoch: *epoch,
            ..BrokerState::default()
        };
        let topic = topics
            .entry(key.topic_id)
            .or_insert_with(|| RequestTopicData { topic_id: key.topic_id, ..RequestTopicData::default() });
        topic.partitions.push(RequestPartitionData {
            partition_index: key.index,
            leader_epoch: proposal.leader_epoch.0,
            partition_epoch: proposal.partition_epoch,
            new_isr_with_epochs: proposal.isr.iter().map(member).collect(),
            next_leader: proposal.handover.as_ref().map_or(-1, |it| it.next_leader.0),
            ..RequestPartitionData::default()
        });
    }
    AlterPartitionRequest {
        broker_id: shared.me.0,
        broker_epoch: shared.broker_epoch(),
        topics: topics.into_values().collect(),
        ..AlterPartitionRequest::default()
    }
}

type Answers<'a> = BTreeMap<(Uuid, i32), &'a ResponsePartitionData>;

fn answers_of(answer: &Result<AlterPartitionResponse, ErrorCode>) -> Answers<'_> {
    let Ok(response) = answer else { return Answers::new() };
    if response.error_code != 0 {
        return Answers::new();
    }
    let all = response.topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| (topic.topic_id, p)));
    all.map(|(topic_id, partition)| ((topic_id, partition.partition_index), partition)).collect()
}

/// The outcome of a proposal by its error code. Codes that are not listed leave it unknown.
fn answer_of(partition: &ResponsePartitionData) -> Result<ProposalAnswer, ProposalError> {
    match ErrorCode::from_code(partition.error_code) {
        Some(ErrorCode::None) => Ok(ProposalAnswer {
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            partition_epoch: partition.partition_epoch,
            isr: partition.isr.iter().copied().map(BrokerId).collect(),
        }),
        Some(ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted | ErrorCode::InvalidRequest) => {
            Err(ProposalError::Refused)
        }
        Some(
            ErrorCode::FencedLeaderEpoch | ErrorCode::InvalidUpdateVersion | ErrorCode::NewLeaderElected,
        ) => Err(ProposalError::Stale),
        // That includes an unknown topic or partition: a controller that was replaced may not know it yet.
        _ => Err(ProposalError::Unknown),
    }
}

/// Ticks the partitions that request it, until the stop. When a broker serves again, it ticks all under-replicated partitions.
pub(super) async fn tick(shared: Arc<Shared>, topics: Arc<Topics>) {
    let mut ticking: Vec<Arc<Partition>> = Vec::new();
    let mut images = shared.image.clone();
    // The value of `served_anew_at` for which under-replicated partitions were ticked last.
    let mut looked_at = -1;
    // Images may arrive more often than ticks are due, and must not delay them.
    let mut next = Instant::now();
    loop {
        let is_due = tokio::select! {
            () = shared.observer.outbox.ticks_wanted(), if ticking.is_empty() => true,
            () = tokio::time::sleep_until(next), if !ticking.is_empty() => true,
            changed = images.changed() => {
                if changed.is_err() {
                    return;
                }
                false
            }
            () = shared.stop.cancelled() => return,
        };
        let image = images.borrow_and_update().clone();
        let served_at = shared.served_anew_at.load(Ordering::Relaxed);
        // The value may belong to the next image, which is about to be published.
        if looked_at < served_at && served_at <= image.index() {
            looked_at = served_at;
            ticking.extend(under_replicated(&topics));
            // Each partition must be in the list only once.
            ticking.sort_by_key(Arc::as_ptr);
            ticking.dedup_by(|one, other| Arc::ptr_eq(one, other));
        } else if !is_due {
            continue;
        }
        next = Instant::now() + TICK;
        ticking.extend(shared.observer.outbox.take_ticking());
        report_progress_of_successors(&shared, &image, &ticking);
        let serving = |id| image.serving_epoch(id);
        let steady_ms = clock::steady_ms();
        ticking.retain(|partition| partition.as_leader().tick(&serving, steady_ms));
    }
}

/// Tells the leaders that have to hand over when their successors were last sent records.
fn report_progress_of_successors(shared: &Shared, image: &MetadataImage, partitions: &[Arc<Partition>]) {
    for partition in partitions {
        let request = image.partition(partition.key().topic_id, partition.key().index).map(|it| &it.handover);
        for id in request.iter().filter(|it| it.is_required).flat_map(|it| &it.successors) {
            let served_ms = shared.served_ms().get(id).copied();
            if let Some(at_ms) = served_ms {
                partition.as_leader().handle_follower_served(*id, at_ms);
            }
        }
    }
}

fn under_replicated(topics: &Topics) -> Vec<Arc<Partition>> {
    let mut found = Vec::new();
    for topic in topics.all() {
        let partitions = topic.partitions().map(|(_, partition)| partition);
        found.extend(partitions.filter(|partition| partition.as_leader().is_under_replicated()).cloned());
    }
    found
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use ottla_broker_node::config::{BrokerConfig, StaticSettings};
    use ottla_cluster::image::{MetadataDelta, MetadataRecord};
    use ottla_cluster::replica::FollowerFetch;
    use ottla_partition::read::ReadLimits;
    use ottla_protocol::generated::records::{
        BrokerRegistrationChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
    };
    use ottla_protocol::ids::Offset;
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_transport::client::Credentials;
    use tokio::sync::watch;

    use super::*;
    use crate::disks::logs::fixtures;
    use crate::disks::logs::fixtures::DIRECTORY;
    use crate::partitions::reconciler::Reconciler;
    use crate::partitions::replication::Replication;

    const TOPIC: Uuid = Uuid([7; 16]);
    /// Epoch of both brokers.
    const BROKER_EPOCH: i64 = 3;

    /// Broker 1, with the metadata that it has applied.
    struct Node {
        image: MetadataImage,
        publish: watch::Sender<Arc<MetadataImage>>,
        reconciler: Reconciler,
        replication: Arc<Replication>,
        topics: Arc<Topics>,
    }

    impl Node {
        fn new() -> Self {
            let config = Arc::new(BrokerConfig::from_settings(StaticSettings::default()).unwrap());
            let observer = fixtures::observer(fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]));
            let (publish, images) = watch::channel(Arc::default());
            let (me, topics) = (BrokerId(config.node_id), Arc::<Topics>::default());
            let listener = config.inter_broker_listener.clone();
            let credentials = Credentials::default();
            let replication = Replication::new(
                config.replication.clone(),
                me,
                listener,
                credentials,
                observer.clone(),
                images,
                Arc::new(ottla_broker_clients::metrics::Metrics::new()),
            );
            let reconciler =
                Reconciler::new(config, topics.clone(), observer, Vec::new(), replication.clone());
            Self { image: MetadataImage::default(), publish, reconciler, replication, topics }
        }

        fn apply(&mut self, records: &[MetadataRecord]) {
            let mut delta = MetadataDelta::default();
            for record in records {
                self.image.apply(record, &mut delta).unwrap();
            }
            self.image.set_index(self.image.index() + 1);
            self.reconciler.apply(&self.image, &delta);
            self.publish.send_replace(Arc::new(self.image.clone()));
        }
    }

    fn broker(broker_id: i32) -> MetadataRecord {
        let broker_epoch = BROKER_EPOCH;
        RegisterBrokerRecord { broker_id, broker_epoch, fenced: false, ..Default::default() }.into()
    }

    /// Fences broker 2 (1), or unfences it (-1).
    fn fencing(fenced: i8) -> MetadataRecord {
        let (broker_id, broker_epoch) = (2, BROKER_EPOCH);
        BrokerRegistrationChangeRecord { broker_id, broker_epoch, fenced, ..Default::default() }.into()
    }

    #[tokio::test]
    async fn a_follower_that_was_fenced_between_two_looks_joins_the_isr_of_an_idle_partition() {
        let mut node = Node::new();
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() };
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id: TOPIC,
            replicas: vec![1, 2],
            isr: vec![1],
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: vec![DIRECTORY.1, Uuid([2; 16])],
            ..PartitionRecord::default()
        };
        node.apply(&[broker(1), broker(2), topic.into(), partition.into()]);
        let shared = node.replication.shared.clone();
        let mut ticks = pin!(tick(shared.clone(), node.topics.clone()));
        let mut context = Context::from_waker(Waker::noop());
        assert!(ticks.as_mut().poll(&mut context).is_pending());

        node.apply(&[fencing(1)]);
        let partition = node.topics.get(TOPIC).unwrap().partition(0).unwrap().clone();
        let fetch = FollowerFetch {
            id: BrokerId(2),
            broker_epoch: BROKER_EPOCH,
            leader_epoch: LeaderEpoch(0),
            offset: Offset(0),
            last_epoch: LeaderEpoch::NONE,
            log_start: Offset(0),
            objection: None,
        };
        let limits = ReadLimits { max_bytes: 1, at_least_one_batch: true };
        let serving = |id| node.replication.serving_epoch(id);
        partition.as_leader().read_for_follower(&fetch, limits, &serving, clock::now()).unwrap();
        assert_eq!(serving(BrokerId(2)), None);
        node.apply(&[fencing(-1)]);
        assert_eq!(node.replication.serving_epoch(BrokerId(2)), Some(BROKER_EPOCH));
        assert!(shared.observer.outbox.take_proposals().is_empty(), "it was fenced when it had caught up");

        assert!(ticks.as_mut().poll(&mut context).is_pending());
        let proposed = shared.observer.outbox.take_proposals();
        let proposed: Vec<_> = proposed.into_iter().map(|(_, proposal)| proposal.isr).collect();
        assert_eq!(proposed, [[(BrokerId(1), BROKER_EPOCH), (BrokerId(2), BROKER_EPOCH)]]);
    }

    #[test]
    fn what_had_no_effect_for_certain_is_told_from_what_nobody_knows() {
        let of = |code: ErrorCode| {
            answer_of(&ResponsePartitionData { error_code: code.code(), ..ResponsePartitionData::default() })
                .map(|_| ())
        };
        assert_eq!(of(ErrorCode::None), Ok(()));
        assert_eq!(of(ErrorCode::IneligibleReplica), Err(ProposalError::Refused));
        assert_eq!(of(ErrorCode::InvalidUpdateVersion), Err(ProposalError::Stale));
        assert_eq!(of(ErrorCode::NotController), Err(ProposalError::Unknown));
        assert_eq!(of(ErrorCode::UnknownTopicId), Err(ProposalError::Unknown));
        assert!(answers_of(&Err(ErrorCode::RequestTimedOut)).is_empty(), "no proposal has an answer");
    }
}
