//! The changes that leaders ask for, and their form in AlterTiers.

use ottla_protocol::generated::alter_tiers::{
    AlterTiersRequest, EmptiedTier, ProposedManifest, RequestedTierChange,
};
use ottla_protocol::generated::records::BucketOwnerRecord;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_protocol::wire::Message as _;

use crate::image::Uploaded;

/// The values of `Kind`.
const RAISE_START: i8 = 0;
const COMMIT: i8 = 1;
const SWEPT: i8 = 2;

/// A change of a partition's tier. Each may be sent again when its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierChange {
    /// Raises the log start; a lower one changes nothing.
    RaiseStart(Offset),
    /// Commits a manifest, and raises the log start to its start. Neither end nor revision may fall.
    Commit {
        /// Revision and nonce of the committed manifest, as the leader knows it.
        previous: Option<(i64, i64)>,
        /// The new manifest.
        uploaded: Uploaded,
    },
    /// Clears [`Uploaded::has_garbage`], unless another manifest has been committed since.
    Swept {
        /// Of the manifest by which the leader has swept.
        revision: i64,
    },
}

/// A change that only the present leader of a partition may make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierRequest {
    /// The partition's topic.
    pub topic_id: Uuid,
    /// Its number.
    pub partition: i32,
    /// Of the tier that is meant.
    pub generation: i32,
    /// In which the sender leads.
    pub leader_epoch: LeaderEpoch,
    /// What it asks for.
    pub change: TierChange,
}

/// The request for `changes`, which also reports retired tiers of which nothing is left.
#[must_use]
pub fn alter_tiers_request(
    broker: BrokerId,
    broker_epoch: i64,
    changes: &[TierRequest],
    emptied: &[(Uuid, i32)],
) -> AlterTiersRequest {
    let emptied = emptied.iter().map(|&(topic_id, generation)| EmptiedTier {
        topic_id,
        generation,
        ..Default::default()
    });
    AlterTiersRequest {
        broker_id: broker.0,
        broker_epoch,
        changes: changes.iter().map(TierRequest::as_wire).collect(),
        emptied: emptied.collect(),
        ..AlterTiersRequest::default()
    }
}

/// The request that commits `next`. Without one it changes nothing, and serves to catch up with the metadata.
#[must_use]
pub fn bucket_owner_request(
    broker: BrokerId,
    broker_epoch: i64,
    next: Option<&BucketOwnerRecord>,
) -> AlterTiersRequest {
    let owner = next.map(|next| next.encode(0).expect("version 0 has all fields")).unwrap_or_default();
    AlterTiersRequest { owner, ..alter_tiers_request(broker, broker_epoch, &[], &[]) }
}

impl TierRequest {
    /// `None` for an unknown kind, a commit without a manifest, or negative sizes.
    pub fn from_wire(wire: &RequestedTierChange) -> Option<Self> {
        let change = match wire.kind {
            RAISE_START => TierChange::RaiseStart(Offset(wire.log_start_offset)),
            COMMIT => TierChange::Commit {
                previous: (wire.revision >= 0).then_some((wire.revision, wire.nonce)),
                uploaded: uploaded(wire.manifest.as_ref()?)?,
            },
            SWEPT => TierChange::Swept { revision: wire.revision },
            _ => return None,
        };
        Some(Self {
            topic_id: wire.topic_id,
            partition: wire.partition_index,
            generation: wire.generation,
            leader_epoch: LeaderEpoch(wire.leader_epoch),
            change,
        })
    }

    fn as_wire(&self) -> RequestedTierChange {
        let named = RequestedTierChange {
            topic_id: self.topic_id,
            partition_index: self.partition,
            generation: self.generation,
            leader_epoch: self.leader_epoch.0,
            ..RequestedTierChange::default()
        };
        match self.change {
            TierChange::RaiseStart(start) => {
                RequestedTierChange { kind: RAISE_START, log_start_offset: start.0, ..named }
            }
            TierChange::Commit { previous, uploaded } => {
                let (revision, nonce) = previous.unwrap_or((-1, 0));
                RequestedTierChange {
                    kind: COMMIT,
                    revision,
                    nonce,
                    manifest: Some(proposed(&uploaded)),
                    ..named
                }
            }
            TierChange::Swept { revision } => RequestedTierChange { kind: SWEPT, revision, ..named },
        }
    }
}

fn proposed(uploaded: &Uploaded) -> ProposedManifest {
    let Uploaded { revision, nonce, has_garbage, .. } = *uploaded;
    ProposedManifest {
        revision,
        nonce,
        has_garbage,
        leader_epoch: uploaded.epoch.0,
        start_offset: uploaded.start.0,
        end_offset: uploaded.end.0,
        end_epoch: uploaded.end_epoch.0,
        bytes: uploaded.bytes.cast_signed(),
        max_timestamp: uploaded.max_timestamp,
        oldest_end_offset: uploaded.oldest_end.0,
        oldest_timestamp_ms: uploaded.oldest_ms,
        oldest_bytes: uploaded.oldest_bytes.cast_signed(),
        ..ProposedManifest::default()
    }
}

fn uploaded(proposed: &ProposedManifest) -> Option<Uploaded> {
    Some(Uploaded {
        revision: proposed.revision,
        epoch: LeaderEpoch(proposed.leader_epoch),
        nonce: proposed.nonce,
        start: Offset(proposed.start_offset),
        end: Offset(proposed.end_offset),
        end_epoch: LeaderEpoch(proposed.end_epoch),
        bytes: proposed.bytes.try_into().ok()?,
        max_timestamp: proposed.max_timestamp,
        oldest_end: Offset(proposed.oldest_end_offset),
        oldest_ms: proposed.oldest_timestamp_ms,
        oldest_bytes: proposed.oldest_bytes.try_into().ok()?,
        has_garbage: proposed.has_garbage,
    })
}
