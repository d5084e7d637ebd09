//! Where tables are: a `rest` catalog, or a `directory` of numbered metadata files. Their files are in a `store`.

mod auth;
mod directory;
mod error;
mod headers;
mod http;
mod rest;
mod security;
mod store;
#[cfg(test)]
mod tests;
mod vended;

use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ottla_bucket::SharedPlace;
use ottla_protocol::text::printable;
use tokio::sync::Semaphore;

pub use self::auth::CatalogAuth;
pub(crate) use self::directory::Directory;
pub(crate) use self::error::Rejection;
pub use self::error::TableError;
pub use self::rest::RestOptions;
pub(crate) use self::security::check_table as check_encryption;
pub(crate) use self::store::Store;
use self::store::{Files, Places};
use crate::budget::Pool;
use crate::iceberg::metadata::{Definition, Metadata};
use crate::iceberg::update::Update;

/// Maximum number of concurrent catalog requests, each of which holds a table's whole metadata in memory.
const REQUESTS_MAX: usize = 16;

#[async_trait]
pub(crate) trait Catalog: Send + Sync {
    /// Returns `None` if there is no such table. A writer also completes an interrupted commit.
    async fn load(&self, name: &str, is_writer: bool) -> Result<Option<Metadata>, TableError>;

    /// Does nothing if the table exists.
    async fn create(&self, name: &str, definition: &Definition) -> Result<(), TableError>;

    /// Returns `None` if the table has changed. After an error, the update may have been applied, or may still be.
    async fn update(&self, name: &str, update: &Update) -> Result<Option<Metadata>, TableError>;

    /// Access to a table's files.
    fn store(self: Arc<Self>, name: &str) -> Arc<dyn Store>;
}

/// Time, randomness and threads, which tests control.
pub(crate) trait Host: Send + Sync {
    fn now_ms(&self) -> i64;
    fn random(&self) -> u64;
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);
}

struct System;

impl Host for System {
    fn now_ms(&self) -> i64 {
        ottla_admin::times::now_ms()
    }

    fn random(&self) -> u64 {
        RandomState::new().hash_one(std::time::SystemTime::now())
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }
}

/// A merge takes seconds, unless its store or catalog hangs.
const MERGE_STALL: Duration = Duration::from_secs(30);
/// About what a merge holds, and room for two that have stalled.
const MERGE_BYTES: usize = 48 << 20;
const STALLED_MERGES_BYTES_MAX: usize = 100 << 20;

/// The destination of a process's tables, with the limits that they share.
#[derive(Clone)]
pub struct Warehouse {
    shown: Arc<str>,
    pub(crate) catalog: Arc<dyn Catalog>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) requests: Arc<Semaphore>,
    /// Has one slot, for the merge whose data files are in memory.
    pub(crate) merges: Arc<Pool>,
    /// Held while a file is converted to new types. A merge may wait for that table, so it has its own permit.
    pub(crate) conversions: Arc<Semaphore>,
    /// Held while offsets are read from data files. Commits wait for that, so it must not wait for a merge.
    pub(crate) position_checks: Arc<Semaphore>,
}

impl Warehouse {
    /// A namespace of a REST catalog; dots separate its levels. Sends no request.
    pub fn rest(
        options: RestOptions,
        namespace: &str,
        variables: Vec<(String, String)>,
    ) -> Result<Self, String> {
        let catalog = rest::Rest::new(options, namespace, variables)?;
        Ok(Self::new(&catalog.url.clone(), Arc::new(catalog), Arc::new(System)))
    }

    /// A directory or a prefix in a bucket, without a catalog. Sends no request.
    pub fn at(to: &str, namespace: Option<&str>, variables: Vec<(String, String)>) -> Result<Self, String> {
        let mut root = SharedPlace::url(to)?;
        if root.contains(['#', '?']) {
            return Err(format!(
                "{} contains # or ?, so other engines could not read its tables",
                printable(&root)
            ));
        }
        for level in namespace.map(levels).transpose()?.unwrap_or_default() {
            root = format!("{root}/{level}");
        }
        let places = Arc::new(Places::new(variables));
        places.open(&root, Vec::new())?;
        let store = Arc::new(Files { places, vendor: None });
        let catalog = Directory { root: root.clone(), store, host: Arc::new(System) };
        Ok(Self::new(&root, Arc::new(catalog), Arc::new(System)))
    }

    pub(crate) fn new(shown: &str, catalog: Arc<dyn Catalog>, host: Arc<dyn Host>) -> Self {
        let [requests, conversions, position_checks] =
            [REQUESTS_MAX, 1, 1].map(|permits| Arc::new(Semaphore::new(permits)));
        let merges = Arc::new(Pool::new(1, STALLED_MERGES_BYTES_MAX).stalled_after(MERGE_STALL));
        Self { shown: printable(shown).into(), catalog, host, requests, merges, conversions, position_checks }
    }

    /// Runs one merge at a time, except beside those that have stalled.
    pub(crate) async fn merge<T>(&self, work: impl Future<Output = T>) -> T {
        self.merges.run(MERGE_BYTES, work).await
    }

    pub(crate) async fn load(&self, name: &str, is_writer: bool) -> Result<Option<Metadata>, TableError> {
        let _permit = self.requests.acquire().await;
        self.catalog.load(name, is_writer).await
    }
}

impl fmt::Display for Warehouse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

fn levels(namespace: &str) -> Result<Vec<String>, String> {
    let is_forbidden = |c: char| c.is_control() || "/\\?#".contains(c);
    if namespace
        .split('.')
        .any(|level| level.is_empty() || level.trim() != level || level.contains(is_forbidden))
    {
        return Err(format!("\"{}\" is not a namespace such as shop or company.shop", printable(namespace)));
    }
    Ok(namespace.split('.').map(str::to_owned).collect())
}
