//! Hands the leadership of the quorum over to another voter.
//!
//! The library cannot cancel a transfer: the leader sends no more heartbeats, so that the others elect a new
//! one even if the chosen voter declines. If its successor cannot reach the former leader, the library there
//! keeps reporting it as the leader. [`Handover::has_yielded`] is then the only sign that it is not.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use ottla_controller::Voters;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::disk::DiskHandle;
use super::local_node::LocalNode;
use super::reconciler::silence;
use super::{Raft, TypeConfig, VoterId, leader};
use crate::limits::{
    DISK_STALL_MAX, HANDOVER_PAUSE_MAX, HANDOVER_PAUSE_MIN, HANDOVERS_PER_PAUSE_MAX, NODE_LIVES, TRANSFER_MAX,
};
use crate::links::Traffic;

/// This node's part in transfers of the leadership.
#[derive(Default)]
pub(crate) struct Handover {
    /// The term whose leadership this node has given up, until its driver has seen a later one.
    yielded: watch::Sender<Option<i32>>,
    /// The term and `node.id` of the last other leader that handed over. The lock is only held briefly.
    predecessor: Mutex<Option<(i32, i32)>>,
    /// The pause after this node's last handover for a fault. The lock is only held briefly.
    pause: Mutex<Option<Pause>>,
    /// Notified when the broker in this process has a fatal error.
    pub(crate) broker_failed: Notify,
}

/// Without a pause between handovers, the leadership would move in circles if all nodes had the same fault.
#[derive(Clone, Copy)]
struct Pause {
    began: Instant,
    length: Duration,
    /// The first one, and those for a known gain since.
    handovers: u32,
}

impl Handover {
    pub(super) fn note_yielded(&self, term: i32) {
        self.yielded.send_replace(Some(term));
    }

    /// The driver is running, and knows this term.
    pub(crate) fn note_term(&self, term: i32) {
        self.yielded.send_if_modified(|yielded| yielded.take_if(|it| *it < term).is_some());
    }

    /// Whether requests have to bypass this node's driver, which may be waiting for its disk.
    pub(crate) fn has_yielded(&self) -> bool {
        self.yielded.borrow().is_some()
    }

    /// Waits until [`Self::has_yielded`]. Cancel-safe.
    pub(crate) async fn yielded(&self) {
        // `self` keeps the sender alive.
        self.yielded.subscribe().wait_for(Option::is_some).await.ok();
    }

    /// The number of handovers in the present pause; 0 if there is no pause.
    fn recent_handovers(&self) -> u32 {
        let pause = *self.pause.lock().unwrap_or_else(PoisonError::into_inner);
        pause.filter(|it| it.began.elapsed() < it.length).map_or(0, |it| it.handovers)
    }

    /// Begins a pause, unless one is running. It is twice as long as the last one if that has just ended.
    fn count_handover(&self) {
        let mut last = self.pause.lock().unwrap_or_else(PoisonError::into_inner);
        let new = |length: Duration| Pause { began: Instant::now(), length, handovers: 1 };
        *last = Some(match *last {
            Some(it) if it.began.elapsed() < it.length => Pause { handovers: it.handovers + 1, ..it },
            Some(it) if it.began.elapsed() < 2 * it.length => new((2 * it.length).min(HANDOVER_PAUSE_MAX)),
            Some(_) | None => new(HANDOVER_PAUSE_MIN),
        });
    }

    pub(crate) fn note_predecessor(&self, term: i32, id: i32) {
        *self.predecessor.lock().unwrap_or_else(PoisonError::into_inner) = Some((term, id));
    }

    /// The leader whose handover has begun `term`.
    pub(crate) fn predecessor(&self, term: i32) -> Option<i32> {
        let predecessor = *self.predecessor.lock().unwrap_or_else(PoisonError::into_inner);
        predecessor.filter(|(led, _)| *led == term - 1).map(|(_, id)| id)
    }
}

/// Hands over whenever this node leads, but is found faulty. It runs beside the driver, which such faults block.
pub(crate) async fn hand_over_when_faulty(
    local_node: Arc<LocalNode>,
    disk: DiskHandle,
) -> std::convert::Infallible {
    loop {
        let stalled = async {
            while local_node.handover.recent_handovers() > 0 {
                sleep(NODE_LIVES).await;
            }
            tokio::select! {
                () = disk.hangs(DISK_STALL_MAX) => "the disk of its metadata log is stalled",
                () = entries_stall(&local_node) => "its entries do not reach a majority of the voters",
            }
        };
        // All branches are cancel-safe.
        let why = tokio::select! {
            why = stalled => why,
            () = local_node.handover.broker_failed.notified() => "the broker in its process has failed",
        };
        hand_over(&local_node, &electable(&local_node), why).await;
    }
}

/// Another voter may have space for the request that this leader cannot write. Returns whether one leads now.
pub(crate) async fn hand_over_when_full(local_node: &LocalNode) -> bool {
    local_node.handover.recent_handovers() == 0
        && hand_over(local_node, &electable(local_node), "the disk of its metadata log is full").await
}

/// Completes when so many voters accept connections but no entries that nothing can be committed.
async fn entries_stall(local_node: &LocalNode) {
    loop {
        sleep(NODE_LIVES / 2).await;
        let (stalled, members) = (local_node.links.broken_for(Traffic::Metadata), local_node.view().members);
        let count = members.voter_ids().filter(|it| stalled.iter().any(|link| link.node_id == it.id)).count();
        if 2 * count >= members.voter_ids().count() {
            return;
        }
    }
}

/// The other voters. There are none unless this node leads and may hand over.
pub(crate) fn voters(local_node: &LocalNode) -> Voters {
    let me = local_node.me;
    let recent = local_node.handover.recent_handovers();
    let raft =
        local_node.raft().filter(|_| !local_node.handover.has_yielded() && recent < HANDOVERS_PER_PAUSE_MAX);
    let mut voters = Voters { me: me.id, may_assume_links: recent == 0, ..Voters::default() };
    if let Some(raft) = raft {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let silence = silence(&metrics);
        for voter in
            metrics.membership_config.voter_ids().filter(|it| *it != me && leader(&metrics) == Some(me))
        {
            let responds = silence.get(&voter).is_some_and(|ago| *ago < NODE_LIVES);
            if responds { &mut voters.responding } else { &mut voters.unresponsive }.push(voter.id);
        }
    }
    voters
}

/// The voters that could take over from this node.
fn electable(local_node: &LocalNode) -> Vec<i32> {
    voters(local_node).electable(|_, _| false)
}

/// Hands over to one of `successors`, if there are any. Returns whether another node leads now.
pub(crate) async fn hand_over(local_node: &LocalNode, successors: &[i32], why: &str) -> bool {
    let Some(raft) = local_node.raft().filter(|_| !successors.is_empty()) else { return false };
    tracing::warn!("this node hands over the leadership of the metadata quorum: {why}");
    local_node.handover.count_handover();
    let members = local_node.view().members;
    let others: Vec<i32> =
        members.voter_ids().map(|it| it.id).filter(|id| !successors.contains(id)).collect();
    transfer_leadership(&raft, local_node.me, &others).await
}

/// Hands over leadership to the most advanced voter, so that no election timeout has to pass. Returns whether another node leads now.
/// The nodes in `excluded` are no candidates.
pub(super) async fn transfer_leadership(raft: &Raft, me: VoterId, excluded: &[i32]) -> bool {
    let metrics = raft.metrics().borrow_watched().clone();
    if leader(&metrics) != Some(me) {
        return false;
    }
    let silence = silence(&metrics);
    let lives = |id: &VoterId| silence.get(id).is_some_and(|ago| *ago < NODE_LIVES);
    let voters: BTreeSet<_> = metrics.membership_config.voter_ids().collect();
    let others = metrics.replication.iter().flatten();
    let others =
        others.filter(|(id, _)| **id != me && voters.contains(id) && lives(id) && !excluded.contains(&id.id));
    let others: Vec<_> = others.map(|(id, matching)| (*id, matching.map(|last| last.index))).collect();
    let most = others.iter().map(|(_, matching)| *matching).max();
    let best = || others.iter().filter(|(_, matching)| Some(*matching) == most).map(|(id, _)| *id);
    // Candidates are taken in order of their ids, starting after this node: if one node after the other hands over, each gets its turn.
    let Some(next) = best().find(|id| *id > me).or_else(|| best().next()) else { return false };
    if raft.trigger().transfer_leader(next).await.is_err() {
        return false;
    }
    let other = |metrics: &RaftMetrics<TypeConfig>| metrics.current_leader.is_some_and(|leader| leader != me);
    let taken_over = raft.wait(Some(TRANSFER_MAX)).metrics(other, "another leads").await;
    match &taken_over {
        Ok(_) => tracing::info!(to = %next, "transferred the leadership of the metadata quorum"),
        // A node learns of its successor only after it has synced its vote, which takes long on a slow disk.
        Err(_) => tracing::info!(
            to = %next,
            "asked another coordinator to lead the metadata quorum, but its election is not confirmed yet; `ottla cluster quorum` shows the leader"
        ),
    }
    taken_over.is_ok()
}
