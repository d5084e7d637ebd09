//! Finds out which records a consumer with `read_committed` does not get, and why.
//!
//! Brokers name aborted transactions only to such a consumer. So the records of transactions are read once more as one, and those that it
//! passes over are aborted.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use maud::{Html, html};
use ottla_client_sdk::{Error, Isolation, Position, TopicPartition};
use tokio::time::timeout;

use super::read::{QUIET, Reader};
use super::scan::{Ranges, Row};
use crate::page::{self, Tone};

const LOOKUP_MAX: Duration = Duration::from_secs(10);
const LOG_START_MAX: Duration = Duration::from_secs(5);
/// A longer way to the next record in question is skipped, at the price of a new fetch.
const GAP_RECORDS_MAX: i64 = 1000;

/// How the transaction of a record stands, unless it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UncommittedState {
    Aborted,
    Open,
    /// Behind the last stable offset, where the outcome cannot be asked for.
    HeldBack,
    Unknown,
}

impl UncommittedState {
    pub fn word(self) -> &'static str {
        match self {
            UncommittedState::Aborted => "aborted",
            UncommittedState::Open => "open",
            UncommittedState::HeldBack => "held back",
            UncommittedState::Unknown => "unknown",
        }
    }

    pub fn meaning(self) -> &'static str {
        match self {
            UncommittedState::Aborted => {
                "The transaction was aborted. Consumers with read_committed skip this record."
            }
            UncommittedState::Open => {
                "The transaction is still open. Consumers with read_committed wait until it completes."
            }
            UncommittedState::HeldBack => {
                "An earlier transaction is still open. The outcome of this record's transaction is unknown until that one completes."
            }
            UncommittedState::Unknown => "The cluster did not report whether the transaction was committed.",
        }
    }

    pub fn badge(self) -> Html {
        let (tone, label) = match self {
            UncommittedState::Aborted => (Tone::Bad, "Aborted"),
            UncommittedState::Open => (Tone::Warn, "Open transaction"),
            UncommittedState::HeldBack => (Tone::Warn, "Held back"),
            UncommittedState::Unknown => (Tone::Neutral, "Outcome unknown"),
        };
        html! { span.standing title=(self.meaning()) { (page::badge(tone, label)) } }
    }
}

/// The rows in question, by partition and offset.
type Doubts<'a, T> = BTreeMap<i32, VecDeque<&'a mut Row<T>>>;

/// Sets the standing of rows that `reader` has read. Without records of transactions it asks nothing.
pub(super) async fn mark<T>(reader: &Reader<'_>, rows: &mut [Row<T>]) {
    let mut rows: Vec<_> = rows.iter_mut().filter(|row| row.transaction_producer_id.is_some()).collect();
    if rows.is_empty() || reader.isolation == Isolation::Committed {
        return;
    }
    rows.sort_by_key(|row| row.offset);
    let mut doubts = Doubts::new();
    for row in &mut rows {
        row.standing = Some(UncommittedState::Unknown);
        doubts.entry(row.partition).or_default().push_back(&mut **row);
    }
    let partitions: Vec<i32> = doubts.keys().copied().collect();
    let reader = Reader { isolation: Isolation::Committed, ..*reader };
    let lookup = async {
        mark_unstable(&reader, &mut doubts).await?;
        mark_stable(&reader, doubts).await
    };
    // After a failure the records are still worth showing, and those that are left say that their standing is unknown.
    drop(timeout(LOOKUP_MAX, lookup).await);
    if rows.iter().any(|row| row.standing == Some(UncommittedState::Aborted)) {
        let logs = timeout(LOG_START_MAX, reader.ranges(&partitions, Position::Beginning)).await;
        unmark_deleted(&mut rows, &logs.ok().and_then(Result::ok).unwrap_or_default());
    }
}

/// The second reading also passes over what retention or a purge has deleted since the first.
fn unmark_deleted<T>(rows: &mut [&mut Row<T>], logs: &Ranges) {
    for row in rows.iter_mut().filter(|row| row.standing == Some(UncommittedState::Aborted)) {
        if logs.get(&row.partition).is_none_or(|log| row.offset < log.start) {
            row.standing = Some(UncommittedState::Unknown);
        }
    }
}

/// Takes the rows from the last stable offset on out of `doubts`.
async fn mark_unstable<T>(reader: &Reader<'_>, doubts: &mut Doubts<'_, T>) -> Result<(), Error> {
    let admin = reader.client.admin();
    let places: Vec<TopicPartition> = doubts.keys().map(|index| reader.place(*index)).collect();
    // First, so that a transaction that ends meanwhile is stable below. Kafka before 2.8 cannot tell.
    let producers = admin.describe_producers(&places).await.unwrap_or_default();
    let ends: Vec<_> = places.into_iter().map(|place| (place, Position::End)).collect();
    for (place, stable) in admin.find_offsets(&ends, Isolation::Committed).await? {
        let Some(rows) = doubts.get_mut(&place.partition) else { continue };
        for row in rows.split_off(rows.partition_point(|row| row.offset < stable.offset)) {
            let is_open = producers.get(&place).into_iter().flatten().any(|producer| {
                Some(producer.id) == row.transaction_producer_id
                    && producer.transaction_start_offset.is_some_and(|start| start <= row.offset)
            });
            row.standing = Some(if is_open { UncommittedState::Open } else { UncommittedState::HeldBack });
        }
    }
    doubts.retain(|_, rows| !rows.is_empty());
    Ok(())
}

async fn mark_stable<T>(reader: &Reader<'_>, mut doubts: Doubts<'_, T>) -> Result<(), Error> {
    let mut consumer = reader.consumer(doubts.len())?;
    consumer
        .assign(doubts.iter().map(|(index, rows)| (reader.place(*index), Position::Offset(rows[0].offset))));
    while !doubts.is_empty() {
        // The partition, its next offset, and the record that it has returned.
        let steps: Vec<(i32, i64, Option<i64>)> = match timeout(QUIET, consumer.recv()).await {
            Ok(record) => record.map(|got| vec![(got.partition(), got.offset() + 1, Some(got.offset()))])?,
            Err(_quiet) => {
                let step = |index: &i32| Some((*index, consumer.position(&reader.place(*index))?, None));
                doubts.keys().filter_map(step).collect()
            }
        };
        for (index, position, returned) in steps {
            let Some(rows) = doubts.get_mut(&index) else { continue };
            for row in rows.drain(..rows.partition_point(|row| row.offset < position)) {
                row.standing = (Some(row.offset) != returned).then_some(UncommittedState::Aborted);
            }
            match rows.front().map(|row| row.offset) {
                Some(next) if next - position > GAP_RECORDS_MAX => {
                    consumer.seek(&reader.place(index), Position::Offset(next))?;
                }
                Some(_) => {}
                None => {
                    doubts.remove(&index);
                    consumer.pause(&reader.place(index))?;
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_that_is_still_there_is_called_aborted() {
        let (aborted, unknown) = (Some(UncommittedState::Aborted), Some(UncommittedState::Unknown));
        let mut rows = [(0, 3, None), (0, 4, aborted), (0, 5, aborted), (1, 5, aborted)].map(
            |(partition, offset, standing)| Row {
                partition,
                offset,
                timestamp_ms: 0,
                transaction_producer_id: Some(1),
                standing,
                content: (),
            },
        );
        unmark_deleted(&mut rows.each_mut(), &Ranges::from([(0, 5..9)]));
        assert_eq!(rows.map(|row| row.standing), [None, unknown, aborted, unknown]);
    }
}
