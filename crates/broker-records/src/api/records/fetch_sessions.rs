//! Incremental fetch sessions (KIP-227): the broker remembers what a consumer fetches, the consumer sends only what changed, and responses
//! omit partitions without news. All sessions are in one table, which is bounded by `max.incremental.fetch.session.cache.slots` and by
//! memory. No client can take all of it.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ottla_broker_clients::admission::budget::{Budget, Reservation};
use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::metrics::budgets::Limit;
use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_cluster::acl::Principal;
use ottla_partition::sessions::epoch_after;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset, Uuid};
use ottla_protocol::wire::Str;
use ottla_transport::server::ConnectionInfo;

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

/// One partition of a fetch.
#[derive(Clone, Debug)]
pub struct FetchTarget {
    /// The topic.
    pub topic: TopicRef,
    /// Index of the partition.
    pub index: i32,
    /// First offset wanted.
    pub offset: Offset,
    /// Most bytes from this partition.
    pub max_bytes: usize,
    /// Leader epoch that the client knows, -1 for none.
    pub epoch: LeaderEpoch,
    /// Leader epoch of the client's last record, -1 if it does not want that compared with the log.
    pub last_epoch: LeaderEpoch,
    /// Log start offset and high watermark in the session's last response; `None` before the first.
    pub told: Option<(Offset, Offset)>,
}

/// A session, with its partitions in the order in which they are read.
#[derive(Debug)]
pub struct Session {
    id: i32,
    /// See [`SessionRequest::owner`].
    owner: Option<Principal>,
    /// Its slot in the table.
    _slot: Reservation,
    state: Mutex<SessionState>,
}

#[derive(Debug)]
struct SessionState {
    /// Epoch that the next request must carry.
    next_epoch: i32,
    by_id: bool,
    partitions: Vec<FetchTarget>,
    bytes: Reservation,
}

/// Upper bound of the memory that these partitions take: partitions of one topic share its name.
fn bytes_of(partitions: &[FetchTarget]) -> usize {
    let name_bytes = |wanted: &FetchTarget| match &wanted.topic {
        TopicRef::Name(name) => name.len(),
        TopicRef::Id(_) => 0,
    };
    partitions.iter().map(|wanted| size_of::<FetchTarget>() + name_bytes(wanted)).sum()
}

/// A partition in a response: topic, index, log start offset and high watermark, and whether it had records.
pub type AnsweredPartition = (TopicRef, i32, (Offset, Offset), bool);

/// What to fetch for a request, and the session that it belongs to.
#[derive(Debug)]
pub enum FetchPlan {
    /// No session: fetch these partitions and answer all of them.
    Sessionless(Vec<FetchTarget>),
    /// A new session, or the next request of one.
    Round {
        /// The session.
        session: Arc<Session>,
        /// What to fetch, in order.
        wanted: Vec<FetchTarget>,
        /// Whether the response includes partitions without news.
        full: bool,
    },
}

impl Session {
    /// The id that the client sends from now on.
    #[must_use]
    pub fn id(&self) -> i32 {
        self.id
    }

    /// Updates the session after a response. Partitions that had records move to the end of the order, so that a busy partition does not
    /// starve the others.
    pub(crate) fn after_reply(&self, answered: &[AnsweredPartition]) {
        if answered.is_empty() {
            return;
        }
        let mut state = self.lock();
        let mut front = Vec::with_capacity(state.partitions.len());
        let mut back = Vec::new();
        // Both lists are in the session's order, so one pass matches them. If a later request has changed the order meanwhile, some
        // partitions are not matched: they stay unchanged, and are reported once more.
        let mut answered = answered.iter().peekable();
        for mut wanted in std::mem::take(&mut state.partitions) {
            let is_next =
                |(topic, index, _, _): &&AnsweredPartition| *index == wanted.index && *topic == wanted.topic;
            match answered.next_if(is_next) {
                Some((_, _, told, had_data)) => {
                    wanted.told = Some(*told);
                    if *had_data { back.push(wanted) } else { front.push(wanted) }
                }
                None => front.push(wanted),
            }
        }
        front.append(&mut back);
        state.partitions = front;
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, SessionState> {
        self.state.lock().expect("no code panics while it holds a session")
    }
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
    sessions: HashMap<i32, (Arc<Session>, Instant)>,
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
pub struct SessionRequest {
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
    pub wanted: Vec<FetchTarget>,
    /// Partitions to drop.
    pub forgotten: Vec<(TopicRef, i32)>,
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
            self.lock().sessions.retain(|_, (_, used)| now.duration_since(*used) < EVICTABLE_AFTER);
        }
    }

    /// What a session fetches; nothing if there is no such session.
    pub fn partitions_of(&self, id: i32) -> Vec<(TopicRef, i32)> {
        let Some(session) = self.lock().sessions.get(&id).map(|(session, _)| session.clone()) else {
            return Vec::new();
        };
        session.lock().partitions.iter().map(|wanted| (wanted.topic.clone(), wanted.index)).collect()
    }

    /// Number of sessions.
    pub fn count(&self) -> usize {
        self.lock().sessions.len()
    }

    /// Reserves the memory with which a client's request waits for these partitions; `None` when there is none, and it must not wait.
    #[must_use]
    pub(crate) fn reserve_waiting(
        &self,
        connection: &ConnectionInfo,
        wanted: &[FetchTarget],
    ) -> Option<Reservation> {
        let client = connection.client();
        let reservation = self.waiting_bytes.reserve(&client, bytes_of(wanted));
        if reservation.is_none() {
            self.metrics.refusals.note(BudgetKind::WaitingFetches, Some(&client), NO_ROOM_TO_WAIT);
        }
        reservation
    }

    /// Determines what to fetch, and updates the session.
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR: the client then starts anew.
    pub(crate) fn plan(&self, asked: SessionRequest, now: Instant) -> Result<FetchPlan, ErrorCode> {
        match (asked.session_id, asked.session_epoch) {
            (id, -1) => {
                self.lock().end(id, asked.owner.as_ref());
                Ok(FetchPlan::Sessionless(asked.wanted))
            }
            (_, 0) => Ok(self.start(asked, now)),
            (id, epoch) => self.next_round(id, epoch, asked, now),
        }
    }

    /// Ends the client's previous session, and starts another if there is room.
    fn start(&self, asked: SessionRequest, now: Instant) -> FetchPlan {
        let (client, bytes) = (asked.connection.client(), bytes_of(&asked.wanted));
        let take = || Some((self.slots.reserve(&client, 1)?, self.bytes.reserve(&client, bytes)?));
        let mut table = self.lock();
        table.end(asked.session_id, asked.owner.as_ref());
        if asked.wanted.is_empty() {
            return FetchPlan::Sessionless(asked.wanted);
        }
        let room = (bytes <= self.bytes_max).then(|| table.make_room(take, now)).flatten();
        let Some((slot, bytes)) = room else {
            drop(table);
            self.metrics.refusals.note(BudgetKind::FetchSessions, Some(&client), NO_ROOM_FOR_SESSION);
            return FetchPlan::Sessionless(asked.wanted);
        };
        let id = table.free_id();
        // Other clients need not wait while this session is filled.
        drop(table);
        let partitions = Vec::with_capacity(asked.wanted.len());
        let mut state = SessionState { next_epoch: 1, by_id: asked.by_id, partitions, bytes };
        state.change(asked.wanted, Vec::new());
        let wanted = state.partitions.clone();
        let session = Arc::new(Session { id, owner: asked.owner, _slot: slot, state: Mutex::new(state) });
        self.lock().sessions.insert(id, (session.clone(), now));
        FetchPlan::Round { session, wanted, full: true }
    }

    fn next_round(
        &self,
        id: i32,
        epoch: i32,
        asked: SessionRequest,
        now: Instant,
    ) -> Result<FetchPlan, ErrorCode> {
        let session = {
            let mut table = self.lock();
            let known = table.sessions.get_mut(&id).filter(|(session, _)| session.owner == asked.owner);
            let (session, used) = known.ok_or(ErrorCode::FetchSessionIdNotFound)?;
            *used = now;
            session.clone()
        };
        let mut state = session.lock();
        if state.next_epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if state.by_id != asked.by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        state.next_epoch = epoch_after(epoch);
        if !asked.wanted.is_empty() || !asked.forgotten.is_empty() {
            state.change(asked.wanted, asked.forgotten);
            let bytes = bytes_of(&state.partitions);
            if !state.bytes.resize(bytes) {
                drop(state);
                self.lock().sessions.remove(&id);
                return Err(ErrorCode::FetchSessionIdNotFound);
            }
        }
        let wanted = state.partitions.clone();
        drop(state);
        if wanted.is_empty() {
            self.lock().sessions.remove(&id);
            return Ok(FetchPlan::Sessionless(wanted));
        }
        Ok(FetchPlan::Round { session, wanted, full: false })
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, SessionTable> {
        self.table.lock().expect("no code panics while it holds the sessions")
    }
}

impl SessionState {
    /// Applies the changes of a request. Each partition is remembered once, however often it is named.
    fn change(&mut self, wanted: Vec<FetchTarget>, forgotten: Vec<(TopicRef, i32)>) {
        if !wanted.is_empty() {
            let count_min = self.partitions.len().max(wanted.len());
            let mut at: HashMap<(TopicRef, i32), usize> = HashMap::with_capacity(count_min);
            for (i, known) in self.partitions.iter().enumerate() {
                at.insert((known.topic.clone(), known.index), i);
            }
            for new in wanted {
                match at.entry((new.topic.clone(), new.index)) {
                    Entry::Occupied(place) => {
                        let known = &mut self.partitions[*place.get()];
                        *known = FetchTarget { told: known.told, ..new };
                    }
                    Entry::Vacant(place) => {
                        place.insert(self.partitions.len());
                        self.partitions.push(new);
                    }
                }
            }
        }
        if !forgotten.is_empty() {
            let forgotten: HashSet<(TopicRef, i32)> = forgotten.into_iter().collect();
            self.partitions.retain(|known| !forgotten.contains(&(known.topic.clone(), known.index)));
        }
    }
}

impl SessionTable {
    /// Removes a session if it belongs to `owner`.
    fn end(&mut self, id: i32, owner: Option<&Principal>) {
        if self.sessions.get(&id).is_some_and(|(session, _)| session.owner.as_ref() == owner) {
            self.sessions.remove(&id);
        }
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
            let oldest = self.sessions.iter().min_by_key(|(_, (_, used))| *used);
            let (id, used) = oldest.map(|(id, (_, used))| (*id, *used))?;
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
    use super::*;

    const BYTES_MAX: usize = 100_000;

    /// The connection of a client at this address.
    fn connection(host: u8) -> Arc<ConnectionInfo> {
        let address = ([10, 0, 0, host], 1).into();
        Arc::new(ConnectionInfo::new(1, address, address, "TEST".into()))
    }

    fn wanted(index: i32, offset: i64) -> FetchTarget {
        let topic = TopicRef::Name("t".into());
        FetchTarget {
            topic,
            index,
            offset: Offset(offset),
            max_bytes: 1,
            epoch: LeaderEpoch::NONE,
            last_epoch: LeaderEpoch::NONE,
            told: None,
        }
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

    fn round(plan: Result<FetchPlan, ErrorCode>) -> (Arc<Session>, Vec<(i32, i64)>) {
        match plan {
            Ok(FetchPlan::Round { session, wanted, .. }) => {
                (session, wanted.iter().map(|w| (w.index, w.offset.0)).collect())
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_session_remembers_and_changes() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 7, Arc::default());
        let now = Instant::now();
        let (session, first) = round(sessions.plan(asked(0, 0, vec![wanted(0, 5), wanted(1, 6)]), now));
        assert_eq!((session.id(), first), (7, vec![(0, 5), (1, 6)]));
        session.after_reply(&[(TopicRef::Name("t".into()), 0, (Offset(0), Offset(9)), true)]);
        let (_, second) = round(sessions.plan(asked(7, 1, vec![wanted(0, 9)]), now));
        assert_eq!(second, vec![(1, 6), (0, 9)], "partitions that had records move to the end");
        let mut forget = asked(7, 2, vec![wanted(2, 0)]);
        forget.forgotten = vec![(TopicRef::Name("t".into()), 1)];
        assert_eq!(round(sessions.plan(forget, now)).1, vec![(0, 9), (2, 0)]);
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
        assert!(matches!(sessions.plan(asked(1, -1, vec![]), now), Ok(FetchPlan::Sessionless(_))));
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
        assert!(matches!(sessions.plan(asked(0, 0, vec![wanted(0, 0)]), now), Ok(FetchPlan::Sessionless(_))));
        let later = now + EVICTABLE_AFTER;
        assert_eq!(round(sessions.plan(asked(0, 0, vec![wanted(0, 0)]), later)).0.id(), 2);
    }

    /// Partitions that take a quarter of the memory for all sessions.
    fn quarter(first: i32) -> Vec<FetchTarget> {
        let count = i32::try_from(BYTES_MAX / 4 / bytes_of(&[wanted(0, 0)])).unwrap();
        (first..first + count).map(|index| wanted(index, 0)).collect()
    }

    #[test]
    fn sessions_are_bounded_together_by_what_they_remember() {
        let sessions = FetchSessions::new(1000, BYTES_MAX, 1, Arc::default());
        let now = Instant::now();
        for host in 1..=4 {
            round(sessions.plan(asked_from(host, 0, 0, quarter(0)), now));
        }
        assert!(matches!(sessions.plan(asked_from(5, 0, 0, quarter(0)), now), Ok(FetchPlan::Sessionless(_))));
        // A session that would exceed the limit is removed.
        let grown = sessions.plan(asked(1, 1, quarter(i32::MAX / 2)), now);
        assert_eq!(grown.unwrap_err(), ErrorCode::FetchSessionIdNotFound);
        assert_eq!(sessions.count(), 3);
        round(sessions.plan(asked(0, 0, quarter(0)), now));
        // Forgotten partitions release their memory, and forgetting many of them is fast.
        let mut forget = asked(2, 1, vec![]);
        forget.forgotten = quarter(1).into_iter().map(|wanted| (wanted.topic, wanted.index)).collect();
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
        let sessions = FetchSessions::new(1, BYTES_MAX, 1, Arc::default());
        let (eve, alice) = (connection(1), connection(2));
        let waits = [quarter(0), quarter(0)]
            .map(|wanted| sessions.reserve_waiting(&eve, &wanted).expect("half of the memory"));
        assert!(sessions.reserve_waiting(&eve, &quarter(0)).is_none());
        assert_eq!(sessions.metrics.refusals.count(BudgetKind::WaitingFetches), 1);
        assert!(sessions.reserve_waiting(&alice, &quarter(0)).is_some());
        drop(waits);
        assert!(sessions.reserve_waiting(&eve, &quarter(0)).is_some());
    }
}
