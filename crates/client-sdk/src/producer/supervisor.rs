//! Does what senders cannot: looks up leaders, obtains producer ids, and starts a sender for each broker. Owns the
//! senders' tasks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::batch::ProducerIdentity;
use super::{Shared, sender};
use crate::client::{Client, Route};
use crate::error::{Error, check};
use crate::retry::{Backoff, Retries};

const INIT_PRODUCER_ID_VERSIONS: (i16, i16) = (0, 5);

/// Runs until `stop`, then stops the senders and waits for them.
pub(super) fn run(shared: Arc<Shared>, stop: Arc<Notify>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut senders = JoinSet::new();
        tokio::select! {
            () = supervise(&shared, &mut senders) => {}
            () = stop.notified() => {}
        }
        senders.shutdown().await;
    })
}

async fn supervise(shared: &Arc<Shared>, senders: &mut JoinSet<()>) {
    let mut backoff = Backoff::default();
    let mut refresh_at = Instant::now() + shared.options.client.metadata_age_max();
    loop {
        for (broker, work) in shared.missing_senders() {
            senders.spawn(sender::run(shared.clone(), broker, work));
        }
        let lookups = shared.pending_lookups();
        // Records wait for these topics. One that was deleted is created again, as on its first record.
        let (mut topics, mut create) = (lookups.leaders, true);
        if shared.refresh_leaders.swap(false, Ordering::Relaxed) || Instant::now() >= refresh_at {
            (topics, create) = (shared.topics(), false);
            refresh_at = Instant::now() + shared.options.client.metadata_age_max();
        }
        let mut pause = None;
        let mut unknown = Vec::new();
        if !topics.is_empty() {
            let client = &shared.options.client;
            let create = create && shared.options.creates_topics;
            if let Err(error) = client.refresh(&topics, create, client.request_max()).await {
                tracing::warn!(%error, "a producer cannot get metadata");
            }
            for name in topics {
                match client.cluster().topic(&name, Duration::MAX) {
                    Some(topic) => shared.update_topic(&topic),
                    None => unknown.push(name),
                }
            }
            pause = Some(backoff.next());
        }
        if !lookups.identities.is_empty() {
            match new_identity(&shared.options.client).await {
                Ok(identity) => shared.set_identity(&lookups.identities, identity),
                Err(error) => {
                    tracing::warn!(%error, "cannot get a producer id");
                    pause = Some(backoff.next());
                }
            }
        }
        // After `set_identity`, since the indexes of forgotten topics are reused for other partitions.
        shared.queue().forget(&unknown);
        if pause.is_none() {
            backoff = Backoff::default();
        }
        let wake_at = pause.map_or(refresh_at, |pause| Instant::now() + pause);
        // During a pause nothing else is looked up; `Notify` stores a wake-up for afterwards.
        tokio::select! {
            () = shared.wake_supervisor.notified(), if pause.is_none() => {}
            () = sleep_until(wake_at) => {}
        }
    }
}

/// Obtains a new producer id.
pub(super) async fn new_identity(client: &Client) -> Result<ProducerIdentity, Error> {
    let mut retries = Retries::new("asking for a producer id", client.call_max());
    let request = InitProducerIdRequest {
        transaction_timeout_ms: i32::MAX,
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdRequest::default()
    };
    loop {
        match retries.attempt(ask_identity(client, &request)).await {
            Ok(identity) => return Ok(identity),
            Err(error) => retries.pause(error).await?,
        }
    }
}

async fn ask_identity(client: &Client, request: &InitProducerIdRequest) -> Result<ProducerIdentity, Error> {
    let response: InitProducerIdResponse =
        client.call(Route::Any, request, INIT_PRODUCER_ID_VERSIONS).await?;
    check(response.error_code, |code| Error::Refused {
        what: "InitProducerId".to_owned(),
        // Brokers that are still starting return this code, which does not count as retriable.
        code: if code == ErrorCode::BrokerNotAvailable { ErrorCode::CoordinatorNotAvailable } else { code },
        // The code names the cluster, but Write on any one topic would do.
        message: (code == ErrorCode::ClusterAuthorizationFailed)
            .then(|| "a producer needs the right Write on its topic".to_owned()),
    })?;
    Ok(ProducerIdentity { id: response.producer_id, epoch: response.producer_epoch })
}
