//! A batch of the producer, from its first record to its completion.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{ProducerId, Uuid};
use ottla_protocol::records::{
    self, BatchError, BatchHeader, BuildError, Builder, Compression, DecompressLimit, HEADER_BYTES,
};
use tokio::time::Instant;

use super::attempts::Attempts;
use super::delivery::{BatchCompletion, SplitPart};
use crate::error::Error;

/// The producer id and epoch that a partition's batches carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProducerIdentity {
    pub id: i64,
    pub epoch: i16,
}

/// The producer of a batch, and the sequence number of its first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SequenceStamp {
    pub identity: ProducerIdentity,
    pub sequence: i32,
}

/// Sequence numbers wrap around to 0 after `i32::MAX`.
pub(super) fn sequence_after(sequence: i32, count: i32) -> i32 {
    ((i64::from(sequence) + i64::from(count)) % (i64::from(i32::MAX) + 1)) as i32
}

/// Orders the batches of a partition. Parts of a batch that was split are ordered by their first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchNumber {
    pub batch: u64,
    pub first_record: i32,
}

/// A batch. It accepts records only while it is its partition's open one.
#[derive(Debug)]
pub(super) struct Batch {
    /// Index in the queue's list of partitions.
    pub slot: usize,
    pub completion: Arc<BatchCompletion>,
    pub created: Instant,
    /// Bytes reserved in the producer's buffer.
    pub charged_bytes: usize,
    pub records_count: i32,
    /// Assigned when the batch is first sent.
    pub stamp: Option<SequenceStamp>,
    /// Increases with each batch of the partition, so that batches to be sent again are queued in their old place.
    pub number: BatchNumber,
    /// The topic's id when the batch was last sent; zero where the cluster does not report one.
    pub topic_id: Uuid,
    /// The partition's leader epoch when the batch was last sent.
    pub leader_epoch: i32,
    pub attempts: Attempts,
    /// Size before compression, set when the batch is encoded.
    plain_bytes: usize,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Records(Box<Builder>),
    Encoded { bytes: Bytes, stamp: Option<SequenceStamp> },
    Failed,
}

impl Batch {
    pub fn new(
        slot: usize,
        number: BatchNumber,
        completion: Arc<BatchCompletion>,
        builder: Builder,
    ) -> Batch {
        Batch {
            slot,
            completion,
            created: Instant::now(),
            charged_bytes: 0,
            records_count: 0,
            stamp: None,
            number,
            topic_id: Uuid::ZERO,
            leader_epoch: -1,
            attempts: Attempts::default(),
            plain_bytes: 0,
            content: Content::Records(Box::new(builder)),
        }
    }

    /// The builder of an open batch.
    pub fn builder(&mut self) -> &mut Builder {
        match &mut self.content {
            Content::Records(builder) => builder,
            Content::Encoded { .. } | Content::Failed => panic!("an open batch is not encoded yet"),
        }
    }

    /// Bytes before compression.
    pub fn uncompressed_bytes(&self) -> usize {
        match &self.content {
            Content::Records(builder) => builder.uncompressed_bytes(),
            Content::Encoded { .. } | Content::Failed => self.plain_bytes,
        }
    }

    /// Bytes as they were sent; 0 before that.
    pub fn encoded_bytes(&self) -> usize {
        match &self.content {
            Content::Encoded { bytes, .. } => bytes.len(),
            Content::Records(_) | Content::Failed => 0,
        }
    }

    /// The encoded batch. It is encoded once; after that only the header is rewritten when the stamp has changed.
    pub fn encode(&mut self) -> Result<Bytes, Error> {
        let bytes = match std::mem::replace(&mut self.content, Content::Failed) {
            Content::Records(builder) => {
                self.plain_bytes = builder.uncompressed_bytes();
                let builder = match self.stamp {
                    Some(SequenceStamp { identity, sequence }) => {
                        builder.producer(ProducerId(identity.id), identity.epoch, sequence)
                    }
                    None => *builder,
                };
                builder.finish().map_err(|source| self.refused(source))?.into()
            }
            Content::Encoded { bytes, stamp } if stamp == self.stamp => bytes,
            Content::Encoded { bytes, .. } => restamped(&bytes, self.stamp),
            Content::Failed => return Err(Error::Closed("batch")),
        };
        self.content = Content::Encoded { bytes: bytes.clone(), stamp: self.stamp };
        Ok(bytes)
    }

    /// Splits a batch that was refused as too large into two halves. It must have at least two records. The pending
    /// results of its records are passed on to the halves.
    ///
    /// # Errors
    /// When the batch's own bytes cannot be decoded.
    pub fn split(&self, compression: Compression) -> Result<[Batch; 2], BatchError> {
        let Content::Encoded { bytes, .. } = &self.content else { panic!("it was sent") };
        let whole = records::Batch::parse(bytes)?;
        let header = whole.header();
        let first_count = self.records_count / 2;
        let mut builders = [(); 2].map(|()| new_builder(compression, header.attributes.is_transactional()));
        let mut records = whole.records(DecompressLimit::NONE)?;
        while let Some(record) = records.next_record()? {
            let half = usize::from(record.offset_delta >= first_count);
            let timestamp_ms = header.timestamp_of_delta(record.timestamp_delta);
            let headers: Vec<_> = record.headers().collect();
            builders[half]
                .append(timestamp_ms, record.key, record.value, &headers)
                .expect("half of a batch is no larger than the whole");
        }
        let completions =
            [0, 1].map(|_| BatchCompletion::new(self.completion.topic.clone(), self.completion.partition));
        let parts = [(0, &completions[0]), (first_count, &completions[1])];
        self.completion
            .split(parts.map(|(first, completion)| SplitPart { first, completion: completion.clone() }));
        let charged_bytes = self.charged_bytes / 2;
        let [first, second] = builders;
        let half =
            |first_record: i32, count: i32, completion: &Arc<BatchCompletion>, charged_bytes, builder| {
                Batch {
                    created: self.created,
                    charged_bytes,
                    records_count: count,
                    stamp: self.stamp.map(|stamp| SequenceStamp {
                        sequence: sequence_after(stamp.sequence, first_record),
                        ..stamp
                    }),
                    ..Batch::new(
                        self.slot,
                        BatchNumber { first_record: self.number.first_record + first_record, ..self.number },
                        completion.clone(),
                        builder,
                    )
                }
            };
        Ok([
            half(0, first_count, &completions[0], charged_bytes, first),
            half(
                first_count,
                self.records_count - first_count,
                &completions[1],
                self.charged_bytes - charged_bytes,
                second,
            ),
        ])
    }

    /// The error of a batch that may have been written, and cannot be sent again for this reason. It is a timeout, since callers take
    /// only that for an unknown outcome.
    pub fn unknown_outcome(&self, reason: &str) -> Error {
        let (topic, partition) = (self.completion.topic.to_string(), self.completion.partition);
        let message =
            Some(format!("an earlier attempt may have been written, and cannot be repeated: {reason}"));
        Error::TimedOut {
            what: format!("sending to {topic}-{partition}"),
            after: self.created.elapsed(),
            last: Box::new(Error::Partition { topic, partition, code: ErrorCode::RequestTimedOut, message }),
        }
    }

    fn refused(&self, source: BuildError) -> Error {
        Error::Encode {
            topic: self.completion.topic.to_string(),
            partition: self.completion.partition,
            source: Arc::new(source),
        }
    }
}

pub(super) fn new_builder(compression: Compression, is_transactional: bool) -> Builder {
    let builder = Builder::new(compression);
    if is_transactional { builder.transactional() } else { builder }
}

/// A copy of an encoded batch with another producer id, epoch and sequence.
fn restamped(batch: &[u8], stamp: Option<SequenceStamp>) -> Bytes {
    let mut header = BatchHeader::parse(batch).expect("a batch of our own making");
    let payload = &batch[HEADER_BYTES..];
    if let Some(SequenceStamp { identity, sequence }) = stamp {
        header.producer_id = ProducerId(identity.id);
        header.producer_epoch = identity.epoch;
        header.base_sequence = sequence;
    }
    header.crc = header.crc_with(payload);
    let mut bytes = Vec::with_capacity(batch.len());
    bytes.extend_from_slice(&header.encode());
    bytes.extend_from_slice(payload);
    bytes.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::delivery::{BatchReceipt, Delivery};
    use ottla_protocol::records::Batch as Parsed;
    use ottla_protocol::wire::Str;

    const FIRST: BatchNumber = BatchNumber { batch: 0, first_record: 0 };

    #[test]
    fn a_new_stamp_changes_the_header_and_keeps_the_records() {
        let mut builder = Builder::new(Compression::Lz4);
        builder.append(7, Some(b"k"), Some(b"v"), &[]).unwrap();
        let mut batch = Batch::new(0, FIRST, BatchCompletion::new(Str::from_static("t"), 0), builder);
        batch.stamp = Some(SequenceStamp { identity: ProducerIdentity { id: 5, epoch: 0 }, sequence: 9 });
        let first = batch.encode().unwrap();
        assert_eq!(batch.encode().unwrap(), first);
        batch.stamp = Some(SequenceStamp { identity: ProducerIdentity { id: 6, epoch: 1 }, sequence: 0 });
        let second = batch.encode().unwrap();
        let (first, second) = (Parsed::parse(&first).unwrap(), Parsed::parse(&second).unwrap());
        first.verify_crc().unwrap();
        second.verify_crc().unwrap();
        assert_eq!((first.header().producer_id.0, first.header().base_sequence), (5, 9));
        assert_eq!((second.header().producer_id.0, second.header().base_sequence), (6, 0));
        assert_eq!(first.payload(), second.payload());
    }
    #[test]
    fn halves_have_the_records_in_order_and_their_fates() {
        let mut builder = Builder::new(Compression::Zstd(3));
        for n in 0..5u8 {
            builder.append(100 + i64::from(n), Some(&[n]), None, &[]).unwrap();
        }
        let mut batch = Batch::new(0, FIRST, BatchCompletion::new(Str::from_static("t"), 0), builder);
        (batch.records_count, batch.charged_bytes) = (5, 51);
        batch.stamp =
            Some(SequenceStamp { identity: ProducerIdentity { id: 5, epoch: 0 }, sequence: i32::MAX });
        batch.encode().unwrap();
        let deliveries: Vec<_> =
            (0..5).map(|index| Delivery { completion: batch.completion.clone(), index }).collect();
        let mut halves = batch.split(Compression::Zstd(3)).unwrap();
        let seen = halves.each_mut().map(|half| {
            let bytes = half.encode().unwrap();
            let parsed = Parsed::parse(&bytes).unwrap();
            let mut records = parsed.records(DecompressLimit::NONE).unwrap();
            let mut keys = Vec::new();
            while let Some(record) = records.next_record().unwrap() {
                keys.push((
                    record.key.unwrap()[0],
                    parsed.header().timestamp_of_delta(record.timestamp_delta),
                ));
            }
            (keys, parsed.header().base_sequence, half.number.first_record, half.charged_bytes)
        });
        assert_eq!(seen[0], (vec![(0, 100), (1, 101)], i32::MAX, 0, 25));
        assert_eq!(seen[1], (vec![(2, 102), (3, 103), (4, 104)], 1, 2, 26));

        let written = |base| Ok(BatchReceipt { base_offset: Some(base), log_append_time_ms: None });
        halves[1].completion.complete(written(50));
        halves[0].completion.complete(written(40));
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let offsets = runtime.block_on(async {
            let mut offsets = Vec::new();
            for delivery in deliveries {
                offsets.push(delivery.await.unwrap().offset.unwrap());
            }
            batch.completion.clone().completed().await;
            offsets
        });
        assert_eq!(offsets, [40, 41, 50, 51, 52]);
    }
}
