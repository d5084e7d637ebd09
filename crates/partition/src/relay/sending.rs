//! The leader's side: remembers in which objects its uncommitted batches are, and decides what a follower gets for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::{FollowerFetch, Replica};
use ottla_cluster::zones::RelayRoute;
use ottla_protocol::generated::fetch::RelayedBatch;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;

use super::gatherer::OBJECT_BYTES;
use super::object::{Availability, Location, RelayObject};
use crate::append::Appended;
use crate::partition::Inner;

/// Batches whose location one partition remembers. Older ones are sent directly.
const BATCHES_MAX: usize = 10_000;

/// What an append has to know about the relay. The default is a batch that followers get directly.
#[derive(Default)]
pub struct Relaying<'a> {
    /// Whether the producer has sent an earlier batch through the same entry that the leader has not acknowledged.
    pub follows_unconfirmed: bool,
    /// How the batch reaches other zones.
    pub transport: Transport<'a>,
}

/// Adds a payload to an object; `None` if it is to be sent directly. It is called under the partition's lock.
pub type Gather<'a> = &'a dyn Fn(&[u8], &RelayRoute) -> Option<Location>;

/// How a batch reaches the followers in other zones.
#[derive(Default)]
pub enum Transport<'a> {
    /// In the response to their fetch.
    #[default]
    Direct,
    /// Its entry has uploaded it.
    Uploaded(Location),
    /// In an object of this broker, if the partition is relayed.
    Gathered(Gather<'a>),
}

/// What a follower gets next.
pub(crate) enum Delivery {
    /// The batches themselves, at most up to this offset.
    Direct(Offset),
    /// References to batches, and the size of these batches.
    References(Vec<RelayedBatch>, usize),
    /// Nothing until this object is settled.
    After(Arc<RelayObject>),
}

#[derive(Debug, Default)]
pub(super) struct RelayedBatches {
    /// With their headers as stored, by ascending offset.
    batches: VecDeque<(BatchHeader, Location)>,
    /// The end of the references that each follower has got, and in which leader epoch. In another one, that offset may be inside a batch.
    referenced: BTreeMap<BrokerId, (LeaderEpoch, Offset)>,
}

impl RelayedBatches {
    /// Forgets the committed batches, and those of an earlier leadership, since the log may have been truncated in between.
    fn prune(&mut self, replica: &Replica) {
        let is_obsolete = |(header, _): &mut (BatchHeader, Location)| {
            let is_current = replica.has_led_since(header.partition_leader_epoch);
            header.next_offset() <= replica.high_watermark()
                || !(is_current || planted(Bug::ReferencesOutliveLeadership))
        };
        while self.batches.pop_front_if(is_obsolete).is_some() {}
    }

    fn next_for(&mut self, fetch: &FollowerFetch, high_watermark: Offset, end: Offset) -> Delivery {
        // A follower that catches up gets no limit, since compaction may have removed all batches before that.
        if fetch.offset < high_watermark {
            return Delivery::Direct(end);
        }
        // A follower that requests the same batches again has lost their object.
        if let Some((epoch, referenced)) = self.referenced.get(&fetch.id)
            && *epoch == fetch.leader_epoch
            && fetch.offset < *referenced
        {
            return Delivery::Direct(end.min(*referenced));
        }
        let first = self.batches.partition_point(|(header, _)| header.base_offset < fetch.offset);
        let (mut references, mut bytes, mut next) = (Vec::new(), 0, fetch.offset);
        for (header, Location { object, position }) in self.batches.range(first..) {
            let is_next = header.base_offset == next || planted(Bug::ReferencesSkipBatches);
            match object.availability(fetch.id) {
                Availability::Missing => {}
                Availability::Loaded if is_next && bytes < OBJECT_BYTES => {
                    references.push(RelayedBatch {
                        header: Bytes::copy_from_slice(&header.encode()),
                        object_id: object.id(),
                        position: *position,
                        ..RelayedBatch::default()
                    });
                    (bytes, next) = (bytes + header.size_bytes(), header.next_offset());
                }
                _ if !references.is_empty() => break,
                Availability::Pending if is_next => return Delivery::After(object.clone()),
                Availability::Pending | Availability::Loaded => {
                    return Delivery::Direct(end.min(header.base_offset));
                }
            }
        }
        if references.is_empty() {
            return Delivery::Direct(end);
        }
        self.referenced.insert(fetch.id, (fetch.leader_epoch, next));
        Delivery::References(references, bytes)
    }
}

impl Inner {
    /// Whether an earlier batch of the same producer may still be on its way through an entry.
    pub(crate) fn may_overtake(&self, header: &BatchHeader, relaying: &Relaying<'_>, now_ms: i64) -> bool {
        let is_moving = || self.relay.as_ref().is_some_and(|relay| relay.change.is_recent(now_ms));
        header.base_sequence > 0
            && (relaying.follows_unconfirmed || is_moving())
            && !planted(Bug::ForwardedBatchOvertaken)
    }

    /// Notes the location of a batch that was just appended.
    pub(crate) fn note_relayed(
        &mut self,
        (header, payload): (&BatchHeader, &[u8]),
        appended: &Appended,
        transport: Transport<'_>,
    ) {
        let Some(relay) = self.relay.as_mut().filter(|_| appended.duplicate_of.is_none()) else { return };
        let location = match transport {
            Transport::Direct => None,
            Transport::Uploaded(location) => Some(location),
            Transport::Gathered(gather) => relay.route.as_ref().and_then(|route| gather(payload, route)),
        };
        let Some(location) = location else { return };
        relay.batches.prune(&self.core.replica);
        let batches = &mut relay.batches.batches;
        if batches.len() >= BATCHES_MAX {
            batches.pop_front();
        }
        let (base_offset, partition_leader_epoch) = (appended.base_offset, appended.epoch);
        batches.push_back((BatchHeader { base_offset, partition_leader_epoch, ..header.clone() }, location));
    }

    /// What a follower gets of a log that ends at `end`.
    pub(crate) fn delivery_to(&mut self, fetch: &FollowerFetch, end: Offset) -> Delivery {
        let Some(relay) = &mut self.relay else { return Delivery::Direct(end) };
        relay.batches.prune(&self.core.replica);
        relay.batches.next_for(fetch, self.core.replica.high_watermark(), end)
    }

    /// Whether the topic is relayed, and this replica is in sync.
    pub(crate) fn is_relayed(&self) -> bool {
        self.relay.as_ref().is_some_and(|relay| relay.route.is_some())
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Uuid;

    use super::*;

    const FOLLOWER: BrokerId = BrokerId(2);

    /// One batch with the offsets from 10 to 12, which the follower has loaded.
    fn one_batch() -> RelayedBatches {
        let header = BatchHeader { base_offset: Offset(10), last_offset_delta: 2, ..BatchHeader::default() };
        let location = Location { object: RelayObject::settled(Uuid([1; 16]), [FOLLOWER]), position: 0 };
        RelayedBatches { batches: [(header, location)].into(), ..RelayedBatches::default() }
    }

    /// What the follower gets of a log that is committed up to 10, and ends at 20.
    fn fetch(batches: &mut RelayedBatches, epoch: i32, offset: i64) -> String {
        let fetch = FollowerFetch {
            id: FOLLOWER,
            broker_epoch: 1,
            leader_epoch: LeaderEpoch(epoch),
            offset: Offset(offset),
            last_epoch: LeaderEpoch(0),
            log_start: Offset(0),
            objection: None,
        };
        match batches.next_for(&fetch, Offset(10), Offset(20)) {
            Delivery::Direct(end) => format!("bytes up to {end}"),
            Delivery::References(references, _) => format!("references: {}", references.len()),
            Delivery::After(_) => "nothing yet".to_owned(),
        }
    }

    #[test]
    fn references_limit_a_repeated_fetch_only_in_their_leader_epoch() {
        let mut batches = one_batch();
        assert_eq!(fetch(&mut batches, 1, 10), "references: 1");
        assert_eq!(fetch(&mut batches, 1, 10), "bytes up to 13");
        batches.batches.clear();
        assert_eq!(fetch(&mut batches, 3, 10), "bytes up to 20");
    }

    #[test]
    fn a_follower_below_the_high_watermark_can_read_beyond_a_gap_of_compaction() {
        assert_eq!(fetch(&mut one_batch(), 1, 7), "bytes up to 20");
    }
}
