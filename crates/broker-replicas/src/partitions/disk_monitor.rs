//! Reacts to failed and full log directories: takes partitions offline, reports faults to health, has other brokers lead partitions without
//! space, and ends the process when nothing can be served any more. Sleeps until a directory has a problem, and polls only while there is
//! one.
//!
//! As in Kafka, the broker stops when the metadata's directory or all log directories have failed.
//! [`super::hanging_disks`] reacts to a directory that hangs.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker_clients::shell::Shell;
use ottla_coordinator::CoordinatorHandle;
use ottla_process::shutdown::Reason;
use ottla_protocol::text::counted_as;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::partitions::Partitions;
use crate::partitions::directory_assignments::DirectoryAssignments;
use crate::partitions::maintenance;

/// How often a full directory is checked for space.
const ROOM_CHECK: Duration = Duration::from_millis(500);
/// How often faults that need an operator are checked for their end.
const FAULTS_CHECK: Duration = Duration::from_secs(1);
/// How often the existence of the directories is checked.
const PRESENCE_CHECK: Duration = Duration::from_secs(1);
/// How often segments whose deletion delay is over are removed while a directory is full.
const RETAIN_WHILE_FULL: Duration = Duration::from_secs(5);

/// Watches the directories until `stop` is cancelled.
// Inlined so that the tasks are compiled with the broker's startup, which `make run` does not optimize.
#[inline]
pub fn start(
    partitions: &Arc<Partitions>,
    assignments: &Arc<DirectoryAssignments>,
    handle: &CoordinatorHandle,
    shell: &Shell,
    stop: &CancellationToken,
) -> [JoinHandle<()>; 2] {
    let watched = watch(partitions.clone(), assignments.clone(), handle.clone(), shell.clone(), stop.clone());
    let removed = fence_removed(partitions.clone(), stop.clone());
    [shell.control.spawn(watched), shell.control.spawn(removed)]
}

async fn watch(
    partitions: Arc<Partitions>,
    assignments: Arc<DirectoryAssignments>,
    handle: CoordinatorHandle,
    shell: Shell,
    stop: CancellationToken,
) {
    let (mut retained, mut has_faults) = (Instant::now(), false);
    loop {
        // All branches are cancel-safe: a notification that is not taken stays.
        let is_in_trouble = tokio::select! {
            () = partitions.logs.trouble() => true,
            () = tokio::time::sleep(ROOM_CHECK), if partitions.logs.has_shortage() => true,
            // There is no notification when an offline partition is deleted or repaired.
            () = tokio::time::sleep(FAULTS_CHECK), if has_faults => false,
            () = stop.cancelled() => return,
        };
        let retain = partitions.logs.full().next().is_some() && retained.elapsed() >= RETAIN_WHILE_FULL;
        if retain {
            retained = Instant::now();
        }
        let (partitions, assignments, handle, shell) =
            (partitions.clone(), assignments.clone(), handle.clone(), shell.clone());
        let looked = tokio::task::spawn_blocking(move || {
            if is_in_trouble {
                look_after(&partitions, &assignments, &shell);
            }
            if retain {
                maintenance::retain(&partitions);
            }
            tell(&partitions, &handle, &shell)
        });
        match looked.await {
            Ok(found) => has_faults = found,
            Err(error) => tracing::error!(%error, "the check of the log directories panicked"),
        }
    }
}

/// Reacts to the state of the directories.
fn look_after(partitions: &Partitions, assignments: &DirectoryAssignments, shell: &Shell) {
    stop_if_unusable(partitions, shell);
    take_offline(partitions);
    assignments.look_for_damage(|| partitions.image());
    if partitions.logs.look_for_shortage(Instant::now()) {
        assignments.look_for_shortage(|| partitions.image());
    }
    partitions.logs.look_for_room();
}

/// Takes directories offline that no longer exist.
async fn fence_removed(partitions: Arc<Partitions>, stop: CancellationToken) {
    // Cancel-safe: a sleep loses nothing.
    while stop.run_until_cancelled(tokio::time::sleep(PRESENCE_CHECK)).await.is_some() {
        let partitions = partitions.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || partitions.logs.fence_removed()).await {
            tracing::error!(%error, "the check for removed log directories panicked");
        }
    }
}

/// Takes all partitions in failed directories offline.
fn take_offline(partitions: &Partitions) {
    for (place, path, why) in partitions.logs.offline() {
        let reason = format!("log directory {} is offline: {why}", path.display());
        let topics = partitions.topics.all();
        for (_, partition) in topics.iter().flat_map(|topic| topic.partitions()) {
            if partitions.logs.directory_of(partition.key()) == Some(place) {
                partition.take_offline(&reason);
            }
        }
    }
}

/// Reports faults to health. Returns whether any of them needs an operator. Never waits for a disk.
pub(super) fn tell(partitions: &Partitions, handle: &CoordinatorHandle, shell: &Shell) -> bool {
    // Health checks need no authentication, and the cause of a fault may name a partition.
    let hides_names = partitions.config.authorizer.is_some();
    let hang = partitions.observer.hang().map(|hang| match hides_names {
        true => "a log directory hangs: see the broker's log".to_owned(),
        false => hang,
    });
    let mut faults = Vec::from_iter(hang.into_iter().chain(handle.disk_hang()));
    let offline_fault = |path: &Path, why: &str| {
        let why = if hides_names { "see the broker's log" } else { why };
        format!("log directory {} is offline: {why}", path.display())
    };
    let offline: Vec<_> = partitions.logs.offline().collect();
    for (_, path, why) in &offline {
        faults.push(offline_fault(path, why));
    }
    for absent in partitions.logs.absent() {
        faults.push(offline_fault(&absent.path, &absent.why));
    }
    for path in partitions.logs.full() {
        faults.push(format!("log directory {} has no space left", path.display()));
    }
    let topics = partitions.topics.all();
    let failed = topics.iter().flat_map(|topic| topic.partitions()).filter(|(_, p)| p.has_failed()).count();
    if failed > 0 {
        faults
            .push(format!("{failed} offline", failed = counted_as(failed, "partition is", "partitions are")));
    }
    shell.health.set_faults(&faults);
    !faults.is_empty()
}

/// Ends the process if nothing can be served any more.
fn stop_if_unusable(partitions: &Partitions, shell: &Shell) {
    let offline: Vec<_> = partitions.logs.offline().collect();
    if offline.len() + partitions.logs.absent().len() == partitions.logs.directory_count() {
        let why = offline.iter().map(|(_, _, why)| *why).collect::<Vec<_>>().join("; ");
        shell.shutdown.request(Reason::Fatal(format!("all log directories have failed: {why}")));
    } else if let Some((_, path, why)) =
        offline.iter().find(|(_, path, _)| *path == partitions.config.metadata_log_dir)
        && partitions.config.roles.controller
    {
        let path = path.display();
        shell.shutdown.request(Reason::Fatal(format!(
            "log directory {path}, which contains the metadata log, has failed: {why}"
        )));
    }
}
