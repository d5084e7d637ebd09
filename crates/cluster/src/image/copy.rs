//! The copy of another log into a topic. The topic is closed while batches are appended at their own offsets, and opened at their end.
//!
//! A failback makes an open topic a copy again. It seals the topic, and then reclaims it with its records or replaces it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::copies::group_hash;
use ottla_protocol::generated::records::metadata::TopicRound;
use ottla_protocol::generated::records::{CopyRoundRecord, SharedNoteRecord, TopicCopyRecord};
use ottla_protocol::ids::Uuid;

use super::usage::copy_bytes;
use super::{ApplyError, MetadataDelta, MetadataImage, MetadataRecord, TopicImage};

/// Where a topic is in the life of a copy. `controller::alter_copies::changed` has the transitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyStage {
    /// An ordinary topic. Only the epoch is left of any earlier claim.
    #[default]
    Released,
    /// Only the run that has claimed it may write to it.
    Copying,
    /// The copy is finished, and clients may write to it.
    Opened,
    /// A failback has closed it, but it is no copy yet. Except for the epoch, the other fields are those from before.
    Sealed,
}

impl CopyStage {
    /// The stage of a topic that clients may write to.
    pub fn writable(origin: &str) -> Self {
        if origin.is_empty() { Self::Released } else { Self::Opened }
    }

    /// Whether clients may not write to the topic, and retention removes nothing.
    #[must_use]
    pub fn is_closed(self) -> bool {
        matches!(self, Self::Copying | Self::Sealed)
    }
}

/// What is known of the copy into a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicCopy {
    /// Names the log that is copied; empty after a release.
    pub origin: String,
    /// Rises with each claim and sealing, which fences earlier runs of the copying program.
    pub epoch: i32,
    /// Decides who may write to the topic.
    pub stage: CopyStage,
    /// Only the copying program reads it.
    pub note: Bytes,
    /// The log end of each partition when the topic was opened; empty before that.
    pub end_offsets: Vec<i64>,
    /// Whether it was reclaimed or replaced.
    pub is_failback: bool,
    /// The sorted [`group_hash`]es of the groups whose offsets are still to come. Empty unless it is `Copying`.
    pub pending_groups: Vec<i32>,
}

/// The last round that a mirror has completed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyRound {
    /// The copy has all that the other log had at this time.
    pub time_ms: Option<i64>,
    /// The ends of the other log's partitions at that time. Partitions that were added later have none.
    pub end_offsets: Arc<[i64]>,
    /// Whether the other log may have dropped tombstones before they were copied.
    pub may_lack_tombstones: bool,
}

impl CopyRound {
    /// The change from `old` to this round, but for its time; `None` if they are equal.
    pub fn change_after(&self, old: &Self, topic_id: Uuid) -> Option<TopicRound> {
        (self != old).then(|| TopicRound {
            topic_id,
            end_offsets: (self.end_offsets != old.end_offsets).then(|| self.end_offsets.to_vec()),
            may_lack_tombstones: self.may_lack_tombstones,
            ..TopicRound::default()
        })
    }

    /// The record that changes `old` to this round; `None` if they are equal.
    pub fn record_after(&self, old: &Self, topic_id: Uuid) -> Option<MetadataRecord> {
        Some(Self::record(self.time_ms, vec![self.change_after(old, topic_id)?]))
    }

    pub fn record(time_ms: Option<i64>, topics: Vec<TopicRound>) -> MetadataRecord {
        CopyRoundRecord { time_ms: time_ms.unwrap_or(-1), topics, ..CopyRoundRecord::default() }.into()
    }
}

pub fn shared_note_record(name: &str, value: &Bytes) -> MetadataRecord {
    SharedNoteRecord { name: name.into(), value: value.clone(), ..SharedNoteRecord::default() }.into()
}

impl TopicCopy {
    pub fn record(&self, topic_id: Uuid) -> MetadataRecord {
        let record = TopicCopyRecord {
            topic_id,
            origin: self.origin.as_str().into(),
            copy_epoch: self.epoch,
            closed: self.stage.is_closed(),
            note: self.note.clone(),
            end_offsets: self.end_offsets.clone(),
            sealed: self.stage == CopyStage::Sealed,
            is_failback: self.is_failback,
            pending_groups: self.pending_groups.clone(),
            ..TopicCopyRecord::default()
        };
        record.into()
    }
}

impl TopicImage {
    /// `Released` also if nothing was ever copied into it.
    #[must_use]
    pub fn copy_stage(&self) -> CopyStage {
        self.copy.as_ref().map_or(CopyStage::Released, |copy| copy.stage)
    }

    /// Whether another log is being copied into it, or it is sealed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.copy_epoch().is_some()
    }

    /// Whether a failback has closed it, and has not made it a copy yet.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.copy_stage() == CopyStage::Sealed
    }

    /// The copy that is under way, if it will store offsets of this group when it ends.
    #[must_use]
    pub fn copy_awaited_by(&self, group_id: &str) -> Option<&TopicCopy> {
        self.copy.as_deref().filter(|copy| copy.pending_groups.binary_search(&group_hash(group_id)).is_ok())
    }

    /// The round of the copy that is under way. An open or sealed topic may have been written to since its last one.
    #[must_use]
    pub fn current_round(&self) -> Option<&CopyRound> {
        (self.copy_stage() == CopyStage::Copying).then_some(&self.round)
    }

    /// The epoch of the run that may append batches; `None` unless the topic is closed.
    #[must_use]
    pub fn copy_epoch(&self) -> Option<i32> {
        self.copy.as_ref().filter(|copy| copy.stage.is_closed()).map(|copy| copy.epoch)
    }

    /// Where a partition ended when the topic was opened: the producers of the batches below are those of another cluster. 0 before
    /// that, and for partitions that were added later.
    #[must_use]
    pub fn copy_end(&self, partition: i32) -> i64 {
        let end = || self.copy.as_ref()?.end_offsets.get(usize::try_from(partition).ok()?).copied();
        end().unwrap_or(0)
    }
}

impl MetadataImage {
    /// The notes of the copying program that belong to no topic, by name.
    #[must_use]
    pub fn shared_notes(&self) -> &BTreeMap<String, Bytes> {
        &self.shared_notes
    }

    pub(super) fn set_shared_note(&mut self, record: &SharedNoteRecord) {
        let (notes, name) = (Arc::make_mut(&mut self.shared_notes), record.name.as_str());
        if record.value.is_empty() {
            notes.remove(name);
        } else {
            notes.insert(name.to_owned(), Bytes::copy_from_slice(&record.value));
        }
    }

    pub(super) fn set_rounds(&mut self, record: &CopyRoundRecord) -> Result<(), ApplyError> {
        for change in &record.topics {
            let round = &mut self.topic_mut(change.topic_id)?.round;
            round.time_ms = (record.time_ms >= 0).then_some(record.time_ms);
            round.may_lack_tombstones = change.may_lack_tombstones;
            if let Some(end_offsets) = &change.end_offsets {
                round.end_offsets = end_offsets.as_slice().into();
            }
        }
        record.statuses.iter().try_for_each(|status| self.set_copy_status(status))
    }

    pub(super) fn set_copy(
        &mut self,
        record: &TopicCopyRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let copy = Arc::new(TopicCopy {
            origin: record.origin.as_str().to_owned(),
            epoch: record.copy_epoch,
            stage: match (record.sealed, record.closed) {
                (true, _) => CopyStage::Sealed,
                (false, true) => CopyStage::Copying,
                (false, false) => CopyStage::writable(&record.origin),
            },
            // A slice would keep the whole entry or snapshot in memory.
            note: Bytes::copy_from_slice(&record.note),
            end_offsets: record.end_offsets.clone(),
            is_failback: record.is_failback,
            pending_groups: record.pending_groups.clone(),
        });
        let topic = self.topic_mut(record.topic_id)?;
        let more = copy_bytes(Some(&copy)).cast_signed() - copy_bytes(topic.copy.as_deref()).cast_signed();
        topic.copy = Some(copy);
        delta.partitions_changed.extend(topic.partitions().map(|(number, _)| (record.topic_id, number)));
        let owner = topic.owner.clone();
        Arc::make_mut(&mut self.usage).count_settings(owner.as_ref(), more);
        Ok(())
    }
}
