//! Scrubs logs, and carries the requests of repairs.

use ottla_partition::repair::{Repair, RepairStep, ReplicaBatches};
use ottla_protocol::ids::Offset;

use super::Process;
use crate::env::Env;
use crate::faults::HEALED_US;
use crate::history::History;
use crate::message::{Address, Correlation, Message, Tp};

/// How often all logs are verified while there are faults. They are verified once more afterwards.
const SCRUB_US: u64 = 16_000_000;
/// How long a repair waits for a response.
const RESPONSE_US: u64 = 500_000;
/// Small, so that a scrub takes several steps for a segment.
const SCRUB_BYTES: usize = 8192;

/// A repair that is in progress.
pub(super) struct RunningRepair {
    repair: Repair,
    /// The request that it waits for, and when that was sent. `None` during a pause.
    asked: Option<(Correlation, u64)>,
}

impl Process {
    pub(super) fn scrub_if_due(&mut self, env: &mut Env, history: &mut History) {
        let is_due = if env.is_healed {
            self.scrubbed_us < HEALED_US
        } else {
            env.now_us >= self.scrubbed_us + SCRUB_US
        };
        if is_due && self.is_active {
            self.scrub(env, history);
        }
    }

    /// Verifies all open logs.
    pub(crate) fn scrub(&mut self, env: &mut Env, history: &mut History) {
        self.scrubbed_us = env.now_us;
        for (tp, partition) in self.partitions.iter() {
            let mut from = Offset(0);
            loop {
                from = match partition.verifier().verify_batches(from, SCRUB_BYTES) {
                    Ok(None) => break,
                    Ok(Some(verified)) => verified.next,
                    Err(corrupt) => {
                        history.check_rotten(env, self.address(), *tp, &corrupt);
                        corrupt.segment_end.max(from.plus(1))
                    }
                };
            }
        }
    }

    /// Begins repairs, and continues those that have paused or waited too long.
    pub(super) fn repair_all(&mut self, env: &mut Env) {
        for (tp, partition) in self.partitions.iter().filter(|(_, partition)| partition.needs_repair()) {
            let begin = || RunningRepair { repair: Repair::new(partition.clone()), asked: None };
            self.repairs.entry(*tp).or_insert_with(begin);
        }
        let is_due = |it: &RunningRepair| it.asked.is_none_or(|(_, at_us)| env.now_us >= at_us + RESPONSE_US);
        let due: Vec<Tp> = self.repairs.iter().filter(|(_, it)| is_due(it)).map(|(tp, _)| *tp).collect();
        for tp in due {
            self.advance_repair(env, tp, None);
        }
    }

    pub(super) fn handle_repair_request(
        &self,
        env: &mut Env,
        to: Address,
        correlation: Correlation,
        tp: Tp,
        from: Offset,
    ) {
        let read = self.partitions.get(&tp).and_then(|it| it.read_for_repair(from, self.wall_ms(env)).ok());
        env.send(self.address(), to, Message::RepairResponse(correlation, tp, read.map(Box::new)));
    }

    pub(super) fn handle_repair_response(
        &mut self,
        env: &mut Env,
        correlation: Correlation,
        tp: Tp,
        response: Option<ReplicaBatches>,
    ) {
        if self.repairs.get(&tp).and_then(|it| it.asked).is_some_and(|(asked, _)| asked == correlation) {
            self.advance_repair(env, tp, response);
        }
    }

    fn advance_repair(&mut self, env: &mut Env, tp: Tp, response: Option<ReplicaBatches>) {
        let Some(RunningRepair { mut repair, .. }) = self.repairs.remove(&tp) else { return };
        let replicas = self.image.partition(tp.0, tp.1).map(|partition| partition.replicas.iter());
        let others: Vec<_> = replicas.into_iter().flatten().copied().filter(|id| *id != self.id).collect();
        let asked = match repair.advance(&others, response, self.wall_ms(env)) {
            Ok(RepairStep::Done) => return,
            Ok(RepairStep::Ask(broker, from)) => {
                let (to, correlation) = (broker.0.cast_unsigned(), env.correlation());
                env.send(self.address(), to, Message::RepairRequest(correlation, tp, from));
                Some((correlation, env.now_us))
            }
            Ok(RepairStep::Pause) => None,
            Err(error) => {
                env.trace.tell(|| format!("broker {} cannot repair {}: {error}", self.id, tp.1));
                None
            }
        };
        self.repairs.insert(tp, RunningRepair { repair, asked });
    }
}
