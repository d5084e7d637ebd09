//! The transactional producer: a producer whose records belong to transactions, and a task that begins and ends them.
//! The program only tells that task what to do, so a future that is cancelled interrupts nothing.

mod calls;
mod driver;
mod options;

pub use options::TransactionalOptions;

pub(super) use calls::{Protocol, TransactionVersion};

use std::fmt;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use super::{Delivery, Producer, ProducerHandle};
use crate::committed::{CommittedOffset, Committer};
use crate::error::Error;
use crate::group::GroupHandle;
use crate::health::Health;
use crate::offsets::TopicPartition;
use crate::record::Record;
use crate::retry::Retries;
use crate::statistics::ProducerStatistics;
use driver::{Command, Responder};

/// Writes records in transactions, one at a time; [`TransactionalOptions::start`] creates it. Consumers with
/// [`Isolation::Committed`](crate::Isolation::Committed) get all records of a transaction or none.
///
/// ```no_run
/// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
/// use ottla_client_sdk::Record;
///
/// let mut producer = client.producer().transactional("transfers").start().await?;
/// let transaction = producer.begin();
/// let _debit = transaction.send(Record::to("debits").key("alice").value("10")).await?;
/// let _credit = transaction.send(Record::to("credits").key("bob").value("10")).await?;
/// transaction.commit().await?;
/// producer.close().await
/// # }
/// ```
///
/// A transaction fails in one of three ways:
///
/// | Error | The transaction | The producer |
/// |---|---|---|
/// | [`Error::Aborted`] | is not committed | can begin the next one |
/// | [`Error::Fenced`] | is not committed | has to stop |
/// | [`Error::CommitUnknown`] | is committed as a whole or not at all | can begin the next one |
///
/// [`TransactionalOptions::offsets_of`] shows how to read, transform and write records exactly once.
///
/// End it with [`TransactionalProducer::close`]. If it is only dropped, its last transaction may stay open, and hold up
/// consumers, until that times out or another producer starts with the same id.
pub struct TransactionalProducer {
    producer: Producer,
    /// Has two commands per transaction, and a transaction that does anything waits for all before it.
    commands: mpsc::UnboundedSender<Command>,
    /// Aborts the task when it is dropped.
    driver: JoinSet<()>,
    member: Option<GroupHandle>,
}

/// An open transaction; [`TransactionalProducer::begin`] creates it. It is aborted if it is dropped.
#[must_use = "a transaction that is dropped is aborted"]
pub struct Transaction<'a> {
    owner: &'a TransactionalProducer,
    /// Turns true when the previous transaction has ended and the queue has begun this one.
    has_begun: watch::Receiver<bool>,
    has_ended: bool,
}

impl TransactionalProducer {
    /// Begins a transaction. Its timeout runs from its first record.
    pub fn begin(&mut self) -> Transaction<'_> {
        let (begun, has_begun) = watch::channel(false);
        self.tell(Command::Begin(begun));
        Transaction { owner: self, has_begun, has_ended: false }
    }

    /// A snapshot of rates, retries, latencies and buffered bytes. Taking it resets nothing and waits for no broker.
    #[must_use]
    pub fn statistics(&self) -> ProducerStatistics {
        self.producer.statistics()
    }

    /// See [`ProducerHandle::health`].
    #[must_use]
    pub fn health(&self) -> Health {
        self.producer.health()
    }

    /// The handle for health and statistics, which works from any task and during a transaction.
    #[must_use]
    pub fn handle(&self) -> ProducerHandle {
        self.producer.handle()
    }

    /// Waits for the abort of a transaction that was dropped and for a commit that was cancelled, then stops the
    /// producer. This takes at most [`close_max`](crate::ClientOptions::close_max) (5 s).
    ///
    /// # Errors
    /// [`Error::TimedOut`] if the last transaction has not ended by then, as if the producer had been dropped.
    /// [`Error::Closed`] if a task of the producer has panicked.
    pub async fn close(self) -> Result<(), Error> {
        let TransactionalProducer { producer, commands, mut driver, .. } = self;
        drop(commands);
        let ended =
            async { driver.join_next().await.transpose().map_err(|_panicked| Error::Closed("producer")) };
        let close_max = producer.owner.shared.options.client.close_max();
        Retries::new("ending the last transaction", close_max).attempt(ended).await?;
        producer.close().await
    }

    fn tell(&self, command: Command) {
        // If the task has panicked, whoever waits for this command learns it when the command is dropped.
        let _panicked = self.commands.send(command);
    }
}

impl Transaction<'_> {
    /// Adds a record to the transaction, like [`Producer::send`]. You need not await the [`Delivery`]: the commit fails
    /// unless every record was written.
    ///
    /// If this future is dropped before it is ready, the record is not part of the transaction.
    ///
    /// # Errors
    /// [`Error::Aborted`] when this record or an earlier one has failed; [`Error::Fenced`]. The transaction can no longer
    /// be committed then.
    pub async fn send(&self, record: Record<'_>) -> Result<Delivery, Error> {
        self.begun().await?;
        let producer = &self.owner.producer;
        let shared = &producer.owner.shared;
        producer.send(record).await.map_err(|error| shared.fail_transaction(Some(error)))
    }

    /// Waits until all records sent so far have been acknowledged or have failed, like [`Producer::flush`].
    pub async fn flush(&self) {
        if self.begun().await.is_ok() {
            self.owner.producer.flush().await;
        }
    }

    /// Sends all pending records, and commits if every record of the transaction was written. Otherwise it aborts.
    ///
    /// If this future is dropped before it is ready, the transaction is still committed or aborted as a whole, but you
    /// do not learn which.
    ///
    /// # Errors
    /// [`Error::Aborted`], [`Error::Fenced`], [`Error::CommitUnknown`].
    pub async fn commit(mut self) -> Result<(), Error> {
        self.begun().await?;
        match self.owner.member.as_ref().map(GroupHandle::hold).transpose() {
            Ok(offsets) => self.end(|responder| Command::Commit(offsets, responder)).await,
            Err(cause) => {
                self.owner.producer.owner.shared.fail_transaction(Some(cause));
                self.rewind();
                // It fails, and says whether the producer can go on.
                self.end(|responder| Command::Commit(None, responder)).await
            }
        }
    }

    pub(crate) async fn commit_with_offsets(
        mut self,
        group: &str,
        offsets: Vec<(TopicPartition, CommittedOffset)>,
    ) -> Result<(), Error> {
        self.begun().await?;
        let offsets = (Committer::without_membership(group), offsets);
        self.end(|responder| Command::CommitWith(offsets, responder)).await
    }

    /// Discards the transaction's records, and waits until the cluster knows it.
    ///
    /// # Errors
    /// [`Error::Fenced`]; errors that keep the coordinator from answering. The transaction is never committed either way.
    pub async fn abort(mut self) -> Result<(), Error> {
        self.rewind();
        self.end(Command::Abort).await
    }

    async fn begun(&self) -> Result<(), Error> {
        if !*self.has_begun.borrow() {
            let mut has_begun = self.has_begun.clone();
            has_begun
                .wait_for(|has_begun| *has_begun)
                .await
                .map_err(|_panicked| Error::Closed("producer"))?;
        }
        Ok(())
    }

    fn end<F: FnOnce(Responder) -> Command>(
        &mut self,
        command: F,
    ) -> impl Future<Output = Result<(), Error>> + use<F> {
        let (responder, result) = oneshot::channel();
        self.has_ended = true;
        self.owner.tell(command(responder));
        async { result.await.unwrap_or(Err(Error::Closed("producer"))) }
    }

    /// Not left to the task: the program may ask for its next record at once.
    fn rewind(&self) {
        if let Some(member) = &self.owner.member {
            member.rewind();
        }
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.rewind();
            drop(self.end(Command::Abort));
        }
    }
}

impl fmt::Debug for TransactionalProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.producer.owner.shared.protocol.as_ref().map(|protocol| &protocol.transactional_id);
        f.debug_struct("TransactionalProducer").field("transactional_id", &id).finish_non_exhaustive()
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("producer", self.owner).finish_non_exhaustive()
    }
}
