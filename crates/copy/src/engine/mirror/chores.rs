//! Changes the standby's topics, each on its own.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ottla_protocol::copies::ProblemKind;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep, timeout};

use super::differences::{self, Check};
use super::lane::Side;
use super::{Mirror, OUTAGE_PAUSE, access};
use crate::error::Error;
use crate::model::Topic;
use crate::report::Note;

const CHORES_AT_ONCE: usize = 16;
const CHORE_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const SETTINGS_INTERVAL: Duration = Duration::from_secs(9);

pub(super) enum Chore {
    Adopt(Rc<Topic>),
    Align(Rc<Topic>),
    Prune(String),
}

pub(super) async fn work(mirror: &Mirror<'_>, mut queued: UnboundedReceiver<Chore>) {
    let chores = stream::poll_fn(|context| queued.poll_recv(context));
    chores.for_each_concurrent(CHORES_AT_ONCE, |chore| attend(mirror, chore)).await;
}

async fn attend(mirror: &Mirror<'_>, chore: Chore) {
    let (name, kind) = match &chore {
        Chore::Adopt(topic) => (&topic.name, ProblemKind::Uncopied),
        Chore::Align(topic) => (&topic.name, ProblemKind::Settings),
        Chore::Prune(name) => (name, ProblemKind::Deleted),
    };
    if matches!(chore, Chore::Adopt(_)) {
        access::await_acls(mirror, name).await;
    }
    let failure = match timeout(CHORE_MAX, perform(mirror, &chore)).await {
        Ok(Ok(notes)) => {
            if let Some(track) = mirror.tracks.borrow_mut().get_mut(name) {
                let rejected =
                    notes.iter().filter(|note| note.rejected_setting.is_some() || note.kind.is_some());
                track.rejected_settings = rejected.cloned().map(Note::unmirrored).collect();
            }
            mirror.link.notes.tell(notes);
            None
        }
        Ok(Err(Error::TakenOver(_))) => None,
        Ok(Err(Error::Refused(why))) if kind == ProblemKind::Uncopied => Some((ProblemKind::Conflict, why)),
        Ok(Err(error)) => Some((kind, error.with_cause())),
        Err(_late) => Some((kind, "the request to the standby timed out".to_owned())),
    };
    if let Some(track) = mirror.tracks.borrow_mut().get_mut(name) {
        // Also after a success, which the broker that lists the topics may not know of yet.
        track.retry_at = Instant::now() + if failure.is_some() { RETRY_PAUSE } else { OUTAGE_PAUSE };
        (track.failure, track.busy_until) = (failure, mirror.tick());
    }
    mirror.topics_changed.notify_one();
}

/// Each chore checks again that it is wanted, since it may have waited for its turn.
async fn perform(mirror: &Mirror<'_>, chore: &Chore) -> Result<Vec<Note>, Error> {
    let is_gone = |name: &str| mirror.tracks.borrow().get(name).is_some_and(|track| track.state.is_gone());
    match chore {
        _ if mirror.is_waiting.get() => Ok(Vec::new()),
        Chore::Adopt(topic) if !mirror.is_promoted.get() => mirror.standby.adopt(topic).await,
        Chore::Align(topic) => mirror.standby.align(topic).await,
        Chore::Prune(name) if is_gone(name) && !mirror.has_unconfirmed_loss() => {
            mirror.standby.discard(name).await?;
            let problem = "its copy was pruned, since the source has deleted it";
            Ok(vec![Note::new(format!("topic {name}"), problem, "nothing to do")])
        }
        Chore::Adopt(_) | Chore::Prune(_) => Ok(Vec::new()),
    }
}

/// Finds the copies whose settings differ from the source's, whichever side has changed.
pub(super) async fn watch_settings(mirror: &Mirror<'_>) -> Infallible {
    loop {
        sleep(OUTAGE_PAUSE).await;
        let topics = mirror.mirrored();
        if topics.is_empty() {
            continue;
        }
        let drifted = mirror.standby.drifted(&topics.iter().map(|topic| &**topic).collect::<Vec<_>>()).await;
        let marked = drifted.map(|(names, notes)| {
            differences::record(mirror, Check::Settings, notes);
            let mut tracks = mirror.tracks.borrow_mut();
            for name in names {
                tracks.entry(name).and_modify(|track| track.has_drifted = true);
            }
        });
        mirror.tolerate("topic settings", marked).await;
        tokio::join!(weigh(mirror), sleep(SETTINGS_INTERVAL));
    }
}

/// Asks for the sizes of the logs that are far behind, for the estimate of the time left.
async fn weigh(mirror: &Mirror<'_>) {
    let mut lanes = mirror.lanes();
    lanes.retain(|lane| lane.has_backlog() && !lane.log.has_size());
    let mut topics: Vec<Rc<Topic>> = lanes.iter().map(|lane| lane.topic()).collect();
    topics.dedup();
    if topics.is_empty() {
        return;
    }
    let sizes = mirror.primary.sizes(&topics.into_iter().map(Rc::unwrap_or_clone).collect::<Vec<_>>()).await;
    for lane in lanes {
        let size = sizes.get(&lane.topic().name).and_then(|sizes| sizes.get(lane.index as usize));
        if let (Some(size), Some(sight)) = (size, lane.sight(Side::Source)) {
            lane.log.weigh(&sight.bounds, *size);
        }
    }
}
