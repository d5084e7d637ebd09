//! Plans the steps for schemas.

use std::collections::BTreeMap;

use super::plan::{Plan, Step};
use super::snapshot::Snapshot;
use super::wanted::{Mistake, Wanted};

/// The registry refuses a schema with more references than this, including indirect ones.
const CHAIN_MAX: usize = 1000;

pub(super) struct Order<'a> {
    /// The wanted subjects, each after those that it refers to.
    pub ordered: Vec<&'a str>,
    /// Why the others are missing.
    pub mistakes: Vec<Mistake>,
}

pub(super) fn subjects_in_order(wanted: &Wanted) -> Order<'_> {
    let (mut awaited, mut dependents) = (BTreeMap::new(), BTreeMap::<&str, Vec<&str>>::new());
    for (subject, schema) in &wanted.schemas {
        let count = awaited.entry(subject.as_str()).or_insert(0_usize);
        for it in &schema.source.references {
            if wanted.schemas.contains_key(&it.subject) && !(it.subject == *subject && it.version > 0) {
                dependents.entry(&it.subject).or_default().push(subject);
                *count += 1;
            }
        }
    }
    let mistake = |subject: &str, text: &str| {
        Mistake::at(&wanted.schemas[subject].origin, format!("subject {subject}: {text}"))
    };
    let mut ordered = Vec::new();
    let mut ready =
        Vec::from_iter(awaited.extract_if(.., |_, count| *count == 0).map(|(subject, _)| subject));
    for _ in 0..=CHAIN_MAX {
        let mut next = Vec::new();
        for dependent in ready.iter().filter_map(|subject| dependents.get(subject)).flatten() {
            let count = awaited.get_mut(dependent).expect("it awaits this reference");
            *count -= 1;
            if *count == 0 {
                awaited.remove(dependent);
                next.push(*dependent);
            }
        }
        next.sort_unstable();
        ordered.append(&mut ready);
        ready = next;
    }
    let mistakes = match ready.first() {
        Some(subject) => {
            vec![mistake(subject, &format!("it ends a chain of more than {CHAIN_MAX} references"))]
        }
        None => awaited.keys().map(|subject| mistake(subject, "its references form a cycle")).collect(),
    };
    Order { ordered, mistakes }
}

pub(super) fn plan(wanted: &Wanted, snapshot: &Snapshot, plan: &mut Plan) {
    let Some(subjects) = &snapshot.subjects else { return };
    let Order { ordered, mistakes } = subjects_in_order(wanted);
    plan.mistakes.extend(mistakes);
    for subject in ordered {
        let (schema, Some(state)) = (&wanted.schemas[subject], subjects.get(subject)) else { continue };
        for reference in &schema.source.references {
            let Some(other) = subjects.get(&reference.subject).filter(|it| it.wanted_version.is_none())
            else {
                continue;
            };
            let next = other.latest.as_ref().map_or(1, |(version, _)| version + 1);
            if reference.version > next {
                let text = format!(
                    "subject {subject} refers to version {} of {}, which does not exist; without `version`, it refers to the schema in the files",
                    reference.version, reference.subject
                );
                plan.mistakes.push(Mistake::at(&schema.origin, text));
            }
        }
        let (subject, origin) = (subject.to_owned(), Some(&schema.origin));
        let from = state.compatibility.as_ref().map(|it| it.level.clone());
        if let Some(to) = schema.compatibility.clone().filter(|to| from.as_ref() != Some(to)) {
            plan.add(Step::SetCompatibility { subject: subject.clone(), from, to }, origin, snapshot);
        }
        match (state.wanted_version, &state.latest) {
            (None, latest) => _ = plan.add(Step::RegisterSchema { subject, is_new_subject: latest.is_none() }, origin, snapshot),
            (Some(version), Some((latest, _))) if version < *latest => plan.notes.push(format!(
                "subject {subject} has the schema of {} as version {version}, but its latest version is {latest}",
                schema.origin
            )),
            (Some(_), _) => {}
        }
    }
}
