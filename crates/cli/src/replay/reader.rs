//! Reads committed records: ranges of the source, and the originals of dead letters.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use anyhow::Result;
use ottla_admin::lookups::{End, ends};
use ottla_client_sdk::internals::{Attempts, Fetched, SingleFetcher, content_bytes, time_limits};
use ottla_client_sdk::{Client, ConsumerRecord, Error, ErrorCode, Isolation, TopicPartition};

const FETCH_BYTES: usize = 1 << 20;
/// Maximum total size of the cached batches of original records.
const CACHE_BYTES_MAX: usize = 64 << 20;

pub struct Reader {
    client: Client,
    fetcher: SingleFetcher,
}

/// The records of a range of offsets, in order.
pub struct Scan<'a> {
    reader: &'a Reader,
    place: &'a TopicPartition,
    /// The offsets that have not been decoded yet.
    rest: Range<i64>,
    fetched: Option<Fetched>,
    batch: VecDeque<ConsumerRecord>,
}

/// Reads single records. Dead letters often refer to the same batch, so the last one of each partition is cached.
pub struct Originals {
    reader: Reader,
    ends: BTreeMap<TopicPartition, End>,
    batches: BTreeMap<TopicPartition, Vec<ConsumerRecord>>,
    /// The bytes that were added to `batches` since it was last cleared.
    cached_bytes: usize,
}

impl Reader {
    pub fn new(client: &Client) -> Reader {
        Reader::with_isolation(client, Isolation::Committed)
    }

    pub fn with_isolation(client: &Client, isolation: Isolation) -> Reader {
        Reader { client: client.clone(), fetcher: SingleFetcher::new(client, isolation) }
    }

    pub fn scan<'a>(&'a self, place: &'a TopicPartition, offsets: Range<i64>) -> Scan<'a> {
        Scan { reader: self, place, rest: offsets, fetched: None, batch: VecDeque::new() }
    }

    /// Reads at an offset that was below the end of the log.
    async fn fetch(&self, place: &TopicPartition, offset: i64, bytes: usize) -> Result<Fetched, Error> {
        let what = format!("reading {place} at offset {offset}");
        let mut attempts = Attempts::new(what, time_limits(&self.client).call_max);
        loop {
            let fetched = self.fetcher.fetch(place, offset, bytes).await?;
            if offset < fetched.end {
                return Ok(fetched);
            }
            // The end that a new leader reports may lag behind for a moment.
            let (what, code) = ("the fetch".to_owned(), ErrorCode::OffsetNotAvailable);
            attempts.pause(Error::Refused { what, code, message: None }).await?;
        }
    }
}

impl Scan<'_> {
    /// # Errors
    /// The partition cannot be read, or the offsets have been deleted.
    pub async fn next(&mut self) -> Result<Option<ConsumerRecord>, Error> {
        while self.batch.is_empty() && !self.rest.is_empty() {
            match self.fetched.as_mut().map(Fetched::next_batch).transpose()?.flatten() {
                Some((records, next)) => {
                    self.batch.extend(records.into_iter().filter(|it| self.rest.contains(&it.offset())));
                    self.rest.start = self.rest.start.max(next);
                }
                None => {
                    self.fetched = Some(self.reader.fetch(self.place, self.rest.start, FETCH_BYTES).await?)
                }
            }
        }
        Ok(self.batch.pop_front())
    }
}

impl Originals {
    pub fn new(client: &Client) -> Originals {
        Originals {
            reader: Reader::new(client),
            ends: BTreeMap::new(),
            batches: BTreeMap::new(),
            cached_bytes: 0,
        }
    }

    /// The record at exactly this offset, or the predicate of a sentence that says why there is none.
    ///
    /// # Errors
    /// The partition is unavailable.
    pub async fn get(
        &mut self,
        place: &TopicPartition,
        offset: i64,
    ) -> Result<Result<ConsumerRecord, &'static str>> {
        if let Some(record) = self.cached(place, offset) {
            return Ok(Ok(record));
        }
        if !self.ends.contains_key(place) {
            let admin = self.reader.client.admin();
            self.ends.extend(ends(&admin, std::slice::from_ref(place), Isolation::Committed).await?);
        }
        match self.ends.get(place) {
            Some(end) if offset < end.offset => {}
            Some(end) if offset < end.log_end => return Ok(Err("is behind an open transaction")),
            _ => return Ok(Err("is beyond the end of the log")),
        }
        let mut fetched = match self.reader.fetch(place, offset, 1).await {
            Ok(fetched) => fetched,
            Err(error) => {
                return match error.code() {
                    Some(ErrorCode::OffsetOutOfRange) => Ok(Err("has been deleted")),
                    Some(ErrorCode::TopicAuthorizationFailed) => Ok(Err("requires the Read permission")),
                    _ => Err(error.into()),
                };
            }
        };
        if self.cached_bytes > CACHE_BYTES_MAX {
            (self.batches, self.cached_bytes) = (BTreeMap::new(), 0);
        }
        while let Some((records, next)) = fetched.next_batch()? {
            if next > offset {
                self.cached_bytes +=
                    records.iter().map(|it| size_of_val(it) + content_bytes(it)).sum::<usize>();
                self.batches.insert(place.clone(), records);
                break;
            }
        }
        Ok(self.cached(place, offset).ok_or("was removed by compaction, or is not a committed record"))
    }

    fn cached(&self, place: &TopicPartition, offset: i64) -> Option<ConsumerRecord> {
        let batch = self.batches.get(place)?;
        Some(batch[batch.binary_search_by_key(&offset, ConsumerRecord::offset).ok()?].clone())
    }
}
