//! Searches the audit topic, for `ottla audit` and the console.
//!
//! The topic is only roughly in order of time, because brokers queue events while it is unavailable. A lookup by timestamp therefore
//! tells where a time range begins, but not where it ends: late events, and reports of lost ones, can be anywhere after that.

mod coverage;
mod event;
mod selection;

use std::ops::Range;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::SingleFetcher;
use ottla_client_sdk::{Admin, Client, Error, ErrorCode, Isolation, Position, TopicPartition};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, timeout};

pub use self::event::{Event, KINDS};
pub use self::selection::Query;
use self::selection::Selection;
use crate::omissions::Omission;
use crate::purge::{PROTECTION, setting};

pub const TOPIC: &str = "__ottla_audit";
/// The broker setting that turns the topic on.
pub const SETTING: &str = "ottla.audit.topic.enable";
/// The log is read backwards in windows that grow up to this many offsets.
const WINDOW_OFFSETS_MAX: usize = 4096;
const FETCH_BYTES_MAX: usize = 512 << 10;
/// How long fetches may find the log shorter than it was, as they do while the high watermark of a new leader lags behind.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The result of a search.
pub struct Trail {
    /// The oldest first.
    pub events: Vec<Event>,
    /// If the limit has cut off older events, the [`Query::before`] that selects them.
    pub older: Option<(i64, String)>,
}

fn gap(cause: &'static str, text: String) -> Omission {
    Omission { cause: Some(cause), text }
}

/// Finds the newest events that match. After `time_max`, it returns what it has found, and reports an omission.
///
/// # Errors
/// The topic does not exist, may not be read, or is unavailable. See [`explain`].
pub fn search<'a>(
    client: &'a Client,
    query: &'a Query,
    time_max: Option<Duration>,
) -> BoxFuture<'a, Result<Trail, Error>> {
    Box::pin(async move {
        let admin = client.admin();
        let topic = admin.describe_topic(TOPIC).await?;
        let mut reader = Reader {
            admin: &admin,
            fetcher: SingleFetcher::new(client, Isolation::Uncommitted),
            partition: TopicPartition::new(TOPIC, 0),
            selection: Selection::new(query),
        };
        // This comes first, because it waits for the events that brokers have not written yet.
        let of_brokers = coverage::gaps(&admin).await;
        let log = reader.offset(Position::Beginning).await?..reader.offset(Position::End).await?;
        let scanned = timeout(time_max.unwrap_or(Duration::MAX), reader.scan(log, query)).await;
        let (trail, gaps) = reader.selection.finish();
        gaps.into_iter().chain(of_brokers).for_each(Omission::report);
        let add = |cause, text| gap(cause, text).report();
        match scanned {
            Ok(scanned) => scanned?,
            Err(_elapsed) => {
                add(
                    "timeout",
                    "the search reached its time limit; `ottla audit` has no such limit".to_owned(),
                );
            }
        }
        if !topic.is_internal || is_unprotected(&admin).await {
            add(
                "unprotected",
                format!("{TOPIC} is not protected on this cluster, so clients may have changed it"),
            );
        }
        Ok(trail)
    })
}

/// What an error of [`search`] means for the user.
pub fn explain(error: &Error) -> String {
    match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition) => format!(
            "the audit topic {TOPIC} does not exist: Ottla brokers create it when they run with {SETTING}=true"
        ),
        Some(ErrorCode::TopicAuthorizationFailed) => {
            format!("reading the audit trail requires the Read permission on topic {TOPIC}")
        }
        _ => "the audit topic is unavailable (each node also writes its events to its own log)".to_owned(),
    }
}

async fn is_unprotected(admin: &Admin) -> bool {
    setting(admin, TOPIC, PROTECTION).await.is_some_and(|it| !it.eq_ignore_ascii_case("true"))
}

struct Reader<'a> {
    admin: &'a Admin,
    fetcher: SingleFetcher,
    partition: TopicPartition,
    selection: Selection<'a>,
}

impl Reader<'_> {
    /// Reads the likeliest offsets first, so that a search that is cancelled has a useful result.
    async fn scan(&mut self, log: Range<i64>, query: &Query) -> Result<(), Error> {
        let mut start = match query.since_ms {
            Some(ms) => self.offset_at(ms).await?,
            None => log.start,
        };
        let first_later = match query.newest_ms() {
            Some(ms) => self.offset_at(ms.saturating_add(1)).await?.min(log.end),
            None => log.end,
        };
        let mut end = first_later;
        let mut width = query.count_max.unwrap_or(WINDOW_OFFSETS_MAX);
        while start < end {
            width = width.saturating_mul(2).clamp(1, WINDOW_OFFSETS_MAX);
            let window = start.max(end - width as i64)..end;
            end = window.start;
            self.read(window).await?;
            if let Some(ms) = self.selection.cutoff_ms() {
                start = start.max(self.offset_at(ms).await?);
            }
        }
        // Without a start time, the search is for the events that the trail still has.
        self.selection.has_expired |= query.since_ms.is_some() && log.start > 0 && start <= log.start;
        self.read(first_later..log.end).await
    }

    async fn read(&mut self, mut offsets: Range<i64>) -> Result<(), Error> {
        let mut advanced = Instant::now();
        while !offsets.is_empty() {
            let before = offsets.start;
            match self.fetch(&mut offsets).await {
                Ok(()) => {}
                Err(Error::Corrupt { .. }) => {
                    self.selection.add(offsets.start, None);
                    offsets.start += 1;
                }
                // Retention has deleted records meanwhile.
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    let start = self.offset(Position::Beginning).await?;
                    offsets.start = Some(start).filter(|start| *start > before).ok_or(error)?;
                    self.selection.has_expired = true;
                }
                Err(error) => return Err(error),
            }
            if offsets.start > before {
                advanced = Instant::now();
            } else if advanced.elapsed() > STALL_MAX {
                let message = Some("the leader returns no records".to_owned());
                let last =
                    Error::Topic { topic: TOPIC.to_owned(), code: ErrorCode::OffsetNotAvailable, message };
                let what = format!("reading offset {before}");
                return Err(Error::TimedOut { what, after: STALL_MAX, last: Box::new(last) });
            }
        }
        Ok(())
    }

    /// Fetches once, and removes what it has read from `offsets`.
    async fn fetch(&mut self, offsets: &mut Range<i64>) -> Result<(), Error> {
        let mut fetched = self.fetcher.fetch(&self.partition, offsets.start, FETCH_BYTES_MAX).await?;
        while offsets.start < offsets.end
            && let Some((records, next)) = fetched.next_batch()?
        {
            for record in records {
                if offsets.contains(&record.offset()) {
                    self.selection.add(record.offset(), record.value());
                }
                // The thread may be a broker's.
                consume_budget().await;
            }
            offsets.start = offsets.start.max(next);
        }
        Ok(())
    }

    /// All events before this offset are older than `ms`.
    async fn offset_at(&self, ms: i64) -> Result<i64, Error> {
        self.offset(Position::Timestamp(ms.max(0))).await
    }

    async fn offset(&self, position: Position) -> Result<i64, Error> {
        let found =
            self.admin.find_offsets(&[(self.partition.clone(), position)], Isolation::Uncommitted).await?;
        Ok(found.get(&self.partition).expect("a lookup succeeds only with all offsets").offset)
    }
}
