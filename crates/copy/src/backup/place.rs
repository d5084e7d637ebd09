//! Where backups are kept, and the few things that are done to files there. Knows nothing of what the files mean.

use std::fmt;

use bytes::Bytes;
use ottla_protocol::text::printable;

use super::address::Address;
use super::directory::Directory;
use crate::bucket::{Bucket, BucketError};
use crate::error::Error;

/// A directory, or a prefix in an S3 bucket.
#[derive(Clone)]
pub struct Place {
    /// As the user has written it.
    text: String,
    store: Store,
}

#[derive(Clone)]
enum Store {
    Directory(Directory),
    Bucket(Bucket),
}

/// A file in a listing.
pub(super) struct Entry {
    /// Without its directory.
    pub name: String,
    pub bytes: u64,
    pub modified_ms: i64,
}

/// What is wrong with a file, as the rest of a sentence that begins with its name.
pub(super) type Flaw = String;

pub(super) const MISSING: &str = "is missing";

pub(super) fn oversized(bytes: u64, bytes_max: u64) -> Flaw {
    format!("has {bytes} bytes, more than {bytes_max}")
}

impl Place {
    /// Understands the path of a directory, and `s3://BUCKET/PREFIX` with the environment's `AWS_*` variables. Touches neither.
    ///
    /// # Errors
    /// [`Error::Refused`] if it is neither, or if the variables do not tell how to log in to the bucket.
    pub fn parse(text: &str) -> Result<Place, Error> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        Place::with_variables(text, variables)
    }

    pub(super) fn with_variables(
        text: &str,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Place, Error> {
        let shown = printable(text).into_owned();
        let refused = |why: String| Error::Refused(format!("cannot use {shown}: {}", printable(&why)));
        let store = match Address::parse(text).map_err(Error::Refused)? {
            Address::Directory(path) => Store::Directory(Directory::new(path)),
            Address::Bucket { name, prefix } => {
                Store::Bucket(Bucket::new(name, prefix, variables).map_err(refused)?)
            }
        };
        Ok(Place { text: shown, store })
    }

    /// The files directly in a directory, in any order. Empty if there is no such directory.
    pub(super) async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        match &self.store {
            Store::Directory(store) => store.list(directory).await,
            Store::Bucket(store) => {
                let objects = store.list(directory).await.map_err(|error| self.failed(error))?;
                let entries = objects.into_iter().map(|object| Entry {
                    name: object.location.filename().unwrap_or_default().to_owned(),
                    bytes: object.size,
                    modified_ms: object.last_modified.timestamp_millis(),
                });
                Ok(entries.collect())
            }
        }
    }

    /// A whole file. The outer error does not mean that it is damaged.
    pub(super) async fn read(&self, name: &str, bytes_max: u64) -> Result<Result<Bytes, Flaw>, Error> {
        match &self.store {
            Store::Directory(store) => Ok(store.read(name, bytes_max).await),
            Store::Bucket(store) => match store.read(name, bytes_max).await {
                Ok(contents) => Ok(Ok(contents)),
                Err(BucketError::NotFound) => Ok(Err(MISSING.to_owned())),
                Err(BucketError::TooLarge(bytes)) => Ok(Err(oversized(bytes, bytes_max))),
                Err(BucketError::Archived) => Err(Error::Archived(name.to_owned())),
                Err(error) => Err(self.failed(error)),
            },
        }
    }

    /// Stores a file durably. It has its name only once it is whole.
    pub(super) async fn write(&self, name: &str, contents: Bytes) -> Result<(), Error> {
        match &self.store {
            Store::Directory(store) => store.write(name, contents).await,
            Store::Bucket(store) => store.write(name, contents).await.map_err(|error| self.failed(error)),
        }
    }

    /// Creates an empty file, and tells whether it is new. Of several who try at once, it is for at most one.
    pub(super) async fn mark(&self, name: &str) -> Result<bool, Error> {
        match &self.store {
            Store::Directory(store) => store.mark(name).await,
            Store::Bucket(store) => store.create(name).await.map_err(|error| self.failed(error)),
        }
    }

    fn failed(&self, error: BucketError) -> Error {
        match error {
            BucketError::NoBucket => Error::NotFound(format!("the bucket of {self} does not exist")),
            BucketError::Refused(why) => Error::Refused(format!("cannot use {self}: {why}")),
            source => Error::Store { place: self.text.clone(), source },
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Leaves out the store, which has credentials.
impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Place").field(&self.text).finish()
    }
}
