//! Threads that all run one function whenever they are woken. A thread is started when none is asleep, and sleeps without a timeout.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle, Thread};

use crate::disks::lock;

/// More than a committer has jobs.
const THREADS_MAX: usize = 64;

type Work = Box<dyn Fn(&Arc<Pool>) + Send + Sync>;

pub(super) struct Pool {
    name: &'static str,
    work: Work,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_wanted: bool,
    is_stopping: bool,
    threads: Vec<JoinHandle<()>>,
    /// The last one is woken first: it ran a moment ago, so that its processor is most likely still free.
    sleeping: Vec<Thread>,
}

impl Pool {
    /// Starts the first thread. Threads end only with [`Pool::stop`].
    pub(super) fn start(
        name: &'static str,
        work: impl Fn(&Arc<Pool>) + Send + Sync + 'static,
    ) -> io::Result<Arc<Self>> {
        let pool = Arc::new(Self { name, work: Box::new(work), state: Mutex::default() });
        pool.start_thread(&mut lock(&pool.state))?;
        Ok(pool)
    }

    fn start_thread(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        let (name, pool) = (format!("{}-{}", self.name, state.threads.len()), Arc::clone(self));
        state.threads.push(thread::Builder::new().name(name).spawn(move || pool.run())?);
        Ok(())
    }

    /// Has some thread run the function from its beginning. Never waits for that.
    pub(super) fn wake(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        state.is_wanted = true;
        if let Some(sleeper) = state.sleeping.pop() {
            drop(state);
            sleeper.unpark();
        } else if state.threads.len() < THREADS_MAX && !state.is_stopping {
            // Without it, the next thread that becomes free does the work.
            drop(self.start_thread(&mut state));
        }
    }

    fn run(self: &Arc<Self>) {
        let me = thread::current();
        let mut state = lock(&self.state);
        while state.is_wanted || !state.is_stopping {
            if std::mem::take(&mut state.is_wanted) {
                drop(state);
                // The panic has been logged, and ends the process if it has poisoned a lock.
                drop(catch_unwind(AssertUnwindSafe(|| (self.work)(self))));
            } else {
                state.sleeping.push(me.clone());
                drop(state);
                thread::park();
            }
            state = lock(&self.state);
            state.sleeping.retain(|sleeper| sleeper.id() != me.id());
        }
    }

    /// Ends the threads when they have done what was wanted. When called by one of them, it does not wait for that one.
    pub(super) fn stop(&self) {
        let mut state = lock(&self.state);
        state.is_stopping = true;
        state.sleeping.drain(..).for_each(|sleeper| sleeper.unpark());
        let threads = std::mem::take(&mut state.threads);
        drop(state);
        for thread in threads.into_iter().filter(|it| it.thread().id() != thread::current().id()) {
            thread.join().expect("it catches the panics of what it runs");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn a_blocked_thread_holds_up_no_other_and_a_panic_ends_none() {
        let (runs, meeting) = (Arc::new(AtomicUsize::new(0)), Arc::new(Barrier::new(4)));
        let (counted, met) = (runs.clone(), meeting.clone());
        let pool = Pool::start("test", move |pool| {
            let run = counted.fetch_add(1, Ordering::SeqCst);
            if run < 2 {
                pool.wake();
            }
            if run < 3 {
                met.wait();
                std::panic::resume_unwind(Box::new("planted"));
            }
        });
        let pool = pool.unwrap();
        pool.wake();
        meeting.wait();
        pool.wake();
        pool.stop();
        assert_eq!(runs.load(Ordering::SeqCst), 4);
    }
}
