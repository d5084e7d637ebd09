//! Invariants: a group coordinator answers from the same state as a replay of its log yields, and acknowledged commits
//! are never lost.

use ottla_groups::GroupShard;
use ottla_protocol::generated::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::ids::Uuid;

use super::History;
use crate::env::Env;

impl History {
    /// Compares a running machine with one that has just been loaded.
    pub(crate) fn compare_groups(&mut self, env: &mut Env, live: &GroupShard, fresh: &GroupShard) {
        env.trace.count("group comparisons");
        for group in crate::client::GROUPS {
            let all = OffsetFetchRequestGroup { group_id: (*group).into(), ..Default::default() };
            let mut answers = [live, fresh].map(|machine| machine.fetch_offsets(&all, |_| Uuid::ZERO, true));
            for answer in &mut answers {
                answer.topics.sort_by(|one, two| one.name.cmp(&two.name));
                answer
                    .topics
                    .iter_mut()
                    .for_each(|topic| topic.partitions.sort_by_key(|partition| partition.partition_index));
            }
            let [offsets, said] = answers;
            if offsets != said {
                let what = format!("groups: {group} has {offsets:?}, its log says {said:?}");
                self.violate(env, what);
            }
            // During a rebalance, the log contains the previous generation.
            let members = live.describe(group, 0);
            if &*members.group_state != "Stable" {
                continue;
            }
            let said = fresh.describe(group, 0);
            if members != said {
                let what = format!("groups: {group} is {members:?}, its log says {said:?}");
                self.violate(env, what);
            }
        }
    }

    /// Called when a member has got its partition. This assignment is stored, so no other member can get the partition
    /// in the same generation.
    pub(crate) fn assigned(
        &mut self,
        env: &mut Env,
        generation: i32,
        partition: Option<i32>,
        member: &ottla_protocol::wire::Str,
    ) {
        env.trace.count("assignments");
        let Some(partition) = partition else { return };
        let known = self.assigned.entry((generation, partition)).or_insert_with(|| member.to_string());
        if known.as_str() != member.as_str() {
            let what =
                format!("groups: {known} and {member} have partition {partition} in generation {generation}");
            self.violate(env, what);
        }
    }
}
