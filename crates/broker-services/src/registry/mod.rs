//! The schema registry. `ottla_registry` decides; this layer brings it the records of `_schemas`, and stores those that it returns.
//!
//! 1. A request comes by HTTP (`http`) or in CallRegistry, and is answered from this broker's copy of the state, with its client's `rights`.
//! 2. Before that, the broker reads the topic up to its end at the leader (`following`), so that it knows all that was acknowledged.
//! 3. If the answer has records, the leader of the partition decides again and appends them, but only right behind the last record that it
//!    has read (`writing`). So no decision rests on an old state, whoever else has written or led meanwhile.
//! 4. Before its first write, a new leader reserves the ids that brokers have seen and the topic has lost (`lost_ids`).
//!
//! Nothing runs and nothing is held until it is first used.

mod browsers;
mod following;
pub mod http;
mod lost_ids;
mod peers;
mod rights;
mod topic;
mod uploading;
mod writing;

use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use ottla_broker_clients::admission::work_queues::WorkQueue;
use ottla_broker_clients::limits::{LONG_REQUESTS_MAX, REFUSAL_LINES_MAX};
use ottla_broker_coordination::peers::{Peers, Queues};
use ottla_broker_coordination::shards::groups::Groups;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_replicas::partitions::Partitions;
use ottla_process::audit::{Audit, ClientIdentity};
use ottla_protocol::generated::ErrorCode;
use ottla_registry::{Call, Freshness, Operation, Outcome, Registry, Response, TOPIC};
use ottla_transport::server::{ClientKey, LogGate};

use crate::limits::REGISTRY_CONFIRM_MAX;
use following::Following;
use rights::ClientRights;

const OFF: &str = "this broker has no schema registry: start it with ottla.registry.listener=HOST:PORT, such as 127.0.0.1:8081";

/// Why the registry cannot be read or written now.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Unavailable {
    #[error("the leader of the topic {TOPIC} cannot be reached, or is not ready")]
    NoLeader,
    #[error(
        "the topic {TOPIC} has {0} partitions, but a schema registry needs exactly one: copy its records to a new topic of that name"
    )]
    Partitions(usize),
    #[error("the topic {TOPIC} cannot be used: {0}")]
    Store(String),
    #[error("the change is not confirmed by the leader of the topic {TOPIC}, but may have been stored")]
    Unconfirmed,
}

impl Unavailable {
    fn response(&self) -> Response {
        let code = match self {
            Self::Partitions(_) | Self::Store(_) => 50001,
            Self::Unconfirmed => 50002,
            Self::NoLeader => 50004,
        };
        Response::error(code, self)
    }
}

impl From<ErrorCode> for Unavailable {
    fn from(code: ErrorCode) -> Self {
        match code {
            ErrorCode::NotEnoughReplicas => Self::Store("too few of its replicas are in sync".to_owned()),
            ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage => Self::Store(code.name().to_owned()),
            code if code.is_retriable() => Self::NoLeader,
            code => Self::Store(code.name().to_owned()),
        }
    }
}

/// A request of the REST API.
pub struct Request {
    pub method: String,
    /// The path with its query.
    pub target: String,
    pub content_type: Option<String>,
    pub body: Bytes,
    /// With `via`, another broker has forwarded it.
    pub client: ClientIdentity,
}

/// A request that is understood.
struct Parsed {
    request: Request,
    operation: Operation,
}

pub struct SchemaRegistry {
    partitions: Arc<Partitions>,
    controller: ControllerClient,
    groups: Arc<Groups>,
    peers: Arc<Peers>,
    queues: Queues<peers::Question>,
    audit: Arc<Audit>,
    cluster_id: String,
    following: Following,
    /// A leaf.
    seen_ids: Mutex<lost_ids::SeenIds>,
    /// Held from the decision on a write until it is read back.
    writer: tokio::sync::Mutex<()>,
    /// Turns to parse and compare schemas.
    turns: WorkQueue,
    /// A leaf.
    warnings: Mutex<LogGate>,
}

impl SchemaRegistry {
    pub fn new(
        partitions: Arc<Partitions>,
        controller: ControllerClient,
        groups: Arc<Groups>,
        peers: Arc<Peers>,
        audit: Arc<Audit>,
        cluster_id: String,
    ) -> Arc<Self> {
        let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Arc::new(Self {
            partitions,
            controller,
            groups,
            queues: Queues::new(peers.clone()),
            peers,
            audit,
            cluster_id,
            following: Following::default(),
            seen_ids: Mutex::default(),
            writer: tokio::sync::Mutex::default(),
            // Two at least, so that one long check does not hold up all others.
            turns: WorkQueue::new(processors.div_ceil(2).clamp(2, LONG_REQUESTS_MAX)),
            warnings: Mutex::new(LogGate::new(REFUSAL_LINES_MAX)),
        })
    }

    pub async fn call(self: &Arc<Self>, request: Request) -> Response {
        let began = Instant::now();
        let (name, response) = match parse(request) {
            Ok(parsed) => {
                let answered = self.serve(&parsed).await;
                (parsed.operation.name(), answered.unwrap_or_else(|why| self.give_up(&why)))
            }
            Err(response) => ("invalid", response),
        };
        self.partitions.metrics.registry.answered(name, response.status, began.elapsed());
        response
    }

    async fn serve(self: &Arc<Self>, parsed: &Arc<Parsed>) -> Result<Response, Unavailable> {
        let is_listening = self.partitions.config.registry.address.is_some();
        if !is_listening && !self.has_topic().await? {
            return Ok(Response::error(50101, OFF));
        }
        match parsed.operation.freshness() {
            Freshness::Any => {
                let registry = self.current().unwrap_or_default();
                return Ok(self.answer(parsed, registry, None).await.response);
            }
            Freshness::AfterMiss => {
                // A schema never changes, so that consumers can go on while the topic has no leader.
                if !self.following.is_failing() {
                    tokio::time::timeout(REGISTRY_CONFIRM_MAX, self.latest()).await.ok();
                }
                if let Some(registry) = self.current().filter(|it| !it.guesses(&parsed.operation)) {
                    let (outcome, _) = self.decide(parsed, registry, None).await;
                    if outcome.response.status == 200 {
                        return Ok(outcome.response);
                    }
                }
            }
            Freshness::Latest => {}
        }
        let followed = self.latest().await?;
        let tells_mode = parsed.operation.reads_mode();
        let read_only = if tells_mode { self.read_only().await.unwrap_or_default() } else { None };
        let outcome = self.answer(parsed, followed.registry.clone(), read_only).await;
        if outcome.records.is_empty() {
            return Ok(outcome.response);
        }
        self.write(parsed, Some((followed.position, outcome))).await
    }

    /// [`Self::decide`], with its refusals logged.
    async fn answer(
        self: &Arc<Self>,
        parsed: &Arc<Parsed>,
        registry: Registry,
        read_only: Option<String>,
    ) -> Outcome {
        let (mut outcome, rights) = self.decide(parsed, registry, read_only).await;
        let client = &parsed.request.client;
        if outcome.response.status == 403 {
            rights.tell_denied(&self.audit);
            outcome.response =
                Response::error(40301, client.explain_denial(outcome.response.message().unwrap_or_default()));
        }
        if let Some(limit) = outcome.limit {
            let why = outcome.response.message().unwrap_or_default();
            self.partitions.metrics.registry.refused(limit.name(), &client.owner(), &why);
        }
        outcome
    }

    async fn decide(
        self: &Arc<Self>,
        parsed: &Arc<Parsed>,
        registry: Registry,
        read_only: Option<String>,
    ) -> (Outcome, ClientRights) {
        let (this, asked) = (self.clone(), parsed.clone());
        let decide = move || {
            let (config, image) = (this.partitions.config.clone(), this.partitions.image());
            let rights = ClientRights::new(config, image, asked.request.client.clone());
            let (cluster_id, read_only) = (&*this.cluster_id, read_only.as_deref());
            let call = Call { rights: &rights, cluster_id, read_only };
            (registry.answer(&asked.operation, &call), rights)
        };
        if parsed.operation.is_costly() {
            self.turns.run_blocking(key_of(&parsed.request.client), decide).await
        } else {
            decide()
        }
    }

    fn give_up(&self, why: &Unavailable) -> Response {
        self.warn("the schema registry cannot answer", why);
        why.response()
    }

    fn warn(&self, what: &str, why: &dyn std::fmt::Display) {
        let open = self.warnings.lock().expect("no code panics while it holds the gate").open(Instant::now());
        if let Some(held_back) = open {
            tracing::warn!(why = why.to_string(), held_back = (held_back > 0).then_some(held_back), "{what}");
        }
    }
}

fn parse(request: Request) -> Result<Arc<Parsed>, Response> {
    let Request { method, target, content_type, body, .. } = &request;
    let operation = Operation::parse(method, target, content_type.as_deref(), body)?;
    Ok(Arc::new(Parsed { request, operation }))
}

fn key_of(client: &ClientIdentity) -> ClientKey {
    let is_known = client.principal != ottla_cluster::acl::Principal::anonymous();
    ClientKey::from_text(is_known.then(|| client.principal.as_str()), &client.host)
}
