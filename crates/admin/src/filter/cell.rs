//! The value of a selected field, for JSON lines, CSV and the console's columns.

use ottla_client_sdk::ConsumerRecord;
use ottla_schema::typed::Value;

use super::path::{Path, Root};
use super::row::{Row, Undecoded};
use crate::schemas::{Decoder, Part};

/// Maximum number of fields that [`fields_of`] returns.
const FIELDS_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq)]
pub enum Cell {
    /// Also a missing field.
    Null,
    /// With its exact digits.
    Number(String),
    Bool(bool),
    /// In ISO 8601.
    Time(String),
    /// Bytes are in base64.
    Text(String),
    /// A list or an object.
    Json(String),
}

impl Cell {
    /// Empty for null.
    pub fn text(&self) -> &str {
        match self {
            Cell::Null => "",
            Cell::Bool(true) => "true",
            Cell::Bool(false) => "false",
            Cell::Number(text) | Cell::Time(text) | Cell::Text(text) | Cell::Json(text) => text,
        }
    }

    pub fn json(&self) -> String {
        match self {
            Cell::Null => "null".to_owned(),
            Cell::Time(text) | Cell::Text(text) => json_string(text),
            Cell::Number(_) | Cell::Bool(_) | Cell::Json(_) => self.text().to_owned(),
        }
    }

    /// A path through all elements of a list gives a list. A repeated header gives its last value.
    pub(super) fn at(row: &Row<'_>, path: &Path) -> Result<Cell, Undecoded> {
        let (mut cell, mut elements) = (Cell::Null, Vec::new());
        row.visit(path, &mut |value, is_repeated| {
            if is_repeated { elements.push(Cell::of(value).json()) } else { cell = Cell::of(value) }
        })?;
        Ok(if elements.is_empty() { cell } else { Cell::Json(format!("[{}]", elements.join(","))) })
    }

    fn of(value: &Value<'_>) -> Cell {
        let text = || value.to_text().into_owned();
        match value {
            Value::Absent | Value::Null => Cell::Null,
            Value::Bool(value) => Cell::Bool(*value),
            Value::Float(_) | Value::Double(_) if !value.as_f64().is_some_and(f64::is_finite) => {
                Cell::Text(text())
            }
            Value::Int(_) | Value::Float(_) | Value::Double(_) | Value::Decimal(_) | Value::Number(_) => {
                Cell::Number(text())
            }
            Value::String(_) | Value::Bytes(_) => Cell::Text(text()),
            Value::Date(_) | Value::Time(..) | Value::Timestamp(_) => Cell::Time(text()),
            Value::List(_) | Value::Map(_) | Value::Record(_) => Cell::Json(text()),
            Value::Union { value, .. } => Cell::of(value),
        }
    }
}

pub(super) fn json_string(text: &str) -> String {
    Value::String(text.into()).to_json()
}

/// The leaf fields of a record's value, in order. A list is one field. Empty if the value cannot be decoded.
pub async fn fields_of(decoder: &Decoder, record: &ConsumerRecord) -> Vec<(Path, Cell)> {
    let (view, mut fields) = (decoder.view(record, Part::Value).await, Vec::new());
    if let Ok(value) = view.value() {
        collect_fields(&value, &[], &mut fields);
    }
    fields
}

pub(super) fn collect_fields(value: &Value<'_>, parent: &[String], fields: &mut Vec<(Path, Cell)>) {
    for (name, member) in value.members() {
        if fields.len() == FIELDS_MAX {
            return;
        }
        let steps = [parent, &[name.to_owned()]].concat();
        if member.members().next().is_some() {
            collect_fields(member, &steps, fields);
        } else {
            fields.push((Path::new(Root::Value, steps), Cell::of(member)));
        }
    }
}
