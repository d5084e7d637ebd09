//! The one task that decides requests. It takes the queued requests, decides them together on a working copy, proposes one entry, waits
//! until that is committed and applied, and only then answers. Nothing has to be rolled back: a working copy that is not committed is
//! dropped. While its node leads, it also does what the controller does without a request, such as fencing silent brokers
//! ([`SoftState`]).

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use ottla_cluster::features::{COORDINATOR_FEATURE, OTTLA_FEATURE, OTTLA_FEATURE_LEVEL_MIN, needs_migration};
use ottla_cluster::image::{MetadataImage, MetadataRecord, RecordError};
use ottla_controller::{Context, Controller, RECONNECT_MS, Settings, SoftState, TickEvent};
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::records::FeatureLevelRecord;
use tokio::sync::{mpsc, oneshot};

use crate::controller_request::{ControllerRequest, DecisionScope, LocalBroker, Origin, Rules};
use crate::driver_handle::{ClosedConnections, DriverHandle};
use crate::error::RequestError;
use crate::feed::{FeedEntry, FeedError, PublishedMetadata};
use crate::leadership::Leadership;
use crate::limits::{DEAD_BROKER_CHECK_MS, ENTRY_BYTES_MAX, GROUP_BYTES_MAX, GROUP_MS_MAX, HEARTBEAT_MS};
use crate::migration::Migration;
use crate::raft::handover::{self, hand_over_when_faulty};
use crate::raft::local_node::LocalNode;
use crate::raft::plan::MembershipChange;
use crate::raft::quorum::Quorum;

/// Delay before a leader that cannot commit anything tries again.
const UNABLE_PAUSE_MS: i64 = 100;

/// Passes its outcome to a waiting request; `Ok` contains the index from which on the metadata contains its effect.
pub(crate) type CommitCallback = Box<dyn FnOnce(Result<i64, RequestError>) + Send>;
/// Decides a request on the working copy, or passes on the error if none can be decided.
pub(crate) type DecideFn = Box<
    dyn FnOnce(Result<&mut DecisionScope<'_>, RequestError>) -> Option<(Vec<MetadataRecord>, CommitCallback)>
        + Send,
>;
/// Monotonic milliseconds.
pub(crate) type MonotonicClock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// A command to the driver.
pub(crate) enum Command {
    /// Decide a request and commit the decision.
    Decide(QueuedRequest),
    /// Read committed entries for a feed that lags far behind.
    Read { from: i64, reply: oneshot::Sender<Result<Vec<Arc<FeedEntry>>, FeedError>> },
    /// Change the members of the quorum. This is queued, so that no entry comes between a decision and its own entry.
    ChangeMembership(MembershipChange, oneshot::Sender<Result<(), RequestError>>),
    /// Stop in order.
    Stop,
}

/// A request in the queue.
pub(crate) struct QueuedRequest {
    pub(crate) decide: DecideFn,
    pub(crate) rules: Rules,
}

/// The queues of the driver.
pub(crate) struct Queue {
    /// Heartbeats have priority: a broker must not be fenced because there are many other requests.
    pub(crate) heartbeats: mpsc::Receiver<QueuedRequest>,
    /// All other commands, in their order.
    pub(crate) commands: mpsc::Receiver<Command>,
}

impl Queue {
    /// Waits for the next command; `None` when all senders are gone. Cancel-safe.
    async fn recv(&mut self) -> Option<Command> {
        tokio::select! {
            biased;
            Some(heartbeat) = self.heartbeats.recv() => Some(Command::Decide(heartbeat)),
            command = self.commands.recv() => command,
        }
    }

    fn try_recv(&mut self) -> Result<Command, mpsc::error::TryRecvError> {
        self.heartbeats.try_recv().map(Command::Decide).or_else(|_| self.commands.try_recv())
    }
}

/// The task's state.
pub(crate) struct Driver {
    quorum: Quorum,
    /// This node's place in the quorum.
    local_node: Arc<LocalNode>,
    settings: Settings,
    published: Arc<PublishedMetadata>,
    queue: Queue,
    closed_connections: Arc<ClosedConnections>,
    entropy: Box<dyn FnMut() -> u64 + Send>,
    monotonic: MonotonicClock,
    /// Why nothing can be decided any more.
    fenced: Option<String>,
    /// Whether the outcome of a decision is still unknown.
    unsettled: bool,
    /// A command that was taken from the queue for the next round.
    next: Option<Command>,
    /// Present only while this node leads, and the metadata needs no migration.
    leader_state: Option<LeaderState>,
    /// Present instead while the metadata needs one, with the term in which this node leads.
    migration: Option<(i32, Migration)>,
    /// The broker in this process, until its first heartbeat.
    local_broker: Option<LocalBroker>,
    /// The whole metadata as one entry, as long as a feed still holds it.
    whole: Weak<FeedEntry>,
}

/// The driver's state for a term in which this node leads.
pub(crate) struct LeaderState {
    term: i32,
    soft_state: SoftState,
    /// When to check, once, for nodes that died together with the previous leader.
    dead_broker_check_ms: Option<i64>,
    /// When to ask the other coordinators whether a broker whose connection has ended has turned to them.
    inquiry_ms: Option<i64>,
    /// The leader that handed over to this one. It is alive, even if this node cannot reach it.
    predecessor: Option<i32>,
}

impl LeaderState {
    /// When [`Driver::tick`] has to be called.
    fn next_deadline_ms(&self) -> i64 {
        self.dead_broker_check_ms
            .into_iter()
            .chain(self.inquiry_ms)
            .fold(self.soft_state.next_deadline_ms(), i64::min)
    }

    /// Finds brokers that died together with the previous leader. They never had a control connection to this controller, so that no
    /// closed connection reveals them.
    fn find_dead_brokers(&mut self, quorum: &Quorum, image: &MetadataImage, now_ms: i64) {
        let Some(due_ms) = self.dead_broker_check_ms.filter(|due_ms| *due_ms <= now_ms) else { return };
        // This node was stalled, so that messages from the others have to be read first.
        let is_late = now_ms - due_ms > HEARTBEAT_MS.cast_signed();
        self.dead_broker_check_ms = is_late.then_some(now_ms + DEAD_BROKER_CHECK_MS);
        if is_late {
            return;
        }
        let mut unheard = quorum.unheard();
        unheard.retain(|id| Some(*id) != self.predecessor);
        // A degraded node is known to respond late, and keeps its whole session.
        for broker in image.brokers().filter(|it| !it.fenced && it.condition.degradation.is_none()) {
            // Only a coordinator in the broker's own process says something about the broker; one in another process may have the same
            // id.
            if broker.features.contains_key(COORDINATOR_FEATURE) && unheard.contains(&broker.id.0) {
                self.soft_state.handle_gone(broker.id, now_ms);
            }
        }
    }
}

/// A group of decided requests.
#[derive(Default)]
struct DecidedGroup {
    /// Expected index of its entry, unless the quorum itself writes one before.
    index: i64,
    /// The encoded records, or the reason why one cannot be encoded.
    frames: Vec<Result<Bytes, RecordError>>,
    /// Total size of the encoded records.
    bytes: usize,
    answers: Vec<CommitCallback>,
    frees_space: bool,
}

impl DecidedGroup {
    /// Adds the decision of one request.
    fn add(&mut self, records: &[MetadataRecord], answer: CommitCallback) {
        for record in records {
            let frame = record.encode();
            self.bytes += frame.as_ref().map_or(0, Bytes::len);
            self.frames.push(frame);
        }
        self.answers.push(answer);
    }
}

impl Driver {
    /// A driver for a node that has joined its quorum; `queue` receives what is sent through `handle`.
    pub(crate) fn new(
        quorum: Quorum,
        handle: &DriverHandle,
        settings: Settings,
        queue: Queue,
        entropy: Box<dyn FnMut() -> u64 + Send>,
        monotonic: MonotonicClock,
    ) -> Self {
        Self {
            quorum,
            local_node: handle.local_node.clone(),
            settings,
            published: handle.published.clone(),
            queue,
            closed_connections: handle.closed_connections.clone(),
            entropy,
            monotonic,
            fenced: None,
            unsettled: false,
            next: None,
            leader_state: None,
            migration: None,
            local_broker: None,
            whole: Weak::new(),
        }
    }

    /// Runs until it is stopped, all senders are gone, this node can no longer follow the others, or its disk hangs.
    pub(crate) async fn run(self) -> Result<(), RequestError> {
        let disk_hangs = self.quorum.disk_hangs();
        let handovers = hand_over_when_faulty(self.local_node.clone(), self.quorum.disk.clone());
        // When the disk hangs, everything that waits for it is dropped: it would wait forever, and so would an orderly stop.
        tokio::select! {
            ended = self.decide_until_stopped() => ended,
            why = disk_hangs => Err(why),
            never = handovers => match never {},
        }
    }

    async fn decide_until_stopped(mut self) -> Result<(), RequestError> {
        let mut changes = self.quorum.changes();
        while self.quorum.fenced().is_none() && !changes.ended {
            let leadership = Leadership::of(&self.local_node);
            self.local_node.handover.note_term(leadership.term);
            self.published.set_leadership(leadership);
            self.update_leader_state();
            self.note_closed_connections();
            self.note_searching_brokers();
            let is_able = self.is_able();
            let check_ms = self.migration.as_ref().map(|(_, migration)| migration.next_check_ms());
            let wait = match check_ms.or(self.leader_state.as_ref().map(LeaderState::next_deadline_ms)) {
                Some(deadline_ms) if is_able => Some(deadline_ms - (self.monotonic)()),
                Some(_) => Some(UNABLE_PAUSE_MS),
                None => None,
            };
            let is_due = wait.is_some_and(|wait_ms| wait_ms <= 0);
            let command = if is_due {
                // Commands have priority over the tick: the next one may be the heartbeat of a broker that the tick would fence.
                self.take_next()
            } else {
                tokio::select! {
                    biased;
                    command = next_command(&mut self.next, &mut self.queue) => command.or(Some(Command::Stop)),
                    () = self.closed_connections.added.notified() => None,
                    () = self.local_node.searching.reported.notified() => None,
                    () = changes.wait(wait.is_some()) => None,
                    () = sleep_ms(wait) => None,
                }
            };
            match command {
                Some(Command::Decide(first)) => self.decide_group(first).await,
                // The receiver is gone: nobody waits for the entries.
                Some(Command::Read { reply, .. }) if reply.is_closed() => {}
                Some(Command::Read { from, reply }) => drop(reply.send(self.read(from).await)),
                Some(Command::ChangeMembership(_, reply)) if needs_migration(&self.published.image()) => {
                    // The reconciler may have been stopped.
                    drop(reply.send(Err(RequestError::NotLeader)));
                }
                Some(Command::ChangeMembership(change, reply)) => {
                    let changed = self.quorum.change(change).await;
                    self.unsettled |= changed == Err(RequestError::LeadershipLost);
                    // The reconciler may have been stopped.
                    drop(reply.send(changed));
                }
                Some(Command::Stop) => break,
                None => {}
            }
            if is_due {
                self.tick().await;
            }
        }
        // A Raft task that panicked leaves no reason.
        let silent = changes.ended.then(|| "the metadata quorum has ended".to_owned());
        let failure = self.quorum.fenced().or(silent);
        if let Some(why) = &failure {
            self.published.fail(why.clone());
        }
        let stopped = self.quorum.stop().await;
        failure.map_or(stopped, |why| Err(RequestError::Fenced(why)))
    }

    /// Processes the reports of other coordinators.
    fn note_searching_brokers(&mut self) {
        let reports = self.local_node.searching.take_reports();
        if self.migration.is_some() {
            for contact in reports.values() {
                self.local_node.older_nodes.note_client(&format!("broker-{}", contact.heartbeat.broker_id));
            }
        }
        let Some(leader_state) = self.leader_state.as_mut().filter(|_| !reports.is_empty()) else { return };
        let (image, now_ms) = (self.published.image(), (self.monotonic)());
        for ((_, coordinator), contact) in reports {
            // Rounding must not move a contact after the heartbeat that followed it.
            let at_ms = now_ms - elapsed_ms(contact.at) - 1;
            leader_state.soft_state.handle_searching(&image, &contact.heartbeat, coordinator, at_ms);
        }
    }

    /// Processes ended control connections. Their brokers have a moment to reconnect.
    fn note_closed_connections(&mut self) {
        let ended = self.closed_connections.take();
        let Some(leader_state) = &mut self.leader_state else { return };
        for (broker, connection) in ended {
            leader_state.soft_state.handle_disconnected(broker, connection, (self.monotonic)());
            leader_state.inquiry_ms.get_or_insert((self.monotonic)() + RECONNECT_MS / 2);
        }
    }

    /// Whether a decision could be committed now. Not while the outcome of an earlier one is unknown, since the image may lack it.
    fn is_able(&mut self) -> bool {
        self.unsettled = self.unsettled && !self.quorum.is_settled();
        self.fenced.is_none()
            && !self.unsettled
            && self.quorum.has_majority()
            && !self.local_node.handover.has_yielded()
    }

    fn take_next(&mut self) -> Option<Command> {
        self.next.take().or_else(|| match self.queue.try_recv() {
            Ok(command) => Some(command),
            Err(mpsc::error::TryRecvError::Empty) => None,
            Err(mpsc::error::TryRecvError::Disconnected) => Some(Command::Stop),
        })
    }

    /// Starts with a new soft state in each term, as soon as the entries of earlier leaders are applied.
    fn update_leader_state(&mut self) {
        let term = self.quorum.term_led();
        let migrating = term.filter(|_| needs_migration(&self.published.image()));
        if self.migration.as_ref().map(|(term, _)| *term) != migrating {
            // Nodes that were heard in an earlier term may have been upgraded since.
            self.local_node.older_nodes.take();
            let new = || Migration::new(self.settings.broker_session_ms, (self.monotonic)());
            self.migration = migrating.map(|term| (term, new()));
        }
        let term = term.filter(|_| migrating.is_none());
        if self.leader_state.as_ref().map(|leader_state| leader_state.term) == term {
            return;
        }
        // The first entry of a new term has settled all open decisions.
        self.unsettled = false;
        // Another node may have led meanwhile, and may have decided about the broker in this process: that decision counts.
        self.local_broker = None;
        self.leader_state = term.map(|term| {
            let now_ms = (self.monotonic)();
            let mut soft_state = SoftState::new(&self.published.image(), &self.settings, now_ms);
            soft_state.count_election(self.local_node.leader_heard_at().map_or(0, elapsed_ms));
            LeaderState {
                term,
                soft_state,
                dead_broker_check_ms: Some(now_ms + DEAD_BROKER_CHECK_MS),
                inquiry_ms: None,
                predecessor: self.local_node.handover.predecessor(term),
            }
        });
    }

    async fn decide_group(&mut self, first: QueuedRequest) {
        // The term is read before the image: the leader of a term has applied all entries of earlier leaders.
        self.update_leader_state();
        let is_able = self.is_able();
        let refusal = match (&self.fenced, &self.leader_state) {
            (Some(why), _) => Some(RequestError::Fenced(why.clone())),
            (None, Some(_)) if is_able => None,
            (None, _) => Some(RequestError::NotLeader),
        };
        if let Some(error) = refusal {
            (first.decide)(Err(error));
            return;
        }
        let Some(mut leader_state) = self.leader_state.take() else { return };
        let decided = self.decide(first, &mut leader_state.soft_state);
        let term = leader_state.term;
        self.leader_state = Some(leader_state);
        self.commit(term, decided).await;
        // Raft's votes and heartbeats need this thread, too, and a group without changes has not yielded yet.
        tokio::task::yield_now().await;
    }

    /// Commits a group and answers its requests.
    async fn commit(&mut self, term: i32, decided: DecidedGroup) {
        let DecidedGroup { index, frames, bytes, answers, frees_space } = decided;
        let result = match frames.into_iter().collect::<Result<Vec<_>, _>>() {
            Ok(frames) if frames.is_empty() => Ok(index - 1),
            // The entry would be too large for the other nodes. They would still receive this leader's heartbeats, so that none would
            // replace it.
            Ok(_) if bytes > ENTRY_BYTES_MAX => {
                Err(RequestError::Unwritable(format!("its records take {bytes} bytes")))
            }
            Ok(frames) => self.propose(term, index, frames, frees_space).await,
            Err(error) => Err(RequestError::Unwritable(error.to_string())),
        };
        if let Err(RequestError::Fenced(why)) = &result {
            self.fenced = Some(why.clone());
        }
        for answer in answers {
            answer(result.clone());
        }
    }

    /// Decides the waiting requests, for as long as a group may take. Each request sees the effect of those before.
    fn decide(&mut self, first: QueuedRequest, soft_state: &mut SoftState) -> DecidedGroup {
        let image = self.published.image();
        let (index, now_ms) = (image.index() + 1, (self.monotonic)());
        let mut scope = DecisionScope {
            controller: Controller::new(image, &self.settings),
            context: Context { index, entropy: &mut self.entropy },
            soft_state,
            now_ms,
            local_broker: &mut self.local_broker,
            local_node: &self.local_node,
        };
        let mut decided = DecidedGroup { index, ..DecidedGroup::default() };
        let mut waiting = Some(first);
        while let Some(queued) = waiting.take() {
            match (queued.decide)(Ok(&mut scope)) {
                // Neither this request nor any before it in the group changes anything, so that it can be answered immediately. That way
                // a heartbeat does not fail because a full disk refuses other requests.
                Some((records, answer)) if records.is_empty() && decided.frames.is_empty() => {
                    answer(Ok(index - 1));
                }
                Some((records, answer)) => {
                    // A request without records must not open the reserve for the others in its group.
                    decided.frees_space |= queued.rules.frees_space && !records.is_empty();
                    decided.add(&records, answer);
                }
                None => {}
            }
            let is_full = decided.bytes >= GROUP_BYTES_MAX || (self.monotonic)() - now_ms >= GROUP_MS_MAX;
            if is_full || queued.rules.ends_group {
                break;
            }
            match self.queue.try_recv() {
                Ok(Command::Decide(queued)) => waiting = Some(queued),
                Ok(other) => self.next = Some(other),
                // The queue is empty. If all senders are gone, the next round notices.
                Err(mpsc::error::TryRecvError::Empty | mpsc::error::TryRecvError::Disconnected) => {}
            }
        }
        decided
    }

    /// What the controller does without a request. What cannot be committed is tried again with the next tick.
    async fn tick(&mut self) {
        self.update_leader_state();
        if !self.is_able() {
            return;
        }
        let Some(mut leader_state) = self.leader_state.take() else { return self.migrate().await };
        let image = self.published.image();
        let index = image.index() + 1;
        let now_ms = (self.monotonic)();
        if leader_state.inquiry_ms.take_if(|due_ms| *due_ms <= now_ms).is_some() {
            self.quorum.send_heartbeats().await;
        }
        leader_state.find_dead_brokers(&self.quorum, &image, now_ms);
        leader_state.soft_state.set_voters(handover::voters(&self.local_node));
        let mut scope = DecisionScope {
            controller: Controller::new(image, &self.settings),
            context: Context { index, entropy: &mut self.entropy },
            soft_state: &mut leader_state.soft_state,
            now_ms,
            local_broker: &mut self.local_broker,
            local_node: &self.local_node,
        };
        let mut records = heartbeat_for_local_broker(&mut scope);
        let outcome = scope.controller.tick(scope.soft_state, now_ms, &mut scope.context);
        records.extend(outcome.records);
        let term = leader_state.term;
        self.leader_state = Some(leader_state);
        let mut events = outcome.response;
        let quorum_handover =
            events.extract_if(.., |it| matches!(it, TickEvent::QuorumHandover { .. })).next();
        let told: CommitCallback = Box::new(move |result| match result {
            Ok(_) => events.iter().for_each(|event| match event {
                TickEvent::HandoverForced(..) => tracing::warn!("{event}"),
                _ => tracing::info!("{event}"),
            }),
            Err(error) => tracing::warn!(%error, ?events, "the controller could not commit its decisions"),
        });
        // The tick may use the reserve: even on a full disk, other brokers have to replace a failed leader.
        let mut decided = DecidedGroup { index, frees_space: true, ..DecidedGroup::default() };
        decided.add(&records, told);
        self.commit(term, decided).await;
        if let Some(event @ TickEvent::QuorumHandover { successors, .. }) = &quorum_handover {
            handover::hand_over(&self.local_node, successors, &event.to_string()).await;
        }
    }

    /// The tick of a leader whose metadata needs a migration.
    async fn migrate(&mut self) {
        let Some((term, migration)) = &mut self.migration else { return };
        let (term, image, now_ms) = (*term, self.published.image(), (self.monotonic)());
        let (level, heard) = (image.feature(OTTLA_FEATURE), self.local_node.older_nodes.take());
        heard.keys().for_each(|node| migration.warn_of(node, level, now_ms));
        if !migration.check(!heard.is_empty(), now_ms) {
            let mut successors = handover::voters(&self.local_node).responding;
            successors.retain(|id| heard.values().any(|member_id| *member_id == Some(*id)));
            handover::hand_over(&self.local_node, &successors, "only an older node can lead at this level")
                .await;
            return;
        }
        let feature_level = OTTLA_FEATURE_LEVEL_MIN;
        let record = FeatureLevelRecord { name: OTTLA_FEATURE.into(), feature_level, ..Default::default() };
        let told: CommitCallback = Box::new(move |result| match result {
            Ok(_) => tracing::info!("raised {OTTLA_FEATURE} from {level} to {feature_level}"),
            Err(error) => tracing::warn!(%error, "cannot raise {OTTLA_FEATURE}; retrying"),
        });
        // Nothing can free space before the migration, so it may use the reserve.
        let mut decided =
            DecidedGroup { index: image.index() + 1, frees_space: true, ..DecidedGroup::default() };
        decided.add(&[record.into()], told);
        self.commit(term, decided).await;
    }

    async fn propose(
        &mut self,
        term: i32,
        index: i64,
        frames: Vec<Bytes>,
        frees_space: bool,
    ) -> Result<i64, RequestError> {
        let proposed = self.quorum.propose(term, index, frames, frees_space).await;
        if proposed == Err(RequestError::NoSpace) && handover::hand_over_when_full(&self.local_node).await {
            return Err(RequestError::NotLeader);
        }
        if proposed == Err(RequestError::LeadershipLost) {
            // The entry may still be committed. Until that is known, nothing may be decided on an image that may lack it, not even while
            // this node stops.
            self.unsettled = true;
            tracing::warn!(
                index,
                "no majority of the metadata quorum has confirmed a decision: its outcome is not known"
            );
        }
        proposed
    }

    async fn read(&mut self, from: i64) -> Result<Vec<Arc<FeedEntry>>, FeedError> {
        let image: MetadataImage = self.published.image();
        match self.quorum.read(from, image.index()).await? {
            Some(entries) => Ok(entries.into_iter().map(Arc::new).collect()),
            None => Ok(vec![self.whole(from, &image).await]),
        }
    }

    /// The whole metadata as one entry, as of `from` or later. Building it takes long, and many brokers may start simultaneously, so they
    /// share it as long as the entries after it are in memory.
    async fn whole(&mut self, from: i64, image: &MetadataImage) -> Arc<FeedEntry> {
        let known = self.whole.upgrade().filter(|whole| {
            let goes_on = || self.published.recent(whole.index + 1).is_some();
            whole.index >= from && (whole.index == image.index() || goes_on())
        });
        if let Some(known) = known {
            return known;
        }
        let whole = Arc::new(FeedEntry::whole(image).await);
        self.whole = Arc::downgrade(&whole);
        whole
    }
}

fn elapsed_ms(since: tokio::time::Instant) -> i64 {
    i64::try_from(since.elapsed().as_millis()).unwrap_or(i64::MAX)
}

/// Sends a heartbeat for a broker in this process that does not send any yet. It requests to be fenced as soon as another broker could
/// serve, since this one may still be recovering its logs. Otherwise it would become the leader of new partitions without answering
/// anybody.
fn heartbeat_for_local_broker(scope: &mut DecisionScope<'_>) -> Vec<MetadataRecord> {
    let Some(local_broker) = *scope.local_broker else { return Vec::new() };
    let heartbeat = BrokerHeartbeatRequest {
        broker_id: local_broker.id.0,
        broker_epoch: local_broker.epoch,
        current_metadata_offset: scope.context.index - 1,
        want_fence: !scope.is_alone_with(local_broker.id),
        ..BrokerHeartbeatRequest::default()
    };
    let outcome = heartbeat.decide(scope, Origin::Process);
    // An error means that another process has registered as this broker, and sends heartbeats itself.
    *scope.local_broker = (outcome.response.error_code == 0).then_some(local_broker);
    outcome.records
}

/// The next command; `None` when all senders are gone. Cancel-safe.
async fn next_command(next: &mut Option<Command>, queue: &mut Queue) -> Option<Command> {
    match next.take() {
        Some(command) => Some(command),
        None => queue.recv().await,
    }
}

/// Sleeps for this time, or forever.
async fn sleep_ms(wait_ms: Option<i64>) {
    match wait_ms.map(u64::try_from) {
        Some(Ok(wait_ms)) => tokio::time::sleep(Duration::from_millis(wait_ms)).await,
        Some(Err(_)) => {}
        None => std::future::pending().await,
    }
}
