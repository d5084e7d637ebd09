//! How soon a record can be read. Sends plain requests, so that no client's timers are measured.
//!
//! `latency` takes the median of single requests without a client library. The time begins when the record is sent.

use std::time::{Duration, Instant};

use ottla_integration_tests::requests::{Topic, fetch_request, produce_request, records};
use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::wait_until;
use ottla_integration_tests::wire::Connection;
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::generated::produce::ProduceResponse;
use ottla_protocol::ids::Uuid;

use crate::load::{PATIENCE, one_record};
use crate::report::{Better, Report};
use crate::turns::{Pair, Side};
use crate::{Options, ms, pairs};

const TOPIC: &str = "fresh";
/// Of Produce and Fetch: the last that has the topic's name.
const VERSION: i16 = 12;
/// Between two records, for the fetch to begin its wait.
const PAUSE: Duration = Duration::from_millis(2);
const TURN_MS: u64 = 500;

pub fn figures(options: &Options, report: &mut Report) {
    let pair = Pair::single(options, &[]);
    pair.create_topic(TOPIC, 1);
    pair.warm_further(10_000, |side, length| {
        repeat(side, length, |client| client.waiting(1, Duration::ZERO))
    });

    let [all] =
        pair.measure(TURN_MS, |side, length| repeat(side, length, |client| client.waiting(-1, PAUSE)));
    report.beside_kafka("one record with `acks=all` to a waiting consumer, ms", &all, Better::Lower);
    let [one] = pair.measure(TURN_MS, |side, length| repeat(side, length, |client| client.waiting(1, PAUSE)));
    report.beside_kafka("one record with `acks=1` to a waiting consumer, ms", &one, Better::Lower);
}

/// The median milliseconds of `record`, which is repeated for this long.
fn repeat(side: &Side, length: Duration, record: impl Fn(&mut Client) -> Duration) -> [f64; 1] {
    let mut client = Client::open(side);
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || began.elapsed() < length {
        times.push(ms(record(&mut client)));
        client.end += 1;
    }
    [pairs::median(&times)]
}

struct Client {
    producer: Connection,
    consumer: Connection,
    topic: Topic,
    batch: Vec<u8>,
    /// The offset of the next record.
    end: i64,
}

impl Client {
    fn open(side: &Side) -> Client {
        let [mut producer, consumer] = [side.address; 2].map(Connection::open);
        let (topic, batch) = (Topic { name: TOPIC.to_owned(), id: Uuid::default() }, one_record());
        let end = wait_until(PATIENCE, "a leader", || {
            let reply = producer.produce(&topic, &batch, VERSION);
            (reply.error_code == 0).then_some(reply.base_offset + 1)
        });
        Client { producer, consumer, topic, batch, end }
    }

    /// From sending a record until a fetch that was waiting has it.
    fn waiting(&mut self, acks: i16, pause: Duration) -> Duration {
        let fetch = FetchRequest { max_wait_ms: 10_000, ..fetch_request(&self.topic, 0, self.end, VERSION) };
        let fetching = self.consumer.send_typed(&fetch, VERSION);
        let produce = produce_request(&self.topic, &self.batch, acks, VERSION);
        let_pass(pause);
        let began = Instant::now();
        let producing = self.producer.send_typed(&produce, VERSION);
        let fetched = self.consumer.reply_to(fetching, VERSION);
        let took = began.elapsed();
        assert!(has_records(&fetched), "{fetched:?}");
        self.acknowledged(producing);
        took
    }

    fn acknowledged(&mut self, correlation: i32) {
        let reply: ProduceResponse = self.producer.reply_to(correlation, VERSION);
        let partition = &reply.responses[0].partition_responses[0];
        assert_eq!((partition.error_code, partition.base_offset), (0, self.end));
    }
}

fn has_records(reply: &FetchResponse) -> bool {
    !records(&reply.responses[0].partitions[0]).is_empty()
}
