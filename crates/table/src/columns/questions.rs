//! The changes of a schema whose meaning only the user knows. The table pauses until `--accept` has the answer.

use ottla_schema::typed::Value;

use super::ColumnError;
use super::mapping::Source;
use crate::source::checksum;

/// What is known about a new version of a record type, besides its fields.
#[derive(Clone, Copy, Default)]
pub(crate) struct Answers<'a> {
    /// The values of `--accept`. With `None`, nothing is asked, and each field in doubt is a new one.
    pub accepted: Option<&'a [String]>,
    /// The first value of the version, if the version is inferred.
    pub inferred_from: Option<&'a Value<'a>>,
}

impl Answers<'_> {
    /// For Protobuf fields that have either the same number or the same name.
    pub(super) fn is_same_field(&self, known: &Source, new: &Source) -> Result<bool, ColumnError> {
        let problem = format!("one schema has the Protobuf field {known}, and another has {new}");
        self.is_same(&problem, "if this is one field that was renamed or renumbered")
    }

    /// An inferred schema has all names that have ever occurred, so it does not show that one has replaced another.
    pub(super) fn is_same_spelled(&self, known: &str, new: &str) -> Result<bool, ColumnError> {
        match self.inferred_from {
            Some(value) if !has_both(value, known, new) => self.is_same(
                &format!("some records have the field {known}, and others have {new}"),
                "if these are two spellings of one field",
            ),
            _ => Ok(false),
        }
    }

    /// Fails unless the user has agreed that the values of a field are stored in another column than before.
    pub(super) fn allow_split(&self, problem: &str, effect: &str) -> Result<(), ColumnError> {
        let id = format!("{:08x}", checksum(problem.as_bytes()));
        if self.accepted.is_none_or(|accepted| accepted.contains(&id)) {
            return Ok(());
        }
        Err(ColumnError(format!("{problem}; to {effect}, run `ottla table sync` with --accept {id}")))
    }

    fn is_same(&self, problem: &str, condition: &str) -> Result<bool, ColumnError> {
        let Some(accepted) = self.accepted else { return Ok(false) };
        let [same, new] = ["same", "new"].map(|it| format!("{:08x}-{it}", checksum(problem.as_bytes())));
        if accepted.contains(&same) == accepted.contains(&new) {
            return Err(ColumnError(format!(
                "{problem}; {condition}, run `ottla table sync` with --accept {same}; if they are different fields, \
                 which need separate columns, use --accept {new}"
            )));
        }
        Ok(accepted.contains(&same))
    }
}

fn has_both(value: &Value<'_>, one: &str, other: &str) -> bool {
    let has = |name| value.get(name).is_some_and(|member| !member.is_null());
    match value {
        Value::List(elements) => elements.iter().any(|element| has_both(element, one, other)),
        _ => has(one) && has(other) || value.members().any(|(_, member)| has_both(member, one, other)),
    }
}
