//! The coordinator as a whole: opens what is on disk, joins the quorum, and runs until its owner stops it.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_cluster::config::ConfigMap;
use ottla_cluster::image::MetadataImage;
use ottla_controller::Settings;
use ottla_process::config::{AdvertisedListener, Listener as Configured, NodesConfig, Voter};
use ottla_process::random;
use ottla_process::runner::RUNTIME_STOP_MAX;
use ottla_protocol::ids::Uuid;
use ottla_storage::files::Files;
use ottla_transport::client::Credentials;
use ottla_transport::network::Network;
use ottla_transport::server::Listener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::controller_listeners::{ControllerListeners, ControllerServer, ServerSlot};
use crate::discovery::{self, QuorumDiscovery};
use crate::driver::{Command, Driver, Queue};
use crate::driver_handle::DriverHandle;
use crate::error::{OpenError, RequestError};
use crate::feed::PublishedMetadata;
use crate::handle::CoordinatorHandle;
use crate::limits::{KEPT_ENTRIES, QUEUE_REQUESTS_MAX, SNAPSHOT_BYTES, SNAPSHOT_ENTRIES};
use crate::raft::VoterEndpoint;
use crate::raft::disk::{DiskHandle, StartDisk, SyncObserver};
use crate::raft::network::Peers;
use crate::raft::quorum::Quorum;
use crate::raft::reconciler::MembershipReconciler;
use crate::startup::{DirectoryState, Role, Startup};

/// The options of a coordinator.
pub struct CoordinatorOptions {
    /// The file system.
    pub files: Arc<dyn Files>,
    /// The data directory that contains the metadata log. The caller has to lock it.
    pub dir: PathBuf,
    /// This node's other data directories, which may show that it belongs to a cluster. No cluster is founded while one of them cannot be
    /// read.
    pub other_dirs: Vec<PathBuf>,
    /// `cluster.id` of `meta.properties` in one of the directories. `None` when there is no such file yet: then the cluster's id comes
    /// from the quorum ([`CoordinatorHandle::cluster_id`]), or a new cluster gets a random one.
    pub cluster_id: Option<String>,
    /// `ottla.cluster.id`: the id of a new cluster, instead of a random one.
    pub new_cluster_id: Option<String>,
    /// `node.id`.
    pub node_id: i32,
    /// `directory.id` of the directory's `meta.properties`, or a new one when there is no such file yet. It identifies the node in the
    /// quorum; an existing member keeps the one in its state.
    pub directory_id: Uuid,
    /// The static configuration values, which must be valid.
    pub config: ConfigMap,
    /// When snapshots are made, and how many entries stay in the log afterwards.
    pub snapshots: SnapshotLimits,
    /// The bound controller listeners; empty when no other node may connect.
    pub listeners: Vec<Listener>,
    /// The advertised addresses of these listeners, the one for the quorum first.
    pub advertised: Vec<VoterEndpoint>,
    /// How the quorum is found.
    pub quorum: QuorumOptions,
    /// `controller.quorum.auto.join.enable`: whether this node may become a voter without an administrator.
    pub auto_join: bool,
    /// `ottla.cluster.create.enable`: whether this node may take part in founding a cluster.
    pub may_create_cluster: bool,
    /// Makes connections to other nodes; `None` for the system's network.
    pub network: Option<Arc<dyn Network>>,
    /// The credentials for connections to other nodes.
    pub credentials: Credentials,
    /// How nodes authenticate on controller listeners.
    pub nodes: NodesConfig,
    /// Wall clock, in milliseconds since 1970.
    pub clock: Arc<dyn Fn() -> i64 + Send + Sync>,
    /// Monotonic clock in milliseconds, for the sessions of brokers.
    pub monotonic: Arc<dyn Fn() -> i64 + Send + Sync>,
    /// Source of random numbers.
    pub entropy: Box<dyn FnMut() -> u64 + Send>,
    /// Called with the duration of each sync of the metadata log.
    pub synced: SyncObserver,
}

/// How a node with an empty directory finds its quorum. A member knows the others from its log, and also looks for them at these
/// addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum QuorumOptions {
    /// It founds a quorum of one, which others may join.
    #[default]
    Alone,
    /// `controller.quorum.voters`: those whose directories are empty found the quorum together.
    Voters(Vec<Voter>),
    /// `controller.quorum.bootstrap.servers`, as `host:port`: it joins a running quorum that it finds there. If all of them are this node
    /// itself, it founds a quorum of one.
    Bootstrap(Vec<String>),
}

impl QuorumOptions {
    /// Whether the options name no other node.
    pub(crate) fn is_alone(&self) -> bool {
        match self {
            Self::Alone => true,
            Self::Voters(voters) => voters.len() < 2,
            Self::Bootstrap(_) => false,
        }
    }
}

/// The size that the metadata log may reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotLimits {
    /// Entries after which a snapshot is made.
    pub entries: u64,
    /// Bytes of records after which a snapshot is made.
    pub bytes: u64,
    /// Entries that stay in the log although a snapshot contains them, so that a node that lags a little needs no snapshot.
    pub kept_entries: u64,
}

impl Default for SnapshotLimits {
    fn default() -> Self {
        Self { entries: SNAPSHOT_ENTRIES, bytes: SNAPSHOT_BYTES, kept_entries: KEPT_ENTRIES }
    }
}

impl CoordinatorOptions {
    /// Options with the system's clock and random numbers.
    #[must_use]
    pub fn new(
        files: Arc<dyn Files>,
        dir: PathBuf,
        cluster_id: Option<String>,
        node_id: i32,
        directory_id: Uuid,
    ) -> Self {
        Self {
            files,
            dir,
            other_dirs: Vec::new(),
            cluster_id,
            new_cluster_id: None,
            node_id,
            directory_id,
            config: ConfigMap::new(),
            snapshots: SnapshotLimits::default(),
            listeners: Vec::new(),
            advertised: Vec::new(),
            quorum: QuorumOptions::default(),
            auto_join: true,
            may_create_cluster: true,
            network: None,
            credentials: Credentials::default(),
            nodes: NodesConfig::default(),
            clock: Arc::new(system_clock),
            monotonic: monotonic_clock(),
            entropy: Box::new(random::number),
            synced: Arc::new(|_| {}),
        }
    }
}

/// A running coordinator. Its owner must call [`Coordinator::stop`]; dropping it stops it too, but only logs errors.
#[derive(Debug)]
pub struct Coordinator {
    driver: DriverHandle,
    server_slot: ServerSlot,
    stop: CancellationToken,
    runtime: tokio::runtime::Handle,
    /// This node's place in the quorum.
    #[cfg(test)]
    pub(crate) local_node: Arc<crate::raft::local_node::LocalNode>,
    /// Ends the thread at any point.
    killed: CancellationToken,
    thread: Option<JoinHandle<Result<(), RequestError>>>,
}

impl Coordinator {
    /// Opens the metadata log and joins the quorum. A node that is alone in its quorum leads when this returns, and requests are served.
    /// Otherwise its listeners are open then, and the nodes look for each other; requests wait until this node has joined. Blocks while
    /// it reads the log and syncs a few times.
    ///
    /// # Errors
    /// When something on disk is not as expected or cannot be written, or the options cannot make a quorum.
    pub fn start(options: CoordinatorOptions) -> Result<(Self, CoordinatorHandle), OpenError> {
        let (mut task, startup, directory_state) = CoordinatorTask::begin(options, DiskHandle::spawn)?;
        let (driver, server_slot, stop) = (task.driver.clone(), task.server_slot.clone(), task.stop.clone());
        let handle = CoordinatorHandle::new(driver.clone());
        let (joined, joining) = std::sync::mpsc::channel();
        task.joined = Some(joined);
        // Consensus has a thread of its own: a busy broker must not cost a healthy node its leadership.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let runtime_handle = runtime.handle().clone();
        let killed = CancellationToken::new();
        let until_killed = killed.clone();
        let run = move || {
            let lived = until_killed.run_until_cancelled(task.run(startup, directory_state));
            let ended = runtime.block_on(lived).unwrap_or(Ok(()));
            // Threads that are blocked by a hanging disk are not waited for.
            runtime.shutdown_timeout(RUNTIME_STOP_MAX);
            ended
        };
        let thread = Some(std::thread::Builder::new().name("metadata".to_owned()).spawn(run)?);
        joining.recv().unwrap_or_else(|_| Err(OpenError::Raft("its thread panicked".to_owned())))?;
        Ok((
            Self {
                #[cfg(test)]
                local_node: driver.local_node.clone(),
                driver,
                server_slot,
                stop,
                runtime: runtime_handle,
                killed,
                thread,
            },
            handle,
        ))
    }

    /// The runtime that does all of its work. If it starts no new task, the coordinator is stuck.
    #[must_use]
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.runtime
    }

    /// Returns what opens and closes its controller listeners from now on. `open` are the listeners with which it was started, and their
    /// advertised addresses.
    #[must_use]
    pub fn listeners(&self, open: (Vec<Configured>, Vec<AdvertisedListener>)) -> ControllerListeners {
        ControllerListeners::new(self.driver.clone(), self.server_slot.clone(), self.runtime.clone(), open)
    }

    /// Decides the queued requests, closes the log and ends the thread. Blocks. Later requests are refused.
    ///
    /// # Errors
    /// When the log had failed before, or could not be closed.
    pub fn stop(mut self) -> Result<(), RequestError> {
        self.join()
    }

    /// Ends the thread as if the process were killed: no handover, and nothing is closed. Blocks.
    ///
    /// # Panics
    /// The thread had panicked.
    pub fn kill(mut self) {
        self.killed.cancel();
        let ended = self.thread.take().map(JoinHandle::join);
        self.driver.local_node.abandon();
        assert!(ended.is_some_and(|ended| ended.is_ok()), "the coordinator's thread panicked");
    }

    fn join(&mut self) -> Result<(), RequestError> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        self.stop.cancel();
        let mut stop = Command::Stop;
        // A full queue is being processed, so that this loop ends. A closed queue belongs to a thread that has ended.
        while let Err(mpsc::error::TrySendError::Full(back)) = self.driver.queue.try_send(stop) {
            stop = back;
            std::thread::yield_now();
        }
        thread
            .join()
            .unwrap_or_else(|_| Err(RequestError::Fenced("the coordinator's thread panicked".to_owned())))
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        if let Err(error) = self.join() {
            tracing::error!(%error, "the coordinator did not shut down cleanly");
        }
    }
}

/// The state of a running coordinator from its start to its end.
pub(crate) struct CoordinatorTask {
    /// The handle for its requests.
    pub(crate) driver: DriverHandle,
    server_slot: ServerSlot,
    queue: Queue,
    /// Cancelled to stop the coordinator.
    pub(crate) stop: CancellationToken,
    /// Receives the result of the start, once.
    joined: Option<std::sync::mpsc::Sender<Result<(), OpenError>>>,
    start_disk: StartDisk,
}

impl CoordinatorTask {
    /// Checks the options and the directory.
    ///
    /// # Errors
    /// Those of [`Startup::begin`].
    pub(crate) fn begin(
        options: CoordinatorOptions,
        start_disk: StartDisk,
    ) -> Result<(Self, Startup, DirectoryState), OpenError> {
        let (startup, directory_state) = Startup::begin(options)?;
        let published = Arc::new(PublishedMetadata::new(MetadataImage::default()));
        let local_node = Arc::new(startup.local_node(&directory_state));
        let (queue, commands) = mpsc::channel(QUEUE_REQUESTS_MAX);
        let (heartbeats, beating) = mpsc::channel(QUEUE_REQUESTS_MAX);
        let (closed_connections, fixed) = (Arc::default(), Arc::new(startup.options.config.clone()));
        let driver = DriverHandle { queue, heartbeats, published, local_node, closed_connections, fixed };
        let queue = Queue { heartbeats: beating, commands };
        let (server_slot, stop) = (ServerSlot::default(), CancellationToken::new());
        Ok((Self { driver, server_slot, queue, stop, joined: None, start_disk }, startup, directory_state))
    }

    /// Serves the listeners, joins the quorum, and decides requests until it is stopped.
    pub(crate) async fn run(
        mut self,
        mut startup: Startup,
        directory_state: DirectoryState,
    ) -> Result<(), RequestError> {
        let listeners = std::mem::take(&mut startup.options.listeners);
        let nodes = std::mem::take(&mut startup.options.nodes);
        if !listeners.is_empty() {
            match ControllerServer::start(listeners, nodes, &self.driver) {
                Ok(server) => *self.server_slot.lock().await = Some(server),
                Err(error) => return self.report_start(Err(error.into())),
            }
        }
        let (local_node, server_slot) = (self.driver.local_node.clone(), self.server_slot.clone());
        let ended = self.join_quorum(startup, directory_state).await;
        local_node.close();
        let server = server_slot.lock().await.take();
        if let Some(server) = server {
            server.end().await;
        }
        ended
    }

    /// Reports the result of the start to the owner, once. A later error ends the coordinator.
    fn report_start(&mut self, started: Result<(), OpenError>) -> Result<(), RequestError> {
        match (self.joined.take(), started) {
            (Some(joined), started) => joined.send(started).expect("it waits"),
            (None, Ok(())) => {}
            (None, Err(error)) => {
                tracing::error!(%error, "cannot join the metadata quorum");
                return Err(RequestError::Fenced(error.to_string()));
            }
        }
        Ok(())
    }

    /// Finds the quorum, joins it, and serves until the end.
    async fn join_quorum(
        mut self,
        mut startup: Startup,
        directory_state: DirectoryState,
    ) -> Result<(), RequestError> {
        let (quorum_options, may_join) = (startup.options.quorum.clone(), startup.options.auto_join);
        let config = startup.options.config.clone();
        let published = self.driver.published.clone();
        let monotonic = startup.options.monotonic.clone();
        let recovered = match directory_state {
            DirectoryState::Member(state) => startup.remain_member(state, published),
            DirectoryState::Empty if quorum_options == QuorumOptions::Alone => {
                let voters = [(startup.me, startup.node())].into();
                let role = Role::Founder { cluster_id: startup.new_cluster_id(), voters };
                startup.become_member(role, published)
            }
            DirectoryState::Empty | DirectoryState::Returning(_) => {
                self.report_start(Ok(()))?;
                let Some(role) = self.find_role(&mut startup, quorum_options.clone(), directory_state).await
                else {
                    return Ok(());
                };
                tracing::info!(node = %startup.me, ?role, "found the metadata quorum");
                startup.become_member(role, published)
            }
        };
        let (recovered, entropy) = match recovered {
            Ok(recovered) => recovered,
            Err(error) => return self.report_start(Err(error)),
        };
        let cluster_id = recovered.cluster_id.clone();
        let peers = Peers::new(self.driver.local_node.clone(), cluster_id.clone());
        let quorum = match Quorum::start(recovered, peers, self.start_disk).await {
            Ok(quorum) => quorum.stop_with(self.stop.clone()),
            Err(error) => return self.report_start(Err(error)),
        };
        self.driver.local_node.open(quorum.raft.clone(), quorum.disk.clone());
        self.driver.local_node.set_cluster(&cluster_id);
        self.report_start(Ok(()))?;
        let addresses = discovery::addresses(&quorum_options, self.driver.local_node.me.id);
        let reconciler = MembershipReconciler::new(
            self.driver.local_node.clone(),
            self.driver.queue.clone(),
            addresses,
            may_join,
        );
        let reconciler = tokio::spawn(reconciler.run(self.stop.clone()));
        let settings = Settings::new(cluster_id, config);
        let Self { driver, queue, stop, .. } = self;
        let ended = Driver::new(quorum, &driver, settings, queue, entropy, monotonic).run().await;
        stop.cancel();
        // A panic of the reconciler was logged already.
        reconciler.await.ok();
        ended
    }

    /// The role that this node gets; `None` when the coordinator is stopped before that.
    async fn find_role(
        &self,
        startup: &mut Startup,
        quorum: QuorumOptions,
        directory_state: DirectoryState,
    ) -> Option<Role> {
        let obstacle = match directory_state {
            DirectoryState::Returning(prior) => {
                Some(format!("this node does not create a new cluster: {}", prior.why))
            }
            DirectoryState::Member(_) | DirectoryState::Empty => None,
        };
        let discovery = QuorumDiscovery {
            local_node: self.driver.local_node.clone(),
            quorum,
            new_cluster_id: startup.new_cluster_id(),
            obstacle,
        };
        self.stop.run_until_cancelled(discovery.find_role()).await
    }
}

pub(crate) fn system_clock() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

fn monotonic_clock() -> Arc<dyn Fn() -> i64 + Send + Sync> {
    let began = tokio::time::Instant::now();
    Arc::new(move || i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX))
}
