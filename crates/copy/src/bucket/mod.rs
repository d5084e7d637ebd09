//! Objects under a prefix of an S3 bucket. It knows nothing of what they are for, and imports nothing else of this crate.
//!
//! `variables` configure object_store, which spells and signs the requests. `http` sends them, and `retries` repeats them.

mod error;
mod http;
mod retries;
#[cfg(test)]
pub(crate) mod tests;
mod variables;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutMode, PutPayload};

pub use self::error::BucketError;
use self::retries::Retries;
use self::variables::Variables;

#[derive(Clone)]
pub(crate) struct Bucket {
    store: Arc<AmazonS3>,
    prefix: Path,
    retries: Arc<Retries>,
}

impl Bucket {
    /// Sends no request. The error says what is wrong with the prefix or the variables, without a secret.
    pub(crate) fn new(
        name: &str,
        prefix: &str,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let prefix = Path::parse(prefix.trim_matches('/')).map_err(|error| error.to_string())?;
        let variables = Variables::new(environment);
        let store = variables.builder()?.with_bucket_name(name).build().map_err(|error| error.to_string())?;
        let mut retries = Retries::new(variables.tries_max()?);
        retries.silence_max = variables.timeout()?.unwrap_or(retries.silence_max);
        Ok(Self { store: Arc::new(store), prefix, retries: Arc::new(retries) })
    }

    /// The objects directly in a directory.
    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<ObjectMeta>, BucketError> {
        let prefix = &format!("{}/", self.path(directory));
        let mut options =
            PaginatedListOptions { delimiter: Some("/".into()), ..PaginatedListOptions::default() };
        let mut objects = Vec::new();
        loop {
            let asked = &options;
            let page = self
                .retries
                .run(|limit| limit.wait(0, self.store.list_paginated(Some(prefix), asked.clone())));
            let page = page.await?;
            objects.extend(page.result.objects);
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                return Ok(objects);
            }
        }
    }

    pub(crate) async fn read(&self, name: &str, bytes_max: u64) -> Result<Bytes, BucketError> {
        let path = &self.path(name);
        let read = self.retries.run(|limit| async move {
            let object = limit.wait(0, self.store.get(path)).await?;
            if object.meta.size > bytes_max {
                return Err(BucketError::TooLarge(object.meta.size));
            }
            let mut contents = Vec::with_capacity(usize::try_from(object.meta.size).unwrap_or(0));
            let mut pieces = object.into_stream();
            while let Some(piece) = limit.wait(0, async { pieces.next().await.transpose() }).await? {
                contents.extend_from_slice(&piece);
            }
            Ok(contents.into())
        });
        read.await
    }

    pub(crate) async fn write(&self, name: &str, contents: Bytes) -> Result<(), BucketError> {
        let (path, contents) = (&self.path(name), &contents);
        let put =
            |limit: retries::Limit| limit.wait(contents.len(), self.store.put(path, contents.clone().into()));
        self.retries.run(put).await.map(drop)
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
        self.retries.run(|limit| limit.wait(0, create())).await
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }
}
