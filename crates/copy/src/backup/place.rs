//! Where backups are kept, with the errors of this crate.

use std::fmt;

use bytes::Bytes;
pub(super) use ottla_bucket::Entry;
use ottla_bucket::{BucketError, Flaw, PlaceError, Purpose};

use crate::error::Error;

/// A directory, or a prefix in a bucket.
#[derive(Clone, Debug)]
pub struct Place {
    pub(crate) store: ottla_bucket::Place,
}

impl Place {
    /// Understands the path of a directory, `file:///DIR`, and `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` and `az://CONTAINER/PREFIX`
    /// with the environment's variables for those. Touches none.
    ///
    /// # Errors
    /// [`Error::Refused`] if it is none of them, or if the variables do not tell how to log in to the bucket.
    pub fn parse(text: &str) -> Result<Place, Error> {
        Place::with_variables(text, ottla_bucket::environment())
    }

    pub(super) fn with_variables(
        text: &str,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Place, Error> {
        Ok(Place {
            store: ottla_bucket::Place::new(text, Purpose::Backups, variables).map_err(Error::Refused)?,
        })
    }

    pub(super) async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        self.store.entries(directory).await.map_err(|error| self.failed(error))
    }

    /// A whole file. The outer error does not mean that it is damaged.
    pub(super) async fn read(&self, name: &str, bytes_max: u64) -> Result<Result<Bytes, Flaw>, Error> {
        self.store.load(name, bytes_max).await.map_err(|error| match error {
            PlaceError::Bucket(BucketError::Archived) => Error::Archived(name.to_owned()),
            error => self.failed(error),
        })
    }

    pub(super) async fn write(&self, name: &str, contents: Bytes) -> Result<(), Error> {
        self.store.save(name, contents).await.map_err(|error| self.failed(error))
    }

    pub(super) async fn mark(&self, name: &str) -> Result<bool, Error> {
        self.store.mark(name).await.map_err(|error| self.failed(error))
    }

    fn failed(&self, error: PlaceError) -> Error {
        match error {
            PlaceError::Directory(why) => Error::Refused(why),
            PlaceError::Bucket(BucketError::NoBucket) => {
                Error::NotFound(format!("the bucket of {self} does not exist"))
            }
            PlaceError::Bucket(BucketError::Refused(why)) => {
                Error::Refused(format!("cannot use {self}: {why}"))
            }
            PlaceError::Bucket(source) => Error::Store { place: self.to_string(), source },
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}
