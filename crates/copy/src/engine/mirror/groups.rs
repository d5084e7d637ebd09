//! Commits the offsets of complete rounds, and checks that the standby has them. It keeps those that its own clients have committed.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use ottla_client_sdk::internals::CollectMap as _;
use ottla_protocol::copies::{Problem, ProblemKind};
use tokio::time::Instant;

use super::Mirror;
use super::differences::{self, Check};
use super::lane::Lane;
use crate::engine::ledger::count_groups;
use crate::error::Error;
use crate::model::{ByPartition, Position, Topic, now_ms};
use crate::report::Note;

/// Offsets that have not changed are committed again, so that they do not expire.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
const COMPARISON_INTERVAL: Duration = Duration::from_secs(4);

pub(super) struct Groups {
    /// The offsets of the last complete round, and its partitions.
    committed: BTreeSet<Position>,
    lanes: ByPartition<Rc<Lane>>,
    renewed: Instant,
    compared: Instant,
}

impl Groups {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { committed: BTreeSet::new(), lanes: ByPartition::new(), renewed: now, compared: now }
    }

    pub(super) async fn commit(
        &mut self,
        mirror: &Mirror<'_>,
        positions: Vec<Position>,
        lanes: ByPartition<Rc<Lane>>,
    ) -> Result<(), Error> {
        self.forget_stopped();
        let due: Vec<Position> =
            positions.iter().filter(|it| !self.committed.contains(it)).cloned().collect();
        // A commit that fails may have been stored in part.
        (self.committed, self.lanes) = Default::default();
        store(mirror, &due).await?;
        mirror.summary.borrow_mut().groups = count_groups(&positions);
        (self.committed, self.lanes) = (positions.into_iter().collect(), lanes);
        Ok(())
    }

    /// Renews and compares the offsets when it is time.
    pub(super) async fn maintain(&mut self, mirror: &Mirror<'_>) -> Result<(), Error> {
        if self.compared.elapsed() < COMPARISON_INTERVAL {
            return Ok(());
        }
        self.forget_stopped();
        if self.renewed.elapsed() >= RENEWAL_INTERVAL {
            store(mirror, &Vec::from_iter(self.committed.iter().cloned())).await?;
            if mirror.has_unconfirmed_loss() {
                renew_lost(mirror).await?;
            }
            self.renewed = Instant::now();
        }
        if self.lanes.is_empty() {
            return Ok(());
        }
        let (mut differing, mut surplus) = self.compare(mirror).await?;
        let mut refusals = Vec::new();
        if !differing.is_empty() {
            // This repairs offsets that were deleted on the standby.
            refusals = store(mirror, &differing).await?;
            (differing, surplus) = self.compare(mirror).await?;
        }
        self.compared = Instant::now();
        differences::record(mirror, Check::StoreOffsets, refusals);
        let mut problems = BTreeMap::new();
        for (positions, what) in [
            (differing, "differs from the source's, and the mirror cannot replace it"),
            (surplus, "exists only on the standby, where it stays until it expires or its group is deleted"),
        ] {
            for Position { group, topic, partition, .. } in positions {
                problems.entry(group).or_insert_with_key(|group| {
                    let detail = format!("its offset in {topic}-{partition} {what}");
                    Problem::new(&topic, ProblemKind::Group, &detail, now_ms()).of_group(group)
                });
            }
        }
        mirror.differing_groups.replace(problems.into_values().collect());
        Ok(())
    }

    /// The committed offsets that the standby does not have, and those that it has besides.
    async fn compare(&mut self, mirror: &Mirror<'_>) -> Result<(Vec<Position>, Vec<Position>), Error> {
        let outline =
            |lanes: &Vec<Rc<Lane>>| Topic { partitions: lanes.len() as i32, ..lanes[0].topic().outline() };
        let topics: Vec<Topic> = self.lanes.values().map(outline).collect();
        let found = mirror.standby.committed(&topics, &mirror.options.selection).await?;
        self.forget_stopped();
        let found = found.iter().filter(|it| self.lanes.contains_key(&it.topic));
        let mut found = found.map(|it| ((&it.group, &it.topic, it.partition), it)).collect_map();
        let mut differing = Vec::new();
        for wanted in &self.committed {
            let there = found.remove(&(&wanted.group, &wanted.topic, wanted.partition));
            differing.extend(there.is_none_or(|there| there.offset != wanted.offset).then(|| wanted.clone()));
        }
        Ok((differing, found.into_values().cloned().collect()))
    }

    /// A copy that was replaced has lost its offsets, and must not get the old ones.
    fn forget_stopped(&mut self) {
        self.lanes.retain(|_, lanes| lanes.iter().all(|lane| !lane.is_stopped.get()));
        self.committed.retain(|position| self.lanes.contains_key(&position.topic));
    }
}

/// Keeps the offsets in the copies of lost topics from expiring, since only the standby still has them.
async fn renew_lost(mirror: &Mirror<'_>) -> Result<(), Error> {
    let outline = |name: &String| Topic { name: name.clone(), partitions: i32::MAX, ..Topic::default() };
    let topics: Vec<Topic> = mirror
        .tracks
        .borrow()
        .iter()
        .filter(|(_, it)| it.lanes.is_empty())
        .map(|(name, _)| outline(name))
        .collect();
    store(mirror, &mirror.standby.committed(&topics, &mirror.options.selection).await?).await.map(drop)
}

async fn store(mirror: &Mirror<'_>, positions: &[Position]) -> Result<Vec<Note>, Error> {
    if positions.is_empty() {
        return Ok(Vec::new());
    }
    let notes = mirror.standby.commit(positions, false).await?;
    mirror.link.notes.tell(notes.iter().cloned());
    Ok(notes)
}
