//! Files in a directory or an S3 bucket, for backups and tiered storage. Knows nothing of what the files mean.
//!
//! A [`Place`] is read from an `address`, and is a `directory` or a prefix in `s3`. `store` makes it the `Store` of tiered storage.

mod address;
mod directory;
mod files;
mod place;
mod s3;
mod store;

pub use object_store::aws::AwsCredential;
pub use place::{Entry, Flaw, Place, PlaceError, Purpose, environment};
pub use s3::{AwsIdentity, BucketError};
