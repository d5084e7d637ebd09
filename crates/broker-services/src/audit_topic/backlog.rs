//! A file that exists while audit events are delayed. If the broker finds it at its start, those events were lost with its memory.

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

/// It contains the time of the oldest delayed event, in milliseconds as a decimal number.
const FILE_NAME: &str = ".ottla-audit-backlog";
/// A hanging disk must not keep events from a leader on another broker.
const DISK_WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) struct BacklogFile {
    logs: Arc<Logs>,
    /// Held while the file is accessed.
    exists: Arc<Mutex<bool>>,
    is_failing: AtomicBool,
}

impl BacklogFile {
    pub(super) fn new(logs: Arc<Logs>) -> Self {
        Self { logs, exists: Arc::default(), is_failing: AtomicBool::new(false) }
    }

    /// The time in the file of the previous process; 0 if that is damaged.
    pub(super) async fn read(&self) -> Option<i64> {
        self.access(|files, path, exists| {
            let content = checkpoint::read_whole(files, path)?;
            *exists = content.is_some();
            Ok(content.map(|bytes| String::from_utf8_lossy(&bytes).parse().unwrap_or(0)))
        })
        .await?
    }

    /// Creates the file if events are waiting, and removes it otherwise.
    pub(super) async fn update(&self, waiting: &[AuditRecord]) {
        let since_ms = waiting.iter().map(|record| record.time_ms).min();
        self.access(move |files, path, exists| {
            match (since_ms, *exists) {
                (Some(since_ms), false) => {
                    checkpoint::write_private(files, path, since_ms.to_string().as_bytes())?
                }
                (None, true) => remove_if_there(files, path).map(drop)?,
                _ => {}
            }
            *exists = since_ms.is_some();
            Ok(())
        })
        .await;
    }

    async fn access<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Files, &Path, &mut bool) -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let (files, path) =
            self.logs.online().next().map(|it| (it.files().clone(), it.path().join(FILE_NAME)))?;
        let done = async {
            let mut exists = self.exists.clone().lock_owned().await;
            tokio::task::spawn_blocking(move || work(&*files, &path, &mut exists))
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
