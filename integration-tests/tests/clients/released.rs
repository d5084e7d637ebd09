//! A cluster of the last release becomes one of this version, and what that release has stored opens. `make test-upgrade` builds it and runs
//! these tests.

mod journals;
mod migration;

use std::cell::Cell;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ottla_integration_tests::cluster::Node;
use ottla_integration_tests::program::Program;
use ottla_integration_tests::release_data::{finalized_level, highest_level};
use ottla_integration_tests::{
    Broker, BrokerOptions, Cluster, broker, cli, http, reference_data, wait_until, work_directory,
};
use serde_json::{Value, json};

use crate::cluster::history::{self, History, PARTITIONS, TOPIC};
use crate::cluster::members::Member;
use crate::cluster::readers::Readers;
use crate::tiering::has_first_segment;
use crate::upgrade::{
    assert_is_protected, assert_serves_transactions, finalize, protect, set_quota, transactional_producer,
};

const WAIT_MAX: Duration = Duration::from_secs(120);

#[test]
fn a_cluster_is_upgraded_node_by_node_under_load() {
    let (released, present) = (broker::released(), broker::programs());
    let bucket = tempfile::tempdir_in(work_directory()).expect("a directory");
    let mut cluster = Cluster::prepare(&[
        ("remote.log.storage.system.enable", "true"),
        ("ottla.remote.storage", &format!("file://{}", bucket.path().display())),
        ("remote.log.manager.task.interval.ms", "200"),
        ("log.retention.check.interval.ms", "200"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "5"),
        ("transaction.state.log.num.partitions", "5"),
    ]);
    cluster.nodes().for_each(|node| node.use_programs(&released));
    let mut cluster = cluster.begin();
    let bootstrap = cluster.bootstrap();
    let history = History::begin(&cluster);
    let readers = Readers::join(&bootstrap, TOPIC, &[TOPIC.to_owned()]);
    let mut member = Member::join(&bootstrap, TOPIC);
    member.read_and_commit(PARTITIONS);
    let committed = member.leave();
    cli::said(
        &cluster,
        &[
            "topic",
            "create",
            "tiered",
            "--replication-factor",
            "3",
            "-c",
            "remote.storage.enable=true",
            "-c",
            "local.retention.ms=1",
        ],
    );
    let uploads = Cell::new(0);
    let upload = |cluster: &Cluster| {
        cli::said_with(cluster, &["produce", "tiered"], b"cold\n");
        uploads.set(uploads.get() + 1);
        let local_start = || cli::rows(cluster, &["topic", "describe", "tiered"])[0]["local_start"].as_u64();
        wait_until(WAIT_MAX, "the upload", || (local_start() == Some(uploads.get() as u64)).then_some(()));
    };
    let replace = |cluster: &mut Cluster, index: usize, programs| {
        let node = cluster.nodes().nth(index).expect("six nodes");
        node.stop();
        node.use_programs(programs);
        node.start();
        node.wait_in_sync();
        history.wait_for_full_isrs();
        history.wait_for_progress();
        readers.wait_for_progress();
        upload(cluster);
    };
    // The broker's partitions get other leaders, and it rejoins their ISRs after its restart.
    let crash = |cluster: &mut Cluster, index: usize| {
        let node = &mut cluster.brokers[index];
        node.kill();
        history.wait_for_progress();
        node.start();
        node.wait_in_sync();
        history.wait_for_full_isrs();
        readers.wait_for_progress();
    };
    (0..5).for_each(|index| replace(&mut cluster, index, &present));
    // Failover works at the release's level, from a broker of either version.
    crash(&mut cluster, 0);
    crash(&mut cluster, 2);
    let upgraded = cluster.brokers[0].address();
    history::create_topic(&bootstrap, "orders");
    assert_serves_transactions(&upgraded, "orders");
    set_quota(&upgraded).expect("a quota");
    protect(&upgraded, "orders").expect("the release knows deletion protection");
    let (old_level, new_level) = (highest_level(&released), highest_level(&present));
    let has_new_level = new_level > old_level;
    assert_eq!(finalize(&upgraded).is_err(), has_new_level, "only a level that all nodes know is finalized");
    // There is a way back, for a coordinator and for a broker.
    replace(&mut cluster, 0, &released);
    replace(&mut cluster, 4, &released);
    transactional_producer(&upgraded).expect("its id is known to both versions");
    replace(&mut cluster, 5, &present);
    replace(&mut cluster, 4, &present);
    replace(&mut cluster, 0, &present);
    assert_eq!(finalized_level(&cluster), old_level, "the level does not rise by itself");
    // The controller may have yet to hear of the last node's levels.
    wait_until(WAIT_MAX, "the level", || finalize(&upgraded).ok());
    wait_until(WAIT_MAX, "the new level", || (finalized_level(&cluster) == new_level).then_some(()));
    crash(&mut cluster, 1);
    assert_is_protected(&upgraded, "orders");
    let is_marked = || {
        bucket.path().read_dir().expect("a bucket").flatten().any(|it| it.path().join("owner.json").exists())
    };
    wait_until(WAIT_MAX, "the owner mark", || is_marked().then_some(()));
    upload(&cluster);
    assert_eq!(cli::said(&cluster, &["consume", "tiered"]), "cold\n".repeat(uploads.get()));
    cli::said(&cluster, &["tier", "verify"]);

    let mut member = Member::resume(&bootstrap, TOPIC, committed);
    member.read_and_commit(PARTITIONS);
    history.wait_for_progress();
    member.check();
    history.end();
    readers.end();
}

/// The `ottla` in `programs`, in the directory `place`. The words are separated by blanks.
fn command(programs: &Path, broker: &Broker, place: &Path, words: &str) -> Command {
    let mut command = Command::new(programs.join("ottla"));
    command.args(["--bootstrap", &broker.bootstrap()]).args(words.split(' '));
    command.env("OTTLA_CONFIG", "/dev/null").current_dir(place);
    command
}

/// Runs it, and returns its output.
fn ottla(programs: &Path, broker: &Broker, place: &Path, words: &str) -> String {
    let output = command(programs, broker, place, words).output().expect("it starts");
    assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn its_data_and_backups_open_and_it_opens_what_is_added() {
    let (released, present) = (broker::released(), broker::programs());
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let place = work.path();
    let options = |programs: &Path, data: &str| {
        let one_partition = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"];
        let options = BrokerOptions::default().programs(programs).directory(&place.join(data));
        let options =
            options.set("group.initial.rebalance.delay.ms", 0).set("group.share.heartbeat.interval.ms", 500);
        let options = options.set("group.share.min.heartbeat.interval.ms", 500);
        one_partition
            .iter()
            .fold(options, |options, topic| options.set(&format!("{topic}.num.partitions"), 1))
    };
    let start = |programs: &Path, data: &str| options(programs, data).start();
    // Each version in turn finds what the others have left at a kill, and adds a record.
    for (turn, programs) in [&released, &present, &released, &present].into_iter().enumerate() {
        let mut broker = start(programs, "data");
        let run = |words: &str| ottla(programs, &broker, place, words);
        if turn == 0 {
            reference_data::write(broker.address());
            run("topic create orders");
            run("quota set alice --produce 3MiB");
            run("config set group workers share.auto.offset.reset=earliest");
        }
        reference_data::check(broker.address(), true, turn as i32);
        assert!(run("quota list alice").contains("3MiB/s"));

        let record = format!("{turn}\n");
        std::fs::write(place.join("input"), &record).expect("a file");
        run("produce orders --transaction --transactional-id billing input");
        let epoch = serde_json::from_str::<Value>(&run("transaction list -o json"))
            .expect("one id")["producer_epoch"]
            .as_u64();
        assert!(epoch >= Some(turn as u64), "the id has kept its epoch: {epoch:?}");
        for group in ["--group shipping --group-protocol consumer", "--share workers"] {
            assert_eq!(run(&format!("consume orders --count 1 {group}")), record, "{group}");
        }
        run("backup backups --topic orders");
        broker.kill();
    }
    let target = start(&present, "restored");
    ottla(&present, &target, place, "restore backups");
    assert_eq!(ottla(&present, &target, place, "consume orders"), "0\n1\n2\n3\n");

    // What both have written leaves the disk for a bucket.
    let tiered = options(&present, "data").set("remote.log.storage.system.enable", true);
    let tiered = tiered.set("ottla.remote.storage", format!("file://{}", place.join("bucket").display()));
    let tiered = tiered.set("remote.log.manager.task.interval.ms", 100);
    let broker = tiered.set("log.retention.check.interval.ms", 100).start();
    let run = |words: &str| ottla(&present, &broker, place, words);
    wait_until(WAIT_MAX, "the level", || finalize(&broker.bootstrap()).ok());
    assert!(has_first_segment(broker.directory(), "orders", 0));
    run("config set topic orders remote.storage.enable=true local.retention.ms=1");
    wait_until(WAIT_MAX, "the upload", || {
        (!has_first_segment(broker.directory(), "orders", 0)).then_some(())
    });
    assert_eq!(run("consume orders"), "0\n1\n2\n3\n");
}

#[test]
fn copied_positions_give_way_to_those_of_clients_between_its_programs_and_these() {
    let (released, present) = (broker::released(), broker::programs());
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let place = work.path();
    let start = |programs: &Path, data: &str| {
        let options = BrokerOptions::default().programs(programs).directory(&place.join(data));
        options.set("group.initial.rebalance.delay.ms", 0).set("offsets.topic.num.partitions", 1).start()
    };
    let run = |broker: &Broker, words: &str| ottla(&present, broker, place, words);
    let position = |broker: &Broker, group: &str| {
        let output = command(&present, broker, place, &format!("group describe {group} -o json")).output();
        let row = serde_json::from_slice::<Value>(&output.expect("it starts").stdout);
        row.ok()?["committed"].as_i64()
    };
    let source = start(&present, "source");
    std::fs::write(place.join("input"), "0\n1\n2\n3\n4\n").expect("a file");
    run(&source, "topic create orders --partitions 1");
    run(&source, "produce orders input");
    let move_groups = |offset: i64| {
        for group in ["switched", "staying"] {
            run(&source, &format!("group reset {group} --topic orders --to {offset}"));
        }
    };
    let migrate = format!("migrate --from {}", source.bootstrap());
    // One version's command begins with the other's broker, and ends with its own on the same data.
    for (one, other, data) in [(&present, &released, "upgraded"), (&released, &present, "downgraded")] {
        move_groups(1);
        // So that it has a level which both know.
        start(&released, data).stop();
        let mut target = start(other, data);
        let follower = Program::start(&mut command(one, &target, place, &format!("{migrate} --follow")));
        let await_position = |group: &str, offset: i64| {
            wait_until(WAIT_MAX, "a copied position", || {
                (position(&target, group) == Some(offset)).then_some(())
            });
        };
        await_position("switched", 1);
        assert_eq!(run(&target, "consume orders --group switched --count 2"), "1\n2\n");
        move_groups(2);
        await_position("staying", 2);
        drop(follower);
        // The other version's mirror continues the same copy.
        let copy = run(&target, "topic describe orders -o json");
        let follower = Program::start(&mut command(other, &target, place, &format!("{migrate} --follow")));
        move_groups(4);
        await_position("staying", 4);
        assert_eq!(run(&target, "topic describe orders -o json"), copy);
        drop(follower);
        target.kill();

        move_groups(5);
        let target = start(one, data);
        ottla(one, &target, place, &format!("{migrate} --finish"));
        assert_eq!(
            ["switched", "staying"].map(|group| position(&target, group)),
            [Some(3), Some(5)],
            "{data}"
        );
    }
}

#[test]
fn rule_sets_and_their_guids_are_the_same_in_both_versions() {
    let mut cluster = Cluster::prepare(&[]);
    let ports = [(); 3].map(|()| broker::free_port());
    for (node, port) in cluster.brokers.iter_mut().zip(ports) {
        node.set(&format!("ottla.registry.listener=127.0.0.1:{port}"));
    }
    cluster.nodes().for_each(|node| node.use_programs(&broker::released()));
    let mut cluster = cluster.begin();
    let ask = |at: usize, method, path: &str, body: &str| {
        wait_until(WAIT_MAX, "the registry", || {
            let (_, answer) =
                http::send(ports[at], method, path, body).ok().filter(|(status, _)| *status == 200)?;
            serde_json::from_str::<Value>(&answer).ok()
        })
    };
    let guid = |at, id: &Value| {
        ask(at, "GET", &format!("/schemas/ids/{id}"), "")["guid"].as_str().expect("a GUID").to_owned()
    };
    let rules_of = |at, guid: &str| ask(at, "GET", &format!("/schemas/guids/{guid}"), "")["ruleSet"].clone();
    let register =
        |at, version: Value| ask(at, "POST", "/subjects/a/versions", &version.to_string())["id"].clone();
    let upgrade = |node: &mut Node| {
        node.stop();
        node.use_programs(&broker::programs());
        node.start();
        node.wait_in_sync();
    };

    let (upgraded, old) = (0, 1);
    let rules = json!({"domainRules": [{"name": "mask", "type": "CEL_FIELD"}]});
    let first = register(old, json!({"schema": "\"int\"", "ruleSet": rules}));
    let given = guid(old, &first);
    let stored = rules_of(old, &given);
    assert_eq!(stored["domainRules"][0]["name"], "mask");

    upgrade(&mut cluster.brokers[upgraded]);
    assert_eq!(guid(upgraded, &first), given);
    let second = register(upgraded, json!({"schema": "\"long\""}));
    assert_eq!(rules_of(old, &guid(upgraded, &second)), stored, "the new version inherits the rules");

    cluster.nodes().for_each(upgrade);
    wait_until(WAIT_MAX, "the level", || finalize(&cluster.bootstrap()).ok());
    assert_eq!(guid(old, &first), given);
    assert_eq!(rules_of(old, &given), stored);
}
