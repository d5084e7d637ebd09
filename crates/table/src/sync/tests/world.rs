//! A store, a catalog, a clock and a topic in memory. Each request is a step at which a test can interfere.

use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use async_trait::async_trait;
use bytes::Bytes;
use ottla_bucket::Entry;

use super::oracle::Oracle;
use super::topic::Topic;
use super::user::User;
use crate::catalog::{Catalog, Directory, Host, Store, TableError, Warehouse};
use crate::commit::DAY_MS;
use crate::iceberg::metadata::{Definition, Metadata};
use crate::iceberg::update::Update;

pub const START_MS: i64 = 20_000 * DAY_MS;

thread_local! {
    /// A panic of the oracle during a request. The writer would catch it, and merely pause.
    pub static VIOLATION: Cell<Option<Box<dyn Any + Send>>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mode {
    Append,
    Upsert,
}

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The request has no effect, as with an outage or a full disk.
    Failed,
    /// It takes effect, but its response is lost.
    Lost,
    /// It times out, and takes effect later.
    Late,
}

pub const FAULTS: [Fault; 3] = [Fault::Failed, Fault::Lost, Fault::Late];

#[derive(Clone, Copy, Default, PartialEq)]
pub enum Server {
    /// Also the catalog.
    #[default]
    Store,
    Broker,
}

type Request = Arc<dyn Fn(&mut Contents) + Send + Sync>;

#[derive(Clone, Default)]
pub struct Contents {
    pub has_catalog: bool,
    pub now_ms: i64,
    pub seed: u64,
    pub is_upsert: bool,
    pub topic: Topic,
    pub user: User,
    pub files: BTreeMap<String, (Bytes, i64)>,
    /// Without a catalog, this is the newest metadata file, whose number is `version`.
    pub metadata: Option<Metadata>,
    pub version: u64,
    /// The receiver of the latest request, which is waiting for its step.
    pub addressed: Server,
    pub next_fault: Option<Fault>,
    /// Whether waiting for a response is a step, too, and maintenance runs beside the writer.
    pub is_concurrent: bool,
    pub late: Vec<Request>,
    pub oracle: Option<Oracle>,
    pub transferred_bytes: usize,
    /// How many the oracle has checked, in all tables.
    pub snapshots_count: u64,
    /// The data file that was written last.
    pub last_data_file: Option<String>,
    pub killed_rewrites: u64,
}

impl Contents {
    /// SplitMix64.
    pub fn below(&mut self, limit: usize) -> usize {
        self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.seed ^ (self.seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % limit
    }

    pub fn table(&mut self) -> &mut Metadata {
        self.metadata.as_mut().unwrap()
    }

    pub fn put(&mut self, url: &str, contents: Bytes) {
        self.transferred_bytes += contents.len();
        if url.ends_with(".parquet") && !url.ends_with("-deletes.parquet") {
            self.last_data_file = Some(url.to_owned());
        }
        self.files.insert(url.to_owned(), (contents, self.now_ms));
    }

    /// No writer may be running.
    pub fn start_new_table(&mut self) {
        (self.metadata, self.version, self.oracle) = (None, 0, Some(Oracle::default()));
        (self.files, self.late, self.user) = Default::default();
    }

    pub fn deliver_late_requests(&mut self) {
        std::mem::take(&mut self.late).iter().for_each(|request| request(self));
    }
}

pub struct World(Mutex<Contents>);

impl World {
    pub fn new(mode: Mode, has_catalog: bool, seed: u64) -> Arc<World> {
        Arc::new(World(Mutex::new(Contents {
            has_catalog,
            is_upsert: mode == Mode::Upsert,
            seed,
            now_ms: START_MS,
            oracle: Some(Oracle::default()),
            ..Contents::default()
        })))
    }

    pub fn fork(&self) -> Arc<World> {
        Arc::new(World(Mutex::new(self.get().clone())))
    }

    pub fn get(&self) -> MutexGuard<'_, Contents> {
        self.0.clear_poison();
        self.0.try_lock().unwrap()
    }

    pub fn below(&self, limit: usize) -> usize {
        self.get().below(limit)
    }

    /// The warehouse of a new process.
    pub fn warehouse(self: &Arc<Self>) -> Warehouse {
        let directory = Directory { root: "/lake".to_owned(), store: self.clone(), host: self.clone() };
        let catalog: Arc<dyn Catalog> =
            if self.get().has_catalog { self.clone() } else { Arc::new(directory) };
        Warehouse::new("/lake", catalog, self.clone())
    }

    pub async fn send_to(&self, server: Server) {
        self.get().addressed = server;
        step().await;
    }

    async fn request<T>(
        &self,
        effect: impl Fn(&mut Contents) -> T + Send + Sync + 'static,
    ) -> Result<T, TableError> {
        self.send_to(Server::Store).await;
        let fault = self.get().next_fault.take();
        match fault {
            None => {
                let response = self.apply(&effect).await;
                if self.get().is_concurrent {
                    step().await;
                }
                return Ok(response);
            }
            Some(Fault::Failed) => {}
            Some(Fault::Lost) => drop(self.apply(&effect).await),
            Some(Fault::Late) => self.get().late.push(Arc::new(move |contents| drop(effect(contents)))),
        }
        Err(TableError::retry("an injected fault"))
    }

    async fn apply<T>(&self, effect: impl Fn(&mut Contents) -> T) -> T {
        match catch_unwind(AssertUnwindSafe(|| effect(&mut self.get()))) {
            Ok(response) => return response,
            Err(panic) => VIOLATION.set(Some(panic)),
        }
        std::future::pending().await
    }
}

pub async fn step() {
    let mut has_waited = false;
    std::future::poll_fn(|_| {
        if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl Host for World {
    fn now_ms(&self) -> i64 {
        self.get().now_ms
    }

    fn random(&self) -> u64 {
        self.below(usize::MAX) as u64
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

#[async_trait]
impl Store for World {
    async fn read(&self, url: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, TableError> {
        let url = url.trim_start_matches("file:").to_owned();
        // The footer and the columns of a file. The read of its last eight bytes precedes them.
        let is_inner_part =
            range.as_ref().is_some_and(|range| range.start > 0 && range.end - range.start > 8);
        let read = move |it: &mut Contents| {
            let (file, _) = it.files.get(&url)?;
            let range = range.clone().unwrap_or(0..u64::MAX);
            let part = file.slice(range.start as usize..file.len().min(range.end as usize));
            it.transferred_bytes += part.len();
            Some(part)
        };
        // They would multiply the cases of the tests that interfere at each step.
        if is_inner_part && !self.get().is_concurrent {
            return Ok(read(&mut self.get()));
        }
        self.request(read).await
    }

    async fn write(&self, url: &str, contents: Bytes) -> Result<(), TableError> {
        let url = url.to_owned();
        self.request(move |it| it.put(&url, contents.clone())).await
    }

    async fn create(&self, url: &str, contents: Bytes) -> Result<bool, TableError> {
        let url = url.to_owned();
        let create = move |it: &mut Contents| {
            if it.files.contains_key(&url) {
                return false;
            }
            it.put(&url, contents.clone());
            if url.ends_with(&format!("/v{}.metadata.json", it.version + 1)) {
                it.version += 1;
                it.metadata = Some(serde_json::from_slice(&contents).unwrap());
                it.check();
            }
            true
        };
        self.request(create).await
    }

    async fn list(&self, directory: &str) -> Result<Vec<Entry>, TableError> {
        let prefix = format!("{directory}/");
        let list = move |it: &mut Contents| {
            let entries = it.files.iter().filter_map(|(url, (contents, modified_ms))| {
                let name = url.strip_prefix(&prefix).filter(|name| !name.contains('/'))?.to_owned();
                Some(Entry { name, bytes: contents.len() as u64, modified_ms: *modified_ms })
            });
            entries.collect()
        };
        self.request(list).await
    }

    async fn delete(&self, directory: &str, names: &[String]) -> Result<(), TableError> {
        let urls = Vec::from_iter(names.iter().map(|name| format!("{directory}/{name}")));
        let delete = move |it: &mut Contents| {
            for url in &urls {
                it.check_deletion(url);
                it.files.remove(url);
            }
        };
        self.request(delete).await
    }
}

#[async_trait]
impl Catalog for World {
    async fn load(&self, _: &str, _: bool) -> Result<Option<Metadata>, TableError> {
        self.request(|it| it.metadata.clone()).await
    }

    async fn create(&self, name: &str, definition: &Definition) -> Result<(), TableError> {
        let metadata =
            Metadata::new(definition, format!("{:x}", self.random()), format!("/lake/{name}"), self.now_ms());
        self.request(move |it| _ = it.metadata.get_or_insert(metadata.clone())).await
    }

    async fn update(&self, _: &str, update: &Update) -> Result<Option<Metadata>, TableError> {
        let update = update.clone();
        let apply = move |it: &mut Contents| {
            update.apply(it.metadata.as_mut()?, it.now_ms).then(|| it.check())?;
            it.metadata.clone()
        };
        self.request(apply).await
    }

    fn store(self: Arc<Self>, _: &str) -> Arc<dyn Store> {
        self
    }
}
