//! A memory limit that is enough for a broker at work must also be enough for its start after a crash.

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::requests::produce_request;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, process};
use ottla_protocol::generated::produce::{PartitionProduceData, ProduceResponse};

const PARTITIONS: i32 = 1000;
/// These nearly fill one file of the journal, which is twice as large as all write buffers.
const ROUNDS: i64 = 30;

#[test]
fn a_start_after_a_crash_needs_less_memory_than_the_work_before() {
    let mut broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    let topic = connection.create_topic("t", PARTITIONS, &[]);
    let mut request = produce_request(&topic, &Batch::of(&[&[7; 4000]], 0).encode(), -1, 9);
    let first = request.topic_data[0].partition_data[0].clone();
    request.topic_data[0].partition_data =
        (0..PARTITIONS).map(|index| PartitionProduceData { index, ..first.clone() }).collect();
    for offset in 0..ROUNDS {
        let response: ProduceResponse = connection.ask(&request, 9);
        let answers = &response.responses[0].partition_responses;
        assert!(answers.iter().all(|answer| (answer.error_code, answer.base_offset) == (0, offset)));
    }
    let working = process::rss_peak_bytes(broker.pid());
    broker.kill();
    broker.start();
    let starting = process::rss_peak_bytes(broker.pid());
    assert!(starting < working, "{starting} bytes for the start, {working} bytes at work");
}
