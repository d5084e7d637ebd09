//! What the client of an administrative request may do. The same access control entries count as at brokers.

use std::any::Any;
use std::sync::Arc;

use ottla_cluster::acl::{Acls, CLUSTER_NAME, Operation, ResourceType};
use ottla_cluster::image::Resource;
use ottla_cluster::topic_name::AUDIT_TOPIC;
use ottla_process::audit::{Changes, ClientIdentity, Denied, PendingChange};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::phrases::{CLUSTER_DENIED, GROUP_DENIED, TOPIC_DENIED};
use ottla_transport::server::ConnectionInfo;

use super::ServerState;

/// The operations on the cluster that DescribeCluster reports (KIP-430).
const CLUSTER_OPERATIONS: [Operation; 7] = [
    Operation::Create,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
];

/// What a client hears instead of an answer.
pub(super) type Refusal = (ErrorCode, &'static str);

/// The rights of one request's client.
pub(super) struct Rights {
    state: Arc<ServerState>,
    connection: Arc<ConnectionInfo>,
    acls: Arc<Acls>,
    api: ApiKey,
}

impl Rights {
    pub(super) fn new(state: &Arc<ServerState>, connection: &Arc<ConnectionInfo>, api: ApiKey) -> Self {
        let acls = state.driver.published.image().acls().clone();
        Self { state: state.clone(), connection: connection.clone(), acls, api }
    }

    /// Begins the audit of a request that the client may send.
    pub(super) fn audit(&self, request: &dyn Any) -> Option<PendingChange> {
        let changes = Changes::of(request, &|| Arc::new(self.state.driver.published.image()))?;
        Some(PendingChange::new(&self.state.admission.audit, self.identity(), self.api, changes))
    }

    fn identity(&self) -> ClientIdentity {
        ClientIdentity::of(&self.connection)
    }

    /// Demands an operation on the cluster. A denial is logged.
    pub(super) fn on_cluster(&self, operation: Operation) -> Result<(), Refusal> {
        let refusal = (ErrorCode::ClusterAuthorizationFailed, CLUSTER_DENIED);
        self.demand(operation, ResourceType::Cluster, CLUSTER_NAME, refusal)
    }

    /// Demands an operation on the topic or group that has these settings, or else on the cluster.
    pub(super) fn on_settings(
        &self,
        operation: Operation,
        resource_type: i8,
        name: &str,
    ) -> Result<(), Refusal> {
        match Resource::from_wire(resource_type, name) {
            Some(Resource::Topic(_)) => {
                let refusal = (ErrorCode::TopicAuthorizationFailed, TOPIC_DENIED);
                if name == AUDIT_TOPIC && operation == Operation::AlterConfigs {
                    return self.on_cluster(operation);
                }
                self.demand(operation, ResourceType::Topic, name, refusal)
            }
            Some(Resource::Group(_)) => {
                let refusal = (ErrorCode::GroupAuthorizationFailed, GROUP_DENIED);
                self.demand(operation, ResourceType::Group, name, refusal)
            }
            Some(Resource::Broker(_) | Resource::Brokers) | None => self.on_cluster(operation),
        }
    }

    /// The allowed operations on the cluster, with a bit for the code of each.
    pub(super) fn cluster_operations(&self) -> i32 {
        let allowed =
            CLUSTER_OPERATIONS.into_iter().filter(|it| self.may(*it, ResourceType::Cluster, CLUSTER_NAME));
        allowed.fold(0, |bits, operation| bits | 1 << operation.code())
    }

    fn may(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        self.state.admission.allows(&self.connection, &self.acls, operation, kind, name)
    }

    fn demand(
        &self,
        operation: Operation,
        kind: ResourceType,
        name: &str,
        refusal: Refusal,
    ) -> Result<(), Refusal> {
        if self.may(operation, kind, name) {
            return Ok(());
        }
        self.state.admission.audit.denied(&self.identity(), self.api, &Denied::new(operation, kind, name));
        Err(refusal)
    }
}
