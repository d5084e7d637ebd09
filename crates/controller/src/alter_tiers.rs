//! AlterTiers: leaders commit uploads and raise log starts, and brokers report retired tiers empty and renew the owner mark. Replicas
//! delete by what is committed here, so that this is where deposed leaders are fenced.

use std::cmp::Ordering;

use ottla_cluster::image::{MetadataRecord, PartitionImage, PartitionTier, Uploaded, retired_tier_record};
use ottla_cluster::limits::TIER_CHANGES_PER_REQUEST_MAX;
use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::tiering::{TierChange, TierRequest};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_tiers::{AlterTiersRequest, AlterTiersResponse, TierChangeResult};
use ottla_protocol::generated::records::BucketOwnerRecord;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Message as _;

use super::{Controller, Outcome};

impl Controller<'_> {
    /// Decides each change on its own, in order. One that is in effect already needs no record, and is no error.
    pub fn alter_tiers(&mut self, request: &AlterTiersRequest) -> Outcome<AlterTiersResponse> {
        let id = BrokerId(request.broker_id);
        let owner = if request.changes.len().max(request.emptied.len()) > TIER_CHANGES_PER_REQUEST_MAX {
            Err(ErrorCode::InvalidRequest)
        } else {
            self.broker_of_epoch(id, request.broker_epoch).and_then(|_| self.next_bucket_owner(request))
        };
        let (mut records, mut response) = (Vec::new(), AlterTiersResponse::default());
        match owner {
            Ok(record) => records.extend(record),
            Err(error) => {
                response.error_code = error.code();
                return Outcome { records, response };
            }
        }
        self.apply_records(&records);
        for wire in &request.changes {
            let asked = TierRequest::from_wire(wire).ok_or(ErrorCode::InvalidRequest);
            let error = match asked.and_then(|asked| self.alter_tier(id, &asked)) {
                Ok(record) => {
                    self.apply_records(record.as_slice());
                    records.extend(record);
                    ErrorCode::None
                }
                Err(error) => error,
            };
            response.results.push(TierChangeResult { error_code: error.code(), ..Default::default() });
        }
        for tier in &request.emptied {
            if self.image.is_retired_tier(tier.topic_id, tier.generation) {
                let record = [retired_tier_record(tier.topic_id, tier.generation, true)];
                self.apply_records(&record);
                records.extend(record);
            }
        }
        Outcome { records, response }
    }

    /// Of two brokers that want to renew the owner mark at once, the first one may.
    fn next_bucket_owner(&self, request: &AlterTiersRequest) -> Result<Option<MetadataRecord>, ErrorCode> {
        if request.owner.is_empty() {
            return Ok(None);
        }
        let next =
            BucketOwnerRecord::decode(request.owner.clone(), 0).map_err(|_| ErrorCode::InvalidRequest)?;
        match self.image.bucket_owner() {
            committed if *committed == next => Ok(None),
            committed if committed.counter + 1 == next.counter => Ok(Some(next.into())),
            _ => Err(ErrorCode::InvalidUpdateVersion),
        }
    }

    fn alter_tier(&self, id: BrokerId, asked: &TierRequest) -> Result<Option<MetadataRecord>, ErrorCode> {
        let topic = self.image.topic_by_id(&asked.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let partition = topic.partition(asked.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if !(planted(Bug::UploadNotFenced) && matches!(asked.change, TierChange::Commit { .. })) {
            check_leader(partition, id, asked)?;
        }
        let before = topic.tier(asked.partition).filter(|tier| tier.generation == asked.generation);
        let before = before.ok_or(ErrorCode::InvalidUpdateVersion)?;
        let after = changed(before, asked.change)?;
        Ok((after != before).then(|| after.record(asked.topic_id, asked.partition)))
    }
}

fn check_leader(partition: &PartitionImage, id: BrokerId, asked: &TierRequest) -> Result<(), ErrorCode> {
    match asked.leader_epoch.cmp(&partition.leader_epoch) {
        Ordering::Less => Err(ErrorCode::FencedLeaderEpoch),
        // Only a successor of this controller can have begun that epoch.
        Ordering::Greater => Err(ErrorCode::NotController),
        Ordering::Equal if partition.leader == id => Ok(()),
        Ordering::Equal => Err(ErrorCode::InvalidRequest),
    }
}

fn changed(mut tier: PartitionTier, change: TierChange) -> Result<PartitionTier, ErrorCode> {
    match change {
        TierChange::RaiseStart(start) => tier.log_start = tier.log_start.max(start),
        TierChange::Commit { previous, uploaded } => {
            // A repetition must not bring back garbage that has been swept since.
            if tier.uploaded.map(name) == Some(name(uploaded)) {
                return Ok(tier);
            }
            if !planted(Bug::UploadNotFenced) {
                check_succession(tier.uploaded, previous, uploaded)?;
            }
            tier.log_start = tier.log_start.max(uploaded.start);
            tier.uploaded = Some(uploaded);
        }
        TierChange::Swept { revision } => {
            if let Some(uploaded) = tier.uploaded.as_mut().filter(|uploaded| uploaded.revision == revision) {
                uploaded.has_garbage = false;
            }
        }
    }
    Ok(tier)
}

/// The revision may rise by more than one: a leader that finds the metadata older than the bucket adopts the newest manifest.
fn check_succession(
    committed: Option<Uploaded>,
    previous: Option<(i64, i64)>,
    next: Uploaded,
) -> Result<(), ErrorCode> {
    if committed.map(name) != previous {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    let (revision, end) = committed.map_or((0, 0), |committed| (committed.revision, committed.end.0));
    if next.revision < revision || next.end.0 < end { Err(ErrorCode::InvalidRequest) } else { Ok(()) }
}

fn name(manifest: Uploaded) -> (i64, i64) {
    (manifest.revision, manifest.nonce)
}
