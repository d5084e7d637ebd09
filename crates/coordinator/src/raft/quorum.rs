//! This node as a member of the quorum: the interface of consensus for the rest of the crate.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::Oneshot;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::{ClientWriteError, Fatal};
use openraft::impls::OneshotResponder;
use openraft::network::NetSnapshot;
use openraft::raft::ClientWriteResult;
use openraft::{ChangeMembers, Instant, RaftMetrics, RaftNetworkFactory, ServerState};
use ottla_cluster::image::MetadataImage;
use ottla_storage::log::LogError;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::disk::{Disk, DiskHandle, DiskRequest, StartDisk};
use super::handover::transfer_leadership;
use super::log_store::LogStore;
use super::plan::MembershipChange;
use super::reconciler::silence;
use super::state_machine::{SnapshotStore, StateMachine};
use super::{EntryId, Raft, TypeConfig, VoterId, alias, config, is_alone, leader, to_i64};
use crate::entry::{EntryKind, LogEntry};
use crate::error::{OpenError, RequestError};
use crate::feed::{FeedEntry, FeedError};
use crate::limits::{COMMIT_MAX, DISK_HANG_MAX, QUORUM_CHANGE_MAX, STOP_WAITS_MAX, TRANSFER_MAX};

/// How long a quorum of one may take to elect its leader, which needs a few syncs.
const LEAD_DEADLINE: Duration = Duration::from_secs(60);

/// A leader that has had no answer from a majority for this long decides nothing any more.
const MAJORITY_LOST: Duration = Duration::from_millis(2 * crate::limits::ELECTION_TIMEOUT_MS_MAX);
/// Interval between checks for a majority.
const MAJORITY_LOOK: Duration = Duration::from_millis(crate::limits::HEARTBEAT_MS);

/// The state that was read from a node's disk.
pub(crate) struct RecoveredState {
    pub(crate) me: VoterId,
    pub(crate) cluster_id: String,
    pub(crate) disk: Disk,
    pub(crate) state_machine: StateMachine,
    /// The last entry known to be committed. All entries up to it have been applied.
    pub(crate) committed: Option<EntryId>,
    /// Whether this start has founded the cluster.
    pub(crate) is_founding: bool,
}

/// A member of the quorum.
pub(crate) struct Quorum {
    me: VoterId,
    pub(crate) raft: Raft,
    pub(crate) disk: DiskHandle,
    /// `None` when the disk has no thread of its own.
    disk_thread: Option<JoinHandle<()>>,
    snapshot_store: Arc<SnapshotStore>,
    /// The last entry in the log when this node started.
    last_at_start: Option<EntryId>,
    snapshot_task: SnapshotTask,
    /// Cancelled when the node has to stop. Operations in progress then have a short time to finish.
    stop: CancellationToken,
    /// Whether that time is over.
    stop_expired: AtomicBool,
    /// The pending answer to an abandoned proposal. The lock is only held briefly.
    open_proposal: Mutex<Option<oneshot::Receiver<ClientWriteResult<TypeConfig>>>>,
}

/// Notifies of changes of leadership.
pub(crate) struct LeadershipChanges {
    server: alias::WatchReceiverOf<TypeConfig, openraft::metrics::RaftServerMetrics<TypeConfig>>,
    all: alias::WatchReceiverOf<TypeConfig, openraft::metrics::RaftMetrics<TypeConfig>>,
    /// Whether the library has ended, so that there are no further changes.
    pub(crate) ended: bool,
}

impl LeadershipChanges {
    /// Waits for the next change. A leader only needs changes of leadership, other nodes all of the library's metrics. Cancel-safe.
    pub(crate) async fn wait(&mut self, leads: bool) {
        self.ended =
            if leads { self.server.changed().await.is_err() } else { self.all.changed().await.is_err() };
    }
}

/// The task that makes snapshots.
struct SnapshotTask {
    stop: Arc<Notify>,
    task: tokio::task::JoinHandle<()>,
}

impl Quorum {
    /// Joins the quorum, whose other nodes are reached through `network`. A node that is alone in its quorum leads when this returns.
    pub(crate) async fn start<N>(
        recovered: RecoveredState,
        network: N,
        start_disk: StartDisk,
    ) -> Result<Self, OpenError>
    where
        N: RaftNetworkFactory<TypeConfig>,
        N::Network: NetSnapshot<TypeConfig, SnapshotData = MetadataImage>,
    {
        let RecoveredState { me, cluster_id, disk, mut state_machine, committed, is_founding } = recovered;
        state_machine.note_growth();
        let (disk, disk_thread) = start_disk(disk)?;
        let alone = is_alone(state_machine.applied.membership.membership(), me);
        // Any other leader has to be elected again. If its log has lost entries, it would write different ones with the same ids.
        let may_resume = is_founding || state_machine.applied.membership.voter_ids().eq([me]);
        let snapshot_store = state_machine.snapshot_store.clone();
        let kept_entries = state_machine.limits.kept_entries;
        let store = LogStore { disk: disk.clone(), committed };
        let last_at_start = disk.view().last;
        let refused = |error: Fatal<TypeConfig>| OpenError::Raft(error.to_string());
        let raft =
            Raft::new(me, config(&cluster_id, kept_entries, may_resume), network, store, state_machine)
                .await
                .map_err(refused)?;
        if alone {
            if !raft.is_leader() {
                raft.trigger().elect(false).await.map_err(refused)?;
            }
            let wait = raft.wait(Some(LEAD_DEADLINE));
            let leading = wait.state(ServerState::Leader, "a quorum of one").await;
            leading.map_err(|error| OpenError::Raft(error.to_string()))?;
        } else {
            raft.runtime_config().tick(true);
        }
        let stop = Arc::new(Notify::new());
        let task = tokio::spawn(make_snapshots(raft.clone(), snapshot_store.clone(), stop.clone()));
        Ok(Self {
            me,
            raft,
            disk,
            disk_thread,
            snapshot_store,
            last_at_start,
            snapshot_task: SnapshotTask { stop, task },
            stop: CancellationToken::new(),
            stop_expired: AtomicBool::new(false),
            open_proposal: Mutex::new(None),
        })
    }

    /// Makes operations that wait for a majority give up soon after this token is cancelled.
    pub(crate) fn stop_with(mut self, stop: CancellationToken) -> Self {
        self.stop = stop;
        self
    }

    /// Waits for a result that needs a majority; `None` when the node has to stop before it comes.
    async fn until_stopped<T>(&self, agreed: impl Future<Output = T>) -> Option<T> {
        let over = async {
            self.stop.cancelled().await;
            if !self.stop_expired.load(Ordering::Relaxed) {
                tokio::time::sleep(STOP_WAITS_MAX).await;
            }
            self.stop_expired.store(true, Ordering::Relaxed);
        };
        // Dropping either future loses nothing, since the node stops.
        tokio::select! {
            biased;
            agreed = agreed => Some(agreed),
            () = over => None,
        }
    }

    /// Why nothing can be decided or applied any more. The node then has to be restarted.
    pub(crate) fn fenced(&self) -> Option<String> {
        let fenced = self.disk.view().fenced.clone();
        fenced.or_else(|| self.snapshot_store.failure()).or_else(|| {
            // The library ends with any disk error, including read errors.
            let state = self.raft.metrics().borrow_watched().running_state.clone();
            state.err().map(|error| error.to_string())
        })
    }

    /// The term in which this node leads; `None` if it does not lead, or has not yet applied the entries that were in its log before.
    /// Entries of earlier leaders precede the first one of its own term. But a restarted leader may continue in its old term: then its
    /// own entries from before the restart may not have been applied yet. The library reports a leader earlier. Deciding on that image
    /// could create a topic twice, which no node can apply: the quorum would be stopped for good.
    pub(crate) fn term_led(&self) -> Option<i32> {
        let term = self.raft.as_leader().ok()?.term();
        let applied = self.raft.metrics().borrow_watched().last_applied?;
        (applied.committed_leader_id().term == term && Some(applied) >= self.last_at_start).then_some(term)
    }

    /// Whether this node leads, and a majority has answered it recently. A single voter is its own majority. A leader without a majority
    /// may have been replaced without having been notified.
    pub(crate) fn has_majority(&self) -> bool {
        has_majority(&self.raft)
    }

    /// Waits until this node has lost its majority.
    pub(crate) async fn majority_lost(&self) {
        while self.has_majority() {
            tokio::time::sleep(MAJORITY_LOOK).await;
        }
    }

    /// Whether the outcome of the last proposal is known, and all entries of the log are committed and applied. An abandoned proposal may
    /// not be in the log yet, and still be appended later by the library.
    pub(crate) fn is_settled(&self) -> bool {
        {
            let mut open_proposal = self.open_proposal.lock().unwrap_or_else(PoisonError::into_inner);
            if open_proposal
                .as_mut()
                .is_some_and(|answer| matches!(answer.try_recv(), Err(TryRecvError::Empty)))
            {
                return false;
            }
            *open_proposal = None;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.last_log_index == metrics.last_applied.map(|last| last.index)
    }

    /// The ids of quorum nodes that this leader has not heard from in its term.
    pub(crate) fn unheard(&self) -> BTreeSet<i32> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = silence(&metrics);
        let nodes = metrics.membership_config.nodes().map(|(id, _)| *id);
        silent_nodes(nodes, |id| *id == self.me || heard.contains_key(id))
    }

    /// Sends heartbeats to the other nodes now.
    pub(crate) async fn send_heartbeats(&self) {
        // If the library has ended, the driver notices that in its next round.
        self.raft.trigger().heartbeat().await.ok();
    }

    /// Notifies of changes that affect leadership.
    pub(crate) fn changes(&self) -> LeadershipChanges {
        LeadershipChanges { server: self.raft.server_metrics(), all: self.raft.metrics(), ended: false }
    }

    /// Proposes an entry, which is expected to get `index`, and waits until it is committed and applied. Returns its actual index. The
    /// entry is written before it is proposed, so that a full disk refuses it before any other node has received it.
    ///
    /// # Errors
    /// When the entry is not known to be committed. Only one proposal may be in progress.
    pub(crate) async fn propose(
        &self,
        term: i32,
        index: i64,
        records: Vec<Bytes>,
        frees_space: bool,
    ) -> Result<i64, RequestError> {
        let kind = EntryKind::Records(records.clone());
        let entry = LogEntry { index, term, node_id: self.me.id, kind };
        let staged = self.disk.ask(|reply| DiskRequest::Stage(entry, frees_space, reply)).await;
        match staged.map_err(|error| self.why(&error))? {
            Ok(()) => {}
            Err(LogError::NoSpace) => return Err(RequestError::NoSpace),
            Err(error) if self.fenced().is_none() => return Err(RequestError::Unwritable(error.to_string())),
            Err(error) => return Err(self.why(&error)),
        }
        let (reply, mut answer) = alias::OneshotOf::<TypeConfig>::channel::<ClientWriteResult<TypeConfig>>();
        let request =
            self.raft.write(super::EntryRecords { records }).responder(OneshotResponder::new(reply));
        request.with_leader(term).await.map_err(|error| self.why(&error))?;
        // The library drops the sender when it ends.
        let agreed = tokio::select! {
            biased;
            agreed = self.until_stopped(&mut answer) => agreed,
            () = self.majority_lost() => None,
            // There is a live majority, but its disks have no space for the entry.
            () = tokio::time::sleep(COMMIT_MAX) => None,
        };
        let Some(agreed) = agreed else {
            *self.open_proposal.lock().unwrap_or_else(PoisonError::into_inner) = Some(answer);
            return Err(RequestError::LeadershipLost);
        };
        let written = agreed.map_err(|_| self.why(&"the metadata quorum has ended"))?;
        match written {
            Ok(response) => Ok(to_i64(response.log_id.index)),
            Err(ClientWriteError::ForwardToLeader(_)) => Err(RequestError::NotLeader),
            Err(ClientWriteError::LogEntryDiscarded(_)) => Err(RequestError::LeadershipLost),
            Err(error) => Err(RequestError::Unwritable(error.to_string())),
        }
    }

    /// The error that fenced the node, else `last`.
    fn why(&self, last: &dyn std::fmt::Display) -> RequestError {
        RequestError::Fenced(self.fenced().unwrap_or_else(|| last.to_string()))
    }

    /// Some applied entries from `from` on; `None` when the log begins later.
    ///
    /// # Errors
    /// When they cannot be read.
    pub(crate) async fn read(&self, from: i64, applied: i64) -> Result<Option<Vec<FeedEntry>>, FeedError> {
        let unreadable = |error: String| FeedError::Unreadable(error);
        if self.disk.view().purged.is_some_and(|purged| from <= to_i64(purged.index)) {
            return Ok(None);
        }
        let read = self.disk.read(from, applied + 1, true).await;
        let entries = read.map_err(|error| unreadable(error.to_string()))?;
        // A purge may have removed some or all of these entries meanwhile.
        if entries.first().is_none_or(|first| to_i64(first.log_id.index) != from) {
            return Ok(None);
        }
        let entries = entries.into_iter().map(|entry| {
            let index = to_i64(entry.log_id.index);
            let records = super::records(&entry).map_err(|error| unreadable(error.to_string()))?;
            Ok(FeedEntry::change(index, records))
        });
        entries.collect::<Result<_, _>>().map(Some)
    }

    /// Changes the members of the quorum. A leader that is removed by the change no longer leads when this returns.
    ///
    /// # Errors
    /// When the change is not known to be committed; it may still take effect.
    pub(crate) async fn change(&self, change: MembershipChange) -> Result<(), RequestError> {
        let belongs =
            |metrics: &RaftMetrics<TypeConfig>| metrics.membership_config.get_node(&self.me).is_some();
        if self.term_led().is_none() || !belongs(&self.raft.metrics().borrow_watched()) {
            return Err(RequestError::NotLeader);
        }
        let goes = matches!(&change, MembershipChange::SetVoters(ids) if !ids.contains(&self.me));
        let (members, retain) = match change {
            MembershipChange::AddLearners(nodes) => (ChangeMembers::AddNodes(nodes), true),
            MembershipChange::UpdateAddresses(nodes) => (ChangeMembers::SetNodes(nodes), true),
            MembershipChange::RemoveLearners(ids) => (ChangeMembers::RemoveNodes(ids), true),
            MembershipChange::SetVoters(ids) => (ChangeMembers::ReplaceAllVoters(ids), false),
        };
        let changing = tokio::time::timeout(QUORUM_CHANGE_MAX, self.raft.change_membership(members, retain));
        match self.until_stopped(changing).await {
            Some(Ok(Ok(_))) => {
                // The library lets a removed leader continue for a moment, in which it may change nothing, and then hands over.
                let gone = |metrics: &RaftMetrics<TypeConfig>| leader(metrics) != Some(self.me);
                if goes && let Err(error) = self.raft.wait(Some(TRANSFER_MAX)).metrics(gone, "it went").await
                {
                    tracing::warn!(%error, "this node was removed from the metadata quorum, but still leads it");
                }
                Ok(())
            }
            Some(Ok(Err(error))) => Err(RequestError::Unwritable(error.to_string())),
            Some(Err(_)) | None => Err(RequestError::LeadershipLost),
        }
    }

    /// Reacts to a disk that hangs: the node gives up its leadership, and waits. Exiting would not help, since the other voters need nothing
    /// of this one if they are a majority, and need its disk if they are not. Completes only when the node has to stop while its disk hangs.
    pub(crate) fn disk_hangs(&self) -> impl Future<Output = RequestError> + use<> {
        let (disk, raft, me, stop) = (self.disk.clone(), self.raft.clone(), self.me, self.stop.clone());
        async move {
            let why = format!(
                "the disk of the metadata log hangs: a request has not finished within {DISK_HANG_MAX:?}"
            );
            // A stalled leader has usually handed over by now, unless it had done so shortly before or no other voter responded.
            let keep_yielding = || async {
                loop {
                    transfer_leadership(&raft, me, &[]).await;
                    tokio::time::sleep(TRANSFER_MAX).await;
                }
            };
            loop {
                disk.hangs(DISK_HANG_MAX).await;
                tracing::error!("{why}; this coordinator waits for it");
                disk.view().is_hanging = true;
                // All branches are cancel-safe.
                tokio::select! {
                    biased;
                    () = disk.responds() => {}
                    () = stop.cancelled() => return RequestError::Fenced(why),
                    () = keep_yielding() => {}
                }
                disk.view().is_hanging = false;
                tracing::info!("the disk of the metadata log responds again");
            }
        }
    }

    /// Stops in order: hands over leadership, and closes the log and the hard state.
    ///
    /// # Errors
    /// When the node was fenced, or these cannot be closed.
    pub(crate) async fn stop(self) -> Result<(), RequestError> {
        transfer_leadership(&self.raft, self.me, &[]).await;
        self.snapshot_task.stop.notify_one();
        // A panic of the task was logged already, and the log is closed in any case.
        self.snapshot_task.task.await.ok();
        self.raft.shutdown().await.ok();
        let closed = self.disk.ask(DiskRequest::Close).await;
        if let Some(thread) = self.disk_thread {
            // A panic was logged already.
            thread.join().ok();
        }
        let failure = self.snapshot_store.failure();
        match (closed, failure) {
            (Ok(Ok(())), None) => Ok(()),
            (_, Some(why)) | (Ok(Err(why)), None) => Err(RequestError::Fenced(why)),
            (Err(error), None) => Err(RequestError::Fenced(error.to_string())),
        }
    }
}

/// See [`Quorum::has_majority`].
pub(crate) fn has_majority(raft: &Raft) -> bool {
    let Ok(leader) = raft.as_leader() else { return false };
    let acknowledged = leader.last_quorum_acked().is_some_and(|at| at.elapsed() < MAJORITY_LOST);
    acknowledged || raft.metrics().borrow_watched().membership_config.voter_ids().count() == 1
}

async fn make_snapshots(raft: Raft, snapshot_store: Arc<SnapshotStore>, stop: Arc<Notify>) {
    loop {
        tokio::select! {
            () = stop.notified() => return,
            () = snapshot_store.snapshot_due.notified() => {}
        }
        let writer = snapshot_store.clone();
        match tokio::task::spawn_blocking(move || writer.write_wanted()).await {
            // The library adopts the snapshot and purges the log. If it has ended, there is nothing to purge.
            Ok(Ok(true)) => drop(raft.trigger().snapshot().await),
            Ok(Ok(false)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot write a snapshot of the metadata"),
            Err(error) => tracing::error!(%error, "writing a snapshot of the metadata panicked"),
        }
    }
}

/// The ids of silent nodes. A node that has lost its log is listed twice for a while, and is alive under its new identity.
fn silent_nodes(nodes: impl Iterator<Item = VoterId>, is_heard: impl Fn(&VoterId) -> bool) -> BTreeSet<i32> {
    let (heard, silent): (Vec<_>, Vec<_>) = nodes.partition(is_heard);
    let silent = silent.iter().map(|node| node.id);
    silent.filter(|id| heard.iter().all(|node| node.id != *id)).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_cluster::image::MetadataRecord;
    use ottla_protocol::generated::records::ConfigRecord;
    use ottla_protocol::ids::Uuid;
    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;
    use crate::coordinator::{CoordinatorOptions, CoordinatorTask};
    use crate::raft::network::Peers;
    use crate::startup::Role;

    async fn until(is_so: impl Fn() -> bool) {
        let waiting = async {
            while !is_so() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(LEAD_DEADLINE, waiting).await.expect("it comes about");
    }

    #[test]
    fn a_node_is_silent_that_is_heard_under_none_of_its_ids() {
        let node = |id, directory| VoterId { id, directory_id: Uuid([directory; 16]) };
        let nodes = [node(1, 1), node(2, 2), node(2, 3), node(3, 4)];
        let heard = [node(1, 1), node(2, 3)];
        assert!(silent_nodes(nodes.into_iter(), |id| heard.contains(id)).into_iter().eq([3]));
    }

    /// The library may append an entry only after its proposer has given up. Until then the log, which lacks the entry, looks settled.
    #[tokio::test]
    async fn a_proposal_that_was_given_up_is_open_until_it_is_applied() {
        let files = FaultyFiles::new().shared();
        files.create_dir_all(Path::new("/data")).unwrap();
        let cluster_id = "c".to_owned();
        let options =
            CoordinatorOptions::new(files, "/data".into(), Some(cluster_id.clone()), 1, Uuid([5; 16]));
        let (task, startup, _) = CoordinatorTask::begin(options, DiskHandle::at_once).unwrap();
        let (published, local_node) = (task.driver.published.clone(), task.driver.local_node.clone());
        let voters = [(startup.me, startup.node())].into();
        let role = Role::Founder { cluster_id: cluster_id.clone(), voters };
        let (recovered, _) = startup.become_member(role, published.clone()).unwrap();
        let stop = CancellationToken::new();
        let quorum =
            Quorum::start(recovered, Peers::new(local_node, cluster_id), DiskHandle::at_once).await.unwrap();
        let quorum = quorum.stop_with(stop.clone());
        until(|| quorum.term_led().is_some() && quorum.is_settled()).await;

        let (term, index) = (quorum.term_led().unwrap(), published.image().index() + 1);
        let note = ConfigRecord {
            resource_type: 4,
            name: "n".into(),
            value: Some("v".into()),
            ..Default::default()
        };
        let note = MetadataRecord::from(note).encode().unwrap();
        // The proposer gives up immediately.
        stop.cancel();
        quorum.stop_expired.store(true, Ordering::Relaxed);
        let proposed = quorum.propose(term, index, vec![note], false).await;
        assert_eq!(proposed, Err(RequestError::LeadershipLost));
        assert!(!quorum.is_settled());
        until(|| quorum.is_settled()).await;
        assert_eq!(published.image().index(), index);
        quorum.stop().await.unwrap();
    }
}
