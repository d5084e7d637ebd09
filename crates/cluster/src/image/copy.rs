//! The copy of another log into a topic. The topic is closed while batches are appended at their own offsets, and opened at their end.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::generated::records::TopicCopyRecord;
use ottla_protocol::ids::Uuid;

use super::usage::copy_bytes;
use super::{ApplyError, MetadataDelta, MetadataImage, MetadataRecord, TopicImage};

/// What is known of the copy into a topic. It is closed, opened, or released: then only its epoch is left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicCopy {
    /// Names the log that is copied; empty after a release.
    pub origin: String,
    /// Rises with each claim, which fences earlier runs of the copying program.
    pub epoch: i32,
    /// Whether clients may not write to the topic, and retention removes nothing.
    pub closed: bool,
    /// Only the copying program reads it.
    pub note: Bytes,
    /// The log end of each partition when the topic was opened; empty before that.
    pub end_offsets: Vec<i64>,
}

impl TopicCopy {
    /// Whether the copy is finished.
    #[must_use]
    pub fn is_opened(&self) -> bool {
        !self.closed && !self.origin.is_empty()
    }

    pub(crate) fn record(&self, topic_id: Uuid) -> MetadataRecord {
        let record = TopicCopyRecord {
            topic_id,
            origin: self.origin.as_str().into(),
            copy_epoch: self.epoch,
            closed: self.closed,
            note: self.note.clone(),
            end_offsets: self.end_offsets.clone(),
            ..TopicCopyRecord::default()
        };
        record.into()
    }
}

impl TopicImage {
    /// Whether another log is being copied into it.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.copy_epoch().is_some()
    }

    /// The epoch of the run that may append batches; `None` unless the topic is closed.
    #[must_use]
    pub fn copy_epoch(&self) -> Option<i32> {
        self.copy.as_ref().filter(|copy| copy.closed).map(|copy| copy.epoch)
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
    pub(super) fn set_copy(
        &mut self,
        record: &TopicCopyRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let copy = Arc::new(TopicCopy {
            origin: record.origin.as_str().to_owned(),
            epoch: record.copy_epoch,
            closed: record.closed,
            // A slice would keep the whole entry or snapshot in memory.
            note: Bytes::copy_from_slice(&record.note),
            end_offsets: record.end_offsets.clone(),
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
