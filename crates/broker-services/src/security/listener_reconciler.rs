//! Opens and closes listeners while the broker runs, as the setting `listeners` in the metadata says, and updates the broker's
//! registration. A listener is registered only when it is open. The broker keeps its epoch. `ControllerListeners` opens and closes those of
//! the coordinator in this process.

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::config::{AdvertisedListener, Listener};
use ottla_broker_node::membership::registration;
use ottla_cluster::image::{MetadataImage, Resource};
use ottla_coordinator::ControllerListeners;
use ottla_process::config::Listeners;
use ottla_process::runner;
use ottla_protocol::generated::broker_registration::BrokerRegistrationRequest;
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::{self, Server};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::limits::{LISTEN_RETRY_PAUSE, LISTENERS_TOLD_MAX};
use crate::security::authentication::Authentication;
use crate::security::listener_security::ListenerSecurity;

/// What decides on the listeners, and what their settings apply to.
pub struct ListenerParts {
    pub config: Arc<BrokerConfig>,
    pub images: watch::Receiver<Arc<MetadataImage>>,
    pub security: Arc<ListenerSecurity>,
    pub authentication: Arc<Authentication>,
}

/// Makes the open listeners match the configured ones.
pub struct ListenerReconciler {
    parts: Arc<ListenerParts>,
    /// Open listeners for clients, with their bound addresses.
    open: Vec<(Listener, SocketAddr)>,
    /// Listeners of the coordinator in this process, if there is one.
    controllers: Option<ControllerListeners>,
    /// The broker's registration, by which other nodes learn its listeners.
    registration: watch::Sender<BrokerRegistrationRequest>,
    /// Where the inter-broker listener was to be moved, but could not be opened. Until another place is configured, it stays where it was
    /// at the start.
    unusable: Option<Listener>,
}

impl ListenerReconciler {
    /// Takes over the listeners that were `bound` at the start. Those that are no longer wanted are closed before they serve anybody.
    pub fn new(
        parts: Arc<ListenerParts>,
        bound: &mut Vec<server::Listener>,
        controllers: Option<ControllerListeners>,
        registration: watch::Sender<BrokerRegistrationRequest>,
    ) -> Self {
        let image = parts.images.borrow().clone();
        let wanted = parts.security.listeners(&image).clients;
        let mut open = Vec::new();
        bound.retain(|bound| {
            let started = parts.config.listeners.iter().find(|it| *it.name == **bound.name());
            let kept = started.filter(|started| wanted.contains(started));
            open.extend(kept.map(|kept| (kept.clone(), bound.local_address())));
            kept.is_some()
        });
        let reconciler = Self { parts: parts.clone(), open, controllers, registration, unusable: None };
        parts.security.apply(&reconciler.listeners(), &image, &parts.authentication);
        reconciler
    }

    fn listeners(&self) -> Vec<Listener> {
        self.open.iter().map(|(listener, _)| listener.clone()).collect()
    }

    /// Makes `server`, which serves the open listeners, serve those that each image wants, until the stop.
    pub async fn follow(mut self, server: Arc<Server>, stop: CancellationToken) {
        let parts = self.parts.clone();
        let (mut images, me) = (parts.images.clone(), Resource::Broker(BrokerId(parts.config.node_id)));
        let follow = async {
            let (mut done, mut due) = (None, Some(Instant::now()));
            loop {
                let image = images.borrow_and_update().clone();
                // Brokers log in as the file says, whatever is set. That includes users who get the right to be a broker later.
                let wanted = Some((image.config(&me).clone(), parts.security.broker_users(image.acls())));
                if done != wanted || due.is_some_and(|due| due <= Instant::now()) {
                    done = wanted;
                    let is_all = self.reconcile(&server, &image).await;
                    due = (!is_all).then(|| Instant::now() + LISTEN_RETRY_PAUSE);
                }
                parts.security.set_applied(image.index());
                // Both branches are cancel-safe.
                tokio::select! {
                    changed = images.changed() => if changed.is_err() { return },
                    () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                }
            }
        };
        stop.run_until_cancelled(follow).await;
        // Releases everything that waits for settings to be applied.
        parts.security.set_applied(i64::MAX);
    }

    /// Opens and closes listeners as necessary, and updates the registration. Returns false if something could not be opened.
    async fn reconcile(&mut self, server: &Server, image: &Arc<MetadataImage>) -> bool {
        let mut wanted = self.parts.security.listeners(image);
        self.fall_back(&mut wanted);
        let is_wanted = |open: &(Listener, SocketAddr)| wanted.clients.contains(&open.0);
        let (kept, gone): (Vec<_>, Vec<_>) = std::mem::take(&mut self.open).into_iter().partition(is_wanted);
        self.open = kept;
        // Closed first, since other listeners may be moved to their ports.
        for (listener, _) in gone {
            server.close(&listener.name).await;
            tracing::info!(%listener, "closed a listener");
        }
        let mut is_all = self.open_controllers(&wanted).await;
        let (parts, image, open) = (self.parts.clone(), image.clone(), self.listeners());
        let missing: Vec<_> =
            wanted.clients.iter().filter(|listener| !open.contains(listener)).cloned().collect();
        // This reads files and resolves names.
        let binding = tokio::task::spawn_blocking(move || {
            parts.security.apply(&open, &image, &parts.authentication);
            let bind = |listener: Listener| {
                let bound = parts.security.open(&listener, &image, &parts.authentication);
                runner::warn_of_open_listeners(bound.is_ok().then_some(&listener));
                (listener, bound)
            };
            let mut bound: Vec<_> = missing.into_iter().map(bind).collect();
            // If the inter-broker listener cannot be moved, it is opened where it was at the start: without it nobody could correct the
            // setting.
            let among_brokers = &parts.config.inter_broker_listener;
            let started = parts.config.listeners.iter().find(|started| started.name == *among_brokers);
            let is_lost = |(moved, bound): &(Listener, Result<server::Listener, String>)| {
                bound.is_err() && moved.name == *among_brokers && started != Some(moved)
            };
            if bound.iter().any(is_lost) {
                bound.extend(started.cloned().map(bind));
            }
            bound
        });
        let bound = binding.await.expect("binding listeners does not panic");
        self.parts.authentication.revoke_plain_logins(server);
        for (listener, bound) in bound {
            if bound.is_err() && listener.name == self.parts.config.inter_broker_listener {
                self.unusable = Some(listener.clone());
            }
            is_all &= self.serve(server, listener, bound);
        }
        self.fall_back(&mut wanted);
        self.tell(wanted.advertised).await;
        is_all
    }

    /// If the inter-broker listener could not be moved, changes `wanted` to its place and address at the start.
    fn fall_back(&mut self, wanted: &mut Listeners) {
        let Some(unusable) = &self.unusable else { return };
        let Some(place) = wanted.clients.iter_mut().find(|listener| **listener == *unusable) else {
            self.unusable = None;
            return;
        };
        let config = &self.parts.config;
        let Some(started) = config.listeners.iter().find(|it| it.name == config.inter_broker_listener) else {
            return;
        };
        place.clone_from(started);
        let told = wanted.advertised.iter_mut().find(|told| told.name == started.name);
        if let (Some(told), Some(before)) = (told, config.advertised(&started.name)) {
            told.clone_from(before);
        }
    }

    /// Opens the coordinator's listeners where other nodes look for them. Returns false if that fails.
    async fn open_controllers(&mut self, wanted: &Listeners) -> bool {
        let Some(controllers) = &mut self.controllers else { return true };
        let opened = controllers.follow(&self.parts.config.settings, wanted).await;
        if let Err(error) = &opened {
            tracing::error!(
                "cannot open the controller listeners, so that no other node can join: {error:#}"
            );
        }
        opened.is_ok()
    }

    /// Serves a new listener. Returns false if it could not be opened.
    fn serve(
        &mut self,
        server: &Server,
        listener: Listener,
        bound: Result<server::Listener, String>,
    ) -> bool {
        let served = bound.and_then(|bound| {
            let address = bound.local_address();
            server.open(bound).map(|()| address).map_err(|error| error.to_string())
        });
        match served {
            Ok(address) => {
                tracing::info!(%listener, "opened a listener");
                self.open.push((listener, address));
                true
            }
            Err(why) => {
                tracing::error!(%listener, why, "cannot open a listener; retrying, the others are not affected");
                false
            }
        }
    }

    /// Registers the open listeners, and waits until this broker has applied that: then the client that requested a listener may use it.
    async fn tell(&self, mut advertised: Vec<AdvertisedListener>) {
        advertised.retain(|told| self.open.iter().any(|(listener, _)| listener.name == told.name));
        let listening: Vec<_> =
            self.open.iter().map(|(listener, address)| (listener.name.clone(), *address)).collect();
        let endpoints = registration::endpoints(&advertised, &self.listeners(), &listening);
        self.registration.send_if_modified(|request| {
            let is_new = request.listeners != endpoints;
            request.listeners.clone_from(&endpoints);
            is_new
        });
        let me = BrokerId(self.parts.config.node_id);
        let is_known = |image: &Arc<MetadataImage>| {
            image.broker(me).is_none_or(|own| registration::is_at(own, &endpoints))
        };
        let mut images = self.parts.images.clone();
        // Without a coordinator this takes longer, and other changes do not wait for it.
        timeout(LISTENERS_TOLD_MAX, images.wait_for(is_known)).await.ok();
    }
}
