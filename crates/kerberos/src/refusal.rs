//! Why a client is not authenticated.

use ottla_protocol::phrases::kerberos::{
    CLOCK_SKEW, EXPIRED_TICKET, UNMAPPED_PRINCIPAL, UNSUPPORTED_ENCRYPTION, WRONG_KEY,
};

use crate::{EncryptionType, Mismatch, Principal};

/// The texts contain no secrets, and are also sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("malformed {0}")]
    Malformed(&'static str),
    #[error("{0} is not supported")]
    Unsupported(&'static str),
    #[error("{UNSUPPORTED_ENCRYPTION}: the {0} uses {1}, but only AES is supported")]
    EncryptionType(&'static str, EncryptionType),
    #[error(
        "{mismatch} in the service principal: the ticket is for {requested:.150}, but this broker is {own}"
    )]
    WrongService { mismatch: Mismatch, requested: String, own: String },
    #[error("{WRONG_KEY} version: the ticket was issued for version {ticket}, but the keytab has {keytab:?}")]
    KeyVersion { ticket: u32, keytab: Vec<u32> },
    #[error("{WRONG_KEY}: the keytab has no {0} key that decrypts the ticket")]
    WrongKey(EncryptionType),
    #[error("the {0} failed its integrity check")]
    Integrity(&'static str),
    #[error("invalid ticket: {0}")]
    InvalidTicket(&'static str),
    #[error("{EXPIRED_TICKET}: it expired {0} s ago")]
    Expired(u64),
    #[error("{CLOCK_SKEW}: by the broker's clock, the ticket only becomes valid in {0} s")]
    NotYetValid(u64),
    #[error(
        "{CLOCK_SKEW}: the client's clock is {seconds} s {direction} the broker's, and the limit is {limit} s"
    )]
    ClockSkew { seconds: u64, direction: &'static str, limit: u64 },
    #[error("replay: this authenticator has been used before")]
    Replay,
    /// The client may be honest, and should retry.
    #[error(
        "{CLOCK_SKEW}: the authenticator is {0} s old, and the broker's replay cache does not go back that far"
    )]
    PossibleReplay(u64),
    #[error("{UNMAPPED_PRINCIPAL}: {0:.150} has no user name, because {1}")]
    Unmapped(Principal, &'static str),
}

impl Refusal {
    /// Whether a newer keytab could have the key.
    #[must_use]
    pub fn is_missing_key(&self) -> bool {
        matches!(
            self,
            Self::KeyVersion { .. } | Self::WrongKey(_) | Self::WrongService { mismatch: Mismatch::Host, .. }
        )
    }
}
