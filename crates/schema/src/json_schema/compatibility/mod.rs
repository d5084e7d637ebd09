//! Whether a reader takes all that a writer may write, by Confluent's rules. These compare keyword with keyword, so they refuse some
//! harmless changes, and do not look at `format`, `if`, `contains`, `propertyNames` or the schemas of `patternProperties`.

mod combinations;
mod containers;
mod matching;
mod scalars;
mod shape;

use std::collections::{HashMap, HashSet};

use self::shape::{Kind, Shape};
use super::model::{Model, NodeId, ROOT, Type, WALK_DEPTH_MAX};
use crate::limits::Steps;
use crate::{Error, Incompatibility, Policy};

const REASONS_MAX: usize = 50;

/// Their paths begin at the two that were compared.
type Reasons = Vec<Incompatibility>;

/// The reader, the writer, and whether the schemas have changed places.
type Pair = (Shape, Shape, bool);

pub(super) fn compare(
    reader: &Model,
    writer: &Model,
    policy: Policy,
    steps: &mut Steps,
) -> Result<Reasons, Error> {
    let mut comparison = Comparison {
        reader,
        writer,
        lenient: policy == Policy::Lenient,
        steps,
        reversed: false,
        depth: 0,
        fitting: HashSet::new(),
        fitting_in_order: Vec::new(),
        broken: HashMap::new(),
        patterns_paid: HashSet::new(),
    };
    comparison.nodes(ROOT, ROOT)
}

/// In all its methods, the reader comes before the writer.
struct Comparison<'a> {
    reader: &'a Model,
    writer: &'a Model,
    lenient: bool,
    steps: &'a mut Steps,
    reversed: bool,
    depth: usize,
    /// Pairs behind references that fit, or are taken to while they are being compared: that ends a recursion.
    fitting: HashSet<Pair>,
    fitting_in_order: Vec<Pair>,
    /// Pairs behind references that do not fit, with their first reason.
    broken: HashMap<Pair, Incompatibility>,
    /// By address. Each check pays for compiling them, so that its verdict does not depend on earlier ones.
    patterns_paid: HashSet<usize>,
}

impl Comparison<'_> {
    fn nodes(&mut self, reader: NodeId, writer: NodeId) -> Result<Reasons, Error> {
        self.shapes(Shape::of(self.reader, reader), Shape::of(self.writer, writer))
    }

    fn shapes(&mut self, reader: Shape, writer: Shape) -> Result<Reasons, Error> {
        self.steps.take(2)?;
        if self.depth == WALK_DEPTH_MAX {
            return Err(Error::Limit(format!("its references lead more than {WALK_DEPTH_MAX} levels deep")));
        }
        let pair = (follow(self.reader, reader), follow(self.writer, writer), self.reversed);
        let (is_reference, known) = (
            matches!(reader.kind, Kind::Reference(_)) || matches!(writer.kind, Kind::Reference(_)),
            self.fitting_in_order.len(),
        );
        if is_reference && let Some(reasons) = self.recall(pair) {
            return self.paid(reasons);
        }
        self.depth += 1;
        let reasons = self.followed(pair.0, pair.1)?;
        self.depth -= 1;
        if is_reference {
            self.remember(pair, known, &reasons)?;
        }
        self.paid(reasons)
    }

    fn recall(&mut self, pair: Pair) -> Option<Reasons> {
        if let Some(reason) = self.broken.get(&pair) {
            return Some(vec![reason.clone()]);
        }
        if !self.fitting.insert(pair) {
            return Some(Vec::new());
        }
        self.fitting_in_order.push(pair);
        None
    }

    fn remember(&mut self, pair: Pair, known: usize, reasons: &Reasons) -> Result<(), Error> {
        if let Some(reason) = reasons.first() {
            // What was found to fit meanwhile may have relied on this pair.
            for pair in self.fitting_in_order.drain(known..) {
                self.fitting.remove(&pair);
            }
            self.broken.insert(pair, reason.clone());
        }
        self.steps.take(16)
    }

    fn paid(&mut self, mut reasons: Reasons) -> Result<Reasons, Error> {
        reasons.truncate(REASONS_MAX);
        self.steps
            .take(reasons.iter().map(|found| 1 + (found.path.len() + found.reason.len()) / 64).sum())?;
        Ok(reasons)
    }

    fn followed(&mut self, reader: Shape, writer: Shape) -> Result<Reasons, Error> {
        if !reader.is_like(writer) {
            return self.unlike(reader, writer);
        }
        match (reader.kind, writer.kind) {
            (Kind::Parts | Kind::TypeList | Kind::Combination(_), _) => self.combinations(reader, writer),
            (Kind::Type(Type::Object), _) => self.objects(reader.node, writer.node),
            (Kind::Type(Type::Array), _) => self.arrays(reader.node, writer.node),
            (Kind::Reference(_), _) => self.shapes(reader, writer),
            (Kind::Not(reader), Kind::Not(writer)) => self.negations(reader, writer),
            _ => self.scalars(reader, writer),
        }
    }

    /// The reader may exclude only what the writer excludes too: within `not`, the two change places.
    fn negations(&mut self, reader: NodeId, writer: NodeId) -> Result<Reasons, Error> {
        self.reverse();
        let reasons = self.nodes(writer, reader)?;
        self.reverse();
        Ok(reasons
            .first()
            .map(|_| because("the reader's \"not\" excludes more than the writer's"))
            .into_iter()
            .collect())
    }

    fn reverse(&mut self) {
        (self.reader, self.writer, self.reversed) = (self.writer, self.reader, !self.reversed);
    }
}

/// One step only, as in Confluent's registry.
fn follow(model: &Model, shape: Shape) -> Shape {
    if let Kind::Reference(target) = shape.kind { Shape::of(model, target) } else { shape }
}

fn because(reason: impl Into<String>) -> Incompatibility {
    Incompatibility { path: String::new(), reason: reason.into() }
}
