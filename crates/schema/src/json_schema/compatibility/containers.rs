//! Objects and arrays. Whether one may gain or lose a property, or an item of a tuple, depends on what it says about all others.

use std::sync::LazyLock;

use super::scalars::counts;
use super::shape::{Kind, Shape};
use super::{Comparison, REASONS_MAX, Reasons, because};
use crate::Error;
use crate::json_schema::model::{Additional, ArrayRules, Model, NodeId, ObjectRules, Others};
use crate::json_schema::{excerpt, within};

static ANY_OBJECT: LazyLock<ObjectRules> = LazyLock::new(ObjectRules::default);
static ANY_ARRAY: LazyLock<ArrayRules> = LazyLock::new(ArrayRules::default);

const PROPERTY_ADDED_TO_OPEN: &str = "only the reader has this property, and the writer's object is open, so its records may hold anything under \
    that name; give objects \"additionalProperties\": false from their first version on, or set the subject's compatibilityPolicy to LENIENT";
const PROPERTY_REMOVED_FROM_CLOSED: &str =
    "the writer may write this property, and the reader neither has it nor allows it as an additional one";
const PROPERTY_REQUIRED: &str =
    "the reader requires this property and has no default for it, and the writer may leave it out";
const ITEM_ADDED_TO_OPEN: &str =
    "only the reader has this item, and the writer's tuple is open, so its records may hold anything there";
const ITEM_REMOVED_FROM_CLOSED: &str =
    "the writer may write this item, and the reader's tuple ends before it";

/// What a schema allows for a property or item.
#[derive(Clone, Copy)]
enum Content {
    /// It names it.
    Own(NodeId),
    /// It has a schema for those that it does not name.
    Covered(NodeId),
    Open,
    Closed,
}

/// How a property or item of the writer fares with the reader.
enum Outcome {
    Fits,
    Compare(NodeId, NodeId),
    AddedToOpen,
    RemovedFromClosed,
}

/// What is left to do for two objects or arrays, so that the recursion has little on the stack.
#[derive(Default)]
struct Plan {
    reasons: Reasons,
    /// The path, the reader and the writer.
    pairs: Vec<(String, NodeId, NodeId)>,
}

impl Plan {
    fn refuse(&mut self, path: &str, reason: &str) {
        if self.reasons.len() < REASONS_MAX {
            self.reasons.push(crate::Incompatibility { path: excerpt(path), ..because(reason) });
        }
    }

    fn compare(&mut self, path: &str, reader: NodeId, writer: NodeId) {
        self.pairs.push((excerpt(path), reader, writer));
    }
}

impl Comparison<'_> {
    pub(super) fn objects(&mut self, reader: NodeId, writer: NodeId) -> Result<Reasons, Error> {
        let [reader, writer] = [&self.reader[reader], &self.writer[writer]]
            .map(|node| node.object.as_deref().unwrap_or(&ANY_OBJECT));
        let plan = self.plan_objects(reader, writer)?;
        self.run(plan)
    }

    pub(super) fn arrays(&mut self, reader: NodeId, writer: NodeId) -> Result<Reasons, Error> {
        let [reader, writer] = [&self.reader[reader], &self.writer[writer]]
            .map(|node| node.array.as_deref().unwrap_or(&ANY_ARRAY));
        let plan = self.plan_arrays(reader, writer)?;
        self.run(plan)
    }

    fn run(&mut self, mut plan: Plan) -> Result<Reasons, Error> {
        for (path, reader, writer) in &plan.pairs {
            if plan.reasons.len() >= REASONS_MAX {
                break;
            }
            for mut found in self.nodes(*reader, *writer)? {
                if !path.is_empty() {
                    found.path = within(path, &found.path);
                }
                plan.reasons.push(found);
            }
        }
        Ok(plan.reasons)
    }

    fn plan_objects(&mut self, reader: &ObjectRules, writer: &ObjectRules) -> Result<Plan, Error> {
        let mut plan = Plan::default();
        let only_written = writer.properties.keys().filter(|name| !reader.properties.contains_key(*name));
        for name in reader.properties.keys().chain(only_written) {
            self.steps.take(2 + name.len() / 64)?;
            let (ours, theirs) =
                (self.property(self.reader, reader, name)?, self.property(self.writer, writer, name)?);
            match self.outcome(ours, theirs) {
                Outcome::Compare(reader, writer) => plan.compare(name, reader, writer),
                Outcome::AddedToOpen if !self.lenient => plan.refuse(name, PROPERTY_ADDED_TO_OPEN),
                Outcome::RemovedFromClosed if !self.lenient => {
                    plan.refuse(name, PROPERTY_REMOVED_FROM_CLOSED)
                }
                // Confluent lets this pass even if it is required.
                Outcome::Fits if matches!(theirs, Content::Open) => continue,
                Outcome::Fits | Outcome::AddedToOpen | Outcome::RemovedFromClosed => {}
            }
            let always_written = matches!(theirs, Content::Own(_)) && writer.required.contains(name);
            if let Content::Own(node) = ours
                && reader.required.contains(name)
                && !always_written
                && !self.has_default(node)
            {
                plan.refuse(name, PROPERTY_REQUIRED);
            }
        }
        for (name, needed) in &reader.dependent_required {
            self.steps.take(needed.iter().chain([name]).map(|name| 1 + name.len() / 64).sum())?;
            let promised = writer.dependent_required.get(name);
            if let Some(missing) =
                needed.iter().find(|needed| !promised.is_some_and(|promised| promised.contains(*needed)))
            {
                plan.refuse(
                    name,
                    &format!(
                        "with this property the reader requires \"{}\", and the writer does not",
                        excerpt(missing)
                    ),
                );
            }
        }
        for (name, ours) in &reader.dependent_schemas {
            self.steps.take(1 + name.len() / 64)?;
            match writer.dependent_schemas.get(name) {
                Some(theirs) => plan.compare("", *ours, *theirs),
                None => plan.refuse(
                    name,
                    "with this property the reader applies a further schema, and the writer does not",
                ),
            }
        }
        self.plan_others(&mut plan, ("properties", "*"), self.lenient, reader.others, writer.others);
        plan.reasons.extend(counts("Properties", reader.size, writer.size));
        Ok(plan)
    }

    fn plan_arrays(&mut self, reader: &ArrayRules, writer: &ArrayRules) -> Result<Plan, Error> {
        let mut plan = Plan::default();
        match (reader.items, writer.items) {
            (Some(reader), Some(writer)) => plan.compare("[]", reader, writer),
            (Some(_), None) => {
                plan.refuse("[]", "the reader has one schema for all items, and the writer has not")
            }
            (None, _) => {}
        }
        let [ours, theirs] = [reader, writer].map(|rules| rules.tuple.as_deref().unwrap_or_default());
        for index in 0..ours.len().max(theirs.len()) {
            self.steps.take(2)?;
            let ours = ours
                .get(index)
                .map_or_else(|| content(self.reader, reader.others), |node| Content::Own(*node));
            let theirs = theirs
                .get(index)
                .map_or_else(|| content(self.writer, writer.others), |node| Content::Own(*node));
            let path = format!("[{index}]");
            match self.outcome(ours, theirs) {
                Outcome::Fits => {}
                Outcome::Compare(reader, writer) => plan.compare(&path, reader, writer),
                Outcome::AddedToOpen => plan.refuse(&path, ITEM_ADDED_TO_OPEN),
                Outcome::RemovedFromClosed => plan.refuse(&path, ITEM_REMOVED_FROM_CLOSED),
            }
        }
        self.plan_others(&mut plan, ("items", "[]"), false, reader.others, writer.others);
        if reader.unique && !writer.unique {
            plan.refuse("", "the reader requires unique items, and the writer does not");
        }
        plan.reasons.extend(counts("Items", reader.size, writer.size).chain(counts(
            "Contains",
            reader.contained,
            writer.contained,
        )));
        Ok(plan)
    }

    fn plan_others(
        &self,
        plan: &mut Plan,
        (what, path): (&str, &str),
        lenient: bool,
        reader: Others,
        writer: Others,
    ) {
        let mut narrowed = None;
        match (reader.additional, writer.additional) {
            (Additional::Unsaid | Additional::Allowed, _) | (_, Additional::Forbidden) => {}
            (Additional::Schema(reader), Additional::Schema(writer)) => plan.compare(path, reader, writer),
            (Additional::Forbidden, _) => narrowed = Some("allows no additional"),
            (Additional::Schema(_), _) => narrowed = Some("restricts additional"),
        }
        match (reader.unevaluated, writer.unevaluated) {
            (None, _) => {}
            (Some(_), None) => narrowed = narrowed.or(Some("restricts unevaluated")),
            (Some(reader), Some(writer)) => {
                match (Shape::of(self.reader, reader).kind, Shape::of(self.writer, writer).kind) {
                    (Kind::Anything, _) | (_, Kind::Nothing) => {}
                    (Kind::Nothing, _) | (_, Kind::Anything) => {
                        narrowed = narrowed.or(Some("restricts unevaluated"))
                    }
                    _ => plan.compare(path, reader, writer),
                }
            }
        }
        if let Some(narrowed) = narrowed
            && !lenient
        {
            plan.refuse(
                "",
                &format!(
                    "the reader {narrowed} {what}, and the writer may write {what} that it does not name"
                ),
            );
        }
    }

    /// At least one of the two names it.
    fn outcome(&self, reader: Content, writer: Content) -> Outcome {
        match (reader, writer) {
            (
                Content::Own(reader) | Content::Covered(reader),
                Content::Own(writer) | Content::Covered(writer),
            ) => Outcome::Compare(reader, writer),
            (Content::Own(reader), Content::Open)
                if Shape::of(self.reader, reader).kind != Kind::Anything =>
            {
                Outcome::AddedToOpen
            }
            (Content::Closed, Content::Own(writer)) if !self.writer[writer].never => {
                Outcome::RemovedFromClosed
            }
            _ => Outcome::Fits,
        }
    }

    fn property(&mut self, model: &Model, rules: &ObjectRules, name: &str) -> Result<Content, Error> {
        if let Some(node) = rules.properties.get(name) {
            return Ok(Content::Own(*node));
        }
        for (pattern, node) in &rules.patterns {
            let pattern = &model.patterns[*pattern];
            if self.patterns_paid.insert(std::ptr::from_ref(pattern).addr()) {
                pattern.check_size()?;
                self.steps.take(pattern.size())?;
            }
            if pattern.is_match(name, |steps| self.steps.take(steps))? {
                return Ok(Content::Covered(*node));
            }
        }
        Ok(match content(model, rules.others) {
            // With patterns, Confluent takes an object for closed to the names that match none.
            Content::Open if !rules.patterns.is_empty() => Content::Closed,
            content => content,
        })
    }

    /// Confluent sees no default next to a lone `$ref`, nor behind it.
    fn has_default(&self, reader: NodeId) -> bool {
        self.reader[reader].has_default && !matches!(Shape::of(self.reader, reader).kind, Kind::Reference(_))
    }
}

fn content(model: &Model, others: Others) -> Content {
    match (others.additional, others.unevaluated.map(|node| Shape::of(model, node))) {
        (Additional::Schema(node), _) => Content::Covered(node),
        (Additional::Forbidden, _) | (_, Some(Shape { kind: Kind::Nothing, .. })) => Content::Closed,
        (_, None | Some(Shape { kind: Kind::Anything, .. })) => Content::Open,
        (_, Some(unevaluated)) => Content::Covered(unevaluated.node),
    }
}
