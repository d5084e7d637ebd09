//! TLS options: which certificate authorities to trust, and the client's own certificate.

use std::path::{Path, PathBuf};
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
        let unusable = |reason: String| Error::Options(format!("TLS: {reason}"));
        let trust = self.options.trust.as_ref().map(without_directory).transpose().map_err(unusable)?;
        ClientTls::new(TlsOptions { trust, ..self.options.clone() })
            .map_err(|error| unusable(error.to_string()))
    }
}

/// The same authorities, with the files of a directory in its place.
pub(crate) fn without_directory(trust: &Store) -> Result<Store, String> {
    let Store::Files { paths, .. } = trust else { return Ok(trust.clone()) };
    let Some(directory) = paths.first().filter(|path| path.is_dir()) else { return Ok(trust.clone()) };
    let listed = std::fs::read_dir(directory).and_then(|entries| entries.map(|it| Ok(it?.path())).collect());
    let mut paths: Vec<PathBuf> =
        listed.map_err(|error| format!("cannot read {}: {error}", directory.display()))?;
    paths.retain(|path| path.is_file());
    // OpenSSL finds only what is linked, so an authority without a link may have been withdrawn.
    if paths.iter().any(|path| is_named_by_hash(path)) {
        paths.retain(|path| is_named_by_hash(path));
    } else {
        paths.retain(|path| path.extension().is_some_and(|end| end == "pem" || end == "crt"));
    }
    if paths.is_empty() {
        return Err(format!("{}: there is no *.pem or *.crt in this directory", directory.display()));
    }
    paths.sort();
    Ok(Store::Files { paths, format: StoreFormat::Pem, password: None, key_password: None })
}

/// Like `5ed36f99.0`.
fn is_named_by_hash(path: &Path) -> bool {
    path.file_name().and_then(|name| name.to_str()?.split_once('.')).is_some_and(|(hash, number)| {
        hash.len() == 8 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()) && number.parse::<u32>().is_ok()
    })
}

/// An empty password means none.
fn store<const N: usize>(files: [&Path; N], password: &str) -> Store {
    let paths = files.map(Path::to_owned).into();
    let password = (!password.is_empty()).then(|| Secret(password.to_owned()));
    Store::Files { paths, format: StoreFormat::Any, password, key_password: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_stands_for_its_linked_authorities_or_else_for_all() {
        let directory = tempfile::tempdir().unwrap();
        let after_adding = |names: &[&str]| {
            names.iter().for_each(|name| std::fs::write(directory.path().join(name), "").unwrap());
            let trust = Some(without_directory(&Store::file(directory.path()))?);
            let files = TlsOptions { trust, ..TlsOptions::default() }.files();
            Ok::<Vec<_>, String>(files.iter().map(|path| path.file_name().unwrap().to_owned()).collect())
        };
        assert!(after_adding(&["README", "own.key"]).unwrap_err().contains("no *.pem or *.crt"));
        assert_eq!(after_adding(&["b.pem", "a.crt"]).unwrap(), ["a.crt", "b.pem"]);
        assert_eq!(after_adding(&["5ed36f99.0", "5ed36f99.r0"]).unwrap(), ["5ed36f99.0"]);
    }
}
