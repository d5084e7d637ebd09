//! Matches names with the regular expressions that clients send. That may take seconds, so it has a queue of its own, and is done in short
//! turns.

use std::time::{Duration, Instant};

use ottla_broker_records::api::request::Context;
use ottla_cluster::quotas::QuotaKind;
use ottla_pattern::{Alphabet, Pattern};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use crate::limits::{PATTERN_MATCHING_MAX, PATTERN_TURN};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MatchError {
    /// Why the expression is invalid or too large, in one line.
    Invalid(String),
    /// The entries could not be listed.
    Unlisted(ErrorCode),
    TookTooLong,
}

/// The entries whose whole name matches `text`. `list` is called when it is the client's turn, so that waiting requests hold no memory.
pub(crate) async fn matching<T: Send + 'static>(
    context: &Context,
    text: Str,
    alphabet: Alphabet,
    list: impl Fn() -> Result<Vec<T>, ErrorCode> + Send + 'static,
    name: fn(&T) -> &str,
) -> Result<Vec<T>, MatchError> {
    let mut filter: Option<Filter<T>> = None;
    let mut turn = move || {
        let filter = match &mut filter {
            Some(filter) => filter,
            none => {
                let pattern = Pattern::compile(&text, alphabet).map_err(MatchError::Invalid)?;
                none.insert(Filter::new(pattern, list().map_err(MatchError::Unlisted)?, name))
            }
        };
        filter.run(PATTERN_TURN)
    };
    let meter = context.meter.clone();
    let metered = move || {
        let began = Instant::now();
        let result = turn().transpose();
        if let Some(meter) = &meter {
            meter.charge(QuotaKind::Request, began.elapsed().as_secs_f64());
        }
        result
    };
    context.state.work_queues.patterns.run_in_turns(context.client(), metered).await
}

struct Filter<T> {
    pattern: Pattern,
    left: std::vec::IntoIter<T>,
    name: fn(&T) -> &str,
    matched: Vec<T>,
    took: Duration,
}

impl<T> Filter<T> {
    fn new(pattern: Pattern, entries: Vec<T>, name: fn(&T) -> &str) -> Self {
        Self { pattern, left: entries.into_iter(), name, matched: Vec::new(), took: Duration::ZERO }
    }

    /// Goes on for about that `time`. Returns the matching entries once all are compared.
    fn run(&mut self, time: Duration) -> Result<Option<Vec<T>>, MatchError> {
        let began = Instant::now();
        while let Some(entry) = self.left.as_slice().first() {
            if let Some(is_match) = self.pattern.step((self.name)(entry)) {
                self.matched.extend(self.left.next().filter(|_| is_match));
            }
            if began.elapsed() >= time {
                self.took += began.elapsed();
                return if self.took > PATTERN_MATCHING_MAX {
                    Err(MatchError::TookTooLong)
                } else {
                    Ok(None)
                };
            }
        }
        Ok(Some(std::mem::take(&mut self.matched)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter() -> Filter<String> {
        let names = ["b", "c", "b"].map(|last| "a".repeat(100) + last);
        Filter::new(Pattern::compile("a*b", Alphabet::Ascii).unwrap(), names.into(), |name| name)
    }

    #[test]
    fn a_turn_may_end_inside_a_name() {
        let mut filter = filter();
        let (turns, matched) =
            (1..).find_map(|turn| Some((turn, filter.run(Duration::ZERO).unwrap()?))).unwrap();
        assert!(turns > 6 && matched.len() == 2 && matched.iter().all(|name| name.ends_with('b')));
    }

    #[test]
    fn the_time_of_all_turns_is_limited() {
        let mut filter = Filter { took: 2 * PATTERN_MATCHING_MAX, ..filter() };
        assert_eq!(filter.run(Duration::ZERO), Err(MatchError::TookTooLong));
    }
}
