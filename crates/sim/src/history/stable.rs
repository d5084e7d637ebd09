//! Invariant: no transaction hangs. After healing, and when the last ones have had time to time out, the last stable
//! offset of every replica is at the end of its log, and a consumer of committed records gets there.

use std::sync::Arc;

use ottla_partition::Partition;
use ottla_partition::read::ReadFrom;

use super::History;
use crate::broker::read_committed;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    pub(super) fn check_stable(&mut self, env: &mut Env, broker: Address, tp: Tp, replica: &Arc<Partition>) {
        // If a marker was lost, an operator has to abort its transaction.
        if self.may_have_lost_transactions(tp) {
            return;
        }
        let bounds = replica.observe(|log, high_watermark| (log.start_offset(), high_watermark));
        let Some((mut at, end)) = bounds else { return };
        // The time does not matter if the log is open.
        while let Ok(read) = read_committed(replica, at, ReadFrom::AnyReplica, 0) {
            let next = if self.is_internal(tp) { None } else { self.check_isolation(env, tp, &read) };
            match next {
                Some(next) => at = next,
                None if read.last_stable_offset == end && (at == end || self.is_internal(tp)) => return,
                None => break,
            }
        }
        let key = replica.key();
        let open = replica.with_open_log(|log| log.producers().first_open_offset()).flatten();
        let what = format!("stable: {key} of broker {broker} cannot be read up to {end}, open is {open:?}");
        self.violate(env, what);
    }
}
