//! Limits the number of connections as configured, with host names resolved, and always leaves enough files for logs. Names are resolved
//! here and not while metadata is applied, because a name server may take long.

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::Arc;

use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::config::ConnectionLimits as Configured;
use ottla_broker_node::config::effective::DynamicConfig;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::quotas::ConnectionRates;
use ottla_process::runner;
use ottla_transport::server::{self, ListenerLimits, Server};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::limits::descriptor_capacity;

use crate::limits::{BROKER_CONNECTIONS_SHARE, CONNECTIONS_EXPECTED, CONNECTIONS_SHARE};

/// The limits of the latest configuration.
pub struct ConnectionLimits {
    config: Arc<BrokerConfig>,
    configured: Configured,
    /// The quota `connection_creation_rate` (KIP-612).
    quotas: ConnectionRates,
}

impl ConnectionLimits {
    /// The limits in this image.
    pub fn new(config: &Arc<BrokerConfig>, image: &MetadataImage) -> Self {
        Self {
            config: config.clone(),
            configured: DynamicConfig::resolve(config, image).connections,
            quotas: image.client_quotas().connection_rates(),
        }
    }

    /// Applies the limits of each new image to the server, until the stop.
    pub async fn follow(
        mut self,
        mut images: watch::Receiver<Arc<MetadataImage>>,
        server: Arc<Server>,
        stop: CancellationToken,
    ) {
        let follow = async {
            while images.changed().await.is_ok() {
                let new = Self::new(&self.config, &images.borrow_and_update());
                if new.configured != self.configured || new.quotas != self.quotas {
                    self = new;
                    server.set_connection_limits(self.resolve().await);
                }
            }
        };
        // Cancelling this may lose new limits, which a stopping server does not need.
        stop.run_until_cancelled(follow).await;
    }

    /// The limits for the server.
    pub async fn resolve(&self) -> server::ConnectionLimits {
        let configured = self.configured.clone();
        let Configured {
            max,
            creation_rate_max,
            creation_rate_max_per_ip,
            max_per_ip,
            max_per_ip_overrides,
            listeners,
        } = configured;
        let look_up =
            move || max_per_ip_overrides.iter().flat_map(|(host, count)| addresses(host, *count)).collect();
        let per_ip_overrides =
            tokio::task::spawn_blocking(look_up).await.expect("looking names up does not panic");
        let config = &self.config;
        let limit = |count: usize| (count < i32::MAX as usize).then_some(count);
        let rate = |count: usize| limit(count).and_then(|rate| u32::try_from(rate).ok());
        let exempt_listener = (config.listeners.len() > 1).then(|| config.inter_broker_listener.clone());
        let descriptors = runner::descriptors_max();
        let mut listeners: HashMap<String, ListenerLimits> = listeners.into_iter().collect();
        if let Some(name) = &exempt_listener {
            let own = listeners.entry(name.clone()).or_default();
            own.total_max = at_most(own.total_max, descriptors / BROKER_CONNECTIONS_SHARE);
        }
        server::ConnectionLimits {
            // Log files get some descriptors even if there are few.
            total_max: at_most(
                limit(max),
                (descriptors / CONNECTIONS_SHARE).min(descriptors.saturating_sub(descriptor_capacity())),
            ),
            per_ip_max: limit(max_per_ip),
            per_ip_overrides,
            creation_rate_max: rate(creation_rate_max),
            per_ip_rate_max: rate(creation_rate_max_per_ip).into_iter().chain(self.quotas.default).min(),
            per_ip_rate_overrides: self.quotas.by_address.clone().into_iter().collect(),
            listeners,
            exempt_listener,
        }
    }
}

/// Logs what the limit of open files allows, if that is little.
pub fn announce() {
    let open_files = runner::descriptors_max();
    let connections = open_files / CONNECTIONS_SHARE;
    if connections < CONNECTIONS_EXPECTED {
        let log_files = descriptor_capacity();
        tracing::info!(
            open_files,
            connections,
            log_files,
            "the limit of open files restricts the number of connections and open log files: raise it (ulimit -Hn) if more are needed"
        );
    }
}

/// The lower of the configured limit, if there is one, and the available room.
fn at_most(configured: Option<usize>, room: usize) -> Option<usize> {
    Some(configured.map_or(room, |configured| configured.min(room)))
}

fn addresses(host: &str, count: usize) -> Vec<(IpAddr, usize)> {
    match (host, 0).to_socket_addrs() {
        Ok(addresses) => addresses.map(|address| (address.ip(), count)).collect(),
        Err(error) => {
            tracing::warn!(host, %error, "max.connections.per.ip.overrides has no effect for this host: its address cannot be resolved");
            Vec::new()
        }
    }
}
