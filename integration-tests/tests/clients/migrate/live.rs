//! A copy of a source that is written meanwhile keeps the outcome of each transaction that crosses its end.

use ottla_integration_tests::cli::run_with;
use ottla_integration_tests::{Broker, wait_until, work_directory};
use serde_json::Value;

use super::logs::{assert_same, committed, logs};
use super::writers::{PLACES, SdkProducer, Writer, await_markers, is_aborted};
use super::{Running, WAIT_MAX, assert_fails, broker, column, migrate, ottla, produce, try_migrate};

const TOPICS: [&str; 2] = ["left", "right"];

fn source() -> Broker {
    let source = broker(&[]);
    ottla(&source, "topic create left right --partitions 2");
    source
}

/// Checks that no transaction is open, and that each batch is one of the source's, at its offset.
fn assert_is_part_of(source: &Broker, target: &Broker) {
    for topic in TOPICS {
        for (original, copy) in logs(source, topic).iter().zip(logs(target, topic)) {
            assert_eq!(copy.stable, copy.end, "{topic} has an open transaction");
            let mut originals = original.batches.iter();
            let foreign = copy.batches.iter().find(|batch| !originals.any(|original| original == *batch));
            assert_eq!(foreign, None, "in {topic}");
        }
    }
}

#[test]
fn transactions_over_several_partitions_come_out_whole() {
    let source = source();
    let targets = [(); 3].map(|()| broker(&[]));
    let writers = [Writer::librdkafka(&source), Writer::sdk(&source)];
    for target in &targets {
        writers.iter().for_each(|writer| writer.await_more(4));
        let place = tempfile::tempdir_in(work_directory()).expect("a directory");
        ottla(&source, &format!("backup {}", place.path().display()));
        ottla(target, &format!("restore {}", place.path().display()));
    }
    for writer in writers {
        writer.stop();
    }
    for target in &targets {
        let records = TOPICS.map(|topic| committed(target, topic)).concat();
        let assert_whole = |key: &str, partial_max: usize| {
            let numbers = PLACES.map(|(topic, partition)| -> Vec<u64> {
                let is_here = |it: &&Value| it["topic"] == topic && it["partition"] == partition;
                let own = records.iter().filter(is_here).filter(|record| record["key"] == key);
                own.map(|it| it["value"].as_str().expect("text").parse().expect("a number")).collect()
            });
            let count_max = numbers.iter().map(Vec::len).max().expect("four places");
            for (place, numbers) in PLACES.iter().zip(&numbers) {
                let count = numbers.len().max(count_max.saturating_sub(partial_max)).max(3);
                let expected: Vec<u64> = (0..).filter(|number| !is_aborted(*number)).take(count).collect();
                assert_eq!(numbers, &expected, "of {key} in {place:?}");
            }
        };
        assert_is_part_of(&source, target);
        assert_whole("sdk", 0);
        // Its markers are matched by their times. If the source stalls between two of them, its last transaction is copied in part.
        assert_whole("librdkafka", 1);
    }
}

#[test]
fn transactions_that_are_open_at_the_end_keep_their_outcomes() {
    let (source, target) = (source(), broker(&[]));
    let [mut yes, mut no] = ["yes", "no"].map(|id| SdkProducer::start(&source, id));
    let (committing, aborting) = (yes.begin(), no.begin());
    committing.write("left", 0, "begun");
    aborting.write("left", 0, "aborted");
    produce(&source, "left --partition 0", "behind\n");

    assert_fails(&try_migrate(&source, &target, "--wait 200ms"), 5, "transaction");
    assert_fails(&run_with(&target, &["produce", "left"], b"early\n"), 1, "POLICY_VIOLATION");

    let mut running = Running::start(&source, &target, "");
    running.await_waiting();
    produce(&source, "left --partition 0", "after the end\n");
    committing.write("left", 0, "continued");
    committing.write("right", 1, "elsewhere");
    aborting.write("right", 1, "aborted");
    committing.commit();
    aborting.abort();
    running.await_success();
    await_markers(&source);

    assert_is_part_of(&source, &target);
    assert_eq!(
        column(&committed(&target, "left"), "value"),
        ["begun", "behind", "after the end", "continued"]
    );
    assert_eq!(column(&committed(&target, "right"), "value"), ["elsewhere"]);
}

#[test]
fn a_run_that_is_killed_beyond_its_end_is_completed_by_the_next() {
    let (source, target) = (source(), broker(&[]));
    let mut producer = SdkProducer::start(&source, "long");
    let transaction = producer.begin();
    transaction.write("left", 0, "begun");
    let mut running = Running::start(&source, &target, "--rate 200KiB");
    running.await_waiting();
    for number in 0..20 {
        transaction.write("left", 0, &format!("{number:10000}"));
    }
    transaction.write("right", 0, "last");
    transaction.commit();
    wait_until(WAIT_MAX, "the rest to be begun", || (logs(&target, "left")[0].end > 1).then_some(()));
    drop(running);

    migrate(&source, &target, "");
    TOPICS.iter().for_each(|topic| assert_same(&source, &target, topic));
    produce(&target, "left", "open\n");
}
