//! The memory of earlier frames, which has its pages already.

use std::sync::Mutex;

use super::lock;
use crate::pacing::FRAMES_MAX;

/// The smallest piece of memory. Most frames of light writers fit into it.
const BYTES_MIN: usize = 64 << 10;
/// A frame does not use memory of more than this many times its size, so that the next large frame need not allocate any.
const WASTE_FACTOR_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct FrameMemory(Mutex<Vec<Vec<u8>>>);

impl FrameMemory {
    /// Memory of at least this size, with any contents.
    pub(super) fn take(&self, size_bytes: usize) -> Vec<u8> {
        let size_bytes = size_bytes.max(BYTES_MIN);
        let mut kept = lock(&self.0);
        let fitting =
            kept.iter().rposition(|it| (size_bytes..=WASTE_FACTOR_MAX * size_bytes).contains(&it.len()));
        fitting.map_or_else(|| vec![0; size_bytes.next_power_of_two()], |at| kept.remove(at))
    }

    /// Keeps memory for later frames, in place of that which has been unused longest.
    pub(super) fn keep(&self, memory: Vec<u8>) {
        let mut kept = lock(&self.0);
        if kept.len() >= FRAMES_MAX {
            kept.remove(0);
        }
        kept.push(memory);
    }

    pub(super) fn release(&self) {
        lock(&self.0).clear();
    }
}
