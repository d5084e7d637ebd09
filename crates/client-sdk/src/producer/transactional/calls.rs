//! The requests of a transactional producer to coordinators, each with its retries. Owns the producer id and epoch, and
//! the differences between the two protocols.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_protocol::generated::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use ottla_protocol::generated::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
};
use ottla_protocol::wire::{Message, Str};

use crate::client::Client;
use crate::committed::{self, CommittedOffset, Committer};
use crate::coordinator::{self, Key};
use crate::error::{Error, check};
use crate::offsets::TopicPartition;
use crate::producer::batch::ProducerIdentity;

/// From version 3 on, a producer can get a new epoch without fencing others (KIP-360).
const INIT_PRODUCER_ID_VERSIONS: (i16, i16) = (3, 5);
/// Later versions are for brokers.
const ADD_PARTITIONS_VERSIONS: (i16, i16) = (0, 3);
const ADD_OFFSETS_VERSIONS: (i16, i16) = (0, 4);
const TRANSACTION_VERSION_FEATURE: &str = "transaction.version";
const NO_IDENTITY: ProducerIdentity = ProducerIdentity { id: -1, epoch: -1 };

/// Brokers tell the protocol by the version of each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::producer) enum TransactionVersion {
    /// The producer adds partitions itself, and keeps its epoch from one transaction to the next.
    V1,
    /// Leaders add partitions, and each transaction ends with a new epoch (KIP-890).
    V2,
}

/// As whom and how a producer speaks.
#[derive(Clone, Debug)]
pub(in crate::producer) struct Protocol {
    pub transactional_id: Str,
    pub version: TransactionVersion,
}

impl Protocol {
    pub fn aborted(&self, cause: Option<Error>) -> Error {
        Error::Aborted { transactional_id: self.transactional_id.to_string(), cause: cause.map(Box::new) }
    }
}

pub(super) struct Calls {
    client: Client,
    timeout_ms: i32,
    pub protocol: Protocol,
    pub identity: ProducerIdentity,
    /// Whether a request of this epoch may still arrive at a coordinator.
    pub has_lost_answer: bool,
    /// Whether the last call took several attempts. An earlier one may have had an effect that the last does not show.
    pub has_retried: bool,
}

impl Calls {
    /// Fences earlier producers, and finds out which protocol the cluster speaks.
    pub async fn start(client: Client, transactional_id: Str, timeout_ms: i32) -> Result<Calls, Error> {
        let key = Key::Transaction(&transactional_id);
        let mut retries = coordinator::retries::<InitProducerIdRequest>(key, client.call_max());
        let connection = loop {
            match retries.attempt(client.any_connection()).await {
                Ok(connection) => break connection,
                Err(error) => retries.pause(error).await?,
            }
        };
        let version = match connection.feature_level(TRANSACTION_VERSION_FEATURE) {
            ..2 => TransactionVersion::V1,
            2.. => TransactionVersion::V2,
        };
        let protocol = Protocol { transactional_id, version };
        let mut calls = Calls {
            client,
            timeout_ms,
            protocol,
            identity: NO_IDENTITY,
            has_lost_answer: false,
            has_retried: false,
        };
        calls.new_epoch().await?;
        Ok(calls)
    }

    /// Only while no transaction is open: Kafka would abort it, even if it is that of a later producer, and fence both.
    pub async fn new_epoch(&mut self) -> Result<(), Error> {
        let id = self.protocol.transactional_id.clone();
        let request = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            ..InitProducerIdRequest::default()
        };
        let judge = |response: &InitProducerIdResponse| accepted(&id, response.error_code);
        let response = self.ask(Key::Transaction(&id), &request, INIT_PRODUCER_ID_VERSIONS, judge).await?;
        self.set_identity(response.producer_id, response.producer_epoch);
        Ok(())
    }

    pub async fn add_partitions(&mut self, places: &[(usize, TopicPartition)]) -> Result<(), Error> {
        let id = self.protocol.transactional_id.clone();
        let topics =
            places.chunk_by(|(_, a), (_, b)| a.topic == b.topic).map(|places| AddPartitionsToTxnTopic {
                name: places[0].1.topic.clone(),
                partitions: places.iter().map(|(_, place)| place.partition).collect(),
                ..AddPartitionsToTxnTopic::default()
            });
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.clone(),
            v3_and_below_producer_id: self.identity.id,
            v3_and_below_producer_epoch: self.identity.epoch,
            v3_and_below_topics: topics.collect(),
            ..AddPartitionsToTxnRequest::default()
        };
        let judge = |response: &AddPartitionsToTxnResponse| {
            let mut result = Ok(());
            for topic in &response.results_by_topic_v3_and_below {
                for partition in &topic.results_by_partition {
                    let refusal = |code| Error::partition(&topic.name, partition.partition_index, code);
                    match check(partition.partition_error_code, refusal) {
                        // Another partition has the reason.
                        Err(error) if error.code() == Some(ErrorCode::OperationNotAttempted) => {
                            result = Err(error)
                        }
                        other => other?,
                    }
                }
            }
            result
        };
        self.ask(Key::Transaction(&id), &request, ADD_PARTITIONS_VERSIONS, judge).await?;
        Ok(())
    }

    /// The group refuses the offsets unless the member's generation is still the current one (KIP-447).
    pub async fn commit_offsets(
        &mut self,
        member: &Committer,
        positions: &[(TopicPartition, CommittedOffset)],
    ) -> Result<(), Error> {
        let versions = match self.protocol.version {
            TransactionVersion::V1 => {
                self.add_offsets(&member.group).await?;
                (3, 4)
            }
            TransactionVersion::V2 => (5, 5),
        };
        let partition =
            |(place, position): &(TopicPartition, CommittedOffset)| TxnOffsetCommitRequestPartition {
                partition_index: place.partition,
                committed_offset: position.offset,
                committed_leader_epoch: position.leader_epoch,
                committed_metadata: Some(Str::from(&position.metadata)),
                ..TxnOffsetCommitRequestPartition::default()
            };
        let topics = positions.chunk_by(|(a, _), (b, _)| a.topic == b.topic).map(|positions| {
            TxnOffsetCommitRequestTopic {
                name: positions[0].0.topic.clone(),
                partitions: positions.iter().map(partition).collect(),
                ..TxnOffsetCommitRequestTopic::default()
            }
        });
        let request = TxnOffsetCommitRequest {
            transactional_id: self.protocol.transactional_id.clone(),
            group_id: member.group.clone(),
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            generation_id_or_member_epoch: member.generation,
            member_id: member.member.clone(),
            group_instance_id: member.instance.clone(),
            topics: topics.collect(),
            ..TxnOffsetCommitRequest::default()
        };
        let judge = |response: &TxnOffsetCommitResponse| {
            for topic in &response.topics {
                for partition in &topic.partitions {
                    let refusal = |code| {
                        committed::refusal(&member.group, &topic.name, partition.partition_index, code)
                    };
                    check(partition.error_code, refusal)?;
                }
            }
            Ok(())
        };
        self.ask(Key::Group(&member.group), &request, versions, judge).await?;
        Ok(())
    }

    async fn add_offsets(&mut self, group: &Str) -> Result<(), Error> {
        let id = self.protocol.transactional_id.clone();
        let request = AddOffsetsToTxnRequest {
            transactional_id: id.clone(),
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            group_id: group.clone(),
            ..AddOffsetsToTxnRequest::default()
        };
        let judge = |response: &AddOffsetsToTxnResponse| {
            check(response.error_code, |code| match code {
                ErrorCode::GroupAuthorizationFailed => Error::group(group, code),
                _ => Error::transaction(&id, code),
            })
        };
        self.ask(Key::Transaction(&id), &request, ADD_OFFSETS_VERSIONS, judge).await?;
        Ok(())
    }

    pub async fn end(&mut self, is_commit: bool) -> Result<(), Error> {
        let id = self.protocol.transactional_id.clone();
        let request = EndTxnRequest {
            transactional_id: id.clone(),
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            committed: is_commit,
            ..EndTxnRequest::default()
        };
        let judge = |response: &EndTxnResponse| accepted(&id, response.error_code);
        match self.protocol.version {
            TransactionVersion::V1 => drop(self.ask(Key::Transaction(&id), &request, (0, 4), judge).await?),
            TransactionVersion::V2 => {
                let response = self.ask(Key::Transaction(&id), &request, (5, 5), judge).await?;
                self.set_identity(response.producer_id, response.producer_epoch);
            }
        }
        Ok(())
    }

    fn set_identity(&mut self, id: i64, epoch: i16) {
        self.identity = ProducerIdentity { id, epoch };
        self.has_lost_answer = false;
    }

    async fn ask<Q: Message + Sync, R: Message + Send>(
        &mut self,
        key: Key<'_>,
        request: &Q,
        versions: (i16, i16),
        judge: impl Fn(&R) -> Result<(), Error> + Send,
    ) -> Result<R, Error> {
        let mut retries = coordinator::retries::<Q>(key, self.client.call_max());
        let answer = coordinator::ask_within(&self.client, key, &mut retries, request, versions, judge).await;
        self.has_lost_answer |= retries.has_lost_answer() || answer.is_err();
        self.has_retried = retries.has_retried();
        answer
    }
}

fn accepted(id: &str, code: i16) -> Result<(), Error> {
    check(code, |code| Error::transaction(id, code))
}
