//! Reading a partition from the follower that its leader prefers (KIP-392), and the ways back to the leader.

use std::time::Duration;

use tokio::time::Instant;

use super::partition_state::PartitionState;
use crate::error::Error;
use crate::metadata::Partition;

/// How long a partition is read from its leader after a follower has refused it. The leader might name the same follower
/// again and again, and return no records meanwhile.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// The same after a follower could not be reached, which may have taken as long to find out.
const UNREACHABLE_PAUSE: Duration = Duration::from_secs(30);
/// The shortest lease, however young metadata has to be: the follower has to be asked before it ends.
const LEASE_MIN: Duration = Duration::from_secs(1);

/// Where a partition is read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    /// At the leader, which may name a follower.
    Leader,
    /// At this follower, until its lease ends.
    Follower { broker: i32, until: Instant },
    /// At the leader, which is not told the rack until then.
    OnlyLeader { until: Instant },
}

impl Source {
    pub fn leased(broker: i32, lease: Duration) -> Source {
        Source::Follower { broker, until: Instant::now() + lease.max(LEASE_MIN) }
    }

    /// The follower to read from, and the end of its lease.
    pub fn follower(self, now: Instant) -> Option<(i32, Instant)> {
        match self {
            Source::Follower { broker, until } => (now < until).then_some((broker, until)),
            Source::Leader | Source::OnlyLeader { .. } => None,
        }
    }

    pub fn hides_rack(self, now: Instant) -> bool {
        matches!(self, Source::OnlyLeader { until } if now < until)
    }
}

impl PartitionState {
    /// Goes back to the leader. Whatever the error, only the leader's word moves the position or fails the partition.
    pub fn follower_failed(&mut self, follower: i32, error: &Error) {
        if !matches!(self.source, Source::Follower { broker, .. } if broker == follower) {
            return;
        }
        tracing::debug!(follower, %error, "cannot read from a follower: going back to the leader");
        let pause = if error.is_connection() { UNREACHABLE_PAUSE } else { REFUSED_PAUSE };
        self.source = Source::OnlyLeader { until: Instant::now() + pause };
        // The metadata may be out of date, or lack the follower's address.
        self.leader = None;
    }

    /// Ends the lease if new metadata has another leadership, or the follower is out of sync. It may never answer again.
    pub fn check_follower(&mut self, partition: &Partition) {
        if let Source::Follower { broker, .. } = self.source
            && (partition.leader_epoch != self.leader_epoch || !partition.in_sync_replicas.contains(&broker))
        {
            self.source = Source::Leader;
        }
    }
}
