//! Starts and stops all parts of a broker.

use std::sync::Arc;

use anyhow::Context;
use ottla_cluster::features::Features;
use ottla_cluster::image::{MetadataDelta, MetadataImage};
use ottla_coordinator::{Coordinator, CoordinatorHandle, ImageReplica, MetadataFeed};
use ottla_process::random;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::directory::LockedDirectory;
use ottla_storage::files::Files;
use ottla_storage::files::real::RealFiles;
use ottla_transport::server::{self, Listener, Server, ServerOptions};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::admission::connection_limits::ConnectionLimits;
use crate::admission::work_queues::WorkQueues;
use crate::api::dispatch::Dispatch;
use crate::api::old_clients::OldClients;
use crate::api::records::early_batches::EarlyBatches;
use crate::api::records::fetch_sessions::FetchSessions;
use crate::api::state::State;
use crate::config::BrokerConfig;
use crate::config::effective::DynamicConfig;
use crate::disks::logs::Logs;
use crate::limits::{DRAIN_MAX, FETCH_SESSIONS_BYTES_MAX};
use crate::membership::controller_client::ControllerClient;
use crate::membership::lifecycle::{HeartbeatContext, Heartbeats, Lifecycle};
use crate::membership::producer_ids::ProducerIds;
use crate::membership::reachable;
use crate::partitions::Partitions;
use crate::partitions::directory_assignments::DirectoryAssignments;
use crate::partitions::reconciler::Reconciler;
use crate::partitions::replication::Replication;
use crate::partitions::replication::leader::Followers;
use crate::partitions::topics::Topics;
use crate::partitions::{disk_monitor, maintenance, recovery};
use crate::security::authentication::{Authentication, ReservedNames};
use crate::security::authorization;
use crate::security::authorization::Authorization;
use crate::security::listener_reconciler::{ListenerParts, ListenerReconciler};
use crate::security::listener_security::ListenerSecurity;
use crate::shards::groups::Groups;
use crate::shell::Shell;
use crate::startup::joining::{BoundListeners, JoinedCluster, credentials, join};
use crate::startup::metrics_sources;
use crate::startup::{first_users, wanted_topics};
use ottla_process::audit::{AUDIT_PERIOD, Audit};
use ottla_process::shutdown::Reason;

/// A running broker.
pub(crate) struct Broker {
    state: Arc<State>,
    replication: Arc<Replication>,
    server: Arc<Server>,
    #[cfg(test)]
    addresses: Vec<std::net::SocketAddr>,
    coordinator: Option<Coordinator>,
    lifecycle: Arc<Lifecycle>,
    heartbeats: Heartbeats,
    tasks: Vec<JoinHandle<()>>,
    stop: CancellationToken,
    _metadata_lock: Option<LockedDirectory>,
}

impl Broker {
    /// Joins the cluster (of this node alone by default), recovers the logs and starts the listeners. When it returns, requests are served
    /// and this broker may lead.
    ///
    /// # Errors
    /// Anything that keeps the broker from serving, such as a directory or port that is in use.
    pub(crate) async fn start(config: BrokerConfig, shell: Shell) -> anyhow::Result<Broker> {
        Broker::start_on(config, shell, Arc::new(RealFiles)).await
    }

    /// [`Broker::start`] on the caller's file system, for tests of failing disks.
    ///
    /// # Errors
    /// As [`Broker::start`].
    pub(crate) async fn start_on(
        mut config: BrokerConfig,
        shell: Shell,
        files: Arc<dyn Files>,
    ) -> anyhow::Result<Broker> {
        // Ports first: a second broker on the same port ends before it has touched any data.
        let mut bound = BoundListeners::new(&config)?;
        let joined = join(&mut config, &files, &mut bound, &shell).await?;
        let config = Arc::new(config);
        #[cfg(test)]
        let addresses = bound.clients.iter().map(Listener::local_address).collect();
        let image = Arc::new(joined.followed.image().clone());
        let (publish, images) = watch::channel(image.clone());
        let parts = Components::new(&config, &joined, &images, &shell)?;
        let heartbeats = parts.start_heartbeats(&config, &joined, &images, &shell);
        apply_full_image(&parts.reconciler, &image).await?;
        recover(&config, &parts.topics, &joined.logs, &image).await?;
        parts.groups.start();
        parts.assignments.update(&image, &MetadataDelta::everything(&image));
        let Components { replication, reconciler, assignments, .. } = parts.clone();
        let lifecycle = joined.lifecycle;
        let handle = joined.handle.clone();
        let stop = CancellationToken::new();
        let report_assignments = assignments.clone().run(handle.clone(), lifecycle.clone(), stop.clone());
        let shutdown = shell.shutdown.clone();
        let controller =
            ControllerClient::new(joined.handle, images.clone(), config.node_id, lifecycle.clone(), shutdown);
        let state = state(&config, &shell, parts, controller, joined.logs, joined.cluster_id, &bound.clients);
        let listener_parts = ListenerParts {
            config: config.clone(),
            images: images.clone(),
            security: state.security.clone(),
            authentication: state.authentication.clone(),
        };
        let listeners = ListenerReconciler::new(
            Arc::new(listener_parts),
            &mut bound.clients,
            joined.controllers,
            joined.registration,
        );
        authorization::check(&config, state.image().acls(), &bound.clients);
        state.security.watch_certificate(images.clone(), &shell.health);
        replication.start(Arc::new(state.controller.clone()), state.partitions.topics.clone());
        let limits = ConnectionLimits::new(&config, &state.image());
        let options = server_options(&config, limits.resolve().await);
        let service = Dispatch::new(state.clone());
        let clients = bound.handed_over().await;
        let server = Arc::new(Server::start(options, clients, service, stop.child_token())?);
        let mut tasks = maintenance::start(&state.partitions, &stop);
        tasks.push(maintenance::every(
            config.groups.retention_check_interval,
            &state.groups,
            &stop,
            Groups::expire,
        ));
        tasks.push(maintenance::every(AUDIT_PERIOD, &state.authorization.audit, &stop, Audit::end_period));
        tasks.push(tokio::spawn(listeners.follow(server.clone(), stop.clone())));
        tasks.extend(disk_monitor::start(&state.partitions, &assignments, &shell, &stop));
        tasks.push(shell.control.spawn(report_assignments));
        tasks.push(tokio::spawn(limits.follow(images, server.clone(), stop.clone())));
        tasks.push(tokio::spawn(reachable::warn_of_unknown_names(config.clone(), stop.clone())));
        let apply_image = reconcile(state.clone(), reconciler);
        let feed = follow((joined.feed, joined.followed), apply_image, publish, assignments, stop.clone());
        tasks.push(spawn_feed(&shell, feed));
        metrics_sources::connect(&shell, &state, &server, &handle);
        let heartbeats = serve(&lifecycle, heartbeats, &handle, &state).await?;
        tasks.extend(wanted_topics::create(&config.create_topics, &state.controller, &stop).await);
        Ok(Broker {
            state,
            replication,
            server,
            #[cfg(test)]
            addresses,
            coordinator: joined.coordinator,
            lifecycle,
            heartbeats,
            tasks,
            stop,
            _metadata_lock: joined.metadata_lock,
        })
    }

    /// The addresses that it listens on, in the order of the configured listeners.
    #[cfg(test)]
    pub(crate) fn addresses(&self) -> &[std::net::SocketAddr] {
        &self.addresses
    }

    /// Forgets inactive idempotent producers now. Normally a timer does this.
    #[cfg(test)]
    pub(crate) fn expire_producers(&self) {
        maintenance::expire_producers(&self.state.partitions);
    }

    /// Forgets inactive producers while there are more than `count_max`, and any producers beyond twice as many. Normally a timer does
    /// this.
    #[cfg(test)]
    pub(crate) fn bound_producers(&self, count_max: usize) {
        maintenance::bound_producers(&self.state.partitions, count_max);
    }

    /// Hands leadership over, stops accepting connections, finishes outstanding requests, then syncs and closes the logs.
    pub(crate) async fn stop(self) {
        if self.state.config.controlled_shutdown_enable {
            self.lifecycle.controlled_shutdown(&self.state.image()).await;
        }
        self.stop_at_once().await;
    }

    /// Has the controller elect other leaders immediately, after a fatal error. Uses none of the threads that a hanging disk may block.
    pub(crate) async fn resign(&self) {
        self.lifecycle.resign(&self.state.image()).await;
    }

    /// [`Broker::stop`] without handing leadership over, for use after a fatal error.
    pub(crate) async fn stop_at_once(self) {
        self.heartbeats.stop().await;
        self.stop.cancel();
        self.state.groups.stop();
        self.replication.stop();
        self.replication.stopped().await;
        for task in self.tasks {
            // The panic itself has been logged already.
            task.await.ok();
        }
        // A task that panicked may have leaked its reference. Then the server stops without being waited for.
        if let Some(server) = Arc::into_inner(self.server) {
            server.join().await;
        }
        self.state.groups.stopped().await;
        self.state.authorization.audit.end_period();
        let (state, epoch, coordinator) = (self.state, self.lifecycle.epoch(), self.coordinator);
        let closed = tokio::task::spawn_blocking(move || state.partitions.close(epoch));
        closed.await.expect("closing the logs does not panic");
        if let Some(coordinator) = coordinator {
            let stopped = tokio::task::spawn_blocking(move || coordinator.stop());
            if let Err(error) = stopped.await.expect("the stop of the coordinator does not panic") {
                tracing::error!(%error, "the embedded coordinator did not shut down cleanly");
            }
        }
    }
}

/// Parts of the broker that the metadata controls.
#[derive(Clone)]
struct Components {
    topics: Arc<Topics>,
    groups: Arc<Groups>,
    replication: Arc<Replication>,
    followers: Arc<Followers>,
    reconciler: Arc<Reconciler>,
    assignments: Arc<DirectoryAssignments>,
}

impl Components {
    fn new(
        config: &Arc<BrokerConfig>,
        joined: &JoinedCluster,
        images: &watch::Receiver<Arc<MetadataImage>>,
        shell: &Shell,
    ) -> anyhow::Result<Self> {
        let logs = &joined.logs;
        let topics = Arc::new(Topics::default());
        let (metrics, lifecycle) = (shell.metrics.clone(), joined.lifecycle.clone());
        let groups = Arc::new(Groups::new(config.groups.clone(), logs.clone(), metrics, lifecycle));
        let replication = replication(config, logs, images, joined.lifecycle.epoch())?;
        let (own, served, grouped) = (config.clone(), topics.clone(), groups.clone());
        let reconciler = Reconciler::new(own, served, logs.clone(), vec![grouped], replication.clone());
        let assignments = DirectoryAssignments::new(BrokerId(config.node_id), logs.clone(), topics.clone());
        let (followers, reconciler) = (Arc::default(), Arc::new(reconciler));
        Ok(Self { topics, groups, replication, followers, reconciler, assignments })
    }

    fn start_heartbeats(
        &self,
        config: &BrokerConfig,
        joined: &JoinedCluster,
        images: &watch::Receiver<Arc<MetadataImage>>,
        shell: &Shell,
    ) -> Heartbeats {
        let (logs, replication, health) =
            (joined.logs.clone(), self.replication.clone(), shell.health.clone());
        let (me, followers) = (BrokerId(config.node_id), self.followers.clone());
        let (topics, applied) = (self.topics.clone(), images.clone());
        let context = HeartbeatContext {
            handle: joined.handle.clone(),
            registration: joined.registration.subscribe(),
            image: images.clone(),
            offline_dirs: Box::new(move || logs.offline_ids()),
            on_registered: Box::new(move |epoch| replication.set_broker_epoch(epoch)),
            on_membership: Box::new(move |standing| health.set_membership(standing)),
            is_isolated: Box::new(move |silence_max| {
                let image = applied.borrow().clone();
                followers.are_gone(me, &image, &topics, silence_max)
            }),
            interval: config.heartbeat_interval,
            session: config.session_timeout,
        };
        joined.lifecycle.clone().start_heartbeats(context, &shell.control)
    }
}

/// Waits until this broker may lead, serves all its listeners, and its first users exist. Returns its heartbeats.
async fn serve(
    lifecycle: &Lifecycle,
    heartbeats: Heartbeats,
    handle: &CoordinatorHandle,
    state: &State,
) -> anyhow::Result<Heartbeats> {
    lifecycle.serve(state.controller.images()).await;
    let (image, me) = (state.image(), BrokerId(state.config.node_id));
    // Another broker that registered at the same time may have been missing from the metadata of the first check.
    if let Err(refused) = reachable::check_alone(&image, me, &state.config.inter_broker_listener) {
        // The next heartbeat would register it again.
        heartbeats.stop().await;
        reachable::withdraw(handle, &image, me).await;
        return Err(refused);
    }
    // Listeners that were added at run time have to serve, too.
    state.security.applied(image.index()).await;
    first_users::make(&state.config.first_users, state.controller.images(), handle).await?;
    for user in state.config.first_users.iter().filter(|user| state.authentication.is_reserved(&user.name)) {
        let name = &user.name;
        tracing::warn!(
            "ottla.first.users: {name} cannot log in, because this name is reserved for nodes: choose another"
        );
    }
    Ok(heartbeats)
}

fn state(
    config: &Arc<BrokerConfig>,
    shell: &Shell,
    parts: Components,
    controller: ControllerClient,
    logs: Arc<Logs>,
    cluster_id: String,
    listeners: &[Listener],
) -> Arc<State> {
    let authorization = Authorization::new(config);
    let slots = config.max_incremental_fetch_session_cache_slots;
    let session_bytes_max = config.by_memory(FETCH_SESSIONS_BYTES_MAX);
    let reserved = ReservedNames::new(config, listeners);
    let tls = parts.replication.tls().cloned();
    let security = Arc::new(ListenerSecurity::new(config, &logs, listeners, tls));
    let (config, metrics) = (config.clone(), shell.metrics.clone());
    let partitions = Partitions {
        config: config.clone(),
        metrics,
        topics: parts.topics,
        logs,
        images: controller.images(),
    };
    Arc::new(State {
        controller,
        groups: parts.groups,
        followers: parts.followers,
        sessions: FetchSessions::new(slots, session_bytes_max, first_session_id()),
        early_batches: EarlyBatches::default(),
        old_clients: OldClients::default(),
        work_queues: WorkQueues::default(),
        producer_ids: ProducerIds::default(),
        metrics: shell.metrics.clone(),
        cluster_id,
        authentication: Arc::new(Authentication::new(&config.sasl, reserved, authorization.audit.clone())),
        authorization,
        security,
        partitions: Arc::new(partitions),
        config,
    })
}

fn replication(
    config: &BrokerConfig,
    logs: &Logs,
    images: &watch::Receiver<Arc<MetadataImage>>,
    broker_epoch: i64,
) -> anyhow::Result<Arc<Replication>> {
    let (me, listener) = (BrokerId(config.node_id), config.inter_broker_listener.clone());
    let credentials = credentials(config)?;
    let (outbox, images) = (logs.outbox.clone(), images.clone());
    let replication = Replication::new(config.replication, me, listener, credentials, outbox, images);
    replication.set_broker_epoch(broker_epoch);
    Ok(replication)
}

/// Receives the previous image, the new one, and the difference between them.
type OnImage = dyn Fn(&MetadataImage, &MetadataImage, &MetadataDelta) + Send + Sync;

/// Returns what is done with each new image: its changes are counted and applied to the partitions.
fn reconcile(state: Arc<State>, reconciler: Arc<Reconciler>) -> Arc<OnImage> {
    let me = BrokerId(state.config.node_id);
    Arc::new(move |before, image, delta| {
        state.metrics.replication.count(before, image, delta, me);
        reconciler.apply(image, delta);
    })
}

/// Creates all topics and partitions that the image assigns to this broker.
async fn apply_full_image(reconciler: &Arc<Reconciler>, image: &Arc<MetadataImage>) -> anyhow::Result<()> {
    let (reconciler, image) = (reconciler.clone(), image.clone());
    let apply = move || reconciler.apply(&image, &MetadataDelta::everything(&image));
    tokio::task::spawn_blocking(apply).await.context("applying the metadata panicked")
}

/// Sets aside partitions that the metadata does not know, and recovers those that were not closed cleanly.
async fn recover(
    config: &BrokerConfig,
    topics: &Arc<Topics>,
    logs: &Arc<Logs>,
    image: &Arc<MetadataImage>,
) -> anyhow::Result<()> {
    let me = BrokerId(config.node_id);
    let threads = DynamicConfig::resolve(config, image).recovery_threads_per_dir;
    let (topics, logs, image) = (topics.clone(), logs.clone(), image.clone());
    let work = move || {
        recovery::set_aside_strays(&logs, &image, me);
        logs.tell_moved(&image, me);
        recovery::run(&topics, &logs, &image, threads);
    };
    tokio::task::spawn_blocking(work).await.context("recovery panicked")
}

/// Follows the metadata feed until the stop. Every image is published after the broker has applied it.
async fn follow(
    (mut feed, mut followed): (MetadataFeed, ImageReplica),
    apply_image: Arc<OnImage>,
    publish: watch::Sender<Arc<MetadataImage>>,
    assignments: Arc<DirectoryAssignments>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let publish = Arc::new(publish);
    loop {
        // Both branches are cancel-safe: an entry that was not taken stays in the feed.
        let entries = tokio::select! {
            entries = feed.next() => entries?,
            () = stop.cancelled() => return Ok(()),
        };
        let (image, delta) = followed.apply(&entries)?;
        if !delta.features_changed.is_empty() {
            Features::known().check(&image)?;
        }
        let image = Arc::new(image);
        let (apply_image, publish, assignments) = (apply_image.clone(), publish.clone(), assignments.clone());
        let applied = move || {
            let before = publish.borrow().clone();
            apply_image(&before, &image, &delta);
            publish.send_replace(image.clone());
            // After the image is published: `DirectoryAssignments::look_for_shortage` reads the latest published one, and must not
            // overwrite this with an older state.
            assignments.update(&image, &delta);
        };
        tokio::task::spawn_blocking(applied).await?;
    }
}

/// Runs the metadata feed on the control runtime. If it fails, the process ends.
fn spawn_feed(
    shell: &Shell,
    feed: impl Future<Output = anyhow::Result<()>> + Send + 'static,
) -> JoinHandle<()> {
    let shutdown = shell.shutdown.clone();
    shell.control.spawn(async move {
        if let Err(error) = feed.await {
            shutdown.request(Reason::Fatal(format!("the metadata feed ended: {error:#}")));
        }
    })
}

fn server_options(config: &BrokerConfig, connections: server::ConnectionLimits) -> ServerOptions {
    ServerOptions {
        request_bytes_max: config.socket.request_max_bytes as usize,
        queued_request_bytes_max: Some(config.queued_max_request_bytes),
        idle_max: config.connections_idle_max,
        drain_max: DRAIN_MAX,
        connections,
        ..Default::default()
    }
}

/// Session ids start at a random number, so that a session of the previous process is not mistaken for a current one.
fn first_session_id() -> i32 {
    let Uuid([a, b, c, d, ..]) = random::id();
    i32::from_be_bytes([a & 0x7f, b, c, d])
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_cluster::image::MetadataRecord;
    use ottla_coordinator::{OTTLA_FEATURE, OTTLA_FEATURE_LEVEL, RemoteOptions};
    use ottla_protocol::generated::fetch_metadata::{FetchMetadataResponse, MetadataEntry};
    use ottla_protocol::generated::records::FeatureLevelRecord;
    use ottla_protocol::generated::{ApiKey, RequestHeader, ResponseHeader};
    use ottla_protocol::wire::{Reader, Writer};
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_transport::server::{ConnectionInfo, ListenerOptions, Reply, Service};

    use super::*;
    use crate::disks::logs::fixtures;
    use crate::disks::logs::fixtures::DIRECTORY;
    use crate::startup::joining::catch_up;

    /// A coordinator of a later release, whose metadata has a feature level that this program does not know.
    struct Later;

    impl Service for Later {
        fn call(&self, _: &Arc<ConnectionInfo>, request: Bytes) -> Reply {
            let feature_level = OTTLA_FEATURE_LEVEL + 1;
            let level =
                FeatureLevelRecord { name: OTTLA_FEATURE.into(), feature_level, ..Default::default() };
            let records = vec![MetadataRecord::from(level).encode().unwrap()];
            let entries = vec![MetadataEntry { records, ..Default::default() }];
            let key = ApiKey::FetchMetadata;
            let asked = RequestHeader::read(&mut Reader::new(request), key.request_header_version(0));
            let header = ResponseHeader { correlation_id: asked.correlation_id, ..Default::default() };
            let mut writer = Writer::new();
            header.write(&mut writer, key.response_header_version(0));
            FetchMetadataResponse { entries, ..Default::default() }.write(&mut writer, 0);
            Reply::bytes(writer.finish_bytes().unwrap())
        }
    }

    fn later_cluster() -> CoordinatorHandle {
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(&ListenerOptions::new("CONTROLLER", any)).unwrap();
        let address = listener.local_address().to_string();
        let (options, stop) = (ServerOptions::default(), CancellationToken::new());
        Server::start(options, vec![listener], Arc::new(Later), stop).unwrap();
        CoordinatorHandle::remote(RemoteOptions::new(vec![address], "broker-1".to_owned()))
    }

    #[tokio::test]
    async fn a_broker_does_not_join_a_cluster_of_a_level_that_it_does_not_know() {
        let refused = catch_up(&later_cluster(), 0).await.unwrap_err().to_string();
        assert!(refused.contains("it is too old"), "{refused}");
    }

    #[tokio::test]
    async fn a_broker_ends_when_its_cluster_comes_to_a_level_that_it_does_not_know() {
        let logs = fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]);
        let assignments = DirectoryAssignments::new(BrokerId(1), logs, Arc::default());
        let apply_image: Arc<OnImage> = Arc::new(|_, _, _| panic!("the broker continues"));
        let followed = (later_cluster().feed(0), ImageReplica::default());
        let (publish, stop) = (watch::Sender::new(Arc::default()), CancellationToken::new());
        let ended = follow(followed, apply_image, publish, assignments, stop).await.unwrap_err().to_string();
        assert!(ended.contains("it is too old"), "{ended}");
    }
}
