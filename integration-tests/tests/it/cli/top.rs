//! `ottla top`, and the last use of topics.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use ottla_client_sdk::{Client, Record};
use ottla_integration_tests::broker::built;
use ottla_integration_tests::cli::{TIMEOUT, end_of, quick_groups, rows, run, said, said_with, text};
use ottla_integration_tests::{Broker, wait_until};
use serde_json::{Value, json};

fn column(rows: &[Value], field: &str) -> Value {
    rows.iter().map(|row| row[field].clone()).collect()
}

#[test]
fn topics_are_sorted_by_rate_and_groups_by_lag() {
    let broker = quick_groups();
    said(&broker, &["topic", "create", "a-idle", "b-small", "c-busy"]);
    said_with(&broker, &["produce", "b-small"], b"1\n");
    said_with(&broker, &["produce", "c-busy"], "record\n".repeat(100).as_bytes());
    said(&broker, &["consume", "c-busy", "--group", "ahead", "-n", "100"]);
    said(&broker, &["group", "reset", "behind", "--topic", "c-busy", "--to", "10"]);

    let topics = rows(&broker, &["top", "topics", "--window", "1h"]);
    assert_eq!(column(&topics, "topic"), json!(["c-busy", "b-small", "a-idle"]));
    let count = |row: &Value, rate: &str| {
        (row[rate].as_f64().expect("a rate") * row["window_ms"].as_f64().expect("a window") / 1000.0).round()
    };
    let written: Vec<f64> = topics.iter().map(|row| count(row, "records_in_per_second")).collect();
    assert_eq!((written, count(&topics[0], "records_out_per_second")), (vec![100.0, 1.0, 0.0], 100.0));
    assert!(topics[1]["last_write_ms"].is_i64() && topics[1]["last_read_ms"].is_null(), "{}", topics[1]);
    let first = rows(&broker, &["top", "topics", "--sort", "name", "--limit", "1"]);
    assert_eq!(column(&first, "topic"), json!(["a-idle"]));

    let groups = rows(&broker, &["top", "groups"]);
    assert_eq!(column(&groups, "group"), json!(["behind", "ahead"]));
    assert_eq!((column(&groups, "lag"), &groups[1]["is_stuck"]), (json!([90, 0]), &json!(false)));

    let all = said(&broker, &["top", "-n", "2"]);
    for title in ["topics by rate, 2 of 3, over the last ", "\n\ngroups by lag, over", "\n\nclients by rate"]
    {
        assert!(all.contains(title), "{all}");
    }
    for wrong in [&["top", "topics", "--sort", "lag"][..], &["top", "--window", "2h"], &["top", "-n", "0"]] {
        let refused = run(&broker, wrong);
        assert_eq!(refused.status.code(), Some(2), "{wrong:?}: {}", text(&refused.stderr));
    }
}

#[test]
fn a_client_with_a_producer_for_each_record_stands_out_and_its_id_stays_text() {
    const ID: &str = "evil\u{202e}\u{200f}\u{1b}[2Jid";
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        for _ in 0..3 {
            let client =
                Client::options(&broker.bootstrap()).client_id(ID).connect().await.expect("a client");
            let producer = client.producer().start().await.expect("a producer");
            let delivery = producer.send(Record::to("t").value("v")).await.expect("it is queued");
            delivery.await.expect("it is written");
        }
    });
    let clients = rows(&broker, &["top", "clients", "--sort", "producers", "--window", "1h"]);
    let figures =
        ["client_id", "new_producer_ids", "records_per_batch"].map(|field| clients[0][field].clone());
    assert_eq!(figures, [json!(ID), json!(3), json!(1.0)]);
    let table = said(&broker, &["top", "clients"]);
    assert!(table.contains("\nevil   [2Jid ") && table.is_ascii(), "{table:?}");
}

#[test]
fn the_last_write_is_a_timestamp_where_the_brokers_remember_none() {
    let mut broker = Broker::start_default();
    said(&broker, &["topic", "create", "empty", "old", "used", "--partitions", "2"]);
    let records = br#"{"partition": 0, "timestamp_ms": 7000, "value": "a"}
        {"partition": 1, "timestamp_ms": 5000, "value": "b"}"#;
    said_with(&broker, &["produce", "old", "--json", "--allow-expired"], records);
    broker.restart();
    said_with(&broker, &["produce", "used", "--json", "--allow-expired"], records);
    said(&broker, &["consume", "used"]);

    let listed = rows(&broker, &["topic", "list", "--last-used"]);
    assert_eq!(column(&listed[..2], "last_write_ms"), json!([null, 7000]));
    assert_eq!(column(&listed[..2], "last_read_ms"), json!([null, null]));
    assert_eq!(column(&listed, "is_record_timestamp"), json!([false, true, false]));
    assert!(["last_write_ms", "last_read_ms"].iter().all(|field| listed[2][field].as_i64() > Some(7000)));
    let table = said(&broker, &["topic", "list", "old", "--last-used"]);
    assert!(table.ends_with("days ago (timestamp)  unknown\n"), "{table}");
    assert_eq!(rows(&broker, &["topic", "list"])[2].get("last_write_ms"), None);
}

/// A shell's command in a terminal of its own.
struct Terminal {
    child: Child,
    shown: Arc<Mutex<Vec<u8>>>,
}

impl Terminal {
    fn run(command: &str) -> Terminal {
        let mut script = Command::new("script");
        script.args(["--quiet", "--return", "--command", command, "/dev/null"]);
        script.envs([("SHELL", "/bin/sh"), ("TERM", "xterm"), ("OTTLA_CONFIG", "/dev/null")]);
        let mut child =
            script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("script of util-linux");
        let (mut output, shown) = (child.stdout.take().expect("piped"), Arc::<Mutex<Vec<u8>>>::default());
        let sink = Arc::clone(&shown);
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut bytes) {
                sink.lock().expect("no panic").extend(&bytes[..count]);
            }
        });
        Terminal { child, shown }
    }

    /// All that was written, once it contains `text`.
    fn shows(&self, text: &str) -> String {
        wait_until(TIMEOUT, text, || {
            let shown = String::from_utf8_lossy(&self.shown.lock().expect("no panic")).into_owned();
            shown.contains(text).then_some(shown)
        })
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // It has ended already, unless the test has failed.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[test]
fn the_live_view_outlasts_an_outage_and_leaves_the_terminal_as_it_was() {
    let mut broker = Broker::start_default();
    said(&broker, &["topic", "create", "before"]);
    let top = format!("'{}' -b {} top topics -i 500ms", built("ottla").display(), broker.bootstrap());
    let command = format!(r#"was=$(stty -g); {top} && test "$was" = "$(stty -g)" && echo as it was"#);
    let terminals = [(Terminal::run(&command), b"q"), (Terminal::run(&command), b"\x03")];
    terminals.iter().for_each(|(terminal, _)| drop(terminal.shows("before")));
    broker.stop();
    terminals.iter().for_each(|(terminal, _)| drop(terminal.shows("NO ANSWER for ")));
    broker.start();
    said(&broker, &["topic", "create", "afterwards"]);
    for (mut terminal, key) in terminals {
        terminal.shows("afterwards");
        terminal.child.stdin.as_mut().expect("piped").write_all(key).expect("it reads");
        let shown = terminal.shows("as it was");
        assert!(shown.contains("\u{1b}[?25h\u{1b}[?7h\u{1b}[?1049las it was"), "{shown:?}");
        assert_eq!(end_of(&mut terminal.child), Some(0));
    }
}
