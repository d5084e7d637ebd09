//! The task that begins and ends a producer's transactions, one after the other.
//!
//! No code of a leader, a group or a commit is taken to mean that the producer is fenced, since a transaction that has
//! timed out gets the same ones. After any failure the transaction is aborted, and the answer to that decides.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::calls::{Calls, TransactionVersion};
use crate::committed::{self, CommittedOffset, Committer};
use crate::consumer::{Hold, Outcome};
use crate::error::Error;
use crate::offsets::TopicPartition;
use crate::producer::Shared;

/// The pause between calls that nobody waits for.
const SETTLE_PAUSE: Duration = Duration::from_secs(1);
/// Longer than clients pause between attempts at InitProducerId; see `Driver::give_way`.
const GIVE_WAY_PAUSE: Duration = Duration::from_secs(2);

pub(super) type Responder = oneshot::Sender<Result<(), Error>>;
type Offsets = (Committer, Vec<(TopicPartition, CommittedOffset)>);

pub(super) enum Command {
    Begin(watch::Sender<bool>),
    Commit(Option<(Committer, Hold)>, Responder),
    /// Commits with offsets that no consumer holds.
    CommitWith(Offsets, Responder),
    Abort(Responder),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The next transaction can begin.
    Ready,
    /// `has_asked`: whether a coordinator may know of the transaction from this task.
    Open {
        has_asked: bool,
    },
    /// A commit was sent, and has no answer yet.
    Committing,
    Aborting,
    /// No transaction is open, but the epoch must not be used again: its sequence numbers may have gaps, or a late
    /// request could become part of the next transaction (KAFKA-17754).
    EpochSpent,
    Fenced,
}

pub(super) struct Driver {
    shared: Arc<Shared>,
    calls: Calls,
    state: State,
    /// When to call `settle` without being asked: consumers wait for a transaction that has not ended.
    settle_at: Option<Instant>,
    /// The next transaction does not begin earlier.
    begin_at: Option<Instant>,
}

impl Driver {
    pub fn new(shared: Arc<Shared>, calls: Calls) -> Driver {
        Driver { shared, calls, state: State::Ready, settle_at: None, begin_at: None }
    }

    /// Runs until there are no more commands.
    pub fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                // All three are cancel-safe.
                tokio::select! {
                    biased;
                    command = commands.recv() => match command {
                        Some(command) => self.execute(command).await,
                        None => return,
                    },
                    () = self.shared.wake_driver.notified() => self.add_partitions().await,
                    () = sleep_until(self.settle_at.unwrap_or_else(Instant::now)), if self.settle_at.is_some() => {
                        let settled = self.settle().await;
                        report(settled);
                    }
                }
            }
        })
    }

    async fn execute(&mut self, command: Command) {
        let is_commit = !matches!(command, Command::Abort(_));
        let (result, responder) = match command {
            Command::Begin(begun) => {
                self.begin().await;
                begun.send_replace(true);
                return;
            }
            Command::Commit(offsets, responder) => {
                let held = offsets
                    .as_ref()
                    .map(|(member, hold)| (member.clone(), committed::without_metadata(&hold.positions)));
                let result = self.commit(held).await;
                if let Some((_, mut hold)) = offsets {
                    hold.outcome = match result {
                        Ok(()) => Outcome::Committed,
                        Err(Error::CommitUnknown { .. }) => Outcome::Unknown,
                        Err(_) => Outcome::Aborted,
                    };
                }
                (result, responder)
            }
            Command::CommitWith(offsets, responder) => (self.commit(Some(offsets)).await, responder),
            Command::Abort(responder) => (self.abort().await, responder),
        };
        self.shared.queue().meters.transaction_ended(is_commit, &result);
        if let Err(unheard) = responder.send(result) {
            report(unheard);
        }
    }

    async fn begin(&mut self) {
        if let State::Open { .. } = self.state {
            // The program has leaked the previous transaction. The two count as one, which must not be committed.
            self.shared.fail_transaction(None);
            return;
        }
        if let Some(at) = self.begin_at.take().filter(|_| self.state != State::Fenced) {
            sleep_until(at).await;
        }
        let failure = match self.settle().await {
            Ok(()) => {
                self.state = State::Open { has_asked: false };
                None
            }
            Err(fenced @ Error::Fenced { .. }) => Some(fenced),
            Err(cause) => Some(self.calls.protocol.aborted(Some(cause))),
        };
        self.shared.queue().begin(self.calls.protocol.clone(), self.calls.identity, failure);
    }

    async fn add_partitions(&mut self) {
        let mut places = self.shared.queue().partitions_to_add();
        if places.is_empty() {
            return;
        }
        places.sort_by(|(_, a), (_, b)| a.cmp(b));
        self.state = State::Open { has_asked: true };
        match self.calls.add_partitions(&places).await {
            Ok(()) => self.shared.queue().note_added(&places),
            Err(cause) => drop(self.shared.fail_transaction(Some(cause))),
        }
    }

    async fn commit(&mut self, offsets: Option<Offsets>) -> Result<(), Error> {
        if let Err(failure) = self.write_all(offsets).await {
            let aborted = self.abort().await;
            return Err(fenced_or(aborted, failure));
        }
        if self.is_empty() {
            self.state = State::Ready;
            return Ok(());
        }
        self.state = State::Committing;
        let Err(last) = self.calls.end(true).await else {
            self.note_ended(true);
            return Ok(());
        };
        if last.is_retriable() {
            self.settle_at = Some(Instant::now() + SETTLE_PAUSE);
            return Err(self.unknown(last));
        }
        let may_be_committed = self.calls.has_retried || last.code().is_none() || last.is_unforeseen();
        self.give_way(&last);
        self.state = State::Aborting;
        // A transaction that is committed cannot be aborted.
        let is_aborted = self.calls.end(false).await.is_ok();
        if is_aborted {
            self.note_ended(false);
        }
        let settled = self.settle().await;
        match may_be_committed && !is_aborted {
            true => Err(self.unknown(last)),
            false => Err(fenced_or(settled, self.calls.protocol.aborted(Some(last)))),
        }
    }

    /// Writes the records and the offsets.
    ///
    /// # Errors
    /// The first failure of the transaction.
    async fn write_all(&mut self, offsets: Option<Offsets>) -> Result<(), Error> {
        self.add_partitions().await;
        self.shared.flush().await;
        self.shared.queue().check_transaction()?;
        let Some((member, positions)) = offsets.filter(|(_, positions)| !positions.is_empty()) else {
            return Ok(());
        };
        self.state = State::Open { has_asked: true };
        let committed = self.calls.commit_offsets(&member, &positions).await;
        committed.map_err(|cause| self.shared.fail_transaction(Some(cause)))
    }

    async fn abort(&mut self) -> Result<(), Error> {
        match self.state {
            State::Open { .. } => {}
            State::Fenced => return Err(self.fenced()),
            // It could not begin.
            State::Ready | State::Committing | State::Aborting | State::EpochSpent => return Ok(()),
        }
        self.give_way(&self.shared.fail_transaction(None));
        // A batch in flight must not arrive after the marker.
        self.shared.flush().await;
        self.state = if self.is_empty() { State::Ready } else { State::Aborting };
        self.settle().await
    }

    /// Pauses after a transaction that a new producer may have ended. With KIP-890, Kafka lets the old one go on until
    /// the new one asks again, and if another transaction is open by then, the new one would never start.
    fn give_way(&mut self, failure: &Error) {
        use ErrorCode::{InvalidProducerEpoch, InvalidTxnState, ProducerFenced};
        if matches!(failure.code(), Some(ProducerFenced | InvalidProducerEpoch | InvalidTxnState)) {
            self.begin_at = Some(Instant::now() + GIVE_WAY_PAUSE);
        }
    }

    /// Whether no broker knows of the open transaction.
    fn is_empty(&self) -> bool {
        self.state == State::Open { has_asked: false } && !self.shared.queue().has_sent()
    }

    fn note_ended(&mut self, is_commit: bool) {
        let is_clean = is_commit && !self.calls.has_lost_answer && !self.shared.queue().has_lost_answer();
        if is_clean || self.calls.protocol.version == TransactionVersion::V2 {
            self.state = State::Ready;
        } else {
            self.state = State::EpochSpent;
            self.settle_at = Some(Instant::now());
        }
    }

    /// Does what is left of the last transaction, so that the next can begin.
    ///
    /// # Errors
    /// `Fenced`; the error of a call, which the next `settle` repeats.
    async fn settle(&mut self) -> Result<(), Error> {
        loop {
            self.settle_at = None;
            let result = match self.state {
                State::Ready | State::Open { .. } => return Ok(()),
                State::Fenced => return Err(self.shared.queue().fenced.insert(self.fenced()).clone()),
                State::Committing => self.calls.end(true).await.map(|()| self.note_ended(true)),
                State::Aborting => self.calls.end(false).await.map(|()| self.note_ended(false)),
                State::EpochSpent => self.calls.new_epoch().await.map(|()| self.state = State::Ready),
            };
            let Err(error) = result else { continue };
            if error.is_retriable() {
                self.settle_at = Some(Instant::now() + SETTLE_PAUSE);
                return Err(error);
            }
            self.state = match (self.state, error.code()) {
                (State::Committing, _) => State::Aborting,
                (_, Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch)) => State::Fenced,
                // The coordinator has no open transaction of this producer, or has forgotten its id.
                (State::Aborting, Some(ErrorCode::InvalidTxnState | ErrorCode::InvalidProducerIdMapping)) => {
                    State::EpochSpent
                }
                _ => return Err(error),
            };
        }
    }

    fn fenced(&self) -> Error {
        Error::Fenced { transactional_id: self.calls.protocol.transactional_id.to_string() }
    }

    fn unknown(&self, last: Error) -> Error {
        let transactional_id = self.calls.protocol.transactional_id.to_string();
        Error::CommitUnknown { transactional_id, last: Box::new(last) }
    }
}

/// Why a transaction has failed, given the result of aborting it.
fn fenced_or(aborted: Result<(), Error>, failure: Error) -> Error {
    match aborted {
        Err(fenced @ Error::Fenced { .. }) => fenced,
        other => {
            report(other);
            failure
        }
    }
}

/// Logs a result that the program does not get.
fn report(result: Result<(), Error>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot end a transaction");
    }
}
