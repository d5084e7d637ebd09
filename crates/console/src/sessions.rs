//! Visitors' sessions: each has a client of its own, and is known to the browser by a cookie.

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::schemas::{Decoder, Registry, Remote};
use ottla_client_sdk::internals::avoid_cluster_denials;
use ottla_client_sdk::{Broker, Client, ClientOptions, Error};
use subtle::ConstantTimeEq as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::Admission;
use crate::cluster_state::RecentState;
use crate::oidc::Grant;

const SESSIONS_MAX: usize = 1000;
/// Without logins, every request without a cookie begins a session.
const ANONYMOUS_SESSIONS_MAX: usize = 64;
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(30 * 60);
/// How long a client with credentials is given to new requests. Brokers check credentials only when a
/// connection is opened, so it takes a new client to notice a changed password.
pub(crate) const AUTHENTICATION_AGE_MAX: Duration = Duration::from_secs(30);
/// How long an expired session may keep its connections and its password.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// 192 random bits as text that fits into an address and a cookie.
#[must_use]
pub fn random_token() -> String {
    let mut bytes = [0; 24];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has random numbers");
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The SHA-256 hash of a text, in the same encoding.
pub(crate) fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes()))
}

/// Compares in a time that does not tell how much of a guess is right.
pub(crate) fn is_same_secret(secret: &str, guess: &str) -> bool {
    secret.as_bytes().ct_eq(guess.as_bytes()).into()
}

/// A poisoned lock would end a broker, which nothing that a page keeps is worth.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Where a session's credentials come from.
pub(crate) enum Origin {
    /// From the login form, or from the console's own settings.
    Entered,
    SignOn(Arc<Grant>),
    /// From a header that a trusted proxy sends with every request. The form token is derived from the value of a cookie.
    Proxy {
        cookie: String,
    },
}

pub(crate) struct Session {
    /// The value of the cookie, or the hash of a proxy's token.
    pub id: String,
    pub origin: Origin,
    /// What forms have to send back.
    pub form_token: String,
    /// Unknown for a token that was entered.
    pub user: Option<String>,
    /// What the next page says about the last change.
    pub message: Mutex<Option<String>>,
    /// What pages keep between requests, one value of each type.
    pub memory: Mutex<Vec<Box<dyn Any + Send>>>,
    /// As the cluster has last told it.
    pub cluster_id: Mutex<Option<String>>,
    pub options: ClientOptions,
    /// Held while the session connects.
    connected: tokio::sync::Mutex<Option<Connected>>,
    /// The addresses at which a new client finds the cluster if the bootstrap brokers are down.
    known_brokers: Mutex<Vec<String>>,
}

/// A session's client, and what shares its connections.
#[derive(Clone)]
pub(crate) struct Connected {
    pub client: Client,
    pub decoder: Arc<Decoder>,
    pub state: Arc<RecentState>,
    since: Instant,
}

impl Session {
    pub(crate) fn new(options: ClientOptions, user: Option<String>) -> Session {
        let (id, form_token) = (random_token(), random_token());
        let (message, memory, cluster_id, connected, known_brokers) = Default::default();
        Session {
            id,
            origin: Origin::Entered,
            form_token,
            user,
            message,
            memory,
            cluster_id,
            options,
            connected,
            known_brokers,
        }
    }

    /// Closes the connections of a client that no further request would get.
    fn release_outdated_client(&self) {
        if let Ok(mut current) = self.connected.try_lock() {
            current.take_if(|it| {
                self.options.mechanism().is_some() && it.since.elapsed() >= AUTHENTICATION_AGE_MAX
            });
        }
    }

    /// Returns a client whose credentials, if it has any, the cluster has accepted within `age_max`.
    pub(crate) async fn connect(
        &self,
        remote: Option<&Remote>,
        age_max: Duration,
    ) -> Result<Connected, Error> {
        let mut current = self.connected.lock().await;
        current.take_if(|it| self.options.mechanism().is_some() && it.since.elapsed() >= age_max);
        if let Some(connected) = &*current {
            return Ok(connected.clone());
        }
        let since = Instant::now();
        let mut addresses = self.options.addresses()?.to_vec();
        addresses.extend_from_slice(&lock(&self.known_brokers));
        let client = self.options.clone().bootstrap(&addresses.join(",")).connect().await?;
        if let Some(cluster) = briefly(PATIENCE, client.admin().describe_cluster()).await {
            *lock(&self.known_brokers) = cluster.brokers.iter().map(Broker::address).collect();
            *lock(&self.cluster_id) = cluster.id;
            if !cluster.brokers.is_empty() {
                timeout(PATIENCE, avoid_cluster_denials(&client)).await.ok();
            }
        }
        let decoder = Arc::new(Decoder::new(Registry::new(&client, remote)));
        Ok(current.insert(Connected { client, decoder, state: Arc::default(), since }).clone())
    }
}

/// The sessions with the time of their last activity, least recently used first.
type Table = Vec<(Arc<Session>, Instant)>;

pub(crate) struct Sessions {
    count_max: usize,
    table: Arc<Mutex<Table>>,
    /// One task from the first session on.
    sweeper: Mutex<JoinSet<()>>,
}

impl Sessions {
    pub(crate) fn new(admission: &Admission) -> Sessions {
        let count_max =
            if matches!(admission, Admission::Login { .. }) { SESSIONS_MAX } else { ANONYMOUS_SESSIONS_MAX };
        Sessions { count_max, table: Arc::default(), sweeper: Mutex::default() }
    }

    /// The session with this id. Only activity of the visitor postpones its expiry.
    pub(crate) fn find(&self, id: &str, is_activity: bool) -> Option<Arc<Session>> {
        let mut table = lock(&self.table);
        expire(&mut table);
        let index = table.iter().position(|(session, _)| is_same_secret(&session.id, id))?;
        let session = table[index].0.clone();
        if is_activity {
            table.remove(index);
            table.push((session.clone(), Instant::now()));
        }
        Some(session)
    }

    /// If there are too many, the user with the most sessions loses one: nobody can log all others out.
    pub(crate) fn add(&self, session: Session) -> Arc<Session> {
        let mut sweeper = lock(&self.sweeper);
        if sweeper.is_empty() {
            sweeper.spawn(sweep(Arc::downgrade(&self.table)));
        }
        drop(sweeper);
        let session = Arc::new(session);
        let mut table = lock(&self.table);
        table.push((session.clone(), Instant::now()));
        if table.len() > self.count_max {
            let mut counts = HashMap::<_, usize>::new();
            for (session, _) in table.iter() {
                *counts.entry(&session.user).or_default() += 1;
            }
            let oldest =
                (0..table.len()).rev().max_by_key(|index| counts[&table[*index].0.user]).unwrap_or(0);
            table.remove(oldest);
        }
        session
    }

    pub(crate) fn remove(&self, session: &Arc<Session>) {
        lock(&self.table).retain(|(other, _)| !Arc::ptr_eq(other, session));
    }
}

fn expire(table: &mut Table) {
    table.retain(|(_, used)| used.elapsed() < IDLE_MAX);
}

async fn sweep(table: Weak<Mutex<Table>>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(table) = table.upgrade() else { return };
        let mut table = lock(&table);
        expire(&mut table);
        for (session, _) in table.iter() {
            session.release_outdated_client();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sessions() -> Sessions {
        Sessions::new(&Admission::Login { passwords: Vec::new(), tokens: None })
    }

    fn of(user: &str) -> Session {
        Session::new(Client::options(""), Some(user.to_owned()))
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_session_ends_without_a_further_request() {
        let sessions = sessions();
        let (idle, busy) = (Arc::downgrade(&sessions.add(of("a"))), sessions.add(of("b")));
        tokio::time::advance(IDLE_MAX / 2).await;
        assert!(sessions.find(&busy.id, true).is_some());
        tokio::time::sleep(IDLE_MAX / 2 + SWEEP_INTERVAL * 2).await;
        assert!(idle.upgrade().is_none());
        assert!(sessions.find(&busy.id, true).is_some());
    }

    #[tokio::test]
    async fn a_user_with_too_many_sessions_loses_only_their_own() {
        let sessions = sessions();
        let other = sessions.add(of("alice"));
        let many: Vec<_> = (0..2 * SESSIONS_MAX).map(|_| sessions.add(of("bob"))).collect();
        assert_eq!(lock(&sessions.table).len(), SESSIONS_MAX);
        assert!(sessions.find(&other.id, true).is_some());
        assert!(sessions.find(&many[0].id, true).is_none());
        assert!(sessions.find(&many[many.len() - 1].id, true).is_some());
    }
}
