//! An Iceberg schema of format version 2, and its JSON form (appendix C of the specification).

use std::{fmt, slice};

use serde_json::{Map, Value, json};

use super::ColumnError;

pub(crate) const PRECISION_MAX: u32 = 38;

#[derive(Clone, Debug, PartialEq)]
pub struct Schema {
    pub id: i32,
    pub fields: Vec<Field>,
    /// Attributes that other engines have set, such as `identifier-field-ids`.
    other: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    pub id: i32,
    pub name: String,
    pub required: bool,
    pub kind: Type,
    /// Attributes that other engines have set, such as `doc`.
    other: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    Primitive(Primitive),
    Struct(Vec<Field>),
    List(Box<Field>),
    /// The key and the value.
    Map(Box<[Field; 2]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Primitive {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal { precision: u32, scale: u32 },
    Date,
    Time,
    Timestamp,
    Timestamptz,
    String,
    Uuid,
    Fixed(i32),
    Binary,
}

impl Schema {
    pub(crate) fn new(fields: Vec<Field>) -> Schema {
        Schema { id: 0, fields, other: Map::new() }
    }

    pub fn from_json(json: &Value) -> Result<Schema, ColumnError> {
        Ok(Schema {
            id: parse_id(&json["schema-id"]).unwrap_or(0),
            fields: parse_fields(json)?,
            other: attributes_except(json, &["type", "schema-id", "fields"]),
        })
    }

    pub fn to_json(&self) -> Value {
        let mut json = Value::Object(self.other.clone());
        json["type"] = "struct".into();
        json["schema-id"] = self.id.into();
        json["fields"] = fields_json(&self.fields);
        json
    }

    pub fn highest_id(&self) -> i32 {
        fn highest(fields: &[Field]) -> i32 {
            fields.iter().map(|field| field.id.max(highest(field.kind.children()))).max().unwrap_or(0)
        }
        highest(&self.fields)
    }
}

impl Field {
    pub(crate) fn optional(id: i32, name: &str, kind: Type) -> Field {
        Field { id, name: name.to_owned(), required: false, kind, other: Map::new() }
    }

    pub(crate) fn required(id: i32, name: &str, kind: Type) -> Field {
        Field { required: true, ..Field::optional(id, name, kind) }
    }
}

impl Type {
    /// The type for a message, without the fields of a struct.
    pub(crate) fn summary(&self) -> String {
        if let Type::Struct(_) = self { "struct".to_owned() } else { self.to_string() }
    }

    pub(crate) fn children(&self) -> &[Field] {
        match self {
            Type::Primitive(_) => &[],
            Type::Struct(fields) => fields,
            Type::List(element) => slice::from_ref(element),
            Type::Map(entry) => &entry[..],
        }
    }

    pub(crate) fn children_mut(&mut self) -> &mut [Field] {
        match self {
            Type::Primitive(_) => &mut [],
            Type::Struct(fields) => fields,
            Type::List(element) => slice::from_mut(element),
            Type::Map(entry) => &mut entry[..],
        }
    }

    fn to_json(&self) -> Value {
        match self {
            Type::Primitive(primitive) => primitive.to_string().into(),
            Type::Struct(fields) => json!({"type": "struct", "fields": fields_json(fields)}),
            Type::List(element) => json!({
                "type": "list",
                "element-id": element.id, "element-required": element.required, "element": element.kind.to_json(),
            }),
            Type::Map(entry) => json!({
                "type": "map",
                "key-id": entry[0].id, "key": entry[0].kind.to_json(),
                "value-id": entry[1].id, "value-required": entry[1].required, "value": entry[1].kind.to_json(),
            }),
        }
    }
}

/// The notation of Iceberg's documentation, for messages.
impl fmt::Display for Type {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Primitive(primitive) => write!(out, "{primitive}"),
            Type::Struct(fields) => {
                let fields: Vec<_> =
                    fields.iter().map(|field| format!("{}: {}", field.name, field.kind)).collect();
                write!(out, "struct<{}>", fields.join(", "))
            }
            Type::List(element) => write!(out, "list<{}>", element.kind),
            Type::Map(entry) => write!(out, "map<{}, {}>", entry[0].kind, entry[1].kind),
        }
    }
}

impl Primitive {
    /// The widest type that Iceberg can promote this one to. Types with the same result can share a column.
    pub(crate) fn widest(self) -> Primitive {
        match self {
            Primitive::Int => Primitive::Long,
            Primitive::Float => Primitive::Double,
            Primitive::Decimal { scale, .. } => Primitive::Decimal { precision: PRECISION_MAX, scale },
            other => other,
        }
    }

    /// The wider of two types that can share a column.
    pub(super) fn wider(self, other: Primitive) -> Primitive {
        match (self, other) {
            (Primitive::Decimal { precision, scale }, Primitive::Decimal { precision: other, .. }) => {
                Primitive::Decimal { precision: precision.max(other), scale }
            }
            _ if self == other => self,
            _ => self.widest(),
        }
    }

    fn parse(name: &str) -> Option<Primitive> {
        use Primitive as P;
        if let Some(arguments) = name.strip_prefix("decimal(") {
            let (precision, scale) = arguments.strip_suffix(')')?.split_once(',')?;
            let (precision, scale) = (precision.trim().parse().ok()?, scale.trim().parse().ok()?);
            return (1..=PRECISION_MAX).contains(&precision).then_some(P::Decimal { precision, scale });
        }
        if let Some(length) = name.strip_prefix("fixed[") {
            return length.strip_suffix(']')?.trim().parse().ok().map(P::Fixed);
        }
        let numbers = [P::Boolean, P::Int, P::Long, P::Float, P::Double];
        let others = [P::Date, P::Time, P::Timestamp, P::Timestamptz, P::String, P::Uuid, P::Binary];
        numbers.into_iter().chain(others).find(|primitive| primitive.to_string() == name)
    }
}

impl fmt::Display for Primitive {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Primitive::Boolean => "boolean",
            Primitive::Int => "int",
            Primitive::Long => "long",
            Primitive::Float => "float",
            Primitive::Double => "double",
            Primitive::Decimal { precision, scale } => return write!(out, "decimal({precision}, {scale})"),
            Primitive::Date => "date",
            Primitive::Time => "time",
            Primitive::Timestamp => "timestamp",
            Primitive::Timestamptz => "timestamptz",
            Primitive::String => "string",
            Primitive::Uuid => "uuid",
            Primitive::Fixed(length) => return write!(out, "fixed[{length}]"),
            Primitive::Binary => "binary",
        })
    }
}

fn fields_json(fields: &[Field]) -> Value {
    let field_json = |field: &Field| {
        let mut json = Value::Object(field.other.clone());
        json["id"] = field.id.into();
        json["name"] = field.name.as_str().into();
        json["required"] = field.required.into();
        json["type"] = field.kind.to_json();
        json
    };
    fields.iter().map(field_json).collect()
}

fn parse_fields(json: &Value) -> Result<Vec<Field>, ColumnError> {
    let parse_field = |json: &Value| {
        let name = json["name"].as_str().ok_or_else(|| invalid("a field has no name"))?;
        Ok(Field {
            id: parse_id(&json["id"])?,
            name: name.to_owned(),
            required: json["required"] == true,
            kind: parse_type(&json["type"], name)?,
            other: attributes_except(json, &["id", "name", "required", "type"]),
        })
    };
    json["fields"]
        .as_array()
        .ok_or_else(|| invalid("a struct has no fields"))?
        .iter()
        .map(parse_field)
        .collect()
}

fn parse_type(json: &Value, column: &str) -> Result<Type, ColumnError> {
    let child = |name: &str| -> Result<Field, ColumnError> {
        let field =
            Field::optional(parse_id(&json[format!("{name}-id")])?, name, parse_type(&json[name], column)?);
        Ok(Field { required: name == "key" || json[format!("{name}-required")] == true, ..field })
    };
    match json["type"].as_str() {
        Some("struct") => parse_fields(json).map(Type::Struct),
        Some("list") => Ok(Type::List(Box::new(child("element")?))),
        Some("map") => Ok(Type::Map(Box::new([child("key")?, child("value")?]))),
        _ => json.as_str().and_then(Primitive::parse).map(Type::Primitive).ok_or_else(|| {
            ColumnError(format!(
                "column {column} has the type {json}, which is not part of Iceberg format version 2. Drop the column"
            ))
        }),
    }
}

fn parse_id(json: &Value) -> Result<i32, ColumnError> {
    json.as_i64().and_then(|id| id.try_into().ok()).ok_or_else(|| invalid("a field has no id"))
}

fn attributes_except(json: &Value, known: &[&str]) -> Map<String, Value> {
    let attributes =
        json.as_object().into_iter().flatten().filter(|(name, _)| !known.contains(&name.as_str()));
    attributes.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn invalid(reason: &str) -> ColumnError {
    ColumnError(format!("the table's schema is invalid: {reason}"))
}
