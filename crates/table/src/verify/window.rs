//! Collects the rows with the lowest offsets from files in any order, in bounded memory.

use std::ops::RangeInclusive;

/// All rows that were added and whose offset is in `offsets`. The range shrinks when there are too many.
pub(crate) struct Window<T> {
    pub offsets: RangeInclusive<i64>,
    pub rows: Vec<T>,
    rows_max: usize,
    offset_of: fn(&T) -> i64,
}

impl<T> Window<T> {
    pub fn new(first: i64, rows_max: usize, offset_of: fn(&T) -> i64) -> Window<T> {
        Window { offsets: first..=i64::MAX, rows: Vec::new(), rows_max, offset_of }
    }

    pub fn overlaps(&self, offsets: &RangeInclusive<i64>) -> bool {
        offsets.start() <= self.offsets.end() && self.offsets.start() <= offsets.end()
    }

    pub fn add(&mut self, row: T) {
        let offset_of = self.offset_of;
        if !self.offsets.contains(&offset_of(&row)) {
            return;
        }
        self.rows.push(row);
        if self.rows.len() >= self.rows_max {
            let kept = self.rows.len() * 3 / 4;
            let last = offset_of(self.rows.select_nth_unstable_by_key(kept, offset_of).1);
            self.rows.retain(|row| offset_of(row) <= last);
            self.offsets = *self.offsets.start()..=last;
            // Rows with the same offset are never separated.
            self.rows_max = self.rows_max.max(self.rows.len() * 8 / 7);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_cover_each_row_once() {
        let mut offsets: Vec<i64> = (0..1000).map(|n| n * 37 % 400 - 3).collect();
        let (mut seen, mut next) = (Vec::new(), Some(i64::MIN));
        while let Some(first) = next {
            let mut window = Window::new(first, 64, |offset: &i64| *offset);
            offsets.iter().for_each(|offset| window.add(*offset));
            assert!(window.rows.len() < 64);
            window.rows.sort_unstable();
            seen.extend(window.rows);
            next = window.offsets.end().checked_add(1);
        }
        offsets.sort_unstable();
        assert_eq!(seen, offsets);
    }
}
