//! Limits the size of the answers to everything that one request names: a few bytes can name any number of things with long answers.
//! Nothing is shared among clients here: each request has the whole limit.

use ottla_broker_node::config::BrokerConfig;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::{Str, Writer};
use ottla_transport::limits::RESPONSE_BYTES_MAX;

use crate::limits::ANSWERS_BYTES_MAX;

/// Leaves room in the response for the things that are refused.
const REPLY_BYTES_MAX: usize = RESPONSE_BYTES_MAX / 2;

/// Why something that the request names is not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverBudget {
    /// The answer fits into the response to another request that names it first.
    ThisResponse,
    /// The answer does not fit into any response.
    AnyResponse,
}

impl OverBudget {
    /// The error code of a group coordinator. After COORDINATOR_LOAD_IN_PROGRESS, clients retry; Java's client omits what it has received
    /// already.
    #[must_use]
    pub fn code(self) -> ErrorCode {
        match self {
            Self::ThisResponse => ErrorCode::CoordinatorLoadInProgress,
            Self::AnyResponse => ErrorCode::InvalidRequest,
        }
    }

    /// The error text for users.
    #[must_use]
    pub fn text(self) -> Str {
        Str::from_static(match self {
            Self::ThisResponse => "the response is full: send another request for this one",
            Self::AnyResponse => "its description is longer than a response may be",
        })
    }
}

/// Remaining space for the answers to one request.
#[derive(Debug)]
pub struct ResponseBudget {
    left_bytes: usize,
    /// Limit of the first answer, until that is made. If the first answer were refused with [`OverBudget::ThisResponse`], the client would
    /// retry forever.
    first_bytes: Option<usize>,
}

impl ResponseBudget {
    /// Starts with `ANSWERS_BYTES_MAX`, or more if `queued.max.request.bytes` is raised.
    #[must_use]
    pub fn new(config: &BrokerConfig) -> Self {
        let left_bytes = config.by_memory(ANSWERS_BYTES_MAX).min(REPLY_BYTES_MAX);
        Self { left_bytes, first_bytes: Some(REPLY_BYTES_MAX) }
    }

    /// Makes the next answer and returns it if it fits. After an answer that did not fit, no more are made.
    ///
    /// # Errors
    /// The answer does not fit.
    pub fn fit<T>(
        &mut self,
        make: impl FnOnce() -> T,
        write: impl FnOnce(&T, &mut Writer),
    ) -> Result<T, OverBudget> {
        if self.left_bytes == 0 {
            return Err(OverBudget::ThisResponse);
        }
        let (bytes_max, otherwise) = match self.first_bytes.take() {
            Some(bytes_max) => (bytes_max, OverBudget::AnyResponse),
            None => (self.left_bytes, OverBudget::ThisResponse),
        };
        let answer = make();
        let mut writer = Writer::new().bounded(bytes_max);
        write(&answer, &mut writer);
        let written = writer.finish().map(|encoded| encoded.head.len());
        self.left_bytes = written.as_ref().map_or(0, |bytes| self.left_bytes.saturating_sub(*bytes));
        written.map(|_| answer).map_err(|_| otherwise)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes answers that are lists of 4-byte numbers with a 4-byte length in front. Returns their results and how many were made.
    fn fit<const N: usize>(counts: [usize; N]) -> ([Result<usize, OverBudget>; N], usize) {
        let (mut budget, mut made) = (ResponseBudget { left_bytes: 30, first_bytes: Some(60) }, 0);
        let answers = counts.map(|count| {
            let make = || {
                made += 1;
                vec![7; count]
            };
            let fitted =
                budget.fit(make, |numbers, writer| writer.array(numbers, |w, number| w.i32(*number)));
            fitted.map(|numbers| numbers.len())
        });
        (answers, made)
    }

    #[test]
    fn after_the_first_answer_that_does_not_fit_nothing_is_made() {
        assert_eq!(
            fit([2, 10, 1]),
            ([Ok(2), Err(OverBudget::ThisResponse), Err(OverBudget::ThisResponse)], 2)
        );
    }

    #[test]
    fn what_is_named_first_is_answered_though_it_takes_all_or_refused_for_good() {
        assert_eq!(fit([10, 1]), ([Ok(10), Err(OverBudget::ThisResponse)], 1));
        assert_eq!(fit([20, 1]), ([Err(OverBudget::AnyResponse), Err(OverBudget::ThisResponse)], 1));
    }
}
