//! A broker as the leader of partitions: answers clients, immediately or later, and proposes changes of the ISR.

use std::sync::Arc;

use bytes::Bytes;
use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::{Proposal, ProposalAnswer, ProposalError, StandingDetector};
use ottla_partition::append::{Acks, Appended};
use ottla_partition::copied::CopiedBatches;
use ottla_partition::read::{ReadFrom, ReadLimits};
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;
use ottla_storage::log::LogSlice;

use super::forwarding::Origin;
use super::shard::Asker;
use super::tiering::Recipient;
use super::{PendingControl, Process, Shards};
use crate::env::Env;
use crate::history::History;
use crate::message::{ClientAnswer, ClientRequest, CommittedRead, ControlRequest, Failure, Message, Tp};

/// How long a produce request waits for its records to be committed.
const PRODUCE_WAIT_US: u64 = 1_000_000;
pub(super) const LIMITS: ReadLimits = ReadLimits { max_bytes: 16 << 10, at_least_one_batch: true };

/// A produce request that waits for the high watermark.
pub(super) struct ParkedProduce {
    tp: Tp,
    appended: Appended,
    kind: Written,
    asker: Asker,
    until_us: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Written {
    /// A batch with this checksum.
    Batch(u32),
    /// The same with `acks=1`, and the leader's lease before the append. It waits only if that has ended.
    Unreplicated { crc: u32, lease_end_ms: i64 },
    /// A transactional batch or a marker.
    InTransaction,
    /// Batches of the copy with this epoch.
    Copy(i32),
}

impl Process {
    pub(super) fn serve(
        &mut self,
        env: &mut Env,
        history: &mut History,
        asker @ (from, correlation): Asker,
        mut request: ClientRequest,
        origin: Origin,
    ) {
        if let Some((tp, batch)) = request.batch().filter(|_| self.config.relay.is_some())
            && let Some(leader) =
                self.partitions.get(&tp).and_then(|it| it.leader()).filter(|it| it.leader == self.id)
        {
            let header = BatchHeader::parse(batch).expect("clients send batches");
            history.note_receiver(tp, header.producer_id, leader.epoch);
        }
        let answer = match request {
            ClientRequest::Metadata => ClientAnswer::Metadata(self.leaders()),
            ClientRequest::Entries => ClientAnswer::Metadata(self.entries(from)),
            ClientRequest::LoadObject(id) => return self.load_object(env, asker, id),
            ClientRequest::Produce { tp, acks_all, batch } => {
                let (header, acks) = (
                    BatchHeader::parse(&batch).expect("clients send batches"),
                    if acks_all { Acks::All } else { Acks::Leader },
                );
                let appended = self.append(env, tp, (&header, &batch), acks, origin);
                match appended {
                    Ok(appended) if acks_all => {
                        return self.park(env, asker, tp, appended, Written::Batch(header.crc));
                    }
                    Ok(appended) => {
                        let lease_end_ms = self.detector.lease_end_ms();
                        let kind = Written::Unreplicated { crc: header.crc, lease_end_ms };
                        return self.park(env, asker, tp, appended, kind);
                    }
                    Err(error) => ClientAnswer::Produced(header.crc, Err(failure(&error))),
                }
            }
            ClientRequest::Fetch { tp, offset, epoch } => {
                return self.handle_consumer_fetch(env, asker, tp, offset, epoch);
            }
            ClientRequest::Delete { tp } => return self.handle_delete(env, from, correlation, tp),
            ClientRequest::Group(request) => {
                let (host, shards) = self.shards(env);
                return shards.groups.ask(env, host, Some(asker), *request, None);
            }
            ClientRequest::Offset { group, of } => {
                ClientAnswer::Offset(self.handle_offset_request(env, group, of))
            }
            ClientRequest::FetchCommitted { tp, offset, epoch } => {
                let (partition, now_ms) =
                    (self.partitions.get(&tp).ok_or(PartitionError::NotLeader), self.wall_ms(env));
                let read =
                    partition.and_then(|partition| read_committed(partition, offset, epoch.into(), now_ms));
                if let Err(error @ PartitionError::Tiered { .. }) = &read {
                    return self.read_tiered(env, tp, error, Recipient::CommittedReader(asker));
                }
                ClientAnswer::FetchedCommitted(read.map_err(|error| failure(&error)))
            }
            ClientRequest::Transaction { request, sent_us } => {
                return self.handle_transaction_request(env, history, asker, *request, sent_us);
            }
            ClientRequest::Write(write) => return self.handle_write(env, asker, *write, origin),
            ClientRequest::Marker { tp, marker, sent_us } => {
                return self.handle_marker(env, history, asker, tp, marker, sent_us);
            }
            ClientRequest::Share { tp, member, acknowledgements } => {
                return self.handle_share(env, history, asker, (tp, member), acknowledgements);
            }
            ClientRequest::ShareState(request) => {
                let (host, shards) = self.shards(env);
                return shards.share_states.ask(env, host, Some(asker), *request, None);
            }
            ClientRequest::AlterCopies(request) => {
                self.ask_controller(env, ControlRequest::Copies(*request), PendingControl::Forwarded(asker));
                return;
            }
            ClientRequest::Copy { tp, copy_epoch, from, batches } => {
                let batches = CopiedBatches::verify(&batches).expect("the copier sends whole batches");
                let partition = self.partitions.get(&tp).ok_or(PartitionError::NotLeader);
                match partition.and_then(|it| it.append_copied(copy_epoch, from, &batches, self.wall_ms(env)))
                {
                    Ok(appended) => return self.park(env, asker, tp, appended, Written::Copy(copy_epoch)),
                    Err(error) => ClientAnswer::Copied(Err(failure(&error))),
                }
            }
        };
        env.send(self.address(), from, Message::Answer(correlation, answer));
    }

    fn append(
        &mut self,
        env: &mut Env,
        tp: Tp,
        (header, batch): (&BatchHeader, &Bytes),
        acks: Acks,
        origin: Origin,
    ) -> Result<Appended, PartitionError> {
        let now_ms = self.wall_ms(env);
        let Some(partition) = self.partitions.get(&tp) else {
            self.early.push((tp, header.clone(), now_ms));
            return Err(PartitionError::NotLeader);
        };
        for (_, early, at_ms) in self.early.extract_if(.., |(of, ..)| *of == tp) {
            partition.note_refused(&early, at_ms);
        }
        let appended = self.append_from(env, origin, (partition, batch), acks, None);
        if matches!(appended, Err(PartitionError::Closed)) {
            // Real producers give such a batch up, so that the next one may take its place. The simulated one sends it again.
            partition.note_refused(header, now_ms);
        }
        match &appended {
            Ok(appended) if appended.duplicate_of.is_some() => env.trace.count("duplicates"),
            Ok(_) => env.trace.count("appends"),
            Err(error) => env.trace.tell(|| format!("broker {} refuses a batch: {error}", self.id)),
        }
        appended
    }

    fn park(&mut self, env: &Env, asker: Asker, tp: Tp, appended: Appended, kind: Written) {
        self.produces.push(ParkedProduce {
            tp,
            appended,
            kind,
            asker,
            until_us: env.now_us + PRODUCE_WAIT_US,
        });
    }

    /// Answers a transactional batch or a marker.
    pub(super) fn answer_when_committed(
        &mut self,
        env: &mut Env,
        (to, correlation): Asker,
        tp: Tp,
        appended: Result<Appended, PartitionError>,
    ) {
        match appended {
            Ok(appended) => self.park(env, (to, correlation), tp, appended, Written::InTransaction),
            Err(error) => {
                env.trace.tell(|| format!("broker {} refuses a write in {}: {error}", self.id, tp.1));
                self.refuse_write(env, (to, correlation), error.code());
            }
        }
    }

    pub(super) fn refuse_write(&self, env: &mut Env, (to, correlation): Asker, code: ErrorCode) {
        env.send(self.address(), to, Message::Answer(correlation, ClientAnswer::Written(Err(code))));
    }

    pub(super) fn answer_produces(&mut self, env: &mut Env, history: &mut History) {
        let (me, now_ms) = (self.address(), self.wall_ms(env));
        let (partitions, detector, life, steady_ms) =
            (&self.partitions, &self.detector, self.life, self.steady_ms(env));
        self.produces.retain(|parked| {
            let Some(partition) = partitions.get(&parked.tp) else { return false };
            let (upto, epoch) = (parked.appended.next_offset, parked.appended.epoch);
            let is_done = match parked.kind {
                Written::Unreplicated { lease_end_ms, .. } => {
                    may_acknowledge(detector, partition, epoch, lease_end_ms, steady_ms)
                }
                _ if parked.appended.is_committed => Ok(true),
                _ => partition.is_committed(upto, epoch),
            };
            let answer = match is_done {
                Ok(true) => Ok(parked.appended.base_offset),
                Ok(false) if env.now_us < parked.until_us => return true,
                Ok(false) | Err(_) => Err(Failure::Unknown),
            };
            if let (Written::Batch(crc), Ok(base)) = (parked.kind, answer) {
                history.acknowledge(env, me, (parked.tp, epoch), base, crc);
            }
            if let (Written::Unreplicated { .. }, Ok(_)) = (parked.kind, answer) {
                history.acknowledge_unreplicated(env, (me, life), (parked.tp, epoch), upto);
            }
            let answer = match parked.kind {
                Written::Copy(copy_epoch) => ClientAnswer::Copied(answer.and_then(|_| {
                    let finished = partition.finish_copied(copy_epoch, &parked.appended, Offset(0), now_ms);
                    finished.map_err(|error| failure(&error))
                })),
                Written::Batch(crc) | Written::Unreplicated { crc, .. } => {
                    ClientAnswer::Produced(crc, answer)
                }
                Written::InTransaction => {
                    ClientAnswer::Written(answer.map(drop).map_err(|_| ErrorCode::RequestTimedOut))
                }
            };
            env.send(me, parked.asker.0, Message::Answer(parked.asker.1, answer));
            false
        });
    }

    pub(super) fn answer_proposal(
        &mut self,
        env: &mut Env,
        tp: Tp,
        proposal: &Proposal,
        answer: Result<ProposalAnswer, ProposalError>,
    ) {
        let Some(partition) = self.partitions.get(&tp) else { return };
        let serving = |id| self.image.serving_epoch(id);
        partition.as_leader().handle_proposal_answer(proposal, answer, &serving, self.steady_ms(env));
    }

    /// Does what is due because of time alone.
    pub(super) fn upkeep(&mut self, env: &mut Env) {
        let now_ms = self.steady_ms(env);
        for tp in std::mem::take(&mut self.ticking) {
            let Some(partition) = self.partitions.get(&tp) else { continue };
            let serving = |id| self.image.serving_epoch(id);
            if partition.as_leader().tick(&serving, now_ms) {
                self.ticking.insert(tp);
            }
        }
        self.follow_all(env);
        self.place_all(env);
        let Shards { groups, transactions, share_states } = &self.shards;
        let is_offline = groups.has_failed()
            || transactions.has_failed()
            || share_states.has_failed()
            || self.partitions.values().any(|partition| partition.failure().is_some())
            || self.owner.directories.iter().any(|directory| directory.fenced().is_some());
        let since_us = self.offline_since_us.unwrap_or(env.now_us);
        self.offline_since_us = is_offline.then_some(since_us);
        for directory in self.owner.directories.iter().filter(|directory| directory.is_full()) {
            // An error will occur again with the next write.
            drop(directory.has_room_again(4096));
        }
    }
}

/// Whether a write with `acks=1` may be acknowledged now. It was appended in `epoch`, under a lease that ends at `lease_end_ms`.
fn may_acknowledge(
    detector: &StandingDetector,
    partition: &Partition,
    epoch: LeaderEpoch,
    lease_end_ms: i64,
    now_ms: i64,
) -> Result<bool, PartitionError> {
    if now_ms <= lease_end_ms || partition.is_led_alone() || planted(Bug::StalledLeaderAcknowledges) {
        Ok(true)
    } else if !partition.has_led_since(epoch) || partition.is_isolated() || partition.is_stale_leader() {
        Err(PartitionError::NotLeader)
    } else {
        Ok(now_ms <= detector.lease_end_ms())
    }
}

/// Reads as for a consumer with `isolation.level=read_committed`.
pub(crate) fn read_committed(
    partition: &Arc<Partition>,
    from: Offset,
    source: ReadFrom,
    now_ms: i64,
) -> Result<CommittedRead, PartitionError> {
    let read = partition.read_committed(from, LIMITS, source, now_ms)?;
    Ok(CommittedRead {
        batches: read.slice.map_or(Bytes::new(), |slice| whole(&slice)),
        aborted: read.aborted.iter().map(|aborted| (aborted.producer_id, aborted.first_offset)).collect(),
        last_stable_offset: read.last_stable_offset,
    })
}

pub(super) fn whole(slice: &LogSlice) -> Bytes {
    let mut bytes = vec![0; slice.len_bytes()];
    let mut filled = 0;
    while filled < bytes.len() {
        let read = slice.read_at(&mut bytes[filled..], filled).expect("files in memory can be read");
        assert!(read > 0, "a slice has all its bytes");
        filled += read;
    }
    Bytes::from(bytes)
}

pub(super) fn failure(error: &PartitionError) -> Failure {
    match error {
        PartitionError::OutOfOrderSequence(_)
        | PartitionError::InvalidProducerEpoch(_)
        | PartitionError::InvalidTxnState(_) => Failure::OutOfOrder,
        PartitionError::OffsetOutOfRange { start, .. } => Failure::OutOfRange(*start),
        PartitionError::CopyFenced(_) => Failure::CopyFenced,
        _ => Failure::Retry,
    }
}
