//! What the visitor may do. A page asks before it sends a request that may be denied, because brokers record each denial among their
//! recent errors and in the audit trail. If the cluster does not say, the request is sent, and the cluster decides.

use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_client_sdk::Operation;

use crate::page::Failure;
use crate::visit::Visit;

#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    Cluster,
    /// One that the visitor may describe.
    Topic(&'a str),
}

impl Visit {
    pub(crate) async fn may(&self, operation: Operation, target: Target<'_>) -> bool {
        let admin = self.admin();
        let granted = match target {
            Target::Cluster => briefly(PATIENCE, admin.cluster_authorized_operations()).await,
            Target::Topic(name) => briefly(PATIENCE, admin.topic_authorized_operations(name)).await,
        };
        granted.is_none_or(|granted| granted.contains(&operation))
    }

    /// `action` begins the sentence of the refusal, as in `Reading records`.
    pub(crate) async fn require(
        &self,
        action: &str,
        operation: Operation,
        target: Target<'_>,
    ) -> Result<(), Failure> {
        if self.may(operation, target).await {
            return Ok(());
        }
        let resource = match target {
            Target::Cluster => "the cluster".to_owned(),
            Target::Topic(name) => format!("the topic {name}"),
        };
        Err(Failure::forbidden(format!("{action} requires the {operation:?} permission on {resource}.")))
    }
}
