//! Finds the clients that could read a copy although its source denies them.
//!
//! ACLs only distinguish the users, groups and networks that they name. So it is enough to try a few clients:
//! for each permission of the target, the least specific client that has it, and the least specific one that
//! also matches a denial of the source. A more specific client only matches more ACLs, which cannot help it on
//! the target or harm it on the source.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::{Acl, Operation, Permission, ResourceType};
use ottla_protocol::acl::Hosts;

use super::acls::covered;
use super::security::{ANONYMOUS, administrators};
use super::{Review, TargetState};
use crate::cluster::access::fingerprint;
use crate::error::Error;
use crate::model::{AccessSettings, Catalog};
use crate::report::Note;

const EVERY_USER: &str = "User:*";
const EVERY_GROUP: &str = "Group:*";
/// The most causes that a refusal names, and the most topics for each.
const NAMED_MAX: usize = 5;

/// Returns a note for each way in which such a client could read one of `topics` after the review's changes.
pub(super) fn find(
    catalog: &Catalog,
    target: &TargetState,
    review: &Review,
    topics: &BTreeSet<String>,
) -> Vec<Note> {
    let standing = &catalog.standing;
    let Some(security) = standing.security.as_ref().filter(|it| it.has_authorizer) else { return Vec::new() };
    let staying = target.acls.iter().flatten().filter(|acl| !review.removed.contains(&fingerprint(acl)));
    let target_acls = Vec::from_iter(staying.chain(&review.wanted));
    let mut source_acls = Vec::from_iter(catalog.acls.iter().chain(&standing.omitted_acls));
    if target.is_origin_of_backup {
        // Permissions that were granted since the backup are the source's, too.
        let is_personal = |acl: &&Acl| acl.permission == Permission::Allow && acl.principal != EVERY_USER;
        source_acls.extend(target.acls.iter().flatten().filter(is_personal));
    }
    let unknown = AccessSettings::default();
    let source = security.settings.as_ref().unwrap_or(&unknown);
    let comparison = Comparison {
        source,
        target,
        hides_acls: standing.hides_acls,
        trusted: trusted(source, &source_acls, target, &target_acls),
        has_same_groups: has_same_groups(source, target.settings.as_ref()),
    };

    let old_names = topics.iter().map(|name| standing.old_name(name).to_owned()).collect();
    let (of_source, of_target) = (by_topic(&source_acls, &old_names), by_topic(&target_acls, topics));
    let mut found: BTreeMap<(String, &str), Vec<&str>> = BTreeMap::new();
    for name in topics {
        for cause in comparison.causes(&of_source[standing.old_name(name)], &of_target[name.as_str()]) {
            found.entry(cause).or_default().push(name);
        }
    }
    let notes = found.into_iter().map(|((problem, advice), names)| {
        let subject = if names.len() == 1 { "topic" } else { "topics" };
        Note::new(format!("{subject} {}", some_of(&names, ", ")), problem, advice)
    });
    notes.collect()
}

/// Fails if there is any note of [`find`].
pub(in crate::cluster) fn refuse(exposed: &[Note]) -> Result<(), Error> {
    if exposed.is_empty() {
        return Ok(());
    }
    let causes =
        Vec::from_iter(exposed.iter().map(|it| format!("{}: {} ({})", it.subject, it.problem, it.advice)));
    Err(Error::Refused(format!(
        "the copy is refused, because clients that the source denies could read it: {}. To copy it anyway, use \
         --allow-wider-access",
        some_of(&causes, "; ")
    )))
}

fn some_of(items: &[impl AsRef<str>], separator: &str) -> String {
    let named = Vec::from_iter(items.iter().take(NAMED_MAX).map(AsRef::as_ref)).join(separator);
    match items.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named}{separator}and {more} more"),
    }
}

/// The ACLs that apply to each of the topics, sorted.
fn by_topic<'a>(acls: &[&'a Acl], topics: &'a BTreeSet<String>) -> BTreeMap<&'a str, Vec<&'a Acl>> {
    let mut all: BTreeMap<_, _> = topics.iter().map(|name| (name.as_str(), Vec::new())).collect();
    for acl in BTreeSet::from_iter(acls.iter().copied()) {
        covered(acl, topics).for_each(|name| all.entry(name.as_str()).or_default().push(acl));
    }
    all
}

/// The target's administrators, who can grant themselves anything, except those that the source is known to
/// treat as ordinary clients.
fn trusted<'a>(
    source: &AccessSettings,
    source_acls: &[&Acl],
    target: &'a TargetState,
    target_acls: &[&'a Acl],
) -> BTreeSet<&'a str> {
    let is_ordinary = |principal: &str| {
        let mut acls = source_acls.iter().filter(|acl| acl.principal == principal).peekable();
        (principal == ANONYMOUS || acls.peek().is_some())
            && acls
                .all(|acl| acl.resource_type != ResourceType::Cluster || acl.permission == Permission::Deny)
    };
    let super_users = target.settings.iter().flat_map(|it| &it.super_users).map(String::as_str);
    let all = super_users.chain(administrators(target_acls.iter().copied())).chain(target.login.as_deref());
    // Kafka hides its super users.
    all.filter(|principal| source.super_users.is_empty() || !is_ordinary(principal)).collect()
}

/// Whether a client belongs to the same groups on both clusters.
fn has_same_groups(source: &AccessSettings, target: Option<&AccessSettings>) -> bool {
    let Some(AccessSettings { groups_claims, .. }) = target else { return false };
    match source.groups_claims.is_empty() {
        // How Kafka assigns groups is unknown, so any claim that all brokers of the target have is assumed to be right.
        true => groups_claims.len() == 1 && !groups_claims.contains(""),
        false => source.groups_claims == *groups_claims,
    }
}

/// A client as one cluster sees it. A wildcard stands for a user, group or address that no ACL names.
#[derive(Clone)]
struct Client<'a> {
    user: &'a str,
    groups: Vec<&'a str>,
    hosts: Hosts,
}

impl<'a> Client<'a> {
    fn anybody() -> Self {
        Self { user: EVERY_USER, groups: Vec::new(), hosts: Hosts::All }
    }

    /// Makes it match a principal and a host. `None` if no client does.
    fn matching(&self, principal: &'a str, host: &str) -> Option<Self> {
        let (mut client, hosts) = (self.clone(), Hosts::parse(host)?);
        if principal.starts_with("Group:") {
            client.groups.push(principal);
        } else if self.user == EVERY_USER && principal.starts_with("User:") {
            client.user = principal;
        }
        if self.hosts.contains(hosts) {
            client.hosts = hosts;
        }
        (client.has(principal) && hosts.contains(client.hosts)).then_some(client)
    }

    fn has(&self, principal: &str) -> bool {
        principal == EVERY_USER
            || principal == self.user
            || self.groups.contains(&principal)
            || principal == EVERY_GROUP && !self.groups.is_empty()
    }

    fn is_any_of(&self, is_listed: impl Fn(&str) -> bool) -> bool {
        is_listed(self.user) || self.groups.iter().any(|group| is_listed(group))
    }

    fn gets(&self, permission: Permission, acls: &[&Acl]) -> bool {
        for_reading(acls, permission).any(|acl| {
            self.has(&acl.principal) && Hosts::parse(&acl.host).is_some_and(|it| it.contains(self.hosts))
        })
    }
}

fn for_reading<'a>(acls: &[&'a Acl], permission: Permission) -> impl Iterator<Item = &'a Acl> {
    let acls = acls.iter().copied();
    acls.filter(move |acl| {
        acl.permission == permission && matches!(acl.operation, Operation::Read | Operation::All)
    })
}

struct Comparison<'a> {
    source: &'a AccessSettings,
    target: &'a TargetState,
    hides_acls: bool,
    trusted: BTreeSet<&'a str>,
    has_same_groups: bool,
}

impl Comparison<'_> {
    /// Each cause with its remedy, for a topic that has these ACLs on the two clusters.
    fn causes(&self, of_source: &[&Acl], of_target: &[&Acl]) -> Vec<(String, &'static str)> {
        if of_source.is_empty() && self.source.allows_everyone && !self.hides_acls {
            return Vec::new();
        }
        let is_open_to = |client: &Client<'_>| self.is_exposed_to(client, of_source, &[]);
        let mut causes = Vec::new();
        if self.target.acls.is_none() {
            let (problem, advice) =
                ("the target has no authorizer", "set authorizer.class.name and super.users on the target");
            causes.extend(is_open_to(&Client::anybody()).then(|| (problem.to_owned(), advice)));
            return causes;
        }
        if of_target.is_empty() && self.target.may_allow_everyone() && is_open_to(&Client::anybody()) {
            let problem = "no ACL applies on the target, where allow.everyone.if.no.acl.found is true or cannot be read";
            causes
                .push((problem.to_owned(), "add ACLs there with `ottla acl add`, or turn that setting off"));
        }
        for principal in self.target.settings.iter().flat_map(|it| &it.super_users) {
            if Client::anybody().matching(principal, "*").is_some_and(|client| is_open_to(&client)) {
                let problem = format!("{principal} is a super user only on the target");
                causes.push((problem, "remove it from super.users"));
            }
        }
        if self.has_same_groups && of_source == of_target && !self.hides_acls {
            return causes;
        }
        for acl in for_reading(of_target, Permission::Allow) {
            let Some(client) = Client::anybody().matching(&acl.principal, &acl.host) else { continue };
            if self.is_exposed_to(&client, of_source, of_target) {
                causes.push((format!("on the target, {acl}"), self.advice(acl, of_source)));
            }
        }
        causes
    }

    fn advice(&self, permission: &Acl, of_source: &[&Acl]) -> &'static str {
        if self.hides_acls {
            "the source's ACLs cannot be read, which requires Describe on its cluster"
        } else if !of_source.contains(&permission) {
            "this ACL does not apply to the topic on the source: remove it with `ottla acl remove`, add a denial, or restore the topic under another name"
        } else if !self.has_same_groups {
            "clients may belong to other groups there: set the same ottla.oauthbearer.groups.claim.name on both \
             clusters, and grant DescribeConfigs on them"
        } else {
            "the target lacks a denial of the source: add it with `ottla acl add`"
        }
    }

    /// Whether the source denies some client that is like `permitted`, and that the target does not deny.
    fn is_exposed_to(&self, permitted: &Client<'_>, of_source: &[&Acl], of_target: &[&Acl]) -> bool {
        let assigns_no_groups = |it: &AccessSettings| it.groups_claims.iter().all(String::is_empty);
        if !permitted.groups.is_empty() && self.target.settings.as_ref().is_some_and(assigns_no_groups) {
            return false;
        }
        // With different claims, a client's groups on one cluster say nothing about those on the other.
        let groups = if self.has_same_groups { permitted.groups.clone() } else { Vec::new() };
        let plain = Client { groups, ..permitted.clone() };
        let denials = for_reading(of_source, Permission::Deny);
        let denied = denials.filter_map(|acl| plain.matching(&acl.principal, &acl.host));
        let unlisted = (!plain.gets(Permission::Allow, of_source)).then(|| plain.clone());
        denied.chain(unlisted).any(|on_source| {
            let groups = if self.has_same_groups { &on_source.groups } else { &permitted.groups };
            let on_target = Client { groups: groups.clone(), ..on_source.clone() };
            !on_source.is_any_of(|it| self.source.super_users.contains(it))
                && !on_target.is_any_of(|it| self.trusted.contains(it))
                && !on_target.gets(Permission::Deny, of_target)
        })
    }
}
