//! Exit codes and advice for errors.

use std::fmt;
use std::io::{self, ErrorKind};

use ottla_admin::error::{PlanError, is_unreachable};
use ottla_admin::names;
use ottla_admin::schemas::RegistryError;
use ottla_client_sdk::internals::suspects_size;
use ottla_client_sdk::{Admin, ClientError, Error, ErrorCode, Resource};
use ottla_protocol::CHANGED_NOTHING;
use ottla_protocol::phrases::{LOGIN_REQUIRED, tls};
use ottla_protocol::sasl::{GSSAPI, OAUTHBEARER};

use crate::output::remark;

/// Done, but something is unhealthy or damaged.
pub const UNHEALTHY: u8 = 1;
/// The command or its input is wrong.
pub const MISUSED: u8 = 2;
/// What was named does not exist.
pub const NOT_FOUND: u8 = 3;
/// No broker could be reached in time.
pub const UNREACHABLE: u8 = 4;
/// The cluster refused the request.
pub const REFUSED: u8 = 5;

/// Follows whatever is said about a connection that fails.
pub const DOCTOR_HINT: &str =
    "  hint: `ottla doctor` with the same options checks the connection step by step";

/// Something that was named does not exist, according to this command instead of the cluster.
#[derive(Debug)]
pub struct NotFound(pub String);

impl fmt::Display for NotFound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NotFound {}

/// The user lacks a right, which the cluster's own error does not name.
#[derive(Debug)]
pub struct Denied(pub String);

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Denied {}

/// The cluster cannot respond for a known reason, so that no hint about the connection applies.
#[derive(Debug)]
pub struct Unavailable(pub String);

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unavailable {}

/// The context of errors that concern the source of a migration, to which the usual options and their hints do not apply.
#[derive(Debug)]
pub struct OfSource;

impl fmt::Display for OfSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot read the source")
    }
}

const SOURCE_HINT: &str = "  hint: the source's address, authentication and TLS settings come only from --from, --from-profile \
    and --from-command-config; `ottla doctor` checks them as -b, --profile and --command-config";

/// How `user` gets the `operations` on a topic or a group, which is the `kind`.
pub fn grant(user: Option<&str>, operations: &str, kind: &str, name: &str) -> String {
    let (user, name) = (user.map_or("USER".to_owned(), shell_word), shell_word(name));
    format!(
        "an administrator can grant it with `ottla acl add {user} --allow {operations} --{kind} {name}`, unless `ottla acl \
         list --{kind} {name}` shows an ACL that denies it"
    )
}

/// A name as one word of a command that people copy into a shell.
pub fn shell_word(name: &str) -> String {
    let is_plain =
        !name.is_empty() && name.chars().all(|sign| sign.is_alphanumeric() || "._-@:/".contains(sign));
    if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

/// The end of a sentence about a name that does not exist.
pub fn did_you_mean(meant: Option<&str>) -> String {
    meant.map(|name| format!("; did you mean {}?", shell_word(name))).unwrap_or_default()
}

/// The exit code of an error.
pub fn exit_code(error: &anyhow::Error) -> u8 {
    if let Some(Failures(errors)) = error.downcast_ref() {
        return errors.last().map_or(MISUSED, exit_code);
    }
    if error.is::<NotFound>() || matches!(error.downcast_ref(), Some(PlanError::NotFound(_))) {
        return NOT_FOUND;
    }
    if error.is::<Denied>() {
        return REFUSED;
    }
    if error.is::<Unavailable>() {
        return UNREACHABLE;
    }
    if let Some(error) = error.downcast_ref() {
        return of_registry(error);
    }
    error.chain().find_map(of_client).map_or(MISUSED, of_cluster)
}

fn of_registry(error: &RegistryError) -> u8 {
    match error {
        // An invalid schema, version, level or subject.
        RegistryError::Unusable(_) | RegistryError::Refused { code: 42201..=42203 | 42208, .. } => MISUSED,
        RegistryError::Refused { status: 404, .. } => NOT_FOUND,
        RegistryError::Unreachable(_)
        | RegistryError::Refused { status: 502.., .. }
        | RegistryError::Refused { code: 50002..=50004, .. } => UNREACHABLE,
        RegistryError::Absent(_) | RegistryError::Refused { .. } => REFUSED,
        RegistryError::Client(error) => of_cluster(error),
    }
}

/// The client's error, if this cause is one.
fn of_client<'a>(cause: &'a (dyn std::error::Error + 'static)) -> Option<&'a Error> {
    match (cause.downcast_ref(), cause.downcast_ref()) {
        (Some(PlanError::Client(error) | PlanError::PartlyDone { error, .. }), _) => Some(error),
        (_, Some(RegistryError::Client(error))) => Some(error),
        _ => cause.downcast_ref(),
    }
}

/// The exit code of an error of the client.
pub fn of_cluster(error: &Error) -> u8 {
    match error {
        Error::Options(_) | Error::RecordTooLarge { .. } | Error::Encode { .. } => MISUSED,
        Error::NoSuchPartition { .. } => NOT_FOUND,
        Error::Token { is_retriable: true, .. } => UNREACHABLE,
        Error::Login { .. } | Error::Token { .. } => REFUSED,
        Error::Bootstrap { .. } | Error::Connection { .. } => UNREACHABLE,
        Error::TimedOut { last, .. } => match of_cluster(last) {
            NOT_FOUND => NOT_FOUND,
            _ => UNREACHABLE,
        },
        other => match other.code() {
            Some(
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::GroupIdNotFound
                | ErrorCode::TransactionalIdNotFound
                | ErrorCode::BrokerIdNotRegistered,
            ) => NOT_FOUND,
            _ => REFUSED,
        },
    }
}

/// Prints an error and a hint.
pub fn tell(error: &anyhow::Error) {
    match error.downcast_ref() {
        Some(Failures(errors)) => errors.iter().for_each(tell),
        None => tell_with_name(error, None),
    }
}

/// The topic or group that was probably meant, if the error is about one that does not exist.
pub async fn meant_by(error: &anyhow::Error, admin: &Admin) -> Option<String> {
    names::meant_by(admin, error.chain().find_map(of_client).filter(|_| !error.is::<OfSource>())?).await
}

/// Like [`tell`], with the name that was probably `meant`.
pub fn tell_with_name(error: &anyhow::Error, meant: Option<&str>) {
    remark(&format!("ottla: {}", with_causes(error)));
    if let Some(name) = meant {
        remark(&format!("  hint: did you mean {}?", shell_word(name)));
    }
    if error.chain().find_map(of_client).is_some_and(may_have_changed) {
        remark(
            "  note: the cluster did not confirm the change, but it may have been made, or may still be made",
        );
    }
    if error.is::<OfSource>() {
        if !error.is::<NotFound>() {
            remark(SOURCE_HINT);
        }
        return;
    }
    if let Some(hint) = hint(error) {
        remark(&format!("  hint: {hint}"));
    }
    if error.chain().find_map(of_client).is_some_and(|error| {
        is_unreachable(error) || matches!(error, Error::Login { .. } | Error::Token { .. })
    }) {
        remark(DOCTOR_HINT);
    }
}

/// Whether a request that changes something has timed out. The client names such a call after its API, or after its effect.
fn may_have_changed(error: &Error) -> bool {
    const CHANGES: [&str; 8] =
        ["Create", "Delete", "Alter", "OffsetCommit", "Elect", "Update", "Unregister", "deleting "];
    let Error::TimedOut { what, last, .. } = error else { return false };
    CHANGES.iter().any(|word| what.contains(word)) && !last.to_string().contains(CHANGED_NOTHING)
}

/// The text of an error with its causes. Errors of the client already contain theirs.
fn with_causes(error: &anyhow::Error) -> String {
    let mut texts = Vec::new();
    for cause in error.chain() {
        texts.push(cause.to_string());
        if of_client(cause).is_some() {
            break;
        }
    }
    texts.join(": ")
}

/// Errors for some of the resources that were named. The others are processed all the same, as by `rm`.
#[derive(Debug, Default)]
pub struct Failures(Vec<anyhow::Error>);

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(with_causes)).join("; "))
    }
}

impl std::error::Error for Failures {}

impl Failures {
    /// Adds an error.
    ///
    /// # Errors
    /// The errors so far, if no broker could be reached: all further attempts would fail, too, each after a time-out.
    pub fn add(&mut self, error: impl Into<anyhow::Error>) -> anyhow::Result<()> {
        let error = error.into();
        let is_vain = error.chain().find_map(of_client).is_some_and(is_unreachable)
            || error.downcast_ref().is_some_and(RegistryError::is_general);
        self.0.push(error);
        if is_vain { std::mem::take(self).end() } else { Ok(()) }
    }

    /// Finishes.
    ///
    /// # Errors
    /// All errors as one. The last determines the exit code.
    pub fn end(self) -> anyhow::Result<()> {
        if self.0.is_empty() { Ok(()) } else { Err(self.into()) }
    }

    /// The errors that `error` consists of.
    pub fn split(error: anyhow::Error) -> Vec<anyhow::Error> {
        error.downcast().map_or_else(|single| vec![single], |Failures(errors)| errors)
    }
}

/// The advice for a file that cannot be read, which precedes the reason.
pub fn unreadable(name: impl fmt::Display) -> String {
    format!("{name}: specify a file that exists and can be read")
}

/// A command or option that helps, if there is one.
fn hint(error: &anyhow::Error) -> Option<&'static str> {
    match error.downcast_ref() {
        Some(RegistryError::Refused { status: 401, .. }) => Some(
            "use --registry-user NAME or --registry-token-file FILE: the cluster's credentials are not sent to a registry's URL",
        ),
        Some(RegistryError::Refused { code: 40401, .. }) => Some("`ottla schema list` shows all subjects"),
        Some(RegistryError::Refused { code: 40402, .. }) => {
            Some("`ottla schema list SUBJECT` shows all versions")
        }
        Some(RegistryError::Refused { code: 40404 | 40406, .. }) => Some("use --permanent for a hard delete"),
        Some(RegistryError::Refused { status: 409, .. }) => {
            Some("`ottla schema compatibility SUBJECT` shows and sets the level")
        }
        Some(RegistryError::Unreachable(why)) if why.contains(tls::CERTIFICATE) => {
            Some("--registry-ca FILE sets the trusted CA certificates")
        }
        _ => of_error(error.chain().find_map(of_client)?),
    }
}

/// A hint for connections that fail because of the listener's security protocol.
fn wanted(error: &Error) -> Option<&'static str> {
    match error {
        Error::Connection { source: ClientError::Closed(_), .. } => Some(
            "use --tls if the listener requires TLS, and --user NAME if it requires authentication, or wait: the broker may still be starting",
        ),
        Error::Connection { source: ClientError::Tls { .. }, .. } => Some(
            "--ca FILE sets the trusted CA certificates, --certificate FILE your own certificate; omit --tls if the listener is unencrypted",
        ),
        // Kafka's unencrypted listeners close the connection on a TLS handshake without an error.
        Error::Connection { source: ClientError::Connect { source, .. }, .. }
            if matches!(
                source.kind(),
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
            ) =>
        {
            Some("omit --tls if the listener is unencrypted, or wait: the broker may still be starting")
        }
        _ => None,
    }
}

fn of_error(error: &Error) -> Option<&'static str> {
    match error {
        _ if suspects_size(error) => return None,
        Error::TimedOut { last, .. } => return of_error(last),
        Error::Bootstrap { last, .. } => {
            let absent = "specify the cluster with --bootstrap HOST:PORT, or start a broker: `ottla-broker`";
            return wanted(last).or(Some(absent));
        }
        Error::Login { user: None, reason, .. }
            if reason.strip_prefix(LOGIN_REQUIRED) == Some(OAUTHBEARER) =>
        {
            return Some(
                "use --oauth-endpoint URL and --oauth-client-id ID, or --command-config FILE with Kafka client properties",
            );
        }
        Error::Login { user: None, reason, .. } if reason.strip_prefix(LOGIN_REQUIRED) == Some(GSSAPI) => {
            return Some("ottla does not support Kerberos: use a listener with PLAIN, SCRAM or OAUTHBEARER");
        }
        Error::Login { user: None, .. } => {
            return Some("use --user NAME, or --command-config FILE with Kafka client properties");
        }
        Error::Connection { .. } => {
            let elsewhere = "`ottla cluster` shows the addresses that the brokers advertise";
            return wanted(error).or(Some(elsewhere));
        }
        Error::NoSuchPartition { .. } => {
            return Some(
                "`ottla topic describe TOPIC` shows the partitions, `ottla topic alter TOPIC --partitions COUNT` adds some",
            );
        }
        _ => {}
    }
    match error.code()? {
        ErrorCode::UnknownTopicOrPartition => Some("`ottla topic list` shows all topics"),
        ErrorCode::TopicAuthorizationFailed => Some("`ottla doctor --topic TOPIC` shows your permissions"),
        ErrorCode::GroupAuthorizationFailed => Some("`ottla doctor --group GROUP` shows your permissions"),
        ErrorCode::GroupIdNotFound => Some("`ottla group list` shows all groups"),
        ErrorCode::TransactionalIdNotFound => Some("`ottla transaction list` shows all transactional ids"),
        ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId => {
            Some("`ottla group describe GROUP` shows the group's members")
        }
        ErrorCode::GroupSubscribedToTopic => {
            Some("the group still reads this topic: stop the members that `ottla group describe GROUP` shows")
        }
        ErrorCode::LeaderNotAvailable
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend => Some("`ottla cluster health` shows what is offline"),
        ErrorCode::InvalidConfig => Some(match refused_resource(error) {
            Some(Resource::Broker(_) | Resource::Brokers) => {
                "`ottla config describe broker ID --all` shows keys and values"
            }
            Some(Resource::Group(_)) => "`ottla config describe group GROUP --all` shows keys and values",
            _ => "`ottla config describe topic TOPIC --all` shows keys and values",
        }),
        _ => None,
    }
}

/// The brokers or the group whose configuration was refused. The error has only the resource's display form.
fn refused_resource(error: &Error) -> Option<Resource> {
    let Error::Refused { what, .. } = error else { return None };
    let (_kind, name) = what.split_once(' ')?;
    let broker = name.parse().ok().map(Resource::Broker);
    let mut candidates = broker.into_iter().chain([Resource::Brokers, Resource::Group(name.to_owned())]);
    candidates.find(|resource| resource.to_string() == *what)
}

/// Whether the reader of the output has closed it (`ottla ... | head`).
pub fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::BrokenPipe)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(code: ErrorCode) -> Error {
        Error::Topic { topic: "t".to_owned(), code, message: None }
    }

    #[test]
    fn exit_codes_tell_absence_silence_and_refusal_apart() {
        let late = |last| Error::TimedOut {
            what: "x".to_owned(),
            after: std::time::Duration::ZERO,
            last: Box::new(last),
        };
        let cases = [
            (topic(ErrorCode::UnknownTopicOrPartition), NOT_FOUND),
            (topic(ErrorCode::TopicAlreadyExists), REFUSED),
            (late(topic(ErrorCode::LeaderNotAvailable)), UNREACHABLE),
            (late(topic(ErrorCode::UnknownTopicOrPartition)), NOT_FOUND),
            (Error::Options("x".to_owned()), MISUSED),
        ];
        for (error, code) in cases {
            assert_eq!(exit_code(&anyhow::Error::new(error.clone()).context("more")), code, "{error}");
            assert_eq!(exit_code(&PlanError::Client(error.clone()).into()), code, "{error}");
        }
        assert_eq!(exit_code(&PlanError::Invalid("own".to_owned()).into()), MISUSED);
        assert_eq!(exit_code(&PlanError::NotFound("none".to_owned()).into()), NOT_FOUND);
        assert_eq!(exit_code(&anyhow::anyhow!("own")), MISUSED);
        assert_eq!(exit_code(&NotFound("none".to_owned()).into()), NOT_FOUND);
    }

    #[test]
    fn names_in_commands_stay_one_word() {
        assert_eq!(
            ["orders-1", "a b; c", "it's", ""].map(shell_word),
            ["orders-1", "'a b; c'", r"'it'\''s'", "''"]
        );
    }

    #[test]
    fn a_cause_is_told_once() {
        let source = std::sync::Arc::new(io::Error::other("checksum"));
        let corrupt = Error::Corrupt { topic: "t".to_owned(), partition: 0, offset: 7, source };
        let said = with_causes(&anyhow::Error::new(corrupt).context("reading"));
        assert!(said.starts_with("reading: t-0: damaged batch at offset 7: checksum: "), "{said}");
        assert_eq!(said.matches("checksum").count(), 1, "{said}");
        let unreadable = anyhow::Error::new(io::Error::other("denied")).context("x");
        assert_eq!(with_causes(&unreadable), "x: denied");
    }

    #[test]
    fn hints_name_the_option_or_the_command_that_helps() {
        let connection = |source| Error::Connection { broker: "x:1".into(), source };
        let bootstrap = |last| Error::Bootstrap { addresses: "x:1".to_owned(), last: Box::new(last) };
        let hung_up = || connection(ClientError::Closed("by the peer".into()));
        let untrusted =
            || connection(ClientError::Tls { address: "x:1".to_owned(), reason: "no".to_owned() });
        let unreached = |kind: ErrorKind| {
            let source = std::sync::Arc::new(io::Error::from(kind));
            connection(ClientError::Connect { address: "x:1".to_owned(), source })
        };
        let silence = || connection(ClientError::Timeout(std::time::Duration::ZERO));
        let invalid = |resource: Resource| Error::Refused {
            what: resource.to_string(),
            code: ErrorCode::InvalidConfig,
            message: None,
        };
        let login = |mechanisms: &str| Error::Login {
            broker: "x:1".into(),
            user: None,
            reason: format!("{LOGIN_REQUIRED}{mechanisms}"),
        };
        let cases = [
            (invalid(Resource::Brokers), "config describe broker"),
            (invalid(Resource::Group("stock brokers".to_owned())), "config describe group"),
            (login("OAUTHBEARER"), "--oauth-endpoint"),
            (login("GSSAPI"), "does not support Kerberos"),
            (login("PLAIN or GSSAPI"), "--user NAME"),
            (hung_up(), "--tls"),
            (bootstrap(hung_up()), "--tls"),
            (bootstrap(untrusted()), "--ca FILE"),
            (bootstrap(untrusted()), "omit --tls"),
            (bootstrap(unreached(ErrorKind::UnexpectedEof)), "omit --tls"),
            (bootstrap(unreached(ErrorKind::ConnectionReset)), "omit --tls"),
            (bootstrap(unreached(ErrorKind::ConnectionRefused)), "--bootstrap HOST:PORT"),
            (silence(), "`ottla cluster`"),
            (bootstrap(silence()), "--bootstrap HOST:PORT"),
            (
                Error::NoSuchPartition { topic: "copy".to_owned(), partition: 1, count: 1 },
                "alter TOPIC --partitions",
            ),
            (invalid(Resource::Broker(1)), "config describe broker ID --all"),
            (topic(ErrorCode::InvalidConfig), "config describe topic TOPIC --all"),
        ];
        for (error, said) in cases {
            let hint = hint(&anyhow::Error::new(error.clone()));
            assert!(hint.is_some_and(|hint| hint.contains(said)), "{error}: {hint:?}");
        }
    }
}
