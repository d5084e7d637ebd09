//! TLS options: which certificate authorities to trust, and the client's own certificate.

use std::path::Path;
use std::sync::Arc;

use ottla_transport::tls::{ClientTls, Secret, Store, StoreFormat, TlsOptions};

use crate::error::Error;

/// TLS options. By default the client trusts brokers whose certificate is valid for their host name and was issued by
/// an authority that this system trusts.
///
/// ```no_run
/// # async fn example() -> Result<(), ottla_client_sdk::Error> {
/// use ottla_client_sdk::{Client, SaslLogin, ScramMechanism, Tls};
///
/// let client = Client::options("db1.example.com:9094")
///     .tls(Tls::new().authorities("ca.pem"))
///     .login(SaslLogin::scram(ScramMechanism::Sha512, "alice", "secret"))
///     .connect()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Tls {
    pub(crate) options: TlsOptions,
}

impl Tls {
    /// Trusts the system's certificate authorities.
    pub fn new() -> Tls {
        Tls::default()
    }

    /// Trusts only the certificate authorities in this file: PEM, PKCS12 or JKS. A broker's own certificate may be
    /// in it, too. Of a directory, the files that `openssl rehash` has linked count, or without such links all `*.pem` and `*.crt`.
    pub fn authorities(mut self, file: impl AsRef<Path>) -> Self {
        self.options.trust = Some(store([file.as_ref()], ""));
        self
    }

    /// Like [`Tls::authorities`], for a PKCS12 or JKS file with a password (Java's trust store).
    pub fn authorities_with_password(mut self, file: impl AsRef<Path>, password: &str) -> Self {
        self.options.trust = Some(store([file.as_ref()], password));
        self
    }

    /// Sets the client's certificate, with any intermediate ones, and its private key; both are PEM files. Brokers that
    /// authenticate clients by certificate (mutual TLS) request it.
    pub fn certificate(mut self, certificate: impl AsRef<Path>, key: impl AsRef<Path>) -> Self {
        self.options.keys = Some(store([certificate.as_ref(), key.as_ref()], ""));
        self
    }

    /// Like [`Tls::certificate`], for a private key that is encrypted with a password.
    pub fn certificate_with_password(
        mut self,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
        password: &str,
    ) -> Self {
        self.options.keys = Some(store([certificate.as_ref(), key.as_ref()], password));
        self
    }

    /// Like [`Tls::certificate`], for one file with both certificate and private key: PKCS12 or JKS (Java's key stores), or
    /// PEM. The password is that of the file or of its key; pass an empty one if there is none.
    pub fn key_store(mut self, file: impl AsRef<Path>, password: &str) -> Self {
        self.options.keys = Some(store([file.as_ref()], password));
        self
    }

    /// Turns off the check that a broker's certificate is valid for its host name. Anyone with a certificate from a
    /// trusted authority can then impersonate the broker.
    pub fn any_host(mut self) -> Self {
        self.options.checks_host = false;
        self
    }

    /// Checks that the files can be read and decrypted, without connecting.
    ///
    /// # Errors
    /// [`Error::Options`] names the file and the reason.
    pub fn check(&self) -> Result<(), Error> {
        self.ready().map(|_| ())
    }

    /// Reads the files.
    pub(crate) fn ready(&self) -> Result<Arc<ClientTls>, Error> {
        ClientTls::new(self.options.clone()).map_err(|error| Error::Options(format!("TLS: {error}")))
    }
}

/// An empty password means none.
fn store<const N: usize>(files: [&Path; N], password: &str) -> Store {
    let paths = files.map(Path::to_owned).into();
    let password = (!password.is_empty()).then(|| Secret(password.to_owned()));
    Store::Files { paths, format: StoreFormat::Any, password, key_password: None }
}
