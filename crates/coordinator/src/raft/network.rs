//! The library's network: sends its messages to the other nodes of the quorum.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::error::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2, alias};
use ottla_cluster::features::Levels;
use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::raft_append::RaftAppendResponse;
use ottla_protocol::generated::raft_snapshot::{RaftSnapshotRequest, RaftSnapshotResponse};
use ottla_protocol::generated::raft_vote::{RaftVoteRequest, RaftVoteResponse};
use ottla_protocol::wire::{Message, Str};
use ottla_transport::client::{Client, ClientOptions, ExpectedNode};

use super::acknowledged::Acknowledged;
use super::connections::{PeerConnections, SharedConnection};
use super::disk::size_bytes;
use super::first_election::FirstElection;
use super::local_node::LocalNode;
use super::snapshot::Snapshot;
use super::wire::{self, Route};
use super::{TypeConfig, VoterId, VoterNode, to_i64};
use crate::limits::{
    CONNECT_MAX, KNOWN_NODES_MAX, PEER_BACKOFF, PEER_REQUEST_MAX, PEER_SILENCE_MAX, SMALL_ENTRIES_BYTES_MAX,
    SNAPSHOT_BACKOFF_MAX, SNAPSHOT_PIECE_BYTES, UNACKNOWLEDGED_MAX,
};
use crate::links::{LinkError, Traffic};

/// Creates the clients for other nodes.
#[derive(Clone)]
pub(crate) struct Peers {
    local_node: Arc<LocalNode>,
    cluster_id: String,
    /// Shared connections: the library creates a new [`Peer`] for each vote, and others for heartbeats and entries. The lock is only held
    /// briefly.
    connections: Arc<Mutex<BTreeMap<VoterId, Arc<PeerConnections>>>>,
    first_election: Arc<FirstElection>,
}

impl Peers {
    pub(crate) fn new(local_node: Arc<LocalNode>, cluster_id: String) -> Self {
        Self { local_node, cluster_id, connections: Arc::default(), first_election: Arc::default() }
    }

    fn connections(&self, target: VoterId) -> Arc<PeerConnections> {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        if connections.len() >= KNOWN_NODES_MAX && !connections.contains_key(&target) {
            // Connections to live nodes are made again.
            connections.clear();
        }
        connections.entry(target).or_insert_with(|| Arc::new(PeerConnections::new(target.id))).clone()
    }
}

/// The client for one other node.
pub(crate) struct Peer {
    local_node: Arc<LocalNode>,
    route: Route,
    /// The node's addresses in the log when this was created.
    node: VoterNode,
    connections: Arc<PeerConnections>,
    first_election: Arc<FirstElection>,
    /// Whether it has sent a snapshot. The library creates a separate [`Peer`] for that.
    sends_snapshots: bool,
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: VoterId, node: &VoterNode) -> Peer {
        let route = Route { cluster_id: self.cluster_id.clone(), from: self.local_node.me, to: target };
        let (local_node, connections) = (self.local_node.clone(), self.connections(target));
        let first_election = self.first_election.clone();
        Peer { local_node, route, node: node.clone(), connections, first_election, sends_snapshots: false }
    }
}

/// Any error: the library waits a little and tries again in all cases.
fn unreachable(error: &dyn std::fmt::Display) -> Unreachable<TypeConfig> {
    Unreachable::new(&AnyError::error(error.to_string()))
}

/// Connects this node to another one of the quorum. Without `node_id`, any coordinator of the cluster may answer.
///
/// # Errors
/// When the node cannot be reached.
pub(crate) async fn connect(
    local_node: &LocalNode,
    address: String,
    node_id: Option<i32>,
) -> Result<Client, LinkError> {
    let cluster_id = local_node.cluster_id().borrow().clone();
    let options = ClientOptions {
        client_id: Some("coordinator".to_owned()),
        connect_max: CONNECT_MAX,
        request_max: PEER_REQUEST_MAX,
        unacknowledged_max: Some(UNACKNOWLEDGED_MAX),
        network: local_node.network.clone(),
        node: Some(ExpectedNode::coordinator(cluster_id, node_id)),
        ..ClientOptions::default()
    };
    Client::connect_with(address, options.with(&local_node.credentials)).await.map_err(LinkError::from)
}

impl Peer {
    /// The address of the other node.
    fn address(&self) -> Result<String, Unreachable<TypeConfig>> {
        let endpoint = self.local_node.endpoint(self.route.to, &self.node);
        let known = endpoint.map(|endpoint| endpoint.to_string());
        known.ok_or_else(|| unreachable(&format!("the address of {} is not known", self.route.to)))
    }

    /// Sends a request on one of the connections and waits at most `wait_max` for its answer.
    async fn call<Q: Message, R: Message>(
        &self,
        connection: &SharedConnection,
        traffic: Traffic,
        request: &Q,
        wait_max: Duration,
    ) -> Result<R, Unreachable<TypeConfig>> {
        let address = self.address()?;
        let mut attempt = self.local_node.links.begin(self.route.to.id, &address);
        let connected = || attempt.traffic = traffic;
        let answered = connection.call(&self.local_node, address.clone(), request, wait_max, connected).await;
        attempt.end(answered.as_ref().err().map(|error| error.fault));
        answered.map_err(|error| unreachable(&error))
    }

    /// Turns a refusal into an error.
    fn accepted(&self, code: i16, message: Option<&Str>) -> Result<(), Unreachable<TypeConfig>> {
        if code == ErrorCode::None.code() {
            return Ok(());
        }
        if code == ErrorCode::VoterNotFound.code() {
            self.local_node.leave(message.map(Str::as_str).unwrap_or_default());
        }
        if code != ErrorCode::KafkaStorageError.code() {
            // Another node may have this address now, and the target a new one.
            self.connections.reset();
        }
        let code = ErrorCode::from_code(code).map_or_else(|| code.to_string(), |code| code.name().to_owned());
        let message = message.map(Str::as_str).unwrap_or_default();
        Err(unreachable(&format!("{} refused the request: {code}: {message}", self.route.to)))
    }

    async fn vote_call(
        &self,
        mut request: RaftVoteRequest,
        wait_max: Duration,
    ) -> Result<RaftVoteResponse, Unreachable<TypeConfig>> {
        request.acknowledged = self.local_node.merge_acknowledged(Acknowledged::default()).to_vote();
        self.first_election.note_request(self.route.to);
        let response: Result<RaftVoteResponse, _> =
            self.call(&self.connections.small, Traffic::Control, &request, wait_max).await;
        // A voter that knows of this node's lost entries refuses with a storage error. Other errors come from nodes that are not that voter.
        let is_of_voter = |response: &&RaftVoteResponse| {
            [ErrorCode::None.code(), ErrorCode::KafkaStorageError.code()].contains(&response.error_code)
        };
        let theirs = response
            .as_ref()
            .ok()
            .filter(is_of_voter)
            .and_then(|it| wire::read_vote_response(it).last_log_id);
        self.first_election.note_response(self.route.to, theirs, wire::read_vote(&request).last_log_id);
        let response = response?;
        self.accepted(response.error_code, response.error_message.as_ref())?;
        Ok(response)
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = MetadataImage;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut request = wire::append_request(&self.route, &rpc).map_err(|error| unreachable(&error))?;
        request.acknowledged = self.local_node.merge_acknowledged(Acknowledged::default()).to_append();
        // The library applies the timeout of a heartbeat to entries as well, which may take longer. So the timeout depends on their size
        // here. The library ends heartbeats itself.
        let (connection, wait_max) = match rpc.entries.iter().map(size_bytes).sum::<usize>() {
            0..=SMALL_ENTRIES_BYTES_MAX => (&self.connections.small, PEER_SILENCE_MAX),
            _ => (&self.connections.large, PEER_REQUEST_MAX),
        };
        let traffic = if rpc.entries.is_empty() { Traffic::Control } else { Traffic::Metadata };
        let asked_at = tokio::time::Instant::now();
        let response: RaftAppendResponse = self.call(connection, traffic, &request, wait_max).await?;
        self.accepted(response.error_code, response.error_message.as_ref())?;
        self.connections.is_vote_overdue.store(false, Ordering::Relaxed);
        let levels = Levels { min: response.level_min, max: response.level_max };
        self.local_node.note_levels(self.route.to, levels);
        self.local_node.searching.handle_report(self.route.to.id, &response.searching_brokers, asked_at);
        Ok(wire::read_append_response(&response).map_err(|error| unreachable(&error))?)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::vote_request(&self.route, wire::VOTE, &rpc);
        self.connections.is_vote_overdue.store(true, Ordering::Relaxed);
        let response = self.vote_call(request, option.hard_ttl()).await?;
        self.connections.is_vote_overdue.store(false, Ordering::Relaxed);
        Ok(wire::read_vote_response(&response))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::vote_request(&self.route, wire::PRE_VOTE, &rpc);
        let mut response = wire::read_vote_response(&self.vote_call(request, option.hard_ttl()).await?);
        if response.vote_granted && self.local_node.leader_heard_at().is_none() {
            response.vote_granted = !self.first_election.defers(option.hard_ttl() / 2).await;
        }
        if response.vote_granted && self.connections.is_vote_overdue.load(Ordering::Relaxed) {
            // A slow disk may take longer to store a vote than the library waits, and each new election has a new term to store. So
            // the node is asked for its vote ahead of the election. Pre-votes keep their term, and fail until that vote is on disk.
            // This response counts only as a pre-vote: the election asks again, which then needs no sync.
            let request = wire::vote_request(&self.route, wire::VOTE, &rpc);
            response = wire::read_vote_response(&self.vote_call(request, option.hard_ttl()).await?);
        }
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: alias::VoteOf<TypeConfig>,
        snapshot: alias::SnapshotOf<TypeConfig, MetadataImage>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let meta = snapshot.meta;
        let last = meta.last_log_id.ok_or_else(|| unreachable(&"a snapshot of nothing"))?;
        let whole = Snapshot { image: snapshot.snapshot, last, membership: meta.last_membership };
        self.sends_snapshots = true;
        let sending = async {
            // Encoding takes long, and the other node may be away for weeks. So it happens only after the connection is made.
            let reached = self.connections.large.wait_connected(&self.local_node, self.address()?).await;
            reached.map_err(|error| unreachable(&error))?;
            // On this thread, a large one would keep the heartbeats from the other voters until they elect another leader.
            let encoded = tokio::task::spawn_blocking(move || whole.encode()).await;
            let bytes = encoded.map_err(|error| unreachable(&error))?.map_err(|error| unreachable(&error))?;
            let mut at = 0;
            loop {
                let piece = bytes.slice(at..(at + SNAPSHOT_PIECE_BYTES).min(bytes.len()));
                let position = i64::try_from(at).expect("memory is smaller");
                at += piece.len();
                let request = RaftSnapshotRequest {
                    cluster_id: self.route.cluster_id.as_str().into(),
                    target_id: self.route.to.id,
                    target_directory_id: self.route.to.directory_id,
                    sender_id: self.route.from.id,
                    sender_directory_id: self.route.from.directory_id,
                    vote_term: vote.leader_id.term,
                    voted_id: vote.leader_id.voted_for.id,
                    voted_directory_id: vote.leader_id.voted_for.directory_id,
                    vote_granted: vote.committed,
                    index: to_i64(last.index),
                    term: last.committed_leader_id().term,
                    position,
                    size_bytes: i64::try_from(bytes.len()).expect("memory is smaller"),
                    piece,
                    ..RaftSnapshotRequest::default()
                };
                let response: RaftSnapshotResponse =
                    self.call(&self.connections.large, Traffic::Metadata, &request, PEER_REQUEST_MAX).await?;
                self.accepted(response.error_code, response.error_message.as_ref())?;
                if at == bytes.len() {
                    return Ok::<_, Unreachable<TypeConfig>>(wire::vote(
                        response.vote_term,
                        response.voted_id,
                        response.voted_directory_id,
                        response.vote_granted,
                    ));
                }
            }
        };
        // This is not cancel-safe and need not be: an abandoned snapshot is sent again from its beginning.
        tokio::select! {
            sent = sending => Ok(SnapshotResponse::new(sent?)),
            closed = cancel => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::transfer_request(&self.route, &rpc);
        self.local_node.handover.note_yielded(request.vote_term);
        let response = self.vote_call(request, option.hard_ttl()).await?;
        if response.granted {
            return Ok(Ok(()));
        }
        let answer = wire::read_vote_response(&response);
        Ok(Err(TransferLeaderError::VoteChanged { expected: *rpc.from_leader(), actual: answer.vote }))
    }

    fn backoff(&self) -> Option<Backoff> {
        let pause_max = if self.sends_snapshots { SNAPSHOT_BACKOFF_MAX } else { PEER_BACKOFF };
        let next = move |pause: &Duration| Some((*pause * 2).min(pause_max));
        Some(Backoff::new(std::iter::successors(Some(PEER_BACKOFF), next)))
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Uuid;
    use ottla_transport::client::Credentials;

    use super::*;
    use crate::raft::{Membership, StoredMembership, VoterEndpoint, entry_id};

    #[tokio::test]
    async fn a_snapshot_is_encoded_for_who_is_there_and_tried_ever_more_rarely() {
        let id = |id| VoterId { id, directory_id: Uuid([1; 16]) };
        let node = |host: String| {
            let name = "CONTROLLER".to_owned();
            VoterNode { endpoints: vec![VoterEndpoint { name, host, port: 1 }] }
        };
        let local_node =
            LocalNode::new(id(1), VoterNode::default(), None, Credentials::default(), None, false);
        let mut peers = Peers::new(Arc::new(local_node), "c".to_owned());
        let mut peer = peers.new_client(id(2), &node("127.0.0.1".to_owned())).await;
        let pauses =
            |peer: &Peer| -> Vec<Duration> { peer.backoff().into_iter().flatten().take(8).collect() };
        assert_eq!(pauses(&peer), [PEER_BACKOFF; 8]);

        // The host name is too long to be encoded.
        let nodes = BTreeMap::from([(id(2), node("x".repeat(40_000)))]);
        let members = Membership::new(vec![[id(2)].into()], nodes).unwrap();
        let last = entry_id(1, 1);
        let membership = StoredMembership::new(Some(last), members);
        let whole = Snapshot { image: MetadataImage::default(), last, membership };
        assert!(whole.encode().is_err());
        let snapshot =
            alias::SnapshotOf::<TypeConfig, MetadataImage> { meta: whole.meta(), snapshot: whole.image };
        let vote = wire::vote(1, 1, Uuid([1; 16]), true);
        let sent = peer.full_snapshot(vote, snapshot, std::future::pending(), RPCOption::new(CONNECT_MAX));
        let Err(error) = sent.await else { panic!("nobody is there") };
        assert!(!error.to_string().contains("longer than its length"), "{error}");
        let pauses = pauses(&peer);
        assert_eq!((pauses[0], pauses[7]), (PEER_BACKOFF, SNAPSHOT_BACKOFF_MAX));
    }
}
