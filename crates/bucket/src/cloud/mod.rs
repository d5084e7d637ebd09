//! Objects under a prefix of a bucket. It knows nothing of what they are for.
//!
//! For each `service`, one of `amazon`, `google` and `azure` configures object_store from `variables`. That spells and signs the requests.
//! `http` sends them, `retries` repeats them, and `pace` spaces the writes of one key. `credentials` outlast a failed refresh.
//!
//! * An object counts as missing only if the server answers `NoSuchKey` or `BlobNotFound`, or, except with
//!   Azure, a listing lacks it. Any other 404, such as a proxy's, is an outage. Throttled requests are
//!   retried, even if their status is 400.
//! * Only uploads to S3 carry a checksum for the server. With every service, `--verify` and a restore check
//!   the files' own checksums.
//! * A process writes each key at most once a second, retries included, since some providers refuse more.
//! * Temporary credentials are refreshed from four or five minutes before they expire. If that fails, Ottla
//!   logs a warning and uses them until then.

mod amazon;
mod azure;
mod credentials;
mod error;
mod google;
mod google_tokens;
mod http;
mod identity;
mod pace;
mod retries;
#[cfg(test)]
pub(crate) mod server;
mod service;
#[cfg(test)]
mod tests;
mod variables;

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, GetResult, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode};

pub use self::error::BucketError;
pub use self::identity::AwsIdentity;
use self::pace::PACE;
use self::retries::{Limit, Retries};
pub(crate) use self::service::Service;
use self::variables::Variables;
use crate::place::{Entry, Purpose};

/// Objects in one request. S3 takes 1,000, for which a small server needs longer than a request may be silent, and Azure 256.
const DELETIONS_MAX: usize = 250;
/// Requests at a time that each delete one object.
const SINGLE_DELETIONS_MAX: usize = 16;

#[derive(Clone)]
pub(crate) struct Bucket {
    pub service: Service,
    client: Arc<Client>,
    /// The server and the bucket's name.
    address: Arc<str>,
    prefix: Path,
    retries: Arc<Retries>,
}

/// What differs between the services.
struct Client {
    store: Arc<dyn Store>,
    /// Tells buckets of the same name apart.
    server: String,
    deletion: Deletion,
}

trait Store: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Store for T {}

enum Deletion {
    /// S3's, which not every server has. object_store has one way for each client.
    InBulk {
        /// Of a client that deletes singly.
        builder: Box<AmazonS3Builder>,
        /// Set once that has worked where the other way was refused.
        singly: OnceLock<AmazonS3>,
    },
    /// Azure's, whose response has a status for each object.
    InBatches,
    Singly,
}

/// What is directly in a directory.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub objects: Vec<ObjectMeta>,
    pub directories: Vec<Path>,
}

impl Listing {
    pub(crate) fn entries(self) -> Vec<Entry> {
        let entries = self.objects.into_iter().map(|object| Entry {
            name: object.location.filename().unwrap_or_default().to_owned(),
            bytes: object.size,
            modified_ms: object.last_modified.timestamp_millis(),
        });
        entries.collect()
    }
}

impl Bucket {
    /// Sends no request. The error says what is wrong with the prefix or the variables, without a secret.
    pub(crate) fn new(
        service: Service,
        name: &str,
        prefix: &str,
        purpose: Purpose,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let prefix = Path::parse(prefix.trim_matches('/')).map_err(|error| error.to_string())?;
        let variables = Variables::new(service, environment);
        let client = Arc::new(match service {
            Service::S3 => amazon::client(name, &variables)?,
            Service::Google => google::client(name, &variables)?,
            Service::Azure => azure::client(name, &variables)?,
        });
        for name in variables.ignored() {
            tracing::warn!("{name} is set, and has no effect");
        }
        let address = format!("{}{}/{name}", service.scheme(), client.server).into();
        let mut retries = Retries::new(service, variables.tries_max()?);
        retries.silence_max = variables.timeout()?.unwrap_or(retries.silence_max);
        retries.purpose = purpose;
        Ok(Self { service, client, address, prefix, retries: Arc::new(retries) })
    }

    /// The same bucket with another prefix. Unlike a name, a prefix is not percent-encoded.
    pub(crate) fn with_prefix(&self, prefix: &str) -> Result<Self, BucketError> {
        let prefix =
            Path::parse(prefix).map_err(|_| BucketError::Failed("the path is invalid".to_owned()))?;
        Ok(Self { prefix, ..self.clone() })
    }

    pub(crate) fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Listing, BucketError>> {
        Box::pin(async move {
            let path = self.path(directory);
            let prefix = &(!path.as_ref().is_empty()).then(|| format!("{path}/"));
            let mut options =
                PaginatedListOptions { delimiter: Some("/".into()), ..PaginatedListOptions::default() };
            let mut listing = Listing::default();
            loop {
                let asked = &options;
                let page = self.retries.run(|limit| {
                    limit.wait(0, self.client.store.list_paginated(prefix.as_deref(), asked.clone()))
                });
                let page = page.await.map_err(|error| match error {
                    BucketError::NotFound => BucketError::bucket_taken_for_object(self.service),
                    error => error,
                })?;
                // Consoles make an empty object that stands for the directory.
                listing
                    .objects
                    .extend(page.result.objects.into_iter().filter(|object| object.location != path));
                listing.directories.extend(page.result.common_prefixes);
                options.page_token = page.page_token.filter(|token| !token.is_empty());
                if options.page_token.is_none() {
                    return Ok(listing);
                }
            }
        })
    }

    pub(crate) fn read<'a>(
        &'a self,
        name: &'a str,
        bytes_max: u64,
    ) -> BoxFuture<'a, Result<Bytes, BucketError>> {
        Box::pin(async move {
            let path = &self.path(name);
            let read = self.retries.run(|limit| async move {
                let object = self.ask_for(path, limit, self.client.store.get(path)).await?;
                if object.meta.size > bytes_max {
                    return Err(BucketError::TooLarge(object.meta.size));
                }
                body(object, limit).await
            });
            read.await
        })
    }

    /// Shorter than the range if the object ends.
    pub(crate) fn read_range<'a>(
        &'a self,
        name: &'a str,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Bytes, BucketError>> {
        Box::pin(async move {
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            let (path, options) = (&self.path(name), &GetOptions::new().with_range(Some(range)));
            let read = self.retries.run(|limit| async move {
                match self.ask_for(path, limit, self.client.store.get_opts(path, options.clone())).await {
                    Err(BucketError::InvalidRange(_)) => Ok(Bytes::new()),
                    object => body(object?, limit).await,
                }
            });
            read.await
        })
    }

    pub(crate) fn write<'a>(
        &'a self,
        name: &'a str,
        contents: Bytes,
    ) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move {
            let (path, contents) = (&self.path(name), &contents);
            let put = |limit: Limit| {
                PACE.run(
                    self.key(path),
                    limit.wait(contents.len(), self.client.store.put(path, contents.clone().into())),
                )
            };
            self.retries.run_upload(contents.len(), put).await.map(drop)
        })
    }

    /// Creates an object, and tells whether it is new. Of several who try at once, it is for at most one: who has lost the answer
    /// finds it there at the next try.
    pub(crate) fn create<'a>(
        &'a self,
        name: &'a str,
        contents: Bytes,
    ) -> BoxFuture<'a, Result<bool, BucketError>> {
        Box::pin(async move {
            let (path, contents) = (&self.path(name), &contents);
            let create = move || async move {
                match self.client.store.put_opts(path, contents.clone().into(), PutMode::Create.into()).await
                {
                    Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                    // The user has set AWS_CONDITIONAL_PUT=disabled.
                    Err(object_store::Error::NotImplemented { .. }) => {
                        self.client.store.put(path, contents.clone().into()).await.map(|_| true)
                    }
                    put => put.map(|_| true),
                }
            };
            self.retries.run(|limit| PACE.run(self.key(path), limit.wait(contents.len(), create()))).await
        })
    }

    /// Absent objects are no error.
    pub(crate) fn delete<'a>(&'a self, names: &'a [String]) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move {
            for names in names.chunks(DELETIONS_MAX) {
                let paths = Vec::from_iter(names.iter().map(|name| self.path(name)));
                match &self.client.deletion {
                    Deletion::InBulk { builder, singly } => {
                        self.delete_either_way(builder, singly, paths).await?
                    }
                    Deletion::InBatches => self.delete_at_once(&paths).await?,
                    Deletion::Singly => self.delete_singly(&*self.client.store, paths).await?,
                }
            }
            Ok(())
        })
    }

    async fn delete_either_way(
        &self,
        builder: &AmazonS3Builder,
        singly: &OnceLock<AmazonS3>,
        paths: Vec<Path>,
    ) -> Result<(), BucketError> {
        if let Some(store) = singly.get() {
            return self.delete_singly(store, paths).await;
        }
        let build = || builder.clone().build().map_err(|error| BucketError::of(self.service, &error));
        match self.delete_at_once(&paths).await {
            // Servers say in many ways that they do not know the request. If it is something else, the other way tells that, too.
            Err(BucketError::Refused(_) | BucketError::Failed(_) | BucketError::NotFound) => {
                let store = build()?;
                self.delete_singly(&store, paths).await?;
                singly.get_or_init(|| store);
                Ok(())
            }
            // That may be such a way, too, but is more likely an outage, which must not decide for good.
            Err(BucketError::Unrouted) => self.delete_singly(&build()?, paths).await,
            deleted => deleted,
        }
    }

    async fn delete_singly(&self, store: &dyn Store, paths: Vec<Path>) -> Result<(), BucketError> {
        let delete = |path: Path| async move {
            match self.retries.run(|limit| self.ask_for(&path, limit, store.delete(&path))).await {
                Err(BucketError::NotFound) => Ok(()),
                deleted => deleted,
            }
        };
        stream::iter(paths).map(delete).buffer_unordered(SINGLE_DELETIONS_MAX).try_collect().await
    }

    async fn delete_at_once(&self, paths: &[Path]) -> Result<(), BucketError> {
        let tells_absence = matches!(self.client.deletion, Deletion::InBatches);
        let delete = |limit: Limit| {
            let paths = Vec::from_iter(paths.iter().cloned().map(Ok));
            let outcomes =
                self.client.store.delete_stream(stream::iter(paths).boxed()).map(
                    move |outcome| match outcome {
                        Err(object_store::Error::NotFound { .. }) if tells_absence => Ok(()),
                        outcome => outcome.map(drop),
                    },
                );
            limit.wait(0, outcomes.try_collect::<()>())
        };
        self.retries.run(delete).await
    }

    /// One try of a request for an object. After a 404 without `NoSuchKey`, only a listing can show that the object is absent.
    async fn ask_for<T>(
        &self,
        path: &Path,
        limit: Limit,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, BucketError> {
        match limit.wait(0, request).await {
            // Azure always sends its code, and the library would leave the object out of this listing.
            Err(BucketError::Unrouted) if self.service != Service::Azure => {}
            outcome => return outcome,
        }
        let listing = self.client.store.list_paginated(Some(path.as_ref()), PaginatedListOptions::default());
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
