//! A mirror keeps a standby equal to its source, and reports where it is not.
//!
//! It consists of loops that share their state in one task. None of them waits for a topic on behalf of another, except for `rounds`.
//!
//! * `topics` compares the topics of both sides, gives each its `state`, and stores the `problems`. It leaves alone what `rivals` hold.
//! * `chores` creates, aligns and prunes copies, unless `loss` suspects that the source has lost its data.
//! * `access` copies the ACLs. What it and the other loops cannot copy becomes one of the `differences`.
//! * `watching` asks each leader on both sides for the bounds of its partitions, each of which has a `lane`.
//! * `records` verifies the `seam` of a lane, and copies what is missing.
//! * `rounds` stores the groups' offsets when all records before them have arrived, and `groups` compares them.

mod absence;
mod access;
mod chores;
mod differences;
pub(crate) mod ends;
mod groups;
mod lane;
mod loss;
mod problems;
mod records;
mod rivals;
mod rounds;
mod seam;
mod state;
mod topics;
mod watching;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ottla_client_sdk::ErrorCode;
use ottla_protocol::copies::Problem;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use self::differences::Differences;
use self::ends::{Copies, Listing, Primary, Stage, Standby};
use self::lane::{Lane, Side};
use self::state::{State, Track};
use super::Link;
use super::ledger::Ledger;
use crate::error::Error;
use crate::model::{Catalog, Topic};
use crate::options::{Following, Mode, Options};
use crate::report::{Note, Observer, Summary};

/// The longest pause of a loop that polls. A round that begins ends it earlier.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);
/// How long the start waits for a step that a single broker can hold up.
const START_WAIT_MAX: Duration = Duration::from_secs(5);

/// Work that fails with retriable errors for this long is reported as a problem.
const FAILURE_GRACE: Duration = Duration::from_secs(30);

/// Orders events of one run, also those at the same instant.
type Tick = u64;

struct Listed {
    listing: Listing,
    asked: Tick,
    answered: Instant,
}

struct Mirror<'a> {
    link: Link<'a>,
    primary: &'a dyn Primary,
    standby: &'a dyn Standby,
    options: &'a Options,
    following: Following,
    clock: Cell<Tick>,
    listed: RefCell<Rc<Listed>>,
    tracks: RefCell<BTreeMap<String, Track>>,
    /// When the listing was asked for that the tracks reflect.
    reconciled: Cell<Tick>,
    /// What was found before this is stored on the standby.
    reported: Cell<Tick>,
    /// Whether another mirror does the work.
    is_waiting: Cell<bool>,
    /// Whether clients use the standby in place of this source, which may then be an old primary that has returned.
    is_promoted: Cell<bool>,
    differing_groups: RefCell<Vec<Problem>>,
    /// Selected topics that the source's user may not describe.
    hidden: RefCell<Vec<String>>,
    differences: RefCell<Differences>,
    /// When the last finished attempt to copy the ACLs began.
    access_copied: watch::Sender<Tick>,
    access_due: Notify,
    summary: RefCell<Summary>,
    /// Makes the loops that poll do so at once.
    hurry: watch::Sender<()>,
    topics_changed: Notify,
    lanes_changed: Notify,
}

/// Ends when other runs have finished or promoted all topics.
pub(crate) async fn run(
    primary: &dyn Primary,
    standby: &dyn Standby,
    following: Following,
    options: &Options,
    observer: &dyn Observer,
) -> Result<Summary, Error> {
    let listed = Listed { listing: primary.list(&[]).await?, asked: 0, answered: Instant::now() };
    let mirror = Mirror {
        link: Link::new(primary, standby, options, observer),
        primary,
        standby,
        options,
        following,
        clock: Cell::new(0),
        listed: RefCell::new(Rc::new(listed)),
        tracks: RefCell::default(),
        reconciled: Cell::new(0),
        reported: Cell::new(0),
        is_waiting: Cell::new(false),
        is_promoted: Cell::new(false),
        differing_groups: RefCell::default(),
        hidden: RefCell::default(),
        differences: RefCell::default(),
        access_copied: watch::Sender::new(0),
        access_due: Notify::new(),
        summary: RefCell::default(),
        hurry: watch::Sender::new(()),
        topics_changed: Notify::new(),
        lanes_changed: Notify::new(),
    };
    mirror.link.notes.needless.replace(standby.needless_note().await);
    mirror.start().await?;
    // It holds at most one chore for each topic.
    let (chores, queued) = mpsc::unbounded_channel();
    // None is polled again after one has ended.
    tokio::select! {
        ended = topics::reconcile(&mirror, &chores) => ended?,
        error = topics::keep_listing(&mirror) => return Err(error),
        () = chores::work(&mirror, queued) => unreachable!("the sender outlives it"),
        never = chores::watch_settings(&mirror) => match never {},
        never = access::keep_copying(&mirror) => match never {},
        never = watching::watch(&mirror, Side::Source) => match never {},
        never = watching::watch(&mirror, Side::Standby) => match never {},
        never = records::keep_copying(&mirror) => match never {},
        never = rounds::keep_completing(&mirror) => match never {},
        never = mirror.link.meter.keep_reporting() => match never {},
    }
    mirror.link.meter.report();
    let topics = mirror.tracks.take().into_iter().filter_map(|(name, track)| track.summary(name)).collect();
    Ok(Summary { topics, notes: mirror.link.notes.all(), ..mirror.summary.take() })
}

impl Mirror<'_> {
    async fn start(&self) -> Result<(), Error> {
        let (listed, copies) = (self.listed(), self.standby.copies().await?);
        topics::refuse_one_cluster(&listed.listing, &copies)?;
        refuse_unrelated(self.standby, &listed.listing, &copies).await?;
        topics::notice_promotion(self, &listed.listing, &copies);
        let is_opened = |topic: &&Rc<Topic>| {
            copies.get(&topic.name).is_some_and(|it| it.stage == Stage::Opened && it.origin == topic.origin)
        };
        let opened = listed.listing.topics.values().flatten().filter(is_opened);
        let topics: Vec<Topic> = opened.map(|topic| Topic::clone(topic)).collect();
        if !topics.is_empty() {
            // Only for the notes on finished topics that the source has continued. One that is offline gets none.
            let catalog =
                Catalog { cluster_id: listed.listing.cluster_id.clone(), topics, ..Catalog::default() };
            drop(timeout(START_WAIT_MAX, Ledger::new(Mode::Follow, true).admit(&self.link, catalog)).await);
        }
        // Before any record becomes readable. After a timeout, `access::keep_copying` makes up for it.
        match timeout(START_WAIT_MAX, access::copy(self)).await {
            Ok(Err(error)) => self.ride_out(error).await,
            Ok(Ok(())) | Err(_) => Ok(()),
        }
    }

    fn tick(&self) -> Tick {
        self.clock.update(|now| now + 1);
        self.clock.get()
    }

    fn has_unconfirmed_loss(&self) -> bool {
        self.differences.borrow().decisions.has_unconfirmed_loss()
    }

    fn listed(&self) -> Rc<Listed> {
        self.listed.borrow().clone()
    }

    fn lanes(&self) -> Vec<Rc<Lane>> {
        self.tracks.borrow().values().flat_map(|track| track.lanes.iter().cloned()).collect()
    }

    fn mirrored(&self) -> Vec<Rc<Topic>> {
        let tracks = self.tracks.borrow();
        tracks
            .values()
            .filter(|track| track.state == State::Mirrored)
            .filter_map(|track| track.topic.clone())
            .collect()
    }

    /// Pauses after an error that may pass by itself, and returns any other.
    async fn ride_out(&self, error: Error) -> Result<(), Error> {
        let (side, cause) = match &error {
            // The next comparison of the topics shows what has happened.
            Error::TakenOver(_) | Error::Replaced(_) => ("", None),
            Error::Target(cause) if cause.code() == Some(ErrorCode::UnknownTopicId) => ("", None),
            Error::Source(cause) if cause.is_retriable() => ("the source", Some(cause)),
            Error::Target(cause) if cause.is_retriable() => ("the target", Some(cause)),
            _ => return Err(error),
        };
        let advice = "mirroring resumes when it responds again; until then the lag is not up to date";
        self.link.notes.tell(cause.map(|cause| Note::new(side, cause.to_string(), advice)));
        sleep(if cause.is_some() { OUTAGE_PAUSE } else { POLL_INTERVAL }).await;
        Ok(())
    }

    /// For work whose failure must not stop the records.
    async fn tolerate(&self, subject: &str, result: Result<(), Error>) {
        let Err(error) = result else { return self.differences.borrow_mut().recover(subject) };
        let advice = "remove the cause; the mirror keeps retrying, and copies records meanwhile";
        let note = Note::new(subject, error.with_cause(), advice);
        if self.ride_out(error).await.is_ok() {
            self.differences.borrow_mut().fail(note, FAILURE_GRACE);
        } else {
            self.differences.borrow_mut().fail(note.clone(), Duration::ZERO);
            self.link.notes.tell([note]);
            sleep(OUTAGE_PAUSE).await;
        }
    }
}

/// Fails if a mirror would refuse to start. Changes nothing.
pub(crate) async fn check_start(primary: &dyn Primary, standby: &dyn Standby) -> Result<(), Error> {
    let (listing, copies) = (primary.list(&[]).await?, standby.copies().await?);
    topics::refuse_one_cluster(&listing, &copies)?;
    refuse_unrelated(standby, &listing, &copies).await
}

/// Fails if the target has no copy of this source, and none can be made. An address or a user is probably wrong then.
async fn refuse_unrelated(standby: &dyn Standby, listing: &Listing, copies: &Copies) -> Result<(), Error> {
    if copies.values().any(|copy| copy.stage != Stage::Plain && copy.cluster_id == listing.cluster_id) {
        return Ok(());
    }
    let mut refusal = None;
    for (name, topic) in &listing.topics {
        let error = match topic {
            Err(why) => Error::Refused(format!("topic {name}: {why}")),
            Ok(_) if !copies.contains_key(name) => return Ok(()),
            Ok(topic) => {
                let catalog = Catalog { topics: vec![Topic::clone(topic)], ..Catalog::default() };
                let Err(error @ Error::Refused(_)) = standby.inspect(&catalog).await else {
                    return Ok(());
                };
                error
            }
        };
        refusal.get_or_insert(error);
    }
    refusal.map_or(Ok(()), Err)
}

/// Waits until it is time to poll again.
async fn pause(hurry: &mut watch::Receiver<()>) {
    // Either outcome means that it is time.
    timeout(POLL_INTERVAL, hurry.changed()).await.ok();
}

/// Keeps a large cluster from being busy with the mirror's questions: a slow one is followed by a pause of the same length.
async fn rest_after(began: Instant) {
    if began.elapsed() > POLL_INTERVAL / 2 {
        sleep(began.elapsed().min(OUTAGE_PAUSE)).await;
    }
}
