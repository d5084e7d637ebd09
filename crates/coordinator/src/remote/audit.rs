//! Fetches the audit events of coordinators, which cannot write to a topic themselves.

use std::time::Duration;

use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::fetch_metadata::{AuditRecord, FetchMetadataRequest, FetchMetadataResponse};
use ottla_protocol::wire::{Message as _, Str};
use ottla_transport::client::ExpectedNode;

use super::QuorumClient;
use super::connection::SharedConnection;
use crate::limits::REPEATABLE_MS_MAX;

/// The queue of audit events on one coordinator. It has a connection of its own, which is opened on first use.
#[derive(Debug)]
pub struct AuditSource {
    address: String,
    node: ExpectedNode,
    connection: SharedConnection,
    request: FetchMetadataRequest,
}

impl QuorumClient {
    pub(crate) fn update_audit_sources(&self, sources: &mut Vec<AuditSource>) {
        let state = self.state();
        sources.retain(|source| state.nodes.contains(&source.address));
        for address in &state.nodes {
            if sources.iter().all(|source| source.address != *address) {
                let request = FetchMetadataRequest {
                    cluster_id: state.cluster_id.as_deref().map(Str::from),
                    from_index: -1,
                    audit_written: Some(Str::default()),
                    ..self.fetch_request()
                };
                let connection = SharedConnection::new(self.options.clone());
                sources.push(AuditSource {
                    address: address.clone(),
                    node: state.node_at(address),
                    connection,
                    request,
                });
            }
        }
    }
}

impl AuditSource {
    /// The oldest events that are not acknowledged. Returns none if the coordinator does not respond; it keeps them in that case.
    pub async fn oldest(&self) -> Vec<AuditRecord> {
        let body = self.request.encode(0).expect("its texts have come in other messages");
        let timeout = async {
            tokio::time::sleep(Duration::from_millis(REPEATABLE_MS_MAX)).await;
            "no response in time"
        };
        let fetched = self
            .connection
            .call(&self.address, self.node.clone(), ApiKey::FetchMetadata, &body, timeout)
            .await;
        fetched.map(|response: FetchMetadataResponse| response.audit_records).unwrap_or_else(|error| {
            tracing::debug!(address = self.address, %error, "cannot fetch the audit events of a coordinator");
            Vec::new()
        })
    }

    /// Has the coordinator discard the events up to this one, at the next call of [`AuditSource::oldest`].
    pub fn acknowledge(&mut self, id: &str) {
        self.request.audit_written = Some(id.into());
    }
}
