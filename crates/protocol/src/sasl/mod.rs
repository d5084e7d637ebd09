//! The messages of the SASL mechanisms inside SaslAuthenticate, for both ends. Pure functions: nonces are arguments, and the caller
//! stores the credentials. No secret is ever printed.

mod oauthbearer;
mod plain;
mod scram;

pub use oauthbearer::{
    BearerCredentials, CHALLENGE_ACKNOWLEDGEMENT, INVALID_TOKEN_CHALLENGE, OAUTHBEARER, TOKEN_BYTES_MAX,
    bearer_message,
};
pub use plain::PlainCredentials;
pub use scram::{
    ITERATIONS_MAX, ITERATIONS_MIN, ScramChallenge, ScramClient, ScramCredential, ScramFirst, ScramMechanism,
    ScramProof, scram_salt,
};

use std::fmt;

/// The name of the Kerberos mechanism.
pub const GSSAPI: &str = "GSSAPI";

/// A mechanism for logins with a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SaslMechanism {
    /// User and password in plain text: only for encrypted connections.
    Plain,
    /// A challenge and response that never sends the password.
    Scram(ScramMechanism),
}

impl SaslMechanism {
    /// All of them.
    pub const ALL: [Self; 3] =
        [Self::Plain, Self::Scram(ScramMechanism::Sha256), Self::Scram(ScramMechanism::Sha512)];

    /// Its name in SaslHandshake.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
        }
    }

    /// The mechanism with that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

/// A client's credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct SaslLogin {
    /// The mechanism to log in with.
    pub mechanism: SaslMechanism,
    /// The user.
    pub user: String,
    /// The password.
    pub password: String,
}

impl SaslLogin {
    /// A login with user and password in plain text.
    #[must_use]
    pub fn plain(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { mechanism: SaslMechanism::Plain, user: user.into(), password: password.into() }
    }

    /// A login that never sends the password.
    #[must_use]
    pub fn scram(mechanism: ScramMechanism, user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { mechanism: SaslMechanism::Scram(mechanism), user: user.into(), password: password.into() }
    }
}

impl fmt::Debug for SaslLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslLogin")
            .field("mechanism", &self.mechanism)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// Why an exchange failed. The texts can be shown to the other side: they reveal nothing about stored credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslError {
    /// The message is invalid, or not the one expected at this point.
    #[error("malformed {0}")]
    Malformed(&'static str),
    /// It requests an unsupported feature.
    #[error("{0} is not supported")]
    Unsupported(&'static str),
    /// User or password are wrong. The error does not tell which.
    #[error("invalid credentials")]
    Refused,
    /// The server refused, or could not prove that it knows the password.
    #[error("the server refused: {0}")]
    ByServer(String),
}

/// Maximum length of user names and passwords.
pub const NAME_BYTES_MAX: usize = 4096;
