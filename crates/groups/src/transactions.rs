//! Offsets that are committed in transactions. They are pending until the producer's marker is in the log, which applies or drops them.
//! Only records of the log change them, in its order and by the same code whether they were just stored or are replayed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;

use super::group::Core;
use super::limits::{OFFSET_BYTES, TRANSACTION_BYTES};
use super::offsets::{CommittedOffset, OffsetKey};
use super::{Action, Activity, Client, GroupShard};

/// Where the producers of a shard have pending offsets, so that a marker need not look through all groups.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    open: BTreeMap<ProducerId, Transaction>,
    held_bytes: usize,
}

#[derive(Debug, Default)]
struct Transaction {
    /// Groups and their partitions. Some of the offsets may have been deleted since.
    offsets: BTreeSet<(Str, OffsetKey)>,
    /// Unknown if it was loaded.
    committer: Client,
}

impl Transactions {
    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn add(&mut self, producer: ProducerId, offset: (Str, OffsetKey)) {
        let offsets = &mut self.open.entry(producer).or_default().offsets;
        if offsets.is_empty() {
            self.held_bytes += TRANSACTION_BYTES;
        }
        let bytes = bytes_of(&offset);
        if offsets.insert(offset) {
            self.held_bytes += bytes;
        }
    }

    pub fn set_committer(&mut self, producer: ProducerId, committer: Client) {
        if let Some(transaction) = self.open.get_mut(&producer) {
            transaction.committer = committer;
        }
    }

    fn take(&mut self, producer: ProducerId) -> BTreeSet<(Str, OffsetKey)> {
        let Some(Transaction { offsets, .. }) = self.open.remove(&producer) else { return BTreeSet::new() };
        self.held_bytes -= TRANSACTION_BYTES + offsets.iter().map(bytes_of).sum::<usize>();
        offsets
    }
}

fn bytes_of((group_id, (topic, _)): &(Str, OffsetKey)) -> usize {
    OFFSET_BYTES + group_id.len() + topic.len()
}

impl Core {
    /// The record of an offset is in the log, as part of the `transaction` of a producer or of none.
    pub(super) fn apply_offset(
        &mut self,
        transactions: &mut Transactions,
        transaction: Option<ProducerId>,
        key: OffsetKey,
        offset: CommittedOffset,
    ) {
        let Some(producer) = transaction else { return self.offsets.insert(key, offset) };
        transactions.add(producer, (self.id.clone(), key.clone()));
        self.offsets.insert_pending(key, producer, offset);
    }
}

impl GroupShard {
    /// A marker of the producer is in the log.
    pub(super) fn apply_marker(&mut self, producer: ProducerId, is_commit: bool) -> Vec<Action> {
        let is_commit = is_commit || planted(Bug::AbortedOffsetsKept);
        let image = self.is_watched.then(|| self.image.clone());
        let mut activities: BTreeMap<Str, Activity> = BTreeMap::new();
        for (group_id, key) in self.transactions.take(producer) {
            self.change_group(&group_id, |group, _| {
                let offsets = &mut group.core.offsets;
                let Some(offset) = offsets.end_pending(&key, producer, is_commit) else { return };
                if let Some(moved) =
                    image.as_ref().and_then(|it| offsets.move_to(it, &key, Some(offset.offset)))
                {
                    let members = [group.kind.members_count(); 2];
                    let new = || Activity { group_id: group_id.clone(), members, ..Activity::default() };
                    activities.entry(group_id.clone()).or_insert_with(new).moves.push(moved);
                }
                offsets.insert(key, offset);
            });
        }
        activities.into_values().map(Activity::told).collect()
    }

    /// Principal and host of the client that has committed the producer's pending offsets: their marker frees memory that it has taken.
    #[must_use]
    pub fn committer(&self, producer: ProducerId) -> Client {
        self.transactions.open.get(&producer).map(|open| open.committer.clone()).unwrap_or_default()
    }
}
