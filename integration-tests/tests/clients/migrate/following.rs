//! `--follow` and `--finish` between two brokers.

use ottla_integration_tests::cli::{run, run_with};
use ottla_integration_tests::{Broker, wait_until};
use rdkafka::producer::{BaseProducer, BaseRecord};

use super::logs::{assert_same, await_same_ends, committed, logs};
use super::writers::{Transactions, Writer, await_markers, await_sent};
use super::{
    Running, WAIT_MAX, assert_fails, broker, column, migrate, ottla, positions, produce, topic_names,
    try_migrate, words,
};
use crate::rd::config;

#[track_caller]
fn assert_closed(target: &Broker) {
    assert_fails(&run_with(target, &["produce", "t"], b"early\n"), 1, "POLICY_VIOLATION");
}

#[test]
fn consumers_switch_first_and_then_producers() {
    let (source, mut target) = (broker(&[]), broker(&[]));
    ottla(&source, "topic create t --partitions 1");
    produce(&source, "t", "0\n1\n2\n3\n4\n");
    for group in ["switched", "staying"] {
        ottla(&source, &format!("group reset {group} --topic t --to 1"));
    }
    let mut follower = Running::start(&source, &target, "--follow");
    follower.await_no_lag();
    assert_eq!(committed(&target, "t"), committed(&source, "t"));
    assert_closed(&target);
    for line in ["topic list t", "topic describe t"] {
        assert_eq!(ottla(&target, line)[0]["is_closed"], true, "{line}");
    }
    assert_eq!(ottla(&target, "topic why t")[0]["cause"], "closed-by-copy");
    assert!(column(&ottla(&target, "doctor"), "text").contains(&"topic t is closed by a copy".into()));
    assert_fails(&run(&target, &words("topic purge t --yes")), 5, "POLICY_VIOLATION: the topic is read-only");

    let await_position = |target: &Broker, group: &str, offset: i64| {
        wait_until(WAIT_MAX, "a copied position", || (positions(target, group) == [offset]).then_some(()));
    };
    await_position(&target, "switched", 1);
    let read = ottla(&target, "consume t --group switched --count 2");
    assert_eq!(column(&read, "value"), ["1", "2"]);
    target.restart();
    assert_closed(&target);
    produce(&source, "t", "5\n");
    for (group, offset) in [("switched", 5), ("staying", 6)] {
        ottla(&source, &format!("group reset {group} --topic t --to {offset}"));
    }
    await_position(&target, "staying", 6);
    assert_eq!(positions(&target, "switched"), [3]);

    ottla(&source, "topic create late --partitions 1");
    ottla(&source, "topic alter t --partitions 2 --config retention.ms=-1");
    produce(&source, "late", "late\n");
    produce(&source, "t --partition 1", "added\n");
    migrate(&source, &target, "--finish");
    follower.await_success();
    assert_same(&source, &target, "t");
    assert_same(&source, &target, "late");
    assert_eq!(ottla(&target, "config describe topic t retention.ms")[0]["value"], "-1");
    assert_eq!(positions(&target, "switched")[0], 3);
    produce(&target, "t --partition 0", "6\n");
    assert_eq!(ottla(&target, "topic list t")[0]["is_closed"], false);
    assert_eq!(column(&committed(&target, "t"), "value"), ["0", "1", "2", "3", "4", "5", "6", "added"]);
}

#[test]
fn finishing_is_refused_while_the_source_is_written() {
    let (source, target) = (broker(&[]), broker(&[]));
    ottla(&source, "topic create t --partitions 1");
    let producer: BaseProducer = config(&source, &[("linger.ms", "0")]).create().expect("settings");
    let writer = Writer::start(0, move |number| {
        let value = number.to_string();
        producer.send(BaseRecord::<(), _>::to("t").payload(&value)).expect("room in the queue");
        await_sent(&producer);
    });
    writer.await_more(1);
    assert_fails(&try_migrate(&source, &target, ""), 5, "still being written (t-0)");
    assert!(topic_names(&target).is_empty());
    let follower = Running::start(&source, &target, "--follow");
    wait_until(WAIT_MAX, "the topic on the target", || (!topic_names(&target).is_empty()).then_some(()));
    writer.await_more(10);
    assert_fails(&try_migrate(&source, &target, "--finish"), 5, "still being written (t-0)");
    writer.await_more(10);
    writer.stop();
    // The refused run has not ended the one that follows.
    await_same_ends(&source, &target, "t");
    assert_closed(&target);
    migrate(&source, &target, "--finish");
    follower.await_success();
    assert_same(&source, &target, "t");
}

#[test]
fn a_transaction_whose_marker_is_deleted_before_it_is_copied_holds_nobody_up() {
    let (source, target) = (broker(&[]), broker(&[]));
    ottla(&source, "topic create t --partitions 1");
    let producer = Transactions::start(&source, "writer");
    producer.begin();
    producer.write("t", 0, "deleted");
    let follower = Running::start(&source, &target, "--follow");
    await_same_ends(&source, &target, "t");
    assert_eq!(logs(&target, "t")[0].stable, 0);
    drop(follower);

    producer.commit();
    await_markers(&source);
    produce(&source, "t", "deleted, too\n");
    ottla(&source, "topic purge t --yes");
    produce(&source, "t", "kept\n");
    migrate(&source, &target, "--finish");
    assert_same(&source, &target, "t");
    assert_eq!(column(&committed(&target, "t"), "value"), ["kept"]);
}
