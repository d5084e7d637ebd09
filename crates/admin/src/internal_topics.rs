//! Which topics belong to the brokers. Listings, patterns, copies and `ottla apply` all leave these out.

use ottla_client_sdk::Topic;

/// Brokers do not mark all of these as internal. Other names that begin with `__`, such as those of Debezium's heartbeats, belong to
/// applications.
const NAMES: [&str; 8] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__cluster_metadata",
    "__ottla_audit",
    "__remote_log_metadata",
    // Amazon MSK writes to these for its own monitoring.
    "__amazon_msk_canary",
    "__amazon_msk_canary_state",
];

/// The schema registry's topic is not internal, so that it is listed and copied. Commands that would change or decode its records leave it out too.
pub const SCHEMAS_TOPIC: &str = "_schemas";

pub fn is_internal(topic: &Topic) -> bool {
    topic.is_internal || is_internal_name(&topic.name)
}

/// For a topic that may not exist yet.
pub fn is_internal_name(name: &str) -> bool {
    NAMES.contains(&name)
}
