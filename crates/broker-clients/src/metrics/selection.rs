//! Selects the series of a metric that has more than a scrape may contain.

use std::cmp::Reverse;

/// Keeps the entries with the highest ranks, and among equal ranks those that were offered first.
pub struct Selection<R, T> {
    /// At most twice `count_max`.
    entries: Vec<(R, T)>,
    count_max: usize,
    /// The highest rank that was omitted. Later entries need a higher one.
    cutoff: Option<R>,
    offered: usize,
}

impl<R: Copy + Ord, T> Selection<R, T> {
    pub fn new(count_max: usize) -> Self {
        Self { entries: Vec::new(), count_max, cutoff: None, offered: 0 }
    }

    /// Offers `count` entries of one rank. The iterator is advanced only while they may be selected.
    pub fn offer(&mut self, rank: R, count: usize, entries: impl IntoIterator<Item = T>) {
        self.offered += count;
        let mut entries = entries.into_iter();
        while Some(rank) > self.cutoff
            && let Some(entry) = entries.next()
        {
            self.entries.push((rank, entry));
            if self.entries.len() >= 2 * self.count_max {
                self.truncate();
            }
        }
    }

    /// The selected entries, and the number of omitted ones.
    pub fn finish(mut self) -> (Vec<T>, u64) {
        self.truncate();
        let omitted = (self.offered - self.entries.len()) as u64;
        (self.entries.into_iter().map(|(_, entry)| entry).collect(), omitted)
    }

    fn truncate(&mut self) {
        if self.entries.len() > self.count_max {
            self.entries.sort_by_key(|(rank, _)| Reverse(*rank));
            self.cutoff = Some(self.entries[self.count_max].0);
            self.entries.truncate(self.count_max);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn high_ranks_are_kept_and_the_rest_is_counted() {
        let mut selection = Selection::new(4);
        for (rank, entries) in [(0, 0..100), (2, 100..102), (0, 102..200), (1, 200..300), (2, 300..301)] {
            selection.offer(rank, entries.len(), entries);
            assert!(selection.entries.len() <= 8);
        }
        assert_eq!(selection.finish(), (vec![100, 101, 300, 200], 297));
    }
}
