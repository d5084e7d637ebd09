//! Changes and outages of the source, which must affect only the tables and partitions concerned.

use ottla_integration_tests::Cluster;
use ottla_integration_tests::broker::free_port;

use super::*;

#[test]
fn new_topics_and_partitions_are_written_beside_a_denied_topic() {
    let broker = options()
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found", true)
        .start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", "a\n");
    let writer = lake.follow(".*", "100ms");
    writer.await_rows(1);
    lake.ottla("acl add ANONYMOUS --allow write --topic t");
    lake.produce("t", "b\n");
    writer.await_problem("Read permission");
    lake.ottla("topic create later");
    lake.produce("later", "c\n");
    writer.await_rows(1);
    lake.ottla("topic alter later -p 2");
    lake.produce("later -p 1", "d\n");
    writer.await_rows(1);
    lake.ottla("acl add ANONYMOUS --allow read --topic t");
    writer.await_rows(1);
    lake.assert_exact("t", 2, 0);
    lake.assert_exact("later", 2, 0);
}

#[test]
fn offline_partition_delays_no_other() {
    let mut cluster = Cluster::combined(&[("offsets.topic.num.partitions", "1")]);
    let lake = Lake::new(&cluster);
    lake.ottla("topic create t -p 3 -r 1");
    (0..3).for_each(|partition| lake.produce(&format!("t -p {partition}"), "a\n"));
    cluster.brokers[2].stop();
    let writer = lake.follow("t", "100ms");
    writer.await_rows(2);
    assert_eq!(fields(&lake.table("status t --timeout 2s", 1), "rows lag"), json!([2, null]));
    let mut waiting = spawn(&cluster, &lake.arguments("verify t --timeout 1m"));
    lake.table("verify t --timeout 2s", 1);
    cluster.brokers[2].start();
    assert_eq!(end_of(&mut waiting), Some(0));
    writer.await_rows(1);
    lake.await_status("t", "lag", json!([0]));
    lake.assert_exact("t", 3, 0);
    cluster.brokers[2].stop();
    assert_eq!(fields(&lake.table("verify t --timeout 2s", 1), "matched not_retained"), json!([2, 0]));
}

#[test]
fn status_and_verify_wait_for_a_new_leader() {
    let broker = options().set("ottla.faults.enable", true).start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", "a\n");
    lake.table("sync t --once", 0);
    for requests in ["--api list-offsets --times 2", "--api fetch --times 1"] {
        let fault = format!("fault add error NOT_LEADER_OR_FOLLOWER --topic t {requests}");
        lake.ottla(&fault);
        lake.assert_exact("t", 1, 0);
        lake.ottla(&fault);
        assert_eq!(lake.table("status t", 0)["lag"], 0);
    }
}

#[test]
fn tiered_history_is_read() {
    let bucket = tempfile::tempdir_in(work_directory()).expect("a directory");
    let broker = crate::cli::restore::tiered(bucket.path());
    let lake = Lake::new(&broker);
    lake.table("sync t --once", 0);
    lake.assert_exact("t", 4, 0);
}

#[test]
fn registry_outage_makes_no_error_rows() {
    let address = format!("127.0.0.1:{}", free_port());
    let (broker, mut registry) =
        (options().start(), options().set("ottla.registry.listener", &address).start());
    let (lake, flag) = (Lake::new(&broker), format!("--registry http://{address}"));
    let schema = br#"{"type":"record","name":"R","fields":[{"name":"n","type":"long"}]}"#;
    said_with(&registry, &words("schema register t-value -"), schema);
    lake.ottla("topic create t plain");
    lake.produce(&format!("t --schema t-value {flag}"), "{\"n\":1}\n");
    lake.produce("t", "not Avro\n");
    lake.produce("plain", "a\n");
    registry.stop();
    let writer = lake.follow(&format!("t plain {flag} --timeout 2s"), "100ms");
    assert_eq!(writer.next("commit")["topic"], "plain");
    let status = lake.await_status("t", "state lag bad_rows", json!(["retrying", 2, 0]));
    assert!(status["error"].to_string().contains("schema registry"), "{status}");
    registry.start();
    let status = lake.await_status("t", "state rows bad_rows error", json!(["running", 2, 1, null]));
    assert!(status["last_error"].to_string().contains("schema registry"), "{status}");
    lake.assert_exact(&format!("t {flag}"), 2, 0);
}

#[test]
fn once_gives_up_on_a_lasting_failure() {
    let broker = options().set("ottla.faults.enable", true).start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", "a\n");
    lake.ottla("fault add error KAFKA_STORAGE_ERROR --api fetch --topic t");
    lake.table("sync t --once --timeout 2s", 1);
    lake.ottla("fault clear");
    assert_eq!(lake.table("sync t --once", 0)["rows"], 1);
}

#[test]
fn records_that_arrive_during_status_are_not_reported_as_an_open_transaction() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", "a\n");
    lake.table("sync t --once", 0);
    let mut producer = spawn(&broker, &words("bench produce t --size 10 --rate 2000 --duration 1m"));
    wait_until(TIMEOUT, "lag", || {
        (!run(&broker, &lake.arguments("status t")).status.success()).then_some(())
    });
    let unstable = [(); 10].map(|()| lake.table("status t", 1)["unstable_offsets"].as_i64());
    producer.kill().and_then(|()| producer.wait()).expect("the producer is running");
    assert_eq!(unstable, [Some(0); 10]);
}
