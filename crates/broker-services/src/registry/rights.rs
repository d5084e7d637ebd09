//! The rights to subjects and settings, in terms of the authorizer.

use std::sync::{Arc, OnceLock};

use ottla_broker_node::config::BrokerConfig;
use ottla_cluster::acl::{CLUSTER_NAME, Operation, ResourceType};
use ottla_cluster::image::MetadataImage;
use ottla_process::audit::{Audit, ClientIdentity, Denied};
use ottla_protocol::generated::ApiKey;
use ottla_registry::{Access, Resource, Rights};

/// The rights of one request's client.
pub(super) struct ClientRights {
    config: Arc<BrokerConfig>,
    image: Arc<MetadataImage>,
    client: ClientIdentity,
    /// The first right that was missing.
    denied: OnceLock<Denied>,
}

impl ClientRights {
    pub(super) fn new(config: Arc<BrokerConfig>, image: Arc<MetadataImage>, client: ClientIdentity) -> Self {
        Self { config, image, client, denied: OnceLock::new() }
    }

    /// For a request that was refused. What a list leaves out is not logged.
    pub(super) fn tell_denied(&self, audit: &Audit) {
        if let Some(denied) = self.denied.get() {
            audit.denied(&self.client, ApiKey::CallRegistry, denied);
        }
    }
}

impl Rights for ClientRights {
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool {
        let Some(rules) = &self.config.authorizer else { return true };
        let operation = match (access, resource) {
            (Access::Read, _) => Operation::Describe,
            (Access::Configure, _) => Operation::AlterConfigs,
            (Access::Write, Resource::Topic(_)) => Operation::Write,
            (Access::Delete, Resource::Topic(_)) => Operation::Delete,
            (Access::Write | Access::Delete, Resource::Cluster) => Operation::Alter,
        };
        let (kind, name) = match resource {
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Cluster => (ResourceType::Cluster, CLUSTER_NAME),
        };
        let may = rules.allows(self.image.acls(), &self.client.requester(), operation, kind, name);
        if !may {
            self.denied.get_or_init(|| Denied::new(operation, kind, name));
        }
        may
    }
}
