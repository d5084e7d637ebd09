//! Acknowledgements that wait to be sent to one broker.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ottla_protocol::generated::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};

use crate::heartbeats::{PartitionId, by_topic};

/// With the numbers of the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Acknowledgement {
    /// There is no record for programs at this offset.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// For each partition and first offset, the last offset and what is said about them. It holds no more than the broker
/// has locked for this member.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements(BTreeMap<PartitionId, BTreeMap<i64, (i64, Acknowledgement)>>);

impl Acknowledgements {
    /// Takes the place of a renewal that has not been sent.
    pub fn add(&mut self, partition: PartitionId, offsets: RangeInclusive<i64>, what: Acknowledgement) {
        self.0.entry(partition).or_default().insert(*offsets.start(), (*offsets.end(), what));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has_renewals(&self) -> bool {
        self.0.values().flat_map(BTreeMap::values).any(|(_, what)| *what == Acknowledgement::Renew)
    }

    pub fn remove_renewals(&mut self) {
        self.0.retain(|_, ranges| {
            ranges.retain(|_, (_, what)| *what != Acknowledgement::Renew);
            !ranges.is_empty()
        });
    }

    /// In ascending order, as brokers demand, and with equal neighbours as one batch.
    pub fn to_wire(&self) -> Vec<AcknowledgeTopic> {
        let partitions = self.0.iter().map(|(id, ranges)| {
            let mut batches: Vec<AcknowledgementBatch> = Vec::new();
            for (&first_offset, &(last_offset, what)) in ranges {
                match batches.last_mut() {
                    Some(last)
                        if last.last_offset + 1 == first_offset && last.acknowledge_types == [what as i8] =>
                    {
                        last.last_offset = last_offset;
                    }
                    _ => batches.push(AcknowledgementBatch {
                        first_offset,
                        last_offset,
                        acknowledge_types: vec![what as i8],
                        ..AcknowledgementBatch::default()
                    }),
                }
            }
            (
                *id,
                AcknowledgePartition {
                    partition_index: id.1,
                    acknowledgement_batches: batches,
                    ..Default::default()
                },
            )
        });
        let topic = |(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions, ..Default::default() };
        by_topic(partitions).into_iter().map(topic).collect()
    }
}
