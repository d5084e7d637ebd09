//! Stores the groups' offsets in rounds, so that no group gets ahead of its own output.
//!
//! A round reads offsets, then topics, and then ends. What a group had written before it committed lies below those ends, but the markers of
//! its transactions may come later. So each partition waits until the source's stable offset has passed its end, and then until the standby
//! has all that the source had by then. Nothing tells which topics a group writes to, so every topic that is not copied holds up the round.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::differences::{self, Check};
use super::groups::Groups;
use super::lane::{Lane, Side};
use super::records::lag;
use super::{Mirror, POLL_INTERVAL, Tick};
use crate::error::Error;
use crate::model::{ByPartition, MirrorRound, Topic, now_ms};

const ROUND_INTERVAL: Duration = Duration::from_millis(200);
const REST_MAX: Duration = Duration::from_secs(10);
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// A round is an entry of the standby's metadata log, which grows with the partitions. So it is kept this often, or once in so long for each
/// partition.
const KEEPING_INTERVAL: Duration = Duration::from_secs(1);
const KEEPING_INTERVAL_EACH: Duration = Duration::from_micros(300);
/// A topic is named if a round waits this long for its records.
const LAGGING_MIN: Duration = Duration::from_secs(10);
/// The same for a transaction. Brokers abort one after this time by default.
const UNDECIDED_MIN: Duration = Duration::from_secs(60);

/// What a round waits for in one partition, in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Awaited {
    /// An answer from both sides, and a source that continues the copy.
    Bounds,
    /// The outcome of the transactions that begin below this offset.
    Markers(i64),
    /// The standby's reaching this offset.
    Batches(i64),
}

/// A topic whose offsets a round has read, and where its partitions ended before that. They are not read at one moment, so that only a
/// transaction with a marker below these ends is known to have all its batches below the later ones.
type Member = (Topic, Vec<(Rc<Lane>, i64)>);

pub(super) async fn keep_completing(mirror: &Mirror<'_>) -> Infallible {
    let mut rounds = Rounds { mirror, groups: Groups::new(), kept: None };
    loop {
        let began = Instant::now();
        if !mirror.is_waiting.get() {
            mirror.tolerate("committed offsets", rounds.complete_one().await).await;
        }
        sleep_until(began + ROUND_INTERVAL).await;
    }
}

struct Rounds<'a> {
    mirror: &'a Mirror<'a>,
    groups: Groups,
    /// The last round that the standby has got, and when.
    kept: Option<(MirrorRound, Instant)>,
}

impl Rounds<'_> {
    async fn complete_one(&mut self) -> Result<(), Error> {
        let (mirror, began) = (self.mirror, Instant::now());
        let source_rounds = mirror.primary.rounds().await?;
        let (mut members, time_ms) = (members(mirror), now_ms());
        let topics: Vec<Topic> = members.iter().map(|(topic, _)| topic.clone()).collect();
        let (mut positions, notes) =
            if topics.is_empty() { Default::default() } else { mirror.primary.positions(&topics).await? };
        if !topics.is_empty() {
            differences::record(mirror, Check::ReadOffsets, notes);
        }
        // A source with many groups is not kept busy with questions.
        let rested = Instant::now() + began.elapsed().min(REST_MAX);
        if !self.await_records(members.len()).await? {
            return Ok(());
        }

        // The offsets in a topic that was replaced meanwhile may be those of another one.
        members.retain(|(_, lanes)| lanes.iter().all(|(lane, _)| !lane.is_stopped.get()));
        let (mut lanes, mut ends) = (ByPartition::new(), ByPartition::new());
        for (topic, of_topic) in &members {
            lanes.insert(topic.name.clone(), of_topic.iter().map(|(lane, _)| lane.clone()).collect());
            ends.insert(topic.name.clone(), of_topic.iter().map(|(_, end)| *end).collect());
        }
        let all = || members.iter().flat_map(|(_, lanes)| lanes);
        let is_quiet =
            all().count() == mirror.lanes().len() && all().all(|(lane, end)| lane.log.end.get() == *end);
        positions.retain_mut(|position| {
            let lane = lanes.get(&position.topic).and_then(|lanes| lanes.get(position.partition as usize));
            // A client may commit any offset.
            lane.inspect(|lane| position.offset = position.offset.min(lane.log.end.get())).is_some()
        });
        self.groups.commit(mirror, positions, lanes).await?;
        all().for_each(|(lane, _)| lane.date(time_ms));

        let interval = KEEPING_INTERVAL.max(KEEPING_INTERVAL_EACH * all().count() as u32);
        // When producers have stopped, a promotion may follow at once.
        let is_due =
            |(kept, at): &(MirrorRound, Instant)| at.elapsed() >= interval || is_quiet && kept.ends != ends;
        if !ends.is_empty()
            && self.kept.as_ref().is_none_or(is_due)
            && all().all(|(lane, _)| !lane.is_stopped.get())
        {
            let round = MirrorRound { time_ms, ends, source_rounds };
            mirror.standby.keep_round(&round).await?;
            self.kept = Some((round, Instant::now()));
        }
        if is_quiet {
            mirror.link.meter.set_lag(lag(mirror));
        }
        self.groups.maintain(mirror).await?;
        sleep_until(rested).await;
        Ok(())
    }

    /// Returns `false` if the round has to begin again.
    async fn await_records(&mut self, members_count: usize) -> Result<bool, Error> {
        let (mirror, began, tick) = (self.mirror, Instant::now(), self.mirror.tick());
        mirror.hurry.send_replace(());
        // The first listing after the offsets. Topics that appear later have no output from before them.
        let mut horizon = None;
        loop {
            sleep((began.elapsed() / 8).clamp(CHECK_INTERVAL_MIN, POLL_INTERVAL)).await;
            // The first round may be a long one, so it includes the topics that were not ready when it began.
            if self.kept.is_none() && members(mirror).len() > members_count {
                return Ok(false);
            }
            horizon = horizon.or(Some(mirror.reconciled.get()).filter(|listed| *listed > tick));
            let Some(horizon) = horizon else { continue };
            match check(mirror, tick, horizon, began.elapsed()) {
                _ if mirror.is_waiting.get() => return Ok(false),
                Err(SourceShrank) => return Ok(false),
                Ok(None) => return Ok(true),
                Ok(Some(Awaited::Bounds)) if began.elapsed() >= LAGGING_MIN => {
                    mirror.link.meter.doubt(lag(mirror))
                }
                Ok(Some(Awaited::Markers(_))) if began.elapsed() >= ROUND_INTERVAL => {
                    mirror.link.meter.set_lag(lag(mirror))
                }
                Ok(Some(_)) => {}
            }
            if began.elapsed() >= KEEPING_INTERVAL {
                self.groups.maintain(mirror).await?;
            }
        }
    }
}

fn members(mirror: &Mirror<'_>) -> Vec<Member> {
    let with_end = |lane: &Rc<Lane>| Some((lane.clone(), lane.sight(Side::Source)?.bounds.end));
    let tracks = mirror.tracks.borrow();
    let members = tracks.values().filter_map(|track| {
        Some((
            track.lanes.first()?.topic().outline(),
            track.lanes.iter().map(with_end).collect::<Option<_>>()?,
        ))
    });
    members.collect()
}

/// The source has lost records that the round waits for.
struct SourceShrank;

/// The earliest thing that the round still waits for. Names the topics that it has waited for too long.
fn check(
    mirror: &Mirror<'_>,
    tick: Tick,
    horizon: Tick,
    waited: Duration,
) -> Result<Option<Awaited>, SourceShrank> {
    let mut all = Vec::new();
    for track in mirror.tracks.borrow_mut().values_mut().filter(|track| track.listed <= horizon) {
        let mut awaited = Vec::new();
        for lane in &track.lanes {
            awaited.extend(advance(lane, tick)?);
        }
        let first = awaited.into_iter().min();
        track.lagging = match first {
            Some(Awaited::Markers(_)) if waited >= UNDECIDED_MIN => {
                Some("a transaction has been open in it for more than a minute")
            }
            Some(Awaited::Bounds | Awaited::Batches(_)) if waited >= LAGGING_MIN => {
                Some("its copy is still catching up")
            }
            _ => None,
        };
        all.extend(if track.holds_offsets { Some(Awaited::Bounds) } else { first });
    }
    Ok(all.into_iter().min())
}

/// What the round with this tick still waits for in one partition.
fn advance(lane: &Lane, tick: Tick) -> Result<Option<Awaited>, SourceShrank> {
    let Some(sight) = lane.sight_after(tick) else { return Ok(Some(Awaited::Bounds)) };
    let known = lane.awaited.get().filter(|(round, _)| *round == tick);
    let awaited = match known.map_or(Awaited::Markers(sight.bounds.end), |(_, awaited)| awaited) {
        Awaited::Markers(end) | Awaited::Batches(end) if sight.bounds.end < end => return Err(SourceShrank),
        Awaited::Markers(end) if sight.bounds.stable >= end => Awaited::Batches(sight.bounds.end),
        awaited => awaited,
    };
    lane.awaited.set(Some((tick, awaited)));
    Ok(match awaited {
        _ if !lane.is_verified() => Some(Awaited::Bounds),
        Awaited::Batches(end) if lane.log.end.get() >= end => None,
        awaited => Some(awaited),
    })
}
