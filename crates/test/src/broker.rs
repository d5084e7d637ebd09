//! A broker that is a cluster by itself.

use crate::Error;
use crate::node::Node;

/// One broker, with the node id 1. Dropping it stops it and removes its data.
#[derive(Debug)]
#[must_use = "the broker stops when this is dropped"]
pub struct Broker {
    node: Node,
}

impl Broker {
    /// Starts a broker, and returns when it serves.
    ///
    /// # Errors
    /// The system has no temporary directory, port, thread or file descriptor for it.
    pub fn start() -> Result<Broker, Error> {
        Broker::start_with(&[])
    }

    /// [`Broker::start`] with [settings](crate#settings), such as `&[("num.partitions", "3")]`.
    ///
    /// # Errors
    /// As [`Broker::start`], or a setting is unknown, invalid or reserved.
    pub fn start_with(settings: &[(&str, &str)]) -> Result<Broker, Error> {
        let mut node = Node::new(1, None, settings)?;
        node.spawn()?;
        node.wait_until_ready()?;
        Ok(Broker { node })
    }

    /// `127.0.0.1:PORT`, for a client's `bootstrap.servers`.
    pub fn address(&self) -> &str {
        self.node.address()
    }

    /// `http://127.0.0.1:PORT`, for a serializer's `schema.registry.url`.
    pub fn registry_url(&self) -> &str {
        self.node.registry_url()
    }
}
