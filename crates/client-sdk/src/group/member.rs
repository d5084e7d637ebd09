//! The life cycle of a group member: find the coordinator, join, get partitions, send heartbeats, and start over when
//! the group changes.
//!
//! Java's members rebalance when their program polls; this one does so in the background, while the program processes a record. If
//! partitions were revoked immediately, that record would not be committed, and another member would read it again. So they are revoked
//! when the program requests the next record, or when the handlers of a concurrent consumer have finished.

mod closing;
mod leader;
mod reconcile;
mod start_positions;
mod topics;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::join_group::JoinGroupResponse;
use ottla_protocol::wire::Str;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::assignor::Assignments;
use super::membership::{self, Subscription};
use super::options::{GroupOptions, GroupProtocol};
use super::subscription::Subscribed;
use super::{GroupHandle, calls};
use crate::connection::Connection;
use crate::coordinator;
use crate::error::{Error, code_of};
use crate::health::Health;
use crate::heartbeats::{Heartbeats, LEAVE_MAX};
use crate::offsets::TopicPartition;
use crate::retry::{Backoff, DENIED_PAUSE, FailureStreak};

/// How often to check whether a silent broker still is the coordinator, since it may take minutes to answer JoinGroup.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Runs until `stop`, then commits and leaves the group.
///
/// # Errors
/// The error of the last commit.
pub(super) fn run(
    options: GroupOptions,
    handle: GroupHandle,
    stop: Arc<Notify>,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let mut member = Member::new(options, handle.clone());
        let mut is_rejoining = member.is_rejoining.subscribe();
        let stopped = async {
            stop.notified().await;
            if let Some(work) = &handle.work {
                // The group may begin its next generation while the handlers finish, and the last commit has to name that one.
                let deadline = work.begin_drain(&handle.assignment());
                let _elapsed = tokio::time::timeout_at(deadline, is_rejoining.wait_for(|it| !it)).await;
            }
        };
        tokio::select! {
            () = member.run() => {}
            () = stopped => {}
        }
        member.end().await
    })
}

struct Member {
    options: GroupOptions,
    handle: GroupHandle,
    subscribed: watch::Receiver<Subscribed>,
    /// The topics that it names to the group.
    topics: Vec<Str>,
    /// When its pattern was last matched against all topics.
    matched_at: Instant,
    has_had_pattern: bool,
    /// Whether it waits for JoinGroup or SyncGroup while it owns partitions.
    is_rejoining: watch::Sender<bool>,
    coordinator: Option<i32>,
    /// For JoinGroup and SyncGroup, which wait in the broker.
    connection: Option<Connection>,
    /// While it is in the group with the consumer protocol.
    heartbeats: Option<Heartbeats>,
    owned: Vec<TopicPartition>,
    /// Other assigned partitions, whose committed offset this member is not authorized to read.
    unauthorized: Vec<TopicPartition>,
    /// How many partitions the topics had at the last join: its own topics, or those of all members if it leads. A
    /// static leader that returns uses the numbers of the assignment that is kept.
    counts: BTreeMap<Str, i32>,
    /// How many they had when it last got its assignment. All records of partitions added since then are new.
    known_counts: BTreeMap<Str, i32>,
    /// The reason for its next JoinGroup, which the coordinator logs.
    reason: &'static str,
    /// Failures to join the group or to commit.
    failures: FailureStreak,
    /// Whether its last commit failed, and may succeed later.
    has_failed_commit: bool,
    /// What the program is processing (`ConsumerShared::work`), and since when.
    working: Option<(u64, Instant)>,
    /// Topics that do not exist, or that this member is not authorized to read.
    missing_topics: BTreeMap<Str, FailureStreak>,
}

impl Member {
    fn new(options: GroupOptions, handle: GroupHandle) -> Member {
        Member {
            subscribed: handle.subscribed.subscribe(),
            topics: Vec::new(),
            matched_at: Instant::now(),
            has_had_pattern: false,
            is_rejoining: watch::Sender::new(false),
            options,
            handle,
            coordinator: None,
            connection: None,
            heartbeats: None,
            owned: Vec::new(),
            unauthorized: Vec::new(),
            counts: BTreeMap::new(),
            known_counts: BTreeMap::new(),
            reason: "it is new",
            failures: FailureStreak::default(),
            has_failed_commit: false,
            working: None,
            missing_topics: BTreeMap::new(),
        }
    }

    async fn run(&mut self) {
        let mut backoff = Backoff::default();
        loop {
            let ended = match self.options.protocol {
                GroupProtocol::Classic => self.run_generation().await,
                GroupProtocol::Consumer => self.run_assignment().await,
            };
            match ended {
                Ok(()) => backoff = Backoff::default(),
                Err(error) => {
                    self.handle_error(error).await;
                    sleep(backoff.next()).await;
                }
            }
        }
    }

    /// Runs from joining to the next rebalance.
    async fn run_generation(&mut self) -> Result<(), Error> {
        if !self.options.is_cooperative() {
            self.revoke(|_| true).await;
        }
        self.update_subscription().await?;
        // Given up before joining, so that others get them in this round.
        let topics = self.topics.clone();
        self.revoke(|place| !topics.contains(&place.topic)).await;
        self.is_rejoining.send_replace(!self.owned.is_empty());
        let assigned = match self.join().await {
            Ok(joined) => self.sync(&joined).await,
            Err(error) => Err(error),
        };
        self.is_rejoining.send_replace(false);
        let more = self.apply_assignment(assigned?).await?;
        if more {
            self.reason = "it has let go of partitions";
            // Other members get these partitions in the next round.
            return Ok(());
        }
        self.heartbeat_loop().await
    }

    async fn find_coordinator(&mut self) -> Result<i32, Error> {
        if let Some(broker) = self.coordinator {
            return Ok(broker);
        }
        let broker = coordinator::find(&self.handle.client, &self.options.group).await?;
        self.coordinator = Some(broker);
        Ok(broker)
    }

    async fn join(&mut self) -> Result<JoinGroupResponse, Error> {
        self.count_subscribed().await?;
        let broker = self.find_coordinator().await?;
        if self.connection.as_ref().is_none_or(Connection::needs_replacement) {
            self.connection = Some(self.handle.client.dedicated_connection(broker).await?);
        }
        let connection = self.connection.as_ref().expect("just made");
        loop {
            let me = self.handle.committer().clone();
            let subscription = Subscription {
                topics: self.topics.clone(),
                owned: self.owned.clone(),
                generation: me.generation,
                rack: self.options.consumer.rack.clone(),
            };
            let joining = calls::join(connection, &self.options, &me, &subscription, self.reason);
            let response = self.while_coordinated_by(broker, joining).await?;
            match code_of(response.error_code) {
                ErrorCode::None => {
                    let mut committer = self.handle.committer();
                    committer.member = response.member_id.detached();
                    committer.generation = response.generation_id;
                    return Ok(response);
                }
                // KIP-394: the coordinator has assigned an id, and expects it in another JoinGroup before it admits the
                // member.
                ErrorCode::MemberIdRequired => {
                    self.handle.committer().member = response.member_id.detached();
                }
                code => return Err(Error::group(&self.options.group, code)),
            }
        }
    }

    /// Waits for the coordinator's answer, but only while that broker is the coordinator: one that hangs does not
    /// report that it no longer is.
    async fn while_coordinated_by<T>(
        &self,
        broker: i32,
        answer: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let group = &self.options.group;
        let moved = async {
            loop {
                sleep(LOOK_EVERY).await;
                if coordinator::find(&self.handle.client, group).await.is_ok_and(|now| now != broker) {
                    return;
                }
            }
        };
        tokio::select! {
            answer = answer => answer,
            () = moved => Err(Error::group(group, ErrorCode::NotCoordinator)),
        }
    }

    async fn sync(&mut self, joined: &JoinGroupResponse) -> Result<Vec<TopicPartition>, Error> {
        let assignments = if joined.leader != joined.member_id {
            Assignments::new()
        } else if joined.skip_assignment {
            self.keep_assignment(joined).await;
            Assignments::new()
        } else {
            self.assign_partitions(joined).await?
        };
        let me = self.handle.committer().clone();
        let connection = self.connection.as_ref().expect("joined by it");
        let protocol = joined.protocol_name.clone();
        let syncing = calls::sync(connection, &self.options, &me, protocol, &assignments);
        let response = match self.coordinator {
            Some(broker) => self.while_coordinated_by(broker, syncing).await?,
            None => syncing.await?,
        };
        membership::read_assignment(&response.assignment).map_err(|error| Error::Refused {
            what: format!("group {}: cannot decode the leader's assignment ({error})", self.options.group),
            code: ErrorCode::UnknownServerError,
            message: None,
        })
    }

    /// Gives up partitions in order: the program finishes its record, the listener is called, and what is finished is
    /// committed.
    async fn revoke(&mut self, gone: impl Fn(&TopicPartition) -> bool) {
        let leaving: Vec<TopicPartition> = self.owned.iter().filter(|place| gone(place)).cloned().collect();
        if leaving.is_empty() {
            return;
        }
        self.handle.consumer.pause_all(&leaving);
        // The rebalance began up to a heartbeat ago, and removes members that do not join in time.
        let time_left = self.options.rebalance_max.saturating_sub(self.options.heartbeat_every * 2);
        let until = Instant::now() + time_left;
        match &self.handle.work {
            Some(work) => self.with_heartbeats(work.drain(&leaving, time_left)).await,
            None => self.finish_record(&leaving, time_left).await,
        }
        if let Some(listener) = &self.options.listener {
            // Leaves time for a commit, even if the program has used up the rest.
            let until = until.max(Instant::now() + self.options.heartbeat_every);
            let revoked = self.with_heartbeats(listener.revoked(&self.handle, &leaving));
            if tokio::time::timeout_at(until, revoked).await.is_err() {
                tracing::warn!(group = %self.options.group, "partitions are revoked before the listener has finished with them");
            }
        }
        self.commit_done(|place| gone(place)).await;
        self.remove_partitions(|place| gone(place));
        self.owned.retain(|place| !gone(place));
    }

    async fn finish_record(&self, leaving: &[TopicPartition], time_left: Duration) {
        let worked = match (self.working, self.handle.consumer.work()) {
            (Some((before, since)), Some(work)) if work == before => since.elapsed(),
            _ => Duration::ZERO,
        };
        let time_left = time_left.min(self.options.work_max.saturating_sub(worked));
        let finished = tokio::time::timeout(time_left, self.handle.consumer.finish(leaving));
        if self.with_heartbeats(finished).await.is_err() {
            tracing::warn!(group = %self.options.group, "the program takes too long to process a record: the group will read it again");
        }
    }

    /// Gives up partitions that others have already got.
    fn lose_partitions(&mut self) {
        if self.owned.is_empty() {
            return;
        }
        if let Some(listener) = &self.options.listener {
            listener.lost(&self.owned);
        }
        self.remove_partitions(|_| true);
        self.owned.clear();
    }

    fn remove_partitions(&self, gone: impl Fn(&TopicPartition) -> bool) {
        self.handle.remove(gone);
        self.handle.committer().revocations += 1;
        if self.options.commit_every.is_none() && self.handle.consumer.has_lost_uncommitted() {
            tracing::warn!(
                group = %self.options.group,
                "partitions were revoked before all of their records were committed: the group will read the rest again"
            );
        }
    }

    /// Commits what the program has finished. If that fails, the next commit includes it; lasting failures are
    /// reported.
    async fn commit_done(&mut self, which: impl Fn(&TopicPartition) -> bool) {
        if self.options.commit_every.is_none() {
            return;
        }
        let me = self.handle.committer().clone();
        let done: Vec<_> = self.handle.finished().into_iter().filter(|(place, _)| which(place)).collect();
        let committed = self.with_heartbeats(self.handle.commit_positions(&me, &done)).await;
        let Err(error) = committed else {
            self.has_failed_commit = false;
            self.handle.condition.commits.clear();
            return;
        };
        tracing::warn!(%error, "cannot commit offsets");
        // Offsets of deleted topics can never be committed, and the others have been.
        self.has_failed_commit =
            error.is_retriable() && error.code() != Some(ErrorCode::UnknownTopicOrPartition);
        if self.has_failed_commit {
            self.handle.condition.commits.note(&error);
            self.report_if_lasting(&error);
        }
    }

    /// Reports a retriable error to the program, once and after it has lasted for `call_max`.
    fn report_if_lasting(&mut self, error: &Error) {
        // After a time-out it has already lasted that long.
        let has_tried = matches!(error, Error::TimedOut { .. });
        let limit = if has_tried { Duration::ZERO } else { self.handle.client.call_max() };
        if error.is_retriable() && self.failures.is_news_after(limit) {
            self.handle.consumer.raise(error.clone());
        }
    }

    /// Runs `work` and sends heartbeats meanwhile. Their errors are ignored, since the next heartbeat will get them
    /// again.
    async fn with_heartbeats<T>(&self, work: impl Future<Output = T>) -> T {
        if self.options.protocol == GroupProtocol::Consumer {
            return work.await;
        }
        let heartbeats = async {
            let mut known = self.coordinator;
            loop {
                sleep(self.options.heartbeat_every).await;
                if known.is_none() {
                    known = coordinator::find(&self.handle.client, &self.options.group).await.ok();
                }
                let Some(broker) = known else { continue };
                let me = self.handle.committer().clone();
                let said = calls::heartbeat(&self.handle.client, broker, &me).await;
                self.note_heartbeat(&said);
                if said.is_err_and(|error| coordinator::is_coordinator_error(&error)) {
                    known = None;
                }
            }
        };
        tokio::select! {
            result = work => result,
            () = heartbeats => unreachable!("signs of life do not end by themselves"),
        }
    }

    /// Notes for the member's health whether the coordinator has responded.
    fn note_heartbeat(&self, said: &Result<(), Error>) {
        let membership = &self.handle.condition.membership;
        match said {
            Ok(()) => membership.clear(),
            Err(error) if error.code() == Some(ErrorCode::RebalanceInProgress) => membership.clear(),
            Err(error) if coordinator::is_coordinator_error(error) || error.is_retriable() => {
                membership.note(error)
            }
            Err(_refusal) => {}
        }
    }

    /// Sends heartbeats and commits until the group changes.
    async fn heartbeat_loop(&mut self) -> Result<(), Error> {
        self.failures.reset();
        self.handle.condition.membership.clear();
        self.handle.condition.enter(Health::Ready);
        let mut heartbeat_at = Instant::now() + self.options.heartbeat_every;
        let commit_every = self.options.commit_every;
        let mut commit_at = commit_every.map(|pause| Instant::now() + pause);
        let mut backoff = Backoff::default();
        let mut count_at = Instant::now();
        if self.counted(self.counts.keys()) == self.counts {
            count_at += self.count_again_after(&mut backoff);
        }
        let mut retry_unauthorized_at = Instant::now() + DENIED_PAUSE;
        loop {
            let wake_at = commit_at.map_or(heartbeat_at, |at| at.min(heartbeat_at)).min(count_at);
            // All are cancel-safe.
            tokio::select! {
                () = sleep_until(wake_at) => {}
                () = reconcile::reassigned(self.heartbeats.as_ref()) => return Ok(()),
                Ok(()) = self.subscribed.changed() => {
                    self.reason = "its subscription has changed";
                    return Ok(());
                }
                () = self.handle.consumer.positions_lost() => {
                    self.lose_partitions();
                    self.reason = "the outcome of its transaction is unknown";
                    return Ok(());
                }
            }
            let now = Instant::now();
            self.working = match (self.handle.consumer.work(), self.working) {
                // A concurrent consumer asks for nothing while its buffer is full, and times each handler instead.
                _ if self.handle.work.is_some() => None,
                (Some(work), Some((before, since))) if work == before => {
                    if now - since > self.options.work_max {
                        self.leave_while_busy(work).await;
                        return Ok(());
                    }
                    Some((work, since))
                }
                (work, _) => work.map(|work| (work, now)),
            };
            if commit_at.is_some_and(|at| at <= now) {
                self.commit_done(|_| true).await;
                commit_at = commit_every.map(|pause| Instant::now() + pause);
            }
            if count_at <= now {
                match self.change_of_topics(now).await {
                    Ok(None) => {
                        self.report_missing_topics();
                        count_at = now + self.count_again_after(&mut backoff);
                    }
                    Ok(Some(reason)) => {
                        self.reason = reason;
                        return Ok(());
                    }
                    Err(error) if error.is_retriable() => count_at = now + self.options.heartbeat_every,
                    Err(error) => return Err(error),
                }
            }
            if retry_unauthorized_at <= now && !self.unauthorized.is_empty() {
                let unauthorized = std::mem::take(&mut self.unauthorized);
                self.start_partitions(unauthorized).await?;
                retry_unauthorized_at = Instant::now() + DENIED_PAUSE;
            }
            if heartbeat_at <= now {
                heartbeat_at = now + self.options.heartbeat_every;
                if !self.heartbeat().await? {
                    self.reason = "the group rebalances";
                    return Ok(());
                }
            }
        }
    }

    /// Sends a heartbeat; false when the group is rebalancing.
    async fn heartbeat(&mut self) -> Result<bool, Error> {
        let me = self.handle.committer().clone();
        let said = match self.heartbeats.as_ref().map(Heartbeats::has_changed) {
            // With the consumer protocol a task sends them.
            Some(true) => return Ok(false),
            Some(false) => Ok(()),
            None => {
                let said = match self.find_coordinator().await {
                    Ok(broker) => calls::heartbeat(&self.handle.client, broker, &me).await,
                    Err(error) => Err(error),
                };
                self.note_heartbeat(&said);
                said
            }
        };
        match said {
            Ok(()) => {
                if !self.has_failed_commit {
                    self.failures.reset();
                }
                Ok(true)
            }
            Err(error) if error.code() == Some(ErrorCode::RebalanceInProgress) => Ok(false),
            Err(error) if coordinator::is_coordinator_error(&error) || error.is_retriable() => {
                // Another broker coordinates the group now. There is time to find it before the session times out.
                self.coordinator = None;
                self.connection = None;
                self.report_if_lasting(&error);
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }

    /// Leaves the group because the program processes one record for too long, until it asks for the next one. Its
    /// partitions count as lost, since others may read them before it has finished. If the member is static or
    /// LeaveGroup fails, the session has to time out first.
    async fn leave_while_busy(&mut self, work: u64) {
        tracing::warn!(
            group = %self.options.group,
            "the program takes longer than work_max to process a record: leaving the group until it asks for the next one"
        );
        // Saves others from processing finished records again.
        self.commit_done(|_| true).await;
        if self.handle.consumer.work() != Some(work) {
            return;
        }
        let busy = "the program has taken longer than work_max to process a record";
        self.handle.condition.enter(Health::Failing(busy.to_owned()));
        self.lose_partitions();
        let (client, me) = (&self.handle.client, self.handle.committer().clone());
        let reason = "its program works on a record for too long";
        if let Some(heartbeats) = self.heartbeats.take() {
            heartbeats.leave().await;
        } else if me.instance.is_none() && calls::leave(client, &me, reason, LEAVE_MAX).await.is_ok() {
            let mut committer = self.handle.committer();
            committer.member = Str::default();
            committer.generation = -1;
        }
        while self.handle.consumer.work() == Some(work) {
            sleep(self.options.heartbeat_every).await;
        }
        self.reason = "its program asks for records again";
    }

    /// Discards what the next attempt must not use after this error.
    async fn handle_error(&mut self, error: Error) {
        self.reason = "it tries again after an error";
        if self.heartbeats.take_if(|heartbeats| heartbeats.has_ended()).is_some() {
            // Whatever the error, a member joins without partitions.
            self.lose_partitions();
        }
        match error.code() {
            Some(ErrorCode::RebalanceInProgress) => self.handle.condition.membership.clear(),
            _ => self.handle.condition.membership.note(&error),
        }
        self.report_if_lasting(&error);
        if coordinator::is_coordinator_error(&error) {
            self.coordinator = None;
            self.connection = None;
            return;
        }
        match error.code() {
            Some(ErrorCode::RebalanceInProgress) => {}
            Some(
                ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::FencedMemberEpoch,
            ) => {
                tracing::warn!(%error, "the group has removed this member");
                self.lose_partitions();
                let mut committer = self.handle.committer();
                if error.code() == Some(ErrorCode::UnknownMemberId) {
                    committer.member = Str::default();
                }
                committer.generation = -1;
            }
            _ if error.is_retriable() => {
                tracing::warn!(%error, "cannot join the group or stay in it; retrying")
            }
            _ => {
                self.lose_partitions();
                self.handle.consumer.raise(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Client;
    use crate::committed::OffsetAndEpoch;

    #[tokio::test]
    async fn a_member_tells_once_that_its_coordinator_is_gone() {
        let client = Client::options("127.0.0.1:1").call_max(Duration::ZERO).unconnected();
        let consumer = client.consumer().start().unwrap();
        let member = || {
            let options = client.consumer().group("g").subscribe(["t"]);
            let handle = GroupHandle::new(&options, consumer.shared().clone(), None);
            Member::new(options, handle)
        };
        let mut beating = member();
        assert!(beating.heartbeat().await.unwrap(), "it stays");
        assert!(!beating.failures.is_news_after(Duration::ZERO), "it has told");

        let mut committing = member();
        committing.handle.consumer.add(&[(TopicPartition::new("t", 0), OffsetAndEpoch::at(5).into())]);
        committing.commit_done(|_| true).await;
        assert!(!committing.failures.is_news_after(Duration::ZERO), "it has told");
    }
}
