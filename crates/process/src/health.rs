//! The health of the process, and the `health` subcommand that queries it.

mod workers;

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::process::ExitCode;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use tokio::runtime::Handle;

use crate::config::{self, Reader, StaticSettings};
use crate::options::HealthArgs;
use workers::Workers;

const DISCONNECTED: &str = "no coordinator responds, this process continues with the last known metadata";

/// If the workers begin no new task for this long they are stuck, and only a restart helps.
pub(crate) const STUCK_AFTER: Duration = Duration::from_secs(4);
/// If the workers begin no new task for this long, clients are better served elsewhere. Shorter than the timeout of a readiness probe.
pub(crate) const SLOW_AFTER: Duration = Duration::from_millis(1500);

/// State of the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// Recovering logs, not serving yet.
    Starting,
    /// Starting, and waiting for other processes, as the text says.
    Waiting(String),
    /// Serving.
    Ready,
    /// Serving, but something needs an operator, such as an offline or full log directory. The text says what.
    Degraded(String),
    /// Running, but not for clients: the controller does not receive this process's heartbeats, or has not admitted it again.
    Fenced,
    /// Running and readable, but it refuses writes: it reaches too few other nodes to know whether they have replaced it.
    Isolated,
    /// Running, but nothing can be decided: the metadata quorum has no leader, or this node cannot reach it.
    Leaderless,
    /// Running, but other brokers cannot replicate from this one. The text says why.
    Unreplicable(String),
    /// The orderly stop has begun.
    Stopping,
}

impl State {
    /// Whether clients may be sent here.
    #[must_use]
    pub fn serves(&self) -> bool {
        match self {
            State::Ready | State::Degraded(_) => true,
            State::Starting
            | State::Waiting(_)
            | State::Fenced
            | State::Isolated
            | State::Leaderless
            | State::Unreplicable(_)
            | State::Stopping => false,
        }
    }
}

/// The controller's view of this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Membership {
    /// It may serve. So may a process that no controller decides about.
    #[default]
    Admitted,
    /// The controller has excluded it.
    Fenced,
    /// Neither a coordinator nor a majority of the brokers responds, so that it may have been fenced.
    Isolated,
    /// No coordinator responds. Earlier decisions stay valid, so this process continues to serve.
    Disconnected,
}

type Probe<T> = OnceLock<Box<dyn Fn() -> T + Send + Sync>>;

/// The state, shared between the service and the HTTP listener.
pub struct Health {
    /// Guards only the state; never held during anything that blocks.
    state: Mutex<State>,
    /// Faults that were found before the start was complete. Guards nothing else.
    early_faults: Mutex<String>,
    /// Guards nothing else.
    membership: Mutex<Membership>,
    /// Whether the metadata quorum has a leader, for a node that depends on that.
    has_leader: Probe<bool>,
    /// What is not in sync here, for a node with replicated data.
    behind: Probe<Option<String>>,
    /// Why other brokers cannot replicate from this one.
    unreplicable: Probe<Option<String>>,
    workers: OnceLock<Workers>,
}

impl Default for Health {
    fn default() -> Self {
        let state = Mutex::new(State::Starting);
        Health {
            state,
            early_faults: Mutex::default(),
            membership: Mutex::default(),
            has_leader: OnceLock::new(),
            behind: OnceLock::new(),
            unreplicable: OnceLock::new(),
            workers: OnceLock::new(),
        }
    }
}

impl std::fmt::Debug for Health {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Health").field(&self.state()).finish()
    }
}

impl Health {
    /// Sets the controller's view of this process, which matters between start and stop.
    pub fn set_membership(&self, membership: Membership) {
        *self.membership.lock().expect("no panic while it is held") = membership;
    }

    fn membership(&self) -> Membership {
        *self.membership.lock().expect("no panic while it is held")
    }

    /// Sets the function that says what is not in sync here, if anything. It is called for each query.
    pub fn set_sync_probe(&self, behind: impl Fn() -> Option<String> + Send + Sync + 'static) {
        assert!(self.behind.set(Box::new(behind)).is_ok(), "a process has one broker or coordinator");
    }

    /// Why no other process of the cluster should be stopped deliberately now, as far as this one is concerned; `None` if one may be.
    #[must_use]
    pub fn out_of_sync(&self) -> Option<String> {
        let state = self.state();
        if !state.serves() || self.membership() == Membership::Disconnected {
            return Some(state.to_string());
        }
        let behind = self.behind.get().and_then(|asked| asked());
        behind.map(|what| format!("catching up: {what}"))
    }

    /// Makes the node ready only while `has_leader` returns true. It is called for each query of the state.
    pub fn set_leader_probe(&self, has_leader: impl Fn() -> bool + Send + Sync + 'static) {
        assert!(self.has_leader.set(Box::new(has_leader)).is_ok(), "a process has one coordinator");
    }

    /// Makes the node ready only while `why_not` gives no reason why others cannot replicate from it. It is called for each query.
    pub fn set_replication_probe(&self, why_not: impl Fn() -> Option<String> + Send + Sync + 'static) {
        assert!(self.unreplicable.set(Box::new(why_not)).is_ok(), "a process has one broker");
    }

    /// Sets the runtime that serves clients, which is not the one that answers health checks.
    pub fn set_workers(&self, workers: Handle) {
        assert!(self.workers.set(Workers::new(workers)).is_ok(), "a process has one runtime for its clients");
    }

    /// Whether the workers for clients begin a new task within `limit`, and none of them is stuck. Cancel-safe.
    pub async fn works_within(&self, limit: Duration) -> bool {
        match self.workers.get() {
            Some(workers) => workers.work_within(limit).await,
            None => true,
        }
    }

    /// Sets the state. `Stopping` is final.
    pub fn set(&self, state: State) {
        let mut current = self.state.lock().expect("no panic while it is held");
        if *current != State::Stopping {
            *current = state;
        }
    }

    /// Sets the faults that need an operator: the process is degraded while there are any, and ready otherwise. Has no effect during start
    /// and stop, but faults found during a start are reported when it is complete.
    pub fn set_faults(&self, faults: &[String]) {
        let mut current = self.state.lock().expect("no panic while it is held");
        match (&*current, faults.is_empty()) {
            (State::Starting | State::Waiting(_), _) => {
                *self.early_faults.lock().expect("no panic while it is held") = faults.join("; ");
            }
            (State::Ready | State::Degraded(_), false) => {
                *current = State::Degraded(faults.join("; "));
            }
            (State::Degraded(_), true) => *current = State::Ready,
            (State::Ready, true)
            | (
                State::Fenced
                | State::Isolated
                | State::Leaderless
                | State::Unreplicable(_)
                | State::Stopping,
                _,
            ) => {}
        }
    }

    /// Marks the start as complete: the state becomes `Ready`, or `Degraded` if faults were found, unless another one was set already.
    pub fn set_started(&self) {
        let mut current = self.state.lock().expect("no panic while it is held");
        if matches!(*current, State::Starting | State::Waiting(_)) {
            let faults = self.early_faults.lock().expect("no panic while it is held").clone();
            *current = if faults.is_empty() { State::Ready } else { State::Degraded(faults) };
        }
    }

    /// The current state.
    pub fn state(&self) -> State {
        let state = self.state.lock().expect("no panic while it is held").clone();
        if !state.serves() {
            return state;
        }
        if let Some(why) = self.unreplicable.get().and_then(|asked| asked()) {
            return State::Unreplicable(why);
        }
        match (self.membership(), state) {
            (Membership::Fenced, _) => State::Fenced,
            (Membership::Isolated, _) => State::Isolated,
            (Membership::Disconnected, State::Degraded(why)) => {
                State::Degraded(format!("{DISCONNECTED}; {why}"))
            }
            (Membership::Disconnected, _) => State::Degraded(DISCONNECTED.to_owned()),
            (Membership::Admitted, _) if self.has_leader.get().is_some_and(|asked| !asked()) => {
                State::Leaderless
            }
            (Membership::Admitted, state) => state,
        }
    }
}

impl std::fmt::Display for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            State::Starting => f.write_str("starting"),
            State::Waiting(what) => write!(f, "starting: {what}"),
            State::Ready => f.write_str("ready"),
            State::Degraded(why) => write!(f, "degraded: {why}"),
            State::Fenced => f.write_str("fenced: the controller has excluded this broker until it receives its heartbeats again"),
            State::Isolated => f.write_str(
                "isolated: this broker reaches neither a controller nor a majority of the brokers, and cannot tell whether they are \
                 down or it is cut off from them; it serves reads, but refuses writes to partitions that they could lead",
            ),
            State::Leaderless => {
                f.write_str("no leader: most coordinators are down, or this one cannot reach them")
            }
            State::Unreplicable(why) => write!(f, "cannot replicate: {why}"),
            State::Stopping => f.write_str("stopping"),
        }
    }
}

/// The header `Server` of the answers to probes.
pub(crate) const SERVER: &str = "ottla";

/// Most bytes of a response. A longer one does not come from this program.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;

/// The subcommand `health`. The exit code is 0 if the process is ready (with `--live`: alive, with `--in-sync`: in sync), otherwise 1, with
/// the reason on standard error. Docker reserves all other codes.
pub fn ask(args: &HealthArgs, settings: impl FnOnce() -> anyhow::Result<StaticSettings>) -> ExitCode {
    let answer = addresses(args, settings).and_then(|(address, spares)| {
        let path = match (args.live, args.in_sync) {
            (true, _) => "/healthz",
            (false, true) => "/in-sync",
            (false, false) => "/readyz",
        };
        let timeout = Duration::from_millis(args.timeout_ms.max(1));
        // Spare addresses first: if the process is at one, a listener for clients has the usual port, and would log each request.
        let mut answers = spares.into_iter().filter_map(|spare| get(spare, path, timeout).ok());
        answers
            .find(|answer| answer.is_ours)
            .map_or_else(|| get(address, path, timeout), Ok)
            .map_err(|error| anyhow::anyhow!("no answer from http://{address}{path}: {error}"))
    });
    let (code, text) = match answer {
        Ok(Answer { status: 200, body, .. }) => (ExitCode::SUCCESS, body),
        Ok(Answer { body, .. }) => (ExitCode::FAILURE, body),
        Err(error) => (ExitCode::FAILURE, format!("{error:#}")),
    };
    // The exit code is the result. The text is only for people.
    writeln!(io::stderr(), "{}", text.trim_end()).ok();
    code
}

/// The address to query: the argument, or the configured listener. Then those to which an image's listener may have moved.
fn addresses(
    args: &HealthArgs,
    settings: impl FnOnce() -> anyhow::Result<StaticSettings>,
) -> anyhow::Result<(SocketAddr, Vec<SocketAddr>)> {
    if let Some(text) = &args.address {
        let addresses = text.to_socket_addrs().map_err(|error| {
            anyhow::anyhow!("--address {text}: {error}; write host:port, for example 127.0.0.1:9095")
        })?;
        let address = config::listeners::preferred_address(addresses);
        return Ok((address.ok_or_else(|| anyhow::anyhow!("--address {text}: no such host"))?, Vec::new()));
    }
    let settings = settings()?;
    let listener = config::http_listener(&Reader::new(&settings)?)?.address;
    let address = listener.ok_or_else(|| {
        anyhow::anyhow!(
            "ottla.http.listener is empty, so that there is no address to query; set it, or give --address"
        )
    })?;
    let spares = settings.spare_http_listeners.iter().filter_map(|spare| spare.parse().ok());
    Ok((on_this_machine(address), spares.map(on_this_machine).collect()))
}

/// The loopback address, for a listener on all interfaces. One on `[::]` accepts IPv4 too, and the machine may lack `::1`.
fn on_this_machine(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address
}

struct Answer {
    status: u16,
    body: String,
    /// Whether it comes from a process of Ottla.
    is_ours: bool,
}

/// Sends one GET request.
fn get(address: SocketAddr, path: &str, timeout: Duration) -> io::Result<Answer> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer)?;
    let answer = String::from_utf8_lossy(&answer);
    let no_http = || io::Error::new(io::ErrorKind::InvalidData, "this is not HTTP");
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(no_http)?;
    let status = head.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)).ok_or_else(no_http)?;
    let is_ours = head.lines().any(|line| line.strip_prefix("server: ") == Some(SERVER));
    Ok(Answer { status: status.parse().map_err(|_| no_http())?, body: body.to_owned(), is_ours })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn stopping_is_final_and_a_fault_outlives_the_start() {
        let health = Health::default();
        assert_eq!(health.state(), State::Starting);
        health.set_faults(&["x".to_owned()]);
        assert_eq!(health.state(), State::Starting, "no client is served yet");
        health.set_started();
        assert_eq!(health.state(), State::Degraded("x".to_owned()));
        health.set_membership(Membership::Fenced);
        assert_eq!(health.state(), State::Fenced);
        health.set_membership(Membership::Isolated);
        assert_eq!(health.state(), State::Isolated);
        health.set_membership(Membership::Disconnected);
        assert_eq!(health.state(), State::Degraded(format!("{DISCONNECTED}; x")), "it serves as before");
        health.set_membership(Membership::Admitted);
        assert_eq!(health.state(), State::Degraded("x".to_owned()), "the fault persists");
        let is_led = std::sync::Arc::new(AtomicBool::new(false));
        let asked = is_led.clone();
        health.set_leader_probe(move || asked.load(Ordering::Relaxed));
        assert_eq!(health.state(), State::Leaderless);
        is_led.store(true, Ordering::Relaxed);
        assert_eq!(health.state(), State::Degraded("x".to_owned()));
        health.set(State::Stopping);
        health.set(State::Ready);
        assert_eq!(health.state(), State::Stopping);
    }

    #[test]
    fn another_may_be_stopped_once_all_is_in_sync_here() {
        let health = Health::default();
        assert_eq!(health.out_of_sync().as_deref(), Some("starting"));
        health.set_started();
        assert_eq!(health.out_of_sync(), None, "nothing here is replicated");
        let is_behind = std::sync::Arc::new(AtomicBool::new(true));
        let asked = is_behind.clone();
        health.set_sync_probe(move || asked.load(Ordering::Relaxed).then(|| "two replicas".to_owned()));
        assert_eq!(health.out_of_sync().as_deref(), Some("catching up: two replicas"));
        assert_eq!(health.state(), State::Ready, "clients are served meanwhile");
        is_behind.store(false, Ordering::Relaxed);
        assert_eq!(health.out_of_sync(), None);
        health.set_membership(Membership::Disconnected);
        assert!(health.state().serves());
        assert!(health.out_of_sync().is_some(), "a process that stops could not rejoin");
    }

    #[test]
    fn the_listener_of_the_configuration_is_asked_on_this_machine() {
        let args = |address: Option<&str>| HealthArgs {
            address: address.map(str::to_owned),
            live: false,
            in_sync: false,
            timeout_ms: 1,
        };
        let asked = |listener: &str| {
            let text = format!("ottla.http.listener={listener}");
            addresses(&args(None), || Ok(StaticSettings::gather(None, [], std::slice::from_ref(&text))?))
                .map(|(address, _)| address)
        };
        assert_eq!(asked("0.0.0.0:99").unwrap().to_string(), "127.0.0.1:99");
        assert_eq!(asked("[::]:99").unwrap().to_string(), "127.0.0.1:99");
        assert_eq!(asked("[::1]:99").unwrap().to_string(), "[::1]:99");
        assert_eq!(asked("127.0.0.2:99").unwrap().to_string(), "127.0.0.2:99");
        assert!(asked("").unwrap_err().to_string().contains("ottla.http.listener is empty"));
        let given = addresses(&args(Some("127.0.0.1:7")), || panic!("the configuration is not needed"));
        assert_eq!(given.unwrap().0.to_string(), "127.0.0.1:7");
    }
}
