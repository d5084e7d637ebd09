//! A broker as the entry of producers, and as the leader to which an entry forwards their batches. Each connection of a client has its
//! own link to each leader. A link keeps the order of its batches, but may stall and break, so that they arrive after the entry has
//! reported a failure.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ottla_cluster::config::is_set;
use ottla_cluster::config::keys::topic::OTTLA_RELAY_ENABLE;
use ottla_cluster::image::Resource;
use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::zones::{RelayRoute, entry};
use ottla_partition::append::{Acks, Appended};
use ottla_partition::relay::cache::whole_batch;
use ottla_partition::relay::gatherer::Placed;
use ottla_partition::relay::{Admission, Location, Misdirected, RelayObject, Relaying, Transport};
use ottla_partition::transactions::VerificationGuard;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};

use super::Process;
use super::shard::Asker;
use crate::env::{ANSWER_TIMEOUT_US, Env, LATE_US};
use crate::history::History;
use crate::message::{
    Address, ClientAnswer, ClientRequest, Correlation, Failure, Forwarded, Message, MessageSequence, Timer,
    Tp,
};

/// How long an entry waits for a leader. Its client has given up by then.
const FORWARD_WAIT_US: u64 = 2 * ANSWER_TIMEOUT_US;
/// Until all is healed, a link stalls before one in this many batches. It then often breaks.
const STALL_ODDS: u64 = 20;

#[derive(Default)]
pub(super) struct Forwarding {
    /// The links that have unanswered batches.
    links: Vec<Link>,
    /// The number of the next message on each link of another broker.
    expected: BTreeMap<u64, u64>,
}

struct Link {
    id: u64,
    /// The client, and the number of its connection.
    client: (Address, u64),
    leader: BrokerId,
    /// The number of messages that were sent.
    sent: u64,
    /// In the order of their arrival. Those that were sent come first.
    batches: VecDeque<TakenBatch>,
    is_broken: bool,
}

/// A batch that the entry has to answer.
struct TakenBatch {
    correlation: Correlation,
    partition: Arc<Partition>,
    header: BatchHeader,
    forwarded: Forwarded,
    placed: Option<Placed>,
    /// The number under which it was sent to the leader.
    sent_as: Option<Correlation>,
    answer: Option<ClientAnswer>,
}

/// From where a leader has got a batch.
#[derive(Clone)]
pub(super) enum Origin {
    Client,
    Entry { follows_unconfirmed: bool, location: Option<Location> },
}

impl Process {
    fn is_relayed(&self, tp: Tp) -> bool {
        let topic = self.image.topic_by_id(&tp.0).map(|topic| Resource::Topic(topic.name.to_string()));
        topic.is_some_and(|topic| is_set(self.image.config(&topic), OTTLA_RELAY_ENABLE))
    }

    /// The broker that a client gets as the leader of a partition; `None` unless that is relayed.
    fn entry_of(&self, client: Address, tp: Tp) -> Option<BrokerId> {
        let config = self.config.relay.filter(|_| self.is_relayed(tp))?;
        Some(entry(&self.image, tp.1, self.image.partition(tp.0, tp.1)?, &config.zone_of(client)))
    }

    /// The leaders that this broker knows, with a client's entries in the place of those of relayed partitions.
    pub(super) fn entries(&mut self, client: Address) -> Arc<Vec<(Tp, Address, LeaderEpoch)>> {
        let leaders = self.leaders();
        let named = |&(tp, leader, epoch): &(Tp, Address, LeaderEpoch)| {
            (tp, self.entry_of(client, tp).map_or(leader, |id| id.0.cast_unsigned()), epoch)
        };
        Arc::new(leaders.iter().map(named).collect())
    }

    /// Queues a client's batch for its leader, or redirects the client. Returns the request if it is to be handled here.
    pub(super) fn admit(
        &mut self,
        env: &mut Env,
        (from, correlation): Asker,
        mut request: ClientRequest,
    ) -> Option<ClientRequest> {
        let Some((tp, batch)) = request.batch().map(|(tp, batch)| (tp, batch.clone())) else {
            return Some(request);
        };
        let Some((entry, partition)) = self.entry_of(from, tp).zip(self.partitions.get(&tp).cloned()) else {
            return Some(request);
        };
        let header = BatchHeader::parse(&batch).expect("clients send batches");
        // Every connection counts as older than the last change, which causes the most redirects.
        let connection_id = u64::from(from) << 32 | env.connection_of(from);
        let misdirected = (entry != self.id).then_some(Misdirected { connection_id, connected_ms: 0 });
        let forward = match partition.admit(&header, misdirected, self.wall_ms(env)) {
            Admission::Local => return Some(request),
            Admission::Forward(forward) => forward,
            Admission::Redirect => {
                env.trace.count("redirects to another entry");
                let answer = refusal(&header, ErrorCode::NotLeaderOrFollower);
                env.send(self.address(), from, Message::Answer(correlation, answer));
                return None;
            }
        };
        let ((head, payload), now_ms) = (batch.split_at(HEADER_BYTES), self.steady_ms(env));
        let placed = self.objects.gatherer.get_mut().offer(head, payload, &forward.route, now_ms);
        let forwarded =
            Forwarded { request, follows_unconfirmed: forward.follows_unconfirmed, reference: None };
        let taken =
            TakenBatch { correlation, partition, header, forwarded, placed, sent_as: None, answer: None };
        let (client, leader) = ((from, env.connection_of(from)), forward.leader);
        if let Some(link) =
            self.forwarding.links.iter_mut().find(|it| (it.client, it.leader) == (client, leader))
        {
            link.batches.push_back(taken);
        } else {
            let (id, batches) = (env.correlation(), [taken].into());
            self.forwarding.links.push(Link { id, client, leader, sent: 0, batches, is_broken: false });
            self.wait(env, FORWARD_WAIT_US, Timer::BreakLink(id));
        }
        None
    }

    pub(super) fn break_link(&mut self, id: u64) {
        self.forwarding.links.iter_mut().for_each(|link| link.is_broken |= link.id == id);
    }

    /// Takes a leader's answer, if it is for a forwarded batch.
    pub(super) fn handle_forward_answer(&mut self, correlation: Correlation, answer: &ClientAnswer) {
        let mut batches = self.forwarding.links.iter_mut().flat_map(|link| &mut link.batches);
        if let Some(taken) = batches.find(|taken| taken.sent_as == Some(correlation)) {
            taken.answer.get_or_insert_with(|| answer.clone());
        }
    }

    /// Sends the batches whose objects are settled, and passes answers on. Both keep the order of each link.
    pub(super) fn run_links(&mut self, env: &mut Env) {
        let mut links = std::mem::take(&mut self.forwarding.links);
        for link in &mut links {
            if link.is_broken && link.sent > 0 && planted(Bug::ForwardedBatchSentAgain) {
                (link.id, link.sent, link.is_broken) = (env.correlation(), 0, false);
                link.batches.iter_mut().for_each(|taken| taken.sent_as = None);
                self.wait(env, FORWARD_WAIT_US, Timer::BreakLink(link.id));
            }
            link.is_broken |= self.image.broker(link.leader).is_none_or(|broker| broker.fenced);
            if !link.is_broken {
                self.send_settled(env, link);
            }
            while let Some(taken) = link.batches.pop_front_if(|it| link.is_broken || it.answer.is_some()) {
                self.answer_client(env, link.client, taken);
            }
        }
        links.retain(|link| !link.batches.is_empty());
        self.forwarding.links = links;
    }

    fn send_settled(&self, env: &mut Env, link: &mut Link) {
        let (me, leader) = (self.address(), link.leader.0.cast_unsigned());
        for taken in link.batches.iter_mut().filter(|taken| taken.sent_as.is_none()) {
            let mut forwarded = taken.forwarded.clone();
            if let Some(Placed { location: Location { object, position }, contents }) = &taken.placed {
                let Some(holders) = object.holders() else { return };
                let (_, batch) = forwarded.request.batch().expect("only batches are forwarded");
                batch.truncate(HEADER_BYTES);
                if holders.contains(&link.leader) {
                    env.trace.count("forwarded references");
                    forwarded.reference = Some((object.id(), *position, holders));
                } else {
                    env.trace.count("batches forwarded after their object has failed");
                    let contents = contents.get().expect("a settled object is closed");
                    *batch = whole_batch(contents, batch, *position).expect("the batch was put there");
                }
            }
            if !env.is_healed && env.random.one_in(STALL_ODDS) {
                let late_us_max = LATE_US >> env.random.below(8);
                let late_us = env.random.below(late_us_max);
                env.stall((me, leader, link.id), late_us);
                if !env.random.one_in(4) {
                    let after_us = env.random.below(late_us.min(20_000));
                    self.wait(env, after_us, Timer::BreakLink(link.id));
                }
            }
            let sequence = MessageSequence { connection: link.id, number: link.sent };
            let correlation = *taken.sent_as.insert(env.correlation());
            link.sent += 1;
            env.send(me, leader, Message::Forward(sequence, correlation, Box::new(forwarded)));
        }
    }

    fn answer_client(&self, env: &mut Env, (client, connection): (Address, u64), taken: TakenBatch) {
        let TakenBatch { correlation, partition, header, sent_as, answer, .. } = taken;
        let answer = answer.unwrap_or_else(|| {
            env.trace.count("batches on broken links");
            refusal(&header, sent_as.map_or(ErrorCode::NotLeaderOrFollower, |_| ErrorCode::RequestTimedOut))
        });
        let code = match answer {
            ClientAnswer::Produced(_, Ok(_)) | ClientAnswer::Written(Ok(())) => ErrorCode::None,
            ClientAnswer::Produced(_, Err(Failure::OutOfOrder)) => ErrorCode::OutOfOrderSequenceNumber,
            ClientAnswer::Written(Err(code)) => code,
            _ => ErrorCode::RequestTimedOut,
        };
        env.trace.tell(|| format!("entry {} answers {} with {answer:?}", self.id, describe(&header)));
        // A real broker may drop the request when its connection ends.
        if env.connection_of(client) == connection || env.random.one_in(2) {
            partition.finish_forward(&header, code, self.wall_ms(env));
            env.send(self.address(), client, Message::Answer(correlation, answer));
        }
    }

    /// Handles a batch from an entry, unless an earlier message of its link was lost.
    pub(super) fn handle_forward(
        &mut self,
        env: &mut Env,
        history: &mut History,
        asker: Asker,
        sequence: MessageSequence,
        Forwarded { mut request, follows_unconfirmed, reference }: Forwarded,
    ) {
        let expected = self.forwarding.expected.entry(sequence.connection).or_default();
        if sequence.connection < self.since || sequence.number != *expected {
            return env.send(self.address(), asker.0, Message::Reset(sequence.connection));
        }
        *expected += 1;
        let mut location = None;
        if let Some((id, position, holders)) = reference {
            let (tp, batch) = request.batch().expect("only batches are forwarded");
            let contents = self.objects.cache(env).get(id);
            let Some(whole) = contents.and_then(|contents| whole_batch(&contents, batch, position)) else {
                env.trace.count("forwarded references without their object");
                let header = BatchHeader::parse(batch).expect("a reference has the header");
                self.partitions.get(&tp).inspect(|it| it.note_refused(&header, self.wall_ms(env)));
                let answer = refusal(&header, ErrorCode::NotEnoughReplicas);
                return env.send(self.address(), asker.0, Message::Answer(asker.1, answer));
            };
            *batch = whole;
            location = Some(Location { object: RelayObject::settled(id, holders), position });
        }
        self.serve(env, history, asker, request, Origin::Entry { follows_unconfirmed, location });
    }

    /// Appends a client's batch, and decides how it reaches the followers.
    pub(super) fn append_from(
        &self,
        env: &mut Env,
        origin: Origin,
        (partition, batch): (&Arc<Partition>, &Bytes),
        acks: Acks,
        guard: Option<VerificationGuard>,
    ) -> Result<Appended, PartitionError> {
        let (header, now) = (BatchHeader::parse(batch).expect("clients send batches"), self.times(env));
        let gather = |payload: &[u8], route: &RelayRoute| {
            Some(self.objects.gatherer.borrow_mut().offer(&[], payload, route, now.steady_ms)?.location)
        };
        let is_forwarded = matches!(origin, Origin::Entry { .. });
        let relaying = match origin {
            Origin::Client => {
                Relaying { follows_unconfirmed: false, transport: Transport::Gathered(&gather) }
            }
            Origin::Entry { follows_unconfirmed, location } => Relaying {
                follows_unconfirmed,
                transport: location.map_or(Transport::Direct, Transport::Uploaded),
            },
        };
        let batch = (&header, &batch[HEADER_BYTES..]);
        let appended = partition.append_relaying(&*self.owner, batch, acks, guard, relaying, now.wall_ms);
        if is_forwarded {
            env.trace.tell(|| {
                format!("broker {} gets {} from an entry: {appended:?}", self.id, describe(&header))
            });
            env.trace.count(match &appended {
                Ok(appended) if appended.duplicate_of.is_some() => "forwarded duplicates",
                Ok(_) if header.attributes.is_transactional() => "forwarded batches in transactions",
                Ok(_) => "forwarded batches",
                Err(PartitionError::NotLeader) => "forwarded batches at a former leader, or out of turn",
                Err(PartitionError::InvalidProducerEpoch(_)) => {
                    "forwarded batches of an ended producer epoch"
                }
                Err(_) => "forwarded batches refused",
            });
        }
        appended
    }
}

/// The answer to a batch with an error after which its producer retries.
fn refusal(header: &BatchHeader, code: ErrorCode) -> ClientAnswer {
    match code {
        _ if header.attributes.is_transactional() => ClientAnswer::Written(Err(code)),
        ErrorCode::RequestTimedOut => ClientAnswer::Produced(header.crc, Err(Failure::Unknown)),
        _ => ClientAnswer::Produced(header.crc, Err(Failure::Retry)),
    }
}

fn describe(header: &BatchHeader) -> String {
    format!("sequence {} of producer {}/{}", header.base_sequence, header.producer_id, header.producer_epoch)
}
