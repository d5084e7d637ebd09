//! Kafka's own tools against a cluster with separate coordinators, and the answers that they rely on.

mod controllers;
mod directories;
mod groups;

use std::time::{Duration, Instant};

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::cluster::Cluster;
use ottla_integration_tests::program::Program;
use ottla_integration_tests::wait::wait_until;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{clients, requests};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_test_support::InTime as _;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::rd::config_at;

const WAIT_MAX: Duration = Duration::from_secs(120);

/// The Java process that runs the tools.
struct Tools(Program);

impl Tools {
    fn start() -> Self {
        Self(Program::start(&mut clients::java("Tools")))
    }

    /// What is printed up to the first line with `end`.
    fn read_until(&self, end: &str) -> String {
        let (mut said, deadline) = (String::new(), Instant::now() + WAIT_MAX);
        loop {
            let line = self.0.lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let line = line.in_time(format_args!("{end:?} in:\n{said}"));
            said.extend([&line, "\n"]);
            if line.contains(end) {
                return said;
            }
        }
    }

    fn begin(&mut self, command: &str) {
        self.0.write_line(&command.replace(' ', "\t"));
    }

    /// Runs a command, whose words are separated by spaces, and checks its exit code and a part of its output.
    fn run(&mut self, command: &str, code: i32, part: &str) -> String {
        self.begin(command);
        let said = self.read_until("exit ");
        assert!(said.ends_with(&format!("exit {code}\n")) && said.contains(part), "{command}:\n{said}");
        said
    }

    /// Runs a command until its output has this part.
    fn await_part(&mut self, command: &str, part: &str) {
        wait_until(WAIT_MAX, part, || self.run(command, 0, "").contains(part).then_some(()));
    }
}

#[test]
fn kafkas_tools_work() {
    let mut tools = Tools::start();
    let mut cluster = Cluster::prepare(&[
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ]);
    let first = &mut cluster.brokers[0];
    first.set(&format!("log.dirs={0}/a,{0}/b", first.directory().display()));
    let cluster = cluster.begin();
    let create = "--create --topic parcels --replica-assignment 1:2,1:2";
    tools.run(&format!("TopicCommand --bootstrap-server {} {create}", cluster.bootstrap()), 0, "Created");
    configs_on_brokers(&mut tools, &cluster);
    configs_on_coordinators(&mut tools, &cluster);
    controllers::administration(&mut tools, &cluster);
    quotas(&mut tools, &cluster);
    rollback(&mut tools, &cluster);
    throttled_move(&mut tools, &cluster);
    directories::moves_between_directories(&mut tools, &cluster);
    loggers(&mut tools, &cluster);
    transactions(&mut tools, &cluster);
    // This tool never ends.
    replica_verification(&mut tools, &cluster);
}

fn transactions(tools: &mut Tools, cluster: &Cluster) {
    let bootstrap = cluster.bootstrap();
    let features = tools.run(&format!("FeatureCommand --bootstrap-server {bootstrap} describe"), 0, "");
    let line = features.lines().find(|line| line.contains("transaction.version")).expect(&features);
    assert!(line.contains("FinalizedVersionLevel: 2"), "{features}");

    crate::cluster::history::create_topic_of(&bootstrap, "ledger", 1);
    let producer: BaseProducer =
        config_at(&bootstrap, &[("transactional.id", "clerk")]).create().expect("settings");
    producer.init_transactions(WAIT_MAX).expect("an id");
    producer.begin_transaction().expect("no open transaction");
    producer.send(BaseRecord::<str, _>::to("ledger").payload("open")).expect("room in the queue");
    producer.flush(WAIT_MAX).expect("written");
    let tool = format!("TransactionsCommand --bootstrap-server {bootstrap}");
    tools.run(&format!("{tool} list --transactional-id-pattern cl.*"), 0, "Ongoing");
    tools.run(&format!("{tool} describe --transactional-id clerk"), 0, "ledger-0");
    let producers = format!("{tool} describe-producers --topic ledger --partition 0");
    assert!(!tools.run(&producers, 0, "CurrentTransactionStartOffset").contains("None"));
    let said = tools.run(&format!("{tool} find-hanging --topic ledger --max-transaction-timeout 0"), 0, "");
    assert!(!said.contains("ledger"), "its coordinator knows it:\n{said}");
    tools.run(&format!("{tool} abort --topic ledger --partition 0 --start-offset 0"), 0, "");
    tools.run(&producers, 0, "None");
    tools.run(&format!("{tool} forceTerminateTransaction --transactionalId clerk"), 0, "");
    assert!(producer.commit_transaction(WAIT_MAX).is_err(), "it is fenced");
}

fn configs_on_brokers(tools: &mut Tools, cluster: &Cluster) {
    let configs = format!("ConfigCommand --bootstrap-server {}", cluster.bootstrap());
    let all = format!("{configs} --describe --all --broker 3");
    let said = tools.run(&all, 0, "broker.id=3 sensitive=false synonyms={STATIC_BROKER_CONFIG:broker.id=3,");
    assert!(said.contains(" num.io.threads=8 "), "{said}");
    let source =
        "min.insync.replicas=2 sensitive=false synonyms={DYNAMIC_DEFAULT_BROKER_CONFIG:min.insync.replicas=2";
    assert!(said.contains(&format!("{source}, STATIC_BROKER_CONFIG:min.insync.replicas=2,")), "{said}");
    tools.run(&format!("{configs} --describe --broker-defaults"), 0, source);
    let topic = format!("TopicCommand --bootstrap-server {} --describe --topic parcels", cluster.bootstrap());
    tools.run(&topic, 0, "Configs: min.insync.replicas=2\n");

    let pools = "num.io.threads=11,num.network.threads=5,background.threads=12,num.replica.fetchers=2,\
                 log.cleaner.threads=2,remote.log.reader.threads=7,listener.name.plaintext.num.network.threads=4";
    tools.run(&format!("{configs} --alter --broker 3 --add-config {pools}"), 0, "Completed");
    let said = tools.run(&format!("{configs} --describe --broker 3"), 0, "");
    assert!(pools.split(',').all(|pool| said.contains(&format!(" {pool} "))), "{said}");
    tools.run(&format!("{configs} --alter --broker 3 --add-config num.io.threads=0"), 1, "at least 1");
}

fn quotas(tools: &mut Tools, cluster: &Cluster) {
    let configs = format!("ConfigCommand --bootstrap-server {}", cluster.bootstrap());
    let cases = [
        ("--user alice", "producer_byte_rate", "1024.0", "user-principal 'alice'"),
        ("--client app", "consumer_byte_rate", "2048.0", "client-id 'app'"),
        (
            "--user alice --client app",
            "request_percentage",
            "12.5",
            "user-principal 'alice', client-id 'app'",
        ),
        ("--user-defaults", "controller_mutation_rate", "500.0", "the default user-principal"),
        (
            "--user bob --client-defaults",
            "producer_byte_rate",
            "7.0",
            "user-principal 'bob', the default client-id",
        ),
        ("--ip 10.0.0.7", "connection_creation_rate", "5.0", "ip '10.0.0.7'"),
        ("--ip-defaults", "connection_creation_rate", "9000.0", "the default ip"),
    ];
    for (who, key, value, _) in cases {
        tools.run(&format!("{configs} --alter {who} --add-config {key}={value}"), 0, "Completed");
    }
    let fraction = "--alter --user alice --add-config producer_byte_rate=1.5";
    tools.run(&format!("{configs} {fraction}"), 1, "whole number");
    // The tool asks any broker, which may not have the latest change yet.
    let wait_for = |count: usize| {
        for broker in &cluster.brokers {
            wait_until(WAIT_MAX, "each broker to know the quotas", || {
                let reply: DescribeClientQuotasResponse =
                    Connection::open(broker.socket_address()).ask(&DescribeClientQuotasRequest::default(), 1);
                (reply.entries?.len() == count).then_some(())
            });
        }
    };
    wait_for(cases.len());
    let users = tools.run(&format!("{configs} --describe --entity-type users"), 0, "");
    assert_eq!(users.matches("Quota configs").count(), 2, "{users}");
    for (who, key, value, shown) in cases {
        let line = format!("Quota configs for {shown} are {key}={value}\n");
        tools.run(&format!("{configs} --describe {who}"), 0, &line);
        tools.run(&format!("{configs} --alter {who} --delete-config {key}"), 0, "Completed");
    }
    wait_for(0);
}

fn configs_on_coordinators(tools: &mut Tools, cluster: &Cluster) {
    let follower = (cluster.controller() + 1) % 3;
    let (id, address) = (101 + follower, cluster.coordinators[follower].address());
    let configs = format!("ConfigCommand --bootstrap-controller {address}");
    tools.run(&format!("{configs} --describe --all --broker {id}"), 0, &format!(" broker.id={id} "));
    tools.run(&format!("{configs} --alter --broker-defaults --add-config log.retention.ms=86400123"), 0, "");
    tools.await_part(&format!("{configs} --describe --entity-type brokers"), "log.retention.ms=86400123");
    tools.run(&format!("{configs} --alter --topic parcels --add-config segment.ms=7200123"), 0, "");
    let topic =
        format!("ConfigCommand --bootstrap-server {} --describe --topic parcels", cluster.bootstrap());
    tools.await_part(&topic, "segment.ms=7200123");
    let mut logs = cluster.coordinators.iter().map(|node| node.log_text());
    assert!(logs.any(|log| log.lines().any(|line| line.contains("audit") && line.contains("segment.ms"))));

    let listeners = "--add-config listener.name.plaintext.ssl.client.auth=none";
    tools.run(&format!("{configs} --alter --broker 2 {listeners}"), 1, "--bootstrap-server");
    tools.run(
        &format!("{configs} --alter --broker {id} --add-config log.retention.ms=5"),
        1,
        "is a coordinator",
    );

    tools.run(&format!("{configs} --alter --broker-logger {id} --add-config ottla_storage=WARN"), 0, "");
    tools.run(&format!("{configs} --describe --broker-logger {id}"), 0, " ottla_storage=WARN ");
}

fn loggers(tools: &mut Tools, cluster: &Cluster) {
    let configs = format!("ConfigCommand --bootstrap-server {} --broker-logger 3", cluster.bootstrap());
    let node = &cluster.brokers[2];
    let mut connection = Connection::open(node.socket_address());
    let topic = connection.create_replicated_topic("logged", 1, 3, &[]);
    let said = tools.run(&format!("{configs} --describe"), 0, " root=INFO ");
    assert!(said.contains(" ottla_broker=INFO "), "{said}");
    let changes = [
        ("--add-config ottla_broker=DEBUG", 0),
        ("--delete-config ottla_broker", 1),
        ("--add-config root=DEBUG", 1),
        ("--add-config root=WARN", 2),
    ];
    for (before, (change, logged)) in changes.into_iter().enumerate() {
        // This is logged at level debug, ahead of the line about the next change.
        assert_ne!(connection.fetch(&topic, -7, 12).error_code, 0);
        tools.run(&format!("{configs} --alter {change}"), 0, "Completed");
        let log = wait_until(WAIT_MAX, change, || {
            Some(node.log_text()).filter(|log| log.matches("log levels were changed").count() > before)
        });
        assert_eq!(log.matches("a fetch is refused").count(), logged, "before {change}");
    }
    tools.run(&format!("{configs} --describe"), 0, " ottla_broker=WARN ");
    tools.run(&format!("{configs} --alter --add-config root=LOUD"), 1, "is no log level");
}

fn rollback(tools: &mut Tools, cluster: &Cluster) {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("plan.json");
    let (bootstrap, path) = (cluster.bootstrap(), file.display());
    let reassign = format!(
        "reassign.ReassignPartitionsCommand --bootstrap-server {bootstrap} --reassignment-json-file {path}"
    );
    // Returns the rollback file.
    let mut execute = |plan: &str, code, part| {
        std::fs::write(&file, plan).expect("a file");
        let said = tools.run(&format!("{reassign} --execute"), code, part);
        wait_until(WAIT_MAX, "the end of the reassignment", || {
            let said = tools.run(&format!("{reassign} --verify"), 0, "");
            let is_over = said.contains("is completed") && !said.contains("still in progress");
            is_over.then_some(())
        });
        said.lines().find(|line| line.starts_with("{\"version\"")).expect("a rollback file").to_owned()
    };
    let plan = |partition: i32, rest: &str| {
        format!(r#"{{"version":1,"partitions":[{{"topic":"parcels","partition":{partition},{rest}}}]}}"#)
    };
    // Both replicas leave broker 1, and come back to the directories that they were in, in either order.
    for order in [[0, 1], [1, 0]] {
        let rollbacks = order.map(|partition| execute(&plan(partition, r#""replicas":[3,2]"#), 0, "Success"));
        for rollback in &rollbacks {
            assert!(rollback.contains("/broker-1/") && rollback.contains("/broker-2"), "{rollback}");
            execute(rollback, 0, "Successfully started moving log directory");
        }
    }
    let directory = |name: &str| cluster.brokers[0].directory().join(name).display().to_string();
    let to = |name| plan(0, &format!(r#""replicas":[1,2],"log_dirs":["{}","any"]"#, directory(name)));
    execute(&to("c"), 1, "LogDirNotFoundException");
}

fn throttled_move(tools: &mut Tools, cluster: &Cluster) {
    let bootstrap = format!("--bootstrap-server {}", cluster.bootstrap());
    tools.run(
        &format!("TopicCommand {bootstrap} --create --topic freight --replica-assignment 1"),
        0,
        "Created",
    );
    let mut connection = Connection::open(cluster.brokers[0].socket_address());
    let topic = requests::Topic { name: "freight".into(), id: Default::default() };
    let batch = Batch::of(&[&[0; 10_000]], 1000).encode();
    for _ in 0..10 {
        wait_until(WAIT_MAX, "a write", || {
            (connection.produce(&topic, &batch, 12).error_code == 0).then_some(())
        });
    }
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("plan.json");
    let plan = r#"{"version":1,"partitions":[{"topic":"freight","partition":0,"replicas":[2]}]}"#;
    std::fs::write(&file, plan).expect("a file");
    let reassign =
        format!("reassign.ReassignPartitionsCommand {bootstrap} --reassignment-json-file {}", file.display());
    let [of_topic, of_broker] =
        ["--topic freight", "--broker 2"].map(|of| format!("ConfigCommand {bootstrap} --describe {of}"));

    tools.run(&format!("{reassign} --execute --throttle 1"), 0, "throttle limit was set to 1 B/s");
    tools.await_part(&of_topic, "follower.replication.throttled.replicas=0:2");
    tools.await_part(&of_broker, "follower.replication.throttled.rate=1 ");
    let fetched =
        || cluster.brokers[1].metric("ottla_follower_throttled_bytes_total").filter(|bytes| *bytes > 0);
    wait_until(WAIT_MAX, "the first batch", fetched);
    tools.run(&format!("{reassign} --verify"), 0, "still in progress");
    assert_eq!(fetched(), i64::try_from(batch.len()).ok());

    tools.run(&format!("{reassign} --execute --additional --throttle 1000000"), 0, "");
    tools.await_part(&format!("{reassign} --verify"), "Clearing topic-level throttles");
    for describe in [of_topic, of_broker] {
        wait_until(WAIT_MAX, "no throttle", || {
            (!tools.run(&describe, 0, "").contains("throttled")).then_some(())
        });
    }
}

fn replica_verification(tools: &mut Tools, cluster: &Cluster) {
    let mut connection = Connection::open(cluster.brokers[0].socket_address());
    let topic = connection.create_replicated_topic("compared", 1, 3, &[]);
    let partition = connection.metadata("compared").topics.remove(0).partitions.remove(0);
    let open =
        |id: i32| Connection::open(cluster.brokers[usize::try_from(id - 1).expect("an id")].socket_address());
    let (mut leader, mut follower) = (open(partition.replica_nodes[0]), open(partition.replica_nodes[1]));
    for timestamp in [1000, 2000, 3000] {
        let batch = Batch::of(&[b"one", b"two"], timestamp).encode();
        wait_until(WAIT_MAX, "a write", || {
            (leader.produce(&topic, &batch, 12).error_code == 0).then_some(())
        });
    }

    let stored = requests::records(&leader.fetch(&topic, 0, 12));
    assert_eq!(follower.fetch(&topic, 0, 10).error_code, ErrorCode::NotLeaderOrFollower.code());
    let request = FetchRequest { replica_id: -2, ..requests::fetch_request(&topic, 0, 0, 12) };
    wait_until(WAIT_MAX, "the follower's records", || {
        let reply: FetchResponse = follower.ask(&request, 12);
        (requests::records(&reply.responses[0].partitions[0]) == stored).then_some(())
    });
    for (replica_id, timestamp, expected) in [(-2, -1, 6), (-2, -2, 0), (-2, 2000, 2), (-1, -1, -1)] {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "compared".into(), partitions, ..Default::default() }];
        let reply: ListOffsetsResponse =
            follower.ask(&ListOffsetsRequest { replica_id, topics, ..Default::default() }, 7);
        assert_eq!(reply.topics[0].partitions[0].offset, expected, "{timestamp} for {replica_id}");
    }

    let options = "--topics-include compared --time -2 --report-interval-ms 1 --max-wait-ms 100";
    tools.begin(&format!("ReplicaVerificationTool --broker-list {} {options}", cluster.bootstrap()));
    let said = tools.read_until("max lag is 0 for partition compared-0 at offset 6");
    assert!(!said.contains("match"), "{said}");
}

#[test]
fn a_topic_that_is_created_on_first_use_has_the_defaults_of_its_broker() {
    let mut cluster = Cluster::prepare(&[]);
    for coordinator in &mut cluster.coordinators {
        coordinator.set("num.partitions=5");
        coordinator.set("offsets.topic.num.partitions=7");
    }
    for setting in ["num.partitions=4", "default.replication.factor=1", "offsets.topic.num.partitions=6"] {
        cluster.brokers[0].set(setting);
    }
    let cluster = cluster.begin();
    let [mut set, mut unset] = [0, 1].map(|index| Connection::open(cluster.brokers[index].socket_address()));
    let shape = |connection: &mut Connection, name: &str| {
        let topics = Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        wait_until(WAIT_MAX, name, || {
            let reply: MetadataResponse = connection.ask(&request, 12);
            let partitions = &reply.topics[0].partitions;
            Some((partitions.len(), partitions.first()?.replica_nodes.len()))
        })
    };
    assert_eq!(shape(&mut set, "of-the-broker"), (4, 1));
    assert_eq!(shape(&mut unset, "of-the-coordinators"), (5, 3));
    set.create_replicated_topic("asked-for", -1, -1, &[]);
    assert_eq!(shape(&mut set, "asked-for"), (5, 3), "as in Kafka, CreateTopics takes the controller's");
    let request = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
    wait_until(WAIT_MAX, "a group coordinator", || {
        (set.ask::<_, FindCoordinatorResponse>(&request, 3).error_code == 0).then_some(())
    });
    assert_eq!(shape(&mut set, "__consumer_offsets"), (6, 3));
}
