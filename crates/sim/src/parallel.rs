//! Runs seeds on several cores. Each seed stays on one thread, so its trace does not depend on their number.

use std::ops::ControlFlow;
use std::sync::Mutex;

/// Calls `run` with the seeds in their order, `jobs` at a time. After a break, only the seeds that have begun are finished.
pub fn for_each_seed(
    seeds: impl Iterator<Item = u64> + Send,
    jobs: usize,
    run: impl Fn(u64) -> ControlFlow<()> + Sync,
) {
    let waiting = Mutex::new(Some(seeds));
    let lock = || waiting.lock().expect("no panic under this lock");
    let next = || lock().as_mut()?.next();
    let work = || {
        if std::iter::from_fn(next).try_for_each(&run).is_break() {
            *lock() = None;
        }
    };
    // This thread runs seeds, too: allocating memory is cheaper while it is the only one.
    std::thread::scope(|scope| {
        (1..jobs).for_each(|_| drop(scope.spawn(work)));
        work();
    });
}
