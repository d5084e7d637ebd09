//! The server side of SASL/GSSAPI with Kerberos 5. It never contacts a KDC, and gets the time and the contents of files from its caller.
//!
//! 1. [`Acceptor::open`] decrypts the client's ticket with a key of the [`Keytab`], and the authenticator with the ticket's session key.
//! 2. [`Request::accept`] checks their times, asks the [`ReplayCache`], and starts a [`Negotiation`].
//! 3. [`Negotiation::step`] agrees with the client that later messages are not wrapped. Only then is the client authenticated.
//! 4. [`Rules`] map its [`Principal`] to a user name.

mod acceptor;
mod aes_sha2;
mod asn1;
mod key;
mod keytab;
mod krb5_conf;
mod messages;
mod negotiation;
mod principal;
mod refusal;
mod replay;
mod rules;
#[cfg(feature = "testing")]
pub mod testing;

pub use acceptor::{Acceptor, Clock, Request};
pub use key::EncryptionType;
pub use keytab::Keytab;
pub use krb5_conf::{Include, Krb5Conf};
pub use negotiation::Negotiation;
pub use principal::{Mismatch, Principal};
pub use refusal::Refusal;
pub use replay::ReplayCache;
pub use rules::Rules;
