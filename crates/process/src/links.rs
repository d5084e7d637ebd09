//! Classifies the errors of connections to other nodes.

use std::io::ErrorKind;

use ottla_cluster::links::LinkFault;
use ottla_transport::client::{ClientError, ExpectedNode};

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
            ExpectedNode::MISMATCH => LinkFault::WrongNode,
            _ => LinkFault::NoRoute,
        },
        ClientError::Timeout(_) => LinkFault::Timeout,
        ClientError::Closed(_) => LinkFault::Closed,
        _ => LinkFault::Rejected,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_wrong_node_is_distinguished_from_an_unknown_host() {
        let fault = |kind: ErrorKind| {
            fault_of(&ClientError::Connect { address: "n:1".to_owned(), source: Arc::new(kind.into()) })
        };
        assert_eq!(
            [ExpectedNode::MISMATCH, ErrorKind::Other].map(fault),
            [LinkFault::WrongNode, LinkFault::NoRoute]
        );
    }
}
