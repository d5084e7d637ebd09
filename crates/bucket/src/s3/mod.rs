//! Objects under a prefix of an S3 bucket. It knows nothing of what they are for.
//!
//! `variables` configure object_store, which spells and signs the requests. `http` sends them, `retries` repeats them, and
//! `pace` spaces the writes of one key. `credentials` outlast a failed refresh.

mod credentials;
mod error;
mod http;
mod identity;
mod pace;
mod retries;
#[cfg(test)]
pub(crate) mod server;
#[cfg(test)]
mod tests;
mod variables;

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{
    GetOptions, GetResult, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutMode, PutPayload,
};

pub use self::error::BucketError;
pub(crate) use self::error::ENDPOINT_HINT;
pub use self::identity::AwsIdentity;
use self::pace::PACE;
use self::retries::{Limit, Retries};
use self::variables::Variables;
use crate::place::Purpose;

/// Objects in one request. S3 takes 1,000, for which a small server needs longer than a request may be silent.
const DELETIONS_MAX: usize = 250;
/// Requests at a time that each delete one object.
const SINGLE_DELETIONS_MAX: usize = 16;

#[derive(Clone)]
pub(crate) struct Bucket {
    store: Arc<AmazonS3>,
    /// The endpoint and the bucket's name.
    address: Arc<str>,
    prefix: Path,
    retries: Arc<Retries>,
    singly: Arc<Singly>,
}

/// For servers that cannot delete in bulk, such as Google's. object_store has one way for each client.
struct Singly {
    builder: AmazonS3Builder,
    /// Set once it has worked where the other way was refused.
    store: OnceLock<AmazonS3>,
}

/// What is directly in a directory.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub objects: Vec<ObjectMeta>,
    pub directories: Vec<Path>,
}

impl Bucket {
    /// Sends no request. The error says what is wrong with the prefix or the variables, without a secret.
    pub(crate) fn new(
        name: &str,
        prefix: &str,
        purpose: Purpose,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let prefix = Path::parse(prefix.trim_matches('/')).map_err(|error| error.to_string())?;
        let variables = Variables::new(environment);
        let builder = variables.builder(name)?;
        let address = format!("{}/{name}", variables.endpoint().unwrap_or_default()).into();
        let store = builder.clone().build().map_err(|error| error.to_string())?;
        let mut retries = Retries::new(variables.tries_max()?);
        retries.silence_max = variables.timeout()?.unwrap_or(retries.silence_max);
        retries.purpose = purpose;
        let builder = builder.with_credentials(store.credentials().clone()).with_disable_bulk_delete(true);
        let singly = Arc::new(Singly { builder, store: OnceLock::new() });
        Ok(Self { store: Arc::new(store), address, prefix, retries: Arc::new(retries), singly })
    }

    pub(crate) async fn list(&self, directory: &str) -> Result<Listing, BucketError> {
        let path = self.path(directory);
        let prefix = &if path.as_ref().is_empty() { String::new() } else { format!("{path}/") };
        let mut options =
            PaginatedListOptions { delimiter: Some("/".into()), ..PaginatedListOptions::default() };
        let mut listing = Listing::default();
        loop {
            let asked = &options;
            let page = self
                .retries
                .run(|limit| limit.wait(0, self.store.list_paginated(Some(prefix), asked.clone())));
            let page = page.await?;
            // Consoles make an empty object that stands for the directory.
            listing.objects.extend(page.result.objects.into_iter().filter(|object| object.location != path));
            listing.directories.extend(page.result.common_prefixes);
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                return Ok(listing);
            }
        }
    }

    pub(crate) async fn read(&self, name: &str, bytes_max: u64) -> Result<Bytes, BucketError> {
        let path = &self.path(name);
        let read = self.retries.run(|limit| async move {
            let object = self.ask_for(path, limit, self.store.get(path)).await?;
            if object.meta.size > bytes_max {
                return Err(BucketError::TooLarge(object.meta.size));
            }
            body(object, limit).await
        });
        read.await
    }

    /// Shorter than the range if the object ends.
    pub(crate) async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let (path, options) = (&self.path(name), &GetOptions::new().with_range(Some(range)));
        let read = self.retries.run(|limit| async move {
            match self.ask_for(path, limit, self.store.get_opts(path, options.clone())).await {
                Err(BucketError::Refused(why)) if why.starts_with("InvalidRange") => Ok(Bytes::new()),
                object => body(object?, limit).await,
            }
        });
        read.await
    }

    pub(crate) async fn write(&self, name: &str, contents: Bytes) -> Result<(), BucketError> {
        let (path, contents) = (&self.path(name), &contents);
        let put = |limit: Limit| {
            PACE.run(
                self.key(path),
                limit.wait(contents.len(), self.store.put(path, contents.clone().into())),
            )
        };
        self.retries.run_upload(contents.len(), put).await.map(drop)
    }

    /// Creates an empty object, and tells whether it is new. Of several who try at once, it is for at most one: who has lost the answer
    /// finds it there at the next try.
    pub(crate) async fn create(&self, name: &str) -> Result<bool, BucketError> {
        let path = &self.path(name);
        let create = move || async move {
            match self.store.put_opts(path, PutPayload::new(), PutMode::Create.into()).await {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                // The user has set AWS_CONDITIONAL_PUT=disabled.
                Err(object_store::Error::NotImplemented { .. }) => {
                    self.store.put(path, PutPayload::new()).await.map(|_| true)
                }
                put => put.map(|_| true),
            }
        };
        self.retries.run(|limit| PACE.run(self.key(path), limit.wait(0, create()))).await
    }

    /// Absent objects are no error.
    pub(crate) async fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        for names in names.chunks(DELETIONS_MAX) {
            let paths = Vec::from_iter(names.iter().map(|name| self.path(name)));
            if let Some(store) = self.singly.store.get() {
                self.delete_singly(store, paths).await?;
                continue;
            }
            match self.delete_in_bulk(&paths).await {
                // Servers say in many ways that they do not know the request. If it is something else, the other way tells that, too.
                Err(BucketError::Refused(_) | BucketError::Failed(_) | BucketError::NotFound) => {
                    let store = self.singly.builder.clone().build()?;
                    self.delete_singly(&store, paths).await?;
                    self.singly.store.get_or_init(|| store);
                }
                // That may be such a way, too, but is more likely an outage, which must not decide for good.
                Err(BucketError::Unrouted) => {
                    self.delete_singly(&self.singly.builder.clone().build()?, paths).await?
                }
                deleted => deleted?,
            }
        }
        Ok(())
    }

    async fn delete_singly(&self, store: &AmazonS3, paths: Vec<Path>) -> Result<(), BucketError> {
        let delete = |path: Path| async move {
            match self.retries.run(|limit| self.ask_for(&path, limit, store.delete(&path))).await {
                Err(BucketError::NotFound) => Ok(()),
                deleted => deleted,
            }
        };
        stream::iter(paths).map(delete).buffer_unordered(SINGLE_DELETIONS_MAX).try_collect().await
    }

    async fn delete_in_bulk(&self, paths: &[Path]) -> Result<(), BucketError> {
        let delete = |limit: Limit| {
            let paths = Vec::from_iter(paths.iter().cloned().map(Ok));
            limit.wait(0, self.store.delete_stream(stream::iter(paths).boxed()).try_collect::<Vec<_>>())
        };
        self.retries.run(delete).await.map(drop)
    }

    /// One try of a request for an object. After a 404 without `NoSuchKey`, only a listing can show that the object is absent.
    async fn ask_for<T>(
        &self,
        path: &Path,
        limit: Limit,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, BucketError> {
        match limit.wait(0, request).await {
            Err(BucketError::Unrouted) => {}
            outcome => return outcome,
        }
        let listing = self.store.list_paginated(Some(path.as_ref()), PaginatedListOptions::default());
        let is_absent = limit.wait(0, listing).await.is_ok_and(|page| {
            page.page_token.is_none_or(|token| token.is_empty())
                && page.result.objects.iter().all(|object| object.location != *path)
        });
        Err(if is_absent { BucketError::NotFound } else { BucketError::Unrouted })
    }

    fn key(&self, path: &Path) -> String {
        format!("{}/{path}", self.address)
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }
}

/// Copies each piece once, into a buffer of the exact size: a piece would keep the connection's larger one.
async fn body(object: GetResult, limit: Limit) -> Result<Bytes, BucketError> {
    let mut contents =
        Vec::with_capacity(usize::try_from(object.range.end - object.range.start).unwrap_or(0));
    let mut pieces = object.into_stream();
    while let Some(piece) = limit.wait(0, async { pieces.next().await.transpose() }).await? {
        contents.extend_from_slice(&piece);
    }
    Ok(contents.into())
}
