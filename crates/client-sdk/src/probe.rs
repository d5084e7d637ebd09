//! A connection to exactly one address, for programs that look for the cause of connection trouble.

use std::sync::Arc;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::metadata::MetadataRequest;
use ottla_protocol::wire::Str;

use crate::admin::Admin;
use crate::client::{Client, ClientOptions, Route};
use crate::connection::{API_VERSIONS_EXPECTING, Connection, ConnectionOptions, required_mechanisms};
use crate::error::{Error, code_of};

/// An open connection to one address; created by [`ClientOptions::probe`]. Unlike a [`Client`], it never turns to the
/// addresses that brokers advertise, so it also works where those are wrong.
#[derive(Debug)]
pub struct Probe {
    client: Client,
    connection: Arc<Connection>,
    options: ConnectionOptions,
}

impl ClientOptions {
    /// Connects to `host:port` once, with the TLS and the login of these options.
    ///
    /// # Errors
    /// [`Error::Connection`], [`Error::Login`] and [`Error::Token`], without retries; [`Error::Options`] for files of
    /// [`Tls`](crate::Tls) that cannot be used.
    pub async fn probe(&self, address: &str) -> Result<Probe, Error> {
        let mut pinned = self.clone();
        pinned.only_address = Some(address.to_owned());
        pinned.connection.tls = self.tls.as_ref().map(crate::Tls::ready).transpose()?;
        let options = pinned.connection.clone();
        let client = pinned.bootstrap(address).unconnected();
        let connection = client.connection_to(address).await?;
        Ok(Probe { client, connection, options })
    }

    /// The same options without a login or tokens.
    pub fn without_login(mut self) -> Self {
        (self.connection.login, self.connection.tokens) = (None, None);
        self
    }

    /// Whether connections are encrypted.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The name of the login's SASL mechanism, such as `SCRAM-SHA-512`; `None` without a login.
    #[must_use]
    pub fn mechanism(&self) -> Option<&'static str> {
        let of_tokens = self.connection.tokens.is_some().then_some(ottla_protocol::sasl::OAUTHBEARER);
        self.connection.login.as_ref().map(|login| login.mechanism.name()).or(of_tokens)
    }

    /// The user's name in access control entries: that of the login, or `ANONYMOUS`. `None` if brokers derive it from a
    /// token or a certificate.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        let has_certificate = self.tls.as_ref().is_some_and(|tls| tls.options.keys.is_some());
        let anonymous = (self.connection.tokens.is_none() && !has_certificate).then_some("ANONYMOUS");
        self.connection.login.as_ref().map(|login| login.user.as_str()).or(anonymous)
    }
}

impl Probe {
    /// Whether the listener is a broker's. That of a controller speaks the protocol too, but serves no clients.
    #[must_use]
    pub fn is_broker(&self) -> bool {
        self.connection.version::<MetadataRequest>((0, i16::MAX)).is_ok()
    }

    /// The SASL mechanisms that the listener offers; empty if it asks for no login, or does not answer.
    pub async fn mechanisms(&self) -> Vec<String> {
        required_mechanisms(self.connection.address(), &self.options).await
    }

    /// Whether this is that broker of that cluster (KIP-1242). The broker may close the connection if it is not.
    ///
    /// # Errors
    /// [`Error::Unsupported`] where the broker does not tell; [`Error::Connection`].
    pub async fn is_node(&self, cluster_id: &str, node_id: i32) -> Result<bool, Error> {
        let request = ApiVersionsRequest {
            client_software_name: Str::from_static("ottla-client-sdk"),
            client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
            cluster_id: Some(cluster_id.into()),
            node_id,
            ..ApiVersionsRequest::default()
        };
        let response: ApiVersionsResponse = self
            .client
            .call(
                Route::Over { connection: &self.connection, is_impatient: false },
                &request,
                (API_VERSIONS_EXPECTING, API_VERSIONS_EXPECTING),
            )
            .await?;
        match code_of(response.error_code) {
            ErrorCode::None => Ok(true),
            ErrorCode::RebootstrapRequired => Ok(false),
            code => Err(Error::Refused { what: "ApiVersions".to_owned(), code, message: None }),
        }
    }

    /// Administration that sends every request to this address. It suits the calls that any broker answers, such as
    /// [`Admin::describe_cluster`], [`Admin::list_topics`] and [`Admin::describe_quorum`]. Those for a certain broker,
    /// leader or coordinator fail or describe the wrong broker.
    #[must_use]
    pub fn admin(&self) -> Admin {
        self.client.admin()
    }
}
