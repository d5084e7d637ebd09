//! The bytes that a journal has of one segment, which take precedence over those of the file.

use std::collections::BTreeMap;

/// Runs of bytes by their positions in the segment. They do not overlap.
#[derive(Debug, Default)]
pub(super) struct Overlay(BTreeMap<u64, Vec<u8>>);

impl Overlay {
    /// Adds bytes, which replace earlier ones at the same positions.
    pub fn write(&mut self, position: u64, bytes: &[u8]) {
        let end = position + bytes.len() as u64;
        let before = self
            .0
            .range(..=position)
            .next_back()
            .filter(|(start, run)| *start + run.len() as u64 >= position);
        let start = before.map_or(position, |(start, _)| *start);
        let mut run = self.0.remove(&start).unwrap_or_default();
        let at = (position - start) as usize;
        run.resize(run.len().max(at + bytes.len()), 0);
        run[at..at + bytes.len()].copy_from_slice(bytes);
        for (later, covered) in self.0.extract_if(position..end, |_, _| true) {
            run.extend_from_slice(covered.get((end - later) as usize..).unwrap_or_default());
        }
        self.0.insert(start, run);
    }

    /// The position after the last byte.
    pub fn end(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(start, run)| start + run.len() as u64)
    }

    /// Removes what follows the first gap after a file of this size. Returns the position of the gap.
    pub fn cut_at_gap(&mut self, file_bytes: u64) -> Option<u64> {
        let mut end = file_bytes;
        for (&start, run) in &self.0 {
            if start > end {
                self.0.split_off(&start);
                return Some(end);
            }
            end = end.max(start + run.len() as u64);
        }
        None
    }

    /// Replaces parts of `bytes`, which were read at `position`.
    pub fn apply(&self, position: u64, bytes: &mut [u8]) {
        let end = position + bytes.len() as u64;
        for (&start, run) in self.0.range(..end).rev() {
            let (from, to) = (start.max(position), end.min(start + run.len() as u64));
            if from >= to {
                break;
            }
            let size = (to - from) as usize;
            bytes[(from - position) as usize..][..size]
                .copy_from_slice(&run[(from - start) as usize..][..size]);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn reads_return_the_last_write(writes in prop::collection::vec((0..40_usize, 1..12_usize), 0..8), from in 0..52_usize) {
            let (mut overlay, mut expected) = (Overlay::default(), [0; 52]);
            for (value, (position, size)) in (1..).zip(writes) {
                overlay.write(position as u64, &vec![value; size]);
                expected[position..position + size].fill(value);
            }
            let mut read = vec![0; 52 - from];
            overlay.apply(from as u64, &mut read);
            prop_assert_eq!(&read, &expected[from..]);
        }
    }
}
