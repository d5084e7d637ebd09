//! Brings a change to the leader of `_schemas`, and stores it there.

use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::observations::history::Traffic;
use ottla_broker_replicas::disks::slow::write_turn;
use ottla_partition::PartitionError;
use ottla_process::audit::{Changes, ClientIdentity, PendingChange, Resource};
use ottla_protocol::generated::call_registry::{CallRegistryRequest, CallRegistryResponse, ForwardedCall};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::records::{Batch, BuildError, Builder, Compression};
use ottla_registry::{Outcome, Record, Response, TOPIC};
use tokio::time::{Instant, sleep, timeout_at};

use super::following::Position;
use super::{Parsed, Request, SchemaRegistry, Unavailable, parse};
use crate::limits::{REGISTRY_PAUSE, REGISTRY_RETRIES_MAX, REGISTRY_WRITE_MAX};

/// An outcome, with the state from which it was decided.
type Decision = (Position, Outcome);

impl SchemaRegistry {
    /// Has the leader decide and store a change. If the state there is still that of `decided`, it need not decide again.
    pub(super) async fn write(
        self: &Arc<Self>,
        parsed: &Arc<Parsed>,
        mut decided: Option<Decision>,
    ) -> Result<Response, Unavailable> {
        // A deletion that is repeated would say that nothing is found, or delete the next version.
        let may_repeat = parsed.request.method == "POST";
        let (end, mut is_unconfirmed) = (Instant::now() + REGISTRY_RETRIES_MAX, false);
        loop {
            match self.write_once(parsed, decided.take()).await {
                Err(Unavailable::Unconfirmed) if may_repeat => is_unconfirmed = true,
                Err(Unavailable::NoLeader) => {}
                // The earlier attempt may have stored it.
                Err(_) if is_unconfirmed => return Err(Unavailable::Unconfirmed),
                outcome => return outcome,
            }
            if Instant::now() >= end {
                return Err(if is_unconfirmed { Unavailable::Unconfirmed } else { Unavailable::NoLeader });
            }
            sleep(REGISTRY_PAUSE).await;
        }
    }

    async fn write_once(
        self: &Arc<Self>,
        parsed: &Arc<Parsed>,
        decided: Option<Decision>,
    ) -> Result<Response, Unavailable> {
        if self.topic().await?.is_none() {
            if let Some(why) = self.read_only().await? {
                return Ok(self.answer(parsed, self.catch_up().await?, Some(why)).await.response);
            }
            self.create_topic().await?;
        }
        let leader = self.topic().await?.ok_or(Unavailable::NoLeader)?.partitions[0].leader;
        if leader.0 == self.partitions.config.node_id {
            return self.write_as_leader(parsed, decided).await;
        }
        let response = self.forward(&parsed.request, leader).await?;
        // For validation, which does not catch up with deletions. The change is stored whether this succeeds or not.
        self.latest().await.ok();
        Ok(response)
    }

    async fn forward(&self, request: &Request, leader: BrokerId) -> Result<Response, Unavailable> {
        let ClientIdentity { principal, unmapped_name, groups, client_id, host, .. } = &request.client;
        let client = ForwardedCall {
            principal: principal.as_str().into(),
            unmapped_name: unmapped_name.as_deref().unwrap_or_default().into(),
            host: host.as_str().into(),
            client_id: client_id.as_str().into(),
            groups: groups.iter().map(|group| group.as_str().into()).collect(),
            ..Default::default()
        };
        let forwarded = CallRegistryRequest {
            method: request.method.as_str().into(),
            path: request.target.as_str().into(),
            body: request.body.clone(),
            forwarded: Some(client),
            ..Default::default()
        };
        let response = self.ask((TOPIC, 0), leader, forwarded).await?.filter(|it| it.status != 0);
        let CallRegistryResponse { status, body, .. } = response.ok_or(Unavailable::Unconfirmed)?;
        Ok(Response { status: status.cast_unsigned(), body: String::from_utf8_lossy(&body).into_owned() })
    }

    /// Serves a write that another broker has forwarded. `None` if it may or may not be stored.
    pub async fn serve_forwarded(self: &Arc<Self>, request: Request) -> Result<Option<Response>, ErrorCode> {
        let written = match parse(request) {
            Ok(parsed) => self.write_as_leader(&parsed, None).await,
            Err(response) => Ok(response),
        };
        match written {
            Ok(response) => Ok(Some(response)),
            Err(Unavailable::NoLeader) => Err(ErrorCode::NotLeaderOrFollower),
            Err(Unavailable::Unconfirmed) => Ok(None),
            Err(why @ (Unavailable::Partitions(_) | Unavailable::Store(_))) => Ok(Some(self.give_up(&why))),
        }
    }

    async fn write_as_leader(
        self: &Arc<Self>,
        parsed: &Arc<Parsed>,
        decided: Option<Decision>,
    ) -> Result<Response, Unavailable> {
        let end = Instant::now() + REGISTRY_WRITE_MAX;
        let prepared = async {
            self.led(self.topic().await?.ok_or(Unavailable::NoLeader)?.id)?;
            let read_only = self.read_only().await?;
            if read_only.is_none() {
                self.protect().await?;
            }
            let writer = self.writer.lock().await;
            let followed =
                if read_only.is_none() { self.reserve_lost_ids().await? } else { self.latest().await? };
            let outcome = match decided.filter(|(at, _)| *at == followed.position && read_only.is_none()) {
                Some((_, outcome)) => outcome,
                None => self.answer(parsed, followed.registry.clone(), read_only).await,
            };
            Ok::<_, Unavailable>((writer, followed.position, outcome))
        };
        let (_writer, position, outcome) =
            timeout_at(end, prepared).await.map_err(|_| Unavailable::NoLeader)??;
        if outcome.records.is_empty() {
            return Ok(outcome.response);
        }
        let change = PendingChange::new(
            &self.audit,
            parsed.request.client.clone(),
            ApiKey::CallRegistry,
            describe(parsed),
        );
        match timeout_at(end, self.store(position, &outcome.records))
            .await
            .unwrap_or(Err(Unavailable::Unconfirmed))
        {
            Ok(()) => change.ended(ErrorCode::None),
            Err(why @ Unavailable::Unconfirmed) => return Err(why),
            Err(why) => {
                change.cancel();
                return Err(why);
            }
        }
        Ok(outcome.response)
    }

    /// Appends the records if the log ends at `position`, and reads them back once they are committed.
    pub(super) async fn store(
        self: &Arc<Self>,
        position: Position,
        records: &[Record],
    ) -> Result<(), Unavailable> {
        let partition = self.led(position.topic_id)?;
        let bytes = batch_of(records).map_err(|error| Unavailable::Store(error.to_string()))?;
        let batch = Batch::parse(&bytes).expect("it was just built");
        let turn = write_turn(&self.partitions.logs, &partition).await;
        self.led_at(position)?;
        let began = Instant::now();
        let appended = partition.append_at(position.next, batch.header(), batch.payload(), now_ms());
        drop(turn);
        let appended = match appended {
            Ok(Some(appended)) => appended,
            // Somebody else has written. The next attempt sees that when it is committed.
            Ok(None) => {
                drop(partition.commit_log_end());
                return Err(Unavailable::NoLeader);
            }
            // The next attempt says why.
            Err(PartitionError::Closed | PartitionError::Sealed) => return Err(Unavailable::NoLeader),
            Err(error) => return Err(error.code().into()),
        };
        self.partitions.metrics.appended(bytes.len(), batch.header().records_count, began.elapsed());
        self.partitions.history.tallies.appended(
            &partition,
            Traffic::written(batch.header()),
            appended.base_offset,
        );
        partition.committed(&appended).or_too_few_replicas().await.map_err(|_| Unavailable::Unconfirmed)?;
        let read = self.latest().await.map_err(|_| Unavailable::Unconfirmed)?.position;
        let is_read = read.topic_id == position.topic_id && read.next >= appended.next_offset;
        if is_read { Ok(()) } else { Err(Unavailable::Unconfirmed) }
    }
}

/// The rest of the query is left out, since a client or a proxy may have put a credential there.
fn describe(Parsed { request, operation }: &Parsed) -> Changes {
    let path = request.target.split('?').next().unwrap_or_default();
    let query = if operation.is_permanent() { "?permanent=true" } else { "" };
    let subject = operation.written_subject().filter(|name| !name.is_empty());
    let resource = subject.map_or_else(Resource::cluster, |name| Resource::new("Subject", name));
    Changes::single(resource, &format!("{} {path}{query}", request.method))
}

fn batch_of(records: &[Record]) -> Result<Vec<u8>, BuildError> {
    let (mut builder, now_ms) = (Builder::new(Compression::None), now_ms());
    for record in records {
        builder.append(now_ms, Some(&record.key), record.value.as_deref(), &[])?;
    }
    builder.finish()
}
