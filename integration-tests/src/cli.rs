//! Runs the command `ottla` against a broker or a cluster.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use ottla_test_support::TimedOut;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::broker::built;
use crate::{Broker, BrokerOptions, Cluster, wait_until};

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster that a command connects to.
pub trait ClusterAddress {
    fn addresses(&self) -> String;
}

impl ClusterAddress for Broker {
    fn addresses(&self) -> String {
        self.bootstrap()
    }
}

impl ClusterAddress for Cluster {
    fn addresses(&self) -> String {
        self.bootstrap()
    }
}

impl ClusterAddress for String {
    fn addresses(&self) -> String {
        self.clone()
    }
}

pub fn command(asked: &impl ClusterAddress, arguments: &[&str]) -> Command {
    let mut command = Command::new(built("ottla"));
    command.args(["--bootstrap", &asked.addresses()]).args(arguments);
    command.env_remove("OTTLA_BOOTSTRAP").env("OTTLA_CONFIG", "/dev/null");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

pub fn spawn(asked: &impl ClusterAddress, arguments: &[&str]) -> Child {
    command(asked, arguments).spawn().expect("cargo build -p ottla makes it")
}

/// Runs the command and waits for its end.
pub fn run_with(asked: &impl ClusterAddress, arguments: &[&str], input: &[u8]) -> Output {
    finish(&mut command(asked, arguments), input)
}

/// Starts a command with piped streams, gives it its input and waits for its end.
pub fn finish(command: &mut Command, input: &[u8]) -> Output {
    let mut child = command.spawn().expect("cargo build -p ottla makes it");
    let mut stdin = child.stdin.take().expect("piped");
    let input = input.to_vec();
    let pid = child.id();
    let (done, result) = mpsc::channel();
    std::thread::spawn(move || {
        // A command that does not read its input may have ended already.
        drop(stdin.write_all(&input));
        drop(stdin);
        done.send(child.wait_with_output()).expect("the test waits");
    });
    match result.recv_timeout(TIMEOUT) {
        Ok(output) => output.expect("it ran"),
        Err(_late) => {
            interrupt(pid);
            TimedOut::raise(format!("the end of {command:?}"))
        }
    }
}

pub fn run(asked: &impl ClusterAddress, arguments: &[&str]) -> Output {
    run_with(asked, arguments, b"")
}

pub fn interrupt(pid: u32) {
    let pid = Pid::from_raw(i32::try_from(pid).expect("a pid")).expect("not 0");
    kill_process(pid, Signal::INT).expect("it runs");
}

/// The lines that a process writes.
pub fn lines_of(pipe: Option<impl Read + Send + 'static>) -> mpsc::Receiver<String> {
    let (line, lines) = mpsc::channel();
    let pipe = BufReader::new(pipe.expect("piped"));
    std::thread::spawn(move || pipe.lines().map_while(Result::ok).try_for_each(|text| line.send(text)));
    lines
}

/// Adds the standard error output of a process to the test's output, which is shown only if the test fails. An inherited
/// stream would bypass that.
pub fn capture_errors(child: &mut Child) {
    let pipe = BufReader::new(child.stderr.take().expect("piped"));
    std::thread::spawn(move || pipe.lines().map_while(Result::ok).for_each(|line| eprintln!("{line}")));
}

/// Waits for a process to end, and returns its exit code.
pub fn end_of(child: &mut Child) -> Option<i32> {
    wait_until(TIMEOUT, "its end", || child.try_wait().expect("a child")).code()
}

/// The standard error output of a process that has ended.
pub fn errors_of(child: &mut Child) -> String {
    let mut errors = String::new();
    child.stderr.take().expect("piped").read_to_string(&mut errors).expect("text");
    errors
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("text")
}

/// The output of a command, which has to succeed.
pub fn said_with(asked: &impl ClusterAddress, arguments: &[&str], input: &[u8]) -> String {
    let output = run_with(asked, arguments, input);
    assert!(output.status.success(), "ottla {arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

pub fn said(asked: &impl ClusterAddress, arguments: &[&str]) -> String {
    said_with(asked, arguments, b"")
}

/// The output as rows of JSON.
pub fn rows(asked: &impl ClusterAddress, arguments: &[&str]) -> Vec<Value> {
    let mut with_json = arguments.to_vec();
    with_json.extend(["--output", "json"]);
    said(asked, &with_json).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// The rows of a result that may be incomplete, without those that say so.
pub fn partial_rows(asked: &impl ClusterAddress, arguments: &[&str]) -> Vec<Value> {
    let output = run(asked, &[arguments, &["--output", "json"]].concat());
    let stdout = text(&output.stdout);
    let all = stdout.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let (omissions, rows): (Vec<_>, Vec<_>) = all.partition(|row| row["kind"] == "incomplete");
    assert_eq!(output.status.code(), Some(i32::from(!omissions.is_empty())), "{output:?}");
    rows
}

/// `ottla migrate --follow`, which is killed when this is dropped.
pub struct Mirror(pub Child);

impl Mirror {
    pub fn start(source: &impl ClusterAddress, target: &impl ClusterAddress, more: &[&str]) -> Self {
        let mut command = command(target, &["migrate", "--from", &source.addresses(), "--follow"]);
        let mut child = command.args(more).stdout(Stdio::null()).spawn().expect("ottla starts");
        capture_errors(&mut child);
        Self(child)
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("a child of this process");
    }
}

/// What `ottla health` says of a standby, whether or not the cluster is healthy.
pub fn standby_health(standby: &impl ClusterAddress) -> Value {
    let output = run(standby, &["health", "--output", "json"]).stdout;
    let rows = serde_json::Deserializer::from_slice(&output).into_iter::<Value>().flatten();
    rows.last().map_or(Value::Null, |mut row| row["standby"].take())
}

/// The topic and the kind of each problem of a standby; `None` if it does not tell.
pub fn standby_problems(standby: &impl ClusterAddress) -> Option<Vec<(String, String)>> {
    let pair = |it: &Value| Some((it["topic"].as_str()?.to_owned(), it["kind"].as_str()?.to_owned()));
    standby_health(standby)["problems"].as_array()?.iter().map(pair).collect()
}

pub fn quick_groups() -> Broker {
    BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start()
}
