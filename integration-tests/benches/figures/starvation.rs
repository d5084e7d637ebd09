//! Measures whether Kafka gets the CPU that it asks for, by the time that its threads spend in the kernel's run queues.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use ottla_integration_tests::kafka::Kafka;

/// With more waiting threads on average, Kafka lacks a whole core, and counts as starved.
pub const WAITING_THREADS_MAX: f64 = 1.0;

/// The nanoseconds that each thread has waited for a core, up to a moment.
pub struct Waits {
    at: Instant,
    threads: HashMap<PathBuf, u64>,
}

impl Waits {
    pub fn of(nodes: &[Kafka]) -> Waits {
        let tasks = |node: &Kafka| fs::read_dir(format!("/proc/{}/task", node.pid())).expect("Kafka runs");
        // A thread may end meanwhile.
        let waited = |task: fs::DirEntry| {
            let counters = fs::read_to_string(task.path().join("schedstat")).ok()?;
            Some((task.path(), counters.split(' ').nth(1)?.parse().ok()?))
        };
        let threads: HashMap<_, _> = nodes.iter().flat_map(tasks).flatten().filter_map(waited).collect();
        assert_eq!(threads.is_empty(), nodes.is_empty(), "the kernel has /proc/PID/schedstat");
        Waits { at: Instant::now(), threads }
    }

    /// How many threads have waited on average since then.
    pub fn threads_since(&self, earlier: &Waits) -> f64 {
        let before = |thread| earlier.threads.get(thread).copied().unwrap_or(0);
        let waited: u64 = self.threads.iter().map(|(thread, ns)| ns.saturating_sub(before(thread))).sum();
        waited as f64 / 1e9 / (self.at - earlier.at).as_secs_f64()
    }
}
