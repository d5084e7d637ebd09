//! From the changes of a write to its records: within the limits, and such that compaction changes nothing.

use crate::limits::{BATCH_BYTES_MAX, Limit};
use crate::record::{Change, Record};
use crate::response::{Code, Refusal};
use crate::state::Registry;
use crate::subject::Subject;

/// The leftovers of other registries that one write clears away.
const LEFTOVERS_MAX: usize = 100;
/// More than a record takes in a batch besides its key and value.
const FRAMING_BYTES: usize = 32;

pub(super) fn records(before: &Registry, changes: Vec<Change>) -> Result<Vec<Record>, Refusal> {
    let mut after = before.clone();
    for change in &changes {
        after.change(change.clone()).map_err(|error| Code::NotPermitted.because(error.to_string()))?;
    }
    check_growth(before, &after)?;

    let unmarked = after.contexts.iter().filter(|(_, context)| {
        context.highest_id > context.marked_id && !context.ids.contains(&context.highest_id)
    });
    let marks =
        unmarked.map(|(name, context)| Change::HighestId(Subject::of_context(name), context.highest_id));
    // They come before the changes, which may use one of their keys again.
    let leftovers = before.spellings.leftovers().take(LEFTOVERS_MAX).cloned().map(Change::Remove);
    let mut records = Vec::new();
    for change in marks.chain(leftovers).chain(changes) {
        match change {
            Change::Remove(key) => {
                records.extend(before.spellings.of(&key).into_iter().map(|key| Record { key, value: None }));
            }
            _ => records.push(change.encode()),
        }
    }

    let size = |record: &Record| FRAMING_BYTES + record.key.len() + record.value.as_ref().map_or(0, Vec::len);
    match records.iter().map(size).sum() {
        ..=BATCH_BYTES_MAX => Ok(records),
        bytes => Err(Refusal::beyond(
            Limit::Bytes,
            format!("this would write {bytes} bytes at once, and may write {BATCH_BYTES_MAX}"),
        )),
    }
}

fn check_growth(before: &Registry, after: &Registry) -> Result<(), Refusal> {
    let counts = |registry: &Registry| {
        let (size, limits) = (registry.size(), registry.limits);
        [
            (size.schemas, limits.schemas, Limit::Schemas, "versions of schemas"),
            (size.subjects, limits.subjects, Limit::Subjects, "subjects"),
            (size.bytes, limits.bytes, Limit::Bytes, "bytes"),
            (registry.contexts.size(), limits.subjects, Limit::Subjects, "contexts"),
            (registry.configs.size(), limits.subjects, Limit::Subjects, "configs"),
            (registry.modes.size(), limits.subjects, Limit::Subjects, "modes"),
        ]
    };
    for ((old, ..), (new, max, limit, what)) in counts(before).into_iter().zip(counts(after)) {
        if new > max && new > old {
            let message = format!("the registry may hold {max} {what}; only a permanent deletion makes room");
            return Err(Refusal::beyond(limit, message));
        }
    }
    Ok(())
}
