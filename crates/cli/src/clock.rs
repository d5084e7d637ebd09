//! Reads the cluster's clock. The only clock that Kafka's APIs show without a write is that of the quorum's
//! leader: in DescribeQuorum, it counts as seen at the time of its answer.

use std::fmt;

use ottla_admin::times::now_ms;
use ottla_admin::units::duration_text;
use ottla_client_sdk::{Admin, Error};

pub struct ControllerClock {
    pub node: i32,
    pub time_ms: i64,
    /// How far it is ahead of this machine's clock. Negative if it is behind.
    pub ahead_ms: i64,
}

impl ControllerClock {
    /// `None` if the controller does not report its time.
    pub async fn read(admin: &Admin) -> Result<Option<ControllerClock>, Error> {
        let asked_ms = now_ms();
        let quorum = admin.describe_quorum().await?;
        let leader = quorum.voters.iter().find(|voter| Some(voter.id) == quorum.leader);
        Ok(leader.filter(|leader| leader.last_fetch_ms > 0).map(|leader| {
            // The leader has read its clock at some time between the two readings here.
            let time_ms = leader.last_fetch_ms;
            ControllerClock {
                node: leader.id,
                time_ms,
                ahead_ms: time_ms - time_ms.min(now_ms()).max(asked_ms),
            }
        }))
    }
}

impl fmt::Display for ControllerClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = if self.ahead_ms > 0 { "ahead of" } else { "behind" };
        let difference = duration_text(self.ahead_ms.unsigned_abs());
        write!(f, "the clock of the controller, node {}, is {difference} {way} this machine's", self.node)
    }
}
