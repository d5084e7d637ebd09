//! Decides by the access control entries, by the rules of Kafka's StandardAuthorizer: a matching denial has precedence over a matching
//! permission, and a setting decides where no entry is about the resource.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::{AclRule, Acls, EVERY_USER, Hosts, Operation, PatternType, Permission, ResourceType, WILDCARD};

/// The principal that matches every client with at least one group.
const EVERY_GROUP: &str = "Group:*";

/// The identity of a connection, such as `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    /// The user of that name.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self(format!("User:{name}").into())
    }

    /// The principal of a client that has not logged in.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Parses `TYPE:NAME`; `None` when there is no colon, or nothing on one of its sides.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        (!kind.is_empty() && !name.is_empty()).then(|| Self(text.into()))
    }

    /// `TYPE:NAME`
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Who sends a request, and from where.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// The principal of the connection.
    pub principal: &'a Principal,
    /// Its other principals, each `Group:NAME`, in ascending order.
    pub groups: &'a [String],
    /// The client's address, without port. With a network, only those entries count that are about all of it.
    pub host: &'a str,
}

impl Requester<'_> {
    fn has(&self, principal: &str) -> bool {
        principal == self.principal.as_str()
            || self.groups.binary_search_by(|group| group.as_str().cmp(principal)).is_ok()
    }

    fn matches(&self, rule: &AclRule) -> bool {
        let named = self.has(&rule.principal)
            || (rule.principal == EVERY_GROUP && !self.groups.is_empty())
            || (rule.principal == EVERY_USER && self.principal.as_str().starts_with("User:"));
        let is_among = |hosts: Hosts| Hosts::parse(self.host).is_some_and(|own| hosts.contains(own));
        named && (rule.host == WILDCARD || Hosts::parse(&rule.host).is_some_and(is_among))
    }
}

/// The settings of access control.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorizer {
    /// `super.users`: they may do everything.
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_if_no_acl: bool,
}

impl Authorizer {
    /// Parses `super.users`: principals separated by semicolons, since names in certificates contain commas.
    ///
    /// # Errors
    /// The part that is not a principal.
    pub fn parse_super_users(text: &str) -> Result<BTreeSet<Principal>, String> {
        let parts = text.split(';').map(str::trim).filter(|part| !part.is_empty());
        parts.map(|part| Principal::parse(part).ok_or_else(|| part.to_owned())).collect()
    }

    /// Whether `super.users` names the requester or one of its groups.
    #[must_use]
    pub fn is_super(&self, requester: &Requester<'_>) -> bool {
        self.super_users.iter().any(|principal| requester.has(principal.as_str()))
    }

    /// Whether the requester may perform an operation on a resource.
    #[must_use]
    pub fn allows(
        &self,
        acls: &Acls,
        requester: &Requester<'_>,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        self.decide(acls, requester, operation, resource_type, name).unwrap_or(self.allow_if_no_acl)
    }

    /// [`Authorizer::allows`] without `allow.everyone.if.no.acl.found`: `None` when that setting decides, since no entry is about the
    /// resource.
    #[must_use]
    pub fn decide(
        &self,
        acls: &Acls,
        requester: &Requester<'_>,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Option<bool> {
        if self.is_super(requester) {
            return Some(true);
        }
        let (mut is_allowed, mut has_rules) = (false, false);
        for rule in acls.rules_of(resource_type, name) {
            has_rules = true;
            if !requester.matches(rule) {
                continue;
            }
            let covers = rule.operation == operation || rule.operation == Operation::All;
            match rule.permission {
                Permission::Deny if covers => return Some(false),
                Permission::Deny => {}
                Permission::Allow => {
                    is_allowed |= covers || operation.implied_by().contains(&rule.operation);
                }
            }
        }
        has_rules.then_some(is_allowed)
    }

    /// Whether there may be any resource of the type on which the requester may perform the operation (KIP-679: an idempotent producer
    /// needs the right to write to some topic).
    #[must_use]
    pub fn allows_with_any(
        &self,
        acls: &Acls,
        requester: &Requester<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        if self.is_super(requester) {
            return true;
        }
        let counts = |rule: &AclRule| {
            (rule.operation == operation || rule.operation == Operation::All) && requester.matches(rule)
        };
        let names = |pattern: PatternType, permission: Permission| {
            let rules = acls.rules_of_type(resource_type, pattern);
            rules
                .filter(move |(_, rule)| rule.permission == permission && counts(rule))
                .map(|(name, _)| name)
                .collect::<BTreeSet<&str>>()
        };
        let denied = names(PatternType::Literal, Permission::Deny);
        if denied.contains(WILDCARD) {
            return false;
        }
        if self.allow_if_no_acl {
            return true;
        }
        let denied_prefixes = names(PatternType::Prefixed, Permission::Deny);
        let is_free = |name: &str| {
            let prefixes = name.char_indices().map(|(at, sign)| &name[..at + sign.len_utf8()]);
            !prefixes.into_iter().any(|prefix| denied_prefixes.contains(prefix))
        };
        let allowed = names(PatternType::Literal, Permission::Allow);
        allowed.contains(WILDCARD)
            || allowed.iter().any(|name| !denied.contains(name) && is_free(name))
            || names(PatternType::Prefixed, Permission::Allow).into_iter().any(is_free)
    }
}
