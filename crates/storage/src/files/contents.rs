//! The contents of a file in memory. Trailing zeros take none, since journals and the reserve of a log directory have many.

use std::borrow::Cow;
use std::io::IoSlice;

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

#[derive(Clone, Default)]
pub(super) struct Contents {
    /// May lack trailing zeros.
    bytes: Vec<u8>,
    size_bytes: usize,
}

impl Contents {
    pub(super) fn size_bytes(&self) -> u64 {
        self.size_bytes as u64
    }

    /// The bytes up to the last one that is not zero.
    pub(super) fn trimmed(&self) -> &[u8] {
        &self.bytes[..self.bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
    }

    /// Returns how many bytes were read.
    pub(super) fn read(&self, buf: &mut [u8], position: u64) -> usize {
        let from = usize::try_from(position).unwrap_or(usize::MAX).min(self.size_bytes);
        let len = buf.len().min(self.size_bytes - from);
        let held = self.bytes.get(from..).unwrap_or_default();
        let held = &held[..len.min(held.len())];
        buf[..held.len()].copy_from_slice(held);
        buf[held.len()..len].fill(0);
        len
    }

    pub(super) fn resize(&mut self, size_bytes: u64) {
        self.size_bytes = size_bytes as usize;
        self.bytes.truncate(self.size_bytes);
    }

    pub(super) fn write(&mut self, position: u64, data: &[u8]) {
        let from = position as usize;
        if data.is_empty() {
            return;
        }
        self.size_bytes = self.size_bytes.max(from + data.len());
        if from >= self.bytes.len() {
            if is_zero(data) {
                return;
            }
            self.bytes.resize(from, 0);
        }
        let (over, behind) = data.split_at(data.len().min(self.bytes.len() - from));
        self.bytes[from..from + over.len()].copy_from_slice(over);
        self.bytes.extend_from_slice(behind);
    }

    /// Inverts the bits of `mask` in one byte. False if there is no such byte.
    pub(super) fn flip(&mut self, position: u64, mask: u8) -> bool {
        let mut byte = [0];
        let is_there = self.read(&mut byte, position) == 1;
        if is_there {
            self.write(position, &[byte[0] ^ mask]);
        }
        is_there
    }
}

/// The data of a write.
pub(super) fn joined(parts: &[IoSlice<'_>]) -> Cow<'static, [u8]> {
    match parts {
        [part] if is_zero(part) => Cow::Borrowed(&ZEROS[..part.len()]),
        parts => {
            let mut data = Vec::with_capacity(parts.iter().map(|part| part.len()).sum());
            parts.iter().for_each(|part| data.extend_from_slice(part));
            Cow::Owned(data)
        }
    }
}

fn is_zero(data: &[u8]) -> bool {
    ZEROS.get(..data.len()).is_some_and(|zeros| zeros == data)
}
