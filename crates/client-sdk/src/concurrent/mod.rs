//! Runs a handler for many records of a group at once, and commits only what is finished.
//!
//! `backlog` decides which record may run, `dispatcher` moves records from the consumer into the backlog and from there
//! into tasks, and `handler` is one attempt at one record. The member of the group sees all this as [`Work`].

mod backlog;
pub(crate) mod dead_letters;
mod dispatcher;
mod handler;
mod options;
mod work;

pub(crate) use dispatcher::may_pass;
pub use handler::HandlerError;
pub(crate) use handler::{Outcome, RetryPolicy, Verdict, guarded};
pub use options::{ConcurrentOptions, Order};
pub(crate) use work::{HandlerMeters, Work};

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::error::Error;
use crate::group::GroupHandle;
use crate::health::Health;
use crate::statistics::ConsumerStatistics;

/// A member of a consumer group that handles many records at once; created by
/// [`GroupOptions::concurrent`](crate::GroupOptions::concurrent).
///
/// Every record is handled at least once: a partition's committed offset never passes its first unfinished record. After
/// a crash the group continues there, and so handles those later records again that had already finished.
///
/// Dropping it is like a crash: the handlers are cancelled, and nothing more is committed.
///
/// ```no_run
/// # async fn ship(order: Option<&[u8]>) -> std::io::Result<()> { Ok(()) }
/// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
/// let options = client.consumer().group("shipping").subscribe(["orders"]).concurrent(500);
/// let consumer = options.dead_letter_topic("orders.dlq").start(|record| async move {
///     ship(record.value()).await?;
///     Ok(())
/// })?;
/// consumer.run_until(tokio::signal::ctrl_c()).await
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the consumer stops when this is dropped"]
pub struct ConcurrentConsumer {
    handle: GroupHandle,
    stop: Arc<Notify>,
    dispatcher: JoinHandle<Result<(), Error>>,
}

impl ConcurrentConsumer {
    /// The handle for health, statistics and changing the subscription, from any task. Its commits stop at the first
    /// unfinished record, too.
    #[must_use]
    pub fn handle(&self) -> &GroupHandle {
        &self.handle
    }

    /// A snapshot of lag, rates, retries, latencies and buffered bytes.
    #[must_use]
    pub fn statistics(&self) -> ConsumerStatistics {
        self.handle.statistics()
    }

    /// See [`GroupHandle::health`]. After a failure that stops the consumer, it is [`Health::Stopped`] with that error.
    #[must_use]
    pub fn health(&self) -> Health {
        self.handle.health()
    }

    /// Waits until `shutdown` is ready, and then [closes](ConcurrentConsumer::close) the consumer. Returns earlier if a
    /// failure has stopped it.
    ///
    /// # Errors
    /// The same as for [`ConcurrentConsumer::close`].
    pub async fn run_until(mut self, shutdown: impl Future) -> Result<(), Error> {
        let stop = async {
            shutdown.await;
            self.stop.notify_one();
            std::future::pending().await
        };
        // Waiting for a task is cancel-safe.
        tokio::select! {
            ended = &mut self.dispatcher => ended.unwrap_or(Err(Error::Closed("consumer"))),
            never = stop => never,
        }
    }

    /// Waits up to [`ConcurrentOptions::drain_max`] for the work that has begun, commits what is finished, and leaves the
    /// group. The last two steps take at most [`close_max`](crate::ClientOptions::close_max) (5 s), also during an outage.
    ///
    /// # Errors
    /// The failure that has stopped the consumer: [`Error::Handler`], [`Error::DeadLetter`], or an error of reading that a
    /// retry cannot fix, such as a missing permission. Otherwise the error of the last commit. Brokers that cannot be
    /// reached, failed authentication and missing topics are logged, and do not stop the consumer.
    pub async fn close(self) -> Result<(), Error> {
        self.run_until(std::future::ready(())).await
    }
}

impl Drop for ConcurrentConsumer {
    fn drop(&mut self) {
        self.dispatcher.abort();
    }
}
