//! Writes frames, of which several may be in flight.
//!
//! A frame gets its position under the `writer` lock, and is then written and synced without it. It counts as durable only when all earlier
//! frames are. A thread that needs the result of a frame does its I/O, unless another thread has begun that. So nobody waits for a frame
//! that is not being written, and the simulation can keep several in flight on one thread.
//!
//! If there is no room for a frame, it is abandoned together with all later ones, and the next frame takes its position. Any other error
//! fences the log directory.

use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use ottla_protocol::ids::Offset;

use super::format::{Frame, FramePosition, JournalFormat};
use super::marker::Marker;
use super::{Journal, Tail, Writer, lock};
use crate::files::{File, Open, is_passing};
use crate::planted::{Bug, planted};

/// Where the next entry of a segment has to begin. The outstanding tickets of a log share one offer, so that the journal takes a tail only
/// if it has taken those before it.
#[derive(Debug)]
pub(crate) struct Offer(AtomicU64);

impl Offer {
    pub(crate) fn at(position: u64) -> Arc<Self> {
        Arc::new(Self(position.into()))
    }

    pub(crate) fn continues_at(&self, position: u64) -> bool {
        self.0.load(Ordering::SeqCst) == position
    }

    /// The journal takes no more tails with this offer.
    pub(crate) fn withdraw(&self) {
        self.0.store(u64::MAX, Ordering::SeqCst);
    }

    /// Has no effect if the offer was withdrawn.
    fn advance(&self, tail: &Tail) {
        _ = self.0.compare_exchange(tail.bytes.start, tail.bytes.end, Ordering::SeqCst, Ordering::SeqCst);
    }
}

/// Why a frame is not durable.
#[derive(Clone, Debug)]
enum Failure {
    /// There was no room, or no file descriptor.
    Passing(io::ErrorKind),
    /// The log directory is fenced.
    Fatal(String),
}

/// A frame that has its position, and is not known to be durable yet.
#[derive(Debug)]
pub(super) struct FrameInFlight {
    file: Arc<dyn File>,
    pub(super) at: FramePosition,
    durable_end: u64,
    /// The file's length before this frame.
    file_bytes: u64,
    offers: Vec<Arc<Offer>>,
    has_records: bool,
    /// Taken by the thread that writes it.
    frame: Mutex<Option<Frame>>,
    written: OnceLock<Result<(), Failure>>,
}

/// A frame in flight, with those that were in flight before it. It has to be passed to [`Journal::await_frame`].
#[derive(Debug)]
#[must_use]
pub(crate) struct PlacedFrame {
    own: Arc<FrameInFlight>,
    earlier: Vec<Arc<FrameInFlight>>,
}

impl PlacedFrame {
    /// Whether other frames were in flight when this one got its position.
    pub(crate) fn overlaps(&self) -> bool {
        !self.earlier.is_empty()
    }
}

impl Journal {
    /// Gives a frame with these tails its position, and marks the tails that it has taken. Blocks only if the frame may not overlap with
    /// those in flight, or needs a new or longer file.
    ///
    /// # Errors
    /// There was no room or no file descriptor, or the directory is fenced.
    pub(crate) fn place(&self, mut tails: Vec<&mut Tail>) -> io::Result<Option<PlacedFrame>> {
        // It is repeated only with fewer tails, or once with the next format.
        loop {
            tails.retain(|tail| tail.offer.continues_at(tail.bytes.start));
            let frame = Frame::of_tails(self.format(), &self.frame_memory, &mut tails);
            if tails.is_empty() {
                return Ok(None);
            }
            let next_writer = lock(&self.next_writer);
            if !self.overlaps_frames() {
                // Without `writer`, which the thread of that frame needs before it can acknowledge.
                let last = lock(&self.writer).in_flight.back().cloned();
                last.iter().for_each(|frame| _ = self.write(frame));
            }
            let mut writer = lock(&self.writer);
            drop(next_writer);
            if !self.overlaps_frames() {
                self.await_all(&mut writer);
            }
            self.turn_if_due(&mut writer);
            if frame.format == self.format() && self.accept(&tails) {
                let offers = tails.iter().map(|tail| Arc::clone(&tail.offer)).collect();
                let placed = self.reserve(&mut writer, frame, offers)?;
                for tail in tails {
                    tail.offer.advance(tail);
                    tail.is_taken = true;
                }
                return Ok(Some(placed));
            }
        }
    }

    /// Counts the tails' segments as such with entries, unless an offer is withdrawn. A log withdraws before it calls
    /// [`Journal::void`], so that either no entry is written, or the void entry follows it.
    fn accept(&self, tails: &[&mut Tail]) -> bool {
        let mut live = lock(&self.live);
        if !tails.iter().all(|tail| tail.offer.continues_at(tail.bytes.start)) {
            return false;
        }
        for tail in tails {
            assert!(!tail.bytes.is_empty(), "an entry has bytes");
            let is_first = tail.base_offset == Offset(0) && tail.bytes.start == 0;
            assert!(is_first || !tail.is_new, "replay makes a new log from its first byte on");
            live.current.add_tail(tail);
        }
        true
    }

    /// Adds a frame to those in flight. Unless the error is a passing one, the directory is fenced.
    fn reserve(&self, writer: &mut Writer, frame: Frame, offers: Vec<Arc<Offer>>) -> io::Result<PlacedFrame> {
        self.check_usable()?;
        let current = match &mut writer.current {
            Some(current) => current,
            none => none.insert(self.make_file(writer.next_generation)?),
        };
        let (file, file_bytes) = (Arc::clone(&current.file), current.size_bytes);
        let marked = if writer.marker.is_none() {
            Marker::open(&*self.files, &self.dir, Open::Create).map(|marker| writer.marker = Some(marker))
        } else {
            Ok(())
        };
        let reserved = marked.and_then(|()| current.reserve(&frame, &self.limits()));
        self.publish(writer);
        let at = reserved.map_err(|error| {
            let error = self.fail_unless_passing("cannot write the journal", error);
            self.await_all(writer);
            let Writer { current: Some(current), .. } = writer else { unreachable!("it was made above") };
            let (position, size_bytes) = (current.next.position, current.size_bytes);
            self.cut(writer, position, size_bytes);
            error
        })?;
        let earlier: Vec<_> = writer.in_flight.iter().cloned().collect();
        assert!(
            earlier.is_empty() || frame.format == JournalFormat::Overlapping,
            "only version 2 may overlap"
        );
        let own = Arc::new(FrameInFlight {
            file,
            at,
            durable_end: earlier.first().map_or(at.position, |first| first.at.position),
            file_bytes,
            offers,
            has_records: frame.has_records(),
            frame: Mutex::new(Some(frame)),
            written: OnceLock::new(),
        });
        writer.in_flight.push_back(Arc::clone(&own));
        Ok(PlacedFrame { own, earlier })
    }

    /// Writes and syncs a frame, or waits for the thread that does.
    fn write<'a>(&self, in_flight: &'a FrameInFlight) -> &'a Result<(), Failure> {
        in_flight.written.get_or_init(|| {
            let FrameInFlight { file, at, durable_end, .. } = in_flight;
            let mut frame = lock(&in_flight.frame).take().expect("a frame is written once");
            let bytes = frame.finish(self.salt, *at, *durable_end, self.limits().block_bytes);
            let written = file.write_all_at(&mut [IoSlice::new(bytes)], at.position);
            self.frame_memory.keep(frame.into_memory());
            let fatal = |what, error| Failure::Fatal(self.fail(what, &error).to_string());
            written.map_err(|error| match is_passing(&error) {
                true => Failure::Passing(error.kind()),
                false => fatal("cannot write the journal", error),
            })?;
            if !planted(Bug::AckBeforeJournalSync) {
                file.sync_data().map_err(|error| fatal("cannot sync the journal", error))?;
                self.syncs.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        })
    }

    /// Does the I/O of one frame, without waiting for earlier ones.
    pub(crate) fn start_frame(&self, placed: &PlacedFrame) {
        self.write(&placed.own);
    }

    /// Blocks until the frame and all earlier ones are on disk.
    ///
    /// # Errors
    /// There was no room for one of them, or the directory is fenced.
    pub(crate) fn await_frame(&self, placed: PlacedFrame) -> io::Result<()> {
        let earlier = if planted(Bug::AckBeforeEarlierFrames) { &[][..] } else { &placed.earlier };
        let mut failure = None;
        // Its own frame comes first, since the threads of the others are writing theirs.
        for frame in [&placed.own].into_iter().chain(earlier) {
            match self.write(frame) {
                Err(own) if !matches!(failure, Some(Failure::Fatal(_))) => failure = Some(own.clone()),
                Ok(()) | Err(_) => {}
            }
        }
        let mut writer = lock(&self.writer);
        self.settle(&mut writer);
        if writer.in_flight.is_empty() {
            self.turn_if_due(&mut writer);
        }
        drop(writer);
        if self.wants_retiring() {
            self.pacer.set_write_back_pressure(self.current_fill());
        }
        match failure {
            None => Ok(()),
            Some(Failure::Passing(kind)) => Err(kind.into()),
            Some(Failure::Fatal(why)) => Err(io::Error::other(why)),
        }
    }

    /// Writes a frame with void entries; blocks until it is durable.
    pub(super) fn append_voids(&self, logs: &[&str], below: Offset) -> io::Result<()> {
        let mut writer = lock(&self.writer);
        // It must not be abandoned because a frame with records before it finds no room.
        self.await_all(&mut writer);
        let frame = Frame::of_voids(self.format(), &self.frame_memory, logs, below);
        let placed = self.reserve(&mut writer, frame, Vec::new())?;
        drop(writer);
        self.await_frame(placed)
    }

    /// Blocks until no frame is in flight.
    pub(super) fn await_all(&self, writer: &mut Writer) {
        writer.in_flight.iter().for_each(|frame| _ = self.write(frame));
        self.settle(writer);
    }

    /// Removes the first frames in flight, as far as their I/O has ended.
    fn settle(&self, writer: &mut Writer) {
        let is_written = |frame: &&Arc<FrameInFlight>| matches!(frame.written.get(), Some(Ok(())));
        let count = writer.in_flight.iter().take_while(is_written).count();
        let has_records = writer.in_flight.drain(..count).any(|frame| frame.has_records);
        if count > 0 && !planted(Bug::AckBeforeJournalSync) {
            writer.record_synced(has_records);
        }
        if let Some(failed) = writer.in_flight.front().filter(|it| matches!(it.written.get(), Some(Err(_)))) {
            let (position, file_bytes) = (failed.at.position, failed.file_bytes);
            for abandoned in writer.in_flight.drain(..) {
                // Its write must not reach the file after that of a frame which takes its position.
                self.write(&abandoned);
                abandoned.offers.iter().for_each(|offer| offer.withdraw());
            }
            self.cut(writer, position, file_bytes);
        }
    }

    /// Continues the current file at `position`, after a failure. Nothing is buffered until it has taken another frame.
    fn cut(&self, writer: &mut Writer, position: u64, file_bytes: u64) {
        let current = writer.current.as_mut().expect("frames are written to the current file");
        if self.fenced().is_some() {
            current.next.position = position;
        } else if let Err(error) = current.cut(position, file_bytes) {
            self.fail("cannot write the journal", &error);
        }
        self.publish(writer);
        self.published.is_ready.store(false, Ordering::Relaxed);
    }
}
