//! A place, and what backups do to files there.

use std::fmt;

use bytes::Bytes;
use ottla_protocol::text::printable;

use crate::address::Address;
use crate::cloud::{Bucket, BucketError};
use crate::directory::Directory;

/// A directory, or a prefix in a bucket.
#[derive(Clone)]
pub struct Place {
    /// As the user has written it.
    text: String,
    pub(crate) kind: Kind,
}

#[derive(Clone)]
pub(crate) enum Kind {
    Directory(Directory),
    Bucket(Bucket),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A command that ends with its first error, and so waits through an outage.
    Backups,
    /// A broker, which tries again by itself: a request fails after about 30 s of silence.
    Tiering,
}

/// No text contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    /// Names the path.
    #[error("{0}")]
    Directory(String),
    #[error(transparent)]
    Bucket(#[from] BucketError),
}

/// A file in a listing.
pub struct Entry {
    /// Without its directory.
    pub name: String,
    pub bytes: u64,
    pub modified_ms: i64,
}

/// What is wrong with a file, as the rest of a sentence that begins with its name.
pub type Flaw = String;

pub(crate) const MISSING: &str = "is missing";

pub(crate) fn oversized(bytes: u64, bytes_max: u64) -> Flaw {
    format!("has {bytes} bytes, more than {bytes_max}")
}

/// The variables of this process.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

impl Place {
    /// A broker's place: `file:///DIR`, or a bucket such as `s3://BUCKET/PREFIX` with the environment's variables. Touches neither.
    pub fn parse(text: &str) -> Result<Place, String> {
        Place::new(text, Purpose::Tiering, environment())
    }

    /// The error says what is wrong with the text or the variables.
    pub fn new(
        text: &str,
        purpose: Purpose,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Place, String> {
        let shown = printable(text).into_owned();
        let refused = |why: String| format!("cannot use {shown}: {}", printable(&why));
        let kind = match Address::parse(text, purpose)? {
            Address::Directory(path) => Kind::Directory(Directory::new(&path, purpose)),
            Address::Bucket { service, name, prefix } => {
                Kind::Bucket(Bucket::new(service, name, prefix, purpose, variables).map_err(refused)?)
            }
        };
        Ok(Place { text: shown, kind })
    }

    /// The files directly in a directory, in any order. Empty if there is no such directory.
    pub async fn entries(&self, directory: &str) -> Result<Vec<Entry>, PlaceError> {
        match &self.kind {
            Kind::Directory(store) => store.entries(directory).await.map_err(PlaceError::Directory),
            Kind::Bucket(store) => Ok(store.list(directory).await?.entries()),
        }
    }

    /// A whole file. The outer error does not mean that it is damaged.
    pub async fn load(&self, name: &str, bytes_max: u64) -> Result<Result<Bytes, Flaw>, PlaceError> {
        match &self.kind {
            Kind::Directory(store) => Ok(store.load(name, bytes_max).await),
            Kind::Bucket(store) => match store.read(name, bytes_max).await {
                Ok(contents) => Ok(Ok(contents)),
                Err(BucketError::NotFound) => Ok(Err(MISSING.to_owned())),
                Err(BucketError::TooLarge(bytes)) => Ok(Err(oversized(bytes, bytes_max))),
                Err(error) => Err(error.into()),
            },
        }
    }

    /// Stores a file durably. It has its name only once it is whole.
    pub async fn save(&self, name: &str, contents: Bytes) -> Result<(), PlaceError> {
        match &self.kind {
            Kind::Directory(store) => store.save(name, contents).await.map_err(PlaceError::Directory),
            Kind::Bucket(store) => Ok(store.write(name, contents).await?),
        }
    }

    /// Creates an empty file, and tells whether it is new. Of several who try at once, it is for at most one.
    pub async fn mark(&self, name: &str) -> Result<bool, PlaceError> {
        match &self.kind {
            Kind::Directory(store) => store.mark(name).await.map_err(PlaceError::Directory),
            Kind::Bucket(store) => Ok(store.create(name, Bytes::new()).await?),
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
