//! A store in memory, for tests and the simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use crate::store::{Store, StoreError};

/// Clones share their files. Only the methods of [`Store`] count as requests.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<String, Bytes>,
    requests: u64,
}

impl MemoryStore {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn requests(&self) -> u64 {
        self.state().requests
    }

    /// The full names of all files, sorted.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.state().files.keys().cloned().collect()
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<Bytes> {
        self.state().files.get(name).cloned()
    }

    pub fn put(&self, name: &str, contents: Bytes) {
        self.state().files.insert(name.to_owned(), contents);
    }

    pub fn remove(&self, name: &str) -> Option<Bytes> {
        self.state().files.remove(name)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn request(&self) -> MutexGuard<'_, State> {
        let mut state = self.state();
        state.requests += 1;
        state
    }

    /// What `pick` makes of the names below `directory`, each once.
    fn list(&self, directory: &str, pick: impl Fn(&str) -> Option<&str>) -> Vec<String> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let state = self.request();
        let below = state.files.range(prefix.clone()..).map_while(|(name, _)| name.strip_prefix(&prefix));
        below.filter_map(pick).collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect()
    }
}

impl Store for MemoryStore {
    async fn read(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        let file = self.request().files.get(name).cloned().ok_or(StoreError::NotFound)?;
        if file.len() as u64 > bytes_max {
            return Err(StoreError::Failed(format!("{name} has more than {bytes_max} bytes")));
        }
        Ok(file)
    }

    async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let file = self.request().files.get(name).cloned().ok_or(StoreError::NotFound)?;
        let end = range.end.min(file.len() as u64);
        Ok(file.slice(range.start.min(end) as usize..end as usize))
    }

    async fn write(&self, name: &str, contents: Bytes) -> Result<(), StoreError> {
        self.request().files.insert(name.to_owned(), contents);
        Ok(())
    }

    async fn files(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.list(directory, |rest| (!rest.contains('/')).then_some(rest)))
    }

    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.list(directory, |rest| Some(rest.split_once('/')?.0)))
    }

    async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let mut state = self.request();
        for name in names {
            state.files.remove(name);
        }
        Ok(())
    }
}

/// The result of work on a [`MemoryStore`], without a runtime.
///
/// # Panics
/// If the work waits for something.
pub fn at_once<T>(work: impl Future<Output = T>) -> T {
    match pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("a store in memory makes nobody wait"),
    }
}
