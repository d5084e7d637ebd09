//! Where partitions end for a reader, and whether an open transaction is the reason.

use std::collections::BTreeMap;

use ottla_client_sdk::{Admin, Error, Isolation, Position, TopicPartition};

/// The end of a partition for one isolation level.
#[derive(Clone, Copy, Debug)]
pub struct End {
    pub offset: i64,
    /// The end for readers of uncommitted records.
    pub log_end: i64,
    /// Whether the log goes on, with an open transaction.
    pub is_held_back: bool,
}

/// Looks up the ends of partitions.
///
/// # Errors
/// A partition that does not exist; errors that keep a leader from answering.
pub async fn ends(
    admin: &Admin,
    places: &[TopicPartition],
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, End>, Error> {
    let wanted: Vec<_> = places.iter().map(|place| (place.clone(), Position::End)).collect();
    // In this order, records that are written in between do not look like a transaction.
    let of_logs = admin.find_offsets(&wanted, Isolation::Uncommitted).await?;
    let found = admin.find_offsets(&wanted, isolation).await?;
    let ends = found.into_iter().map(|(place, end)| {
        let log_end = of_logs.get(&place).map_or(end.offset, |of_log| of_log.offset.max(end.offset));
        (place, End { offset: end.offset, log_end, is_held_back: log_end > end.offset })
    });
    Ok(ends.collect())
}
