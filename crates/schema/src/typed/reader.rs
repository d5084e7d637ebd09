//! A schema that is prepared for decoding many records.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::graph::Graph;
use super::{Type, Value, json};
use crate::schema::Format;
use crate::{Error, Schema, SchemaType, avro, protobuf};

/// Decodes the records of one schema, or in Protobuf of one message.
pub struct Reader {
    id: u64,
    plan: Plan,
}

enum Plan {
    Avro(avro::typed::Plan, Arc<Schema>),
    Protobuf(protobuf::typed::Plan),
    Json(json::Plan),
    Connect(json::Plan),
}

impl Reader {
    /// `message` names a Protobuf message; the default is the first.
    pub fn new(schema: Arc<Schema>, message: Option<&str>) -> Result<Self, Error> {
        Ok(Self::of(match &schema.0 {
            Format::Protobuf(format) => Plan::Protobuf(protobuf::typed::Plan::new(format, message)?),
            _ if message.is_some() => return Err(Error::Invalid("only Protobuf has messages".to_owned())),
            Format::Avro(format) => Plan::Avro(avro::typed::Plan::new(format), schema),
            Format::Json(format) => Plan::Json(json::Plan::new(format.graph()?)),
        }))
    }

    pub(super) fn of_connect(graph: Graph) -> Self {
        Self::of(Plan::Connect(json::Plan::new(graph)))
    }

    fn of(plan: Plan) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), plan }
    }

    /// A cache key for anything derived from [`Self::root`]. It is never reused within a process.
    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn root(&self) -> &Type {
        self.graph().root_type()
    }

    pub fn format(&self) -> SchemaType {
        match self.plan {
            Plan::Avro(..) => SchemaType::Avro,
            Plan::Protobuf(_) => SchemaType::Protobuf,
            Plan::Json(_) | Plan::Connect(_) => SchemaType::Json,
        }
    }

    /// Whether it reads the payload of Kafka Connect's JSON envelope.
    pub fn is_connect(&self) -> bool {
        matches!(self.plan, Plan::Connect(_))
    }

    /// `body` has neither a schema id nor message indexes.
    pub fn read<'a>(&'a self, body: &'a [u8]) -> Result<Value<'a>, Error> {
        Ok(match &self.plan {
            Plan::Avro(plan, schema) => {
                let Format::Avro(schema) = &schema.0 else {
                    unreachable!("the plan was made from this schema")
                };
                plan.read(schema, body)?
            }
            Plan::Protobuf(plan) => plan.read(body)?.0,
            Plan::Json(plan) | Plan::Connect(plan) => plan.read(body)?,
        })
    }

    /// Like [`Self::read`], but also returns whether it skipped Protobuf fields that the schema lacks.
    pub fn read_noting_skips<'a>(&'a self, body: &'a [u8]) -> Result<(Value<'a>, bool), Error> {
        Ok(match &self.plan {
            Plan::Protobuf(plan) => plan.read(body)?,
            Plan::Avro(..) | Plan::Json(_) | Plan::Connect(_) => (self.read(body)?, false),
        })
    }

    pub(super) fn graph(&self) -> &Graph {
        match &self.plan {
            Plan::Avro(plan, _) => &plan.graph,
            Plan::Protobuf(plan) => &plan.graph,
            Plan::Json(plan) | Plan::Connect(plan) => &plan.graph,
        }
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} reader {}", self.format().name(), self.id)
    }
}
