//! A store, a catalog, a clock and a topic in memory. Each request is a step at which a test can interfere.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use async_trait::async_trait;
use bytes::Bytes;
use ottla_bucket::Entry;

use super::oracle::Oracle;
use crate::catalog::{Catalog, Directory, Host, Store, TableError, Warehouse};
use crate::columns::Columns;
use crate::commit::{DAY_MS, Format, LiveFile};
use crate::data::{ColumnMetrics, DataFile};
use crate::iceberg::metadata::{Definition, Metadata};
use crate::iceberg::update::Update;

pub const START_DAY: i32 = 20_000;

/// The partition, the offset, and the id of the column that the record needs (0 for none).
pub type Row = [i64; 3];

pub fn encode(rows: &[Row], day: Option<i32>) -> DataFile {
    let metrics = |index: usize| {
        let values = rows.iter().map(|row| row[index]);
        let [lower, upper] =
            [values.clone().min(), values.max()].map(|bound| Some(bound?.to_le_bytes().to_vec()));
        ColumnMetrics {
            id: index as i32 + 1,
            size: 1,
            values: rows.len() as i64,
            nulls: 0,
            nans: None,
            lower,
            upper,
        }
    };
    let bytes = rows.iter().flatten().flat_map(|number| number.to_le_bytes()).collect();
    DataFile {
        bytes,
        day,
        rows: rows.len() as i64,
        columns: vec![metrics(0), metrics(1)],
        split_offsets: vec![4],
    }
}

pub fn decode(file: &[u8]) -> Vec<Row> {
    file.as_chunks::<8>().0.as_chunks::<3>().0.iter().map(|row| row.map(i64::from_le_bytes)).collect()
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

type Request = Arc<dyn Fn(&mut Contents) + Send + Sync>;

#[derive(Clone, Default)]
pub struct Contents {
    pub has_catalog: bool,
    pub now_ms: i64,
    pub seed: u64,
    /// The end offset of each partition.
    pub topic: [i64; 2],
    pub files: BTreeMap<String, (Bytes, i64)>,
    /// Without a catalog, this is the newest metadata file, whose number is `version`.
    pub metadata: Option<Metadata>,
    pub version: u64,
    pub next_fault: Option<Fault>,
    /// Whether waiting for a response is a step, too.
    pub delays_responses: bool,
    pub late: Vec<Request>,
    pub oracle: Option<Oracle>,
    pub transferred_bytes: usize,
    pub merged_rows: usize,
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
        self.files.insert(url.to_owned(), (contents, self.now_ms));
    }

    pub fn deliver_late_requests(&mut self) {
        std::mem::take(&mut self.late).iter().for_each(|request| request(self));
    }
}

pub struct World(Mutex<Contents>);

impl World {
    pub fn new(has_catalog: bool, seed: u64) -> Arc<World> {
        let (now_ms, oracle) = (i64::from(START_DAY) * DAY_MS, Some(Oracle::default()));
        Arc::new(World(Mutex::new(Contents { has_catalog, seed, now_ms, oracle, ..Contents::default() })))
    }

    pub fn fork(&self) -> Arc<World> {
        Arc::new(World(Mutex::new(self.get().clone())))
    }

    pub fn get(&self) -> MutexGuard<'_, Contents> {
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
        Warehouse::new("/lake", catalog, self.clone(), self.clone())
    }

    async fn request<T>(
        &self,
        effect: impl Fn(&mut Contents) -> T + Send + Sync + 'static,
    ) -> Result<T, TableError> {
        step().await;
        let fault = self.get().next_fault.take();
        match fault {
            None => {
                let response = effect(&mut self.get());
                if self.get().delays_responses {
                    step().await;
                }
                return Ok(response);
            }
            Some(Fault::Failed) => {}
            Some(Fault::Lost) => drop(effect(&mut self.get())),
            Some(Fault::Late) => self.get().late.push(Arc::new(move |contents| drop(effect(contents)))),
        }
        Err(TableError::retry("an injected fault"))
    }
}

async fn step() {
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
}

#[async_trait]
impl Store for World {
    async fn read(&self, url: &str, _: Option<Range<u64>>) -> Result<Option<Bytes>, TableError> {
        let url = url.trim_start_matches("file:").to_owned();
        self.request(move |it| {
            it.files.get(&url).map(|file| file.0.clone()).inspect(|file| it.transferred_bytes += file.len())
        })
        .await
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

#[async_trait]
impl Format for World {
    async fn merge(
        &self,
        store: &dyn Store,
        paths: &[&str],
        day: Option<i32>,
        _: &Columns,
    ) -> Result<DataFile, TableError> {
        let mut rows = Vec::new();
        for path in paths {
            rows.extend(decode(&store.require(path, None).await?));
        }
        self.get().merged_rows += rows.len();
        Ok(encode(&rows, day))
    }

    async fn last_rows(
        &self,
        store: &dyn Store,
        file: &LiveFile,
        _: &Columns,
    ) -> Result<BTreeMap<i32, i64>, TableError> {
        let mut rows = decode(&store.require(&file.path, None).await?);
        rows.sort_unstable();
        Ok(rows.into_iter().map(|[partition, offset, _]| (partition as i32, offset)).collect())
    }
}
