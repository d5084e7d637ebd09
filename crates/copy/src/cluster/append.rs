//! Appends batches to one partition of a closed topic, with several requests in flight.
//!
//! Each request says where the log has to end before it, and the leader skips what it has. So after any failure all requests without an
//! answer are simply sent again.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use ottla_client_sdk::internals::{Attempts, check};
use ottla_client_sdk::{Error as ClientError, ErrorCode};
use ottla_protocol::generated::append_batches::{AppendBatchesRequest, AppendBatchesResponse};
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchHeader, Batches, emptied};
use ottla_protocol::wire::Records;
use tokio::sync::mpsc;

use super::brokers::{Brokers, Log};
use crate::error::Error;
use crate::model::Run;

/// Of the batches in one request, unless it has only one. A broker that takes the requests of usual producers takes this.
const PIECE_BYTES_MAX: usize = (1 << 20) - 1024;
/// No further run is taken while so much of a partition waits for its commit.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;
const IN_FLIGHT_MAX: usize = 8;
const VERSIONS: (i16, i16) = (0, 0);
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(3600);

/// A partition of a topic that this run has claimed.
#[derive(Clone, Copy)]
pub(super) struct Appender<'a> {
    pub brokers: &'a Brokers,
    pub log: Log<'a>,
    pub copy_epoch: i32,
}

impl Appender<'_> {
    /// See [`Sink::write`](crate::ends::Sink::write).
    pub(super) async fn write(self, from: i64, mut runs: mpsc::Receiver<Run>) -> Result<(), Error> {
        let mut queue = Queue::new(from);
        while queue.pieces.is_empty() && !queue.is_closed {
            queue.accept(runs.recv().await);
        }
        let mut attempts = None;
        while !queue.pieces.is_empty() || !queue.is_closed {
            if let Err(error) = self.pump(&mut queue, &mut runs, &mut attempts).await {
                self.pause(attempts.get_or_insert_with(|| self.attempts()), error).await?;
            }
        }
        Ok(())
    }

    /// Deletes the records below `log_start`, and returns the state of the log when all of it is committed. From then on its leader takes
    /// nothing from clients and earlier runs.
    pub(super) async fn settle(self, log_start: i64) -> Result<AppendBatchesResponse, Error> {
        let mut attempts = self.attempts();
        loop {
            match self.ask(log_start).await {
                Ok(response) => return Ok(response),
                Err(error) => self.pause(&mut attempts, error).await?,
            }
        }
    }

    /// Waits a while for the leader to learn that the topic was opened, so that it takes a client's first write.
    pub(super) async fn await_opening(self) {
        let mut attempts = Attempts::new("opening", self.brokers.limits.unknown_topic_max);
        loop {
            // Any refusal that a retry cannot fix ends the wait; the expected one is `ProducerFenced`.
            let error = self.ask(0).await.err();
            let error = error.unwrap_or_else(|| self.log.error(ErrorCode::NotLeaderOrFollower, None));
            if attempts.pause(error).await.is_err() {
                return;
            }
        }
    }

    async fn ask(self, log_start: i64) -> Result<AppendBatchesResponse, ClientError> {
        let leader = self.brokers.connect(self.log).await?;
        let version = leader.connection.version::<AppendBatchesRequest>(VERSIONS)?;
        let request = self.request(0, log_start, Records::Null);
        let response = leader.connection.send(&request, version, &[]).await?.await?;
        self.brokers.keep(leader);
        self.judge(&response).map(|()| response)
    }

    /// Sends the queue and the further runs over one connection, until all is committed or something fails. Progress ends `attempts`.
    async fn pump(
        self,
        queue: &mut Queue,
        runs: &mut mpsc::Receiver<Run>,
        attempts: &mut Option<Attempts>,
    ) -> Result<(), ClientError> {
        let leader = self.brokers.connect(self.log).await?;
        let version = leader.connection.version::<AppendBatchesRequest>(VERSIONS)?;
        let mut answers = FuturesOrdered::new();
        while !queue.pieces.is_empty() || !queue.is_closed {
            while let Some(piece) = queue.pieces.get(answers.len()) {
                let (records, spliced) = match u32::try_from(piece.batches.len()).expect("part of a frame") {
                    0 => (Records::Null, &[][..]),
                    size => (Records::Spliced(size), std::slice::from_ref(&piece.batches)),
                };
                let request = self.request(piece.from, piece.log_start, records);
                let sent = leader.connection.send::<_, AppendBatchesResponse>(&request, version, spliced);
                answers.push_back(sent.await?);
            }
            // Both are cancel-safe. Without answers to wait for there is room.
            tokio::select! {
                biased;
                Some(answer) = answers.next() => {
                    self.judge(&answer?)?;
                    queue.pieces.pop_front();
                    *attempts = None;
                }
                run = runs.recv(), if queue.has_room() => queue.accept(run),
            }
        }
        drop(answers);
        self.brokers.keep(leader);
        Ok(())
    }

    fn request(self, from_offset: i64, log_start_offset: i64, records: Records) -> AppendBatchesRequest {
        // Early enough for the leader to say what it has waited for.
        let timeout = (self.brokers.limits.request_max / 2).min(COMMIT_WAIT_MAX);
        AppendBatchesRequest {
            topic_id: self.log.topic.id,
            partition_index: self.log.index,
            copy_epoch: self.copy_epoch,
            timeout_ms: i32::try_from(timeout.as_millis()).expect("an hour fits"),
            from_offset,
            log_start_offset,
            records,
            ..AppendBatchesRequest::default()
        }
    }

    fn judge(self, response: &AppendBatchesResponse) -> Result<(), ClientError> {
        let message = response.error_message.as_ref();
        check(response.error_code, |code| self.log.error(code, message.map(ToString::to_string)))
    }

    fn attempts(self) -> Attempts {
        Attempts::new(format!("writing {}", self.log), self.brokers.limits.call_max)
    }

    async fn pause(self, attempts: &mut Attempts, error: ClientError) -> Result<(), Error> {
        match error.code() {
            Some(ErrorCode::ProducerFenced) => Err(Error::TakenOver(self.log.topic.name.to_owned())),
            Some(ErrorCode::OutOfOrderSequenceNumber) => Err(Error::Refused(format!(
                "{} has lost records on the target that were copied already: see the brokers' logs, and run the command again",
                self.log
            ))),
            _ => self.brokers.pause(attempts, error, &[self.log.topic]).await,
        }
    }
}

/// What one request carries.
struct Piece {
    /// Where the log ends before it.
    from: i64,
    log_start: i64,
    batches: Bytes,
}

/// Turns runs into pieces, and keeps those until they are committed.
struct Queue {
    pieces: VecDeque<Piece>,
    /// Where the log ends and at least starts after the last piece.
    end: i64,
    start: i64,
    /// Where the last run wants it to end and start.
    next: i64,
    log_start: i64,
    is_closed: bool,
}

impl Queue {
    fn new(end: i64) -> Self {
        Self { pieces: VecDeque::new(), end, start: 0, next: end, log_start: 0, is_closed: false }
    }

    fn has_room(&self) -> bool {
        let bytes: usize = self.pieces.iter().map(|piece| piece.batches.len()).sum();
        !self.is_closed && self.pieces.len() < IN_FLIGHT_MAX && bytes < IN_FLIGHT_BYTES_MAX
    }

    /// `None` follows the last run.
    fn accept(&mut self, run: Option<Run>) {
        let Some(run) = run else { return self.close() };
        (self.next, self.log_start) = (self.next.max(run.next), self.log_start.max(run.log_start));
        if let Some(Ok(first)) = Batches::new(&run.batches).next() {
            self.keep_start(first.header());
        }
        let (mut first, mut last, mut end) = (0, 0, self.end);
        for batch in Batches::new(&run.batches).map_while(Result::ok) {
            let size = batch.header().size_bytes();
            if last > first && last - first + size > PIECE_BYTES_MAX {
                self.push(run.batches.slice(first..last), end);
                first = last;
            }
            last += size;
            end = end.max(batch.header().next_offset().0);
        }
        assert_eq!(last, run.batches.len(), "a run has only whole batches");
        if last > first {
            self.push(run.batches.slice(first..last), end);
        }
    }

    /// An empty log starts at its first batch if a segment that begins at 0 cannot hold that. Positions in a gap before the batch would
    /// be out of range.
    fn keep_start(&mut self, first: &BatchHeader) {
        let is_far = first.last_offset().0 > i64::from(i32::MAX);
        if self.end == 0 && is_far && first.base_offset.0 > self.log_start {
            self.push(empty_batch(self.log_start), self.log_start + 1);
        }
    }

    fn close(&mut self) {
        self.is_closed = true;
        if self.next > self.end {
            self.push(empty_batch(self.next - 1), self.next);
        } else if self.log_start.min(self.end) > self.start {
            self.push(Bytes::new(), self.end);
        }
    }

    fn push(&mut self, batches: Bytes, end: i64) {
        self.start = self.log_start.min(end);
        self.pieces.push_back(Piece { from: self.end, log_start: self.start, batches });
        self.end = end;
    }
}

/// A log ends with a batch. This one makes it end after a gap, like those that compaction leaves.
fn empty_batch(offset: i64) -> Bytes {
    let header = BatchHeader { base_offset: Offset(offset), last_offset_delta: 0, ..Default::default() };
    Bytes::copy_from_slice(&emptied(&header).encode())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::fixtures::{batch, ranges};

    /// Runs are batches, `next` and `log_start`.
    fn pieces(from: i64, runs: &[(&[Vec<u8>], i64, i64)]) -> Vec<String> {
        let mut queue = Queue::new(from);
        for (batches, next, log_start) in runs {
            queue.accept(Some(Run { batches: batches.concat().into(), next: *next, log_start: *log_start }));
        }
        queue.accept(None);
        let text = |it: &Piece| format!("from {} start {}: {}", it.from, it.log_start, ranges(&it.batches));
        queue.pieces.iter().map(text).collect()
    }

    #[test]
    fn only_a_gap_at_the_end_gets_an_empty_batch() {
        let runs: [(&[_], _, _); 3] = [(&[batch(3, 2, 1)], 10, 0), (&[], 20, 0), (&[batch(25, 2, 1)], 30, 0)];
        assert_eq!(
            pieces(3, &runs),
            ["from 3 start 0: 3..5", "from 5 start 0: 25..27", "from 27 start 0: 29..30"]
        );
    }

    #[test]
    fn the_log_start_is_copied_with_and_without_records() {
        assert_eq!(pieces(0, &[(&[], 50, 50)]), ["from 0 start 50: 49..50"]);
        assert_eq!(pieces(0, &[(&[batch(40, 20, 1)], 60, 50)]), ["from 0 start 50: 40..60"]);
        assert_eq!(pieces(60, &[(&[], 60, 55)]), ["from 60 start 55: "]);
        assert!(pieces(60, &[]).is_empty());
    }

    #[test]
    fn a_gap_after_a_high_log_start_is_kept() {
        const START: i64 = 5_000_000_000;
        assert_eq!(
            pieces(0, &[(&[batch(START + 7, 2, 1)], START + 9, START)]),
            [
                "from 0 start 5000000000: 5000000000..5000000001",
                "from 5000000001 start 5000000000: 5000000007..5000000009"
            ]
        );
        assert_eq!(pieces(0, &[(&[batch(START, 2, 1)], START + 2, START)]).len(), 1);
    }

    #[test]
    fn requests_are_small_unless_one_batch_is_large() {
        let run = [batch(0, 1, 2 << 20), batch(1, 1, 400_000), batch(2, 1, 400_000), batch(3, 1, 400_000)];
        assert_eq!(
            pieces(0, &[(&run, 4, 0)]),
            ["from 0 start 0: 0..1", "from 1 start 0: 1..2 2..3", "from 3 start 0: 3..4"]
        );
    }
}
