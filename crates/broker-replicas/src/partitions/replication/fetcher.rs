//! Fetches from one leader broker. Each lane has a fetcher, with one connection and one task. `ottla_partition::sessions::follower` decides
//! what to request, and `ottla_partition::sessions::lanes` in which lane. The fetcher of the main lane starts the others, and reports to
//! the leader what is on disk here.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::links::Traffic;
use ottla_partition::relay::cache;
use ottla_partition::sessions::follower::{FollowerSession, Notice};
use ottla_partition::sessions::lanes::{BULK_LANES_MAX, Lane, LaneCommand, LaneEvent};
use ottla_protocol::generated::fetch::FetchResponse;
use ottla_protocol::generated::report_durable::{ReportDurableRequest, ReportedPartition, ReportedTopic};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_transport::client::{Client, ClientError, ClientOptions, PendingResponse};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::connection::{decoded, encoded, renewal};
use super::links::{LARGE_MESSAGE_BYTES, SILENCE_MAX};
use super::{FetcherCommand, Mailbox, Shared, clock};
use crate::disks::outbox::Reports;

/// Fetch version that followers use.
const FETCH_VERSION: i16 = 17;
/// Minimum pause after a connection could not be renewed.
const RENEW_PAUSE: Duration = Duration::from_secs(5);
/// How long it may take to notify a leader that this broker no longer follows it.
const LEAVE_MAX: Duration = Duration::from_secs(1);

/// Limits a response that keeps arriving. It is generous, since a slow link would never finish otherwise.
const RESPONSE_MAX: Duration = Duration::from_secs(600);

/// State of a fetcher's task.
pub(super) struct Fetcher {
    shared: Arc<Shared>,
    leader: BrokerId,
    mailbox: Arc<Mailbox>,
    session: FollowerSession,
    connection: Option<Connection>,
    /// Consecutive errors.
    failures: u32,
    /// Connections that have timed out since the last response. Each allows the next a longer silence, up to
    /// `replica.socket.timeout.ms`, so that a very slow leader is still followed.
    silences: u32,
    role: Role,
}

enum Role {
    /// The main lane, with the mailboxes of the others that are running.
    Main { lanes: BTreeMap<Lane, Arc<Mailbox>>, tasks: TaskTracker },
    /// Another lane, with the mailbox of the main one.
    Borrower { lane: Lane, main: Arc<Mailbox> },
}

struct Connection {
    client: Client,
    /// Outstanding responses, by the numbers of their requests.
    pending: VecDeque<(u64, PendingResponse)>,
    /// When to replace the connection, if its login expires. It is replaced before that, so that nothing is lost.
    renew_at: Option<Instant>,
}

/// Why a connection is closed.
#[derive(Debug, thiserror::Error)]
enum FetcherError {
    #[error("the leader's address is not known")]
    NoAddress,
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the leader rejected the fetch: {0:?}")]
    Refused(Option<ErrorCode>),
}

impl Fetcher {
    /// The fetcher of a main lane, which spawns the others in `tasks`.
    pub(super) fn new(
        shared: Arc<Shared>,
        leader: BrokerId,
        mailbox: Arc<Mailbox>,
        tasks: TaskTracker,
    ) -> Self {
        let mut session = FollowerSession::new(leader, shared.config.limits());
        if let Some(rack) = &shared.config.served_rack {
            session.serve_consumers(rack);
        }
        let role = Role::Main { lanes: BTreeMap::new(), tasks };
        Self { shared, leader, mailbox, session, connection: None, failures: 0, silences: 0, role }
    }

    /// Runs the main lane until the stop.
    pub(super) async fn run(mut self) {
        let stop = self.shared.stop.clone();
        tokio::select! {
            () = self.shared.started.cancelled() => {}
            () = stop.cancelled() => return,
        }
        loop {
            // Only this lane becomes more patient with a slow leader, so it fetches everything itself after a timeout.
            self.session.allow_lanes((self.silences == 0).then(bulk_lanes));
            self.take_changes();
            if self.session.is_empty() {
                self.shared.links().handle_fetching_ended(self.leader);
                self.silences = 0;
                self.notify_leave().await;
                self.connection = None;
                self.session.begin();
                self.deliver();
                tokio::select! {
                    () = self.mailbox.told.notified() => continue,
                    () = stop.cancelled() => return,
                }
            }
            // Every branch inside is cancel-safe, or loses only what belongs to the connection.
            let outcome = tokio::select! {
                outcome = self.step() => outcome,
                () = stop.cancelled() => return,
            };
            if let Err(why) = outcome {
                self.connection = None;
                if let FetcherError::Client(ClientError::Closed(_) | ClientError::Connect { .. }) = &why {
                    self.shared.observer.outbox.note_lost(self.leader, std::time::Instant::now());
                }
                if let FetcherError::Client(error) = &why {
                    self.shared.note_failure(self.leader, Traffic::Fetch, error);
                    self.silences += u32::from(matches!(error, ClientError::Timeout(_)));
                }
                self.failures += 1;
                if self.failures == 1 {
                    self.session.handle_leader_lost();
                    self.deliver();
                    tracing::warn!(leader = self.leader.0, %why, "cannot fetch from a leader; retrying");
                }
                let pause_ms =
                    u64::try_from(self.shared.config.limits().pause_ms(self.failures)).unwrap_or(0);
                tokio::select! {
                    () = tokio::time::sleep(Duration::from_millis(pause_ms)) => {}
                    () = stop.cancelled() => return,
                }
            }
        }
    }

    /// Runs another lane until it is over, its connection fails, or the stop.
    async fn run_lane(mut self, lane: Lane) {
        let stop = self.shared.stop.clone();
        let fetching = async {
            self.connect().await?;
            self.tell_main(LaneEvent::Connected);
            loop {
                self.take_changes();
                if self.session.is_over(clock::now()) {
                    self.notify_leave().await;
                    return Ok::<(), FetcherError>(());
                }
                self.step().await?;
            }
        };
        match stop.run_until_cancelled(fetching).await {
            None => {}
            Some(Ok(())) => self.tell_main(LaneEvent::Ended),
            Some(Err(why)) => {
                let leader = self.leader.0;
                let purpose = if lane == Lane::CatchUp { "catching up" } else { "busy partitions" };
                tracing::info!(leader, purpose, %why, "an additional connection to a leader failed; using the main one");
                self.tell_main(LaneEvent::Failed);
            }
        }
    }

    fn is_main(&self) -> bool {
        matches!(self.role, Role::Main { .. })
    }

    fn tell_main(&self, event: LaneEvent) {
        if let Role::Borrower { lane, main } = &self.role {
            main.put(FetcherCommand::FromLane(*lane, event));
        }
    }

    /// Delivers the session's messages to the other lanes. To be called after the session has changed, before the task waits.
    fn deliver(&mut self) {
        self.session.take_events().into_iter().for_each(|event| self.tell_main(event));
        let Role::Main { lanes, tasks } = &mut self.role else { return };
        for (lane, command) in self.session.take_commands() {
            if matches!(command, LaneCommand::Open) {
                let fetcher = Self {
                    shared: self.shared.clone(),
                    leader: self.leader,
                    mailbox: Arc::default(),
                    session: self.session.open_lane(lane, clock::now()),
                    connection: None,
                    failures: 0,
                    silences: 0,
                    role: Role::Borrower { lane, main: self.mailbox.clone() },
                };
                lanes.insert(lane, fetcher.mailbox.clone());
                tasks.spawn(fetcher.run_lane(lane));
            } else if let Some(mailbox) = lanes.get(&lane) {
                mailbox.put(FetcherCommand::FromMain(command));
            }
        }
    }

    fn handle_event(&mut self, lane: Lane, event: LaneEvent) {
        self.session.handle_event(lane, event, clock::now());
        if let (LaneEvent::Ended | LaneEvent::Failed, Role::Main { lanes, .. }) = (event, &mut self.role) {
            lanes.remove(&lane);
            if self.failures > 0 {
                // That lane may have applied a response after this one had lost the leader.
                self.session.handle_leader_lost();
            }
        }
    }

    /// Notifies a leader that this broker no longer fetches from it, since the leader may not know that others lead.
    async fn notify_leave(&mut self) {
        let Some(connection) = self.connection.as_mut().filter(|_| self.session.has_left()) else { return };
        connection.pending.clear();
        // If this fails, the leader learns it from the metadata.
        tokio::time::timeout(LEAVE_MAX, self.ask()).await.ok();
    }

    fn take_changes(&mut self) {
        for change in self.mailbox.take() {
            match change {
                FetcherCommand::Follow(partition) => self.session.follow(partition),
                FetcherCommand::Leave(key) => self.session.leave(key),
                FetcherCommand::GiveUp(key) => self.session.give_up(key, clock::now()),
                FetcherCommand::Grant(bytes) => self.session.grant(bytes),
                FetcherCommand::FromMain(command) => self.session.handle_command(command, clock::now()),
                FetcherCommand::FromLane(lane, event) => self.handle_event(lane, event),
            }
        }
        self.deliver();
    }

    /// Connects if necessary, sends a request if there is one, and waits for the next event.
    async fn step(&mut self) -> Result<(), FetcherError> {
        let is_due = |connection: &Connection| connection.renew_at.is_some_and(|at| at <= Instant::now());
        if self.connection.as_ref().is_none_or(is_due)
            && let Err(why) = self.connect().await
        {
            // The old connection can be used until its login expires.
            let Some(connection) = &mut self.connection else { return Err(why) };
            connection.renew_at = renewal(&connection.client).max(Some(Instant::now() + RENEW_PAUSE));
            tracing::debug!(leader = self.leader.0, %why, "cannot renew a connection; retrying");
        }
        self.ask().await?;
        let (due_ms, is_main) = (self.session.due_ms(), self.is_main());
        let reports = self.shared.observer.outbox.reports_told(self.leader);
        let connection = self.connection.as_mut().expect("there was one, or it was made above");
        let Some((number, answer)) = connection.pending.front_mut() else {
            tokio::select! {
                () = self.mailbox.told.notified() => {}
                () = sleep_until(due_ms) => {}
            }
            return Ok(());
        };
        tokio::select! {
            frame = answer => {
                let number = *number;
                connection.pending.pop_front();
                self.handle(number, frame?)
            }
            () = reports.notified(), if is_main => self.report().await,
            () = self.mailbox.told.notified() => Ok(()),
            () = sleep_until(due_ms) => Ok(()),
        }
    }

    async fn connect(&mut self) -> Result<(), FetcherError> {
        let way = self.shared.way_to(self.leader, "fetcher", RESPONSE_MAX);
        let (address, options) = way.ok_or(FetcherError::NoAddress)?;
        let patience = SILENCE_MAX * self.silences.max(1);
        let config = &self.shared.config;
        let silence_max = Some(config.fetch_wait_max + patience.min(config.request_max));
        let client = Client::connect_with(address, ClientOptions { silence_max, ..options }).await?;
        if self.is_main() {
            self.shared.observer.outbox.note_found(self.leader);
        }
        let renew_at = renewal(&client);
        self.connection = Some(Connection { client, pending: VecDeque::new(), renew_at });
        self.session.begin();
        Ok(())
    }

    /// Sends a fetch when there is something new to request, or when none is outstanding.
    async fn ask(&mut self) -> Result<(), FetcherError> {
        let broker_epoch = self.shared.broker_epoch();
        let Some(under_way) = self.connection.as_ref().map(|it| it.pending.len()) else { return Ok(()) };
        let next = self.session.next_request(self.shared.me, broker_epoch, under_way, clock::now());
        self.deliver();
        if let Some(usage) = self.session.take_usage() {
            let bytes = usage.counted_bytes + usage.throttled_bytes;
            self.shared.metrics.replication.follower_throttled_bytes.add(bytes as u64);
            self.shared.follower_throttle.charge(usage, Arc::<Mailbox>::downgrade(&self.mailbox));
        }
        let (Some((number, request)), Some(connection)) = (next, &mut self.connection) else { return Ok(()) };
        let body = encoded(&request, FETCH_VERSION)?;
        let pending = connection.client.send(ApiKey::Fetch, FETCH_VERSION, &body).await?;
        connection.pending.push_back((number, pending));
        Ok(())
    }

    fn handle(&mut self, number: u64, frame: bytes::Bytes) -> Result<(), FetcherError> {
        let size_bytes = frame.len();
        let mut response: FetchResponse = decoded(frame, ApiKey::Fetch, FETCH_VERSION)?;
        self.note_response(size_bytes, cache::has_references(&response));
        cache::resolve(&mut response, |id| self.shared.objects().get(id));
        let syncs = self.shared.observer.syncs.batch();
        self.session
            .handle(&syncs, number, &response, clock::now(), &mut tell)
            .map_err(FetcherError::Refused)?;
        if self.failures > 0 {
            tracing::info!(leader = self.leader.0, "fetching from a leader again");
            self.failures = 0;
        }
        Ok(())
    }

    fn note_response(&mut self, size_bytes: usize, has_references: bool) {
        self.silences = 0;
        let mut links = self.shared.links();
        if self.is_main() {
            links.handle_fetched(self.leader, has_references);
        }
        if size_bytes >= LARGE_MESSAGE_BYTES {
            // Probes may fail on a saturated link, but one that carries records works.
            links.handle_success(self.leader, Traffic::Probe);
        }
    }

    /// Reports to the leader what is on disk.
    async fn report(&mut self) -> Result<(), FetcherError> {
        let reports = self.shared.observer.outbox.take_reports(self.leader);
        reports.keys().for_each(|key| self.session.synced(*key));
        self.deliver();
        let Some(connection) = &self.connection else { return Ok(()) };
        if reports.is_empty() {
            return Ok(());
        }
        let request = ReportDurableRequest {
            broker_id: self.shared.me.0,
            broker_epoch: self.shared.broker_epoch(),
            topics: reported(reports),
            ..ReportDurableRequest::default()
        };
        let body = encoded(&request, 0)?;
        connection.client.send_one_way(ApiKey::ReportDurable, 0, &body).await?;
        Ok(())
    }
}

/// The number of bulk lanes to each leader. A lane can keep one worker thread busy.
fn bulk_lanes() -> u8 {
    let count = Handle::current().metrics().num_workers().div_ceil(2);
    u8::try_from(count).unwrap_or(u8::MAX).min(BULK_LANES_MAX)
}

fn tell(notice: Notice<'_>) {
    match notice {
        Notice::Refused(partition, code) => {
            tracing::debug!(%partition, ?code, "a leader rejected the fetch of a partition");
        }
        Notice::Truncated { partition, end, lost: None } => {
            tracing::info!(%partition, end = end.0, "the log now ends where it agrees with the leader's");
        }
        Notice::Truncated { partition, lost: Some((from, until)), .. } => tracing::error!(
            %partition, from = from.0, until = until.0,
            "committed records are lost: the leader does not have them after an unclean election"
        ),
        Notice::Failing(partition, error) => {
            tracing::warn!(%partition, %error, "cannot replicate a partition; retrying");
        }
    }
}

fn reported(reports: Reports) -> Vec<ReportedTopic> {
    let mut topics: BTreeMap<Uuid, ReportedTopic> = BTreeMap::new();
    for ((topic_id, partition_index), (epoch, durable)) in reports {
        let topic =
            topics.entry(topic_id).or_insert_with(|| ReportedTopic { topic_id, ..Default::default() });
        topic.partitions.push(ReportedPartition {
            partition_index,
            leader_epoch: epoch.0,
            durable_offset: durable.0,
            ..Default::default()
        });
    }
    topics.into_values().collect()
}

async fn sleep_until(due_ms: Option<i64>) {
    match due_ms {
        Some(due_ms) => {
            let after_ms = u64::try_from(due_ms - clock::steady_ms()).unwrap_or(0);
            tokio::time::sleep(Duration::from_millis(after_ms)).await;
        }
        None => std::future::pending().await,
    }
}
