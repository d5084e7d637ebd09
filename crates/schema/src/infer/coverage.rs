//! Checks whether a value needs a change of the inferred schema. Every record passes here, so it builds no value.

use super::keys::DataAllowance;
use super::numbers::Extent;
use super::{Budget, Inferred, Kind, Node, is_timestamp, path_text};
use crate::fault::Fault;
use crate::typed::parse::{Parser, Token};

/// The fields that lead to a value, from the last to the first.
struct Trail<'a>(&'a str, Option<&'a Trail<'a>>);

pub(super) fn covers(inferred: &Inferred, mut parser: Parser<'_>) -> Result<bool, Fault> {
    let is_object = parser.is_at_object();
    match &inferred.root {
        // Among objects, any other value is a bad record.
        Some(root) if root.is_object() && !is_object => Ok(true),
        Some(root) if root.is_object() || !is_object => holds(root, &mut parser, &inferred.budget, None),
        Some(root) if !parser.skip(0)? => Ok(root.kind == Kind::Mixed),
        Some(_) => Ok(inferred.budget.is_full),
        None => Ok(!parser.skip(0)?),
    }
}

/// Takes the value if it returns true.
fn holds(
    node: &Node,
    parser: &mut Parser<'_>,
    budget: &Budget,
    trail: Option<&Trail<'_>>,
) -> Result<bool, Fault> {
    if matches!(node.kind, Kind::Mixed) {
        return parser.skip(0).map(|_| true);
    }
    let mut is_first = true;
    match (&node.kind, parser.token()?) {
        (_, Token::Null) | (Kind::Boolean, Token::Bool) | (Kind::String, Token::String(_)) => {}
        (Kind::Timestamp, Token::String(text)) => return Ok(is_timestamp(&text)),
        (Kind::Long | Kind::Double | Kind::Decimal(..), Token::Number(text)) => {
            let extent = node.extent();
            return Ok(extent.with(Extent::of(text)) == extent);
        }
        (Kind::List(element), Token::List) => {
            while parser.has_element(std::mem::take(&mut is_first))? {
                if !holds(element, parser, budget, trail)? {
                    return Ok(false);
                }
            }
        }
        (Kind::Map(entry), Token::Object) => {
            while parser.has_member(std::mem::take(&mut is_first))? {
                parser.key()?;
                if !holds(entry, parser, budget, trail)? {
                    return Ok(false);
                }
            }
        }
        (Kind::Struct(fields), Token::Object) => return holds_members(fields, parser, budget, trail),
        _ => return Ok(false),
    }
    Ok(true)
}

fn holds_members(
    fields: &[(String, Node)],
    parser: &mut Parser<'_>,
    budget: &Budget,
    trail: Option<&Trail<'_>>,
) -> Result<bool, Fault> {
    let (mut is_first, mut next) = (true, 0);
    while parser.has_member(std::mem::take(&mut is_first))? {
        let key = parser.key()?;
        let trail = Trail(&key, trail);
        // Members usually have the order of the fields.
        let is_held = match (next..fields.len()).chain(0..next).find(|index| fields[*index].0 == key) {
            Some(index) => {
                next = index + 1;
                holds(&fields[index].1, parser, budget, Some(&trail))?
            }
            None => !parser.skip(0)? || is_omitted(fields, budget, &trail),
        };
        if !is_held {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a new field would get no column, and the schema already says so.
fn is_omitted(siblings: &[(String, Node)], budget: &Budget, trail: &Trail<'_>) -> bool {
    let path = || {
        let names = Vec::from_iter(std::iter::successors(Some(trail), |it| it.1).map(|it| it.0));
        path_text(names.into_iter().rev())
    };
    (budget.is_full || (budget.has_omitted_keys && !DataAllowance::of(siblings).take(trail.0)))
        && (budget.notes_no_more() || budget.has_noted(&path()))
}
