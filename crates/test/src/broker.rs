//! A broker that is a cluster by itself.

use crate::faults::Faults;
use crate::node::Node;
use crate::{Error, Fault, FaultGuard};

/// One broker, with the node id 1. Dropping it stops it and removes its data.
#[derive(Debug)]
#[must_use = "the broker stops when this is dropped"]
pub struct Broker {
    node: Node,
    faults: Faults,
}

impl Broker {
    /// Starts a broker, and returns when it serves.
    ///
    /// # Errors
    /// The system has no temporary directory, port, thread or file descriptor for it, or the [installed
    /// broker](crate#an-installed-broker) is missing or does not match this crate.
    pub fn start() -> Result<Broker, Error> {
        Broker::start_with(&[])
    }

    /// [`Broker::start`] with [settings](crate#settings), such as `&[("num.partitions", "3")]`.
    ///
    /// # Errors
    /// As [`Broker::start`], or a setting is unknown, invalid or reserved.
    pub fn start_with(settings: &[(&str, &str)]) -> Result<Broker, Error> {
        let faults = Faults::default();
        let mut node = Node::new(1, None, settings, &faults)?;
        node.spawn()?;
        node.wait_until_ready()?;
        Ok(Broker { node, faults })
    }

    /// `127.0.0.1:PORT`, for a client's `bootstrap.servers`.
    pub fn address(&self) -> &str {
        self.node.address()
    }

    /// `http://127.0.0.1:PORT`, for a serializer's `schema.registry.url`.
    pub fn registry_url(&self) -> &str {
        self.node.registry_url()
    }

    /// Fails the requests that `fault` describes, until the guard is dropped.
    ///
    /// # Errors
    /// The rule names an unknown API or could never hit, or there are too many.
    #[allow(clippy::needless_pass_by_value, reason = "a fault is built in place")]
    pub fn fault(&self, fault: Fault) -> Result<FaultGuard, Error> {
        self.faults.add(&fault)
    }

    /// Every member of the group loses its partitions, and gets some again. Like the other events, this returns once it has begun, with
    /// sentences about what was done.
    ///
    /// # Errors
    /// The group does not exist, or has no members.
    pub fn rebalance(&self, group: &str) -> Result<Vec<String>, Error> {
        self.faults.rebalance(group)
    }

    /// Removes a member from its group, as if its session had expired. With `None` the coordinator chooses one.
    ///
    /// # Errors
    /// There is no such group or member.
    pub fn expire_member(&self, group: &str, member: Option<&str>) -> Result<Vec<String>, Error> {
        self.faults.expire_member(group, member)
    }

    /// Fences a transactional producer and aborts its transaction, as if a successor had started.
    ///
    /// # Errors
    /// The id is unknown.
    pub fn fence(&self, transactional_id: &str) -> Result<Vec<String>, Error> {
        self.faults.fence(transactional_id)
    }

    /// Begins a new leader epoch of a partition, or with `None` of each partition of the topic. Only in a [`Cluster`](crate::Cluster) does
    /// another node take over.
    ///
    /// # Errors
    /// There is no such partition.
    pub fn move_leader(&self, topic: &str, partition: Option<i32>) -> Result<Vec<String>, Error> {
        self.faults.move_leader(topic, partition)
    }
}
