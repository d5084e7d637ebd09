//! Drives the state machines that are kept in an internal topic, for the partitions that a broker leads: loads them from
//! the log, performs their actions, and notifies them of what was stored.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::sync::Arc;

use ottla_cluster::image::{MetadataImage, PartitionImage};
use ottla_cluster::machine::{
    Action, Actions, Client, Machine, Now, RequestId, StateRecord, StoreError, StoreId,
};
use ottla_partition::append::{Acks, Appended};
use ottla_partition::transactions::VerificationGuard;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::records::{BatchHeader, Batches, Builder, Compression, DecompressLimit, HEADER_BYTES};
use ottla_storage::producers::EndMarker;

use crate::env::Env;
use crate::history::History;
use crate::message::{Address, ClientAnswer, Correlation, Message, Tp};
use crate::small_map::SmallMap;

/// After one in this many events, a machine is compared with one that is loaded from the whole log.
const RELOAD_ODDS: u64 = 3000;

/// What differs between the machines.
pub(crate) trait Hosted: Machine<Event: Display> + Sized {
    /// The name under which its loads are counted.
    const LOADS: &'static str;

    /// The machine before the first record, for a shard that began in this epoch.
    fn initial(epoch: LeaderEpoch) -> Self;
    fn see(&mut self, _image: &Arc<MetadataImage>) {}
    fn answer(env: &mut Env, reply: Self::Reply) -> ClientAnswer;
    /// Checks that two machines have the same stored state.
    fn compare(&self, other: &Self, env: &mut Env, history: &mut History, tp: Tp);
}

/// The broker that has the shards, and its clocks.
#[derive(Clone, Copy)]
pub(super) struct Host {
    pub id: BrokerId,
    pub address: Address,
    pub now: Now,
}

/// The node that waits for an answer, and the number of its request.
pub(super) type Asker = (Address, Correlation);

/// The partitions of one internal topic that a broker leads.
pub(super) struct Shards<M: Hosted>(SmallMap<i32, Shard<M>>);

struct Shard<M: Hosted> {
    tp: Tp,
    epoch: LeaderEpoch,
    partition: Arc<Partition>,
    is_loaded: bool,
    /// The log up to here must be on all in-sync replicas before it is loaded.
    load_to: Option<Offset>,
    machine: M,
    waiting: BTreeMap<RequestId, Asker>,
    next_request_id: u64,
    stores: VecDeque<(StoreId, Appended)>,
    /// Events that the broker has not taken yet.
    told: Vec<M::Event>,
    /// A second machine, built from the log up to this offset, to compare with the first.
    twin: Option<(M, Offset)>,
}

impl<M: Hosted> Default for Shards<M> {
    fn default() -> Self {
        Self(SmallMap::default())
    }
}

impl<M: Hosted> Shards<M> {
    /// Starts or stops coordinating, depending on the leader in the metadata.
    pub(super) fn coordinate(
        &mut self,
        env: &mut Env,
        host: Host,
        tp: Tp,
        image: &PartitionImage,
        partition: &Arc<Partition>,
    ) {
        if image.leader != host.id {
            return self.resign(env, host, tp.1);
        }
        if self.0.get(&tp.1).is_some_and(|shard| shard.partition.has_led_since(shard.epoch)) {
            return;
        }
        self.resign(env, host, tp.1);
        let shard = Shard {
            tp,
            epoch: image.leader_epoch,
            partition: partition.clone(),
            is_loaded: false,
            load_to: None,
            machine: M::initial(image.leader_epoch),
            waiting: BTreeMap::new(),
            next_request_id: 0,
            stores: VecDeque::new(),
            told: Vec::new(),
            twin: None,
        };
        self.0.insert(tp.1, shard);
    }

    pub(super) fn resign(&mut self, env: &mut Env, host: Host, partition: i32) {
        if let Some(mut shard) = self.0.remove(&partition) {
            shard.unload(env, host);
        }
    }

    pub(super) fn see(&mut self, image: &Arc<MetadataImage>) {
        self.0.values_mut().for_each(|shard| shard.machine.see(image));
    }

    /// The machine of a partition, if it is loaded.
    pub(super) fn machine(&self, partition: i32) -> Option<&M> {
        self.0.get(&partition).filter(|shard| shard.is_loaded).map(|shard| &shard.machine)
    }

    /// Has a machine handle a request. `guard` is for what it stores in the asker's transaction.
    pub(super) fn ask(
        &mut self,
        env: &mut Env,
        host: Host,
        partition: i32,
        asker: Option<Asker>,
        request: M::Request,
        guard: Option<VerificationGuard>,
    ) {
        let Some(shard) = self.0.get_mut(&partition).filter(|shard| shard.is_loaded) else {
            return asker.into_iter().for_each(|asker| refuse(env, host, asker));
        };
        let request_id = RequestId(shard.next_request_id);
        shard.next_request_id += 1;
        shard.waiting.extend(asker.map(|asker| (request_id, asker)));
        let actions = shard.machine.handle(host.now, request_id, &Client::default(), request);
        shard.perform(env, host, actions, guard);
    }

    /// Loads what can be loaded, and notifies the machines of what was stored. Returns their events since the last call.
    pub(super) fn settle(&mut self, env: &mut Env, host: Host, history: &mut History) -> Vec<M::Event> {
        let mut told = Vec::new();
        for shard in self.0.values_mut() {
            shard.settle(env, host, history);
            told.append(&mut shard.told);
        }
        told
    }

    /// Prints what the shards that are not loaded wait for.
    pub(super) fn tell_waiting(&self, env: &Env, host: Host) {
        for shard in self.0.values().filter(|shard| !shard.is_loaded) {
            env.trace.tell(|| {
                let log = shard.partition.with_open_log(|log| (log.end_offset(), log.durable_offset()));
                let (key, committed) = (shard.partition.key(), shard.partition.high_watermark());
                let (id, load_to) = (host.id, shard.load_to);
                format!("broker {id} waits for {load_to:?} of {log:?} in {key}, {committed} is committed")
            });
        }
    }

    pub(super) fn tick(&mut self, env: &mut Env, host: Host) {
        for shard in self.0.values_mut() {
            if shard.is_loaded && shard.machine.next_deadline_ms().is_some_and(|due| due <= host.now.mono_ms)
            {
                let actions = shard.machine.tick_or_defer(host.now);
                shard.perform(env, host, actions, None);
            }
        }
    }
}

impl<M: Hosted> Shard<M> {
    fn perform(&mut self, env: &mut Env, host: Host, actions: Actions<M>, guard: Option<VerificationGuard>) {
        let wall_ms = host.now.wall_ms;
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            let (id, appended) = match action {
                Action::Reply { request_id, reply } => {
                    if let Some((to, correlation)) = self.waiting.remove(&request_id) {
                        let answer = M::answer(env, reply);
                        env.send(host.address, to, Message::Answer(correlation, answer));
                    }
                    continue;
                }
                Action::Tell(event) => {
                    env.trace.tell(|| format!("broker {}: {event}", host.id));
                    self.told.push(event);
                    continue;
                }
                Action::Store { id, records } => {
                    let (header, batch) = encode(Builder::new(Compression::None), &records, wall_ms);
                    (id, self.partition.append_as_leader(&header, &batch[HEADER_BYTES..], Acks::All, wall_ms))
                }
                Action::StoreInTransaction { id, producer, records } => {
                    let builder = Builder::new(Compression::None).producer(producer.id, producer.epoch, -1);
                    let (header, batch) = encode(builder.transactional(), &records, wall_ms);
                    (id, self.partition.append_transactional(&header, &batch[HEADER_BYTES..], guard, wall_ms))
                }
                Action::StoreMarker { id, marker } => (id, self.partition.append_marker(&marker, wall_ms)),
            };
            match appended {
                Ok(appended) => self.stores.push_back((id, appended)),
                Err(error) => {
                    actions.extend(self.machine.handle_stored(host.now, id, Err(of_partition(&error))));
                }
            }
        }
    }

    fn settle(&mut self, env: &mut Env, host: Host, history: &mut History) {
        if self.is_loaded {
            self.tell_stored(env, host);
        }
        if self.is_loaded {
            self.compare_with_log(env, history);
        } else if self.is_settled(host)
            && let Some(machine) = self.load(host)
        {
            env.trace.count(M::LOADS);
            env.trace.tell(|| format!("broker {} has loaded {}", host.id, self.partition.key()));
            self.is_loaded = true;
            self.machine = machine;
            let actions = self.machine.loaded(host.now);
            self.perform(env, host, actions, None);
        }
        if self.is_loaded
            && self.stores.is_empty()
            && env.random.one_in(RELOAD_ODDS)
            && let Some(fresh) = self.load(host)
        {
            self.machine.compare(&fresh, env, history, self.tp);
        }
    }

    /// Whenever everything has been stored, the machine must be equal to what the log contains.
    fn compare_with_log(&mut self, env: &mut Env, history: &mut History) {
        if !self.stores.is_empty() {
            return;
        }
        let Some(end) = self.partition.with_open_log(|log| log.end_offset()) else { return };
        if self.twin.as_ref().is_some_and(|(_, upto)| *upto == end) {
            return;
        }
        let (mut twin, upto) = self.twin.take().unwrap_or_else(|| (M::initial(self.epoch), Offset(0)));
        // If the log cannot be read now, it is read from the beginning next time.
        if replay(&mut twin, &self.partition, upto, end) == Some(Ok(())) {
            self.machine.compare(&twin, env, history, self.tp);
            self.twin = Some((twin, end));
        }
    }

    /// Whether everything that the log contained when this leadership began is there to stay.
    fn is_settled(&mut self, host: Host) -> bool {
        if self.partition.open_now(host.now.wall_ms).is_err() {
            return false;
        }
        if self.load_to.is_none() {
            // Starts the sync of the rest. The returned value can be dropped, since the result is polled here.
            drop(self.partition.commit_log_end());
            self.load_to = self.partition.with_open_log(|log| log.end_offset());
        }
        self.partition.is_shared()
    }

    fn tell_stored(&mut self, env: &mut Env, host: Host) {
        while let Some((id, appended)) = self.stores.front() {
            let outcome = match self.partition.is_committed(appended.next_offset, appended.epoch) {
                Ok(true) => Ok(()),
                Ok(false) => return,
                // Another broker seems to lead. If this one continues to lead, its log has records that were being
                // written, but the machine lacks them, so it is loaded again.
                Err(PartitionError::NotLeader) => {
                    env.trace.count("shards given up");
                    return self.unload(env, host);
                }
                Err(error) => Err(of_partition(&error)),
            };
            let id = *id;
            self.stores.pop_front();
            let actions = self.machine.handle_stored(host.now, id, outcome);
            self.perform(env, host, actions, None);
        }
    }

    fn unload(&mut self, env: &mut Env, host: Host) {
        let actions = self.machine.resign();
        self.perform(env, host, actions, None);
        std::mem::take(&mut self.waiting).into_values().for_each(|asker| refuse(env, host, asker));
        self.stores.clear();
        (self.is_loaded, self.load_to, self.twin) = (false, None, None);
    }

    /// Replays the whole log in a new machine; `None` if it cannot be read now.
    fn load(&self, host: Host) -> Option<M> {
        self.partition.bounds(LeaderEpoch::NONE, host.now.wall_ms).ok()?;
        let end = self.partition.with_open_log(|log| log.end_offset())?;
        match replayed(&self.partition, self.epoch, end)? {
            Ok(machine) => Some(machine),
            Err(damaged) => {
                // Another replica will lead, and load the log.
                self.partition.confirm_damage(damaged);
                None
            }
        }
    }
}

fn refuse(env: &mut Env, host: Host, (to, correlation): Asker) {
    env.send(host.address, to, Message::Answer(correlation, ClientAnswer::NotCoordinator));
}

fn encode(mut builder: Builder, records: &[StateRecord], wall_ms: i64) -> (BatchHeader, Vec<u8>) {
    for record in records {
        builder.append(wall_ms, Some(&record.key), record.value.as_deref(), &[]).expect("it is small");
    }
    let batch = builder.finish().expect("it is small");
    (BatchHeader::parse(&batch).expect("a batch that was just built parses"), batch)
}

fn of_partition(error: &PartitionError) -> StoreError {
    match error {
        PartitionError::NotEnoughReplicas { .. } | PartitionError::NoSpace => StoreError::NotAvailable,
        PartitionError::InvalidProducerEpoch(_) => StoreError::ProducerFenced,
        PartitionError::CoordinatorFenced { .. } => StoreError::CoordinatorFenced,
        PartitionError::InvalidTxnState(_) => StoreError::InvalidTxnState,
        _ => StoreError::NotCoordinator,
    }
}

/// The machine according to a log below `upto`. `None` if it cannot be read now; the inner error is the offset of a
/// damaged batch.
pub(crate) fn replayed<M: Hosted>(
    partition: &Partition,
    epoch: LeaderEpoch,
    upto: Offset,
) -> Option<Result<M, Offset>> {
    let mut machine = M::initial(epoch);
    Some(replay(&mut machine, partition, Offset(0), upto)?.map(|()| machine))
}

/// Replays the log between two offsets.
fn replay(
    machine: &mut impl Machine,
    partition: &Partition,
    from: Offset,
    upto: Offset,
) -> Option<Result<(), Offset>> {
    let bytes = crate::history::read(partition, from, upto)?;
    let mut end = from;
    for batch in Batches::new(&bytes).verifying() {
        let Ok(batch) = batch else { return Some(Err(end)) };
        let header = batch.header();
        end = header.next_offset();
        let transaction = Some(header.producer_id).filter(|_| header.attributes.is_transactional());
        let mut records = batch.records(DecompressLimit::default()).expect("records can be read");
        while let Some(record) = records.next_record().expect("a record can be read") {
            let key = record.key.expect("machines write keys");
            if header.attributes.is_control() {
                let marker = EndMarker::parse(key, record.value.unwrap_or_default()).expect("it is a marker");
                machine.replay_marker(header.producer_id, !marker.is_abort);
            } else if let Err(error) = machine.replay(key, record.value, transaction) {
                panic!("a machine cannot read what it wrote: {error}");
            }
        }
    }
    Some(Ok(()))
}
