//! Decides on which connection a follower fetches each partition. A *lane* is one connection to a leader, with its own session and task.
//!
//! Every partition starts in the main lane, which is the only one of an idle follower. The main lane *lends* partitions to other lanes,
//! so that its responses stay small: those that lack committed records to the catch-up lane, and under a heavy load those that receive
//! most of the bytes to the bulk lanes. These lanes return a partition when the reason has ended, and close when they are not needed.
//!
//! * One lane at a time fetches a partition. The main lane ignores a lent partition until it is returned or its lane has ended.
//! * A move is not announced to the leader, for which a partition that is removed from a session means that another broker leads. The old
//!   session just stops naming it. The leader sends records for each request only once, and usually has done that just before the move.
//! * The main lane remains responsible for the leader as a whole: it sends all reports of durable offsets, and its failures alone count
//!   as a broken link or a lost leader. When it reconnects, it closes the other lanes, and so reports everything again.
//! * When another lane fails, the main lane takes its partitions back, and does without that lane for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::Key;
use crate::Partition;

/// The most bulk lanes between a follower and one leader.
pub const BULK_LANES_MAX: u8 = 8;
/// As the byte limit of a partition, this requests an immediate answer with only the bounds of the log.
pub(super) const BOUNDS_ONLY: i32 = i32::MIN;

/// The load of a lane is measured in windows of this length.
const WINDOW_MS: i64 = 1000;
/// The main lane lends its heaviest partitions once it has received this much in one window.
const BUSY_BYTES: usize = 16 << 20;
/// A bulk lane that receives less in each window is not needed.
const NEEDED_BYTES: usize = 1 << 20;
/// A lane is closed, and a partition leaves a bulk lane, if that has not been needed for this long.
const LINGER_MS: i64 = 5000;
/// A partition that has caught up stays in the main lane at least this long, even if it falls behind again.
const SETTLE_MS: i64 = 1000;
/// How long a lane is not used after it has failed.
const RETRY_MS: i64 = 10_000;

/// One of a follower's connections to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// For all partitions that are not lent.
    Main,
    /// For partitions that lack committed records, which the leader may have to read from its disk.
    CatchUp,
    /// For partitions with a heavy load. The number is below [`BULK_LANES_MAX`].
    Bulk(u8),
}

impl Lane {
    /// The session id in the request that begins a session. The leader assigns only positive ids.
    pub(super) fn opening_id(self) -> i32 {
        match self {
            Self::Main => 0,
            Self::CatchUp => -1,
            Self::Bulk(number) => -2 - i32::from(number),
        }
    }

    pub(super) fn of_opening_id(id: i32) -> Self {
        let mut others = (0..BULK_LANES_MAX).map(Self::Bulk).chain([Self::CatchUp]);
        others.find(|lane| lane.opening_id() == id).unwrap_or(Self::Main)
    }
}

/// Identifies one loan of a partition, so that a late return is not mistaken for that of the next loan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loan {
    pub(super) key: Key,
    /// The only leader epoch in which the lane may request the partition.
    pub(super) leader_epoch: LeaderEpoch,
    number: u64,
}

/// A message from the main lane to another one. The driver delivers them in order, and drops those for a lane that has ended.
#[derive(Debug)]
pub enum LaneCommand {
    /// The driver starts the lane.
    Open,
    /// Fetch this partition.
    Lend(Loan, Arc<Partition>),
    /// Return the partition now.
    Recall(Loan),
    /// Another broker leads the partition.
    Leave(Key),
    /// A sync of the partition has ended.
    Synced(Key),
    /// End.
    Close,
}

/// A message to the main lane from another one. The driver delivers them in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaneEvent {
    /// The lane has its connection.
    Connected,
    /// The lane no longer fetches a partition. The offset is the leader's high watermark, if the partition has reached it.
    Returned(Loan, Option<Offset>),
    /// The lane was closed or was not needed, and applies no more responses.
    Ended,
    /// Like `Ended`, because the connection has failed.
    Failed,
}

/// What decides on the lane of one partition.
#[derive(Debug, Default)]
pub(super) struct Placement {
    /// The window in which it last received records, and their size.
    window: i64,
    bytes: usize,
    /// Whether its last records were a large part of its lane's load.
    is_heavy: bool,
    /// Until when it stays in the main lane after a return, or in a bulk lane although it is not heavy.
    stays_until_ms: i64,
}

impl Placement {
    /// In the main lane, after the partition has caught up in another one.
    pub(super) fn settled(now_ms: i64) -> Self {
        Self { stays_until_ms: now_ms + SETTLE_MS, ..Self::default() }
    }

    /// In the lane that borrows the partition.
    pub(super) fn borrowed(now_ms: i64) -> Self {
        Self { stays_until_ms: now_ms + LINGER_MS, ..Self::default() }
    }

    /// The lane to which the main lane should lend the partition, if any.
    pub(super) fn wanted(&self, lender: &Lender, is_behind: bool, now_ms: i64) -> Option<Lane> {
        let bulk = || lender.next_bulk_lane().filter(|_| self.is_heavy);
        (self.stays_until_ms <= now_ms).then(|| is_behind.then_some(Lane::CatchUp).or_else(bulk)).flatten()
    }

    /// Whether `lane` returns the partition. `is_behind` is `None` while the leader's high watermark is unknown.
    pub(super) fn is_returned(&self, lane: Lane, is_behind: Option<bool>, now_ms: i64) -> bool {
        match lane {
            Lane::Main => false,
            Lane::CatchUp => is_behind == Some(false),
            Lane::Bulk(_) => is_behind == Some(true) || self.stays_until_ms <= now_ms,
        }
    }
}

/// The records that one lane has received in the current window.
#[derive(Debug, Default)]
pub(super) struct LaneLoad {
    window: i64,
    bytes: usize,
    partitions: usize,
    /// The bytes of the partition that has the most.
    heaviest_bytes: usize,
    /// Until when a lane other than the main one stays open.
    needed_until_ms: i64,
}

impl LaneLoad {
    pub(super) fn needed_until_ms(&self) -> i64 {
        self.needed_until_ms
    }

    pub(super) fn note_needed(&mut self, now_ms: i64) {
        self.needed_until_ms = now_ms + LINGER_MS;
    }

    /// Counts records of a partition. It takes much less to stay in a bulk lane than to get there, so that partitions do not alternate.
    pub(super) fn note_records(&mut self, lane: Lane, placement: &mut Placement, bytes: usize, now_ms: i64) {
        let window = now_ms / WINDOW_MS;
        if self.window != window {
            *self = Self { window, needed_until_ms: self.needed_until_ms, ..Self::default() };
        }
        if placement.window != window || placement.bytes == 0 {
            (placement.window, placement.bytes) = (window, 0);
            self.partitions += 1;
        }
        placement.bytes += bytes;
        self.bytes += bytes;
        self.heaviest_bytes = self.heaviest_bytes.max(placement.bytes);
        let average_bytes = self.bytes / self.partitions;
        match lane {
            Lane::Main => {
                placement.is_heavy = self.bytes >= BUSY_BYTES && placement.bytes >= self.heaviest_bytes / 4;
            }
            Lane::Bulk(_) if self.bytes < NEEDED_BYTES || placement.bytes < average_bytes / 8 => {}
            Lane::Bulk(_) | Lane::CatchUp => {
                placement.stays_until_ms = now_ms + LINGER_MS;
                self.note_needed(now_ms);
            }
        }
    }
}

/// What the main lane knows of the other lanes.
#[derive(Debug, Default)]
pub(super) struct Lender {
    /// The number of bulk lanes; `None` while no partitions may be lent.
    bulk_lanes: Option<u8>,
    running: BTreeMap<Lane, RunningLane>,
    /// When lanes that have failed may be used again.
    retry_at_ms: BTreeMap<Lane, i64>,
    loans: BTreeMap<Key, (Lane, Loan)>,
    loan_count: u64,
    commands: Vec<(Lane, LaneCommand)>,
}

#[derive(Debug, Default)]
struct RunningLane {
    is_connected: bool,
    is_closing: bool,
    /// The partitions that the leader's end of its session may have, including those that were returned.
    known: BTreeSet<Key>,
}

impl Lender {
    pub(super) fn allow(&mut self, bulk_lanes: Option<u8>) {
        self.bulk_lanes = bulk_lanes.map(|count| count.min(BULK_LANES_MAX));
    }

    pub(super) fn take_commands(&mut self) -> Vec<(Lane, LaneCommand)> {
        std::mem::take(&mut self.commands)
    }

    pub(super) fn is_lent(&self, key: Key) -> bool {
        self.loans.contains_key(&key)
    }

    pub(super) fn may_use(&self, lane: Lane, now_ms: i64) -> bool {
        self.bulk_lanes.is_some()
            && self.retry_at_ms.get(&lane).is_none_or(|at_ms| *at_ms <= now_ms)
            && self.running.get(&lane).is_none_or(|running| !running.is_closing)
    }

    /// Bulk lanes get their partitions in turn.
    fn next_bulk_lane(&self) -> Option<Lane> {
        let number = self.loan_count.checked_rem(self.bulk_lanes?.into())?;
        u8::try_from(number).ok().map(Lane::Bulk)
    }

    /// Opens the lane if necessary, and returns whether it takes the partition. A bulk lane does that only once it is connected, since
    /// producers wait for its partitions.
    pub(super) fn lend(
        &mut self,
        lane: Lane,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> bool {
        if !self.may_use(lane, now_ms) {
            return false;
        }
        let running = self.running.entry(lane).or_insert_with(|| {
            self.commands.push((lane, LaneCommand::Open));
            RunningLane::default()
        });
        if !running.is_connected && lane != Lane::CatchUp {
            return false;
        }
        let key = (partition.key().topic_id, partition.key().index);
        let loan = Loan { key, leader_epoch, number: self.loan_count };
        self.loan_count += 1;
        running.known.insert(key);
        assert!(self.loans.insert(key, (lane, loan)).is_none(), "a partition is lent to one lane at a time");
        self.commands.push((lane, LaneCommand::Lend(loan, partition.clone())));
        true
    }

    pub(super) fn recall(&mut self, key: Key) {
        self.commands.extend(self.loans.get(&key).map(|(lane, loan)| (*lane, LaneCommand::Recall(*loan))));
    }

    pub(super) fn synced(&mut self, key: Key) {
        self.commands.extend(self.loans.get(&key).map(|(lane, _)| (*lane, LaneCommand::Synced(key))));
    }

    /// Each lane that has had the partition tells the leader, since any later read for its session would revoke the notice.
    pub(super) fn leave(&mut self, key: Key) {
        self.loans.remove(&key);
        for (lane, running) in &mut self.running {
            if running.known.remove(&key) {
                self.commands.push((*lane, LaneCommand::Leave(key)));
            }
        }
    }

    /// Closes the lanes that have had a partition whose replica is removed. They must not tell the leader: the replica may be added
    /// again in the same leader epoch, and their notice could arrive after the main lane's next request.
    pub(super) fn give_up(&mut self, key: Key) {
        self.loans.remove(&key);
        self.close_if(|running| running.known.contains(&key));
    }

    pub(super) fn close_all(&mut self) {
        self.close_if(|_| true);
    }

    fn close_if(&mut self, is_affected: impl Fn(&RunningLane) -> bool) {
        for (lane, running) in &mut self.running {
            if !running.is_closing && is_affected(running) {
                running.is_closing = true;
                self.commands.push((*lane, LaneCommand::Close));
            }
        }
    }

    /// Returns the partitions that the main lane fetches again, each with the high watermark if it has reached that.
    pub(super) fn handle(&mut self, lane: Lane, event: LaneEvent, now_ms: i64) -> Vec<(Key, Option<Offset>)> {
        match event {
            LaneEvent::Connected => {
                self.running.entry(lane).and_modify(|running| running.is_connected = true);
                Vec::new()
            }
            LaneEvent::Returned(loan, reached) if self.loans.get(&loan.key) == Some(&(lane, loan)) => {
                self.loans.remove(&loan.key);
                vec![(loan.key, reached)]
            }
            LaneEvent::Returned(..) => Vec::new(),
            LaneEvent::Ended | LaneEvent::Failed => {
                if event == LaneEvent::Failed {
                    self.retry_at_ms.insert(lane, now_ms + RETRY_MS);
                }
                self.running.remove(&lane);
                self.loans.extract_if(.., |_, (of, _)| *of == lane).map(|(key, _)| (key, None)).collect()
            }
        }
    }
}
