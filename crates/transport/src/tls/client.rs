//! TLS for a client.

use std::io;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, Error};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::reload::Reloaded;
use super::trust::Servers;
use super::{Store, TlsError, TlsOptions, explain};

/// The TLS settings of a client, for many connections.
#[derive(Debug)]
pub struct ClientTls {
    material: Arc<Reloaded<Material>>,
}

#[derive(Debug)]
struct Material {
    config: Arc<ClientConfig>,
    servers: Arc<Servers>,
    /// This client's own certificates, if it has any.
    chain: Vec<CertificateDer<'static>>,
    checks_host: bool,
}

impl ClientTls {
    /// Reads trusted certificates, and this client's own, if it has one.
    ///
    /// # Errors
    /// Why the client cannot speak TLS.
    pub fn new(options: TlsOptions) -> Result<Arc<ClientTls>, TlsError> {
        Ok(Arc::new(ClientTls { material: Reloaded::new(options, make)? }))
    }

    /// Uses other options from now on. Open connections stay. False if the options are unchanged.
    ///
    /// # Errors
    /// As [`ClientTls::new`]; then the previous options stay in use.
    pub fn change(&self, options: TlsOptions) -> Result<bool, TlsError> {
        self.material.change(options)
    }

    /// Whether a server's certificate must contain the requested host. Must be called inside a tokio runtime.
    pub(crate) fn checks_host(&self) -> bool {
        self.material.latest().checks_host
    }

    /// Why a client like this one would refuse this one's own certificate from a server at `host`, whichever authorities it trusts
    /// and whatever the time. Must be called inside a tokio runtime.
    #[must_use]
    pub fn own_flaw(&self, host: &str) -> Option<String> {
        let material = self.material.latest();
        let (own, others) = material.chain.split_first()?;
        let name = ServerName::try_from(host).ok()?;
        match material.servers.verify_server_cert(own, others, &name, &[], UnixTime::now()).err()? {
            Error::InvalidCertificate(
                CertificateError::UnknownIssuer
                | CertificateError::BadSignature
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYetContext { .. },
            ) => None,
            error => Some(explain::describe(&error)),
        }
    }

    /// Completes the TLS handshake on an established connection. `host` is the requested host: a name, or an address without brackets.
    ///
    /// # Errors
    /// Why the handshake failed, in plain words.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            io::Error::other(format!("{host} is not a host name that a certificate can contain"))
        })?;
        let connector = TlsConnector::from(self.material.current().await.config.clone());
        let connected = connector.connect(name, stream).await;
        connected.map_err(|error| io::Error::new(error.kind(), explain::explain_handshake(&error)))
    }
}

/// For a library that speaks HTTPS, so that it trusts by the same rule as everything else. Without a store, the system's is used.
///
/// # Errors
/// The store cannot be used.
pub fn https_config(trust: Option<Store>) -> Result<ClientConfig, TlsError> {
    Ok(Arc::unwrap_or_clone(make(&TlsOptions { trust, ..TlsOptions::default() })?.config))
}

fn make(options: &TlsOptions) -> Result<Material, TlsError> {
    let provider = options.provider();
    let servers = Arc::new(Servers::new(options.trust.as_ref(), options.checks_host, &provider)?);
    let own = options.keys.as_ref().map(|keys| keys.certified_key(&provider)).transpose()?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&options.protocol_versions())
        .map_err(|error| TlsError::Options(explain::describe(&error)))?
        .dangerous()
        .with_custom_certificate_verifier(servers.clone());
    let (chain, config) = match own {
        None => (Vec::new(), builder.with_no_client_auth()),
        Some(own) => {
            (own.cert.clone(), builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))))
        }
    };
    Ok(Material { config: Arc::new(config), servers, chain, checks_host: options.checks_host })
}
