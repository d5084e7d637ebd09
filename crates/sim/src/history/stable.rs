//! Invariant: no transaction hangs. After healing, and when the last ones have had time to time out, the last stable
//! offset of every replica is at its high watermark, and a consumer of committed records gets there.

use std::sync::Arc;

use ottla_partition::Partition;
use ottla_partition::read::ReadFrom;

use super::History;
use crate::broker::read_committed;
use crate::env::Env;
use crate::message::{Address, Tp};

/// More than any log needs. A read may return nothing while it rebuilds an index.
const READS_MAX: usize = 2000;

impl History {
    pub(super) fn check_stable(&mut self, env: &mut Env, broker: Address, tp: Tp, replica: &Arc<Partition>) {
        let bounds = replica.observe(|log, high_watermark| {
            (log.start_offset(), high_watermark, log.producers().first_open_offset())
        });
        let Some((mut at, end, open)) = bounds else { return };
        // If a marker was lost, an operator has to abort its transaction.
        let is_doubtful =
            |first| self.ledgers.get(&tp).is_some_and(|ledger| ledger.doubtful.contains(&first));
        if open.is_some_and(|first| first < self.outcomes_known_from(tp) || is_doubtful(first)) {
            return env.trace.count("transactions that hang after an unclean election");
        }
        for _ in 0..READS_MAX {
            // The time does not matter if the log is open.
            let Ok(read) = read_committed(replica, at, ReadFrom::AnyReplica, 0) else { break };
            if read.last_stable_offset != end {
                break;
            }
            // What is left of a compacted log is compared by loading it.
            if at == end || (self.is_internal(tp) && !self.is_copy(tp)) {
                return;
            }
            at = self.check_isolation(env, tp, &read).unwrap_or(at);
        }
        let key = replica.key();
        let what = format!("stable: {key} of broker {broker} is stuck at {at} of {end}, open is {open:?}");
        self.violate(env, what);
    }
}
