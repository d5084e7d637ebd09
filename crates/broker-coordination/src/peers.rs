//! Requests to other brokers, about transactions and share groups. Each use has its own queues, connections and tasks, which are made when a broker is first
//! asked. What waits in a queue goes out as one request, and a request does not wait for the responses to earlier ones.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use ottla_broker_replicas::partitions::replication::Replication;
use ottla_broker_replicas::partitions::replication::connection::{decoded, encoded, renewal};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Message;
use ottla_transport::client::{Client, ClientError, PendingResponse};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::limits::{PEER_ANSWER_MAX, PEER_BATCH_BYTES, PEER_QUEUE_MAX, PEER_REQUESTS_MAX};

/// The part of a request that is about one transaction or partition.
pub trait Item: Sized + Send + Sync + 'static {
    type Request: Message;
    type Response: Message;
    type Outcome: Send;
    const API: ApiKey;
    const VERSION: i16;
    /// For the client id, and for the log.
    const PURPOSE: &'static str;

    /// Which of the connections to a broker carries it. Items of one connection arrive in order, but are also answered in order.
    fn connection(&self) -> i64 {
        0
    }
    /// Roughly what it adds to a request.
    fn size_bytes(&self) -> usize;
    /// Whether one request can have both. Items for which it cannot may overtake each other.
    fn shares_request_with(&self, _other: &Self) -> bool {
        true
    }
    /// There is at least one item.
    fn request(items: Vec<Self>) -> Self::Request;
    /// One for each item, in their order; or why the whole request was refused.
    fn outcomes(response: Self::Response) -> Result<Vec<Self::Outcome>, ErrorCode>;
    /// The outcome if nothing is heard.
    fn unanswered() -> Self::Outcome;
}

/// The way to other brokers, and the owner of the tasks that wait for them.
pub struct Peers {
    /// It knows the addresses, and how brokers identify themselves.
    replication: Arc<Replication>,
    runtime: Handle,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Peers {
    /// Must be called inside the runtime in which the tasks shall run.
    pub fn new(replication: Arc<Replication>) -> Arc<Self> {
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        Arc::new(Self { replication, runtime: Handle::current(), tasks, stop })
    }

    /// Runs `task` until the stop, which drops it wherever it waits.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that the runtime's code for a task is compiled once for all callers.
        let task: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(task);
        self.tasks.spawn_on(self.stop.clone().run_until_cancelled_owned(task), &self.runtime);
    }

    /// Waits for `future`, but not beyond the stop.
    pub async fn until_stop(&self, future: impl Future) {
        self.stop.run_until_cancelled(future).await;
    }

    /// Ends all tasks without waiting for other brokers. Markers that are not written yet are left to the next coordinator.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// The queues of one use.
pub struct Queues<I: Item> {
    peers: Arc<Peers>,
    /// By broker and [`Item::connection`]. Guards nothing else.
    queues: Mutex<BTreeMap<(BrokerId, i64), Queue<I>>>,
}

type Queue<I> = mpsc::Sender<Queued<I>>;

/// Dropping it tells the asker that there is no answer.
struct Queued<I: Item> {
    item: I,
    asker: oneshot::Sender<I::Outcome>,
}

impl<I: Item> Queues<I> {
    pub fn new(peers: Arc<Peers>) -> Self {
        Self { peers, queues: Mutex::default() }
    }

    /// Queues the item at once. The future is ready within [`PEER_ANSWER_MAX`]; an item that was not sent by then never is.
    pub fn ask(&self, broker: BrokerId, item: I) -> impl Future<Output = I::Outcome> + use<I> {
        let (asker, answer) = oneshot::channel();
        let mut queues = self.queues.lock().expect("no code panics while it holds the queues");
        let queue = queues.entry((broker, item.connection())).or_insert_with(|| {
            let (sender, queue) = mpsc::channel(PEER_QUEUE_MAX);
            let replication = self.peers.replication.clone();
            let sent = VecDeque::new();
            self.peers
                .spawn(Link { replication, broker, queue, connection: None, sent, is_failing: false }.run());
            sender
        });
        // If the queue is full, or its task has stopped, the item is dropped.
        queue.try_send(Queued { item, asker }).ok();
        let deadline = Instant::now() + PEER_ANSWER_MAX;
        async move { timeout_at(deadline, answer).await.ok().and_then(Result::ok).unwrap_or_else(I::unanswered) }
    }
}

/// State of the task that empties a queue.
struct Link<I: Item> {
    replication: Arc<Replication>,
    broker: BrokerId,
    queue: mpsc::Receiver<Queued<I>>,
    /// With the time to replace it, if its login expires.
    connection: Option<(Client, Option<Instant>)>,
    /// Requests that are not answered yet, the oldest first, and who waits for their items.
    sent: VecDeque<(PendingResponse, Vec<oneshot::Sender<I::Outcome>>)>,
    is_failing: bool,
}

/// Why a connection is closed.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("the broker's address is not known")]
    NoAddress,
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the broker rejected the request: {}", .0.name())]
    Refused(ErrorCode),
    #[error("the response does not match the request")]
    Mismatch,
}

impl<I: Item> Link<I> {
    async fn run(mut self) {
        loop {
            // Both branches are cancel-safe: an item stays in the queue, and a response in its place.
            let outcome = tokio::select! {
                first = self.queue.recv(), if self.sent.len() < PEER_REQUESTS_MAX => match first {
                    Some(first) => self.send(first).await,
                    None => return,
                },
                frame = oldest_response(&mut self.sent) => self.deliver(frame),
            };
            if let Err(why) = outcome {
                self.connection = None;
                self.sent.clear();
                if !std::mem::replace(&mut self.is_failing, true) {
                    let (broker, purpose) = (self.broker.0, I::PURPOSE);
                    tracing::warn!(broker, purpose, %why, "cannot ask another broker; retrying");
                }
            }
        }
    }

    /// Sends `first` together with what waits behind it.
    async fn send(&mut self, first: Queued<I>) -> Result<(), LinkError> {
        let mut bytes = first.item.size_bytes();
        let mut batch = vec![first];
        while bytes < PEER_BATCH_BYTES
            && let Ok(next) = self.queue.try_recv()
        {
            bytes += next.item.size_bytes();
            batch.push(next);
        }
        self.connect().await?;
        batch.retain(|queued| !queued.asker.is_closed());
        let Some((client, _)) = &self.connection else { return Ok(()) };
        while !batch.is_empty() {
            let first = batch.remove(0);
            let others: Vec<_> =
                batch.extract_if(.., |queued| queued.item.shares_request_with(&first.item)).collect();
            let (items, askers): (Vec<_>, Vec<_>) =
                std::iter::once(first).chain(others).map(|queued| (queued.item, queued.asker)).unzip();
            let body = encoded(&I::request(items), I::VERSION)?;
            let written = timeout(PEER_ANSWER_MAX, client.send(I::API, I::VERSION, &body)).await;
            self.sent.push_back((written.unwrap_or(Err(ClientError::Timeout(PEER_ANSWER_MAX)))?, askers));
        }
        Ok(())
    }

    /// Makes a connection, unless there is one that can be used.
    async fn connect(&mut self) -> Result<(), LinkError> {
        if let Some((client, renew_at)) = &self.connection
            && client.closed().is_none()
            && renew_at.is_none_or(|at| Instant::now() < at)
        {
            return Ok(());
        }
        // Nothing on the new connection may overtake what is on the old one.
        while !self.sent.is_empty() {
            let frame = oldest_response(&mut self.sent).await;
            self.deliver(frame)?;
        }
        let way = self.replication.way_to(self.broker, I::PURPOSE, PEER_ANSWER_MAX);
        let (address, options) = way.ok_or(LinkError::NoAddress)?;
        let client = Client::connect_with(address, options).await?;
        let renew_at = renewal(&client);
        self.connection = Some((client, renew_at));
        Ok(())
    }

    /// Answers those who wait for the oldest request.
    fn deliver(&mut self, frame: Result<Bytes, ClientError>) -> Result<(), LinkError> {
        let (_, askers) = self.sent.pop_front().expect("a response belongs to a request");
        let outcomes = I::outcomes(decoded(frame?, I::API, I::VERSION)?).map_err(LinkError::Refused)?;
        if outcomes.len() != askers.len() {
            return Err(LinkError::Mismatch);
        }
        for (asker, outcomes) in askers.into_iter().zip(outcomes) {
            // It may have given up.
            asker.send(outcomes).ok();
        }
        if std::mem::take(&mut self.is_failing) {
            tracing::info!(broker = self.broker.0, purpose = I::PURPOSE, "a broker answers again");
        }
        Ok(())
    }
}

/// Never ready if nothing was sent.
async fn oldest_response<T>(sent: &mut VecDeque<(PendingResponse, T)>) -> Result<Bytes, ClientError> {
    match sent.front_mut() {
        Some((response, _)) => response.await,
        None => std::future::pending().await,
    }
}
