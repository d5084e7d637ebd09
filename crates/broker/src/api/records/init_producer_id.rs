//! InitProducerId: assigns ids to idempotent producers, and an id and an epoch to transactional ones, which fences their predecessors.

use ottla_broker_clients::observations::history::Traffic;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::transactions::codes::CodesSince;
use ottla_broker_records::api::request::{Context, RawRequest};
use ottla_cluster::acl::ResourceType;
use ottla_cluster::transactions::{Producer, Request, State};
use ottla_process::audit::{Changes, PendingChange, Resource};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::history::Measure;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;
use ottla_transport::server::{ClientKey, Reply};

use crate::api::respond::Respond as _;
use crate::api::transactions::next_producer;

const CODES: CodesSince = CodesSince { fenced: 4, abortable: 5 };

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let (client, version) = (raw.connection.client(), raw.call.version);
    let (history, connection_id) = (raw.state.partitions.history.clone(), raw.connection.id());
    raw.respond(|context, request| {
        let abort = audit_abort(context, &request);
        producer(context, &client, &request).map(move |producer| {
            if let Some(abort) = abort {
                // With this error the client waits until the abort is complete.
                abort.ended(
                    producer
                        .err()
                        .filter(|code| *code != ErrorCode::ConcurrentTransactions)
                        .unwrap_or(ErrorCode::None),
                );
            }
            if producer.is_ok_and(|it| it.epoch == 0) {
                history.tallies.client(connection_id, Traffic::of(Measure::ProducerIds, 1));
            }
            let (producer_id, producer_epoch) = producer.map_or((-1, -1), |it| (it.id.0, it.epoch));
            let error_code = producer.err().map_or(0, |code| CODES.for_client(code, version).code());
            InitProducerIdResponse { error_code, producer_id, producer_epoch, ..Default::default() }
        })
    })
}

/// A new producer aborts the open transaction of its predecessor. Administrators terminate a transaction in the same way.
fn audit_abort(context: &Context, request: &InitProducerIdRequest) -> Option<PendingChange> {
    let id = request.transactional_id.as_deref().filter(|_| request.producer_id == -1)?;
    let shard = context.state.transactions.shard_of(&context.state.image(), id).ok()?;
    let is_open =
        shard.read(|machine| machine.describe(id).is_some_and(|it| it.state == State::Ongoing)).ok()?;
    let text = is_open.then(|| format!("transactional id {id:?}: abort the open transaction"))?;
    Some(context.audit(
        ApiKey::InitProducerId,
        Changes::single(Resource::of(ResourceType::TransactionalId, id), &text),
    ))
}

fn producer(
    Context { state, .. }: &Context,
    client: &ClientKey,
    request: &InitProducerIdRequest,
) -> HandlerResponse<Result<Producer, ErrorCode>> {
    let Some(id) = &request.transactional_id else {
        // Also for a producer that sends its old id and epoch (KIP-360): without a transactional id, nothing ties it to the old one.
        let state = state.clone();
        return HandlerResponse::Later(Box::pin(async move {
            next_producer::producer_id(&state).await.map(|id| Producer { id, epoch: 0 })
        }));
    };
    let current = match (request.producer_id, request.producer_epoch) {
        _ if id.is_empty() => return HandlerResponse::Now(Err(ErrorCode::InvalidRequest)),
        (-1, -1) => None,
        (-1, _) | (_, -1) => return HandlerResponse::Now(Err(ErrorCode::InvalidRequest)),
        (id, epoch) => Some(Producer { id: ProducerId(id), epoch }),
    };
    let (id, timeout_ms) = (id.detached(), request.transaction_timeout_ms);
    let owner = Str::from(client.to_string());
    let init = move |spare_id| Request::Init {
        transactional_id: id.clone(),
        owner: owner.clone(),
        timeout_ms,
        current,
        spare_id,
    };
    next_producer::ask(state, init)
}
