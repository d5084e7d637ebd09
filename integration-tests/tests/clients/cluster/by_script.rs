//! Tests `scripts/cluster`, with the real programs or with some that do nothing.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::{Command, Stdio};
use std::time::Duration;

use ottla_integration_tests::broker::built;
use ottla_integration_tests::{clients, wait_until, work_directory};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::history::{History, PARTITIONS, TOPIC};
use crate::rd::{TIMEOUT, config_at};

/// Replaces cargo: builds nothing, and reports `$BUILT` as the target directory.
const CARGO: &str =
    "#!/bin/sh\n[ \"$1\" = metadata ] && printf '{\"target_directory\":\"%s\"}' \"$BUILT\"\nexit 0\n";
const IDLE: &str = "#!/bin/sh\n[ \"$1\" = health ] && exit 0\nexec sleep 600\n";

const PROGRAMS: [&str; 2] = ["ottla-coordinator", "ottla-broker"];
/// Number of ports that the script uses per broker.
const PORTS: u16 = 5;

/// A cluster of the script in its own directory. Dropping it stops all processes.
struct Script {
    directory: TempDir,
    /// Ports of the brokers.
    ports: [u16; 3],
}

impl Script {
    /// Uses programs that do nothing.
    fn idle() -> Script {
        let script = Script::new();
        for name in PROGRAMS {
            script.program(&format!("quick/debug/{name}"), IDLE);
        }
        script
    }

    fn real() -> Script {
        let script = Script::new();
        for name in PROGRAMS {
            symlink(built(name), script.directory.path().join("quick/debug").join(name)).expect("a link");
        }
        script
    }

    fn new() -> Script {
        let directory = tempfile::tempdir_in(work_directory()).expect("a temporary directory");
        fs::create_dir_all(directory.path().join("quick/debug")).expect("a directory");
        let mut free = free_ranges();
        let script = Script { directory, ports: std::array::from_fn(|_| free.next().expect("free ports")) };
        script.program("cargo", CARGO);
        script
    }

    fn program(&self, name: &str, text: &str) {
        let path = self.directory.path().join(name);
        fs::write(&path, text).expect("a program");
        fs::set_permissions(&path, Permissions::from_mode(0o755)).expect("one that can be run");
    }

    fn bootstrap(&self) -> String {
        self.ports.map(|port| format!("127.0.0.1:{port}")).join(",")
    }

    fn run(&self, command: &str) -> bool {
        let directory = self.directory.path();
        let path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap_or_default());
        let mut script = Command::new(clients::root().join("scripts/cluster"));
        script
            .arg(command)
            .env("PATH", path)
            .env_remove("OTTLA_BIN")
            .env("BUILT", directory)
            .env("CLUSTER_DIR", directory.join("data"));
        for (number, port) in (1..).zip(self.ports) {
            script.env(format!("OTTLA_PORT_{number}"), port.to_string());
        }
        script.stdin(Stdio::null()).status().is_ok_and(|status| status.success())
    }

    /// The ids of the processes by name, as the script records them.
    fn pids(&self) -> BTreeMap<String, i32> {
        let text = fs::read_to_string(self.directory.path().join("data/pids")).expect("it says what runs");
        let pid = |line: &str| {
            let mut words = line.split(' ');
            Some((words.next()?.to_owned(), words.next()?.parse().ok()?))
        };
        text.lines().map(|line| pid(line).expect("a name and a number")).collect()
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        self.run("stop");
    }
}

/// The first ports of free ranges: above those of `free_port`, and below the ephemeral ports. Another process that
/// searches at the same time most likely starts elsewhere.
fn free_ranges() -> impl Iterator<Item = u16> {
    const COUNT: u16 = 270;
    let first = u16::try_from(std::process::id() % u32::from(COUNT)).expect("below that");
    let starts = (0..COUNT).map(move |step| 30_000 + (first + step) % COUNT * 10);
    starts.filter(|start| (*start..start + PORTS).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()))
}

/// Whether a process is running: one that has ended has no command line.
fn runs(pid: i32) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|command| !command.is_empty())
}

#[test]
fn what_is_missing_is_started_and_the_others_are_left() {
    let script = Script::idle();
    assert!(script.run("start"));
    let before = script.pids();
    assert_eq!(before.len(), 6);
    let killed = before["broker-2"];
    kill_process(Pid::from_raw(killed).expect("a process"), Signal::KILL).expect("it runs");
    wait_until(Duration::from_secs(10), "its end", || (!runs(killed)).then_some(()));

    assert!(script.run("start"));
    let mut after = script.pids();
    let started = after.insert("broker-2".to_owned(), killed).expect("it is back");
    assert!(started != killed && runs(started));
    assert_eq!(after, before, "the others are the same");

    assert!(script.run("stop"));
    assert!(!before.values().any(|pid| runs(*pid)) && !runs(started));
}

#[test]
fn it_serves_and_goes_on_with_its_data() {
    let script = Script::real();
    assert!(script.run("start"));
    let history = History::begin_at(&script.bootstrap(), TOPIC, Duration::from_millis(5));
    history.wait_for_full_isrs();
    history.wait_for_progress();
    let count = history.end();
    assert!(script.run("stop"));

    assert!(script.run("start"));
    let consumer: BaseConsumer = config_at(&script.bootstrap(), &[]).create().expect("known settings");
    let end = |partition| {
        wait_until(TIMEOUT, "the partition's end", || {
            consumer.fetch_watermarks(TOPIC, partition, TIMEOUT).ok().map(|(_, end)| end)
        })
    };
    let kept: i64 = (0..PARTITIONS).map(end).sum();
    assert_eq!(usize::try_from(kept), Ok(count));
    assert!(script.run("stop"));
}
