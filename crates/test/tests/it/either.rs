//! Brokers and clusters as the tests of users have them. `installed` runs these tests again with child processes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use ottla_client_sdk::{Client, NewTopic, QuotaEntity, QuotaKey, Record, StartAt};
use ottla_test::{Broker, Cluster, ErrorCode, Fault};

const DEADLINE: Duration = Duration::from_secs(60);

async fn write(address: &str, value: &'static str) {
    let producer = Client::connect(address).await.unwrap().producer().start().await.unwrap();
    producer.send(Record::to("t").value(value)).await.unwrap().await.unwrap();
    producer.close().await.unwrap();
}

async fn read(address: &str, count: usize) -> Vec<String> {
    let client = Client::connect(address).await.unwrap();
    let group = client.consumer().start_at(StartAt::Beginning).group("g").subscribe(["t"]);
    let mut consumer = group.start().unwrap();
    let mut values = Vec::new();
    for _ in 0..count {
        let record = tokio::time::timeout(DEADLINE, consumer.recv()).await.unwrap().unwrap();
        values.push(String::from_utf8(record.value().unwrap().to_vec()).unwrap());
    }
    consumer.close().await.unwrap();
    values
}

/// The whole response of a schema registry.
fn call(url: &str, request: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(url.strip_prefix("http://").unwrap()).unwrap();
    let head = format!(
        "Host: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    write!(stream, "{request} HTTP/1.1\r\n{head}\r\n\r\n{body}").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn each_broker_has_a_schema_registry_of_its_own() {
    let brokers = [(); 2].map(|()| Broker::start().unwrap());
    let registered = call(brokers[0].registry_url(), "POST /subjects/s/versions", r#"{"schema":"\"int\""}"#);
    assert!(registered.starts_with("HTTP/1.1 200"), "{registered}");
    for (broker, subjects) in brokers.iter().zip([r#"["s"]"#, "[]"]) {
        let listed = call(broker.registry_url(), "GET /subjects", "");
        assert!(listed.ends_with(subjects), "{listed}");
    }
}

#[tokio::test]
async fn brokers_side_by_side_share_nothing() {
    let brokers = ["a", "b", "c"].map(|value| (Broker::start().unwrap(), value));
    for (broker, value) in &brokers {
        write(broker.address(), value).await;
    }
    for (broker, value) in &brokers {
        assert_eq!(read(broker.address(), 1).await, [*value]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_outlast_the_stop_of_each_node_and_of_all() {
    let mut cluster = Cluster::start().unwrap();
    let address = cluster.address().to_owned();
    for ((id, value), node) in [(1, "a"), (2, "b"), (3, "c")].into_iter().zip(address.split(',')) {
        write(&address, value).await;
        cluster.stop_node(id).unwrap();
        assert!(TcpStream::connect(node).is_err());
        write(&address, value).await;
        cluster.start_node(id).unwrap();
        Client::connect(node).await.unwrap();
    }
    for url in cluster.registry_url().split(',') {
        assert!(call(url, "GET /schemas/types", "").contains("AVRO"));
    }
    [1, 2, 3, 3].into_iter().for_each(|id| cluster.stop_node(id).unwrap());
    // The first of these is stopped again while it waits for a second node.
    cluster.start_node(2).unwrap();
    cluster.stop_node(2).unwrap();
    [1, 2, 3, 3].into_iter().for_each(|id| cluster.start_node(id).unwrap());
    assert_eq!(read(&address, 6).await, ["a", "a", "b", "b", "c", "c"]);
    assert_eq!(cluster.stop_node(0).unwrap_err().to_string(), "there is no node 0: the nodes are 1, 2 and 3");
}

#[tokio::test]
async fn a_fault_holds_until_its_guard_is_dropped() {
    let broker = Broker::start().unwrap();
    let fault = broker.fault(Fault::error(ErrorCode::NotEnoughReplicas).api("produce").times(2)).unwrap();
    write(broker.address(), "a").await;
    assert_eq!((fault.hits().unwrap(), fault.remove().unwrap()), (2, 2));

    let fault = broker.fault(Fault::error(ErrorCode::TopicAuthorizationFailed).api("produce")).unwrap();
    let client = Client::connect(broker.address()).await.unwrap();
    let producer = client.producer().start().await.unwrap();
    let refused = producer.send(Record::to("t").value("b")).await.unwrap().await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::TopicAuthorizationFailed));
    drop(fault);
    assert_eq!(client.admin().list_faults().await.unwrap(), []);
    write(broker.address(), "c").await;
    assert_eq!(read(broker.address(), 2).await, ["a", "c"]);
}

#[test]
fn faults_that_cannot_be_are_refused_in_words() {
    let broker = Broker::start().unwrap();
    let off = Broker::start_with(&[("ottla.faults.enable", "false")]).unwrap();
    for (error, expected) in [
        (broker.fault(Fault::disconnect().api("prodcue")).err(), "prodcue"),
        (broker.rebalance("nobody").err(), "nobody"),
        (broker.expire_member("nobody", None).err(), "nobody"),
        (broker.fence("nobody").err(), "nobody"),
        (broker.move_leader("nothing", None).err(), "nothing"),
        (off.fault(Fault::disconnect()).err(), "ottla.faults.enable"),
    ] {
        let error = error.unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let fault = broker.fault(Fault::disconnect()).unwrap();
    drop(broker);
    assert!(fault.hits().unwrap_err().to_string().starts_with("the rule is gone"));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_outlast_the_kill_of_a_node_and_of_all() {
    let mut cluster = Cluster::start().unwrap();
    let address = cluster.address().to_owned();
    write(&address, "a").await;
    let fault = cluster.fault(Fault::lose_response().api("produce").times(1)).unwrap();
    cluster.kill_node(1).unwrap();
    assert!(TcpStream::connect(address.split(',').next().unwrap()).is_err());
    write(&address, "b").await;
    assert_eq!(fault.hits().unwrap(), 1);
    [1, 2, 3].into_iter().for_each(|id| cluster.kill_node(id).unwrap());
    [1, 2, 3].into_iter().for_each(|id| cluster.start_node(id).unwrap());
    assert_eq!(read(&address, 2).await, ["a", "b"]);
    let successor = cluster.fault(Fault::disconnect()).unwrap();
    drop(fault);
    assert_eq!(successor.remove().unwrap(), 0);
}

#[test]
fn bad_settings_are_refused_by_name() {
    for (key, value, expected) in [
        ("num.partitons", "3", "did you mean num.partitions?"),
        ("num.partitions", "many", "num.partitions"),
        ("log.dirs", "data", "log.dirs is chosen by ottla-test"),
    ] {
        let errors = [Broker::start_with(&[(key, value)]).err(), Cluster::start_with(&[(key, value)]).err()];
        for error in errors.map(|error| error.unwrap().to_string()) {
            assert!(error.contains(expected), "{error}");
        }
    }
}

/// What a broker could leave behind in its process.
fn traces() -> String {
    let count = |path: &std::path::Path| std::fs::read_dir(path).unwrap().count();
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    // Without the real-time signals, of which the C library takes some.
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
    let caught = u64::from_str_radix(caught.trim(), 16).unwrap() & 0x7fff_ffff;
    format!(
        "{} threads, {} descriptors, {} temporary files, signals {caught:x}\n{}",
        count("/proc/self/task".as_ref()),
        count("/proc/self/fd".as_ref()),
        count(&std::env::temp_dir()),
        std::fs::read_to_string("/proc/self/limits").unwrap(),
    )
}

/// How many nodes have marked their directory as closed in order.
fn clean_stops() -> usize {
    let directories = std::fs::read_dir(std::env::temp_dir()).unwrap().map(|entry| entry.unwrap().path());
    directories.filter(|directory| directory.join(".kafka_cleanshutdown").exists()).count()
}

#[test]
fn the_process_is_left_as_it_was() {
    const INSIDE: &str = "OTTLA_TEST_INSIDE";
    if std::env::var_os(INSIDE).is_none() {
        // In a process of its own, without the threads and files of other tests.
        let directory = tempfile::tempdir().unwrap();
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--exact", "either::the_process_is_left_as_it_was"]).env(INSIDE, "1");
        let ran = test.env("TMPDIR", directory.path()).env("KAFKA_NUM_PARTITIONS", "many").output().unwrap();
        let said = String::from_utf8_lossy(&ran.stdout);
        assert!(said.contains("1 passed"), "{said}");
        return;
    }
    let clients = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // The first runtime of a process opens descriptors that tokio keeps.
    drop(clients());
    let before = traces();
    let (broker, mut cluster) = (Broker::start().unwrap(), Cluster::start().unwrap());
    for address in [broker.address(), cluster.address()] {
        clients().block_on(async {
            write(address, "a").await;
            read(address, 1).await;
        });
    }
    cluster.stop_node(1).unwrap();
    assert_eq!(clean_stops(), 1);
    cluster.start_node(1).unwrap();
    let fault = cluster.fault(Fault::disconnect()).unwrap();
    cluster.kill_node(2).unwrap();
    assert_eq!(clean_stops(), 0);
    drop(fault);
    assert_ne!(traces(), before);
    drop((broker, cluster));
    // The system lists a thread for a moment after it has been joined.
    let dropped = Instant::now();
    while traces() != before && dropped.elapsed() < Duration::from_secs(10) {
        std::thread::yield_now();
    }
    assert_eq!(traces(), before);
}

/// Each pause is longer than a request may take. Without idempotence, a request that is given up and sent again writes its record twice.
#[tokio::test(flavor = "multi_thread")]
async fn the_client_crate_sits_out_throttles_without_errors() {
    let broker =
        Broker::start_with(&[("quota.window.num", "2"), ("controller.quota.window.num", "1")]).unwrap();
    let admin = Client::connect(broker.address()).await.unwrap().admin();
    let quotas = [(QuotaKey::ProducerByteRate, 1000.0), (QuotaKey::ControllerMutationRate, 1.0)];
    admin.set_quotas(&QuotaEntity::default().client_id("greedy"), &quotas).await.unwrap();
    admin.create_topic(&NewTopic::new("t").partitions(1)).await.unwrap();
    let options = Client::options(broker.address()).client_id("greedy").request_max(Duration::from_secs(2));
    let (began, pause) = (Instant::now(), Duration::from_secs(3));
    let produce = async {
        let client = options.clone().connect().await.unwrap();
        let producer = client.producer().idempotence(false).start().await.unwrap();
        let mut offsets = Vec::new();
        for bytes in [4000, 1] {
            let delivery = producer.send(Record::to("t").value(&vec![0; bytes])).await.unwrap();
            offsets.push(delivery.await.unwrap().offset);
        }
        assert_eq!(offsets, [Some(0), Some(1)]);
        assert!(began.elapsed() >= pause);
    };
    let create = async {
        // The second client has heard of no pause, so it is refused at first.
        for topic in [NewTopic::new("a").partitions(4), NewTopic::new("b").partitions(1)] {
            options.clone().connect().await.unwrap().admin().create_topic(&topic).await.unwrap();
        }
        assert!(began.elapsed() >= pause);
    };
    tokio::time::timeout(DEADLINE, async { tokio::join!(produce, create) }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_are_not_held_to_the_quotas_of_consumers() {
    let cluster = Cluster::start_with(&[("min.insync.replicas", "3")]).unwrap();
    let admin = Client::connect(cluster.address()).await.unwrap().admin();
    admin
        .set_quotas(&QuotaEntity::default().user("ANONYMOUS"), &[(QuotaKey::ConsumerByteRate, 1.0)])
        .await
        .unwrap();
    admin.create_topic(&NewTopic::new("t").partitions(1).replication_factor(3)).await.unwrap();
    for value in ["a", "b", "c"] {
        tokio::time::timeout(DEADLINE, write(cluster.address(), value)).await.unwrap();
    }
}

#[test]
fn faults_need_no_permission() {
    let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let broker = Broker::start_with(&[authorizer]).unwrap();
    assert_eq!(broker.fault(Fault::disconnect()).unwrap().remove().unwrap(), 0);
}

#[test]
fn a_broker_outlasts_the_thread_that_has_started_it() {
    let broker = std::thread::spawn(Broker::start).join().unwrap().unwrap();
    assert!(call(broker.registry_url(), "GET /schemas/types", "").contains("AVRO"));
}
