//! Files in a directory or a bucket of S3, Google Cloud Storage or Azure Blob Storage, for backups, tiered storage and tables.
//! Knows nothing of what the files mean.
//!
//! A [`Place`] is read from an `address`, and is a `directory` or a prefix in a `cloud`. `store` makes it the `Store` of tiered storage.

mod address;
mod cloud;
mod directory;
mod files;
mod place;
mod shared;
mod store;

pub use cloud::{AwsIdentity, BucketError};
pub use object_store::aws::AwsCredential;
pub use place::{Entry, Flaw, Place, PlaceError, Purpose, environment};
pub use shared::SharedPlace;
