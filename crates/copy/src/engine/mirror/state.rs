//! The state of each topic. It follows from what the two clusters have now, so that it is the same after a restart.

use std::rc::Rc;
use std::time::Duration;

use ottla_client_sdk::Uuid;
use ottla_protocol::copies::ProblemKind;
use tokio::time::Instant;

use super::Tick;
use super::absence::Absence;
use super::lane::{Findings, Lane};
use crate::model::Topic;
use crate::report::{Note, TopicSummary};

/// For this long, a topic or a partition may only be unknown to the broker that was asked.
pub(super) const METADATA_LAG_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Its copy has to be created, or an empty topic to be claimed.
    New,
    /// Its partitions are being copied. Each of them may be offline or diverged.
    Mirrored,
    /// The source does not let the mirror describe it.
    Unreadable,
    Deleted,
    /// The old copy stays, since it may be the rescue from a mistake.
    Recreated,
    /// For this reason.
    Conflict(&'static str),
    /// Another run is working on it.
    Taken,
    /// It gets no copy, since other topics were promoted.
    Spared,
    /// Another run has opened it, or is about to.
    Finished,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnSource {
    Missing,
    Unreadable,
    /// The topic that the standby has a copy of.
    Original,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnStandby {
    /// No topic, or one that is not a copy.
    NoCopy,
    /// A copy from another cluster.
    Foreign,
    Cut,
    Sealed,
    Taken,
    Ours,
    Finished,
}

impl State {
    /// The table of transitions. `None` for a topic that does not concern the mirror.
    pub(super) fn of(source: OnSource, standby: OnStandby, is_promoted: bool) -> Option<State> {
        use OnSource::{Missing, Original, Other, Unreadable};
        use OnStandby::{Cut, Finished, Foreign, NoCopy, Ours, Sealed, Taken};

        Some(match (source, standby) {
            (Original, Ours) => State::Mirrored,
            (Missing, Ours) => State::Deleted,
            (Other, Ours) => State::Recreated,
            (_, Taken) => State::Taken,
            (Missing, NoCopy | Foreign | Cut | Sealed | Finished) => return None,
            (Original | Unreadable, Finished) => State::Finished,
            (_, NoCopy | Foreign | Finished) if is_promoted => State::Spared,
            (Unreadable, Ours | NoCopy) => State::Unreadable,
            (Original | Other, NoCopy) => State::New,
            (Other, Finished) => {
                State::Conflict("the standby has a finished copy of an earlier topic of this name")
            }
            (_, Foreign) => State::Conflict(
                "the standby's topic is a copy from another cluster, so check the mirror's --from first; \
                 after a failover, restart the mirror with --failback DIR",
            ),
            (_, Cut) => State::Conflict(
                "a migration was interrupted while finishing it, and has to be repeated without --follow",
            ),
            (_, Sealed) => {
                State::Conflict("a failback was started for it, and has to be repeated with --failback")
            }
        })
    }

    /// Whether the source no longer has the topic that was copied.
    pub(super) fn is_gone(self) -> bool {
        matches!(self, State::Deleted | State::Recreated)
    }
}

/// What the mirror knows of one topic.
pub(super) struct Track {
    pub state: State,
    pub since: Instant,
    /// When the first listing with it was asked for.
    pub listed: Tick,
    /// As the source has last described it.
    pub topic: Option<Rc<Topic>>,
    pub copy_id: Option<Uuid>,
    /// One for each partition while it is mirrored.
    pub lanes: Vec<Rc<Lane>>,
    pub findings: Rc<Findings>,
    /// Whether no round can be complete, whatever the lanes have copied.
    pub holds_offsets: bool,
    /// Set while the source lacks the topic that was copied.
    pub absence: Option<Absence>,
    /// Since when the copy has more partitions than the source.
    pub wider_since: Option<Instant>,
    pub has_drifted: bool,
    /// The settings that the standby refused when the copy was last aligned.
    pub rejected_settings: Vec<Note>,
    /// Why a round has been waiting for it.
    pub lagging: Option<&'static str>,
    /// Why its last chore has failed.
    pub failure: Option<(ProblemKind, String)>,
    pub retry_at: Instant,
    /// When its last chore has ended; `Tick::MAX` during one. What the standby has said before that is outdated.
    pub busy_until: Tick,
    was_mirrored: bool,
    copied_offsets: u64,
    copied_bytes: u64,
}

impl Track {
    pub(super) fn new(state: State, listed: Tick) -> Self {
        Self {
            state,
            since: Instant::now(),
            listed,
            topic: None,
            copy_id: None,
            lanes: Vec::new(),
            findings: Rc::default(),
            holds_offsets: true,
            absence: None,
            wider_since: None,
            has_drifted: false,
            rejected_settings: Vec::new(),
            lagging: None,
            failure: None,
            retry_at: Instant::now(),
            busy_until: 0,
            was_mirrored: false,
            copied_offsets: 0,
            copied_bytes: 0,
        }
    }

    pub(super) fn enter(&mut self, state: State) {
        self.keep_lanes(0);
        (self.state, self.since, self.retry_at) = (state, Instant::now(), Instant::now());
        (self.failure, self.lagging, self.wider_since) = (None, None, None);
        self.rejected_settings.clear();
    }

    /// Stops the lanes after the first `count`.
    pub(super) fn keep_lanes(&mut self, count: usize) {
        for lane in self.lanes.drain(count.min(self.lanes.len())..) {
            lane.is_stopped.set(true);
            self.was_mirrored = true;
            self.copied_offsets += lane.log.copied_offsets.get();
            self.copied_bytes += lane.log.copied_bytes.get();
        }
    }

    pub(super) fn summary(mut self, name: String) -> Option<TopicSummary> {
        self.keep_lanes(0);
        (self.was_mirrored || self.state == State::Finished).then_some(TopicSummary {
            name,
            partitions: self.topic?.partitions,
            offsets: self.copied_offsets,
            bytes: self.copied_bytes,
            was_finished: !self.was_mirrored,
        })
    }
}
