//! The errors that brokers remember, and which of them concern a group or a topic.
//!
//! Most requests name either a group or a topic, and some neither. The rest is tied by client id and host, which programs may share.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use ottla_client_sdk::{Admin, Error, ErrorCode, ErrorFilter, RememberedError, Report, TopicWriter};
use ottla_protocol::phrases::{DENIED, TRIED_PRINCIPALS};

use crate::lookups::{PATIENCE, briefly};
use crate::names::is_near;
use crate::times::now_ms;

/// What to say of a cluster that answers [`Error::Unsupported`].
pub const NOT_REMEMBERED: &str = "this cluster does not record recent errors (Kafka does not)";
const OWN_ONLY: &str =
    "other users' errors are not shown: that requires the Describe permission on the cluster";
/// An error that last occurred longer ago may be mended. Clients ask for metadata this often by default.
const RECENT_MS: i64 = 300_000;
/// The most errors that are shown for a group or a topic.
const RELATED_MAX: usize = 20;

/// Errors, the most recent first.
pub struct Refusals<T> {
    pub entries: Vec<T>,
    /// Why there may be more, in sentences, besides the omissions that were reported.
    pub gaps: Vec<String>,
}

/// The errors of the whole cluster. Those that differ only in their broker are one, with the broker that answered it last.
///
/// # Errors
/// [`Error::Unsupported`] for Kafka; errors that keep all brokers from answering.
pub async fn list(admin: &Admin, filter: &ErrorFilter) -> Result<Refusals<RememberedError>, Error> {
    let mut report = admin.list_errors(filter).await?;
    // The errors are worth showing even if this fails.
    briefly(PATIENCE, crate::brokers::add_fenced(admin, &mut report.silent_brokers)).await;
    let is_own_only = std::mem::take(&mut report.is_own_only);
    gaps(&report).into_iter().for_each(crate::omissions::report);
    Ok(Refusals {
        gaps: Vec::from_iter(is_own_only.then(|| OWN_ONLY.to_owned())),
        entries: merged(report.entries),
    })
}

/// Whether the code means that a permission is missing.
pub fn is_denial(code: ErrorCode) -> bool {
    code.name().ends_with("_AUTHORIZATION_FAILED")
}

/// Adds the broker's reason to a refusal that `client_id` has just received, and returns the reason. Many responses have no field for a
/// message, and that of an authorization error names neither the permission nor the principals.
pub fn add_reason<'a>(
    admin: &'a Admin,
    client_id: &'a str,
    user: Option<&'a str>,
    error: &'a mut Error,
) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        let (mut filter, code) = (ErrorFilter::default(), error.code()?);
        if let Error::Group { group, .. } = error
            && is_denial(code)
        {
            filter.group = Some(group.clone());
            // It has the same text, and room for a message.
            *error = Error::Refused { what: format!("group {group}"), code, message: None };
        }
        let message = match error {
            Error::Topic { topic, message, .. } | Error::Partition { topic, message, .. } => {
                filter.topics.push(topic.clone());
                message
            }
            Error::Refused { message, .. } => message,
            Error::Aborted { cause: Some(cause), .. } => {
                return add_reason(admin, client_id, user, cause).await;
            }
            _ => return None,
        };
        if message.is_some() && !is_denial(code) {
            return None;
        }
        (filter.client_id, filter.user) =
            (Some(client_id.to_owned()), user.map(|name| format!("User:{name}")));
        (filter.error, filter.age_max) = (Some(code.name().to_owned()), Some(PATIENCE));
        let entries = briefly(2 * PATIENCE, admin.list_errors(&filter)).await?.entries;
        let reason =
            own_reason(&entries, message.as_deref()).filter(|reason| *reason != code.description())?;
        *message = Some(reason);
        message.clone()
    })
}

/// The latest reason, or a specific `message` followed by that reason's principals. A client with a token or a certificate does not know
/// its user, and gets no reason if that might be another user's.
fn own_reason(entries: &[RememberedError], message: Option<&str>) -> Option<String> {
    let latest = entries.first().filter(|latest| entries.iter().all(|one| one.user == latest.user))?;
    match message.filter(|text| {
        !text.to_lowercase().ends_with(&DENIED.to_lowercase()) && !latest.reason.starts_with(text)
    }) {
        Some(specific) => Some(format!("{specific}; {}", tried_principals(&latest.reason)?)),
        None => Some(latest.reason.clone()),
    }
}

/// The end of a reason: `tried the principals User:alice, Group:ops`. Brokers add it only for a client that has groups.
pub fn tried_principals(reason: &str) -> Option<&str> {
    Some(&reason[reason.find(TRIED_PRINCIPALS)?..])
}

/// Why a report may lack errors.
pub fn gaps(report: &Report<RememberedError>) -> Vec<String> {
    let silent = report.silent_brokers.iter().map(|id| format!("the errors of broker {id} are unavailable"));
    let others = [
        (report.is_own_only, OWN_ONLY),
        (report.is_incomplete, "some errors are missing because a size limit was reached"),
    ];
    silent.chain(others.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned())).collect()
}

/// What tells the errors of one broker apart.
pub type Identity = ([String; 3], [Option<String>; 5]);

pub fn identity(one: &RememberedError) -> Identity {
    (
        [&one.client_id, &one.host, &one.error].map(String::clone),
        [&one.user, &one.api, &one.topic, &one.group, &one.transactional_id].map(Option::clone),
    )
}

/// Makes one of the errors with the same [`identity`]. `entries` has the most recent first.
pub fn merged(entries: Vec<RememberedError>) -> Vec<RememberedError> {
    let (mut merged, mut indexes) = (Vec::<RememberedError>::new(), BTreeMap::new());
    for one in entries {
        match indexes.entry(identity(&one)) {
            Entry::Vacant(vacant) => {
                vacant.insert(merged.len());
                merged.push(one);
            }
            Entry::Occupied(index) => {
                let same = &mut merged[*index.get()];
                same.count = same.count.saturating_add(one.count);
                same.first_timestamp_ms = same.first_timestamp_ms.min(one.first_timestamp_ms);
            }
        }
    }
    merged
}

/// `10.0.0.7 as alice`; nothing is said of an anonymous user.
pub fn origin(host: &str, user: Option<&str>) -> String {
    match user.map(|user| user.strip_prefix("User:").unwrap_or(user)) {
        None | Some("" | "ANONYMOUS") => host.to_owned(),
        Some(user) if user.starts_with("Group:") => format!("{host} as User:{user}"),
        Some(user) => format!("{host} as {user}"),
    }
}

/// Whether it may still occur.
pub fn is_recent(one: &RememberedError) -> bool {
    now_ms().saturating_sub(one.last_timestamp_ms) <= RECENT_MS
}

/// How an error is tied to a group or a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tie {
    /// The request has named the group.
    Group,
    /// Its client has the id of one of the group's.
    Member,
    /// It concerns the topic, or a topic of the group, or a client that writes there.
    Topic,
    /// Its client has failed before it named what is asked about, and may be any program.
    Unknown,
}

impl Tie {
    /// For programs; it does not change.
    pub fn name(self) -> &'static str {
        match self {
            Tie::Group => "group",
            Tie::Member => "member",
            Tie::Topic => "topic",
            Tie::Unknown => "unknown",
        }
    }

    /// What a reader has to know of it.
    pub fn doubt(self) -> Option<&'static str> {
        match self {
            Tie::Group | Tie::Topic => None,
            Tie::Member => Some("matched to the group only by its client id"),
            Tie::Unknown => Some("this may be an unrelated client"),
        }
    }
}

/// The errors of a group or a topic.
pub type Related = Refusals<(Tie, RememberedError)>;

/// A group with its topics, or a topic.
#[derive(Default)]
pub(crate) struct Subject<'a> {
    pub group: Option<&'a str>,
    /// The client ids of the group's members, each with its host unless it has left.
    pub members: BTreeSet<(&'a str, Option<&'a str>)>,
    pub topics: BTreeSet<&'a str>,
    pub writers: &'a [TopicWriter],
    /// Whether the group has no members.
    pub lacks_readers: bool,
    /// Whether nothing has been written lately.
    pub lacks_writers: bool,
}

impl Subject<'_> {
    /// What the cluster does not tell is an omission. The errors of other users are missed only if the question `is_open`: that is,
    /// if something is wrong with the subject.
    pub fn errors<'a>(&'a self, admin: &'a Admin, is_open: bool) -> BoxFuture<'a, Related> {
        Box::pin(async move {
            let mut report = match admin.list_errors(&ErrorFilter::default()).await {
                Ok(report) => report,
                Err(Error::Unsupported { .. }) => return Related { entries: Vec::new(), gaps: Vec::new() },
                Err(error) => {
                    crate::omissions::report(format!("cannot list recent errors: {error}"));
                    return Related { entries: Vec::new(), gaps: Vec::new() };
                }
            };
            briefly(PATIENCE, crate::brokers::add_fenced(admin, &mut report.silent_brokers)).await;
            report.is_own_only &= is_open;
            report.is_incomplete &= is_open;
            gaps(&report).into_iter().for_each(crate::omissions::report);
            self.select(Refusals { entries: merged(report.entries), gaps: Vec::new() })
        })
    }

    fn select(&self, all: Refusals<RememberedError>) -> Related {
        let Refusals { mut entries, mut gaps } = all;
        entries.retain(|one| !is_of_a_tool(one));
        // Those that were refused the group never became members.
        let mut members = self.members.clone();
        let refused = entries.iter().filter(|one| one.group.is_some() && one.group.as_deref() == self.group);
        members.extend(refused.map(|one| (one.client_id.as_str(), Some(one.host.as_str()))));
        let tied = entries.iter().filter_map(|one| Some((self.tie(one, &members)?, one.clone())));
        let mut entries: Vec<_> = tied.collect();
        // Strangers must not distract from what is certain.
        if entries.iter().any(|(tie, one)| *tie != Tie::Unknown && is_recent(one)) {
            entries.retain(|(tie, _)| *tie != Tie::Unknown);
        }
        entries.sort_by_key(|(tie, _)| *tie == Tie::Unknown);
        if entries.len() > RELATED_MAX {
            gaps.push(format!("`ottla errors` lists {} more", entries.len() - RELATED_MAX));
            entries.truncate(RELATED_MAX);
        }
        Related { entries, gaps }
    }

    fn tie(&self, one: &RememberedError, members: &BTreeSet<(&str, Option<&str>)>) -> Option<Tie> {
        let api = one.api.as_deref().unwrap_or_default();
        let id = one.client_id.as_str();
        let is_member = members.contains(&(id, Some(&one.host))) || members.contains(&(id, None));
        let is_writer = |writer: &TopicWriter| match &one.transactional_id {
            Some(_) => writer.transactional_id == one.transactional_id,
            None => writer.client_id == one.client_id && writer.host == one.host,
        };
        let is_of_producer = one.transactional_id.is_some() || matches!(api, "Produce" | "InitProducerId");
        if self.group.is_some() && one.group.is_some() {
            return (one.group.as_deref() == self.group).then_some(Tie::Group);
        }
        match one.topic.as_deref() {
            Some(topic) if self.topics.contains(topic) => match self.group {
                Some(_) if is_member && !is_of_producer => Some(Tie::Member),
                // Readers of other groups are none of its business. Metadata is where a producer is refused first.
                Some(_) if !is_of_producer && api != "Metadata" => None,
                _ => Some(Tie::Topic),
            },
            Some(_) if is_member && !is_of_producer && self.topics.is_empty() => Some(Tie::Member),
            Some(topic) => {
                let is_misspelled = one.code == Some(ErrorCode::UnknownTopicOrPartition)
                    && self.topics.iter().any(|own| is_near(own, topic));
                (is_misspelled && self.lacks_writers && is_recent(one)).then_some(Tie::Unknown)
            }
            // A transactional producer names a group when it commits offsets.
            None if one.group.is_some() && !is_of_producer => None,
            None if is_member && !is_of_producer => Some(Tie::Member),
            None if self.writers.iter().any(is_writer) => Some(Tie::Topic),
            None => {
                let is_missed = self.lacks_writers || (self.lacks_readers && !is_of_producer);
                (is_missed && is_recent(one)).then_some(Tie::Unknown)
            }
        }
    }
}

/// Whether it is the answer to a tool, which has shown it, and not to a producer or a consumer.
pub(crate) fn is_of_a_tool(one: &RememberedError) -> bool {
    const VERBS: [&str; 9] =
        ["Describe", "List", "Explain", "Create", "Delete", "Alter", "Incremental", "Elect", "OffsetDelete"];
    match one.api.as_deref() {
        _ if ottla_client_sdk::internals::is_own_tool(&one.client_id) => true,
        None | Some("ListOffsets") => false,
        Some(api) => api.ends_with("Describe") || VERBS.iter().any(|verb| api.starts_with(verb)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `CLIENT API TOPIC GROUP TRANSACTIONAL-ID`, with `-` for none.
    fn error(words: &str) -> RememberedError {
        let mut words = words.split(' ').map(|word| (word != "-").then(|| word.to_owned()));
        let mut next = || words.next().flatten();
        let mut one = RememberedError::default();
        (one.client_id, one.api, one.topic, one.group, one.transactional_id) =
            (next().unwrap_or_default(), next(), next(), next(), next());
        (one.host, one.count, one.last_timestamp_ms) = ("h".to_owned(), 1, i64::MAX);
        one.code = Some(ErrorCode::UnknownTopicOrPartition);
        one
    }

    #[track_caller]
    fn check(subject: &Subject<'_>, cases: &[(&str, &str)]) {
        let entries = cases.iter().map(|(words, _)| error(words)).collect();
        let related = subject.select(Refusals { entries, gaps: Vec::new() });
        for (words, expected) in cases {
            let tied = related.entries.iter().find(|(_, one)| *one == error(words));
            assert_eq!(tied.map_or("", |(tie, _)| tie.name()), *expected, "{words}");
        }
    }

    #[test]
    fn a_group_has_its_own_errors_and_those_of_members_and_producers() {
        let mut writer = TopicWriter::default();
        writer.transactional_id = Some("sink".to_owned());
        let subject = Subject {
            group: Some("g"),
            members: [("app", Some("h"))].into(),
            topics: ["orders"].into(),
            writers: &[writer],
            ..Subject::default()
        };
        let cases = [
            ("new JoinGroup - g", "group"),
            ("app JoinGroup - other", ""),
            ("app Fetch orders", "member"),
            ("app Fetch other", ""),
            ("app -", "member"),
            ("stranger Fetch orders", ""),
            ("stranger Produce orders", "topic"),
            ("stranger Metadata orders", "topic"),
            ("stranger EndTxn - - sink", "topic"),
            ("stranger EndTxn - - other", ""),
            ("stranger SaslAuthenticate", ""),
            ("ottla-cli Metadata orders", ""),
            ("ottla-console FindCoordinator - g", ""),
            ("ottla ConsumerGroupDescribe - g", ""),
            ("ottla DeleteGroups - g", ""),
        ];
        check(&subject, &cases);
    }

    #[test]
    fn a_group_that_never_came_to_exist_has_errors() {
        let subject = Subject { group: Some("g"), lacks_readers: true, ..Subject::default() };
        let cases = [
            ("app JoinGroup - g", "group"),
            ("app ListOffsets orders", "member"),
            ("stranger SaslAuthenticate", ""),
        ];
        check(&subject, &cases);
        check(&subject, &[("stranger SaslAuthenticate", "unknown"), ("stranger InitProducerId", "")]);
    }

    #[test]
    fn a_silent_topic_has_the_errors_of_those_that_did_not_get_as_far() {
        let mut subject = Subject { topics: ["orders"].into(), ..Subject::default() };
        for tie in ["", "unknown"] {
            let cases = [
                ("a Produce other", ""),
                ("a JoinGroup - g", ""),
                ("a Metadata ordres", tie),
                ("a InitProducerId - - sink", tie),
                ("- -", tie),
            ];
            check(&subject, &cases);
            check(&subject, &[("a Produce orders", "topic")]);
            subject.lacks_writers = true;
        }
    }

    #[test]
    fn a_topic_has_the_errors_that_its_producer_gets_for_a_group() {
        let mut writer = TopicWriter::default();
        writer.transactional_id = Some("sink".to_owned());
        let subject = Subject { topics: ["orders"].into(), writers: &[writer], ..Subject::default() };
        check(&subject, &[("a AddOffsetsToTxn - g sink", "topic"), ("a AddOffsetsToTxn - g other", "")]);
    }

    #[test]
    fn a_reason_is_not_taken_from_another_user_or_instead_of_a_better_message() {
        let entries = ["User:a", "User:b"].map(|user| {
            let mut one = error("ottla-cli CreateTopics t");
            (one.user, one.reason) = (Some(user.to_owned()), format!("denied; tried the principals {user}"));
            one
        });
        assert_eq!(
            own_reason(&entries[..1], Some("Topic authorization failed.")).unwrap(),
            entries[0].reason
        );
        assert_eq!(own_reason(&entries[..1], Some("Authorization failed.")).unwrap(), entries[0].reason);
        assert_eq!(
            own_reason(&entries[..1], Some("needs Write")).unwrap(),
            "needs Write; tried the principals User:a"
        );
        assert_eq!(own_reason(&entries, None), None);
    }

    #[test]
    fn a_user_is_never_shown_as_a_group() {
        assert_eq!(origin("h", Some("User:Group:ops")), "h as User:Group:ops");
    }

    #[test]
    fn an_error_of_several_brokers_is_one() {
        let at = |broker, first_ms, words| {
            let mut one = error(words);
            (one.broker, one.first_timestamp_ms) = (broker, first_ms);
            one
        };
        let all = merged(vec![at(2, 9, "a Produce t"), at(2, 8, "a Produce u"), at(1, 5, "a Produce t")]);
        let all: Vec<_> = all.iter().map(|one| (one.broker, one.count, one.first_timestamp_ms)).collect();
        assert_eq!(all, [(2, 2, 5), (2, 1, 8)]);
    }
}
