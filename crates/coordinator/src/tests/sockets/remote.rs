//! Brokers without a coordinator in their process: they find the leader, survive its failure, and are fenced when they are silent.

use std::sync::atomic::AtomicBool;

use ottla_cluster::config::ConfigMap;
use ottla_protocol::generated::alter_partition::{self, AlterPartitionRequest, BrokerState};
use ottla_protocol::generated::create_topics::CreateTopicsResponse;
use ottla_protocol::generated::fetch_metadata::{FetchMetadataRequest, FetchMetadataResponse};
use ottla_protocol::wire::{Message, Reader, Writer};
use ottla_test_support::TimedOut;
use ottla_transport::client::{AddressBook, Client, ClientOptions, ExpectedNode};
use tokio::task::JoinHandle;

use super::*;
use crate::controller_request::{Origin, Rules};
use crate::driver_handle::DriverHandle;
use crate::leader_request::LeaderRequest;
use crate::raft::network::connect;
use crate::remote::QuorumClient;

/// A broker from the coordinators' point of view.
struct FakeBroker {
    id: i32,
    epoch: i64,
    handle: CoordinatorHandle,
    feed: MetadataFeed,
    replica: ImageReplica,
}

impl FakeBroker {
    /// A broker that only knows the addresses of some coordinators.
    fn new(id: i32, bootstrap: Vec<String>) -> Self {
        let options = RemoteOptions { node_id: id, ..RemoteOptions::new(bootstrap, format!("broker-{id}")) };
        let handle = CoordinatorHandle::remote(options);
        Self { id, epoch: -1, feed: handle.feed(0), handle, replica: ImageReplica::default() }
    }

    /// Registers, reads its registration, and sends heartbeats until it is unfenced.
    async fn join(mut self) -> Self {
        let cluster_id = self.handle.cluster_id().await.unwrap();
        let request = BrokerRegistrationRequest {
            broker_id: self.id,
            cluster_id: cluster_id.as_str().into(),
            incarnation_id: Uuid([u8::try_from(self.id).unwrap(); 16]),
            ..registration()
        };
        let registered = self.handle.register_broker(request.clone()).await.unwrap();
        assert_eq!(registered.response.error_code, 0);
        self.epoch = registered.response.broker_epoch;
        let again = self.handle.register_broker(request).await.unwrap();
        assert_eq!(again.response.broker_epoch, self.epoch, "the same process gets its epoch again");
        self.read_to(registered.index).await;
        assert!(self.is_fenced(self.id), "it has not confirmed its registration yet");
        let index = self.live().await;
        self.read_to(index).await;
        assert!(!self.is_fenced(self.id));
        self
    }

    async fn read_to(&mut self, index: i64) {
        follow(&mut self.feed, &mut self.replica, index).await;
    }

    fn is_fenced(&self, id: i32) -> bool {
        self.replica.image().broker(BrokerId(id)).is_none_or(|broker| broker.fenced)
    }

    fn heartbeat(&self) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest {
            broker_id: self.id,
            broker_epoch: self.epoch,
            current_metadata_offset: self.replica.image().index(),
            ..BrokerHeartbeatRequest::default()
        }
    }

    /// Sends a heartbeat, and returns the index of its effect.
    async fn live(&self) -> i64 {
        let answer = self.handle.broker_heartbeat(self.heartbeat()).await.unwrap();
        assert_eq!(answer.response.error_code, 0);
        answer.index
    }

    /// Sends heartbeats until `stop` is set.
    fn keep_living(&self, stop: &Arc<AtomicBool>) -> JoinHandle<()> {
        let (handle, heartbeat, stop) = (self.handle.clone(), self.heartbeat(), stop.clone());
        tokio::spawn(async move {
            let mut pace = tokio::time::interval(Duration::from_millis(100));
            while !stop.load(Ordering::Relaxed) {
                pace.tick().await;
                handle.broker_heartbeat(heartbeat.clone()).await.unwrap();
            }
        })
    }

    /// Reads the metadata until a broker is fenced.
    async fn sees_fenced(&mut self, id: i32) {
        while !self.is_fenced(id) {
            self.read_to(self.replica.next_index()).await;
        }
    }
}

impl Cluster {
    fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.address.to_string()).collect()
    }

    /// One coordinator with a listener, whose options the test may change.
    fn alone(change: impl FnOnce(&mut CoordinatorOptions)) -> Self {
        let mut cluster = Self::new(&[1]);
        let node = cluster.node(1);
        let mut options = node.options(QuorumOptions::Alone);
        change(&mut options);
        node.running = Some(Coordinator::start(options).unwrap());
        cluster
    }
}

fn session(timeout_ms: i64) -> ConfigMap {
    [("broker.session.timeout.ms".to_owned(), timeout_ms.to_string())].into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_elsewhere_outlives_leaders() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let voters = cluster.voters();
    for node in &mut cluster.nodes {
        node.start(voters.clone());
    }
    // The broker knows one unused address, and one coordinator.
    let known = vec!["127.0.0.1:1".to_owned(), cluster.addresses()[0].clone()];
    let mut broker = FakeBroker::new(7, known).join().await;
    let mut expected = Vec::new();
    for round in 0..3u64 {
        let name = format!("t{round}");
        let began = Instant::now();
        let index = loop {
            match broker.handle.create_topics(creation(&name, 1)).await {
                Ok(done) => {
                    let code = done.response.topics[0].error_code;
                    assert!([0, ErrorCode::TopicAlreadyExists.code()].contains(&code), "{:?}", done.response);
                    break done.index;
                }
                // This is the only error that leaves the outcome open.
                Err(error) => assert_eq!(error, RequestError::LeadershipLost),
            }
            if began.elapsed() >= DEADLINE {
                TimedOut::raise("the entries");
            }
        };
        println!("{:?} until a topic was there", began.elapsed());
        broker.read_to(index).await;
        expected.push(name);
        assert_eq!(names(broker.replica.image()), expected);
        broker.live().await;

        let leader = cluster.leader().await;
        cluster.node(leader).crash(round);
        if round > 0 {
            // The next round begins with one coordinator down; the previous one returns.
            cluster.node(leader).start(voters.clone());
            continue;
        }
        broker.live().await;
        cluster.node(leader).start(voters.clone());
    }
    let names: Vec<_> = expected.iter().map(String::as_str).collect();
    cluster.agree(&names).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_passes_on_what_its_leader_decides() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let voters = cluster.voters();
    for node in &mut cluster.nodes {
        node.start(voters.clone());
    }
    let broker = FakeBroker::new(7, cluster.addresses()).join().await;
    let leader = cluster.leader().await;
    for node in cluster.running().filter(|node| node.id != leader) {
        let name = format!("by-{}", node.id);
        let index = create(node.handle(), &name).await;
        let mut feed = node.handle().feed(0);
        follow(&mut feed, &mut ImageReplica::default(), index).await;
        assert!(node.handle().image().topic_by_name(&name).is_some());
    }
    let topic = cluster.node(leader).handle().image().topics().next().unwrap().clone();
    let partition = alter_partition::RequestPartitionData {
        leader_epoch: 0,
        new_isr_with_epochs: vec![BrokerState {
            broker_id: 7,
            broker_epoch: broker.epoch,
            ..Default::default()
        }],
        partition_epoch: 99,
        ..alter_partition::RequestPartitionData::default()
    };
    let topics = vec![alter_partition::RequestTopicData {
        topic_id: topic.id,
        partitions: vec![partition],
        ..alter_partition::RequestTopicData::default()
    }];
    let request =
        AlterPartitionRequest { broker_id: 7, broker_epoch: broker.epoch, topics, ..Default::default() };
    let answer = broker.handle.ask(&request).await.unwrap().response;
    assert_eq!(answer.error_code, 0);
    let code = answer.topics[0].partitions[0].error_code;
    assert_ne!(code, 0, "a partition epoch of the future");
    quorum_is_described(&broker.handle, &cluster, leader).await;
    // Without a majority nothing is decided, and callers get an error in time.
    let others: Vec<_> = cluster.nodes.iter().map(|node| node.id).filter(|id| *id != leader).collect();
    for id in others {
        cluster.node(id).stop();
    }
    let options = RemoteOptions {
        request_timeout: Duration::from_millis(700),
        ..RemoteOptions::new(cluster.addresses(), "impatient".to_owned())
    };
    let handle = CoordinatorHandle::remote(options);
    let asked = handle.create_topics(creation("never", 1)).await.map(|done| done.index);
    assert!(matches!(asked, Err(RequestError::LeadershipLost | RequestError::TimedOut)), "{asked:?}");
}

/// Requests about the quorum find its leader, too.
async fn quorum_is_described(handle: &CoordinatorHandle, cluster: &Cluster, leader: i32) {
    let described = handle.ask(&description()).await.unwrap().response;
    let partition = &described.topics[0].partitions[0];
    assert_eq!((partition.leader_id, partition.current_voters.len()), (leader, 3));
    for node in cluster.running() {
        let described = node.handle().ask(&description()).await.unwrap().response;
        assert_eq!(described.topics[0].partitions[0].leader_id, leader, "asked by {}", node.id);
    }
    let voter = &cluster.nodes[0];
    let listener = Listener {
        name: "CONTROLLER".into(),
        host: "127.0.0.1".into(),
        port: voter.address.port(),
        ..Listener::default()
    };
    let add = AddRaftVoterRequest {
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        listeners: vec![listener],
        ..AddRaftVoterRequest::default()
    };
    let answer = handle.ask(&add).await.unwrap().response;
    assert_eq!(answer.error_code, ErrorCode::DuplicateVoter.code());
    let remove = RemoveRaftVoterRequest { voter_id: 77, ..RemoveRaftVoterRequest::default() };
    let answer = handle.ask(&remove).await.unwrap().response;
    assert_eq!(answer.error_code, ErrorCode::VoterNotFound.code());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_elsewhere_observes_the_quorum() {
    let cluster = Cluster::alone(|_| ());
    let broker = FakeBroker::new(7, cluster.addresses()).join().await;
    broker.live().await;
    let described = broker.handle.ask(&description()).await.unwrap().response;
    let partition = &described.topics[0].partitions[0];
    let [observer] = &partition.observers[..] else { panic!("{partition:?}") };
    let end = cluster.nodes[0].handle().image().index() + 1;
    assert_eq!((observer.replica_id, observer.log_end_offset), (7, end));
    assert!(observer.last_caught_up_timestamp > 0, "it has read all: {observer:?}");
}

/// Otherwise the next change of the voters would also make a change that nobody wants any more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_is_wanted_only_as_long_as_its_asker_is_there() {
    let mut cluster = grown(false).await;
    let local_node = cluster.node(1).local_node.clone();
    let is_wanted = async |expected: bool| {
        let began = Instant::now();
        while local_node.voter_requests.lock().is_empty() == expected {
            moment(began, "nothing changes").await;
        }
    };
    let broker = CoordinatorHandle::remote(RemoteOptions::new(cluster.addresses(), "broker-7".to_owned()));
    let request = addition(&cluster.nodes[1]);
    tokio::select! {
        answer = broker.ask(&request) => panic!("two do not vote: {answer:?}"),
        () = is_wanted(true) => {}
    }
    // The request itself would wait for 15 seconds.
    let withdrawn = tokio::time::timeout(Duration::from_secs(10), is_wanted(false)).await;
    assert!(withdrawn.is_ok(), "the request was not withdrawn");
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_whose_connection_ends_is_fenced_soon() {
    // The session is so long that its expiry is not the cause.
    let jump = Arc::new(AtomicI64::new(0));
    let leap = jump.clone();
    let cluster = Cluster::alone(move |options| {
        let clock = options.monotonic.clone();
        options.config = session(600_000);
        options.monotonic = Arc::new(move || clock() + leap.load(Ordering::Relaxed));
    });
    let mut witness = FakeBroker::new(8, cluster.addresses()).join().await;
    let broker = FakeBroker::new(7, cluster.addresses()).join().await;
    // A broker that reconnects in time is not fenced.
    let heartbeat = broker.heartbeat();
    let bootstrap = cluster.addresses();
    drop(broker);
    let again = CoordinatorHandle::remote(RemoteOptions::new(bootstrap, "again".to_owned()));
    let answer = again.broker_heartbeat(heartbeat).await.unwrap();
    assert!(!answer.response.is_fenced);
    // For the controller's clock, more time passes than the broker had to reconnect.
    jump.fetch_add(900, Ordering::Relaxed);
    witness.live().await;
    witness.read_to(answer.index).await;
    assert!(!witness.is_fenced(7));
    let before = cluster.nodes[0].handle().image().index();
    assert_eq!(witness.replica.image().index(), before, "nothing happened meanwhile");

    let began = Instant::now();
    drop(again);
    witness.sees_fenced(7).await;
    let took = began.elapsed();
    println!("{took:?} from the connection's end to the fence");
    assert!(took >= Duration::from_millis(450), "it has half a second to reconnect: {took:?}");
    assert!(!witness.is_fenced(8));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_broker_is_fenced_when_its_session_ends() {
    let cluster = Cluster::alone(|options| options.config = session(1200));
    let silent = FakeBroker::new(7, cluster.addresses()).join().await;
    let mut healthy = FakeBroker::new(8, cluster.addresses()).join().await;
    let stop = Arc::new(AtomicBool::new(false));
    let living = healthy.keep_living(&stop);
    let began = Instant::now();
    silent.live().await;
    // Its connection stays open all the time.
    healthy.sees_fenced(7).await;
    assert!(began.elapsed() >= Duration::from_millis(1150), "{:?}", began.elapsed());
    assert!(!healthy.is_fenced(8));
    // It learns that from its next heartbeat, and serves again when it has read everything.
    let index = silent.live().await;
    healthy.read_to(index).await;
    assert!(!healthy.is_fenced(7));
    stop.store(true, Ordering::Relaxed);
    living.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_that_stood_still_fences_nobody_who_lives() {
    let jump = Arc::new(AtomicI64::new(0));
    let leap = jump.clone();
    let cluster = Cluster::alone(move |options| {
        let clock = options.monotonic.clone();
        options.config = session(4000);
        options.monotonic = Arc::new(move || clock() + leap.load(Ordering::Relaxed));
    });
    let silent = FakeBroker::new(7, cluster.addresses()).join().await;
    let mut healthy = FakeBroker::new(8, cluster.addresses()).join().await;
    let stop = Arc::new(AtomicBool::new(false));
    let living = healthy.keep_living(&stop);
    let before = healthy.live().await;
    // This simulates a process that was stopped for a minute: the brokers' messages from that time are read afterwards.
    jump.fetch_add(60_000, Ordering::Relaxed);
    healthy.sees_fenced(7).await;
    assert!(!healthy.is_fenced(8), "its heartbeats were waiting to be read");
    assert!(healthy.replica.image().index() > before);
    stop.store(true, Ordering::Relaxed);
    living.await.unwrap();
    drop(silent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_is_far_behind_gets_everything_in_pieces() {
    let cluster = Cluster::alone(|options| {
        options.snapshots = SnapshotLimits { entries: 5, bytes: u64::MAX, kept_entries: 1 };
    });
    let mut first = FakeBroker::new(7, cluster.addresses()).join().await;
    for n in 0..20 {
        let index = first.handle.create_topics(creation(&format!("t{n}"), 2000)).await.unwrap().index;
        first.read_to(index).await;
    }
    let image = cluster.nodes[0].handle().image();
    let mut late = FakeBroker::new(8, cluster.addresses());
    let began = Instant::now();
    let bytes: usize = image.to_records().map(|record| record.encode().unwrap().len()).sum();
    assert!(bytes > 2 * usize::try_from(limits::FEED_BYTES).unwrap(), "{bytes} are several pieces");
    let mut is_whole = false;
    while late.replica.next_index() <= image.index() {
        let entries = tokio::time::timeout(DEADLINE, late.feed.next()).await.in_time("an answer").unwrap();
        is_whole |= entries.iter().any(|entry| entry.is_whole);
        late.replica.apply(&entries).unwrap();
        moment(began, "it does not get there").await;
    }
    assert!(is_whole, "the log no longer contains the first entries");
    assert_eq!(late.replica.image(), &image);
    assert_eq!(first.replica.image(), &image);
    // Both replicas continue from there.
    let index = create(&first.handle, "last").await;
    late.read_to(index).await;
    first.read_to(index).await;
    assert_eq!(late.replica.image(), first.replica.image());
}

/// CreateTopics as a later release may define it.
#[derive(Clone, Debug, Default)]
struct LaterCreateTopics {
    request: CreateTopicsRequest,
    /// Whether it contains something that no present version can represent.
    says_more: bool,
}

const VERSION_TODAY: i16 = <CreateTopicsRequest as Message>::VERSIONS.1;

impl Message for LaterCreateTopics {
    const NAME: &'static str = <CreateTopicsRequest as Message>::NAME;
    const KEY: Option<i16> = <CreateTopicsRequest as Message>::KEY;
    const VERSIONS: (i16, i16) = (<CreateTopicsRequest as Message>::VERSIONS.0, VERSION_TODAY + 2);
    const FLEXIBLE_SINCE: Option<i16> = <CreateTopicsRequest as Message>::FLEXIBLE_SINCE;

    fn read(r: &mut Reader, version: i16) -> Self {
        Self { request: Message::read(r, version), says_more: false }
    }

    fn write(&self, w: &mut Writer, version: i16) {
        if self.says_more && version <= VERSION_TODAY {
            w.refuse_null("more");
        }
        Message::write(&self.request, w, version.min(VERSION_TODAY));
    }
}

impl LeaderRequest for LaterCreateTopics {
    type Response = CreateTopicsResponse;
    const RULES: Rules = Rules { may_repeat: true, ..Rules::NONE };

    async fn answer(
        self,
        _: &DriverHandle,
        _: Origin,
    ) -> Result<Committed<CreateTopicsResponse>, RequestError> {
        panic!("nobody knows it yet")
    }
}

/// During a rolling upgrade the leader may be upgraded last.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_of_an_earlier_release_is_asked_in_a_version_that_it_knows() {
    let cluster = Cluster::alone(|_| {});
    let _broker = FakeBroker::new(7, cluster.addresses()).join().await;
    let options = RemoteOptions::new(cluster.addresses(), "later".to_owned());
    let request = LaterCreateTopics { request: creation("a", 1), says_more: false };
    let made = QuorumClient::new(options.clone()).ask(&request, None, Duration::MAX).await.unwrap().response;
    assert_eq!(made.topics[0].error_code, 0, "{made:?}");
    let request = LaterCreateTopics { says_more: true, ..request };
    let patience = RemoteOptions { request_timeout: Duration::from_millis(700), ..options };
    let asked = QuorumClient::new(patience).ask(&request, None, Duration::MAX).await.map(|made| made.index);
    assert_eq!(asked, Err(RequestError::TimedOut), "it may be answered later");
}

/// The client would only repeat the same request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_is_sent_away_while_the_log_is_read_for_it() {
    let cluster = Cluster::alone(|_| {});
    let node = &cluster.nodes[0];
    let client = connect(&node.local_node, node.address.to_string(), None).await.unwrap();
    let request =
        FetchMetadataRequest { from_index: 0, max_wait_ms: 0, max_bytes: 1000, ..Default::default() };
    let hanging = node.files.hang();
    let mut asked = std::pin::pin!(client.call::<_, FetchMetadataResponse>(&request, 0));
    let early = tokio::time::timeout(Duration::from_millis(300), &mut asked).await;
    assert!(early.is_err(), "{early:?}");
    drop(hanging);
    let entries = asked.await.unwrap().entries;
    assert_eq!(entries.first().map(|entry| entry.index), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_confirms_its_identity_at_a_remembered_address() {
    let cluster = Cluster::alone(|_| {});
    let (node, resolves) = (&cluster.nodes[0], AtomicBool::new(true));
    let (address, cluster_id) = (node.address, node.running.as_ref().unwrap().1.cluster_id().await.unwrap());
    let addresses =
        AddressBook::new(move |_| match resolves.swap(false, std::sync::atomic::Ordering::Relaxed) {
            true => Ok(vec![address]),
            false => Err(std::io::Error::other("unknown name")),
        });
    let connect = |cluster_id: &str, node_id| {
        let node = ExpectedNode::coordinator(Some(cluster_id.to_owned()), Some(node_id));
        let options =
            ClientOptions { node: Some(node.with_addresses(addresses.clone())), ..Default::default() };
        Client::connect_with(format!("db1.test:{}", address.port()), options)
    };
    for _ in 0..2 {
        connect(&cluster_id, node.id).await.unwrap();
    }
    for (cluster_id, node_id, text) in [("another", node.id, "of cluster another"), (&cluster_id, 7, "not 7")]
    {
        let error = connect(cluster_id, node_id).await.unwrap_err().to_string();
        assert!(error.ends_with(text), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinators_of_another_cluster_are_refused() {
    let cluster = Cluster::alone(|_| {});
    let options = RemoteOptions {
        cluster_id: Some("another".to_owned()),
        ..RemoteOptions::new(cluster.addresses(), "lost".to_owned())
    };
    let handle = CoordinatorHandle::remote(options);
    assert!(matches!(handle.cluster_id().await, Err(RequestError::OtherCluster(_))));
    let asked = handle.create_topics(creation("a", 1)).await;
    assert!(matches!(asked, Err(RequestError::OtherCluster(_))));
    let ended = tokio::time::timeout(DEADLINE, handle.feed(0).next()).await.in_time("an answer");
    assert!(matches!(ended, Err(FeedError::OtherCluster { .. })), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_of_this_process_that_still_starts_is_fenced_when_another_serves() {
    let mut cluster = Cluster::alone(|_| {});
    let handle = cluster.node(1).handle().clone();
    let cluster_id = handle.cluster_id().await.unwrap();
    let request = BrokerRegistrationRequest { cluster_id: cluster_id.as_str().into(), ..registration() };
    let epoch = handle.register_broker(request).await.unwrap().response.broker_epoch;
    assert!(handle.image().broker(BrokerId(1)).is_some_and(|broker| !broker.fenced), "it was alone");
    let mut other = FakeBroker::new(7, cluster.addresses()).join().await;
    other.sees_fenced(1).await;
    let served = handle.broker_heartbeat(heartbeat(epoch)).await.unwrap();
    assert!(!served.response.is_fenced);
    other.read_to(served.index).await;
    assert!(!other.is_fenced(1) && !other.is_fenced(7));
}

#[tokio::test]
async fn a_broker_of_this_process_lives_until_it_speaks_for_itself() {
    let files = FaultyFiles::new();
    make_data_dir(&files);
    let (time, config) = (Arc::new(AtomicI64::new(0)), session(2000));
    let clock = time.clone();
    let monotonic = Arc::new(move || clock.load(Ordering::Relaxed));
    let (_coordinator, handle) =
        Coordinator::start(CoordinatorOptions { config, monotonic, ..options(&files) }).unwrap();
    let epoch = handle.register_broker(registration()).await.unwrap().response.broker_epoch;
    // Time passes in steps, and each request makes the driver check it.
    for step in 0..10 {
        time.fetch_add(900, Ordering::Relaxed);
        create(&handle, &format!("t{step}")).await;
    }
    assert!(handle.image().broker(BrokerId(1)).is_some_and(|broker| !broker.fenced));
    let heartbeat = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: epoch,
        current_metadata_offset: epoch,
        ..BrokerHeartbeatRequest::default()
    };
    assert!(!handle.broker_heartbeat(heartbeat).await.unwrap().response.is_fenced);
    // After another registration the broker has the same epoch, and no more heartbeats are sent on its behalf.
    let moved = BrokerRegistrationRequest { rack: Some("r".into()), ..registration() };
    assert_eq!(handle.register_broker(moved).await.unwrap().response.broker_epoch, epoch);
    // A controller that was stalled gives brokers more time, so that the clock has to advance until the broker is fenced.
    let is_fenced = || handle.image().broker(BrokerId(1)).is_some_and(|broker| broker.fenced);
    for step in 0..200 {
        if is_fenced() {
            break;
        }
        time.fetch_add(300, Ordering::Relaxed);
        handle.create_topics(creation(&format!("u{step}"), 1)).await.unwrap();
    }
    assert!(is_fenced(), "it is silent for a minute");
}
