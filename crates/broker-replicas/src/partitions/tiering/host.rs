//! What the rounds of all partitions share: the bucket, threads for the disks, the rate of copies, and one line to the controller.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_node::config::effective;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_cluster::limits::TIER_CHANGES_PER_REQUEST_MAX;
use ottla_cluster::tiering::TierRequest;
use ottla_drivers::tiering::{Host, Job, Permit};
use ottla_process::random;
use ottla_protocol::generated::ErrorCode;
use ottla_transport::token_bucket::{Rate, TokenBucket};
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot};
use tokio_util::task::TaskTracker;

use super::Remote;
use super::store::CountedStore;
use crate::partitions::Partitions;

/// How many of the threads for blocking work the rounds may occupy.
const THREADS_MAX: usize = 8;
const BURST: Duration = Duration::from_secs(1);
/// How soon a waiting upload notices another rate.
const PAUSE_MAX: Duration = Duration::from_millis(250);

type Change = (TierRequest, oneshot::Sender<ErrorCode>);

pub(super) struct BrokerHost {
    pub partitions: Arc<Partitions>,
    pub remote: Arc<Remote>,
    pub controller: ControllerClient,
    /// Goes on when its round is aborted, and has to end before the logs are closed.
    pub disk_work: TaskTracker,
    threads: Arc<Semaphore>,
    /// Held while an upload waits, so that uploads go in the order of their arrival.
    copied: Mutex<TokenBucket>,
    changes: mpsc::Sender<Change>,
}

impl BrokerHost {
    /// Also returns the task that sends its changes.
    pub(super) fn new(
        partitions: Arc<Partitions>,
        remote: Arc<Remote>,
        controller: ControllerClient,
    ) -> (Arc<Self>, impl Future<Output = ()>) {
        let (changes, waiting) = mpsc::channel(TIER_CHANGES_PER_REQUEST_MAX);
        let host = Self {
            partitions,
            remote,
            controller: controller.clone(),
            disk_work: TaskTracker::new(),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
            copied: Mutex::new(TokenBucket::new(Instant::now())),
            changes,
        };
        (Arc::new(host), send_changes(waiting, controller))
    }
}

impl Host for BrokerHost {
    type Store = CountedStore;

    fn store(&self) -> &CountedStore {
        &self.remote.store
    }

    fn permit(&self) -> Permit {
        self.remote.store.permit()
    }

    fn now_ms(&self) -> i64 {
        now_ms()
    }

    fn expiry_ms(&self) -> Option<i64> {
        let time = self.partitions.logs.clock.read();
        // The time is the same for all topics, so the longest delay applies. Usually there is none to look for.
        let delayed =
            if time.delay_ms(i64::MAX) > 0 { self.partitions.topics.tiered.all() } else { Vec::new() };
        let delay_ms =
            delayed.iter().map(|topic| topic.delay_ms(time, topic.settings.log.retention_ms)).max();
        Some(time.record_expiry_ms()? - delay_ms.unwrap_or(0))
    }

    fn nonce(&self) -> i64 {
        (random::number() >> 1).cast_signed()
    }

    fn warn(&self, job: &Job, what: &str) {
        tracing::warn!(partition = %job.partition.key(), "{what}");
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let thread = self.threads.clone().acquire_owned().await.expect("never closed");
        let done = self.disk_work.spawn_blocking(move || {
            let _thread = thread;
            work()
        });
        done.await.expect("the work of a round does not panic")
    }

    async fn pace(&self, bytes: usize) {
        let (mut copied, mut bytes) = (self.copied.lock().await, bytes as f64);
        loop {
            let per_second = effective::upload_rate(&self.partitions.config, &self.partitions.image());
            let rate = Rate { per_second, burst: BURST };
            let pause = copied.take(std::mem::take(&mut bytes), rate, Instant::now());
            if pause.is_zero() {
                return;
            }
            tokio::time::sleep(pause.min(PAUSE_MAX)).await;
        }
    }

    async fn alter(&self, request: TierRequest) -> Result<(), ErrorCode> {
        let (answer, answered) = oneshot::channel();
        // It fails only when the broker stops, and then `answered` does, too.
        self.changes.send((request, answer)).await.ok();
        match answered.await.unwrap_or(ErrorCode::CoordinatorNotAvailable) {
            ErrorCode::None => Ok(()),
            code => Err(code),
        }
    }
}

/// Has one request in flight. What arrives meanwhile goes with the next.
async fn send_changes(mut waiting: mpsc::Receiver<Change>, controller: ControllerClient) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, TIER_CHANGES_PER_REQUEST_MAX).await > 0 {
        // An aborted round may have decided by settings that no longer hold.
        let wanted = batch.drain(..).filter(|(_, answer)| !answer.is_closed());
        let (requests, answers): (Vec<_>, Vec<_>) = wanted.unzip();
        if requests.is_empty() {
            continue;
        }
        let codes = controller.alter_tiers(&requests, &[]).await;
        let codes = codes.unwrap_or_else(|code| vec![code; requests.len()]);
        for (answer, code) in answers.into_iter().zip(codes) {
            // Nobody listens if the round was aborted.
            answer.send(code).ok();
        }
    }
}
