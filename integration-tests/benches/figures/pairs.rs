//! Compares two brokers by pairs of turns. `tests/it/benchmark_pairs.rs` has the tests.
//!
//! The speed of a machine changes from minute to minute. The two turns of a pair follow each other, so their ratio varies less than
//! the figures themselves.

/// In each round, every side takes one turn. The number is even, so that each side goes first equally often.
pub const ROUNDS: usize = 4;
/// The ratio of two equal brokers must be this close to 1.
const TOLERANCE: f64 = 0.1;

/// The order of the turns in a round. Every other round is reversed, which keeps neighbours together.
pub fn order<Side>(round: usize, mut sides: Vec<Side>) -> Vec<Side> {
    if round % 2 == 1 {
        sides.reverse();
    }
    sides
}

/// The ratio in each round.
pub fn ratios(one: &[f64], other: &[f64]) -> Vec<f64> {
    one.iter().zip(other).map(|(one, other)| one / other).collect()
}

pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2])
}

/// Whether the median of these ratios is within a tenth of 1.
pub fn are_equal(ratios: &[f64]) -> bool {
    (median(ratios) - 1.0).abs() <= TOLERANCE
}
