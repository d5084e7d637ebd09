//! Logins by HTTP's header `Authorization`, which comes with every request: the users and tokens are those of a listener.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_broker_clients::admission::work_queues::WorkQueue;
use ottla_cluster::acl::Principal;
use ottla_cluster::image::MetadataImage;
use ottla_process::audit::ClientIdentity;
use ottla_process::config::{Mechanism, SaslListener};
use ottla_protocol::sasl::{PlainCredentials, SaslMechanism, ScramCredential, bearer_message};
use ottla_transport::server::ConnectionInfo;

use super::{Authentication, StepResult};
use crate::limits::{PROVEN_PASSWORD_MEMORY, PROVEN_PASSWORDS_MAX};

const BASIC: &str = "HTTP Basic";
const BEARER: &str = "HTTP Bearer";

/// A keyed hash of a user, a password and what it was checked against. So it is worthless once the password is changed.
type Proof = Vec<u8>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpRefusal {
    #[error(
        "this needs a login: HTTP Basic with a user of the cluster, or a bearer token if the cluster takes those"
    )]
    Missing,
    #[error("the user or the password is wrong")]
    Password,
    #[error("the token is refused: {0}")]
    Token(&'static str),
    /// The client may be innocent, and should retry.
    #[error("{0}")]
    Busy(&'static str),
}

/// The password that one connection has proven. Only with that it is spared the back-off, since a quick answer would reveal a right guess.
#[derive(Default)]
pub struct HttpSession(Mutex<Option<Proof>>);

/// When passwords were found right. A leaf.
#[derive(Default)]
pub(super) struct ProvenPasswords(Mutex<HashMap<Proof, Instant>>);

/// Counts as a failed login when it is dropped with a reason. Otherwise a client could guess without a back-off, by leaving whenever the
/// answer does not come at once.
struct Attempt<'a> {
    authentication: &'a Authentication,
    connection: &'a ConnectionInfo,
    user: &'a str,
    failure: Option<&'static str>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(why) = self.failure {
            self.authentication.failed(self.connection, Mechanism::PLAIN, Some(self.user), why);
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds a proof")
}

impl ProvenPasswords {
    fn contains(&self, proof: &Proof) -> bool {
        locked(&self.0).get(proof).is_some_and(|at| at.elapsed() < PROVEN_PASSWORD_MEMORY)
    }

    fn insert(&self, proof: Proof) {
        let mut all = locked(&self.0);
        if all.len() >= PROVEN_PASSWORDS_MAX {
            all.clear();
        }
        all.insert(proof, Instant::now());
    }
}

impl Authentication {
    /// A listener that has logins now: `preferred` if that has.
    pub fn listener_with_logins(&self, preferred: &str) -> Option<String> {
        let listeners = self.listeners.read().expect("no code panics while it holds the listeners");
        listeners.keys().min_by_key(|name| (*name != preferred, *name)).cloned()
    }

    /// The identity that `header` proves, by the logins of the connection's listener; if that has none, by SCRAM passwords. These are hashed
    /// in `turns`.
    pub async fn log_in_by_http(
        &self,
        (connection, session): (&ConnectionInfo, &HttpSession),
        header: Option<&str>,
        image: &MetadataImage,
        turns: &WorkQueue,
    ) -> Result<ClientIdentity, HttpRefusal> {
        self.log_in_with(self.listener(connection), (connection, session), header, image, turns).await
    }

    /// The identity of a scraper of metrics, which belongs to no listener. It may be a PLAIN user of any listener, or any SCRAM user, so
    /// that clusters with only certificates or Kerberos can have one. If listeners differ in a password or in their identity provider,
    /// `preferred` decides. Only that one contributes the passwords of nodes, since other listeners may be on a private network.
    pub async fn log_in_scraper(
        &self,
        connection: &ConnectionInfo,
        preferred: &str,
        header: &str,
        image: &MetadataImage,
        turns: &WorkQueue,
    ) -> Result<ClientIdentity, HttpRefusal> {
        let listeners = self.listeners.read().expect("no code panics while it holds the listeners").clone();
        let mut listeners = Vec::from_iter(listeners);
        listeners.sort_by_key(|(name, _)| name == preferred);
        let mechanisms = SaslMechanism::ALL.map(Mechanism::Password).into();
        let mut all = SaslListener { mechanisms, ..SaslListener::default() };
        for (name, listener) in listeners {
            let users = listener.plain_users.clone().into_iter();
            all.plain_users.extend(users.filter(|(user, _)| name == preferred || !self.is_reserved(user)));
            all.oauth = listener.oauth.clone().or(all.oauth);
        }
        let session = HttpSession::default();
        self.log_in_with(Some(Arc::new(all)), (connection, &session), Some(header), image, turns).await
    }

    async fn log_in_with(
        &self,
        listener: Option<Arc<SaslListener>>,
        (connection, session): (&ConnectionInfo, &HttpSession),
        header: Option<&str>,
        image: &MetadataImage,
        turns: &WorkQueue,
    ) -> Result<ClientIdentity, HttpRefusal> {
        // Many clients send credentials only after a challenge, so a request without them is not audited.
        let (scheme, secret) = header.ok_or(HttpRefusal::Missing)?.split_once(' ').unwrap_or_default();
        // The previous request on this connection may have had other credentials.
        connection.set_unmapped_name(None);
        let user = if scheme.eq_ignore_ascii_case("Basic") {
            let credentials = basic(secret.trim())
                .ok_or_else(|| self.refuse(connection, None, BASIC, HttpRefusal::Password))?;
            self.check_password((connection, session), listener.as_deref(), credentials, image, turns)
                .await
                .map(|user| (BASIC, (user, Arc::default())))
        } else if scheme.eq_ignore_ascii_case("Bearer") {
            self.check_token(connection, listener.as_deref(), secret.trim())
                .await
                .map(|proven| (BEARER, proven))
        } else {
            Err(self.refuse(connection, None, "HTTP", HttpRefusal::Missing))
        };
        if matches!(user, Err(HttpRefusal::Password | HttpRefusal::Token(_))) {
            tokio::time::sleep(self.failure_delay).await;
        }
        let (mechanism, (user, groups)) = user?;
        let identity =
            ClientIdentity { principal: Principal::user(&user), groups, ..ClientIdentity::of(connection) };
        self.audit.authenticated(&identity, connection.listener(), mechanism);
        Ok(identity)
    }

    /// Audits a refusal that does not count towards the back-off, because no secret was checked.
    fn refuse(
        &self,
        connection: &ConnectionInfo,
        user: Option<&str>,
        mechanism: &str,
        refusal: HttpRefusal,
    ) -> HttpRefusal {
        self.audit.login_refused(connection, user, mechanism, &refusal.to_string());
        refusal
    }

    async fn check_password(
        &self,
        (connection, session): (&ConnectionInfo, &HttpSession),
        listener: Option<&SaslListener>,
        credentials: PlainCredentials,
        image: &MetadataImage,
        turns: &WorkQueue,
    ) -> Result<String, HttpRefusal> {
        let user = credentials.user.clone();
        let plain = listener.and_then(|it| it.plain_users.get(&user)).map(String::as_str);
        let stored = SaslMechanism::ALL.into_iter().filter_map(|mechanism| {
            let SaslMechanism::Scram(scram) = mechanism else { return None };
            let is_offered =
                listener.is_none_or(|it| it.mechanisms.contains(&Mechanism::Password(mechanism)));
            is_offered.then(|| self.credential(image, &user, scram))
        });
        let stored: Vec<ScramCredential> = stored.collect();
        let mut hash = Context::new(&SHA256);
        let texts = [&user, &credentials.password, plain.unwrap_or_default()].map(str::as_bytes);
        for part in
            [&self.secret.0[..]].into_iter().chain(texts).chain(stored.iter().map(|it| &*it.stored_key))
        {
            hash.update(&part.len().to_be_bytes());
            hash.update(part);
        }
        let proof = hash.finish().as_ref().to_vec();
        if locked(&session.0).as_ref() == Some(&proof) {
            return Ok(user);
        }
        let delay = self.backoff.delay(connection.peer().ip(), &user, Instant::now());
        let busy = HttpRefusal::Busy("too many logins of this user or from this address have failed");
        let delay = delay.ok_or_else(|| self.refuse(connection, Some(&user), BASIC, busy))?;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if !credentials.is_right(plain) && !self.proven.contains(&proof) {
            let is_right = move |it: &ScramCredential| {
                let given = ScramCredential::of_password(
                    it.mechanism,
                    &credentials.password,
                    &it.salt,
                    it.iterations,
                );
                verify_slices_are_equal(&given.stored_key, &it.stored_key).is_ok()
            };
            let failure = Some("the client has left before its password was checked by HTTP");
            let mut attempt = Attempt { authentication: self, connection, user: &user, failure };
            let turn = turns.acquire(connection.client()).await;
            // Many connections of one application begin together.
            if !self.proven.contains(&proof) && !turn.run_blocking(move || stored.iter().any(is_right)).await
            {
                attempt.failure = Some("wrong user or password by HTTP");
                return Err(HttpRefusal::Password);
            }
            attempt.failure = None;
            self.proven.insert(proof.clone());
        }
        *locked(&session.0) = Some(proof);
        Ok(user)
    }

    async fn check_token(
        &self,
        connection: &ConnectionInfo,
        listener: Option<&SaslListener>,
        token: &str,
    ) -> Result<(String, Arc<[String]>), HttpRefusal> {
        const MALFORMED: &str = "it is malformed";
        let refuse = |refusal| self.refuse(connection, None, BEARER, refusal);
        let oauth = listener
            .and_then(|it| it.oauth.as_ref())
            .ok_or_else(|| refuse(HttpRefusal::Token("this cluster takes none")))?;
        let message = bearer_message(token, &[]).map_err(|_| refuse(HttpRefusal::Token(MALFORMED)))?;
        if !self.provider(oauth).look_up_key_of(token).await {
            return Err(refuse(HttpRefusal::Busy(
                "the token's key is unknown, and the keys cannot be fetched from the identity provider",
            )));
        }
        let mut subject = None;
        let judged = self.judge_token(oauth, &message, &mut subject);
        connection.set_unmapped_name(subject.as_deref());
        let (why, user) = match judged {
            Ok(StepResult::Authenticated { user, groups, .. }) => return Ok((user, groups)),
            Ok(StepResult::InvalidToken { why, user }) => (why, user),
            Ok(StepResult::Continue { .. }) | Err(_) => (MALFORMED, None),
        };
        let reason = format!("invalid token by HTTP: {why}");
        self.failed(connection, Mechanism::OAuthBearer, user.as_deref(), &reason);
        Err(HttpRefusal::Token(why))
    }
}

fn basic(encoded: &str) -> Option<PlainCredentials> {
    let text = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    PlainCredentials::parse(format!("\0{user}\0{password}").as_bytes()).ok()
}
