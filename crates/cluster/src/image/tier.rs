//! What tiered topics have in the bucket, and which directories there are no longer needed.

use std::sync::Arc;

use ottla_protocol::generated::records::metadata::CommittedManifest;
use ottla_protocol::generated::records::{
    BucketOwnerRecord, PartitionTierRecord, RetiredTierRecord, TopicTierRecord,
};
use ottla_protocol::ids::{LeaderEpoch, Offset, Uuid};
use rpds::RedBlackTreeMapSync;

use super::{ApplyError, MetadataDelta, MetadataImage, MetadataRecord, TopicImage};

/// What the controller has committed of a tiered partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionTier {
    /// Rises each time that tiering is switched on for the topic, from 1.
    pub generation: i32,
    /// Records below it are deleted. Before the first upload, the local log may start later.
    pub log_start: Offset,
    /// `None` before the first upload.
    pub uploaded: Option<Uploaded>,
}

/// The committed manifest, with all that retention and replicas have to know without a request to the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Uploaded {
    /// Rises with each commit. With `epoch` and `nonce`, it names the manifest.
    pub revision: i64,
    /// Of the leader that has written the manifest.
    pub epoch: LeaderEpoch,
    /// Chosen at random for each attempt.
    pub nonce: i64,
    /// The log start that the manifest has.
    pub start: Offset,
    /// Everything from the log start up to here is in the bucket.
    pub end: Offset,
    /// Of the last uploaded batch.
    pub end_epoch: LeaderEpoch,
    /// Of the batches in all objects.
    pub bytes: u64,
    /// The highest in all objects, also of records below the log start; -1 if there is none.
    pub max_timestamp: i64,
    /// Where the oldest object ends.
    pub oldest_end: Offset,
    /// The time from which the oldest object's retention counts.
    pub oldest_ms: i64,
    /// Of the batches in the oldest object; 0 if there is none.
    pub oldest_bytes: u64,
    /// Whether objects that were dropped may still be in the bucket.
    pub has_garbage: bool,
}

/// The tiers of a topic's partitions. It outlasts switching off, so that no generation is used twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TopicTier {
    generation: i32,
    is_enabled: bool,
    /// Only those with a record. A commit copies few of the others.
    partitions: RedBlackTreeMapSync<i32, PartitionTier>,
}

impl PartitionTier {
    pub fn record(&self, topic_id: Uuid, partition_id: i32) -> MetadataRecord {
        let manifest = self.uploaded.map(|uploaded| CommittedManifest {
            revision: uploaded.revision,
            leader_epoch: uploaded.epoch.0,
            nonce: uploaded.nonce,
            start_offset: uploaded.start.0,
            end_offset: uploaded.end.0,
            end_epoch: uploaded.end_epoch.0,
            bytes: uploaded.bytes.cast_signed(),
            max_timestamp: uploaded.max_timestamp,
            oldest_end_offset: uploaded.oldest_end.0,
            oldest_timestamp_ms: uploaded.oldest_ms,
            oldest_bytes: uploaded.oldest_bytes.cast_signed(),
            has_garbage: uploaded.has_garbage,
            ..CommittedManifest::default()
        });
        let log_start_offset = self.log_start.0;
        PartitionTierRecord { topic_id, partition_id, log_start_offset, manifest, ..Default::default() }
            .into()
    }
}

impl From<&CommittedManifest> for Uploaded {
    fn from(manifest: &CommittedManifest) -> Self {
        Self {
            revision: manifest.revision,
            epoch: LeaderEpoch(manifest.leader_epoch),
            nonce: manifest.nonce,
            start: Offset(manifest.start_offset),
            end: Offset(manifest.end_offset),
            end_epoch: LeaderEpoch(manifest.end_epoch),
            bytes: manifest.bytes.cast_unsigned(),
            max_timestamp: manifest.max_timestamp,
            oldest_end: Offset(manifest.oldest_end_offset),
            oldest_ms: manifest.oldest_timestamp_ms,
            oldest_bytes: manifest.oldest_bytes.cast_unsigned(),
            has_garbage: manifest.has_garbage,
        }
    }
}

impl TopicImage {
    /// `None` unless the topic is tiered and has that partition.
    #[must_use]
    pub fn tier(&self, partition: i32) -> Option<PartitionTier> {
        let tier = self.tier.as_ref().filter(|tier| tier.is_enabled)?;
        self.partition(partition)?;
        let blank = PartitionTier { generation: tier.generation, log_start: Offset(0), uploaded: None };
        Some(tier.partitions.get(&partition).copied().unwrap_or(blank))
    }

    /// `None` unless the topic is tiered.
    #[must_use]
    pub fn tier_generation(&self) -> Option<i32> {
        self.tier.as_ref().filter(|tier| tier.is_enabled).map(|tier| tier.generation)
    }

    /// The generation that the topic has, or had last; 0 if it was never tiered.
    pub fn last_tier_generation(&self) -> i32 {
        self.tier.as_ref().map_or(0, |tier| tier.generation)
    }

    pub(super) fn tier_records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.tier.iter().flat_map(|tier| {
            let partitions = tier.partitions.iter().map(|(number, tier)| tier.record(self.id, *number));
            std::iter::once(topic_tier_record(self.id, tier.generation, tier.is_enabled)).chain(partitions)
        })
    }
}

impl MetadataImage {
    /// What is known of the owner mark in the bucket. Its counter is 0 before the first one.
    #[must_use]
    pub fn bucket_owner(&self) -> &BucketOwnerRecord {
        &self.bucket_owner
    }

    /// The tiered topics, by id. Other topics cost nothing here.
    pub fn tiered_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.tiered.iter().filter_map(|id| self.topics.get(id))
    }

    /// Topic id and generation of the tiers that were deleted or switched off, until a broker reports their directory empty.
    pub fn retired_tiers(&self) -> impl Iterator<Item = (Uuid, i32)> {
        self.retired_tiers.iter().copied()
    }

    /// How many [`MetadataImage::retired_tiers`] there are.
    #[must_use]
    pub fn retired_tier_count(&self) -> usize {
        self.retired_tiers.size()
    }

    /// Whether a tier is among the [`MetadataImage::retired_tiers`].
    #[must_use]
    pub fn is_retired_tier(&self, topic_id: Uuid, generation: i32) -> bool {
        self.retired_tiers.contains(&(topic_id, generation))
    }

    pub(super) fn set_topic_tier(
        &mut self,
        record: &TopicTierRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let (id, generation, is_enabled) = (record.topic_id, record.generation, record.enabled);
        let topic = self.topic_mut(id)?;
        let before = topic.tier_generation();
        let partitions = RedBlackTreeMapSync::default();
        topic.tier = Some(Arc::new(TopicTier { generation, is_enabled, partitions }));
        delta.partitions_changed.extend(topic.partitions().map(|(number, _)| (id, number)));
        self.retire_tier(id, before);
        if is_enabled {
            self.tiered.insert_mut(id);
        }
        Ok(())
    }

    pub(super) fn set_partition_tier(
        &mut self,
        record: &PartitionTierRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let (topic, number) = (self.topic_mut(record.topic_id)?, record.partition_id);
        let (Some(PartitionTier { generation, .. }), Some(tier)) = (topic.tier(number), &mut topic.tier)
        else {
            return Err(ApplyError(format!("there is no tiered partition {number} of {}", topic.name)));
        };
        let (log_start, uploaded) =
            (Offset(record.log_start_offset), record.manifest.as_ref().map(Into::into));
        Arc::make_mut(tier).partitions.insert_mut(number, PartitionTier { generation, log_start, uploaded });
        delta.partitions_changed.insert((record.topic_id, number));
        Ok(())
    }

    pub(super) fn set_retired_tier(&mut self, record: &RetiredTierRecord) {
        let tier = (record.topic_id, record.generation);
        if record.emptied {
            self.retired_tiers.remove_mut(&tier);
        } else {
            self.retired_tiers.insert_mut(tier);
        }
    }

    /// Also without a committed upload: failed ones leave files, too.
    pub(super) fn retire_tier(&mut self, topic_id: Uuid, generation: Option<i32>) {
        if let Some(generation) = generation {
            self.tiered.remove_mut(&topic_id);
            self.retired_tiers.insert_mut((topic_id, generation));
        }
    }
}

pub fn topic_tier_record(topic_id: Uuid, generation: i32, enabled: bool) -> MetadataRecord {
    TopicTierRecord { topic_id, generation, enabled, ..TopicTierRecord::default() }.into()
}

pub fn retired_tier_record(topic_id: Uuid, generation: i32, emptied: bool) -> MetadataRecord {
    RetiredTierRecord { topic_id, generation, emptied, ..RetiredTierRecord::default() }.into()
}
