//! Maps ports of the proxy to brokers.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::net::TcpListener;

use super::{ProxyOptions, Shared, accept};
use crate::limits::PROXY_ROUTES_MAX;

/// The address that a broker advertises.
pub(super) type AdvertisedAddress = (String, u16);

/// Ports of the proxy by the address of the broker.
pub(super) struct Routes {
    local: SocketAddr,
    advertised_host: Option<String>,
    /// The host of the listening address, if it is a name.
    listen_name: Option<String>,
    /// Guards the map; never held across an await.
    ports: Mutex<BTreeMap<AdvertisedAddress, u16>>,
}

impl Routes {
    pub fn new(local: SocketAddr, options: &ProxyOptions) -> Self {
        let first = split(&options.upstream).map(|address| (address, local.port()));
        Self {
            local,
            advertised_host: options.advertised_host.clone(),
            listen_name: split(&options.listen)
                .map(|(host, _)| host)
                .filter(|host| host.parse::<IpAddr>().is_err()),
            ports: Mutex::new(first.into_iter().collect()),
        }
    }

    /// The host that is sent to a client which reached the proxy at `local`.
    pub fn host(&self, local: SocketAddr) -> String {
        self.advertised_host.clone().unwrap_or_else(|| local.ip().to_canonical().to_string())
    }

    /// The same for a client with TLS, which compares the host with the certificate. `requested` is the name in its handshake.
    pub fn tls_host(&self, local: SocketAddr, requested: Option<&str>) -> String {
        let name = self.advertised_host.as_deref().or(requested).or(self.listen_name.as_deref());
        name.map_or_else(|| self.host(local), str::to_owned)
    }

    fn known(&self, address: &AdvertisedAddress) -> Option<u16> {
        self.ports.lock().unwrap_or_else(PoisonError::into_inner).get(address).copied()
    }

    /// The port for the broker at `address`. Starts listening if the broker is new.
    ///
    /// # Errors
    /// When there are too many brokers, or no port is available.
    pub fn port(shared: &Arc<Shared>, address: &AdvertisedAddress) -> io::Result<u16> {
        let routes = &shared.routes;
        if let Some(port) = routes.known(address) {
            return Ok(port);
        }
        let mut ports = routes.ports.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(port) = ports.get(address) {
            return Ok(*port);
        }
        if ports.len() >= PROXY_ROUTES_MAX {
            return Err(io::Error::other(format!("more than {PROXY_ROUTES_MAX} brokers are advertised")));
        }
        // Ports that are forwarded from another host have to be known in advance.
        let wanted = match routes.advertised_host {
            Some(_) => (routes.local.port()..=u16::MAX).nth(ports.len()).unwrap_or(0),
            None => 0,
        };
        let bind = |port| std::net::TcpListener::bind((routes.local.ip(), port));
        let listener = bind(wanted).or_else(|_taken| bind(0))?;
        listener.set_nonblocking(true)?;
        let port = listener.local_addr()?.port();
        let upstream = format!("{}:{}", bracketed(&address.0), address.1);
        shared.tasks.spawn(accept(TcpListener::from_std(listener)?, upstream, shared.clone()));
        ports.insert(address.clone(), port);
        Ok(port)
    }
}

fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

pub(super) fn split(address: &str) -> Option<AdvertisedAddress> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    Some((host.to_owned(), port.parse().ok()?))
}
