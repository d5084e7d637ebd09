//! Consumers of several clients that read from the follower in their rack (KIP-392).

use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use ottla_client_sdk::{Client, NewTopic, Record};
use ottla_integration_tests::broker::built;
use ottla_integration_tests::program::Program;
use ottla_integration_tests::{Cluster, clients, wait_until};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::Message as _;
use rdkafka::{Offset, TopicPartitionList};

use crate::rd;

const TOPIC: &str = "near";
const TIMEOUT: Duration = Duration::from_secs(120);
const SELECTOR: (&str, &str) =
    ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector");

/// Consumers in rack r2.
struct Consumers {
    /// Programs that print each value as a line.
    programs: [Program; 3],
    librdkafka: BaseConsumer,
}

impl Consumers {
    fn start(bootstrap: &str, properties: &str) -> Self {
        let ottla = |arguments: &[&str]| {
            let mut command = Command::new(built("ottla"));
            command.env("OTTLA_CONFIG", "/dev/null").args(["--bootstrap", bootstrap, "consume", TOPIC]);
            Program::start(command.args(arguments))
        };
        let mut java = clients::java("org.apache.kafka.tools.consumer.ConsoleConsumer");
        java.args(["--bootstrap-server", bootstrap, "--topic", TOPIC, "--partition", "0", "--offset", "0"]);
        let programs = [
            ottla(&["--follow", "--rack", "r2"]),
            ottla(&["--group", "g", "--group-protocol", "consumer", "--command-config", properties]),
            Program::start(java.args(["--command-config", properties])),
        ];
        let settings = [("group.id", "unused"), ("enable.auto.commit", "false"), ("client.rack", "r2")];
        let librdkafka: BaseConsumer = rd::config_at(bootstrap, &settings).create().expect("a consumer");
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(TOPIC, 0, Offset::Offset(0)).expect("a valid offset");
        librdkafka.assign(&assignment).expect("an assignment");
        Self { programs, librdkafka }
    }

    /// Each gets these numbers next.
    fn expect(&self, numbers: Range<i64>) {
        for number in numbers {
            for (index, program) in self.programs.iter().enumerate() {
                let line = wait_until(TIMEOUT, &format!("{number} from program {index}"), || {
                    program.lines.try_recv().ok()
                });
                assert_eq!(line, number.to_string(), "program {index}");
            }
            // It reports a lost connection, and goes on.
            let next = || Some(self.librdkafka.poll(Duration::ZERO)?.ok()?.offset());
            let offset = wait_until(TIMEOUT, &format!("{number} from librdkafka"), next);
            assert_eq!(offset, number);
        }
    }
}

#[test]
fn consumers_read_from_the_follower_in_their_rack_and_from_the_leader_when_it_dies() {
    let mut cluster = Cluster::prepare(&[SELECTOR, ("offsets.topic.num.partitions", "1")]);
    for (id, broker) in (1..).zip(&mut cluster.brokers) {
        broker.set(&format!("broker.rack=r{id}"));
    }
    let mut cluster = cluster.begin();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let producer = runtime.block_on(async {
        let client = Client::connect(&cluster.bootstrap()).await.expect("a client");
        client
            .admin()
            .create_topic(&NewTopic::new(TOPIC).assignments([vec![1, 2, 3]]))
            .await
            .expect("a topic");
        client.producer().start().await.expect("a producer")
    });
    let produce = |numbers: Range<i64>| {
        for value in numbers.map(|number| number.to_string()) {
            let sent = async { producer.send(Record::to(TOPIC).value(&value)).await?.await };
            runtime.block_on(sent).expect("an acknowledgement");
        }
    };
    let home = tempfile::tempdir().expect("a temporary directory");
    let properties = home.path().join("client.properties");
    std::fs::write(&properties, "client.rack=r2\r\n").expect("a file");
    produce(0..1);
    let consumers = Consumers::start(&cluster.bootstrap(), properties.to_str().expect("UTF-8"));
    consumers.expect(0..1);

    // After a stall of the machine a consumer may be with the leader for a moment.
    let fetched = |cluster: &Cluster| {
        [0, 1, 2].map(|at| cluster.brokers[at].metric("ottla_fetched_bytes_total").expect("a metric"))
    };
    let mut next = 1;
    wait_until(TIMEOUT, "records that only the follower serves", || {
        let before = fetched(&cluster);
        produce(next..next + 10);
        consumers.expect(next..next + 10);
        next += 10;
        let after = fetched(&cluster);
        (after[0] == before[0] && after[1] > before[1] && after[2] == before[2]).then_some(())
    });

    produce(next..next + 10);
    cluster.brokers[1].kill();
    produce(next + 10..next + 20);
    consumers.expect(next..next + 20);
}
