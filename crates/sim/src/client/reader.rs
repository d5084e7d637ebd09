//! A consumer with `isolation.level=read_committed`, which often goes back to read a part of its partition again.

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::{NextAction, Workload};
use crate::env::Env;
use crate::history::History;
use crate::message::{ClientAnswer, ClientRequest, Failure, Tp};

pub(crate) struct Reader {
    tp: Tp,
    position: Offset,
    /// The position to return to after a look back.
    furthest: Offset,
    /// The leader epoch of its last request.
    asked: LeaderEpoch,
    served_us: u64,
}

impl Reader {
    pub(crate) fn new(tp: Tp) -> Self {
        Self { tp, position: Offset(0), furthest: Offset(0), asked: LeaderEpoch::NONE, served_us: 0 }
    }
}

impl Workload for Reader {
    fn tp(&self) -> Tp {
        self.tp
    }

    fn request(&mut self, env: &mut Env, epoch: LeaderEpoch) -> ClientRequest {
        (self.position, self.asked) = (self.furthest, epoch);
        if env.random.one_in(4) {
            self.position = Offset(env.random.below(self.furthest.0.cast_unsigned()).cast_signed());
        }
        ClientRequest::FetchCommitted { tp: self.tp, offset: self.position, epoch }
    }

    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction {
        match answer {
            ClientAnswer::FetchedCommitted(Ok(_)) if history.is_overruled(self.tp, self.asked) => {
                NextAction::look_again(env)
            }
            ClientAnswer::FetchedCommitted(Ok(read)) => {
                let next = history.check_isolation(env, self.tp, &read).unwrap_or(self.position);
                if next > self.position || next >= read.last_stable_offset {
                    self.served_us = env.now_us;
                }
                self.furthest = self.furthest.max(next);
                NextAction::after(env.random.below(500_000))
            }
            // Whether a log may begin or end there is the business of the other consumer.
            ClientAnswer::FetchedCommitted(Err(Failure::OutOfRange(start))) => {
                history.check_ranged(env, self.tp, start);
                self.furthest = if self.position < start { self.furthest.max(start) } else { start };
                NextAction::after(1000)
            }
            _ => NextAction::look_again(env),
        }
    }

    fn served_us(&self) -> u64 {
        self.served_us
    }

    fn name(&self) -> String {
        format!("reader of committed records of {} at {}", self.tp.1, self.position)
    }
}
