//! The simulated world: nodes with their disks, and brokers that send requests.

use std::net::{Ipv4Addr, SocketAddr};

use ottla_cluster::features::COORDINATOR_FEATURE;
use tokio::task::{AbortHandle, JoinHandle, spawn_local};
use tokio::time::Instant;

use super::invariants::Invariants;
use super::network::{End, IncarnationId, SimulatedNetwork};
use super::*;
use crate::controller_request::Origin;
use crate::coordinator::CoordinatorTask;
use crate::driver::Command;
use crate::driver_handle::DriverHandle;
use crate::raft::disk::{DiskHandle, StartDisk};
use crate::recover_quorum::Survivor;
use crate::startup::DirectoryState;

/// Longer than anything takes on an intact network, in simulated time.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// Interval between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct World {
    pub(super) network: SimulatedNetwork,
    pub(super) rng: SeededRng,
    pub(super) nodes: Vec<TestNode>,
    pub(super) invariants: Arc<Invariants>,
}

/// A node's address and disk.
pub(super) struct TestNode {
    pub(super) id: i32,
    directory_id: Uuid,
    /// Whether it may become a voter without an administrator.
    pub(super) auto_join: bool,
    pub(super) files: FaultyFiles,
    pub(super) disk: StartDisk,
    address: SocketAddr,
    pub(super) running: Option<Running>,
}

/// One run of a node.
pub(super) struct Running {
    pub(super) incarnation: IncarnationId,
    pub(super) driver: DriverHandle,
    handle: CoordinatorHandle,
    stop: tokio_util::sync::CancellationToken,
    task: JoinHandle<Result<(), RequestError>>,
    witness: AbortHandle,
}

fn address(id: i32) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::new(10, 0, 0, u8::try_from(id).unwrap()), 9093))
}

impl TestNode {
    /// A node with a new, empty disk.
    pub(super) fn new(id: i32, rng: &SeededRng) -> Self {
        let files = FaultyFiles::new();
        make_data_dir(&files);
        Self {
            id,
            directory_id: rng.id(),
            auto_join: true,
            files,
            disk: DiskHandle::at_once,
            address: address(id),
            running: None,
        }
    }

    pub(super) fn running(&self) -> &Running {
        self.running.as_ref().expect("it runs")
    }

    /// The options for a start from these files, without those for the network.
    fn options(&self, files: &FaultyFiles) -> CoordinatorOptions {
        CoordinatorOptions {
            node_id: self.id,
            directory_id: self.directory_id,
            cluster_id: None,
            quorum: World::voters(),
            auto_join: self.auto_join,
            ..options(files)
        }
    }

    /// The end of the log after a start from this crash image.
    pub(super) fn log_end(&self, left: &FaultyFiles) -> i64 {
        let (task, startup, directory_state) =
            CoordinatorTask::begin(self.options(left), DiskHandle::at_once).unwrap();
        let DirectoryState::Member(state) = directory_state else { panic!("it was a member") };
        let (recovered, _) = startup.remain_member(state, task.driver.published.clone()).unwrap();
        recovered.disk.log.end()
    }

    /// Why the node refuses to start, as an operator is told; `None` if it opens its files. Changes nothing on its disk.
    pub(super) fn refusal(&self) -> Option<String> {
        let opened = CoordinatorTask::begin(self.options(&on_disk(&self.files)), DiskHandle::at_once)
            .and_then(|(task, startup, directory_state)| match directory_state {
                DirectoryState::Member(state) => {
                    startup.remain_member(state, task.driver.published.clone()).map(drop)
                }
                DirectoryState::Empty | DirectoryState::Returning(_) => Ok(()),
            });
        opened.err().map(|error| error.with_advice().to_string())
    }

    /// Makes this node the only voter.
    pub(super) fn recover_quorum(&self) {
        Survivor::read(self.options(&self.files)).unwrap().become_only_voter().unwrap();
    }

    /// Replaces its disk by an empty one, or deletes only the metadata log's directory.
    pub(super) fn wipe(&mut self, whole: bool, rng: &SeededRng) {
        if whole {
            *self = Self::new(self.id, rng);
        } else {
            wipe_metadata(&self.files);
        }
    }
}

impl World {
    pub(super) fn new(seed: u64, ids: &[i32]) -> Self {
        let rng = SeededRng::new(seed);
        let nodes = ids.iter().map(|id| TestNode::new(*id, &rng)).collect();
        Self { network: SimulatedNetwork::new(rng.fork()), rng, nodes, invariants: Arc::default() }
    }

    /// The options with which the first three nodes found the cluster.
    pub(super) fn voters() -> QuorumOptions {
        let voter = |id| Voter { id, host: address(id).ip().to_string(), port: address(id).port() };
        QuorumOptions::Voters((1..=3).map(voter).collect())
    }

    /// The options with which others join it.
    pub(super) fn bootstrap() -> QuorumOptions {
        QuorumOptions::Bootstrap(addresses())
    }

    pub(super) fn start(&mut self, slot: usize, quorum: QuorumOptions) {
        let node = &mut self.nodes[slot];
        assert!(node.running.is_none());
        let interface = self.network.attach(node.address);
        let rng = self.rng.fork();
        let host = node.address.ip().to_string();
        let endpoint = VoterEndpoint { name: "CONTROLLER".to_owned(), host, port: node.address.port() };
        let options = CoordinatorOptions {
            listeners: vec![interface.listen()],
            advertised: vec![endpoint],
            quorum,
            network: Some(Arc::new(interface.clone())),
            // The limits are so low that most seeds make some snapshots.
            snapshots: SnapshotLimits { entries: 30, bytes: u64::MAX, kept_entries: 5 },
            entropy: Box::new(move || rng.below(u64::MAX)),
            ..node.options(&node.files)
        };
        let (task, startup, directory_state) = CoordinatorTask::begin(options, node.disk).unwrap();
        let (driver, stop) = (task.driver.clone(), task.stop.clone());
        let witness = spawn_local(watch(driver.clone(), self.invariants.clone())).abort_handle();
        let task = spawn_local(task.run(startup, directory_state));
        let handle = CoordinatorHandle::new(driver.clone());
        node.running =
            Some(Running { incarnation: interface.incarnation, driver, handle, stop, task, witness });
    }

    /// The node loses its power, and with it all unsynced data.
    pub(super) fn crash(&mut self, slot: usize, end: End) {
        let seed = self.rng.below(1 << 20);
        let node = &mut self.nodes[slot];
        let left = node.files.crash_image(node.files.operation_count(), survival(seed), seed);
        let running = node.running.take().expect("it runs");
        self.network.end(running.incarnation, end);
        running.witness.abort();
        node.files = on_disk(&left);
        // What is left of it ends by itself: it is cut off from the others, and its disk is no longer used.
        running.stop.cancel();
        spawn_local(async move { running.driver.queue.send(Command::Stop).await });
    }

    /// Stops the node in order.
    pub(super) async fn stop(&mut self, slot: usize) {
        let running = self.nodes[slot].running.take().expect("it runs");
        running.stop.cancel();
        // A node that has not joined yet does not read this command.
        running.driver.queue.try_send(Command::Stop).ok();
        running.task.await.unwrap().unwrap();
        running.witness.abort();
        self.network.end(running.incarnation, End::Closed);
    }

    /// The node loses its power, and stays down until the logs of the others begin after the end of its own.
    pub(super) async fn falls_behind(&mut self, slot: usize) {
        // The 10 cover entries that it has written but not applied.
        let end = self.nodes[slot].running().driver.published.image().index() + 10;
        self.crash(slot, End::Closed);
        let is_behind = |node: &TestNode| node.running.is_none() || purged(&node.files) > end;
        self.until("the others keep their logs", |world| world.nodes.iter().all(is_behind)).await;
    }

    /// From now on this operation fails on the node's disk, for all files with this suffix.
    pub(super) fn break_disk(&self, slot: usize, operation: Operation, path_suffix: &str) {
        self.nodes[slot].files.fail(Fault {
            operation,
            path_suffix: path_suffix.to_owned(),
            after: 0,
            error: std::io::ErrorKind::Other,
            written_bytes: 0,
        });
    }

    /// Waits until the node ends by itself, and returns its result.
    pub(super) async fn ends_by_itself(&mut self, slot: usize) -> Result<(), RequestError> {
        let running = self.nodes[slot].running.take().expect("it runs");
        let ended = tokio::time::timeout(WAIT_MAX, running.task).await.expect("it ends by itself").unwrap();
        running.witness.abort();
        self.network.end(running.incarnation, End::Closed);
        ended
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Running> {
        self.nodes.iter().filter_map(|node| node.running.as_ref())
    }

    /// Waits until a condition holds. After the timeout it panics with the state of the nodes.
    pub(super) async fn until(&self, what: &str, is_so: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !is_so(self) {
            self.invariants.check();
            assert!(self.running().all(|running| !running.task.is_finished()), "a node has ended by itself");
            if began.elapsed() >= WAIT_MAX {
                let local_nodes = self.running().map(|running| &running.driver.local_node);
                let views: Vec<_> = local_nodes
                    .map(|local_node| (local_node.me, local_node.is_led(), local_node.view()))
                    .collect();
                panic!("{what}: {views:#?}");
            }
            simulated(POLL_INTERVAL).await;
        }
    }

    /// The slot of the leader.
    pub(super) async fn leader(&self) -> usize {
        let leads = |node: &TestNode| {
            node.running.as_ref().is_some_and(|running| {
                let (local_node, view) = (&running.driver.local_node, running.driver.local_node.view());
                view.leader == Some(local_node.me) && local_node.is_led()
            })
        };
        self.until("nobody leads", |world| world.nodes.iter().any(leads)).await;
        self.nodes.iter().position(leads).expect("it was there just now")
    }

    /// Waits until another topic is acknowledged, and returns how long that took.
    pub(super) async fn serves(&self) -> Duration {
        let (began, before) = (Instant::now(), self.invariants.acknowledged());
        self.until("nothing is decided", |world| world.invariants.acknowledged() > before).await;
        began.elapsed()
    }

    /// Makes the present leader decide a change, and returns how long that took. The request goes directly to the nodes, since a broker
    /// would first have to find the leader.
    pub(super) async fn decides(&self, change: IncrementalAlterConfigsRequest) -> Duration {
        let began = Instant::now();
        loop {
            for running in self.running() {
                let decided = running.driver.ask(change.clone(), Origin::Process).await;
                if decided.is_ok_and(|done| done.response.responses[0].error_code == 0) {
                    return began.elapsed();
                }
            }
            assert!(began.elapsed() < WAIT_MAX, "nothing is decided");
            simulated(POLL_INTERVAL).await;
        }
    }

    /// Waits until exactly these nodes are voters.
    pub(super) async fn voters_become(&self, expected: &[VoterId]) {
        let same = |running: &Running| {
            let members = running.driver.local_node.view().members;
            members.get_joint_config().len() == 1 && members.voter_ids().eq(expected.iter().copied())
        };
        self.until("the voters are others", |world| world.running().all(same)).await;
    }

    /// The ids of the first `count` nodes in the quorum.
    pub(super) fn identities(&self, count: usize) -> Vec<VoterId> {
        let mut ids: Vec<_> =
            self.nodes[..count].iter().map(|node| node.running().driver.local_node.me).collect();
        ids.sort_unstable();
        ids
    }

    /// Waits until all nodes have the same metadata, and checks that these contain everything acknowledged.
    pub(super) async fn agree(&self) {
        let images = |world: &Self| -> Vec<_> { world.running().map(|node| node.handle.image()).collect() };
        let same = |world: &Self| {
            let images = images(world);
            images.iter().all(|image| image == &images[0])
        };
        self.until("the nodes stay apart", same).await;
        let found = names(&images(self)[0]).into_iter().collect();
        let lost = self.invariants.missing(&found);
        assert!(lost.is_empty(), "lost {lost:?}");
        self.invariants.check();
    }

    /// A caller without a coordinator in its process.
    pub(super) fn caller(&self, id: i32) -> CoordinatorHandle {
        self.attach_caller(id).1
    }

    pub(super) fn attach_caller(&self, id: i32) -> (IncarnationId, CoordinatorHandle) {
        let interface = self.network.attach(address(id));
        let options = RemoteOptions {
            node_id: id,
            network: Some(Arc::new(interface.clone())),
            ..RemoteOptions::new(addresses(), format!("broker-{id}"))
        };
        (interface.incarnation, CoordinatorHandle::remote(options))
    }

    /// Registers a broker with the id of that node, in its process or not, which sends one heartbeat. Its connection ends with the
    /// handle. The metadata log is not in the broker's log directory.
    pub(super) async fn register_broker_on(&self, slot: usize, is_inside: bool) -> CoordinatorHandle {
        let id = self.nodes[slot].id;
        let broker = self.caller(90 + id);
        self.register_through(&broker, id, is_inside).await;
        broker
    }

    /// Registers a broker, and returns its first heartbeat.
    pub(super) async fn register_through(
        &self,
        broker: &CoordinatorHandle,
        id: i32,
        is_inside: bool,
    ) -> BrokerHeartbeatRequest {
        let mut request = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: broker.cluster_id().await.unwrap().as_str().into(),
            log_dirs: vec![self.rng.id()],
            ..registration()
        };
        if is_inside {
            request.features.push(Feature { name: COORDINATOR_FEATURE.into(), ..Feature::default() });
        }
        let registered = broker.register_broker(request).await.unwrap();
        let heartbeat = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: registered.response.broker_epoch,
            current_metadata_offset: registered.index,
            ..BrokerHeartbeatRequest::default()
        };
        assert!(!broker.broker_heartbeat(heartbeat.clone()).await.unwrap().response.is_fenced);
        heartbeat
    }
}

fn addresses() -> Vec<String> {
    (1..=3).map(|id| address(id).to_string()).collect()
}

/// Reports the leaders that a node sees, and the entries that it sees as committed.
async fn watch(driver: DriverHandle, invariants: Arc<Invariants>) {
    let (mut feed, mut leadership) = (driver.feed(0), driver.published.leadership());
    loop {
        // Both branches are cancel-safe.
        tokio::select! {
            entries = feed.next() => match entries {
                Ok(entries) => entries.iter().for_each(|entry| invariants.see_entry(entry)),
                Err(_) => return,
            },
            changed = leadership.changed() => {
                if changed.is_err() {
                    return;
                }
                invariants.see_leader(&driver.local_node.view());
            }
        }
    }
}

/// A broker that registers, sends heartbeats, and registers again when it is unknown.
pub(super) async fn live(handle: CoordinatorHandle, id: i32) {
    loop {
        let Ok(cluster_id) = handle.cluster_id().await else { continue };
        let request = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: cluster_id.as_str().into(),
            incarnation_id: Uuid([u8::try_from(id).unwrap(); 16]),
            ..registration()
        };
        let Ok(registered) = handle.register_broker(request).await else { continue };
        let mut heartbeat = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: registered.response.broker_epoch,
            current_metadata_offset: registered.index,
            ..BrokerHeartbeatRequest::default()
        };
        loop {
            match handle.broker_heartbeat(heartbeat.clone()).await {
                Ok(answer) if answer.response.error_code != 0 => break,
                Ok(answer) => heartbeat.current_metadata_offset = answer.index,
                Err(_) => {}
            }
            simulated(Duration::from_millis(500)).await;
        }
    }
}

/// Creates one topic after the other, and records the acknowledged ones.
pub(super) async fn write(
    handle: CoordinatorHandle,
    invariants: Arc<Invariants>,
    rng: SeededRng,
    of: &'static str,
) {
    for number in 0..u64::MAX {
        let name = format!("{of}{number}");
        loop {
            let answer = handle.create_topics(creation(&name, 1)).await;
            let code = answer.map(|done| done.response.topics[0].error_code);
            if code.is_ok_and(|code| code == 0 || code == ErrorCode::TopicAlreadyExists.code()) {
                break;
            }
            simulated(POLL_INTERVAL).await;
        }
        invariants.acknowledge(name);
        simulated(Duration::from_millis(rng.below(400))).await;
    }
}
