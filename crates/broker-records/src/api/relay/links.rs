//! The connections on which an entry forwards requests: one to each leader for each connection of a client. So the requests of a client
//! stay in order, none delays another client, and a leader ends a share session when its client has gone.

use std::collections::{BTreeMap, HashMap};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use ottla_broker_coordination::peers::Peers;
use ottla_broker_replicas::partitions::Partitions;
use ottla_broker_replicas::partitions::replication::connection::{decoded, encoded, renewal};
use ottla_protocol::generated::act_for_client::{ActForClientRequest, ActForClientResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Message;
use ottla_transport::client::{Client, ClientError};
use ottla_transport::server::{ConnectionInfo, Reply};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::api::request::{RawRequest, decode};

/// The APIs that a leader accepts after ActForClient.
pub const FORWARDED_APIS: [ApiKey; 8] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ShareFetch,
    ApiKey::ListOffsets,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::DeleteRecords,
    ApiKey::DescribeProducers,
    ApiKey::WriteTxnMarkers,
];
/// How long a leader may take for a request. Clients give up earlier by default.
const ANSWER_MAX: Duration = Duration::from_secs(120);
/// How long a broker that stops waits for the requests that it has forwarded.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// Why a forwarded request has no response.
#[derive(Clone, Debug)]
pub enum LinkError {
    /// The leader has not got it.
    Unsent(String),
    /// The leader may have carried it out.
    Unanswered(String),
}

struct Queued {
    api: ApiKey,
    version: i16,
    /// It may wait for an object. The requests behind it wait, too.
    body: Pin<Box<dyn Future<Output = Result<Bytes, ClientError>> + Send>>,
    asker: Asker,
}

struct Asker {
    answer: oneshot::Sender<Result<Bytes, LinkError>>,
    _in_flight: TaskTrackerToken,
}

impl Asker {
    fn tell(self, answer: Result<Bytes, LinkError>) {
        // The client may have gone.
        self.answer.send(answer).ok();
    }
}

/// By the id of the client's connection, and by leader. The limits of that connection's requests bound each queue.
type Queues = HashMap<u64, BTreeMap<BrokerId, mpsc::UnboundedSender<Queued>>>;

/// The links of all clients.
pub struct Links {
    /// A leaf.
    queues: Mutex<Queues>,
    in_flight: TaskTracker,
    partitions: Arc<Partitions>,
    peers: Arc<Peers>,
}

impl Links {
    pub(super) fn new(partitions: Arc<Partitions>, peers: Arc<Peers>) -> Self {
        Self { queues: Mutex::default(), in_flight: TaskTracker::new(), partitions, peers }
    }

    /// Queues a client's request for a leader immediately, behind the earlier ones. It is sent even if the returned future is dropped.
    pub fn ask<Q: Message, R: Message, F: Future<Output = Q> + Send + 'static>(
        &self,
        (client, leader): (&Arc<ConnectionInfo>, BrokerId),
        (api, version): (ApiKey, i16),
        request: F,
    ) -> impl Future<Output = Result<R, LinkError>> + use<Q, R, F> {
        let (answer, answered) = oneshot::channel();
        let body = Box::pin(async move { encoded(&request.await, version) });
        let asker = Asker { answer, _in_flight: self.in_flight.token() };
        self.enqueue(client, leader, Queued { api, version, body, asker });
        async move {
            let frame =
                answered.await.map_err(|_| LinkError::Unanswered("this broker is stopping".to_owned()))?;
            decoded(frame?, api, version).map_err(|error| LinkError::Unanswered(error.to_string()))
        }
    }

    fn enqueue(&self, client: &Arc<ConnectionInfo>, leader: BrokerId, queued: Queued) {
        let mut queues = self.queues();
        let queue = queues.entry(client.id()).or_default().entry(leader).or_insert_with(|| {
            let (sender, queue) = mpsc::unbounded_channel();
            let link = Link { client: client.clone(), leader, partitions: self.partitions.clone() };
            self.peers.spawn(link.run(queue));
            sender
        });
        // After the stop, the request is dropped, which its asker notices.
        queue.send(queued).ok();
        // Large requests are handled on other threads. If the connection has ended meanwhile, nothing else removes its links.
        if client.is_over() {
            queues.remove(&client.id());
        }
    }

    /// The leaders to which requests of this client were forwarded.
    pub(super) fn leaders_of(&self, client: &ConnectionInfo) -> Vec<BrokerId> {
        self.queues().get(&client.id()).map(|links| links.keys().copied().collect()).unwrap_or_default()
    }

    /// Ends the links of a client, once they have sent what is queued. A producer with acks=0 does not wait for that.
    pub fn closed(&self, client: &ConnectionInfo) {
        self.queues().remove(&client.id());
    }

    /// Waits briefly until all requests are answered, so that a controlled shutdown leaves no client in doubt about its records.
    pub async fn drain(&self) {
        self.in_flight.close();
        timeout(DRAIN_MAX, self.in_flight.wait()).await.ok();
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().expect("no code panics while it holds the links")
    }
}

struct Link {
    client: Arc<ConnectionInfo>,
    leader: BrokerId,
    partitions: Arc<Partitions>,
}

type Queue = mpsc::UnboundedReceiver<Queued>;

impl Link {
    async fn run(self, mut queue: Queue) {
        let mut next = None;
        loop {
            if next.is_none() {
                next = queue.recv().await;
            }
            if next.is_none() {
                return;
            }
            if let Err(why) = self.connect_and_send(&mut next, &mut queue).await {
                tracing::debug!(leader = self.leader.0, why, "cannot forward requests to a leader");
                // As on a client's own connection, nothing that is behind a failed request is carried out.
                for queued in next.take().into_iter().chain(std::iter::from_fn(|| queue.try_recv().ok())) {
                    queued.asker.tell(Err(LinkError::Unsent(why.clone())));
                }
            }
        }
    }

    /// Sends `next` and those behind it on one connection, and returns when all of them are answered. `next` is then the request for
    /// which a new connection is needed, if any.
    async fn connect_and_send(&self, next: &mut Option<Queued>, queue: &mut Queue) -> Result<(), String> {
        let (groups, mut fenced) = (self.client.groups(), pin!(self.fenced()));
        let connection = tokio::select! {
            connected = self.connect(&groups) => connected?,
            () = &mut fenced => return Err("it is fenced".to_owned()),
        };
        let (renew_at, (sent, mut awaited)) = (renewal(&connection), mpsc::unbounded_channel());
        let sending = async {
            let sent = sent;
            while let Some(Queued { api, version, body, asker }) = next.take() {
                let response = async { connection.send(api, version, &body.await?).await }.await;
                sent.send((response, asker)).ok();
                // Both branches are cancel-safe.
                *next = tokio::select! {
                    biased;
                    () = connection.ended() => None,
                    queued = queue.recv() => queued,
                };
                if renew_at.is_some_and(|at| at <= Instant::now()) || self.client.groups() != groups {
                    return;
                }
            }
        };
        let receiving = async {
            let mut outcome = Ok(());
            while let Some((response, asker)) = awaited.recv().await {
                let frame = async { response?.await }.await.map_err(|error| error.to_string());
                if let Err(why) = &frame {
                    connection.close();
                    outcome = Err(why.clone());
                }
                asker.tell(frame.map_err(LinkError::Unanswered));
            }
            outcome
        };
        // The client takes this broker for the leader, and so would wait for a dead one until its own timeout.
        let aborting = async {
            fenced.await;
            connection.close();
            std::future::pending().await
        };
        tokio::select! {
            ((), outcome) = async { tokio::join!(sending, receiving) } => outcome,
            never = aborting => never,
        }
    }

    async fn connect(&self, groups: &[String]) -> Result<Client, String> {
        let way = self.partitions.replication.way_to(self.leader, "entry", ANSWER_MAX);
        let (address, options) = way.ok_or("its address is not known")?;
        let request = ActForClientRequest {
            broker_id: self.partitions.config.node_id,
            listener: self.client.listener().into(),
            principal: self.client.principal().map(Into::into),
            groups: groups.iter().map(|group| group.as_str().into()).collect(),
            address: self.client.peer().to_string().into(),
            client_id: self.client.client_id().into(),
            ..Default::default()
        };
        let connected = timeout(2 * options.connect_max, async {
            let connection = Client::connect_with(address, options).await?;
            let response: ActForClientResponse = connection.call(&request, 0).await?;
            Ok::<_, ClientError>((connection, response.error_code))
        });
        match connected.await.map_err(|_| "it does not respond")?.map_err(|error| error.to_string())? {
            (connection, 0) => Ok(connection),
            (_, code) => {
                Err(format!("it refuses with {}", ErrorCode::from_code(code).map_or("?", ErrorCode::name)))
            }
        }
    }

    async fn fenced(&self) {
        let mut images = self.partitions.images.clone();
        // The images end when this broker stops.
        images.wait_for(|image| image.broker(self.leader).is_none_or(|broker| broker.fenced)).await.ok();
    }
}

/// Handles ActForClient. It is refused in a cluster without relayed topics, where no broker has a reason to send it.
pub fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, reader, .. } = raw;
    let request: ActForClientRequest = decode(reader, call.version)?;
    let code = if !state.authorization.may_replicate(connection, call.key, || state.image()) {
        ErrorCode::ClusterAuthorizationFailed
    } else if let Some(peer) = request.address.parse().ok().filter(|_| state.partitions.topics.has_relayed())
    {
        let client = connection.forward_for(request.broker_id, peer, &request.listener);
        client.set_client_id(&request.client_id);
        client.set_groups(request.groups.iter().map(ToString::to_string).collect());
        request.principal.inspect(|principal| _ = client.set_principal(principal.to_string()));
        state.tallies().opened(client);
        ErrorCode::None
    } else {
        ErrorCode::InvalidRequest
    };
    Ok(call.reply(&ActForClientResponse { error_code: code.code(), ..Default::default() }))
}
