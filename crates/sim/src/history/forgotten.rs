//! Which producers a replica may have forgotten. If a bit flips in the snapshot before its first segment, nothing else on its disk shows
//! the batches below that offset. The excuse holds for this replica, and for those that get their producers from it, directly or through
//! the bucket. It ends for each producer that has written as many batches since as a replica remembers.

use ottla_partition::Partition;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};

use super::History;
use crate::bucket::BUCKET;
use crate::client::IN_FLIGHT_MAX;
use crate::message::{Address, Tp};

impl History {
    /// Called when a replica has lost what it knew of the batches below an offset.
    pub(crate) fn forget_producers(&mut self, broker: Address, tp: Tp, below: Offset) {
        let known = self.forgotten.get_or_default((broker, tp));
        *known = below.max(*known);
    }

    /// The offset from which on a replica's producer state has to match the history.
    pub(super) fn remembered_from(&self, broker: Address, tp: Tp) -> Offset {
        let forgotten = self.forgotten.get(&(broker, tp)).copied().unwrap_or_default();
        forgotten.max(self.known_from(tp))
    }

    /// Called when a leader answers a follower. That takes the leader's producers if it has none of the leader's records.
    pub(super) fn pass_on_forgotten(
        &mut self,
        (leader, follower): (Address, Address),
        tp: Tp,
        led: &Partition,
    ) {
        let Some(below) = self.forgotten.get(&(leader, tp)).copied() else { return };
        let start = led.with_open_log(|log| log.start_offset()).unwrap_or_default();
        if self.views.get(&(follower, tp)).is_none_or(|view| view.end <= view.start.max(start)) {
            self.forget_producers(follower, tp, below);
        }
    }

    /// Called when the leader of `epoch` has uploaded records, and with them its producers.
    pub(super) fn upload_forgotten(&mut self, tp: Tp, epoch: LeaderEpoch) {
        let below = self.leaders.get(&(tp, epoch)).and_then(|leader| self.forgotten.get(&(*leader, tp)));
        self.forgotten.insert((BUCKET, tp), below.copied().unwrap_or_default());
    }

    /// Called when a broker begins to lead. It takes the bucket's producers if its log is empty, or may not continue the bucket.
    pub(super) fn download_forgotten(&mut self, broker: Address, tp: Tp) {
        let Some(below) = self.forgotten.get(&(BUCKET, tp)).copied() else { return };
        if self.is_unsettled(tp) || self.views.get(&(broker, tp)).is_none_or(|view| view.start == view.end) {
            self.forget_producers(broker, tp, below);
        }
    }

    /// Whether the leader of `epoch` may have forgotten one of the last batches of a producer.
    pub(crate) fn may_have_forgotten(&self, tp: Tp, epoch: LeaderEpoch, producer: ProducerId) -> bool {
        let from =
            self.leaders.get(&(tp, epoch)).map_or(Offset(0), |leader| self.remembered_from(*leader, tp));
        from > Offset(0) && self.written_since(tp, producer, from) < IN_FLIGHT_MAX
    }

    /// How many batches of a producer are committed from an offset on.
    pub(super) fn written_since(&self, tp: Tp, producer: ProducerId, from: Offset) -> usize {
        let batches = self.committed.get(&tp).map_or(&[][..], |committed| committed.from(from));
        batches.iter().filter(|batch| batch.producer == producer && batch.has_sequence()).count()
    }
}
