//! The server: listeners, admission, one task per connection, ordered replies.

mod clients;
mod connection;
mod connection_info;
mod connection_rejector;
mod failure;
mod frame_reader;
#[cfg(test)]
mod frame_reader_tests;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod handshake;
mod hang_up;
mod limited_stream;
mod listener;
mod log_gate;
mod memory;
mod occupancy;
mod options;
mod registry;
mod reply;
mod reply_writer;
mod run;
mod send_file;
mod stats;
mod tls_packets;
mod waiting;

pub use clients::{ClientKey, Share, Shares, network};
pub use connection_info::ConnectionInfo;
pub use connection_rejector::ConnectionRejector;
pub use failure::Failure;
pub use listener::{BindError, Listener, ListenerOptions};
pub use log_gate::LogGate;
pub use occupancy::{Occupancy, Scarce};
pub use options::{ConnectionLimits, ListenerLimits, ServerOptions};
pub use reply::{Answer, Body, HeldReply, LaterReply, Reply, ReplyFrame, Splice};
pub use run::Server;
pub use stats::ServerStats;

use bytes::Bytes;
use std::sync::Arc;

/// Handles the requests of a server's connections.
pub trait Service: Send + Sync + 'static {
    /// Handles one request frame (without its length prefix). Called on the connection's own task, in the order in which the frames
    /// arrived. Must not block for longer than a write into the page cache takes.
    ///
    /// When the last slice of `frame` is dropped, its buffer returns to a pool, and no longer counts as memory for requests.
    fn call(&self, connection: &Arc<ConnectionInfo>, frame: Bytes) -> Reply;

    /// Whether a request with the API key `key` may be handled while earlier ones of its connection are unanswered. If not, it and all
    /// behind it wait for those replies. `is_same_api` says that all requests since the last moment without unanswered ones have that key.
    fn may_overlap(&self, _connection: &ConnectionInfo, _key: i16, _is_same_api: bool) -> bool {
        true
    }

    /// A connection was admitted; no frame of it has been handled yet.
    fn opened(&self, _connection: &Arc<ConnectionInfo>) {}

    /// The client has proven its identity by its certificate; no frame has been read yet.
    ///
    /// # Errors
    /// Why the connection is closed nevertheless, for the log.
    fn identified(&self, _connection: &Arc<ConnectionInfo>) -> Result<(), String> {
        Ok(())
    }

    /// The server refuses or closes a connection for a reason that the service has not given. One that was never admitted has the id 0.
    fn failed(&self, _connection: &ConnectionInfo, _failure: Failure, _why: &dyn std::fmt::Display) {}

    /// A connection has ended: no call follows, and the futures of its waiting replies have been dropped.
    fn closed(&self, _connection: &Arc<ConnectionInfo>) {}
}
