//! The cut of a cluster that is being written.
//!
//! The ends of partitions are not read at one moment. But a transaction with batches on both sides of them is not decided before the first
//! end is read, so that a scan from earlier stable offsets meets it. Once it is decided, all its batches lie below any later end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};

use super::planner::{Planner, Undecided};
use super::producer::MARKER_GAP_MS_MAX;
use crate::engine::{Link, PARTITIONS_AT_ONCE};
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Cut, Topic};
use crate::report::{Note, Stage};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this time the user is told what is waited for.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How long a marker is waited for that may, or may not, be of a transaction that crosses the cut.
const DOUBT_MAX: Duration = Duration::from_millis(2 * MARKER_GAP_MS_MAX as u64);
const NAMED_MAX: usize = 5;

/// Cuts at the present ends, and waits at most `wait_max` for the transactions that cross them.
pub(crate) async fn of_live(
    link: &Link<'_>,
    topics: &[Topic],
    wait_max: Duration,
) -> Result<ByPartition<Cut>, Error> {
    let earlier = link.source.bounds(topics).await?;
    let mut seen = link.source.bounds(topics).await?;
    let planner = RefCell::new(Planner::at(&seen));
    scan(link, topics, &planner, (&earlier, |bounds| bounds.stable), &seen).await?;
    let mut plan = planner.borrow().plan()?;
    if !plan.has_transactions {
        return Ok(plan.cuts);
    }
    let began = Instant::now();
    let (mut changed, mut is_told) = (began, false);
    loop {
        let asked = Instant::now();
        let bounds = link.source.bounds(topics).await?;
        scan(link, topics, &planner, (&seen, |bounds| bounds.end), &bounds).await?;
        seen = bounds;
        let before = std::mem::replace(&mut plan, planner.borrow().plan()?);
        if plan.undecided.is_empty() {
            // Only ends that were read after the last marker was seen have all batches of its transaction below them.
            if !before.undecided.is_empty() || !tails(&before.cuts).eq(tails(&plan.cuts)) {
                changed = Instant::now();
                continue;
            }
            if !plan.is_in_doubt || asked.duration_since(changed) >= DOUBT_MAX {
                return Ok(plan.cuts);
            }
        } else if asked.duration_since(began) >= wait_max {
            return Err(Error::Refused(format!(
                "transactions on the source are still open after {wait_max:?} ({}): let their producers end them, wait longer \
                 with --wait, or abort one that hangs on the source with `ottla transaction abort` or \
                 `kafka-transactions.sh abort`. Do not abort the transaction of a Flink job: it commits it after its \
                 restart, and would lose those records. The next run resumes the copy",
                name(&plan.undecided)
            )));
        } else if !is_told && began.elapsed() >= SILENCE_MAX {
            is_told = true;
            link.notes.tell([Note::new(
                "transactions",
                format!("the copy is waiting for open transactions to end: {}", name(&plan.undecided)),
                "let their producers end them: a Flink job commits its own at the next checkpoint, or after its restart, and loses those that are aborted; the source aborts them after their transaction.timeout.ms",
            )]);
        }
        link.meter.enter(Stage::Waiting);
        sleep(POLL_INTERVAL).await;
    }
}

/// Feeds the planner from one of the earlier bounds up to the later ends.
async fn scan(
    link: &Link<'_>,
    topics: &[Topic],
    planner: &RefCell<Planner>,
    (earlier, from): (&ByPartition<Bounds>, fn(&Bounds) -> i64),
    later: &ByPartition<Bounds>,
) -> Result<(), Error> {
    stream::iter(topics.iter().flat_map(Topic::each_partition))
        .map(Ok)
        .try_for_each_concurrent(PARTITIONS_AT_ONCE, |partition| async move {
            let bounds = partition.of(later);
            let (topic, index) = (&partition.topic.name, partition.index);
            let mut at = from(partition.of(earlier)).max(bounds.start);
            planner.borrow_mut().trim(topic, index, bounds.start);
            while at < bounds.end {
                let run = link.read(partition, at, bounds.end).await?;
                let mut planner = planner.borrow_mut();
                planner.trim(topic, index, run.log_start);
                planner.feed(topic, index, &run.batches);
                at = run.next;
            }
            Ok(())
        })
        .await
}

fn tails(cuts: &ByPartition<Cut>) -> impl Iterator<Item = &BTreeMap<i64, i64>> {
    cuts.values().flatten().map(|cut| &cut.tail)
}

fn name(undecided: &[Undecided]) -> String {
    let mut names: Vec<String> = (undecided.iter().take(NAMED_MAX))
        .map(|open| {
            format!("producer {} in {} from offset {}", open.producer_id, open.partition, open.offset)
        })
        .collect();
    if undecided.len() > NAMED_MAX {
        names.push(format!("and {} more", undecided.len() - NAMED_MAX));
    }
    names.join(", ")
}
