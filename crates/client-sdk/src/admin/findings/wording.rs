//! Names and times in sentences, and arguments of commands that people paste into a shell.

use std::fmt::Write;

use ottla_protocol::generated::explain_clients::ExplainedConnection;
pub use ottla_protocol::text::counted;
use ottla_protocol::text::is_unprintable;
pub(super) use ottla_protocol::text::span;

use crate::admin::GroupMember;

pub(super) fn member(member: &GroupMember) -> String {
    client(&member.client_id, &member.host)
}

pub(super) fn client(id: &str, host: &str) -> String {
    format!("client {id} at {}", host.trim_start_matches('/'))
}

/// A line of evidence: what a broker has seen of a connection, and how sure it is that this belongs to the group.
pub(super) fn seen(connection: &ExplainedConnection, what: &str) -> String {
    let tie = if connection.group_age_ms < 0 { " (matched to the group only by its client id)" } else { "" };
    format!("{} {what}{tie}", client(&connection.client_id, &connection.client_host))
}

/// The user of a connection, if the broker tells it.
pub(super) fn user(connection: &ExplainedConnection) -> Option<&str> {
    connection.principal.as_deref().and_then(|principal| principal.strip_prefix("User:"))
}

/// One word for a shell.
pub(super) fn quoted(word: &str) -> String {
    // A backtick would end the command in a remedy.
    let needs_escape = |sign: char| is_unprintable(sign) || sign == '`';
    if !word.is_empty() && word.chars().all(|sign| sign.is_ascii_alphanumeric() || "._-/:@,".contains(sign)) {
        return word.to_owned();
    }
    if !word.contains(needs_escape) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let mut escaped = String::from("$'");
    for byte in word.bytes() {
        if byte.is_ascii_alphanumeric() {
            escaped.push(char::from(byte));
        } else {
            write!(escaped, "\\{byte:03o}").expect("a string grows");
        }
    }
    escaped + "'"
}

/// An option with a value, which may look like an option itself.
#[must_use]
pub fn option(name: &str, value: &str) -> String {
    format!("--{name}{}{}", if value.starts_with('-') { '=' } else { ' ' }, quoted(value))
}

/// A command of `ottla` about a name, which may look like an option.
#[must_use]
pub fn command(words: &str, name: &str, options: &str) -> String {
    let (quoted, blank) = (quoted(name), if options.is_empty() { "" } else { " " });
    if name.starts_with('-') {
        format!("`ottla {words} {options}{blank}-- {quoted}`")
    } else {
        format!("`ottla {words} {quoted}{blank}{options}`")
    }
}

/// The command that lets a user read a topic or a group. Names that it would take for patterns, and so allow more, are left open.
pub(super) fn allow_read(user: Option<&str>, kind: &str, name: Option<&str>) -> String {
    let user = user.filter(|user| *user != "*").unwrap_or("USER");
    let resource = option(kind, name.filter(|name| !name.ends_with('*')).unwrap_or("NAME"));
    let (add, list) = (command("acl add", user, &format!("--allow read {resource}")), "ottla acl list");
    format!(
        "Grant the permission with {add}. A deny ACL takes precedence, so also check `{list} {resource}`."
    )
}
