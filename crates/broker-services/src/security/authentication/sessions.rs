//! Logins that expire: within `connections.max.reauth.ms`, and before its token expires, a client has to log in again on the same
//! connection (KIP-368).

use std::time::{Duration, Instant};

use dashmap::DashMap;
use ottla_process::config::Mechanism;

/// Minimum time between two logins on a connection. Earlier ones are refused, as in Kafka.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The logins that expire, by connection id.
#[derive(Debug, Default)]
pub(super) struct Sessions(DashMap<u64, Session>);

#[derive(Debug)]
struct Session {
    mechanism: Mechanism,
    since: Instant,
    until: Instant,
}

impl Sessions {
    /// Adds a login with this lifetime.
    pub(super) fn begin(&self, connection: u64, mechanism: Mechanism, lifetime: Duration, now: Instant) {
        self.0.insert(connection, Session { mechanism, since: now, until: now + lifetime });
    }

    /// Whether a login has expired without being renewed. Called for each request, so `now` is called only for logins that can expire.
    pub(super) fn is_over(&self, connection: u64, now: impl FnOnce() -> Instant) -> bool {
        self.left(connection, now) == Some(Duration::ZERO)
    }

    /// Remaining time of a login; `None` if it does not expire.
    pub(super) fn left(&self, connection: u64, now: impl FnOnce() -> Instant) -> Option<Duration> {
        self.0.get(&connection).map(|session| session.until.saturating_duration_since(now()))
    }

    /// Whether the client may log in again now: by the same mechanism, and not immediately after the last time.
    pub(super) fn may_renew(&self, connection: u64, mechanism: Mechanism, now: Instant) -> bool {
        let session = self.0.get(&connection);
        session.is_some_and(|it| it.mechanism == mechanism && now.duration_since(it.since) >= PAUSE_MIN)
    }

    /// Ends a login that the client has failed to renew: its requests are refused from now on.
    pub(super) fn end(&self, connection: u64, now: Instant) {
        if let Some(mut session) = self.0.get_mut(&connection) {
            session.until = now;
        }
    }

    /// Forgets the login of a closed connection.
    pub(super) fn forget(&self, connection: u64) {
        self.0.remove(&connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_lasts_until_it_is_made_anew() {
        let (sessions, start) = (Sessions::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let is_over = |connection, seconds| sessions.is_over(connection, || at(seconds));
        sessions.begin(1, Mechanism::PLAIN, Duration::from_secs(10), start);
        assert!(!is_over(1, 9) && is_over(1, 10));
        assert!(!is_over(2, 10), "a login that does not expire");
        assert!(!sessions.may_renew(1, Mechanism::PLAIN, start), "too soon");
        assert!(sessions.may_renew(1, Mechanism::PLAIN, at(1)));
        let other = Mechanism::OAuthBearer;
        assert!(!sessions.may_renew(1, other, at(1)));
        sessions.begin(1, Mechanism::PLAIN, Duration::from_secs(10), at(8));
        assert!(!is_over(1, 17));
        sessions.end(1, at(9));
        assert!(is_over(1, 9));
        sessions.forget(1);
        assert!(!is_over(1, 100));
    }
}
