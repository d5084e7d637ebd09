//! JoinGroup: adds a member to a classic group. The response waits for the rebalance.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_records::api::state::State;
use ottla_groups::{Client, Reply, Request};
use ottla_process::random;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupResponse};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use crate::limits::{MEMBER_ID_PREFIX_BYTES_MAX, PUT_OFF_PAUSE};

/// First version in which the protocol name may be null.
const NULL_PROTOCOL_SINCE: i16 = 7;

/// Sends the request to the group; the response comes with the next generation.
pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: JoinGroupRequest,
    version: i16,
) -> HandlerResponse<JoinGroupResponse> {
    state.observations.group(client.connection, &request.group_id);
    // The member's id is kept while it waits, but the request's frame must not be.
    let member_id = request.member_id.detached();
    if request.group_id.is_empty() {
        return HandlerResponse::Now(failed(ErrorCode::InvalidGroupId, member_id, version));
    }
    let group_id = request.group_id.clone();
    let new_member_id = new_member_id(client, &request);
    let request = Request::join(request, version, new_member_id);
    let answered =
        state.groups.ask_to_join(&state.image(), &group_id, client, request).map(move |reply| match reply {
            Ok(Reply::Join(response)) => response,
            Ok(other) => unexpected_reply("JoinGroup", &other),
            Err(code) => failed(code, member_id, version),
        });
    match answered {
        HandlerResponse::Now(mut refused)
            if refused.error_code == ErrorCode::CoordinatorNotAvailable.code() =>
        {
            // The id must not keep the request's frame in memory meanwhile.
            refused.member_id = refused.member_id.detached();
            HandlerResponse::Held(Box::pin(async move {
                tokio::time::sleep(PUT_OFF_PAUSE).await;
                refused
            }))
        }
        answered => answered,
    }
}

/// The response to a member that cannot join.
#[must_use]
pub(crate) fn failed(code: ErrorCode, member_id: Str, version: i16) -> JoinGroupResponse {
    let protocol_name = (version < NULL_PROTOCOL_SINCE).then(Str::default);
    JoinGroupResponse { error_code: code.code(), member_id, protocol_name, ..Default::default() }
}

/// The id of a member that has none yet or that rejoins as a static member. It consists of the beginning of the static or the client's id,
/// and a random UUID in Java's format.
fn new_member_id(client: &Client, request: &JoinGroupRequest) -> Str {
    if !request.member_id.is_empty() && request.group_instance_id.is_none() {
        return Str::default();
    }
    let prefix = request.group_instance_id.as_deref().unwrap_or(&client.id);
    let prefix = &prefix[..prefix.floor_char_boundary(MEMBER_ID_PREFIX_BYTES_MAX)];
    let Uuid(mut bytes) = random::id();
    (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x40, bytes[8] & 0x3f | 0x80);
    let groups = [0..4, 4..6, 6..8, 8..10, 10..16].map(|range| hex::encode(&bytes[range]));
    format!("{prefix}-{}", groups.join("-")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_ids_begin_with_the_fixed_name_or_the_clients() {
        let client = Client { id: "kcat".into(), ..Client::default() };
        let mut request = JoinGroupRequest::default();
        let id = new_member_id(&client, &request);
        let parts: Vec<_> = id.split('-').map(str::len).collect();
        assert_eq!((&id[..5], parts), ("kcat-", vec![4, 8, 4, 4, 4, 12]));
        assert_eq!((&id[19..20], id == new_member_id(&client, &request)), ("4", false));
        request.group_instance_id = Some("fixed".into());
        assert!(new_member_id(&client, &request).starts_with("fixed-"));
        let long = "\u{e9}".repeat(10_000);
        request.group_instance_id = Some(long.as_str().into());
        assert_eq!(new_member_id(&client, &request).len(), MEMBER_ID_PREFIX_BYTES_MAX - 1 + 37);
    }
}
