//! The state of one replica of a partition: its own progress, its followers' progress when it leads, and the resulting high watermark.
//! Pure: progress and answers in, actions out.
//!
//! A leader measures each follower's progress by the topic's durability. The high watermark is the lowest progress in the *maximal* ISR:
//! the committed members, those that a proposal in flight would add (KIP-497), and followers about to be proposed. A follower appends
//! what its leader sends, after truncating what does not match the leader's log (KIP-595's diverging epoch).
//!
//! # What an acknowledgement promises
//!
//! * `acks=all` means that the records are on disk (fdatasynced) on every member of the ISR, which has at
//!   least `min.insync.replicas` members. Records acknowledged this way are never lost, never reordered, and
//!   never duplicated for an idempotent producer.
//! * `acks=1` and `acks=0` promise nothing if the leader fails. A leader that is alive hands over only to a
//!   replica that has these records, unless none can fetch them and it cannot stay (`leader::handover`).
//! * The high watermark follows what is on disk, so that records that a consumer has read cannot vanish
//!   either. It never goes back, and does not advance while the ISR is smaller than `min.insync.replicas`.
//! * A topic with `ottla.durability=replicated` has Kafka's rule instead: records are acknowledged once they
//!   are in the memory of the ISR. The metadata log, internal topics, transactional batches and markers never
//!   use this rule.
//! * A replica that may have lost records leaves every ISR with other members before it can lead again. The
//!   last member of an ISR stays in it and leads again, since it has everything acknowledged on disk. With
//!   `ottla.durability=replicated` it first waits for eligible replicas.
//! * A node that was restored from an old copy has broken these promises, so the others remember how far it
//!   was: the controller the broker epoch of each log directory (`controller::stale_directories`), and the
//!   coordinators each voter's last entry (`raft::acknowledged`).
//! * A follower deletes no committed records on its leader's word alone. Unless the metadata has an accepted
//!   loss that explains the truncation, it objects, and a leader that has committed nothing of its own yields
//!   to it (`objection`). Otherwise it sets them aside.
//! * A degraded broker only leaves an ISR that keeps two members and `min.insync.replicas`. Until it is back
//!   or cannot come back, that partition needs two in-sync replicas to commit (`PartitionImage::min_isr`).
//! * A replica is eligible (KIP-966) if it has left an ISR with fewer members than `min.insync.replicas`:
//!   nothing more is committed then, so that it has everything committed.

mod compaction;
mod follower;
mod leader;
mod objection;
mod standing;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use crate::image::{Handover, PartitionImage};
use crate::invariants::ARE_CHECKED;
use crate::planted::{Bug, planted};
use crate::timeouts::LAG_MS_MAX;
use follower::FollowerState;
use leader::LeaderState;

pub use compaction::{CatchUp, CompactionProgress, CompactionReport, FollowerLog};
pub use follower::{Fetched, FollowerAction, Following};
pub use leader::{
    Action, DurableReport, FetchAnswer, FetchRefusal, FollowerFetch, HandoverAnswer, Proposal,
    ProposalAnswer, ProposalError,
};
pub use objection::{Objection, Truncation};
pub use standing::{BrokerStanding, StandingDetector};

/// What an acknowledgement by all replicas means for a topic (`ottla.durability`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// On disk (fdatasynced) on every member of the ISR.
    #[default]
    Durable,
    /// In the memory of every member of the ISR: Kafka's rule.
    Replicated,
}

/// How far one replica's log extends in memory and on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Offset after the last record in memory.
    pub end: Offset,
    /// Offset after the last record known to be on disk.
    pub durable: Offset,
}

impl Progress {
    fn counted(self, measure: Measure) -> Offset {
        if self.needs_disk(measure) { self.durable } else { self.end }
    }

    fn needs_disk(self, measure: Measure) -> bool {
        match measure.durability {
            Durability::Durable => true,
            Durability::Replicated => self.durable < measure.transactional_end,
        }
    }
}

/// What counts as a replica's progress. Whatever the durability, its memory counts only once it has all transactional batches and
/// markers on disk: a transaction that was committed must not lose a part of itself.
#[derive(Clone, Copy, Debug)]
struct Measure {
    durability: Durability,
    /// The offset after the last transactional batch or marker in the local log.
    transactional_end: Offset,
    /// Below this offset there may be further ones. They are committed, so that only a replica that joins the ISR may lack them on disk.
    unseen_end: Offset,
}

/// Where an epoch ends in a log: an answer of OffsetForLeaderEpoch, or a fetch response's diverging epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest known epoch that is not above the requested one.
    pub epoch: LeaderEpoch,
    /// First offset after that epoch.
    pub end: Offset,
}

/// The metadata of a partition that this broker leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Epoch of this leadership.
    pub epoch: LeaderEpoch,
    /// Rises with every change of the partition, also within a leadership.
    pub partition_epoch: i32,
    /// All replicas, this one included.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas, this one included.
    pub isr: Vec<BrokerId>,
    /// How many replicas have to be in sync before anything is committed.
    pub min_insync_replicas: usize,
    /// Whether `acks=1` is refused too while too few replicas are in sync. Such records would be lost if an eligible replica became the
    /// leader, as it can after a restart of all brokers. A `min.insync.replicas` that is set applies only to `acks=all`, as in Kafka.
    pub guards_acks_one: bool,
    /// Replicas that may not join the ISR, because they have no disk space or their brokers are degraded.
    pub kept_out: Vec<BrokerId>,
    /// Replicas that have left the ISR because their brokers were degraded, and may join it again.
    pub returning: Vec<BrokerId>,
    /// Eligible leader replicas (KIP-966): they may lead next although they are not in sync. There are some only while the ISR is smaller
    /// than the controller's `min.insync.replicas`.
    pub eligible: Vec<BrokerId>,
    /// A follower may object to a truncation if its last record has at least this epoch: see [`PartitionImage::loss_epoch`].
    pub yields_from: LeaderEpoch,
    /// The controller's request to hand over.
    pub handover: Handover,
}

impl Leadership {
    /// The leadership described by a partition's image. A partition with fewer replicas than the topic's `min.insync.replicas` requires
    /// all of them (as in Kafka) except those being added: otherwise it could commit nothing until these have caught up.
    #[must_use]
    pub fn of(partition: &PartitionImage, min_insync_replicas: usize) -> Self {
        let is_kept_out = |id: &BrokerId| partition.is_full_on(*id) || partition.degraded.contains(id);
        let leadership = Self {
            epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            replicas: partition.replicas.clone(),
            isr: partition.isr.clone(),
            min_insync_replicas: partition.min_isr(min_insync_replicas),
            guards_acks_one: false,
            kept_out: partition.replicas.iter().copied().filter(is_kept_out).collect(),
            returning: partition.returning.clone(),
            eligible: partition.eligible.clone(),
            yields_from: partition.loss_epoch,
            handover: partition.handover.clone(),
        };
        if planted(Bug::CommitsAloneWhenDegraded)
            && min_insync_replicas == 1
            && partition.lacks_slow_replica()
        {
            return Self { min_insync_replicas, eligible: Vec::new(), ..leadership };
        }
        leadership
    }

    /// Whether acks=all is accepted and records can be committed. False while there are eligible replicas, even if this broker's own
    /// `min.insync.replicas` is lower than the controller's: an eligible replica could become leader without these records. The setting may
    /// be lower because of the broker's `server.properties`, or because the broker has not read the last change.
    #[must_use]
    pub fn has_enough_replicas(&self) -> bool {
        self.isr.len() >= self.min_insync_replicas && self.eligible.is_empty()
    }

    /// Whether, since `before`, a replica has left the ISR or is no longer kept out, so that it may rejoin.
    #[must_use]
    pub fn has_new_outsider(&self, before: &Self) -> bool {
        let has_left = before.isr.iter().any(|id| !self.isr.contains(id));
        has_left || before.kept_out.iter().any(|id| !self.kept_out.contains(id))
    }
}

/// Returns the epoch of a broker that is registered and serves: neither fenced nor about to stop.
pub type Serving<'a> = &'a dyn Fn(BrokerId) -> Option<i64>;

/// State of one replica.
#[derive(Debug)]
pub struct Replica {
    me: BrokerId,
    measure: Measure,
    lag_ms_max: i64,
    local: Progress,
    high_watermark: Offset,
    /// The highest leader epoch seen so far.
    epoch: LeaderEpoch,
    /// The first epoch of this replica's uninterrupted leadership, which may span several epochs.
    leads_since: LeaderEpoch,
    /// Where the log ended when that leadership began.
    inherited_end: Offset,
    /// Whether the log has been compared with another replica's since this broker started, or that comparison has timed out.
    is_log_confirmed: bool,
    role: Role,
}

#[derive(Debug)]
enum Role {
    Idle,
    Leader(Box<LeaderState>),
    Follower(FollowerState),
}

impl Replica {
    /// A replica on broker `me` that has no role yet. `high_watermark` comes from a checkpoint, or is the log's start.
    #[must_use]
    pub fn new(me: BrokerId, durability: Durability, local: Progress, high_watermark: Offset) -> Self {
        let (lag_ms_max, epoch, role) = (LAG_MS_MAX, LeaderEpoch::NONE, Role::Idle);
        let measure = Measure { durability, transactional_end: Offset(0), unseen_end: Offset(0) };
        let (inherited_end, is_log_confirmed) = (local.end, false);
        Self {
            me,
            measure,
            lag_ms_max,
            local,
            high_watermark,
            epoch,
            leads_since: epoch,
            inherited_end,
            is_log_confirmed,
            role,
        }
    }

    /// The current leadership, when this replica leads.
    #[must_use]
    pub fn leadership(&self) -> Option<&Leadership> {
        match &self.role {
            Role::Leader(state) => Some(state.leadership()),
            Role::Idle | Role::Follower(_) => None,
        }
    }

    /// Whether this replica has led without interruption since `epoch`, so that its log still has everything it had then. The same leader
    /// begins a new epoch when another replica is removed. Requests that wait for a commit then continue to wait: if they were told that
    /// the leader has changed, producers would send the records again.
    #[must_use]
    pub fn has_led_since(&self, epoch: LeaderEpoch) -> bool {
        self.leadership().is_some_and(|now| (self.leads_since..=now.epoch).contains(&epoch))
    }

    /// The leadership that it follows, when it is a follower.
    #[must_use]
    pub fn following(&self) -> Option<Following> {
        match &self.role {
            Role::Follower(state) => Some(state.following()),
            Role::Idle | Role::Leader(_) => None,
        }
    }

    /// Who leads, this replica or the one that it follows; `None` when it has neither role.
    #[must_use]
    pub fn leader(&self) -> Option<Following> {
        match &self.role {
            Role::Leader(state) => Some(Following { leader: self.me, epoch: state.leadership().epoch }),
            Role::Follower(state) => Some(state.following()),
            Role::Idle => None,
        }
    }

    /// First offset that consumers may not read yet.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Whether the high watermark is at least as high as any that an earlier leader has reported. A new leader knows this only once
    /// everything that its log had at the start is committed again; until then it cannot tell consumers where the log ends (KIP-207).
    #[must_use]
    pub fn is_high_watermark_settled(&self) -> bool {
        match &self.role {
            Role::Leader(_) => self.high_watermark >= self.inherited_end,
            Role::Idle | Role::Follower(_) => false,
        }
    }

    /// Whether this replica leads, and all in-sync replicas have everything in its log. The next leader has it all then, even if the ISR
    /// is too small to commit it.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        match &self.role {
            Role::Leader(state) => {
                let is_alone = state.leadership().eligible.is_empty();
                is_alone && state.shared(self.local, self.measure) >= Some(self.local.end)
            }
            Role::Idle | Role::Follower(_) => false,
        }
    }

    /// The topic's durability.
    #[must_use]
    pub fn durability(&self) -> Durability {
        self.measure.durability
    }

    /// Whether the high watermark waits for what is only in the memory of this replica.
    #[must_use]
    pub fn needs_disk(&self) -> bool {
        self.local.needs_disk(self.measure)
    }

    /// How far the local log extends.
    #[must_use]
    pub fn local(&self) -> Progress {
        self.local
    }

    /// The lag of each follower in records, measured by the topic's durability; empty unless this replica leads.
    #[must_use]
    pub fn follower_lags(&self) -> Vec<(BrokerId, u64)> {
        match &self.role {
            Role::Leader(state) => state.lags(self.local, self.measure),
            Role::Idle | Role::Follower(_) => Vec::new(),
        }
    }

    /// The log was opened after this replica was created: `local` is its extent, `high_watermark` comes from a checkpoint.
    pub fn handle_opened(&mut self, local: Progress, high_watermark: Offset) {
        self.high_watermark = self.high_watermark.max(high_watermark);
        if let Role::Leader(state) = &mut self.role {
            state.begin_at(local.end);
            self.inherited_end = local.end;
        }
        self.handle_local_progress(local);
    }

    /// The log of this leader has begun anew at `start`, before any follower was served: nothing that it had counts any more.
    pub fn handle_restarted(&mut self, local: Progress, start: Offset) {
        self.high_watermark = start;
        if let Role::Leader(state) = &mut self.role {
            state.restart_at(start);
            self.inherited_end = start;
        }
        self.handle_local_progress(local);
    }

    /// The metadata shows that everything below `offset` was committed. Returns whether the high watermark moved.
    pub fn handle_committed(&mut self, offset: Offset) -> bool {
        let before = self.high_watermark;
        self.high_watermark = before.max(offset.min(self.local.end));
        self.high_watermark > before
    }

    /// Sets `replica.lag.time.max.ms`: how long a follower may lack records that the leader has before it leaves the ISR.
    pub fn handle_lag_limit(&mut self, lag_ms_max: i64) {
        self.lag_ms_max = lag_ms_max.min(crate::limits::PERIOD_MS_MAX);
    }

    /// Starts or renews leadership. Progress is kept for followers that are still replicas. Metadata older than the known state changes
    /// nothing but `min.insync.replicas`: the answer to a proposal may arrive before the metadata.
    pub fn handle_lead(&mut self, leadership: Leadership) {
        if leadership.epoch < self.epoch {
            return;
        }
        self.epoch = leadership.epoch;
        match &mut self.role {
            Role::Leader(state) if state.leadership().epoch == leadership.epoch => state.renew(leadership),
            Role::Idle | Role::Leader(_) | Role::Follower(_) => {
                // If the new epoch is the next one, no other replica can have led in between. A leader that its followers have left
                // cannot rely on that.
                let is_next = self.leadership().is_some_and(|now| now.epoch.0 + 1 == leadership.epoch.0);
                if !is_next || self.is_stale_leader() {
                    (self.leads_since, self.inherited_end) = (leadership.epoch, self.local.end);
                }
                let mut state = Box::new(LeaderState::new(self.me, leadership, self.local.end));
                if !self.is_log_confirmed || self.is_comparing() {
                    state.compare_if_alone();
                }
                self.is_log_confirmed = !state.is_comparing();
                self.role = Role::Leader(state);
                if planted(Bug::WatermarkOnLeaderChange) {
                    self.high_watermark = self.local.end;
                }
            }
        }
        self.advance();
    }

    /// Follows another broker's leadership.
    pub fn handle_follow(&mut self, following: Following) {
        let known = self.following().is_some_and(|now| now.epoch == following.epoch);
        if following.epoch < self.epoch || known {
            return;
        }
        self.epoch = following.epoch;
        self.role = Role::Follower(FollowerState::new(following));
    }

    /// Ends leadership, or stops following.
    pub fn handle_unlead(&mut self) {
        self.role = Role::Idle;
    }

    /// The topic's durability changed. The high watermark never goes back.
    pub fn handle_durability(&mut self, durability: Durability) {
        self.measure.durability = durability;
        self.advance();
    }

    /// The last transactional batch or marker of the local log ends at `end`. To be called before the progress that includes it.
    pub fn handle_transactional_end(&mut self, end: Offset) {
        if !planted(Bug::TransactionsUnsynced) {
            self.measure.transactional_end = end;
        }
    }

    /// The local log may have committed transactional batches below `end` that [`Self::handle_transactional_end`] leaves out.
    pub fn handle_unseen_transactional_end(&mut self, end: Offset) {
        self.measure.unseen_end = end;
    }

    /// The end or the durable offset of the local log changed. Returns whether the high watermark moved.
    pub fn handle_local_progress(&mut self, local: Progress) -> bool {
        assert!(local.durable <= local.end, "durable {} is beyond the end {}", local.durable, local.end);
        self.local = local;
        self.advance()
    }

    /// Ends each step that may move the high watermark. Returns whether it has.
    fn advance(&mut self) -> bool {
        let before = self.high_watermark;
        if let Role::Leader(state) = &self.role
            && let Some(lowest) = state.committed(self.local, self.measure)
        {
            self.high_watermark = before.max(lowest);
        }
        let moved = self.high_watermark > before;
        if ARE_CHECKED {
            self.assert_invariants(moved);
        }
        moved
    }
}

#[cfg(test)]
mod tests;
