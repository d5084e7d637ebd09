//! Reacts to failed and full log directories: takes partitions offline, reports faults to health, has other brokers lead partitions without
//! space, and ends the process when nothing can be served any more. Sleeps until a directory has a problem, and polls only while there is
//! one.
//!
//! As in Kafka, the broker stops when the metadata's directory or all log directories have failed. It also stops when one of them hangs:
//! what waits for that disk holds locks and threads that all others need.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker_clients::shell::Shell;
use ottla_process::shutdown::Reason;
use ottla_protocol::text::counted_as;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::limits::DISK_HANG_MAX;
use crate::partitions::Partitions;
use crate::partitions::directory_assignments::DirectoryAssignments;
use crate::partitions::maintenance;

/// How often a full directory is checked for space.
const ROOM_CHECK: Duration = Duration::from_millis(500);
/// How often faults that need an operator are checked for their end.
const FAULTS_CHECK: Duration = Duration::from_secs(1);
/// How often disks are checked for hanging.
const HANG_CHECK: Duration = Duration::from_secs(1);
/// A check that is this late shows that the process was stopped, or its machine suspended.
const STOOD_STILL: Duration = Duration::from_secs(3);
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
    shell: &Shell,
    stop: &CancellationToken,
) -> [JoinHandle<()>; 3] {
    let watched = watch(partitions.clone(), assignments.clone(), shell.clone(), stop.clone());
    let hung = stop_when_hung(partitions.clone(), shell.clone(), stop.clone());
    let removed = fence_removed(partitions.clone(), stop.clone());
    [shell.control.spawn(watched), shell.control.spawn(hung), shell.control.spawn(removed)]
}

async fn watch(
    partitions: Arc<Partitions>,
    assignments: Arc<DirectoryAssignments>,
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
        let (partitions, assignments, shell) = (partitions.clone(), assignments.clone(), shell.clone());
        let looked = tokio::task::spawn_blocking(move || {
            if is_in_trouble {
                look_after(&partitions, &assignments, &shell);
            }
            if retain {
                maintenance::retain(&partitions);
            }
            tell(&partitions, &shell)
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

/// Ends the process when a disk hangs.
async fn stop_when_hung(partitions: Arc<Partitions>, shell: Shell, stop: CancellationToken) {
    if let Some(why) = stop.run_until_cancelled(hung(&partitions)).await {
        shell.shutdown.request(Reason::Fatal(why));
    }
}

/// Waits until a disk hangs, and describes it. Never waits for a partition, whose lock may be held by something that waits for that disk.
/// Cancel-safe.
pub async fn hung(partitions: &Partitions) -> String {
    let mut detector = StallDetector::new(Instant::now());
    loop {
        tokio::time::sleep(HANG_CHECK).await;
        let awake_since = detector.running_since(Instant::now());
        if let Some(why) = partitions.observer.fence_hung(DISK_HANG_MAX, awake_since) {
            return why;
        }
    }
}

/// Tracks since when the process has been running without interruption. While it was suspended, unfinished writes are not the disk's fault.
struct StallDetector {
    since: Instant,
    looked: Instant,
}

impl StallDetector {
    fn new(now: Instant) -> Self {
        Self { since: now, looked: now }
    }

    /// Notes a check, and returns since when the process has been running.
    fn running_since(&mut self, now: Instant) -> Instant {
        if now.duration_since(self.looked) >= STOOD_STILL {
            self.since = now;
        }
        self.looked = now;
        self.since
    }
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

/// Reports faults to health. Returns whether any of them needs an operator.
fn tell(partitions: &Partitions, shell: &Shell) -> bool {
    let mut faults = Vec::new();
    let offline: Vec<_> = partitions.logs.offline().collect();
    for (_, path, why) in &offline {
        faults.push(format!("log directory {} is offline: {why}", path.display()));
    }
    for absent in partitions.logs.absent() {
        faults.push(format!("log directory {} is offline: {}", absent.path.display(), absent.why));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_in_which_the_process_stood_still_does_not_count() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut detector = StallDetector::new(began);
        assert_eq!([1, 2, 4].map(|seconds| detector.running_since(at(seconds))), [began; 3]);
        assert_eq!([19, 20, 22].map(|seconds| detector.running_since(at(seconds))), [at(19); 3]);
    }
}
