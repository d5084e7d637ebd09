//! A broker or coordinator in a container, and the operations on it.

use std::process::Command;
use std::time::Duration;

use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{http, wait_until};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use testcontainers::core::{IntoContainerPort as _, Mount};
use testcontainers::runners::SyncRunner as _;
use testcontainers::{Container, GenericImage, ImageExt as _};

use super::engine::{docker, shell, try_docker};
use ottla_integration_tests::broker::free_port;

const READY_MAX: Duration = Duration::from_secs(90);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The port of the listener for clients on this machine; those of the network use 9092.
const HOST_LISTENER: u16 = 19092;
const HTTP: u16 = 9095;
const METADATA_VERSION: i16 = 12;
/// Pause between repeated requests to a machine: each one uses a connection through the engine's proxy, and thus the
/// processors that the cluster needs.
const ASK_PAUSE: Duration = Duration::from_millis(20);

/// Like [`wait_until`], for requests to machines.
pub fn ask_until<T>(limit: Duration, what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    wait_until(limit, what, || {
        let answer = condition();
        if answer.is_none() {
            let_pass(ASK_PAUSE);
        }
        answer
    })
}

/// The options of a machine.
pub struct MachineConfig {
    /// For example `broker-2`.
    pub name: String,
    /// The network. The name of the container begins with its name.
    pub network: String,
    /// `KAFKA_*`.
    pub environment: Vec<(String, String)>,
    /// A volume for its data; `None` for one on the engine's disk.
    pub volume: Option<String>,
}

impl MachineConfig {
    /// Its name in the network.
    pub fn host(&self) -> String {
        format!("{}-{}", self.network, self.name)
    }
}

/// A container. Dropping it removes it with its data; if the test is failing, its log is kept.
pub struct Machine {
    pub name: String,
    container: Container<GenericImage>,
    http_port: u16,
    client_port: u16,
}

impl Machine {
    /// Starts the container without waiting for it.
    pub fn start(config: &MachineConfig) -> Machine {
        let kind = if config.name.starts_with("broker") { "ottla-broker" } else { "ottla-coordinator" };
        let (http_port, client_port) = (free_port(), free_port());
        let mut request = GenericImage::new(kind, "latest")
            .with_container_name(config.host())
            .with_network(&config.network)
            .with_mapped_port(http_port, HTTP.tcp());
        if kind == "ottla-broker" {
            let told = format!("INTERNAL://{}:9092,HOST://127.0.0.1:{client_port}", config.host());
            request = request
                .with_mapped_port(client_port, HOST_LISTENER.tcp())
                .with_env_var("KAFKA_ADVERTISED_LISTENERS", told)
                // Logs refused fetches, after which a client may start a partition over.
                .with_env_var("RUST_LOG", "info,ottla_broker::api::records::fetch=debug")
                .with_env_var(
                    "KAFKA_LISTENERS",
                    format!("INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:{HOST_LISTENER}"),
                );
        }
        for (key, value) in &config.environment {
            request = request.with_env_var(key, value);
        }
        if let Some(volume) = &config.volume {
            request = request.with_mount(Mount::volume_mount(volume, "/var/lib/ottla"));
        }
        let container = request.start().unwrap_or_else(|error| panic!("{}: {error}", config.name));
        Machine { name: config.name.clone(), container, http_port, client_port }
    }

    /// `host:port` for clients on this machine.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// The response of `/readyz`; `None` if there is none.
    pub fn health(&self) -> Option<(u16, String)> {
        http::get(self.http_port, "/readyz").ok()
    }

    pub fn wait_ready(&self) {
        ask_until(READY_MAX, &format!("{} to serve", self.name), || (self.health()?.0 == 200).then_some(()));
    }

    /// The metadata that a broker returns to clients, optionally with a topic.
    pub fn metadata(&self, topic: Option<&str>) -> MetadataResponse {
        let asked = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        let topics = Some(topic.map(asked).into_iter().collect());
        let mut connection = Connection::open(self.address().parse().expect("an address"));
        connection.ask(&MetadataRequest { topics, ..Default::default() }, METADATA_VERSION)
    }

    /// `kill -9`.
    pub fn kill(&self) {
        docker(&["kill", "--signal", "KILL", self.container.id()]);
    }

    /// Stops the process cleanly.
    pub fn stop(&self) {
        docker(&["stop", "--time", "60", self.container.id()]);
        let status = docker(&["inspect", "--format", "{{.State.ExitCode}}", self.container.id()]);
        assert_eq!(status, "0", "{} stopped in order", self.name);
    }

    /// Starts the container again after it was killed or stopped.
    pub fn start_again(&self) {
        docker(&["start", self.container.id()]);
    }

    pub fn pause(&self) {
        // On a busy machine, the engine gives up and leaves the container running.
        wait_until(PAUSE_MAX, "the engine to pause a container", || {
            try_docker(&["pause", self.container.id()]).ok()
        });
    }

    pub fn unpause(&self) {
        docker(&["unpause", self.container.id()]);
    }

    /// Its address in the network.
    pub fn ip(&self) -> String {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        docker(&["inspect", "--format", format, self.container.id()])
    }

    /// Runs a script in its network namespace, while the container is running.
    pub fn on_network(&self, script: &str) {
        let network = format!("--network=container:{}", self.container.id());
        shell(&["--rm", "--cap-add=NET_ADMIN", "--tmpfs=/var/lib/ottla", &network], script);
    }

    /// Runs a script with access to its data in `/var/lib/ottla`.
    pub fn on_disk(&self, script: &str) {
        shell(&["--rm", "--network=none", "--volumes-from", self.container.id()], script);
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            keep_log(self.container.id(), &self.name);
        }
    }
}

/// Writes the log of a container to a file, and its end to standard error. Used when a test fails, so it must not
/// panic.
fn keep_log(id: &str, name: &str) {
    let path = format!("{}/{name}.log", env!("CARGO_TARGET_TMPDIR"));
    match Command::new("docker").args(["logs", "--timestamps", id]).output() {
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stderr);
            let end: Vec<_> = text.lines().rev().take(20).collect();
            let end: Vec<_> = end.into_iter().rev().collect();
            let kept = std::fs::write(&path, &*text).map_or_else(|error| error.to_string(), |()| path);
            eprintln!("--- {name} (all of it: {kept}) ---\n{}", end.join("\n"));
        }
        Err(error) => eprintln!("--- {name}: no log: {error}"),
    }
}

/// A small disk in memory. A separate container keeps it across restarts of its machine.
pub struct SmallDisk {
    pub volume: String,
    holder: String,
}

impl SmallDisk {
    pub fn new(name: &str, size: &str) -> SmallDisk {
        let options = format!("o=size={size},uid=65532,gid=65532");
        let typed = ["--opt", "type=tmpfs", "--opt", "device=tmpfs", "--opt", &options];
        let volume = docker(&[&["volume", "create"], &typed[..], &[name]].concat());
        let holder = format!("{name}-holder");
        let mount = format!("--volume={volume}:/held");
        let options = ["--detach", "--network=none", "--tmpfs=/var/lib/ottla", "--name", &holder, &mount];
        shell(&options, "exec sleep infinity");
        SmallDisk { volume, holder }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // They may already be gone.
        try_docker(&["rm", "--force", "--volumes", &self.holder]).ok();
        try_docker(&["volume", "rm", "--force", &self.volume]).ok();
    }
}
