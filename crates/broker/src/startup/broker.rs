//! Starts and stops all parts of a broker.

use std::sync::Arc;

use anyhow::Context;
use ottla_broker_clients::admission::connection_limits::ConnectionLimits;
use ottla_broker_clients::admission::quotas::Quotas;
use ottla_broker_clients::admission::work_queues::WorkQueues;
use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::observations::Observations;
use ottla_broker_clients::observations::errors::Errors;
use ottla_broker_clients::observations::history::History;
use ottla_broker_clients::observations::writers::Writers;
use ottla_broker_clients::security::authorization;
use ottla_broker_clients::security::authorization::Authorization;
use ottla_broker_clients::shell::Shell;
use ottla_broker_coordination::limits::DRAIN_MAX;
use ottla_broker_coordination::peers::Peers;
use ottla_broker_coordination::shards::groups::Groups;
use ottla_broker_coordination::shards::share_state::ShareStates;
use ottla_broker_coordination::shards::transactions::Transactions;
use ottla_broker_coordination::share::cache::SharePartitions;
use ottla_broker_coordination::share::high_watermarks::HighWatermarks;
use ottla_broker_coordination::share::jobs::ShareJobs;
use ottla_broker_coordination::share::persister::Persister;
use ottla_broker_coordination::transactions::markers::{self, LocalMarkers};
use ottla_broker_coordination::transactions::verification::Verifier;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::config::effective::{DynamicConfig, warn_of_ignored};
use ottla_broker_node::limits::{FETCH_SESSIONS_BYTES_MAX, OBSERVATIONS_BYTES_MAX};
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_node::membership::lifecycle::{HeartbeatContext, Heartbeats, Lifecycle};
use ottla_broker_node::membership::producer_ids::ProducerIds;
use ottla_broker_node::membership::reachable;
use ottla_broker_records::api::dispatch::Dispatch;
use ottla_broker_records::api::old_clients::OldClients;
use ottla_broker_records::api::readmission::Readmissions;
use ottla_broker_records::api::records::early_batches::EarlyBatches;
use ottla_broker_records::api::records::fetch_sessions::FetchSessions;
use ottla_broker_records::api::redirects::Redirects;
use ottla_broker_records::api::relay::Relay;
use ottla_broker_records::api::state::State;
use ottla_broker_records::api::zones::Zones;
use ottla_broker_replicas::disks::logs::Logs;
use ottla_broker_replicas::disks::observer::LogObserver;
use ottla_broker_replicas::partitions::Partitions;
use ottla_broker_replicas::partitions::condition::ConditionMonitor;
use ottla_broker_replicas::partitions::directory_assignments::DirectoryAssignments;
use ottla_broker_replicas::partitions::reconciler::Reconciler;
use ottla_broker_replicas::partitions::replication::Replication;
use ottla_broker_replicas::partitions::replication::clock::steady_ms;
use ottla_broker_replicas::partitions::stalls::{STALL_SAMPLE_PERIOD, Stalls};
use ottla_broker_replicas::partitions::tiering::Remote;
use ottla_broker_replicas::partitions::tiering::reads::TieredReads;
use ottla_broker_replicas::partitions::topics::Topics;
use ottla_broker_replicas::partitions::{
    disk_monitor, hanging_disks, maintenance, mover, recovery, standing, tiering,
};
use ottla_broker_services::audit_topic::AuditTopic;
use ottla_broker_services::faults::Faults;
use ottla_broker_services::registry::SchemaRegistry;
use ottla_broker_services::registry::http::BoundRegistry;
use ottla_broker_services::security::authentication::{
    Authentication, ReservedNames, check_kerberos, check_key_files,
};
use ottla_broker_services::security::listener_reconciler::{ListenerParts, ListenerReconciler};
use ottla_broker_services::security::listener_security::ListenerSecurity;
use ottla_cluster::features::Features;
use ottla_cluster::image::{MetadataDelta, MetadataImage};
use ottla_coordinator::{Coordinator, CoordinatorHandle, ImageReplica, MetadataFeed};
use ottla_process::audit::{AUDIT_PERIOD, Audit};
use ottla_process::random;
use ottla_process::shutdown::Reason;
use ottla_protocol::generated::broker_registration::BrokerRegistrationRequest;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::directory::LockedDirectory;
use ottla_storage::files::Files;
use ottla_transport::server::{Listener, Server, ServerOptions};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::api::table::ROUTES;
use crate::limits::{
    EARLY_EXPIRY_PERIOD, FETCH_SESSIONS_SWEEP_PERIOD, OBSERVATION_SWEEP_PERIOD, QUOTA_SWEEP_PERIOD,
    SHARE_STATE_SWEEP_PERIOD, SHARE_SWEEP_PERIOD,
};
use crate::startup::faults::FaultControl;
use crate::startup::joining::{BoundListeners, check_place, credentials, join};
use crate::startup::metrics_sources;
use crate::startup::{first_users, wanted_topics};

/// A running broker.
pub(crate) struct Broker {
    state: Arc<State>,
    server: Arc<Server>,
    addresses: Vec<std::net::SocketAddr>,
    coordinator: Option<Coordinator>,
    lifecycle: Arc<Lifecycle>,
    heartbeats: Heartbeats,
    tasks: Vec<JoinHandle<()>>,
    stop: CancellationToken,
    metadata_lock: Option<LockedDirectory>,
}

impl Broker {
    pub(crate) fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// Joins the cluster (of this node alone by default), recovers the logs and starts the listeners. When it returns, requests are served
    /// and this broker may lead.
    ///
    /// # Errors
    /// Anything that keeps the broker from serving, such as a directory or port that is in use.
    pub(crate) async fn start_on(
        mut config: BrokerConfig,
        shell: Shell,
        files: Arc<dyn Files>,
    ) -> anyhow::Result<Broker> {
        check_config(&config).await?;
        // Ports first: a second broker on the same port ends before it has touched any data.
        let mut bound = BoundListeners::new(&config)?;
        let registry = BoundRegistry::new(&config, &bound.clients)?;
        let joined = join(&mut config, &files, &mut bound, &shell).await?;
        let config = Arc::new(config);
        let addresses = bound.clients.iter().map(Listener::local_address).collect();
        let image = Arc::new(joined.followed.image().clone());
        let (publish, images) = watch::channel(image.clone());
        let (me, handle, lifecycle) = (BrokerId(config.node_id), joined.handle, joined.lifecycle);
        let controller = ControllerClient::new(
            handle.clone(),
            images.clone(),
            me.0,
            lifecycle.clone(),
            shell.shutdown.clone(),
        );
        let (state, reconciler) = assemble(
            &config,
            &shell.metrics,
            joined.logs,
            controller,
            &lifecycle,
            joined.cluster_id,
            &bound.clients,
        )?;
        let Partitions { logs, topics, replication, .. } = &*state.partitions;
        logs.clock.start(image.brokers().filter(|broker| broker.id != me).count());
        let assignments = DirectoryAssignments::new(me, logs.clone(), topics.clone());

        let condition = ConditionMonitor::new(state.partitions.clone());
        let context =
            heartbeat_context(&state, &shell, &handle, joined.registration.subscribe(), condition.clone());
        let heartbeats = lifecycle.clone().start_heartbeats(context, &shell.control);

        recover(&state, reconciler.clone()).await?;
        assignments.update(&image, &MetadataDelta::everything(&image));

        let listeners = ListenerReconciler::new(
            listener_parts(&state),
            &mut bound.clients,
            joined.controllers,
            joined.registration,
        );
        authorization::check(&config, state.image().acls(), &bound.clients);
        warn_of_ignored(me, &MetadataImage::default(), &image);
        state.security.watch_certificate(images.clone(), &shell.health);
        replication.start(Arc::new(state.controller.clone()), topics.clone());
        let limits = ConnectionLimits::new(&config, &state.image());
        let stop = CancellationToken::new();
        let pause = wanted_topics::pause(&config, &state.controller).await;
        let server = start_server(&state, bound, &limits, &stop).await?;

        let mut tasks = start_maintenance(&state, &stop);
        tasks.push(tokio::spawn(listeners.follow(server.clone(), stop.clone())));
        tasks.push(tokio::spawn(condition.run(stop.clone())));
        tasks.push(shell.control.spawn(standing::run(
            state.partitions.clone(),
            lifecycle.clone(),
            stop.clone(),
        )));
        tasks.extend(start_disk_tasks(&state, &shell, &assignments, &handle, &lifecycle, &stop));
        tasks.push(tokio::spawn(limits.follow(images, server.clone(), stop.clone())));
        tasks.push(tokio::spawn(reachable::warn_of_unknown_names(config.clone(), stop.clone())));
        let apply = metadata_applier(&state, reconciler, assignments, server.clone(), publish);
        let (feed, shutdown) =
            (follow(joined.feed, joined.followed, stop.clone(), apply), shell.shutdown.clone());
        tasks.push(shell.control.spawn(async move {
            if let Err(error) = feed.await {
                shutdown.request(Reason::Fatal(format!("the metadata feed ended: {error:#}")));
            }
        }));
        metrics_sources::connect(&shell, &state, &server, &handle);

        lifecycle.serve(state.controller.images()).await;
        let image = state.image();
        // Another broker that registered at the same time may have been missing from the metadata of the first check.
        if let Err(refused) = check_place(&config, &image) {
            // The next heartbeat would register it again.
            heartbeats.stop().await;
            reachable::withdraw(&handle, &image, me).await;
            return Err(refused);
        }
        state.audit_topic.start(handle.clone()).await;
        state.faults.catch_up().await;
        // Listeners that were added at run time have to serve, too.
        state.security.applied(image.index()).await;
        create_first_users(&state, &handle).await?;
        tasks.extend(wanted_topics::create(&config, &state.controller, pause, &stop).await);
        if let Some(registry) = registry {
            let address = registry.serve(&state.registry, state.authentication.clone());
            shell.registry_address.get_or_init(|| address);
        }
        Ok(Broker {
            state,
            server,
            addresses,
            coordinator: joined.coordinator,
            lifecycle,
            heartbeats,
            tasks,
            stop,
            metadata_lock: joined.metadata_lock,
        })
    }

    /// `main` is the runtime on which it was started.
    pub(super) fn fault_control(&self, main: &tokio::runtime::Handle) -> FaultControl {
        FaultControl::new(&self.state, main)
    }

    /// The addresses that it listens on, in the order of the configured listeners.
    pub(crate) fn addresses(&self) -> &[std::net::SocketAddr] {
        &self.addresses
    }

    #[cfg(test)]
    pub(crate) fn transactions(&self) -> (Arc<Transactions>, Arc<MetadataImage>) {
        (self.state.transactions.clone(), self.state.image())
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
        maintenance::producers::bound(&self.state.partitions, count_max);
    }

    /// Hands leadership over, stops accepting connections, finishes outstanding requests, then syncs and closes the logs.
    pub(crate) async fn stop(self) {
        if self.state.config.controlled_shutdown_enable {
            // After the handover, the audit topic may have too few replicas.
            self.state.audit_topic.flush().await;
            self.lifecycle.controlled_shutdown(self.state.controller.images()).await;
            self.state.relay.links.drain().await;
        }
        self.stop_at_once().await;
    }

    /// Runs [`Broker::stop`] on the `main` runtime, and gives it up if a disk hangs meanwhile. The next start then recovers the logs.
    pub(crate) async fn stop_unless_hung(self, main: &tokio::runtime::Handle) -> anyhow::Result<()> {
        let partitions = self.state.partitions.clone();
        // Both branches are cancel-safe: the task continues until its runtime ends.
        tokio::select! {
            stopped = main.spawn(self.stop()) => stopped.context("the stop of the broker panicked"),
            why = hanging_disks::hung(&partitions) => anyhow::bail!(why),
        }
    }

    /// Has the controller elect other leaders immediately, after a fatal error. Uses none of the threads that a hanging disk may block.
    pub(crate) async fn resign(&self) {
        self.lifecycle.resign(&self.state.image()).await;
    }

    /// [`Broker::stop`] without handing leadership over: after a fatal error, or if no other broker could take it.
    pub(crate) async fn stop_at_once(mut self) {
        self.state.audit_topic.flush().await;
        let (state, lifecycle, coordinator) =
            (self.state.clone(), self.lifecycle.clone(), self.coordinator.take());
        let _metadata_lock = self.end_tasks().await;
        state.audit_topic.close().await;
        let closed = tokio::task::spawn_blocking(move || state.partitions.close(lifecycle.epoch()));
        closed.await.expect("closing the logs does not panic");
        if let Some(coordinator) = coordinator {
            let stopped = tokio::task::spawn_blocking(move || coordinator.stop());
            if let Err(error) = stopped.await.expect("the stop of the coordinator does not panic") {
                tracing::error!(%error, "the embedded coordinator did not shut down cleanly");
            }
        }
    }

    /// Ends as by SIGKILL, in a process that lives on: connections drop without their responses, no node is told, and no log is closed.
    pub(crate) async fn kill(mut self) {
        self.server.abort();
        if let Some(coordinator) = self.coordinator.take() {
            tokio::task::spawn_blocking(move || coordinator.kill())
                .await
                .expect("the coordinator does not panic");
        }
        let partitions = self.state.partitions.clone();
        let _metadata_lock = self.end_tasks().await;
        tokio::task::spawn_blocking(move || partitions.abandon())
            .await
            .expect("ending the syncs does not panic");
    }

    /// Returns the lock of the metadata's directory, which has to outlast the coordinator.
    async fn end_tasks(self) -> Option<LockedDirectory> {
        self.heartbeats.stop().await;
        self.stop.cancel();
        self.state.groups.stop();
        self.state.transactions.stop();
        self.state.share_states.stop();
        self.state.partitions.replication.stop();
        self.state.peers.stop().await;
        self.state.partitions.tiered_reads.stop().await;
        self.state.partitions.replication.stopped().await;
        for task in self.tasks {
            // The panic itself has been logged already.
            task.await.ok();
        }
        // A task that panicked may have leaked its reference. Then the server stops without being waited for.
        if let Some(server) = Arc::into_inner(self.server) {
            server.join().await;
        }
        self.state.groups.stopped().await;
        self.state.transactions.stopped().await;
        self.state.share_states.stopped().await;
        self.metadata_lock
    }
}

/// Checks the files that the configuration refers to, and warns about settings that have no effect.
async fn check_config(config: &BrokerConfig) -> anyhow::Result<()> {
    config.replication.warn_of_selector();
    check_key_files(&config.sasl).await?;
    check_kerberos(&config.sasl).await?;
    config.registry.warn_of_kerberos(&config.sasl);
    Ok(())
}

/// Connects the heartbeats to the parts that they report on or notify.
fn heartbeat_context(
    state: &State,
    shell: &Shell,
    handle: &CoordinatorHandle,
    registration: watch::Receiver<BrokerRegistrationRequest>,
    condition: Arc<ConditionMonitor>,
) -> HeartbeatContext {
    let (config, partitions) = (&state.config, state.partitions.clone());
    let (logs, replication, health) =
        (partitions.logs.clone(), partitions.replication.clone(), shell.health.clone());
    let clock = logs.clock.clone();
    HeartbeatContext {
        handle: handle.clone(),
        registration,
        image: state.controller.images(),
        offline_dirs: Box::new(move || logs.offline_ids()),
        condition: Box::new(move || condition.heartbeat()),
        on_peer_times: Box::new(move |times_ms, confirmed_ms| clock.compare(&times_ms, confirmed_ms)),
        on_registered: Box::new(move |epoch| replication.set_broker_epoch(epoch)),
        on_membership: Box::new(move |membership| health.set_membership(membership)),
        has_stale_leaders: Box::new(move || standing::has_stale_leaders(&partitions.topics)),
        interval: config.heartbeat_interval,
        session: config.session_timeout,
    }
}

/// Creates the partitions and recovers their logs, then starts the coordinators that load state from them.
async fn recover(state: &State, reconciler: Arc<Reconciler>) -> anyhow::Result<()> {
    let (partitions, me) = (state.partitions.clone(), BrokerId(state.config.node_id));
    let recover = move || {
        let (Partitions { config, logs, topics, .. }, image) = (&*partitions, partitions.image());
        reconciler.apply(&image, &MetadataDelta::everything(&image));
        recovery::set_aside_strays(logs, &image, me);
        logs.tell_moved(&image, me);
        let threads = DynamicConfig::resolve(config, &image).recovery_threads_per_dir;
        recovery::run(topics, logs, &image, threads, config.producers_max());
    };
    tokio::task::spawn_blocking(recover).await.context("recovery panicked")?;
    state.groups.start();
    state.transactions.start();
    state.share_states.start();
    Ok(())
}

fn listener_parts(state: &State) -> Arc<ListenerParts> {
    Arc::new(ListenerParts {
        config: state.config.clone(),
        images: state.controller.images(),
        security: state.security.clone(),
        authentication: state.authentication.clone(),
    })
}

/// Stops rejecting connections on the bound listeners and serves requests on them.
async fn start_server(
    state: &Arc<State>,
    bound: BoundListeners,
    limits: &ConnectionLimits,
    stop: &CancellationToken,
) -> anyhow::Result<Arc<Server>> {
    let config = &state.config;
    let options = ServerOptions {
        request_bytes_max: config.socket.request_max_bytes as usize,
        queued_request_bytes_max: Some(config.queued_max_request_bytes),
        idle_max: config.connections_idle_max,
        drain_max: DRAIN_MAX,
        connections: limits.resolve().await,
        ..Default::default()
    };
    let service = Arc::new(Dispatch::new(&ROUTES, state.clone()));
    let clients = bound.handed_over().await;
    Ok(Arc::new(Server::start(options, clients, service, stop.child_token())?))
}

/// Starts the periodic work: log maintenance, uploads, and the expiry of state that is kept for clients.
fn start_maintenance(state: &Arc<State>, stop: &CancellationToken) -> Vec<JoinHandle<()>> {
    use maintenance::every;
    let mut tasks = maintenance::start(&state.partitions, stop);
    tasks.extend(tiering::start(&state.partitions, &state.controller, stop));
    state.registry.start_uploading();
    tasks.extend([
        every(state.config.groups.retention_check_interval, state, stop, |state| {
            state.groups.expire(&state.high_watermarks);
        }),
        every(EARLY_EXPIRY_PERIOD, &state.groups, stop, Groups::evict_idle),
        every(EARLY_EXPIRY_PERIOD, &state.transactions, stop, Transactions::expire_early),
        every(SHARE_STATE_SWEEP_PERIOD, &state.share_persister, stop, Persister::remove_deleted_topics),
        every(SHARE_SWEEP_PERIOD, &state.share_partitions, stop, SharePartitions::sweep),
        every(STALL_SAMPLE_PERIOD, &state.partitions, stop, |it| it.sample_stalls(steady_ms())),
        every(QUOTA_SWEEP_PERIOD, &state.quotas, stop, Quotas::sweep),
        every(FETCH_SESSIONS_SWEEP_PERIOD, state, stop, |state| {
            state.sessions.sweep(std::time::Instant::now());
        }),
        every(OBSERVATION_SWEEP_PERIOD, &state.observations, stop, Observations::sweep),
        every(OBSERVATION_SWEEP_PERIOD, &state.errors, stop, Errors::sweep),
        every(OBSERVATION_SWEEP_PERIOD, &state.writers, stop, Writers::sweep),
        every(OBSERVATION_SWEEP_PERIOD, &state.metrics, stop, |metrics| metrics.zones.sweep()),
        tokio::spawn(state.partitions.history.clone().run(stop.clone())),
        every(AUDIT_PERIOD, &state.authorization.audit, stop, Audit::end_period),
    ]);
    tasks
}

/// Starts the tasks that monitor the log directories, move logs between them and report where each log is.
fn start_disk_tasks(
    state: &State,
    shell: &Shell,
    assignments: &Arc<DirectoryAssignments>,
    handle: &CoordinatorHandle,
    lifecycle: &Arc<Lifecycle>,
    stop: &CancellationToken,
) -> Vec<JoinHandle<()>> {
    let mut tasks = Vec::from_iter(disk_monitor::start(&state.partitions, assignments, handle, shell, stop));
    let hangs = hanging_disks::run(
        state.partitions.clone(),
        lifecycle.clone(),
        handle.clone(),
        shell.clone(),
        stop.clone(),
    );
    tasks.push(shell.control.spawn(hangs));
    tasks.push(tokio::spawn(mover::run(state.partitions.clone(), assignments.clone(), stop.clone())));
    tasks.push(shell.control.spawn(assignments.clone().run(handle.clone(), lifecycle.clone(), stop.clone())));
    tasks
}

/// Returns the function that applies a metadata change to the running broker and publishes the new image.
fn metadata_applier(
    state: &State,
    reconciler: Arc<Reconciler>,
    assignments: Arc<DirectoryAssignments>,
    server: Arc<Server>,
    publish: watch::Sender<Arc<MetadataImage>>,
) -> impl Fn(Arc<MetadataImage>, MetadataDelta) + Send + Sync + use<> {
    let (me, metrics, quotas) = (BrokerId(state.config.node_id), state.metrics.clone(), state.quotas.clone());
    let authentication = state.authentication.clone();
    move |image, delta| {
        let before = publish.borrow().clone();
        metrics.replication.count(&before, &image, &delta, me);
        warn_of_ignored(me, &before, &image);
        reconciler.apply(&image, &delta);
        if quotas.update(image.client_quotas()) {
            // Debts stay, so that a client whose own quota is the same is muted again by its next request.
            server.unmute_all();
        }
        publish.send_replace(image.clone());
        authentication.revoke_scram_logins(&server, &delta.credentials_removed);
        // After the image is published: `DirectoryAssignments::look_for_shortage` reads the latest published one, and must not
        // overwrite this with an older state.
        assignments.update(&image, &delta);
    }
}

async fn create_first_users(state: &State, handle: &CoordinatorHandle) -> anyhow::Result<()> {
    let users = &state.config.first_users;
    first_users::make(users, state.controller.images(), handle).await?;
    for user in users.iter().filter(|user| state.authentication.is_reserved(&user.name)) {
        let name = &user.name;
        tracing::warn!(
            "ottla.first.users: {name} cannot log in, because this name is reserved for nodes: choose another"
        );
    }
    Ok(())
}

/// Puts the parts of a broker together. Of their tasks and threads, only the committers and the writer of markers run yet.
pub(crate) fn assemble(
    config: &Arc<BrokerConfig>,
    metrics: &Arc<Metrics>,
    logs: Arc<Logs>,
    controller: ControllerClient,
    lifecycle: &Arc<Lifecycle>,
    cluster_id: String,
    listeners: &[Listener],
) -> anyhow::Result<(Arc<State>, Arc<Reconciler>)> {
    let observer = LogObserver::start(logs.clone(), metrics.clone())?;
    let (me, listener) = (BrokerId(config.node_id), config.inter_broker_listener.clone());
    let replication = Replication::new(
        config.replication.clone(),
        me,
        listener,
        credentials(config)?,
        observer.clone(),
        controller.images(),
        metrics.clone(),
    );
    replication.set_broker_epoch(lifecycle.epoch());
    let history = History::new(config.history_bytes_max, controller.images(), &metrics.budgets);
    let groups = Arc::new(Groups::new(
        config.groups.clone(),
        history.clone(),
        controller.images(),
        logs.clone(),
        metrics.clone(),
    ));
    let (transactions, attempts) =
        Transactions::new(config.transactions.clone(), logs.clone(), metrics.clone());
    let transactions = Arc::new(transactions);
    let share_states = Arc::new(ShareStates::new(config, history.clone(), logs.clone(), &metrics.budgets));
    let topics = Arc::new(Topics::default());
    let reconciler = Reconciler::new(
        config.clone(),
        topics.clone(),
        observer.clone(),
        vec![groups.clone(), transactions.clone(), share_states.clone()],
        replication.clone(),
    );
    let security = Arc::new(ListenerSecurity::new(config, &logs, listeners, replication.tls().cloned()));
    let observations = Observations::new(config.by_memory(OBSERVATIONS_BYTES_MAX), &metrics.budgets);
    let authorization = Authorization::new(config, observations.clone());
    let (reserved, errors) = (ReservedNames::new(config, listeners), Errors::new(metrics));
    let authentication = Authentication::new(config, reserved, authorization.audit.clone(), errors.clone());
    let slots = config.max_incremental_fetch_session_cache_slots;
    let remote = Remote::new(config, &cluster_id, metrics);
    let partitions = Arc::new(Partitions {
        config: config.clone(),
        metrics: metrics.clone(),
        history,
        topics,
        logs,
        observer,
        replication,
        stalls: Stalls::default(),
        tiered_reads: TieredReads::new(config, metrics, remote.clone(), controller.images()),
        remote,
        images: controller.images(),
    });
    let peers = Peers::new(partitions.replication.clone());
    let markers = Arc::new(LocalMarkers { partitions: partitions.clone(), groups: groups.clone() });
    markers::start(me, markers.clone(), transactions.clone(), controller.clone(), &peers, attempts);
    let share_persister =
        Persister::new(partitions.clone(), controller.clone(), share_states.clone(), &peers);
    let share_partitions =
        SharePartitions::new(partitions.clone(), share_persister.clone(), peers.clone(), controller.clone());
    let (audit, id) = (authorization.audit.clone(), cluster_id.clone());
    let registry =
        SchemaRegistry::new(partitions.clone(), controller.clone(), groups.clone(), peers.clone(), audit, id);
    let state = State {
        zones: Zones::new(partitions.clone()),
        relay: Relay::start(&partitions, &peers, &cluster_id),
        registry,
        audit_topic: AuditTopic::new(
            partitions.clone(),
            controller.clone(),
            peers.clone(),
            authorization.audit.clone(),
        ),
        faults: Faults::new(partitions.clone(), peers.clone()),
        share_jobs: ShareJobs {
            partitions: partitions.clone(),
            groups: groups.clone(),
            persister: share_persister.clone(),
            peers: peers.clone(),
        },
        high_watermarks: HighWatermarks::new(partitions.clone(), peers.clone()),
        share_states,
        share_persister,
        verifier: Verifier::new(me, transactions.clone(), peers.clone()),
        markers,
        peers,
        controller,
        groups,
        transactions,
        followers: Arc::default(),
        redirects: Redirects::default(),
        readmissions: Readmissions::default(),
        sessions: FetchSessions::new(
            slots,
            config.budget(FETCH_SESSIONS_BYTES_MAX),
            first_session_id(),
            metrics.clone(),
        ),
        share_partitions,
        early_batches: EarlyBatches::default(),
        old_clients: OldClients::default(),
        observations,
        errors,
        writers: Writers::new(&metrics.budgets),
        quotas: Quotas::new(config.quotas.clone(), partitions.image().client_quotas(), metrics.clone()),
        work_queues: WorkQueues::default(),
        producer_ids: ProducerIds::default(),
        metrics: metrics.clone(),
        cluster_id,
        authentication: Arc::new(authentication),
        authorization,
        security,
        partitions,
        config: config.clone(),
    };
    Ok((Arc::new(state), Arc::new(reconciler)))
}

/// Follows the metadata feed until the stop, and has each image applied on a blocking thread.
async fn follow(
    mut feed: MetadataFeed,
    mut followed: ImageReplica,
    stop: CancellationToken,
    apply: impl Fn(Arc<MetadataImage>, MetadataDelta) + Send + Sync + 'static,
) -> anyhow::Result<()> {
    let apply = Arc::new(apply);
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
        let apply = apply.clone();
        tokio::task::spawn_blocking(move || apply(Arc::new(image), delta)).await?;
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
    use ottla_transport::server::{ConnectionInfo, ListenerOptions, Reply, Service};

    use super::*;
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
        let (mut followed, mut feed) = (ImageReplica::default(), later_cluster().feed(0));
        let refused = catch_up(&mut followed, &mut feed, 0).await.unwrap_err().to_string();
        assert!(refused.contains("it is too old"), "{refused}");
    }

    #[tokio::test]
    async fn a_broker_ends_when_its_cluster_comes_to_a_level_that_it_does_not_know() {
        let (feed, stop) = (later_cluster().feed(0), CancellationToken::new());
        let ended = follow(feed, ImageReplica::default(), stop, |_, _| panic!("the broker continues"));
        let ended = ended.await.unwrap_err().to_string();
        assert!(ended.contains("it is too old"), "{ended}");
    }
}
