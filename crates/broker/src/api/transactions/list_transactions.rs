//! ListTransactions: lists the transactional ids that this broker coordinates.

use std::collections::BTreeSet;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::transactions::Transactions;
use ottla_broker_records::api::request::Context;
use ottla_cluster::transactions::{State, TransactionView};
use ottla_pattern::Alphabet;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};
use ottla_protocol::wire::Str;

use crate::api::pattern::{MatchError, matching};

/// Answers with the ids that pass all filters, sorted. A state that is not known matches nothing.
pub(crate) fn handle(
    context: &Context,
    mut request: ListTransactionsRequest,
) -> HandlerResponse<ListTransactionsResponse> {
    let unknown = request.state_filters.iter().filter(|name| State::parse(name).is_none());
    let unknown_state_filters = unknown.cloned().collect();
    let respond = |listed: Result<_, ErrorCode>| match listed {
        Ok(transaction_states) => {
            ListTransactionsResponse { transaction_states, unknown_state_filters, ..Default::default() }
        }
        Err(code) => ListTransactionsResponse { error_code: code.code(), ..Default::default() },
    };
    let Some(pattern) = request.transactional_id_pattern.take().filter(|pattern| !pattern.is_empty()) else {
        return HandlerResponse::Now(respond(list(&context.state.transactions, &request)));
    };
    let (context, state) = (context.clone(), context.state.clone());
    HandlerResponse::Held(Box::pin(async move {
        let _turn = state.work_queues.filtered_listings.acquire(context.client()).await;
        let all = move || list(&state.transactions, &request);
        let matched =
            matching(&context, pattern, Alphabet::Unicode, all, |entry| &entry.transactional_id).await;
        respond(matched.map_err(|error| match error {
            MatchError::Invalid(_why) => ErrorCode::InvalidRegularExpression,
            MatchError::Unlisted(code) => code,
            MatchError::TookTooLong => ErrorCode::RequestTimedOut,
        }))
    }))
}

fn list(
    transactions: &Transactions,
    request: &ListTransactionsRequest,
) -> Result<Vec<TransactionState>, ErrorCode> {
    // Sets, because a request may contain any number of filters, and each id is compared with them.
    let states: BTreeSet<&str> = request.state_filters.iter().map(Str::as_str).collect();
    let producers: BTreeSet<i64> = request.producer_id_filters.iter().copied().collect();
    let (now_ms, duration_ms) = (now_ms(), request.duration_filter);
    let is_wanted = |view: &TransactionView<'_>| {
        (states.is_empty() || states.contains(view.state.name()))
            && (producers.is_empty() || producers.contains(&view.producer.id.0))
            && (duration_ms < 0 || now_ms.saturating_sub(view.start_ms) > duration_ms)
    };
    let mut listed = Vec::new();
    for shard in transactions.all() {
        let visited = shard.for_each_transaction(|view| {
            listed.extend(is_wanted(view).then(|| TransactionState {
                transactional_id: view.transactional_id.clone(),
                producer_id: view.producer.id.0,
                transaction_state: Str::from_static(view.state.name()),
                ..Default::default()
            }));
        });
        match visited {
            // Their current coordinator lists these.
            Ok(()) | Err(ErrorCode::NotCoordinator) => {}
            // Also for a damaged partition: tools take a transaction that nobody lists for a hanging one, which may be aborted.
            Err(code) => return Err(code),
        }
    }
    listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    Ok(listed)
}
