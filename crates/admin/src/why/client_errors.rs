//! The errors that brokers have returned to the application of a group. An application that cannot write its results stops or restarts
//! just like one that fails on a record.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::consumer_connections;
use ottla_client_sdk::{Admin, DescribedGroup, ErrorCode, ErrorFilter, GroupExplanation, RememberedError};

use super::{Cause, Finding, ago, needed};
use crate::lookups::PATIENCE;
use crate::refusals::{self, is_of_a_tool, is_recent, merged};

/// What is known of a group's present and recent consumers.
#[derive(Default)]
struct Application<'a> {
    group: &'a str,
    client_ids: BTreeSet<&'a str>,
    hosts: BTreeSet<&'a str>,
    /// Empty if brokers do not tell.
    users: BTreeSet<&'a str>,
    commit_ms: Option<i64>,
}

/// The finding on the errors of a group's application. Unless it is a problem, it matters only if the group does not advance.
pub(super) fn find<'a>(
    admin: &'a Admin,
    group: &'a DescribedGroup,
    explanation: &'a GroupExplanation,
) -> BoxFuture<'a, Option<Finding>> {
    Box::pin(async move {
        let report =
            needed("the recent errors", 3 * PATIENCE, admin.list_errors(&ErrorFilter::default())).await?;
        let mut errors = merged(report.entries);
        errors.retain(|it| !is_of_a_tool(it));
        if errors.is_empty() {
            return None;
        }
        let connections = consumer_connections(admin, group).await;
        let (members, events) = (group.members.iter(), explanation.events.iter());
        let client_ids = members.clone().map(|it| it.client_id.as_str());
        let hosts =
            members.map(|it| it.host.as_str()).chain(connections.iter().map(|it| it.client_host.as_str()));
        let application = Application {
            group: &group.id,
            client_ids: client_ids.chain(events.filter_map(|it| it.client_id.as_deref())).collect(),
            hosts: hosts.map(|host| host.trim_start_matches('/')).collect(),
            users: connections.iter().filter_map(|it| it.principal.as_deref()).collect(),
            commit_ms: explanation.partitions.iter().filter_map(|it| it.commit_timestamp_ms).max(),
        };
        application.judge(&errors)
    })
}

/// Whether the error means that a producer's transactional id has expired.
pub(super) fn is_expiry(error: &RememberedError) -> bool {
    error.code == Some(ErrorCode::InvalidProducerIdMapping)
}

/// `errors` are [expiries](is_expiry). `None` if there are none.
pub(super) fn expired_id(errors: &[&RememberedError]) -> Option<Finding> {
    let id = errors.first()?.transactional_id.as_ref().map(|id| format!(" {id}")).unwrap_or_default();
    Some(Finding::new(
        Cause::TransactionalIdExpired,
        format!("The transactional id{id} of a producer has expired, so it can neither write nor commit offsets."),
        errors.iter().map(|it| line(it)).collect(),
        "Restart the producer. If it can be idle for that long, increase the brokers' `transactional.id.expiration.ms`.".to_owned(),
    ))
}

fn line(error: &RememberedError) -> String {
    let topic = error.topic.as_ref().map(|topic| format!(" for topic {topic}")).unwrap_or_default();
    let origin = refusals::origin(&error.host, error.user.as_deref());
    format!(
        "client {} at {origin} got {}{topic} {}",
        error.client_id,
        error.error,
        ago(error.last_timestamp_ms)
    )
}

impl Application<'_> {
    fn is_named_by(&self, error: &RememberedError) -> bool {
        error.group.as_deref() == Some(self.group) || self.client_ids.contains(error.client_id.as_str())
    }

    /// The producer of an application often has another client id than its consumer, but the same host and user.
    fn may_have_got(&self, error: &RememberedError) -> bool {
        if let Some(group) = &error.group {
            return group == self.group;
        }
        let may_write = error.transactional_id.is_some()
            || matches!(error.api.as_deref(), Some("Produce" | "InitProducerId" | "Metadata"));
        let is_same_user =
            self.users.is_empty() || error.user.as_deref().is_none_or(|it| self.users.contains(it));
        let is_same_host = self.hosts.contains(error.host.as_str());
        match self.is_named_by(error) {
            true => is_same_user && (is_same_host || self.hosts.is_empty()),
            false => is_same_user && is_same_host && may_write,
        }
    }

    fn judge(&self, errors: &[RememberedError]) -> Option<Finding> {
        let mut own: Vec<_> = errors.iter().filter(|it| self.may_have_got(it)).collect();
        own.sort_by_key(|it| !self.is_named_by(it));
        // A producer gets this error once, and is useless until it is restarted.
        let is_fatal = |it: &&RememberedError| is_expiry(it) && Some(it.last_timestamp_ms) > self.commit_ms;
        let expiries: Vec<_> = own.iter().copied().filter(is_fatal).collect();
        // Only an error that names the group is certain to be its application's: programs share client ids.
        let is_certain = |it: &&RememberedError| {
            it.group.is_some() || it.transactional_id.as_ref().is_some_and(|id| id.starts_with(self.group))
        };
        if let Some(finding) = expired_id(&expiries) {
            return Some(finding.hint_if(!expiries.iter().any(is_certain)));
        }
        own.retain(|it| is_recent(it));
        let first = own.first()?;
        let whose = match self.is_named_by(first) {
            true => "a client of the group",
            false => "a client on the same host as the group's consumers",
        };
        let finding = Finding::new(
            Cause::ClientErrors,
            format!("Brokers have returned {} to {whose}: {}.", first.error, first.reason.trim_end_matches('.')),
            own.iter().map(|it| line(it)).collect(),
            "An application that cannot write its results does not commit. Fix these errors first; `ottla errors` shows their reasons.".to_owned(),
        );
        Some(finding.hint())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(client_id: &str, api: &str, code: ErrorCode) -> RememberedError {
        let mut error = RememberedError::default();
        (error.client_id, error.api, error.code) = (client_id.to_owned(), Some(api.to_owned()), Some(code));
        (error.host, error.user) = ("h".to_owned(), Some("User:app".to_owned()));
        error.last_timestamp_ms = crate::times::now_ms();
        error
    }

    fn judged(error: &RememberedError) -> Option<(Cause, bool)> {
        let application = Application {
            group: "g",
            client_ids: ["relay"].into(),
            hosts: ["h"].into(),
            users: ["User:app"].into(),
            commit_ms: Some(1000),
        };
        application.judge(std::slice::from_ref(error)).map(|it| (it.cause, it.is_hint))
    }

    #[test]
    fn a_failed_write_counts_also_under_another_client_id() {
        let found = Some((Cause::ClientErrors, true));
        assert_eq!(judged(&error("relay", "Metadata", ErrorCode::UnknownTopicOrPartition)), found);
        assert_eq!(judged(&error("other", "Fetch", ErrorCode::TopicAuthorizationFailed)), None);
        let denied = error("other", "Produce", ErrorCode::TopicAuthorizationFailed);
        assert_eq!(judged(&denied), found);
        let changes: [fn(&mut RememberedError); 4] = [
            |it| it.host = "elsewhere".to_owned(),
            |it| it.user = Some("User:other".to_owned()),
            |it| it.group = Some("other".to_owned()),
            |it| it.last_timestamp_ms = 2000,
        ];
        for change in changes {
            let mut unrelated = denied.clone();
            change(&mut unrelated);
            assert_eq!(judged(&unrelated), None, "{unrelated:?}");
        }
    }

    #[test]
    fn an_expired_transactional_id_counts_until_the_group_commits() {
        let mut expiry = error("relay", "AddOffsetsToTxn", ErrorCode::InvalidProducerIdMapping);
        expiry.last_timestamp_ms = 2000;
        assert_eq!(judged(&expiry), Some((Cause::TransactionalIdExpired, true)));
        expiry.group = Some("g".to_owned());
        assert_eq!(judged(&expiry), Some((Cause::TransactionalIdExpired, false)));
        expiry.last_timestamp_ms = 500;
        assert_eq!(judged(&expiry), None);
    }
}
