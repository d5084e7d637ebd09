//! Joins the cluster at the start: binds listeners, locks and opens log directories, starts the embedded coordinator or connects to remote
//! ones, gets the cluster's id, registers the broker, and reads the metadata up to the registration.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use ottla_broker_clients::limits::descriptor_capacity;
use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::security::authorization;
use ottla_broker_clients::shell::Shell;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::config::Listener as Configured;
use ottla_broker_node::limits::WAIT_NOTICE_INTERVAL;
use ottla_broker_node::membership::lifecycle::Lifecycle;
use ottla_broker_node::membership::reachable;
use ottla_broker_node::membership::registration;
use ottla_broker_node::membership::registration::RetryDelay;
use ottla_broker_node::membership::stale_directories;
use ottla_broker_replicas::disks::directories::{LockedDirectories, OpenDirectories};
use ottla_broker_replicas::disks::logs::Logs;
use ottla_broker_services::security::listener_security::bind;
use ottla_cluster::features::{Features, needs_migration};
use ottla_cluster::image::{MetadataImage, Resource};
use ottla_coordinator::{
    ControllerListeners, Coordinator, CoordinatorHandle, CoordinatorOptions, ImageReplica, MetadataFeed,
    OpenError, RemoteOptions, await_migration, check_foreign, settings,
};
use ottla_process::config::{Listeners, listeners, nodes};
use ottla_process::health::{Health, State};
use ottla_process::runner;
use ottla_protocol::generated::broker_registration::BrokerRegistrationRequest;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{LockedDirectory, LogDirectory};
use ottla_storage::files::Files;
use ottla_transport::client::Credentials;
use ottla_transport::server::{ConnectionRejector, Listener};
use ottla_transport::tls::ClientTls;
use tokio::sync::watch;

use crate::limits::{ADVERTISED_REACHABLE_MAX, EARLY_CLIENTS_WAIT, OTHERS_REACH_MAX};

/// Listeners that are bound, but do not serve yet.
pub(crate) struct BoundListeners {
    /// For clients and other brokers, in the configured order.
    pub clients: Vec<Listener>,
    /// For coordinators and their clients.
    controllers: Vec<Listener>,
    /// Disconnects clients that connect too early.
    rejector: Option<ConnectionRejector>,
}

/// A broker that has joined its cluster: registered, but not serving yet.
pub(crate) struct JoinedCluster {
    /// The coordinator in this process, if it has the role controller.
    pub coordinator: Option<Coordinator>,
    /// Changes the listeners of that coordinator.
    pub controllers: Option<ControllerListeners>,
    /// Access to the controller.
    pub handle: CoordinatorHandle,
    /// The broker's state according to the controller.
    pub lifecycle: Arc<Lifecycle>,
    /// The current request for registering the broker. It changes with the listeners.
    pub registration: watch::Sender<BrokerRegistrationRequest>,
    /// The metadata, at least up to the registration.
    pub followed: ImageReplica,
    /// Feed of later metadata.
    pub feed: MetadataFeed,
    /// The log directories.
    pub logs: Arc<Logs>,
    /// The cluster's id.
    pub cluster_id: String,
    /// Lock of the metadata directory, held until the end.
    pub metadata_lock: Option<LockedDirectory>,
}

impl BoundListeners {
    /// Binds all listeners.
    ///
    /// # Errors
    /// The first listener that cannot be bound.
    pub(crate) fn new(config: &BrokerConfig) -> anyhow::Result<Self> {
        let mut clients = Vec::new();
        for listener in &config.listeners {
            clients.push(bind(config, listener, settings::server_tls(&listener.name, &config.tls)?)?);
        }
        let controllers = settings::bind(&config.controller_listeners, &config.tls)?;
        Ok(Self { clients, controllers, rejector: None })
    }

    /// Moves the inter-broker listener to where it is `wanted`, and updates `config`.
    ///
    /// # Errors
    /// It cannot be bound there. Then it stays where it was.
    fn move_to(&mut self, config: &mut BrokerConfig, wanted: &Listeners) -> anyhow::Result<()> {
        let is_it = |listener: &Configured| listener.name == wanted.inter_broker;
        let place = config.listeners.iter().position(is_it);
        let (Some(place), Some(there)) = (place, wanted.clients.iter().find(|it| is_it(it))) else {
            return Ok(());
        };
        // The other listeners are closed if they are wanted elsewhere, and opened there later.
        let stays = |listener: &Configured| is_it(listener) || wanted.clients.contains(listener);
        let leaving = config.listeners.iter().filter(|listener| !stays(listener));
        let leaving: Vec<&str> = leaving.map(|listener| listener.name.as_str()).collect();
        self.clients.retain(|bound| !leaving.contains(&&**bound.name()));
        config.advertised_listeners.retain(|told| !leaving.contains(&told.name.as_str()));
        if config.listeners[place] != *there {
            let tls = settings::server_tls(&there.name, &config.tls)?;
            // The old one is closed first, since the new one may use its port.
            self.clients.retain(|bound| **bound.name() != *there.name);
            let moved = bind(config, there, tls.clone());
            if moved.is_err() {
                self.clients.push(bind(config, &config.listeners[place], tls)?);
            }
            self.clients.push(moved?);
            config.listeners[place] = there.clone();
            tracing::info!(listener = %there, "the inter-broker listener has moved to the address that was set at run time");
            runner::warn_of_open_listeners([there]);
        }
        let mut known = config.advertised_listeners.iter_mut();
        let known = known.find(|known| known.name == wanted.inter_broker);
        let told = wanted.advertised.iter().find(|told| told.name == wanted.inter_broker);
        if let (Some(known), Some(told)) = (known, told) {
            known.clone_from(told);
        }
        Ok(())
    }

    /// Disconnects clients until the broker serves: joining may have to wait for other nodes, and recovery takes time.
    fn reject_clients(&mut self) -> anyhow::Result<()> {
        let begun = ConnectionRejector::begin(&self.clients, EARLY_CLIENTS_WAIT);
        self.rejector = Some(begun.context("starting to reject clients until the broker serves")?);
        Ok(())
    }

    /// Returns the clients' listeners to the server that uses them from now on.
    pub(crate) async fn handed_over(self) -> Vec<Listener> {
        if let Some(rejector) = self.rejector {
            rejector.end().await;
        }
        self.clients
    }

    /// The addresses of the clients' listeners, by name.
    fn listening(&self) -> Vec<(String, SocketAddr)> {
        self.clients.iter().map(|l| (l.name().to_string(), l.local_address())).collect()
    }
}

/// Joins the cluster. Waits for its coordinators as long as necessary.
///
/// # Errors
/// Errors that waiting does not resolve: a directory that is in use or belongs to another cluster, or a refused registration.
pub(crate) async fn join(
    config: &mut BrokerConfig,
    files: &Arc<dyn Files>,
    bound: &mut BoundListeners,
    shell: &Shell,
) -> anyhow::Result<JoinedCluster> {
    let dirs = LockedDirectories::lock(config, files)?;
    let (coordinator, handle) = if config.roles.controller {
        let controllers = std::mem::take(&mut bound.controllers);
        let (coordinator, handle) = coordinator(config, files, &dirs, controllers, &shell.metrics)?;
        (Some(coordinator), handle)
    } else {
        (None, remote(config, files, &dirs)?)
    };
    let controllers = match &coordinator {
        Some(coordinator) => Some(listen_as_set(config, bound, coordinator, &handle).await?),
        None => None,
    };
    bound.reject_clients()?;
    let cluster_id = cluster_id(config, &handle, &shell.health).await?;
    if let Some(other) = config.quorum.other_cluster(&cluster_id) {
        // A node with data, or with a coordinator, is a member by now.
        anyhow::ensure!(dirs.cluster_id.is_some() || coordinator.is_some(), other);
        tracing::warn!("{other}");
    }
    let mut followed = ImageReplica::new(handle.local_image().unwrap_or_default());
    let mut feed = handle.feed(followed.next_index());
    if handle.is_alone() && needs_migration(followed.image()) {
        // The migration cannot be undone, so a start that is going to fail does so before it.
        authorization::check_entries(config, followed.image())?;
    }
    await_migration(&mut followed, &mut feed, &shell.health).await?;
    let OpenDirectories { directories, found, metadata, absent } = dirs.open(config.node_id, &cluster_id)?;
    let directory_ids: Vec<Uuid> = directories.iter().map(|d| d.meta().directory_id).collect();
    let previous_epoch = directories.iter().map(LogDirectory::clean_broker_epoch).min().flatten();
    let previous_epoch = previous_epoch.filter(|_| absent.is_empty());
    let directory_epochs = stale_directories::read_epochs(&directories);
    let descriptors = Descriptors::new(files.clone(), descriptor_capacity());
    let partitions: Vec<_> = found.iter().map(|found| found.partitions.clone()).collect();
    let logs = Logs::new(directories, &partitions, absent, descriptors);
    let (deleted, futures) = found.into_iter().map(|found| (found.deleted, found.futures)).unzip();
    logs.remove_leftovers(deleted);
    let request =
        registration::request(config, &cluster_id, &directory_ids, previous_epoch, &bound.listening());
    let request = BrokerRegistrationRequest { directory_epochs, ..request };
    let (me, inter_broker) = (BrokerId(config.node_id), &*config.inter_broker_listener);
    let is_reached = config.quorum.addresses().is_empty()
        || reachable::check(&request, inter_broker, ADVERTISED_REACHABLE_MAX).await?;
    let epoch = register(config, &handle, &request, &shell.health).await?;
    catch_up(&mut followed, &mut feed, epoch).await?;
    let mut fits = check_place(config, followed.image());
    if fits.is_ok() && !is_reached {
        let (image, credentials) = (followed.image(), credentials(config)?);
        fits = reachable::ask_others(
            image,
            &cluster_id,
            (me, epoch),
            inter_broker,
            &credentials,
            OTHERS_REACH_MAX,
        )
        .await;
    }
    if let Err(refused) = fits {
        reachable::withdraw(&handle, followed.image(), me).await;
        return Err(refused);
    }
    let current_dirs = followed.image().broker(me).filter(|own| own.epoch == epoch).map(|own| {
        let directories: Vec<_> = logs.opened_directories().collect();
        stale_directories::renew_epochs(
            config,
            &directories,
            &request.directory_epochs,
            followed.image(),
            own,
        )
    });
    logs.settle_duplicates(followed.image(), me);
    logs.resume_moves(futures, followed.image(), me);
    let lifecycle = Lifecycle::new(me, epoch);
    lifecycle.set_current_dirs(current_dirs.unwrap_or_default());
    Ok(JoinedCluster {
        coordinator,
        controllers,
        handle,
        lifecycle,
        registration: watch::Sender::new(request),
        followed,
        feed,
        logs,
        cluster_id,
        metadata_lock: metadata,
    })
}

/// Checks whether this registered broker may serve in its cluster.
pub(super) fn check_place(config: &BrokerConfig, image: &MetadataImage) -> anyhow::Result<()> {
    authorization::check_entries(config, image)?;
    authorization::check_login(config, image)?;
    let set = image.config(&Resource::Broker(BrokerId(config.node_id)));
    // Listeners that cannot be used are reported when they are opened.
    if let Ok(listeners) = listeners::changed(&config.settings, set, config.roles) {
        nodes::check_controller_protocols(&config.settings, set, &listeners, config.roles)?;
    }
    reachable::check_alone(image, BrokerId(config.node_id), &config.inter_broker_listener)
}

/// Starts the coordinator in this process.
fn coordinator(
    config: &BrokerConfig,
    files: &Arc<dyn Files>,
    dirs: &LockedDirectories,
    listeners: Vec<Listener>,
    metrics: &Arc<Metrics>,
) -> anyhow::Result<(Coordinator, CoordinatorHandle)> {
    let syncs = metrics.clone();
    let other_dirs = config.log_dirs.iter().filter(|dir| **dir != config.metadata_log_dir);
    let options = CoordinatorOptions {
        other_dirs: other_dirs.cloned().collect(),
        config: (*config.fixed).clone(),
        snapshots: config.metadata_snapshots,
        advertised: settings::endpoints(&config.advertised_controllers, &listeners),
        listeners,
        quorum: settings::quorum(&config.quorum),
        auto_join: config.quorum.auto_join,
        may_create_cluster: config.quorum.may_create_cluster,
        new_cluster_id: config.quorum.cluster_id.clone(),
        credentials: settings::credentials(&config.nodes, &config.tls)?,
        nodes: config.nodes.clone(),
        synced: Arc::new(move |took| syncs.fdatasync.observe(took)),
        ..CoordinatorOptions::new(
            files.clone(),
            config.metadata_log_dir.clone(),
            dirs.cluster_id.clone(),
            config.node_id,
            dirs.voter_directory_id(&config.metadata_log_dir)?,
        )
    };
    let (coordinator, handle) = Coordinator::start(options)
        .map_err(OpenError::with_advice)
        .context("starting the embedded coordinator")?;
    let asked = handle.clone();
    metrics.set_quorum(move || asked.quorum());
    Ok((coordinator, handle))
}

/// Listens where other nodes look for this one, if that was set at run time, and updates `config`. The embedded coordinator has read the
/// setting from its disk. It receives later metadata only if other nodes can connect to it there.
///
/// # Errors
/// It cannot listen there, and the cluster has other nodes.
async fn listen_as_set(
    config: &mut BrokerConfig,
    bound: &mut BoundListeners,
    coordinator: &Coordinator,
    handle: &CoordinatorHandle,
) -> anyhow::Result<ControllerListeners> {
    let begun = (config.controller_listeners.clone(), config.advertised_controllers.clone());
    let mut controllers = coordinator.listeners(begun);
    let (image, me) = (handle.image(), Resource::Broker(BrokerId(config.node_id)));
    let wanted = match listeners::changed(&config.settings, image.config(&me), config.roles) {
        Ok(wanted) => wanted,
        // An unusable setting is reported when the clients' listeners are opened.
        Err(_) if handle.is_alone() || !config.controller_listeners.is_empty() => return Ok(controllers),
        Err(error) => {
            return Err(error).context(
                "cannot use the listeners that were set at run time, where other nodes connect to this one",
            );
        }
    };
    let moved = bound.move_to(config, &wanted);
    let opened = controllers.follow(&config.settings, &wanted).await;
    match moved.and(opened) {
        Err(error) if handle.is_alone() => {
            tracing::error!("cannot open the listeners that were set at run time; retrying later: {error:#}");
        }
        done => done.context(
            "cannot listen at the addresses that were set at run time (listeners), where other nodes connect to this one; a controller \
             listener in the configuration file takes precedence",
        )?,
    }
    Ok(controllers)
}

/// Access to remote coordinators.
fn remote(
    config: &BrokerConfig,
    files: &Arc<dyn Files>,
    dirs: &LockedDirectories,
) -> anyhow::Result<CoordinatorHandle> {
    // For a clear error: the coordinators would only respond that the directory belongs to another cluster.
    check_foreign(files, &config.log_dirs)?;
    Ok(CoordinatorHandle::remote(RemoteOptions {
        node_id: config.node_id,
        cluster_id: dirs.cluster_id.clone(),
        credentials: settings::credentials(&config.nodes, &config.tls)?,
        ..RemoteOptions::new(config.quorum.addresses(), format!("broker-{}", config.node_id))
    }))
}

/// Waits for the cluster's id.
async fn cluster_id(
    config: &BrokerConfig,
    handle: &CoordinatorHandle,
    health: &Health,
) -> anyhow::Result<String> {
    let mut retry = RetryDelay::default();
    let coordinators = config.quorum.addresses();
    let what = format!("looking for the coordinators at {}", coordinators.join(", "));
    loop {
        // Cancel-safe: the request is repeated.
        let why = tokio::select! {
            asked = handle.cluster_id() => match asked {
                Ok(cluster_id) => {
                    health.set(State::Starting);
                    return Ok(cluster_id);
                }
                Err(error) if registration::is_passing(&error) => error.to_string(),
                Err(error) => return Err(error).context("joining the cluster"),
            },
            why = connection_problems(&coordinators) => why,
        };
        health.set(State::Waiting(format!("{what}: {why}")));
        retry.wait(&what, &why).await;
    }
}

/// Why the coordinators have not responded for a while, as far as this node can tell.
async fn connection_problems(coordinators: &[String]) -> String {
    tokio::time::sleep(WAIT_NOTICE_INTERVAL).await;
    let mut unreached = Vec::new();
    for address in coordinators {
        if let Err(error) = reachable::connect(address.as_str()).await {
            unreached.push(format!("{address}: {error}"));
        }
    }
    match unreached.is_empty() {
        true => "they accept connections, but none has reported its cluster id".to_owned(),
        false => unreached.join(", "),
    }
}

/// [`registration::register`], with a health state that says what the start waits for.
async fn register(
    config: &BrokerConfig,
    handle: &CoordinatorHandle,
    request: &BrokerRegistrationRequest,
    health: &Health,
) -> anyhow::Result<i64> {
    health.set(State::Waiting(
        "the controller has not registered this broker yet; see the broker's log for the reason".to_owned(),
    ));
    let epoch = registration::register(handle, request, config.session_timeout).await?;
    health.set(State::Starting);
    Ok(epoch)
}

/// Reads the metadata up to this broker's registration: what older metadata says about its partitions may be outdated.
pub(crate) async fn catch_up(
    followed: &mut ImageReplica,
    feed: &mut MetadataFeed,
    epoch: i64,
) -> anyhow::Result<()> {
    while followed.image().index() < epoch {
        // Cancel-safe.
        match tokio::time::timeout(WAIT_NOTICE_INTERVAL, feed.next()).await {
            Ok(entries) => drop(followed.apply(&entries?)?),
            Err(_) => tracing::info!(
                index = followed.image().index(),
                epoch,
                "waiting for the metadata with this broker's registration"
            ),
        }
    }
    Ok(Features::known().check(followed.image())?)
}

/// Credentials for connections to other brokers.
pub(crate) fn credentials(config: &BrokerConfig) -> anyhow::Result<Credentials> {
    let tls = config.tls.inter_broker.clone().map(ClientTls::new).transpose()?;
    Ok(Credentials { login: config.sasl.inter_broker.clone(), tls })
}
