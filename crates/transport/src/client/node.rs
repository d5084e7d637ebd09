//! Connections from one node of a cluster to another, which survive a failure of the name service.
//!
//! Every connection resolves the name first, so that a new address is used immediately. If the lookup fails or hangs, the addresses in
//! the [`AddressBook`] are tried. Another process may have such an address by now, so it has to confirm the expected identity, and
//! gets no password unless its certificate has the name. That includes SCRAM, whose proof can be cracked offline.
//!
//! | node | check | when |
//! | --- | --- | --- |
//! | broker | ApiVersions with cluster id and node id (KIP-1242), before the login | on every connection |
//! | coordinator | QuorumHello, which needs the login | at a remembered address |
//!
//! At a resolved address, a coordinator needs no further round trip, because each request to it has the cluster id, and each message of
//! the quorum also has the id of its target. Brokers may use any coordinator of their cluster.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use ottla_protocol::generated::api_versions::ApiVersionsRequest;
use ottla_protocol::generated::quorum_hello::{QuorumHelloRequest, QuorumHelloResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Message;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::address_book::{AddressBook, Host, named_host};
use super::connection::unreachable;
use super::{Client, ClientError, ClientOptions};

/// The first version of ApiVersions in which a client can say whom it expects (KIP-1242).
const IDENTITY_VERSION: i16 = 5;

/// The node that must answer a connection.
#[derive(Debug, Clone)]
pub struct ExpectedNode {
    identity: Identity,
    addresses: Arc<AddressBook>,
}

#[derive(Debug, Clone)]
enum Identity {
    Broker { cluster_id: String, node_id: i32 },
    Coordinator { cluster_id: Option<String>, node_id: Option<i32> },
}

impl ExpectedNode {
    /// The kind of the source of [`ClientError::Connect`] if another node answers. The system never reports it for a connection.
    pub const MISMATCH: io::ErrorKind = io::ErrorKind::AlreadyExists;

    /// A broker, at its listener for other brokers.
    #[must_use]
    pub fn broker(cluster_id: String, node_id: i32) -> Self {
        Self { identity: Identity::Broker { cluster_id, node_id }, addresses: AddressBook::system().clone() }
    }

    /// A coordinator, at a controller listener. Without `node_id`, any coordinator of the cluster will do. A caller that does not know its
    /// cluster yet uses no remembered address, since it would join whichever cluster answers.
    #[must_use]
    pub fn coordinator(cluster_id: Option<String>, node_id: Option<i32>) -> Self {
        let identity = Identity::Coordinator { cluster_id, node_id };
        Self { identity, addresses: AddressBook::system().clone() }
    }

    /// The same node, with another address book than that of the process.
    #[must_use]
    pub fn with_addresses(self, addresses: Arc<AddressBook>) -> Self {
        Self { addresses, ..self }
    }
}

/// Connects to `node` at `name`, which is `host:port`, and logs in if the options say so.
pub(super) fn connect(
    name: String,
    node: ExpectedNode,
    options: ClientOptions,
) -> Pin<Box<dyn Future<Output = Result<Client, ClientError>> + Send>> {
    let deadline = Instant::now() + options.connect_max;
    Box::pin(async move { ConnectAttempt { name, node, options, deadline }.run().await })
}

/// Where an address comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Resolved,
    Remembered,
}

struct ConnectAttempt {
    /// `host:port`.
    name: String,
    node: ExpectedNode,
    options: ClientOptions,
    /// For the lookup, the TCP connection and the TLS handshake.
    deadline: Instant,
}

impl ConnectAttempt {
    async fn run(&self) -> Result<Client, ClientError> {
        let Some((host, port)) = named_host(&self.name) else {
            // An IP address is only parsed.
            let parsed = tokio::net::lookup_host(&self.name).await;
            let addresses: Vec<_> = parsed.map_err(|error| unreachable(&self.name, error))?.collect();
            return self.open_any(&addresses, Origin::Resolved).await;
        };
        let host = self.node.addresses.host(host);
        let mut lookup = host.lookup();
        let error = match lookup.next_if_prompt().await {
            Some(Ok(resolved)) => return self.open_host(&host, port, &resolved, Origin::Resolved).await,
            Some(Err(error)) => Some(error),
            None => None,
        };
        let (is_pending, mut kind) = (error.is_none(), io::ErrorKind::Other);
        let mut error = error.unwrap_or_else(|| "the name server does not answer".to_owned());
        let remembered = host.remembered();
        let fallback = match self.obstacle() {
            _ if remembered.is_empty() => String::new(),
            Some(obstacle) => format!("; its last known address is not used, because {obstacle}"),
            // Both branches are cancel-safe: an unfinished connection is closed.
            None => tokio::select! {
                biased;
                resolved = lookup.clone().until_moved(&remembered) => {
                    return self.open_host(&host, port, &resolved, Origin::Resolved).await;
                }
                opened = self.open_host(&host, port, &remembered, Origin::Remembered) => match opened {
                    Ok(client) => {
                        host.log_outage(client.peer(), &error);
                        return Ok(client);
                    }
                    Err(ClientError::Connect { source, .. }) => format!("; at its last known address: {source}"),
                    Err(other) => format!("; at its last known address: {other}"),
                },
            },
        };
        // The name server may only be slow.
        if is_pending {
            match timeout_at(self.deadline, lookup.next()).await {
                Ok(Ok(resolved)) => return self.open_host(&host, port, &resolved, Origin::Resolved).await,
                Ok(Err(late)) => error = late,
                Err(_elapsed) => kind = io::ErrorKind::TimedOut,
            }
        }
        Err(unreachable(&self.name, io::Error::new(kind, error + &fallback)))
    }

    /// Why no remembered address may be used, if so.
    fn obstacle(&self) -> Option<&'static str> {
        let ClientOptions { login, tls, .. } = &self.options;
        if login.is_some() && !tls.as_ref().is_some_and(|tls| tls.checks_host()) {
            return Some("a password would be sent there without TLS that verifies the host name");
        }
        matches!(self.node.identity, Identity::Coordinator { cluster_id: None, .. })
            .then_some("this node does not know its cluster id yet")
    }

    /// [`Self::open_any`] for addresses of `host`, which remembers the one that works.
    async fn open_host(
        &self,
        host: &Host,
        port: u16,
        addresses: &[SocketAddr],
        origin: Origin,
    ) -> Result<Client, ClientError> {
        let with_port = |mut address: SocketAddr| {
            address.set_port(port);
            address
        };
        let targets: Vec<_> = addresses.iter().copied().map(with_port).collect();
        let client = self.open_any(&targets, origin).await?;
        if let Some(worked) = addresses.iter().find(|address| address.ip() == client.peer().ip()) {
            host.note_worked(*worked);
        }
        Ok(client)
    }

    /// Connects to the first address at which the node answers. The time is shared, so that an address that drops all packets leaves
    /// some for those after it.
    async fn open_any(&self, addresses: &[SocketAddr], origin: Origin) -> Result<Client, ClientError> {
        let (mut rejected, mut last) = (None, io::ErrorKind::TimedOut.into());
        for (tried, address) in addresses.iter().enumerate() {
            let left = self.deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            let share = left / (addresses.len() - tried) as u32;
            let connected = timeout(share, TcpStream::connect(address)).await;
            match connected.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
                Ok(stream) => match self.open(stream, origin).await {
                    Ok(client) => return Ok(client),
                    Err(error) => rejected = rejected.or(Some(error)),
                },
                Err(error) => last = error,
            }
        }
        // The error of an address that has accepted the connection explains more.
        Err(rejected.unwrap_or_else(|| unreachable(&self.name, last)))
    }

    /// Completes a TCP connection: TLS, the check of the identity, and the login.
    async fn open(&self, stream: TcpStream, origin: Origin) -> Result<Client, ClientError> {
        let secured =
            timeout_at(self.deadline, Client::from_socket(stream, &self.name, self.options.clone()));
        let mut client = secured
            .await
            .unwrap_or_else(|_elapsed| Err(unreachable(&self.name, io::ErrorKind::TimedOut.into())))?;
        match &self.node.identity {
            Identity::Broker { cluster_id, node_id } => {
                self.check(origin, self.check_broker(&client, cluster_id, *node_id, origin)).await?;
                client.log_in_as_configured().await?;
            }
            Identity::Coordinator { cluster_id, node_id } => {
                client.log_in_as_configured().await?;
                if let (Origin::Remembered, Some(cluster_id)) = (origin, cluster_id) {
                    self.check(origin, self.check_coordinator(&client, cluster_id, *node_id)).await?;
                }
            }
        }
        Ok(client)
    }

    /// Limits the time of a check. A busy node has as long as for any request, but a remembered address may lead to a program that never
    /// answers.
    async fn check(
        &self,
        origin: Origin,
        checked: impl Future<Output = Result<(), ClientError>>,
    ) -> Result<(), ClientError> {
        let limit = match origin {
            Origin::Resolved => self.options.request_max,
            Origin::Remembered => self.options.connect_max,
        };
        timeout(limit, checked).await.unwrap_or(Err(ClientError::Timeout(limit)))
    }

    async fn check_broker(
        &self,
        client: &Client,
        cluster_id: &str,
        node_id: i32,
        origin: Origin,
    ) -> Result<(), ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: "ottla".into(),
            client_software_version: env!("CARGO_PKG_VERSION").replace('+', "-").into(),
            cluster_id: Some(cluster_id.into()),
            node_id,
            ..ApiVersionsRequest::default()
        };
        let (message, version) = (ApiVersionsRequest::NAME, IDENTITY_VERSION);
        let body =
            request.encode(version).map_err(|source| ClientError::Encode { message, version, source })?;
        let frame = client.send(ApiKey::ApiVersions, version, &body).await?.await?;
        // A broker that lacks this version responds in version 0. In all versions, the error code follows the correlation id.
        let code = frame.get(4..6).map(|code| i16::from_be_bytes([code[0], code[1]]));
        let problem = match code.and_then(ErrorCode::from_code) {
            Some(ErrorCode::None) => return Ok(()),
            Some(ErrorCode::UnsupportedVersion) if origin == Origin::Resolved => return Ok(()),
            Some(ErrorCode::RebootstrapRequired) => "is not",
            _ => "does not confirm that it is",
        };
        Err(self.wrong_node(client, format_args!("{problem} broker {node_id} of cluster {cluster_id}")))
    }

    async fn check_coordinator(
        &self,
        client: &Client,
        cluster_id: &str,
        node_id: Option<i32>,
    ) -> Result<(), ClientError> {
        // A hello without listeners has no effect on its receiver.
        let request = QuorumHelloRequest { node_id: -1, ..QuorumHelloRequest::default() };
        let found: QuorumHelloResponse = client.call(&request, 0).await?;
        if found.cluster_id.as_deref() != Some(cluster_id) {
            return Err(self.wrong_node(client, format_args!("is not a coordinator of cluster {cluster_id}")));
        }
        match node_id.filter(|id| *id != found.node_id) {
            Some(id) => {
                Err(self.wrong_node(client, format_args!("is coordinator {}, not {id}", found.node_id)))
            }
            None => Ok(()),
        }
    }

    fn wrong_node(&self, client: &Client, problem: impl std::fmt::Display) -> ClientError {
        let text = format!("the node at {} {problem}", client.peer());
        unreachable(&self.name, io::Error::new(ExpectedNode::MISMATCH, text))
    }
}
