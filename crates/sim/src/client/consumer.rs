//! A consumer that reads a partition from its beginning, and must find each offset with the contents that were
//! committed.

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::Batches;

use super::{NextAction, Workload};
use crate::env::Env;
use crate::history::{BatchSummary, History};
use crate::message::{ClientAnswer, ClientRequest, Failure, Tp};

pub(crate) struct Consumer {
    tp: Tp,
    position: Offset,
    /// The epoch of the leader from which it has its position.
    position_epoch: LeaderEpoch,
    /// Whether its position is the start of the log, which may be within a batch.
    is_at_start: bool,
    /// Leader epoch and time of its last request.
    asked: (LeaderEpoch, u64),
    /// Whether it starts over from time to time.
    begins_again: bool,
    served_us: u64,
}

impl Consumer {
    pub(crate) fn new(tp: Tp, begins_again: bool) -> Self {
        Self {
            tp,
            position: Offset(0),
            position_epoch: LeaderEpoch::NONE,
            is_at_start: true,
            asked: (LeaderEpoch::NONE, 0),
            begins_again,
            served_us: 0,
        }
    }

    /// Whether its position and the answer may be of different histories.
    fn may_be_astray(&self, history: &History) -> bool {
        history.is_overruled(self.tp, self.position_epoch.min(self.asked.0))
    }

    fn move_to(&mut self, position: Offset, is_at_start: bool) {
        (self.position, self.position_epoch, self.is_at_start) = (position, self.asked.0, is_at_start);
    }

    fn take(&mut self, env: &Env, history: &mut History, batch: BatchSummary) {
        let is_expected = batch.base == self.position || (self.is_at_start && batch.base < self.position);
        if !is_expected && !self.may_be_astray(history) {
            let at = self.position;
            history.violate(env, format!("consumed: {batch:?} at {at} of {}", self.tp.1));
        }
        history.consumed(env, self.tp, batch, self.asked);
        self.move_to(batch.next, false);
    }
}

impl Workload for Consumer {
    fn tp(&self) -> Tp {
        self.tp
    }

    fn request(&mut self, env: &mut Env, epoch: LeaderEpoch) -> ClientRequest {
        if self.begins_again && env.random.one_in(100) {
            (self.position, self.is_at_start) = (Offset(0), true);
        }
        self.asked = (epoch, env.now_us);
        ClientRequest::Fetch { tp: self.tp, offset: self.position, epoch }
    }

    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction {
        let ClientAnswer::Fetched(fetched) = answer else { return NextAction::look_again(env) };
        if let Err(Failure::OutOfRange(start)) = fetched {
            history.check_ranged(env, self.tp, start);
        }
        match fetched {
            Ok((bytes, _)) => {
                for batch in Batches::new(&bytes) {
                    let batch = batch.expect("a leader sends whole batches");
                    // Records that were read before may be rotten by now.
                    let read = (self.tp, batch.header().base_offset);
                    if !(self.begins_again && history.rotten.iter().any(|(_, tp, base)| (*tp, *base) == read))
                    {
                        batch.verify_crc().expect("a leader sends sound batches");
                    }
                    self.take(env, history, BatchSummary::from(batch.header()));
                }
                self.served_us = env.now_us;
                NextAction::after(1000)
            }
            Err(Failure::OutOfRange(start))
                if start > self.position && history.may_be_told_start(self.tp, start) =>
            {
                env.trace.count("consumers at the start");
                self.move_to(start, true);
                NextAction::after(1000)
            }
            Err(Failure::OutOfRange(_)) if self.may_be_astray(history) => {
                self.move_to(history.end_of(self.tp), true);
                NextAction::after(10_000)
            }
            Err(Failure::OutOfRange(start)) => {
                let at = self.position;
                let what = format!("consumed: {at} of {} is not there any more, but {start}", self.tp.1);
                history.violate(env, what);
                NextAction::look_again(env)
            }
            Err(_) => NextAction::look_again(env),
        }
    }

    fn served_us(&self) -> u64 {
        self.served_us
    }

    fn name(&self) -> String {
        format!("consumer of {} at {}", self.tp.1, self.position)
    }
}
