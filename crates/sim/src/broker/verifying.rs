//! Writes in transactions. Before the first one in a partition, its leader takes a guard and asks the transaction
//! coordinator, and then appends with the guard (KIP-890).

use ottla_cluster::transactions::{Partitions, Reply, Request, TransactionVersion};
use ottla_partition::PartitionError;
use ottla_partition::transactions::VerificationGuard;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};

use super::Process;
use super::shard::Asker;
use crate::env::{ANSWER_TIMEOUT_US, Env};
use crate::message::{ClientRequest, Content, Correlation, Message, TransactionalWrite};

/// How long a leader waits for the coordinator. Its client may have given up by then.
const VERIFY_WAIT_US: u64 = 2 * ANSWER_TIMEOUT_US;

/// A write that waits for the coordinator's answer.
pub(super) struct ParkedWrite {
    write: TransactionalWrite,
    asker: Asker,
    guard: VerificationGuard,
    /// The number of the request to the coordinator.
    correlation: Correlation,
    until_us: u64,
}

impl Process {
    pub(super) fn handle_write(&mut self, env: &mut Env, asker: Asker, write: TransactionalWrite) {
        let TransactionalWrite { tp, producer, version, .. } = write;
        let (Some(partition), Some((_, coordinator, epoch))) =
            (self.partitions.get(&tp), self.leader_of(crate::TRANSACTIONS, 0))
        else {
            return self.refuse_write(env, asker, ErrorCode::NotLeaderOrFollower);
        };
        let guard = match partition.begin_verification(producer, version, epoch.0, self.wall_ms(env)) {
            Ok(Some(guard)) => guard,
            Ok(None) => return self.write(env, asker, write, None),
            Err(error) => return self.refuse_write(env, asker, error.code()),
        };
        let transactional_id = write.transactional_id.into();
        let partitions = Partitions::from([((&*partition.key().topic).into(), [tp.1].into())]);
        let request = Box::new(match version {
            TransactionVersion::V1 => Request::Verify { transactional_id, producer, partitions },
            TransactionVersion::V2 => {
                Request::AddPartitions { transactional_id, producer, partitions, version }
            }
        });
        let (correlation, now_us) = (env.correlation(), env.now_us);
        let request = ClientRequest::Transaction { request, sent_us: now_us };
        env.send(self.address(), coordinator, Message::Ask(correlation, request));
        self.writes.retain(|parked| parked.until_us > now_us);
        self.writes.push(ParkedWrite { write, asker, guard, correlation, until_us: now_us + VERIFY_WAIT_US });
    }

    pub(super) fn handle_verification(&mut self, env: &mut Env, correlation: Correlation, reply: &Reply) {
        let Some(at) = self.writes.iter().position(|parked| parked.correlation == correlation) else {
            return;
        };
        let ParkedWrite { write, asker, guard, .. } = self.writes.remove(at);
        match reply {
            Reply::Done => self.write(env, asker, write, Some(guard)),
            Reply::NotAdded(_) => self.refuse_write(env, asker, ErrorCode::TransactionAbortable),
            Reply::Refused(code) => self.refuse_write(env, asker, *code),
            Reply::Producer(_) | Reply::NeedsProducerId => unreachable!("not about partitions: {reply:?}"),
        }
    }

    fn write(
        &mut self,
        env: &mut Env,
        asker: Asker,
        write: TransactionalWrite,
        guard: Option<VerificationGuard>,
    ) {
        let (host, tp) = (self.host(env), write.tp);
        match write.content {
            Content::Offset(request) => self.groups.ask(env, host, tp.1, Some(asker), *request, guard),
            Content::Batch(batch) => {
                let header = BatchHeader::parse(&batch).expect("clients send batches");
                let partition = self.partitions.get(&tp).ok_or(PartitionError::NotLeader);
                let appended = partition.and_then(|partition| {
                    partition.append_transactional(&header, &batch[HEADER_BYTES..], guard, host.now.wall_ms)
                });
                self.answer_when_committed(env, asker, tp, appended);
            }
        }
    }
}
