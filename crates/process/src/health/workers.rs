//! Checks whether the workers that serve clients make progress.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

/// A worker that is busy with one task for this long is stuck. While a disk is stalled, the liveness probe does not count that
/// as a failure.
const WORKER_BUSY_MAX: Duration = Duration::from_secs(30);

/// The threads of a runtime.
pub(super) struct Workers {
    runtime: Handle,
    /// Progress of each worker at the last query. Guards nothing else.
    progress: Mutex<Vec<Progress>>,
}

#[derive(Clone, Copy)]
struct Progress {
    /// How often it went to sleep or woke up, and how long it was busy before its current task.
    done: (u64, Duration),
    /// When this progress was first seen.
    since: Instant,
}

impl Progress {
    fn is_asleep(&self) -> bool {
        !self.done.0.is_multiple_of(2)
    }
}

impl Workers {
    pub(super) fn new(runtime: Handle) -> Self {
        Self { runtime, progress: Mutex::default() }
    }

    /// Whether a worker begins a new task within `limit`, and none is stuck. Cancel-safe.
    pub(super) async fn work_within(&self, limit: Duration) -> bool {
        // A cancelled task means that the process is about to end, which is no reason to kill it.
        if timeout(limit, self.runtime.spawn(async {})).await.is_err() {
            return false;
        }
        if self.has_stuck(Instant::now()) {
            // Perhaps the whole process was suspended, and has just resumed.
            sleep(limit).await;
            return !self.has_stuck(Instant::now());
        }
        true
    }

    /// Whether a worker has made no progress for long although it is not asleep. The others may be busy, but do make progress.
    fn has_stuck(&self, now: Instant) -> bool {
        let workers = self.runtime.metrics();
        let mut progress = self.progress.lock().expect("no panic while it is held");
        progress.resize(workers.num_workers(), Progress { done: (0, Duration::ZERO), since: now });
        for (worker, progress) in progress.iter_mut().enumerate() {
            let done = (workers.worker_park_unpark_count(worker), workers.worker_total_busy_duration(worker));
            if done != progress.done {
                *progress = Progress { done, since: now };
            }
        }
        progress
            .iter()
            .any(|worker| !worker.is_asleep() && now.duration_since(worker.since) >= WORKER_BUSY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_worker_that_is_stuck_is_noticed_though_others_work() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let workers = Workers::new(runtime.handle().clone());
        let ((enter, entered), (release, held)) = (mpsc::channel(), mpsc::channel::<()>());
        let stuck = runtime.spawn(async move {
            enter.send(()).unwrap();
            held.recv()
        });
        entered.recv().unwrap();
        let now = Instant::now();
        assert!(!workers.has_stuck(now));
        let later = now + WORKER_BUSY_MAX;
        assert!(workers.has_stuck(later));
        drop(release);
        assert!(runtime.block_on(stuck).unwrap().is_err());
        while workers.has_stuck(later) {
            std::thread::yield_now();
        }
    }
}
