//! ExplainClients, an API of Ottla's own: returns what this broker has lately seen of a group's clients.

use std::time::Instant;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_clients::limits::OBSERVED_NAME_BYTES_MAX;
use ottla_broker_records::api::request::Context;
use ottla_protocol::generated::explain_clients::{ExplainClientsRequest, ExplainClientsResponse};

use crate::limits::EXPLAINED_CLIENTS_MAX;

/// Any broker answers, whether or not it coordinates the group. The guard removes what the caller may not see.
pub(crate) fn handle(context: &Context, request: &ExplainClientsRequest) -> ExplainClientsResponse {
    let (state, group_id) = (&context.state, &request.group_id);
    let (observations, image, now) = (&state.observations, state.image(), Instant::now());
    let clients = &request.clients[..request.clients.len().min(EXPLAINED_CLIENTS_MAX)];
    let mut names = clients.iter().map(|client| &client.client_id).chain([group_id]);
    let mut response = ExplainClientsResponse {
        memory_ms: observations.reach(now).as_millis().try_into().unwrap_or(i64::MAX),
        incomplete: clients.len() < request.clients.len()
            || names.any(|name| name.len() > OBSERVED_NAME_BYTES_MAX),
        blocked_dead_letters: state.share_partitions.blocked_dead_letters(group_id),
        ..Default::default()
    };
    let mut budget = ResponseBudget::new(&state.config);
    for id in observations.find(group_id, clients) {
        let Some((connection, has_overflowed)) = observations.explain(id, group_id, &image, now) else {
            continue;
        };
        let Ok(connection) = budget.fit(|| connection, |it, writer| it.write(writer, context.version)) else {
            response.incomplete = true;
            break;
        };
        response.incomplete |= has_overflowed;
        response.connections.push(connection);
    }
    response
}
