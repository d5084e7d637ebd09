//! TLS for both ends of a connection. Keys and trusted certificates come from where Kafka's `ssl.*` settings say, and are reloaded
//! when their files change. A client's certificate can determine its principal. All cryptography is done by aws-lc-rs.
//!
//! A server's listener uses the [`ServerTls`] in its options, a client the [`ClientTls`] in its options.

mod acceptor;
mod client;
mod directory;
mod explain;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod jks;
mod key_cost;
mod keys;
mod pbe;
#[cfg(feature = "server")]
mod principal;
#[cfg(feature = "server")]
mod rejection;
mod reload;
#[cfg(feature = "server")]
mod server;
mod store;
mod trust;

pub use acceptor::Acceptor;
pub use client::{ClientTls, https_config};
pub use explain::explain;
#[cfg(feature = "server")]
pub(crate) use explain::{explain_handshake, is_disconnection};
pub use keys::BadKey;
#[cfg(feature = "server")]
pub use principal::{PrincipalRules, RuleError};
#[cfg(feature = "server")]
pub use rejection::is_certificate_rejection;
#[cfg(feature = "server")]
pub(crate) use rejection::with_rejected_subject;
#[cfg(all(feature = "server", feature = "http-server"))]
pub(crate) use server::ActiveListener;
#[cfg(feature = "server")]
pub use server::{ServerTls, expiries, unusable_stores};
pub use store::{Secret, Store, StoreFormat};

use std::path::PathBuf;
use std::sync::Arc;

use rustls::SupportedProtocolVersion;
use rustls::crypto::{CryptoProvider, aws_lc_rs};

/// What one end uses in a handshake, and what it requires of the other. [`TlsOptions::from_keys`] reads it from Kafka's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    /// This end's private key and certificates. Required for a server; a client needs them only if it is asked for them.
    pub keys: Option<Store>,
    /// The certificates that are accepted from the other end, and the authorities whose certificates are. Without it, a client
    /// trusts the system's authorities, or Mozilla's if the system has none. A server that asks for certificates needs it.
    pub trust: Option<Store>,
    /// For a server: `trust` may be changed by more people than the rest of the configuration, so clients that authenticate by a
    /// certificate count as stored users ([`is_stored_user`](crate::server::ConnectionInfo::is_stored_user)).
    pub is_trust_stored: bool,
    /// Allowed versions, at least one.
    pub versions: Vec<TlsVersion>,
    /// Cipher suites by their registered names; empty for all that are supported.
    pub cipher_suites: Vec<String>,
    /// Versions and cipher suites that the settings name beside those, and that are not supported.
    pub left_out: Vec<String>,
    /// For a server: whether clients have to show certificates.
    pub client_auth: ClientAuth,
    /// For a client: whether the server's certificate must be valid for the requested host. Without this check, any server with a
    /// certificate of a trusted authority is accepted.
    pub checks_host: bool,
}

impl Default for TlsOptions {
    fn default() -> TlsOptions {
        TlsOptions {
            keys: None,
            trust: None,
            is_trust_stored: false,
            versions: vec![TlsVersion::V1_2, TlsVersion::V1_3],
            cipher_suites: Vec::new(),
            left_out: Vec::new(),
            client_auth: ClientAuth::None,
            checks_host: true,
        }
    }
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsVersion {
    /// `TLSv1.2`.
    V1_2,
    /// `TLSv1.3`.
    V1_3,
}

/// `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ClientAuth {
    /// Clients are not asked for certificates.
    #[default]
    None,
    /// A client may have no certificate, but an invalid one is refused.
    Requested,
    /// A client without a certificate is refused.
    Required,
}

/// Keys, certificates or rules that cannot be used. The error never contains a secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TlsError {
    /// A file that cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: Arc<std::io::Error>,
    },
    /// A file or text that does not contain what it should.
    #[error("{place}: {reason}")]
    Unusable {
        /// The file, or the setting that has the text.
        place: String,
        /// What is wrong, and how to fix it.
        reason: String,
    },
    /// Options that contradict each other.
    #[error("{0}")]
    Options(String),
}

impl TlsOptions {
    /// The files of both stores.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        [&self.keys, &self.trust].into_iter().flatten().flat_map(Store::files).collect()
    }

    /// For callers that read the files more than once, as a node does.
    ///
    /// # Errors
    /// One of them is not a regular file: reading it could block forever, and a pipe is empty the second time.
    pub fn check_files(&self) -> Result<(), TlsError> {
        let is_strange = |path: &PathBuf| std::fs::metadata(path).is_ok_and(|of| !of.is_file());
        let Some(path) = self.files().into_iter().find(is_strange) else { return Ok(()) };
        let reason = "this is not a regular file, but a node reads it more than once".to_owned();
        Err(TlsError::Unusable { place: path.display().to_string(), reason })
    }

    /// The cryptography provider, with the selected cipher suites.
    fn provider(&self) -> Arc<CryptoProvider> {
        if !self.left_out.is_empty() {
            let names = self.left_out.join(", ");
            tracing::warn!(
                names,
                "these TLS versions or cipher suites are not supported; the others are used"
            );
        }
        let mut provider = aws_lc_rs::default_provider();
        if !self.cipher_suites.is_empty() {
            provider.cipher_suites.retain(|suite| self.cipher_suites.contains(&registered_name(suite)));
        }
        Arc::new(provider)
    }

    fn protocol_versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let version = |version: &TlsVersion| match version {
            TlsVersion::V1_2 => &rustls::version::TLS12,
            TlsVersion::V1_3 => &rustls::version::TLS13,
        };
        self.versions.iter().map(version).collect()
    }
}

/// The name that Java and OpenSSL use: `TLS_AES_128_GCM_SHA256`, where the library has `TLS13_`.
fn registered_name(suite: &rustls::SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1)
}
