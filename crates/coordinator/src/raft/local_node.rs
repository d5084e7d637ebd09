//! The state of this quorum node that other code can access: its identity, its cluster, and the addresses of the others. It exists before
//! the node belongs to any cluster, so that empty nodes can find each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use ottla_cluster::features::{Features, Levels, OTTLA_FEATURE, OTTLA_FEATURE_LEVEL_MIN};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_storage::names::METADATA_DIR;
use ottla_transport::client::Credentials;
use ottla_transport::network::Network;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::acknowledged::{Acknowledged, excludes};
use super::disk::{DiskHandle, DiskRequest};
use super::handover::Handover;
use super::plan::has_its_place;
use super::progress::FollowerProgress;
use super::quorum::has_majority;
use super::reconciler::{VoterRequests, silence};
use super::searching::SearchingBrokers;
use super::{
    EntryId, Raft, StoredMembership, TypeConfig, Vote, VoterEndpoint, VoterId, VoterNode, leader, to_i64,
};
use crate::limits::{KNOWN_NODES_MAX, LEADER_LIVES};
use crate::links::Links;
use crate::migration::OlderNodes;

/// What this node knows of itself and of the others.
pub(crate) struct LocalNode {
    pub(crate) me: VoterId,
    /// Makes connections to other nodes; `None` for the system's network.
    pub(crate) network: Option<Arc<dyn Network>>,
    /// The credentials for these connections.
    pub(crate) credentials: Credentials,
    /// The node's cluster; `None` before it belongs to one.
    cluster_id: watch::Sender<Option<String>>,
    /// Wakes the [`MembershipReconciler`](super::reconciler::MembershipReconciler) when its inputs have changed.
    pub(crate) reconcile: Notify,
    /// Changes of the voters that administrators have requested.
    pub(crate) voter_requests: VoterRequests,
    pub(crate) handover: Handover,
    pub(crate) searching: SearchingBrokers,
    pub(crate) older_nodes: OlderNodes,
    /// The failures of Raft's requests to other nodes.
    pub(crate) links: Links,
    state: Mutex<State>,
}

/// The lock of this state is only held briefly.
#[derive(Default)]
struct State {
    /// Whether the node has ever been a member, according to its disk.
    is_member: bool,
    /// Whether it may belong to a cluster that it does not know.
    may_have_cluster: bool,
    /// Its id before `recover-quorum` made it the only voter.
    former: Option<VoterId>,
    /// The addresses of this node.
    node: VoterNode,
    running: Option<(Raft, DiskHandle)>,
    /// What other nodes last said about themselves, which is newer than their data in the log.
    hellos: BTreeMap<VoterId, Hello>,
    /// The feature levels that other nodes support, as reported while this node led.
    levels: BTreeMap<VoterId, Levels>,
    /// When another node was last heard as leader.
    led_at: Option<Instant>,
    /// The members whose lost entries were logged since a leader was last heard.
    reported_losses: BTreeSet<VoterId>,
    /// The progress of the quorum nodes at the last check, while this node leads.
    followers: BTreeMap<VoterId, FollowerProgress>,
    /// How far brokers have last reported to have read the metadata, while this node leads.
    brokers: BTreeMap<BrokerId, FollowerProgress>,
}

/// What a node has said about itself in QuorumHello.
#[derive(Clone, Debug)]
pub(crate) struct Hello {
    /// Its addresses.
    pub(crate) node: VoterNode,
    /// Whether it asks to become a learner.
    pub(crate) wants_to_listen: bool,
    /// Whether it may become a voter without an administrator.
    pub(crate) wants_to_vote: bool,
    /// When it was received.
    pub(crate) at: Instant,
}

impl Hello {
    fn is_news_after(&self, before: &Self) -> bool {
        (&self.node, self.wants_to_listen, self.wants_to_vote)
            != (&before.node, before.wants_to_listen, before.wants_to_vote)
    }
}

/// The state of the quorum as known to its leader.
#[derive(Clone, Debug)]
pub(crate) struct QuorumReport {
    /// The time of this state.
    pub(crate) at: Instant,
    pub(crate) term: i32,
    /// Index of the last committed entry; -1 for none.
    pub(crate) committed: i64,
    pub(crate) nodes: Vec<NodeReport>,
    /// Brokers that have reported how far they have read the metadata. Some of them run in the process of a quorum node.
    pub(crate) brokers: BTreeMap<BrokerId, FollowerProgress>,
}

/// The state of one quorum node.
#[derive(Clone, Debug)]
pub(crate) struct NodeReport {
    pub(crate) id: VoterId,
    pub(crate) node: VoterNode,
    pub(crate) votes: bool,
    /// Its progress.
    pub(crate) progress: FollowerProgress,
}

/// The quorum as this node sees it.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuorumView {
    pub(crate) leader: Option<VoterId>,
    /// The highest known term; -1 before there is a quorum.
    pub(crate) term: i32,
    pub(crate) members: StoredMembership,
}

/// Why a message from another node is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) code: ErrorCode,
    pub(crate) why: String,
}

impl LocalNode {
    pub(crate) fn new(
        me: VoterId,
        node: VoterNode,
        network: Option<Arc<dyn Network>>,
        credentials: Credentials,
        cluster_id: Option<String>,
        is_member: bool,
    ) -> Self {
        let state = Mutex::new(State { is_member, node, ..State::default() });
        Self {
            me,
            network,
            credentials,
            cluster_id: watch::Sender::new(cluster_id),
            reconcile: Notify::new(),
            voter_requests: VoterRequests::default(),
            handover: Handover::default(),
            searching: SearchingBrokers::default(),
            older_nodes: OlderNodes::default(),
            links: Links::default(),
            state,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The addresses of this node, the one for the quorum first; empty while no other node may connect.
    pub(crate) fn node(&self) -> VoterNode {
        self.state().node.clone()
    }

    /// Changes the addresses of this node. The leader of the quorum will record them in the log.
    pub(crate) fn move_to(&self, node: VoterNode) {
        self.state().node = node;
        self.reconcile.notify_one();
    }

    /// The cluster of this node, with notification when it joins one.
    pub(crate) fn cluster_id(&self) -> watch::Receiver<Option<String>> {
        self.cluster_id.subscribe()
    }

    /// Whether this node is or was a member of a cluster.
    pub(crate) fn is_member(&self) -> bool {
        self.state().is_member
    }

    /// Marks this node as one that may belong to an unknown cluster, so that the others do not found a new one with it.
    pub(crate) fn set_may_have_cluster(&self) {
        self.state().may_have_cluster = true;
    }

    /// Whether [`Self::set_may_have_cluster`] was called, and the node has not joined a cluster since.
    pub(crate) fn may_have_cluster(&self) -> bool {
        self.state().may_have_cluster
    }

    /// Sets the id under which the voters that `recover-quorum` has given up know this node.
    pub(crate) fn set_former_id(&self, former: Option<VoterId>) {
        self.state().former = former;
    }

    /// Marks the node as a member of this cluster, after its disk says so.
    pub(crate) fn set_cluster(&self, cluster_id: &str) {
        let mut state = self.state();
        (state.is_member, state.may_have_cluster) = (true, false);
        drop(state);
        self.cluster_id.send_replace(Some(cluster_id.to_owned()));
    }

    /// Starts to answer messages of the quorum.
    pub(crate) fn open(&self, raft: Raft, disk: DiskHandle) {
        self.state().running = Some((raft, disk));
    }

    /// Stops answering messages of the quorum.
    pub(crate) fn close(&self) {
        self.state().running = None;
        // Requests no longer bypass the driver, so that they fail.
        self.handover.note_term(i32::MAX);
    }

    /// [`LocalNode::close`] for a node that was killed, whose disk is still open. Blocks.
    pub(crate) fn abandon(&self) {
        let running = self.state().running.take();
        if let Some((_, disk)) = running {
            disk.abandon();
        }
    }

    /// The running node, for messages that are not addressed to a particular voter.
    pub(crate) fn raft(&self) -> Option<Raft> {
        self.state().running.as_ref().map(|(raft, _)| raft.clone())
    }

    /// Checks that there is space for what another node sends. If a write failed for lack of space, this node would have to stop. Entries
    /// may use the reserve; a snapshot, which is written beside the log, may not.
    ///
    /// # Errors
    /// When the disk is full.
    pub(crate) async fn check_room(&self, bytes: u64, use_reserve: bool) -> Result<(), Refusal> {
        let disk = self.state().running.as_ref().map(|(_, disk)| disk.clone());
        let Some(disk) = disk else { return Ok(()) };
        // A disk thread that has ended reports that with the next write.
        if disk.ask(|reply| DiskRequest::Room(bytes, use_reserve, reply)).await.unwrap_or(true) {
            return Ok(());
        }
        Err(Refusal {
            code: ErrorCode::KafkaStorageError,
            why: "the disk of the metadata log is full".to_owned(),
        })
    }

    /// The running node, for a message of `cluster_id` from `sender` to `target`.
    ///
    /// # Errors
    /// When the message is for another cluster, or for a node that had this address before.
    pub(crate) fn addressed(
        &self,
        cluster_id: &str,
        target: VoterId,
        sender: VoterId,
    ) -> Result<Raft, Refusal> {
        let own = self.cluster_id.borrow().clone();
        if let Some(own) = own.filter(|own| own != cluster_id) {
            let why = format!("this is a node of cluster {own}, not of {cluster_id}");
            return Err(Refusal { code: ErrorCode::InconsistentClusterId, why });
        }
        if self.state().former == Some(target) {
            let why = format!(
                "recover-quorum has made {} the only voter, but {sender} still votes with the former voters: restart it, so that it joins \
                 the new quorum",
                self.me
            );
            return Err(Refusal { code: ErrorCode::VoterNotFound, why });
        }
        if target != self.me {
            let why = format!("this is node {}, not {target}", self.me);
            return Err(Refusal { code: ErrorCode::InvalidVoterKey, why });
        }
        self.raft().ok_or_else(|| {
            let why = "this node has not joined the quorum yet".to_owned();
            Refusal { code: ErrorCode::BrokerNotAvailable, why }
        })
    }

    /// Adds what another node has `told` to the entries that the members are known to have had, and returns all that is known.
    pub(crate) fn merge_acknowledged(&self, told: Acknowledged) -> Acknowledged {
        let Some((raft, disk)) = self.state().running.clone() else { return told };
        let own = Acknowledged::of_leader(&raft.metrics().borrow_watched());
        let mut view = disk.view();
        view.acknowledged.merge(own);
        view.acknowledged.merge(told);
        view.acknowledged.clone()
    }

    /// Has the entries that the present members are known to have had written to disk.
    pub(crate) fn store_acknowledged(&self, metrics: &RaftMetrics<TypeConfig>) {
        let Some((_, disk)) = self.state().running.clone() else { return };
        let mut view = disk.view();
        view.acknowledged.merge(Acknowledged::of_leader(metrics));
        view.acknowledged.retain(|id| metrics.membership_config.get_node(id).is_some());
        drop(view);
        // A disk thread that has ended reports that with the next write.
        disk.send(DiskRequest::StoreAcknowledged).ok();
    }

    /// Whether the disk of the metadata log hangs.
    pub(crate) fn is_disk_hanging(&self) -> bool {
        let disk = self.state().running.as_ref().map(|(_, disk)| disk.clone());
        disk.is_some_and(|disk| disk.view().is_hanging)
    }

    /// The last entry of this node's log, while it runs.
    pub(crate) fn last_entry(&self) -> Option<EntryId> {
        let (_, disk) = self.state().running.clone()?;
        disk.view().last
    }

    /// Checks that neither this node nor a candidate whose log ends with `last` has lost entries.
    ///
    /// # Errors
    /// When one of them has: this node must not vote.
    pub(crate) fn check_may_vote(
        &self,
        known: &Acknowledged,
        candidate: VoterId,
        last: Option<EntryId>,
    ) -> Result<(), Refusal> {
        let Some((_, disk)) = self.state().running.clone() else { return Ok(()) };
        let logs = [(self.me, disk.view().last), (candidate, last)];
        let mut losses = logs.into_iter().filter_map(|(id, last)| Some((id, known.lost_by(id, last)?)));
        let Some((id, lost)) = losses.next() else { return Ok(()) };
        let why = format!(
            "the metadata log of node {id} lacks the committed entry {}, which it once had: it was restored from an old copy or is \
             damaged. It takes no part in elections until it has caught up. Start all other coordinators; if a majority of them is lost \
             or was restored, too, use recover-quorum as described in docs/repair/lost-quorum.md",
            lost.index
        );
        if self.state().reported_losses.insert(id) {
            tracing::warn!("{why}");
        }
        Err(Refusal { code: ErrorCode::KafkaStorageError, why })
    }

    /// Checks that the leader with `vote`, whose log contains the entries `theirs`, can have all entries that this node has applied.
    /// Otherwise it was elected by a node whose loss of entries nobody could detect.
    ///
    /// # Errors
    /// When it cannot. This node then stops, since it would mix two histories.
    pub(crate) fn check_history(
        &self,
        raft: &Raft,
        vote: &Vote,
        mut theirs: impl Iterator<Item = EntryId>,
    ) -> Result<(), Refusal> {
        let (term, own, applied) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_term, metrics.vote, metrics.last_applied)
        };
        let leader = vote.leader_id;
        let Some(applied) = applied.filter(|_| leader.term >= term) else { return Ok(()) };
        let is_second_leader =
            own.committed && own.leader_id.term == leader.term && own.leader_id.voted_for != leader.voted_for;
        if !is_second_leader && !theirs.any(|entry| excludes(entry, applied)) {
            return Ok(());
        }
        let why = format!(
            "node {} leads the metadata quorum without committed entries that this node has, up to entry {}: another coordinator was \
             restored from an old copy. To continue with the metadata of the running quorum, move the directory {METADATA_DIR} out of this \
             node's data directory and start it again. To keep this node's metadata instead, stop all coordinators and run recover-quorum \
             here, as described in docs/repair/lost-quorum.md",
            leader.voted_for, applied.index
        );
        self.leave(&why);
        Err(Refusal { code: ErrorCode::KafkaStorageError, why })
    }

    /// Stops this node, because it must not take part in its quorum any more. For example, it votes with nodes that `recover-quorum` has
    /// given up: together they would be a second quorum.
    pub(crate) fn leave(&self, why: &str) {
        let Some((raft, disk)) = self.state().running.clone() else { return };
        let why = why.to_owned();
        // This is a task of its own, since the library itself may wait for the caller.
        tokio::spawn(async move {
            // The node stops even if nothing can be written.
            drop(disk.ask(|done| DiskRequest::Leave(why, done)).await);
            // This wakes the driver, which stops the coordinator.
            raft.shutdown().await.ok();
        });
    }

    /// Remembers what a node has said about itself.
    pub(crate) fn note_hello(&self, id: VoterId, hello: Hello) {
        if id == self.me || hello.node.endpoints.is_empty() {
            return;
        }
        let mut state = self.state();
        if state.hellos.len() >= KNOWN_NODES_MAX && !state.hellos.contains_key(&id) {
            // Nodes that are still alive will say hello again.
            state.hellos.clear();
        }
        let before = state.hellos.insert(id, hello.clone());
        drop(state);
        if before.is_none_or(|before| hello.is_news_after(&before)) {
            self.reconcile.notify_one();
        }
    }

    /// What the other nodes have said about themselves.
    pub(crate) fn hellos(&self) -> BTreeMap<VoterId, Hello> {
        self.state().hellos.clone()
    }

    /// When another node was last heard as leader, since this one has started.
    pub(crate) fn leader_heard_at(&self) -> Option<Instant> {
        self.state().led_at
    }

    /// Remembers that another node was heard as leader.
    pub(crate) fn note_leader(&self) {
        let mut state = self.state();
        state.led_at = Some(Instant::now());
        state.reported_losses.clear();
    }

    /// Whether the quorum has a leader, as far as this node knows: itself with a majority, or another node that was heard recently.
    pub(crate) fn is_led(&self) -> bool {
        self.is_led_within(LEADER_LIVES)
    }

    /// [`LocalNode::is_led`] with another limit for the time since the leader was heard.
    pub(crate) fn is_led_within(&self, time: Duration) -> bool {
        let Some(raft) = self.raft() else { return false };
        (has_majority(&raft) && !self.handover.has_yielded())
            || self.state().led_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Whether this node votes and has applied all entries that it knows to be committed. With `may_listen` it need not vote if it is a
    /// spare node. False while its disk hangs.
    pub(crate) fn is_in_sync(&self, may_listen: bool) -> bool {
        let Some(raft) = self.raft().filter(|_| !self.is_disk_hanging()) else { return false };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        // A node that has just started does not know how far the others are; the leader always does.
        let is_told = metrics.cluster_committed.is_some() || leader(&metrics) == Some(self.me);
        let configurations = metrics.membership_config.get_joint_config();
        let is_placed = match may_listen {
            true => has_its_place(self.me, configurations),
            false => configurations.iter().any(|voters| voters.contains(&self.me)),
        };
        is_placed && is_told && metrics.last_applied >= metrics.cluster_committed
    }

    /// Remembers the feature levels that a member supports.
    pub(crate) fn note_levels(&self, id: VoterId, levels: Levels) {
        if levels.min < OTTLA_FEATURE_LEVEL_MIN {
            self.older_nodes.note_member(id.id);
        }
        let mut state = self.state();
        if state.levels.len() >= KNOWN_NODES_MAX && !state.levels.contains_key(&id) {
            // Members report them again all the time.
            state.levels.clear();
        }
        state.levels.insert(id, levels);
    }

    /// The other members of the quorum with the features that they support; `None` for one that has not reported them to this node.
    pub(crate) fn features_of_others(&self) -> BTreeMap<i32, Option<Features>> {
        let view = self.view();
        let state = self.state();
        let others = view.members.membership().nodes().map(|(id, _)| *id).filter(|id| *id != self.me);
        let known =
            |id: VoterId| state.levels.get(&id).map(|levels| Features::new([(OTTLA_FEATURE, *levels)]));
        others.map(|id| (id.id, known(id))).collect()
    }

    /// The address of a node: the one in its last hello, else the one in the log.
    pub(crate) fn endpoint(&self, id: VoterId, logged: &VoterNode) -> Option<VoterEndpoint> {
        let state = self.state();
        state.hellos.get(&id).map_or(logged, |hello| &hello.node).endpoints.first().cloned()
    }

    /// The state of the quorum and each of its nodes; `None` when this node does not lead.
    pub(crate) fn report(&self) -> Option<QuorumReport> {
        let raft = self.raft()?;
        let metrics = raft.metrics().borrow_watched().clone();
        if leader(&metrics) != Some(self.me) {
            return None;
        }
        self.note_followers(&metrics);
        let (at, end) = (Instant::now(), log_end(&metrics));
        let voters: BTreeSet<_> = metrics.membership_config.voter_ids().collect();
        let state = self.state();
        let nodes = metrics.membership_config.nodes().map(|(id, node)| {
            let mut progress = state.followers.get(id).copied().unwrap_or(FollowerProgress::UNHEARD);
            if *id == self.me {
                progress.hear(end, end, at);
            }
            NodeReport { id: *id, node: node.clone(), votes: voters.contains(id), progress }
        });
        Some(QuorumReport {
            at,
            term: metrics.current_term,
            committed: metrics.local_committed.map_or(-1, |last| to_i64(last.index)),
            nodes: nodes.collect(),
            brokers: state.brokers.clone(),
        })
    }

    /// Updates the progress of followers, or forgets it if this node does not lead. Frequent calls make the times at which followers were
    /// caught up more accurate.
    pub(crate) fn note_followers(&self, metrics: &RaftMetrics<TypeConfig>) {
        let (now, end, silence) = (Instant::now(), log_end(metrics), silence(metrics));
        let mut state = self.state();
        if leader(metrics) != Some(self.me) {
            state.followers.clear();
            state.brokers.clear();
            return;
        }
        state.followers.retain(|id, _| silence.contains_key(id));
        for (id, ago) in silence {
            let matching = metrics.replication.as_ref().and_then(|nodes| nodes.get(&id).copied().flatten());
            let has = matching.map_or(-1, |last| to_i64(last.index) + 1);
            state.followers.entry(id).or_insert(FollowerProgress::UNHEARD).hear(has, end, now - ago);
        }
    }

    /// A broker has read the metadata before `end`. This node leads, and has committed the entries before `leader_end`.
    pub(crate) fn note_broker(&self, id: BrokerId, end: i64, leader_end: i64) {
        let mut state = self.state();
        state.brokers.entry(id).or_insert(FollowerProgress::UNHEARD).hear(end, leader_end, Instant::now());
    }

    /// Completes when the leader or the voters have changed since this call, or immediately if they cannot change.
    pub(crate) fn changed(&self) -> impl Future<Output = ()> + use<> {
        let changes = self.raft().map(|raft| {
            let mut changes = raft.server_metrics();
            // A new receiver counts the present state as unseen.
            drop(changes.borrow_and_update());
            changes
        });
        async move {
            if let Some(mut changes) = changes {
                // After its end the library reports no changes, and this node does not lead.
                changes.changed().await.ok();
            }
        }
    }

    /// The committed voters, which cannot be taken back; empty before there is a quorum and after its end.
    pub(crate) fn committed_voters(&self) -> BTreeSet<VoterId> {
        let Some(raft) = self.raft() else { return BTreeSet::new() };
        // These are the metrics that `changed` waits for.
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.committed_membership_config.voter_ids().collect()
    }

    /// The quorum as this node sees it.
    pub(crate) fn view(&self) -> QuorumView {
        let Some(raft) = self.raft() else { return QuorumView { term: -1, ..QuorumView::default() } };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        QuorumView {
            leader: leader(&metrics),
            term: metrics.current_term,
            members: (*metrics.membership_config).clone(),
        }
    }
}

/// The index after the last entry of this node's log.
fn log_end(metrics: &RaftMetrics<TypeConfig>) -> i64 {
    metrics.last_log_index.map_or(0, |last| to_i64(last) + 1)
}

impl std::fmt::Debug for LocalNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalNode").field("me", &self.me).field("node", &self.node()).finish_non_exhaustive()
    }
}
