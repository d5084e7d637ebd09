//! Writes in transactions. Carries the questions of `ottla_drivers::verification` from a leader to the transaction coordinator.

use std::time::Duration;

use ottla_drivers::outcomes::Outcomes;
use ottla_drivers::verification::{self, Step};
use ottla_partition::PartitionError;
use ottla_partition::append::Acks;
use ottla_partition::transactions::VerificationGuard;
use ottla_protocol::generated::ErrorCode;

use super::Process;
use super::forwarding::Origin;
use super::shard::Asker;
use crate::env::{ANSWER_TIMEOUT_US, Env};
use crate::message::{ClientRequest, Content, Correlation, Message, Timer, TransactionalWrite};

/// How long a leader waits for the coordinator. Its client may have given up by then.
const VERIFY_WAIT_US: u64 = 2 * ANSWER_TIMEOUT_US;

/// A write that is being verified.
pub(super) struct ParkedWrite {
    write: TransactionalWrite,
    asker: Asker,
    origin: Origin,
    since_us: u64,
    /// Whether its question is sent. Otherwise it pauses.
    is_asked: bool,
}

impl Process {
    pub(super) fn handle_write(
        &mut self,
        env: &mut Env,
        asker: Asker,
        write: TransactionalWrite,
        origin: Origin,
    ) {
        let TransactionalWrite { tp, transactional_id, producer, version, .. } = write;
        let Some(partition) = self.partitions.get(&tp).cloned() else {
            return self.refuse_write(env, asker, ErrorCode::NotLeaderOrFollower);
        };
        let (id, now_ms) = (transactional_id.into(), self.wall_ms(env));
        let step = verification::begin(&self.image, &id, producer, version, vec![partition], now_ms);
        self.verify(env, ParkedWrite { write, asker, origin, since_us: env.now_us, is_asked: false }, step);
    }

    fn verify(&mut self, env: &mut Env, parked: ParkedWrite, step: Step) {
        let correlation = env.correlation();
        let (question, is_asked, wait_us) = match step {
            Step::Done(verifications) => {
                return match verifications[0] {
                    Ok(guard) => self.write(env, parked, guard),
                    Err(code) => self.refuse_write(env, parked.asker, code),
                };
            }
            Step::Ask(question) => {
                let request =
                    ClientRequest::Transaction { request: Box::new(question.request()), sent_us: env.now_us };
                env.send(
                    self.address(),
                    question.coordinator.0.cast_unsigned(),
                    Message::Ask(correlation, request),
                );
                (question, true, VERIFY_WAIT_US)
            }
            Step::AskAfter(pause, question) => (question, false, pause.as_micros() as u64),
        };
        self.writes.insert(correlation, (ParkedWrite { is_asked, ..parked }, question));
        self.wait(env, wait_us, Timer::Verify(correlation));
    }

    /// Called with the coordinator's answer, and when a wait is over.
    pub(super) fn handle_verification(
        &mut self,
        env: &mut Env,
        correlation: Correlation,
        outcomes: &Outcomes,
    ) {
        let Some((parked, question)) = self.writes.remove(&correlation) else { return };
        let waited = Duration::from_micros(env.now_us - parked.since_us);
        let step =
            if parked.is_asked { question.handle_answer(outcomes, waited) } else { Step::Ask(question) };
        self.verify(env, parked, step);
    }

    fn write(
        &mut self,
        env: &mut Env,
        ParkedWrite { write, asker, origin, .. }: ParkedWrite,
        guard: Option<VerificationGuard>,
    ) {
        let tp = write.tp;
        match write.content {
            Content::Offset(request) => {
                let (host, shards) = self.shards(env);
                shards.groups.ask(env, host, Some(asker), *request, guard);
            }
            Content::Batch(batch) => {
                let partition = self.partitions.get(&tp).ok_or(PartitionError::NotLeader);
                let appended = partition.and_then(|partition| {
                    self.append_from(env, origin, (partition, &batch), Acks::All, guard)
                });
                self.answer_when_committed(env, asker, tp, appended);
            }
        }
    }
}
