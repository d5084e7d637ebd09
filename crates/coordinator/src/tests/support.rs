//! Support for tests: waiting in loops that check a condition until a deadline, and disks after crashes.

use std::io::{ErrorKind, IoSlice};
use std::path::Path;
use std::time::{Duration, Instant};

use ottla_storage::files::Open;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_test_support::TimedOut;

use super::{DEADLINE, METADATA_DIR, make_data_dir};
use crate::hard_state::HardState;

/// Waits a little, in real or simulated time. To be called in a loop that checks a condition.
pub(super) async fn a_moment_passes() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// [`a_moment_passes`], but panics after the deadline.
pub(super) async fn moment(began: Instant, what: &str) {
    if began.elapsed() >= DEADLINE {
        TimedOut::raise(what);
    }
    a_moment_passes().await;
}

/// Waits in simulated time.
pub(super) async fn simulated(time: Duration) {
    tokio::time::sleep(time).await;
}

/// One of the ways in which unsynced data is lost.
pub(super) fn survival(seed: u64) -> Survival {
    let survival = [Survival::SyncedOnly, Survival::TornPrefix, Survival::AnyPages];
    survival[usize::try_from(seed).unwrap() % survival.len()]
}

/// Copies the files to a new disk and syncs them: a crash image has no history from which the next crash image could be made.
pub(super) fn on_disk(picture: &FaultyFiles) -> FaultyFiles {
    let (from, disk) = (picture.shared(), FaultyFiles::new());
    let to = disk.shared();
    make_data_dir(&disk);
    let dir = Path::new("/data").join(METADATA_DIR);
    to.create_dir_all(&dir).unwrap();
    // A node that was not yet a member may have no such directories.
    let there = [Path::new("/data"), &dir].into_iter().filter(|dir| from.exists(dir).unwrap());
    for dir in there {
        for entry in from.list(dir).unwrap().into_iter().filter(|entry| !entry.is_dir) {
            let mut bytes = vec![0; usize::try_from(entry.size_bytes).unwrap()];
            let path = dir.join(&entry.name);
            let read = from.open(&path, Open::Read).unwrap().read_at(&mut bytes, 0).unwrap();
            assert_eq!(read, bytes.len());
            let file = to.open(&path, Open::Create).unwrap();
            file.write_all_at(&mut [IoSlice::new(&bytes)], 0).unwrap();
            file.sync_data().unwrap();
        }
        to.sync_dir(dir).unwrap();
    }
    disk
}

/// Index of the last entry that was purged from the log because a snapshot contains it; -1 for none.
pub(super) fn purged(files: &FaultyFiles) -> i64 {
    let dir = Path::new("/data").join(METADATA_DIR);
    let state = HardState::read(&files.shared(), &dir).unwrap().unwrap();
    state.purged.map_or(-1, |purged| purged.index)
}

/// From now on the file system refuses to list `dir`.
pub(super) fn hide(files: &FaultyFiles, dir: &str) {
    files.fail(Fault {
        operation: Operation::Read,
        path_suffix: dir.to_owned(),
        after: 0,
        error: ErrorKind::PermissionDenied,
        written_bytes: 0,
    });
}

/// Deletes the metadata log's directory only.
pub(super) fn wipe_metadata(files: &FaultyFiles) {
    let files = files.shared();
    let dir = Path::new("/data").join(METADATA_DIR);
    for entry in files.list(&dir).unwrap() {
        files.remove_file(&dir.join(entry.name)).unwrap();
    }
    files.sync_dir(&dir).unwrap();
}
