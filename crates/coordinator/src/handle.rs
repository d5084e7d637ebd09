//! The handle through which a broker sends requests to coordinators: the one in its process, others over the network, or both.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::config::ConfigMap;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::links::BrokenLink;
use ottla_controller::auto_create_request;
use ottla_process::audit::ClientIdentity;
use ottla_protocol::generated::auto_create_topics::AutoCreateTopicsRequest;
use ottla_protocol::generated::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::generated::broker_registration::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use ottla_protocol::generated::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::controller_request::Origin;
use crate::driver_handle::DriverHandle;
use crate::error::RequestError;
use crate::feed::{LocalFeed, MetadataFeed};
use crate::leader_request::{LeaderRequest, answer_here};
use crate::leadership::Leadership;
use crate::limits::{HEARTBEAT_ANSWER_MS_MAX, LEADER_NAMED, RETRY_PAUSE_MS};
use crate::links;
use crate::raft::is_alone;
use crate::remote::audit::AuditSource;
use crate::remote::fallback::FeedWithFallback;
use crate::remote::feed::RemoteFeed;
use crate::remote::{Attempt, QuorumClient, RemoteOptions};

/// A committed response.
#[derive(Clone, Debug, PartialEq)]
pub struct Committed<R> {
    /// A broker whose image has reached this index sees the request's effect.
    pub index: i64,
    /// To be sent to the client.
    pub response: R,
}

/// The result of a request.
type CommitResult<R> = Result<Committed<R>, RequestError>;

/// How long a request is tried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadlines {
    /// Until when an answer may come.
    answer: Instant,
    /// Until when a leader is looked for.
    leader: Instant,
}

impl Deadlines {
    pub(crate) fn new(request_timeout: Duration, leader_wait: Duration) -> Self {
        let now = Instant::now();
        Self { answer: now + request_timeout, leader: now + leader_wait.min(request_timeout) }
    }

    /// Until when the request may be sent again.
    pub(crate) fn of_retries(&self, is_led: bool) -> Instant {
        if is_led { self.answer } else { self.leader }
    }

    /// Until when one coordinator may answer. Without a known leader the answer comes soon or never: the request may go to a node that
    /// has failed.
    pub(crate) fn of_attempt<Q: LeaderRequest>(&self, is_led: bool) -> Instant {
        if Q::RULES.may_wait {
            return self.answer;
        }
        self.answer.min(self.of_retries(is_led) + Duration::from_millis(HEARTBEAT_ANSWER_MS_MAX))
    }
}

/// Sends requests to the coordinators. Clones are cheap. A request that is dropped while it waits may still take effect.
///
/// It finds the leader of the quorum by itself, and sends a request again while that is harmless: when nothing was decided, or when
/// deciding twice has the same result as once. After [`RequestError::LeadershipLost`] it is unknown whether the request takes effect.
#[derive(Clone, Debug)]
pub struct CoordinatorHandle {
    backend: Backend,
    /// The client on whose behalf requests are sent; `None` for the node itself.
    identity: Option<ClientIdentity>,
    /// How long it looks for a leader, limited by the timeout of the request.
    leader_wait: Duration,
}

/// The state of the metadata quorum as seen by one of its nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The highest known term; -1 before the node belongs to a quorum.
    pub term: i32,
    /// `node.id` of the leader; `None` when there is none, or this node does not hear it.
    pub leader_id: Option<i32>,
    /// Whether this node is the leader.
    pub is_leader: bool,
    /// How many nodes vote.
    pub voters: usize,
}

#[derive(Clone, Debug)]
enum Backend {
    /// A coordinator in this process, and a client for its leader when that is another node.
    Local { driver: DriverHandle, peers: Arc<QuorumClient> },
    /// Coordinators elsewhere.
    Remote(Arc<QuorumClient>),
}

impl CoordinatorHandle {
    pub(crate) fn new(driver: DriverHandle) -> Self {
        let node_id = driver.local_node.me.id;
        let client_id = format!("coordinator-{node_id}");
        let (network, credentials) =
            (driver.local_node.network.clone(), driver.local_node.credentials.clone());
        let options =
            RemoteOptions { node_id, network, credentials, ..RemoteOptions::new(Vec::new(), client_id) };
        Self {
            backend: Backend::Local { driver, peers: Arc::new(QuorumClient::new(options)) },
            identity: None,
            leader_wait: Duration::MAX,
        }
    }

    /// A handle for coordinators on the network. It connects on first use, and must be used inside a runtime.
    #[must_use]
    pub fn remote(options: RemoteOptions) -> Self {
        let backend = Backend::Remote(Arc::new(QuorumClient::new(options)));
        Self { backend, identity: None, leader_wait: Duration::MAX }
    }

    /// A handle for requests on behalf of a client, whose identity is sent to coordinators in other processes.
    #[must_use]
    pub fn on_behalf_of(&self, identity: ClientIdentity) -> Self {
        Self { identity: Some(identity), ..self.clone() }
    }

    /// A handle that gives up when the quorum has no leader for that time. The timeout for a leader's answer does not change.
    #[must_use]
    pub fn with_leader_wait(&self, leader_wait: Duration) -> Self {
        Self { leader_wait, ..self.clone() }
    }

    /// Whether there is a coordinator in this process, so that [`CoordinatorHandle::local_image`] returns an image.
    #[must_use]
    pub fn is_local(&self) -> bool {
        matches!(self.backend, Backend::Local { .. })
    }

    /// The committed metadata as far as the coordinator in this process knows it; `None` without such a coordinator: use
    /// [`CoordinatorHandle::feed`] instead.
    #[must_use]
    pub fn local_image(&self) -> Option<MetadataImage> {
        match &self.backend {
            Backend::Local { driver, .. } => Some(driver.published.image()),
            Backend::Remote(_) => None,
        }
    }

    /// The present committed metadata.
    ///
    /// # Panics
    /// When there is no coordinator in this process.
    #[must_use]
    pub fn image(&self) -> MetadataImage {
        self.local_image().expect("only one with a coordinator in its process asks it for its image")
    }

    /// Index of the last committed entry known to the coordinator in this process, with notification of changes.
    ///
    /// # Panics
    /// When there is no coordinator in this process.
    #[must_use]
    pub fn committed(&self) -> watch::Receiver<i64> {
        match &self.backend {
            Backend::Local { driver, .. } => driver.published.committed(),
            Backend::Remote(_) => panic!("only one with a coordinator in its process asks it for its image"),
        }
    }

    /// The quorum as the coordinator in this process sees it; `None` without such a coordinator.
    #[must_use]
    pub fn quorum(&self) -> Option<QuorumStatus> {
        let Backend::Local { driver, .. } = &self.backend else { return None };
        let (local_node, view) = (&driver.local_node, driver.local_node.view());
        let is_led = local_node.is_led();
        let leader_id = view.leader.filter(|_| is_led).map(|leader| leader.id);
        let voters = view.members.voter_ids().count();
        Some(QuorumStatus {
            term: view.term,
            leader_id,
            is_leader: leader_id == Some(local_node.me.id),
            voters,
        })
    }

    /// Whether the quorum has a known leader.
    #[must_use]
    pub fn is_led(&self) -> bool {
        match &self.backend {
            Backend::Local { driver, peers } => driver.local_node.is_led() || peers.is_leader_confirmed(),
            Backend::Remote(remote) => remote.knows_leader(),
        }
    }

    /// Whether the coordinator in this process is the whole quorum, without other voters or learners.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        match &self.backend {
            Backend::Local { driver, .. } => {
                is_alone(driver.local_node.view().members.membership(), driver.local_node.me)
            }
            Backend::Remote(_) => false,
        }
    }

    /// Whether the coordinator in this process votes and has applied all entries that it knows to be committed; false without such a
    /// coordinator. With `may_listen` it need not vote if several others do.
    #[must_use]
    pub fn is_in_sync(&self, may_listen: bool) -> bool {
        match &self.backend {
            Backend::Local { driver, .. } => driver.local_node.is_in_sync(may_listen),
            Backend::Remote(_) => false,
        }
    }

    /// The fault to report while the disk of the coordinator in this process hangs.
    #[must_use]
    pub fn disk_hang(&self) -> Option<String> {
        let Backend::Local { driver, .. } = &self.backend else { return None };
        driver.local_node.is_disk_hanging().then(|| "the disk of the metadata log hangs".to_owned())
    }

    /// Committed entries from `from` on. With 0 they bring an empty [`crate::ImageReplica`] up to date; to continue from an image, pass
    /// `image.index() + 1`.
    #[must_use]
    pub fn feed(&self, from: i64) -> MetadataFeed {
        match &self.backend {
            Backend::Local { driver, peers } => {
                FeedWithFallback::new(driver.clone(), peers.clone(), from).into()
            }
            Backend::Remote(remote) => RemoteFeed::new(remote.clone(), from).into(),
        }
    }

    /// All entries of the coordinator in this process, and of no other.
    pub(crate) fn local_feed(&self) -> Option<LocalFeed> {
        let Backend::Local { driver, .. } = &self.backend else { return None };
        Some(driver.feed(0))
    }

    /// The controller listeners that this process keeps failing to reach with heartbeats, the feed or Raft's
    /// requests. The node's id is -1 for a bootstrap address that no coordinator advertises.
    #[must_use]
    pub fn broken_links(&self) -> Vec<BrokenLink> {
        match &self.backend {
            Backend::Local { driver, peers } => links::broken(&[&driver.local_node.links, &peers.links]),
            Backend::Remote(remote) => links::broken(&[&remote.links]),
        }
    }

    /// Adds and removes sources, so that there is one for each known address of a controller listener.
    pub fn update_audit_sources(&self, sources: &mut Vec<AuditSource>) {
        match &self.backend {
            Backend::Local { driver, peers } => {
                peers.learn(&driver.local_node, &Leadership::told_by(&driver.local_node));
                peers.update_audit_sources(sources);
            }
            Backend::Remote(remote) => remote.update_audit_sources(sources),
        }
    }

    /// The cluster's id. Waits until the coordinator in this process belongs to a cluster, or one on the network answers.
    ///
    /// # Errors
    /// `Stopped`, `TimedOut`; `OtherCluster` when the cluster is not the expected one.
    pub async fn cluster_id(&self) -> Result<String, RequestError> {
        match &self.backend {
            Backend::Local { driver, .. } => driver.cluster_id().await,
            Backend::Remote(remote) => remote.cluster_id().await,
        }
    }

    /// Sends a request to the leader, which decides or answers it.
    ///
    /// # Errors
    /// When the decision could not be committed, or no leader answered.
    pub async fn ask<Q: LeaderRequest>(&self, request: &Q) -> CommitResult<Q::Response> {
        let (identity, leader_wait) = (self.identity.as_ref(), self.leader_wait);
        match &self.backend {
            Backend::Local { driver, peers } => {
                ask_local_then_remote(driver, peers, request, identity, leader_wait).await
            }
            Backend::Remote(remote) => remote.ask(request, identity, leader_wait).await,
        }
    }

    /// CreateTopics; the client becomes the owner of the topics.
    ///
    /// # Errors
    /// When the decision could not be committed.
    pub async fn create_topics(&self, request: CreateTopicsRequest) -> CommitResult<CreateTopicsResponse> {
        self.ask(&self.with_owner(request)).await
    }

    /// Sets the owner to the client of this handle, whatever the request contains.
    #[must_use]
    pub fn with_owner(&self, request: CreateTopicsRequest) -> CreateTopicsRequest {
        CreateTopicsRequest { owner: self.owner(), ..request }
    }

    fn owner(&self) -> Option<Str> {
        self.identity.as_ref().map(|identity| identity.owner().into())
    }

    /// Creates topics because a client requested their metadata from a broker with the settings `fixed`. Existing topics are no error.
    ///
    /// # Errors
    /// When the decision could not be committed.
    pub async fn auto_create_topics(
        &self,
        names: Vec<Str>,
        fixed: &ConfigMap,
    ) -> CommitResult<CreateTopicsResponse> {
        let decided = self
            .ask(&AutoCreateTopicsRequest { owner: self.owner(), ..auto_create_request(names, fixed) })
            .await?;
        let topics = decided.response.topics.into_iter().map(|topic| CreatableTopicResult {
            name: topic.name,
            topic_id: topic.topic_id,
            error_code: topic.error_code,
            error_message: topic.error_message,
            num_partitions: topic.num_partitions,
            replication_factor: topic.replication_factor,
            ..CreatableTopicResult::default()
        });
        let response = CreateTopicsResponse { topics: topics.collect(), ..Default::default() };
        Ok(Committed { index: decided.index, response })
    }

    /// BrokerRegistration. The response contains the broker's epoch. If the quorum and the cluster consist of this process alone, the
    /// broker serves immediately, and counts as alive until its first heartbeat. Otherwise it is fenced until a heartbeat says that it
    /// has read its registration. Unless the leader is in this process, it is also refused with DuplicateBrokerRegistration while another
    /// process with its id has a valid session.
    ///
    /// # Errors
    /// When the decision could not be committed.
    pub async fn register_broker(
        &self,
        request: BrokerRegistrationRequest,
    ) -> CommitResult<BrokerRegistrationResponse> {
        self.ask(&request).await
    }

    /// BrokerHeartbeat. Over the network, it uses the broker's control connection: when that ends and no other heartbeat arrives within
    /// half a second, the broker is fenced. See [`CoordinatorHandle::control_connection_ended`].
    ///
    /// # Errors
    /// When the decision could not be committed.
    pub async fn broker_heartbeat(
        &self,
        request: BrokerHeartbeatRequest,
    ) -> CommitResult<BrokerHeartbeatResponse> {
        let client = match &self.backend {
            Backend::Local { driver, peers } => {
                // A serving broker asks to be fenced only after a fatal error, which may affect this coordinator.
                let id = BrokerId(request.broker_id);
                if request.want_fence
                    && driver.published.image().broker(id).is_some_and(|it| {
                        !it.fenced && it.epoch == request.broker_epoch && id.0 == driver.local_node.me.id
                    })
                {
                    driver.local_node.handover.broker_failed.notify_one();
                }
                peers
            }
            Backend::Remote(remote) => remote,
        };
        self.ask(&BrokerHeartbeatRequest { is_feed_interrupted: client.is_feed_interrupted(), ..request })
            .await
    }

    /// Waits until the control connection ends: then a heartbeat should be sent. Waits forever when there is none, as with the leader in
    /// this process. Cancel-safe.
    pub async fn control_connection_ended(&self) {
        match &self.backend {
            Backend::Local { peers, .. } => peers.heartbeats_ended().await,
            Backend::Remote(remote) => remote.heartbeats_ended().await,
        }
    }
}

/// Sends a request to the coordinator in this process, then to its leader if that is another node.
async fn ask_local_then_remote<Q: LeaderRequest>(
    driver: &DriverHandle,
    peers: &QuorumClient,
    request: &Q,
    identity: Option<&ClientIdentity>,
    leader_wait: Duration,
) -> CommitResult<Q::Response> {
    let deadlines = Deadlines::new(peers.request_timeout(), leader_wait);
    let mut leadership = driver.published.leadership();
    let local_node = &driver.local_node;
    let is_led = || local_node.is_led() || peers.is_leader_confirmed();
    loop {
        // After a timeout the driver may have started on the request, so that it is unknown whether it will be committed.
        let asked = timeout_at(deadlines.answer, answer_here(request.clone(), driver, Origin::Process)).await;
        let error = match asked.unwrap_or(Err(RequestError::LeadershipLost)) {
            Err(error @ RequestError::NotLeader) => error,
            Err(error @ RequestError::LeadershipLost) if Q::RULES.may_repeat => error,
            // A broker whose coordinator has failed still has to resign.
            Err(error @ (RequestError::Stopped | RequestError::Fenced(_)))
                if request.as_heartbeat().is_some_and(|it| it.want_fence) =>
            {
                error
            }
            other => return other,
        };
        let mut now = leadership.borrow_and_update().clone();
        if !now.has_others() {
            return Err(error);
        }
        let elsewhere = now.leader.as_ref().is_some_and(|leader| leader.id != now.own_id);
        let hears_leader = local_node.is_led_within(LEADER_NAMED);
        // This node remembers the last leader until there is a new one, which may be unable to reach it. So
        // heartbeats search for the leader at the other coordinators, and other requests use their result.
        let is_outdated = Q::RULES.is_heartbeat && !hears_leader && now.term <= peers.term();
        now.leader.take_if(|_| is_outdated || !elsewhere);
        peers.learn(local_node, &now);
        let searches = !hears_leader && (Q::RULES.is_heartbeat || peers.is_leader_confirmed());
        if elsewhere || searches || local_node.handover.has_yielded() {
            let deadline = deadlines.of_attempt::<Q>(is_led());
            let mut attempt = pin!(peers.attempt(request, identity, deadline));
            let mut news = leadership.clone();
            let attempted = loop {
                tokio::select! {
                    attempted = &mut attempt => break attempted,
                    // Learning of a new leader ends the wait for the old one.
                    Ok(()) = news.changed() => peers.learn(local_node, &news.borrow()),
                }
            };
            if let Attempt::Done(result) = attempted {
                return result;
            }
            if let Some(heartbeat) = request.as_heartbeat() {
                local_node.searching.note(heartbeat);
            }
        }
        let pause = Instant::now() + Duration::from_millis(RETRY_PAUSE_MS);
        if pause >= deadlines.of_retries(is_led()) {
            return Err(RequestError::TimedOut);
        }
        // Either the pause is over, or the leadership has changed: both are reasons to try again.
        timeout_at(pause, leadership.changed()).await.ok();
    }
}
