//! The defaults of fields: which ones a new schema may have, and their normal form.

use std::collections::HashMap;

use super::fault::{Fault, shown};
use super::java_json;
use super::model::{Described, Id, Kind, Node};
use crate::flaw::FLAWS_MAX;
use crate::json::Json;
use crate::limits::{STEPS, Steps, deeper};
use crate::{Error, Flaw};

/// As lax as Java: any string suits an enum or a fixed, and any branch of a union will do.
pub(super) fn flaws(nodes: &[Node]) -> Result<Vec<Flaw>, Error> {
    let mut flaws = Vec::new();
    let mut check = Check { nodes, steps: Steps::default() };
    for record in nodes {
        let Kind::Record { fields, .. } = &record.kind else { continue };
        for field in fields {
            let Some(default) = &field.default else { continue };
            let fault = match check.suits_field(field.node, default, 0) {
                Ok(true) => continue,
                Ok(false) => Fault::invalid(format!(
                    "its default, {}, does not suit its type, {}",
                    shown(default),
                    Described(nodes, field.node)
                )),
                Err(error) => error.into(),
            };
            match fault.in_field(&field.name).in_field(record.label()).into() {
                Error::Invalid(reason) if flaws.len() < FLAWS_MAX => {
                    flaws.push(Flaw { reason, is_grave: false })
                }
                Error::Invalid(_) => return Ok(flaws),
                limit @ Error::Limit(_) => return Err(limit),
            }
        }
    }
    Ok(flaws)
}

struct Check<'a> {
    nodes: &'a [Node],
    steps: Steps,
}

impl Check<'_> {
    /// The parser has judged the strings that are the default of a float or double.
    fn suits_field(&mut self, id: Id, default: &Json, depth: usize) -> Result<bool, Error> {
        let is_word =
            matches!((&self.nodes[id].kind, default), (Kind::Float | Kind::Double, Json::String(_)));
        Ok(is_word || self.suits(id, default, depth)?)
    }

    fn suits(&mut self, id: Id, value: &Json, depth: usize) -> Result<bool, Error> {
        self.spend(if let Json::Number(text) = value { text.len() } else { 0 })?;
        Ok(match (&self.nodes[id].kind, value) {
            (Kind::Null, Json::Null)
            | (Kind::Boolean, Json::Bool(_))
            | (Kind::Float | Kind::Double, Json::Number(_))
            | (Kind::String | Kind::Bytes | Kind::Enum { .. } | Kind::Fixed(_), Json::String(_)) => true,
            (Kind::Int, Json::Number(text)) => text.parse::<i32>().is_ok(),
            (Kind::Long, Json::Number(text)) => text.parse::<i64>().is_ok(),
            (Kind::Array(id), Json::Array(items)) => {
                all(items, |item| self.suits(*id, item, deeper(depth)?))?
            }
            (Kind::Map(id), Json::Object(members)) => {
                all(members, |(_, value)| self.suits(*id, value, deeper(depth)?))?
            }
            (Kind::Union(branches), _) => !all(branches, |id| Ok(!self.suits(*id, value, depth)?))?,
            (Kind::Record { fields, .. }, Json::Object(members)) => {
                members.iter().try_for_each(|(key, _)| self.spend(key.len()))?;
                let given: HashMap<_, _> = members.iter().map(|(key, value)| (key, value)).collect();
                all(fields, |field| {
                    self.spend(field.name.len())?;
                    match (given.get(&field.name), &field.default) {
                        (Some(value), _) => self.suits(field.node, value, deeper(depth)?),
                        (None, Some(default)) => self.suits_field(field.node, default, deeper(depth)?),
                        (None, None) => Ok(false),
                    }
                })?
            }
            _ => false,
        })
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Error> {
        let too_long = |_| Error::Limit(format!("checking the defaults takes more than {STEPS} steps"));
        self.steps.take(super::steps_for(bytes)).map_err(too_long)
    }
}

fn all<T>(items: &[T], mut holds: impl FnMut(&T) -> Result<bool, Error>) -> Result<bool, Error> {
    for item in items {
        if !holds(item)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Brings defaults into their normal form.
pub(super) struct Normalizer<'a> {
    nodes: &'a [Node],
    /// The types of the fields of the records that defaults have had so far.
    fields: HashMap<Id, HashMap<&'a str, Id>>,
}

impl<'a> Normalizer<'a> {
    pub(super) fn new(nodes: &'a [Node]) -> Self {
        Self { nodes, fields: HashMap::new() }
    }

    /// Numbers and bytes as their type holds them, and keys in order. What does not suit its type, or the first branch of its union, is
    /// kept, although Confluent loses it.
    pub(super) fn normalized(&mut self, id: Id, default: &Json) -> Json {
        let mut default = java_json::sorted(default);
        self.retype(id, &mut default);
        default
    }

    fn retype(&mut self, id: Id, value: &mut Json) {
        match (&self.nodes[id].kind, &mut *value) {
            (Kind::Union(branches), _) => {
                branches.iter().take(1).for_each(|first| self.retype(*first, value))
            }
            (kind @ (Kind::Float | Kind::Double), Json::Number(text)) => {
                let number: f64 = text.parse().unwrap_or(f64::NAN);
                let is_float = matches!(kind, Kind::Float);
                let retyped =
                    if is_float { java_json::float(number as f32) } else { java_json::double(number) };
                if let Json::Number(retyped) = retyped {
                    *text = retyped;
                }
            }
            (Kind::Bytes | Kind::Fixed(_), Json::String(text)) => {
                *text = text.replace(|byte| byte > '\u{ff}', "?");
            }
            (Kind::Array(id), Json::Array(items)) => items.iter_mut().for_each(|item| self.retype(*id, item)),
            (Kind::Map(id), Json::Object(members)) => {
                members.iter_mut().for_each(|(_, value)| self.retype(*id, value));
            }
            (Kind::Record { fields, .. }, Json::Object(members)) => {
                for (key, value) in members {
                    let types = || fields.iter().map(|field| (field.name.as_str(), field.node)).collect();
                    if let Some(&id) = self.fields.entry(id).or_insert_with(types).get(key.as_str()) {
                        self.retype(id, value);
                    }
                }
            }
            _ => {}
        }
    }
}
