//! Reassembles one direction of a TCP connection from repeated, reordered and missing segments.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};
use ottla_protocol::frame::{FrameCodec, LENGTH_BYTES};
use tokio_util::codec::Decoder;

use super::Segment;
use crate::frame::is_tls_record;
use crate::limits::{EARLY_BYTES_MAX, EARLY_SEGMENTS_MAX, FRAME_BYTES_MAX};

/// An item of a reassembled stream.
pub(super) enum StreamItem {
    /// A frame, with the time at which its last byte was captured.
    Frame(Bytes, i64),
    /// Bytes that are missing, or are not frames.
    Unreadable(String),
    /// TLS records instead of frames. Nothing follows.
    Encrypted,
}

/// One direction of a connection.
#[derive(Default)]
pub(super) struct Reassembler {
    /// The next expected sequence number; `None` before the first segment.
    next: Option<u32>,
    /// Segments that arrived early, by stream position: sequence numbers wrap around after 4 GiB, positions do not.
    early: BTreeMap<u64, (Bytes, i64)>,
    early_bytes: usize,
    /// Stream position up to which all bytes have been received.
    position: u64,
    /// Received bytes that have not been split into frames yet.
    buffer: BytesMut,
    time_us: i64,
    /// Whether the buffer begins with a frame. If not, the beginning of one has to be found.
    is_in_step: bool,
    /// Positions in the buffer where segments begin. The search for a frame only considers these.
    starts: Vec<usize>,
    /// Missing bytes that have not been reported yet.
    missing: u64,
    is_over: bool,
    is_unreadable: bool,
    /// Whether the beginning of a frame has been found. Then bytes that look like TLS are part of a frame.
    has_frames: bool,
}

impl Reassembler {
    /// Whether everything up to the last segment has been received.
    pub fn is_over(&self) -> bool {
        self.is_over && self.early.is_empty()
    }

    pub const fn has_frames(&self) -> bool {
        self.has_frames
    }

    /// Adds a segment.
    pub fn take(&mut self, segment: &Segment, time_us: i64) {
        self.is_over |= segment.is_fin;
        let syn = u32::from(segment.is_syn);
        let sequence = segment.sequence.wrapping_add(syn);
        let next = *self.next.get_or_insert(sequence);
        if segment.payload.is_empty() || self.is_unreadable {
            return;
        }
        // Distances are signed: a segment is never 2 GiB early or late.
        let distance = i64::from(sequence.wrapping_sub(next) as i32);
        let mut payload = segment.payload.clone();
        if distance < 0 {
            let known = usize::try_from(-distance).unwrap_or(usize::MAX);
            if known >= payload.len() {
                return;
            }
            payload.advance(known);
        }
        if distance <= 0 {
            self.append(&payload, time_us);
            self.append_early();
            return;
        }
        let place = self.position + distance as u64;
        self.early_bytes += payload.len();
        if let Some((before, _)) = self.early.insert(place, (payload, time_us)) {
            self.early_bytes -= before.len();
        }
        if self.early_bytes > EARLY_BYTES_MAX || self.early.len() > EARLY_SEGMENTS_MAX {
            self.give_up();
        }
    }

    fn append(&mut self, payload: &[u8], time_us: i64) {
        if !self.is_in_step {
            self.starts.push(self.buffer.len());
        }
        self.buffer.extend_from_slice(payload);
        self.time_us = time_us;
        self.position += payload.len() as u64;
        self.next = self.next.map(|next| next.wrapping_add(payload.len() as u32));
    }

    fn append_early(&mut self) {
        while let Some(entry) = self.early.first_entry() {
            let place = *entry.key();
            if place > self.position {
                return;
            }
            let (payload, time_us) = entry.remove();
            self.early_bytes -= payload.len();
            let known = usize::try_from(self.position - place).unwrap_or(usize::MAX);
            if let Some(rest) = payload.get(known..).filter(|rest| !rest.is_empty()) {
                self.append(rest, time_us);
            }
        }
    }

    /// Skips the bytes that are missing before the first early segment; false if there is none.
    pub fn give_up(&mut self) -> bool {
        let Some((place, _)) = self.early.first_key_value() else { return false };
        let missing = place - self.position;
        self.missing += missing + self.buffer.len() as u64;
        self.position += missing;
        self.next = self.next.map(|next| next.wrapping_add(missing as u32));
        self.buffer.clear();
        self.starts.clear();
        self.is_in_step = false;
        self.append_early();
        true
    }

    /// The next item, if one is complete. `is_plausible` checks whether bytes, without the length, can be the beginning
    /// of a frame.
    pub fn next_item(&mut self, is_plausible: impl Fn(&[u8]) -> bool) -> Option<StreamItem> {
        if self.missing > 0 {
            let missing = std::mem::take(&mut self.missing);
            return Some(StreamItem::Unreadable(format!(
                "{missing} bytes are missing in the capture; going on at the next frame"
            )));
        }
        if !self.has_frames && self.starts.iter().any(|start| is_tls_record(&self.buffer[*start..])) {
            self.stop();
            return Some(StreamItem::Encrypted);
        }
        if self.is_unreadable || !self.is_in_step && !self.find_step(is_plausible) {
            return None;
        }
        match FrameCodec::new(FRAME_BYTES_MAX).decode(&mut self.buffer) {
            Ok(Some(frame)) => Some(StreamItem::Frame(frame, self.time_us)),
            Ok(None) => None,
            Err(error) => {
                self.stop();
                Some(StreamItem::Unreadable(error.to_string()))
            }
        }
    }

    /// Ignores the rest of the stream.
    fn stop(&mut self) {
        *self = Self {
            is_over: self.is_over,
            has_frames: self.has_frames,
            is_unreadable: true,
            ..Self::default()
        };
    }

    /// Searches for a frame that begins where a segment does. Drops bytes that cannot be one.
    fn find_step(&mut self, is_plausible: impl Fn(&[u8]) -> bool) -> bool {
        let starts = std::mem::take(&mut self.starts);
        let mut kept = self.buffer.len();
        for start in starts {
            let rest = &self.buffer[start..];
            // Too short to decide: length and correlation id, or key and version, are needed.
            let Some((length, body)) = rest.split_first_chunk::<LENGTH_BYTES>() else {
                kept = kept.min(start);
                continue;
            };
            let fits =
                i32::from_be_bytes(*length) >= 4 && u32::from_be_bytes(*length) as usize <= FRAME_BYTES_MAX;
            if fits && body.len() >= 4 && is_plausible(body) {
                self.buffer.advance(start);
                (self.is_in_step, self.has_frames) = (true, true);
                return true;
            }
            if fits && body.len() < 4 {
                kept = kept.min(start);
            }
        }
        self.buffer.advance(kept);
        if !self.buffer.is_empty() {
            self.starts.push(0);
        }
        false
    }
}
