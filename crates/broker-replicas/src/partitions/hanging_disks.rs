//! Reacts to a disk that hangs. What waits for that disk holds locks and threads that other partitions need, so the whole broker has to be
//! replaced. That is done only if it helps:
//!
//! | [`Takeover`] | reaction | when the disk responds again |
//! | --- | --- | --- |
//! | impossible | the broker waits | it continues |
//! | partial | it has the controller fence it, and waits | it asks to serve again |
//! | complete | it has the controller fence it, takes the directory offline, and exits | |
//!
//! Nothing is irreversible before the controller has committed the fencing, which also shows that the quorum can write. Shared storage does
//! not return to all nodes at the same moment, so the weakest result of the checks in the last [`DISK_HANG_MAX`] counts.
//!
//! This runs on the control runtime, and never waits for a partition, whose lock may be held by something that waits for the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ottla_broker_clients::shell::Shell;
use ottla_broker_node::membership::lifecycle::Lifecycle;
use ottla_coordinator::CoordinatorHandle;
use ottla_process::shutdown::Reason;
use ottla_protocol::ids::BrokerId;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::limits::{DISK_HANG_MAX, DISK_STALL_MIN, FENCING_MAX};
use crate::partitions::takeover::{self, Takeover};
use crate::partitions::{Partitions, disk_monitor};

/// How often disks are checked for hanging, and how often other brokers are asked while one is stalled.
const HANG_CHECK: Duration = Duration::from_secs(1);
/// How often the broker checks whether the controller has fenced it.
const FENCING_CHECK: Duration = Duration::from_millis(20);
/// A check that is this late shows that the process was stopped, or its machine suspended.
const STOOD_STILL: Duration = Duration::from_secs(3);

/// Runs until `stop` is cancelled.
pub async fn run(
    partitions: Arc<Partitions>,
    lifecycle: Arc<Lifecycle>,
    handle: CoordinatorHandle,
    shell: Shell,
    stop: CancellationToken,
) {
    let reactions = async {
        // A broker that stops must not ask to serve again.
        let stopping = shell.shutdown.token();
        if let Some(why) = stopping.run_until_cancelled(react(&partitions, &lifecycle, &handle)).await {
            shell.shutdown.request(Reason::Fatal(why));
        }
    };
    let are_workers_waiting = AtomicBool::new(false);
    let watched = watch(&partitions, &handle, &shell, &are_workers_waiting);
    let workers = watch_workers(&partitions, &shell, &are_workers_waiting);
    stop.run_until_cancelled(async { tokio::join!(watched, workers, reactions) }).await;
}

/// Waits until a disk hangs, takes its directory offline, and describes it. This is for a broker that stops anyway. Cancel-safe.
pub async fn hung(partitions: &Partitions) -> String {
    let mut detector = StallDetector::new(Instant::now());
    loop {
        sleep(HANG_CHECK).await;
        let awake_since = detector.running_since(Instant::now());
        if let Some(why) = partitions.observer.fence_hung(DISK_HANG_MAX, awake_since) {
            return why;
        }
    }
}

/// Detects stalls, and reports hanging disks, including that of a coordinator in this process.
async fn watch(
    partitions: &Partitions,
    handle: &CoordinatorHandle,
    shell: &Shell,
    are_workers_waiting: &AtomicBool,
) {
    let (mut detector, mut was_hanging, mut was_reported) =
        (StallDetector::new(Instant::now()), false, false);
    loop {
        sleep(HANG_CHECK).await;
        let awake_since = detector.running_since(Instant::now());
        let is_stalled = partitions.observer.look_for_stall(DISK_STALL_MIN, DISK_HANG_MAX, awake_since);
        shell
            .is_disk_stalled
            .store(is_stalled || are_workers_waiting.load(Ordering::Relaxed), Ordering::Relaxed);
        let hang = partitions.observer.hang();
        match (&hang, was_hanging) {
            (Some(why), false) => {
                tracing::error!("{why}; waiting for it, unless other brokers can take over")
            }
            (None, true) => tracing::info!("the log directories respond again"),
            (Some(_), true) | (None, false) => {}
        }
        was_hanging = hang.is_some();
        let is_reported = was_hanging || handle.disk_hang().is_some();
        if std::mem::replace(&mut was_reported, is_reported) || is_reported {
            disk_monitor::tell(partitions, handle, shell);
        }
    }
}

/// Tests the disks while workers are stuck. They may be waiting for an operation that has no time limit, such as the opening of a log, and
/// a restart by the liveness probe would not help them either.
async fn watch_workers(partitions: &Partitions, shell: &Shell, are_waiting: &AtomicBool) {
    loop {
        sleep(HANG_CHECK).await;
        let are_stuck = !shell.health.works_within(HANG_CHECK).await;
        are_waiting.store(are_stuck && !partitions.observer.disks_respond().await, Ordering::Relaxed);
    }
}

/// Reacts to one stall after the other, until the process has to exit. Returns the reason.
async fn react(partitions: &Partitions, lifecycle: &Lifecycle, handle: &CoordinatorHandle) -> String {
    let mut stalls = partitions.observer.stalls();
    let (mut checks, mut has_resigned) = (RecentChecks::default(), false);
    loop {
        let stall = stalls.borrow_and_update().clone();
        if let Some(stall) = stall {
            let voters = handle.quorum().map(|quorum| quorum.voters);
            let takeover = takeover::assess(partitions, &stall.key, voters).await;
            let takeover = checks.add(takeover, Instant::now());
            if takeover != Takeover::Impossible && partitions.observer.hang().is_some() {
                if !resign(partitions, lifecycle).await {
                    tracing::warn!("the controller has not elected other leaders: waiting for the disk");
                    lifecycle.set_resigning(false);
                    checks.add(Takeover::Impossible, Instant::now());
                    has_resigned = false;
                } else if takeover == Takeover::Complete
                    && let Some(why) = partitions.observer.fence_hung(DISK_HANG_MAX, stall.awake_since)
                {
                    return why;
                } else if !std::mem::replace(&mut has_resigned, true) {
                    tracing::warn!(
                        "other brokers lead now; waiting for the disk, because some partitions may need this broker"
                    );
                }
            }
        } else if std::mem::take(&mut has_resigned) {
            lifecycle.set_resigning(false);
        }
        stalls.changed().await.expect("the observer has the sender");
    }
}

/// Makes the heartbeats request fencing, and returns whether the controller has fenced this broker in time.
async fn resign(partitions: &Partitions, lifecycle: &Lifecycle) -> bool {
    lifecycle.set_resigning(true);
    let me = BrokerId(partitions.config.node_id);
    // The metadata may not be applied while the disk hangs. The standing shows what the controller has responded.
    let is_fenced = || lifecycle.is_replaced() || partitions.image().broker(me).is_none_or(|own| own.fenced);
    let fenced = async {
        while !is_fenced() {
            sleep(FENCING_CHECK).await;
        }
    };
    timeout(FENCING_MAX, fenced).await.is_ok()
}

/// When the checks of other brokers have last shown less than a complete takeover.
#[derive(Default)]
struct RecentChecks {
    impossible_at: Option<Instant>,
    partial_at: Option<Instant>,
}

impl RecentChecks {
    /// Adds a result, and returns the weakest one of the last [`DISK_HANG_MAX`].
    fn add(&mut self, takeover: Takeover, now: Instant) -> Takeover {
        match takeover {
            Takeover::Impossible => self.impossible_at = Some(now),
            Takeover::Partial => self.partial_at = Some(now),
            Takeover::Complete => {}
        }
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now.duration_since(at) < DISK_HANG_MAX);
        if is_recent(self.impossible_at) {
            Takeover::Impossible
        } else if is_recent(self.partial_at) {
            Takeover::Partial
        } else {
            Takeover::Complete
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_gets_more_time_when_storage_returns_to_the_others_first() {
        use Takeover::{Complete, Impossible, Partial};
        let (began, mut checks) = (Instant::now(), RecentChecks::default());
        let mut add = |(seconds, takeover)| checks.add(takeover, began + Duration::from_secs(seconds));
        assert_eq!(add((0, Complete)), Complete);
        let results = [(15, Impossible), (18, Partial), (24, Complete), (25, Complete), (28, Complete)];
        assert_eq!(results.map(add), [Impossible, Impossible, Impossible, Partial, Complete]);
    }

    #[test]
    fn time_in_which_the_process_stood_still_does_not_count() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut detector = StallDetector::new(began);
        assert_eq!([1, 2, 4].map(|seconds| detector.running_since(at(seconds))), [began; 3]);
        assert_eq!([19, 20, 22].map(|seconds| detector.running_since(at(seconds))), [at(19); 3]);
    }
}
