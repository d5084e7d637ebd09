//! Watches whether the disk has free space. A coordinator with a full disk still votes and receives entries, so that nothing else shows
//! the problem. Also reports a disk that hangs.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_process::health::Health;
use ottla_storage::files::Files;

use crate::limits::RESERVE_BYTES;

/// Interval between checks.
const ROOM_CHECK: Duration = Duration::from_secs(5);
/// A disk with less free space than this counts as full.
const ROOM_MIN: u64 = 4 * RESERVE_BYTES as u64;

/// Reports through `health` while the disk of `dir` is full or `hang` returns a fault, until this future is dropped.
pub async fn watch(
    files: Arc<dyn Files>,
    dir: PathBuf,
    hang: impl Fn() -> Option<String>,
    health: &Health,
) -> Infallible {
    loop {
        let (files, dir) = (files.clone(), dir.clone());
        // This runs on a thread of its own, since the disk may hang.
        let mut check = tokio::task::spawn_blocking(move || faults(files.as_ref(), &dir));
        let checked = loop {
            match tokio::time::timeout(ROOM_CHECK, &mut check).await {
                Ok(checked) => break checked,
                Err(_) => health.set_faults(hang().as_slice()),
            }
        };
        match checked {
            Ok(faults) => health.set_faults(&[faults, Vec::from_iter(hang())].concat()),
            Err(error) => tracing::error!(%error, "the check for free disk space panicked"),
        }
        tokio::time::sleep(ROOM_CHECK).await;
    }
}

fn faults(files: &dyn Files, dir: &Path) -> Vec<String> {
    // Errors are ignored here: writes to the disk meet and report them.
    let is_full = files.available_bytes(dir).is_ok_and(|bytes| bytes < ROOM_MIN);
    let fault = || format!("log directory {} has no space left", dir.display());
    is_full.then(fault).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use ottla_process::health::State;
    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_full_disk_is_told_until_there_is_room() {
        let (files, health) = (FaultyFiles::new(), Health::default());
        files.set_available_bytes(0);
        health.set_started();
        let hang = std::cell::Cell::new(None);
        let becomes = async |wanted: State| {
            while health.state() != wanted {
                tokio::time::sleep(ROOM_CHECK).await;
            }
        };
        let seen = async {
            becomes(State::Degraded("log directory /data has no space left".to_owned())).await;
            files.set_available_bytes(ROOM_MIN);
            becomes(State::Ready).await;
            hang.set(Some("it hangs"));
            becomes(State::Degraded("it hangs".to_owned())).await;
        };
        tokio::select! {
            never = watch(files.shared(), "/data".into(), || hang.get().map(str::to_owned), &health) => match never {},
            seen = tokio::time::timeout(20 * ROOM_CHECK, seen) => seen.expect("it looks again and again"),
        }
    }
}
