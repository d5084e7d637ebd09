//! How a connection has ended.

use crate::frame::Direction;

/// A party to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    /// It sends the requests.
    Client,
    /// It sends the responses.
    Broker,
    /// The proxy between them.
    Proxy,
}

impl Party {
    /// The party that sends in this direction.
    pub(crate) const fn sending(direction: Direction) -> Self {
        match direction {
            Direction::Request => Self::Client,
            Direction::Response => Self::Broker,
        }
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Broker => "broker",
            Self::Proxy => "proxy",
        }
    }
}

/// The end of a connection, as caused by the party that ended it first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Closing {
    /// Who ended it.
    pub by: Party,
    /// True for a TCP reset, false for an orderly close.
    pub is_reset: bool,
    /// The failure that ended it, such as a rejected certificate.
    pub error: Option<String>,
    /// When, in microseconds since 1970.
    pub time_us: i64,
}

impl Closing {
    /// Whether it is anything else than a client that leaves or a proxy that stops.
    pub(crate) fn is_abnormal(&self) -> bool {
        self.is_reset || self.error.is_some() || self.by == Party::Broker
    }
}
