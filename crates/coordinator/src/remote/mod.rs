//! The client for controller listeners: finds the leader of the quorum, forwards requests to it, and follows the metadata.

pub(crate) mod audit;
mod connection;
pub(crate) mod fallback;
pub(crate) mod feed;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ottla_cluster::links::LinkFault;
use ottla_process::audit::ClientIdentity;
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::fetch_metadata::{FetchMetadataRequest, FetchMetadataResponse};
use ottla_protocol::generated::forward::{ForwardRequest, ForwardResponse};
use ottla_protocol::wire::{Message, Str};
use ottla_transport::client::{AddressBook, Credentials, ExpectedNode};
use ottla_transport::network::Network;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::error::RequestError;
use crate::handle::{Committed, Deadlines};
use crate::leader_request::LeaderRequest;
use crate::leadership::{Leadership, NodeAddress};
use crate::limits::{
    FORWARDED_BYTES_MAX, HEARTBEAT_ANSWER_MS_MAX, HEARTBEAT_MS, LEADER_LIVES, OWN_CONNECTIONS_MAX,
    REPEATABLE_MS_MAX, REPLACED_ANSWER_MS_MAX, REQUEST_TIMEOUT_MS, RETRY_PAUSE_MS, SILENT_LAST,
};
use crate::links::{Links, Traffic};
use crate::raft::local_node::LocalNode;
use connection::{CallError, SharedConnection};

/// The options for coordinators on the network.
#[derive(Clone, Debug)]
pub struct RemoteOptions {
    /// `host:port` of controller listeners. One that answers is sufficient; the others are learned from it.
    pub bootstrap: Vec<String>,
    /// The caller's name in the logs of coordinators.
    pub client_id: String,
    /// The broker's id; -1 for a caller that is no broker.
    pub node_id: i32,
    /// The expected cluster; `None` to accept the cluster of the first coordinator that answers.
    pub cluster_id: Option<String>,
    /// The total timeout of a request.
    pub request_timeout: Duration,
    /// Makes the connections; `None` for the system's network.
    pub network: Option<Arc<dyn Network>>,
    /// The credentials for the connections.
    pub credentials: Credentials,
}

impl RemoteOptions {
    /// The options of a caller that has no id, and does not know its cluster.
    #[must_use]
    pub fn new(bootstrap: Vec<String>, client_id: String) -> Self {
        let request_timeout = Duration::from_millis(REQUEST_TIMEOUT_MS);
        Self {
            bootstrap,
            client_id,
            node_id: -1,
            cluster_id: None,
            request_timeout,
            network: None,
            credentials: Credentials::default(),
        }
    }
}

/// The known leader.
#[derive(Debug, Default)]
pub(crate) struct KnownLeader {
    /// The highest term in which a leader was named.
    term: i32,
    /// `None` when no leader is known.
    address: Option<String>,
}

/// The result of a request to one coordinator.
pub(crate) enum Attempt<R> {
    /// The request is finished.
    Done(Result<Committed<R>, RequestError>),
    /// The request has to be sent again, to this or another coordinator, immediately or after a pause.
    Retry { at_once: bool },
}

/// The known coordinators, with the connections to them.
#[derive(Debug)]
pub(crate) struct QuorumClient {
    options: RemoteOptions,
    leader: watch::Sender<KnownLeader>,
    /// The lock is only held briefly.
    state: Mutex<State>,
    /// The broker's control connection, which only carries heartbeats.
    heartbeats: SharedConnection,
    requests: SharedConnection,
    /// For clients' requests, so that the node's own requests wait neither for these nor for their responses.
    clients: SharedConnection,
    /// Limits the requests with connections of their own, since a client may send many of them simultaneously.
    turns: Semaphore,
    /// The failures of heartbeats and of the feed.
    pub(crate) links: Links,
}

#[derive(Debug, Default)]
struct State {
    cluster_id: Option<String>,
    /// `host:port` of the coordinators, those of the configuration first.
    nodes: Vec<String>,
    /// Index of the next coordinator to try when no leader is known.
    next: usize,
    /// Coordinators that have not answered, with the time of the last attempt.
    silent: BTreeMap<String, Instant>,
    /// Where the last heartbeat was sent, until it is answered.
    heartbeat_pending_at: Option<String>,
    /// The addresses that were logged as unreachable, or as leading to another cluster.
    logged: BTreeSet<String>,
    /// The addresses at which another cluster has answered since this one last did.
    foreign: BTreeSet<String>,
    /// `node.id` by advertised address.
    ids: BTreeMap<String, i32>,
    /// `node.id` of the coordinator in this process, which is never asked over the network.
    own_id: Option<i32>,
    /// When a coordinator has last named a leader in a response.
    confirmed_at: Option<Instant>,
    /// The index in the leader's last response.
    committed: i64,
    /// Whether the feed is waiting for metadata, and its last attempt has failed.
    is_feed_interrupted: bool,
}

impl State {
    /// The coordinator that is expected at an address.
    fn node_at(&self, address: &str) -> ExpectedNode {
        ExpectedNode::coordinator(self.cluster_id.clone(), self.ids.get(address).copied())
    }

    fn is_own(&self, address: &str) -> bool {
        self.ids.get(address).is_some_and(|id| Some(*id) == self.own_id)
    }
}

impl QuorumClient {
    pub(crate) fn new(options: RemoteOptions) -> Self {
        let (cluster_id, nodes) = (options.cluster_id.clone(), options.bootstrap.clone());
        let state = State { cluster_id, nodes, ..State::default() };
        let connection = || SharedConnection::new(options.clone());
        Self {
            leader: watch::channel(KnownLeader::default()).0,
            state: Mutex::new(state),
            heartbeats: connection(),
            requests: connection(),
            clients: connection(),
            turns: Semaphore::new(OWN_CONNECTIONS_MAX),
            links: Links::default(),
            options,
        }
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.options.request_timeout
    }

    pub(crate) fn knows_leader(&self) -> bool {
        self.leader.borrow().address.is_some()
    }

    /// Whether another coordinator has recently named a leader.
    pub(crate) fn is_leader_confirmed(&self) -> bool {
        self.state().confirmed_at.is_some_and(|at| at.elapsed() < LEADER_LIVES)
    }

    /// The highest term in which a leader was named.
    pub(crate) fn term(&self) -> i32 {
        self.leader.borrow().term
    }

    pub(crate) fn is_feed_interrupted(&self) -> bool {
        self.state().is_feed_interrupted
    }

    /// Logs once why a broker cannot register. It serves no requests yet, so only its log can name the link.
    fn warn_if_broken(&self, address: &str, error: &CallError) {
        let is_broken = self.links.broken_for(Traffic::Control).iter().any(|it| it.address == address);
        if is_broken && self.state().logged.insert(address.to_owned()) {
            tracing::warn!(%address, %error, "cannot reach a coordinator to register this broker; retrying");
        }
    }

    fn node_at(&self, address: &str) -> ExpectedNode {
        self.state().node_at(address)
    }

    /// Notes the result of an attempt; `None` is a success. A timeout is ignored if the coordinator had less than [`HEARTBEAT_MS`] to
    /// respond: the attempt was abandoned because another coordinator was named as the leader, or the request's deadline had passed.
    fn note_link(&self, address: &str, traffic: Traffic, began: Instant, fault: Option<LinkFault>) {
        if fault == Some(LinkFault::Timeout) && began.elapsed() < Duration::from_millis(HEARTBEAT_MS) {
            return;
        }
        let node_id = self.state().ids.get(address).copied().unwrap_or(-1);
        self.links.note(node_id, address, traffic, began, fault);
    }

    /// Waits until the heartbeats' connection has ended, and a moment longer, so that a connection that ends after each answer is not
    /// remade without a pause. Waits forever when there is none.
    pub(crate) async fn heartbeats_ended(&self) {
        self.heartbeats.ended().await;
        sleep(Duration::from_millis(RETRY_PAUSE_MS)).await;
    }

    /// Takes over what a coordinator in this process knows.
    pub(crate) fn learn(&self, local_node: &LocalNode, leadership: &Leadership) {
        let cluster_id = local_node.cluster_id().borrow().clone();
        let mut state = self.state();
        (state.cluster_id, state.own_id) = (cluster_id, Some(local_node.me.id));
        drop(state);
        self.learn_nodes(leadership.nodes.iter().map(|node| (node.id, node.address())));
        if let Some(leader) = &leadership.leader {
            self.learn_leader(leadership.term, leader.address());
        }
    }

    /// Sends a request to the leader, with the client on whose behalf it is sent. Gives up when there is no known leader after
    /// `leader_wait`.
    pub(crate) async fn ask<Q: LeaderRequest>(
        &self,
        request: &Q,
        identity: Option<&ClientIdentity>,
        leader_wait: Duration,
    ) -> Result<Committed<Q::Response>, RequestError> {
        let deadlines = Deadlines::new(self.options.request_timeout, leader_wait);
        let mut leader = self.leader.subscribe();
        loop {
            let deadline = deadlines.of_attempt::<Q>(leader.borrow_and_update().address.is_some());
            let at_once = match self.attempt(request, identity, deadline).await {
                Attempt::Done(result) => return result,
                Attempt::Retry { at_once } => at_once,
            };
            let deadline = deadlines.of_retries(self.knows_leader());
            if !at_once && !pause(&mut leader, RETRY_PAUSE_MS, deadline).await {
                return Err(RequestError::TimedOut);
            }
        }
    }

    /// Sends a request to one coordinator: the known leader, or the next one in the list. A coordinator of the last release refuses an
    /// unknown version before it does anything; then older versions are tried in turn.
    pub(crate) async fn attempt<Q: LeaderRequest>(
        &self,
        request: &Q,
        identity: Option<&ClientIdentity>,
        deadline: Instant,
    ) -> Attempt<Q::Response> {
        let (oldest, mut version) = Q::VERSIONS;
        loop {
            match self.attempt_in(version, request, identity, deadline).await {
                Ok(attempt) => return attempt,
                Err(_) if version > oldest => version -= 1,
                Err(why) => return Attempt::Done(Err(RequestError::Unwritable(why))),
            }
        }
    }

    /// [`QuorumClient::attempt`] in one version of the request.
    ///
    /// # Errors
    /// When the coordinator cannot decode the request, with its reason.
    async fn attempt_in<Q: LeaderRequest>(
        &self,
        version: i16,
        request: &Q,
        identity: Option<&ClientIdentity>,
        deadline: Instant,
    ) -> Result<Attempt<Q::Response>, String> {
        let body = match self.forwarded(version, request, identity) {
            Ok(body) => body,
            // The leader only knows older versions, which cannot represent the whole request. So the request waits until the leader is
            // upgraded, or another one leads.
            Err(RequestError::Unwritable(_)) if version < Q::VERSIONS.1 => {
                return Ok(Attempt::Retry { at_once: false });
            }
            Err(error) => return Ok(Attempt::Done(Err(error))),
        };
        let turn = match Q::RULES.may_wait {
            true => timeout_at(deadline, self.turns.acquire()).await.map(Some),
            false => Ok(None),
        };
        // The permit is held until the answer has arrived.
        let Ok(_turn) = turn else { return Ok(Attempt::Done(Err(RequestError::TimedOut))) };
        let target = if Q::RULES.is_heartbeat { self.heartbeat_target() } else { self.target() };
        let Some(address) = target else { return Ok(Attempt::Retry { at_once: false }) };
        let own = Q::RULES.may_wait.then(|| SharedConnection::new(self.options.clone()));
        let shared = if identity.is_some() { &self.clients } else { &self.requests };
        let connection = own.as_ref().unwrap_or(shared);
        let (connection, wait) = match (Q::RULES.is_heartbeat, Q::RULES.may_repeat) {
            (true, _) => (&self.heartbeats, Duration::from_millis(HEARTBEAT_ANSWER_MS_MAX)),
            (false, true) => (connection, Duration::from_millis(REPEATABLE_MS_MAX)),
            (false, false) => (connection, self.options.request_timeout),
        };
        let began = Instant::now();
        let given_up = self.given_up(&address, deadline.min(began + wait), Q::RULES.may_repeat);
        let answered: Result<ForwardResponse, _> =
            connection.call(&address, self.node_at(&address), ApiKey::Forward, &body, given_up).await;
        if Q::RULES.is_heartbeat && answered.is_ok() {
            self.state().heartbeat_pending_at = None;
        }
        let is_registration = Q::KEY == Some(ApiKey::BrokerRegistration.code());
        if Q::RULES.is_heartbeat || is_registration {
            let fault = match &answered {
                Ok(response) => {
                    (response.failure == Failure::OtherCluster as i8).then_some(LinkFault::WrongNode)
                }
                Err(CallError::Unsent(error) | CallError::Unanswered(error)) => Some(error.fault),
            };
            self.note_link(&address, Traffic::Control, began, fault);
        }
        match answered {
            Ok(response) if response.failure == Failure::Unreadable as i8 => {
                Err(response.error_message.as_ref().map_or_else(String::new, ToString::to_string))
            }
            Ok(response) => Ok(self.take(&address, response, Q::RULES.may_repeat, version)),
            Err(error) => {
                tracing::debug!(%address, %error, api = Q::NAME, "a coordinator does not respond");
                if is_registration {
                    self.warn_if_broken(&address, &error);
                }
                self.avoid(&address);
                Ok(match error {
                    CallError::Unanswered(_) if !Q::RULES.may_repeat => {
                        Attempt::Done(Err(RequestError::LeadershipLost))
                    }
                    CallError::Unanswered(_) | CallError::Unsent(_) => Attempt::Retry { at_once: false },
                })
            }
        }
    }

    /// Completes when waiting for that coordinator has become pointless, with the reason.
    async fn given_up(&self, address: &str, until: Instant, may_repeat: bool) -> &'static str {
        let mut leader = self.leader.subscribe();
        let grace_ms = if may_repeat { 0 } else { REPLACED_ANSWER_MS_MAX };
        // A leader that was replaced before it answered has crashed or is cut off.
        let replaced = async {
            loop {
                leader.wait_for(|leader| leads_elsewhere(leader, address)).await.ok();
                sleep(Duration::from_millis(grace_ms)).await;
                // Meanwhile this coordinator may have become the leader after that one.
                if leads_elsewhere(&leader.borrow(), address) {
                    return;
                }
            }
        };
        tokio::select! {
            () = replaced => "another coordinator leads",
            () = sleep_until(until) => "no answer in time",
        }
    }

    /// Encodes a request for forwarding.
    fn forwarded<Q: LeaderRequest>(
        &self,
        version: i16,
        request: &Q,
        identity: Option<&ClientIdentity>,
    ) -> Result<Bytes, RequestError> {
        let encoded = request.encode(version).and_then(|body| {
            let forward = ForwardRequest {
                cluster_id: self.state().cluster_id.as_deref().map(Str::from),
                request_api_key: Q::KEY.unwrap_or(-1),
                request_api_version: version,
                request_body: body,
                client_principal: identity.map(|identity| identity.principal.as_str().into()),
                client_host: identity.map(|identity| identity.host.as_str().into()),
                client_id: identity.map(|identity| identity.client_id.as_str().into()).unwrap_or_default(),
                ..ForwardRequest::default()
            };
            forward.encode(0)
        });
        match encoded {
            Ok(body) if body.len() > FORWARDED_BYTES_MAX => Err(RequestError::TooLarge(body.len())),
            Ok(body) => Ok(body),
            Err(error) => Err(RequestError::Unwritable(error.to_string())),
        }
    }

    /// Interprets a response.
    fn take<R: Message>(
        &self,
        asked: &str,
        response: ForwardResponse,
        may_repeat: bool,
        version: i16,
    ) -> Attempt<R> {
        let text = response.error_message.as_ref().map_or_else(String::new, ToString::to_string);
        let failure = Failure::from_code(response.failure);
        let names_leader = response.leader_id >= 0 && !response.leader_host.is_empty();
        // The terms of another cluster do not matter here.
        if names_leader && failure != Some(Failure::OtherCluster) {
            let (host, port) = (response.leader_host.to_string(), response.leader_port);
            let leader = NodeAddress { id: response.leader_id, host, port };
            self.learn_leader(response.leader_epoch, leader.address());
            self.state().confirmed_at = Some(Instant::now());
        }
        if failure == Some(Failure::None) {
            self.state().committed = response.index;
        }
        match failure {
            Some(Failure::None) => Attempt::Done(match R::decode(response.response_body, version) {
                Ok(decoded) => Ok(Committed { index: response.index, response: decoded }),
                Err(error) => Err(RequestError::Unwritable(format!("its answer: {error}"))),
            }),
            Some(Failure::NotLeader | Failure::Stopped | Failure::TimedOut) => {
                let known = self.leader.borrow().address.clone();
                if known.as_deref() == Some(asked) {
                    self.forget(asked);
                }
                Attempt::Retry { at_once: known.is_some_and(|known| known != asked) }
            }
            // The failed log is that of the other node. It is unknown whether the request takes effect.
            Some(Failure::LeadershipLost | Failure::LogFailed) => {
                self.forget(asked);
                if may_repeat {
                    return Attempt::Retry { at_once: false };
                }
                Attempt::Done(Err(RequestError::LeadershipLost))
            }
            Some(Failure::NoSpace) => Attempt::Done(Err(RequestError::NoSpace)),
            Some(Failure::OtherCluster) if self.skips_other_cluster(asked, &text) => {
                Attempt::Retry { at_once: false }
            }
            Some(Failure::OtherCluster) => Attempt::Done(Err(RequestError::OtherCluster(text))),
            Some(Failure::Unwritable | Failure::Unreadable) | None => {
                Attempt::Done(Err(RequestError::Unwritable(text)))
            }
        }
    }

    /// Handles a response from another cluster. Returns whether to continue with the other coordinators, since a name may still point to
    /// an address that was reused. It is an error if this node has never found its cluster, or all configured addresses lead to others.
    fn skips_other_cluster(&self, address: &str, error: &str) -> bool {
        let mut state = self.state();
        state.foreign.insert(address.to_owned());
        let has_others = self.options.bootstrap.iter().any(|other| !state.foreign.contains(other));
        if state.ids.is_empty() || !has_others && state.own_id.is_none() {
            return false;
        }
        let is_news = state.logged.insert(address.to_owned());
        drop(state);
        if is_news {
            tracing::warn!(%address, error, "a coordinator's address leads to another cluster; trying the other coordinators");
        }
        self.avoid(address);
        true
    }

    /// The cluster's id, from the first coordinator that answers.
    pub(crate) async fn cluster_id(&self) -> Result<String, RequestError> {
        let deadline = Instant::now() + self.options.request_timeout;
        let mut leader = self.leader.subscribe();
        loop {
            leader.borrow_and_update();
            if let Some(address) = self.target() {
                let request = FetchMetadataRequest { from_index: -1, ..self.fetch_request() };
                let body = match request.encode(0) {
                    Ok(body) => body,
                    Err(error) => return Err(RequestError::Unwritable(error.to_string())),
                };
                let until = deadline.min(Instant::now() + Duration::from_millis(REPEATABLE_MS_MAX));
                let given_up = self.given_up(&address, until, true);
                let answered: Result<FetchMetadataResponse, _> = self
                    .requests
                    .call(&address, self.node_at(&address), ApiKey::FetchMetadata, &body, given_up)
                    .await;
                match answered {
                    // The coordinator has not joined a cluster yet.
                    Ok(response) if response.cluster_id.is_empty() => {}
                    Ok(response) => match self.learn_from(&response) {
                        Ok(()) => return Ok(response.cluster_id.to_string()),
                        Err(own) => {
                            let text = format!("{address} belongs to {}, not to {own}", response.cluster_id);
                            return Err(RequestError::OtherCluster(text));
                        }
                    },
                    Err(error) => {
                        tracing::debug!(%address, %error, "a coordinator does not respond");
                        self.avoid(&address);
                    }
                }
            }
            if !pause(&mut leader, RETRY_PAUSE_MS, deadline).await {
                return Err(RequestError::TimedOut);
            }
        }
    }

    fn fetch_request(&self) -> FetchMetadataRequest {
        FetchMetadataRequest { node_id: self.options.node_id, ..FetchMetadataRequest::default() }
    }

    /// Takes over what a response of the feed says about the quorum.
    ///
    /// # Errors
    /// The expected cluster id, when the coordinator belongs to another cluster.
    fn learn_from(&self, response: &FetchMetadataResponse) -> Result<(), String> {
        if response.cluster_id.is_empty() {
            return Ok(());
        }
        let mut state = self.state();
        let own = state.cluster_id.get_or_insert_with(|| response.cluster_id.to_string());
        if *own != *response.cluster_id {
            return Err(own.clone());
        }
        drop(state);
        let address = |node: &ottla_protocol::generated::fetch_metadata::MetadataNode| {
            NodeAddress { id: node.node_id, host: node.host.to_string(), port: node.port }.address()
        };
        self.learn_nodes(response.nodes.iter().map(|node| (node.node_id, address(node))));
        let leader = response.nodes.iter().find(|node| node.node_id == response.leader_id);
        if let Some(leader) = leader {
            self.learn_leader(response.leader_epoch, address(leader));
        }
        Ok(())
    }

    fn learn_nodes(&self, addresses: impl Iterator<Item = (i32, String)>) {
        let mut state = self.state();
        let mut nodes = self.options.bootstrap.clone();
        state.ids.clear();
        state.foreign.clear();
        for (id, address) in addresses {
            state.ids.insert(address.clone(), id);
            if !nodes.contains(&address) {
                nodes.push(address);
            }
        }
        state.nodes.clone_from(&nodes);
        drop(state);
        if self.options.network.is_none() {
            // Any of them may lead next, at a time when its name does not resolve.
            nodes.iter().for_each(|address| AddressBook::system().refresh(address));
        }
    }

    /// Ignores leaders of lower terms, which are named by nodes that do not know the newest leader yet.
    fn learn_leader(&self, term: i32, address: String) {
        self.leader.send_if_modified(|known| {
            // A forgotten leader may be named again in the same term.
            let is_news = (known.term, known.address.is_some()) < (term, true);
            if is_news {
                *known = KnownLeader { term, address: Some(address) };
            }
            is_news
        });
    }

    /// The coordinator for the next request: the leader, else the next one in the list.
    fn target(&self) -> Option<String> {
        let leader = self.leader.borrow().address.clone();
        match leader {
            Some(own) if self.state().is_own(&own) => self.forget(&own),
            Some(leader) => return Some(leader),
            None => {}
        }
        self.next_in_turn()
    }

    /// After a heartbeat without an answer, the next one goes to another coordinator even if a silent leader was named again meanwhile.
    /// Only these contacts tell the controller that the broker is running.
    fn heartbeat_target(&self) -> Option<String> {
        let unanswered = self.state().heartbeat_pending_at.take();
        if let Some(address) = unanswered {
            self.avoid(&address);
            let leader = self.leader.borrow().address.clone();
            if let Some(leader) = leader.filter(|it| self.state().silent.contains_key(it)) {
                self.forget(&leader);
            }
        }
        let address = self.target()?;
        self.state().heartbeat_pending_at = Some(address.clone());
        Some(address)
    }

    /// The next coordinator in the list. Those that were silent lately come last.
    fn next_in_turn(&self) -> Option<String> {
        let mut state = self.state();
        let next = state.next;
        state.next = next.wrapping_add(1);
        state.silent.retain(|_, at| at.elapsed() < SILENT_LAST);
        let State { nodes, silent, .. } = &*state;
        let (before, after) = nodes.split_at(next % nodes.len().max(1));
        after
            .iter()
            .chain(before)
            .filter(|node| !state.is_own(node))
            .min_by_key(|node| silent.get(*node))
            .cloned()
    }

    /// A coordinator has not answered, and may have failed.
    fn avoid(&self, address: &str) {
        self.forget(address);
        self.state().silent.insert(address.to_owned(), Instant::now());
    }

    /// Stops treating a coordinator as the leader until it is named again.
    fn forget(&self, address: &str) {
        self.leader.send_if_modified(|known| {
            if known.address.as_deref() == Some(address) {
                known.address = None;
            }
            false
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a leader with another address is known.
fn leads_elsewhere(leader: &KnownLeader, address: &str) -> bool {
    leader.address.as_ref().is_some_and(|leader| leader != address)
}

/// Waits for a moment, or until another leader is known; false when the deadline would pass.
async fn pause(leader: &mut watch::Receiver<KnownLeader>, wait_ms: u64, deadline: Instant) -> bool {
    let until = Instant::now() + Duration::from_millis(wait_ms);
    if until >= deadline {
        return false;
    }
    tokio::select! {
        // The sender outlives everybody who waits here.
        _ = leader.changed() => {}
        () = sleep_until(until) => {}
    }
    true
}

/// Values of `ForwardResponse.Failure`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    None = 0,
    NotLeader = 1,
    Stopped = 2,
    LeadershipLost = 3,
    LogFailed = 4,
    NoSpace = 5,
    Unwritable = 6,
    Unreadable = 7,
    OtherCluster = 8,
    TimedOut = 9,
}

impl Failure {
    const ALL: [Self; 10] = [
        Self::None,
        Self::NotLeader,
        Self::Stopped,
        Self::LeadershipLost,
        Self::LogFailed,
        Self::NoSpace,
        Self::Unwritable,
        Self::Unreadable,
        Self::OtherCluster,
        Self::TimedOut,
    ];

    fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|failure| *failure as i8 == code)
    }

    /// The value for an error.
    pub(crate) const fn of(error: &RequestError) -> Self {
        match error {
            RequestError::Stopped => Self::Stopped,
            RequestError::NotLeader => Self::NotLeader,
            RequestError::LeadershipLost => Self::LeadershipLost,
            RequestError::Fenced(_) => Self::LogFailed,
            RequestError::NoSpace => Self::NoSpace,
            RequestError::TimedOut => Self::TimedOut,
            RequestError::OtherCluster(_) => Self::OtherCluster,
            RequestError::TooLarge(_) | RequestError::Unwritable(_) => Self::Unwritable,
        }
    }
}

#[cfg(test)]
mod tests;
