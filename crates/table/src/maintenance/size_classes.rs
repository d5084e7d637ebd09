//! Chooses the files or manifests to merge.
//!
//! An item's class is the number of digits of its row or entry count. Ten items of one class give one of a higher
//! class, so a row is rewritten about once for each factor of ten. Classes by bytes would not guarantee that,
//! because small files consist mostly of overhead.

const FAN_IN: usize = 10;
/// Maximum number of inputs of one merge.
const GROUP_MAX: usize = 200;

#[derive(Clone, Copy, Default)]
pub struct Size {
    pub count: u64,
    pub bytes: u64,
}

impl Size {
    fn add(&mut self, other: Size) {
        self.count += other.count;
        self.bytes += other.bytes;
    }

    fn reaches(self, target: Size) -> bool {
        self.count >= target.count || self.bytes >= target.bytes
    }

    /// Larger items are final.
    pub fn is_small(self, target: Size) -> bool {
        !self.reaches(Size { count: target.count / 2, bytes: target.bytes / 2 })
    }
}

/// The indexes of each group of items to merge.
pub fn groups(items: &[Size], target: Size) -> Vec<Vec<usize>> {
    let class = |index: &usize| items[*index].count.checked_ilog10();
    let mut small = Vec::from_iter((0..items.len()).filter(|index| items[*index].is_small(target)));
    small.sort_by_key(class);
    let mut groups = Vec::new();
    for members in small.chunk_by(|one, other| class(one) == class(other)) {
        let (mut group, mut total) = (Vec::new(), Size::default());
        for index in members {
            group.push(*index);
            total.add(items[*index]);
            if total.reaches(target) || group.len() == GROUP_MAX {
                groups.push(std::mem::take(&mut group));
                total = Size::default();
            }
        }
        if group.len() >= FAN_IN {
            groups.push(group);
        }
    }
    groups
}

/// A group across classes, for small items that are not expected to get more company. An item is left out if it
/// is much larger than the rest together, so that a late record does not cause a large rewrite.
pub fn leftovers(items: &[Size], target: Size) -> Option<Vec<usize>> {
    let mut order = Vec::from_iter(0..items.len());
    order.sort_by_key(|index| items[*index].bytes);
    let (mut total, mut length) = (Size::default(), 0);
    for (before, index) in order.iter().enumerate().take(GROUP_MAX) {
        if !total.reaches(target) && items[*index].bytes <= total.bytes * FAN_IN as u64 {
            length = before + 1;
        }
        total.add(items[*index]);
    }
    order.truncate(length);
    (length > 1).then_some(order)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: Size = Size { count: u64::MAX, bytes: 3000 };

    fn sizes(counts: &[u64]) -> Vec<Size> {
        counts.iter().map(|&count| Size { count, bytes: count }).collect()
    }

    #[test]
    fn a_class_is_merged_when_it_is_full_or_reaches_the_target() {
        assert!(groups(&sizes(&[[5; 9], [50; 9], [1500; 9]].concat()), TARGET).is_empty());
        assert_eq!(groups(&sizes(&[5; 10]), TARGET), [Vec::from_iter(0..10)]);
        assert_eq!(groups(&sizes(&[1400, 5, 1400, 1400, 1400]), TARGET), [[0, 2, 3]]);
    }

    #[test]
    fn late_records_do_not_rewrite_a_large_file() {
        assert_eq!(leftovers(&sizes(&[1000, 1]), TARGET), None);
        assert_eq!(leftovers(&sizes(&[1000, 1, 2]), TARGET), Some(vec![1, 2]));
        assert_eq!(leftovers(&sizes(&[1000, 1, 200]), TARGET), Some(vec![1, 2, 0]));
    }
}
