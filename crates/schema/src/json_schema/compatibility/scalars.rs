//! Strings, numbers, enums and constants: the reader may be no stricter than the writer.

use std::cmp::Ordering;
use std::fmt::Display;

use serde_json::Number;

use super::shape::{Kind, Shape};
use super::{Comparison, Reasons, because};
use crate::json_schema::model::{Count, Draft, Node, NumberRules, StringRules, Type};
use crate::json_schema::{excerpt, value};
use crate::{Error, Incompatibility};

impl Comparison<'_> {
    pub(super) fn scalars(&mut self, reader: Shape, writer: Shape) -> Result<Reasons, Error> {
        let (ours, theirs) = (&self.reader[reader.node], &self.writer[writer.node]);
        let mut reasons = Vec::new();
        match reader.kind {
            Kind::Type(Type::String) => {
                let none = StringRules::default();
                let [ours, theirs] = [ours, theirs].map(|node| node.string.as_deref().unwrap_or(&none));
                reasons.extend(counts("Length", ours.length, theirs.length));
                let theirs = theirs.pattern.map(|id| &self.writer.patterns[id].source);
                if let Some(ours) = ours.pattern.map(|id| &self.reader.patterns[id].source) {
                    self.steps.take(ours.len() / 256)?;
                    if Some(ours) != theirs {
                        reasons.push(stricter(
                            "pattern",
                            excerpt(ours),
                            theirs.map(|theirs| excerpt(theirs)),
                        ));
                    }
                }
            }
            Kind::Type(Type::Integer | Type::Number) => {
                if reader.kind == Kind::Type(Type::Integer) && writer.kind != reader.kind {
                    reasons.push(because("the reader takes an integer, and the writer may write any number"));
                }
                reasons.extend(numbers(ours, theirs));
            }
            Kind::Enum => {
                for written in theirs.values.iter().flatten() {
                    self.steps.take(1 + written.len() / 256)?;
                    if !ours.values.as_ref().is_some_and(|values| values.contains(written)) {
                        reasons.push(because(format!(
                            "the writer may write {}, which the reader's enum lacks",
                            excerpt(written)
                        )));
                        break;
                    }
                }
            }
            Kind::Const => {
                let [ours, theirs] = [ours, theirs].map(|node| node.constant.as_deref().unwrap_or_default());
                self.steps.take(ours.len() / 256)?;
                reasons.extend(
                    (ours != theirs).then(|| stricter("const", excerpt(ours), Some(excerpt(theirs)))),
                );
            }
            _ => {}
        }
        Ok(reasons)
    }
}

/// `what` ends the names of the keywords, as in `minLength`.
pub(super) fn counts(what: &str, reader: Count, writer: Count) -> impl Iterator<Item = Incompatibility> {
    let bounds =
        [("min", reader.min, writer.min, Ordering::Greater), ("max", reader.max, writer.max, Ordering::Less)];
    bounds.into_iter().filter_map(move |(end, reader, writer, tighter)| {
        let reader = reader?;
        writer
            .is_none_or(|writer| reader.cmp(&writer) == tighter)
            .then(|| stricter(&format!("{end}{what}"), reader, writer))
    })
}

fn numbers(reader: &Node, writer: &Node) -> Reasons {
    let none = NumberRules::default();
    let [ours, theirs] = [reader, writer].map(|node| node.number.as_deref().unwrap_or(&none));
    let bounds = [
        ("minimum", &ours.minimum, &theirs.minimum, Ordering::Greater),
        ("maximum", &ours.maximum, &theirs.maximum, Ordering::Less),
        ("exclusiveMinimum", &ours.exclusive_minimum, &theirs.exclusive_minimum, Ordering::Greater),
        ("exclusiveMaximum", &ours.exclusive_maximum, &theirs.exclusive_maximum, Ordering::Less),
    ];
    let mut reasons = Vec::new();
    // Confluent does not compare the flags that make draft 4's bounds exclusive.
    for (keyword, ours, theirs, tighter) in
        bounds.into_iter().take(if reader.draft == Draft::V4 { 2 } else { 4 })
    {
        if let Some(ours) = ours
            && theirs.as_ref().is_none_or(|theirs| value::order(ours, theirs) == tighter)
        {
            reasons.push(stricter(keyword, ours, theirs.as_ref()));
        }
    }
    if let Some(ours) = &ours.multiple_of
        && !theirs.multiple_of.as_ref().is_some_and(|theirs| divides(ours, theirs))
    {
        reasons.push(stricter("multipleOf", ours, theirs.multiple_of.as_ref()));
    }
    reasons
}

/// Confluent compares the whole parts alone. Where that is to divide by zero, it has no answer, and ours is exact.
fn divides(reader: &Number, writer: &Number) -> bool {
    match [reader, writer].map(|number| value::float(number).abs() as u64) {
        _ if value::order(reader, writer).is_eq() => true,
        [_, 0] => value::is_multiple(writer, reader),
        [reader, writer] => !reader.is_multiple_of(writer) && writer.is_multiple_of(reader),
    }
}

fn stricter(keyword: &str, reader: impl Display, writer: Option<impl Display>) -> Incompatibility {
    because(match writer {
        Some(writer) => format!("the reader's {keyword} is {reader}, and the writer's is {writer}"),
        None => format!("the reader's {keyword} is {reader}, and the writer has none"),
    })
}
