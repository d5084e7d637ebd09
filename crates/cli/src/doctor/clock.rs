//! Compares this machine's clock with the cluster's. The only clock that Kafka's APIs show without a write is that of
//! the quorum's leader: in DescribeQuorum, it counts as seen at the time of its answer.

use std::time::Duration;

use ottla_admin::error::without_advice;
use ottla_admin::times::{now_ms, time_text};
use ottla_admin::units::duration_text;
use ottla_client_sdk::{Error, ErrorCode};

use super::check::{Check, Step};
use super::connection::Reached;

/// Clocks that are set over the network differ by far less.
const SKEW_MAX: Duration = Duration::from_secs(2);

pub async fn check(reached: &Reached) -> Check {
    let step = Step::Clock.at(&reached.address);
    let asked_ms = now_ms();
    let quorum = match reached.probe.admin().describe_quorum().await {
        Ok(quorum) => quorum,
        Err(Error::Unsupported { .. }) => return step.skipped("the broker does not report its time"),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            return step.skipped("comparing clocks requires the Describe permission on the cluster");
        }
        Err(error) => {
            return step.skipped("the controller is not responding").evidence(without_advice(&error));
        }
    };
    let answered_ms = now_ms();
    let leader = quorum.voters.iter().find(|voter| Some(voter.id) == quorum.leader);
    let Some(leader) = leader.filter(|leader| leader.last_fetch_ms > 0) else {
        return step.skipped("the controller does not report its time");
    };
    // The leader has read its clock at some time between the two readings here.
    let ahead_ms = leader.last_fetch_ms - leader.last_fetch_ms.min(answered_ms).max(asked_ms);
    let whose = format!("the clock of the controller, node {},", leader.id);
    if Duration::from_millis(ahead_ms.unsigned_abs()) <= SKEW_MAX {
        return step.ok(format!("{whose} agrees with this machine's"));
    }
    let way = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let shown = |ms| time_text(ms).unwrap_or_else(|| format!("{ms} ms"));
    step.warning(format!("{whose} is {} {way} this machine's", duration_text(ahead_ms.unsigned_abs())))
        .evidence(format!("controller time {}, local time {}", shown(leader.last_fetch_ms), shown(answered_ms)))
        .remedy("synchronize both clocks with NTP: record timestamps, retention, tokens and certificates depend on them")
}
