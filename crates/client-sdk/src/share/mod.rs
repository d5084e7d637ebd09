//! Members of share groups (KIP-932), which use topics as work queues.

mod acknowledgements;
mod decode;
mod member;
mod options;
mod record;
mod session;
mod state;
mod turns;

pub use options::ShareOptions;
pub use record::ShareRecord;

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use ottla_protocol::wire::Str;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::task::coop::poll_proceed;

use crate::error::Error;
use crate::health::{Health, LastFailure};
use crate::heartbeats::new_member_id;
use crate::offsets::TopicPartition;
use crate::statistics::ShareStatistics;
use state::State;

/// A member of a share group: a [`Stream`] of records, each of which is locked for this member until it is acknowledged.
/// Several members read the same partition, so records come in no particular order, and at least once.
///
/// Where the group starts, and whether it sees records of open transactions, are settings of the group:
/// `share.auto.offset.reset` (by default at the end) and `share.isolation.level`.
///
/// [`ShareConsumer::close`] sends the last acknowledgements and leaves the group. If the member is only dropped, they
/// may be lost.
///
/// ```no_run
/// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
/// let mut consumer = client.consumer().share_group("workers").subscribe(["jobs"]).start()?;
/// for _ in 0..100 {
///     let job = consumer.recv().await?;
///     println!("{:?}, attempt {}", job.value(), job.delivery_count());
///     job.accept();
/// }
/// consumer.close().await?;
/// # Ok(())
/// # }
/// ```
pub struct ShareConsumer {
    shared: Arc<Shared>,
    member: JoinHandle<()>,
}

/// What the program, its records and the tasks share.
struct Shared {
    options: ShareOptions,
    member: Str,
    state: Mutex<State>,
    /// Wakes commits when a request with acknowledgements has ended.
    answered: Notify,
    /// Makes the member look up the leaders again.
    misdirected: Notify,
    stop: Notify,
    has_joined: AtomicBool,
    /// Failures to join the group or to send heartbeats.
    membership: Arc<LastFailure>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }
}

impl ShareConsumer {
    fn start(options: ShareOptions) -> ShareConsumer {
        options.consumer.client.start_monitor();
        let shared = Arc::new(Shared {
            options,
            member: new_member_id(),
            state: Mutex::default(),
            answered: Notify::new(),
            misdirected: Notify::new(),
            stop: Notify::new(),
            has_joined: AtomicBool::new(false),
            membership: Arc::default(),
        });
        ShareConsumer { member: tokio::spawn(member::run(shared.clone())), shared }
    }

    /// Waits for the next record. Cancel-safe: dropping the future loses no record.
    ///
    /// # Errors
    /// An error concerns one partition or the membership. The others are still read, and the member joins again if
    /// necessary. [`Error::Unsupported`] or the code `UnsupportedVersion` when the cluster has no share groups. Some
    /// failures are retried, and only reported once they have lasted for `unknown_topic_max` or `call_max`: missing
    /// topics, and brokers that cannot be reached.
    pub async fn recv(&mut self) -> Result<ShareRecord, Error> {
        std::future::poll_fn(|context| self.poll_record(context, usize::MAX)).await
    }

    /// Waits for a record, and appends it to `records` with those that are already available, at most `limit` in total.
    /// Returns their number. With [`ShareOptions::fetch_records`], it fetches no more than `limit`. Cancel-safe.
    ///
    /// # Errors
    /// The same as for [`ShareConsumer::recv`].
    pub async fn recv_many(&mut self, records: &mut Vec<ShareRecord>, limit: usize) -> Result<usize, Error> {
        if limit == 0 {
            return Ok(0);
        }
        let before = records.len();
        records.push(std::future::poll_fn(|context| self.poll_record(context, limit)).await?);
        let mut state = self.shared.state();
        let more = std::iter::from_fn(|| state.next_ready()).take(limit - 1);
        records.extend(more.map(|acquired| ShareRecord::new(acquired, self.shared.clone())));
        Ok(records.len() - before)
    }

    /// Waits until brokers have stored all acknowledgements made so far. They may have to wait for a fetch that is in
    /// progress, at most for [`wait_max`](crate::ConsumerOptions::wait_max), and for the pause of a quota. Cancel-safe.
    ///
    /// # Errors
    /// The first failure of an acknowledgement since the last commit, after which records may be delivered again:
    /// `InvalidRecordState` when a lock had expired, others when a connection or a leader was lost. The member goes on.
    pub async fn commit(&self) -> Result<(), Error> {
        let awaited = self.shared.state().flush();
        for (broker, request) in awaited {
            loop {
                let answered = self.shared.answered.notified();
                if self.shared.state().leader(broker).answered >= request {
                    break;
                }
                answered.await;
            }
        }
        self.shared.state().failure.take().map_or(Ok(()), Err)
    }

    /// The partitions that this member fetches from. Other members may have them, too.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.shared.state().assignment.clone()
    }

    /// How long a record is locked from its fetch or renewal; `None` until a broker has told.
    #[must_use]
    pub fn lock_duration(&self) -> Option<Duration> {
        self.shared.state().lock_duration
    }

    /// A snapshot of rates, retries, latencies and buffered bytes. Taking it resets nothing and waits for no broker.
    #[must_use]
    pub fn statistics(&self) -> ShareStatistics {
        self.shared.state().statistics()
    }

    /// Whether brokers respond and the member is in its group.
    #[must_use]
    pub fn health(&self) -> Health {
        let Shared { options, has_joined, membership, .. } = &*self.shared;
        let phase = match has_joined.load(Ordering::Relaxed) {
            true => Health::Ready,
            false => Health::Starting(format!("joining group {}", options.group)),
        };
        options.consumer.client.health().and(membership.health()).and(phase)
    }

    /// Sends the last acknowledgements, releases all other records, and leaves the group. This takes at most
    /// [`wait_max`](crate::ConsumerOptions::wait_max) for a fetch in progress, and [`close_max`](crate::ClientOptions::close_max).
    ///
    /// # Errors
    /// The same as for [`ShareConsumer::commit`].
    pub async fn close(mut self) -> Result<(), Error> {
        self.shared.stop.notify_one();
        (&mut self.member).await.map_err(|_panic| Error::Closed("consumer"))?;
        self.shared.state().failure.take().map_or(Ok(()), Err)
    }

    /// Polls within tokio's cooperative budget, so that a busy program lets its acknowledgements be sent.
    fn poll_record(&self, context: &mut Context<'_>, limit: usize) -> Poll<Result<ShareRecord, Error>> {
        let turn = ready!(poll_proceed(context));
        let next = ready!(self.shared.state().poll_next(context.waker(), limit));
        turn.made_progress();
        Poll::Ready(next.map(|acquired| ShareRecord::new(acquired, self.shared.clone())))
    }
}

impl fmt::Debug for ShareConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareConsumer")
            .field("group", &self.shared.options.group)
            .field("assignment", &self.assignment())
            .finish_non_exhaustive()
    }
}

impl Stream for ShareConsumer {
    type Item = Result<ShareRecord, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_record(context, usize::MAX).map(Some)
    }
}

impl Drop for ShareConsumer {
    fn drop(&mut self) {
        self.member.abort();
    }
}
