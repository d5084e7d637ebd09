//! A cluster of real processes on loopback: coordinators and brokers, each with its own directory and ports. They can
//! be killed, stopped, paused and restarted individually.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::broker::{built, free_port, read_tail, wait_for_end};
use crate::http;
use crate::wait::wait_until;

const READY_MAX: Duration = Duration::from_secs(60);
const STOP_MAX: Duration = Duration::from_secs(60);

/// The program of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeKind {
    /// `ottla-coordinator`, with ids from 101 on.
    Coordinator,
    /// `ottla-broker`, with ids from 1 on.
    Broker,
}

/// A process of a cluster. Dropping it kills it; if the test is failing, its log is printed.
pub struct Node {
    /// For example `broker-2`.
    pub name: String,
    kind: NodeKind,
    /// Where its program is, unless it is the workspace's.
    programs: Option<PathBuf>,
    settings: Vec<String>,
    environment: Vec<(String, String)>,
    directory: PathBuf,
    port: u16,
    http_port: u16,
    log: PathBuf,
    child: Option<Child>,
}

impl Node {
    /// A node that is not started yet. Adds a directory, a log and an HTTP port to these settings.
    fn new(home: &Path, name: String, kind: NodeKind, port: u16, mut settings: Vec<String>) -> Self {
        let (http_port, directory) = (free_port(), home.join(&name));
        settings.push(format!("log.dirs={}", directory.display()));
        settings.push(format!("ottla.http.listener=127.0.0.1:{http_port}"));
        let log = home.join(format!("{name}.log"));
        let environment = Vec::new();
        Self {
            name,
            kind,
            programs: None,
            settings,
            environment,
            directory,
            port,
            http_port,
            log,
            child: None,
        }
    }

    /// Starts the process, in its old directory if it had one. Does not wait until it is ready.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let log = File::options().create(true).append(true).open(&self.log).expect("the log opens");
        let binary = match self.kind {
            NodeKind::Coordinator => "ottla-coordinator",
            NodeKind::Broker => "ottla-broker",
        };
        let mut command =
            Command::new(self.programs.as_ref().map_or_else(|| built(binary), |all| all.join(binary)));
        for setting in &self.settings {
            command.args(["--override", setting]);
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a second handle")).stderr(log);
        self.child = Some(command.spawn().expect("the process starts"));
    }

    /// Whether `/readyz` reports that it serves.
    pub fn is_ready(&self) -> bool {
        http::get(self.http_port, "/readyz").is_ok_and(|(status, _)| status == 200)
    }

    /// Waits until `/in-sync` reports that another node may be stopped.
    pub fn wait_in_sync(&self) {
        let is_in_sync = || http::get(self.http_port, "/in-sync").is_ok_and(|(status, _)| status == 200);
        wait_until(READY_MAX, &format!("{} to be in sync", self.name), || is_in_sync().then_some(()));
    }

    /// The response of `/metrics`.
    #[must_use]
    pub fn metrics(&self) -> String {
        http::get(self.http_port, "/metrics").expect("a process that runs").1
    }

    /// Adds a setting. The last value of a key takes effect.
    pub fn set(&mut self, setting: &str) {
        self.settings.push(setting.to_owned());
    }

    /// Takes the program for later starts from this directory.
    pub fn use_programs(&mut self, directory: &Path) {
        self.programs = Some(directory.to_owned());
    }

    /// Sets an environment variable for later starts.
    pub fn environment(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Its data directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Whether the process was started.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// The response of `/readyz`; `None` if there is none.
    #[must_use]
    pub fn health(&self) -> Option<(u16, String)> {
        self.get("/readyz")
    }

    /// The status and the body of a path on its HTTP listener; `None` without a response.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<(u16, String)> {
        http::get(self.http_port, path).ok()
    }

    /// The value of a metric without labels; `None` if it is not reported.
    #[must_use]
    pub fn metric(&self, name: &str) -> Option<i64> {
        let (_, text) = http::get(self.http_port, "/metrics").ok()?;
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// Waits for the process to exit with an error, and returns its log.
    pub fn wait_refused(&mut self) -> String {
        let child = self.child.take().expect("it runs");
        let status = wait_for_end(child, READY_MAX, &self.name, &self.log);
        assert_eq!(status.code(), Some(1), "{}", self.log_text());
        self.log_text()
    }

    /// Waits until it serves.
    pub fn wait_ready(&mut self) {
        wait_until(READY_MAX, &format!("{} to serve", self.name), || {
            if let Some(status) = self.child.as_mut().and_then(|child| child.try_wait().expect("own child")) {
                panic!("{} ended with {status}:\n{}", self.name, read_tail(&self.log));
            }
            self.is_ready().then_some(())
        });
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        let mut child = self.child.take().expect("it runs");
        child.kill().expect("own child");
        child.wait().expect("own child");
    }

    /// Whether the process was started, and neither killed nor stopped since. It may be paused.
    #[must_use]
    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Stops the process cleanly, and waits until it has ended.
    pub fn stop(&mut self) {
        self.signal(Signal::TERM);
        let child = self.child.take().expect("it runs");
        let status = wait_for_end(child, STOP_MAX, &self.name, &self.log);
        assert!(status.success(), "{} stopped with {status}:\n{}", self.name, read_tail(&self.log));
    }

    /// Sends a signal: STOP pauses the process, CONT resumes it.
    pub fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("it runs");
        kill_process(Pid::from_child(child), signal).expect("own child");
    }

    /// `host:port` of its listener.
    #[must_use]
    pub fn address(&self) -> String {
        self.socket_address().to_string()
    }

    /// The address of its listener.
    #[must_use]
    pub fn socket_address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    /// The process's id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    /// Everything that it has logged, over all its starts.
    #[must_use]
    pub fn log_text(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may already have ended.
            child.kill().ok();
            child.wait().ok();
        }
        if std::thread::panicking() {
            eprintln!("--- log of {} ---\n{}\n---", self.name, read_tail(&self.log));
        }
    }
}

/// A cluster, by default of three coordinators and three brokers.
pub struct Cluster {
    /// The nodes of the quorum.
    pub coordinators: Vec<Node>,
    /// The nodes that serve clients.
    pub brokers: Vec<Node>,
    common: Vec<String>,
    /// The address at which new nodes find a coordinator.
    quorum_address: String,
    home: TempDir,
}

impl Cluster {
    /// Starts all six nodes with these additional settings, and waits until all of them serve.
    #[must_use]
    pub fn start(settings: &[(&str, &str)]) -> Self {
        Self::prepare(settings).begin()
    }

    /// All six nodes with these additional settings, not started yet. The replication settings are explicit, so that they also hold for
    /// the programs of the last release.
    #[must_use]
    pub fn prepare(settings: &[(&str, &str)]) -> Self {
        Self::prepare_with_defaults(
            &[&[("default.replication.factor", "3"), ("min.insync.replicas", "2")], settings].concat(),
        )
    }

    /// All six nodes with only their ids, their addresses and these settings, not started yet.
    #[must_use]
    pub fn prepare_with_defaults(settings: &[(&str, &str)]) -> Self {
        let home = home();
        let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
        let voters: Vec<_> = (101..).zip(&ports).map(|(id, port)| format!("{id}@127.0.0.1:{port}")).collect();
        let common: Vec<String> =
            [("controller.listener.names", "CONTROLLER"), ("controller.quorum.voters", &voters.join(","))]
                .iter()
                .chain(settings)
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
        let node = |kind: NodeKind, index: usize, port: u16| {
            let (role, id, listener) = match kind {
                NodeKind::Coordinator => ("controller", 101 + index, "CONTROLLER"),
                NodeKind::Broker => ("broker", 1 + index, "PLAINTEXT"),
            };
            let name = match kind {
                NodeKind::Coordinator => format!("coordinator-{}", index + 1),
                NodeKind::Broker => format!("broker-{}", index + 1),
            };
            let mut settings = common.clone();
            settings.extend([
                format!("node.id={id}"),
                format!("process.roles={role}"),
                format!("listeners={listener}://127.0.0.1:{port}"),
            ]);
            Node::new(home.path(), name, kind, port, settings)
        };
        let coordinators: Vec<_> = (0..3).map(|i| node(NodeKind::Coordinator, i, ports[i])).collect();
        let brokers = (0..3).map(|i| node(NodeKind::Broker, i, free_port())).collect();
        let quorum_address = coordinators.first().map(Node::address).unwrap_or_default();
        Self { coordinators, brokers, common, quorum_address, home }
    }

    /// Starts all nodes, and waits until all of them serve.
    #[must_use]
    pub fn begin(mut self) -> Self {
        self.nodes().for_each(Node::start);
        self.nodes().for_each(Node::wait_ready);
        self
    }

    /// Three brokers that are also the coordinators.
    #[must_use]
    pub fn combined(settings: &[(&str, &str)]) -> Self {
        Self::prepare_combined(settings).begin()
    }

    /// The nodes of [`Cluster::combined`], not started yet.
    #[must_use]
    pub fn prepare_combined(settings: &[(&str, &str)]) -> Self {
        let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
        let voters: Vec<_> = (1..).zip(&ports).map(|(id, port)| format!("{id}@127.0.0.1:{port}")).collect();
        let mut common = settings_of(settings);
        common.push(format!("controller.quorum.voters={}", voters.join(",")));
        let mut cluster = Self::without_nodes(common, ports[0]);
        ports.into_iter().for_each(|port| cluster.prepare_broker(port));
        cluster
    }

    /// One broker that is its own coordinator, and that other nodes can join.
    #[must_use]
    pub fn single_node(settings: &[(&str, &str)]) -> Self {
        let port = free_port();
        let mut cluster = Self::without_nodes(settings_of(settings), port);
        cluster.prepare_broker(port);
        cluster.common.push(format!("controller.quorum.bootstrap.servers={}", cluster.quorum_address));
        cluster.begin()
    }

    /// One broker with only default settings and its own port. Others can join it once it also listens at
    /// [`Cluster::quorum_address`].
    #[must_use]
    pub fn with_defaults() -> Self {
        let mut cluster = Self::without_nodes(settings_of(&[]), free_port());
        cluster.common.push(format!("controller.quorum.bootstrap.servers={}", cluster.quorum_address));
        let port = free_port();
        let settings = vec![format!("listeners=PLAINTEXT://127.0.0.1:{port}")];
        let node = Node::new(cluster.home.path(), "broker-1".to_owned(), NodeKind::Broker, port, settings);
        cluster.brokers.push(node);
        cluster.begin()
    }

    fn without_nodes(common: Vec<String>, quorum_port: u16) -> Self {
        let quorum_address = format!("127.0.0.1:{quorum_port}");
        Self { coordinators: Vec::new(), brokers: Vec::new(), common, quorum_address, home: home() }
    }

    /// The address of a coordinator, as `host:port`.
    #[must_use]
    pub fn quorum_address(&self) -> &str {
        &self.quorum_address
    }

    /// Starts another broker that is also a coordinator, and waits until it serves.
    pub fn add_broker(&mut self) {
        self.prepare_broker(free_port());
        let node = self.brokers.last_mut().expect("it was added just now");
        node.start();
        node.wait_ready();
    }

    /// Adds a broker that is also a coordinator and listens on `quorum_port`. Does not start it.
    fn prepare_broker(&mut self, quorum_port: u16) {
        let (id, port) = (self.brokers.len() + 1, free_port());
        let mut settings = self.common.clone();
        settings.extend([
            format!("node.id={id}"),
            format!("listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{quorum_port}"),
        ]);
        let name = format!("broker-{id}");
        self.brokers.push(Node::new(self.home.path(), name, NodeKind::Broker, port, settings));
    }

    /// An additional node with only these settings, not started yet.
    #[must_use]
    pub fn extra_node(&self, kind: NodeKind, settings: &[&str]) -> Node {
        let settings = settings.iter().map(ToString::to_string).collect();
        Node::new(self.home.path(), "stranger".to_owned(), kind, free_port(), settings)
    }

    /// The index of the leader of the quorum, according to its metrics; waits for one. If brokers are the coordinators,
    /// it is a broker.
    #[must_use]
    pub fn controller(&self) -> usize {
        let nodes = if self.coordinators.is_empty() { &self.brokers } else { &self.coordinators };
        let leads = |node: &Node| node.metric("ottla_quorum_is_leader") == Some(1);
        wait_until(READY_MAX, "a controller", || nodes.iter().position(leads))
    }

    /// All nodes, coordinators first.
    pub fn nodes(&mut self) -> impl Iterator<Item = &mut Node> {
        self.coordinators.iter_mut().chain(&mut self.brokers)
    }

    /// The addresses of all brokers as `host:port`, separated by commas.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let addresses: Vec<_> = self.brokers.iter().map(Node::address).collect();
        addresses.join(",")
    }
}

fn home() -> TempDir {
    let builder = tempfile::Builder::new().prefix("ottla-it-").tempdir_in(crate::work_directory());
    builder.expect("a temporary directory")
}

fn settings_of(settings: &[(&str, &str)]) -> Vec<String> {
    let own = [("group.initial.rebalance.delay.ms", "0")];
    own.iter().chain(settings).map(|(key, value)| format!("{key}={value}")).collect()
}
