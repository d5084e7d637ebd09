//! A file that exists while audit events are delayed. In a running broker it contains the time of the oldest one, in milliseconds as a
//! decimal number, so that the start after a crash can record their loss. An orderly stop replaces that with the events themselves.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_broker_replicas::disks::logs::Logs;
use ottla_protocol::generated::fetch_metadata::AuditRecord;
use ottla_storage::checkpoint;
use ottla_storage::files::{Files, remove_if_there};
use tokio::sync::Mutex;

const FILE_NAME: &str = ".ottla-audit-backlog";
/// A hanging disk must not keep events from a leader on another broker.
const DISK_WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum FileState {
    #[default]
    Absent,
    OfPreviousProcess,
    Current,
}

pub(super) struct BacklogFile {
    logs: Arc<Logs>,
    /// Held while the file is accessed.
    state: Arc<Mutex<FileState>>,
    is_failing: AtomicBool,
}

impl BacklogFile {
    pub(super) fn new(logs: Arc<Logs>) -> Self {
        Self { logs, state: Arc::default(), is_failing: AtomicBool::new(false) }
    }

    /// What the previous process has left.
    pub(super) async fn read(&self) -> Option<String> {
        self.access(|files, path, state| {
            let Some(content) = checkpoint::read_whole(files, path)? else { return Ok(None) };
            *state = FileState::OfPreviousProcess;
            Ok(Some(String::from_utf8_lossy(&content).into_owned()))
        })
        .await?
    }

    /// Creates the file if events are waiting, and removes it otherwise.
    pub(super) async fn update(&self, waiting: &[AuditRecord]) {
        let since_ms = waiting.iter().map(|record| record.time_ms).min();
        self.access(move |files, path, state| {
            let wanted = if since_ms.is_some() { FileState::Current } else { FileState::Absent };
            match since_ms {
                _ if *state == wanted => {}
                Some(since_ms) => checkpoint::write_private(files, path, since_ms.to_string().as_bytes())?,
                None => remove_if_there(files, path).map(drop)?,
            }
            *state = wanted;
            Ok(())
        })
        .await;
    }

    pub(super) async fn save(&self, lines: Vec<u8>) {
        self.access(move |files, path, _| checkpoint::write_private(files, path, &lines)).await;
    }

    async fn access<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Files, &Path, &mut FileState) -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let (files, path) =
            self.logs.online().next().map(|it| (it.files().clone(), it.path().join(FILE_NAME)))?;
        let done = async {
            let mut state = self.state.clone().lock_owned().await;
            tokio::task::spawn_blocking(move || work(&*files, &path, &mut state))
                .await
                .map_err(io::Error::other)?
        };
        let done = tokio::time::timeout(DISK_WAIT_MAX, done).await.unwrap_or_else(|late| Err(late.into()));
        let had_failed = self.is_failing.swap(done.is_err(), Ordering::Relaxed);
        if let Err(error) = &done
            && !had_failed
        {
            tracing::warn!(%error, "cannot access the file {FILE_NAME}");
        }
        done.ok()
    }
}
