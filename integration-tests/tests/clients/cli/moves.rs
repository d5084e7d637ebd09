//! `ottla cluster balance`, and `ottla topic move` with throttles and plans.

use std::collections::BTreeMap;
use std::process::Child;

use ottla_integration_tests::cli::{
    ClusterAddress, TIMEOUT, end_of, errors_of, interrupt, rows, run, run_with, said, said_with, spawn, text,
};
use ottla_integration_tests::{BrokerOptions, Cluster, wait_until};
use serde_json::{Value, json};

use crate::cluster::history::{History, TOPIC};

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADER_LIST: &str = "leader.replication.throttled.replicas";
const FOLLOWER_LIST: &str = "follower.replication.throttled.replicas";

/// Only the command elects leaders.
fn three_brokers() -> Cluster {
    let mut cluster = Cluster::single_node(&[("auto.leader.rebalance.enable", "false")]);
    cluster.add_broker();
    cluster.add_broker();
    cluster
}

/// The throttles that are set on these brokers and topics, as `broker 1 KEY` and its value.
fn throttles(asked: &impl ClusterAddress, brokers: &[&str], topics: &[&str]) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for (kind, name) in
        brokers.iter().map(|id| ("broker", id)).chain(topics.iter().map(|name| ("topic", name)))
    {
        for row in rows(asked, &["config", "describe", kind, name]) {
            let (key, value) =
                (row["key"].as_str().expect("a key"), row["value"].as_str().unwrap_or_default());
            if row["is_set_here"] == true && (key.contains("throttled") || key.contains("alter.log.dirs")) {
                found.insert(format!("{kind} {name} {key}"), value.to_owned());
            }
        }
    }
    found
}

/// A field of each broker in the output of `cluster balance`.
fn of_brokers(rows: &[Value], field: &str) -> Vec<i64> {
    rows.iter()
        .filter(|row| row["kind"] == "broker")
        .map(|row| row[field].as_i64().expect("a number"))
        .collect()
}

/// Waits until the brokers report this many replicas and leaders, and a new plan is empty.
fn wait_for_shares(cluster: &Cluster, balance: &[&str], replicas: &[i64], leaders: &[i64]) {
    wait_until(TIMEOUT, &format!("replicas {replicas:?} and leaders {leaders:?}"), || {
        let now = rows(cluster, balance);
        let is_reached = of_brokers(&now, "replicas") == replicas && of_brokers(&now, "leaders") == leaders;
        (is_reached && now.iter().all(|row| row["kind"] != "move")).then_some(())
    });
}

#[test]
fn a_cluster_grown_from_three_brokers_to_five_is_balanced_and_drained_under_load() {
    let mut cluster = three_brokers();
    let history = History::begin(&cluster);
    said(&cluster, &["topic", "create", "idle", "--partitions", "14", "--replicas", "3"]);
    let refused = run(&cluster, &["cluster", "balance", "--drain", "3", "--execute"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("only 2 online brokers would remain"), "{refused:?}");
    cluster.add_broker();
    cluster.add_broker();
    wait_until(TIMEOUT, "all to know five brokers", || {
        let knows = |address: &String| {
            rows(address, &["cluster"]).iter().filter(|it| it["is_fenced"] == false).count() == 5
        };
        cluster.brokers.iter().map(|broker| broker.address()).all(|address| knows(&address)).then_some(())
    });

    let shown = rows(&cluster, &["cluster", "balance"]);
    assert_eq!(of_brokers(&shown, "replicas"), [20, 20, 20, 0, 0]);
    assert_eq!(shown.last().expect("a summary")["copies"], 24);
    let plan = said(&cluster, &["cluster", "balance", "--print-plan"]);
    let checked = said_with(&cluster, &["topic", "move", "--plan", "-", "--dry-run"], plan.as_bytes());
    assert!(checked.contains(TOPIC), "partitions under load move, too: {checked}");
    assert!(rows(&cluster, &["topic", "move"]).is_empty(), "nothing was to move yet");

    let balanced = run(&cluster, &["cluster", "balance", "--execute", "--parallel", "8"]);
    let told = text(&balanced.stderr);
    assert!(balanced.status.success(), "{told}");
    let last = told.lines().rfind(|line| line.starts_with('{')).expect("progress");
    let last: Value = serde_json::from_str(last).expect("JSON");
    assert_eq!((&last["partitions_done"], &last["bytes_left"]), (&last["partitions"], &json!(0)));
    wait_for_shares(&cluster, &["cluster", "balance"], &[12; 5], &[4; 5]);
    history.wait_for_progress();

    let drained = rows(&cluster, &["cluster", "balance", "--drain", "2", "--execute"]);
    assert_eq!(drained.last().expect("a summary")["copies"], 12);
    // Not always even: a broker cannot take over the partitions that it shares with the drained one.
    let [replicas, leaders] = ["replicas_after", "leaders_after"].map(|field| of_brokers(&drained, field));
    assert_eq!((replicas[1], leaders[1]), (0, 0));
    wait_for_shares(&cluster, &["cluster", "balance", "--drain", "2"], &replicas, &leaders);
    wait_until(TIMEOUT, "no throttle to be left", || {
        throttles(&cluster, &["1", "2", "3", "4", "5"], &[TOPIC, "idle"]).is_empty().then_some(())
    });

    cluster.brokers[4].stop();
    wait_until(TIMEOUT, "the broker to be fenced", || {
        let shown = run(&cluster, &["cluster", "balance", "--drain", "4"]);
        text(&shown.stdout).contains("broker 5 is offline").then_some(())
    });
    let drained = rows(&cluster, &["cluster", "balance", "--drain", "5", "--execute"]);
    assert_eq!(drained.last().expect("a summary")["copies"], replicas[4]);
    assert_eq!(of_brokers(&drained, "replicas_after")[4], 0);
    history.wait_for_full_isrs();
    history.wait_for_progress();
    history.end();
}

#[test]
fn a_plan_is_throttled_and_leaves_the_operators_throttles_however_it_ends() {
    let cluster = three_brokers();
    said(&cluster, &["topic", "create", "t", "--partitions", "2", "--replicas", "1"]);
    let plan = |first: &[i32], second: &[i32]| {
        let entry = |partition, replicas| json!({"topic": "t", "partition": partition, "replicas": replicas});
        format!("\u{feff}{:#}\r\n", json!({"version": 1, "partitions": [entry(0, first), entry(1, second)]}))
    };
    said_with(&cluster, &["topic", "move", "--plan", "-"], plan(&[1], &[1]).as_bytes());
    // Far more than a throttled replica gets at once.
    let records = format!("{}\n", "x".repeat(100_000)).repeat(80);
    said_with(&cluster, &["produce", "t", "--partition", "0"], records.as_bytes());
    said(&cluster, &["config", "set", "broker", "1", &format!("{LEADER_RATE}=123456789012")]);
    said(&cluster, &["config", "set", "broker", "3", &format!("{FOLLOWER_RATE}=777")]);
    said(&cluster, &["config", "set", "topic", "t", &format!("{LEADER_LIST}=0:1,1:3")]);
    let set = || throttles(&cluster, &["1", "2", "3"], &["t"]);
    let own = wait_until(TIMEOUT, "the settings", || Some(set()).filter(|set| set.len() == 3));
    let wait_for_own =
        || wait_until(TIMEOUT, "only the operator's throttles", || (set() == own).then_some(()));

    let wrong = run_with(
        &cluster,
        &["topic", "move", "--plan", "-", "--throttle", "1KiB"],
        plan(&[2], &[9]).as_bytes(),
    );
    assert_eq!(wrong.status.code(), Some(3), "{wrong:?}");
    assert!(rows(&cluster, &["topic", "move"]).is_empty() && set() == own, "nothing has changed");

    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("plan.json");
    std::fs::write(&path, plan(&[2, 1], &[2])).expect("a file");
    let arguments = |rate| {
        ["topic", "move", "--plan", path.to_str().expect("a path"), "--parallel", "1", "--throttle", rate]
    };
    let begin = || -> Child {
        let child = spawn(&cluster, &arguments("1KiB"));
        let moving = wait_until(TIMEOUT, "the move", || {
            Some(rows(&cluster, &["topic", "move"])).filter(|it| !it.is_empty())
        });
        assert_eq!(moving, [json!({"topic": "t", "partition": 0, "from": [1], "to": [2, 1]})]);
        child
    };
    let mut killed = begin();
    killed.kill().expect("own child");
    killed.wait().expect("own child");
    wait_until(TIMEOUT, "the throttles of the move", || {
        let set = set();
        let has = |whose: &str, key: &str, value: &str| {
            set.get(&format!("{whose} {key}")).is_some_and(|it| it.starts_with(value))
        };
        let has_rates = ["broker 1", "broker 2"]
            .iter()
            .all(|it| has(it, LEADER_RATE, "01024") && has(it, FOLLOWER_RATE, "01024"));
        (has_rates && has("topic t", LEADER_LIST, "0:1,1:3,00:1") && has("topic t", FOLLOWER_LIST, "00:2"))
            .then_some(())
    });
    assert_eq!(rows(&cluster, &["topic", "move", "--cancel"])[0]["to"], json!([1]));
    wait_for_own();

    let mut interrupted = begin();
    interrupt(interrupted.id());
    assert_eq!(end_of(&mut interrupted), Some(130));
    assert!(errors_of(&mut interrupted).contains("interrupted: moves in progress continue"));
    let busy = run(&cluster, &["cluster", "balance"]);
    assert!(busy.status.code() == Some(2) && text(&busy.stderr).contains("topic move --wait"), "{busy:?}");
    said(&cluster, &arguments("100MiB"));
    wait_for_own();
    wait_until(TIMEOUT, "the preferred replicas to lead", || {
        let described = rows(&cluster, &["topic", "describe", "t"]);
        let places: Vec<_> = described.iter().map(|row| json!([row["leader"], row["replicas"]])).collect();
        (places == [json!([2, [2, 1]]), json!([2, [2]])]).then_some(())
    });
    assert!(said(&cluster, &["consume", "t"]) == records, "the records differ");
}

#[test]
fn replicas_move_between_log_directories() {
    let home = tempfile::tempdir().expect("a directory");
    let [a, b] = ["a", "b"].map(|name| home.path().join(name).display().to_string());
    let broker = BrokerOptions::default().set("log.dirs", format!("{a},{b}")).start();
    said(&broker, &["topic", "create", "t", "--partitions", "2"]);
    let records = format!("{}\n", "x".repeat(100_000)).repeat(80);
    said_with(&broker, &["produce", "t", "--partition", "0"], records.as_bytes());
    let holds = |directory: &str| std::path::Path::new(directory).join("t-0").exists();
    let (first, second) = if holds(&a) { (&*a, &*b) } else { (&*b, &*a) };
    let to_second = ["topic", "move", "t", "--broker", "1", "--directory", second];

    let mut slow = spawn(&broker, &[&to_second[..], &["--partitions", "0", "--throttle", "1KiB"]].concat());
    let moving = wait_until(TIMEOUT, "the move", || rows(&broker, &["topic", "move"]).pop());
    assert_eq!((&moving["partition"], &moving["log_dirs"]), (&json!(0), &json!([second])));
    interrupt(slow.id());
    assert_eq!(end_of(&mut slow), Some(130));
    assert_eq!(throttles(&broker, &["1"], &[]).into_values().collect::<Vec<_>>(), ["01024"]);
    assert_eq!(rows(&broker, &["topic", "move", "t", "--cancel"])[0]["log_dirs"], json!([first]));
    assert!(throttles(&broker, &["1"], &["t"]).is_empty() && holds(first));

    // Partition 1 has no record, and so no directory yet.
    said(&broker, &to_second);
    assert!(holds(second));
    let entry = json!({"topic": "t", "partition": 0, "replicas": [1], "log_dirs": [first]});
    said_with(
        &broker,
        &["topic", "move", "--plan", "-"],
        json!({"partitions": [entry]}).to_string().as_bytes(),
    );
    assert!(holds(first));
    assert!(said(&broker, &["consume", "t"]) == records, "the records differ");
}
