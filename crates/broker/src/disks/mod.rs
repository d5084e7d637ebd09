//! Log directories and the logs in them.

pub(crate) mod directories;
mod hangs;
pub(crate) mod logs;
pub(crate) mod observer;
pub(crate) mod outbox;
pub(crate) mod slow;
pub(crate) mod syncs;

fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds a lock of the log directories")
}
