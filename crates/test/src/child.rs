//! A broker as a child process, which runs `ottla-broker test-node`. `startup/child.rs` in the broker's crate describes what both sides write.
//!
//! The child's standard input and output are one socket. The child exits when that is closed, which the kernel does however this process ends.
//! `PR_SET_PDEATHSIG` would not do: it fires when the thread ends that has started the child.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{self, ChildStderr, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_protocol::generated::manage_faults::{ManageFaultsRequest, ManageFaultsResponse};
use ottla_protocol::text::printable;
use ottla_protocol::wire::Message as _;

use crate::running::{FaultControl, Running, WAIT_MAX};

/// The environment variable that names the program.
pub(crate) const VARIABLE: &str = "OTTLA_TEST_BROKER";
const GREETING: &str = "ottla-broker test-node 1";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Longer lines are split. The longest response lists all rules.
const LINE_BYTES_MAX: u64 = 16 << 20;
/// How many of the last lines on standard error an error quotes.
const QUOTED_LINES_MAX: usize = 5;
/// How long a child's standard error may stay open after it was killed. A wrong program may have passed it on to its own children.
const LOG_END_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Child {
    process: process::Child,
    link: Arc<Link>,
    /// Gets the last lines of the log when the child exits. In a mutex only so that this type is `Sync`.
    log_end: Mutex<Receiver<String>>,
    is_ready: bool,
    is_killed: bool,
}

#[derive(Debug)]
struct Link {
    socket: UnixStream,
    /// Held from a request until its response.
    output: Mutex<BufReader<UnixStream>>,
}

impl Child {
    pub(crate) fn spawn(program: &OsStr, id: i32, settings: &[String]) -> Result<Child, String> {
        let advice = format!(
            "install ottla-broker {VERSION} into PATH, set {VARIABLE} to its path, or unset that variable and enable the feature `embedded` of ottla-test"
        );
        let program_name = program.display();
        let mut child = Child::launch(program, id)
            .map_err(|error| format!("cannot run {program_name}: {error}; {advice}"))?;
        let greeting = child.link.receive();
        if !greeting.as_ref().is_ok_and(|line| line == GREETING) {
            child.request_kill();
            let log = child.log_end(LOG_END_MAX).unwrap_or_default();
            return Err(format!(
                "{program_name} is not an ottla-broker that ottla-test {VERSION} can control; {advice}{log}"
            ));
        }
        // If the child has exited, `ready` reports why.
        child.link.send(&serde_json::Value::from(settings).to_string()).ok();
        Ok(child)
    }

    fn launch(program: &OsStr, id: i32) -> io::Result<Child> {
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_read_timeout(Some(WAIT_MAX))?;
        socket.set_write_timeout(Some(WAIT_MAX))?;
        let link = Arc::new(Link { output: BufReader::new(socket.try_clone()?).into(), socket });
        let mut process = Command::new(program)
            .arg("test-node")
            .stdin(OwnedFd::from(theirs.try_clone()?))
            .stdout(OwnedFd::from(theirs))
            .stderr(Stdio::piped())
            // Ctrl-C in a debugger is not meant for the broker.
            .process_group(0)
            .spawn()?;
        let log = process.stderr.take().expect("it is piped");
        let (last_lines, log_end) = mpsc::channel();
        let child = Child { process, link, log_end: log_end.into(), is_ready: false, is_killed: false };
        std::thread::Builder::new()
            .name("ottla-log".to_owned())
            .spawn(move || last_lines.send(forward_log(log, id)))?;
        Ok(child)
    }

    /// The last lines of the log, or `None` if the child has not exited in time.
    fn log_end(&mut self, limit: Duration) -> Option<String> {
        self.log_end.get_mut().expect("it is never locked").recv_timeout(limit).ok()
    }

    /// Kills a child that has not reached `state` in time, and returns the error for that.
    fn give_up(&mut self, state: &str) -> String {
        self.request_kill();
        format!("not {state} after {WAIT_MAX:?}{}", self.log_end(LOG_END_MAX).unwrap_or_default())
    }
}

impl Running for Child {
    fn ready(mut self: Box<Self>) -> Result<Box<dyn Running>, String> {
        if !self.is_ready {
            match self.link.receive() {
                Ok(_) => self.is_ready = true,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(self.give_up("ready")),
                Err(_) => return self.join().and(Err("it has ended".to_owned())),
            }
        }
        Ok(self)
    }

    fn fault_control(&self) -> Option<Arc<dyn FaultControl>> {
        self.is_ready.then(|| self.link.clone() as _)
    }

    fn request_stop(&self, hand_over: bool) {
        // If the child has exited, `join` reports why.
        self.link.send(if hand_over { "stop" } else { "stop-at-once" }).ok();
    }

    fn request_kill(&mut self) {
        // A child that has failed by itself keeps its exit status.
        self.is_killed |= matches!(self.process.try_wait(), Ok(None)) && self.process.kill().is_ok();
        // The signal does not reach a broker that a wrapper script has started.
        self.link.close();
    }

    fn join(mut self: Box<Self>) -> Result<(), String> {
        let Some(log) = self.log_end(WAIT_MAX) else { return Err(self.give_up("stopped")) };
        let status = self.process.wait().map_err(|error| format!("waiting for ottla-broker: {error}"))?;
        if status.success() || self.is_killed {
            Ok(())
        } else {
            Err(format!("ottla-broker ended with {status}{log}"))
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.request_kill();
        // This only removes the zombie. It fails if the process ignores SIGCHLD, and then there is none.
        self.process.wait().ok();
    }
}

impl Link {
    fn send(&self, line: &str) -> io::Result<()> {
        (&self.socket).write_all(format!("{line}\n").as_bytes())
    }

    fn receive(&self) -> io::Result<String> {
        read_line(&mut *self.output.lock().expect("no code panics while it reads"))
    }

    /// Makes the child exit.
    fn close(&self) {
        // This fails only if the child has exited already.
        self.socket.shutdown(Shutdown::Both).ok();
    }
}

impl FaultControl for Link {
    fn call(&self, request: &ManageFaultsRequest) -> Option<ManageFaultsResponse> {
        let request = serde_json::Value::from(&*request.encode(0).ok()?);
        let mut output = self.output.lock().expect("no code panics while it reads");
        let line = self.send(&format!("faults {request}")).and_then(|()| read_line(&mut *output));
        // A late response would be taken for that of the next request.
        let line = line.inspect_err(|_| self.close()).ok()?;
        let bytes = serde_json::from_str::<Option<Vec<u8>>>(&line).ok()??;
        ManageFaultsResponse::decode(bytes.into(), 0).ok()
    }
}

/// The end of the input is an error.
fn read_line(input: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    match input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(String::from_utf8_lossy(line.trim_ascii_end()).into_owned()),
    }
}

/// Passes the log on to `tracing` until it ends. Returns the last lines, each after a line feed.
fn forward_log(log: ChildStderr, node: i32) -> String {
    let (mut log, mut last) = (BufReader::new(log), VecDeque::new());
    while let Ok(line) = read_line(&mut log) {
        let line = printable(&line);
        // A line begins with the time and the level.
        match line.split_whitespace().nth(1) {
            Some("ERROR") => tracing::error!(target: "ottla_broker", node, "{line}"),
            Some("WARN") => tracing::warn!(target: "ottla_broker", node, "{line}"),
            _ => tracing::info!(target: "ottla_broker", node, "{line}"),
        }
        if last.len() == QUOTED_LINES_MAX {
            last.pop_front();
        }
        last.push_back(format!("\n  {line}"));
    }
    last.into_iter().collect()
}
