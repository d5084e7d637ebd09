//! The network and the waiting for [`ottla_drivers::verification`].

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::transactions::{Producer, TransactionVersion};
use ottla_drivers::outcomes::Outcomes;
pub use ottla_drivers::verification::Verification;
use ottla_drivers::verification::{self, Question, Step};
use ottla_partition::Partition;
use ottla_protocol::generated::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;
use tokio::time::Instant;

use crate::handler_response::HandlerResponse;
use crate::limits::VERIFICATION_CONNECTIONS;
use crate::peers::{Item, Peers, Queues};
use crate::shards::transactions::Transactions;

/// How often a verification that waits for another broker checks whether this one is isolated.
const ISOLATION_CHECK: Duration = Duration::from_millis(250);

/// Asks coordinators about producers.
pub struct Verifier {
    me: BrokerId,
    transactions: Arc<Transactions>,
    queues: Queues<AddPartitionsToTxnTransaction>,
}

impl Verifier {
    pub fn new(me: BrokerId, transactions: Arc<Transactions>, peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(Self { me, transactions, queues: Queues::new(peers) })
    }

    /// See [`verification::begin`]. `Now` if no partition needs the coordinator, else `Held`.
    pub fn verify(
        self: &Arc<Self>,
        image: &Arc<MetadataImage>,
        transactional_id: &Str,
        producer: Producer,
        version: TransactionVersion,
        partitions: Vec<Arc<Partition>>,
    ) -> HandlerResponse<Vec<Verification>> {
        let mut step = verification::begin(image, transactional_id, producer, version, partitions, now_ms());
        if let Step::Done(verifications) = step {
            return HandlerResponse::Now(verifications);
        }
        let (verifier, image) = (self.clone(), image.clone());
        HandlerResponse::Held(Box::pin(async move {
            let began = Instant::now();
            loop {
                let question = match step {
                    Step::Done(verifications) => return verifications,
                    Step::Ask(question) => question,
                    Step::AskAfter(pause, question) => {
                        tokio::time::sleep(pause).await;
                        question
                    }
                };
                let outcomes = verifier.ask(&image, &question).await;
                step = question.handle_answer(&outcomes, began.elapsed());
            }
        }))
    }

    async fn ask(&self, image: &MetadataImage, question: &Question) -> Outcomes {
        if question.coordinator == self.me {
            Outcomes::of_reply(self.transactions.ask(image, question.request()).ready().await)
        } else {
            let isolated = async {
                while !question.is_isolated() {
                    tokio::time::sleep(ISOLATION_CHECK).await;
                }
            };
            // A cancelled request has the same effect as one that times out.
            tokio::select! {
                outcomes = self.queues.ask(question.coordinator, for_other_broker(question)) => outcomes,
                () = isolated => Outcomes::unanswered(),
            }
        }
    }
}

fn for_other_broker(question: &Question) -> AddPartitionsToTxnTransaction {
    let topics = question.unverified.iter().map(|(name, indexes)| AddPartitionsToTxnTopic {
        name: name.clone(),
        partitions: indexes.iter().copied().collect(),
        ..Default::default()
    });
    AddPartitionsToTxnTransaction {
        transactional_id: question.transactional_id.clone(),
        producer_id: question.producer.id.0,
        producer_epoch: question.producer.epoch,
        verify_only: question.version == TransactionVersion::V1,
        topics: topics.collect(),
        ..Default::default()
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
