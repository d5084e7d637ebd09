//! The requests that open, reload and append to a table.

use std::sync::{Arc, Mutex};

use super::deletes::DeleteCache;
use super::state::{ANOTHER_TABLE, MODE, TOPIC, UPSERT};
use super::{Append, Draft, Outcome, Recovery, StagedFile, State};
use crate::catalog::{Store, TableError, Warehouse, check_encryption};
use crate::columns::{INITIAL_TIMESTAMP_ID, Schema};
use crate::data::DataFile;
use crate::iceberg::manifest::{Content, ContentFile};
use crate::iceberg::metadata::{Definition, Metadata, PREVIOUS_VERSIONS_MAX};
use crate::iceberg::update::{Action, Update};
use crate::maintenance::Schedule;

/// Maximum number of conflicts in one call. After that, the caller backs off.
pub const ATTEMPTS_MAX: usize = 5;

/// What a writer asks of a table.
#[derive(Clone, Copy, Default)]
pub struct Opening {
    pub recovery: Option<Recovery>,
    /// An existing upsert table does not need this.
    pub is_upsert: bool,
}

/// A handle to a table. A writer calls `open`, reads its topic from the position in `state`, calls `write` for
/// each data file, and then `commit`. A clone can run `maintain` meanwhile. All calls are cancel-safe.
#[derive(Clone)]
pub struct Table {
    pub(crate) warehouse: Warehouse,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) state: Arc<State>,
    /// Clones commit in turns, so that frequent appends cannot starve maintenance. It holds the highest sequence
    /// number that they have committed. Correctness does not depend on it.
    pub(crate) turn: Arc<tokio::sync::Mutex<i64>>,
    /// Held while an upsert table is rewritten, and while a commit to it is prepared.
    pub(crate) rewriting: Arc<tokio::sync::Mutex<()>>,
    pub(super) delete_cache: Arc<DeleteCache>,
    pub(crate) schedule: Arc<Mutex<Schedule>>,
    name: String,
    topic: String,
    is_writer: bool,
    /// Whether the next commit has to reload the table first.
    is_stale: bool,
    /// The sequence number of the current append's first attempt with an unknown outcome.
    uncertain_since: Option<i64>,
}

impl Table {
    /// Opens a table for writing, and creates it if it does not exist.
    pub async fn open(
        warehouse: &Warehouse,
        name: &str,
        topic: &str,
        Opening { recovery, is_upsert }: Opening,
    ) -> Result<Table, TableError> {
        let mut metadata = warehouse.load(name, true).await?;
        if metadata.is_none() {
            let _permit = warehouse.requests.acquire().await;
            warehouse.catalog.create(name, &definition(topic, is_upsert)).await?;
            metadata = warehouse.catalog.load(name, true).await?;
        }
        let taken =
            || TableError::retry("the table cannot be created or loaded; a view may have the same name");
        let mut metadata = metadata.ok_or_else(taken)?;
        check_properties(&metadata)?;
        let bucket_file = metadata.bucket_file.take();
        let mut table = Table::new(warehouse, name, topic, metadata, true)?;
        if is_upsert && !table.state.is_upsert {
            return Err(TableError::paused(
                "the table has a row for each record, and its mode cannot be changed",
                &format!("leave out --upsert, or {ANOTHER_TABLE}"),
            ));
        }
        table.state.check_partitioning()?;
        // Later commits read the previous manifest list, so only the first could succeed on another server.
        if table.state.snapshot_id().is_none()
            && let Some(url) = bucket_file
            && table.store.read(&url, Some(0..1)).await?.is_none()
        {
            return Err(TableError::paused(
                format!("the catalog's metadata file {url} was not found"),
                "use the same storage server as the catalog, for example with AWS_ENDPOINT_URL",
            ));
        }
        if let Some(doubt) = table.doubt_about_position(&table.state).await? {
            table.recover(recovery.ok_or(doubt)?).await?;
        }
        Ok(table)
    }

    /// Opens a table for reading. Writes nothing.
    pub async fn load(warehouse: &Warehouse, name: &str, topic: &str) -> Result<Option<Table>, TableError> {
        let Some(metadata) = warehouse.load(name, false).await? else { return Ok(None) };
        let table = Table::new(warehouse, name, topic, metadata, false)?;
        let doubt = table.doubt_about_position(&table.state).await?;
        doubt.map_or(Ok(Some(table)), Err)
    }

    fn new(
        warehouse: &Warehouse,
        name: &str,
        topic: &str,
        metadata: Metadata,
        is_writer: bool,
    ) -> Result<Table, TableError> {
        Ok(Table {
            state: Arc::new(State::new(&metadata, topic, None)?),
            store: warehouse.catalog.clone().store(name),
            warehouse: warehouse.clone(),
            turn: Arc::default(),
            rewriting: Arc::default(),
            delete_cache: Arc::default(),
            schedule: Arc::default(),
            name: name.to_owned(),
            topic: topic.to_owned(),
            is_writer,
            is_stale: false,
            uncertain_since: None,
        })
    }

    /// The table as it was last seen by `refresh`, `commit` or `maintain` on this handle.
    pub fn state(&self) -> Arc<State> {
        self.state.clone()
    }

    pub async fn refresh(&mut self) -> Result<(), TableError> {
        self.is_stale = true;
        let metadata = self.metadata().await?;
        self.adopt(metadata).await
    }

    /// Stores a data file durably. If it is never committed, maintenance deletes it.
    pub async fn write(&self, file: &DataFile) -> Result<StagedFile, TableError> {
        self.stage(Content::Data, ".parquet", file).await
    }

    pub async fn write_deletes(&self, file: &DataFile) -> Result<StagedFile, TableError> {
        self.stage(Content::PositionDeletes, "-deletes.parquet", file).await
    }

    async fn stage(&self, content: Content, suffix: &str, file: &DataFile) -> Result<StagedFile, TableError> {
        let (path, written_ms) = (self.new_path(&self.state.data_directory, suffix), self.now_ms());
        self.store.write(&path, file.bytes.clone()).await?;
        Ok(StagedFile { file: ContentFile::new(content, path, file), written_ms })
    }

    /// Waits until this process does not rewrite the table, and keeps it from doing so until the guard is dropped.
    pub async fn exclude_rewrites(&mut self) -> Result<tokio::sync::OwnedMutexGuard<()>, TableError> {
        let guard = self.rewriting.clone().lock_owned().await;
        if self.is_stale || *self.turn.lock().await > self.state.last_sequence_number {
            self.refresh().await?;
        }
        Ok(guard)
    }

    /// After an error, the same append can be passed again; see [`Table::can_repeat`].
    pub async fn commit(&mut self, append: &Append) -> Result<Outcome, TableError> {
        let mut turn = self.turn.clone().lock_owned().await;
        self.is_stale |= *turn > self.state.last_sequence_number;
        for _ in 0..ATTEMPTS_MAX {
            if let Some(outcome) = self.attempt(append).await? {
                self.uncertain_since = None;
                *turn = self.state.last_sequence_number;
                return Ok(outcome);
            }
        }
        Err(TableError::contended())
    }

    /// Reloads the table, and returns whether the files of a failed append still exist. They are gone if a user
    /// has restored the table from a backup.
    pub async fn can_repeat(&mut self, append: &Append) -> Result<bool, TableError> {
        self.refresh().await?;
        for staged in &append.files {
            if self.store.read(&staged.file.path, Some(0..1)).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns `None` after a conflict.
    async fn attempt(&mut self, append: &Append) -> Result<Option<Outcome>, TableError> {
        if self.is_stale {
            self.refresh().await?;
        }
        if let Some(outcome) = append.decide(&self.state, self.uncertain_since, self.now_ms()) {
            return Ok(Some(outcome));
        }
        self.is_stale = true;
        let mut draft = Draft::new(self, append.columns.as_ref()).await?;
        draft.add(&append.files).await?;
        // Other engines look for deletes that conflict with their compaction only in snapshots of this kind.
        let has_deletes = append.files.iter().any(|staged| staged.file.content != Content::Data);
        let update = draft.finish(if has_deletes { "overwrite" } else { "append" }, &append.position).await?;
        let uncertain_before = self.uncertain_since;
        self.uncertain_since.get_or_insert(self.state.last_sequence_number + 1);
        if self.send(&update).await? {
            return Ok(Some(append.outcome(&self.state)));
        }
        self.uncertain_since = uncertain_before;
        Ok(None)
    }

    /// Sends an update that is based on the current state. Returns false after a conflict.
    pub(crate) async fn send(&mut self, update: &Update) -> Result<bool, TableError> {
        assert!(self.is_writer, "the table was opened for reading");
        self.is_stale = true;
        let response = {
            let _permit = self.warehouse.requests.acquire().await;
            self.warehouse.catalog.update(&self.name, update).await
        };
        match response {
            Ok(Some(metadata))
                if matches!(update.action, Action::Add(_))
                    && metadata.last_sequence_number <= self.state.last_sequence_number =>
            {
                Err(TableError::retry(
                    "the catalog has confirmed a commit, but returned the table without it",
                ))
            }
            Ok(Some(metadata)) => self.adopt(metadata).await.map(|()| true),
            Ok(None) => Ok(false),
            Err(error @ TableError::Retry(_)) => Err(error),
            // A reload gives a better explanation for a dropped or upgraded table. Also, catalogs reject an
            // outdated sequence number or timestamp as invalid, although a new attempt succeeds.
            Err(error @ TableError::Paused { .. }) => {
                let before = self.state.last_updated_ms;
                self.refresh().await?;
                Err(if self.state.last_updated_ms == before { error } else { TableError::retry(error) })
            }
        }
    }

    /// Loads the whole metadata. It can be large, so callers pass it to `adopt` before they wait again.
    pub(crate) async fn metadata(&self) -> Result<Metadata, TableError> {
        self.warehouse.load(&self.name, self.is_writer).await?.ok_or_else(|| {
            let remedy = "restore it, exclude this topic and sync it separately with --table NEW_NAME, or \
                          restart this command unchanged to create a new table";
            TableError::paused("the table has been dropped or renamed", remedy)
        })
    }

    pub(crate) async fn adopt(&mut self, metadata: Metadata) -> Result<(), TableError> {
        let state = State::new(&metadata, &self.topic, Some(&self.state))?;
        if self.is_writer {
            check_properties(&metadata)?;
            state.check_partitioning()?;
        }
        drop(metadata);
        let is_checked =
            state.snapshot_id() == self.state.snapshot_id() && state.position == self.state.position;
        if !is_checked && let Some(doubt) = self.doubt_about_position(&state).await? {
            return Err(doubt);
        }
        (self.state, self.is_stale) = (Arc::new(state), false);
        Ok(())
    }

    /// The time, but not before the table's last change: the clock of a resumed virtual machine can be behind.
    pub(crate) fn now_ms(&self) -> i64 {
        self.warehouse.host.now_ms().max(self.state.last_updated_ms)
    }

    /// A unique path for which [`State::owns`] is true.
    pub(super) fn new_path(&self, directory: &str, suffix: &str) -> String {
        let host = &self.warehouse.host;
        format!("{directory}/ottla-{}-{}-{:016x}{suffix}", self.state.uuid, host.now_ms(), host.random())
    }
}

fn check_properties(metadata: &Metadata) -> Result<(), TableError> {
    check_encryption(metadata.properties.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

/// It has no `history.expire.*` properties, which would disable the snapshot expiry of S3 Tables.
fn definition(topic: &str, is_upsert: bool) -> Definition {
    let schema = Schema::initial();
    let properties = [
        (TOPIC, topic),
        ("write.parquet.compression-codec", "zstd"),
        ("write.metadata.delete-after-commit.enabled", "true"),
        ("write.metadata.previous-versions-max", &PREVIOUS_VERSIONS_MAX.to_string()),
    ];
    let properties = properties.into_iter().chain(is_upsert.then_some((MODE, UPSERT)));
    Definition {
        schema: schema.to_json(),
        last_column_id: schema.highest_id(),
        timestamp_id: (!is_upsert).then_some(INITIAL_TIMESTAMP_ID),
        properties: properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
    }
}
