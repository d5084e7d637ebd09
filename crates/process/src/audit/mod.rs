//! The audit trail. Each event goes to the log, with the target `audit`, and to an [`EventQueue`] if there is an audit topic.
//!
//! * `requests` describes what a request changes, and reads the results from its response. A [`PendingChange`] records both.
//! * `repeats` aggregates the events of normal operation, and `refusals` limits those that any client can cause.

mod event;
mod identity;
mod pending;
mod queue;
mod refusals;
mod repeats;
mod requests;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_transport::server::{ClientKey, ConnectionInfo, Failure};
use tracing::field::debug;

pub use event::Resource;
use event::{Event, Kind, OK, cut, unless_same};
pub use identity::{ClientIdentity, principal_called, principal_of};
pub use pending::{PendingChange, audited};
pub use queue::EventQueue;
use queue::Priority;
pub use refusals::Denied;
use refusals::{Counts, Lines, Subject};
use repeats::Repeats;
pub use requests::Changes;

/// How long refusals are counted, and how often [`Audit::end_period`] has to be called.
pub const AUDIT_PERIOD: Duration = Duration::from_secs(10);
/// Repeated events are aggregated for this many periods.
const AGGREGATED_PERIODS: u32 = 30;

/// The audit trail of one broker or coordinator.
#[derive(Debug, Default)]
pub struct Audit {
    /// A leaf.
    counts: Mutex<Counts>,
    /// A leaf.
    repeats: Mutex<Repeats>,
    periods: AtomicU32,
    queue: Option<Arc<EventQueue>>,
}

impl Audit {
    /// Without a queue, events are only logged.
    #[must_use]
    pub fn new(queue: Option<Arc<EventQueue>>) -> Self {
        Self { queue, ..Self::default() }
    }

    #[must_use]
    pub fn queue(&self) -> Option<&Arc<EventQueue>> {
        self.queue.as_ref()
    }

    /// Records that a request, or a part of it, was denied because a permission is missing.
    pub fn denied(&self, identity: &ClientIdentity, api: ApiKey, denied: &Denied) {
        let Denied { operation, kind, .. } = denied;
        let (event, names) = (Event::by(Kind::Denied, identity), denied.name_list());
        let subject = Subject { who: identity.owner(), api: Some(api), operation: Some(*operation) };
        if !self.may_tell(subject, names.len() + event.text_bytes()) {
            return;
        }
        tracing::info!(
            target: "audit",
            // As text it is quoted: a name with line feeds could forge log lines.
            principal = event.principal,
            host = event.host,
            api = api.name(),
            ?operation,
            resource_type = ?kind,
            resource = names,
            client_id = event.client_id,
            groups = event.group_list(),
            unmapped_name = event.unmapped_name,
            "a request was denied"
        );
        let (resources, details) = (denied.resources(), denied.details());
        self.store(&Event {
            api: Some(api.name()),
            resources,
            details,
            result: "DENIED".to_owned(),
            ..event
        });
    }

    /// Records a refused login. `user` is the name that the client sent, if it got so far.
    pub fn login_refused(&self, connection: &ConnectionInfo, user: Option<&str>, mechanism: &str, why: &str) {
        self.authentication_failed(
            connection,
            user,
            mechanism,
            why,
            ErrorCode::SaslAuthenticationFailed.name(),
        );
    }

    /// Records a connection that the server has closed, if that has ended the client's authentication.
    pub fn connection_failed(&self, connection: &ConnectionInfo, failure: Failure, why: &dyn Display) {
        let user = connection.principal().and_then(|principal| principal.strip_prefix("User:"));
        let awaits_login = user.is_none() && connection.login_max().is_some();
        let mechanism = match failure {
            Failure::Certificate => "a certificate",
            Failure::LoginOverdue | Failure::FrameTooLarge if awaits_login => "SASL",
            Failure::LoginOverdue
            | Failure::FrameTooLarge
            | Failure::Refused
            | Failure::Handshake
            | Failure::HandshakeAbandoned
            | Failure::WrongProtocol
            | Failure::InvalidFrame
            | Failure::Stalled => return,
        };
        self.authentication_failed(connection, user, mechanism, &why.to_string(), failure.name());
    }

    fn authentication_failed(
        &self,
        connection: &ConnectionInfo,
        user: Option<&str>,
        mechanism: &str,
        why: &str,
        result: &str,
    ) {
        let unmapped_name = unless_same(connection.unmapped_name().as_deref(), user);
        let (address, user, mechanism, why) =
            (connection.peer().ip(), user.map(cut), cut(mechanism), cut(why));
        let (listener, client_id) = (connection.listener(), cut(connection.client_id()));
        let subject = Subject { who: ClientKey::at(address).to_string(), api: None, operation: None };
        let texts = [mechanism, why, client_id].into_iter().chain(user).chain(unmapped_name.as_deref());
        if !self.may_tell(subject, texts.map(str::len).sum()) {
            return;
        }
        let host = address.to_canonical().to_string();
        tracing::info!(target: "audit", user, host, listener, mechanism, why, client_id, unmapped_name, "a login was refused");
        self.store(&Event {
            principal: user.map(|user| format!("User:{user}")).unwrap_or_default(),
            host,
            client_id: client_id.to_owned(),
            details: format!("{mechanism} on the listener {listener}: {why}"),
            unmapped_name,
            result: result.to_owned(),
            ..Event::new(Kind::AuthenticationFailed)
        });
    }

    /// Records a successful authentication. Those that differ only in their client id are aggregated.
    pub fn authenticated(&self, identity: &ClientIdentity, listener: &str, mechanism: &str) {
        let event = Event {
            details: format!("{mechanism} on the listener {listener}"),
            result: OK.to_owned(),
            count: Some(1),
            ..Event::by(Kind::Authenticated, identity)
        };
        let key = Event { time_ms: 0, client_id: String::new(), ..event.clone() };
        if !self.aggregate((0, key), &event, 1) {
            self.record_aggregated(&[event]);
        }
    }

    /// Records how many refusals were suppressed in this period, and begins the next one.
    pub fn end_period(&self) {
        let counts = std::mem::take(&mut *self.counts());
        for (Subject { who, api, operation }, Lines { held_back, .. }) in counts.by_subject {
            if held_back > 0 {
                let (api, operation) = (api.map(|api| api.name()), operation.map(debug));
                tracing::info!(target: "audit", who, api, operation, held_back, "more requests or logins were refused");
                let mut event = Event { api, count: Some(held_back), ..Event::new(Kind::Suppressed) };
                let field = if who.starts_with("User:") { &mut event.principal } else { &mut event.host };
                *field = who;
                self.store(&event);
            }
        }
        if (self.periods.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(AGGREGATED_PERIODS) {
            let due = self.repeats().end_period();
            self.record_aggregated(&due);
        }
    }

    /// Records everything that has only been counted so far.
    pub fn flush(&self) {
        self.periods.store(AGGREGATED_PERIODS - 1, Ordering::Relaxed);
        self.end_period();
    }

    /// See [`Repeats::count`].
    fn aggregate(&self, key: (u64, Event), event: &Event, immediate: u32) -> bool {
        let due = self.repeats().make_room();
        self.record_aggregated(&due);
        self.repeats().count(key, event, immediate)
    }

    fn record_aggregated(&self, events: &[Event]) {
        for event in events {
            let Event { principal, host, client_id, details, count, unmapped_name, .. } = event;
            if event.kind == Kind::Authenticated {
                let groups = event.group_list();
                tracing::info!(target: "audit", principal, host, details, client_id, groups, count, unmapped_name, "a client was authenticated");
            } else {
                pending::log(event, details);
            }
            self.store(event);
        }
    }

    fn store(&self, event: &Event) {
        let is_change = event.kind == Kind::Change && !pending::has_failed(&event.result);
        self.store_with(event, if is_change { Priority::RepeatedChange } else { Priority::Other });
    }

    fn store_with(&self, event: &Event, priority: Priority) {
        if let Some(queue) = &self.queue {
            queue.push(event, priority);
        }
    }

    fn may_tell(&self, subject: Subject, text_bytes: usize) -> bool {
        self.counts().take(subject, text_bytes)
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("no code panics while it holds the counts")
    }

    fn repeats(&self) -> MutexGuard<'_, Repeats> {
        self.repeats.lock().expect("no code panics while it holds the repeats")
    }
}
