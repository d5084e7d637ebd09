//! ReportDurable: a follower reports what it has on disk, which may commit records that producers wait for. There is no response: refused
//! reports belong to an earlier leadership or registration, and the next one starts with a new report.

use ottla_broker_replicas::partitions::replication::clock;
use ottla_cluster::replica::DurableReport;
use ottla_protocol::generated::report_durable::ReportDurableRequest;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_transport::server::Reply;

use crate::api::request::RawRequest;
use crate::api::request::decode;
use crate::api::state::State;

/// Handles ReportDurable, which has no response.
pub fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, reader, .. } = raw;
    let request = decode(reader, call.version)?;
    if state.authorization.may_replicate(connection, ApiKey::ReportDurable, || state.image()) {
        handle(state, &request);
    } else {
        call.remember(ErrorCode::ClusterAuthorizationFailed.name(), "only brokers may send it");
    }
    call.finish();
    Ok(Reply::None)
}

/// Applies a report.
fn handle(state: &State, request: &ReportDurableRequest) {
    let image = state.image();
    if !image.is_registered(BrokerId(request.broker_id), request.broker_epoch) {
        return;
    }
    let serving = |id| state.partitions.replication.serving_epoch(id);
    let now = clock::now();
    for topic in &request.topics {
        let Some(served) = state.partitions.topics.get(topic.topic_id) else { continue };
        for told in &topic.partitions {
            let Ok(partition) = served.partition(told.partition_index) else { continue };
            let report = DurableReport {
                id: BrokerId(request.broker_id),
                broker_epoch: request.broker_epoch,
                leader_epoch: LeaderEpoch(told.leader_epoch),
                durable: Offset(told.durable_offset),
            };
            if let Err(error) = partition.as_leader().handle_durable_report(&report, &serving, now) {
                tracing::debug!(partition = %partition.key(), %error, "rejected a follower's report of durable records");
            }
        }
    }
}
