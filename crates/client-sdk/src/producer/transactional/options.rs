//! Options of a transactional producer.

use std::time::Duration;

use ottla_protocol::wire::Str;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::TransactionalProducer;
use super::calls::Calls;
use super::driver::Driver;
use crate::error::Error;
use crate::group::{GroupConsumer, GroupHandle};
use crate::producer::{Producer, ProducerOptions};

/// Options of a [`TransactionalProducer`]; created by [`ProducerOptions::transactional`].
#[derive(Clone, Debug)]
#[must_use]
pub struct TransactionalOptions {
    producer: ProducerOptions,
    id: Str,
    transaction_max: Duration,
    member: Option<GroupHandle>,
    member_commits_by_itself: bool,
}

impl TransactionalOptions {
    pub(in crate::producer) fn new(producer: ProducerOptions, id: &str) -> TransactionalOptions {
        TransactionalOptions {
            producer,
            id: Str::from(id),
            transaction_max: Duration::from_secs(60),
            member: None,
            member_commits_by_itself: false,
        }
    }

    /// How long a transaction may stay open before the cluster aborts it; 60 s by default, and at most the brokers'
    /// `transaction.max.timeout.ms`. Consumers wait that long for a producer that has crashed. Other clients call this
    /// `transaction.timeout.ms`.
    pub fn transaction_max(mut self, limit: Duration) -> Self {
        self.transaction_max = limit;
        self
    }

    /// Makes every transaction include the positions of this consumer, so that each record that it returns takes effect
    /// exactly once. The consumer needs [`commit_every(None)`](crate::GroupOptions::commit_every).
    ///
    /// * A commit counts all records as processed that the consumer has returned so far. Do not read ahead in another
    ///   task.
    /// * After a transaction that has failed, or was aborted, dropped or cancelled, discard the records that you still
    ///   have. The consumer continues with the first one that is not committed.
    /// * A rebalance waits until you commit or ask for more records. If it takes away a partition with records that are
    ///   not committed, the transaction is aborted.
    ///
    /// ```no_run
    /// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
    /// use ottla_client_sdk::{Error, Record};
    ///
    /// let mut consumer = client.consumer().group("shouters").subscribe(["lines"]).commit_every(None).start()?;
    /// let mut producer = client.producer().transactional("shouter-1").offsets_of(&consumer).start().await?;
    /// loop {
    ///     let mut records = Vec::new();
    ///     consumer.recv_many(&mut records, 1000).await?;
    ///     let transaction = producer.begin();
    ///     let copied = async {
    ///         for record in records {
    ///             let loud = record.value().unwrap_or_default().to_ascii_uppercase();
    ///             let _delivery = transaction.send(Record::to("shouts").value(&loud)).await?;
    ///         }
    ///         transaction.commit().await
    ///     };
    ///     match copied.await {
    ///         Ok(()) | Err(Error::CommitUnknown { .. }) => {}
    ///         Err(error) if error.is_retriable() => {}
    ///         Err(error) => return Err(error),
    ///     }
    /// }
    /// # }
    /// ```
    pub fn offsets_of(mut self, consumer: &GroupConsumer) -> Self {
        self.member = Some(consumer.handle().clone());
        self.member_commits_by_itself = consumer.commits_by_itself;
        self
    }

    /// Starts the producer. This fences earlier producers with the same id, and aborts their open transaction.
    ///
    /// # Errors
    /// [`Error::Options`]; [`Error::Refused`] when the cluster has no transactions, or refuses the id or the timeout;
    /// [`Error::Unsupported`] with Kafka before 2.5; errors that keep the coordinator from answering.
    pub async fn start(self) -> Result<TransactionalProducer, Error> {
        self.producer.check()?;
        let refuse = |text: &str| Err(Error::Options(text.to_owned()));
        if !self.producer.idempotence {
            return refuse("transactions require idempotence and Acks::All");
        }
        if self.id.is_empty() || i16::try_from(self.id.len()).is_err() {
            return refuse("a transactional id must have 1 to 32767 bytes");
        }
        let Ok(timeout_ms @ 1..) = i32::try_from(self.transaction_max.as_millis()) else {
            return refuse("transaction_max must be from 1 ms to 24 days");
        };
        if self.member_commits_by_itself {
            return refuse("a consumer whose offsets belong to transactions needs commit_every(None)");
        }
        let calls = Calls::start(self.producer.client.clone(), self.id, timeout_ms).await?;
        let producer = Producer::start(self.producer, Some(calls.identity), Some(calls.protocol.clone()));
        let (commands, received) = mpsc::unbounded_channel();
        let mut driver = JoinSet::new();
        driver.spawn(Driver::new(producer.owner.shared.clone(), calls).run(received));
        Ok(TransactionalProducer { producer, commands, driver, member: self.member })
    }
}
