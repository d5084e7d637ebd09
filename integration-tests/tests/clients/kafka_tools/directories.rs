//! Moves between the two log directories of broker 1, under load.

use ottla_client_sdk::{Client, ErrorCode, LogDirectory, TopicPartition};
use ottla_integration_tests::cluster::Cluster;
use ottla_integration_tests::wait::wait_until;

use super::{Tools, WAIT_MAX};
use crate::cluster::history::{History, PARTITIONS, TOPIC};

pub(super) fn moves_between_directories(tools: &mut Tools, cluster: &Cluster) {
    let (history, bootstrap) = (History::begin(cluster), cluster.bootstrap());
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let admin = runtime.block_on(Client::connect(&bootstrap)).expect("a broker").admin();
    let describe = || -> [LogDirectory; 2] {
        let mut directories = runtime.block_on(admin.describe_log_directories()).expect("an answer");
        directories.retain(|directory| directory.broker == 1);
        directories.iter_mut().for_each(|it| it.replicas.retain(|(place, _)| place.topic == TOPIC));
        directories.try_into().expect("two directories")
    };
    let places = |directory: &LogDirectory| -> Vec<TopicPartition> {
        directory.replicas.iter().map(|(place, _)| place.clone()).collect()
    };
    let futures = || describe().iter().map(|directory| directory.future_replicas.len()).sum::<usize>();
    let [a, b] = wait_until(WAIT_MAX, "all replicas", || {
        Some(describe()).filter(|[a, b]| a.replicas.len() + b.replicas.len() == PARTITIONS as usize)
    });

    // Each replica of broker 1, which leads some of them, is to change its directory.
    let topic = runtime.block_on(admin.describe_topic(TOPIC)).expect("the topic");
    let entries = topic.partitions.iter().map(|partition| {
        let (index, replicas) = (partition.index, &partition.replicas);
        let other = if places(&a).contains(&TopicPartition::new(TOPIC, index)) { &b.path } else { &a.path };
        let log_dirs: Vec<&str> = replicas.iter().map(|id| if *id == 1 { other } else { "any" }).collect();
        format!(
            r#"{{"topic":"{TOPIC}","partition":{index},"replicas":{replicas:?},"log_dirs":{log_dirs:?}}}"#
        )
    });
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("plan.json");
    let plan = format!(r#"{{"version":1,"partitions":[{}]}}"#, entries.collect::<Vec<_>>().join(","));
    std::fs::write(&file, plan).expect("a file");
    let reassign = format!(
        "reassign.ReassignPartitionsCommand --bootstrap-server {bootstrap} --reassignment-json-file {}",
        file.display()
    );
    let execute = format!("{reassign} --execute --replica-alter-log-dirs-throttle");

    // The tool does not wait until the broker has the throttle.
    let rate = "replica.alter.log.dirs.io.max.bytes.per.second=1";
    let configs =
        format!("ConfigCommand --bootstrap-server {bootstrap} --entity-type brokers --entity-name 1");
    tools.run(&format!("{configs} --alter --add-config {rate}"), 0, "Completed");
    tools.await_part(&format!("{configs} --describe"), rate);
    tools.run(&format!("{execute} 1"), 0, "Successfully started moving log directory");
    tools.run(&format!("{reassign} --verify"), 0, "is still in progress");
    let log_dirs = format!("LogDirsCommand --bootstrap-server {bootstrap} --describe --broker-list 1");
    tools.run(&log_dirs, 0, r#""isFuture":true"#);
    assert_eq!(futures(), PARTITIONS as usize);
    tools.run(&format!("{reassign} --cancel"), 0, "Successfully started moving log directory");
    assert_eq!((futures(), describe().each_ref().map(places)), (0, [&a, &b].map(places)));

    tools.run(&format!("{execute} 10000000"), 0, "Successfully started moving log directory");
    wait_until(WAIT_MAX, "the end of the moves", || (futures() == 0).then_some(()));
    let said = tools.run(&format!("{reassign} --verify"), 0, "Clearing broker-level throttles");
    assert_eq!(said.matches("completed successfully").count(), PARTITIONS as usize, "{said}");
    assert_eq!(describe().each_ref().map(places), [&b, &a].map(places));
    history.wait_for_progress();

    let [first, second] = [0, 1].map(|index| TopicPartition::new(TOPIC, index));
    let other = usize::from(places(&b).contains(&first));
    let moves = [(first.clone(), [&a, &b][other].path.clone()), (second.clone(), "/nowhere".to_owned())];
    let accepted = runtime.block_on(admin.move_to_log_directories(1, &moves)).expect("an answer");
    let codes = [&first, &second].map(|place| accepted[place].as_ref().err().and_then(|error| error.code()));
    assert_eq!(codes, [None, Some(ErrorCode::LogDirNotFound)]);
    wait_until(WAIT_MAX, "the move back", || places(&describe()[other]).contains(&first).then_some(()));
    history.wait_for_progress();
    history.wait_for_full_isrs();
    history.end();
}
