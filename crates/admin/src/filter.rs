//! Selects records and their fields, for `ottla consume`, `ottla replay` and the console.
//!
//! A [`Condition`] (`--where`, `--header`), a key and an [`Expression`] (`--filter`) all become the same kind
//! of tree, which has one evaluator. A [`Search`] decodes records, evaluates the trees, and reports
//! everything that may make its result wrong. `docs/reference/filters.md` defines the semantics.

mod cell;
mod compare;
mod condition;
mod coverage;
mod evaluate;
mod expression;
mod like;
mod literal;
mod parser;
mod path;
mod projection;
mod report;
mod row;
mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use cell::{Cell, fields_of};
pub use condition::Condition;
pub use expression::Expression;
pub use parser::{FILTER_BYTES_MAX, SyntaxError};
pub use path::Path;
use path::Root;
pub use report::Report;
pub use search::{Search, Verdict};

/// A record matches if all conditions hold.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub keys: Vec<String>,
    pub headers: Vec<Condition>,
    pub fields: Vec<Condition>,
    pub expressions: Vec<Expression>,
}

impl Filter {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
            && self.headers.is_empty()
            && self.fields.is_empty()
            && self.expressions.is_empty()
    }

    /// Whether any condition refers to the key or the value.
    pub fn reads_payload(&self) -> bool {
        let is_payload = |path: &Path| matches!(path.root, Root::Key | Root::Value);
        let mut predicates = self.expressions.iter().flat_map(|expression| expression.0.predicates());
        !self.keys.is_empty()
            || !self.fields.is_empty()
            || predicates.any(|one| is_payload(&one.path) || one.other_path().is_some_and(is_payload))
    }

    /// Identifies the filter regardless of spacing, the case of keywords and the order of options.
    ///
    /// It must never change between releases: `ottla replay` stores its progress under it, and would send
    /// records a second time.
    pub fn canonical(&self) -> String {
        let mut lines = BTreeSet::new();
        lines.extend(self.keys.iter().map(|key| format!("key {}", quoted(key, '\''))));
        lines.extend(self.headers.iter().map(|condition| format!("header {}", condition.canonical())));
        lines.extend(self.fields.iter().map(|condition| format!("where {}", condition.canonical())));
        lines
            .extend(self.expressions.iter().flat_map(Expression::terms).map(|term| format!("filter {term}")));
        Vec::from_iter(lines).join("\n")
    }
}

/// Quotes as SQL does: a quote inside the text is doubled.
fn quoted(text: &str, quote: char) -> String {
    format!("{quote}{}{quote}", text.replace(quote, &format!("{quote}{quote}")))
}
