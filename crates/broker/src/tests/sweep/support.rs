//! Three whole nodes in this process, each a broker and a coordinator on a file system in memory, and the waits for them.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use ottla_broker_node::config::{BrokerConfig, StaticSettings};
use ottla_client_sdk::{Admin, Client, Election, TopicPartition};
use ottla_coordinator::SnapshotLimits;
use ottla_storage::files::faulty::FaultyFiles;
use socket2::{Domain, Socket, Type};

use crate::Embedded;

pub const IDS: [i32; 3] = [1, 2, 3];
pub const LOG_DIR: &str = "/data";
/// The limit of each wait.
pub const DEADLINE: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const SETTINGS: &[&str] = &[
    "controller.listener.names=CONTROLLER",
    "auto.create.topics.enable=false",
    "auto.leader.rebalance.enable=false",
    "log.cleaner.backoff.ms=200",
    "log.cleaner.dedupe.buffer.size=1048576",
    "log.index.interval.bytes=100",
    "min.insync.replicas=2",
    "offsets.topic.num.partitions=1",
    "replica.fetch.backoff.ms=100",
    "replica.lag.time.max.ms=10000",
    "transaction.state.log.num.partitions=1",
];

/// The error of a wait whose deadline has passed, with the last reason why it had to go on.
#[derive(Debug, thiserror::Error)]
#[error("timed out: {0}")]
pub struct Late(pub String);

/// Repeats `attempt` until it succeeds.
pub async fn retry<T>(what: &str, mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> Result<T, Late> {
    let (deadline, mut why) = (tokio::time::Instant::now() + DEADLINE, "no response".to_owned());
    while let Ok(done) = tokio::time::timeout_at(deadline, attempt()).await {
        match done {
            Ok(value) => return Ok(value),
            Err(error) => why = format!("{error:#}"),
        }
        if tokio::time::timeout_at(deadline, pause()).await.is_err() {
            break;
        }
    }
    Err(Late(format!("{what}: {why}")))
}

pub async fn pause() {
    tokio::time::sleep(RETRY_PAUSE).await;
}

/// Runs clients on a runtime of their own, so that none of their tasks outlives the call.
pub fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

/// The client and controller port of each node. They are in the metadata, so all cases of a base state use the same. The sockets are bound
/// but do not listen, which keeps the ports from other programs while the nodes are stopped.
pub struct Ports(BTreeMap<i32, [Socket; 2]>);

impl Ports {
    pub fn reserve() -> Self {
        let reserve = || {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket.set_reuse_address(true).unwrap();
            socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
            socket
        };
        Self(IDS.into_iter().map(|id| (id, [reserve(), reserve()])).collect())
    }

    fn addresses(&self, id: i32) -> [SocketAddr; 2] {
        self.0[&id].each_ref().map(|socket| socket.local_addr().unwrap().as_socket().unwrap())
    }

    fn config(&self, id: i32) -> BrokerConfig {
        let [clients, controllers] = self.addresses(id);
        let voters = IDS.map(|id| format!("{id}@{}", self.addresses(id)[1])).join(",");
        let mut settings = vec![
            format!("node.id={id}"),
            format!("log.dirs={LOG_DIR}"),
            format!("listeners=PLAINTEXT://{clients},CONTROLLER://{controllers}"),
            format!("controller.quorum.voters={voters}"),
        ];
        settings.extend(SETTINGS.iter().map(ToString::to_string));
        let config =
            BrokerConfig::from_settings(StaticSettings::gather(None, [], &settings).unwrap()).unwrap();
        let metadata_snapshots =
            SnapshotLimits { entries: 25, kept_entries: 10, ..SnapshotLimits::default() };
        BrokerConfig { metadata_snapshots, ..config }
    }

    /// A new client, which knows nothing about the cluster yet.
    pub async fn client(&self) -> Result<Client, Late> {
        let bootstrap = IDS.map(|id| self.addresses(id)[0].to_string()).join(",");
        // Calls fail well before the deadline, so that a failure names their error.
        let options = Client::options(&bootstrap).call_max(DEADLINE / 4);
        retry("connecting", async || Ok(options.clone().connect().await?)).await
    }
}

/// The nodes that were started. Dropping it kills them.
pub struct Nodes<'a> {
    ports: &'a Ports,
    running: BTreeMap<i32, Embedded>,
}

impl<'a> Nodes<'a> {
    pub fn new(ports: &'a Ports) -> Self {
        Self { ports, running: BTreeMap::new() }
    }

    pub fn spawn(&mut self, id: i32, disk: &FaultyFiles) {
        self.running.insert(id, Embedded::spawn_on(self.ports.config(id), disk.shared()).unwrap());
    }

    /// Starts all nodes, and waits until they serve.
    pub fn start_all(&mut self, disks: &[FaultyFiles; 3]) -> anyhow::Result<()> {
        IDS.into_iter().zip(disks).for_each(|(id, disk)| self.spawn(id, disk));
        IDS.into_iter().try_for_each(|id| self.await_ready(id))
    }

    /// Waits until a node serves, or has ended.
    pub fn await_start(&mut self, id: i32) -> anyhow::Result<Result<(), String>> {
        let began = Instant::now();
        match self.running.remove(&id).unwrap().ready(DEADLINE) {
            Ok(node) => drop(self.running.insert(id, node)),
            Err(why) if began.elapsed() >= DEADLINE => return Err(Late(format!("node {id}: {why}")).into()),
            Err(why) => return Ok(Err(why)),
        }
        Ok(Ok(()))
    }

    /// Waits until a node serves.
    pub fn await_ready(&mut self, id: i32) -> anyhow::Result<()> {
        self.await_start(id)?.map_err(|why| anyhow!("node {id} does not start: {why}"))
    }

    pub fn is_running(&self, id: i32) -> bool {
        self.running.get(&id).is_some_and(|node| !node.has_ended())
    }

    /// Stops a node as SIGTERM does.
    pub fn stop(&mut self, id: i32) -> anyhow::Result<()> {
        let node = self.running.remove(&id).unwrap();
        node.request_stop(true);
        node.join().map_err(|why| anyhow!("node {id} has failed: {why}"))
    }

    /// Kills all nodes. Returns the fatal errors of those that had ended by themselves.
    pub fn kill(&mut self) -> BTreeMap<i32, String> {
        self.running.values().for_each(Embedded::request_kill);
        let nodes = std::mem::take(&mut self.running).into_iter();
        nodes.filter_map(|(id, node)| Some((id, node.join().err()?))).collect()
    }
}

impl Drop for Nodes<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Fails unless exactly these nodes are in the ISR of each topic.
pub async fn check_isr(admin: &Admin, topics: &[&str], ids: &[i32]) -> anyhow::Result<()> {
    for topic in topics {
        let mut isr = admin.describe_topic(topic).await?.partitions[0].in_sync_replicas.clone();
        isr.sort_unstable();
        ensure!(isr == ids, "the ISR of {topic} is {isr:?}");
    }
    Ok(())
}

/// Fails unless all nodes are in sync, and node 1 leads these topics or can be elected now.
pub async fn elect_first_node(admin: &Admin, topics: &[&str]) -> anyhow::Result<()> {
    check_isr(admin, topics, &IDS).await?;
    let partitions: Vec<_> = topics.iter().map(|topic| TopicPartition::new(topic, 0)).collect();
    for (partition, elected) in admin.elect_leaders(Election::Preferred, Some(&partitions)).await? {
        elected.with_context(|| format!("electing the leader of {partition}"))?;
    }
    Ok(())
}
