//! Rewrites the decimals of a record, for libraries that do not apply a decimal's scale.

use super::Schema;
use super::decode::{self, Input};
use super::encode::Writer;
use super::fault::Fault;
use super::model::{Id, Kind, Node};
use crate::Error;

/// What takes the place of a decimal.
#[derive(Clone, Copy, Debug)]
pub enum DecimalForm {
    /// A string: what the function makes of a number such as `-12.50`.
    Text(fn(String) -> String),
    /// A decimal whose last byte is 0xFF, so that its bytes are not valid UTF-8.
    InvalidText,
}

pub(super) fn rewrite(schema: &Schema, body: &[u8], form: DecimalForm) -> Result<Vec<u8>, Error> {
    let body = schema.validated(body)?;
    let output = Writer::new(&schema.nodes, body.len());
    let mut rewriter = Rewriter { nodes: &schema.nodes, input: Input(&body), output, form };
    rewriter.value(schema.root)?;
    Ok(rewriter.output.body)
}

struct Rewriter<'a> {
    nodes: &'a [Node],
    input: Input<'a>,
    output: Writer<'a>,
    form: DecimalForm,
}

impl Rewriter<'_> {
    fn value(&mut self, id: Id) -> Result<(), Fault> {
        let node = &self.nodes[id];
        if let Some(decimal) = node.decimal {
            if let DecimalForm::Text(spell) = self.form {
                return self.output.sized(spell(decimal.read(&mut self.input)?).as_bytes());
            }
            return match (decode::take_value(self.nodes, id, &mut self.input)?, &node.kind) {
                ([_length], Kind::Bytes) => self.output.sized(&[0xFF]),
                ([first @ .., _], _) => self.output.put(&[first, &[0xFF]].concat()),
                ([], _) => Ok(()),
            };
        }
        match &node.kind {
            Kind::Union(branches) => {
                let index = self.input.index(branches.len(), "union", "branch")?;
                self.output.long(index as i64)?;
                self.value(branches[index])
            }
            Kind::Record { fields, .. } => fields
                .iter()
                .try_for_each(|field| self.value(field.node).map_err(|fault| fault.in_field(&field.name))),
            Kind::Array(item) | Kind::Map(item) => {
                while let Some((count, _)) = self.input.block()? {
                    self.output.long(count.cast_signed())?;
                    for _ in 0..count {
                        if let Kind::Map(_) = node.kind {
                            self.output.sized(self.input.string()?.as_bytes())?;
                        }
                        self.value(*item)?;
                    }
                }
                self.output.long(0)
            }
            _ => self.output.put(decode::take_value(self.nodes, id, &mut self.input)?),
        }
    }
}
