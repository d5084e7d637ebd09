//! The ways in which a connection fails outside of a request.

/// Why the server refuses or closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A limit on the number or the rate of connections is reached.
    Refused,
    /// The TLS handshake has failed, or the client has not begun one.
    Handshake,
    /// The client has disconnected during the TLS handshake, as healthy clients do when they exit.
    HandshakeAbandoned,
    /// The client's certificate is missing or was rejected.
    Certificate,
    /// The client speaks TLS or HTTP where neither is expected.
    WrongProtocol,
    /// A frame exceeds a limit.
    FrameTooLarge,
    /// A frame's length is negative.
    InvalidFrame,
    /// The client has not logged in in time.
    LoginOverdue,
    /// It holds memory that others need, and makes no progress.
    Stalled,
}

impl Failure {
    /// A name in the style of Kafka's error codes.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Refused => "CONNECTION_REFUSED",
            Self::Handshake | Self::HandshakeAbandoned | Self::Certificate => "TLS_HANDSHAKE_FAILED",
            Self::WrongProtocol => "WRONG_PROTOCOL",
            Self::FrameTooLarge => "REQUEST_TOO_LARGE",
            Self::InvalidFrame => "INVALID_FRAME",
            Self::LoginOverdue => "LOGIN_TIMED_OUT",
            Self::Stalled => "CONNECTION_STALLED",
        }
    }
}
