//! Decides whether the turns of two brokers show a difference. `tests/it/benchmark_ranges.rs` has the tests.
//!
//! The range from the lowest to the highest value can only grow with more turns. So a long series leaves out these two. That is the
//! stricter rule: two equal brokers get separate ranges by chance in 10 % of the series of three turns, and in 3 % of those of seven.

/// The turns of a row whose ranges overlap at first.
pub const TURNS_MAX: usize = 7;

/// The lowest and the highest value that count.
pub fn range(values: &[f64]) -> [f64; 2] {
    trimmed(values, usize::from(values.len() >= TURNS_MAX))
}

pub fn overlap(one: &[f64], other: &[f64]) -> bool {
    intersect(range(one), range(other))
}

/// Whether the ranges overlap, and further turns could still separate them.
pub fn are_undecided(one: &[f64], other: &[f64]) -> bool {
    (3..TURNS_MAX).contains(&one.len().min(other.len()))
        && overlap(one, other)
        && !intersect(trimmed(one, 1), trimmed(other, 1))
}

/// The range without this many values at each end.
fn trimmed(values: &[f64], omitted: usize) -> [f64; 2] {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    [sorted[omitted], sorted[sorted.len() - 1 - omitted]]
}

fn intersect([low, high]: [f64; 2], [other_low, other_high]: [f64; 2]) -> bool {
    low <= other_high && other_low <= high
}
