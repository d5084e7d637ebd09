//! Three nodes that a test can stop, kill and start.

use crate::faults::Faults;
use crate::node::{Node, Port, Voter};
use crate::{Error, Fault, FaultGuard};

const IDS: [i32; 3] = [1, 2, 3];
/// So many nodes must run for the cluster to decide anything.
const MAJORITY: usize = 2;
const DEFAULTS: &[(&str, &str)] = &[("default.replication.factor", "3"), ("min.insync.replicas", "2")];

/// Three nodes with the ids 1, 2 and 3, each a broker and a voter of the metadata quorum. By default, topics have three replicas and
/// `min.insync.replicas=2`, so the cluster serves while any one node is stopped. Dropping it stops all nodes and removes their data.
#[derive(Debug)]
#[must_use = "the cluster stops when this is dropped"]
pub struct Cluster {
    nodes: Vec<Node>,
    address: String,
    registry_url: String,
    faults: Faults,
}

impl Cluster {
    /// Starts a cluster, and returns when all nodes serve.
    ///
    /// # Errors
    /// As [`Broker::start`](crate::Broker::start).
    pub fn start() -> Result<Cluster, Error> {
        Cluster::start_with(&[])
    }

    /// [`Cluster::start`] with [settings](crate#settings) for all nodes, such as `&[("num.partitions", "3")]`.
    ///
    /// # Errors
    /// As [`Cluster::start`], or a setting is unknown, invalid or reserved.
    pub fn start_with(settings: &[(&str, &str)]) -> Result<Cluster, Error> {
        let ports = IDS.iter().map(|_| Port::reserve()).collect::<Result<Vec<_>, _>>()?;
        let voters: Vec<_> =
            IDS.iter().zip(&ports).map(|(id, port)| format!("{id}@{}", port.address)).collect();
        let settings = [DEFAULTS, settings].concat();
        let faults = Faults::default();
        let node =
            |(id, port)| Node::new(id, Some(Voter { port, voters: voters.join(",") }), &settings, &faults);
        let nodes = IDS.into_iter().zip(ports).map(node).collect::<Result<Vec<_>, _>>()?;
        let address = nodes.iter().map(Node::address).collect::<Vec<_>>().join(",");
        let registry_url = nodes.iter().map(Node::registry_url).collect::<Vec<_>>().join(",");
        let mut cluster = Cluster { nodes, address, registry_url, faults };
        cluster.nodes.iter_mut().try_for_each(Node::spawn)?;
        cluster.nodes.iter_mut().try_for_each(Node::wait_until_ready)?;
        Ok(cluster)
    }

    /// The addresses of the nodes 1, 2 and 3, separated by commas, for a client's `bootstrap.servers`. They never change.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The URLs of the schema registry at the nodes 1, 2 and 3, separated by commas, for a serializer's `schema.registry.url`.
    pub fn registry_url(&self) -> &str {
        &self.registry_url
    }

    /// Stops a node in order, as SIGTERM does: other nodes take over its partitions first, if they can. Its port refuses connections when
    /// this returns. Does nothing if the node is stopped.
    ///
    /// # Errors
    /// There is no node with this id, or a fatal error had ended it.
    pub fn stop_node(&mut self, id: i32) -> Result<(), Error> {
        let hand_over = self.has_majority();
        self.node(id)?.stop(hand_over)
    }

    /// Ends a node as SIGKILL does: its connections drop, the others have to notice that it is gone, and its next start recovers its logs.
    /// Its port refuses connections when this returns. Does nothing if the node is stopped.
    ///
    /// # Errors
    /// As [`Cluster::stop_node`].
    pub fn kill_node(&mut self, id: i32) -> Result<(), Error> {
        self.node(id)?.kill()
    }

    /// Starts a stopped or killed node with its address and data, and returns when it serves; its replicas may still be catching up. A node cannot
    /// serve alone: if both others are stopped, this returns immediately, and the next start waits for both nodes. Does nothing if the node
    /// is running.
    ///
    /// # Errors
    /// There is no node with this id, or it cannot start.
    pub fn start_node(&mut self, id: i32) -> Result<(), Error> {
        self.node(id)?.spawn()?;
        if self.has_majority() {
            self.nodes.iter_mut().try_for_each(Node::wait_until_ready)?;
        }
        Ok(())
    }

    /// [`Broker::fault`](crate::Broker::fault) for all nodes together.
    ///
    /// # Errors
    /// As there, or no node runs.
    #[allow(clippy::needless_pass_by_value, reason = "a fault is built in place")]
    pub fn fault(&self, fault: Fault) -> Result<FaultGuard, Error> {
        self.faults.add(&fault)
    }

    /// [`Broker::rebalance`](crate::Broker::rebalance) for all nodes together.
    ///
    /// # Errors
    /// As there, or no node runs.
    pub fn rebalance(&self, group: &str) -> Result<Vec<String>, Error> {
        self.faults.rebalance(group)
    }

    /// [`Broker::expire_member`](crate::Broker::expire_member) for all nodes together.
    ///
    /// # Errors
    /// As there, or no node runs.
    pub fn expire_member(&self, group: &str, member: Option<&str>) -> Result<Vec<String>, Error> {
        self.faults.expire_member(group, member)
    }

    /// [`Broker::fence`](crate::Broker::fence) for all nodes together.
    ///
    /// # Errors
    /// As there, or no node runs.
    pub fn fence(&self, transactional_id: &str) -> Result<Vec<String>, Error> {
        self.faults.fence(transactional_id)
    }

    /// Makes another replica in sync the leader of a partition, or with `None` of each partition of the topic.
    ///
    /// # Errors
    /// There is no such partition, or no node runs.
    pub fn move_leader(&self, topic: &str, partition: Option<i32>) -> Result<Vec<String>, Error> {
        self.faults.move_leader(topic, partition)
    }

    fn node(&mut self, id: i32) -> Result<&mut Node, Error> {
        let index = IDS.iter().position(|known| *known == id);
        let index = index.ok_or_else(|| Error(format!("there is no node {id}: the nodes are 1, 2 and 3")))?;
        Ok(&mut self.nodes[index])
    }

    fn has_majority(&self) -> bool {
        self.nodes.iter().filter(|node| node.is_running()).count() >= MAJORITY
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // All at once: one after the other, the last would wait for a quorum that is gone.
        self.nodes.iter().for_each(Node::abandon);
    }
}
