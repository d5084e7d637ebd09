//! Removes old offsets and groups from all shards.
//!
//! At each `offsets.retention.check.interval.ms`, [`Groups::expire`] collects the partitions that have offsets older than the retention,
//! asks their leaders for the bounds of their logs, and passes these to the shards. Each partition is asked for once, however many groups
//! have an offset in it.
//!
//! The groups that remain are a cache: [`Groups::evict_idle`] deletes the oldest of them when a limit is near. So they count neither
//! towards the fullness of a budget, nor towards the point from which a client is limited to its share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_broker_clients::metrics::budgets::Level;
use ottla_groups::limits::GROUPS_MAX;
use ottla_groups::{GroupShard, IdleGroup, IdleSurvey};
use ottla_protocol::wire::Str;

use super::groups::{GroupHost, Groups};
use super::shard::Shard;
use crate::limits::{EVICTION_HEADROOM_SHARE, EVICTION_STEP_SHARE, GROUP_HISTORIES_SHARE};
use crate::share::high_watermarks::HighWatermarks;

/// Idle groups are evicted from a shard that has more groups than this.
const SHARD_GROUPS_KEPT_MAX: usize = GROUPS_MAX - GROUPS_MAX / EVICTION_HEADROOM_SHARE;

/// The result of the last survey. The lock is a leaf.
#[derive(Debug, Default)]
pub(super) struct LastSurvey(Mutex<SurveyCounts>);

#[derive(Debug, Default)]
struct SurveyCounts {
    /// The memory that all groups took.
    held_bytes: usize,
    /// The number of idle groups, by partition.
    idle_counts: BTreeMap<i32, usize>,
}

impl LastSurvey {
    fn lock(&self) -> MutexGuard<'_, SurveyCounts> {
        self.0.lock().expect("no code panics while it holds the counts")
    }
}

/// The idle groups of a shard that is loaded.
struct SurveyedShard {
    shard: Arc<Shard<GroupHost>>,
    idle_groups: Vec<IdleGroup>,
}

impl Groups {
    /// Begins to delete the offsets that have expired, and groups that have nothing left. Blocks, but does not wait for other brokers.
    pub fn expire(&self, leaders: &HighWatermarks) {
        let GroupHost { config, memory, .. } = &self.context.host;
        let shards = self.all();
        if memory.held_bytes() > config.bytes_max / GROUP_HISTORIES_SHARE {
            shards.iter().for_each(|shard| shard.schedule(GroupShard::forget_histories));
        }
        let Some(delay_ms) = self.expiry_delay_ms() else { return };
        let mut partitions = Some(BTreeMap::new());
        self.survey(delay_ms, &mut partitions);
        let bounds = leaders.bounds(&partitions.unwrap_or_default());
        let expiry = async move {
            let bounds = Arc::new(bounds.await);
            for shard in shards {
                shard.schedule(|machine| machine.expire_offsets(delay_ms, bounds.clone()));
            }
        };
        self.tasks.spawn_on(self.context.stop.clone().run_until_cancelled_owned(expiry), &self.runtime);
    }

    /// Begins to delete the groups that have been idle longest, if requests need their memory or their place in a shard. Blocks.
    pub fn evict_idle(&self) {
        let GroupHost { config, memory, last_survey, .. } = &self.context.host;
        let Some(delay_ms) = self.expiry_delay_ms() else { return };
        let (demand, step_bytes) = (memory.take_demand(), config.bytes_max / EVICTION_STEP_SHARE);
        let is_outdated = memory.held_bytes().abs_diff(last_survey.lock().held_bytes) > step_bytes;
        let is_crowded = self.all().iter().any(|shard| shard.surplus_count() > 0);
        if !(demand.was_refused || memory.lacking_bytes(demand) > 0 || is_crowded || is_outdated) {
            return;
        }
        // Read before the survey, so that groups that disappear meanwhile cause no further evictions.
        let lacking_before = memory.lacking_bytes(demand);
        let mut shards = self.survey(delay_ms, &mut None);
        let lacking_bytes = lacking_before.min(memory.lacking_bytes(demand));
        let for_memory_ms = (lacking_bytes > 0).then(|| {
            let mut all: Vec<_> = shards.iter().flat_map(|it| &it.idle_groups).copied().collect();
            oldest_until_ms(&mut all, lacking_bytes + step_bytes, |group| group.bytes)
        });
        for SurveyedShard { shard, idle_groups } in &mut shards {
            let surplus = shard.surplus_count();
            let for_count_ms = (surplus > 0)
                .then(|| oldest_until_ms(idle_groups, surplus + GROUPS_MAX / EVICTION_STEP_SHARE, |_| 1));
            let until_ms = for_memory_ms.max(for_count_ms).flatten();
            let is_affected = |until_ms: &i64| idle_groups.iter().any(|group| group.since_ms <= *until_ms);
            if let Some(until_ms) = until_ms.filter(is_affected) {
                shard.schedule(|machine| machine.evict_idle(until_ms));
            }
        }
    }

    /// The number of groups in the shard that has most. Its fullness does not count the groups that can be evicted.
    pub fn fullest_shard(&self) -> Level {
        let idle_counts = self.context.host.last_survey.lock().idle_counts.clone();
        let (mut most, mut most_in_use) = (0, 0);
        for shard in self.all() {
            let count = shard.read(GroupShard::groups_count).unwrap_or(0);
            let idle_count = idle_counts.get(&shard.partition().key().index).copied().unwrap_or(0);
            (most, most_in_use) = (most.max(count), most_in_use.max(count.saturating_sub(idle_count)));
        }
        Level { used: most as u64, ..Level::of(most_in_use as u64, GROUPS_MAX as u64) }
    }

    /// How much longer than the retention offsets are kept; `None` while the clock cannot be trusted.
    fn expiry_delay_ms(&self) -> Option<i64> {
        let time = self.logs.clock.read();
        time.may_expire_state().then(|| time.delay_ms(self.context.host.config.machine.offsets_retention_ms))
    }

    /// Finds the idle groups, and records their totals. See [`IdleSurvey::partitions`].
    fn survey(
        &self,
        delay_ms: i64,
        partitions: &mut Option<BTreeMap<Str, BTreeSet<i32>>>,
    ) -> Vec<SurveyedShard> {
        let GroupHost { memory, last_survey, .. } = &self.context.host;
        let (wall_ms, held_bytes) = (self.context.clock.now().wall_ms - delay_ms, memory.held_bytes());
        let mut shards = Vec::new();
        for shard in self.all() {
            let mut survey = IdleSurvey { idle_groups: Vec::new(), partitions: partitions.take() };
            let read = shard.read_in_steps(|machine, behind| {
                machine.survey(behind.map(|id| &**id), wall_ms, &mut survey)
            });
            *partitions = survey.partitions;
            if read.is_ok() {
                shards.push(SurveyedShard { shard, idle_groups: survey.idle_groups });
            }
        }
        memory.set_evictable(shards.iter().flat_map(|it| &it.idle_groups).map(|group| group.bytes).sum());
        let idle_counts = shards.iter().map(|it| (it.shard.partition().key().index, it.idle_groups.len()));
        *last_survey.lock() = SurveyCounts { held_bytes, idle_counts: idle_counts.collect() };
        shards
    }
}

impl Shard<GroupHost> {
    fn surplus_count(&self) -> usize {
        self.read(GroupShard::groups_count).unwrap_or(0).saturating_sub(SHARD_GROUPS_KEPT_MAX)
    }
}

/// The time of last use up to which groups have to be evicted to free `wanted`, or as much as possible.
fn oldest_until_ms(
    groups: &mut [IdleGroup],
    wanted: usize,
    size: impl Fn(&IdleGroup) -> usize,
) -> Option<i64> {
    groups.sort_unstable();
    let mut freed = 0;
    let last = groups.iter().find(|group| {
        freed += size(group);
        freed >= wanted
    });
    last.or(groups.last()).map(|group| group.since_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_as_many_of_the_oldest_groups_are_chosen_as_needed() {
        let mut groups = [30, 10, 20].map(|since_ms| IdleGroup { since_ms, bytes: 100 });
        for (wanted, until_ms) in [(1, 10), (100, 10), (101, 20), (1000, 30)] {
            assert_eq!(oldest_until_ms(&mut groups, wanted, |group| group.bytes), Some(until_ms));
        }
        assert_eq!(oldest_until_ms(&mut groups, 2, |_| 1), Some(20));
        assert_eq!(oldest_until_ms(&mut [], 1, |_| 1), None);
    }
}
