//! Invariant: what was acknowledged with acks=all is committed at the reported offset. (Other invariants ensure that it
//! stays so.)

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Called when a broker acknowledges a batch, or when a producer (broker 0) receives the acknowledgement from the leader of `epoch`.
    pub(crate) fn acknowledge(
        &mut self,
        env: &mut Env,
        broker: Address,
        (tp, epoch): (Tp, LeaderEpoch),
        base: Offset,
        crc: u32,
    ) {
        env.trace.mix(&[u64::from(broker), base.0.cast_unsigned(), u64::from(crc)]);
        env.trace.count("acknowledged");
        self.acknowledged.push((tp, epoch, base, crc));
    }

    /// To be called after the broker that acknowledged has been checked.
    pub(crate) fn check_acknowledged(&mut self, env: &Env) {
        for (tp, epoch, base, crc) in std::mem::take(&mut self.acknowledged) {
            if self.is_overruled(tp, epoch) {
                continue;
            }
            let found = self.committed.get(&tp).and_then(|committed| committed.at(base));
            if found.is_none_or(|found| found.crc != crc) {
                self.violate(
                    env,
                    format!("acknowledged: {crc:x} at {base} of {}, committed is {found:?}", tp.1),
                );
            }
        }
    }

    /// Called when a consumer gets a batch from the leader of this epoch. It sent its request at this time.
    pub(crate) fn consumed(
        &mut self,
        env: &Env,
        tp: Tp,
        batch: super::BatchSummary,
        (epoch, asked_us): (LeaderEpoch, u64),
    ) {
        let found = self.committed.get(&tp).and_then(|committed| committed.at(batch.base)).copied();
        if found != Some(batch) && !self.is_overruled(tp, epoch) {
            self.violate(env, format!("consumed: {batch:?} in {}, committed is {found:?}", tp.1));
        }
        // A deposed leader that has not noticed does not know either what its successor has deleted.
        if self.image.partition(tp.0, tp.1).is_some_and(|now| now.leader_epoch == epoch) {
            self.check_deleted(env, tp, batch, asked_us);
        }
        let known = self.consumed.get_or_default(tp);
        *known = batch.next.max(*known);
    }

    /// The offset up to which everything has been consumed. For partitions without consumers, everything that is
    /// committed.
    pub(crate) fn read_to(&self, tp: Tp) -> Offset {
        let committed = self.committed.get(&tp).map(super::Committed::end).filter(|_| self.is_internal(tp));
        committed.or(self.consumed.get(&tp).copied()).unwrap_or_default()
    }
}
