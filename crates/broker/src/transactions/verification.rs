//! Before a producer opens a transaction in a partition, the leader makes sure that the coordinator will write a marker there (KIP-890).
//! Otherwise a late batch would open a transaction that nobody ends.

use std::sync::Arc;

use ottla_cluster::image::MetadataImage;
use ottla_cluster::transactions::{Partitions, Producer, Reply, Request, TransactionVersion};
use ottla_partition::Partition;
use ottla_partition::transactions::VerificationGuard;
use ottla_protocol::generated::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;
use tokio::time::Instant;

use super::outcomes::Outcomes;
use crate::clock::now_ms;
use crate::handler_response::HandlerResponse;
use crate::limits::{VERIFICATION_CONNECTIONS, VERIFICATION_RETRY_MAX, VERIFICATION_RETRY_PAUSE};
use crate::peers::{Item, Peers, Queues};
use crate::shards::transactions::{Transactions, coordinator_of, unexpected_reply};

/// What a partition's append needs, or why there must be none. `Ok(None)`: the transaction is open there already.
pub(crate) type Verification = Result<Option<VerificationGuard>, ErrorCode>;

/// Asks coordinators about producers.
pub(crate) struct Verifier {
    me: BrokerId,
    transactions: Arc<Transactions>,
    queues: Queues<AddPartitionsToTxnTransaction>,
}

/// What a coordinator is asked.
struct Question {
    transactional_id: Str,
    producer: Producer,
    version: TransactionVersion,
    partitions: Partitions,
}

impl Verifier {
    pub(crate) fn new(me: BrokerId, transactions: Arc<Transactions>, peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(Self { me, transactions, queues: Queues::new(peers) })
    }

    /// Takes the guards, asks the coordinator about the partitions that need it, and returns one outcome for each partition, in order.
    /// `Now` if none needs it, else `Held`. Codes are the coordinator's or the partition's, and the caller translates them for its API and
    /// version. A coordinator that cannot be reached, or does not know a partition yet, is COORDINATOR_NOT_AVAILABLE.
    pub(crate) fn verify(
        self: &Arc<Self>,
        image: &Arc<MetadataImage>,
        transactional_id: &Str,
        producer: Producer,
        version: TransactionVersion,
        partitions: Vec<Arc<Partition>>,
    ) -> HandlerResponse<Vec<Verification>> {
        let coordinator = coordinator_of(image, transactional_id);
        let (coordinator_epoch, now_ms) = (coordinator.map_or(i32::MAX, |(_, epoch)| epoch.0), now_ms());
        let mut unverified = Partitions::new();
        let begin = |partition: &Arc<Partition>| {
            let begun = partition.begin_verification(producer, version, coordinator_epoch, now_ms);
            let Some(guard) = begun.map_err(|error| error.code())? else { return Ok(None) };
            coordinator.ok_or(ErrorCode::CoordinatorNotAvailable)?;
            let key = partition.key();
            unverified.entry(Str::from(&*key.topic)).or_default().insert(key.index);
            Ok(Some(guard))
        };
        let mut verifications: Vec<Verification> = partitions.iter().map(begin).collect();
        let Some((coordinator, _)) = coordinator.filter(|_| !unverified.is_empty()) else {
            return HandlerResponse::Now(verifications);
        };
        let transactional_id = transactional_id.detached();
        let question = Question { transactional_id, producer, version, partitions: unverified };
        let (verifier, image) = (self.clone(), image.clone());
        HandlerResponse::Held(Box::pin(async move {
            let outcomes = verifier.ask_until_free(&image, coordinator, &question).await;
            for (verification, partition) in verifications.iter_mut().zip(&partitions) {
                if let Ok(Some(_)) = verification
                    && let Err(code) = outcomes.of(&partition.key().topic, partition.key().index)
                {
                    *verification = Err(for_caller(code));
                }
            }
            verifications
        }))
    }

    /// A producer of the new protocol begins its next transaction while the markers of the last one are written. Asking again here takes
    /// less time than the producer's own backoff.
    async fn ask_until_free(
        &self,
        image: &MetadataImage,
        coordinator: BrokerId,
        question: &Question,
    ) -> Outcomes {
        let deadline = Instant::now() + VERIFICATION_RETRY_MAX;
        loop {
            let outcomes = self.ask(image, coordinator, question).await;
            let is_busy = question.partitions.iter().any(|(topic, indexes)| {
                indexes
                    .iter()
                    .any(|index| outcomes.of(topic, *index) == Err(ErrorCode::ConcurrentTransactions))
            });
            if !is_busy || question.version == TransactionVersion::V1 || Instant::now() >= deadline {
                return outcomes;
            }
            tokio::time::sleep(VERIFICATION_RETRY_PAUSE).await;
        }
    }

    async fn ask(&self, image: &MetadataImage, coordinator: BrokerId, question: &Question) -> Outcomes {
        if coordinator != self.me {
            return self.queues.ask(coordinator, question.for_other_broker()).await;
        }
        match self.transactions.ask(image, question.for_own_shard()).ready().await {
            Reply::Done => Outcomes::all(ErrorCode::None),
            Reply::Refused(code) => Outcomes::all(code),
            Reply::NotAdded(missing) => {
                missing.into_iter().fold(Outcomes::all(ErrorCode::None), |outcomes, (topic, indexes)| {
                    let code = ErrorCode::TransactionAbortable.code();
                    outcomes.with(topic, indexes.into_iter().map(|index| (index, code)))
                })
            }
            reply @ (Reply::Producer(_) | Reply::NeedsProducerId) => unexpected_reply(&reply),
        }
    }
}

/// Replaces the codes that are about the way to the coordinator, or about its metadata, and would mean something else to a client.
fn for_caller(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::NetworkException
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::OperationNotAttempted => ErrorCode::CoordinatorNotAvailable,
        other => other,
    }
}

impl Question {
    fn for_own_shard(&self) -> Request {
        let (transactional_id, partitions) = (self.transactional_id.clone(), self.partitions.clone());
        let Self { producer, version, .. } = *self;
        match version {
            TransactionVersion::V1 => Request::Verify { transactional_id, producer, partitions },
            TransactionVersion::V2 => {
                Request::AddPartitions { transactional_id, producer, partitions, version }
            }
        }
    }

    fn for_other_broker(&self) -> AddPartitionsToTxnTransaction {
        let topics = self.partitions.iter().map(|(name, indexes)| AddPartitionsToTxnTopic {
            name: name.clone(),
            partitions: indexes.iter().copied().collect(),
            ..Default::default()
        });
        AddPartitionsToTxnTransaction {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch,
            verify_only: self.version == TransactionVersion::V1,
            topics: topics.collect(),
            ..Default::default()
        }
    }
}

impl Item for AddPartitionsToTxnTransaction {
    type Request = AddPartitionsToTxnRequest;
    type Response = AddPartitionsToTxnResponse;
    type Outcome = Outcomes;
    const API: ApiKey = ApiKey::AddPartitionsToTxn;
    const VERSION: i16 = 5;
    const PURPOSE: &'static str = "verifier";

    fn connection(&self) -> i64 {
        self.producer_id.rem_euclid(VERIFICATION_CONNECTIONS)
    }

    fn size_bytes(&self) -> usize {
        let topics = self.topics.iter().map(|topic| topic.name.len() + size_of_val(&*topic.partitions));
        size_of::<Self>() + self.transactional_id.len() + topics.sum::<usize>()
    }

    fn request(transactions: Vec<Self>) -> AddPartitionsToTxnRequest {
        AddPartitionsToTxnRequest { transactions, ..Default::default() }
    }

    fn unanswered() -> Outcomes {
        Outcomes::unanswered()
    }

    fn outcomes(response: AddPartitionsToTxnResponse) -> Result<Vec<Outcomes>, ErrorCode> {
        if response.error_code != ErrorCode::None.code() {
            return Err(ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError));
        }
        let of_one = |result: AddPartitionsToTxnResult| {
            result.topic_results.into_iter().fold(Outcomes::unanswered(), |outcomes, topic| {
                let results = topic.results_by_partition.iter();
                outcomes.with(topic.name, results.map(|it| (it.partition_index, it.partition_error_code)))
            })
        };
        Ok(response.results_by_transaction.into_iter().map(of_one).collect())
    }
}
