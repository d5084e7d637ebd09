//! DescribeTransactions: shows the state of transactional ids, and the partitions of their transactions.

use std::collections::BTreeSet;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::request::Context;
use ottla_broker_records::api::state::State;
use ottla_cluster::transactions::TransactionView;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};
use ottla_protocol::wire::Str;

use crate::api::respond::with_standing;

pub(crate) fn handle(
    context: &Context,
    request: DescribeTransactionsRequest,
) -> HandlerResponse<DescribeTransactionsResponse> {
    let (state, version) = (&context.state, context.version);
    with_standing(state, &state.transactions, move |state| {
        HandlerResponse::Now(describe_all(state, &request, version))
    })
}

/// An id that is named repeatedly is described once: otherwise a few bytes could request any number of copies.
fn describe_all(
    state: &State,
    request: &DescribeTransactionsRequest,
    version: i16,
) -> DescribeTransactionsResponse {
    let mut seen = BTreeSet::new();
    let mut budget = ResponseBudget::new(&state.config);
    let distinct = request.transactional_ids.iter().filter(|id| seen.insert(*id));
    let described = distinct.map(|id| {
        let describe = || describe(state, id).unwrap_or_else(|code| failed(id.clone(), code));
        let fitting = budget.fit(describe, |described, writer| described.write(writer, version));
        fitting.unwrap_or_else(|why| failed(id.clone(), why.code()))
    });
    DescribeTransactionsResponse { transaction_states: described.collect(), ..Default::default() }
}

fn describe(state: &State, id: &str) -> Result<TransactionState, ErrorCode> {
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let shard = state.transactions.shard_of(&state.image(), id)?;
    let usual_duration_ms = state.transactions.usual_duration_ms(id);
    shard
        .read(|machine| machine.describe(id).map(|view| described(&view, usual_duration_ms)))?
        .ok_or(ErrorCode::TransactionalIdNotFound)
}

fn described(view: &TransactionView<'_>, usual_duration_ms: Option<i32>) -> TransactionState {
    let topics = view.partitions.iter().map(|(topic, indexes)| TopicData {
        topic: topic.clone(),
        partitions: indexes.iter().copied().collect(),
        ..Default::default()
    });
    TransactionState {
        transactional_id: view.transactional_id.clone(),
        transaction_state: Str::from_static(view.state.name()),
        transaction_timeout_ms: view.timeout_ms,
        transaction_start_time_ms: view.start_ms,
        producer_id: view.producer.id.0,
        producer_epoch: view.producer.epoch,
        topics: topics.collect(),
        usual_duration_ms: usual_duration_ms.filter(|_| view.state.is_open()).unwrap_or(-1),
        ..Default::default()
    }
}

pub(crate) fn failed(transactional_id: Str, code: ErrorCode) -> TransactionState {
    TransactionState { transactional_id, error_code: code.code(), ..Default::default() }
}
