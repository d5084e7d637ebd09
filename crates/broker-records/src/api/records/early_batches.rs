//! Remembers batches of idempotent producers that arrived before this broker had their partition: right after a topic is created, another
//! broker may already have sent clients here. Once it exists, the partition is informed, so that it does not accept later batches first.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard};

use ottla_cluster::limits::TOPIC_NAME_BYTES_MAX;
use ottla_partition::{Partition, may_come_again};
use ottla_protocol::generated::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::ids::{ProducerId, Uuid};
use ottla_protocol::records::BatchHeader;
use ottla_protocol::wire::{Records, Str};

use crate::limits::EARLY_BATCHES_MAX;

/// Recently refused batches whose partition this broker did not have.
#[derive(Debug, Default)]
pub struct EarlyBatches {
    /// When the last batch arrived: long after that, the list need not be searched.
    last_ms: AtomicI64,
    batches: Mutex<Vec<EarlyBatch>>,
}

/// A refused batch, with its partition as the request named it.
#[derive(Debug)]
struct EarlyBatch {
    topic: Str,
    topic_id: Uuid,
    partition: i32,
    header: BatchHeader,
    at_ms: i64,
}

impl EarlyBatch {
    fn is_of(&self, topic: &TopicProduceData) -> bool {
        self.topic_id == topic.topic_id && self.topic == topic.name
    }
}

impl EarlyBatches {
    fn lock(&self) -> MutexGuard<'_, Vec<EarlyBatch>> {
        self.batches.lock().expect("no code panics while it holds the batches")
    }

    /// Remembers a batch for a partition that this broker does not have.
    pub fn note(&self, topic: &TopicProduceData, data: &PartitionProduceData, now_ms: i64) {
        let Records::Bytes(bytes) = &data.records else { return };
        let Ok(header) = BatchHeader::parse(bytes) else { return };
        let names_none = topic.name.is_empty() && topic.topic_id.is_zero();
        if header.producer_id == ProducerId::NONE || names_none || topic.name.len() > TOPIC_NAME_BYTES_MAX {
            return;
        }
        let mut batches = self.lock();
        if batches.len() >= EARLY_BATCHES_MAX {
            batches.retain(|early| may_come_again(early.at_ms, now_ms));
        }
        // A batch that is retried until the partition exists is stored once, since produce requests for other partitions search the whole
        // list.
        let is_same = |early: &&mut EarlyBatch| {
            early.header == header && early.partition == data.index && early.is_of(topic)
        };
        if let Some(early) = batches.iter_mut().find(is_same) {
            early.at_ms = now_ms;
        } else if batches.len() < EARLY_BATCHES_MAX {
            let (topic, topic_id) = (topic.name.detached(), topic.topic_id);
            batches.push(EarlyBatch { topic, topic_id, partition: data.index, header, at_ms: now_ms });
        } else {
            return;
        }
        self.last_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Informs a new partition about the batches that were refused before it existed.
    pub fn hand_over(&self, topic: &TopicProduceData, partition: &Partition, now_ms: i64) {
        if !may_come_again(self.last_ms.load(Ordering::Relaxed), now_ms) {
            return;
        }
        let index = partition.key().index;
        let is_its_own = |early: &mut EarlyBatch| early.partition == index && early.is_of(topic);
        // Not under the lock: the partition may be busy with its log, and every produce request takes this lock.
        let own: Vec<EarlyBatch> = {
            let mut batches = self.lock();
            batches.retain(|early| may_come_again(early.at_ms, now_ms));
            batches.extract_if(.., is_its_own).collect()
        };
        for early in own {
            partition.note_refused(&early.header, early.at_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{Builder, Compression};

    use super::*;

    #[test]
    fn a_batch_that_names_a_topic_is_remembered_once() {
        let mut builder = Builder::new(Compression::None).producer(ProducerId(7), 0, 0);
        builder.append(0, None, Some(b"v"), &[]).unwrap();
        let records = Records::Bytes(builder.finish().unwrap().into());
        let data = PartitionProduceData { records, ..Default::default() };
        let early = EarlyBatches::default();
        // The last one is sent again.
        for (name, remembered) in [("", 0), ("t", 1), ("t", 1)] {
            let topic = TopicProduceData { name: name.into(), ..Default::default() };
            early.note(&topic, &data, 0);
            assert_eq!(early.lock().len(), remembered);
        }
    }
}
