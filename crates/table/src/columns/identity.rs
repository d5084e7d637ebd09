//! Finds the fields of a new version of a record type in its other versions.
//!
//! Partitions are read in any order, so nothing here assumes that the known versions are the older ones.

use std::collections::{BTreeMap, BTreeSet};

use super::mapping::{Binding, Source};
use super::{Answers, ColumnError, sql_name};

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
    // Earlier versions of Ottla gave a field a column for each class.
    let mut columns: BTreeMap<_, BTreeMap<&str, i32>> = BTreeMap::new();
    for (bindings, sources) in known.iter().zip(&versions) {
        for (binding, identity) in bindings.iter().zip(renames.identities(sources)) {
            columns.entry(identity).or_default().insert(&binding.source.class, binding.id);
        }
    }
    let mut related: BTreeMap<_, Vec<Identity<'_>>> = BTreeMap::new();
    for identity in columns.keys() {
        for former in renames.history(vec![*identity]) {
            related.entry(former).or_default().push(*identity);
        }
    }
    let column_of = |identity, at: usize| {
        let classes = columns.get(identity)?;
        classes.get(fields[at].class.as_str()).or(classes.values().min()).copied()
    };
    let identities = renames.identities(&versions[known.len()]);
    let mut found = vec![None; fields.len()];
    assign(&mut found, |at| column_of(&identities[at], at));
    assign(&mut found, |at| {
        let history = renames.history(vec![identities[at]]).into_iter();
        let relatives = history.filter_map(|former| related.get(&former)).flatten();
        let ids: BTreeSet<i32> = relatives.filter_map(|identity| column_of(identity, at)).collect();
        ids.first().copied().filter(|_| ids.len() == 1)
    });
    // A name that is new may be another spelling of a known one.
    let names = BTreeMap::from_iter(known.iter().flatten().map(|it| (it.source.name(), it.id)));
    let spellings = BTreeMap::from_iter(names.iter().map(|(name, id)| (sql_name(name), *id)));
    assign(&mut found, |at| {
        let name = fields[at].name();
        spellings.get(&sql_name(name)).copied().filter(|_| !names.contains_key(name))
    });
    found
}

/// Like [`find_columns`], for Protobuf. A rename cannot be told from a new field that reuses a number, because
/// the version between the two may have no records, or may be read last.
pub(super) fn find_numbered(
    known: &[&Binding],
    fields: &[Source],
    answers: Answers<'_>,
) -> Result<Vec<Option<i32>>, ColumnError> {
    let mut by_number: BTreeMap<&str, Vec<&Binding>> = BTreeMap::new();
    known.iter().for_each(|binding| by_number.entry(binding.source.key()).or_default().push(binding));
    let with_number = |at: usize| by_number.get(fields[at].key()).into_iter().flatten().copied();
    let has_name =
        |binding: &Binding, at: usize| sql_name(binding.source.name()) == sql_name(fields[at].name());
    let mut found = vec![None; fields.len()];
    assign(&mut found, |at| {
        let same = with_number(at).filter(|binding| has_name(binding, at));
        same.min_by_key(|binding| binding.source.class != fields[at].class).map(|binding| binding.id)
    });
    for is_by_number in [true, false] {
        for at in 0..fields.len() {
            let mut asked = BTreeSet::from_iter(found.iter().flatten().copied());
            let candidates = match is_by_number {
                _ if found[at].is_some() => continue,
                true => Vec::from_iter(with_number(at).filter(|it| it.source.class == fields[at].class)),
                false => Vec::from_iter(known.iter().copied().filter(|binding| has_name(binding, at))),
            };
            for binding in candidates {
                if asked.insert(binding.id) && answers.is_same_field(&binding.source, &fields[at])? {
                    found[at] = Some(binding.id);
                    break;
                }
            }
        }
    }
    Ok(found)
}

/// Gives each field without a column the most similar of these that has its name, in any spelling.
pub(super) fn assign_by_name(found: &mut [Option<i32>], others: &[&Binding], fields: &[Source]) {
    let mut by_name: BTreeMap<String, Vec<&Binding>> = BTreeMap::new();
    others
        .iter()
        .for_each(|binding| by_name.entry(sql_name(binding.source.name())).or_default().push(binding));
    for needs_spelling in [true, false] {
        assign(found, |at| {
            let (name, class) = (fields[at].name(), &fields[at].class);
            let similar =
                by_name.get(&sql_name(name))?.iter().filter(|it| !needs_spelling || it.source.name() == name);
            similar.min_by_key(|binding| binding.source.class != *class).map(|binding| binding.id)
        });
    }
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
fn assign(found: &mut [Option<i32>], candidate: impl Fn(usize) -> Option<i32>) {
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
