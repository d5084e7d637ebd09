//! Requests to the coordinator of a share group, each with its guard.

pub(crate) mod alter_share_group_offsets;
pub(crate) mod delete_share_group_offsets;
pub(crate) mod describe_share_group_offsets;
pub(crate) mod share_group_describe;
pub(crate) mod share_group_heartbeat;

use ottla_cluster::acl::ResourceType;
use ottla_groups::Refusal;

use crate::api::guard::refusal;

/// Kafka's text, which its tools print.
const UNKNOWN_PARTITION: &str = "This server does not host this topic-partition.";

fn denied(kind: ResourceType) -> Refusal {
    let (code, text) = refusal(kind);
    Refusal::new(code, text)
}
