//! Exactly-once processing with state by key.
//!
//! The `runner` calls the handler and commits, the `listener` ties it to the group's rebalances, and the `changelog` stores the state.

mod changelog;
mod listener;
mod options;
mod output;
mod runner;
mod state;

pub use options::ProcessorOptions;
pub use output::Output;
pub use state::State;

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::concurrent::{HandlerError, HandlerMeters};
use crate::consumer::ConsumerRecord;
use crate::error::Error;
use crate::group::GroupHandle;
use crate::health::{Health, LastFailure};
use crate::producer::ProducerHandle;
use crate::statistics::{ConsumerStatistics, HandlerStatistics, ProcessorStatistics};
use changelog::Changelog;
use listener::Event;
use runner::Runner;

/// A member of a consumer group that keeps state by key, and processes each record exactly once; created by
/// [`GroupOptions::processor`](crate::GroupOptions::processor).
///
/// The handler gets a record, the [`State`] of its partition and an [`Output`]. State, results and offsets are committed in one
/// transaction. If that fails, they are all rolled back, and the handler gets the same records again. So anything else that the handler
/// does may happen more than once.
///
/// ```no_run
/// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
/// use ottla_client_sdk::Record;
///
/// let options = client.consumer().group("counting").subscribe(["words"]).processor();
/// let processor = options.start(async |record, state, output| {
///     let word = record.key().unwrap_or_default();
///     let count = state.get(word).map_or(Ok([0; 8]), <[u8; 8]>::try_from)?;
///     let count = (u64::from_be_bytes(count) + 1).to_be_bytes();
///     state.put(word, count);
///     output.send(Record::to("counts").key(word).value(&count));
///     Ok(())
/// })?;
/// processor.run_until(tokio::signal::ctrl_c()).await
/// # }
/// ```
#[must_use = "a processor handles records only in run_until"]
pub struct Processor<H> {
    handler: H,
    runner: Runner,
    handle: ProcessorHandle,
    events: mpsc::UnboundedSender<Event>,
    drain_max: Duration,
}

/// Shows the state of a [`Processor`] to other tasks.
#[derive(Clone)]
pub struct ProcessorHandle {
    group: GroupHandle,
    shared: Arc<Shared>,
}

struct Shared {
    changelog: Changelog,
    meters: Mutex<Meters>,
    is_handling: AtomicBool,
    /// The handled records of the next transaction.
    uncommitted: AtomicU64,
    commit_failure: LastFailure,
    restore_failure: LastFailure,
}

#[derive(Default)]
struct Meters {
    handlers: HandlerMeters,
    commits: u64,
    aborts: u64,
    /// Those of committed transactions. `handlers` also counts those of aborted ones.
    dead_letters: u64,
    state_keys: usize,
    state_bytes: usize,
    /// `None` while there is none.
    producer: Option<ProducerHandle>,
}

impl<H> Processor<H>
where
    H: AsyncFn(&ConsumerRecord, &mut State, &mut Output) -> Result<(), HandlerError>,
{
    /// The handle for statistics and readiness probes.
    #[must_use]
    pub fn handle(&self) -> &ProcessorHandle {
        &self.handle
    }

    /// Handles records, one at a time, until `shutdown` is ready. Then it commits, within [`ProcessorOptions::drain_max`], and leaves the
    /// group, within [`close_max`](crate::ClientOptions::close_max). Dropping this future is like a crash, which loses nothing either.
    ///
    /// # Errors
    /// The failure that has stopped the processor: [`Error::Handler`], [`Error::DeadLetter`], [`Error::State`], or an error that a retry
    /// cannot fix, such as a missing permission. Brokers that cannot be reached, failed authentication and missing topics are logged, and
    /// do not stop the processor.
    pub async fn run_until(self, shutdown: impl Future) -> Result<(), Error> {
        let Processor { handler, mut runner, handle, events, drain_max } = self;
        let drained = async {
            shutdown.await;
            handle.group.note_stop(&Error::Closed("processor"));
            let _ended = events.send(Event::Stop(Ok(())));
            sleep(drain_max).await;
            tracing::warn!(
                "the processor has not committed in time: the group will read its last records again"
            );
        };
        // The runner comes last, since it may use up tokio's cooperative budget.
        let ended = tokio::select! {
            biased;
            () = drained => Ok(()),
            ended = runner.run(&handler) => ended,
        };
        let Runner { consumer, producer, events, .. } = runner;
        // Without the receiver, the listener does not wait for the runner.
        drop(events);
        if let Err(error) = &ended {
            consumer.handle().note_stop(error);
        }
        // A transaction that is left open is aborted when it times out.
        let (closed, _aborted) =
            tokio::join!(consumer.close(), OptionFuture::from(producer.map(|it| it.close())));
        ended.and(closed)
    }
}

impl ProcessorHandle {
    /// Whether the processor can read and commit. It is ready once the state of its first assignment is restored.
    #[must_use]
    pub fn health(&self) -> Health {
        let Shared { commit_failure, restore_failure, .. } = &*self.shared;
        let producer = self.shared.meters().producer.clone();
        // The processor replaces a producer that has stopped.
        let producer = producer.map(|it| it.health()).filter(|it| !matches!(it, Health::Stopped(_)));
        self.group
            .health()
            .and(producer.unwrap_or(Health::Ready))
            .and(commit_failure.health())
            .and(restore_failure.health())
    }

    /// A snapshot of lag, rates, transactions and the size of the state.
    #[must_use]
    pub fn statistics(&self) -> ProcessorStatistics {
        let consumer = self.group.statistics();
        let running = self.shared.is_handling.load(Ordering::Relaxed);
        let lag = consumer
            .lag
            .map(|unread| unread + self.shared.uncommitted.load(Ordering::Relaxed) + u64::from(running));
        let mut meters = self.shared.meters();
        let (running, dead_letters) = (running.into(), meters.dead_letters);
        let handlers = Some(HandlerStatistics { running, dead_letters, ..meters.handlers.read() });
        ProcessorStatistics {
            consumer: ConsumerStatistics { lag, handlers, ..consumer },
            commits: meters.commits,
            aborts: meters.aborts,
            state_keys: meters.state_keys,
            state_bytes: meters.state_bytes,
        }
    }
}

impl Shared {
    fn meters(&self) -> MutexGuard<'_, Meters> {
        self.meters.lock().expect("no panic under this lock")
    }
}

impl<H> fmt::Debug for Processor<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Processor").field("handle", &self.handle).finish_non_exhaustive()
    }
}

impl fmt::Debug for ProcessorHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProcessorHandle").field("group", &self.shared.changelog.group).finish_non_exhaustive()
    }
}
