//! Classifies the errors of connections to other nodes.

use std::io::ErrorKind;

use ottla_cluster::links::LinkFault;
use ottla_transport::client::ClientError;

/// What an error says about the link.
#[must_use]
pub fn fault_of(error: &ClientError) -> LinkFault {
    match error {
        ClientError::Connect { source, .. } => match source.kind() {
            ErrorKind::TimedOut => LinkFault::Timeout,
            ErrorKind::ConnectionRefused | ErrorKind::PermissionDenied => LinkFault::Refused,
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                LinkFault::Closed
            }
            _ => LinkFault::NoRoute,
        },
        ClientError::Timeout(_) => LinkFault::Timeout,
        ClientError::Closed(_) => LinkFault::Closed,
        _ => LinkFault::Rejected,
    }
}
