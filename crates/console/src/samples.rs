//! The values of the last minutes, which a session keeps for a chart where the brokers remember none.

use crate::chart::Series;

const AGE_MS_MAX: i64 = 15 * 60 * 1000;
const POINTS_MAX: usize = 300;

/// Times in milliseconds since 1970, ascending, each with its value.
#[derive(Clone, Default)]
pub(crate) struct Samples(Vec<(i64, f64)>);

impl Samples {
    /// An unknown value adds no point.
    pub fn add(&mut self, at_ms: i64, value: Option<f64>) {
        self.0.retain(|(then_ms, _)| (1..=AGE_MS_MAX).contains(&(at_ms - then_ms)));
        self.0.extend(value.map(|value| (at_ms, value)));
        if self.0.len() > POINTS_MAX {
            self.0.remove(0);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn series(&self, name: &str) -> Series {
        Series { name: name.to_owned(), points: self.0.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_bounded_in_points_and_in_age() {
        let mut samples = Samples::default();
        (0..1000).for_each(|at_ms| samples.add(at_ms, Some(1.0)));
        assert_eq!((samples.0.len(), samples.0[0].0), (POINTS_MAX, 700));
        samples.add(AGE_MS_MAX + 999, None);
        assert_eq!(samples.0, [(999, 1.0)]);
    }

    #[test]
    fn a_clock_that_is_set_back_leaves_times_ascending() {
        let mut samples = Samples::default();
        [10, 20, 30, 20].into_iter().for_each(|at_ms| samples.add(at_ms, Some(0.0)));
        assert_eq!(samples.0, [(10, 0.0), (20, 0.0)]);
    }
}
