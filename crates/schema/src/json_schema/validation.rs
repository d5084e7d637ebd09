//! Whether a record fits a schema. A library would not do: none can be stopped once it runs, and a few `$ref`s make a small schema take
//! for ever or overflow the stack. This walk counts its steps.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};

use serde_json::{Map, Number, Value};

use super::model::{
    Additional, ArrayRules, Combinator, Condition, Count, Model, Node, NodeId, NumberRules, ObjectRules,
    PatternId, ROOT, StringRules, Type, WALK_DEPTH_MAX,
};
use super::{excerpt, not_json, record, value, within};
use crate::{Error, limits};

/// What a record may take however small it is.
const STEPS_MIN: usize = 20_000;

pub(super) fn validate(model: &Model, body: &[u8]) -> Result<(), Error> {
    let record = record::parse(body).map_err(|error| match error.to_string() {
        text if text.starts_with("recursion limit") => {
            limits::deeper(limits::DEPTH).expect_err("it is the limit")
        }
        text => not_json(text),
    })?;
    check_depth(&record, 0)?;
    let steps = limits::record_steps(STEPS_MIN, body);
    let mut walk = Walk { model, steps, steps_taken: 0, depth: 0, trials: 0, known: HashMap::new() };
    walk.check(ROOT, &record, &mut []).map_err(|stop| match *stop {
        Stop::Unfit { path, reason } if path.is_empty() => Error::Invalid(reason.into_owned()),
        Stop::Unfit { path, reason } => Error::Invalid(format!("{path}: {reason}")),
        Stop::Undecided(error) => error,
    })
}

fn check_depth(value: &Value, depth: usize) -> Result<(), Error> {
    match value {
        Value::Array(items) => {
            limits::deeper(depth).and_then(|depth| items.iter().try_for_each(|item| check_depth(item, depth)))
        }
        Value::Object(members) => limits::deeper(depth)
            .and_then(|depth| members.values().try_for_each(|member| check_depth(member, depth))),
        _ => Ok(()),
    }
}

#[derive(Clone)]
enum Stop {
    /// The reason quotes no value of the record, since it may be logged.
    Unfit {
        path: String,
        reason: Cow<'static, str>,
    },
    Undecided(Error),
}

type Verdict<T = ()> = Result<T, Box<Stop>>;

/// `seen` says for each member or item of the value whether a keyword has evaluated it. It is empty unless an `unevaluated` keyword asks.
struct Walk<'a> {
    model: &'a Model,
    steps: usize,
    steps_taken: usize,
    depth: usize,
    /// Within how many schemas that may fail it is.
    trials: usize,
    /// Verdicts on references, by target and the value's address. Without them, each level of a recursive `oneOf` multiplies the work.
    known: HashMap<(NodeId, usize), Verdict>,
}

impl Walk<'_> {
    fn check(&mut self, id: NodeId, value: &Value, seen: &mut [bool]) -> Verdict {
        let node = &self.model[id];
        self.itself(node, value)?;
        let (size, unevaluated) = unevaluated(node, value);
        let mut own = vec![false; if unevaluated.is_some() { size } else { seen.len() }];
        self.depth += 1;
        let mut verdict = self.pay(own.len() / 16).and_then(|()| match (value, &node.object, &node.array) {
            (Value::Object(members), Some(rules), _) => self.object(rules, value, members, &mut own),
            (Value::Array(items), _, Some(rules)) => self.array(rules, items, &mut own),
            _ => Ok(()),
        });
        if verdict.is_ok() {
            verdict = self.in_place(node, value, &mut own);
        }
        if let (Ok(()), Some(schema)) = (&verdict, unevaluated) {
            verdict = self.rest(schema, value, &mut own);
        }
        self.depth -= 1;
        if verdict.is_ok() {
            seen.iter_mut().zip(own).for_each(|(seen, own)| *seen |= own);
        }
        verdict
    }

    /// The subschemas that apply to the same value.
    fn in_place(&mut self, node: &Node, value: &Value, seen: &mut [bool]) -> Verdict {
        for target in &node.references {
            self.reference(*target, value, seen)?;
        }
        for (combinator, branches) in &node.combinations {
            self.combination(*combinator, branches, value, seen)?;
        }
        if let Some(not) = node.not
            && self.trial(not, value, &mut [])?.is_ok()
        {
            return unfit("it is what \"not\" excludes");
        }
        if let Some(&Condition { test: Some(test), then, otherwise }) = node.condition.as_deref()
            && let Some(consequence) = if self.trial(test, value, seen)?.is_ok() { then } else { otherwise }
        {
            return self.check(consequence, value, seen);
        }
        Ok(())
    }

    fn reference(&mut self, target: NodeId, value: &Value, seen: &mut [bool]) -> Verdict {
        if self.trials == 0 || !seen.is_empty() || !(value.is_object() || value.is_array()) {
            return self.check(target, value, seen);
        }
        let key = (target, std::ptr::from_ref(value).addr());
        let verdict = match self.known.get(&key) {
            Some(verdict) => verdict.clone(),
            None => {
                self.pay(16)?;
                let verdict = self.check(target, value, seen);
                self.known.insert(key, verdict.clone());
                verdict
            }
        };
        // Each copy of a refusal holds its path, which the record can make long.
        self.pay(verdict.as_ref().err().map_or(0, |stop| reach(stop) / 4)).and(verdict)
    }

    fn combination(
        &mut self,
        combinator: Combinator,
        branches: &[NodeId],
        value: &Value,
        seen: &mut [bool],
    ) -> Verdict {
        let (mut fitting, mut closest) = (0, None);
        for branch in branches {
            if combinator == Combinator::All {
                self.check(*branch, value, seen)?;
                continue;
            }
            match self.trial(*branch, value, seen)? {
                Ok(()) if combinator == Combinator::Any && seen.is_empty() => return Ok(()),
                Ok(()) => fitting += 1,
                // The branch that got furthest into the value is probably the one that was meant.
                Err(stop) if reach(&stop) > closest.as_deref().map_or(0, reach) => closest = Some(stop),
                Err(_) => {}
            }
        }
        match (combinator, fitting) {
            (Combinator::Any | Combinator::One, 0) => {
                closest.map_or_else(|| unfit("it fits none of the alternatives"), Err)
            }
            (Combinator::One, 2..) => unfit("it fits more than one alternative of a oneOf"),
            _ => Ok(()),
        }
    }

    /// The outer error ends the walk.
    fn trial(&mut self, id: NodeId, value: &Value, seen: &mut [bool]) -> Verdict<Verdict> {
        self.trials += 1;
        let verdict = self.check(id, value, seen);
        self.trials -= 1;
        match verdict {
            Err(stop) if matches!(*stop, Stop::Undecided(_)) => Err(stop),
            Err(stop) => self.pay(2 + reach(&stop) / 8).map(|()| Err(stop)),
            Ok(()) => Ok(Ok(())),
        }
    }

    fn object(
        &mut self,
        rules: &ObjectRules,
        value: &Value,
        members: &Map<String, Value>,
        seen: &mut [bool],
    ) -> Verdict {
        self.names(rules, members)?;
        for (index, (name, member)) in members.iter().enumerate() {
            let mut evaluated = false;
            if let Some(schema) = rules.properties.get(name) {
                evaluated = true;
                at(self.check(*schema, member, &mut []), name)?;
            }
            for (pattern, schema) in &rules.patterns {
                if self.is_match(*pattern, name)? {
                    evaluated = true;
                    at(self.check(*schema, member, &mut []), name)?;
                }
            }
            if !evaluated {
                at(self.additional(rules.others.additional, member), name)?;
            }
            mark(seen, index, evaluated || rules.others.additional != Additional::Unsaid);
            if let Some(schema) = rules.dependent_schemas.get(name) {
                self.check(*schema, value, seen)?;
            }
        }
        Ok(())
    }

    fn names(&mut self, rules: &ObjectRules, members: &Map<String, Value>) -> Verdict {
        count(rules.size, members.len(), "properties")?;
        let dependent = members.keys().filter_map(|name| rules.dependent_required.get(name)).flatten();
        for name in rules.required.iter().chain(dependent) {
            self.pay(1 + name.len() / 64)?;
            if !members.contains_key(name) {
                return at(unfit("it is required, and missing"), name);
            }
        }
        for name in members.keys() {
            self.pay(1 + name.len() / 64)?;
            if let Some(schema) = rules.names
                && self.trial(schema, &Value::String(name.clone()), &mut [])?.is_err()
            {
                return at(unfit("this name does not fit \"propertyNames\""), name);
            }
        }
        Ok(())
    }

    fn array(&mut self, rules: &ArrayRules, items: &[Value], seen: &mut [bool]) -> Verdict {
        count(rules.size, items.len(), "items")?;
        self.pay(items.len() / 4)?;
        let mut contained = 0;
        for (index, item) in items.iter().enumerate() {
            let schema = match &rules.tuple {
                Some(tuple) => {
                    tuple.get(index).map_or(rules.others.additional, |schema| Additional::Schema(*schema))
                }
                None => rules.items.map_or(Additional::Unsaid, Additional::Schema),
            };
            at_index(self.additional(schema, item), index)?;
            mark(seen, index, schema != Additional::Unsaid);
            if let Some(schema) = rules.contains
                && self.trial(schema, item, &mut [])?.is_ok()
            {
                contained += 1;
                mark(seen, index, true);
            }
        }
        if rules.contains.is_some() {
            count(
                Count { min: rules.contained.min.or(Some(1)), ..rules.contained },
                contained,
                "items that fit \"contains\"",
            )?;
        }
        if rules.unique { self.unique(items) } else { Ok(()) }
    }

    fn unique(&mut self, items: &[Value]) -> Verdict {
        let mut keys = HashSet::new();
        for (index, item) in items.iter().enumerate() {
            if !keys.insert(self.key(item)?) {
                return at_index(unfit("it repeats an earlier item"), index);
            }
        }
        Ok(())
    }

    fn additional(&mut self, rule: Additional, value: &Value) -> Verdict {
        match rule {
            Additional::Unsaid | Additional::Allowed => Ok(()),
            Additional::Forbidden => unfit(NOT_ALLOWED),
            Additional::Schema(schema) => self.check(schema, value, &mut []),
        }
    }

    /// What no keyword has evaluated.
    fn rest(&mut self, schema: NodeId, value: &Value, seen: &mut [bool]) -> Verdict {
        for ((name, member), _) in
            value.as_object().into_iter().flatten().zip(&*seen).filter(|(_, seen)| !**seen)
        {
            at(self.check(schema, member, &mut []), name)?;
        }
        for (index, item) in
            value.as_array().into_iter().flatten().enumerate().filter(|(index, _)| !seen[*index])
        {
            at_index(self.check(schema, item, &mut []), index)?;
        }
        seen.fill(true);
        Ok(())
    }

    /// The keywords that have no subschemas.
    fn itself(&mut self, node: &Node, value: &Value) -> Verdict {
        self.pay(1)?;
        if self.depth >= WALK_DEPTH_MAX {
            return Err(undecided(Error::Limit(format!(
                "the schema's references lead more than {WALK_DEPTH_MAX} levels deep"
            ))));
        }
        if node.never {
            return unfit(NOT_ALLOWED);
        }
        let kind = type_of(value);
        if let Some(types) = &node.types
            && !types.as_slice().iter().any(|named| *named == kind || *named == kind.family())
        {
            let expected: Vec<_> = types.as_slice().iter().map(|kind| kind.in_words()).collect();
            return unfit(format!("it is {}, and must be {}", kind.in_words(), expected.join(" or ")));
        }
        if node.values.is_some() || node.constant.is_some() {
            let key = self.key(value)?;
            if node.values.as_ref().is_some_and(|values| !values.contains(&key)) {
                return unfit("it is none of the values of the enum");
            }
            if let Some(constant) = node.constant.as_ref().filter(|constant| **constant != key) {
                return unfit(format!("it must be {}", excerpt(constant)));
            }
        }
        match (value, &node.string, &node.number) {
            (Value::String(text), Some(rules), _) => self.string(rules, text),
            (Value::Number(value), _, Some(rules)) => {
                self.pay(if rules.multiple_of.is_some() { 8 } else { 0 }).and_then(|()| number(rules, value))
            }
            _ => Ok(()),
        }
    }

    fn string(&mut self, rules: &StringRules, text: &str) -> Verdict {
        self.pay(if rules.format.is_some() { 4 + text.len() / 4 } else { text.len() / 256 })?;
        count(rules.length, text.chars().count(), "characters")?;
        if let Some(pattern) = rules.pattern
            && !self.is_match(pattern, text)?
        {
            return unfit(format!(
                "it does not match the pattern \"{}\"",
                excerpt(&self.model.patterns[pattern].source)
            ));
        }
        match rules.format {
            Some(format) if !format.fits(text) => {
                unfit(format!("it does not have the format {}", format.name()))
            }
            _ => Ok(()),
        }
    }

    fn is_match(&mut self, pattern: PatternId, text: &str) -> Verdict<bool> {
        self.model.patterns[pattern].is_match(text, |steps| self.take(steps)).map_err(undecided)
    }

    fn key(&mut self, value: &Value) -> Verdict<String> {
        let key = value::key(value);
        self.pay(1 + key.len() / 8).map(|()| key)
    }

    fn pay(&mut self, steps: usize) -> Verdict {
        self.take(steps).map_err(undecided)
    }

    fn take(&mut self, steps: usize) -> Result<(), Error> {
        self.steps_taken = self.steps_taken.saturating_add(steps);
        if self.steps_taken > self.steps {
            return Err(Error::Limit(format!("checking it takes more than {} steps", self.steps)));
        }
        Ok(())
    }
}

const NOT_ALLOWED: &str = "the schema does not allow it";

fn number(rules: &NumberRules, number: &Number) -> Verdict {
    let bounds = [
        (&rules.minimum, "at least", Ordering::is_ge as fn(Ordering) -> bool),
        (&rules.maximum, "at most", Ordering::is_le),
        (&rules.exclusive_minimum, "more than", Ordering::is_gt),
        (&rules.exclusive_maximum, "less than", Ordering::is_lt),
    ];
    for (bound, words, holds) in bounds {
        if let Some(bound) = bound
            && !holds(value::order(number, bound))
        {
            return unfit(format!("it must be {words} {bound}"));
        }
    }
    match &rules.multiple_of {
        Some(divisor) if !value::is_multiple(number, divisor) => {
            unfit(format!("it must be a multiple of {divisor}"))
        }
        _ => Ok(()),
    }
}

fn count(bounds: Count, count: usize, what: &str) -> Verdict {
    match (bounds.min, bounds.max) {
        (Some(min), _) if (count as i64) < min => unfit(format!("it has {count} {what}, and needs {min}")),
        (_, Some(max)) if count as i64 > max => unfit(format!("it has {count} {what}, and may have {max}")),
        _ => Ok(()),
    }
}

fn type_of(value: &Value) -> Type {
    match value {
        Value::Null => Type::Null,
        Value::Bool(_) => Type::Boolean,
        Value::Number(number) if value::float(number).fract() == 0.0 => Type::Integer,
        Value::Number(_) => Type::Number,
        Value::String(_) => Type::String,
        Value::Array(_) => Type::Array,
        Value::Object(_) => Type::Object,
    }
}

/// How many members or items the value has, and the node's schema for those that nothing evaluates.
fn unevaluated(node: &Node, value: &Value) -> (usize, Option<NodeId>) {
    match (value, &node.object, &node.array) {
        (Value::Object(members), Some(rules), _) => (members.len(), rules.others.unevaluated),
        (Value::Array(items), _, Some(rules)) => (items.len(), rules.others.unevaluated),
        _ => (0, None),
    }
}

fn mark(seen: &mut [bool], index: usize, evaluated: bool) {
    if let Some(seen) = seen.get_mut(index) {
        *seen |= evaluated;
    }
}

fn reach(stop: &Stop) -> usize {
    if let Stop::Unfit { path, .. } = stop { path.len() } else { 0 }
}

fn at(mut verdict: Verdict, name: &str) -> Verdict {
    if let Err(Stop::Unfit { path, .. }) = verdict.as_mut().map_err(Box::as_mut) {
        *path = within(name, path);
    }
    verdict
}

fn at_index(verdict: Verdict, index: usize) -> Verdict {
    if verdict.is_ok() { verdict } else { at(verdict, &format!("[{index}]")) }
}

fn unfit(reason: impl Into<Cow<'static, str>>) -> Verdict {
    Err(Box::new(Stop::Unfit { path: String::new(), reason: reason.into() }))
}

fn undecided(error: Error) -> Box<Stop> {
    Box::new(Stop::Undecided(error))
}
