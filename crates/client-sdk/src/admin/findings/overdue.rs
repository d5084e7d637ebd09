//! Decides whether a transaction has been open for too long, for the findings of both groups and topics.

use super::evidence::{RECENT_MS, TRANSACTION_MS_MIN};
use super::wording::span;
use crate::admin::{DescribedTransaction, OpenTransaction};

/// Added to twice the usual duration, to allow for a rebalance or a garbage collection pause.
const MARGIN_MS: i64 = 5_000;

/// A transaction that has been open for long enough to be reported.
#[derive(Clone, Debug)]
pub struct Overdue {
    /// Whether its producer may be healthy.
    pub is_hint: bool,
    /// A line of evidence about its producer.
    pub evidence: Option<String>,
}

impl Overdue {
    /// Judges the transaction of a producer; `None` if its age is normal. `described` is its coordinator's
    /// view, and `open` may include the transactions of other producers.
    #[must_use]
    pub fn judge(
        producer_id: i64,
        described: Option<&DescribedTransaction>,
        open: &[OpenTransaction],
        now_ms: i64,
    ) -> Option<Overdue> {
        let states = || open.iter().map(|it| &it.producer).filter(|it| it.id == producer_id);
        let written_ms = states().filter_map(|it| it.last_timestamp_ms).max();
        let start_ms = described.map_or(written_ms, |it| it.start_timestamp_ms)?;
        let age_ms = now_ms.saturating_sub(start_ms);
        if let Some(usual) = described.and_then(|it| it.usual_duration) {
            let usual_ms = i64::from(i32::try_from(usual.as_millis()).unwrap_or(i32::MAX));
            let evidence = Some(format!("its producer usually commits within {}", span(usual_ms + 1000)));
            return (age_ms >= 2 * usual_ms + MARGIN_MS).then_some(Overdue { is_hint: false, evidence });
        }
        // A marker shows that the producer has completed transactions whose duration is unknown.
        let has_marker = states().any(|it| it.coordinator_epoch.is_some());
        let idle_ms = written_ms.map_or(age_ms, |ms| now_ms.saturating_sub(ms).min(age_ms));
        let is_hint = idle_ms < if has_marker { RECENT_MS } else { TRANSACTION_MS_MIN };
        let doubt =
            "its producer may be healthy: it has written recently, and its commit interval is unknown";
        (age_ms >= TRANSACTION_MS_MIN)
            .then(|| Overdue { is_hint, evidence: is_hint.then(|| doubt.to_owned()) })
    }
}
