//! `allOf`, `anyOf` and `oneOf`, and schemas of different kinds.

use std::collections::HashMap;

use super::shape::{self, Kind, Shape};
use super::{Comparison, Reasons, because, follow, matching};
use crate::Error;
use crate::json_schema::model::{Combinator, Model};

impl Comparison<'_> {
    /// One of the two may still be a combination with a branch that does.
    pub(super) fn unlike(&mut self, reader: Shape, writer: Shape) -> Result<Reasons, Error> {
        let both_bytes = self.reader[reader.node].connect_bytes && self.writer[writer.node].connect_bytes;
        if reader.kind == Kind::Anything || writer.kind == Kind::Nothing || both_bytes {
            return Ok(Vec::new());
        }
        let mut closest = None;
        for (reader, writer) in self.candidates(reader, writer)? {
            let reasons = self.shapes(reader, writer)?;
            if reasons.is_empty() {
                return Ok(reasons);
            }
            if closest.is_none() && self.are_like(reader, writer) {
                closest = Some(reasons);
            }
        }
        Ok(closest.unwrap_or_else(|| self.other_type(reader, writer)))
    }

    /// The pairs of which one that fits is enough.
    fn candidates(&mut self, reader: Shape, writer: Shape) -> Result<Vec<(Shape, Shape)>, Error> {
        let (readers, writers) = (self.branches(self.reader, reader)?, self.branches(self.writer, writer)?);
        Ok(if readers.len() == 1 || matches!(reader.combinator(), Some(Combinator::Any | Combinator::One)) {
            readers.into_iter().map(|reader| (reader, writer)).collect()
        } else if writers.len() == 1 || writer.combinator() == Some(Combinator::All) {
            writers.into_iter().map(|writer| (reader, writer)).collect()
        } else {
            Vec::new()
        })
    }

    /// Each branch of the smaller needs a partner of its own in the other.
    pub(super) fn combinations(&mut self, reader: Shape, writer: Shape) -> Result<Reasons, Error> {
        let Some([readers, writers]) = self.comparable_branches(reader, writer)? else {
            return Ok(self.other_combinator(reader, writer));
        };
        let mut compared = HashMap::new();
        let partners = matching::pair(writers.len(), readers.len(), &mut |writer, reader| {
            self.steps.take(1)?;
            if let Some(reasons) = compared.get(&(writer, reader)) {
                return Ok(Reasons::is_empty(reasons));
            }
            let reasons = self.shapes(readers[reader], writers[writer])?;
            self.steps.take(4)?;
            Ok(compared.entry((writer, reader)).or_insert(reasons).is_empty())
        })?;
        let (too_many, too_few) = (
            readers.len() > writers.len() && reader.combinator() == Some(Combinator::All),
            readers.len() < writers.len() && writer.combinator() != Some(Combinator::All),
        );
        if too_many || too_few || partners.iter().flatten().count() < readers.len().min(writers.len()) {
            return Ok(self.unpaired((reader, &readers), (writer, &writers), &partners, compared));
        }
        Ok(Vec::new())
    }

    fn comparable_branches(
        &mut self,
        reader: Shape,
        writer: Shape,
    ) -> Result<Option<[Vec<Shape>; 2]>, Error> {
        let (readers, writers) = (self.branches(self.reader, reader)?, self.branches(self.writer, writer)?);
        let comparable = reader.combinator() == writer.combinator()
            || reader.combinator() == Some(Combinator::Any)
            || (writers.len() == 1 && (readers.len() == 1 || reader.combinator() == Some(Combinator::One)))
            || (readers.len() == 1 && writer.combinator() == Some(Combinator::All));
        Ok(comparable.then(|| [shape::distinct(self.reader, readers), shape::distinct(self.writer, writers)]))
    }

    /// If two of a kind are left over, one was probably meant to be the other, and their differences say most.
    fn unpaired(
        &self,
        (reader, readers): (Shape, &[Shape]),
        (writer, writers): (Shape, &[Shape]),
        partners: &[Option<usize>],
        mut compared: HashMap<(usize, usize), Reasons>,
    ) -> Reasons {
        let mut paired = vec![false; writers.len()];
        partners.iter().flatten().for_each(|writer| paired[*writer] = true);
        let Some(lonely) = paired.iter().position(|paired| !paired) else {
            return self.other_type(reader, writer);
        };
        let like = (0..readers.len())
            .find(|index| partners[*index].is_none() && self.are_like(readers[*index], writers[lonely]));
        match like.and_then(|like| compared.remove(&(lonely, like))) {
            Some(reasons) if !reasons.is_empty() => reasons,
            _ if writer.combinator() == Some(Combinator::All) => self.other_type(reader, writer),
            _ => self.no_branch(writers[lonely], lonely),
        }
    }

    fn branches(&mut self, model: &Model, shape: Shape) -> Result<Vec<Shape>, Error> {
        let branches = shape.branches(model);
        self.steps.take(branches.len())?;
        Ok(branches)
    }

    fn are_like(&self, reader: Shape, writer: Shape) -> bool {
        follow(self.reader, reader).is_like(follow(self.writer, writer))
    }

    fn other_type(&self, reader: Shape, writer: Shape) -> Reasons {
        vec![because(format!(
            "the reader takes {}, and the writer may write {}",
            reader.in_words(self.reader),
            writer.in_words(self.writer)
        ))]
    }

    fn no_branch(&self, writer: Shape, index: usize) -> Reasons {
        let name = follow(self.writer, writer).name();
        vec![because(format!(
            "the reader has no alternative of its own for the writer's alternative {}, {name}",
            index + 1
        ))]
    }

    fn other_combinator(&self, reader: Shape, writer: Shape) -> Reasons {
        let [ours, theirs] = [reader, writer].map(|shape| shape.combinator().map_or("", Combinator::keyword));
        let mut reasons = self.other_type(reader, writer);
        reasons[0].reason +=
            &format!(": the reader's counts as {ours}, which cannot replace {theirs}; only anyOf can");
        reasons
    }
}
