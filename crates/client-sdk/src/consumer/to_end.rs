//! Reads the assigned partitions up to the ends that they have at one moment.
//!
//! The last offsets of a log often have no record to return: they are markers, aborted or compacted. So a partition is finished when
//! its position has reached the end, not when a certain record has arrived. The end is the high watermark, since committed records
//! can follow the first offset of an open transaction.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use tokio::task::coop::poll_proceed;
use tokio::time::{Instant, Sleep, sleep};

use super::{Consumer, ConsumerRecord, Isolation, Shared};
use crate::error::Error;
use crate::offsets::{self, Position, TopicPartition};

impl Consumer {
    /// Calls `each` for every record from the current positions to the ends that the assigned partitions have now, in order
    /// within each partition. Paused partitions are left out. Later records are returned by the next call, or by
    /// [`Consumer::recv`]. Cancel-safe: dropping the future loses no record.
    ///
    /// With [`Isolation::Committed`] it waits for open transactions, since they hide all records after their first one.
    /// Their records that are written after this call has begun count as later records.
    ///
    /// ```no_run
    /// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
    /// use ottla_client_sdk::{Error, Position};
    ///
    /// let mut consumer = client.consumer().start()?;
    /// consumer.assign_topic("prices", Position::Beginning).await?;
    /// let mut records = Vec::new();
    /// consumer.read_to_end(|record| Ok::<_, Error>(records.push(record))).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The first error of `each`, whose record is then the next one to be returned, or of [`Consumer::recv`]. If no
    /// partition advances for [`call_max`](crate::ClientOptions::call_max), [`Error::OpenTransaction`] when that is the
    /// cause, and otherwise [`Error::TimedOut`]. Another call continues where this one has stopped.
    pub async fn read_to_end<E: From<Error>>(
        &mut self,
        mut each: impl FnMut(ConsumerRecord) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut ends = Ends::find(self.shared.clone()).await?;
        let mut stall = pin!(sleep(self.shared.options.client.call_max()));
        while let Some(end) = poll_fn(|context| ends.poll_batch(self, stall.as_mut(), context)).await? {
            while let Some(record) = self.records.front().filter(|record| record.offset() < end) {
                each(record.clone())?;
                self.take_record();
            }
        }
        Ok(())
    }
}

/// What is left to read. Finished partitions are paused until this is dropped, so that their later records stay in the log.
struct Ends {
    shared: Arc<Shared>,
    unfinished: BTreeMap<TopicPartition, i64>,
    paused: Vec<TopicPartition>,
    /// The positions of the unfinished partitions at the last check.
    positions: Vec<Option<i64>>,
}

impl Ends {
    async fn find(shared: Arc<Shared>) -> Result<Ends, Error> {
        let places = shared.assignment().unpaused();
        let wanted: Vec<_> = places.into_iter().map(|place| (place, Position::End)).collect();
        let found = offsets::find(&shared.options.client, &wanted, Isolation::Uncommitted).await?;
        let unfinished = found.into_iter().map(|(place, end)| (place, end.offset)).collect();
        Ok(Ends { shared, unfinished, paused: Vec::new(), positions: Vec::new() })
    }

    /// Makes the consumer decode a batch whose first record is before the end of its partition, and returns that end. `None` when
    /// all partitions are finished.
    fn poll_batch(
        &mut self,
        consumer: &mut Consumer,
        mut stall: Pin<&mut Sleep>,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<i64>, Error>> {
        let turn = ready!(poll_proceed(context));
        loop {
            let is_filled = consumer.poll_fill(context)?.is_ready();
            if let (Some(record), Some(current)) = (consumer.records.front(), &consumer.current) {
                let place =
                    TopicPartition { topic: record.topic_name().clone(), partition: record.partition() };
                if let Some(end) = self.unfinished.get(&place).filter(|end| record.offset() < **end) {
                    turn.made_progress();
                    return Poll::Ready(Ok(Some(*end)));
                }
                // The offsets before this record have nothing more to return.
                current.progress.position.store(record.offset(), Ordering::Release);
            }
            let has_advanced = self.check()?;
            if self.unfinished.is_empty() {
                return Poll::Ready(Ok(None));
            }
            if has_advanced {
                stall.as_mut().reset(Instant::now() + self.shared.options.client.call_max());
            }
            if !is_filled {
                return stall.poll(context).map(|()| Err(self.stall_error()));
            }
        }
    }

    /// Sets finished partitions aside. Returns whether any partition has advanced since the last check.
    fn check(&mut self) -> Result<bool, Error> {
        let assignment = self.shared.assignment();
        let finished = self.unfinished.extract_if(.., |place, end| assignment.has_reached(place, *end));
        let finished: Vec<_> = finished.map(|(place, _)| place).collect();
        self.unfinished.keys().try_for_each(|place| assignment.check_failure(place))?;
        let positions = self.unfinished.keys().map(|place| assignment.position(place).map(|at| at.offset));
        let before = std::mem::replace(&mut self.positions, positions.collect());
        drop(assignment);
        if !finished.is_empty() && !self.unfinished.is_empty() {
            self.shared.pause_all(&finished);
            self.paused.extend(finished);
        }
        Ok(before != self.positions)
    }

    fn stall_error(&self) -> Error {
        let (place, end) = self.unfinished.first_key_value().expect("an unfinished partition");
        self.shared.assignment().stall_error(place, *end, &self.shared.options)
    }
}

impl Drop for Ends {
    fn drop(&mut self) {
        self.shared.change(|assignment| {
            for place in &self.paused {
                // It fails only for a partition that is no longer assigned.
                let _unassigned = assignment.pause(place, false);
            }
        });
    }
}
