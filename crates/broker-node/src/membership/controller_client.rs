//! Sends requests to the controller, and waits until this broker has applied the decision, so that a client can use a new topic
//! immediately.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ottla_cluster::config::ConfigMap;
use ottla_cluster::error_text::error_text;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::links::BrokenLink;
use ottla_cluster::replica::BrokerStanding;
use ottla_cluster::tiering::{TierRequest, alter_tiers_request, bucket_owner_request};
use ottla_coordinator::{Committed, CoordinatorHandle, RequestError};
use ottla_partition::Partition;
use ottla_process::audit::ClientIdentity;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::allocate_producer_ids::AllocateProducerIdsRequest;
use ottla_protocol::generated::alter_partition::{AlterPartitionRequest, AlterPartitionResponse};
use ottla_protocol::generated::alter_tiers::AlterTiersRequest;
use ottla_protocol::generated::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::generated::list_partition_reassignments::ListPartitionReassignmentsRequest;
use ottla_protocol::generated::records::BucketOwnerRecord;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_protocol::wire::{Message, Str};
use ottla_transport::server::LogGate;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, watch};

use crate::limits::{
    IMPLICIT_LEADER_WAIT_MAX, LEADER_WAIT_MAX, LEADER_WAIT_MIN, METADATA_CHECK_MAX, REFUSED_TOPIC_LINES_MAX,
};
use crate::membership::lease::Leases;
use crate::membership::lifecycle::Lifecycle;
use ottla_coordinator::ErrorResponse;
use ottla_process::shutdown::{Reason, Shutdown};

/// A broker's access to the controller. Empty requests are answered locally, since they need no rights.
#[derive(Clone)]
pub struct ControllerClient {
    coordinator: CoordinatorHandle,
    image: watch::Receiver<Arc<MetadataImage>>,
    broker_id: i32,
    lifecycle: Arc<Lifecycle>,
    shutdown: Shutdown,
    /// Limits log lines about topics that cannot be created on first use.
    refusal_lines: Arc<Mutex<LogGate>>,
    /// Locked for writing during an [`AutoCreationPause`].
    auto_creation: Arc<RwLock<()>>,
}

/// Until it is dropped, [`ControllerClient::auto_create`] waits.
pub type AutoCreationPause = OwnedRwLockWriteGuard<()>;

impl ControllerClient {
    /// The client of the broker with this lifecycle. `image` is the metadata that it has applied. If the controller's log fails, the
    /// process is ended by `shutdown`.
    #[must_use]
    pub fn new(
        coordinator: CoordinatorHandle,
        image: watch::Receiver<Arc<MetadataImage>>,
        broker_id: i32,
        lifecycle: Arc<Lifecycle>,
        shutdown: Shutdown,
    ) -> Self {
        let refusal_lines = Arc::new(Mutex::new(LogGate::new(REFUSED_TOPIC_LINES_MAX)));
        Self {
            coordinator,
            image,
            broker_id,
            lifecycle,
            shutdown,
            refusal_lines,
            auto_creation: Arc::default(),
        }
    }

    /// The metadata that this broker has applied.
    #[must_use]
    pub fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.image.clone()
    }

    /// The links from this process to controller listeners that have a lasting outage.
    #[must_use]
    pub fn broken_links(&self) -> Vec<BrokenLink> {
        self.coordinator.broken_links()
    }

    /// Whether this broker can rely on the leaderships in its metadata.
    #[must_use]
    pub fn standing(&self) -> BrokerStanding {
        self.lifecycle.standings().borrow().clone()
    }

    /// Whether there is no other node, neither a broker nor a member of the quorum.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        let image = self.image.borrow();
        self.coordinator.is_alone() && image.brokers().all(|broker| broker.id.0 == self.broker_id)
    }

    /// See [`Lifecycle::note_follower`].
    pub fn note_follower(&self, id: BrokerId, wait_ms: i32) {
        self.lifecycle.note_follower(id, Duration::from_millis(u64::try_from(wait_ms).unwrap_or(0)));
    }

    /// The partitions of a topic that this broker leads according to its metadata, and that one of the
    /// [possible successors](Lifecycle::possible_successors) could lead.
    #[must_use]
    pub fn partitions_in_doubt(&self, topic: &str) -> Vec<i32> {
        let image = self.image.borrow().clone();
        let successors = self.lifecycle.possible_successors(&image);
        let Some(topic) = image.topic_by_name(topic).filter(|_| !successors.is_empty()) else {
            return Vec::new();
        };
        let led = topic.partitions().filter(|(_, partition)| partition.leader.0 == self.broker_id);
        led.filter(|(_, it)| it.isr.iter().chain(&it.eligible).any(|id| successors.contains(id)))
            .map(|(index, _)| index)
            .collect()
    }

    /// See [`Lifecycle::leases`].
    #[inline]
    #[must_use]
    pub fn leases(&self) -> &Leases {
        self.lifecycle.leases()
    }

    /// See [`Lifecycle::metadata_age`].
    #[inline]
    #[must_use]
    pub fn metadata_age(&self, at: std::time::Instant) -> std::time::Duration {
        self.lifecycle.metadata_age(at)
    }

    /// See [`Lifecycle::await_lease`].
    pub async fn await_lease(&self) -> bool {
        self.lifecycle.await_lease().await
    }

    /// See [`Lifecycle::is_replaced`].
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        self.lifecycle.is_replaced()
    }

    /// See [`Lifecycle::is_starting`].
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.lifecycle.is_starting()
    }

    /// See [`Lifecycle::is_isolated`].
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        self.lifecycle.is_isolated()
    }

    /// Checks whether clients may learn where a partition's log ends here. Another broker may lead it by now, and have more records. A
    /// client that has read beyond the end of this log would consider records lost and reset its position, so it has to find the leader
    /// instead. If no other replica is in sync or eligible, nobody else can lead.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER if another broker may lead.
    pub fn check_ends(&self, partition: &Partition) -> Result<(), ErrorCode> {
        if self.may_be_deposed() && !partition.is_led_alone() {
            Err(ErrorCode::NotLeaderOrFollower)
        } else {
            Ok(())
        }
    }

    /// See [`Lifecycle::may_be_deposed`].
    pub fn may_be_deposed(&self) -> bool {
        self.lifecycle.may_be_deposed(&self.image.borrow())
    }

    /// See [`Lifecycle::confirm_leadership`].
    pub async fn confirm_leadership(self) {
        self.lifecycle.confirm_leadership(self.image).await;
    }

    /// Applies all metadata that the controller has committed by now. Returns false if that takes too long.
    pub async fn confirm_metadata(&self) -> bool {
        // Any request that changes nothing would do.
        let request = ListPartitionReassignmentsRequest { topics: Some(Vec::new()), ..Default::default() };
        let confirmed = async { self.applied(self.coordinator.ask(&request).await).await.is_ok() };
        !self.is_isolated() && tokio::time::timeout(METADATA_CHECK_MAX, confirmed).await == Ok(true)
    }

    /// A copy that sends the client's identity to the coordinators.
    #[must_use]
    pub fn on_behalf_of(&self, identity: ClientIdentity) -> Self {
        Self { coordinator: self.coordinator.on_behalf_of(identity), ..self.clone() }
    }

    /// Returns the response to a decided request when this broker has applied the decision.
    async fn applied<T>(&self, decided: Result<Committed<T>, RequestError>) -> Result<T, ErrorCode> {
        let decided = decided.map_err(|error| {
            if let RequestError::Fenced(why) = &error {
                // The metadata cannot be changed any more. As in Kafka the process ends, and the next start determines what is on disk.
                self.shutdown.request(Reason::Fatal(format!("the metadata log has failed: {why}")));
            }
            error.error_code()
        })?;
        let mut image = self.image.clone();
        let reached = image.wait_for(|image| image.index() >= decided.index).await;
        reached.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
        Ok(decided.response)
    }

    /// Has the controller decide a client's request, and responds when this broker has applied the decision. If the quorum has no leader,
    /// the client gets an error before its own timeout.
    pub async fn decide<Q: ErrorResponse>(&self, request: &Q) -> Q::Response {
        if request.is_empty() {
            return Q::Response::default();
        }
        let (began, wait) = (tokio::time::Instant::now(), leader_wait(request.timeout_ms()));
        let decided = self.coordinator.with_leader_wait(wait).ask(request).await;
        // After NOT_CONTROLLER the client would look for another controller, but there is none.
        let is_unled = began.elapsed() >= wait && !self.coordinator.is_led();
        let why = decided.as_ref().err().map(|error| error_text(&error.message::<Q>()));
        let changed_nothing = decided.as_ref().is_err_and(RequestError::changed_nothing::<Q>);
        let mut response = self.applied(decided).await.unwrap_or_else(|code| match code {
            ErrorCode::NotController if is_unled => request.error_response(ErrorCode::RequestTimedOut, why),
            code => request.error_response(code, why),
        });
        if changed_nothing {
            response.set_changed_nothing();
        }
        response
    }

    /// CreateTopics.
    pub async fn create_topics(&self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        self.decide(&self.coordinator.with_owner(request)).await
    }

    /// Delays the creation of topics on first use.
    pub async fn pause_auto_creation(&self) -> AutoCreationPause {
        self.auto_creation.clone().write_owned().await
    }

    /// Creates topics for clients that use them before they exist, with the defaults in this broker's settings `fixed`. The reasons for
    /// refusals are logged, since those clients are not told.
    pub async fn auto_create(&self, names: Vec<Str>, fixed: &ConfigMap) -> Vec<CreatableTopicResult> {
        drop(self.auto_creation.read().await);
        let coordinator = self.coordinator.with_leader_wait(IMPLICIT_LEADER_WAIT_MAX);
        let decided = coordinator.auto_create_topics(names.clone(), fixed).await;
        let results = match self.applied(decided).await {
            Ok(response) => response.topics,
            Err(code) => refused_all(names, code),
        };
        self.log_refused(&results);
        results
    }

    fn log_refused(&self, results: &[CreatableTopicResult]) {
        let mut lines = self.refusal_lines.lock().expect("no code panics while it holds the gate");
        for result in results.iter().filter(|result| result.error_code != 0) {
            let Some(held_back) = lines.open(Instant::now()) else { continue };
            let code = ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError);
            tracing::warn!(
                topic = result.name.as_str(),
                code = code.name(),
                why = result.error_message.as_deref(),
                held_back = (held_back > 0).then_some(held_back),
                "cannot create a missing topic that a client has requested"
            );
        }
    }

    /// Sends AlterPartition. Returns the decision possibly before this broker has applied it.
    ///
    /// # Errors
    /// The error code if the controller could not be asked or did not respond. The request may have been carried out.
    pub async fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> Result<AlterPartitionResponse, ErrorCode> {
        let decided = self.coordinator.ask(&request).await;
        decided.map(|decided| decided.response).map_err(|error| error.error_code())
    }

    /// Sends AlterTiers, and returns the code of each change when this broker has applied the decisions.
    ///
    /// # Errors
    /// The error code if the controller could not be asked, did not respond, or refused the request as a whole. Changes may have been made.
    pub async fn alter_tiers(
        &self,
        changes: &[TierRequest],
        emptied: &[(Uuid, i32)],
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let request = alter_tiers_request(BrokerId(self.broker_id), self.lifecycle.epoch(), changes, emptied);
        self.send_alter_tiers(&request).await
    }

    /// Commits `next`, if any, and returns when this broker has applied all that was committed.
    ///
    /// # Errors
    /// As for [`Self::alter_tiers`].
    pub async fn alter_bucket_owner(&self, next: Option<&BucketOwnerRecord>) -> Result<(), ErrorCode> {
        let request = bucket_owner_request(BrokerId(self.broker_id), self.lifecycle.epoch(), next);
        self.send_alter_tiers(&request).await.map(drop)
    }

    async fn send_alter_tiers(&self, request: &AlterTiersRequest) -> Result<Vec<ErrorCode>, ErrorCode> {
        let response = self.applied(self.coordinator.ask(request).await).await?;
        let known = |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        match known(response.error_code) {
            ErrorCode::None => Ok(response.results.iter().map(|result| known(result.error_code)).collect()),
            code => Err(code),
        }
    }

    /// Allocates a block of producer ids that no other broker has.
    ///
    /// # Errors
    /// The controller's error code.
    pub(crate) async fn allocate_producer_ids(&self) -> Result<Range<i64>, ErrorCode> {
        let request = AllocateProducerIdsRequest {
            broker_id: self.broker_id,
            broker_epoch: self.lifecycle.epoch(),
            ..Default::default()
        };
        let decided = self.coordinator.with_leader_wait(IMPLICIT_LEADER_WAIT_MAX).ask(&request).await;
        let response = self.applied(decided).await?;
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {
                let start = response.producer_id_start;
                Ok(start..start + i64::from(response.producer_id_len))
            }
            Some(code) => Err(code),
            None => Err(ErrorCode::UnknownServerError),
        }
    }
}

/// How long a request waits for a leader: three quarters of the client's timeout, so that the client still gets the error, but always long
/// enough for a coordinator's crash.
fn leader_wait(timeout_ms: i32) -> Duration {
    match u64::try_from(timeout_ms) {
        Ok(timeout_ms @ 1..) => {
            Duration::from_millis(timeout_ms * 3 / 4).clamp(LEADER_WAIT_MIN, LEADER_WAIT_MAX)
        }
        // Clients send 0 if they do not want to wait until the topics exist.
        Ok(0) | Err(_) => LEADER_WAIT_MAX,
    }
}

/// The results for topics when the controller has decided nothing.
fn refused_all(names: Vec<Str>, code: ErrorCode) -> Vec<CreatableTopicResult> {
    let refused = |name| CreatableTopicResult { name, error_code: code.code(), ..Default::default() };
    names.into_iter().map(refused).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use ottla_coordinator::RemoteOptions;
    use ottla_protocol::generated::ResponseHeader;
    use ottla_protocol::generated::alter_configs::{AlterConfigsRequest, AlterConfigsResource};
    use ottla_protocol::generated::create_partitions::CreatePartitionsRequest;
    use ottla_protocol::generated::create_topics::CreatableTopic;
    use ottla_protocol::generated::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
    use ottla_protocol::generated::forward::ForwardResponse;
    use ottla_protocol::generated::incremental_alter_configs::IncrementalAlterConfigsRequest;
    use ottla_protocol::ids::BrokerId;
    use ottla_transport::network::{Connecting, Established, Network};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::task::JoinSet;

    use super::*;
    use crate::membership::producer_ids::ProducerIds;

    /// A client that reaches no coordinator.
    fn lonely(request_timeout: Duration) -> ControllerClient {
        client(RemoteOptions { request_timeout, ..RemoteOptions::new(Vec::new(), "test".to_owned()) })
    }

    fn client(options: RemoteOptions) -> ControllerClient {
        let (_, image) = watch::channel(Arc::default());
        let coordinator = CoordinatorHandle::remote(options);
        ControllerClient::new(coordinator, image, 1, Lifecycle::new(BrokerId(1), 0), Shutdown::new())
    }

    /// The connection to a coordinator that loses its leadership while a request waits for long.
    #[derive(Debug)]
    struct DeposedCoordinator {
        /// The next leader; -1 for none.
        successor: i32,
    }

    impl Network for DeposedCoordinator {
        fn connect(&self, _: String) -> Connecting<'_> {
            let (stream, mut coordinator) = tokio::io::duplex(64 * 1024);
            let response = ForwardResponse {
                failure: 3,
                leader_id: self.successor,
                leader_epoch: 2,
                leader_host: "b".into(),
                leader_port: 1,
                ..Default::default()
            };
            tokio::spawn(async move {
                let size = coordinator.read_i32().await.unwrap();
                let mut request = vec![0; usize::try_from(size).unwrap()];
                coordinator.read_exact(&mut request).await.unwrap();
                tokio::time::sleep(LEADER_WAIT_MAX + Duration::from_millis(500)).await;
                let (header, body) =
                    (ResponseHeader::default().encode(1).unwrap(), response.encode(0).unwrap());
                let size = i32::try_from(header.len() + body.len()).unwrap();
                coordinator.write_i32(size).await.unwrap();
                coordinator.write_all(&header).await.unwrap();
                coordinator.write_all(&body).await.unwrap();
            });
            let [peer, local] = [1, 2].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
            Box::pin(async move { Ok(Established { stream: Box::new(stream), peer, local }) })
        }
    }

    #[tokio::test]
    async fn whoever_asks_hears_of_each_thing_that_nobody_decided() {
        let topics =
            ["a", "b"].map(|name| DeleteTopicState { name: Some(name.into()), ..Default::default() });
        let request = DeleteTopicsRequest { topics: topics.into(), ..Default::default() };
        let response = lonely(Duration::ZERO).decide(&request).await;
        let told = response.responses.iter().map(|topic| (topic.name.as_deref(), topic.error_code));
        let code = ErrorCode::RequestTimedOut.code();
        assert_eq!(told.collect::<Vec<_>>(), [(Some("a"), code), (Some("b"), code)]);
    }

    #[test]
    fn a_leader_is_waited_for_while_the_client_still_listens() {
        let seconds = [-1, 0, 3000, 8000, 60_000].map(|timeout_ms| leader_wait(timeout_ms).as_secs());
        assert_eq!(seconds, [8, 8, 5, 6, 8]);
    }

    #[tokio::test(start_paused = true)]
    async fn clients_hear_in_time_that_nobody_leads() {
        let controller = lonely(Duration::from_secs(30));
        let topic = CreatableTopic { name: "a".into(), ..Default::default() };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 100, ..Default::default() };
        let answered = tokio::time::timeout(Duration::from_secs(10), controller.create_topics(request));
        let mut response = answered.await.expect("long before the broker gives up");
        assert!(response.changed_nothing);
        let told = response.topics.remove(0);
        assert_eq!(told.error_code, ErrorCode::RequestTimedOut.code());
        let why = told.error_message.unwrap();
        assert!(
            why.contains("quorum has no leader") && why.ends_with("; this request has changed nothing"),
            "{why}"
        );

        // After several attempts, it is not known whether one of them had an effect.
        let request =
            AlterConfigsRequest { resources: vec![AlterConfigsResource::default()], ..Default::default() };
        let told = lonely(Duration::ZERO).decide(&request).await.responses.remove(0);
        let why = told.error_message.unwrap();
        assert!(why.contains("quorum has no leader") && !why.contains("changed nothing"), "{why}");
    }

    #[tokio::test(start_paused = true)]
    async fn clients_look_for_another_controller_where_there_is_one() {
        for (successor, code) in [(2, ErrorCode::NotController), (-1, ErrorCode::RequestTimedOut)] {
            let options = RemoteOptions::new(vec!["a:1".to_owned()], "test".to_owned());
            let network: Arc<dyn Network> = Arc::new(DeposedCoordinator { successor });
            let controller = client(RemoteOptions { network: Some(network), ..options });
            let topic = CreatableTopic { name: "a".into(), ..Default::default() };
            let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
            let response = controller.create_topics(request).await;
            assert_eq!(response.topics[0].error_code, code.code(), "{successor} leads");
            assert!(!response.changed_nothing, "the deposed coordinator may have created it");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_topic_that_nobody_can_make_holds_its_client_up_for_a_moment() {
        let began = tokio::time::Instant::now();
        lonely(Duration::from_secs(30)).auto_create(vec!["a".into()], &ConfigMap::new()).await;
        assert!(began.elapsed() <= IMPLICIT_LEADER_WAIT_MAX, "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn creation_on_first_use_waits_for_the_end_of_a_pause() {
        let (controller, fixed) = (lonely(Duration::ZERO), ConfigMap::new());
        let pause = controller.pause_auto_creation().await;
        let mut creation = std::pin::pin!(controller.auto_create(vec!["a".into()], &fixed));
        tokio::time::timeout(Duration::from_secs(60), &mut creation).await.unwrap_err();
        drop(pause);
        assert_eq!(creation.await.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn producers_without_ids_do_not_wait_for_one_another() {
        let (controller, ids) = (lonely(Duration::from_secs(30)), Arc::new(ProducerIds::default()));
        let (began, mut producers) = (tokio::time::Instant::now(), JoinSet::new());
        for _ in 0..10 {
            let (controller, ids) = (controller.clone(), ids.clone());
            producers.spawn(async move { ids.next(&controller).await });
        }
        assert!(producers.join_all().await.iter().all(Result::is_err));
        assert!(began.elapsed() <= 2 * IMPLICIT_LEADER_WAIT_MAX, "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn the_controller_is_not_asked_for_nothing() {
        let controller = lonely(Duration::from_secs(30));
        let answered = async {
            controller.create_topics(CreateTopicsRequest::default()).await;
            controller.decide(&DeleteTopicsRequest::default()).await;
            controller.decide(&CreatePartitionsRequest::default()).await;
            controller.decide(&AlterConfigsRequest::default()).await;
            controller.decide(&IncrementalAlterConfigsRequest::default()).await;
        };
        tokio::time::timeout(Duration::ZERO, answered).await.expect("no response is needed");
    }
}
