//! `ottla migrate` with real processes: from Kafka, and between two clusters of Ottla.

mod following;
mod from_kafka;
mod kills;
mod live;
mod logs;
mod refusals;
mod schemas;
mod writers;

use std::process::{Output, Stdio};
use std::time::Duration;

use ottla_integration_tests::cli::{ClusterAddress, command, rows, run, said_with, text};
use ottla_integration_tests::program::Program;
use ottla_integration_tests::{Broker, wait_until};
use serde_json::Value;

const WAIT_MAX: Duration = Duration::from_secs(120);
const AUTHORIZER: (&str, &str) =
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
const SUPER_USER: (&str, &str) = ("super.users", "User:ANONYMOUS");
/// For Ottla and Kafka.
const SMALL: [(&str, &str); 4] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
];

fn broker(settings: &[(&str, &str)]) -> Broker {
    Broker::start_with(&[&SMALL, settings].concat())
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs a command that has to succeed, and returns its lines of JSON.
fn ottla(at: &impl ClusterAddress, line: &str) -> Vec<Value> {
    rows(at, &words(line))
}

/// Writes these lines; `place` is a topic with options of `produce`.
fn produce(at: &impl ClusterAddress, place: &str, lines: &str) {
    said_with(at, &words(&format!("produce {place}")), lines.as_bytes());
}

fn column(rows: &[Value], field: &str) -> Vec<Value> {
    rows.iter().map(|row| row[field].clone()).collect()
}

fn topic_names(at: &impl ClusterAddress) -> Vec<Value> {
    column(&ottla(at, "topic list"), "topic")
}

/// A group's committed offsets; none if it does not exist.
fn positions(at: &impl ClusterAddress, group: &str) -> Vec<Value> {
    let output = run(at, &["group", "describe", group, "--output", "json"]);
    assert!(matches!(output.status.code(), Some(0 | 3)), "{output:?}");
    let rows: Vec<Value> = text(&output.stdout).lines().map(parse).collect();
    column(&rows, "committed")
}

fn parse(line: impl AsRef<str>) -> Value {
    serde_json::from_str(line.as_ref()).expect("JSON")
}

fn migration(source: &impl ClusterAddress, options: &str) -> String {
    format!("migrate --from {} {options}", source.addresses())
}

/// The lines of a migration that has succeeded.
struct Report(Vec<Value>);

impl Report {
    fn of_kind(&self, kind: &str) -> Vec<Value> {
        self.0.iter().filter(|row| row["kind"] == kind).cloned().collect()
    }

    fn has_note(&self, part: &str) -> bool {
        self.of_kind("note").iter().any(|note| note.to_string().contains(part))
    }

    #[track_caller]
    fn assert_note(&self, part: &str) {
        assert!(self.has_note(part), "no note with {part:?}: {:#?}", self.of_kind("note"));
    }
}

fn migrate(source: &impl ClusterAddress, target: &impl ClusterAddress, options: &str) -> Report {
    Report(ottla(target, &migration(source, options)))
}

fn try_migrate(source: &impl ClusterAddress, target: &impl ClusterAddress, options: &str) -> Output {
    run(target, &words(&migration(source, options)))
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, part: &str) {
    let errors = text(&output.stderr);
    assert!(output.status.code() == Some(code) && errors.contains(part), "{}: {errors}", output.status);
}

/// A migration that runs beside the test. Dropping it kills it.
struct Running(Program);

impl Running {
    fn start(source: &impl ClusterAddress, target: &impl ClusterAddress, options: &str) -> Self {
        let mut command = command(target, &words(&migration(source, options)));
        Self(Program::start(command.args(["--output", "json"]).stderr(Stdio::inherit())))
    }

    /// Waits for the next line of progress that is wanted.
    fn await_progress(&mut self, what: &str, is_wanted: impl Fn(&Value) -> bool) {
        wait_until(WAIT_MAX, what, || {
            let status = self.0.status();
            let found =
                self.0.lines.try_iter().map(parse).find(|row| row["kind"] == "progress" && is_wanted(row));
            assert!(found.is_some() || status.is_none(), "it has ended before {what}: {status:?}");
            found
        });
    }

    fn await_no_lag(&mut self) {
        self.await_progress("a lag of 0", |row| row["stage"] == "following" && row["offsets_left"] == 0);
    }

    fn await_waiting(&mut self) {
        self.await_progress("the wait for a transaction", |row| row["stage"] == "waiting");
    }

    #[track_caller]
    fn await_success(mut self) -> Report {
        let status = wait_until(WAIT_MAX, "the end of the migration", || self.0.status());
        assert!(status.success(), "the migration has ended with {status}");
        Report(self.0.lines.iter().map(parse).collect())
    }
}
