//! All access control entries, indexed by resource. The maps are persistent, so the image after a change shares nearly all of them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ottla_protocol::ids::Uuid;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::{Operation, PatternType, Permission, ResourceType, WILDCARD};

/// The resources to which an entry applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourcePattern {
    /// Their type.
    pub resource_type: ResourceType,
    /// Whether the name is literal or a prefix.
    pub pattern_type: PatternType,
    /// Their name, or its prefix.
    pub name: String,
}

/// Who may or may not perform an operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclRule {
    /// Such as `User:alice`; `User:*` for everybody.
    pub principal: String,
    /// Address or network of the client as it was written; `*` for all. Old entries may have any text.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether it is allowed or denied.
    pub permission: Permission,
}

/// An access control entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The resources to which it applies.
    pub resource: ResourcePattern,
    /// Whom it allows or denies what.
    pub rule: AclRule,
}

/// An entry borrowed from the set.
#[derive(Clone, Copy, Debug)]
pub struct AclRef<'a> {
    /// Its id in the metadata log.
    pub id: Uuid,
    /// Type of its resources.
    pub resource_type: ResourceType,
    /// Whether the name is literal or a prefix.
    pub pattern_type: PatternType,
    /// Their name, or its prefix.
    pub name: &'a str,
    /// Whom it allows or denies what.
    pub rule: &'a AclRule,
}

impl AclRef<'_> {
    /// An owned copy of the entry.
    #[must_use]
    pub fn to_acl(self) -> Acl {
        let Self { resource_type, pattern_type, name, rule, .. } = self;
        let resource = ResourcePattern { resource_type, pattern_type, name: name.to_owned() };
        Acl { resource, rule: rule.clone() }
    }
}

type Rules = RedBlackTreeSetSync<(Arc<AclRule>, Uuid)>;
type RulesByName = RedBlackTreeMapSync<String, Rules>;

/// The entries of a cluster, each with its id in the metadata log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls {
    by_resource: BTreeMap<(ResourceType, PatternType), RulesByName>,
    by_id: RedBlackTreeMapSync<Uuid, (ResourcePattern, Arc<AclRule>)>,
}

impl Acls {
    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.size()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Whether there is an entry with that id.
    #[must_use]
    pub fn contains_id(&self, id: &Uuid) -> bool {
        self.by_id.contains_key(id)
    }

    /// Whether there is such an entry, with any id.
    #[must_use]
    pub fn contains(&self, Acl { resource, rule }: &Acl) -> bool {
        let by_name = self.by_resource.get(&(resource.resource_type, resource.pattern_type));
        let rules = by_name.and_then(|by_name| by_name.get(&resource.name));
        let next = rules.and_then(|rules| rules.range((Arc::new(rule.clone()), Uuid::ZERO)..).next());
        next.is_some_and(|(other, _)| **other == *rule)
    }

    /// Adds an entry; one with the same id is replaced.
    pub fn insert(&mut self, id: Uuid, Acl { resource, rule }: Acl) {
        self.remove(&id);
        let by_name = self.by_resource.entry((resource.resource_type, resource.pattern_type)).or_default();
        let rule = Arc::new(rule);
        match by_name.get_mut(&resource.name) {
            Some(rules) => rules.insert_mut((rule.clone(), id)),
            None => by_name.insert_mut(resource.name.clone(), Rules::from_iter([(rule.clone(), id)])),
        }
        self.by_id.insert_mut(id, (resource, rule));
    }

    /// Removes an entry. Returns whether it existed.
    pub fn remove(&mut self, id: &Uuid) -> bool {
        let Some((resource, rule)) = self.by_id.get(id) else { return false };
        let key = (resource.resource_type, resource.pattern_type);
        if let Some(by_name) = self.by_resource.get_mut(&key) {
            if let Some(rules) = by_name.get_mut(&resource.name) {
                rules.remove_mut(&(rule.clone(), *id));
                if rules.is_empty() {
                    by_name.remove_mut(&resource.name);
                }
            }
            if by_name.is_empty() {
                self.by_resource.remove(&key);
            }
        }
        self.by_id.remove_mut(id)
    }

    /// All entries, ordered by resource.
    pub fn iter(&self) -> impl Iterator<Item = AclRef<'_>> {
        self.iter_named(None)
    }

    /// The entries for exactly this name, or all entries, in the order of [`Acls::iter`].
    pub(super) fn iter_named<'a>(&'a self, name: Option<&'a str>) -> impl Iterator<Item = AclRef<'a>> {
        let names = match name {
            Some(name) => (Bound::Included(name), Bound::Included(name)),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        self.by_resource.iter().flat_map(move |(&(resource_type, pattern_type), by_name)| {
            by_name.range::<str, _>(names).flat_map(move |(name, rules)| {
                rules.iter().map(move |(rule, id)| AclRef {
                    id: *id,
                    resource_type,
                    pattern_type,
                    name,
                    rule,
                })
            })
        })
    }

    /// The rules that apply to a resource: those for its name, those for all resources of its type, and those for prefixes of its name.
    /// This takes a few look-ups, however many entries there are.
    pub fn rules_of<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = &'a AclRule> {
        let literal = self.by_resource.get(&(resource_type, PatternType::Literal));
        let own = literal.and_then(|by_name| by_name.get(name));
        let every = literal.filter(|_| name != WILDCARD).and_then(|by_name| by_name.get(WILDCARD));
        let prefixed = self.by_resource.get(&(resource_type, PatternType::Prefixed));
        let prefixed = prefixed.into_iter().flat_map(move |by_name| PrefixMatches {
            by_name,
            name,
            until: Some(Bound::Included(name)),
        });
        own.into_iter().chain(every).chain(prefixed).flatten().map(|(rule, _)| &**rule)
    }

    /// All rules for resources of a type, with their names or prefixes.
    pub(super) fn rules_of_type(
        &self,
        resource_type: ResourceType,
        pattern_type: PatternType,
    ) -> impl Iterator<Item = (&str, &AclRule)> {
        let by_name = self.by_resource.get(&(resource_type, pattern_type)).into_iter().flatten();
        by_name.flat_map(|(name, rules)| rules.iter().map(move |(rule, _)| (name.as_str(), &**rule)))
    }
}

/// The entries of a sorted map whose keys are prefixes of a name, longest first. Keys between two of them share a shorter prefix with the
/// name, so each step jumps to the prefix that the found key shares with the name.
struct PrefixMatches<'a> {
    by_name: &'a RulesByName,
    name: &'a str,
    until: Option<Bound<&'a str>>,
}

impl<'a> Iterator for PrefixMatches<'a> {
    type Item = &'a Rules;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let until = self.until?;
            let found = self.by_name.range::<str, _>((Bound::Unbounded, until)).next_back();
            let Some((key, rules)) = found else {
                self.until = None;
                return None;
            };
            if let Some(prefix) = self.name.get(..key.len()).filter(|prefix| *prefix == key) {
                self.until = Some(Bound::Excluded(prefix));
                return Some(rules);
            }
            self.until = Some(Bound::Included(common_prefix(key, self.name)));
        }
    }
}

/// The longest common prefix of the name and a key.
fn common_prefix<'a>(key: &str, name: &'a str) -> &'a str {
    let mut length = 0;
    for (ours, theirs) in name.chars().zip(key.chars()) {
        if ours != theirs {
            break;
        }
        length += ours.len_utf8();
    }
    &name[..length]
}
