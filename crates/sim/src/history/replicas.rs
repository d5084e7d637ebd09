//! Invariants after healing: all replicas are equal, and none lacks committed records.

use std::sync::Arc;

use ottla_cluster::transactions::TransactionShard;
use ottla_groups::GroupShard;
use ottla_partition::Partition;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{Batch, Batches};

use super::{BatchSummary, History};
use crate::broker::{Hosted, replay};
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Compares the replicas of one partition, batch by batch.
    pub(crate) fn compare_replicas(&mut self, env: &mut Env, tp: Tp, replicas: &[(Address, Arc<Partition>)]) {
        let mut first: Option<(Address, Vec<BatchSummary>)> = None;
        // Replicas are compacted at different times, but the state of their machines is the same.
        let cleaned_to = self.cleaned.get(&tp).copied().unwrap_or_default();
        match self.image.topic_by_id(&tp.0).map(|topic| &*topic.name) {
            Some(crate::OFFSETS) => self.compare_machines::<GroupShard>(env, tp, replicas),
            Some(crate::TRANSACTIONS) => self.compare_machines::<TransactionShard>(env, tp, replicas),
            _ => {}
        }
        for (broker, partition) in replicas {
            let end = partition.with_open_log(|log| log.end_offset()).unwrap_or_default();
            let (mut batches, mut bytes) = (Vec::new(), Vec::new());
            let note = |batch: &Batch<'_>| batches.push(BatchSummary::from(batch.header()));
            if super::read_each(partition, Offset(0), end, &mut bytes, note).is_none() {
                (batches, bytes) = (Vec::new(), Vec::new());
            }
            let is_sound = Batches::new(&bytes).verifying().all(|batch| batch.is_ok());
            if !is_sound {
                self.violate(env, format!("replicas: broker {broker} has damaged batches in {}", tp.1));
            } else if self.is_copy(tp) {
                self.check_copied_values(env, *broker, &bytes);
            }
            self.check_producers(env, *broker, tp, partition, &batches);
            self.check_stable(env, *broker, tp, partition);
            let committed = self.committed.get(&tp).map_or(Offset(0), super::Committed::end);
            if end < committed {
                let what =
                    format!("replicas: broker {broker} ends at {end} in {}, {committed} is committed", tp.1);
                self.violate(env, what);
            }
            // The last records of groups may still be in flight.
            batches.retain(|batch| batch.next <= committed && batch.base >= cleaned_to);
            // Replicas delete records at different times. A tiered one may have none left.
            if batches.is_empty()
                && self.tier(tp).is_some()
                && partition.with_open_log(|log| log.start_offset()) >= Some(committed)
            {
                continue;
            }
            if let Some((_, known)) = &mut first {
                let start = [&*known, &batches].iter().filter_map(|all| all.first()).map(|b| b.base).max();
                known.retain(|batch| Some(batch.base) >= start);
                batches.retain(|batch| Some(batch.base) >= start);
            }
            match &first {
                None => first = Some((*broker, batches)),
                Some((other, known)) if *known != batches => {
                    let at = known.iter().zip(&batches).find(|(one, two)| one != two);
                    let at = (at, known.last(), batches.last());
                    let what = format!("replicas: {other} and {broker} differ in {}: {at:?}", tp.1);
                    self.violate(env, what);
                }
                Some(_) => {}
            }
        }
    }

    /// Checks that all replicas of an internal topic yield the same machine, whether compacted or not.
    fn compare_machines<M: Hosted>(&mut self, env: &mut Env, tp: Tp, replicas: &[(Address, Arc<Partition>)]) {
        let committed = self.end_of(tp);
        let load = |replica| {
            let mut machine = M::initial(LeaderEpoch::NONE);
            replay(&mut machine, replica, Offset(0), committed)?.ok().map(|()| machine)
        };
        let machines: Vec<_> = replicas.iter().filter_map(|(_, replica)| load(replica)).collect();
        for pair in machines.windows(2) {
            M::COMPARE.inspect(|compare| compare(self, env, &pair[0], &pair[1]));
        }
    }
}
