//! What clients are refused because a budget is used up, or their share of it: counted, and logged at a bounded rate.

use std::fmt::{Display, Error};
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use ottla_transport::server::LogGate;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::Counter;
use crate::limits::REFUSAL_LINES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetKind {
    TransactionalIds,
    OpenTransactions,
    Groups,
    ShareState,
    ShareSessions,
    ShareDeliveries,
    FetchSessions,
    WaitingFetches,
    QuotaBuckets,
    FaultRules,
}

impl BudgetKind {
    /// In the order of the variants.
    const ALL: [Self; 10] = [
        Self::TransactionalIds,
        Self::OpenTransactions,
        Self::Groups,
        Self::ShareState,
        Self::ShareSessions,
        Self::ShareDeliveries,
        Self::FetchSessions,
        Self::WaitingFetches,
        Self::QuotaBuckets,
        Self::FaultRules,
    ];

    const fn label(self) -> &'static str {
        match self {
            Self::TransactionalIds => "transactional_ids",
            Self::OpenTransactions => "open_transactions",
            Self::Groups => "groups",
            Self::ShareState => "share_state",
            Self::ShareSessions => "share_sessions",
            Self::ShareDeliveries => "share_deliveries",
            Self::FetchSessions => "fetch_sessions",
            Self::WaitingFetches => "waiting_fetches",
            Self::QuotaBuckets => "quota_buckets",
            Self::FaultRules => "fault_rules",
        }
    }
}

/// Each budget has its own gate, so that one does not hide the lines of another. The gates are leaves.
#[derive(Debug)]
pub struct Refusals([(Counter, Mutex<Lately>); BudgetKind::ALL.len()]);

#[derive(Debug)]
struct Lately {
    gate: LogGate,
    refused: Option<Instant>,
}

impl Default for Refusals {
    fn default() -> Self {
        let never = || Lately { gate: LogGate::new(REFUSAL_LINES_MAX), refused: None };
        Self(std::array::from_fn(|_| (Counter::new(), Mutex::new(never()))))
    }
}

impl Refusals {
    /// `what` is the text of the warning.
    pub fn note(&self, budget: BudgetKind, client: Option<&dyn Display>, what: impl Display) {
        self.0[budget as usize].0.add(1);
        let (mut lately, now) = (self.lately(budget), Instant::now());
        lately.refused = Some(now);
        let open = lately.gate.open(now);
        drop(lately);
        if let Some(held_back) = open {
            let (client, held_back) = (client.map(ToString::to_string), (held_back > 0).then_some(held_back));
            tracing::warn!(budget = budget.label(), client = client.as_deref(), held_back, "{what}");
        }
    }

    pub fn has_refused_since(&self, budget: BudgetKind, since: Instant) -> bool {
        self.lately(budget).refused >= Some(since)
    }

    fn lately(&self, budget: BudgetKind) -> MutexGuard<'_, Lately> {
        self.0[budget as usize].1.lock().expect("no code panics while it holds the gate")
    }

    pub fn count(&self, budget: BudgetKind) -> u64 {
        self.0[budget as usize].0.get()
    }

    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let help =
            "Times that a client was refused something because a `budget` or its share of it was used up";
        let mut family = e.encode_descriptor("budget_refusals", help, None, MetricType::Counter)?;
        for budget in BudgetKind::ALL {
            let (labels, count) = ([("budget", budget.label())], self.0[budget as usize].0.get());
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
        Ok(())
    }
}
