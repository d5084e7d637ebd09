//! A web console for an Ottla or Kafka cluster, as `ottla console` and the broker serve it. This crate has no stable interface.
//!
//! Everything goes over the wire, through a client of the visitor's own, so that the cluster decides what they may see and do. Pages are
//! rendered here; one script adds live updates, filtering, the theme and keys. Every request passes `gate` before it reaches a page.

mod access;
mod brokers;
mod chart;
mod clients;
mod cluster_state;
mod cookies;
mod cost;
mod curves;
mod errors;
mod format;
mod gate;
mod groups;
pub mod guard;
mod icons;
mod layout;
mod legible;
mod listing;
mod login;
mod oidc;
mod overview;
mod page;
mod permissions;
mod records;
mod refusal;
mod samples;
mod schemas;
mod sessions;
mod settings;
mod submissions;
mod table;
mod tokens;
mod topics;
mod transactions;
mod visit;
mod why;

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use ottla_admin::schemas::Remote;
use ottla_client_sdk::SaslMechanism;
use ottla_transport::http_server::{HttpAcceptor, HttpLimits};
use tokio::net::TcpListener;

pub use oidc::SignOn;
pub use ottla_client_sdk::{Client, ClientOptions, Tls};
pub use records::within_budget;
pub use sessions::random_token;
pub use tokens::TokenLogin;

/// Limits of a port that serves only the console. Idle connections outlast those of common load balancers, which would otherwise send
/// requests on connections that are being closed. A request's head has room for a token with a thousand groups.
pub const HTTP_LIMITS: HttpLimits =
    HttpLimits { connections_max: 1024, idle_max: Duration::from_secs(120), head_bytes_max: 128 << 10 };

/// Who is let in, and as whom.
#[derive(Clone)]
#[expect(clippy::large_enum_variant, reason = "a process has only one")]
pub enum Admission {
    /// Whoever reaches the console.
    Open,
    /// Whoever has opened an address with `?token=` and this text.
    Token(String),
    /// Whoever logs in at the cluster.
    Login {
        /// The mechanisms for passwords that the listener offers.
        passwords: Vec<SaslMechanism>,
        /// `None` unless it offers OAUTHBEARER.
        tokens: Option<TokenLogin>,
    },
}

/// A console that is not served yet.
pub struct Console {
    /// How to reach the cluster. A login in here is that of every visitor, unless they log in themselves.
    pub client: ClientOptions,
    /// Another schema registry than the cluster's. A login in here is that of every visitor.
    pub registry: Option<Remote>,
    /// What the operator calls the cluster. Its id is shown in any case.
    pub name: Option<String>,
    /// Who is let in.
    pub admission: Admission,
    /// The paths below which it is served, such as `/console`. Any other path is relative to the server's root. A proxy may show it
    /// under yet another one.
    pub roots: Vec<String>,
    /// Host names by which browsers may reach it, besides `localhost` and IP addresses.
    pub hosts: Vec<String>,
    /// Whether a peer is a proxy, or the forwarder of a published port, to which the operator entrusts passwords.
    pub is_trusted: Box<dyn Fn(IpAddr) -> bool + Send + Sync>,
    /// Whether every change is refused.
    pub read_only: bool,
}

impl Console {
    /// The routes, for a server that gives them whole paths, and the peer as `ConnectInfo<SocketAddr>`.
    pub fn routes(self) -> Router {
        let pages = Router::new()
            .merge(overview::routes())
            .merge(brokers::routes())
            .merge(topics::routes())
            .merge(records::routes())
            .merge(schemas::routes())
            .merge(groups::routes())
            .merge(clients::routes())
            .merge(transactions::routes())
            .merge(errors::routes())
            .merge(cost::routes())
            .merge(access::routes());
        self.around(pages)
    }

    fn around(self, pages: Router) -> Router {
        Router::new().fallback(gate::answer).with_state(Arc::new(gate::Gate::new(self, pages)))
    }

    /// Serves plain HTTP until the future is dropped.
    pub async fn serve(self, listener: TcpListener) {
        HttpAcceptor::new(listener, HTTP_LIMITS).serve(self.routes()).await;
    }
}
