//! Where backups are kept, and the few things that are done to files there. Knows nothing of what the files mean.

use std::fmt;

use bytes::Bytes;

use super::bucket::Bucket;
use super::directory::Directory;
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
        let is_scheme = |word: &str| word.len() > 1 && word.chars().all(|c| c.is_ascii_alphanumeric());
        let store = match text.split_once(":/").filter(|(scheme, _)| is_scheme(scheme)) {
            None if !text.trim().is_empty() => Store::Directory(Directory::new(text)),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") && rest.starts_with('/') => {
                let variables = std::env::vars_os()
                    .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
                Store::Bucket(Bucket::new(&rest[1..], variables)?)
            }
            // The text is not quoted, since a URL may contain a password.
            _ => {
                return Err(Error::Refused(
                    "a place of backups is a directory or s3://BUCKET/PREFIX; for another store that speaks S3, \
                     set AWS_ENDPOINT_URL"
                        .to_owned(),
                ));
            }
        };
        Ok(Place { text: ottla_protocol::text::printable(text).into_owned(), store })
    }

    /// The files directly in a directory, in any order. Empty if there is no such directory.
    pub(super) async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        match &self.store {
            Store::Directory(store) => store.list(directory).await,
            Store::Bucket(store) => store.list(directory).await,
        }
    }

    /// A whole file. The outer error is that of the place, and says nothing about the file.
    pub(super) async fn read(&self, name: &str, bytes_max: u64) -> Result<Result<Bytes, Flaw>, Error> {
        match &self.store {
            Store::Directory(store) => Ok(store.read(name, bytes_max).await),
            Store::Bucket(store) => store.read(name, bytes_max).await,
        }
    }

    /// Stores a file durably. It has its name only once it is whole.
    pub(super) async fn write(&self, name: &str, contents: Bytes) -> Result<(), Error> {
        match &self.store {
            Store::Directory(store) => store.write(name, contents).await,
            Store::Bucket(store) => store.write(name, contents).await,
        }
    }

    /// Creates an empty file, and tells whether it is new. Of several who try at once, it is for one.
    pub(super) async fn mark(&self, name: &str) -> Result<bool, Error> {
        match &self.store {
            Store::Directory(store) => store.mark(name).await,
            Store::Bucket(store) => store.mark(name).await,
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
