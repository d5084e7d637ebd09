//! A cluster of the last release becomes one of this version, and what that release has stored opens. `scripts/released` builds it and runs
//! these tests.

use std::path::Path;
use std::process::Command;

use ottla_integration_tests::{Broker, BrokerOptions, Cluster, broker, reference_data, work_directory};

use crate::cluster::history::{self, History, PARTITIONS, TOPIC};
use crate::cluster::members::Member;
use crate::containers::readers::Readers;
use crate::upgrade::{assert_serves_transactions, set_quota, transactional_producer};

#[test]
fn a_cluster_is_upgraded_node_by_node_under_load() {
    let (released, present) = (broker::released(), broker::programs());
    let mut cluster = Cluster::prepare(&[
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
    let replace = |cluster: &mut Cluster, index: usize, programs| {
        let node = cluster.nodes().nth(index).expect("six nodes");
        node.stop();
        node.use_programs(programs);
        node.start();
        node.wait_in_sync();
        history.wait_for_full_isrs();
        history.wait_for_progress();
        readers.wait_for_progress();
    };
    (0..5).for_each(|index| replace(&mut cluster, index, &present));
    let upgraded = cluster.brokers[0].address();
    history::create_topic(&bootstrap, "orders");
    assert_serves_transactions(&upgraded, "orders");
    set_quota(&upgraded).expect("a quota");
    // There is a way back.
    replace(&mut cluster, 4, &released);
    transactional_producer(&upgraded).expect("its id is known to both versions");
    replace(&mut cluster, 5, &present);
    replace(&mut cluster, 4, &present);

    let mut member = Member::resume(&bootstrap, TOPIC, committed);
    member.read_and_commit(PARTITIONS);
    history.wait_for_progress();
    member.check();
    history.end();
    readers.end();
}

/// Runs the `ottla` in `programs` in the directory `place`, and returns its output. The words are separated by blanks.
fn ottla(programs: &Path, broker: &Broker, place: &Path, words: &str) -> String {
    let mut command = Command::new(programs.join("ottla"));
    command.args(["--bootstrap", &broker.bootstrap()]).args(words.split(' '));
    let output = command.env("OTTLA_CONFIG", "/dev/null").current_dir(place).output().expect("it starts");
    assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn its_data_and_backups_open_and_it_opens_what_is_added() {
    let (released, present) = (broker::released(), broker::programs());
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let place = work.path();
    let start = |programs: &Path, data: &str| {
        let one_partition = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"];
        let options = BrokerOptions::default().programs(programs).directory(&place.join(data));
        let options =
            options.set("group.initial.rebalance.delay.ms", 0).set("group.share.heartbeat.interval.ms", 500);
        let options = options.set("group.share.min.heartbeat.interval.ms", 500);
        one_partition
            .iter()
            .fold(options, |options, topic| options.set(&format!("{topic}.num.partitions"), 1))
            .start()
    };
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
        let epoch = serde_json::from_str::<serde_json::Value>(&run("transaction list -o json"))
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
}
