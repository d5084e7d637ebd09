//! The markers that end transactions, at both ends. A coordinator's [`Attempt`] tries each partition once, and its machine repeats what
//! has failed. A partition's leader calls [`write()`].

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_cluster::image::MetadataImage;
use ottla_cluster::topic_name::{OFFSETS_TOPIC, is_internal};
use ottla_cluster::transactions::{AttemptId, Marker, MarkerAttempt, MarkerResult, Partitions, Request};
use ottla_partition::Partition;
use ottla_partition::append::Appended;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;

use crate::transactions::{coordinator_of, each, exists};

/// Collects what becomes of the markers of a [`MarkerAttempt`].
#[derive(Debug)]
pub struct Attempt {
    id: AttemptId,
    transactional_id: Str,
    /// Partitions that the metadata lacks. They need no marker if that is confirmed.
    missing: Vec<(Str, i32)>,
    results: Vec<MarkerResult>,
}

impl Attempt {
    /// Also returns the partitions by their leaders, which have to get the marker in the order of the calls.
    #[must_use]
    pub fn begin(image: &MetadataImage, attempt: MarkerAttempt) -> (Self, BTreeMap<BrokerId, Partitions>) {
        let MarkerAttempt { id, transactional_id, marker, partitions } = attempt;
        // A shard begins before the image that has made it is published. The image before may lack a topic that the last coordinator knew.
        let coordinator = coordinator_of(image, &transactional_id);
        let is_current = coordinator.is_some_and(|(_, epoch)| epoch.0 >= marker.coordinator_epoch);
        let mut attempt = Self { id, transactional_id, missing: Vec::new(), results: Vec::new() };
        let mut by_leader = BTreeMap::<_, Partitions>::new();
        for (topic, index) in each(&partitions) {
            match image.topic_by_name(topic).and_then(|known| known.partition(index)) {
                Some(known) if known.leader.0 >= 0 => {
                    by_leader
                        .entry(known.leader)
                        .or_default()
                        .entry(topic.clone())
                        .or_default()
                        .insert(index);
                }
                None if is_current => attempt.missing.push((topic.clone(), index)),
                Some(_) | None => attempt.handle_written(topic, index, Err(ErrorCode::LeaderNotAvailable)),
            }
        }
        (attempt, by_leader)
    }

    /// Whether [`Attempt::handle_caught_up`] has to be called. A topic may have been made anew and written to, while this broker has
    /// only applied its deletion.
    #[must_use]
    pub fn has_missing_partitions(&self) -> bool {
        !self.missing.is_empty()
    }

    /// `image` has all that the controller had committed when the attempt began; `None` if that could not be confirmed in time.
    pub fn handle_caught_up(&mut self, image: Option<&MetadataImage>) {
        for (topic, index) in std::mem::take(&mut self.missing) {
            let is_deleted = image.is_some_and(|image| !exists(image, &topic, index));
            self.handle_written(
                &topic,
                index,
                if is_deleted { Ok(()) } else { Err(ErrorCode::LeaderNotAvailable) },
            );
        }
    }

    pub fn handle_written(&mut self, topic: &Str, partition: i32, outcome: Result<(), ErrorCode>) {
        self.results.push(MarkerResult { topic: topic.clone(), partition, outcome });
    }

    /// The request for the coordinator's shard, which takes a partition without a result as failed.
    #[must_use]
    pub fn finish(self) -> Request {
        let Self { id, transactional_id, results, .. } = self;
        Request::MarkersWritten { transactional_id, attempt: id, results }
    }
}

/// How a leader goes on with a marker.
pub enum Write {
    /// It answers when this is committed, or the ISR becomes too small for that.
    Appended(Arc<Partition>, Appended),
    /// The partition's shard of groups has to store it, since it also applies it.
    ByGroupShard,
}

/// Appends a marker at once. `partition` is the result of looking up this broker's replica.
pub fn write(
    partition: Result<Arc<Partition>, ErrorCode>,
    marker: &Marker,
    wall_ms: i64,
) -> Result<Write, ErrorCode> {
    let partition = partition?;
    let topic = &*partition.key().topic;
    if topic == OFFSETS_TOPIC {
        return Ok(Write::ByGroupShard);
    }
    if is_internal(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let appended = partition.append_marker(marker, wall_ms).map_err(|error| error.code())?;
    Ok(Write::Appended(partition, appended))
}
