//! Share sessions: which partitions a member fetches from this broker. A session ends with its connection, and the member's locks with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_broker_clients::admission::budget::{Budget, Reservation};
use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::metrics::budgets::Limit;
use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_cluster::share::settings::ShareSettings;
use ottla_partition::sessions::partitions::SessionPartitions;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use ottla_transport::server::ConnectionInfo;

/// The epoch of a request that opens a session.
pub const OPENING_EPOCH: i32 = 0;
/// The epoch of a request that closes it.
pub const CLOSING_EPOCH: i32 = -1;

/// A topic's id and a partition's index.
pub type PartitionId = (Uuid, i32);

/// A member of a group, for the time of one session.
#[derive(Debug)]
pub struct Member {
    pub group_id: Str,
    pub id: Str,
    is_gone: AtomicBool,
    watched: Mutex<Option<Watched>>,
}

/// What one fetch of a session leaves to the next: which partitions are idle, and under which circumstances they were found so.
#[derive(Debug)]
pub struct Watched {
    pub partitions: SessionPartitions<PartitionId, ()>,
    /// The session's set of partitions, which is replaced when it changes.
    pub of: Arc<BTreeSet<PartitionId>>,
    pub settings: Arc<ShareSettings>,
    pub image_index: i64,
    /// Without memory, no partition becomes idle.
    pub memory: Option<Reservation>,
}

impl Member {
    /// A fetch takes the value when it begins, and puts it back when it ends.
    pub fn swap_watched(&self, watched: Option<Watched>) -> Option<Watched> {
        std::mem::replace(&mut self.watched.lock().expect("a swap does not panic"), watched)
    }

    /// Whether its session has ended. This is set before its locks are released, so that a fetch that still waits takes no new ones.
    pub fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::SeqCst)
    }
}

struct Session {
    member: Arc<Member>,
    connection_id: u64,
    next_epoch: i32,
    partitions: Arc<BTreeSet<PartitionId>>,
    _slot: Reservation,
    bytes: Reservation,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.member.is_gone.store(true, Ordering::SeqCst);
    }
}

/// What a request says about its session.
pub struct SessionRequest<'a> {
    pub connection: &'a ConnectionInfo,
    pub group_id: &'a Str,
    pub member_id: &'a Str,
    pub epoch: i32,
    pub named: Vec<PartitionId>,
    pub forgotten: Vec<PartitionId>,
}

/// A session after a request.
pub struct SessionStep {
    pub member: Arc<Member>,
    pub partitions: Arc<BTreeSet<PartitionId>>,
    /// Those that it did not have before.
    pub added: Vec<PartitionId>,
}

/// The group, the member, and its entry of the relay. A member may fetch some partitions directly and others through several entries.
type SessionKey = (Str, Str, Option<i32>);

/// All share sessions of this broker.
pub struct ShareSessions {
    sessions: Mutex<BTreeMap<SessionKey, Session>>,
    slots: Arc<Budget>,
    bytes: Arc<Budget>,
    metrics: Arc<Metrics>,
}

impl ShareSessions {
    pub fn new(count_max: usize, bytes_max: usize, metrics: Arc<Metrics>) -> Self {
        Self {
            sessions: Mutex::default(),
            slots: Budget::new(&metrics.budgets, Limit::SHARE_SESSIONS, count_max),
            bytes: Budget::new(&metrics.budgets, Limit::SHARE_SESSION_BYTES, bytes_max),
            metrics,
        }
    }

    /// Opens, continues or closes a session. A member that opens another one keeps its locks.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH, SHARE_SESSION_LIMIT_REACHED: the client then opens a new one.
    pub fn advance(&self, request: SessionRequest<'_>) -> Result<SessionStep, ErrorCode> {
        let SessionRequest { connection, group_id, member_id, mut epoch, mut named, mut forgotten } = request;
        let key = (group_id.clone(), member_id.clone(), connection.forwarder());
        let mut sessions = self.lock();
        // A large request may be handled after its connection has ended. Nothing would end its session then.
        if connection.is_over() {
            return Err(ErrorCode::ShareSessionNotFound);
        }
        if epoch == CLOSING_EPOCH {
            let member = sessions.remove(&key).ok_or(ErrorCode::ShareSessionNotFound)?.member.clone();
            return Ok(SessionStep { member, partitions: Arc::default(), added: Vec::new() });
        }
        // An entry of the relay keeps the client's session, and names all of its partitions here in each request.
        if connection.forwarder().is_some() {
            let session = sessions.get(&key);
            epoch = session.map_or(OPENING_EPOCH, |session| session.next_epoch);
            let wanted: BTreeSet<_> = named.iter().copied().collect();
            forgotten =
                session.map(|it| it.partitions.difference(&wanted).copied().collect()).unwrap_or_default();
        }
        if epoch == OPENING_EPOCH {
            sessions.remove(&key);
            let session =
                self.open(connection, group_id, member_id).ok_or_else(|| self.refuse(connection))?;
            sessions.insert((session.member.group_id.clone(), session.member.id.clone(), key.2), session);
        }
        let session = sessions.get_mut(&key).ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != session.next_epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        named.retain(|id| !session.partitions.contains(id));
        if !named.is_empty() || !forgotten.is_empty() {
            if !session.bytes.resize(size_bytes(group_id, member_id, session.partitions.len() + named.len()))
            {
                if epoch == OPENING_EPOCH {
                    sessions.remove(&key);
                }
                return Err(self.refuse(connection));
            }
            session.member.swap_watched(None);
            let partitions = Arc::make_mut(&mut session.partitions);
            partitions.extend(&named);
            for id in &forgotten {
                partitions.remove(id);
            }
            session.bytes.resize(size_bytes(group_id, member_id, partitions.len()));
        }
        session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        session.connection_id = connection.id();
        Ok(SessionStep {
            member: session.member.clone(),
            partitions: session.partitions.clone(),
            added: named,
        })
    }

    fn refuse(&self, connection: &ConnectionInfo) -> ErrorCode {
        let what = "a share session is refused: raise group.share.max.share.sessions, or queued.max.request.bytes for very \
                    many partitions";
        self.metrics.refusals.note(BudgetKind::ShareSessions, Some(&connection.client()), what);
        ErrorCode::ShareSessionLimitReached
    }

    fn open(&self, connection: &ConnectionInfo, group_id: &Str, member_id: &Str) -> Option<Session> {
        let client = connection.client();
        Some(Session {
            _slot: self.slots.reserve(&client, 1)?,
            bytes: self.bytes.reserve(&client, size_bytes(group_id, member_id, 0))?,
            member: Arc::new(Member {
                group_id: group_id.detached(),
                id: member_id.detached(),
                is_gone: AtomicBool::new(false),
                watched: Mutex::default(),
            }),
            connection_id: connection.id(),
            next_epoch: OPENING_EPOCH,
            partitions: Arc::default(),
        })
    }

    /// Ends the sessions of a connection that has closed, and returns their members.
    pub fn close(&self, connection: &ConnectionInfo) -> Vec<Arc<Member>> {
        let mut sessions = self.lock();
        let ended = sessions.extract_if(.., |_, session| session.connection_id == connection.id());
        ended.map(|(_, session)| session.member.clone()).collect()
    }

    /// What the sessions of a group's member fetch; nothing if it has none.
    pub fn partitions_of(&self, (group_id, member_id): &(Str, Str)) -> BTreeSet<PartitionId> {
        let key = |entry| (group_id.clone(), member_id.clone(), entry);
        let sessions = self.lock();
        sessions
            .range(key(None)..=key(Some(i32::MAX)))
            .flat_map(|(_, it)| it.partitions.iter().copied())
            .collect()
    }

    pub fn count(&self) -> usize {
        self.lock().len()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SessionKey, Session>> {
        self.sessions.lock().expect("no code panics while it holds the share sessions")
    }
}

fn size_bytes(group_id: &str, member_id: &str, partitions: usize) -> usize {
    // The nodes of a tree are at least half full.
    2 * size_of::<Session>() + group_id.len() + member_id.len() + 2 * partitions * size_of::<PartitionId>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_and_their_partitions_are_bounded() {
        let address = "127.0.0.1:1".parse().unwrap();
        let connection = ConnectionInfo::new(1, address, address, "PLAINTEXT".into());
        let sessions = ShareSessions::new(4, 10_000, Arc::default());
        let ask = |member: &str, epoch, partitions| {
            let (group_id, member_id) = (&"g".into(), &member.into());
            let (named, forgotten) = ((0..partitions).map(|index| (Uuid::ZERO, index)).collect(), Vec::new());
            let request =
                SessionRequest { connection: &connection, group_id, member_id, epoch, named, forgotten };
            sessions.advance(request).map(|round| round.partitions.len())
        };
        let full = Err(ErrorCode::ShareSessionLimitReached);
        assert_eq!((ask("a", 0, 1000), sessions.count()), (full, 0));
        assert_eq!(
            [ask("a", 0, 1), ask("b", 0, 1), ask("c", 0, 1)],
            [Ok(1), Ok(1), full],
            "half is left for others"
        );
        assert_eq!([ask("a", 1, 1000), ask("a", 1, 3)], [full, Ok(3)]);
        assert!(sessions.close(&connection).iter().map(|member| member.is_gone()).eq([true, true]));
        assert_eq!(ask("c", 0, 1), Ok(1));
        assert_eq!(sessions.metrics.refusals.count(BudgetKind::ShareSessions), 3);
    }
}
