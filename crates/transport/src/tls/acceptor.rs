//! The accepting end of a handshake, on any operating system.

use std::io;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::server::TlsStream;

use super::trust::Clients;
use super::{ClientAuth, TlsError, TlsOptions, explain};

/// Accepts TLS connections for a tool. Unlike a node's listener, it reads its files only once and determines no principals.
#[derive(Clone, Debug)]
pub struct Acceptor(Arc<ServerConfig>);

impl Acceptor {
    /// Reads keys and certificates.
    ///
    /// # Errors
    /// Why they cannot be used.
    pub fn new(options: &TlsOptions) -> Result<Acceptor, TlsError> {
        let keys = options.keys.as_ref().ok_or_else(no_keys)?;
        let provider = options.provider();
        let own = keys.certified_key(&provider)?;
        Ok(Acceptor(Arc::new(server_config(options, provider, own)?)))
    }

    /// Completes the TLS handshake on an accepted connection, without a time limit.
    ///
    /// # Errors
    /// Why the handshake failed, in plain words.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<TlsStream<S>> {
        let accepted = tokio_rustls::TlsAcceptor::from(self.0.clone()).accept(stream).await;
        accepted.map_err(|error| io::Error::new(error.kind(), explain::explain_handshake(&error)))
    }
}

pub(super) fn no_keys() -> TlsError {
    TlsError::Options("TLS needs a key and a certificate".to_owned())
}

pub(super) fn server_config(
    options: &TlsOptions,
    provider: Arc<CryptoProvider>,
    own: CertifiedKey,
) -> Result<ServerConfig, TlsError> {
    let versions = options.protocol_versions();
    let mut suites = provider.cipher_suites.iter().filter(|suite| versions.contains(&suite.version()));
    if !suites.any(|suite| suite.usable_for_signature_algorithm(own.key.algorithm())) {
        let kind = own.key.algorithm();
        return Err(TlsError::Options(format!(
            "no supported cipher suite in ssl.cipher.suites fits both ssl.enabled.protocols and the key, which is {kind:?}"
        )));
    }
    let clients = match (options.client_auth, &options.trust) {
        (ClientAuth::None, _) => WebPkiClientVerifier::no_client_auth(),
        (ClientAuth::Requested | ClientAuth::Required, None) => {
            let reason = "clients have to send certificates, but there is no trust store to verify them";
            return Err(TlsError::Options(reason.to_owned()));
        }
        (wanted, Some(trust)) => Arc::new(Clients::new(trust, wanted == ClientAuth::Required, &provider)?),
    };
    let wrong = |error: rustls::Error| TlsError::Options(explain::describe(&error));
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .map_err(wrong)?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    if options.client_auth != ClientAuth::None {
        // A client that resumes a session keeps its first certificate, which is not verified again, and may have expired meanwhile.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(config)
}
