//! Maintains the members of the quorum. On the leader it adds nodes that ask to join, makes them voters when possible, and replaces those
//! that have returned with another disk. Any other node announces itself until the quorum has its present data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};
use ottla_transport::client::AddressBook;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::local_node::LocalNode;
use super::plan::{MembershipChange, PlanInput, plan};
use super::{Raft, TypeConfig, VoterId, VoterNode, leader};
use crate::discovery::{identity, say_hello};
use crate::driver::Command;
use crate::error::RequestError;
use crate::limits::{CAUGHT_UP_ENTRIES, LEARNER_GONE, NODE_LIVES, RECONCILE_INTERVAL};

/// The requests of administrators to change the voters (AddRaftVoter, RemoveRaftVoter), while these wait for the result.
#[derive(Debug, Default)]
pub(crate) struct VoterRequests {
    /// By number, since several administrators may wait for the same change. The lock is only held briefly.
    requests: Mutex<BTreeMap<u64, (VoterId, VoterRequest)>>,
    /// The number of the next request; numbers are never reused.
    number: AtomicU64,
}

/// The requested change of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum VoterRequest {
    /// It becomes a voter with these addresses.
    Add(VoterNode),
    /// It is no longer a voter.
    Remove,
}

impl VoterRequests {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (VoterId, VoterRequest)>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a request. It remains until [`VoterRequests::withdraw`] is called with the returned number, or a different request for that
    /// node is added.
    pub(crate) fn submit(&self, id: VoterId, request: VoterRequest) -> u64 {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let mut requests = self.lock();
        requests.retain(|_, (of, earlier)| *of != id || *earlier == request);
        requests.insert(number, (id, request));
        number
    }

    /// Removes a request whose sender no longer waits.
    pub(crate) fn withdraw(&self, number: u64) {
        self.lock().remove(&number);
    }
}

/// The task's state.
pub(crate) struct MembershipReconciler {
    pub(crate) local_node: Arc<LocalNode>,
    /// The driver's queue, in which changes of the quorum wait with other decisions.
    pub(crate) queue: mpsc::Sender<Command>,
    /// Addresses at which other nodes are sought, besides those in the log.
    pub(crate) addresses: Vec<String>,
    /// Whether the configuration allows this node to become a voter without an administrator.
    may_join: bool,
    /// Whether it asks to become a voter now. Once it votes it stops asking, so that an administrator can remove it. It asks again when
    /// the quorum has a voter with its id and another directory.
    is_willing: bool,
    /// When each node was last heard, while this node leads.
    heard: BTreeMap<VoterId, Instant>,
    /// The last change that had to wait, with the reason. Empty after a change was made.
    put_off: String,
    /// Whether it was logged that too few voters have their logs.
    has_reported_lost_quorum: bool,
}

impl MembershipReconciler {
    pub(crate) fn new(
        local_node: Arc<LocalNode>,
        queue: mpsc::Sender<Command>,
        addresses: Vec<String>,
        may_join: bool,
    ) -> Self {
        let (heard, put_off) = (BTreeMap::new(), String::new());
        Self {
            local_node,
            queue,
            addresses,
            may_join,
            is_willing: may_join,
            heard,
            put_off,
            has_reported_lost_quorum: false,
        }
    }

    /// Runs until it is stopped.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        // No other node can join a node without listeners that knows no others.
        while self.addresses.is_empty() && self.local_node.node().endpoints.is_empty() {
            // Both branches are cancel-safe.
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.local_node.reconcile.notified() => {}
            }
        }
        loop {
            // All branches are cancel-safe: the interval makes up for a lost notification.
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.local_node.reconcile.notified() => {}
                () = tokio::time::sleep(RECONCILE_INTERVAL) => {}
            }
            let Some(raft) = self.local_node.raft() else { continue };
            self.refresh_addresses();
            if stop.run_until_cancelled(self.step(&raft)).await.is_none() {
                return;
            }
        }
    }

    async fn step(&mut self, raft: &Raft) {
        let metrics = raft.metrics().borrow_watched().clone();
        self.local_node.note_followers(&metrics);
        self.local_node.store_acknowledged(&metrics);
        // Only committed voters count: an uncommitted change may be undone.
        let voters: Vec<_> = metrics.committed_membership_config.voter_ids().collect();
        if voters.contains(&self.local_node.me) {
            self.is_willing = false;
        } else if voters.iter().any(|voter| voter.id == self.local_node.me.id) {
            self.is_willing = self.may_join;
        }
        if leader(&metrics) != Some(self.local_node.me) {
            self.heard.clear();
            return self.announce(&metrics).await;
        }
        let input = self.plan_input(&metrics);
        if input.nodes.len() > 1 {
            // A node that was alone had its timer disabled.
            raft.runtime_config().tick(true);
        }
        let Some(change) = plan(&input) else { return self.put_off.clear() };
        if let MembershipChange::AddLearners(_) | MembershipChange::SetVoters(_) = change {
            raft.runtime_config().tick(true);
        }
        let (reply, answer) = oneshot::channel();
        if self.queue.send(Command::ChangeMembership(change.clone(), reply)).await.is_err() {
            return;
        }
        if let Ok(changed) = answer.await {
            self.log_result(&change, changed);
        }
    }

    /// Keeps the addresses of all members known. Followers do not connect to each other until there is an election, when their names may
    /// not resolve.
    fn refresh_addresses(&self) {
        let local_node = &self.local_node;
        if local_node.network.is_some() {
            return;
        }
        for (id, node) in local_node.view().members.nodes().filter(|(id, _)| **id != local_node.me) {
            if let Some(endpoint) = local_node.endpoint(*id, node) {
                AddressBook::system().refresh(&endpoint.to_string());
            }
        }
    }

    /// Logs the result of a change. A change that has to wait is tried many times a second, but logged once.
    fn log_result(&mut self, change: &MembershipChange, changed: Result<(), RequestError>) {
        let Err(error) = changed else {
            self.put_off.clear();
            return tracing::info!(%change, "the metadata quorum has changed");
        };
        let put_off = format!("{change}: {error}");
        if self.put_off != put_off {
            tracing::info!(%change, %error, "cannot change the metadata quorum yet; retrying");
            self.put_off = put_off;
        }
    }

    /// Says hello to the leader while this node does not vote, or the log has outdated data about it. It also does so while no leader is
    /// heard: a voter is not notified of its removal, and according to its own log it would vote forever.
    async fn announce(&mut self, metrics: &RaftMetrics<TypeConfig>) {
        let me = self.local_node.me;
        let members = &metrics.membership_config;
        let (own, is_voter) = (self.local_node.node(), members.voter_ids().any(|voter| voter == me));
        let is_known = is_voter && members.get_node(&me) == Some(&own);
        if is_known && self.local_node.is_led() || own.endpoints.is_empty() {
            return;
        }
        let mut addresses: BTreeSet<String> = self.addresses.iter().cloned().collect();
        for (id, node) in members.nodes().filter(|(id, _)| **id != me) {
            addresses.extend(self.local_node.endpoint(*id, node).map(|endpoint| endpoint.to_string()));
        }
        let addresses: Vec<_> = addresses.into_iter().collect();
        let answers = say_hello(&self.local_node, &addresses, true, self.is_willing).await;
        let answers = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        // If anybody knows a leader, the voters in this node's log may just be outdated.
        if !self.local_node.is_led() && answers.clone().all(|answer| answer.leader_id < 0) {
            let found: Vec<_> = answers.filter(|answer| answer.error_code == 0).map(identity).collect();
            self.report_lost_quorum(&members.voter_ids().collect::<Vec<_>>(), &found);
        }
    }

    /// Logs once that no majority is left, because voters were `found` with another directory id, and so without their logs.
    fn report_lost_quorum(&mut self, voters: &[VoterId], found: &[VoterId]) {
        let is_lost =
            |voter: &&VoterId| found.iter().any(|node| node.id == voter.id && !voters.contains(node));
        let lost: Vec<i32> = voters.iter().filter(is_lost).map(|voter| voter.id).collect();
        let lacks_majority = !lost.is_empty() && 2 * lost.len() >= voters.len();
        if lacks_majority && !std::mem::replace(&mut self.has_reported_lost_quorum, true) {
            tracing::error!(
                nodes = ?lost,
                "the metadata quorum cannot elect a leader, because these voters have lost their metadata logs. Start them with their \
                 original data directories if those still exist. Otherwise stop all nodes and run recover-quorum, as described in \
                 docs/repair/lost-quorum.md"
            );
        }
    }

    /// Collects the input of [`plan`].
    fn plan_input(&mut self, metrics: &RaftMetrics<TypeConfig>) -> PlanInput {
        let members = &metrics.membership_config;
        let now = Instant::now();
        let mut input = PlanInput {
            configurations: members.get_joint_config().clone(),
            nodes: members.nodes().map(|(id, node)| (*id, node.clone())).collect(),
            live: [self.local_node.me].into(),
            ..PlanInput::default()
        };
        for (id, ago) in silence(metrics) {
            if ago < NODE_LIVES {
                input.live.insert(id);
            }
        }
        self.heard.retain(|id, _| input.nodes.contains_key(id));
        for id in input.nodes.keys() {
            let heard = self.heard.entry(*id).or_insert(now);
            if input.live.contains(id) {
                *heard = now;
            } else if now.duration_since(*heard) > LEARNER_GONE {
                input.gone.insert(*id);
            }
        }
        let last = metrics.last_log_index.unwrap_or(0);
        for (id, matching) in metrics.replication.iter().flatten() {
            let matching = matching.as_ref().map(|matching| matching.index);
            if matching.is_some_and(|index| index + CAUGHT_UP_ENTRIES >= last) {
                input.caught_up.insert(*id);
            }
        }
        for (id, hello) in self.local_node.hellos() {
            if hello.at.elapsed() > NODE_LIVES {
                continue;
            }
            if hello.wants_to_listen {
                input.asking.insert(id, hello.node);
            }
            if hello.wants_to_vote {
                input.willing.insert(id);
            }
        }
        // The leader's own address may have changed, too.
        if input.nodes.contains_key(&self.local_node.me) {
            input.asking.insert(self.local_node.me, self.local_node.node());
        }
        for (id, request) in self.local_node.voter_requests.lock().values() {
            match request {
                VoterRequest::Add(node) => {
                    input.to_add.insert(*id);
                    input.asking.entry(*id).or_insert_with(|| node.clone());
                }
                VoterRequest::Remove => drop(input.to_remove.insert(*id)),
            }
        }
        input
    }
}

/// How long ago each other node was heard, if this node leads.
pub(crate) fn silence(metrics: &RaftMetrics<TypeConfig>) -> BTreeMap<VoterId, Duration> {
    let heard = metrics.heartbeat.iter().flatten();
    heard.filter_map(|(id, at)| Some((*id, at.as_ref()?.elapsed()))).collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Uuid;
    use ottla_transport::client::Credentials;

    use super::*;

    fn voter(id: i32, directory: u8) -> VoterId {
        VoterId { id, directory_id: Uuid([directory; 16]) }
    }

    /// What the reconciler of node 1 logs during `work`.
    fn logged(work: impl FnOnce(&mut MembershipReconciler)) -> String {
        let me = voter(1, 1);
        let local_node = LocalNode::new(me, VoterNode::default(), None, Credentials::default(), None, false);
        let mut reconciler =
            MembershipReconciler::new(Arc::new(local_node), mpsc::channel(1).0, Vec::new(), false);
        let log = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt().with_ansi(false).with_writer(log.reopen().unwrap());
        // With only one subscriber, tracing disables for good a line that a thread without it reaches first.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
        tracing::subscriber::with_default(lines.finish(), || work(&mut reconciler));
        std::fs::read_to_string(log.path()).unwrap()
    }

    #[test]
    fn recover_quorum_is_advised_once_when_a_majority_has_lost_its_logs() {
        let voters = [1, 2, 3].map(|id| voter(id, 1));
        for (third_directory, count) in [(1, 0), (9, 1)] {
            let found = [voter(2, 9), voter(3, third_directory)];
            let text =
                logged(|reconciler| (0..2).for_each(|_| reconciler.report_lost_quorum(&voters, &found)));
            assert_eq!(text.matches("recover-quorum").count(), count, "{text}");
        }
    }

    #[test]
    fn what_makes_a_change_wait_is_told_once() {
        let forget = |id| MembershipChange::RemoveLearners([voter(id, 1)].into());
        let text = logged(|reconciler| {
            reconciler.log_result(&forget(2), Err(RequestError::NotLeader));
            reconciler.log_result(&forget(2), Err(RequestError::NotLeader));
            reconciler.log_result(&forget(2), Err(RequestError::NoSpace));
            reconciler.log_result(&forget(3), Err(RequestError::NoSpace));
            reconciler.log_result(&forget(3), Ok(()));
            reconciler.log_result(&forget(3), Err(RequestError::NoSpace));
        });
        assert_eq!(text.matches("cannot change the metadata quorum").count(), 4, "{text}");
    }

    #[test]
    fn a_request_lasts_as_long_as_anybody_waits_for_it() {
        let (voter_requests, id) = (VoterRequests::default(), VoterId { id: 3, directory_id: Uuid([3; 16]) });
        let (first, second) = (
            voter_requests.submit(id, VoterRequest::Remove),
            voter_requests.submit(id, VoterRequest::Remove),
        );
        voter_requests.withdraw(first);
        assert_eq!(voter_requests.lock().values().collect::<Vec<_>>(), [&(id, VoterRequest::Remove)]);
        voter_requests.withdraw(second);
        assert!(voter_requests.lock().is_empty());
    }

    #[test]
    fn the_last_request_for_a_node_counts() {
        let (voter_requests, id) = (VoterRequests::default(), VoterId { id: 3, directory_id: Uuid([3; 16]) });
        let first = voter_requests.submit(id, VoterRequest::Add(VoterNode::default()));
        let second = voter_requests.submit(id, VoterRequest::Remove);
        assert_eq!(voter_requests.lock().values().collect::<Vec<_>>(), [&(id, VoterRequest::Remove)]);
        voter_requests.withdraw(second);
        assert!(voter_requests.lock().is_empty(), "what was wanted before comes back");
        voter_requests.withdraw(first);
    }
}
