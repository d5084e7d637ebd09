//! The values of a figure in all its turns.

use std::fmt;

use crate::pairs;
use crate::report::number;

/// It is shown as its median, with the lowest and the highest value.
#[derive(Clone, Default)]
pub struct Sample(pub Vec<f64>);

impl Sample {
    pub fn once(value: f64) -> Sample {
        Sample(vec![value])
    }

    /// A sample for each figure of these turns.
    pub fn columns<const FIGURES: usize>(turns: &[[f64; FIGURES]]) -> [Sample; FIGURES] {
        std::array::from_fn(|figure| turns.iter().map(|figures| figures[figure]).collect())
    }

    pub fn median(&self) -> f64 {
        pairs::median(&self.0)
    }

    /// The ratio in each round.
    pub fn over(&self, other: &Sample) -> Sample {
        Sample(pairs::ratios(&self.0, &other.0))
    }
}

impl FromIterator<f64> for Sample {
    fn from_iter<Values: IntoIterator<Item = f64>>(values: Values) -> Sample {
        Sample(values.into_iter().collect())
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let median = self.median();
        if self.0.len() == 1 {
            return write!(out, "{} (once)", number(median));
        }
        let [low, high] = [f64::min, f64::max].map(|pick| number(self.0.iter().copied().fold(median, pick)));
        write!(out, "{} ({low}–{high})", number(median))
    }
}
