//! Faults that are drawn from the seed, one after the other, each with its end. At the end of the run everything is
//! healed.

use std::path::Path;

use ottla_cluster::image::{MetadataImage, PartitionImage};
use ottla_cluster::replica::Durability;
use ottla_controller::NEXT_IN_SYNC;
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_storage::files::Files;
use ottla_storage::files::faulty::{DeviceFault, FaultyFiles, Survival};
use ottla_tier::MemoryStore;

use crate::broker::{Cleanup, DIRECTORIES, RunConfig};
use crate::bucket::{self, Outage};
use crate::disk::Disk;
use crate::env::Env;
use crate::link_faults::NetworkFault;
use crate::message::{Address, ControlRequest, Timer, Tp};
use crate::quorum::COORDINATORS;
use crate::world::World;

/// Time from which on there are no more faults.
pub(crate) const HEALED_US: u64 = 42_000_000;
/// Time of the first fault.
pub(crate) const FIRST_US: u64 = 3_000_000;

/// A fault that ends by itself.
#[derive(Clone, Debug)]
pub(crate) enum TemporaryFault {
    Cut(Vec<(Address, Address)>),
    Link(NetworkFault),
    Slow,
    Lossy,
    Disk(Address, &'static str),
    Coordinator,
    /// A partition of the topic under test moves away from its leader, until that crashes and the move is cancelled.
    Move(i32, Address),
    /// A broker runs until its disk is replaced by an old copy.
    OldCopy(Address),
    /// A broker runs until its disk is replaced by these files.
    LiveSnapshot(Address, Box<FaultyFiles>),
    Bucket,
    /// The leaders are replaced, until the preferred ones are elected.
    OtherLeaders,
    Unshared,
    /// A broker does not compact its logs, as if it lacked the space for that.
    StalledCleaner(Address),
}

/// The active faults, and the time of the next one.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    active: Vec<(u64, TemporaryFault)>,
    next_us: u64,
    /// The weight of each kind of fault in this run.
    weights: Vec<u64>,
    /// Two replicas of a partition may be needed to repair each other, so that none must be moved away.
    needs_replicas: bool,
}

/// Kinds of faults, with their frequencies.
const KINDS: &[(&str, u64)] = &[
    ("kill", 6),
    ("power", 8),
    ("outage", 1),
    ("pause", 6),
    ("cut one way", 6),
    ("cut off", 5),
    ("isolate", 5),
    ("broken link", 6),
    ("slow", 4),
    ("lossy", 4),
    ("full", 3),
    ("hang", 4),
    ("broken", 2),
    ("wipe", 3),
    ("old copy", 8),
    ("live snapshot", 4),
    ("clock", 3),
    ("controller", 5),
    ("stop", 3),
    ("reassign", 3),
    ("cancelled move", 3),
    ("elect", 1),
    ("spoil", 6),
];

/// What may be left of unsynced data after a loss of power.
const SURVIVALS: [Survival; 4] =
    [Survival::SyncedOnly, Survival::Prefix, Survival::TornPrefix, Survival::AnyPages];

/// When records may rot, one in this many faults is rot.
const ROT_ODDS: u64 = 4;

/// One in this many pairs of damaged replicas is scrubbed at once. Compaction and uploads seldom reveal the
/// damage of both before the third replica, which is wiped, has left the ISR.
const EARLY_SCRUB_ODDS: u64 = 2;

/// When a cancelled move may remove a needed replica, one in this many faults is such a move.
const MOVE_ODDS: u64 = 3;

/// One in this many moves between log directories loses power in its last step.
const MOVE_CRASH_ODDS: u64 = 8;

/// With a tiered or relayed topic, the bucket fails besides one in this many faults.
const BUCKET_ODDS: u64 = 4;

/// With a relayed topic, its leaders are replaced for a moment besides one in this many faults.
const OTHER_LEADERS_ODDS: u64 = 4;

/// With compacted topics, a broker stops compacting besides one in this many faults.
const STALL_ODDS: u64 = 8;

/// How far a wall clock may be wrong.
const SKEW_MS_MAX: i64 = 3_600_000;

impl Faults {
    pub(crate) fn new(env: &mut Env) -> Self {
        env.fault_after(FIRST_US);
        let weights = KINDS.iter().map(|(_, weight)| weight * env.random.below(4));
        let weights = weights.collect();
        Self { active: Vec::new(), next_us: FIRST_US, weights, needs_replicas: false }
    }

    fn draw(&self, env: &mut Env) -> &'static str {
        let total: u64 = self.weights.iter().sum();
        let mut at = env.random.below(total);
        for ((kind, _), weight) in KINDS.iter().zip(&self.weights) {
            if at < *weight {
                return kind;
            }
            at -= weight;
        }
        "kill"
    }

    pub(crate) fn add(&mut self, env: &mut Env, longest_us: u64, fault: TemporaryFault) {
        let after_us = env.random.between(longest_us / 20, longest_us);
        self.active.push((env.now_us + after_us, fault));
        env.fault_after(after_us);
    }

    /// Lets no further fault begin for this long.
    pub(crate) fn pause(&mut self, env: &mut Env, pause_us: u64) {
        self.next_us = env.now_us + pause_us;
        env.fault_after(pause_us);
    }

    fn is_quiet(&self) -> bool {
        self.active.iter().all(|(_, fault)| matches!(fault, TemporaryFault::StalledCleaner(_)))
    }
}

impl World {
    /// Begins or ends a fault.
    pub(crate) fn fault(&mut self) {
        let now_us = self.env.now_us;
        let (over, active): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.faults.active).into_iter().partition(|(until, _)| *until <= now_us);
        self.faults.active = active;
        over.into_iter().for_each(|(_, fault)| self.end(fault));
        if now_us >= HEALED_US {
            return self.heal();
        }
        if now_us < self.faults.next_us {
            return;
        }
        let pause_us = if self.env.random.one_in(3) { 400_000 } else { 4_000_000 };
        let after_us = self.env.random.between(50_000, pause_us);
        let next_us = (now_us + after_us).min(HEALED_US);
        self.faults.next_us = next_us;
        self.env.fault_after(next_us - now_us);
        // No other fault may occur while the cluster relies on a replica that has lost data.
        self.clear_damage();
        if self.brokers.values().any(|broker| broker.damaged.is_some()) {
            return;
        }
        // Rot is only allowed while everything is healthy, which is too rare to draw it with the others.
        let rots = self.may_rot() && self.env.random.one_in(ROT_ODDS);
        // So is a cancelled move, in the runs that check which replicas it removes.
        let RunConfig { brokers, min_insync_replicas, allows_unclean, .. } = self.config;
        let may_move = brokers > 3 && min_insync_replicas > 1 && !allows_unclean && self.is_well();
        let kind = if rots {
            "rot"
        } else if may_move && self.env.random.one_in(MOVE_ODDS) {
            "cancelled move"
        } else {
            self.faults.draw(&mut self.env)
        };
        self.begin(kind);
        if self.faults.next_us > next_us {
            return;
        }
        self.operate();
        if self.config.compacts && self.env.stalled_cleaners.is_empty() && self.env.random.one_in(STALL_ODDS)
        {
            let victim = self.any_broker();
            self.env.trace.count("stalled cleaners");
            self.env.trace.tell(|| format!("fault: broker {victim} does not compact"));
            self.env.stalled_cleaners.insert(victim);
            self.faults.add(&mut self.env, 30_000_000, TemporaryFault::StalledCleaner(victim));
        }
        if (self.config.tier.is_some() || self.config.relay.is_some()) && self.env.random.one_in(BUCKET_ODDS)
        {
            self.fail_bucket();
        }
        if self.config.relay.is_some() && self.env.random.one_in(OTHER_LEADERS_ODDS) {
            self.replace_leaders_briefly();
        }
    }

    /// The leaders may return while the objects with their uncommitted batches are still on their way. By chance, that is too rare.
    fn replace_leaders_briefly(&mut self) {
        self.env.trace.tell(|| "fault: other leaders for a moment".to_owned());
        let partitions = (0..crate::PARTITIONS).collect();
        let named = TopicPartitions { topic: crate::TOPIC.into(), partitions, ..Default::default() };
        self.history.note_forced_election(&self.env);
        self.control(ControlRequest::Elect(ElectLeadersRequest {
            election_type: NEXT_IN_SYNC,
            topic_partitions: Some(vec![named]),
            ..ElectLeadersRequest::default()
        }));
        self.faults.add(&mut self.env, 100_000, TemporaryFault::OtherLeaders);
    }

    /// Begins an outage of the bucket, or starts a broker with another bucket.
    fn fail_bucket(&mut self) {
        let victim = self.any_broker();
        let may_be_unshared = self.config.tier.is_some_and(|tier| tier.may_be_unshared)
            && self.env.bucket.unshared.is_none()
            && self.brokers.values().all(|broker| broker.damaged.is_none());
        if may_be_unshared && self.env.random.one_in(2) {
            self.env.trace.count("unshared buckets");
            self.env.trace.tell(|| format!("fault: broker {victim} gets a bucket of its own"));
            self.crash(victim, false);
            self.env.bucket.unshared = Some((victim, MemoryStore::default()));
            self.faults.add(&mut self.env, 20_000_000, TemporaryFault::Unshared);
        } else {
            let of = self.env.random.one_in(2).then_some(victim);
            let outage = Outage { of, odds: if self.env.random.one_in(2) { 1 } else { 4 } };
            self.env.trace.count("bucket outages");
            self.env.trace.tell(|| format!("fault: {outage:?} of the bucket"));
            self.env.bucket.outage = Some(outage);
            self.faults.add(&mut self.env, 8_000_000, TemporaryFault::Bucket);
        }
    }

    /// Lets a broker end its move between log directories. The power may fail at any operation of that, before anybody is told.
    pub(crate) fn end_move(&mut self, victim: Address, life: u64) {
        let is_allowed = !self.env.is_healed && self.brokers.values().all(|broker| broker.damaged.is_none());
        let broker = self.brokers.get_mut(&victim).expect("brokers do not go");
        if !is_allowed || !self.env.random.one_in(MOVE_CRASH_ODDS) {
            broker.timer(&mut self.env, &mut self.history, life, Timer::EndMove);
        } else if let Some(process) = broker.process.as_mut().filter(|process| process.life == life) {
            let first = broker.disk.files.operation_count();
            process.end_move(&mut self.env);
            let at = self.env.random.between(first as u64, broker.disk.files.operation_count() as u64);
            broker.disk.crashes_at = Some(at as usize);
            self.env.trace.count("crashes in moves");
            self.crash(victim, true);
        }
    }

    /// Often lets retention run on a disk that takes no writes, and then kills the broker. By chance, the three seldom meet.
    fn crash_on_full_disk(&mut self, victim: Address, directory: &str) {
        let removes = self.config.workloads.deletion || self.config.workloads.tiering;
        let is_allowed = removes && self.brokers.values().all(|broker| broker.damaged.is_none());
        let broker = self.brokers.get_mut(&victim).expect("brokers do not go");
        let Some(life) = broker.process.as_ref().map(|process| process.life) else { return };
        let is_full = matches!(broker.disk.files.available_bytes(Path::new(directory)), Ok(0));
        if is_allowed && is_full && self.env.random.one_in(2) {
            self.env.trace.count("crashes on full disks");
            broker.timer(&mut self.env, &mut self.history, life, Timer::Checkpoint);
            self.crash(victim, false);
        }
    }

    pub(crate) fn any_broker(&mut self) -> Address {
        let all: Vec<_> = self.brokers.keys().copied().collect();
        *self.env.random.pick(&all).expect("there are some")
    }

    fn begin(&mut self, kind: &'static str) {
        let victim = self.any_broker();
        self.env.trace.count(kind);
        self.env.trace.tell(|| format!("fault: {kind}, broker {victim} if any"));
        match kind {
            "kill" => self.crash(victim, false),
            "power" => self.crash(victim, true),
            "outage" => {
                // Data that is only in memory is not guaranteed to survive if all brokers fail: see `black_out`.
                let loses_power = self.config.durability == Durability::Durable;
                for victim in self.brokers.keys().copied().collect::<Vec<_>>() {
                    self.crash(victim, loses_power);
                }
            }
            "pause" => {
                let duration_us = self.env.random.between(50_000, 8_000_000);
                self.env.pause(victim, duration_us);
            }
            "cut one way" | "cut off" | "isolate" => self.cut(kind, victim),
            "broken link" => {
                let fault = NetworkFault::draw(&mut self.env.random, victim, self.config.brokers);
                self.env.trace.tell(|| format!("fault: {fault:?}"));
                self.env.net.faults.push(fault.clone());
                self.faults.add(&mut self.env, 15_000_000, TemporaryFault::Link(fault));
            }
            "slow" => {
                self.env.net.delay_us_max = self.env.random.between(5_000, 400_000);
                self.faults.add(&mut self.env, 5_000_000, TemporaryFault::Slow);
            }
            "lossy" => {
                self.env.net.loss_odds = self.env.random.between(5, 50);
                self.faults.add(&mut self.env, 5_000_000, TemporaryFault::Lossy);
            }
            "full" | "broken" => {
                let fault = if kind == "full" { DeviceFault::Full } else { DeviceFault::Broken };
                if fault == DeviceFault::Full || self.config.durability == Durability::Durable {
                    let known = &DIRECTORIES[..self.config.directories];
                    let below = *self.env.random.pick(known).expect("there is one");
                    self.brokers[&victim].disk.files.set_device_fault(Path::new(below), Some(fault));
                    self.faults.add(&mut self.env, 5_000_000, TemporaryFault::Disk(victim, below));
                }
            }
            "hang" => {
                let until_us = self.env.now_us + self.env.random.between(200_000, 7_000_000);
                self.broker(victim).hangs_until_us = until_us;
            }
            "wipe" => self.wipe(victim),
            "old copy" => self.use_old_copy(victim),
            "live snapshot" => self.take_live_snapshot(victim),
            "clock" => {
                let skew_ms =
                    self.env.random.below(2 * SKEW_MS_MAX.unsigned_abs()).cast_signed() - SKEW_MS_MAX;
                self.broker(victim).wall_skew_ms = skew_ms;
            }
            "controller" => {
                let is_crash = self.env.random.one_in(2);
                self.quorum.depose(&mut self.env, is_crash);
                self.faults.add(&mut self.env, 6_000_000, TemporaryFault::Coordinator);
            }
            "stop" => self.broker(victim).stop(),
            "rot" => self.rot(),
            "spoil" => self.spoil(),
            "reassign" => self.reassign(),
            "cancelled move" => self.move_without_followers(),
            _ => self.elect(),
        }
    }

    fn broker(&mut self, address: Address) -> &mut crate::broker::Broker {
        self.brokers.get_mut(&address).expect("brokers do not go")
    }

    fn crash(&mut self, victim: Address, loses_power: bool) {
        let survival = if loses_power && self.may_lose_memory(victim) {
            *self.env.random.pick(&SURVIVALS).expect("there are some")
        } else {
            Survival::All
        };
        let registered = self.registered(victim);
        let broker = self.brokers.get_mut(&victim).expect("brokers do not go");
        if broker.process.is_none() {
            return;
        }
        broker.crash(&mut self.env, survival);
        if survival != Survival::All && self.config.durability == Durability::Replicated {
            self.env.trace.count("memories lost");
            broker.damaged = registered;
            self.history.damage(victim, true);
        }
        if loses_power && self.env.random.one_in(3) {
            // Files that can be rebuilt from the log may be damaged.
            let suffixes = [".index", ".timeindex", ".snapshot", ".txnindex", ".txnseal", "resume-point-0"];
            let suffix = *self.env.random.pick(&suffixes).expect("there are some");
            if let Some(path) = broker.disk.flip(suffix, &mut self.env.random) {
                self.env.trace.count("flips");
                if let Some((tp, below)) =
                    partition_of(self.quorum.image(), &path).zip(broker.disk.first_snapshot_offset(&path))
                {
                    self.env.trace.count("irreplaceable snapshots damaged");
                    self.history.forget_producers(victim, tp, below);
                }
                self.env.trace.tell(|| format!("a bit flips in {}", path.display()));
            }
        }
        let longest_us = if self.env.random.one_in(3) { 8_000_000 } else { 1_500_000 };
        let after_us = self.env.random.between(50_000, longest_us);
        self.brokers.get_mut(&victim).expect("it is there").start_after(&mut self.env, after_us);
    }

    /// All brokers lose power at once, although records were acknowledged from memory. Those may be lost, but nothing of
    /// a transaction. This is the last fault of a run, because the history checks less after a loss, and follows one only
    /// in logs that are complete.
    fn black_out(&mut self) {
        let RunConfig { durability, cleanup, allows_unclean, .. } = self.config;
        let is_damaged = self.brokers.values().any(|broker| broker.damaged.is_some());
        if durability == Durability::Durable || cleanup != Cleanup::Keep || allows_unclean || is_damaged {
            return;
        }
        if self.changed_settings.has_durability() {
            return;
        }
        self.env.trace.count("blackouts");
        for victim in self.brokers.keys().copied().collect::<Vec<_>>() {
            let (survival, registered) =
                (*self.env.random.pick(&SURVIVALS).expect("there are some"), self.registered(victim));
            let broker = self.brokers.get_mut(&victim).expect("brokers do not go");
            if broker.process.is_some() {
                broker.crash(&mut self.env, survival);
            } else {
                broker.disk.crash(survival, &mut self.env.random);
            }
            broker.damaged = registered;
            self.history.damage(victim, true);
        }
        self.history.note_blackout();
    }

    /// The epoch of a broker's registration.
    pub(crate) fn registered(&self, broker: Address) -> Option<i64> {
        self.quorum.image().broker(self.brokers[&broker].id).map(|known| known.epoch)
    }

    /// Whether a broker may lose unsynced data. If that has been acknowledged, another replica of each partition has to
    /// be in sync or eligible and keep its data. Then nothing is lost if `min.insync.replicas` is 2 or more (KIP-966).
    fn may_lose_memory(&self, victim: Address) -> bool {
        let RunConfig { durability, min_insync_replicas, .. } = self.config;
        durability == Durability::Durable
            || (min_insync_replicas > 1
                && !self.changed_settings.has_durability()
                && self.is_kept_without(victim, |topic| topic == crate::TOPIC)
                && !self.stops_beside_unnoticed_crash(victim))
    }

    /// A stopping broker does not stay eligible if it leaves an ISR that still has enough members. Those may be the victim and another
    /// broker that has just crashed, and two such crashes exceed what `min.insync.replicas=2` tolerates.
    fn stops_beside_unnoticed_crash(&self, victim: Address) -> bool {
        let others = || self.brokers.values().filter(|other| other.address() != victim);
        others().any(|other| other.is_stopping())
            && others().any(|other| {
                self.quorum
                    .image()
                    .broker(other.id)
                    .is_some_and(|known| !known.fenced && !other.keeps(known.epoch))
            })
    }

    /// Whether each partition of the selected topics has an in-sync or eligible replica on another broker that keeps its data.
    pub(crate) fn is_kept_without(&self, victim: Address, is_selected: impl Fn(&str) -> bool) -> bool {
        let image = self.quorum.image();
        let keeps = |id: &BrokerId| {
            let other = self.brokers.values().find(|other| other.id == *id && other.address() != victim);
            other.zip(image.broker(*id)).is_some_and(|(other, known)| other.keeps(known.epoch))
        };
        let is_kept = |partition: &PartitionImage| partition.isr.iter().chain(&partition.eligible).any(keeps);
        let mut selected = image.topics().filter(|topic| is_selected(&topic.name));
        // The only in-sync replica of a stranded partition is empty.
        let is_stranded = |topic| self.history.stranded().any(|tp| tp.0 == topic);
        selected.all(|topic| !is_stranded(topic.id) && topic.partitions().all(|(_, p)| is_kept(p)))
    }

    fn cut(&mut self, kind: &str, victim: Address) {
        let others: Vec<Address> = self.brokers.keys().copied().filter(|other| *other != victim).collect();
        let pairs: Vec<(Address, Address)> = match kind {
            "cut one way" => {
                let peers: Vec<_> = others.iter().chain(&COORDINATORS).copied().collect();
                let other = *self.env.random.pick(&peers).expect("there are some");
                vec![if self.env.random.one_in(2) { (victim, other) } else { (other, victim) }]
            }
            "cut off" => COORDINATORS.iter().flat_map(|other| [(victim, *other), (*other, victim)]).collect(),
            _ => {
                let all = others.iter().chain(&COORDINATORS);
                all.flat_map(|other| [(victim, *other), (*other, victim)]).collect()
            }
        };
        self.env.net.cuts.extend(pairs.iter().copied());
        self.faults.add(&mut self.env, 9_000_000, TemporaryFault::Cut(pairs));
    }

    /// Replaces a disk by an empty one, but only while all other replicas have everything.
    fn wipe(&mut self, victim: Address) {
        let registered = self.registered(victim);
        if !self.is_undisturbed() {
            return;
        }
        self.env.trace.count("wiped");
        let new = self.env.random.id();
        let broker = self.brokers.get_mut(&victim).expect("brokers do not go");
        broker.crash(&mut self.env, Survival::All);
        (broker.disk, broker.next_directory, broker.damaged) = (Disk::new(), new, registered);
        broker.old_copy = None;
        let after_us = self.env.random.between(50_000, 3_000_000);
        broker.start_after(&mut self.env, after_us);
        self.history.damage(victim, true);
        self.history.note_wiped(broker.id);
    }

    /// Whether all is well, and no fault is about to change that. If brokers were fenced, the remaining one would be the last in-sync replica.
    pub(crate) fn is_undisturbed(&self) -> bool {
        let are_heard = self.brokers.keys().all(|broker| self.quorum.hears(&self.env, *broker));
        self.is_well() && are_heard && self.faults.is_quiet() && self.env.paused.is_empty()
    }

    /// Whether every broker serves and every replica is in sync.
    fn is_well(&self) -> bool {
        let image = self.quorum.image();
        let is_full = image.topics().all(|topic| topic.partitions().all(|(_, p)| p.isr.len() >= 3));
        let is_well = |broker: &crate::broker::Broker| {
            let registered = image.broker(broker.id).map(|known| known.epoch);
            let process = broker.process.as_ref();
            process.is_some_and(|process| Some(process.epoch) == registered && !process.is_fenced)
        };
        is_full && self.brokers.values().all(is_well)
    }

    /// Whether records may be damaged: all replicas must have them, and keep them.
    fn may_rot(&self) -> bool {
        let RunConfig { cleanup, allows_unclean, .. } = self.config;
        cleanup == Cleanup::Keep && !allows_unclean && self.is_well()
    }

    /// Inverts a bit in records that all replicas have and all consumers have read. Often the broker leads the partition, and another
    /// one then loses its disk and is filled from the damaged log. Then the third replica is often damaged, too, in another batch: only
    /// the two damaged ones together have all records.
    fn rot(&mut self) {
        let victim = *self.brokers.keys().next().expect("there are some");
        let is_read_again = self.env.random.one_in(2);
        let (victim_id, image) = (self.brokers[&victim].id, self.quorum.image().clone());
        let leads = |tp: Tp| image.partition(tp.0, tp.1).is_some_and(|known| known.leader == victim_id);
        let Some(tp) = self.rot_on(victim, |tp| leads(tp) || !is_read_again) else { return };
        let Some(partition) = image.partition(tp.0, tp.1).filter(|_| is_read_again) else { return };
        let mut others: Vec<_> =
            partition.replicas.iter().map(|id| id.0.cast_unsigned()).filter(|it| *it != victim).collect();
        let wiped = others.swap_remove(self.env.random.below(others.len() as u64) as usize);
        if let [second] = others[..]
            && partition.removing.is_empty()
            && !self.env.random.one_in(3)
            && self.rot_on(second, |other| other == tp).is_some()
        {
            self.env.trace.count("damage on two replicas");
            if self.history.is_compacted(tp) {
                self.env.trace.count("damage on two replicas, compacted");
            } else if self.history.tier(tp).is_some() {
                self.env.trace.count("damage on two replicas, tiered");
            }
            self.faults.needs_replicas = true;
            if self.env.random.one_in(EARLY_SCRUB_ODDS) {
                for address in [victim, second] {
                    let process = self.brokers.get_mut(&address).and_then(|it| it.process.as_mut());
                    process.expect("all brokers serve").scrub(&mut self.env, &mut self.history);
                }
            }
        }
        self.wipe(wiped);
    }

    /// Inverts a bit in a partition that `is_meant` selects, in a batch that was never damaged on any replica.
    fn rot_on(&mut self, victim: Address, is_meant: impl Fn(Tp) -> bool) -> Option<Tp> {
        let (image, history) = (self.quorum.image(), &self.history);
        let is_meant = |segment: &Path, next: Offset| {
            partition_of(image, segment).is_some_and(|tp| is_meant(tp) && next <= history.read_to(tp))
        };
        let is_spared = |segment: &Path, offset: Offset| {
            history
                .rotten
                .iter()
                .any(|(_, tp, base)| (Some(*tp), *base) == (partition_of(image, segment), offset))
        };
        let disk = &mut self.brokers.get_mut(&victim).expect("brokers do not go").disk;
        let (path, offset) = disk.rot(&mut self.env.random, is_meant, is_spared)?;
        let tp = partition_of(image, &path)?;
        self.env.trace.count("rotten batches");
        self.history.rotten.push((victim, tp, offset));
        self.env.trace.tell(|| format!("a bit flips in {} of broker {victim} at {offset}", path.display()));
        Some(tp)
    }

    /// Stops or kills the one broker whose disk is unreliable, and has one of its small files spoiled before it starts again.
    fn spoil(&mut self) {
        let victim = *self.brokers.keys().next().expect("there are some");
        self.broker(victim).disk.is_spoiling = true;
        match self.env.random.below(3) {
            0 => self.broker(victim).stop(),
            kind => self.crash(victim, kind == 1),
        }
    }

    /// Ends the damage of brokers once no node can rely on the lost data: the broker is neither in sync nor eligible
    /// anywhere, or has registered anew. The former is not enough while its old registration is unfenced, since it
    /// can still join an ISR by its last fetch. The latter is not enough if it waits as the last in-sync replica: it
    /// would lead if the replica that it waits for crashed as well.
    pub(crate) fn clear_damage(&mut self) {
        let image = self.quorum.image();
        for broker in self.brokers.values_mut().filter(|broker| broker.damaged.is_some()) {
            let counts = |p: &PartitionImage| p.isr.contains(&broker.id) || p.eligible.contains(&broker.id);
            let is_counted_on = image.topics().any(|topic| topic.partitions().any(|(_, p)| counts(p)));
            let waits =
                |p: &PartitionImage| p.isr.contains(&broker.id) && p.last_eligible.contains(&broker.id);
            let is_waiting = image.topics().any(|topic| topic.partitions().any(|(_, p)| waits(p)));
            let registered = image.broker(broker.id).map(|known| known.epoch);
            let can_join =
                registered == broker.damaged && image.broker(broker.id).is_some_and(|it| !it.fenced);
            if !(is_counted_on || can_join) || (registered != broker.damaged && !is_waiting) {
                broker.damaged = None;
                self.history.damage(broker.address(), false);
            }
        }
    }

    fn reassign(&mut self) {
        self.faults.needs_replicas &= !self.is_well();
        if self.brokers.len() < 4 || self.faults.needs_replicas {
            return;
        }
        let topics: Vec<_> = self.quorum.image().topics().cloned().collect();
        let Some(topic) = self.env.random.pick(&topics) else { return };
        let number = self.env.random.below(topic.partitions.len() as u64);
        let mut replicas: Vec<i32> = self.brokers.values().map(|broker| broker.id.0).collect();
        // The controller adds the third replica of an internal topic again.
        let count = if &*topic.name == crate::TOPIC && self.env.random.one_in(4) { 2 } else { 3 };
        while replicas.len() > count {
            let at = self.env.random.below(replicas.len() as u64);
            replicas.swap_remove(usize::try_from(at).unwrap_or(0));
        }
        let is_cancel = self.env.random.one_in(5);
        self.ask_to_move(&topic.name, i32::try_from(number).unwrap_or(0), (!is_cancel).then_some(replicas));
    }

    /// Stops the followers of a partition and replaces its leader, so that for a while only that and the new replica
    /// have everything.
    fn move_without_followers(&mut self) {
        if self.brokers.len() < 4 || !self.is_well() {
            return;
        }
        let number =
            i32::try_from(self.env.random.below(crate::PARTITIONS.unsigned_abs().into())).unwrap_or(0);
        let topic = self.quorum.image().topic_by_name(crate::TOPIC);
        let Some(partition) = topic.and_then(|topic| topic.partition(number)).cloned() else { return };
        let Ok(leader) = Address::try_from(partition.leader.0) else { return };
        let mut target = Vec::new();
        for broker in self.brokers.values_mut().filter(|broker| broker.id != partition.leader) {
            target.push(broker.id.0);
            if partition.replicas.contains(&broker.id) {
                broker.stop();
            } else {
                self.env.pause(broker.address(), 300_000);
            }
        }
        self.ask_to_move(crate::TOPIC, number, Some(target));
        self.faults.add(&mut self.env, 2_000_000, TemporaryFault::Move(number, leader));
    }

    /// Begins a reassignment, or without `replicas` cancels it.
    fn ask_to_move(&mut self, topic: &str, partition_index: i32, replicas: Option<Vec<i32>>) {
        let partition =
            ReassignablePartition { partition_index, replicas, ..ReassignablePartition::default() };
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: topic.into(),
                partitions: vec![partition],
                ..ReassignableTopic::default()
            }],
            ..AlterPartitionReassignmentsRequest::default()
        };
        self.control(ControlRequest::Reassign(request));
    }

    fn elect(&mut self) {
        self.control(ControlRequest::Elect(ElectLeadersRequest {
            election_type: 0,
            topic_partitions: None,
            ..ElectLeadersRequest::default()
        }));
    }

    fn end(&mut self, fault: TemporaryFault) {
        if !matches!(fault, TemporaryFault::LiveSnapshot(..)) {
            self.env.trace.tell(|| format!("over: {fault:?}"));
        }
        match fault {
            TemporaryFault::Cut(pairs) => pairs.iter().for_each(|pair| {
                self.env.net.cuts.remove(pair);
            }),
            TemporaryFault::Link(fault) => self.env.net.faults.retain(|other| *other != fault),
            TemporaryFault::Slow => self.env.net.delay_us_max = 0,
            TemporaryFault::Lossy => self.env.net.loss_odds = 0,
            TemporaryFault::Disk(broker, below) => {
                self.crash_on_full_disk(broker, below);
                self.brokers[&broker].disk.files.set_device_fault(Path::new(below), None);
            }
            TemporaryFault::Coordinator => self.quorum.restart(),
            TemporaryFault::OldCopy(broker) => self.restore_old_copy(broker),
            TemporaryFault::LiveSnapshot(broker, files) => self.restore_live_snapshot(broker, *files),
            TemporaryFault::StalledCleaner(broker) => _ = self.env.stalled_cleaners.remove(&broker),
            TemporaryFault::OtherLeaders => self.elect(),
            TemporaryFault::Bucket => self.env.bucket.outage = None,
            TemporaryFault::Unshared => bucket::share_again(&mut self.env, &mut self.history),
            TemporaryFault::Move(number, leader) => {
                if self.brokers.values().all(|broker| broker.damaged.is_none()) {
                    // Where unclean elections are allowed, cancelling removes the replica that keeps what is only in memory.
                    let RunConfig { durability, allows_unclean, .. } = self.config;
                    self.crash(leader, durability == Durability::Durable || !allows_unclean);
                }
                self.ask_to_move(crate::TOPIC, number, None);
            }
        }
    }

    /// Ends all faults.
    fn heal(&mut self) {
        if self.env.is_healed {
            return;
        }
        self.env.trace.tell(|| "healed".to_owned());
        self.env.is_healed = true;
        self.env.bucket.old_objects = self.env.bucket.relay.names();
        for (_, fault) in std::mem::take(&mut self.faults.active) {
            self.end(fault);
        }
        self.black_out();
        self.restore_settings();
        self.env.net.cuts.clear();
        let now_us = self.env.now_us;
        self.env.paused.values_mut().for_each(|until| *until = now_us);
        for broker in self.brokers.values_mut() {
            broker.hangs_until_us = 0;
            if broker.process.is_none() {
                broker.start_after(&mut self.env, 100_000);
            }
        }
    }
}

/// The partition in whose directory a file lies.
fn partition_of(image: &MetadataImage, file: &Path) -> Option<Tp> {
    let (name, number) = file.parent()?.file_name()?.to_str()?.rsplit_once('-')?;
    Some((image.topic_by_name(name)?.id, number.parse().ok()?))
}
