//! `ottla table` with tables in a directory. Other engines read such tables in the clients and ecosystem tiers.

mod commits;
mod continuity;
mod decoding;
mod isolation;
mod maintenance;
mod memory;
mod registry;
mod retyping;
mod rollback;
mod storage;
mod upserts;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::Receiver;

use ottla_integration_tests::cli::{
    ClusterAddress, TIMEOUT, capture_errors, command, end_of, interrupt, lines_of, rows, run, said_with,
    spawn, text,
};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until, work_directory};
use ottla_test_support::InTime as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

fn options() -> BrokerOptions {
    BrokerOptions::default()
        .set("offsets.topic.num.partitions", 1)
        .set("transaction.state.log.num.partitions", 1)
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// The values of these fields, as an array.
fn fields(row: &Value, names: &str) -> Value {
    names.split(' ').map(|name| row[name].clone()).collect()
}

/// A cluster, and a directory for its tables.
struct Lake {
    bootstrap: String,
    directory: TempDir,
}

impl Lake {
    fn new(cluster: &impl ClusterAddress) -> Lake {
        Lake {
            bootstrap: cluster.addresses(),
            directory: tempfile::tempdir_in(work_directory()).expect("a directory"),
        }
    }

    fn ottla(&self, line: &str) {
        said_with(&self.bootstrap, &words(line), b"");
    }

    fn produce(&self, arguments: &str, lines: &str) {
        said_with(&self.bootstrap, &words(&format!("produce {arguments}")), lines.as_bytes());
    }

    fn arguments<'a>(&'a self, line: &'a str) -> Vec<&'a str> {
        [
            vec!["table"],
            words(line),
            vec!["-o", "json", "--to", self.directory.path().to_str().expect("text")],
        ]
        .concat()
    }

    /// Checks the exit code, and returns the last line of the output.
    #[track_caller]
    fn table(&self, line: &str, code: i32) -> Value {
        let output = run(&self.bootstrap, &self.arguments(line));
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        text(&output.stdout)
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON"))
            .rfind(|row| row["kind"] != "incomplete")
            .unwrap_or_default()
    }

    /// Waits until these fields of a topic's status have the expected values.
    fn await_status(&self, topic: &str, names: &str, expected: Value) -> Value {
        wait_until(TIMEOUT, &format!("{names} of {topic} to be {expected}"), || {
            let output = run(&self.bootstrap, &self.arguments(&format!("status {topic}")));
            serde_json::from_slice(&output.stdout).ok().filter(|status| fields(status, names) == expected)
        })
    }

    #[track_caller]
    fn assert_exact(&self, topic: &str, matched: u64, not_retained: u64) {
        let result = self.table(&format!("verify {topic}"), 0);
        assert_eq!(
            fields(&result, "matched not_retained pending_offsets"),
            json!([matched, not_retained, 0])
        );
    }

    fn follow(&self, arguments: &str, interval: &str) -> Writer {
        let line = format!("sync {arguments} --commit-interval {interval}");
        Writer::start(&mut command(&self.bootstrap, &self.arguments(&line)))
    }
}

/// A continuous `ottla table sync`, which is killed when this is dropped.
struct Writer {
    child: Child,
    events: Receiver<String>,
}

impl Writer {
    fn start(command: &mut Command) -> Writer {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("ottla starts");
        capture_errors(&mut child);
        Writer { events: lines_of(child.stdout.take()), child }
    }

    fn next(&self, kind: &str) -> Value {
        loop {
            let event: Value =
                serde_json::from_str(&self.events.recv_timeout(TIMEOUT).in_time(kind)).expect("JSON");
            if event["kind"] == kind {
                return event;
            }
        }
    }

    fn await_rows(&self, count: u64) {
        let mut committed = 0;
        while committed < count {
            committed += self.next("commit")["rows"].as_u64().expect("a count");
        }
        assert_eq!(committed, count);
    }

    fn await_problem(&self, part: &str) -> String {
        let mut messages = std::iter::repeat_with(|| self.next("problem")["message"].to_string());
        messages.find(|message| message.contains(part)).expect("the iterator is endless")
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("a child of this process");
    }
}

fn data_files(directory: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_data = |path: &Path| path.extension().is_some_and(|extension| extension == "parquet");
    paths.flat_map(|path| if is_data(&path) { vec![path] } else { data_files(&path) }).collect()
}

#[test]
fn sigterm_commits_and_a_stopped_writer_is_visible() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t -c retention.ms=1h");
    lake.produce("t", "a\n");
    assert_eq!(lake.table("status t", 1)["state"], "absent");
    let mut writer = lake.follow("t", "1h");
    writer.await_rows(1);
    lake.produce("t", "b\nc\n");
    lake.await_status("t", "state lag", json!(["running", 2]));
    assert_eq!(fields(&lake.table("verify t", 0), "matched pending_offsets"), json!([1, 2]));
    kill_process(Pid::from_child(&writer.child), Signal::TERM).expect("it runs");
    assert_eq!(end_of(&mut writer.child), Some(0));
    lake.assert_exact("t", 3, 0);

    lake.produce("t", "d\n");
    let status = lake.table("status t", 1);
    assert_eq!(fields(&status, "state rows lag retention"), json!(["stopped", 3, 1, "time"]));
    assert!(status["retention_left_ms"].as_i64().is_some_and(|ms| (1..=3_600_000).contains(&ms)), "{status}");
    let group = rows(&broker, &["group", "describe", status["group"].as_str().expect("a name")]);
    assert!(group.iter().any(|row| row["lag"] == 1), "{group:?}");
    lake.ottla("health");
}

#[test]
fn unmatched_and_colliding_names_fail() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create a.b a-b");
    assert!(lake.table("sync a.* --once", 1)["error"].to_string().contains("both be written to table a_b"));
    assert_eq!(fields(&lake.table("sync a.b typo --once", 3), "topic complete"), json!(["a.b", true]));
    assert!(text(&run(&broker, &lake.arguments("status typo")).stderr).contains("Read permission"));
    lake.table("sync a-b --once", 1);
    lake.table("sync a.* --exclude-topic a.b --table other --once", 0);
    assert_eq!(lake.table("sync a.* --table other", 2), Value::Null);
    let location = format!("{}/a#b", lake.directory.path().display());
    let output = run(&broker, &["table", "sync", "a.b", "--once", "--to", &location]);
    assert!(text(&output.stderr).contains("contains # or ?"), "{output:?}");
}

#[test]
fn the_topic_of_the_registry_is_selected_only_by_its_name() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create _schemas _other");
    let selected = |line| {
        Vec::from_iter(
            text(&run(&broker, &lake.arguments(line)).stdout)
                .lines()
                .map(|row| serde_json::from_str::<Value>(row).expect("JSON")["topic"].clone()),
        )
    };
    assert_eq!(selected("status .*"), ["_other"]);
    assert_eq!(selected("status .* _schemas"), ["_other", "_schemas"]);
}

#[test]
fn transactions_cause_no_false_lag_or_loss() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t --transaction", "a\nb\n");
    let mut open = spawn(&broker, &words("produce t --verbose --transaction"));
    open.stdin.as_mut().expect("piped").write_all(b"aborted\n").expect("it reads");
    lines_of(open.stdout.take()).recv_timeout(TIMEOUT).in_time("the record's offset");
    assert_eq!(lake.table("sync t --once", 0)["rows"], 2);
    assert_eq!(fields(&lake.table("status t", 0), "lag unstable_offsets"), json!([0, 1]));
    interrupt(open.id());
    end_of(&mut open);
    assert_eq!(lake.await_status("t", "unstable_offsets", json!([0]))["lag"], 0);
    assert_eq!(lake.table("sync t --once", 0)["rows"], 0);
    lake.assert_exact("t", 2, 0);

    lake.ottla("topic purge t --yes");
    lake.produce("t", "c\n");
    lake.table("sync t --once", 0);
    lake.assert_exact("t", 1, 2);
}

#[test]
fn compaction_causes_no_false_loss() {
    let broker = options().set("log.cleaner.backoff.ms", 20).start();
    let lake = Lake::new(&broker);
    lake.ottla(
        "topic create t -c cleanup.policy=compact -c segment.bytes=1MiB -c min.cleanable.dirty.ratio=0",
    );
    lake.produce("t --key k", "first\n");
    lake.table("sync t --once", 0);
    lake.produce("t --key k", &format!("{}\n", "x".repeat(600_000)).repeat(3));
    wait_until(TIMEOUT, "compaction", || {
        (said_with(&broker, &words("consume t -n 1 --format {offset}"), b"").trim() == "2").then_some(())
    });
    lake.table("sync t --once", 0);
    lake.assert_exact("t", 2, 1);
}

#[test]
fn verify_finds_missing_duplicate_and_altered_rows() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t other -c retention.ms=-1");
    let mut files = Vec::new();
    for (topic, value) in [("t", "a"), ("t", "b"), ("other", "x")] {
        lake.produce(&format!("{topic} --timestamp 1700000000000"), value);
        lake.table(&format!("sync {topic} --once --no-maintenance"), 0);
        files.extend(data_files(lake.directory.path()).into_iter().find(|path| !files.contains(path)));
    }
    lake.assert_exact("t", 2, 0);
    for (replacement, expected) in [(2, json!([1, 0, 0, 1])), (1, json!([1, 1, 1, 0]))] {
        std::fs::copy(&files[replacement], &files[0]).expect("a data file");
        let result = lake.table("verify t", 1);
        assert_eq!(fields(&result, "matched missing duplicate altered"), expected, "{result}");
        assert!(result["notes"].to_string().contains("--table NAME"), "{result}");
    }
    std::fs::remove_file(&files[0]).expect("a data file");
    assert!(lake.table("verify t", 1)["error"].to_string().contains(".parquet"));
}

#[test]
fn verify_does_not_read_files_whose_records_have_expired() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t -p 2 -c retention.ms=-1");
    lake.produce("t -p 1 --timestamp 1700000000000", "a\nb\n");
    lake.table("sync t --once", 0);
    lake.ottla("topic purge t -p 1 --before 1");
    lake.assert_exact("t", 1, 1);
    lake.ottla("topic purge t -p 1");
    let file = data_files(lake.directory.path()).remove(0);
    std::fs::write(&file, "unreadable").expect("a data file");
    lake.assert_exact("t", 0, 2);
    std::fs::remove_file(file).expect("a data file");
    lake.table("verify t", 1);
}
