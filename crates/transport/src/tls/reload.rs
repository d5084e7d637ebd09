//! Objects that are made from files, and made again when the files have changed.

use std::fs::Metadata;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Instant, SystemTime};

use tokio::task::JoinHandle;

use super::{TlsError, TlsOptions};
use crate::limits::{CERTIFICATES_NOTICE_INTERVAL, CERTIFICATES_PAUSE};

/// An object that is made from options, and kept up to date with their files.
#[derive(Debug)]
pub(super) struct Reloaded<T> {
    make: fn(&TlsOptions) -> Result<T, TlsError>,
    /// Never locked while files are read, or keys decrypted.
    state: Mutex<State<T>>,
    /// Locked by the thread that checks the files.
    looking: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct State<T> {
    options: TlsOptions,
    made: Arc<T>,
    /// The files' stamps at the last attempt, even if that failed. Empty if the files could not be read: when they become readable,
    /// their stamps are the same.
    stamps: Vec<Option<FileStamp>>,
    looked_at: Instant,
    /// When it was last logged that the files cannot be used; `None` while they can.
    told_at: Option<Instant>,
}

/// Distinguishes a file from its replacement: inode, size, and modification time with nanoseconds. A pipe has none, since it can be
/// read only once.
type FileStamp = (u64, u64, Option<SystemTime>);

fn stamps(files: &[PathBuf]) -> Vec<Option<FileStamp>> {
    let stamp = |path: &PathBuf| {
        let of = std::fs::metadata(path).ok().filter(Metadata::is_file)?;
        #[cfg(unix)]
        let inode = std::os::unix::fs::MetadataExt::ino(&of);
        // Stable Rust does not tell a file's index on Windows; the time of its creation comes closest.
        #[cfg(windows)]
        let inode = std::os::windows::fs::MetadataExt::creation_time(&of);
        Some((inode, of.len(), of.modified().ok()))
    };
    files.iter().map(stamp).collect()
}

impl<T> State<T> {
    fn new(options: TlsOptions, make: fn(&TlsOptions) -> Result<T, TlsError>) -> Result<State<T>, TlsError> {
        // Taken before the files are read, so that a change in between is noticed.
        let stamps = stamps(&options.files());
        let made = Arc::new(make(&options)?);
        Ok(State { options, made, stamps, looked_at: Instant::now(), told_at: None })
    }
}

impl<T: Send + Sync + 'static> Reloaded<T> {
    pub(super) fn new(
        options: TlsOptions,
        make: fn(&TlsOptions) -> Result<T, TlsError>,
    ) -> Result<Arc<Reloaded<T>>, TlsError> {
        let state = Mutex::new(State::new(options, make)?);
        Ok(Arc::new(Reloaded { make, state, looking: Arc::default() }))
    }

    /// Makes the object from other options from now on. False if the options are unchanged.
    ///
    /// # Errors
    /// It cannot be made from them; the old object stays.
    pub(super) fn change(&self, options: TlsOptions) -> Result<bool, TlsError> {
        if self.lock().options == options {
            return Ok(false);
        }
        let changed = State::new(options, self.make)?;
        *self.lock() = changed;
        Ok(true)
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().expect("no panic under this lock")
    }

    /// The object as made from the current files, which are checked from time to time. If they cannot be used, the old object stays.
    /// Decrypting a key may take long: the caller that starts the check waits for it, and others get the old object meanwhile.
    pub(super) async fn current(self: &Arc<Self>) -> Arc<T> {
        if let Some(looking) = self.look_aside() {
            // A panic of that thread has been reported already.
            looking.await.ok();
        }
        self.lock().made.clone()
    }

    /// Like [`Reloaded::current`], without waiting: a change is visible in a later call.
    pub(super) fn latest(self: &Arc<Self>) -> Arc<T> {
        drop(self.look_aside());
        self.lock().made.clone()
    }

    /// The files, if the latest attempt to use them has failed. Also starts a check, like [`Reloaded::latest`].
    #[cfg(feature = "server")]
    pub(super) fn unusable_files(self: &Arc<Self>) -> Option<Vec<PathBuf>> {
        drop(self.look_aside());
        let state = self.lock();
        state.told_at.map(|_| state.options.files())
    }

    /// Has a thread check the files, if this is due and no other thread does.
    fn look_aside(self: &Arc<Self>) -> Option<JoinHandle<()>> {
        let mut state = self.lock();
        if state.looked_at.elapsed() < CERTIFICATES_PAUSE {
            return None;
        }
        let looking = self.looking.clone().try_lock_owned().ok()?;
        state.looked_at = Instant::now();
        drop(state);
        let shared = self.clone();
        Some(tokio::task::spawn_blocking(move || {
            shared.look();
            drop(looking);
        }))
    }

    fn look(&self) {
        let (options, before, told_at) = {
            let state = self.lock();
            (state.options.clone(), state.stamps.clone(), state.told_at)
        };
        let files = options.files();
        let now = stamps(&files);
        // If so, the files are tried again, so that the error is logged again.
        let is_to_be_told = told_at.is_some_and(|at| at.elapsed() >= CERTIFICATES_NOTICE_INTERVAL);
        if now == before && !is_to_be_told {
            return;
        }
        let made = (self.make)(&options);
        let mut state = self.lock();
        if state.options != options {
            // Other options have been set meanwhile.
            return;
        }
        state.stamps = now;
        match made {
            Ok(made) => {
                state.made = Arc::new(made);
                state.told_at = None;
                tracing::info!(?files, "reloaded certificates that have changed");
            }
            // This has been logged already.
            Err(TlsError::Unreadable { .. }) if before.is_empty() && !is_to_be_told => state.stamps.clear(),
            Err(error) => {
                tracing::error!(%error, "cannot use certificates that have changed; the previous ones stay in use");
                state.told_at = Some(Instant::now());
                if matches!(error, TlsError::Unreadable { .. }) {
                    state.stamps.clear();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::tls::Store;

    /// In these tests, a file holds a number. While there is one beside it that is called `locked`, none can be read.
    fn number(options: &TlsOptions) -> Result<u32, TlsError> {
        let path = options.files().remove(0);
        if path.with_extension("locked").exists() {
            let error = Arc::new(std::io::ErrorKind::PermissionDenied.into());
            return Err(TlsError::Unreadable { path, error });
        }
        let text = std::fs::read_to_string(path).expect("the test has written it");
        text.parse().map_err(|_| TlsError::Options(text))
    }

    fn wait(reloaded: &Reloaded<u32>) {
        let mut state = reloaded.state.lock().unwrap();
        state.looked_at = state.looked_at.checked_sub(CERTIFICATES_PAUSE).unwrap();
    }

    #[tokio::test]
    async fn what_cannot_be_used_leaves_the_old_in_place() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        let options = TlsOptions { keys: Some(Store::file(&path)), ..TlsOptions::default() };
        std::fs::write(&path, "1").unwrap();
        let reloaded = Reloaded::new(options, number).unwrap();
        for (text, expected) in [("one", 1), ("22", 22), ("", 22), ("333", 333)] {
            let before = *reloaded.current().await;
            std::fs::write(&path, text).unwrap();
            assert_eq!(*reloaded.current().await, before, "it was checked a moment ago");
            wait(&reloaded);
            assert_eq!(*reloaded.current().await, expected, "{text}");
        }
    }

    #[tokio::test]
    async fn other_options_count_at_once_if_they_make_something() {
        let directory = tempfile::tempdir().unwrap();
        let of = |name: &str, text: &str| {
            let path = directory.path().join(name);
            std::fs::write(&path, text).unwrap();
            TlsOptions { keys: Some(Store::file(&path)), ..TlsOptions::default() }
        };
        let reloaded = Reloaded::new(of("old", "1"), number).unwrap();
        assert!(reloaded.change(of("broken", "two")).is_err());
        assert_eq!(*reloaded.current().await, 1);
        assert!(reloaded.change(of("new", "22")).unwrap());
        assert_eq!(*reloaded.current().await, 22);
        assert!(!reloaded.change(of("new", "333")).unwrap(), "the same file, which is looked at in its time");
        wait(&reloaded);
        assert_eq!(*reloaded.current().await, 333);
    }

    #[tokio::test]
    async fn nobody_waits_but_who_has_the_files_looked_at() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        let options = TlsOptions { keys: Some(Store::file(&path)), ..TlsOptions::default() };
        std::fs::write(&path, "1").unwrap();
        let reloaded = Reloaded::new(options, number).unwrap();
        std::fs::remove_file(&path).unwrap();
        // Reading it blocks until somebody writes.
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        wait(&reloaded);
        let meanwhile = async {
            wait(&reloaded);
            assert_eq!((*reloaded.current().await, *reloaded.latest()), (1, 1));
            std::fs::write(&path, "22").unwrap();
        };
        let (made, ()) = tokio::join!(biased; reloaded.current(), meanwhile);
        assert_eq!(*made, 22);
    }

    #[tokio::test]
    async fn what_cannot_be_used_is_told_every_day() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        let options = TlsOptions { keys: Some(Store::file(&path)), ..TlsOptions::default() };
        std::fs::write(&path, "1").unwrap();
        let reloaded = Reloaded::new(options, number).unwrap();
        let told_at = || reloaded.state.lock().unwrap().told_at;
        // An unreadable file is tried each time; an unusable one only after a change.
        for ending in ["locked", "other"] {
            std::fs::write(path.with_extension(ending), "").unwrap();
            std::fs::write(&path, "two").unwrap();
            wait(&reloaded);
            reloaded.current().await;
            let first = told_at().unwrap();
            wait(&reloaded);
            reloaded.current().await;
            assert_eq!(told_at(), Some(first), "it was logged a moment ago");
            let yesterday = first.checked_sub(CERTIFICATES_NOTICE_INTERVAL).unwrap();
            reloaded.state.lock().unwrap().told_at = Some(yesterday);
            wait(&reloaded);
            reloaded.current().await;
            assert!(told_at() > Some(first), "{ending}");
            std::fs::remove_file(path.with_extension(ending)).unwrap();
        }
        std::fs::write(&path, "22").unwrap();
        wait(&reloaded);
        assert_eq!(*reloaded.current().await, 22);
        assert_eq!(told_at(), None);
    }

    #[tokio::test]
    async fn what_cannot_be_read_yet_is_tried_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        let lock = path.with_extension("locked");
        let options = TlsOptions { keys: Some(Store::file(&path)), ..TlsOptions::default() };
        std::fs::write(&path, "1").unwrap();
        let reloaded = Reloaded::new(options, number).unwrap();
        std::fs::write(&path, "22").unwrap();
        std::fs::write(&lock, "").unwrap();
        for _ in 0..2 {
            wait(&reloaded);
            assert_eq!(*reloaded.current().await, 1);
        }
        std::fs::remove_file(lock).unwrap();
        wait(&reloaded);
        assert_eq!(*reloaded.current().await, 22);
    }
}
