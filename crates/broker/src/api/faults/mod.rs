//! Faults on demand: the handler of ManageFaults, an API of Ottla's own, and what the rules do to requests.

mod events;
pub(super) mod injection;
mod matching;
mod split;

use std::sync::Arc;

use ottla_broker_records::api::request::{RawRequest, decode};
use ottla_broker_records::api::state::State;
use ottla_broker_services::faults::{self, refusal};
use ottla_process::audit::audited;
use ottla_protocol::field_values::fault_operation::EVENT;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::manage_faults::{ManageFaultsRequest, ManageFaultsResponse};
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::Reply;

use crate::api::guard::{Guarded as _, Verdict};

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, mut call, connection, reader, .. } = raw;
    let mut request: ManageFaultsRequest = decode(reader, call.version)?;
    if request.forwarded {
        if !state.authorization.may_replicate(connection, call.key, || state.image()) {
            let why = "only brokers forward this request";
            return Ok(call.reply(&refusal(ErrorCode::ClusterAuthorizationFailed, why)));
        }
        // The broker that has the client remembers its error.
        call.is_probe = true;
    }
    // Also of brokers: anybody with ClusterAction can mark a request as forwarded.
    if let Some(access) = state.authorization.access(connection, call.key, call.rights, || state.image())
        && let Verdict::Refused(mut response) = request.guard(&access, call.version)
    {
        if request.forwarded {
            response.error_message =
                Some("for faults, the brokers' own user needs Alter on the cluster, too".into());
        }
        return Ok(call.reply(&response));
    }
    let (state, change) = (state.clone(), call.audit(&request));
    Ok(Reply::later(async move { call.frame(&audited(change, manage(&state, request).await)) }))
}

/// Does what the request asks for, in the whole cluster. The caller has checked its client's rights.
pub(crate) async fn manage(state: &Arc<State>, request: ManageFaultsRequest) -> ManageFaultsResponse {
    if !state.faults.is_on() {
        faults::off(&[BrokerId(state.config.node_id)])
    } else if request.operation == EVENT {
        events::start(state, &request).await
    } else {
        state.faults.manage(request).await
    }
}
