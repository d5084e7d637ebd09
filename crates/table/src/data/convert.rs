//! Rewrites a data file, moving the values of former columns to the columns that have replaced them.
//!
//! Only those values are assembled from their levels. All other columns are copied as they are.

use std::sync::Arc;

use bytes::Bytes;
use ottla_schema::typed::Value;

use super::batch::{Batch, Column};
use super::cast::{cell, shorten_numbers};
use super::decode::Decoder;
use super::encode::OpenFile;
use super::layout::{Kind, Layout, Node, make_optional};
use super::merge::ROW_GROUP_BYTES;
use super::shred::Shredder;
use super::{DataError, DataFile};
use crate::columns::{ColumnError, Columns, Field, Plan, Primitive};

pub enum Conversion {
    Done(DataFile),
    /// A value needs another type in the primitive column with this id.
    Outgrown(i32, Primitive),
}

/// Leaves out the rows at the sorted positions in `deleted`.
pub fn convert(
    file: Bytes,
    columns: &Columns,
    day: Option<i32>,
    deleted: &[u64],
) -> Result<Conversion, DataError> {
    let mut fields = columns.with_former()?;
    make_former_optional(columns, &mut fields);
    let (input, layout) = (Layout::new(&fields)?, Arc::new(Layout::new(&columns.schema().fields)?));
    let (mut decoder, mut output) = (Decoder::new(file, &input)?, OpenFile::new(layout.clone()));
    let (mut deleted, mut positions) = (deleted.iter().copied().peekable(), 0..);
    let mut read = Batch::new(&input);
    while decoder.append_to(&mut read)? {
        // A deleted row must not decide the type.
        let keep = positions.by_ref().take(read.rows).map(|row| deleted.next_if_eq(&row).is_none());
        let (mut kept, mut converted) = (Batch::new(&input), Batch::new(&layout));
        kept.append_selected(&input, &read, &Vec::from_iter(keep));
        read.clear();
        if let Some((id, kind)) =
            move_struct(columns, (&input.nodes, &mut kept), (&layout.nodes, &mut converted))?
        {
            return Ok(Conversion::Outgrown(id, kind));
        }
        output.batch.append_selected(&layout, &converted, &vec![true; kept.rows]);
        if output.batch.memory >= ROW_GROUP_BYTES {
            output.end_row_group()?;
        }
    }
    output.finish(day).map(Conversion::Done)
}

/// A newer file lacks the former columns, even if a user had made them required.
fn make_former_optional(columns: &Columns, fields: &mut [Field]) {
    for field in fields {
        if columns.successor(field.id) == field.id {
            make_former_optional(columns, field.kind.children_mut());
        } else {
            make_optional(std::slice::from_mut(field));
        }
    }
}

/// Fills the children of a struct, a list or a map. The input has the same ones, followed by the former ones.
fn move_struct(
    columns: &Columns,
    (inputs, input): (&[Node], &mut Batch),
    (outputs, output): (&[Node], &mut Batch),
) -> Result<Option<(i32, Primitive)>, DataError> {
    for (same, node) in inputs.iter().zip(outputs) {
        let sources = Vec::from_iter(inputs.iter().filter(|it| columns.successor(it.id) == node.id));
        let outgrown = if sources.len() > 1 {
            cast_column(Assembler::new(columns, &input.columns), &sources, node, output)?
        } else if node.children.is_empty() {
            output.columns[node.leaves.start] = std::mem::take(&mut input.columns[same.leaves.start]);
            None
        } else {
            move_struct(columns, (&same.children, input), (&node.children, output))?
        };
        if outgrown.is_some() {
            return Ok(outgrown);
        }
    }
    Ok(None)
}

/// The first of `sources` is the column itself, which has the values if the file is newer than its replacement.
fn cast_column<'a>(
    mut input: Assembler<'a>,
    sources: &[&'a Node],
    node: &Node,
    output: &mut Batch,
) -> Result<Option<(i32, Primitive)>, DataError> {
    let are_quoted = Vec::from_iter(sources.iter().map(|source| input.columns.was_quoted(source.id)));
    while let Some((definition, repetition)) = input.levels(sources[0]) {
        let mut values = Vec::from_iter(sources.iter().map(|source| input.value(source)));
        values
            .iter_mut()
            .zip(&are_quoted)
            .filter(|(_, is_quoted)| **is_quoted)
            .for_each(|(it, _)| unquote(it));
        values.retain(|value| !value.is_null());
        if values.windows(2).any(|pair| pair[0] != pair[1]) {
            let problem = format!(
                "a row has different values in the columns that would be merged into {}; to keep these columns, \
                 run `ottla table sync` without that --accept",
                node.name
            );
            return Err(ColumnError(problem).into());
        }
        let mut shredder = Shredder::new(&mut output.columns, false);
        match values.first() {
            // The levels also tell which of the enclosing structs and list elements exist.
            None => shredder.levels(node, definition, repetition),
            Some(value) => {
                if shredder.value(node, &Plan::Cast(None), value, repetition).is_err() {
                    return Err(
                        ColumnError(format!("column {} cannot hold one of its values", node.name)).into()
                    );
                }
            }
        }
        if shredder.outgrown.is_some() {
            return Ok(shredder.outgrown);
        }
    }
    Ok(None)
}

/// Turns strings with JSON into the values that they spell.
fn unquote(value: &mut Value<'_>) {
    match value {
        Value::List(elements) => elements.iter_mut().for_each(unquote),
        Value::Map(entries) => entries.iter_mut().for_each(|(_, value)| unquote(value)),
        Value::String(json) => match Value::parse_json(json.as_bytes()) {
            Ok(Value::String(text)) => *json = text.into_owned().into(),
            // The text of a number is written without quotes, and so is this.
            Ok(_) => *value = Value::Number(std::mem::take(json)),
            Err(_) => {}
        },
        _ => {}
    }
}

/// Reads the values of columns one after the other.
struct Assembler<'a> {
    columns: &'a Columns,
    leaves: &'a [Column],
    /// For each leaf, the indexes of its next levels and of its next value.
    next: Vec<(usize, usize)>,
}

impl<'a> Assembler<'a> {
    fn new(columns: &'a Columns, leaves: &'a [Column]) -> Assembler<'a> {
        Assembler { columns, leaves, next: vec![(0, 0); leaves.len()] }
    }

    /// The next definition level and repetition level of a node.
    fn levels(&self, node: &Node) -> Option<(i16, i16)> {
        let (leaf, (at, _)) = (&self.leaves[node.leaves.start], self.next[node.leaves.start]);
        Some((*leaf.definitions.get(at)?, leaf.repetitions.get(at).copied().unwrap_or(0)))
    }

    fn skip(&mut self, node: &Node) {
        self.next[node.leaves.clone()].iter_mut().for_each(|(level, _)| *level += 1);
    }

    fn value(&mut self, node: &'a Node) -> Value<'a> {
        let definition = self.levels(node).map_or(-1, |(definition, _)| definition);
        if definition < node.levels.definition {
            self.skip(node);
            return Value::Null;
        }
        match node.kind {
            Kind::Primitive(kind) => {
                let (level, index) = self.next[node.leaves.start];
                self.next[node.leaves.start] = (level + 1, index + 1);
                cell(&self.leaves[node.leaves.start], kind, index)
            }
            Kind::Struct => self.object(node),
            Kind::List => Value::List(self.repeated(node, |this| this.value(&node.children[0]))),
            Kind::Map => Value::Map(self.repeated(node, |this| {
                (this.value(&node.children[0]).to_text().into_owned().into(), this.value(&node.children[1]))
            })),
        }
    }

    fn repeated<T>(&mut self, node: &Node, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        if self.levels(node).is_some_and(|(definition, _)| definition == node.levels.definition) {
            self.skip(node);
            return Vec::new();
        }
        let mut items = vec![item(self)];
        while self.levels(node).is_some_and(|(_, repetition)| repetition > node.levels.repetition) {
            items.push(item(self));
        }
        items
    }

    /// A struct has the names of its records' fields, and no nulls.
    fn object(&mut self, node: &'a Node) -> Value<'a> {
        let mut members = Vec::new();
        for child in &node.children {
            let column_name = &child.name[node.name.len() + 1..];
            match (self.value(child), self.columns.source_of(child.id).unwrap_or((column_name, false))) {
                (Value::Null, _) => {}
                // The text of a number is written without quotes, and so is this.
                (Value::String(json), (name, true)) if Value::parse_json(json.as_bytes()).is_ok() => {
                    members.push((name.into(), Value::Number(json)));
                }
                (value, (name, _)) => members.push((name.into(), value)),
            }
        }
        match members.len() {
            1 if self.columns.is_union(node.id) => members.remove(0).1,
            _ => {
                members.iter_mut().for_each(|(_, value)| shorten_numbers(value));
                Value::Map(members)
            }
        }
    }
}
