//! The metrics of a node's broken links.

use std::fmt::Error;

use ottla_cluster::links::BrokenLink;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::label;

/// The broken links from one node to others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLinks {
    /// `node.id` of this node.
    pub node_id: i32,
    /// The links to inter-broker listeners.
    pub to_brokers: Vec<BrokenLink>,
    /// The links to controller listeners.
    pub to_coordinators: Vec<BrokenLink>,
}

impl NodeLinks {
    /// Writes a gauge for each link, and the node's id, by which alerts tell whether a peer is running.
    ///
    /// # Errors
    /// Those of the encoder.
    pub fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let node = self.node_id.to_string();
        let help = "The `node.id` of this process, in the label `node`, once it has started";
        e.encode_descriptor("node", help, None, MetricType::Info)?.encode_info(&[("node", node.as_str())])?;
        let help = "How long this `node` has been unable to reach the node `peer` in its `peer_role` (`broker` or `coordinator`) at `address`; absent while the link works";
        let mut family = e.encode_descriptor("link_broken_seconds", help, None, MetricType::Gauge)?;
        for (role, links) in [("broker", &self.to_brokers), ("coordinator", &self.to_coordinators)] {
            for link in links {
                let (peer, address) = (link.node_id.to_string(), label(&link.address));
                let labels =
                    [("node", &*node), ("peer", &*peer), ("peer_role", role), ("address", &*address)];
                family.encode_family(&labels)?.encode_gauge(&(link.duration_ms as f64 / 1e3))?;
            }
        }
        Ok(())
    }
}
