//! Misconfigured containers: they must exit with a last line that says what to change, and must not affect the cluster.

use std::process::Command;
use std::time::Duration;

use super::cluster::{Cluster, environment};
use super::engine::{self, docker, try_docker};
use super::machine::ask_until;

/// A broker tries to reach its advertised address for a minute, and another one may have its id until the session times
/// out.
const ENDS_MAX: Duration = Duration::from_secs(90);

/// A misconfigured container. Dropping it removes it.
pub struct FailingContainer {
    name: String,
}

impl FailingContainer {
    /// Starts it with the arguments of `docker run`: options, the image, and arguments. Does not wait.
    fn start(name: String, run: &[&str]) -> FailingContainer {
        docker(&[&["run", "--detach", "--name", &*name], run].concat());
        FailingContainer { name }
    }

    /// Waits until it has exited, and checks that its last line contains all of these parts.
    pub fn assert_says(&self, parts: &[&str]) {
        self.judge(parts);
    }

    fn judge(&self, parts: &[&str]) {
        let name = &*self.name;
        let status = ask_until(ENDS_MAX, &format!("{name} to give up"), || {
            let state = docker(&["inspect", "--format", "{{.State.Status}} {{.State.ExitCode}}", name]);
            state.strip_prefix("exited ").map(str::to_owned)
        });
        let took = time_s(name, "Finished") - time_s(name, "Started");
        assert!(took <= ENDS_MAX.as_secs(), "{name} gave up after {took} s only");
        let log = Command::new("docker").args(["logs", name]).output().expect("its log");
        let log = String::from_utf8_lossy(&log.stderr).into_owned();
        assert_eq!(status, "1", "{name} ends with an error:\n{log}");
        let line = log.lines().last().expect("a reason");
        for part in parts {
            assert!(line.contains(part), "{name}: {line:?} does not say {part:?}");
        }
    }
}

/// When a container `Started` or `Finished`, in seconds since 1970.
fn time_s(name: &str, what: &str) -> u64 {
    let time = docker(&["inspect", "--format", &format!("{{{{.State.{what}At}}}}"), name]);
    let seconds = Command::new("date").args(["+%s", "--date", &time]).output().expect("a time");
    String::from_utf8_lossy(&seconds.stdout).trim().parse().expect("a number")
}

impl Drop for FailingContainer {
    fn drop(&mut self) {
        // If it cannot be removed now, the next run does so.
        try_docker(&["rm", "--force", "--volumes", &self.name]).ok();
    }
}

struct Misconfiguration {
    image: &'static str,
    options: &'static [&'static str],
    /// What the line must mention, and what it must recommend.
    told: [&'static str; 2],
}

const MISCONFIGURATIONS: [Misconfiguration; 5] = [
    Misconfiguration {
        image: "ottla-broker",
        options: &["--env=KAFKA_NUM_PARTITIONS=many"],
        told: ["environment variable KAFKA_NUM_PARTITIONS", "correct it"],
    },
    Misconfiguration {
        image: "ottla-broker",
        options: &["--env=KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://0.0.0.0:9092"],
        told: ["clients cannot connect to 0.0.0.0", "set advertised.listeners to an address they can reach"],
    },
    Misconfiguration {
        image: "ottla-coordinator",
        options: &["--env=KAFKA_NODE_ID=101", "--env=KAFKA_CONTROLLER_QUORUM_VOTERS=101@a:9093,102@b:9093"],
        told: ["2 are an even number", "name 1 or 3"],
    },
    Misconfiguration {
        image: "ottla-coordinator",
        options: &["--tmpfs=/var/lib/ottla:uid=0,mode=0755"],
        told: ["/var/lib/ottla", "user"],
    },
    Misconfiguration {
        image: "ottla-broker",
        options: &[
            "--tmpfs=/var/lib/ottla:uid=0,mode=0755",
            "--env=KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092",
        ],
        told: ["/var/lib/ottla", "user"],
    },
];

#[test]
fn mistakes_are_told_in_one_line() {
    engine::require(&engine::SERVER_IMAGES);
    let start = |(index, misconfiguration): (usize, &Misconfiguration)| {
        let name = format!("ottla-it-{}-mistake-{index}", std::process::id());
        (
            FailingContainer::start(name, &[misconfiguration.options, &[misconfiguration.image]].concat()),
            misconfiguration.told,
        )
    };
    let started: Vec<_> = MISCONFIGURATIONS.iter().enumerate().map(start).collect();
    for (container, told) in &started {
        container.assert_says(told);
    }
}

/// The file overrides the default listener of the image, and errors in it are reported with their line.
#[test]
fn a_mounted_file_is_read() {
    engine::require(&engine::SERVER_IMAGES);
    let path = format!("{}/mounted.properties", env!("CARGO_TARGET_TMPDIR"));
    std::fs::write(&path, "num.partitions=3\nlisteners=nowhere\n").expect("a file");
    let mount = format!("--volume={path}:/server.properties:ro");
    let name = format!("ottla-it-{}-mounted", std::process::id());
    let refused = FailingContainer::start(name, &[&mount, "ottla-broker", "/server.properties"]);
    refused.assert_says(&["listeners=nowhere (/server.properties, line 2)"]);
}

/// Starts two brokers that must not affect the cluster: one with an unreachable advertised address, and one with the id
/// of broker-2.
pub fn failing_brokers(cluster: &Cluster) -> [FailingContainer; 2] {
    let start = |name: &str, own: &[String]| {
        let settings = environment(&cluster.network, "broker-2").into_iter();
        let mut options: Vec<_> = settings.map(|(key, value)| format!("--env={key}={value}")).collect();
        options.push(format!("--network={}", cluster.network));
        options.push("--env=KAFKA_LISTENERS=INTERNAL://0.0.0.0:9092".to_owned());
        options.extend_from_slice(own);
        options.push("ottla-broker".to_owned());
        let options: Vec<_> = options.iter().map(String::as_str).collect();
        FailingContainer::start(format!("{}-{name}", cluster.network), &options)
    };
    let advertised = |host: &str| format!("--env=KAFKA_ADVERTISED_LISTENERS=INTERNAL://{host}:9092");
    let lost = start("lost", &["--env=KAFKA_NODE_ID=4".to_owned(), advertised("nowhere.invalid")]);
    // Except for the address, it has the settings of broker-2, which is running.
    let twin = start("twin", &[advertised(&format!("{}-twin", cluster.network))]);
    [lost, twin]
}
