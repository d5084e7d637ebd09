//! Runs a real `ottla-broker` process with its own directory and ports. Its log is kept for failures.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use ottla_test_support::TimedOut;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::http;
use crate::wait::wait_until;

const READY_MAX: Duration = Duration::from_secs(60);
const STOP_MAX: Duration = Duration::from_secs(30);

/// Options for starting a broker. By default it has an empty directory, free ports and no overrides.
#[derive(Default)]
pub struct BrokerOptions {
    overrides: Vec<String>,
    environment: Vec<(String, String)>,
    directory: Option<PathBuf>,
    port: Option<u16>,
    disk_bytes: Option<u64>,
    open_files_max: Option<u64>,
    programs: Option<PathBuf>,
    ready_max: Option<Duration>,
}

impl BrokerOptions {
    /// Puts the data directory on a file system of this size, in a mount namespace that ends with the process. Only for
    /// tests of a full disk. The data is lost when the process ends.
    pub fn disk_bytes(mut self, bytes: u64) -> Self {
        self.disk_bytes = Some(bytes);
        self
    }

    /// The limit of open files (`ulimit -n`) of the process.
    pub fn open_files_max(mut self, count: u64) -> Self {
        self.open_files_max = Some(count);
        self
    }

    /// Takes the program from this directory.
    pub fn programs(mut self, directory: &Path) -> Self {
        self.programs = Some(directory.to_owned());
        self
    }

    /// How long a start may take.
    pub fn ready_max(mut self, limit: Duration) -> Self {
        self.ready_max = Some(limit);
        self
    }

    /// One `--override key=value`.
    pub fn set(mut self, key: &str, value: impl ToString) -> Self {
        self.overrides.push(format!("{key}={}", value.to_string()));
        self
    }

    /// One environment variable.
    pub fn environment(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// The data directory, which is kept when the broker is dropped.
    pub fn directory(mut self, path: &Path) -> Self {
        self.directory = Some(path.to_owned());
        self
    }

    /// The port of the Kafka listener.
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port);
        self
    }

    /// Starts the process and waits until it answers a Metadata request.
    pub fn start(self) -> Broker {
        let mut broker = self.prepare();
        broker.start();
        broker
    }

    /// Starts a process that is expected to exit with an error, and returns its status and log.
    pub fn start_refused(self) -> (ExitStatus, String) {
        let mut broker = self.prepare();
        broker.spawn();
        let status = broker.wait_for_end(READY_MAX);
        (status, broker.log_text())
    }

    fn prepare(mut self) -> Broker {
        // What stays on disk must not depend on how full this machine is. Released programs lack the setting.
        if self.programs.is_none() && self.overrides.iter().any(|it| it.starts_with("ottla.remote.storage="))
        {
            self.overrides.insert(0, "ottla.local.retention.disk.percent=100".to_owned());
        }
        let builder = tempfile::Builder::new().prefix("ottla-it-").tempdir_in(crate::work_directory());
        let home = builder.expect("a temporary directory");
        let directory = self.directory.unwrap_or_else(|| home.path().join("data"));
        Broker {
            overrides: self.overrides,
            environment: self.environment,
            directory,
            port: self.port.unwrap_or_else(free_port),
            http_port: free_port(),
            disk_bytes: self.disk_bytes,
            open_files_max: self.open_files_max,
            binary: self.programs.map_or_else(binary, |directory| directory.join("ottla-broker")),
            ready_max: self.ready_max.unwrap_or(READY_MAX),
            log: home.path().join("broker.log"),
            child: None,
            ready_after: Duration::ZERO,
            _home: home,
        }
    }
}

/// A broker process. Dropping it kills it and removes its directory; if the test is failing, its log is printed.
pub struct Broker {
    overrides: Vec<String>,
    environment: Vec<(String, String)>,
    directory: PathBuf,
    port: u16,
    http_port: u16,
    disk_bytes: Option<u64>,
    open_files_max: Option<u64>,
    binary: PathBuf,
    ready_max: Duration,
    log: PathBuf,
    child: Option<Child>,
    ready_after: Duration,
    _home: TempDir,
}

impl Broker {
    /// Starts a broker with defaults, and waits until it is ready.
    pub fn start_default() -> Broker {
        BrokerOptions::default().start()
    }

    /// Starts a broker with these settings.
    pub fn start_with(settings: &[(&str, &str)]) -> Broker {
        settings
            .iter()
            .fold(BrokerOptions::default(), |options, (key, value)| options.set(key, value))
            .start()
    }

    /// Starts the process again in the same directory and on the same ports, and waits until it is ready.
    pub fn start(&mut self) {
        let began = Instant::now();
        self.spawn();
        let address = self.address();
        wait_until(self.ready_max, "the broker's first Metadata reply", || {
            let child = self.child.as_mut().expect("just spawned");
            if let Some(status) = child.try_wait().expect("own child") {
                panic!("the broker ended at start with {status}:\n{}", read_tail(&self.log));
            }
            answers_metadata(address).then_some(())
        });
        self.ready_after = began.elapsed();
    }

    fn spawn(&mut self) {
        assert!(self.child.is_none(), "the broker runs already");
        let log = File::options().create(true).append(true).open(&self.log).expect("the log opens");
        let mut command = match (self.disk_bytes, self.open_files_max) {
            (Some(bytes), _) => on_disk(&self.binary, bytes, &self.directory),
            (None, Some(count)) => with_open_files_max(&self.binary, count),
            (None, None) => Command::new(&self.binary),
        };
        for setting in [
            format!("listeners=PLAINTEXT://127.0.0.1:{}", self.port),
            format!("log.dirs={}", self.directory.display()),
            format!("ottla.http.listener=127.0.0.1:{}", self.http_port),
        ]
        .iter()
        .chain(&self.overrides)
        {
            command.args(["--override", setting]);
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a second handle")).stderr(log);
        self.child = Some(command.spawn().expect("the broker starts"));
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        let mut child = self.child.take().expect("the broker runs");
        child.kill().expect("own child");
        child.wait().expect("own child");
    }

    /// Sends SIGTERM, and waits until the process has ended.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_for_end(STOP_MAX)
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("the broker runs");
        kill_process(Pid::from_child(child), signal).expect("own child");
    }

    /// Waits for the process to end by itself.
    pub fn wait_for_end(&mut self, limit: Duration) -> ExitStatus {
        let child = self.child.take().expect("the broker runs");
        wait_for_end(child, limit, "the broker", &self.log)
    }

    /// Starts the process again, and expects it to exit with an error.
    pub fn expect_refusal(&mut self) {
        self.spawn();
        let status = self.wait_for_end(READY_MAX);
        assert!(!status.success(), "the broker was expected to give up, it ended with {status}");
    }

    /// Stops the process cleanly and starts it again.
    pub fn restart(&mut self) {
        let status = self.stop();
        assert!(status.success(), "the broker stopped with {status}");
        self.start();
    }

    /// Whether the process is running.
    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().expect("own child").is_none())
    }

    /// `host:port` for clients.
    pub fn bootstrap(&self) -> String {
        self.address().to_string()
    }

    /// The Kafka listener.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    /// The port of the Kafka listener.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port of the HTTP listener.
    pub fn http_port(&self) -> u16 {
        self.http_port
    }

    /// The response of `/metrics`.
    pub fn metrics(&self) -> String {
        http::get(self.http_port, "/metrics").expect("a process that runs").1
    }

    /// The data directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The process's id.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the broker runs").id()
    }

    /// From process start to the first Metadata reply, of the latest start.
    pub fn ready_after(&self) -> Duration {
        self.ready_after
    }

    /// Everything that the broker has logged, over all its starts.
    pub fn log_text(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

/// Waits for a process to end by itself, and returns its status.
pub fn wait_for_end(mut child: Child, limit: Duration, name: &str, log: &Path) -> ExitStatus {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(status) = child.try_wait().expect("own child") {
            return status;
        }
        if Instant::now() > deadline {
            child.kill().expect("own child");
            child.wait().expect("own child");
            TimedOut::raise(format!("the end of {name}:\n{}", read_tail(log)));
        }
        crate::wait::let_pass(Duration::from_millis(2));
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may already have ended.
            child.kill().ok();
            child.wait().ok();
        }
        if std::thread::panicking() {
            eprintln!("--- log of the broker on {} ---\n{}\n---", self.port, read_tail(&self.log));
        }
    }
}

pub(crate) fn read_tail(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(200)..].join("\n")
}

/// Sends a Metadata request, version 1, for no topics. Returns whether a reply with its correlation id arrives.
fn answers_metadata(address: SocketAddr) -> bool {
    const REQUEST: &[u8] = &[0, 0, 0, 17, 0, 3, 0, 1, 0, 0, 0, 7, 0, 3, b'i', b't', b's', 0, 0, 0, 0];
    let exchange = || -> std::io::Result<[u8; 8]> {
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_millis(500))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        stream.write_all(REQUEST)?;
        let mut head = [0; 8];
        stream.read_exact(&mut head)?;
        Ok(head)
    };
    exchange().is_ok_and(|head| head[4..] == [0, 0, 0, 7])
}

/// The command for a program in a mount namespace with its own file system at `directory`. Root needs no user namespace
/// for that.
pub fn on_disk(binary: &Path, bytes: u64, directory: &Path) -> Command {
    fs::create_dir_all(directory).expect("a mount point");
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        let as_root = ["--user", "--map-root-user"];
        let may = Command::new("unshare")
            .args(as_root)
            .args(["--mount", "mount", "-t", "tmpfs", "tmpfs", "/tmp"])
            .status();
        assert!(
            may.is_ok_and(|status| status.success()),
            "this system lets nobody but root mount a file system in a namespace: run the tests as root, or allow it (on Ubuntu by \
             sysctl kernel.apparmor_restrict_unprivileged_userns=0)"
        );
        command.args(as_root);
    }
    // `$0` to `$2` are the size, the directory and the program; the rest are its arguments. exec keeps the process's id.
    let script = r#"mount -t tmpfs -o size="$0" tmpfs "$1" && binary=$2 && shift 2 && exec "$binary" "$@""#;
    command.args(["--mount", "sh", "-c", script]).arg(bytes.to_string()).arg(directory).arg(binary);
    command
}

/// The command for a broker with a limit of open files.
fn with_open_files_max(binary: &Path, count: u64) -> Command {
    let mut command = Command::new("sh");
    let script = r#"ulimit -n "$0" && exec "$@""#;
    command.args(["-c", script]).arg(count.to_string()).arg(binary);
    command
}

/// The broker's binary.
pub fn binary() -> PathBuf {
    built("ottla-broker")
}

/// One of the programs under test.
pub fn built(name: &str) -> PathBuf {
    let path = programs().join(name);
    assert!(path.exists(), "{} is missing: cargo build --workspace --bins", path.display());
    path
}

/// The directory of the programs under test: `OTTLA_BIN`, or where `cargo test` has built them.
pub fn programs() -> PathBuf {
    ottla_test_support::other_programs().unwrap_or_else(profile_directory)
}

fn profile_directory() -> PathBuf {
    let own = std::env::current_exe().expect("own path");
    let inner = own.ancestors().find(|it| it.ends_with("build") || it.ends_with("examples"));
    inner.and_then(|it| it.parent()).expect("cargo builds in target/PROFILE/build").to_owned()
}

/// The directory of the last release's programs.
pub fn released() -> PathBuf {
    let path = profile_directory().with_file_name("released");
    assert!(path.exists(), "{} is missing: make last-release", path.display());
    path
}

/// A port on which no process listens, below the range of ephemeral ports. Concurrent test processes start at different
/// ones.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // A cluster needs a dozen ports.
    let begin = 10_000 + u16::try_from(std::process::id() % 500).expect("below 500") * 40;
    (0..10_000)
        .map(|_| 10_000 + (begin - 10_000 + NEXT.fetch_add(1, Ordering::Relaxed)) % 20_000)
        .find(|port| try_bind(*port).is_ok())
        .expect("a free port")
}

/// Binds without listening. A process that another test is starting may inherit the socket for a moment, and a listening one would keep
/// the broker from its port.
fn try_bind(port: u16) -> std::io::Result<()> {
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::from(([127, 0, 0, 1], port)))
}
