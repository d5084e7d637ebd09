//! The schema registry as a state machine: a [`Registry`] is what the records of [`TOPIC`] build, and it answers the [`Operation`]s of
//! Confluent's REST API. Nothing here does I/O, and no answer changes the state: a write gives [`Record`]s, which the host appends, reads
//! back and applies like anybody else's.

mod answer;
mod body;
mod cache;
mod config;
mod definition;
mod find;
mod imports;
mod index;
mod lenient;
mod limits;
mod merging;
mod operation;
mod query;
mod record;
mod response;
mod rights;
mod rules;
mod spellings;
mod state;
mod subject;
mod unserved;

pub use answer::{Call, Outcome};
pub use find::Found;
pub use limits::{BATCH_BYTES_MAX, BODY_BYTES_MAX, Limit, Limits, Size};
pub use merging::Merge;
pub use operation::{Freshness, Operation};
pub use record::{Record, Unreadable};
pub use response::Response;
pub use rights::{Access, AllRights, Resource, Rights};
pub use state::Registry;
pub use unserved::{Unserved, UnservedSurvey};

pub const TOPIC: &str = "_schemas";
/// The group in which Confluent's registry and Karapace elect their writer.
pub const GROUP: &str = "schema-registry";
/// Of every response.
pub const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
