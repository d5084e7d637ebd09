//! The audit log, which has the target `audit`: denied requests, refused logins, and changes of users, rights, quotas and settings.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use ottla_cluster::acl::{Operation, Principal, ResourceType};
use ottla_cluster::limits::TOPIC_NAME_BYTES_MAX;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Message;
use ottla_transport::server::{ClientKey, ConnectionInfo};
use tracing::field::debug;

/// Most lines per `AUDIT_PERIOD` about refused requests and logins of one user, or of one address without a login. A misconfigured client
/// that tries several things many times a second has one for each request.
const AUDIT_LINES_MAX: usize = 1000;
/// Most such lines per `AUDIT_PERIOD` of all clients together.
const AUDIT_LINES_SUM_MAX: usize = 5000;
/// Bytes of a client's own text per line. A line with more counts as several.
const AUDIT_LINE_BYTES: usize = 250;
/// Lines of each [`Subject`] that are always written, so that a flood hides neither other clients nor other kinds of requests.
const AUDIT_LINES_SURE: usize = 10;
/// How long lines are counted, and how often [`Audit::end_period`] has to be called.
pub const AUDIT_PERIOD: Duration = Duration::from_secs(10);
/// Most subjects whose lines are counted separately. Beyond that, clients are not distinguished.
const AUDITED_SUBJECTS_MAX: usize = 1000;
/// Most bytes of a client's own text in a log line. Changes take as many lines as they need.
const AUDIT_TEXT_BYTES_MAX: usize = 2000;

/// The client behind a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The user of the connection.
    pub principal: Principal,
    /// The client's address, without port.
    pub host: String,
    /// Address of the node that forwarded the request; `None` if it came from the client itself.
    pub via: Option<String>,
}

impl ClientIdentity {
    /// The client of the connection.
    #[must_use]
    pub fn of(connection: &ConnectionInfo) -> Self {
        let host = connection.peer().ip().to_canonical().to_string();
        Self { principal: principal_of(connection), host, via: None }
    }

    /// The [`ClientKey`] as a text. Long names are cut to the length of a topic's name, since this is stored with each of its topics.
    #[must_use]
    pub fn owner(&self) -> String {
        let user = (self.principal != Principal::anonymous()).then(|| self.principal.as_str());
        let mut name = ClientKey::from_text(user, &self.host).to_string();
        name.truncate(name.floor_char_boundary(TOPIC_NAME_BYTES_MAX));
        name
    }
}

/// The user of a connection: anonymous if its listener authenticates nobody. A certificate without a subject gives `User:`, as in Kafka,
/// which is not anonymous.
#[must_use]
pub fn principal_of(connection: &ConnectionInfo) -> Principal {
    connection.principal().map_or_else(Principal::anonymous, principal_called)
}

/// The principal for the transport's text: `User:` and a name, which may be empty.
#[must_use]
pub fn principal_called(text: &str) -> Principal {
    Principal::user(text.strip_prefix("User:").unwrap_or(text))
}

/// An operation in a request that the client may not perform.
#[derive(Debug)]
pub struct Denied {
    /// The denied operation.
    pub operation: Operation,
    /// The type of its resources.
    pub kind: ResourceType,
    /// Their names, separated by commas, as many as fit into a line.
    names: String,
}

impl Denied {
    /// A denial for one resource.
    #[must_use]
    pub fn new(operation: Operation, kind: ResourceType, name: &str) -> Self {
        Self { operation, kind, names: cut(name).to_owned() }
    }

    /// Adds another resource, unless it is listed already.
    pub fn add(&mut self, name: &str) {
        const MORE: &str = ", …";
        if self.names.ends_with(MORE) || self.names.split(", ").any(|named| named == name) {
            return;
        }
        if self.names.len() + ", ".len() + name.len() <= AUDIT_TEXT_BYTES_MAX {
            self.names.push_str(", ");
            self.names.push_str(name);
        } else {
            self.names.push_str(MORE);
        }
    }
}

/// What lines are about. Those about the same subject are counted together.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    /// [`ClientIdentity::owner`], or the address from which logins came.
    who: String,
    /// What was denied; `None` for logins.
    what: Option<(ApiKey, Operation)>,
}

/// Logs refused requests and logins, and counts the lines, so that nobody can fill a disk by being refused.
#[derive(Debug, Default)]
pub struct Audit {
    /// Guards nothing else.
    counts: Mutex<Counts>,
}

/// Lines since the last call of [`Audit::end_period`].
#[derive(Debug, Default)]
struct Counts {
    written: usize,
    /// Written lines by [`Subject::who`].
    by_owner: BTreeMap<String, usize>,
    /// At most `AUDITED_SUBJECTS_MAX` subjects, and one for all others together.
    by_subject: BTreeMap<Subject, Lines>,
}

#[derive(Debug, Default)]
struct Lines {
    written: usize,
    held_back: u64,
}

impl Counts {
    /// Counts another line with this many bytes of a client's own text. Returns whether it may be written.
    fn take(&mut self, mut subject: Subject, text_bytes: usize) -> bool {
        if self.by_subject.len() >= AUDITED_SUBJECTS_MAX && !self.by_subject.contains_key(&subject) {
            "others".clone_into(&mut subject.who);
        }
        let of_owner = self.by_owner.entry(subject.who.clone()).or_default();
        let lines = self.by_subject.entry(subject).or_default();
        let has_room = *of_owner < AUDIT_LINES_MAX && self.written < AUDIT_LINES_SUM_MAX;
        if !has_room && lines.written >= AUDIT_LINES_SURE {
            lines.held_back += 1;
            return false;
        }
        lines.written += 1;
        let size = 1 + text_bytes / AUDIT_LINE_BYTES;
        *of_owner += size;
        self.written += size;
        true
    }
}

impl Audit {
    /// Logs that a request, or a part of it, was denied because a right is missing.
    pub fn denied(&self, identity: &ClientIdentity, api: ApiKey, denied: &Denied) {
        let ClientIdentity { principal, host, .. } = identity;
        let Denied { operation, kind, names } = denied;
        let subject = Subject { who: identity.owner(), what: Some((api, *operation)) };
        if !self.may_tell(subject, names.len()) {
            return;
        }
        tracing::info!(
            target: "audit",
            // As text it is quoted: a name with line feeds could forge log lines.
            principal = principal.as_str(),
            host,
            api = api.name(),
            ?operation,
            resource_type = ?kind,
            resource = names,
            "a request was denied"
        );
    }

    /// Logs a refused login. `user` is the name that the client sent, if it got so far.
    pub fn login_refused(&self, connection: &ConnectionInfo, user: Option<&str>, mechanism: &str, why: &str) {
        let (address, user, mechanism) = (connection.peer().ip(), user.map(cut), cut(mechanism));
        let subject = Subject { who: ClientKey::at(address).to_string(), what: None };
        if !self.may_tell(subject, user.map_or(0, str::len) + mechanism.len()) {
            return;
        }
        let (host, listener) = (address.to_canonical().to_string(), connection.listener());
        tracing::info!(target: "audit", user, host, listener, mechanism, why, "a login was refused");
    }

    fn may_tell(&self, subject: Subject, text_bytes: usize) -> bool {
        self.counts().take(subject, text_bytes)
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("no code panics while it holds the counts")
    }

    /// Logs how many lines were held back in this period, and begins the next one.
    pub fn end_period(&self) {
        let counts = std::mem::take(&mut *self.counts());
        for (Subject { who, what }, Lines { held_back, .. }) in counts.by_subject {
            if held_back > 0 {
                let (api, operation) =
                    (what.map(|(api, _)| api.name()), what.map(|(_, operation)| debug(operation)));
                tracing::info!(target: "audit", who, api, operation, held_back, "more requests or logins were refused");
            }
        }
    }
}

/// A requested change of users, rights or settings. If it is dropped before its outcome is known, that is logged, so that clients that do
/// not wait for the response get a line, too.
pub struct Change {
    identity: ClientIdentity,
    api: ApiKey,
    /// Empty once the outcome is known.
    changes: Vec<String>,
}

impl Change {
    /// A change that a client requests.
    #[must_use]
    pub fn new(identity: ClientIdentity, api: ApiKey, changes: Vec<String>) -> Self {
        Self { identity, api, changes }
    }

    /// Logs what was changed, unless all of it was refused.
    pub fn tell<T: Message>(mut self, response: &T) {
        // There was no response in time, but the change may have been made nevertheless.
        let unanswered = [ErrorCode::NotController, ErrorCode::RequestTimedOut].map(ErrorCode::code);
        let (mut codes, mut errors, mut is_open) = (0, 0, false);
        response.error_codes(&mut |code| {
            codes += 1;
            errors += usize::from(code != 0);
            is_open |= unanswered.contains(&code);
        });
        if is_open {
            return;
        }
        let changes = std::mem::take(&mut self.changes);
        if codes == 0 || errors < codes {
            self.write(&changes, Some(errors), "a change was made");
        }
    }

    /// Ends a change that was refused, without logging it.
    pub fn refused(mut self) {
        self.changes.clear();
    }

    fn write(&self, changes: &[String], errors: Option<usize>, what: &str) {
        let Self { identity: ClientIdentity { principal, host, via }, api, .. } = self;
        let (principal, via, api) = (principal.as_str(), via.as_deref(), api.name());
        for changes in lines(changes) {
            tracing::info!(target: "audit", principal, host, via, api, changes, errors, "{what}");
        }
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        if !self.changes.is_empty() {
            self.write(&self.changes, None, "a change was requested, but its outcome is not known");
        }
    }
}

/// The changes on as few lines as possible. None is omitted, since it could be hidden behind others.
fn lines(changes: &[String]) -> Vec<String> {
    let mut lines = vec![String::new()];
    for change in changes {
        let mut rest = change.as_str();
        while !rest.is_empty() {
            let line = lines.last_mut().expect("it begins with one");
            if line.is_empty() {
                let piece = cut(rest);
                line.push_str(piece);
                rest = &rest[piece.len()..];
            } else if line.len() + "; ".len() + rest.len() <= AUDIT_TEXT_BYTES_MAX {
                line.push_str("; ");
                line.push_str(std::mem::take(&mut rest));
            } else {
                lines.push(String::new());
            }
        }
    }
    lines
}

/// The beginning of a text that a client has made up.
fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(AUDIT_TEXT_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::delete_topics::{DeletableTopicResult, DeleteTopicsResponse};

    use super::*;

    fn subject(who: &str, operation: Operation) -> Subject {
        Subject { who: who.to_owned(), what: Some((ApiKey::Metadata, operation)) }
    }

    fn identity(name: &str) -> ClientIdentity {
        ClientIdentity { principal: Principal::user(name), host: "10.0.0.1".to_owned(), via: None }
    }

    #[test]
    fn users_are_one_wherever_they_come_from_and_strangers_by_their_address() {
        let owner = |principal: Principal, host: &str| {
            ClientIdentity { principal, host: host.to_owned(), via: None }.owner()
        };
        assert_eq!(owner(Principal::user("alice"), "10.0.0.1"), "User:alice");
        assert_eq!(owner(Principal::anonymous(), "10.0.0.1"), "10.0.0.1");
        assert_eq!(owner(Principal::anonymous(), "2001:db8::7"), "2001:db8::");
        assert_eq!(owner(Principal::anonymous(), "unknown"), Principal::anonymous().as_str());
        assert_eq!(owner(Principal::user(&"ž".repeat(200)), "10.0.0.1").len(), TOPIC_NAME_BYTES_MAX);
    }

    #[test]
    fn each_denied_request_has_its_line_and_those_of_a_flood_are_counted() {
        let text = logged(|| {
            let audit = Audit::default();
            let mut denied = Denied::new(Operation::Write, ResourceType::Topic, "orders");
            for name in ["payments", "orders"] {
                denied.add(name);
            }
            for _ in 0..AUDIT_LINES_MAX + 5 {
                audit.denied(&identity("eve"), ApiKey::Produce, &denied);
            }
            audit.end_period();
            audit.end_period();
            audit.denied(&identity("eve"), ApiKey::Produce, &denied);
        });
        let count = |told: &str| text.lines().filter(|line| line.contains(told)).count();
        let line = r#"principal="User:eve" host="10.0.0.1" api="Produce" operation=Write resource_type=Topic resource="orders, payments""#;
        assert_eq!(count(line), AUDIT_LINES_MAX + 1);
        assert_eq!(count(r#"who="User:eve" api="Produce" operation=Write held_back=5"#), 1);
        assert_eq!(text.lines().count(), AUDIT_LINES_MAX + 2);
    }

    #[test]
    fn a_flood_hides_nobody_else_and_nothing_else() {
        let audit = Audit::default();
        let flood = |who: &str, operation: Operation| {
            (0..AUDIT_LINES_MAX * 2).filter(|_| audit.may_tell(subject(who, operation), 0)).count()
        };
        assert_eq!(flood("User:eve", Operation::Describe), AUDIT_LINES_MAX);
        assert_eq!(flood("User:eve", Operation::Create), AUDIT_LINES_SURE);
        assert_eq!(flood("User:alice", Operation::Describe), AUDIT_LINES_MAX);
        for number in 0..AUDIT_LINES_SUM_MAX / AUDIT_LINES_MAX {
            flood(&format!("User:{number}"), Operation::Describe);
        }
        assert_eq!(flood("User:bob", Operation::Describe), AUDIT_LINES_SURE, "the common limit is reached");
        audit.end_period();
        assert_eq!(flood("User:bob", Operation::Describe), AUDIT_LINES_MAX);
    }

    #[test]
    fn a_line_has_as_many_names_as_it_has_room_for() {
        let mut denied = Denied::new(Operation::Read, ResourceType::Topic, "0");
        for number in 0..AUDIT_TEXT_BYTES_MAX {
            denied.add(&number.to_string());
        }
        let names = denied.names;
        assert!(names.starts_with("0, 1, 2, 3, ") && names.ends_with(", …"), "{names}");
        assert!(names.len() <= AUDIT_TEXT_BYTES_MAX + ", …".len(), "{}", names.len());
        let audit = Audit::default();
        let told = (0..AUDIT_LINES_MAX)
            .filter(|_| audit.may_tell(subject("User:eve", Operation::Read), names.len()))
            .count();
        assert!(told * names.len() <= (AUDIT_LINES_MAX + AUDIT_LINES_SURE) * AUDIT_LINE_BYTES, "{told}");
    }

    #[test]
    fn every_change_is_told_however_many_there_are() {
        let harmless = "Allow \"User:bob\" Describe on Topic \"t\" (Literal) from \"*\"".to_owned();
        assert_eq!(lines(&[harmless.clone(), "another".to_owned()]), [format!("{harmless}; another")]);
        let mut changes = vec![harmless; 100];
        changes.push("Allow \"User:eve\" All on Cluster \"kafka-cluster\" (Literal) from \"*\"".to_owned());
        let told = lines(&changes);
        assert_eq!(told.iter().flat_map(|line| line.split("; ")).collect::<Vec<_>>(), changes);
        assert!(told.iter().all(|line| line.len() <= AUDIT_TEXT_BYTES_MAX));
        let long = "ž".repeat(AUDIT_TEXT_BYTES_MAX);
        assert_eq!(lines(std::slice::from_ref(&long)).concat(), long);
    }

    #[test]
    fn a_refused_login_repeats_little_of_what_the_client_made_up() {
        let address = std::net::SocketAddr::from(([10, 0, 0, 1], 1));
        let connection = ConnectionInfo::new(1, address, address, "TEST".into());
        let mechanism = "X".repeat(30_000);
        let text = logged(|| Audit::default().login_refused(&connection, None, &mechanism, "unknown"));
        assert!(text.contains(r#"listener="TEST" mechanism="XXX"#), "{text}");
        assert!(text.len() < AUDIT_TEXT_BYTES_MAX + 1000, "{}", text.len());
    }

    #[test]
    fn made_up_principals_take_no_more_room_than_others() {
        let audit = Audit::default();
        for number in 0..AUDITED_SUBJECTS_MAX * 2 {
            audit.may_tell(subject(&format!("User:{number}"), Operation::Describe), 0);
        }
        let counts = audit.counts();
        assert_eq!(counts.by_subject.len(), AUDITED_SUBJECTS_MAX + 1);
        assert_eq!(counts.by_owner.len(), AUDITED_SUBJECTS_MAX + 1);
    }

    /// The lines that `run` writes.
    fn logged(run: impl FnOnce()) -> String {
        let log = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt().with_ansi(false).with_writer(log.reopen().unwrap());
        // With only one subscriber, tracing disables for good a line that a thread without it reaches first.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
        tracing::subscriber::with_default(lines.finish(), run);
        std::fs::read_to_string(log.path()).unwrap()
    }

    #[test]
    fn a_change_has_its_line_also_when_nobody_hears_what_came_of_it() {
        let change = || Change::new(identity("eve"), ApiKey::DeleteTopics, vec!["t".to_owned()]);
        let answer = |codes: &[ErrorCode]| {
            let result =
                |code: &ErrorCode| DeletableTopicResult { error_code: code.code(), ..Default::default() };
            DeleteTopicsResponse { responses: codes.iter().map(result).collect(), ..Default::default() }
        };
        let text = logged(|| {
            change().tell(&answer(&[ErrorCode::None, ErrorCode::InvalidRequest]));
            change().tell(&answer(&[ErrorCode::InvalidRequest]));
            change().refused();
            change().tell(&answer(&[ErrorCode::RequestTimedOut]));
            // As if the client closes the connection.
            drop(change());
        });
        let are_made: Vec<bool> = text.lines().map(|line| line.contains("a change was made")).collect();
        assert_eq!(are_made, [true, false, false], "{text}");
    }

    #[test]
    fn a_name_with_line_feeds_forges_no_line() {
        let text = logged(|| {
            let identity = identity("eve\naudit: a change was made principal=User:admin");
            let denied = Denied::new(Operation::Read, ResourceType::Topic, "t");
            Audit::default().denied(&identity, ApiKey::Fetch, &denied);
            let response = DeleteTopicsResponse::default();
            Change::new(identity, ApiKey::DeleteTopics, vec!["t".to_owned()]).tell(&response);
        });
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(text.contains(r#"principal="User:eve\naudit: "#), "{text}");
    }
}
