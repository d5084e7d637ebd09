//! Kafka's access control entries: how they are stored and found, and what they allow.

mod authorizer;
mod describe;
mod filter;
mod set;
#[cfg(test)]
mod tests;

pub use authorizer::{Authorizer, Principal, Requester};
pub use describe::describe_acls;
pub use filter::AclFilter;
pub use ottla_protocol::acl::{CLUSTER_NAME, Hosts, Operation, PatternType, Permission, ResourceType};
pub use set::{Acl, AclRef, AclRule, Acls, ResourcePattern};

/// Matches every host, or as a literal resource name every resource of its type.
pub const WILDCARD: &str = "*";
/// Matches every user.
pub const EVERY_USER: &str = "User:*";
