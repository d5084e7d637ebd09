//! No public interface: the one client of a schema registry, for [`typed`](crate::typed), the command and the console. It asks the
//! cluster's own registry, or any that has Confluent's REST API. Anything here may change or vanish in any release.

mod error;
mod part;
pub mod references;
mod remote;
mod requests;
mod way;

pub use error::RegistryError;
use ottla_schema::SchemaType;
use ottla_schema::wire::SchemaId;
pub use part::{Part, is_likely, named};
pub use remote::Remote;
pub use requests::{Compatibility, LEVELS, Reference, Registered, Registry, Source, Verdict, Version};
