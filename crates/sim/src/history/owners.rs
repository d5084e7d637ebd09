//! Invariant: a partition never has two owners in a consumer group.
//!
//! A member owns a partition from the answer that assigns it until it revokes it, and at most for a session after it has sent its last
//! successful heartbeat. Only answers of the present coordinator count: a deposed one that has not noticed cannot speak for the group.

use std::collections::BTreeSet;

use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::wire::Str;

use super::History;
use crate::env::Env;
use crate::message::Tp;

impl History {
    /// Called when the leader of the partition `shard` in `epoch` has answered a member's heartbeat.
    pub(crate) fn own(
        &mut self,
        env: &mut Env,
        member: &Str,
        owned: &BTreeSet<Tp>,
        (shard, epoch): (Tp, LeaderEpoch),
        until_us: u64,
    ) {
        let is_deposed = self.image.partition(shard.0, shard.1).is_none_or(|now| now.leader_epoch != epoch);
        if is_deposed || until_us <= env.now_us {
            return;
        }
        for tp in owned {
            match self.owners.insert(*tp, (member.clone(), until_us)) {
                Some((other, _)) if other == *member => {}
                Some((other, until_us)) if until_us > env.now_us => {
                    self.violate(
                        env,
                        format!("owners: {member} gets partition {}, which {other} still owns", tp.1),
                    );
                }
                _ => env.trace.count("new owners"),
            }
        }
    }

    /// Called when a member has revoked all but these partitions.
    pub(crate) fn revoke(&mut self, member: &Str, kept: &BTreeSet<Tp>) {
        self.owners.retain(|tp, (owner, _)| owner != member || kept.contains(tp));
    }
}
