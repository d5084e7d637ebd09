//! Log directories and the logs in them.

pub mod directories;
pub(crate) mod hangs;
pub mod logs;
pub mod observer;
pub mod outbox;
mod pool;
pub mod slow;
pub mod syncs;

fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds a lock of the log directories")
}
