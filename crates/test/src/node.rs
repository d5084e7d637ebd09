//! One node: its ports, directory and settings, which outlast its stops, and the broker while it runs.

use std::fs::Permissions;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;

use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use crate::Error;
use crate::faults::Faults;
use crate::running::{self, Running};

/// Faults are on, groups form without waiting, and an internal topic is a single log.
const DEFAULTS: &[(&str, &str)] = &[
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.consumer.heartbeat.interval.ms", "500"),
    ("group.consumer.min.heartbeat.interval.ms", "1"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.min.heartbeat.interval.ms", "1"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.heartbeat.interval.ms", "500"),
    ("group.streams.min.heartbeat.interval.ms", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("ottla.faults.enable", "true"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
];

const REGISTRY_LISTENER: &str = "ottla.registry.listener";

/// With another value of one of these, the address would be wrong, or data would be left behind.
const RESERVED: &[&str] = &[
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "ottla.http.listener",
    "process.roles",
];

/// A port that the system gives to nobody else, also while its node is stopped. The socket is bound and does not listen: connections are
/// refused, and Linux lets the broker bind the same address since both set `SO_REUSEADDR`.
#[derive(Debug)]
pub(crate) struct Port {
    pub address: String,
    _socket: Socket,
}

impl Port {
    pub(crate) fn reserve() -> Result<Port, Error> {
        let reserve = || -> io::Result<Port> {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.set_reuse_address(true)?;
            socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
            let address = socket.local_addr()?.as_socket().expect("the socket is one of IPv4").to_string();
            Ok(Port { address, _socket: socket })
        };
        reserve().map_err(|error| Error(format!("reserving a port on 127.0.0.1: {error}")))
    }
}

/// Its place in a cluster.
#[derive(Debug)]
pub(crate) struct Voter {
    pub port: Port,
    /// The value of `controller.quorum.voters`.
    pub voters: String,
}

#[derive(Debug)]
pub(crate) struct Node {
    id: i32,
    port: Port,
    registry_url: String,
    _registry_port: Port,
    settings: Vec<String>,
    broker: Option<Box<dyn Running>>,
    faults: Faults,
    _voter: Option<Voter>,
    _directory: TempDir,
}

impl Node {
    /// A node that is not running yet.
    pub(crate) fn new(
        id: i32,
        voter: Option<Voter>,
        wanted: &[(&str, &str)],
        faults: &Faults,
    ) -> Result<Node, Error> {
        if let Some((key, _)) = wanted.iter().find(|(key, _)| RESERVED.contains(&key.trim())) {
            return Err(Error(format!("{key} is chosen by ottla-test: leave it out")));
        }
        let directory = tempfile::Builder::new()
            .prefix("ottla-test-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| Error(format!("creating a temporary directory: {error}")))?;
        // `log.dirs` is a list.
        if directory.path().to_str().is_none_or(|path| path.contains(',')) {
            return Err(Error(
                "the temporary directory's path must be UTF-8 without commas: set TMPDIR".to_owned(),
            ));
        }
        let port = Port::reserve()?;
        let mut settings: Vec<String> =
            DEFAULTS.iter().chain(wanted).map(|(key, value)| format!("{key}={value}")).collect();
        settings.push(format!("node.id={id}"));
        settings.push(format!("log.dirs={}", directory.path().display()));
        let mut listeners = format!("listeners=PLAINTEXT://{}", port.address);
        if let Some(Voter { port, voters }) = &voter {
            listeners += &format!(",CONTROLLER://{}", port.address);
            settings.push("controller.listener.names=CONTROLLER".to_owned());
            settings.push(format!("controller.quorum.voters={voters}"));
        }
        settings.push(listeners);
        let _registry_port = Port::reserve()?;
        let asked =
            wanted.iter().rfind(|(key, _)| key.trim() == REGISTRY_LISTENER).map(|(_, address)| *address);
        let registry = asked.filter(|address| !address.ends_with(":0")).unwrap_or(&_registry_port.address);
        settings.push(format!("{REGISTRY_LISTENER}={registry}"));
        let registry_url = format!("http://{registry}");
        Ok(Node {
            id,
            port,
            registry_url,
            _registry_port,
            settings,
            broker: None,
            faults: faults.clone(),
            _voter: voter,
            _directory: directory,
        })
    }

    pub(crate) fn address(&self) -> &str {
        &self.port.address
    }

    pub(crate) fn registry_url(&self) -> &str {
        &self.registry_url
    }

    pub(crate) fn is_running(&self) -> bool {
        self.broker.is_some()
    }

    /// Begins the start, unless the node is running.
    pub(crate) fn spawn(&mut self) -> Result<(), Error> {
        if self.broker.is_none() {
            self.broker = Some(
                running::spawn(self.id, &self.settings).map_err(|why| self.error("cannot start", &why))?,
            );
        }
        Ok(())
    }

    /// Waits until the node serves, if it is running.
    pub(crate) fn wait_until_ready(&mut self) -> Result<(), Error> {
        let ready = self.broker.take().map(|broker| broker.ready()).transpose();
        self.broker = ready.map_err(|why| self.error("cannot start", &why))?;
        if let Some(control) = self.broker.as_ref().and_then(|broker| broker.fault_control()) {
            self.faults.join(self.id, control);
        }
        Ok(())
    }

    pub(crate) fn stop(&mut self, hand_over: bool) -> Result<(), Error> {
        self.end(|broker| broker.request_stop(hand_over))
    }

    pub(crate) fn kill(&mut self) -> Result<(), Error> {
        self.end(|broker| broker.request_kill())
    }

    fn end(&mut self, request: impl FnOnce(&mut dyn Running)) -> Result<(), Error> {
        let Some(mut broker) = self.broker.take() else { return Ok(()) };
        self.faults.leave(self.id);
        request(&mut *broker);
        broker.join().map_err(|why| self.error("had failed", &why))
    }

    /// Begins the stop that dropping the node waits for.
    pub(crate) fn abandon(&self) {
        self.broker.iter().for_each(|broker| broker.request_stop(false));
    }

    fn error(&self, what: &str, why: &str) -> Error {
        Error(format!("Ottla's node {} {what}: {why}", self.id))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Not a panic: during that of a failing test, a second one would abort the process.
        if let Err(error) = self.stop(false) {
            eprintln!("{error}");
        }
    }
}
