//! What keeps records from being lost when clients and topics move between two clusters.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{Builder, Compression};

use super::*;

/// The first batch of a producer. Its time depends on the length of the value.
fn batch(producer_id: i64, offset: i64, value: &str) -> Vec<u8> {
    let builder = Builder::new(Compression::None).base_offset(Offset(offset));
    let mut builder = builder.producer(ProducerId(producer_id), 0, 0);
    builder.append(value.len() as i64, None, Some(value.as_bytes()), &[]).expect("it fits");
    builder.finish().expect("a batch")
}

/// Creates topic `t`, which keeps records of any age.
fn create(broker: &Broker) -> Topic {
    Connection::open(broker.address()).create_topic("t", 1, &[("retention.ms", "-1")])
}

#[test]
fn producers_of_two_clusters_are_not_taken_for_one() {
    let (old, new) = (broker(), broker());
    let [of_old, of_new] = [&old, &new].map(|broker| {
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        Connection::open(broker.address()).ask::<_, InitProducerIdResponse>(&request, 4).producer_id
    });
    let topic = create(&old);
    ottla(&new, &format!("migrate --from {}", old.bootstrap()));
    let mut connection = Connection::open(new.address());
    let mut send = |id, value| connection.produce(&topic, &batch(id, 0, value), 9).error_code;
    assert_eq!([send(of_new, "new"), send(of_old, "old")], [0, 0]);
    // Kafka clusters assign the same ids. A retry is still recognized.
    let codes = [send(0, "first"), send(0, "first"), send(0, "second")];
    assert_eq!(codes, [0, 0, ErrorCode::OutOfOrderSequenceNumber.code()]);
    assert_eq!(values(&new, "t"), json!(["new", "old", "first"]));
}

#[test]
fn replaced_topics_are_restored_from_the_directory_of_several_runs() {
    let (old, new, saved, regular) = (broker(), broker(), directory(), directory());
    let topics = ["a", "b", "c", "d"];
    topics.iter().for_each(|topic| produce(&old, topic, "both\n"));
    ottla(&new, &format!("migrate --from {}", old.bootstrap()));
    topics.iter().for_each(|topic| produce(&old, topic, "stranded\n"));
    ottla(&old, "group reset readers --topic b --to 2");
    let whole = json!(["both", "stranded"]);
    let backup = |place: &TempDir, more| fail_back(&new, &old, place.path(), more)[0]["backup"].clone();

    let obstacle = saved.path().join("topics");
    std::fs::write(&obstacle, "").expect("a file");
    let line =
        format!("migrate --from {} --failback {} --finish --yes", new.bootstrap(), saved.path().display());
    assert_fails(&old, &line, 5, "nothing was replaced");
    assert_eq!(values(&old, "a"), whole);
    assert_eq!(backup(&saved, " --topic c --no-backup"), Value::Null);
    std::fs::remove_file(obstacle).expect("it is there");

    assert_eq!(
        [backup(&saved, " --topic b"), backup(&saved, " --topic a")],
        [json!(saved.path()), json!(saved.path())]
    );
    ottla(&new, &format!("backup {}", regular.path().display()));
    assert_eq!(backup(&regular, " --topic d"), json!(regular.path().join("failback")));

    ottla(&old, "topic delete a b --yes");
    ottla(&old, &format!("restore {}", saved.path().display()));
    assert_eq!([values(&old, "a"), values(&old, "b")], [whole.clone(), whole]);
    assert_eq!(ottla(&old, "group describe readers")[0]["committed"], 2);
}

#[test]
fn a_failback_brings_back_purged_records_unless_they_have_expired() {
    let (old, new, saved) = (broker(), broker(), directory());
    produce(&old, "purged", "0\n1\n");
    let lines = b"{\"value\": \"0\", \"timestamp_ms\": 1500000000000}\n";
    said_with(&old, &["produce", "expired", "--json", "--allow-expired"], lines);
    produce(&old, "expired", "1\n");
    ottla(&new, &format!("migrate --from {}", old.bootstrap()));
    for topic in ["expired", "purged"] {
        ottla(&old, &format!("topic purge {topic} --before 1 --yes"));
    }
    let done = of_kind(&fail_back(&new, &old, saved.path(), ""), "failback");
    assert_eq!(column(&done, "result"), json!(["continued", "replaced"]));
    assert_eq!(values(&old, "purged"), json!(["0", "1"]));
}

#[test]
fn a_failback_finds_other_records_in_the_middle_of_the_copy() {
    let (old, new, saved) = (broker(), broker(), directory());
    let (topic, topic_id) = (create(&old), create(&new).id);
    let copy = WantedCopy { topic_id, origin: origin(&old).into(), copy_epoch: 1, ..Default::default() };
    alter(&new, CLAIM, std::slice::from_ref(&copy), &[]);
    let write = |offset, original: &str, copied: &str| {
        let produced = Connection::open(old.address()).produce(&topic, &batch(offset, 0, original), 9);
        let request = AppendBatchesRequest {
            topic_id,
            copy_epoch: 1,
            timeout_ms: 20_000,
            from_offset: offset,
            records: Records::Bytes(batch(offset, offset, copied).into()),
            ..Default::default()
        };
        let appended: AppendBatchesResponse = Connection::open(new.address()).ask(&request, 0);
        assert_eq!((produced.error_code, appended.error_code), (0, 0));
    };
    // The first leader epoch has more than one fetch returns. Sealing begins the next one.
    let large = "x".repeat(900_000);
    (0..3).for_each(|offset| write(offset, &large, &large));
    alter(&old, SEAL, &[WantedCopy { topic_id: topic.id, ..Default::default() }], &[]);
    ottla(&old, "migrate --promote --yes");
    write(3, "written again", "lost by the primary");
    write(4, "both", "both");
    ottla(&new, "migrate --promote --yes");
    assert_eq!(saved_values(&fail_back(&new, &old, saved.path(), "")), json!(["written again", "both"]));
}

#[test]
fn a_new_cluster_with_the_id_of_a_lost_one_reports_its_owner_mark_before_a_restore() {
    let (bucket, backups) = (directory(), directory());
    let cluster_id = "MkU3OEVBNTcwNTJENDM2Qk";
    let start = || {
        BrokerOptions::default()
            .set("ottla.cluster.id", cluster_id)
            .set("remote.log.storage.system.enable", true)
            .set("ottla.remote.storage", format!("file://{}", bucket.path().display()))
            .start()
    };
    let lost = start();
    ottla(&lost, "topic create t --config remote.storage.enable=true");
    ottla(&lost, &format!("backup {}", backups.path().display()));
    wait_until(TIMEOUT, "the owner mark", || {
        bucket.path().join(cluster_id).join("owner.json").exists().then_some(())
    });
    drop(lost);

    let new = start();
    wait_until(TIMEOUT, "a problem", || (!run(&new, &["health"]).status.success()).then_some(()));
    let line = format!("restore {} --dry-run", backups.path().display());
    let names_claim = || json!(ottla(&new, &line)).to_string().contains("ottla tier claim");
    assert!(names_claim());
    ottla(&new, "tier claim --yes");
    assert!(!names_claim());
}
