//! Finds the fields of a new version of a record type in its other versions.
//!
//! Partitions are read in any order, so nothing here assumes that the known versions are the older ones.

use std::collections::{BTreeMap, BTreeSet};

use super::mapping::{Binding, Source};

/// A field's Protobuf number or name, and how many other fields of its version formerly had that name.
/// The count distinguishes a field that reuses a name from the field that was renamed.
type Identity<'a> = (&'a str, usize);

/// The aliases that any version declares for each field.
#[derive(Default)]
struct Renames<'a>(BTreeMap<Identity<'a>, BTreeSet<&'a str>>);

impl<'a> Renames<'a> {
    /// Collects the aliases of all versions, whose fields are identified with the renames known so far.
    fn refine(&self, versions: &[Vec<&'a Source>]) -> Renames<'a> {
        let mut renames = Renames::default();
        for fields in versions {
            for (field, identity) in fields.iter().zip(self.identities(fields)) {
                renames.0.entry(identity).or_default().extend(field.former_names());
            }
        }
        renames
    }

    /// The given identities, and all from which they were renamed in one or more steps.
    fn history(&self, mut pending: Vec<Identity<'a>>) -> BTreeSet<Identity<'a>> {
        let mut history = BTreeSet::new();
        while let Some(identity) = pending.pop() {
            if history.insert(identity) {
                pending.extend(self.0.get(&identity).into_iter().flatten().map(|name| (*name, 0)));
            }
        }
        history
    }

    fn identities(&self, fields: &[&'a Source]) -> Vec<Identity<'a>> {
        let declared = count(fields.iter().flat_map(|field| field.former_names()));
        let known = count(fields.iter().flat_map(|field| {
            let key = field.key();
            let own = (key, declared.get(key).copied().unwrap_or(0));
            let history = self.history(field.former_names().map(|name| (name, 0)).chain([own]).collect());
            history.into_iter().map(|(name, _)| name).filter(move |name| *name != key)
        }));
        fields.iter().map(|field| (field.key(), known.get(field.key()).copied().unwrap_or(0))).collect()
    }
}

/// For each field, the id of the column that it has in the known versions, unless that is ambiguous.
pub(super) fn find_columns(known: &[Vec<&Binding>], fields: &[Source]) -> Vec<Option<i32>> {
    let mut versions: Vec<Vec<&Source>> =
        known.iter().map(|version| version.iter().map(|binding| &binding.source).collect()).collect();
    versions.push(fields.iter().collect());
    let unambiguous: Vec<_> =
        versions.iter().map(|fields| without_ambiguous_aliases(fields, &versions)).collect();
    let versions: Vec<Vec<&Source>> = unambiguous.iter().map(|fields| fields.iter().collect()).collect();
    // The second pass recognizes reused names in versions that no longer declare the alias.
    let renames = Renames::default().refine(&versions).refine(&versions);
    let mut columns = BTreeMap::new();
    for (bindings, sources) in known.iter().zip(&versions) {
        for (binding, identity) in bindings.iter().zip(renames.identities(sources)) {
            columns.insert((identity, binding.source.class.as_str()), binding.id);
        }
    }
    let mut related: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for (&(identity, class), &id) in &columns {
        for former in renames.history(vec![identity]) {
            related.entry((former, class)).or_default().push(id);
        }
    }
    let identities = renames.identities(&versions[known.len()]);
    let mut found = vec![None; fields.len()];
    assign(&mut found, |at| columns.get(&(identities[at], fields[at].class.as_str())).copied());
    assign(&mut found, |at| {
        let history = renames.history(vec![identities[at]]).into_iter();
        let ids = history.filter_map(|former| related.get(&(former, fields[at].class.as_str())));
        let ids: BTreeSet<i32> = ids.flatten().copied().collect();
        ids.first().copied().filter(|_| ids.len() == 1)
    });
    found
}

/// If `b` has the alias `a`, and another version has both fields without that alias, their identity depends
/// on which version is older: either `a` took the name of a removed `b`, or a new field reuses the name `a`.
fn without_ambiguous_aliases(fields: &[&Source], versions: &[Vec<&Source>]) -> Vec<Source> {
    let has_field = |fields: &[&Source], name: &str| fields.iter().any(|field| field.key() == name);
    let has_alias = |field: &Source, alias: &str| field.former_names().any(|name| name == alias);
    let is_ambiguous = |name: &str, alias: &str| {
        // The version itself may show that a name is reused, as in a swap.
        let is_explained = has_field(fields, alias) || fields.iter().any(|other| has_alias(other, name));
        !is_explained
            && versions.iter().any(|other| {
                has_field(other, alias)
                    && other.iter().any(|field| field.key() == name && !has_alias(field, alias))
            })
    };
    fields.iter().map(|field| field.without_aliases(|alias| is_ambiguous(field.key(), alias))).collect()
}

/// Gives each field without a column its candidate, unless another field has or wants the same column.
pub(super) fn assign(found: &mut [Option<i32>], candidate: impl Fn(usize) -> Option<i32>) {
    let wanted: Vec<_> = found.iter().enumerate().map(|(at, id)| id.or_else(|| candidate(at))).collect();
    let claims = count(wanted.iter().flatten().copied());
    for (id, wanted) in found.iter_mut().zip(wanted) {
        *id = id.or(wanted.filter(|wanted| claims[wanted] == 1));
    }
}

fn count<T: Ord>(items: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    items.for_each(|item| *counts.entry(item).or_insert(0) += 1);
    counts
}
