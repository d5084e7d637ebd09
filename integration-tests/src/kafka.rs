//! Runs Apache Kafka from the jars that `make setup` fetches, on loopback, so that Ottla can be compared with it.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::broker::{free_port, read_tail};
use crate::clients;
use crate::wait::wait_until;

const READY_MAX: Duration = Duration::from_secs(120);
const STOP_MAX: Duration = Duration::from_secs(120);
const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qk";
/// Those of `kafka-server-start.sh`.
const JVM_OPTIONS: [&str; 7] = [
    "-Xms1g",
    "-Xmx1g",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
];

/// A node of Kafka that is both broker and controller. Dropping it kills it and removes its directory; if the test is
/// failing, its log is printed.
pub struct Kafka {
    address: SocketAddr,
    command: Command,
    child: Child,
    directory: PathBuf,
    log: PathBuf,
    _home: TempDir,
}

impl Kafka {
    /// Starts a single node, and waits until it is ready.
    pub fn start(settings: &[(&str, &str)]) -> Kafka {
        let [node] = Kafka::start_cluster(settings);
        node
    }

    /// Like [`Kafka::start`], in a JVM that starts with less CPU time, but is not fit for measurements.
    pub fn start_briefly(settings: &[(&str, &str)]) -> Kafka {
        let [node] = Kafka::start_nodes(&clients::BRIEF_JVM_OPTIONS, None, &[], settings);
        node
    }

    /// Like [`Kafka::start`], with one more listener, such as `SSL://127.0.0.1:9093`.
    pub fn start_with_listener(listener: &str, settings: &[(&str, &str)]) -> Kafka {
        let [node] = Kafka::start_nodes(&JVM_OPTIONS, Some(listener), &[], settings);
        node
    }

    /// Starts nodes with ids from 1 on, and waits until all are ready. They have Kafka's defaults and these settings,
    /// except that internal topics ask for no more replicas than there are nodes.
    pub fn start_cluster<const NODES: usize>(settings: &[(&str, &str)]) -> [Kafka; NODES] {
        Kafka::start_in(&[], settings)
    }

    /// Like [`Kafka::start_cluster`], with these data directories for the first nodes.
    pub fn start_in<const NODES: usize>(
        directories: &[PathBuf],
        settings: &[(&str, &str)],
    ) -> [Kafka; NODES] {
        Kafka::start_nodes(&JVM_OPTIONS, None, directories, settings)
    }

    fn start_nodes<const NODES: usize>(
        jvm_options: &[&str],
        listener: Option<&str>,
        directories: &[PathBuf],
        settings: &[(&str, &str)],
    ) -> [Kafka; NODES] {
        let controllers: [SocketAddr; NODES] = std::array::from_fn(|_| free_address());
        let voters: Vec<String> =
            controllers.iter().zip(1..).map(|(address, id)| format!("{id}@{address}")).collect();
        let (replicas, in_sync_min) = (NODES.min(3), NODES.min(2));
        let mut common = vec![
            "process.roles=broker,controller".to_owned(),
            "controller.listener.names=CONTROLLER".to_owned(),
            format!("controller.quorum.voters={}", voters.join(",")),
            format!("offsets.topic.replication.factor={replicas}"),
        ];
        for topic in ["transaction.state.log", "share.coordinator.state.topic"] {
            common.push(format!("{topic}.replication.factor={replicas}"));
            common.push(format!("{topic}.min.isr={in_sync_min}"));
        }
        common.extend(settings.iter().map(|(key, value)| format!("{key}={value}")));
        // None is ready before a majority runs.
        let mut nodes = std::array::from_fn(|index| {
            Kafka::spawn(
                index + 1,
                controllers[index],
                listener,
                directories.get(index),
                jvm_options,
                &common,
            )
        });
        nodes.iter_mut().for_each(Kafka::wait_ready);
        nodes
    }

    fn spawn(
        id: usize,
        controller: SocketAddr,
        listener: Option<&str>,
        directory: Option<&PathBuf>,
        jvm_options: &[&str],
        common: &[String],
    ) -> Kafka {
        let home = tempfile::Builder::new().prefix("kafka-").tempdir_in(crate::work_directory());
        let home = home.expect("a temporary directory");
        let (properties, log) = (home.path().join("server.properties"), home.path().join("kafka.log"));
        let (address, directory) =
            (free_address(), directory.cloned().unwrap_or_else(|| home.path().join("data")));
        let more = listener.map(|listener| format!(",{listener}")).unwrap_or_default();
        let own = [
            format!("node.id={id}"),
            format!("listeners=PLAINTEXT://{address},CONTROLLER://{controller}{more}"),
            format!("log.dirs={}", directory.display()),
        ];
        fs::write(&properties, [&own, common].concat().join("\n")).expect("the settings are written");
        let path = properties.to_str().expect("a path in UTF-8");
        clients::run_java("kafka.tools.StorageTool", &["format", "-t", CLUSTER_ID, "-c", path], "");

        let output = File::create(&log).expect("the log opens");
        let mut command = Command::new("java");
        command.args(jvm_options).arg("-cp").arg(clients::root().join(".venv/java/lib/*"));
        command.args(["kafka.Kafka", path]);
        command.stdin(Stdio::null()).stdout(output.try_clone().expect("a second handle")).stderr(output);
        let child = command.spawn().expect("Kafka starts");
        Kafka { address, command, child, directory, log, _home: home }
    }

    /// Stops the node cleanly, starts it again, and waits until it is ready.
    pub fn restart(&mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("own child");
        wait_until(STOP_MAX, "the end of Kafka", || self.child.try_wait().expect("own child"));
        self.child = self.command.spawn().expect("Kafka starts");
        self.wait_ready();
    }

    /// Kafka opens its listener for clients only when the controller has unfenced the broker.
    fn wait_ready(&mut self) {
        wait_until(READY_MAX, "Kafka to listen", || {
            if let Some(status) = self.child.try_wait().expect("own child") {
                panic!("Kafka ended at start with {status}");
            }
            TcpStream::connect(self.address).ok()
        });
    }

    /// The listener for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The data directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The process's id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        // It may already have ended.
        self.child.kill().ok();
        self.child.wait().ok();
        if std::thread::panicking() {
            eprintln!("--- log of Kafka on {} ---\n{}\n---", self.address, read_tail(&self.log));
        }
    }
}

fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_port()))
}
