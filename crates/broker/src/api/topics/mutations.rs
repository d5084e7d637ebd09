//! Charges partitions that are created or deleted to the quota `controller_mutation_rate` (KIP-599). They are charged before the controller
//! is asked, so that concurrent requests see each other's debt, and corrected by its answer.

use std::collections::HashMap;

use ottla_broker_clients::admission::quotas::Meter;
use ottla_broker_records::api::request::Context;
use ottla_cluster::limits::PARTITIONS_PER_REQUEST_MAX;
use ottla_cluster::quotas::QuotaKind::ControllerMutation;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

pub(super) const EXCEEDED: i16 = ErrorCode::ThrottlingQuotaExceeded.code();
pub(super) const EXCEEDED_TEXT: Option<Str> = Some(Str::from_static(
    "the client has created or deleted more partitions than its controller_mutation_rate allows",
));

/// What one request has been charged, by topic.
pub(super) struct Mutations<'a> {
    meter: Option<&'a Meter>,
    /// Whether topics are refused while the client is in debt.
    is_strict: bool,
    charged: HashMap<Str, f64>,
}

impl<'a> Mutations<'a> {
    pub(super) fn new(context: &'a Context, is_strict: bool, validate_only: bool) -> Self {
        let meter = context.meter.as_deref().filter(|_| !validate_only);
        Self { meter, is_strict, charged: HashMap::new() }
    }

    /// Charges a change of a topic, unless it is refused. A change of no partitions fails in the controller, which knows a better error.
    pub(super) fn admit(&mut self, topic: &Str, partitions: usize) -> bool {
        let Some(meter) = self.meter.filter(|_| partitions > 0) else { return true };
        if self.is_strict && meter.charge(ControllerMutation, 0.0) {
            return false;
        }
        // Until the controller has refused an absurd number, it holds back the others who share the quota.
        let partitions = partitions.min(PARTITIONS_PER_REQUEST_MAX) as f64;
        meter.charge(ControllerMutation, partitions);
        *self.charged.entry(topic.clone()).or_default() += partitions;
        true
    }

    /// Corrects the charge of a topic to the partitions that were changed.
    pub(super) fn correct(&mut self, topic: &str, partitions: i32) {
        if let Some((meter, charged)) = self.meter.zip(self.charged.remove(topic)) {
            meter.charge(ControllerMutation, f64::from(partitions) - charged);
        }
    }

    /// Has the client pause if it is in debt.
    pub(super) fn throttle(self) {
        if let Some(meter) = self.meter {
            meter.throttle(ControllerMutation, 0.0);
        }
    }
}
