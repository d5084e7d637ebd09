//! Manages this broker's registration with the controller: it sends heartbeats, serves when the controller admits it, is fenced when nobody
//! receives its heartbeats, registers again when its registration is gone, and hands its leadership over before it stops.
//!
//! Runs on the control runtime, so that a hanging disk does not stop the heartbeats.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ottla_cluster::image::MetadataImage;
use ottla_cluster::replica::{BrokerStanding, StandingDetector};
use ottla_coordinator::CoordinatorHandle;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::generated::broker_registration::BrokerRegistrationRequest;
use ottla_protocol::ids::{BrokerId, Uuid};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::limits::{
    CONFIRM_MAX, CONTROLLED_SHUTDOWN_MAX, HEARTBEAT_NOTICE_INTERVAL, HEARTBEAT_SLACK, RESIGN_MAX,
    STANDING_INTERVAL, STANDING_INTERVAL_AFTER_STALL, STOPPING_HEARTBEAT_INTERVAL,
};
use crate::membership::confirmation::Confirmation;
use crate::membership::followers::{FollowerContacts, connected_until};
use crate::membership::lease::Leases;
use crate::membership::registration;
use ottla_process::health;

/// The state that the broker requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetState {
    /// It is starting: it sends heartbeats, but leads nothing yet.
    Starting,
    /// It serves.
    Serving,
    /// It is about to stop.
    Stopping,
    /// It has a fatal error: others have to lead immediately.
    Resigning,
}

/// The broker's state according to the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BrokerState {
    /// Others lead.
    Fenced,
    /// It may lead.
    Serving,
    /// No coordinator responds. Nothing indicates that this broker was replaced, so it continues to lead.
    Disconnected,
    /// The metadata shows that it was fenced after its last heartbeat. The next one may unfence it.
    Expired,
    /// No coordinator responds, and other nodes have reported that it was replaced.
    Replaced,
    /// Neither a coordinator nor a majority of the brokers responds. They may be down, or may have replaced it.
    Isolated,
    /// It leads nothing, and all brokers know.
    MayStop,
}

/// State shared by the heartbeats and tasks that query it.
#[derive(Debug)]
pub struct Lifecycle {
    id: BrokerId,
    epoch: AtomicI64,
    target: watch::Sender<TargetState>,
    state: watch::Sender<BrokerState>,
    /// Index of the metadata that includes the effects of the last answered heartbeat; -1 before the first.
    answered_index: AtomicI64,
    last_heartbeat: watch::Sender<LastHeartbeat>,
    /// The log directories in which `epoch` is stored.
    current_dirs: watch::Sender<Vec<Uuid>>,
    /// Guards nothing else.
    detector: Mutex<StandingDetector>,
    /// Guards nothing else.
    followers: Mutex<FollowerContacts>,
    /// `broker.session.timeout.ms`, while heartbeats are sent.
    session: watch::Sender<Option<Duration>>,
    standing: watch::Sender<BrokerStanding>,
    leases: Leases,
    confirmation: Confirmation,
    is_starting: AtomicBool,
}

/// The last heartbeat that was answered.
#[derive(Clone, Copy, Debug)]
struct LastHeartbeat {
    sent: Instant,
    /// Until then the next one is answered, unless the process was suspended or no coordinator responds.
    next_by: Instant,
}

/// What heartbeats need, and callbacks for their results.
pub struct HeartbeatContext {
    /// Sends requests to the coordinators.
    pub handle: CoordinatorHandle,
    /// The request for registering again. It changes with the broker's listeners.
    pub registration: watch::Receiver<BrokerRegistrationRequest>,
    /// The metadata that this broker has applied.
    pub image: watch::Receiver<Arc<MetadataImage>>,
    /// Returns the ids of the offline log directories.
    pub offline_dirs: Box<dyn Fn() -> Vec<Uuid> + Send + Sync>,
    /// Returns a heartbeat in which only the time, the latencies and the cordoned log directories are filled in.
    pub condition: Box<dyn Fn() -> BrokerHeartbeatRequest + Send + Sync>,
    /// Called with the present wall clocks of the other brokers, and their confirmed time.
    pub on_peer_times: Box<dyn Fn(Vec<i64>, i64) + Send + Sync>,
    /// Called with each new epoch of the broker.
    pub on_registered: Box<dyn Fn(i64) + Send + Sync>,
    /// Called when the controller's view of the broker changes.
    pub on_membership: Box<dyn Fn(health::Membership) + Send + Sync>,
    /// Whether followers have left this broker for another leader. Called while no coordinator responds.
    pub has_stale_leaders: Box<dyn Fn() -> bool + Send + Sync>,
    /// `broker.heartbeat.interval.ms`.
    pub interval: Duration,
    /// `broker.session.timeout.ms`: the controller considers this broker dead after this time without a heartbeat.
    pub session: Duration,
}

/// The running heartbeats.
#[derive(Debug)]
pub struct Heartbeats {
    task: JoinHandle<()>,
    stop: DropGuard,
}

impl Heartbeats {
    /// Stops sending heartbeats.
    pub async fn stop(self) {
        drop(self.stop);
        // The panic itself has been logged already.
        self.task.await.ok();
    }
}

impl Lifecycle {
    /// The lifecycle of a broker that was registered with `epoch`.
    #[must_use]
    pub fn new(id: BrokerId, epoch: i64) -> Arc<Self> {
        let (target, state) =
            (watch::channel(TargetState::Starting).0, watch::channel(BrokerState::Fenced).0);
        let (epoch, answered_index, now) = (AtomicI64::new(epoch), AtomicI64::new(-1), Instant::now());
        let last_heartbeat = watch::channel(LastHeartbeat { sent: now, next_by: now }).0;
        let current_dirs = watch::Sender::default();
        // There is no session before the heartbeats start.
        let (detector, standing) =
            (Mutex::new(StandingDetector::new(id, i64::MAX)), watch::Sender::default());
        Arc::new(Self {
            id,
            epoch,
            target,
            state,
            answered_index,
            last_heartbeat,
            current_dirs,
            detector,
            followers: Mutex::default(),
            session: watch::Sender::default(),
            standing,
            leases: Leases::new(),
            confirmation: Confirmation::new(now.into_std()),
            is_starting: AtomicBool::new(true),
        })
    }

    /// Whether the controller has yet to admit this process for the first time.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.is_starting.load(Ordering::Relaxed)
    }

    /// Has heartbeats report that these log directories have stored the present epoch.
    pub fn set_current_dirs(&self, ids: Vec<Uuid>) {
        self.current_dirs.send_replace(ids);
    }

    /// The epoch of the broker's last registration.
    #[must_use]
    pub fn epoch(&self) -> i64 {
        self.epoch.load(Ordering::Relaxed)
    }

    /// The detector, to which contact with other brokers has to be reported.
    pub fn detector(&self) -> MutexGuard<'_, StandingDetector> {
        self.detector.lock().expect("no code panics while it holds the detector")
    }

    /// Notes a follower's fetch, which may wait for records for `wait`.
    pub fn note_follower(&self, id: BrokerId, wait: Duration) {
        self.detector().handle_contact(id);
        self.followers().note_fetch(id, wait, Instant::now());
    }

    fn followers(&self) -> MutexGuard<'_, FollowerContacts> {
        self.followers.lock().expect("no code panics while it holds the followers")
    }

    /// The brokers that may have taken over partitions which this broker leads according to `image`. Unlike the standing, this errs on
    /// the side of doubt, which lasts a few seconds unless the broker is isolated or replaced.
    #[must_use]
    pub fn possible_successors(&self, image: &MetadataImage) -> BTreeSet<BrokerId> {
        let Some(session) = *self.session.borrow() else { return BTreeSet::new() };
        let (now, standing) = (Instant::now(), self.standing.borrow().clone());
        let has_lease = !self.leases.has_ended(self.leases.current(), now);
        match standing {
            BrokerStanding::Isolated { unreachable } if has_lease => unreachable,
            BrokerStanding::Trusted if has_lease && !self.may_be_deposed(image) => {
                // Without a controller, a follower's silence is harmless once it has lasted for a session without causing isolation.
                let is_disconnected = *self.state.borrow() == BrokerState::Disconnected;
                let sent = self.last_heartbeat.borrow().sent;
                let explained_until =
                    if is_disconnected { now.checked_sub(session) } else { connected_until(sent) };
                self.followers().overdue(now, explained_until)
            }
            BrokerStanding::Trusted | BrokerStanding::Isolated { .. } | BrokerStanding::Replaced => {
                image.brokers().map(|broker| broker.id).filter(|id| *id != self.id).collect()
            }
        }
    }

    /// The broker's standing, and its changes.
    #[must_use]
    pub fn standings(&self) -> watch::Receiver<BrokerStanding> {
        self.standing.subscribe()
    }

    /// The lease that acknowledgements with `acks=1` need.
    #[inline]
    #[must_use]
    pub fn leases(&self) -> &Leases {
        &self.leases
    }

    /// The time from the controller's last confirmation of this broker's metadata to `at`; zero if there has been one since.
    #[inline]
    #[must_use]
    pub fn metadata_age(&self, at: std::time::Instant) -> Duration {
        self.confirmation.age(at)
    }

    /// Waits until this broker has a lease again. Returns false if it was replaced instead, and after a timeout. Cancel-safe.
    pub async fn await_lease(&self) -> bool {
        let mut updates = self.leases.updates();
        let has_lease = || !self.leases.has_ended(self.leases.current(), Instant::now());
        let is_decided = async {
            while !has_lease() && !self.is_replaced() {
                updates.changed().await.expect("the sender is a part of `self`");
            }
        };
        // After a timeout there is still no lease.
        tokio::time::timeout(CONFIRM_MAX, is_decided).await.ok();
        has_lease()
    }

    /// Whether other brokers have replaced this one, or may have, and its metadata may not say so.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        matches!(*self.state.borrow(), BrokerState::Replaced | BrokerState::Isolated)
            || *self.standing.borrow() != BrokerStanding::Trusted
    }

    /// Whether this broker is known to be fenced, although its metadata says otherwise.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        *self.standing.borrow() == BrokerStanding::Replaced
    }

    /// Whether others may lead the partitions that this broker leads according to `image`: it is fenced, or was and has not applied the
    /// decisions made meanwhile. Then records may exist that its logs do not have.
    #[must_use]
    pub fn may_be_deposed(&self, image: &MetadataImage) -> bool {
        let answered_index = self.answered_index.load(Ordering::Relaxed);
        match *self.state.borrow() {
            // Before the first response it leads nothing, unless it is alone with the controller in its process: then it leads as soon as
            // it is registered.
            BrokerState::Fenced | BrokerState::Expired | BrokerState::Replaced | BrokerState::Isolated => {
                answered_index >= 0
            }
            BrokerState::Serving => {
                image.index() < answered_index || self.last_heartbeat.borrow().next_by < Instant::now()
            }
            BrokerState::Disconnected | BrokerState::MayStop => false,
        }
    }

    /// Waits until the controller has answered a heartbeat that was sent after this call, or has not responded for long. After that,
    /// [`Lifecycle::may_be_deposed`] is right about everything known before the call. Cancel-safe.
    pub async fn confirm_leadership(&self, mut image: watch::Receiver<Arc<MetadataImage>>) {
        let (asked, mut heard, mut state) =
            (Instant::now(), self.last_heartbeat.subscribe(), self.state.subscribe());
        let is_replaced = |state: &BrokerState| {
            matches!(state, BrokerState::Fenced | BrokerState::Replaced | BrokerState::Isolated)
        };
        // The senders exist as long as `self`, and that of the images as long as the server.
        let is_heard = tokio::select! {
            heard = heard.wait_for(|heard| heard.sent > asked) => heard.is_ok(),
            _ = state.wait_for(is_replaced) => false,
            () = tokio::time::sleep(CONFIRM_MAX) => false,
        };
        if is_heard {
            let answered_index = self.answered_index.load(Ordering::Relaxed);
            tokio::time::timeout(CONFIRM_MAX, image.wait_for(|image| image.index() >= answered_index))
                .await
                .ok();
        }
    }

    /// Makes the heartbeats ask the controller to fence this broker, or to let it serve again. Does not wait for that.
    pub fn set_resigning(&self, is_resigning: bool) {
        self.target.send_replace(if is_resigning { TargetState::Resigning } else { TargetState::Serving });
    }

    /// Asks the controller to admit this broker, and waits until it has and this broker has applied that. Cancel-safe.
    pub async fn serve(&self, mut image: watch::Receiver<Arc<MetadataImage>>) {
        self.target.send_replace(TargetState::Serving);
        let mut state = self.state.subscribe();
        // Both senders exist while this is used.
        if state.wait_for(|state| *state == BrokerState::Serving).await.is_ok() {
            let serves = |image: &Arc<MetadataImage>| image.broker(self.id).is_some_and(|own| !own.fenced);
            image.wait_for(serves).await.ok();
            self.is_starting.store(false, Ordering::Relaxed);
        }
    }

    /// Hands leadership over to other brokers, if there are any, and waits for that, but not forever.
    pub async fn controlled_shutdown(&self, image: watch::Receiver<Arc<MetadataImage>>) {
        if !self.has_others(&image.borrow()) || *self.state.borrow() != BrokerState::Serving {
            return;
        }
        let started = Instant::now();
        self.target.send_replace(TargetState::Stopping);
        let mut state = self.state.subscribe();
        // If all coordinators stop, too, none of them will give permission.
        let is_told = |state: &BrokerState| !matches!(state, BrokerState::Serving | BrokerState::Fenced);
        let told = state.wait_for(is_told);
        let took_ms = |started: Instant| started.elapsed().as_millis();
        let leads =
            || image.borrow().topics().any(|topic| topic.partitions.iter().any(|it| it.leader == self.id));
        match tokio::time::timeout(CONTROLLED_SHUTDOWN_MAX, told).await {
            Ok(Ok(state)) if *state != BrokerState::MayStop => {
                tracing::warn!(
                    waited_ms = took_ms(started),
                    "no coordinator responds to move leadership to other brokers; stopping anyway"
                );
            }
            Ok(_) => tracing::info!(took_ms = took_ms(started), "other brokers lead now"),
            Err(_) if !leads() => tracing::warn!(
                waited_ms = took_ms(started),
                "other brokers lead now, but not all brokers have confirmed that in time; stopping anyway"
            ),
            Err(_) => tracing::warn!(
                waited_ms = took_ms(started),
                "the controller did not move all leadership to other brokers in time; stopping anyway, so the last records with acks=0 or acks=1 may be lost"
            ),
        }
    }

    /// Has the controller elect other leaders immediately after a fatal error, if there are other brokers. Returns when the controller has
    /// done so, or after a timeout.
    pub async fn resign(&self, image: &MetadataImage) {
        if !self.has_others(image) {
            return;
        }
        self.target.send_replace(TargetState::Resigning);
        let mut state = self.state.subscribe();
        let fenced = state.wait_for(|state| *state == BrokerState::Fenced);
        if tokio::time::timeout(RESIGN_MAX, fenced).await.is_err() {
            tracing::warn!(
                "no coordinator has confirmed that other brokers take over the leadership; stopping anyway"
            );
        }
    }

    /// Whether there are brokers that could lead.
    fn has_others(&self, image: &MetadataImage) -> bool {
        image.brokers().any(|broker| broker.id != self.id && !broker.fenced)
    }

    /// Sends heartbeats on `runtime` until they are stopped or dropped.
    #[must_use]
    pub fn start_heartbeats(self: Arc<Self>, context: HeartbeatContext, runtime: &Handle) -> Heartbeats {
        let stop = CancellationToken::new();
        let task = runtime.spawn(self.run(context, stop.clone()));
        Heartbeats { task, stop: stop.drop_guard() }
    }

    async fn run(self: Arc<Self>, context: HeartbeatContext, stop: CancellationToken) {
        *self.detector() = StandingDetector::new(self.id, as_ms(context.session));
        self.session.send_replace(Some(context.session));
        let both = async { tokio::join!(self.send_heartbeats(&context), self.watch_standing(&context)) };
        stop.run_until_cancelled(both).await;
        // Nothing would extend the lease any more.
        self.leases.set_end(i64::MAX);
        self.session.send_replace(None);
    }

    async fn send_heartbeats(&self, context: &HeartbeatContext) {
        let (mut target, mut registration) = (self.target.subscribe(), context.registration.clone());
        let mut stalls = self.leases.stalls();
        // When failing heartbeats were last logged; `None` after a successful one.
        let mut told: Option<Instant> = None;
        loop {
            let wanted = *target.borrow_and_update();
            if wanted == TargetState::Starting && self.is_admitted(context) {
                // A heartbeat would have to request fencing, and the broker would lose its leadership.
                target.changed().await.expect("the sender is a part of `self`");
                continue;
            }
            match self.send_heartbeat(context, wanted).await {
                Ok(()) => told = None,
                Err(why) => {
                    if told.is_none_or(|told| told.elapsed() >= HEARTBEAT_NOTICE_INTERVAL) {
                        told = Some(Instant::now());
                        tracing::warn!(why, "a heartbeat to the controller has failed");
                    }
                }
            }
            let pause =
                if wanted == TargetState::Stopping { STOPPING_HEARTBEAT_INTERVAL } else { context.interval };
            // All branches are cancel-safe.
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = context.handle.control_connection_ended() => {}
                _ = target.changed() => {}
                _ = stalls.changed() => {}
                Ok(()) = registration.changed() => {}
            }
        }
    }

    /// Whether the controller has admitted the broker already. A broker that is alone with the controller in its process leads as soon as
    /// it is registered, and counts as alive until its first heartbeat.
    fn is_admitted(&self, context: &HeartbeatContext) -> bool {
        context.image.borrow().broker(self.id).is_some_and(|own| !own.fenced)
    }

    /// Sends one heartbeat. Returns the reason if it has failed.
    async fn send_heartbeat(&self, context: &HeartbeatContext, target: TargetState) -> Result<(), String> {
        let index = context.image.borrow().index();
        let request = BrokerHeartbeatRequest {
            broker_id: self.id.0,
            broker_epoch: self.epoch(),
            current_metadata_offset: index,
            want_fence: matches!(target, TargetState::Starting | TargetState::Resigning),
            want_shut_down: target == TargetState::Stopping,
            offline_log_dirs: (context.offline_dirs)(),
            current_log_dirs: self.current_dirs.borrow().clone(),
            ..(context.condition)()
        };
        let sent = Instant::now();
        self.detector().handle_heartbeat_sent();
        // A broker without heartbeats for a session is fenced, and has to know that by then.
        let asked = tokio::time::timeout(context.session, context.handle.broker_heartbeat(request));
        let (index, response) = match asked.await {
            Ok(Ok(decided)) => {
                self.answered_index.store(decided.index, Ordering::Relaxed);
                (decided.index, decided.response)
            }
            Ok(Err(error)) => return Err(error.to_string()),
            Err(_) => return Err(format!("no answer within {:?}", context.session)),
        };
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {
                // The times are outdated if this process was suspended while the response waited.
                if sent.elapsed() <= context.session {
                    (context.on_peer_times)(response.peer_times_ms.clone(), response.confirmed_time_ms);
                }
                self.detector()
                    .handle_heartbeat_response(index, response.is_fenced && !response.should_shut_down);
                self.detector().handle_controller_confirmation(self.leases.time_ms(sent));
                self.confirmation.handle_response(sent.into_std(), index);
                self.confirmation.handle_applied(context.image.borrow().index());
                self.handle_response(context, &response, target);
                self.last_heartbeat
                    .send_replace(LastHeartbeat { sent, next_by: sent + context.interval + HEARTBEAT_SLACK });
                self.update_listeners(context).await;
                Ok(())
            }
            Some(code @ (ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered)) => {
                self.detector().handle_heartbeat_response(index, true);
                self.register_again(context, code).await;
                Ok(())
            }
            code => Err(format!("the controller rejected it: {}", code.map_or("unknown", ErrorCode::name))),
        }
    }

    fn handle_response(
        &self,
        context: &HeartbeatContext,
        response: &BrokerHeartbeatResponse,
        target: TargetState,
    ) {
        if response.should_shut_down {
            self.state.send_replace(BrokerState::MayStop);
        } else if response.is_fenced {
            self.set_state(context, BrokerState::Fenced);
        } else if target == TargetState::Serving {
            self.set_state(context, BrokerState::Serving);
        }
    }

    /// Runs beside the heartbeats, so that it never waits for the timeout of one.
    async fn watch_standing(&self, context: &HeartbeatContext) {
        let mut images = context.image.clone();
        loop {
            let image = images.borrow_and_update().clone();
            self.confirmation.handle_applied(image.index());
            let standing = self.detector().update(self.leases.time_ms(Instant::now()), &image).clone();
            self.infer_state(context, &image, &standing);
            let is_new = *self.standing.borrow() != standing;
            // Writes that wait after a stall must not resume before the partitions have learned of the isolation.
            let defers_lease = is_new && matches!(standing, BrokerStanding::Isolated { .. });
            if is_new {
                log_standing(&standing);
                self.standing.send_replace(standing);
            }
            let has_stalled = !defers_lease && self.leases.publish(&self.detector());
            if has_stalled {
                tracing::info!(
                    "this process was stalled: writes with acks=1 wait until other nodes confirm that it still leads"
                );
            }
            let is_confirming = self.detector().is_confirming();
            let pause = if is_confirming { STANDING_INTERVAL_AFTER_STALL } else { STANDING_INTERVAL };
            // Both branches are cancel-safe.
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                Ok(()) = images.changed() => {}
            }
        }
    }

    /// Updates the state with what has happened since the last response to a heartbeat.
    fn infer_state(&self, context: &HeartbeatContext, image: &MetadataImage, standing: &BrokerStanding) {
        if matches!(*self.state.borrow(), BrokerState::Fenced | BrokerState::MayStop) {
            return;
        }
        let is_fenced = image.broker(self.id).is_none_or(|own| own.fenced);
        let is_newer = image.index() > self.answered_index.load(Ordering::Relaxed);
        let is_disconnected = self.detector().is_disconnected();
        if is_disconnected {
            let state = if is_fenced || *standing == BrokerStanding::Replaced || (context.has_stale_leaders)()
            {
                BrokerState::Replaced
            } else if self.is_affected(image, standing) {
                BrokerState::Isolated
            } else {
                BrokerState::Disconnected
            };
            self.set_state(context, state);
        } else if is_fenced && is_newer && *self.target.borrow() == TargetState::Serving {
            self.set_state(context, BrokerState::Expired);
        }
    }

    /// False for a trusted broker, and for an isolated one that leads partitions and can serve all of them.
    fn is_affected(&self, image: &MetadataImage, standing: &BrokerStanding) -> bool {
        let partitions = image.topics().flat_map(|topic| topic.partitions()).map(|(_, partition)| partition);
        let mut led = partitions.filter(|partition| partition.leader == self.id).peekable();
        *standing != BrokerStanding::Trusted
            && (led.peek().is_none() || led.any(|it| standing.affects(it.isr.iter().chain(&it.eligible))))
    }

    fn set_state(&self, context: &HeartbeatContext, now: BrokerState) {
        let before = self.state.send_replace(now);
        if before == now || before == BrokerState::MayStop {
            return;
        }
        match now {
            BrokerState::Serving => {
                tracing::info!(epoch = self.epoch(), "this broker serves");
                (context.on_membership)(health::Membership::Admitted);
            }
            BrokerState::Disconnected => {
                tracing::warn!("no coordinator responds: this broker continues with the last known metadata");
                (context.on_membership)(health::Membership::Disconnected);
            }
            // `log_standing` logs it.
            BrokerState::Isolated => (context.on_membership)(health::Membership::Isolated),
            BrokerState::Fenced | BrokerState::Expired | BrokerState::Replaced => {
                if matches!(before, BrokerState::Expired | BrokerState::Replaced) {
                    return;
                }
                tracing::warn!(
                    "this broker is fenced: it leads no partitions until the controller receives its heartbeats again"
                );
                (context.on_membership)(health::Membership::Fenced);
            }
            BrokerState::MayStop => {}
        }
    }

    /// Registers again when the metadata has outdated listeners of this broker. It keeps its identity and epoch. After an error, this is
    /// retried after the next heartbeat.
    async fn update_listeners(&self, context: &HeartbeatContext) {
        let is_known = {
            let (image, wanted) = (context.image.borrow(), context.registration.borrow());
            image.broker(self.id).is_none_or(|own| registration::is_at(own, &wanted.listeners))
        };
        // This must not delay the next heartbeat.
        if !is_known && tokio::time::timeout(context.session / 2, self.register(context)).await.is_err() {
            tracing::warn!("cannot register this broker's new addresses yet; retrying");
        }
    }

    /// Registers again after the registration is gone: an administrator removed it, or another process has registered with this id.
    async fn register_again(&self, context: &HeartbeatContext, code: ErrorCode) {
        tracing::warn!(
            code = code.name(),
            "the controller does not know this broker's registration: registering anew"
        );
        self.set_state(context, BrokerState::Fenced);
        self.register(context).await;
    }

    async fn register(&self, context: &HeartbeatContext) {
        let mut request = context.registration.borrow().clone();
        // The epochs that were found on disk are only valid for a process that has just started.
        request.previous_broker_epoch = -1;
        request.directory_epochs.clear();
        match registration::register(&context.handle, &request, context.session).await {
            Ok(epoch) => {
                if self.epoch.swap(epoch, Ordering::Relaxed) != epoch {
                    self.set_current_dirs(Vec::new());
                }
                (context.on_registered)(epoch);
            }
            Err(error) => tracing::error!("cannot register this broker: {error:#}"),
        }
    }
}

fn log_standing(standing: &BrokerStanding) {
    match standing {
        BrokerStanding::Trusted => tracing::info!("this broker relies on its metadata again"),
        BrokerStanding::Isolated { unreachable } => tracing::warn!(
            unreachable = ?unreachable.iter().map(|id| id.0).collect::<Vec<_>>(),
            "this broker reaches neither the controller nor a majority of the brokers, and cannot tell whether they are down or \
             have replaced it: it serves reads, but partitions that an unreachable broker could lead refuse writes"
        ),
        BrokerStanding::Replaced => tracing::warn!(
            "this broker was replaced and its metadata is out of date: it sends clients to other brokers"
        ),
    }
}

fn as_ms(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
