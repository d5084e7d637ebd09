//! Writes dirty pages to the device in paced pieces, so that the sync that follows has little left to do.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{IoClass, Pacer, Permit};
use crate::files::File;

/// Limits the files that one write-back keeps open.
const IN_FLIGHT_MAX: usize = 32;

/// A file, or a wrapper that handles its errors.
pub trait WriteBackTarget: Clone {
    /// See [`File::start_write_back`].
    fn start(&self, range: Range<u64>) -> io::Result<()>;
    /// See [`File::finish_write_back`].
    fn finish(&self, range: Range<u64>) -> io::Result<()>;
}

impl WriteBackTarget for Arc<dyn File> {
    fn start(&self, range: Range<u64>) -> io::Result<()> {
        self.start_write_back(range)
    }

    fn finish(&self, range: Range<u64>) -> io::Result<()> {
        self.finish_write_back(range)
    }
}

/// Removes the first piece from `range`. Pieces end at page boundaries, and include a rest that is too short for
/// an operation of its own.
pub(crate) fn take_piece(range: &mut Range<u64>, piece_bytes: u64) -> Range<u64> {
    let end = (range.start + piece_bytes / 2 + 1).next_multiple_of(piece_bytes);
    let end = if end + piece_bytes / 2 < range.end { end } else { range.end };
    std::mem::replace(&mut range.start, end)..end
}

/// Keeps pieces of any number of files in flight from one thread. It makes nothing durable, and its errors
/// have to be treated as failed syncs: see [`File::finish_write_back`].
#[derive(Debug)]
#[must_use = "finish it"]
pub struct WriteBack<T = Arc<dyn File>> {
    pacer: Arc<Pacer>,
    class: IoClass,
    in_flight: VecDeque<(T, Range<u64>, Permit)>,
    waited: Duration,
}

impl<T: WriteBackTarget> WriteBack<T> {
    /// Begins without any pieces.
    pub fn new(pacer: &Arc<Pacer>, class: IoClass) -> Self {
        Self { pacer: Arc::clone(pacer), class, in_flight: VecDeque::new(), waited: Duration::ZERO }
    }

    /// Blocks until the last piece of `range` is in flight. An error may concern a file that was added earlier.
    pub fn add(&mut self, file: &T, mut range: Range<u64>) -> io::Result<()> {
        while !range.is_empty() {
            let piece = take_piece(&mut range, self.pacer.piece_bytes());
            let permit = self.acquire(piece.end - piece.start)?;
            file.start(piece.clone())?;
            self.in_flight.push_back((file.clone(), piece, permit));
        }
        Ok(())
    }

    /// Blocks until all pieces are written. Returns how long it has waited for the I/O of others.
    pub fn finish(mut self) -> io::Result<Duration> {
        while self.finish_oldest()? {}
        Ok(self.waited)
    }

    fn acquire(&mut self, size_bytes: u64) -> io::Result<Permit> {
        if self.in_flight.len() >= IN_FLIGHT_MAX {
            self.finish_oldest()?;
        }
        let mut reservation = self.pacer.reserve(self.class, size_bytes);
        loop {
            if let Some(permit) = reservation.try_take() {
                return Ok(permit);
            }
            if !self.finish_oldest()? {
                let (began, permit) = (Instant::now(), reservation.wait());
                self.waited += began.elapsed();
                return Ok(permit);
            }
        }
    }

    /// False if no piece is in flight.
    fn finish_oldest(&mut self) -> io::Result<bool> {
        let Some((file, piece, _permit)) = self.in_flight.pop_front() else { return Ok(false) };
        file.finish(piece).map(|()| true)
    }
}
