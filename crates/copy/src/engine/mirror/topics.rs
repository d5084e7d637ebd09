//! Compares the topics of the two clusters, and decides what is to be done for each. It only asks for metadata, so no partition holds it up.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use ottla_client_sdk::Uuid;
use ottla_protocol::copies::ProblemKind;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::{Instant, timeout};

use super::absence::Absence;
use super::chores::Chore;
use super::ends::{Copies, Listing, Stage, Stored};
use super::lane::{Findings, Lane};
use super::loss::LossDetector;
use super::rivals::Rivals;
use super::state::{METADATA_LAG_MAX, OnSource, OnStandby, State, Track};
use super::{Listed, Mirror, POLL_INTERVAL, Tick, pause, problems, rest_after};
use crate::engine::ledger::note_of_promotion;
use crate::engine::tombstones;
use crate::error::Error;
use crate::model::{Topic, now_ms};
use crate::report::Note;

/// Nothing is created, changed or deleted on the word of an older listing.
const LISTING_AGE_MAX: Duration = Duration::from_secs(5);
/// Within this time, a mirror creates the copy of a new topic that it selects.
const ADOPTION_MAX: Duration = Duration::from_secs(5);

/// Returns the error that ends the mirror.
pub(super) async fn keep_listing(mirror: &Mirror<'_>) -> Error {
    let mut hurry = mirror.hurry.subscribe();
    loop {
        pause(&mut hurry).await;
        let (asked, began) = (mirror.tick(), Instant::now());
        let has_copy = |(name, track): (&String, &Track)| track.copy_id.map(|_| name.clone());
        let expected: Vec<String> = mirror.tracks.borrow().iter().filter_map(has_copy).collect();
        match mirror.primary.list(&expected).await {
            Ok(listing) if listing.cluster_id != mirror.listed().listing.cluster_id => {
                return Error::Refused(format!(
                    "the source's address now leads to another cluster, with the id {}: check the address",
                    listing.cluster_id
                ));
            }
            Ok(listing) => {
                mirror.listed.replace(Rc::new(Listed { listing, asked, answered: Instant::now() }));
                mirror.topics_changed.notify_one();
                rest_after(began).await;
            }
            Err(error) => {
                if let Err(error) = mirror.ride_out(error).await {
                    return error;
                }
            }
        }
    }
}

/// Ends when no topic is left to mirror.
pub(super) async fn reconcile(mirror: &Mirror<'_>, chores: &UnboundedSender<Chore>) -> Result<(), Error> {
    let mut reconciler = Reconciler {
        mirror,
        chores,
        rivals: Rivals::default(),
        loss: LossDetector::default(),
        last_seen_ms: BTreeMap::new(),
        takes_over: mirror.following.takes_over,
    };
    loop {
        let began = Instant::now();
        match reconciler.pass().await {
            Ok(()) if is_over(mirror) => return Ok(()),
            Ok(()) => rest_after(began).await,
            Err(error) => mirror.ride_out(error).await?,
        }
        // Either outcome means that it is time.
        timeout(2 * POLL_INTERVAL, mirror.topics_changed.notified()).await.ok();
    }
}

/// Cluster ids would not tell: people copy them from examples.
pub(super) fn refuse_one_cluster(listing: &Listing, copies: &Copies) -> Result<(), Error> {
    let is_itself = |topic: &Rc<Topic>| {
        copies
            .get(&topic.name)
            .is_some_and(|it| !it.id.is_zero() && topic.origin.ends_with(&it.id.to_string()))
    };
    if listing.topics.values().flatten().any(is_itself) { Err(Error::one_cluster()) } else { Ok(()) }
}

pub(super) fn notice_promotion(mirror: &Mirror<'_>, listing: &Listing, copies: &Copies) {
    let promoted =
        copies.iter().find(|(_, it)| it.stage == Stage::Promoted && it.cluster_id == listing.cluster_id);
    mirror.is_promoted.set(promoted.is_some());
    mirror.link.notes.tell(promoted.map(|(name, _)| note_of_promotion(name)));
}

fn is_over(mirror: &Mirror<'_>) -> bool {
    let tracks = mirror.tracks.borrow();
    let has_work = |track: &Track| match track.state {
        State::New | State::Mirrored | State::Unreadable | State::Recreated | State::Taken => true,
        State::Deleted | State::Conflict(_) | State::Spared | State::Finished => false,
    };
    (mirror.is_promoted.get() || tracks.values().any(|track| track.state == State::Finished))
        && !tracks.values().any(has_work)
}

struct Reconciler<'a> {
    mirror: &'a Mirror<'a>,
    chores: &'a UnboundedSender<Chore>,
    rivals: Rivals,
    loss: LossDetector,
    /// For inherited copies without a complete round: when their previous holder last reported on them.
    last_seen_ms: BTreeMap<Uuid, i64>,
    /// Whether it claims the copies even from a run that is alive.
    takes_over: bool,
}

impl Reconciler<'_> {
    async fn pass(&mut self) -> Result<(), Error> {
        let (mirror, asked) = (self.mirror, self.mirror.tick());
        let mut copies = mirror.standby.copies().await?;
        let listed = mirror.listed();
        refuse_one_cluster(&listed.listing, &copies)?;
        notice_promotion(mirror, &listed.listing, &copies);
        self.claim(&listed.listing, &mut copies, asked).await?;
        self.update_tracks(&listed, &copies, asked);
        mirror.reconciled.set(listed.asked);
        if mirror.is_waiting.get() {
            mirror.link.meter.clear();
            note_uncovered(mirror);
            return Ok(());
        }
        let is_settled = self.loss.check(mirror, &listed, &copies).await?;
        if is_settled && listed.answered.elapsed() < LISTING_AGE_MAX {
            self.assign_chores(&listed, &copies, asked);
        }
        let found = mirror.tick();
        let suspects_loss = !is_settled || mirror.has_unconfirmed_loss();
        let stored = problems::report(mirror, &listed.listing, &copies, suspects_loss).await;
        // Also after a failure, which must not stop the records.
        mirror.reported.set(found);
        mirror.tolerate("the list of problems", stored).await;
        Ok(())
    }

    /// Takes over the copies that nobody works on, unless it has to wait for another mirror. Two mirrors must not share the topics between
    /// them, since each would store offsets without regard to the other's records.
    async fn claim(&mut self, listing: &Listing, copies: &mut Copies, asked: Tick) -> Result<(), Error> {
        let (mirror, own) = (self.mirror, self.mirror.standby.holder());
        let is_wanted = |name: &str, copy: &Stored| {
            copy.stage == Stage::Copying
                && copy.cluster_id == listing.cluster_id
                && mirror.primary.selects(name)
        };
        let is_busy = |name: &str| mirror.tracks.borrow().get(name).is_some_and(|it| it.busy_until > asked);
        self.rivals.observe(copies, own);
        let has_claims = copies.values().any(|copy| copy.is_ours);
        let has_priority = |(name, copy): (&String, &Stored)| {
            copy.holder >= 0
                && (!has_claims || copy.holder < own)
                && self.rivals.holds(copy)
                && is_wanted(name, copy)
        };
        let must_wait = !self.takes_over && copies.iter().any(has_priority);
        if mirror.is_waiting.replace(must_wait) != must_wait {
            mirror.link.notes.tell_again(note_of_waiting(must_wait));
            mirror.access_due.notify_one();
        }
        if must_wait {
            mirror.standby.resign();
            copies.values_mut().for_each(|copy| copy.is_ours = false);
            return Ok(());
        }
        let is_free = |(name, copy): &(&str, &mut Stored)| {
            !copy.is_ours
                && (self.takes_over || !self.rivals.holds(copy))
                && is_wanted(name, copy)
                && !is_busy(name)
        };
        let free: Vec<_> =
            copies.iter_mut().map(|(name, copy)| (name.as_str(), copy)).filter(is_free).collect();
        for (name, copy) in &free {
            if copy.round_ms.is_none() && copy.seen_ms > 0 {
                self.last_seen_ms.entry(copy.id).or_insert(copy.seen_ms);
            }
            // No lane of an earlier claim may write under the new one.
            if let Some(track) = mirror.tracks.borrow_mut().get_mut(*name) {
                track.enter(State::Taken);
                track.holds_offsets = true;
            }
        }
        if !free.is_empty() {
            mirror.link.notes.tell(mirror.standby.take_over(free).await?);
        }
        self.takes_over = false;
        Ok(())
    }

    fn state_of(&self, listing: &Listing, name: &str, copy: Option<&Stored>) -> Option<State> {
        let source = match listing.topics.get(name) {
            None => OnSource::Missing,
            Some(Err(_)) => OnSource::Unreadable,
            Some(Ok(topic)) if copy.is_some_and(|copy| copy.origin == topic.origin) => OnSource::Original,
            Some(Ok(_)) => OnSource::Other,
        };
        let standby = copy.map_or(OnStandby::NoCopy, |copy| match copy.stage {
            Stage::Plain => OnStandby::NoCopy,
            Stage::Sealed => OnStandby::Sealed,
            _ if copy.cluster_id != listing.cluster_id => OnStandby::Foreign,
            Stage::Promoted | Stage::Opened => OnStandby::Finished,
            Stage::Copying if copy.is_ours => OnStandby::Ours,
            Stage::Cut if !self.rivals.holds(copy) => OnStandby::Cut,
            Stage::Copying | Stage::Cut => OnStandby::Taken,
        });
        State::of(source, standby, self.mirror.is_promoted.get())
    }

    fn update_tracks(&self, listed: &Listed, copies: &Copies, asked: Tick) {
        let (mirror, listing) = (self.mirror, &listed.listing);
        let mut tracks = mirror.tracks.borrow_mut();
        let names: BTreeSet<String> =
            listing.topics.keys().chain(copies.keys()).chain(tracks.keys()).cloned().collect();
        for name in names {
            // The claim of a new copy only counts when its chore has found the topic empty.
            if tracks.get(&name).is_some_and(|track| track.state == State::New && track.busy_until > asked) {
                continue;
            }
            let copy = copies.get(&name);
            let Some(state) = self.state_of(listing, &name, copy).filter(|_| mirror.primary.selects(&name))
            else {
                tracks.remove(&name).into_iter().for_each(|mut track| track.keep_lanes(0));
                continue;
            };
            let track = tracks.entry(name.clone()).or_insert_with(|| Track::new(State::Taken, listed.asked));
            let is_other_copy = track.copy_id != copy.map(|copy| copy.id);
            if is_other_copy || (track.state == State::Taken && state != State::Taken) {
                inherit(mirror, &name, track, copy);
            }
            if is_other_copy || track.state != state {
                track.enter(state);
            }
            if let Some(Ok(topic)) = listing.topics.get(&name) {
                track.has_drifted |= track.topic.replace(topic.clone()).is_some_and(|known| known != *topic);
                if let (State::Mirrored, Some(copy)) = (state, copy) {
                    update_lanes(mirror, track, topic, copy, self.last_seen_ms.get(&copy.id).copied());
                }
            }
            let now_ms = now_ms();
            track.absence =
                state.is_gone().then(|| track.absence.unwrap_or_else(|| Absence::new(now_ms, now_ms)));
            track.holds_offsets = match state {
                State::New | State::Unreadable | State::Recreated | State::Conflict(_) | State::Spared => {
                    true
                }
                State::Mirrored => track.wider_since.is_some(),
                State::Deleted => listed.answered < track.since + METADATA_LAG_MAX,
                // A topic that is being finished is no longer written.
                State::Taken => {
                    copy.is_some_and(|it| it.holder >= 0 || it.problems.iter().any(|it| it.holds_offsets))
                }
                State::Finished => false,
            };
        }
    }

    fn assign_chores(&self, listed: &Listed, copies: &Copies, asked: Tick) {
        let mut tracks = self.mirror.tracks.borrow_mut();
        let is_expired = |track: &Track| {
            let limit = self.mirror.following.prune_after.filter(|_| !self.mirror.is_promoted.get());
            listed.answered >= track.since + METADATA_LAG_MAX
                && track.absence.map(Absence::age).zip(limit).is_some_and(|(age, limit)| age >= limit)
        };
        for (name, track) in
            tracks.iter_mut().filter(|(_, it)| it.busy_until < asked && it.retry_at <= Instant::now())
        {
            let is_narrower =
                |topic: &Topic| copies.get(name).is_some_and(|it| it.partitions < topic.partitions);
            let chore = match (track.state, track.topic.clone()) {
                (State::New, Some(topic)) => Chore::Adopt(topic),
                (State::Mirrored, Some(topic))
                    if track.has_drifted || track.failure.is_some() || is_narrower(&topic) =>
                {
                    Chore::Align(topic)
                }
                _ if !is_expired(track) => continue,
                _ if self.mirror.has_unconfirmed_loss() => {
                    let why = "the source may have lost its data";
                    track.failure = Some((ProblemKind::Deleted, why.to_owned()));
                    continue;
                }
                _ => Chore::Prune(name.clone()),
            };
            (track.busy_until, track.has_drifted) = (Tick::MAX, false);
            assert!(self.chores.send(chore).is_ok(), "chores are done for as long as topics are compared");
        }
    }
}

/// Takes over what an earlier run has found out about a copy.
fn inherit(mirror: &Mirror<'_>, name: &str, track: &mut Track, copy: Option<&Stored>) {
    let problems = || copy.into_iter().flat_map(|copy| &copy.problems).filter(|it| it.topic == name);
    track.copy_id = copy.map(|copy| copy.id);
    // A copy that has replaced another topic still has the settings of that one.
    track.has_drifted |= copy.is_some_and(|copy| copy.round_ms.is_none());
    track.findings = Rc::new(Findings::of(problems()));
    track.absence = problems()
        .find(|it| matches!(it.kind, ProblemKind::Deleted | ProblemKind::Recreated))
        .map(|it| Absence::new(it.since_ms, now_ms()));
    let mut groups = mirror.differing_groups.borrow_mut();
    groups.retain(|it| it.topic != name);
    groups.extend(problems().filter(|it| it.kind == ProblemKind::Group).cloned());
    let is_doubtful = copy.is_some_and(|copy| copy.is_ours && copy.may_lack_tombstones);
    mirror.link.notes.tell(is_doubtful.then(|| tombstones::missed(name)));
}

fn update_lanes(
    mirror: &Mirror<'_>,
    track: &mut Track,
    topic: &Rc<Topic>,
    copy: &Stored,
    last_seen_ms: Option<i64>,
) {
    track.wider_since =
        (copy.partitions > topic.partitions).then(|| track.wider_since.unwrap_or_else(Instant::now));
    track.keep_lanes(topic.each_partition().count());
    for lane in &track.lanes {
        lane.topic.replace(topic.clone());
    }
    for index in (0..topic.partitions).skip(track.lanes.len()) {
        let lane = Lane::new(topic.clone(), index, track.findings.clone(), copy.round_ms);
        // A first copy began no later than its last report. So an old report shows that tombstones are at risk; a recent one shows nothing.
        let outdated_ms = last_seen_ms.filter(|ms| Some(*ms) < tombstones::deletions_remain_since_ms(topic));
        lane.log.complete_ms.update(|round_ms| round_ms.or(outdated_ms));
        track.lanes.push(Rc::new(lane));
        mirror.hurry.send_replace(());
    }
}

/// Names the topics that a waiting mirror selects, and the running one does not.
fn note_uncovered(mirror: &Mirror<'_>) {
    let tracks = mirror.tracks.borrow();
    let uncovered =
        tracks.iter().filter(|(_, it)| it.state == State::New && it.since.elapsed() >= ADOPTION_MAX);
    mirror.link.notes.tell(uncovered.map(|(name, _)| {
        Note::new(
            format!("topic {name}"),
            "it is not copied: this mirror is waiting, and the one that runs has made no copy of it",
            "restart the running mirror with a selection that includes the topic, or stop it so that this one takes over",
        )
    }));
}

fn note_of_waiting(is_waiting: bool) -> Note {
    let (problem, advice) = match is_waiting {
        true => (
            "it is copying selected topics, or has just stopped; this one waits, and takes over within five seconds after it stops",
            "`ottla health` on the target shows the age of the copy",
        ),
        false => {
            ("it no longer copies the selected topics, so this one has stopped waiting", "nothing to do")
        }
    };
    Note::new("another mirror", problem, advice)
}
