//! Standard output for records. Counts the bytes, to tell which records the reader of a pipe has taken.

use std::io;
use std::time::Duration;

use ottla_admin::omissions;
use ottla_protocol::text::escaped;
use serde::Serialize;
use tokio::time::Instant;

use super::LOOK_EVERY;
use crate::output::OutputWriter;
use crate::platform;

/// How long a signal or a rebalance waits for the reader to empty the pipe.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a command that is finished waits for a reader that has never read anything.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Tokio rounds each sleep up to this.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);

pub(super) struct RecordOutput<'a> {
    out: &'a mut OutputWriter,
    written_bytes: u64,
}

impl<'a> RecordOutput<'a> {
    pub fn new(out: &'a mut OutputWriter) -> Self {
        RecordOutput { out, written_bytes: 0 }
    }

    pub fn is_json(&self) -> bool {
        self.out.is_json()
    }

    pub fn is_terminal(&self) -> bool {
        self.out.is_terminal()
    }

    pub fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.written_bytes += bytes.len() as u64;
        self.out.raw(bytes)
    }

    /// Only a terminal gets other bytes than these, and there the count does not matter.
    pub fn data(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.written_bytes += bytes.len() as u64;
        self.out.data(bytes)
    }

    pub fn json(&mut self, row: &impl Serialize) -> io::Result<()> {
        self.raw(escaped(&serde_json::to_string(row)?).as_bytes())?;
        self.raw(b"\n")
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    pub fn check_reader(&self) -> io::Result<()> {
        self.out.check_reader()
    }

    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Flushes, and returns how many of the written bytes have been read. `is_last` says that no more will be written.
    ///
    /// # Errors
    /// A broken pipe if the reader has gone, unless it has read the last byte of the last record. A reader that stops early, such as
    /// `head`, has usually read more than it has used.
    pub fn read_bytes(&mut self, is_last: bool) -> io::Result<u64> {
        self.flush()?;
        // In this order, the count is final if the reader has gone.
        let (reader, unread_bytes) = (self.check_reader(), platform::unread_stdout_bytes()?);
        if !is_last || unread_bytes > 0 {
            reader?;
        }
        // Standard error may write to the same pipe.
        Ok(self.written_bytes.saturating_sub(unread_bytes))
    }

    /// Like [`Self::read_bytes`], but first waits briefly for the reader to take everything.
    pub async fn drain(&mut self, is_last: bool) -> io::Result<u64> {
        let start = Instant::now();
        loop {
            let read_bytes = self.read_bytes(is_last)?;
            if read_bytes == self.written_bytes || start.elapsed() >= DRAIN_TIMEOUT {
                return Ok(read_bytes);
            }
            pause(start).await;
        }
    }
}

/// Waits before the pipe is checked again. No event tells that it has been read, so the pauses grow with the waiting time.
pub(super) async fn pause(waiting_since: Instant) {
    let waited = waiting_since.elapsed();
    if waited < TIMER_RESOLUTION {
        // A fast reader empties a pipe in microseconds. Only this command's own thread is blocked, not the client's tasks.
        std::thread::sleep(waited / 8);
    } else {
        tokio::time::sleep((waited / 8).min(LOOK_EVERY)).await;
    }
}

/// Whether to stop waiting for a reader that may itself be waiting for this command to exit. Reports the omission if so.
pub(super) fn abandons_reader(read_bytes: u64, waiting_since: Instant) -> bool {
    let is_abandoned = read_bytes == 0 && waiting_since.elapsed() >= FIRST_READ_TIMEOUT;
    if is_abandoned {
        omissions::report(format!(
            "nothing has read the output for {FIRST_READ_TIMEOUT:?}, so the group will get these records again: read the pipe \
             while the command runs, or write to a file"
        ));
    }
    is_abandoned
}
