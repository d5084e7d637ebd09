//! Files by their URLs, in the file system or in buckets.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_bucket::{BucketError, Entry, PlaceError, SharedPlace};

use super::TableError;
use super::error::FILE_REMEDY;
use super::vended::Vendor;

/// Maximum size of a file that is read whole. Engines aim at 512 MiB when they compact.
const FILE_BYTES_MAX: u64 = 2 << 30;
/// Maximum number of cached bucket clients. With vended credentials, each table needs its own.
const CLIENTS_MAX: usize = 64;
const LIST_DELETABLE: &str = "look for unused files in";

pub(super) type Variables = Vec<(String, String)>;

/// Writes are atomic, and durable when they return.
#[async_trait]
pub(crate) trait Store: Send + Sync {
    async fn read(&self, url: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, TableError>;
    async fn write(&self, url: &str, contents: Bytes) -> Result<(), TableError>;
    /// Returns false if the file exists.
    async fn create(&self, url: &str, contents: Bytes) -> Result<bool, TableError>;
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, TableError>;
    async fn delete(&self, directory: &str, names: &[String]) -> Result<(), TableError>;

    /// Returns `None` if it is not for clients to delete files there.
    async fn list_deletable(&self, directory: &str) -> Result<Option<Vec<Entry>>, TableError> {
        self.list(directory).await.map(Some)
    }

    /// Reads a file of a snapshot. If it is missing, another engine has probably just expired the snapshot.
    async fn require(&self, url: &str, range: Option<Range<u64>>) -> Result<Bytes, TableError> {
        self.read(url, range).await?.ok_or_else(|| {
            TableError::retry(format!(
                "{url} is missing; if this persists and the storage endpoint is right, {FILE_REMEDY}"
            ))
        })
    }
}

/// A parsed URL. Iceberg does not percent-encode its paths.
#[derive(Debug, PartialEq)]
pub(super) enum Location<'a> {
    Local(&'a str),
    Bucket { scheme: &'static str, name: &'a str, azure_host: Option<&'a str>, key: &'a str },
}

impl Location<'_> {
    pub(super) fn parse(url: &str) -> Result<Location<'_>, String> {
        let path = ["file://localhost", "file://", "file:"]
            .iter()
            .find_map(|start| url.strip_prefix(start))
            .unwrap_or(url);
        if let Some(rest) = path.strip_prefix('/') {
            return Ok(Location::Local(if cfg!(windows) && rest.get(1..2) == Some(":") {
                rest
            } else {
                path
            }));
        }
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let (name, key) = rest.split_once('/').unwrap_or((rest, ""));
        let (scheme, name, azure_host) = match (scheme, name.split_once('@')) {
            ("s3" | "s3a" | "s3n", None) => ("s3", name, None),
            ("gs" | "gcs", None) => ("gs", name, None),
            ("az", None) => ("az", name, None),
            ("abfs" | "abfss" | "wasb" | "wasbs", Some((name, host))) => ("az", name, Some(host)),
            _ => {
                return Err(
                    "the location is not in a directory, S3, Google Cloud Storage or Azure".to_owned()
                );
            }
        };
        Ok(Location::Bucket { scheme, name, azure_host, key })
    }
}

/// The storage clients of a process.
pub(super) struct Places {
    pub environment: Variables,
    local: SharedPlace,
    /// By bucket and overriding variables, with the most recently used last.
    buckets: Mutex<VecDeque<((String, Variables), SharedPlace)>>,
}

impl Places {
    pub(super) fn new(environment: Variables) -> Self {
        Self { environment, local: SharedPlace::local(), buckets: Mutex::default() }
    }

    /// Returns the client for a URL and the path within it. An empty override unsets a variable.
    pub(super) fn open<'a>(
        &self,
        url: &'a str,
        overrides: Variables,
    ) -> Result<(SharedPlace, &'a str), String> {
        let (id, key) = match Location::parse(url)? {
            Location::Local(path) => return Ok((self.local.clone(), path)),
            Location::Bucket { scheme, name, key, .. } => ((format!("{scheme}://{name}"), overrides), key),
        };
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        let place = match buckets.iter().position(|it| it.0 == id).and_then(|index| buckets.remove(index)) {
            Some((_, place)) => place,
            None => SharedPlace::bucket(&id.0, [&self.environment[..], &id.1].concat())?,
        };
        if buckets.len() == CLIENTS_MAX {
            buckets.pop_front();
        }
        buckets.push_back((id, place.clone()));
        Ok((place, key))
    }
}

pub(super) struct Files {
    pub places: Arc<Places>,
    pub vendor: Option<Vendor>,
}

impl Files {
    async fn request<'a, T, F>(
        &self,
        verb: &str,
        url: &'a str,
        send: impl Fn(SharedPlace, &'a str) -> F,
    ) -> Result<T, TableError>
    where
        F: Future<Output = Result<T, PlaceError>>,
    {
        let mut is_repeated = false;
        loop {
            let (place, path) = self.open(url).await?;
            let error = match send(place, path).await {
                Ok(done) => return Ok(done),
                Err(PlaceError::Directory(why)) => return Err(TableError::Retry(why)),
                Err(PlaceError::Bucket(error)) => error,
            };
            // Vended credentials can expire without notice.
            if let (Some(vendor), BucketError::Refused(_) | BucketError::Failed(_), false) =
                (&self.vendor, &error, is_repeated)
            {
                vendor.forget().await;
                is_repeated = true;
                continue;
            }
            return Err(classify(verb, url, &error));
        }
    }

    async fn open<'a>(&self, url: &'a str) -> Result<(SharedPlace, &'a str), TableError> {
        let overrides = match &self.vendor {
            Some(vendor) => vendor.variables(url).await?,
            None => Ok(Vec::new()),
        };
        let opened = overrides.and_then(|overrides| self.places.open(url, overrides));
        if let (Err(_), Some(vendor)) = (&opened, &self.vendor) {
            vendor.forget().await;
        }
        opened.map_err(|why| {
            TableError::paused(
                why,
                "correct the storage settings of this command or of the catalog, and restart the command",
            )
        })
    }
}

fn classify(verb: &str, url: &str, error: &BucketError) -> TableError {
    let problem = format!("cannot {verb} {url}: {error}");
    let remedy = match error {
        BucketError::NoBucket => "create the bucket, or correct the endpoint",
        BucketError::Refused(_) if verb == LIST_DELETABLE => {
            "grant the permission to list the bucket, or use --no-maintenance if the catalog maintains the table"
        }
        BucketError::Refused(_) => "check the credentials and their permissions",
        BucketError::Archived => "restore it from the archive",
        BucketError::TooLarge(_) => "rewrite it as smaller files",
        BucketError::NotFound
        | BucketError::Unrouted
        | BucketError::InvalidRange(_)
        | BucketError::Busy(_)
        | BucketError::Unsent(_)
        | BucketError::Unanswered(_)
        | BucketError::Failed(_) => return TableError::retry(problem),
    };
    TableError::paused(problem, remedy)
}

#[async_trait]
impl Store for Files {
    async fn read(&self, url: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, TableError> {
        let range = &range;
        self.request("read", url, |place, path| async move {
            place.read(path, range.clone(), FILE_BYTES_MAX).await
        })
        .await
    }

    async fn write(&self, url: &str, contents: Bytes) -> Result<(), TableError> {
        let contents = &contents;
        self.request("write", url, |place, path| async move { place.write(path, contents.clone()).await })
            .await
    }

    async fn create(&self, url: &str, contents: Bytes) -> Result<bool, TableError> {
        let contents = &contents;
        self.request("write", url, |place, path| async move { place.create(path, contents.clone()).await })
            .await
    }

    async fn list(&self, directory: &str) -> Result<Vec<Entry>, TableError> {
        self.request("list", directory, |place, path| async move { place.entries(path).await }).await
    }

    async fn list_deletable(&self, directory: &str) -> Result<Option<Vec<Entry>>, TableError> {
        let Some(vendor) = &self.vendor else { return self.list(directory).await.map(Some) };
        if !vendor.allows_deletion(directory).await? {
            return Ok(None);
        }
        self.request(LIST_DELETABLE, directory, |place, path| async move {
            match place.entries(path).await {
                // The buckets of S3 Tables have no listings, and that service deletes unused files itself.
                Err(PlaceError::Bucket(BucketError::Refused(why) | BucketError::Failed(why)))
                    if why.starts_with("MethodNotAllowed") || why.contains("405 Method Not Allowed") =>
                {
                    Ok(None)
                }
                entries => entries.map(Some),
            }
        })
        .await
    }

    async fn delete(&self, directory: &str, names: &[String]) -> Result<(), TableError> {
        self.request("delete in", directory, |place, path| async move { place.delete(path, names).await })
            .await
    }
}

/// The value of a variable, unless it is empty.
pub(super) fn variable<'a>(variables: &'a [(String, String)], name: &str) -> Option<&'a str> {
    variables.iter().rfind(|it| it.0 == name).map(|it| it.1.trim()).filter(|value| !value.is_empty())
}
