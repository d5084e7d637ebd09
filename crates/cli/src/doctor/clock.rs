//! Compares this machine's clock with the cluster's.

use std::time::Duration;

use ottla_admin::error::without_advice;
use ottla_admin::times::{now_ms, time_text};
use ottla_client_sdk::{Error, Operation};

use super::check::{Check, Step};
use super::connection::Reached;
use crate::clock::ControllerClock;

/// Clocks that are set over the network differ by far less.
const SKEW_MAX: Duration = Duration::from_secs(2);

pub async fn check(reached: &Reached) -> Check {
    let step = Step::Clock.at(&reached.address);
    if reached.lacks(Operation::Describe).await {
        return step.skipped("comparing clocks requires the Describe permission on the cluster");
    }
    let clock = match ControllerClock::read(&reached.probe.admin()).await {
        Ok(Some(clock)) => clock,
        Ok(None) => return step.skipped("the controller does not report its time"),
        Err(Error::Unsupported { .. }) => return step.skipped("the broker does not report its time"),
        Err(error) => {
            return step.unanswered("the controller is not responding").evidence(without_advice(&error));
        }
    };
    if Duration::from_millis(clock.ahead_ms.unsigned_abs()) <= SKEW_MAX {
        return step
            .ok(format!("the clock of the controller, node {}, agrees with this machine's", clock.node));
    }
    let shown = |ms| time_text(ms).unwrap_or_else(|| format!("{ms} ms"));
    step.warning(clock.to_string())
        .evidence(format!("controller time {}, local time {}", shown(clock.time_ms), shown(now_ms())))
        .remedy("synchronize both clocks with NTP: record timestamps, retention, tokens and certificates depend on them")
}
