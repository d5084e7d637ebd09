//! The group coordinator of a broker, for the partitions of the offsets topic that it leads. Runs the state machine of
//! `ottla_cluster::groups`, which is loaded from the log and notified of what was stored.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ottla_cluster::groups::{
    Action, Client, GroupConfig, GroupShard, Machine, Now, Reply, Request, RequestId, StateRecord,
    StoreError, StoreId,
};
use ottla_cluster::image::PartitionImage;
use ottla_partition::append::{Acks, Appended};
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use ottla_protocol::ids::{LeaderEpoch, Offset, Uuid};
use ottla_protocol::records::{BatchHeader, Batches, Builder, Compression, DecompressLimit, HEADER_BYTES};

use super::Process;
use crate::env::Env;
use crate::history::History;
use crate::message::{Address, ClientAnswer, Correlation, Failure, Message, Tp};

/// One partition of the offsets topic.
pub(super) struct Shard {
    tp: Tp,
    epoch: LeaderEpoch,
    partition: Arc<Partition>,
    is_loaded: bool,
    /// The log up to here must be on all in-sync replicas before it is loaded.
    load_to: Option<Offset>,
    machine: GroupShard,
    waiting: BTreeMap<RequestId, (Address, Correlation)>,
    next_request_id: u64,
    stores: VecDeque<(StoreId, Appended)>,
    /// A second machine, built from the log up to this offset, to compare with the first.
    twin: Option<(GroupShard, Offset)>,
}

fn machine() -> GroupShard {
    GroupShard::new(GroupConfig {
        initial_rebalance_delay_ms: 200,
        session_timeout_ms_min: 1000,
        ..GroupConfig::default()
    })
}

impl Process {
    fn now(&self, env: &Env) -> Now {
        Now { mono_ms: env.now_ms(), wall_ms: self.wall_ms(env) }
    }

    /// Starts or stops coordinating, depending on the leader in the metadata.
    pub(super) fn coordinate(
        &mut self,
        env: &mut Env,
        tp: Tp,
        image: &PartitionImage,
        partition: &Arc<Partition>,
    ) {
        if image.leader != self.id {
            return self.resign(env, tp.1);
        }
        if self.shards.get(&tp.1).is_some_and(|shard| shard.partition.has_led_since(shard.epoch)) {
            return;
        }
        self.resign(env, tp.1);
        let shard = Shard {
            tp,
            epoch: image.leader_epoch,
            partition: partition.clone(),
            is_loaded: false,
            load_to: None,
            machine: machine(),
            waiting: BTreeMap::new(),
            next_request_id: 0,
            stores: VecDeque::new(),
            twin: None,
        };
        self.shards.insert(tp.1, shard);
    }

    pub(super) fn resign(&mut self, env: &mut Env, partition: i32) {
        let Some(mut shard) = self.shards.remove(&partition) else { return };
        let actions = shard.machine.resign();
        self.perform(env, &mut shard, actions);
    }

    pub(super) fn handle_group_request(
        &mut self,
        env: &mut Env,
        from: Address,
        correlation: Correlation,
        partition: i32,
        request: Request,
    ) {
        let now = self.now(env);
        let is_loaded = self.shards.get(&partition).is_some_and(|shard| shard.is_loaded);
        let loaded = if is_loaded { self.shards.remove(&partition) } else { None };
        let Some(mut shard) = loaded else {
            let refused = ClientAnswer::Group(Err(Failure::Retry));
            return env.send(self.address(), from, Message::Answer(correlation, refused));
        };
        let request_id = RequestId(shard.next_request_id);
        shard.next_request_id += 1;
        shard.waiting.insert(request_id, (from, correlation));
        let actions = shard.machine.handle(now, request_id, &Client::default(), request);
        self.perform(env, &mut shard, actions);
        self.shards.insert(partition, shard);
    }

    pub(super) fn handle_offsets_request(
        &self,
        partition: i32,
        group: &'static str,
    ) -> Result<Vec<(i32, i64)>, Failure> {
        let shard = self.shards.get(&partition).filter(|shard| shard.is_loaded).ok_or(Failure::Retry)?;
        // A leader that was deposed without noticing must not answer with old data. Commits do not need this check,
        // since they have to be in the log first.
        let asked = OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: Some(vec![OffsetFetchRequestTopics {
                name: crate::TOPIC.into(),
                partition_indexes: (0..crate::PARTITIONS).collect(),
                ..OffsetFetchRequestTopics::default()
            }]),
            ..OffsetFetchRequestGroup::default()
        };
        let fetched = shard.machine.fetch_offsets(&asked, |_| Uuid::ZERO, true);
        let partitions = fetched.topics.iter().flat_map(|topic| &topic.partitions);
        let mut offsets = Vec::new();
        for partition in partitions {
            if partition.error_code != 0 {
                return Err(Failure::Retry);
            }
            offsets.push((partition.partition_index, partition.committed_offset));
        }
        Ok(offsets)
    }

    fn perform(&mut self, env: &mut Env, shard: &mut Shard, actions: Vec<Action>) {
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            match action {
                Action::Reply { request_id, reply } => {
                    if let Some((to, correlation)) = shard.waiting.remove(&request_id) {
                        env.trace.count(match reply {
                            Reply::Join(_) => "joins",
                            Reply::Sync(_) => "syncs of groups",
                            Reply::Commit(_) => "commits",
                            _ => "other group answers",
                        });
                        let answer = ClientAnswer::Group(Ok(Box::new(reply)));
                        env.send(self.address(), to, Message::Answer(correlation, answer));
                    }
                }
                Action::Store { id, records } => match store(&shard.partition, &records, self.wall_ms(env)) {
                    Ok(appended) => shard.stores.push_back((id, appended)),
                    Err(error) => {
                        actions.extend(shard.machine.handle_stored(self.now(env), id, Err(error)));
                    }
                },
                Action::StoreInTransaction { .. } | Action::StoreMarker { .. } => {
                    unreachable!("no client sends transactions to groups")
                }
                Action::Tell(event) => env.trace.tell(|| format!("broker {}: {event}", self.id)),
            }
        }
    }

    /// Loads what can be loaded, and notifies the machines of what was stored.
    pub(super) fn settle_groups(&mut self, env: &mut Env, history: &mut History) {
        let mut shards = std::mem::take(&mut self.shards);
        for shard in shards.values_mut() {
            if shard.is_loaded {
                self.tell_stored(env, shard);
            }
            if shard.is_loaded {
                self.compare_with_log(env, history, shard);
            } else if self.is_settled(env, shard)
                && let Some(machine) = load(shard, self.wall_ms(env))
            {
                env.trace.count("group loads");
                env.trace.tell(|| format!("broker {} has loaded the groups", self.id));
                shard.is_loaded = true;
                shard.machine = machine;
                let actions = shard.machine.loaded(self.now(env));
                self.perform(env, shard, actions);
            }
            if shard.is_loaded && shard.stores.is_empty() && env.random.one_in(400) {
                let fresh = load(shard, self.wall_ms(env));
                history.compare_groups(env, shard.tp, &shard.machine, fresh.as_ref());
            }
        }
        self.shards = shards;
    }

    /// Whenever everything has been stored, the machine must be equal to what the log contains.
    fn compare_with_log(&self, env: &mut Env, history: &mut History, shard: &mut Shard) {
        let Some(end) = shard.partition.with_open_log(|log| log.end_offset()) else { return };
        let is_news = shard.twin.as_ref().is_none_or(|(_, upto)| *upto != end);
        if !is_news || !shard.stores.is_empty() {
            return;
        }
        let (mut twin, upto) = shard.twin.take().unwrap_or_else(|| (machine(), Offset(0)));
        // If the log cannot be read now, it is read from the beginning next time.
        if replay(&mut twin, &shard.partition, upto, end) == Some(Ok(())) {
            history.compare_groups(env, shard.tp, &shard.machine, Some(&twin));
            shard.twin = Some((twin, end));
        }
    }

    /// Whether everything that the log contained when this leadership began is there to stay.
    fn is_settled(&self, env: &Env, shard: &mut Shard) -> bool {
        if shard.partition.open_now(self.wall_ms(env)).is_err() {
            return false;
        }
        if shard.load_to.is_none() {
            // Starts the sync of the rest. The returned value can be dropped, since the result is polled here.
            drop(shard.partition.commit_log_end());
            shard.load_to = shard.partition.with_open_log(|log| log.end_offset());
        }
        shard.partition.is_shared()
    }

    fn tell_stored(&mut self, env: &mut Env, shard: &mut Shard) {
        while let Some((id, appended)) = shard.stores.front() {
            let outcome = match shard.partition.is_committed(appended.next_offset, appended.epoch) {
                Ok(true) => Ok(()),
                Ok(false) => return,
                Err(PartitionError::NotLeader) => return self.load_anew(env, shard),
                Err(error) => Err(of_partition(&error)),
            };
            let id = *id;
            shard.stores.pop_front();
            let actions = shard.machine.handle_stored(self.now(env), id, outcome);
            self.perform(env, shard, actions);
        }
    }

    /// Called when another broker seems to lead. If this one continues to lead, its log has records that were being
    /// written, but the machine lacks them, so it is loaded again.
    fn load_anew(&mut self, env: &mut Env, shard: &mut Shard) {
        env.trace.count("groups given up");
        let actions = shard.machine.resign();
        self.perform(env, shard, actions);
        shard.stores.clear();
        (shard.is_loaded, shard.load_to, shard.twin) = (false, None, None);
    }

    pub(super) fn tick_groups(&mut self, env: &mut Env) {
        let now = self.now(env);
        let mut shards = std::mem::take(&mut self.shards);
        for shard in shards.values_mut() {
            if !shard.is_loaded {
                env.trace.tell(|| {
                    let log = shard.partition.with_open_log(|log| (log.end_offset(), log.durable_offset()));
                    let committed = shard.partition.high_watermark();
                    format!(
                        "broker {} waits for {:?} of {log:?}, {committed} is committed",
                        self.id, shard.load_to
                    )
                });
            }
            if shard.is_loaded && shard.machine.next_deadline_ms().is_some_and(|due| due <= now.mono_ms) {
                let actions = shard.machine.tick(now);
                self.perform(env, shard, actions);
            }
        }
        self.shards = shards;
    }
}

fn store(partition: &Arc<Partition>, records: &[StateRecord], wall_ms: i64) -> Result<Appended, StoreError> {
    let mut builder = Builder::new(Compression::None);
    for record in records {
        builder
            .append(wall_ms, Some(&record.key), record.value.as_deref(), &[])
            .map_err(|_| StoreError::TooLarge)?;
    }
    let batch = Bytes::from(builder.finish().map_err(|_| StoreError::Failed)?);
    let header = BatchHeader::parse(&batch).expect("a batch that was just built parses");
    let appended = partition.append_as_leader(&header, &batch[HEADER_BYTES..], Acks::All, wall_ms);
    appended.map_err(|error| of_partition(&error))
}

fn of_partition(error: &PartitionError) -> StoreError {
    match error {
        PartitionError::NotEnoughReplicas { .. } | PartitionError::NoSpace => StoreError::NotAvailable,
        _ => StoreError::NotCoordinator,
    }
}

/// Replays the whole log in a new machine; `None` if it cannot be read now.
fn load(shard: &Shard, wall_ms: i64) -> Option<GroupShard> {
    shard.partition.bounds(LeaderEpoch::NONE, wall_ms).ok()?;
    let end = shard.partition.with_open_log(|log| log.end_offset())?;
    match replayed(&shard.partition, end)? {
        Ok(machine) => Some(machine),
        Err(damaged) => {
            // Another replica will lead, and load the groups.
            shard.partition.confirm_damage(damaged);
            None
        }
    }
}

/// The groups according to a log below `upto`. `None` if it cannot be read now; the inner error is the offset of a
/// damaged batch.
pub(crate) fn replayed(partition: &Partition, upto: Offset) -> Option<Result<GroupShard, Offset>> {
    let mut machine = machine();
    Some(replay(&mut machine, partition, Offset(0), upto)?.map(|()| machine))
}

/// Replays the log between two offsets.
fn replay(
    machine: &mut GroupShard,
    partition: &Partition,
    from: Offset,
    upto: Offset,
) -> Option<Result<(), Offset>> {
    let bytes = crate::history::read(partition, from, upto)?;
    let mut end = from;
    for batch in Batches::new(&bytes).verifying() {
        let Ok(batch) = batch else { return Some(Err(end)) };
        end = batch.header().next_offset();
        let mut records = batch.records(DecompressLimit::default()).expect("records can be read");
        while let Some(record) = records.next_record().expect("a record can be read") {
            let key = record.key.expect("groups write keys");
            machine.replay(key, record.value, None).expect("groups read what they write");
        }
    }
    Some(Ok(()))
}
