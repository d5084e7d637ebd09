//! Evaluates a syntax tree for one record, in SQL's three-valued logic.
//!
//! A predicate that cannot be evaluated is not null: it could be anything from false to true. So each result
//! is a range of truth values, and a record is only undecided if the unknown part could change the outcome.

use ottla_schema::typed::Value;

use super::compare::{Assumption, Comparison, is_binary_form};
use super::expression::{Node, Operator, Predicate, Test};
use super::literal::{Literal, parse_instant};
use super::path::{Path, Root};
use super::row::{Content, Payload, Row, Undecoded};

/// Maximum number of list elements on the right side of a comparison of two fields, which is quadratic.
const OPERANDS_MAX: usize = 1000;

/// In this order, `and` is the minimum and `or` is the maximum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Truth {
    False,
    Null,
    True,
}

#[derive(Clone, Copy)]
pub(super) enum Problem<'f> {
    Undecoded(Root),
    Uncompared {
        predicate: &'f Predicate,
        /// A description such as `a number`.
        found: &'static str,
    },
}

#[derive(Clone, Copy)]
pub(super) struct Outcome<'f> {
    pub least: Truth,
    pub most: Truth,
    /// Present exactly if `least` and `most` differ.
    pub problem: Option<Problem<'f>>,
}

impl<'f> Outcome<'f> {
    fn certain(truth: Truth) -> Outcome<'f> {
        Outcome { least: truth, most: truth, problem: None }
    }

    fn undecided(problem: Problem<'f>) -> Outcome<'f> {
        Outcome { least: Truth::False, most: Truth::True, problem: Some(problem) }
    }

    fn negated(self) -> Outcome<'f> {
        let not = |truth| match truth {
            Truth::False => Truth::True,
            Truth::Null => Truth::Null,
            Truth::True => Truth::False,
        };
        Outcome { least: not(self.most), most: not(self.least), ..self }
    }
}

/// What the evaluations of one tree have observed in all records so far.
#[derive(Default)]
pub(super) struct Observations {
    /// A value other than null was compared successfully.
    pub has_compared: bool,
    /// A value passed a test, before any negation.
    pub has_passed: bool,
    /// With the label of the path.
    pub assumptions: Vec<(String, Assumption)>,
}

pub(super) fn evaluate<'f>(node: &'f Node, row: &Row<'_>, seen: &mut Observations) -> Outcome<'f> {
    let (nodes, start, decisive, combine): (_, _, _, fn(Truth, Truth) -> Truth) = match node {
        Node::Predicate(predicate) => {
            let outcome = test(predicate, row, seen);
            seen.has_passed |= outcome.least == Truth::True;
            return if predicate.is_negated { outcome.negated() } else { outcome };
        }
        Node::Not(node) => return evaluate(node, row, seen).negated(),
        Node::And(nodes) => (nodes, Truth::True, Truth::False, Truth::min),
        Node::Or(nodes) => (nodes, Truth::False, Truth::True, Truth::max),
    };
    let mut outcome = Outcome::certain(start);
    for node in nodes {
        let next = evaluate(node, row, seen);
        let (least, most) = (combine(outcome.least, next.least), combine(outcome.most, next.most));
        outcome =
            Outcome { least, most, problem: outcome.problem.or(next.problem).filter(|_| least != most) };
        if least == decisive && most == decisive {
            break;
        }
    }
    outcome
}

/// Evaluates a predicate without its negation.
fn test<'f>(predicate: &'f Predicate, row: &Row<'_>, seen: &mut Observations) -> Outcome<'f> {
    let Predicate { path, test, .. } = predicate;
    let payload = row.payload(path.root);
    let mut comparison = Comparison {
        is_untyped: path.is_whole_payload() || path.root == Root::Headers,
        is_protobuf: path.root != Root::Headers && payload.is_protobuf(),
        searches_counts: path.keeps_time_text && payload.stores_counts(),
        assumption: None,
    };
    if path.is_whole_payload()
        && let Some(truth) = test_bytes(test, payload, &mut comparison)
    {
        seen.has_compared = true;
        return Outcome::certain(truth);
    }
    let mut operands = Vec::new();
    if let Some(other) = predicate.other_path() {
        let visited = visit_elements(row, other, &mut |value| {
            if operands.len() <= OPERANDS_MAX && !matches!(value, Value::List(list) if list.is_empty()) {
                operands.push(Literal::of_value(value));
            }
        });
        match (visited, operands.len()) {
            (Err(Undecoded), _) => return Outcome::undecided(Problem::Undecoded(other.root)),
            (Ok(()), 0) => return Outcome::certain(Truth::Null),
            (Ok(()), 1..=OPERANDS_MAX) => {}
            (Ok(()), _) => {
                return Outcome::undecided(Problem::Uncompared {
                    predicate,
                    found: "a list that is too long",
                });
            }
        }
    }
    let (mut has_value, mut has_passed, mut uncompared) = (false, false, None);
    let visited = visit_elements(row, path, &mut |value| {
        has_value = true;
        if !has_passed {
            match test_value(test, value, &operands, &mut comparison) {
                Some(passes) => {
                    (has_passed, seen.has_compared) = (passes, seen.has_compared || !value.is_null())
                }
                None => uncompared = Some(description(value)),
            }
        }
    });
    if let Some(assumption) = comparison.assumption
        && !seen.assumptions.iter().any(|(label, known)| *known == assumption && *label == path.label)
    {
        seen.assumptions.push((path.label.clone(), assumption));
    }
    match (visited, uncompared, test) {
        (Err(Undecoded), ..) => Outcome::undecided(Problem::Undecoded(path.root)),
        _ if has_passed => Outcome::certain(Truth::True),
        (_, Some(found), _) => Outcome::undecided(Problem::Uncompared { predicate, found }),
        _ if has_value => Outcome::certain(Truth::False),
        (.., Test::IsNull) => Outcome::certain(Truth::True),
        (.., Test::Is(_)) => Outcome::certain(Truth::False),
        _ => Outcome::certain(Truth::Null),
    }
}

/// Decides by the stored form of an entire key or value, if that is enough. It need not be decodable.
fn test_bytes(test: &Test, payload: &Payload<'_>, comparison: &mut Comparison) -> Option<Truth> {
    let Payload { bytes, content, reader, .. } = payload;
    let mut equals = |literal: &Literal| {
        *bytes == literal.text.as_bytes()
            || is_binary_form(bytes, literal)
            || matches!((content, &literal.json), (Content::Decoded(text @ Value::String(_)), Some(json)) if comparison.equals_json(text, json))
    };
    let passes = match (content, test) {
        (Content::Pending | Content::Null, _) => false,
        (Content::Failed(_), Test::IsNull) => return Some(Truth::False),
        (_, Test::Compare(Operator::Equal, literal)) => equals(literal),
        (_, Test::In(list)) => list.iter().any(equals),
        (Content::Decoded(_), Test::Like(pattern)) if reader.is_none() => {
            pattern.matches(&String::from_utf8_lossy(bytes))
        }
        _ => false,
    };
    passes.then_some(Truth::True)
}

/// `None` if the value cannot be compared. `operands` are the values of the other field, if there is one.
fn test_value(
    test: &Test,
    value: &Value<'_>,
    operands: &[Literal],
    comparison: &mut Comparison,
) -> Option<bool> {
    let (operator, literals) = match test {
        Test::IsNull => return Some(false),
        Test::Like(pattern) => return comparison.is_like(value, pattern),
        Test::Compare(operator, literal) => return comparison.holds(value, *operator, literal),
        Test::Is(literal) => return comparison.holds(value, Operator::Equal, literal),
        Test::Between(bounds) => {
            let is_above = comparison.holds(value, Operator::GreaterOrEqual, &bounds[0]);
            let is_below = comparison.holds(value, Operator::LessOrEqual, &bounds[1]);
            return if is_below == Some(false) { is_below } else { Some(is_above? && is_below?) };
        }
        Test::In(list) => (Operator::Equal, &list[..]),
        Test::CompareFields(operator, _) => (*operator, operands),
    };
    let mut result = Some(false);
    for literal in literals {
        match comparison.holds(value, operator, literal) {
            Some(true) => return Some(true),
            Some(false) => {}
            None => result = None,
        }
    }
    result
}

/// Visits the values at a path, or their elements if they are lists. Only `--where` visits nulls.
fn visit_elements(row: &Row<'_>, path: &Path, visit: &mut dyn FnMut(&Value<'_>)) -> Result<(), Undecoded> {
    fn flatten(value: &Value<'_>, path: &Path, visit: &mut dyn FnMut(&Value<'_>)) {
        match value {
            Value::Absent => {}
            Value::Null if !path.is_simple => {}
            Value::List(list) if !list.is_empty() && !path.is_whole_payload() => {
                list.iter().for_each(|element| flatten(element.inner(), path, visit));
            }
            _ => visit(value),
        }
    }
    row.visit(path, &mut |value, _| flatten(value, path, visit))
}

fn description(value: &Value<'_>) -> &'static str {
    match value {
        Value::Absent | Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Float(_) | Value::Double(_) if value.as_f64().is_some_and(f64::is_nan) => "NaN",
        Value::Int(_) | Value::Float(_) | Value::Double(_) | Value::Decimal(_) | Value::Number(_) => {
            "a number"
        }
        Value::String(text) if parse_instant(text).is_some() => "a time",
        Value::String(_) => "text",
        Value::Bytes(_) => "binary data, not text",
        Value::Date(_) => "a date",
        Value::Time(..) => "a time of day",
        Value::Timestamp(_) => "a time",
        Value::List(_) => "a list",
        Value::Map(_) | Value::Record(_) => "an object with fields",
        Value::Union { value, .. } => description(value),
    }
}
