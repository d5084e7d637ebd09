//! Incremental fetch sessions (KIP-227): the broker remembers what a consumer fetches, the consumer sends only what changed, and responses
//! omit partitions without news. All sessions are in one table, which is bounded by `max.incremental.fetch.session.cache.slots` and by
//! memory. No client can take all of it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ottla_broker_clients::admission::budget::{Budget, Reservation};
use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::metrics::budgets::Limit;
use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_cluster::acl::Principal;
use ottla_partition::sessions::consumer::{ConsumerPartitions, FetchPosition};
use ottla_partition::sessions::epoch_after;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use ottla_transport::server::ConnectionInfo;

use crate::api::records::fetch::{Sampled, Viewpoint};

pub(crate) const NO_ROOM_TO_WAIT: &str =
    "a fetch is answered at once, for lack of memory to wait in: raise queued.max.request.bytes";
pub(crate) const NO_ROOM_FOR_SESSION: &str = "a consumer gets no fetch session, and names all its partitions in each fetch: raise \
    max.incremental.fetch.session.cache.slots, or queued.max.request.bytes for very many partitions";

/// How a request names a topic: by name up to version 12, by id from 13.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopicRef {
    /// By name.
    Name(Str),
    /// By id.
    Id(Uuid),
}

/// A topic and the index of a partition.
pub(crate) type PartitionRef = (Arc<TopicRef>, i32);

/// The state of a session, or the partitions of a request without one. A request takes it out of the table and puts it back with its
/// response, so that it needs no lock. It is lost if the connection ends before that.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// The id that the client sends from now on; 0 if there is no session.
    pub(crate) id: i32,
    /// The epoch of the latest request.
    epoch: i32,
    pub(crate) partitions: ConsumerPartitions<PartitionRef>,
    /// How the idle partitions were read.
    pub(super) viewpoint: Option<Viewpoint>,
    pub(super) sampled: Option<Sampled>,
    by_id: bool,
    size_bytes: usize,
    memory: Option<Reservation>,
}

impl TopicRef {
    fn size_bytes(&self) -> usize {
        size_of::<Self>() + if let Self::Name(name) = self { name.len() } else { 0 }
    }
}

/// The memory of a session's partition, even if it is the only one of its topic.
fn bytes_of((topic, _): &PartitionRef) -> usize {
    ConsumerPartitions::<PartitionRef>::PARTITION_BYTES + topic.size_bytes()
}

impl Session {
    /// Frees what a waiting request does not need, and returns its memory. That of a session's partitions is reserved already.
    fn prepare_waiting(&mut self) -> usize {
        if self.id != 0 {
            return size_of::<Self>();
        }
        let mut last = None;
        let topics = self.partitions.iter().map(|((topic, _), _)| topic);
        let distinct =
            topics.filter(|topic| last.replace(*topic).is_none_or(|last| !Arc::ptr_eq(last, topic)));
        distinct.map(|topic| topic.size_bytes()).sum::<usize>() + self.partitions.drop_index()
    }

    /// Applies the changes of a request. If it names a partition repeatedly, the last entry counts, as in Kafka.
    fn change(&mut self, wanted: Vec<(PartitionRef, FetchPosition)>, forgotten: &[PartitionRef]) {
        for (key, position) in wanted {
            let (count, bytes) = (self.partitions.count(), bytes_of(&key));
            self.partitions.request(key, position);
            self.size_bytes += (self.partitions.count() - count) * bytes;
        }
        for key in forgotten {
            self.size_bytes -= self.partitions.remove(key).map_or(0, |_| bytes_of(key));
        }
        self.partitions.compact();
    }
}

/// A session's place in the table.
#[derive(Debug)]
struct SessionEntry {
    /// See [`SessionRequest::owner`].
    owner: Option<Principal>,
    used: Instant,
    _slot: Reservation,
    /// `None` while a request has it.
    session: Option<Box<Session>>,
}

/// All sessions of the broker.
#[derive(Debug)]
pub struct FetchSessions {
    slots: Arc<Budget>,
    /// Limit of `bytes` and of `waiting_bytes`.
    bytes_max: usize,
    /// Memory of sessions.
    bytes: Arc<Budget>,
    /// Memory of requests that wait for records.
    waiting_bytes: Arc<Budget>,
    table: Mutex<SessionTable>,
    metrics: Arc<Metrics>,
}

#[derive(Debug, Default)]
struct SessionTable {
    sessions: HashMap<i32, SessionEntry>,
    next_id: i32,
    /// Until this time, no session has been idle for long enough to be evicted. Clients without a session ask for one with each fetch, and
    /// must not search the whole table each time.
    used_until: Option<Instant>,
}

/// Idle time after which a session may be evicted for a new one (as in Kafka).
const EVICTABLE_AFTER: Duration = Duration::from_secs(120);
/// Below the fullness at which operators are warned.
const SWEPT_FULLNESS: f64 = 0.5;

/// The session fields of a fetch request.
#[derive(Debug)]
pub(crate) struct SessionRequest {
    /// The client whose share of the budget a session takes.
    pub connection: Arc<ConnectionInfo>,
    /// The user, who alone may continue the session; `None` for users who may do everything.
    pub owner: Option<Principal>,
    /// `SessionId`; 0 for none.
    pub session_id: i32,
    /// `SessionEpoch`: -1 for no session or to end one, 0 for a new one, otherwise the request's number in the session.
    pub session_epoch: i32,
    /// Whether topics are named by id.
    pub by_id: bool,
    /// Partitions to add or change.
    pub wanted: Vec<(PartitionRef, FetchPosition)>,
    /// Partitions to drop.
    pub forgotten: Vec<PartitionRef>,
}

impl FetchSessions {
    /// An empty table of at most `slots` sessions, which take at most `bytes_max` together. Waiting requests may take as much again.
    #[must_use]
    pub fn new(slots: usize, bytes_max: usize, first_id: i32, metrics: Arc<Metrics>) -> Self {
        let table = SessionTable { next_id: first_id.max(1), ..SessionTable::default() };
        Self {
            slots: Budget::new(&metrics.budgets, Limit::FETCH_SESSIONS, slots),
            bytes_max,
            bytes: Budget::new(&metrics.budgets, Limit::FETCH_SESSION_BYTES, bytes_max),
            waiting_bytes: Budget::new(&metrics.budgets, Limit::WAITING_FETCHES, bytes_max),
            table: Mutex::new(table),
            metrics,
        }
    }

    /// Evicts idle sessions before they look like a shortage: they would give way to a new one anyway.
    pub fn sweep(&self, now: Instant) {
        if self.slots.level().fullness.max(self.bytes.level().fullness) >= SWEPT_FULLNESS {
            self.lock().sessions.retain(|_, entry| now.duration_since(entry.used) < EVICTABLE_AFTER);
        }
    }

    /// What a session fetches; nothing if there is no such session.
    pub fn partitions_of(&self, id: i32) -> Vec<(TopicRef, i32)> {
        let table = self.lock();
        let session = table.sessions.get(&id).and_then(|entry| entry.session.as_ref());
        let partitions = session.into_iter().flat_map(|session| session.partitions.iter());
        partitions.map(|((topic, index), _)| (TopicRef::clone(topic), *index)).collect()
    }

    /// Number of sessions.
    pub fn count(&self) -> usize {
        self.lock().sessions.len()
    }

    /// Reserves the memory with which a client's request waits; `None` when there is none, and it must not wait.
    #[must_use]
    pub(crate) fn reserve_waiting(
        &self,
        connection: &ConnectionInfo,
        session: &mut Session,
    ) -> Option<Reservation> {
        let client = connection.client();
        let reservation = self.waiting_bytes.reserve(&client, session.prepare_waiting());
        if reservation.is_none() {
            self.metrics.refusals.note(BudgetKind::WaitingFetches, Some(&client), NO_ROOM_TO_WAIT);
        }
        reservation
    }

    /// Reserves memory for the idle partitions of a share session.
    pub(crate) fn reserve(&self, connection: &ConnectionInfo, bytes: usize) -> Option<Reservation> {
        self.bytes.reserve(&connection.client(), bytes)
    }

    /// Takes the request's session, with the request's changes.
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR: the client then starts anew.
    pub(crate) fn take(&self, mut asked: SessionRequest, now: Instant) -> Result<Box<Session>, ErrorCode> {
        if !matches!(asked.session_epoch, -1 | 0) {
            return self.resume(asked, now);
        }
        if asked.session_id != 0 {
            let ended = self.lock().end(asked.session_id, asked.owner.as_ref());
            // Other clients need not wait while its partitions are freed.
            drop(ended);
        }
        let mut session = Box::new(Session { by_id: asked.by_id, ..Session::default() });
        session.partitions.reserve(asked.wanted.len());
        session.change(std::mem::take(&mut asked.wanted), &[]);
        if asked.session_epoch == 0 && session.partitions.count() > 0 {
            self.register(&mut session, asked, now);
        }
        Ok(session)
    }

    /// Keeps a session for its next request, unless it has been ended or evicted meanwhile.
    pub(crate) fn put_back(&self, session: Box<Session>) {
        if session.id != 0
            && let Some(entry) = self.lock().sessions.get_mut(&session.id)
        {
            entry.session = Some(session);
        }
    }

    /// Gives a new session an id, if there is room for it.
    fn register(&self, session: &mut Session, asked: SessionRequest, now: Instant) {
        let (client, bytes) = (asked.connection.client(), session.size_bytes);
        let take = || Some((self.slots.reserve(&client, 1)?, self.bytes.reserve(&client, bytes)?));
        let mut table = self.lock();
        let room = (bytes <= self.bytes_max).then(|| table.make_room(take, now)).flatten();
        let Some((slot, memory)) = room else {
            drop(table);
            return self.metrics.refusals.note(BudgetKind::FetchSessions, Some(&client), NO_ROOM_FOR_SESSION);
        };
        (session.id, session.memory) = (table.free_id(), Some(memory));
        table
            .sessions
            .insert(session.id, SessionEntry { owner: asked.owner, used: now, _slot: slot, session: None });
    }

    fn resume(&self, asked: SessionRequest, now: Instant) -> Result<Box<Session>, ErrorCode> {
        let mut session = {
            let mut table = self.lock();
            let entry = table.sessions.get_mut(&asked.session_id).filter(|entry| entry.owner == asked.owner);
            let entry = entry.ok_or(ErrorCode::FetchSessionIdNotFound)?;
            entry.used = now;
            // A client that has no response to its previous request cannot have reached the next epoch.
            if entry.session.as_ref().is_none_or(|session| epoch_after(session.epoch) != asked.session_epoch)
            {
                return Err(ErrorCode::InvalidFetchSessionEpoch);
            }
            entry
                .session
                .take_if(|session| session.by_id == asked.by_id)
                .ok_or(ErrorCode::FetchSessionTopicIdError)?
        };
        let bytes_before = session.size_bytes;
        session.epoch = asked.session_epoch;
        session.change(asked.wanted, &asked.forgotten);
        let bytes = session.size_bytes;
        let fits =
            bytes == bytes_before || session.memory.as_mut().is_some_and(|memory| memory.resize(bytes));
        if !fits || session.partitions.count() == 0 {
            self.lock().sessions.remove(&std::mem::take(&mut session.id));
        }
        fits.then_some(session).ok_or(ErrorCode::FetchSessionIdNotFound)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, SessionTable> {
        self.table.lock().expect("no code panics while it holds the sessions")
    }
}

impl SessionTable {
    /// Removes a session if it belongs to `owner`.
    fn end(&mut self, id: i32, owner: Option<&Principal>) -> Option<SessionEntry> {
        self.sessions.get(&id).filter(|entry| entry.owner.as_ref() == owner)?;
        self.sessions.remove(&id)
    }

    /// Returns what `take` reserves, after evicting idle sessions if necessary; `None` when busy ones would have to be evicted, too.
    fn make_room<T>(&mut self, take: impl Fn() -> Option<T>, now: Instant) -> Option<T> {
        loop {
            let taken = take();
            if taken.is_some() {
                return taken;
            }
            if self.used_until.is_some_and(|until| now < until) {
                return None;
            }
            let oldest = self.sessions.iter().min_by_key(|(_, entry)| entry.used);
            let (id, used) = oldest.map(|(id, entry)| (*id, entry.used))?;
            if now.duration_since(used) < EVICTABLE_AFTER {
                self.used_until = Some(used + EVICTABLE_AFTER);
                return None;
            }
            self.sessions.remove(&id);
        }
    }

    fn free_id(&mut self) -> i32 {
        loop {
            let id = self.next_id;
            self.next_id = if id == i32::MAX { 1 } else { id + 1 };
            if !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{LeaderEpoch, Offset};

    use super::*;

    type FetchTarget = (PartitionRef, FetchPosition);
    /// The id of a session, and the index and offset of each partition.
    type Plan = (i32, Vec<(i32, i64)>);

    const BYTES_MAX: usize = 100_000;

    /// The connection of a client at this address.
    fn connection(host: u8) -> Arc<ConnectionInfo> {
        let address = ([10, 0, 0, host], 1).into();
        Arc::new(ConnectionInfo::new(1, address, address, "TEST".into()))
    }

    fn wanted(index: i32, offset: i64) -> FetchTarget {
        let (epoch, last_epoch) = (LeaderEpoch::NONE, LeaderEpoch::NONE);
        let position = FetchPosition { offset: Offset(offset), max_bytes: 1, epoch, last_epoch };
        ((Arc::new(TopicRef::Name("t".into())), index), position)
    }

    fn asked(session_id: i32, session_epoch: i32, wanted: Vec<FetchTarget>) -> SessionRequest {
        asked_from(1, session_id, session_epoch, wanted)
    }

    fn asked_from(host: u8, session_id: i32, session_epoch: i32, wanted: Vec<FetchTarget>) -> SessionRequest {
        SessionRequest {
            connection: connection(host),
            owner: None,
            session_id,
            session_epoch,
            by_id: false,
            wanted,
            forgotten: vec![],
        }
    }

    impl FetchSessions {
        /// A request that is answered at once.
        fn plan(&self, asked: SessionRequest, now: Instant) -> Result<Plan, ErrorCode> {
            let session = self.take(asked, now)?;
            let positions = session.partitions.iter().map(|((_, index), it)| (*index, it.position.offset.0));
            let plan = (session.id, positions.collect());
            self.put_back(session);
            Ok(plan)
        }
    }

    fn round(plan: Result<Plan, ErrorCode>) -> Plan {
        plan.inspect(|(id, _)| assert_ne!(*id, 0)).unwrap()
    }

    #[test]
    fn a_session_remembers_and_changes() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 7, Arc::default());
        let now = Instant::now();
        let first = sessions.plan(asked(0, 0, vec![wanted(0, 5), wanted(1, 6)]), now);
        assert_eq!(first, Ok((7, vec![(0, 5), (1, 6)])));
        assert_eq!(round(sessions.plan(asked(7, 1, vec![wanted(0, 9)]), now)).1, [(0, 9), (1, 6)]);
        let mut forget = asked(7, 2, vec![wanted(2, 0)]);
        forget.forgotten = vec![wanted(1, 0).0];
        assert_eq!(round(sessions.plan(forget, now)).1, vec![(0, 9), (2, 0)]);
    }

    #[test]
    fn a_session_has_one_request_at_a_time() {
        let (sessions, now) = (FetchSessions::new(10, BYTES_MAX, 1, Arc::default()), Instant::now());
        let waiting = sessions.take(asked(0, 0, vec![wanted(0, 5)]), now).unwrap();
        assert_eq!(sessions.plan(asked(1, 1, vec![]), now), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(round(sessions.plan(asked(1, 0, vec![wanted(0, 5)]), now)).0, 2);
        sessions.put_back(waiting);
        assert_eq!(sessions.plan(asked(1, 1, vec![]), now), Err(ErrorCode::FetchSessionIdNotFound));
    }

    #[test]
    fn a_partition_that_is_named_twice_is_remembered_once() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 1, Arc::default());
        let now = Instant::now();
        let twice = vec![wanted(0, 4), wanted(0, 5)];
        assert_eq!(round(sessions.plan(asked(0, 0, twice), now)).1, vec![(0, 5)]);
        let twice = vec![wanted(1, 6), wanted(1, 7)];
        assert_eq!(round(sessions.plan(asked(1, 1, twice), now)).1, vec![(0, 5), (1, 7)]);
        assert_eq!(round(sessions.plan(asked(1, 2, vec![wanted(1, 8)]), now)).1, vec![(0, 5), (1, 8)]);
    }

    #[test]
    fn wrong_rounds_are_refused() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 1, Arc::default());
        let now = Instant::now();
        assert_eq!(sessions.plan(asked(3, 1, vec![]), now).unwrap_err(), ErrorCode::FetchSessionIdNotFound);
        round(sessions.plan(asked(0, 0, vec![wanted(0, 0)]), now));
        assert_eq!(sessions.plan(asked(1, 2, vec![]), now).unwrap_err(), ErrorCode::InvalidFetchSessionEpoch);
        let mut by_id = asked(1, 1, vec![]);
        by_id.by_id = true;
        assert_eq!(sessions.plan(by_id, now).unwrap_err(), ErrorCode::FetchSessionTopicIdError);
        assert!(matches!(sessions.plan(asked(1, -1, vec![]), now), Ok((0, _))));
        assert_eq!(sessions.count(), 0);
    }

    #[test]
    fn a_session_is_its_owners_alone() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 1, Arc::default());
        let now = Instant::now();
        let by = |user: &str, id, epoch, wanted| {
            sessions
                .plan(SessionRequest { owner: Some(Principal::user(user)), ..asked(id, epoch, wanted) }, now)
        };
        round(by("alice", 0, 0, vec![wanted(0, 5)]));
        assert_eq!(by("eve", 1, 1, vec![]).unwrap_err(), ErrorCode::FetchSessionIdNotFound);
        by("eve", 1, -1, vec![]).unwrap();
        by("eve", 1, 0, vec![]).unwrap();
        assert_eq!(round(by("alice", 1, 1, vec![])).1, vec![(0, 5)], "the session is unchanged");
        by("alice", 1, -1, vec![]).unwrap();
        assert_eq!(sessions.count(), 0);
    }

    #[test]
    fn the_table_is_bounded() {
        let sessions = FetchSessions::new(1, BYTES_MAX, 1, Arc::default());
        let now = Instant::now();
        round(sessions.plan(asked(0, 0, vec![wanted(0, 0)]), now));
        assert!(matches!(sessions.plan(asked(0, 0, vec![wanted(0, 0)]), now), Ok((0, _))));
        let later = now + EVICTABLE_AFTER;
        assert_eq!(round(sessions.plan(asked(0, 0, vec![wanted(0, 0)]), later)).0, 2);
    }

    /// Partitions that take a quarter of the memory for all sessions.
    fn quarter(first: i32) -> Vec<FetchTarget> {
        let count = i32::try_from(BYTES_MAX / 4 / bytes_of(&wanted(0, 0).0)).unwrap();
        (first..first + count).map(|index| wanted(index, 0)).collect()
    }

    #[test]
    fn sessions_are_bounded_together_by_what_they_remember() {
        let sessions = FetchSessions::new(1000, BYTES_MAX, 1, Arc::default());
        let now = Instant::now();
        for host in 1..=4 {
            round(sessions.plan(asked_from(host, 0, 0, quarter(0)), now));
        }
        assert!(matches!(sessions.plan(asked_from(5, 0, 0, quarter(0)), now), Ok((0, _))));
        // A session that would exceed the limit is removed.
        let grown = sessions.plan(asked(1, 1, quarter(i32::MAX / 2)), now);
        assert_eq!(grown.unwrap_err(), ErrorCode::FetchSessionIdNotFound);
        assert_eq!(sessions.count(), 3);
        round(sessions.plan(asked(0, 0, quarter(0)), now));
        // Forgotten partitions release their memory, and forgetting many of them is fast.
        let mut forget = asked(2, 1, vec![]);
        forget.forgotten = quarter(1).into_iter().map(|(key, _)| key).collect();
        assert_eq!(round(sessions.plan(forget, now)).1, vec![(0, 0)]);
        round(sessions.plan(asked_from(5, 0, 0, quarter(10)[10..].to_vec()), now));
    }

    #[test]
    fn one_client_leaves_half_of_the_sessions_to_others() {
        let sessions = FetchSessions::new(100, BYTES_MAX, 1, Arc::default());
        let begin = |host| sessions.plan(asked_from(host, 0, 0, vec![wanted(0, 0)]), Instant::now());
        for _ in 0..100 {
            begin(1).unwrap();
        }
        assert_eq!(sessions.count(), 50);
        round(begin(2));
    }

    #[test]
    fn idle_sessions_are_evicted_before_they_look_like_a_shortage() {
        let (sessions, now) = (FetchSessions::new(16, BYTES_MAX, 1, Arc::default()), Instant::now());
        let begin_and_sweep = |count, at| {
            for _ in 0..count {
                round(sessions.plan(asked(0, 0, quarter(0)[..1].to_vec()), at));
            }
            sessions.sweep(now + EVICTABLE_AFTER);
            sessions.count()
        };
        assert_eq!(begin_and_sweep(3, now), 3, "there is much room");
        assert_eq!(begin_and_sweep(1, now + EVICTABLE_AFTER), 1);
    }

    #[test]
    fn one_client_leaves_memory_to_others_that_wait() {
        let mut request = Session::default();
        request.change(quarter(0), &[]);
        let sessions = FetchSessions::new(1, 4 * request.prepare_waiting(), 1, Arc::default());
        let (eve, alice) = (connection(1), connection(2));
        let waits =
            [(); 2].map(|()| sessions.reserve_waiting(&eve, &mut request).expect("half of the memory"));
        assert!(sessions.reserve_waiting(&eve, &mut request).is_none());
        assert_eq!(sessions.metrics.refusals.count(BudgetKind::WaitingFetches), 1);
        assert!(sessions.reserve_waiting(&alice, &mut request).is_some());
        drop(waits);
        assert!(sessions.reserve_waiting(&eve, &mut request).is_some());
    }
}
