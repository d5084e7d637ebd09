//! A broker: a disk that persists, and a process that is started and stopped. The process runs `ottla_partition`, `ottla_drivers` and
//! the machines of `ottla_cluster` like the real one, with the simulator's queue instead of threads and sockets.

mod clock;
mod consumers;
mod deleting;
mod followers;
mod following;
mod forwarding;
mod groups;
mod journaling;
mod leading;
mod markers;
mod metadata;
mod moving;
mod owner;
mod ownership;
mod port;
mod probing;
mod reconciling;
mod relaying;
mod repairing;
mod shard;
mod sharing;
mod syncing;
mod tasks;
mod throttling;
mod tiering;
mod transactions;
mod verifying;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_cluster::image::MetadataImage;
use ottla_cluster::links::{BrokerLinks, LinkFault};
use ottla_cluster::machine;
use ottla_cluster::replica::{BrokerStanding, Durability, Proposal, StandingDetector};
use ottla_cluster::share::state::ShareStateShard;
use ottla_cluster::transactions::TransactionShard;
use ottla_drivers::outcomes::Outcomes;
use ottla_drivers::verification::Question;
use ottla_groups::GroupShard;
use ottla_partition::Partition;
use ottla_partition::replicate::Now;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::broker_registration::DirectoryEpoch;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_protocol::records::BatchHeader;
use ottla_storage::checkpoint::RECOVERY_POINT_FILE;
use ottla_storage::compaction::KeyHash;
use ottla_storage::directory::{CLEAN_SHUTDOWN_FILE, DirectoryError, Identity, LogDirectory};
use ottla_storage::files::faulty::Survival;
use ottla_storage::journal::DROPPED_RECORDS_PHRASE;
use ottla_storage::names::TopicPartition;

use crate::disk::Disk;
use crate::env::Env;
use crate::faults::HEALED_US;
use crate::history::History;
use crate::message::{Address, ClientAnswer, Correlation, Message, Timer, Tp};
use crate::old_copies::OldCopy;
use crate::quorum::{CLUSTER, COORDINATORS, SESSION_MS};
use crate::relay::RelayConfig;
use crate::small_map::SmallMap;
use crate::workloads::Workloads;
use crate::wrong_clock::WrongClock;

use clock::Clock;
use consumers::ConsumerSession;
pub(crate) use deleting::DELETED_SHARE;
use deleting::ParkedDelete;
use followers::Followers;
use following::Fetcher;
use forwarding::{Forwarding, Origin};
pub(crate) use groups::CONSUMER_SESSION_MS;
pub(crate) use journaling::JournalConfig;
use journaling::Syncs;
use leading::ParkedProduce;
pub(crate) use leading::read_committed;
use markers::PendingMarkers;
use moving::Move;
use owner::{Owner, PartitionEvent};
use ownership::OwnerChecks;
use port::Reply;
use probing::PendingProbe;
use relaying::Objects;
use repairing::RunningRepair;
use shard::{Asker, Coordinator, Host};
pub(crate) use shard::{Hosted, replay};
use sharing::Deliveries;
use tasks::Task;
use throttling::Throttles;
use tiering::Rounds;
pub(crate) use tiering::{TierConfig, committed_read, path_of};
use verifying::ParkedWrite;

/// Paths of the log directories.
pub(crate) const DIRECTORIES: [&str; 2] = ["/data", "/more"];
/// How often parked requests, lags and groups are checked if nothing else happens.
const UPKEEP_US: u64 = 100_000;
/// How often recovery points are written.
const CHECKPOINT_US: u64 = 4_000_000;
/// Time after which an operator repairs an offline partition.
const OPERATOR_US: u64 = 2_000_000;
/// Wall-clock time at the beginning, in milliseconds since 1970.
pub(crate) const WALL_MS: i64 = 1_700_000_000_000;

/// How old records of the topic under test are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cleanup {
    /// Never.
    Keep,
    /// Whole segments are deleted while the log is larger than this number of bytes.
    Retention(i64),
    /// An administrator deletes them from time to time.
    DeleteRecords,
}

/// The settings of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunConfig {
    pub workloads: Workloads,
    pub durability: Durability,
    pub min_insync_replicas: usize,
    pub brokers: u32,
    pub lag_ms_max: i64,
    /// The interval and the timeout of probes, and how long a link has to fail before it is reported.
    pub silence_ms: i64,
    pub segment_bytes: u64,
    /// Number of log directories, each on its own device.
    pub directories: usize,
    pub cleanup: Cleanup,
    /// Whether the internal topics are compacted, as in production, and the copy.
    pub compacts: bool,
    /// Whether replicas that are not in sync may be elected if no other can.
    pub allows_unclean: bool,
    pub journal: JournalConfig,
    pub tier: Option<TierConfig>,
    pub relay: Option<RelayConfig>,
    pub wrong_clock: Option<WrongClock>,
}

/// A broker with its disk.
pub(crate) struct Broker {
    pub id: BrokerId,
    config: RunConfig,
    pub disk: Disk,
    /// An earlier state of the disk, which an operator may restore.
    pub old_copy: Option<OldCopy>,
    /// Id for a new disk.
    pub next_directory: [u8; 16],
    /// Increases with each process.
    lives: u64,
    pub process: Option<Process>,
    /// Syncs that start before this time do not complete earlier.
    pub hangs_until_us: u64,
    /// Error of its wall clock.
    pub wall_skew_ms: i64,
    /// An operator has decided to accept the loss of damaged records, once.
    gives_up_damage: bool,
    /// Set if the disk has less than the process with this registration epoch has promised: the disk was replaced, or
    /// power was lost while acknowledged records were only in memory.
    pub damaged: Option<i64>,
    /// Registration epoch of the last process, if it shut down cleanly and none has started since; otherwise -1.
    closed: i64,
}

/// A running broker.
pub(crate) struct Process {
    id: BrokerId,
    config: RunConfig,
    pub life: u64,
    /// Requests of clients with lower numbers were sent to an earlier process, whose connections ended with it.
    since: Correlation,
    incarnation: [u8; 16],
    owner: Arc<Owner>,
    /// Events of partitions. Empty except while they are handled; kept to reuse the memory.
    events: Vec<PartitionEvent>,
    controller: Address,
    /// Its registration epoch; -1 before registration.
    pub epoch: i64,
    /// The broker epochs that its log directories had at the start.
    directory_epochs: Vec<DirectoryEpoch>,
    /// The log directories that have stored `epoch`.
    pub current_dirs: Vec<Uuid>,
    /// Whether `cordoned.log.dirs` names all log directories.
    is_cordoned: bool,
    pub is_fenced: bool,
    /// Whether it has read its own registration, and acts on the metadata.
    is_active: bool,
    /// For each directory, the partitions found at the start that have been neither assigned to this process nor set aside. Their logs
    /// are not recovered, so after an unclean stop the next one is not clean either.
    unassigned: Vec<Vec<TopicPartition>>,
    wants_to_stop: bool,
    may_stop: bool,
    /// Whether the controller has registered another process of this broker.
    is_replaced: bool,
    controls: BTreeMap<Correlation, PendingControl>,
    detector: StandingDetector,
    /// The standing that the partitions have been given.
    standing: BrokerStanding,
    /// Requests with lower numbers were sent before the last stall.
    resumed: Correlation,
    feed: Correlation,
    /// Requests for metadata since the last response. All but the latest have timed out.
    feed_attempts: u32,
    /// The last heartbeat.
    heartbeat: Correlation,
    pub image: Arc<MetadataImage>,
    leaders: Option<Arc<Vec<(Tp, Address, ottla_protocol::ids::LeaderEpoch)>>>,
    pub partitions: SmallMap<Tp, Arc<Partition>>,
    syncs: Syncs,
    fetchers: SmallMap<Address, Fetcher>,
    links: BrokerLinks,
    probes: BTreeMap<Correlation, PendingProbe>,
    produces: Vec<ParkedProduce>,
    /// Batches that arrived before their partition was created here, with the time. The partition is notified of them,
    /// so that later ones wait.
    early: Vec<(Tp, BatchHeader, i64)>,
    consumers: BTreeMap<(Address, Tp), ConsumerSession>,
    deletes: Vec<ParkedDelete>,
    hash: KeyHash,
    followers: Followers,
    objects: Objects,
    forwarding: Forwarding,
    throttles: Throttles,
    shards: Shards,
    deliveries: Option<Deliveries>,
    moving: Option<Move>,
    rounds: BTreeMap<Tp, Rounds>,
    pub checks: OwnerChecks,
    /// By the number of the call that they wait for.
    tasks: BTreeMap<Correlation, Task>,
    /// The index of the directory in which a move has left a second log of a partition.
    spares: BTreeMap<Tp, usize>,
    /// Damage that was found since the history last looked.
    damage: Vec<(Tp, Option<Offset>, String)>,
    /// By the number of the question.
    writes: BTreeMap<Correlation, (ParkedWrite, Question)>,
    markers: Vec<PendingMarkers>,
    /// Faults that must never occur.
    faults: Vec<(Tp, String)>,
    /// Partitions whose log was discarded because of damage.
    mended: Vec<Tp>,
    repairs: BTreeMap<Tp, RunningRepair>,
    /// When all logs were last verified.
    scrubbed_us: u64,
    /// Partitions that need ticks.
    ticking: BTreeSet<Tp>,
    /// When the location of a replica was last reported to the controller.
    placed: SmallMap<Tp, u64>,
    /// Since when a partition has been offline although its directory is healthy.
    offline_since_us: Option<u64>,
    clock: Clock,
    hangs_until_us: u64,
}

#[derive(Default)]
struct Shards {
    groups: Coordinator<GroupShard>,
    transactions: Coordinator<TransactionShard>,
    share_states: Coordinator<ShareStateShard>,
}

/// A pending request to the controller.
enum PendingControl {
    Register,
    /// When it was sent.
    Heartbeat(i64),
    Proposals(Vec<(Tp, Proposal)>),
    Forwarded(Asker),
    Tiers,
}

impl Broker {
    pub(crate) fn new(id: u32, config: RunConfig, env: &mut Env) -> Self {
        Self {
            id: BrokerId(i32::try_from(id).expect("few brokers")),
            config,
            disk: Disk::new(),
            old_copy: None,
            next_directory: env.random.id(),
            lives: 0,
            process: None,
            hangs_until_us: 0,
            wall_skew_ms: 0,
            gives_up_damage: false,
            damaged: None,
            closed: -1,
        }
    }

    pub(crate) fn address(&self) -> Address {
        u32::try_from(self.id.0).expect("ids are positive")
    }

    /// Starts a process after this time, unless one is running.
    pub(crate) fn start_after(&mut self, env: &mut Env, after_us: u64) {
        self.lives += 1;
        env.timer(self.address(), self.lives, after_us, Timer::Start);
    }

    /// Also returns the partitions in each directory.
    fn open_directories(&self) -> Result<(Vec<LogDirectory>, Vec<Vec<TopicPartition>>), DirectoryError> {
        self.disk.files.set_pacer(self.config.journal.pacer());
        let open = |(number, path): (u8, &str)| {
            let mut id = self.next_directory;
            id[0] ^= number;
            let identity =
                Identity { cluster_id: CLUSTER.to_owned(), node_id: self.id, new_directory_id: Uuid(id) };
            let opened = LogDirectory::open(self.disk.files.shared(), PathBuf::from(path), &identity);
            let (directory, found) = opened?;
            self.config.journal.apply_to(directory.journal());
            let dropped = found.warnings.iter().find(|warning| warning.contains(DROPPED_RECORDS_PHRASE));
            assert_eq!(dropped, None, "every entry has its place, unless somebody changes the files");
            Ok((directory, found.partitions))
        };
        (0u8..).zip(DIRECTORIES).take(self.config.directories).map(open).collect()
    }

    /// Spoils a small file, if that is due.
    fn spoil_file(&mut self, env: &mut Env) {
        if !std::mem::take(&mut self.disk.is_spoiling) || self.disk.files.has_device_fault() {
            return;
        }
        // Others may have lost their memory because this broker had shut down cleanly. Then losing the proof of that is a second fault.
        let is_relied_on = self.closed >= 0 && self.config.durability == Durability::Replicated;
        let is_proof =
            |path: &Path| path.ends_with(CLEAN_SHUTDOWN_FILE) || path.ends_with(RECOVERY_POINT_FILE);
        if let Some((path, how)) = self.disk.spoil(&mut env.random, |path| !(is_relied_on && is_proof(path)))
        {
            env.trace.count(how);
            env.trace.tell(|| format!("fault: {how} of broker {}: {}", self.id, path.display()));
        }
    }

    fn start(&mut self, env: &mut Env) {
        if self.process.is_some() {
            return;
        }
        self.spoil_file(env);
        let (directories, unassigned) = match self.open_directories() {
            Ok(opened) => opened,
            Err(error) => {
                let is_spoiled = self.disk.restore_spoiled(&error.to_string());
                assert!(is_spoiled || self.disk.files.has_device_fault(), "broker {}: {error}", self.id);
                env.trace.tell(|| format!("broker {} cannot start: {error}", self.id));
                return self.start_after(env, 500_000);
            }
        };
        self.closed = -1;
        env.trace.tell(|| format!("broker {} starts", self.id));
        env.trace.count("starts");
        let mut process = Process {
            id: self.id,
            config: self.config,
            life: self.lives,
            since: env.correlation(),
            incarnation: env.random.id(),
            directory_epochs: ottla_drivers::directory_epochs::read(&directories, |_, _| ()),
            current_dirs: Vec::new(),
            is_cordoned: false,
            syncs: Syncs::of(&directories),
            owner: Owner::new(directories, std::mem::take(&mut self.gives_up_damage)),
            events: Vec::new(),
            controller: COORDINATORS[0],
            epoch: -1,
            is_fenced: true,
            is_active: false,
            unassigned,
            wants_to_stop: false,
            may_stop: false,
            is_replaced: false,
            controls: BTreeMap::new(),
            detector: StandingDetector::new(self.id, SESSION_MS),
            standing: BrokerStanding::Trusted,
            resumed: 0,
            feed: 0,
            feed_attempts: 0,
            heartbeat: 0,
            image: Arc::default(),
            leaders: None,
            partitions: SmallMap::default(),
            fetchers: SmallMap::default(),
            links: BrokerLinks::new(self.config.silence_ms),
            probes: BTreeMap::new(),
            produces: Vec::new(),
            early: Vec::new(),
            consumers: BTreeMap::new(),
            deletes: Vec::new(),
            hash: KeyHash::random(),
            followers: Followers::default(),
            objects: Objects::new(self.id, self.lives, self.config.relay.unwrap_or_default()),
            forwarding: Forwarding::default(),
            throttles: Throttles::default(),
            shards: Shards::default(),
            deliveries: None,
            moving: None,
            rounds: BTreeMap::new(),
            checks: OwnerChecks::default(),
            tasks: BTreeMap::new(),
            spares: BTreeMap::new(),
            damage: Vec::new(),
            writes: BTreeMap::new(),
            markers: Vec::new(),
            ticking: BTreeSet::new(),
            placed: SmallMap::default(),
            offline_since_us: None,
            faults: Vec::new(),
            mended: Vec::new(),
            repairs: BTreeMap::new(),
            scrubbed_us: env.now_us.min(HEALED_US - 1),
            clock: Clock::start(self.system_clocks(env), self.config.brokers),
            hangs_until_us: 0,
        };
        process.begin(env);
        self.process = Some(process);
    }

    /// Ends the process immediately. If the machine keeps running, the controller notices the closed connection.
    pub(crate) fn crash(&mut self, env: &mut Env, survival: Survival) {
        let Some(process) = self.process.take() else { return };
        env.trace.tell(|| format!("broker {} crashes: {survival:?}", self.id));
        env.trace.count(if survival == Survival::All { "kills" } else { "power losses" });
        let connection = process.life;
        drop(process);
        self.disk.crash(survival, &mut env.random);
        self.lives += 1;
        if survival == Survival::All {
            for coordinator in COORDINATORS {
                env.send(self.address(), coordinator, Message::Closed { broker: self.id, connection });
            }
        }
    }

    /// Starts a controlled shutdown, which moves leaderships first.
    pub(crate) fn stop(&mut self) {
        if let Some(process) = &mut self.process {
            process.wants_to_stop = true;
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.wants_to_stop)
    }

    /// Whether everything is still there that the process with this registration epoch had. The controller will learn
    /// that, since the process is running or has shut down cleanly.
    pub(crate) fn keeps(&self, registered: i64) -> bool {
        let epoch = match &self.process {
            Some(process) if process.epoch >= 0 => process.epoch,
            Some(process) => process.last_epoch(),
            None => self.closed,
        };
        epoch == registered && !self.disk.files.has_device_fault() && !self.disk.is_rotten()
    }

    /// Handles a timer, unless its process has ended.
    pub(crate) fn timer(&mut self, env: &mut Env, history: &mut History, life: u64, timer: Timer) {
        if life != self.lives {
            return;
        }
        match (&timer, &mut self.process) {
            (Timer::Start, None) => self.start(env),
            // These are many, and change nothing that would have to be checked.
            (Timer::FetchLate(leader, number), Some(process)) if !process.awaits_fetch(*leader, *number) => {}
            (Timer::Probe, Some(process)) => process.probe_all(env),
            _ => self.with_process(env, history, |process, env, history| process.timer(env, history, timer)),
        }
    }

    pub(crate) fn message(&mut self, env: &mut Env, history: &mut History, from: Address, message: Message) {
        match (&message, &mut self.process) {
            // Probes change nothing that would have to be checked.
            (Message::Probe { correlation, .. }, Some(process)) => {
                process.answer_probe(env, from, *correlation)
            }
            (Message::Probed { correlation, is_fenced }, Some(process)) => {
                process.handle_probed(from, *correlation, *is_fenced)
            }
            _ => self.with_process(env, history, |it, env, history| it.message(env, history, from, message)),
        }
    }

    fn with_process(
        &mut self,
        env: &mut Env,
        history: &mut History,
        act: impl FnOnce(&mut Process, &mut Env, &mut History),
    ) {
        let clocks = self.system_clocks(env);
        let Some(process) = &mut self.process else { return };
        process.clock.advance(clocks);
        process.hangs_until_us = self.hangs_until_us;
        act(process, env, history);
        process.settle(env, history);
        // The repair is an unclean stop, and records that are acknowledged from memory survive only one of those at a time.
        let patience_us =
            if history.is_other_damaged(process.address()) { 5 * OPERATOR_US } else { OPERATOR_US };
        if process.may_stop {
            self.stopped(env);
        } else if process.offline_since_us.is_some_and(|since| env.now_us > since + patience_us) {
            // Restores a copy if there is one. Other damaged records are given up.
            env.trace.count("repairs");
            env.trace.tell(|| format!("broker {} is repaired", self.id));
            self.gives_up_damage = true;
            self.crash(env, Survival::All);
            self.disk.restore();
            self.start_after(env, 100_000);
        } else if process.is_replaced {
            self.crash(env, Survival::All);
            self.start_after(env, 100_000);
        } else if process.is_fenced && process.epoch >= 0 && process.has_lost_all() {
            // There is no log directory left to serve from.
            env.trace.count("disk failures");
            self.crash(env, Survival::SyncedOnly);
            self.start_after(env, 1_000_000);
        }
    }

    /// Ends the process after a controlled shutdown.
    fn stopped(&mut self, env: &mut Env) {
        let Some(process) = self.process.take() else { return };
        let epoch = process.epoch;
        self.closed = if process.close(env) { epoch } else { -1 };
        env.trace.tell(|| format!("broker {} stopped", self.id));
        env.trace.count("orderly stops");
        self.disk.crash(Survival::All, &mut env.random);
        self.lives += 1;
        let after_us = env.random.between(200_000, 3_000_000);
        self.start_after(env, after_us);
    }
}

impl Process {
    fn address(&self) -> Address {
        u32::try_from(self.id.0).expect("ids are positive")
    }

    /// A monotonic clock, which starts at an arbitrary time.
    fn steady_ms(&self, env: &Env) -> i64 {
        env.now_ms() + 1_000_000 * i64::from(self.id.0)
    }

    fn times(&self, env: &Env) -> Now {
        Now { wall_ms: self.wall_ms(env), steady_ms: self.steady_ms(env) }
    }

    fn shards(&mut self, env: &Env) -> (Host<'_>, &mut Shards) {
        let now = machine::Now { mono_ms: self.steady_ms(env), wall_ms: self.clock.time.now_ms };
        let is_time_known = self.clock.time.is_known;
        (
            Host { id: self.id, address: self.address(), now, is_time_known, image: &self.image },
            &mut self.shards,
        )
    }

    fn has_lost_all(&self) -> bool {
        self.owner.directories.iter().all(|directory| directory.fenced().is_some())
    }

    fn wait(&self, env: &mut Env, after_us: u64, timer: Timer) {
        env.timer(self.address(), self.life, after_us, timer);
    }

    fn begin(&mut self, env: &mut Env) {
        self.register(env);
        self.ask_feed(env);
        self.probe_all(env);
        let offset_us = env.random.below(UPKEEP_US);
        self.wait(env, offset_us, Timer::Upkeep);
        let offset_us = env.random.below(CHECKPOINT_US);
        self.wait(env, offset_us, Timer::Checkpoint);
    }

    fn timer(&mut self, env: &mut Env, history: &mut History, timer: Timer) {
        match timer {
            Timer::Register => self.register(env),
            Timer::Heartbeat(last) if last == self.heartbeat => self.heartbeat(env),
            Timer::Feed(correlation) if correlation == self.feed => self.ask_feed(env),
            Timer::FetchLate(leader, _) => self.fetch_failed(env, leader, LinkFault::Stalled),
            Timer::Connect(leader) => self.connect_again(env, leader),
            Timer::Flush(job) => self.begin_job(env, job),
            Timer::Flushed(job) => self.end_job(env, job),
            Timer::Proposed(correlation) => self.proposed_unknown(env, correlation),
            Timer::Verify(correlation) => self.handle_verification(env, correlation, &Outcomes::unanswered()),
            Timer::Move => self.continue_move(env),
            Timer::EndMove => self.end_move(env),
            Timer::Stored(call, answer) => {
                self.handle_stored_object(env, call, &answer);
                self.resume(env, call, Reply::Bucket(*answer));
            }
            Timer::UploadLate(call) => self.finish_upload(env, call),
            Timer::BreakLink(link) => self.break_link(link),
            Timer::Resume(call) => self.resume(env, call, Reply::Paused),
            Timer::AlterLate(call) => self.alter_timed_out(env, call),
            Timer::Upkeep => {
                self.update_standing(env);
                self.grant_turns(env);
                self.upkeep(env);
                self.repair_all(env);
                self.check_owner(env);
                self.begin_rounds(env);
                self.delete_spares();
                self.begin_move(env, history);
                self.wait(env, UPKEEP_US, Timer::Upkeep);
            }
            Timer::Checkpoint => {
                self.maintain(env, history);
                self.checkpoint(env);
                self.scrub_if_due(env, history);
                self.tick_syncs(env);
                self.sweep_objects(env);
                self.wait(env, CHECKPOINT_US, Timer::Checkpoint);
            }
            _ => {}
        }
    }

    fn message(&mut self, env: &mut Env, history: &mut History, from: Address, message: Message) {
        if let Message::Answer(correlation, answer) = &message {
            self.handle_forward_answer(*correlation, answer);
        }
        match message {
            Message::Controlled(correlation, answer) => {
                self.handle_control_answer(env, history, from, correlation, answer.map(|answer| *answer));
            }
            Message::Fed(correlation, first, entries) => {
                self.handle_feed(env, history, correlation, first, &entries)
            }
            Message::ReplicaFetch(sequence, request) => self.handle_fetch(env, from, sequence, &request),
            Message::ReplicaFetched(sequence, response) => {
                self.handle_fetched(env, from, sequence, &response)
            }
            Message::Durable(sequence, reports) => {
                self.handle_durable_reports(env, history, from, sequence, &reports)
            }
            Message::RepairRequest(correlation, tp, offset) => {
                self.handle_repair_request(env, from, correlation, tp, offset)
            }
            Message::RepairResponse(correlation, tp, response) => {
                self.handle_repair_response(env, correlation, tp, response.map(|response| *response));
            }
            Message::Reset(connection) => {
                self.break_link(connection);
                self.fetch_reset(env, from, connection);
            }
            Message::Forward(sequence, correlation, forwarded) => {
                self.handle_forward(env, history, (from, correlation), sequence, *forwarded);
            }
            Message::Answer(call, ClientAnswer::Loaded(is_loaded)) => {
                self.handle_loaded(env, (from, call), is_loaded);
            }
            Message::Ask(correlation, request) if correlation > self.since => {
                if let Some(request) = self.admit(env, (from, correlation), request) {
                    self.serve(env, history, (from, correlation), request, Origin::Client);
                }
            }
            Message::Answer(correlation, ClientAnswer::Transaction(reply)) => {
                self.handle_verification(env, correlation, &Outcomes::of_reply(reply));
            }
            Message::Answer(correlation, ClientAnswer::Written(outcome)) => {
                self.handle_marker_answer(correlation, outcome);
            }
            Message::Answer(correlation, ClientAnswer::ShareState(reply)) => {
                self.handle_share_state(env, history, correlation, *reply);
            }
            Message::Answer(correlation, ClientAnswer::NotCoordinator) => {
                let code = ErrorCode::NotCoordinator;
                self.handle_verification(env, correlation, &Outcomes::all(code));
                self.handle_marker_answer(correlation, Err(code));
                self.handle_share_state(env, history, correlation, Err(code));
            }
            Message::Ask(..)
            | Message::Control(..)
            | Message::Closed { .. }
            | Message::Feed(..)
            | Message::Probe { .. }
            | Message::Probed { .. }
            | Message::Answer(..) => {}
        }
    }

    /// Called after every event: answers requests that can now be answered, and checks the invariants.
    fn settle(&mut self, env: &mut Env, history: &mut History) {
        if self.config.relay.is_some() {
            self.begin_uploads(env);
            self.run_links(env);
        }
        self.handle_partition_events(env);
        let parked = self.produces.len();
        self.answer_produces(env, history);
        if self.produces.len() < parked && self.mended.is_empty() {
            // A shard's write may yet break the disk in this event, and hide from the history what the answers have committed.
            self.show_replicas(env, history);
        }
        self.settle_shards(env, history);
        self.handle_partition_events(env);
        self.answer_consumers(env, history);
        self.answer_deletes(env);
        self.answer_followers(env, history);
        self.handle_partition_events(env);
        for (tp, cut_at, why) in std::mem::take(&mut self.damage) {
            history.check_undamaged(env, (self.address(), tp), cut_at, &why);
        }
        for tp in std::mem::take(&mut self.mended) {
            // No other node relies on what it had.
            history.gone(self.address(), tp);
        }
        if self.is_active {
            self.show_replicas(env, history);
            for control in self.controls.values() {
                let PendingControl::Proposals(proposals) = control else { continue };
                for (tp, proposal) in proposals {
                    history.check_proposed(env, self.address(), *tp, proposal);
                }
            }
            history.check_acknowledged(env);
            for (tp, fault) in std::mem::take(&mut self.faults) {
                if history.may_hold_lost(self.address(), tp) {
                    history.gone(self.address(), tp);
                } else {
                    history.violate(env, format!("broker {}: {fault}", self.id));
                }
            }
        }
    }

    fn show_replicas(&self, env: &mut Env, history: &mut History) {
        for (tp, partition) in self.partitions.iter() {
            // The epoch that the broker knows only matters after an unclean election.
            let lossy = history.had_unclean_election(*tp).then(|| self.image.partition(tp.0, tp.1)).flatten();
            let known = lossy.map_or(LeaderEpoch::NONE, |partition| partition.leader_epoch);
            history.look(env, self.address(), self.life, self.epoch, (*tp, known), partition);
        }
    }
}
