//! Several coordinators in one process, on real loopback sockets: they found a cluster, lose leaders, get more voters, and take back
//! nodes that have lost their disks.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use ottla_process::config::{AdvertisedListener, Listener as Configured, Listeners, SecurityProtocol};
use ottla_protocol::generated::add_raft_voter::{AddRaftVoterRequest, Listener};
use ottla_protocol::generated::describe_quorum::{
    DescribeQuorumRequest, RequestPartitionData, RequestTopicData,
};
use ottla_protocol::generated::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_transport::client::Credentials;
use ottla_transport::server::{Listener as Socket, ListenerOptions};

use super::support::{hide, moment, on_disk, survival, wipe_metadata};
use super::*;
use crate::raft::local_node::LocalNode;
use crate::raft::{NOBODY, VoterId};

mod administration;
mod failing_leaders;
mod recover_quorum;
mod remote;

/// A broker outside of the nodes' processes, so that it survives their crashes.
const BROKER: i32 = 9;

/// Some nodes with their addresses and disks.
struct Cluster {
    nodes: Vec<TestNode>,
}

struct TestNode {
    id: i32,
    directory_id: Uuid,
    /// Whether it may become a voter without an administrator.
    auto_join: bool,
    files: FaultyFiles,
    address: SocketAddr,
    /// Bound while the node is down, so that the port is not reused.
    listener: Option<Socket>,
    running: Option<(Coordinator, CoordinatorHandle)>,
    local_node: Arc<LocalNode>,
}

fn bind(address: SocketAddr) -> Socket {
    Socket::bind(&ListenerOptions::new("CONTROLLER", address)).unwrap()
}

impl TestNode {
    fn new(id: i32) -> Self {
        let listener = bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let files = FaultyFiles::new();
        make_data_dir(&files);
        Self {
            id,
            directory_id: Uuid([u8::try_from(id).unwrap(); 16]),
            auto_join: true,
            files,
            address: listener.local_address(),
            listener: Some(listener),
            running: None,
            local_node: Arc::new(LocalNode::new(
                NOBODY,
                VoterNode::default(),
                None,
                Credentials::default(),
                None,
                false,
            )),
        }
    }

    fn endpoint(&self) -> VoterEndpoint {
        let host = self.address.ip().to_string();
        VoterEndpoint { name: "CONTROLLER".to_owned(), host, port: self.address.port() }
    }

    fn options(&mut self, quorum: QuorumOptions) -> CoordinatorOptions {
        let listener = self.listener.take().unwrap_or_else(|| bind(self.address));
        CoordinatorOptions {
            node_id: self.id,
            directory_id: self.directory_id,
            cluster_id: None,
            listeners: vec![listener],
            advertised: vec![self.endpoint()],
            quorum,
            auto_join: self.auto_join,
            // These brokers send no heartbeats.
            config: [("broker.session.timeout.ms".to_owned(), "600000".to_owned())].into(),
            ..options(&self.files)
        }
    }

    fn start(&mut self, quorum: QuorumOptions) {
        let options = self.options(quorum);
        self.start_with(options);
    }

    fn start_with(&mut self, options: CoordinatorOptions) {
        let (coordinator, handle) = Coordinator::start(options).unwrap();
        self.local_node = coordinator.local_node.clone();
        self.running = Some((coordinator, handle));
    }

    /// Starts the node as a quorum of its own without a listener. The result can open listeners for it.
    fn start_unheard(&mut self) -> ControllerListeners {
        let mut options = self.options(QuorumOptions::Alone);
        (options.listeners, options.advertised) = (Vec::new(), Vec::new());
        let (coordinator, handle) = Coordinator::start(options).unwrap();
        let listeners = coordinator.listeners((Vec::new(), Vec::new()));
        self.local_node = coordinator.local_node.clone();
        self.running = Some((coordinator, handle));
        listeners
    }

    /// The node's listener as configured.
    fn configured(&self) -> Listeners {
        let VoterEndpoint { name, host, port } = self.endpoint();
        let told = AdvertisedListener { name: name.clone(), host: host.clone(), port };
        let listener =
            Configured { name, host, port, protocol: SecurityProtocol::Plaintext, is_ipv4_only: false };
        Listeners { controllers: vec![listener], advertised_controllers: vec![told], ..Listeners::default() }
    }

    /// Its id in the quorum.
    fn identity(&self) -> VoterId {
        self.local_node.me
    }

    /// Replaces its disk by an empty one, or deletes only the metadata log's directory.
    fn wipe(&mut self, whole: bool) {
        if whole {
            self.files = FaultyFiles::new();
            make_data_dir(&self.files);
            self.directory_id.0[15] += 100;
            return;
        }
        wipe_metadata(&self.files);
    }

    fn handle(&self) -> &CoordinatorHandle {
        &self.running.as_ref().expect("it runs").1
    }

    fn stop(&mut self) {
        let (coordinator, _) = self.running.take().unwrap();
        coordinator.stop().unwrap();
    }

    /// The node loses its power, and with it all unsynced data. It ends without a shutdown.
    fn crash(&mut self, seed: u64) {
        let left = self.files.crash_image(self.files.operation_count(), survival(seed), seed);
        let (coordinator, _) = self.running.take().unwrap();
        coordinator.kill();
        self.files = on_disk(&left);
    }
}

impl Cluster {
    fn new(ids: &[i32]) -> Self {
        Self { nodes: ids.iter().map(|id| TestNode::new(*id)).collect() }
    }

    fn voters(&self) -> QuorumOptions {
        let voter = |node: &TestNode| Voter {
            id: node.id,
            host: node.address.ip().to_string(),
            port: node.address.port(),
        };
        QuorumOptions::Voters(self.nodes.iter().map(voter).collect())
    }

    fn bootstrap(&self) -> QuorumOptions {
        QuorumOptions::Bootstrap(self.nodes.iter().map(|node| node.address.to_string()).collect())
    }

    fn stop(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.running.is_some()) {
            node.stop();
        }
    }

    /// Waits until all nodes see this one as a voter.
    async fn is_voter(&self, id: VoterId) {
        let began = Instant::now();
        while !self.running().all(|node| node.local_node.view().members.voter_ids().any(|voter| voter == id))
        {
            moment(began, "it does not vote").await;
        }
    }

    fn node(&mut self, id: i32) -> &mut TestNode {
        self.nodes.iter_mut().find(|node| node.id == id).expect("it is there")
    }

    fn running(&self) -> impl Iterator<Item = &TestNode> {
        self.nodes.iter().filter(|node| node.running.is_some())
    }

    /// Waits for a leader and returns its id.
    async fn leader(&self) -> i32 {
        let began = Instant::now();
        loop {
            for node in self.running() {
                if node.local_node.view().leader == Some(node.local_node.me) {
                    return node.id;
                }
            }
            moment(began, "nobody leads").await;
        }
    }

    /// Creates a topic through the present leader.
    async fn create(&self, name: &str) {
        let began = Instant::now();
        loop {
            for node in self.running() {
                let asked = node.handle().create_topics(creation(name, 1));
                // A node that has not joined yet does not answer.
                let Ok(answer) = tokio::time::timeout(Duration::from_millis(500), asked).await else {
                    continue;
                };
                // The previous attempt may have created it, with a late answer.
                let done = [0, ErrorCode::TopicAlreadyExists.code()];
                if answer.is_ok_and(|answer| done.contains(&answer.response.topics[0].error_code)) {
                    return;
                }
            }
            moment(began, "no topic could be made").await;
        }
    }

    /// Waits until all running nodes have the same image with exactly these topics.
    async fn agree(&self, topics: &[&str]) {
        let began = Instant::now();
        let expected: BTreeSet<_> = topics.iter().map(|name| (*name).to_owned()).collect();
        loop {
            let images: Vec<_> = self.running().map(|node| node.handle().image()).collect();
            let found: BTreeSet<_> = names(&images[0]).into_iter().collect();
            let is_settled = images.iter().all(|image| image.index() == images[0].index());
            if is_settled && found == expected {
                assert!(images.iter().all(|image| image == &images[0]));
                return;
            }
            // The nodes agree after all this time, but not on what was answered.
            let is_wrong = is_settled && began.elapsed() >= DEADLINE;
            assert!(!is_wrong, "{found:?} instead of {expected:?}");
            moment(began, "the nodes do not agree").await;
        }
    }

    /// Waits until a node reports that it is, or is not, in sync.
    async fn sync_becomes(&mut self, id: i32, expected: bool) {
        let began = Instant::now();
        while self.node(id).handle().is_in_sync(false) != expected {
            moment(began, "it says something else").await;
        }
    }

    /// Waits until exactly these nodes are voters.
    async fn voters_become(&self, expected: &[i32]) {
        let began = Instant::now();
        loop {
            let same = self.running().all(|node| {
                let members = node.local_node.view().members;
                let voters: BTreeSet<_> = members.voter_ids().map(|voter| voter.id).collect();
                members.get_joint_config().len() == 1 && voters.into_iter().eq(expected.iter().copied())
            });
            if same {
                return;
            }
            moment(began, "the voters are others").await;
        }
    }
}

/// Registers a broker, on which topics can be placed.
async fn register(cluster: &Cluster) {
    let began = Instant::now();
    loop {
        for node in cluster.running() {
            let cluster_id = node.handle().cluster_id().await.unwrap();
            let cluster_id = cluster_id.as_str().into();
            let request = BrokerRegistrationRequest { broker_id: BROKER, cluster_id, ..registration() };
            let handle = node.handle();
            let Ok(registered) = handle.register_broker(request).await else { continue };
            let epoch = registered.response.broker_epoch;
            // When the leader is another node, the broker is fenced until it has confirmed its registration with a heartbeat.
            let heartbeat = BrokerHeartbeatRequest {
                broker_id: BROKER,
                broker_epoch: epoch,
                current_metadata_offset: epoch,
                ..BrokerHeartbeatRequest::default()
            };
            if handle.broker_heartbeat(heartbeat).await.is_ok_and(|done| !done.response.is_fenced) {
                return;
            }
        }
        moment(began, "the broker could not register").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_static_voters_found_a_cluster_and_survive_their_leader() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let voters = cluster.voters();
    for id in [3, 1] {
        cluster.node(id).start(voters.clone());
    }
    // Two of three nodes found no cluster.
    let waiting = cluster.node(1).handle().clone();
    assert!(tokio::time::timeout(Duration::from_millis(700), waiting.cluster_id()).await.is_err());
    cluster.node(2).start(voters.clone());
    let cluster_id = waiting.cluster_id().await.unwrap();
    cluster.voters_become(&[1, 2, 3]).await;
    for node in cluster.running() {
        assert_eq!(node.handle().cluster_id().await.unwrap(), cluster_id);
    }
    register(&cluster).await;
    cluster.create("a").await;
    cluster.agree(&["a"]).await;

    for (round, name) in ["b", "c"].into_iter().enumerate() {
        let leader = cluster.leader().await;
        let began = Instant::now();
        cluster.node(leader).crash(round as u64);
        cluster.create(name).await;
        println!("{:?} from the leader's crash to the next commit", began.elapsed());
        cluster.node(leader).start(voters.clone());
    }
    cluster.agree(&["a", "b", "c"]).await;
    // A node that stops in order hands over leadership, so that no election timeout has to pass.
    let leader = cluster.leader().await;
    cluster.node(leader).stop();
    let leads = |node: &TestNode| node.local_node.view().leader == Some(node.local_node.me);
    assert!(cluster.running().any(leads), "another leads when the leader has stopped");
    cluster.create("d").await;
    cluster.node(leader).start(voters);
    cluster.agree(&["a", "b", "c", "d"]).await;
    cluster.stop();
}

/// If the entry were too large for the others, nothing could be decided any more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_change_comes_to_all() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let voters = cluster.voters();
    for node in &mut cluster.nodes {
        node.start(voters.clone());
    }
    register(&cluster).await;
    let began = Instant::now();
    let made = loop {
        let leader = cluster.leader().await;
        if let Ok(asked) = cluster.node(leader).handle().create_topics(heavy_creation(0, 150)).await {
            break asked.response.topics;
        }
        // On a busy machine the others may replace the leader.
        moment(began, "it is not decided").await;
    };
    let done = [0, ErrorCode::TopicAlreadyExists.code()];
    let made = made.iter().filter(|topic| done.contains(&topic.error_code));
    let made: Vec<_> = made.map(|topic| topic.name.as_str()).collect();
    assert!(made.len() > 100, "most have room: {}", made.len());
    cluster.agree(&made).await;
    cluster.stop();
}

#[test]
fn an_even_number_of_voters_is_refused() {
    let mut cluster = Cluster::new(&[1, 2]);
    let voters = cluster.voters();
    let error = Coordinator::start(cluster.node(1).options(voters)).map(|_| ()).unwrap_err();
    assert!(error.to_string().contains("an even number"), "{error}");
}

/// A cluster of one node with topics, which two more nodes join.
async fn grown(auto_join: bool) -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.node(1).start(QuorumOptions::Alone);
    register(&cluster).await;
    for name in ["a", "b"] {
        cluster.create(name).await;
    }
    let quorum = cluster.bootstrap();
    for id in [2, 3] {
        cluster.node(id).auto_join = auto_join;
        cluster.node(id).start(quorum.clone());
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_grows_to_three_and_takes_back_who_lost_its_disk() {
    let mut cluster = grown(true).await;
    cluster.voters_become(&[1, 2, 3]).await;
    cluster.agree(&["a", "b"]).await;

    // First the whole disk is lost, then only the metadata log.
    let quorum = cluster.bootstrap();
    for (round, whole) in [true, false].into_iter().enumerate() {
        let victim = cluster.leader().await;
        let before = cluster.node(victim).identity();
        cluster.node(victim).crash(round as u64);
        cluster.node(victim).wipe(whole);
        cluster.node(victim).start(quorum.clone());
        cluster.create(["c", "d"][round]).await;
        let after = cluster.node(victim).identity();
        assert_ne!(before, after);
        cluster.is_voter(after).await;
        cluster.voters_become(&[1, 2, 3]).await;
        cluster.agree(&["a", "b", "c", "d"][..3 + round]).await;
    }
    // From here on all three nodes are needed: the new one has to work like the old one.
    cluster.node(1).stop();
    cluster.create("e").await;
    cluster.node(1).start(QuorumOptions::Alone);
    cluster.agree(&["a", "b", "c", "d", "e"]).await;
    cluster.stop();
}

/// The node is started with default settings, and again so after the others have joined.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_that_had_no_listener_grows_to_three() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let mut listeners = cluster.node(1).start_unheard();
    register(&cluster).await;
    cluster.create("early").await;
    let (settings, configured) = (Arc::default(), cluster.node(1).configured());
    assert!(cluster.node(1).handle().is_alone());
    listeners.follow(&settings, &configured).await.unwrap();
    let quorum = cluster.bootstrap();
    for id in [2, 3] {
        cluster.node(id).start(quorum.clone());
    }
    cluster.voters_become(&[1, 2, 3]).await;
    // The others find the leader. That is the first node, unless the machine was stalled.
    cluster.leader().await;
    for (id, name) in [(2, "a"), (3, "b")] {
        let made = cluster.node(id).handle().create_topics(creation(name, 1)).await.unwrap();
        assert_eq!(made.response.topics[0].error_code, 0);
    }
    cluster.agree(&["a", "b", "early"]).await;

    cluster.node(1).crash(0);
    let mut listeners = cluster.node(1).start_unheard();
    let known = names(&cluster.node(1).handle().image());
    assert!(known.iter().any(|name| name == "early"), "others cannot tell it its address: {known:?}");
    assert!(!cluster.node(1).handle().is_alone());
    listeners.follow(&settings, &configured).await.unwrap();
    cluster.agree(&["a", "b", "early"]).await;
    cluster.stop();
}

fn addition(node: &TestNode) -> AddRaftVoterRequest {
    AddRaftVoterRequest {
        voter_id: node.id,
        voter_directory_id: node.directory_id,
        timeout_ms: 20_000,
        listeners: vec![Listener {
            name: "CONTROLLER".into(),
            host: node.address.ip().to_string().as_str().into(),
            port: node.address.port(),
            ..Listener::default()
        }],
        ..AddRaftVoterRequest::default()
    }
}

fn removal(node: &TestNode) -> RemoveRaftVoterRequest {
    RemoveRaftVoterRequest {
        voter_id: node.id,
        voter_directory_id: node.directory_id,
        ..RemoveRaftVoterRequest::default()
    }
}

fn description() -> DescribeQuorumRequest {
    let topic = RequestTopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![RequestPartitionData::default()],
        ..RequestTopicData::default()
    };
    DescribeQuorumRequest { topics: vec![topic], ..DescribeQuorumRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administrators_change_the_voters_two_at_a_time() {
    let mut cluster = grown(false).await;
    let (two, three) = (addition(&cluster.nodes[1]), addition(&cluster.nodes[2]));
    let local_node = cluster.node(1).local_node.clone();
    let alone = AddRaftVoterRequest { timeout_ms: 300, ..two.clone() };
    let refused = voters::add(&local_node, &alone).await.unwrap();
    assert_eq!(refused.error_code, ErrorCode::RequestTimedOut.code(), "{refused:?}");
    let why = refused.error_message.unwrap();
    assert!(why.contains("within 225ms"), "its client still listens: {why}");
    let (two, three) = tokio::join!(voters::add(&local_node, &two), voters::add(&local_node, &three));
    assert_eq!((two.unwrap().error_code, three.unwrap().error_code), (0, 0));
    cluster.voters_become(&[1, 2, 3]).await;

    let image = cluster.node(1).handle().image();
    let described = voters::describe(&local_node, &image, &description(), 1).unwrap();
    let partition = &described.topics[0].partitions[0];
    assert_eq!((partition.leader_id, partition.current_voters.len(), described.nodes.len()), (1, 3, 3));

    let (two, three) = (removal(&cluster.nodes[1]), removal(&cluster.nodes[2]));
    let (two, three) = tokio::join!(voters::remove(&local_node, &two), voters::remove(&local_node, &three));
    assert_eq!((two.unwrap().error_code, three.unwrap().error_code), (0, 0));
    cluster.voters_become(&[1]).await;
    cluster.create("c").await;
    cluster.agree(&["a", "b", "c"]).await;
    cluster.stop();
}

/// The leader carries out its own removal, and answers when it is no longer needed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_removed_may_be_switched_off_at_once() {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    let voters = cluster.voters();
    for node in &mut cluster.nodes {
        node.start(voters.clone());
    }
    register(&cluster).await;
    cluster.create("a").await;
    // A majority commits the topic, so the node that forwards the removals may not have joined the quorum yet.
    cluster.agree(&["a"]).await;
    let leader = cluster.leader().await;
    let (other, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let (one, two) = (removal(cluster.node(leader)), removal(cluster.node(other)));
    let handle = cluster.node(last).handle().clone();
    let (one, two) = tokio::join!(handle.ask(&one), handle.ask(&two));
    for removed in [one, two] {
        assert_eq!(removed.unwrap().response.error_code, 0);
    }
    for id in [leader, other] {
        cluster.node(id).crash(0);
    }
    cluster.create("b").await;
    cluster.voters_become(&[last]).await;
    cluster.agree(&["a", "b"]).await;
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_member_without_its_log_founds_nothing() {
    let mut cluster = Cluster::new(&[1]);
    cluster.node(1).start(QuorumOptions::Alone);
    register(&cluster).await;
    cluster.node(1).stop();
    cluster.node(1).wipe(false);
    let error = Coordinator::start(cluster.node(1).options(QuorumOptions::Alone)).map(|_| ()).unwrap_err();
    assert!(matches!(error, OpenError::Wiped { .. }), "{error}");
    let itself = cluster.bootstrap();
    cluster.node(1).start(itself);
    let member = cluster.node(1).local_node.clone();
    let founded = async {
        while !member.is_member() {
            tokio::task::yield_now().await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_millis(600), founded).await.is_err());
    cluster.stop();
}

/// That directory may contain the log of a running cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cluster_is_founded_with_a_node_that_cannot_read_a_directory() {
    for id in [1, 3] {
        let mut cluster = Cluster::new(&[1, 2, 3]);
        let voters = cluster.voters();
        let start_without = |node: &mut TestNode| {
            hide(&node.files, "/old");
            let options = node.options(voters.clone());
            node.start_with(CoordinatorOptions { other_dirs: vec!["/old".into()], ..options });
        };
        start_without(cluster.node(id));
        for other in [1, 2, 3].into_iter().filter(|other| *other != id) {
            cluster.node(other).start(voters.clone());
        }
        let waiting = cluster.node(2).handle().clone();
        assert!(tokio::time::timeout(Duration::from_millis(700), waiting.cluster_id()).await.is_err());
        cluster.node(id).stop();
        cluster.node(id).start(voters.clone());
        let cluster_id = waiting.cluster_id().await.unwrap();
        // But the node joins the existing cluster.
        cluster.node(id).stop();
        cluster.node(id).wipe(true);
        start_without(cluster.node(id));
        assert_eq!(cluster.node(id).handle().cluster_id().await.unwrap(), cluster_id);
        cluster.stop();
    }
}
