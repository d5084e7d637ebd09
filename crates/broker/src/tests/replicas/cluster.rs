//! Brokers in this process, each on a file system in memory and a port of its own, and a controller without consensus: its decisions
//! are the real ones, its log is a list.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use ottla_broker_clients::metrics::Metrics;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::config::StaticSettings;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_node::membership::lifecycle::Lifecycle;
use ottla_broker_node::membership::registration;
use ottla_broker_records::api::dispatch::Dispatch;
use ottla_broker_records::api::state::State;
use ottla_broker_replicas::disks::logs::Logs;
use ottla_broker_replicas::partitions::reconciler::Reconciler;
use ottla_broker_replicas::partitions::repair;
use ottla_broker_replicas::partitions::replication::isr::{IsrAnswer, IsrController};
use ottla_cluster::config::ConfigMap;
use ottla_cluster::features::{OTTLA_FEATURE, OTTLA_FEATURE_LEVEL, OTTLA_FEATURE_LEVEL_MIN};
use ottla_cluster::image::{MetadataDelta, MetadataImage, MetadataRecord, PartitionImage};
use ottla_controller::{Context, Controller, Outcome, Settings, SoftState};
use ottla_coordinator::{Coordinator, CoordinatorHandle, CoordinatorOptions};
use ottla_partition::Partition;
use ottla_process::shutdown::Shutdown;
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse};
use ottla_protocol::generated::alter_partition::AlterPartitionRequest;
use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::broker_registration::BrokerRegistrationRequest;
use ottla_protocol::generated::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::generated::delete_topics::DeleteTopicsRequest;
use ottla_protocol::generated::elect_leaders::ElectLeadersRequest;
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::generated::records::FeatureLevelRecord;
use ottla_protocol::generated::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{Identity, LogDirectory};
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_test_support::TimedOut;
use ottla_transport::client::Client;
use ottla_transport::server::{Listener, ListenerOptions, Server, ServerOptions, ServerStats};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::api::table::ROUTES;
use crate::startup::broker::assemble;
use crate::tests::replicas::support::{DEADLINE, pause, until};

pub const CLUSTER: &str = "replicas";

type Entry = (i64, Arc<Vec<MetadataRecord>>);

/// The controller: decides, and hands what it decided to every broker in order.
pub struct Metadata {
    inner: Mutex<Inner>,
    settings: Settings,
}

struct Inner {
    image: MetadataImage,
    soft_state: SoftState,
    now_ms: i64,
    draws: u64,
    log: Vec<Arc<Vec<MetadataRecord>>>,
    feeds: BTreeMap<i32, mpsc::UnboundedSender<Entry>>,
    /// Feeds that are open, and tell nothing.
    silent: Vec<mpsc::UnboundedSender<Entry>>,
}

impl Metadata {
    fn new() -> Arc<Self> {
        let fixed = ConfigMap::from([("auto.leader.rebalance.enable".to_owned(), "false".to_owned())]);
        let settings = Settings::new(CLUSTER.to_owned(), fixed);
        let level = MetadataRecord::from(FeatureLevelRecord {
            name: OTTLA_FEATURE.into(),
            feature_level: OTTLA_FEATURE_LEVEL_MIN,
            ..FeatureLevelRecord::default()
        });
        let mut image = MetadataImage::default();
        image.apply(&level, &mut MetadataDelta::default()).unwrap();
        image.set_index(0);
        let soft_state = SoftState::new(&image, &settings, 0);
        let (log, feeds, silent) = (vec![Arc::new(vec![level])], BTreeMap::new(), Vec::new());
        let inner = Inner { image, soft_state, now_ms: 0, draws: 1, log, feeds, silent };
        Arc::new(Self { inner: Mutex::new(inner), settings })
    }

    fn decide<R>(
        &self,
        decide: impl FnOnce(&mut Controller<'_>, &mut SoftState, i64, &mut Context<'_>) -> Outcome<R>,
    ) -> R {
        let mut inner = self.inner.lock().unwrap();
        let Inner { image, soft_state, now_ms, draws, log, feeds, .. } = &mut *inner;
        let mut entropy = || {
            *draws = draws.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
            *draws
        };
        let mut controller = Controller::new(image.clone(), &self.settings);
        let index = i64::try_from(log.len()).unwrap();
        let outcome =
            decide(&mut controller, soft_state, *now_ms, &mut Context { index, entropy: &mut entropy });
        if !outcome.records.is_empty() {
            *image = controller.into_image();
            image.set_index(index);
            let records = Arc::new(outcome.records);
            log.push(records.clone());
            feeds.retain(|_, feed| feed.send((index, records.clone())).is_ok());
        }
        outcome.response
    }

    /// Everything from the beginning, and then what comes.
    fn feed(&self, id: i32) -> mpsc::UnboundedReceiver<Entry> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut inner = self.inner.lock().unwrap();
        for (index, records) in (0..).zip(&inner.log) {
            sender.send((index, records.clone())).unwrap();
        }
        inner.feeds.insert(id, sender);
        receiver
    }

    /// Nothing that is decided from now on comes to this broker.
    pub fn cut_off(&self, id: i32) {
        let mut inner = self.inner.lock().unwrap();
        let feed = inner.feeds.remove(&id);
        inner.silent.extend(feed);
    }

    pub fn index(&self) -> i64 {
        self.inner.lock().unwrap().image.index()
    }

    /// Registers a broker, which is fenced then; gives its epoch.
    fn admit(&self, request: &BrokerRegistrationRequest) -> i64 {
        let response = self.decide(|controller, soft_state, now, context| {
            controller.admit_broker(request, soft_state, now, context)
        });
        assert_eq!(response.error_code, 0);
        response.broker_epoch
    }

    fn heartbeat(&self, id: i32, broker_epoch: i64) {
        let current_metadata_offset = self.index();
        let request = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch,
            current_metadata_offset,
            ..BrokerHeartbeatRequest::default()
        };
        self.decide(|controller, soft_state, now, context| {
            controller.broker_heartbeat(&request, soft_state, now, context)
        });
    }

    /// So much time passes for the controller, while it hears of those brokers only: the others are fenced when it is long.
    pub fn pass(&self, ms: i64, heard: &[&Node]) {
        for _ in 0..10 {
            self.inner.lock().unwrap().now_ms += ms / 10;
            heard.iter().for_each(|node| self.heartbeat(node.id, node.epoch));
            self.decide(|controller, soft_state, now, context| controller.tick(soft_state, now, context));
        }
    }

    pub fn create(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
            ..CreatableTopicConfig::default()
        });
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: i16::try_from(self.inner.lock().unwrap().image.brokers().count()).unwrap(),
            configs: configs.collect(),
            ..CreatableTopic::default()
        };
        self.create_topic(topic);
    }

    /// A topic of one partition on these brokers, of which the first leads.
    pub fn create_on(&self, name: &str, ids: &[i32]) {
        self.create_topic(CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment { broker_ids: ids.to_vec(), ..Default::default() }],
            ..CreatableTopic::default()
        });
    }

    fn create_topic(&self, topic: CreatableTopic) {
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        let response = self.decide(|controller, _, _, context| controller.create_topics(&request, context));
        assert_eq!(response.topics[0].error_code, 0);
    }

    /// Sets a key of a topic (resource type 2), a broker (4) or a group (32).
    pub fn configure(&self, resource_type: i8, resource: &str, name: &str, value: &str) {
        let config = AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() };
        let (resource_name, configs) = (resource.into(), vec![config]);
        let resources =
            vec![AlterConfigsResource { resource_type, resource_name, configs, ..Default::default() }];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let response = self.decide(|controller, _, _, _| controller.incremental_alter_configs(&request));
        assert_eq!(response.responses[0].error_message, None);
    }

    /// Raises the feature level from that of the last release to this program's.
    pub fn finalize(&self) {
        let (feature, max_version_level) = (OTTLA_FEATURE.into(), OTTLA_FEATURE_LEVEL);
        let update = FeatureUpdateKey { feature, max_version_level, upgrade_type: 1, ..Default::default() };
        let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        let response =
            self.decide(|controller, _, _, _| controller.update_features(&request, &BTreeMap::new()));
        assert_eq!(response.error_message, None);
    }

    pub fn alter_copies(&self, request: &AlterCopiesRequest) -> AlterCopiesResponse {
        self.decide(|controller, _, _, context| controller.alter_copies(request, context))
    }

    /// For all partitions without a leader.
    pub fn elect_uncleanly(&self) {
        let request = ElectLeadersRequest { election_type: 1, ..Default::default() };
        assert_eq!(self.decide(|controller, _, _, _| controller.elect_leaders(&request)).error_code, 0);
    }

    pub fn delete(&self, name: &str) {
        let request = DeleteTopicsRequest { topic_names: vec![name.into()], ..Default::default() };
        let response = self.decide(|controller, _, _, _| controller.delete_topics(&request));
        assert_eq!(response.responses[0].error_code, 0);
    }

    /// Moves the first partition to these brokers: the others lose it.
    pub fn keep_on(&self, topic: &str, ids: &[i32]) {
        let partition = ReassignablePartition { replicas: Some(ids.to_vec()), ..Default::default() };
        let topic =
            ReassignableTopic { name: topic.into(), partitions: vec![partition], ..Default::default() };
        let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
        let response = self.decide(|controller, _, _, _| controller.alter_partition_reassignments(&request));
        assert_eq!(response.responses[0].partitions[0].error_code, 0);
    }

    pub fn partition(&self, topic: &str) -> PartitionImage {
        self.inner.lock().unwrap().image.topic_by_name(topic).unwrap().partitions[0].as_ref().clone()
    }

    pub fn isr(&self, topic: &str) -> BTreeSet<i32> {
        self.partition(topic).isr.iter().map(|id| id.0).collect()
    }
}

impl IsrController for Metadata {
    fn alter_partition(&self, request: AlterPartitionRequest) -> IsrAnswer<'_> {
        Box::pin(std::future::ready(Ok(
            self.decide(|controller, _, _, _| controller.alter_partition(&request))
        )))
    }
}

/// All of them.
pub struct Cluster {
    pub metadata: Arc<Metadata>,
    pub nodes: BTreeMap<i32, Node>,
    /// Of the brokers that are started from now on.
    pub settings: &'static [&'static str],
    /// What handlers need that ask the controller; no broker here does.
    pub handle: CoordinatorHandle,
    coordinator: Coordinator,
}

/// One broker.
pub struct Node {
    pub id: i32,
    pub epoch: i64,
    pub lifecycle: Arc<Lifecycle>,
    pub state: Arc<State>,
    pub address: std::net::SocketAddr,
    pub files: FaultyFiles,
    server: Arc<Server>,
    feeding: JoinHandle<()>,
    repairing: JoinHandle<()>,
    stop: CancellationToken,
}

impl Cluster {
    pub async fn start(brokers: i32) -> Self {
        Self::start_with(brokers, &[]).await
    }

    /// With these settings of all brokers, in which `{id}` stands for the broker's id.
    pub async fn start_with(brokers: i32, settings: &'static [&'static str]) -> Self {
        let files = FaultyFiles::new().shared();
        let options =
            CoordinatorOptions::new(files, "/meta".into(), Some(CLUSTER.to_owned()), 99, Uuid([9; 16]));
        let (coordinator, handle) = Coordinator::start(options).unwrap();
        let (metadata, nodes) = (Metadata::new(), BTreeMap::new());
        let mut cluster = Self { metadata, nodes, settings, handle, coordinator };
        for id in 1..=brokers {
            cluster.start_node(id, FaultyFiles::new()).await;
        }
        cluster
    }

    /// Starts a broker on these files, and waits until it is not fenced.
    pub async fn start_node(&mut self, id: i32, files: FaultyFiles) {
        self.start_changed_node(id, files, |_| {}).await;
    }

    /// Starts a broker with a configuration that no settings can express.
    pub async fn start_changed_node(&mut self, id: i32, files: FaultyFiles, change: fn(&mut BrokerConfig)) {
        let mut config = config(id, self.settings);
        change(Arc::get_mut(&mut config).unwrap());
        let node = Node::start(config, files, self.metadata.clone(), self.handle.clone()).await;
        self.nodes.insert(id, node);
    }

    /// Adds a broker that serves, by the metadata, but only accepts connections for as long as the listener is kept.
    pub fn start_silent(&self, id: i32) -> std::net::TcpListener {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let listening = [("PLAINTEXT".to_owned(), listener.local_addr().unwrap())];
        let (config, directories) = (config(id, self.settings), [ottla_process::random::id()]);
        let epoch =
            self.metadata.admit(&registration::request(&config, CLUSTER, &directories, None, &listening));
        self.metadata.heartbeat(id, epoch);
        listener
    }

    /// Ends a broker at once. What it leaves on its disk is what was synced.
    pub async fn kill(&mut self, id: i32) -> FaultyFiles {
        let node = self.nodes.remove(&id).unwrap();
        let left = node.files.crash_image(node.files.operation_count(), Survival::SyncedOnly, 7);
        node.stop().await;
        left
    }

    /// Ends a broker in order. What it leaves on its disk says so.
    pub async fn stop_node(&mut self, id: i32) -> FaultyFiles {
        let node = self.nodes.remove(&id).unwrap();
        let files = node.files.clone();
        node.stop().await;
        files.crash_image(files.operation_count(), Survival::All, 0)
    }

    /// Makes a topic of one partition, and waits until its leader has heard of it.
    pub async fn create(&self, topic: &str, configs: &[(&str, &str)]) {
        self.metadata.create(topic, 1, configs);
        until("a leader", || self.leader(topic).state.image().topic_by_name(topic).is_some()).await;
    }

    /// The leader that the metadata names.
    pub fn leader(&self, topic: &str) -> &Node {
        &self.nodes[&self.metadata.partition(topic).leader.0]
    }

    pub fn partition(&self, id: i32, topic: &str) -> Option<Arc<Partition>> {
        let state = &self.nodes[&id].state;
        state.partitions.partition_by_name(&state.image(), topic, 0).ok()
    }

    /// Waits until so many replicas are in sync.
    pub async fn until_in_sync(&self, topic: &str, count: usize) {
        let deadline = Instant::now() + DEADLINE;
        while self.metadata.isr(topic).len() < count {
            if Instant::now() >= deadline {
                TimedOut::raise(format_args!(
                    "{:#?}\n{}",
                    self.metadata.partition(topic),
                    self.describe(topic)
                ));
            }
            pause().await;
        }
    }

    /// What the replicas know, for a failure's message.
    fn describe(&self, topic: &str) -> String {
        let mut text = String::new();
        for (id, node) in &self.nodes {
            let fenced = node.state.image().broker(BrokerId(*id)).map(|broker| broker.fenced);
            writeln!(text, "broker {id}, epoch {}, fenced: {fenced:?}", node.epoch).unwrap();
            let Some(partition) = self.partition(*id, topic) else { continue };
            let ends = partition.with_open_log(|log| (log.end_offset(), log.durable_offset()));
            let (following, report) = (partition.following(), partition.as_follower().durable_report());
            let high_watermark = partition.high_watermark();
            writeln!(text, "  {following:?} {report:?} {ends:?} {high_watermark} {:?}", partition.failure())
                .unwrap();
        }
        text
    }

    pub async fn stop(mut self) {
        while let Some((_, node)) = self.nodes.pop_first() {
            node.stop().await;
        }
        let coordinator = self.coordinator;
        tokio::task::spawn_blocking(move || coordinator.stop()).await.unwrap().unwrap();
    }
}

impl Node {
    async fn start(
        config: Arc<BrokerConfig>,
        files: FaultyFiles,
        metadata: Arc<Metadata>,
        handle: CoordinatorHandle,
    ) -> Self {
        let id = config.node_id;
        let listener =
            Listener::bind(&ListenerOptions::new("PLAINTEXT", "127.0.0.1:0".parse().unwrap())).unwrap();
        let address = listener.local_address();
        let node_id = BrokerId(id);
        let open = |path: &std::path::PathBuf| {
            let new_directory_id = ottla_process::random::id();
            let identity = Identity { cluster_id: CLUSTER.into(), node_id, new_directory_id };
            let (directory, found) = LogDirectory::open(files.shared(), path.clone(), &identity).unwrap();
            (directory, found.partitions)
        };
        let (opened, found): (Vec<_>, Vec<_>) = config.log_dirs.iter().map(open).unzip();
        let listening = [("PLAINTEXT".to_owned(), address)];
        let directories: Vec<_> = opened.iter().map(|directory| directory.meta().directory_id).collect();
        let epoch = metadata.admit(&registration::request(&config, CLUSTER, &directories, None, &listening));
        let descriptors = Descriptors::new(files.shared(), 100);
        let logs = Logs::new(opened, &found, Vec::new(), descriptors);
        let (publish, images) = watch::channel(Arc::new(MetadataImage::default()));
        let (metrics, lifecycle) = (Arc::new(Metrics::new()), Lifecycle::new(node_id, epoch));
        let controller = ControllerClient::new(handle, images, id, lifecycle.clone(), Shutdown::new());
        let (state, reconciler) =
            assemble(&config, &metrics, logs, controller, &lifecycle, CLUSTER.to_owned(), &[]).unwrap();
        let (stop, service) = (CancellationToken::new(), Arc::new(Dispatch::new(&ROUTES, state.clone())));
        let server = Server::start(ServerOptions::default(), vec![listener], service, stop.child_token());
        let server = Arc::new(server.unwrap());
        let feeding = tokio::spawn(follow(metadata.feed(id), reconciler, publish, epoch));
        let reached = metadata.index();
        state.partitions.images.clone().wait_for(|image| image.index() >= reached).await.unwrap();
        state.groups.start();
        state.transactions.start();
        state.share_states.start();
        state.partitions.replication.start(metadata.clone(), state.partitions.topics.clone());
        let repairing = tokio::spawn(repair::run(state.partitions.clone(), stop.clone()));
        metadata.heartbeat(id, epoch);
        Self { id, epoch, lifecycle, state, address, files, server, feeding, repairing, stop }
    }

    /// Waits until this broker has applied all that was decided so far.
    pub async fn catch_up(&self, metadata: &Metadata) {
        let reached = metadata.index();
        self.state.partitions.images.clone().wait_for(|image| image.index() >= reached).await.unwrap();
    }

    pub fn server_stats(&self) -> &ServerStats {
        self.server.stats()
    }

    pub async fn client(&self) -> Client {
        Client::connect(self.address).await.unwrap()
    }

    async fn stop(self) {
        self.stop.cancel();
        self.feeding.abort();
        self.repairing.await.unwrap();
        self.state.groups.stop();
        self.state.transactions.stop();
        self.state.share_states.stop();
        self.state.partitions.replication.stop();
        self.state.peers.stop().await;
        self.state.partitions.replication.stopped().await;
        if let Some(server) = Arc::into_inner(self.server) {
            server.join().await;
        }
        self.state.groups.stopped().await;
        self.state.transactions.stopped().await;
        self.state.share_states.stopped().await;
        let (state, epoch) = (self.state, self.epoch);
        tokio::task::spawn_blocking(move || state.partitions.close(epoch)).await.unwrap();
    }
}

pub fn config(id: i32, settings: &[&str]) -> Arc<BrokerConfig> {
    let mut overrides = vec![
        "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
        format!("node.id={id}"),
        "log.dirs=/data".to_owned(),
        "replica.lag.time.max.ms=1500".to_owned(),
        "group.initial.rebalance.delay.ms=0".to_owned(),
    ];
    overrides.extend(settings.iter().map(|setting| setting.replace("{id}", &id.to_string())));
    let settings = StaticSettings::gather(None, [], &overrides).unwrap();
    Arc::new(BrokerConfig::from_settings(settings).unwrap())
}

/// Applies what the controller decided. A process takes no part in what was before its own registration.
async fn follow(
    mut feed: mpsc::UnboundedReceiver<Entry>,
    reconciler: Arc<Reconciler>,
    publish: watch::Sender<Arc<MetadataImage>>,
    epoch: i64,
) {
    let mut image = MetadataImage::default();
    while let Some((index, records)) = feed.recv().await {
        let mut delta = MetadataDelta::default();
        for record in &*records {
            image.apply(record, &mut delta).unwrap();
        }
        image.set_index(index);
        if index < epoch {
            continue;
        }
        if index == epoch {
            delta = MetadataDelta::everything(&image);
        }
        let (applied, reconciler) = (Arc::new(image.clone()), reconciler.clone());
        let shown = applied.clone();
        tokio::task::spawn_blocking(move || reconciler.apply(&shown, &delta)).await.unwrap();
        publish.send_replace(applied);
    }
}
