//! Which schema registry is asked, and with which credentials.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_transport::tls::Secret;

use crate::registry::{Registry, Remote};
use crate::retry::TIMEOUT_MAX;
use crate::{Client, Error, Tls};

/// The schema registry that encoders and decoders ask. Clones are cheap. Nothing is sent before the first record.
///
/// ```no_run
/// # use ottla_client_sdk::typed::SchemaRegistry;
/// let registry = SchemaRegistry::options("https://db1:8081,https://db2:8081")
///     .password("alice", "secret")
///     .authorities("ca.pem")
///     .build()?;
/// # Ok::<(), ottla_client_sdk::Error>(())
/// ```
#[derive(Clone)]
pub struct SchemaRegistry(pub(super) Registry);

impl SchemaRegistry {
    /// The registry in Ottla's brokers, over the client's connections and with its permissions. Kafka's brokers have none.
    #[must_use]
    pub fn of(client: &Client) -> SchemaRegistry {
        SchemaRegistry(Registry::new(client, None))
    }

    /// Any registry with Confluent's REST API. `urls` are like `https://[USER:PASSWORD@]HOST[:PORT][/PATH]`, separated by commas. A request
    /// goes to one after the other until it is answered, in up to three rounds.
    pub fn options(urls: &str) -> RegistryOptions {
        RegistryOptions {
            urls: Secret(urls.to_owned()),
            login: None,
            authorities: None,
            request_max: Duration::from_secs(10),
        }
    }
}

impl fmt::Debug for SchemaRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SchemaRegistry").finish_non_exhaustive()
    }
}

/// How a registry is reached over HTTP. [`SchemaRegistry::options`] creates it.
#[derive(Clone, Debug)]
#[must_use]
pub struct RegistryOptions {
    urls: Secret,
    login: Option<Login>,
    authorities: Option<PathBuf>,
    request_max: Duration,
}

#[derive(Clone, Debug)]
enum Login {
    Password(String, Secret),
    Token(Secret),
}

impl RegistryOptions {
    /// Uses HTTP's basic authentication, instead of a token or of credentials in the URLs.
    pub fn password(self, user: &str, password: &str) -> Self {
        Self { login: Some(Login::Password(user.to_owned(), Secret(password.to_owned()))), ..self }
    }

    /// Uses a bearer token instead of a password. It is not renewed.
    pub fn token(self, token: &str) -> Self {
        Self { login: Some(Login::Token(Secret(token.to_owned()))), ..self }
    }

    /// Trusts only these certificate authorities instead of the system's, like [`Tls::authorities`].
    pub fn authorities(self, file: impl AsRef<Path>) -> Self {
        Self { authorities: Some(file.as_ref().to_owned()), ..self }
    }

    /// Limits each attempt of a request; 10 seconds by default.
    pub fn request_max(self, limit: Duration) -> Self {
        Self { request_max: limit.min(TIMEOUT_MAX), ..self }
    }

    /// Checks the options, without connecting.
    ///
    /// # Errors
    /// [`Error::Options`] if a URL is not valid, or the certificate authorities cannot be read.
    pub fn build(self) -> Result<SchemaRegistry, Error> {
        if let Some(file) = &self.authorities {
            Tls::new().authorities(file).check()?;
        }
        let remotes: Result<Vec<_>, _> = self.urls.0.split(',').map(|url| self.remote(url)).collect();
        let remotes =
            remotes.map_err(|reason| Error::Options(format!("a URL of the schema registry: {reason}")))?;
        Ok(SchemaRegistry(Registry::retrying(remotes.into_iter())))
    }

    fn remote(&self, url: &str) -> Result<Remote, String> {
        let mut remote = Remote::parse(url)?.within(self.request_max);
        if let Some(file) = &self.authorities {
            remote = remote.with_authorities(file);
        }
        match &self.login {
            Some(Login::Password(user, password)) => Ok(remote.with_password(user, &password.0)),
            Some(Login::Token(token)) => Ok(remote.with_token(&token.0)),
            None if remote.user().is_some() => Err("it names a user without a password".to_owned()),
            None => Ok(remote),
        }
    }
}
