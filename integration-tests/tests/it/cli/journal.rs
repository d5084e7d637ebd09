//! `ottla dump file` on segments whose records are still in the journal.

use std::fs::File;

use ottla_integration_tests::Broker;
use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::cli::{run, text};
use ottla_integration_tests::requests::produce_request;
use ottla_integration_tests::wire::Connection;
use ottla_protocol::generated::produce::{PartitionProduceData, ProduceResponse};

const PARTITIONS: i32 = 32;
const BATCHES: usize = 3;

#[test]
fn a_dump_has_the_records_in_the_journal_of_a_killed_broker() {
    let mut broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    let topic = connection.create_topic("t", PARTITIONS, &[("retention.ms", "-1")]);
    let batch = Batch::of(&[b"small"], 1_700_000_000_000).encode();
    let mut request = produce_request(&topic, &batch, -1, 9);
    let first = request.topic_data[0].partition_data.remove(0);
    request.topic_data[0].partition_data =
        (0..PARTITIONS).map(|index| PartitionProduceData { index, ..first.clone() }).collect();
    for _ in 0..BATCHES {
        let reply: ProduceResponse = connection.ask(&request, 9);
        assert!(reply.responses[0].partition_responses.iter().all(|it| it.error_code == 0));
    }
    broker.kill();
    let segment = broker.directory().join("t-7/00000000000000000000.log");
    let size = || segment.metadata().map_or(0, |metadata| metadata.len() as usize);
    // If the kill came late, the last batch is lost as in a power cut.
    if size() == BATCHES * batch.len() {
        let file = File::options().write(true).open(&segment).expect("the segment");
        file.set_len((size() - batch.len()) as u64).expect("a shorter file");
    }
    let dump = |broker: &Broker| {
        let output = run(broker, &["dump", "file", "--output", "json", segment.to_str().expect("a path")]);
        (output.status.code(), text(&output.stdout).lines().count(), text(&output.stderr))
    };

    assert_eq!(dump(&broker), (Some(0), BATCHES, String::new()));
    broker.start();
    assert!(broker.stop().success());
    assert_eq!(dump(&broker), (Some(0), BATCHES, String::new()));
}
