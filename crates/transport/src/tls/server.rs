//! TLS on a server's listeners.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use rustls::ServerConfig;

use super::acceptor::{no_keys, server_config};
use super::principal::{distinguished_name, expiry};
use super::rejection::{Unmapped, with_rejected_subject};
use super::reload::Reloaded;
use super::trust::names_a_host;
use super::{ClientAuth, PrincipalRules, TlsError, TlsOptions, explain};
use crate::server::ConnectionInfo;

/// The principal for a certificate without a subject.
const NOBODY: &str = "User:";

/// The TLS material of a listener, as long as it is open.
pub(crate) struct ActiveListener(Arc<Reloaded<TlsMaterial>>);

/// All open TLS listeners of this process, for [`expiries`]. Guards nothing else.
static ACTIVE_LISTENERS: Mutex<Vec<Weak<ActiveListener>>> = Mutex::new(Vec::new());

fn active_listeners() -> MutexGuard<'static, Vec<Weak<ActiveListener>>> {
    ACTIVE_LISTENERS.lock().expect("no panic under this lock")
}

/// When the certificates of this process's listeners expire, in seconds since 1970, by where they come from. Also starts a check of their
/// files, since there may have been no connections lately; the next call reports what has changed. Must be called inside a tokio runtime.
#[must_use]
pub fn expiries() -> BTreeMap<String, u64> {
    let active_listeners: Vec<_> = active_listeners().iter().filter_map(Weak::upgrade).collect();
    let mut expiries = BTreeMap::new();
    for material in active_listeners.iter().map(|server| server.0.latest()) {
        let first = expiries.entry(material.place.clone()).or_insert(material.expires);
        *first = material.expires.min(*first);
    }
    expiries
}

/// The files of each listener of this process whose key store or trust store cannot be reloaded. Like
/// [`expiries`], this starts a check for the next call, and must be called inside a tokio runtime.
#[must_use]
pub fn unusable_stores() -> BTreeSet<String> {
    let active_listeners: Vec<_> = active_listeners().iter().filter_map(Weak::upgrade).collect();
    let unusable = active_listeners.iter().filter_map(|server| server.0.unusable_files());
    unusable
        .map(|files| Vec::from_iter(files.iter().map(|file| file.display().to_string())).join(", "))
        .collect()
}

/// The TLS settings of a listener.
#[derive(Debug)]
pub struct ServerTls {
    material: Arc<Reloaded<TlsMaterial>>,
    principals: Option<PrincipalRules>,
}

/// What a handshake uses.
#[derive(Debug)]
pub(crate) struct TlsMaterial {
    pub(crate) config: Arc<ServerConfig>,
    /// Subject of the server's own certificate.
    name: String,
    /// When that certificate expires, in seconds since 1970.
    expires: u64,
    /// Where it comes from: the files, or the setting with its text.
    place: String,
    /// Whether clients are asked for their certificates.
    pub(crate) asks_clients: bool,
    /// Whether clients that authenticate by a certificate count as stored users.
    pub(crate) is_trust_stored: bool,
}

impl ServerTls {
    /// Reads keys and certificates. With `principals`, a client's certificate determines its principal; without, the client has yet
    /// to log in.
    ///
    /// # Errors
    /// Why the server cannot speak TLS.
    pub fn new(options: TlsOptions, principals: Option<PrincipalRules>) -> Result<Arc<ServerTls>, TlsError> {
        Ok(Arc::new(ServerTls { material: Reloaded::new(without_unused_trust(options), make)?, principals }))
    }

    /// To be called when a listener opens: [`expiries`] includes it until the listener drops the result.
    pub(crate) fn serve(&self) -> Arc<ActiveListener> {
        let serves = Arc::new(ActiveListener(self.material.clone()));
        let mut active_listeners = active_listeners();
        active_listeners.retain(|server| server.strong_count() > 0);
        active_listeners.push(Arc::downgrade(&serves));
        serves
    }

    /// Uses other options from now on. Open connections stay. False if the options are unchanged.
    ///
    /// # Errors
    /// As [`ServerTls::new`]; then the previous options stay in use.
    pub fn change(&self, options: TlsOptions) -> Result<bool, TlsError> {
        self.material.change(without_unused_trust(options))
    }

    /// Makes the handshake for a connection of another protocol, without a time limit. Sets the principal that a certificate proves.
    ///
    /// # Errors
    /// The handshake has failed, or no rule gives the certificate a principal.
    #[cfg(feature = "server")]
    pub async fn accept<S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin>(
        &self,
        stream: S,
        connection: &ConnectionInfo,
    ) -> std::io::Result<tokio_rustls::server::TlsStream<S>> {
        let material = self.current().await;
        let accepting = tokio_rustls::TlsAcceptor::from(material.config.clone()).accept(stream);
        let stream = Box::pin(with_rejected_subject(connection, accepting)).await?;
        if let Some([certificate, ..]) = stream.get_ref().1.peer_certificates() {
            self.identify(&material, certificate, connection)?;
        }
        Ok(stream)
    }

    /// The material for a handshake that begins now.
    pub(crate) async fn current(&self) -> Arc<TlsMaterial> {
        self.material.current().await
    }

    /// Sets a client's principal, such as `User:CN=alice`, if certificates determine principals here.
    pub(crate) fn identify(
        &self,
        material: &TlsMaterial,
        certificate: &[u8],
        connection: &ConnectionInfo,
    ) -> std::io::Result<()> {
        if self.principals.is_none() {
            return Ok(());
        }
        let unmapped = |why| std::io::Error::other(Unmapped(why));
        let name = distinguished_name(certificate).map_err(unmapped)?;
        connection.set_unmapped_name(Some(&name));
        let Some(principal) = self.named(&name) else {
            return Err(unmapped(format!("no rule of ssl.principal.mapping.rules matches {name:?}")));
        };
        if material.is_trust_stored {
            connection.set_stored_user();
        }
        connection.set_principal(principal);
        Ok(())
    }

    /// The principal that this server would have here as a client with its own certificate. `None` if its subject is empty, as in a
    /// certificate with only alternative names: everybody with such a certificate would be the same principal. Must be called
    /// inside a tokio runtime.
    #[must_use]
    pub fn own_principal(&self) -> Option<String> {
        self.named(&self.material.latest().name).filter(|principal| principal != NOBODY)
    }

    fn named(&self, name: &str) -> Option<String> {
        Some(format!("User:{}", self.principals.as_ref()?.apply(name)?))
    }
}

/// Removes a trust store that is not used for clients: it may be any file, and change all the time.
fn without_unused_trust(mut options: TlsOptions) -> TlsOptions {
    if options.client_auth == ClientAuth::None {
        options.trust = None;
    }
    options
}

fn make(options: &TlsOptions) -> Result<TlsMaterial, TlsError> {
    let keys = options.keys.as_ref().ok_or_else(no_keys)?;
    let provider = options.provider();
    let own = keys.certified_key(&provider)?;
    let name = distinguished_name(&own.cert[0]).map_err(TlsError::Options)?;
    let expires = expiry(&own.cert[0]).map_err(TlsError::Options)?;
    if !names_a_host(&own.cert[0]) {
        tracing::warn!(
            store = keys.place(),
            "the certificate names no host in subjectAltName, so nodes and clients that check host names may refuse it; {}",
            explain::how_to_name("HOST")
        );
    }
    let (config, place) = (Arc::new(server_config(options, provider, own)?), keys.place());
    let asks_clients = options.client_auth != ClientAuth::None;
    Ok(TlsMaterial { config, name, expires, place, asks_clients, is_trust_stored: options.is_trust_stored })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, date_time_ymd};

    use super::*;
    use crate::limits::CERTIFICATES_PAUSE;
    use crate::tls::{Secret, Store};

    #[tokio::test]
    async fn the_expiry_of_a_certificate_and_a_missing_key_store_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.pem");
        let write = |host: &str, year| {
            let mut params = CertificateParams::new([host.to_owned()]).unwrap();
            params.not_after = date_time_ymd(year, 1, 1);
            let key = KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap();
            std::fs::write(&path, format!("{}{}", key.serialize_pem(), certificate.pem())).unwrap();
        };
        let told = || expiries().get(&path.display().to_string()).copied();
        write("db1", 2030);
        let options = TlsOptions { keys: Some(Store::file(&path)), ..TlsOptions::default() };
        let tls = ServerTls::new(options, None).unwrap();
        assert_eq!(told(), None, "nobody listens with it");
        let serves = tls.serve();
        assert_eq!(told(), Some(1_893_456_000));
        let is_unusable = || unusable_stores().contains(&path.display().to_string());
        std::fs::remove_file(&path).unwrap();
        tokio::time::sleep(CERTIFICATES_PAUSE).await;
        tls.current().await;
        assert!(is_unusable());
        write("db1.servers.example.com", 2100);
        tokio::time::sleep(CERTIFICATES_PAUSE).await;
        tls.current().await;
        assert_eq!(told(), Some(4_102_444_800));
        assert!(!is_unusable());
        drop(serves);
        assert_eq!(told(), None);
    }

    #[tokio::test]
    async fn a_name_that_no_rule_fits_is_quoted() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "eve\nINFO audit");
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let text = Secret(format!("{}{}", key.serialize_pem(), certificate.pem()));
        let keys = Some(Store::Pem { place: "the test", text, password: None });
        let rules = PrincipalRules::parse("RULE:^OU=x$/x/").unwrap();
        let tls = ServerTls::new(TlsOptions { keys, ..TlsOptions::default() }, Some(rules)).unwrap();
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
        let (material, connection) =
            (tls.current().await, ConnectionInfo::new(1, address, address, "SSL".into()));
        let refused = tls.identify(&material, certificate.der(), &connection).unwrap_err().to_string();
        assert!(refused.ends_with(r#"matches "CN=eve\nINFO audit""#), "{refused}");
    }
}
