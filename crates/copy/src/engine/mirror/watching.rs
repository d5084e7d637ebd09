//! Asks for the bounds of the mirrored partitions on one side. Each leader is asked on its own, so one that hangs only hides its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use super::ends::Watched;
use super::lane::{Lane, Side};
use super::{Mirror, POLL_INTERVAL, pause, rest_after};
use crate::model::{Partition, now_ms};

/// The standby's logs only change unexpectedly after a failure.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);
/// After this time the partitions count as unavailable, but a later answer is still taken.
const SILENCE_MAX: Duration = Duration::from_secs(10);

pub(super) async fn watch(mirror: &Mirror<'_>, side: Side) -> Infallible {
    let cluster: &dyn Watched = if side == Side::Source { mirror.primary } else { mirror.standby };
    let (mut looks, mut asked) = (FuturesUnordered::new(), BTreeSet::new());
    let (mut hurry, mut last_asked) = (mirror.hurry.subscribe(), BTreeMap::<i32, Instant>::new());
    loop {
        let mut by_leader: BTreeMap<i32, Vec<Rc<Lane>>> = BTreeMap::new();
        for lane in mirror.lanes() {
            match cluster.leader(Partition { topic: &lane.topic(), index: lane.index }) {
                Some(leader) => by_leader.entry(leader).or_default().push(lane),
                None => lane.see(side, mirror.tick(), Err("it has no leader".to_owned())),
            }
        }
        for (leader, lanes) in by_leader {
            let is_due = side == Side::Source
                || last_asked.get(&leader).is_none_or(|then| then.elapsed() >= STANDBY_INTERVAL)
                || lanes.iter().any(|lane| lane.sight(side).is_none());
            if is_due && asked.insert(leader) {
                last_asked.insert(leader, Instant::now());
                looks.push(look(mirror, cluster, side, leader, lanes));
            }
        }
        let mut paused = pin!(pause(&mut hurry));
        loop {
            // Both are cancel-safe: the futures outlive this statement.
            tokio::select! {
                Some(leader) = looks.next() => asked.remove(&leader),
                () = &mut paused => break,
            };
        }
    }
}

/// Returns the leader.
async fn look(
    mirror: &Mirror<'_>,
    cluster: &dyn Watched,
    side: Side,
    leader: i32,
    lanes: Vec<Rc<Lane>>,
) -> i32 {
    let (asked, asked_ms, began) = (mirror.tick(), now_ms(), Instant::now());
    let topics: Vec<_> = lanes.iter().map(|lane| lane.topic()).collect();
    let partitions: Vec<_> =
        topics.iter().zip(&lanes).map(|(topic, lane)| Partition { topic, index: lane.index }).collect();
    let copied_ends: Vec<i64> = lanes.iter().map(|lane| lane.log.end.get()).collect();
    let mut answers = cluster.look(leader, &partitions);
    let mut patience = SILENCE_MAX;
    let answers = loop {
        if let Ok(answers) = timeout(patience, &mut answers).await {
            break answers;
        }
        patience = POLL_INTERVAL;
        lanes.iter().for_each(|lane| lane.see(side, asked, Err(format!("broker {leader} does not respond"))));
    };
    for ((lane, answer), copied_end) in lanes.iter().zip(answers).zip(copied_ends) {
        let end = answer.as_ref().ok().map(|sight| sight.bounds.end);
        lane.see(side, asked, answer);
        if end.is_some_and(|end| end < copied_end) {
            lane.verified.set(None);
        }
        if side == Side::Source && end.is_some() {
            lane.sighted_ms.set(asked_ms);
            if lane.is_verified() && end == Some(lane.log.end.get()) {
                lane.date(asked_ms);
            }
        }
    }
    mirror.lanes_changed.notify_one();
    rest_after(began).await;
    leader
}
