//! Keeps the state of the clock guard in the log directories, so that a restart does not end its protection.
//! The file exists only while there is something to remember.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_node::config::effective::DynamicConfig;
use ottla_cluster::clock_guard::SavedGuard;
use ottla_storage::checkpoint::{read_whole, write_atomically};
use ottla_storage::directory::LogDirectory;
use ottla_storage::files::remove_if_there;
use tokio_util::sync::CancellationToken;

use crate::disks::logs::Logs;
use crate::partitions::Partitions;

/// The file in each log directory.
pub const CLOCK_FILE: &str = ".ottla-clock";
/// How soon a jump of the clock is noticed and stored.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Has the guard continue from the first readable file. This must precede any expiry.
pub(super) fn restore(logs: &Logs) {
    let saved = logs.online().find_map(|directory| {
        read(directory).unwrap_or_else(|error| {
            let directory = directory.path().display();
            tracing::warn!(%directory, %error, "cannot read {CLOCK_FILE}: an earlier jump of the clock may be forgotten");
            None
        })
    });
    if let Some(saved) = saved {
        logs.clock.restore(saved);
    }
}

/// Keeps the files up to date until `stop` is cancelled, and a last time then.
pub(super) async fn run(partitions: Arc<Partitions>, stop: CancellationToken) {
    // `None` while the contents of the files are unknown.
    let (mut stored, mut has_warned): (Option<Option<SavedGuard>>, _) = (None, false);
    loop {
        let is_stopping = stop.run_until_cancelled(tokio::time::sleep(CHECK_PERIOD)).await.is_none();
        let is_due = match (partitions.logs.clock.save(), stored) {
            (Some(saved), Some(Some(stored))) => saved.supersedes(stored),
            (None, Some(None)) => false,
            _ => true,
        };
        if is_due {
            let partitions = partitions.clone();
            let result = tokio::task::spawn_blocking(move || store(&partitions)).await;
            let result = result.unwrap_or_else(|panic| Err(io::Error::other(panic)));
            if let Some(error) = result.as_ref().err().filter(|_| !has_warned) {
                tracing::warn!(%error, "cannot update {CLOCK_FILE}: a restart may forget a jump of the clock");
            }
            has_warned = result.is_err();
            stored = result.ok();
        }
        if is_stopping {
            return;
        }
    }
}

fn read(directory: &LogDirectory) -> io::Result<Option<SavedGuard>> {
    let bytes = read_whole(&**directory.files(), &directory.path().join(CLOCK_FILE))?;
    let decode = |bytes: Vec<u8>| SavedGuard::decode(&String::from_utf8_lossy(&bytes));
    bytes.map(|bytes| decode(bytes).ok_or_else(|| io::Error::other("the file is damaged"))).transpose()
}

/// Returns what the files contain now. One directory that fails does not keep the others from being written.
fn store(partitions: &Partitions) -> io::Result<Option<SavedGuard>> {
    let clock = &partitions.logs.clock;
    clock.forget_backdating(retention_ms_max(partitions));
    let saved = clock.save();
    let mut result = Ok(saved);
    for directory in partitions.logs.online() {
        let (files, path) = (&**directory.files(), directory.path().join(CLOCK_FILE));
        let written = match saved {
            Some(saved) => write_atomically(files, &path, saved.encode().as_bytes()),
            None if matches!(files.exists(&path), Ok(false)) => Ok(()),
            None => remove_if_there(files, &path).map(drop),
        };
        if let Err(error) = written {
            result = Err(io::Error::new(error.kind(), format!("{}: {error}", path.display())));
        }
    }
    result
}

/// The longest time for which anything is kept by a timestamp of a broker.
fn retention_ms_max(partitions: &Partitions) -> i64 {
    let config = &partitions.config;
    let producers = DynamicConfig::resolve(config, &partitions.image()).producer_id_expiration;
    let of_state = i64::try_from(producers.as_millis())
        .unwrap_or(i64::MAX)
        .max(config.groups.machine.offsets_retention_ms)
        .max(config.transactions.machine.id_expiration_ms);
    let of_topics = partitions.topics.all().into_iter().map(|topic| {
        let log = &topic.settings.log;
        let of_records =
            if topic.has_broker_timestamps() { log.retention_ms.max(log.min_compaction_lag_ms) } else { 0 };
        of_records.max(log.delete_retention_ms)
    });
    of_topics.fold(of_state, i64::max)
}
