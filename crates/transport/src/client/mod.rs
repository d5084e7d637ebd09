//! The client: one connection, many requests in flight, responses matched by correlation id.

mod address_book;
mod connection;
mod login;
mod node;
#[cfg(feature = "testing")]
mod raw;
mod silence;

pub use address_book::AddressBook;
pub use connection::{Client, ClientOptions, Credentials, PendingResponse};
pub use login::{TOKEN_USER, nonce};
pub use node::ExpectedNode;
#[cfg(feature = "testing")]
pub use raw::RawConnection;

use ottla_protocol::wire::{DecodeError, EncodeError};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Why a request got no answer.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The connection could not be established.
    #[error("cannot connect to {address}: {source}")]
    Connect {
        /// As it was given.
        address: String,
        /// The system's error.
        source: Arc<io::Error>,
    },
    /// There is a connection, but TLS failed on it. A retry helps only after something was changed.
    #[error("cannot speak TLS with {address}: {reason}")]
    Tls {
        /// As it was given.
        address: String,
        /// What is wrong, in plain words.
        reason: String,
    },
    /// The broker refuses the login.
    #[error("cannot log in as {user}: {reason}")]
    Login {
        /// The user.
        user: String,
        /// What the broker answered, or why the broker is not trusted.
        reason: String,
    },
    /// The answer did not come in time. The broker may have executed the request.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// The connection ended before the answer. The broker may have executed the request.
    #[error("connection closed: {0}")]
    Closed(Arc<str>),
    /// The request cannot be encoded in this version.
    #[error("cannot encode {message} version {version}: {source}")]
    Encode {
        /// The message's name.
        message: &'static str,
        /// The requested version.
        version: i16,
        /// What does not fit.
        source: EncodeError,
    },
    /// The answer cannot be decoded in this version.
    #[error("cannot decode {message} version {version}: {source}")]
    Decode {
        /// The message's name.
        message: &'static str,
        /// The requested version.
        version: i16,
        /// What does not fit.
        source: DecodeError,
    },
    /// The message is not a request of a defined API, or not in this version.
    #[error("{message} is not a request with a version {version}")]
    NotARequest {
        /// The message's name.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
}
