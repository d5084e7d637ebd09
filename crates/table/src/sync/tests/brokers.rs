//! Serves the simulated topic as brokers would, in real record batches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ottla_client_sdk::{
    CommittedOffset, ConfigEntry, Error, ErrorCode, Isolation, Position, Topic as Metadata, TopicPartition,
};
use ottla_protocol::generated::fetch::AbortedTransaction;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId, Uuid};
use ottla_protocol::records::{Builder, Compression};

use super::topic::{Batch, BatchContent, Partition, TOMBSTONE_RETENTION_MS, Topic, column_name};
use super::world::{Server, World};
use crate::source::{Cluster, Fetched, Filter, Listing, Log, Offsets, SourceTopic};

pub const TOPIC: &str = "orders";
const PRODUCER_ID: i64 = 7;

impl Topic {
    fn metadata(&self) -> Metadata {
        let mut metadata = Metadata::default();
        (metadata.name, metadata.id) = (TOPIC.into(), Uuid([self.id; 16]));
        metadata.partitions.resize(self.partitions.len(), Default::default());
        for ((described, partition), index) in metadata.partitions.iter_mut().zip(&self.partitions).zip(0..) {
            (described.index, described.leader_epoch) = (index, partition.epoch());
            described.leader = (!partition.is_offline).then_some(index);
        }
        metadata
    }

    pub fn listing(&self) -> Listing {
        let (cluster_id, metadata) = ("simulated".to_owned(), self.metadata());
        let topic = SourceTopic { cluster_id, metadata, is_being_copied: false, is_copy: false };
        [(TOPIC.to_owned(), Arc::new(topic))].into()
    }

    fn online(&mut self, log: Log<'_>) -> Result<&Partition, Error> {
        let partition = &self.partitions[log.partition as usize];
        if std::mem::take(&mut self.fails_next_request) {
            Err(log.error(ErrorCode::RequestTimedOut))
        } else if partition.is_offline {
            Err(log.error(ErrorCode::LeaderNotAvailable))
        } else {
            Ok(partition)
        }
    }

    /// For the requests that name the leader epoch. A recreation also changes that.
    fn leader(&mut self, log: Log<'_>) -> Result<&Partition, Error> {
        let partition = self.online(log)?;
        if partition.epoch() != log.leader_epoch() {
            return Err(log.error(ErrorCode::FencedLeaderEpoch));
        }
        Ok(partition)
    }

    fn offset(&mut self, log: Log<'_>, position: Position, isolation: Isolation) -> Result<i64, Error> {
        let partition = self.online(log)?;
        let end = if isolation == Isolation::Committed { partition.stable() } else { partition.end() };
        Ok(match position {
            Position::Beginning => partition.start,
            Position::End => end,
            Position::Timestamp(time_ms) => {
                let mut records = self.records.iter().filter(|it| it.partition == log.partition as usize);
                records.find(|it| it.is_in_log() && it.timestamp_ms >= time_ms).map_or(end, |it| it.offset)
            }
            other => panic!("the writer asks for {other:?}"),
        })
    }

    fn fetch(&mut self, log: Log<'_>, offset: i64, batches_max: usize) -> Result<Fetched, Error> {
        self.leader(log)?;
        let partition = &self.partitions[log.partition as usize];
        if !(partition.start..=partition.end()).contains(&offset) {
            return Err(log.error(ErrorCode::OffsetOutOfRange));
        } else if offset >= partition.stable() {
            return Err(log.error(ErrorCode::OffsetNotAvailable));
        }
        let batches = &partition.batches[partition.batches.partition_point(|it| it.offsets.end <= offset)..];
        let stable = batches.iter().take_while(|batch| batch.offsets.end <= partition.stable());
        let encoded = Vec::from_iter(stable.filter_map(|batch| self.encode(batch, offset)).take(batches_max));
        if encoded.is_empty() {
            return Ok(Fetched::NothingBelow(partition.stable()));
        }
        let aborted = batches.iter().filter_map(|batch| match batch.content {
            BatchContent::Marker { first_offset, is_commit: false } => {
                Some(AbortedTransaction { producer_id: PRODUCER_ID, first_offset, ..Default::default() })
            }
            BatchContent::Marker { .. } | BatchContent::Records(_) => None,
        });
        Ok(Fetched::Batches(encoded.concat().into(), aborted.collect()))
    }

    /// Returns `None` if compaction has left nothing of the batch from `offset` on.
    fn encode(&self, batch: &Batch, offset: i64) -> Option<Vec<u8>> {
        let first = batch.offsets.start;
        let mut builder =
            Builder::new(Compression::None).base_offset(Offset(first)).leader_epoch(LeaderEpoch(batch.epoch));
        if batch.is_transactional {
            builder = builder.transactional().producer(ProducerId(PRODUCER_ID), 0, 0);
        }
        match &batch.content {
            BatchContent::Marker { is_commit, .. } => {
                builder = builder.control();
                builder.append(0, Some(&[0, 0, 0, u8::from(*is_commit)]), Some(&[0; 6]), &[]).unwrap();
            }
            BatchContent::Records(serials) => {
                let mut last = None;
                for (serial, record) in serials.clone().map(|serial| (serial, &self.records[serial])) {
                    if record.is_in_log() {
                        let (key, value) =
                            (format!("key-{}", record.key), value(serial, self.amount(serial)));
                        let value = (!record.is_tombstone).then_some(value.as_bytes());
                        builder
                            .append_at(
                                record.offset - first,
                                record.timestamp_ms,
                                Some(key.as_bytes()),
                                value,
                                &[],
                            )
                            .unwrap();
                        last = Some(record.offset);
                    }
                }
                last.filter(|last| *last >= offset)?;
            }
        }
        Some(builder.finish().unwrap())
    }
}

/// An envelope of Kafka Connect, which has a schema but needs no registry.
fn value(serial: usize, amount: Option<(&str, String)>) -> String {
    let (mut fields, mut cells) = (Vec::new(), Vec::new());
    for name in ["serial".to_owned()].into_iter().chain(column_name(serial)) {
        fields.push(format!(r#"{{"field":"{name}","type":"int64"}}"#));
        cells.push(format!(r#""{name}":{serial}"#));
    }
    if let Some((kind, text)) = amount {
        fields.push(format!(r#"{{"field":"amount","type":"{kind}"}}"#));
        cells.push(if kind == "string" {
            format!(r#""amount":"{text}""#)
        } else {
            format!(r#""amount":{text}"#)
        });
    }
    let (fields, cells) = (fields.join(","), cells.join(","));
    format!(r#"{{"schema":{{"type":"struct","name":"Order","fields":[{fields}]}},"payload":{{{cells}}}}}"#)
}

#[async_trait]
impl Cluster for World {
    async fn list(&self, _: &Filter) -> Result<Listing, Error> {
        self.send_to(Server::Broker).await;
        Ok(self.get().topic.listing())
    }

    fn cached_topic(&self, _: &str) -> Option<Arc<Metadata>> {
        Some(Arc::new(self.get().topic.metadata()))
    }

    async fn refresh_topic(&self, _: &Metadata) -> Result<(), Error> {
        self.send_to(Server::Broker).await;
        Ok(())
    }

    async fn settings(&self, _: &str) -> Result<Vec<ConfigEntry>, Error> {
        self.send_to(Server::Broker).await;
        let mut setting = ConfigEntry::default();
        (setting.key, setting.value) =
            ("delete.retention.ms".to_owned(), Some(TOMBSTONE_RETENTION_MS.to_string()));
        Ok(vec![setting])
    }

    /// Like ListOffsets, it finds the topic by its name.
    async fn offsets(
        &self,
        topic: &Metadata,
        partitions: &[i32],
        position: Position,
        isolation: Isolation,
    ) -> Offsets {
        self.send_to(Server::Broker).await;
        let offset = |partition| self.get().topic.offset(Log { topic, partition }, position, isolation);
        partitions.iter().map(|partition| (*partition, offset(*partition))).collect()
    }

    async fn fetch(&self, log: Log<'_>, offset: i64, bytes_max: usize) -> Result<Fetched, Error> {
        self.send_to(Server::Broker).await;
        let batches_max = bytes_max.min(1 + self.below(5));
        self.get().topic.fetch(log, offset, batches_max)
    }

    async fn batch_timestamp_ms(&self, log: Log<'_>, offset: i64) -> Result<Option<i64>, Error> {
        self.send_to(Server::Broker).await;
        let topic = &mut self.get().topic;
        topic.leader(log)?;
        let mut records = topic.records.iter().filter(|it| it.partition == log.partition as usize);
        Ok(records.find(|it| it.is_in_log() && it.offset >= offset).map(|it| it.timestamp_ms))
    }

    async fn epoch_end(&self, log: Log<'_>, leader_epoch: i32) -> Result<Option<i64>, Error> {
        self.send_to(Server::Broker).await;
        Ok(self.get().topic.leader(log)?.epoch_ends.get(leader_epoch as usize).copied())
    }

    async fn group_offsets(&self, _: &str) -> Result<BTreeMap<TopicPartition, CommittedOffset>, Error> {
        unreachable!("a writer never takes its position from the group")
    }

    async fn commit_group_offsets(
        &self,
        _: &str,
        _: &[(TopicPartition, CommittedOffset)],
    ) -> Result<(), Error> {
        unreachable!("the lag is not published")
    }

    fn call_max(&self) -> Duration {
        Duration::from_secs(60)
    }
}
