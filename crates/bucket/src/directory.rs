//! A place in the file system. `object_store` has one, too, but its files can be read by everybody, it needs hard links, and its listings
//! fail for a stray file with an odd name.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::text::printable;
use ottla_tier::StoreError;
use tokio::sync::{Semaphore, oneshot};

use crate::files::{self, parent};
use crate::place::{Entry, Flaw, MISSING, Purpose};

/// Of a broker's request, the wait for a thread included.
const TIME_MAX: Duration = Duration::from_secs(30);
/// A broker's requests at a time, and so the threads that a file system that hangs can keep.
const THREADS_MAX: usize = 32;
/// Files that one request deletes, so that each has the time for them.
const DELETIONS_MAX: usize = 256;

#[derive(Clone)]
pub(crate) struct Directory {
    root: Arc<Root>,
    /// `None` waits for as long as it takes.
    threads: Option<Arc<Semaphore>>,
}

/// What has been seen of the root tells a file system that is no longer mounted from one without files.
struct Root {
    path: PathBuf,
    has_existed: AtomicBool,
    was_mounted: AtomicBool,
}

/// For backups.
impl Directory {
    pub(crate) fn new(root: &str, purpose: Purpose) -> Self {
        Self {
            root: Arc::new(Root { path: root.into(), has_existed: false.into(), was_mounted: false.into() }),
            threads: (purpose == Purpose::Tiering).then(|| Arc::new(Semaphore::new(THREADS_MAX))),
        }
    }

    pub(crate) async fn entries(&self, directory: &str) -> Result<Vec<Entry>, String> {
        let listed = self.run(directory, |_, path| files::entries(path)).await;
        listed.map_err(|error| self.refused("read", directory, &error))
    }

    pub(crate) async fn load(&self, name: &str, bytes_max: u64) -> Result<Bytes, Flaw> {
        let read = self.run(name, move |_, path| files::read(path, bytes_max));
        read.await.unwrap_or_else(|error| match error.kind() {
            ErrorKind::NotFound => Err(MISSING.to_owned()),
            _ => Err(format!("cannot be read: {error}")),
        })
    }

    pub(crate) async fn save(&self, name: &str, contents: Bytes) -> Result<(), String> {
        let written = self.run(name, move |_, path| {
            files::write(path, &contents, || files::create_directory(parent(path)))
        });
        written.await.map_err(|error| self.refused("write", name, &error))
    }

    pub(crate) async fn mark(&self, name: &str) -> Result<bool, String> {
        self.run(name, |_, path| files::mark(path)).await.map_err(|error| self.refused("write", name, &error))
    }
}

/// For tiered storage, which acts on what is absent: that counts only while the root is there.
impl Directory {
    pub(crate) async fn read(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        self.read_with(name, move |path| files::read(path, bytes_max)?.map_err(io::Error::other)).await
    }

    pub(crate) async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.read_with(name, |path| files::read_range(path, range)).await
    }

    pub(crate) async fn write(&self, name: &str, contents: Bytes) -> Result<(), StoreError> {
        let written = self.request("write", name, move |root, path| {
            if !root.has_existed.load(Ordering::Relaxed) {
                files::create_directory(&root.path)?;
            }
            files::write(path, &contents, || {
                root.check().and_then(|()| files::create_directory(parent(path)))
            })?;
            // Whoever has created these directories may not have synced their names yet.
            let mut above = path.ancestors().skip(2).take_while(|above| above.starts_with(&root.path));
            above.try_for_each(files::sync_directory)
        });
        written.await
    }

    pub(crate) async fn names(
        &self,
        directory: &str,
        of_directories: bool,
    ) -> Result<Vec<String>, StoreError> {
        let listed = self.request("list", directory, move |root, path| {
            let names = files::names(path, of_directories);
            root.check().and(names)
        });
        listed.await
    }

    pub(crate) async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        for names in names.chunks(DELETIONS_MAX) {
            names.iter().try_for_each(|name| require_inside(name))?;
            let paths = Vec::from_iter(names.iter().map(|name| self.root.path.join(name)));
            let directory = names[0].rsplit_once('/').map_or("", |(directory, _)| directory);
            let deleted = self.request("delete in", directory, move |root, _| {
                root.check().and_then(|()| files::delete(&root.path, &paths))
            });
            deleted.await?;
        }
        Ok(())
    }

    async fn read_with(
        &self,
        name: &str,
        read: impl FnOnce(&Path) -> io::Result<Bytes> + Send + 'static,
    ) -> Result<Bytes, StoreError> {
        let found = self.request("read", name, |root, path| match read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => root.check().map(|()| None),
            read => read.map(Some),
        });
        found.await?.ok_or(StoreError::NotFound)
    }

    async fn request<T: Send + 'static>(
        &self,
        verb: &str,
        name: &str,
        work: impl FnOnce(&Root, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        require_inside(name)?;
        self.run(name, work).await.map_err(|error| StoreError::Failed(self.refused(verb, name, &error)))
    }
}

impl Directory {
    /// Runs blocking work on a path, within the limits on threads and time.
    pub(crate) async fn with_path<T: Send + 'static>(
        &self,
        verb: &str,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        self.run(name, |_, path| work(path)).await.map_err(|error| self.refused(verb, name, &error))
    }

    async fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Root, &Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (root, path) = (Arc::clone(&self.root), self.root.path.join(name));
        let work = move || work(&root, &path);
        let Some(threads) = &self.threads else { return tokio::task::spawn_blocking(work).await? };
        // Not the runtime's threads: the logs need those, and the end of the process would wait for one that hangs.
        let done = async {
            let permit = Arc::clone(threads).acquire_owned().await.map_err(io::Error::other)?;
            let (sender, receiver) = oneshot::channel();
            std::thread::Builder::new().name("bucket".to_owned()).spawn(move || {
                // Nobody listens after the deadline.
                drop(sender.send(work()));
                drop(permit);
            })?;
            receiver.await.map_err(io::Error::other)?
        };
        let silent = |_| io::Error::new(ErrorKind::TimedOut, format!("no answer within {TIME_MAX:?}"));
        tokio::time::timeout(TIME_MAX, done).await.map_err(silent)?
    }

    fn refused(&self, verb: &str, name: &str, error: &io::Error) -> String {
        let path = self.root.path.join(name);
        format!("cannot {verb} {}: {error}", printable(&path.to_string_lossy()))
    }
}

impl Root {
    /// Its error is never of the kind `NotFound`.
    fn check(&self) -> io::Result<()> {
        let gone = |what: &str| {
            let path = self.path.to_string_lossy();
            io::Error::other(format!("{} {what}; is its file system mounted?", printable(&path)))
        };
        let is_mounted = is_mount_point(&self.path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => gone("does not exist"),
            _ => error,
        })?;
        self.has_existed.store(true, Ordering::Relaxed);
        if self.was_mounted.fetch_or(is_mounted, Ordering::Relaxed) && !is_mounted {
            return Err(gone("was a mount point, and is none now"));
        }
        Ok(())
    }
}

#[cfg(unix)]
fn is_mount_point(path: &Path) -> io::Result<bool> {
    use std::os::unix::fs::MetadataExt as _;
    Ok(path.metadata()?.dev() != path.join("..").metadata()?.dev())
}

#[cfg(not(unix))]
fn is_mount_point(path: &Path) -> io::Result<bool> {
    path.metadata().map(|_| false)
}

/// A part of each name is the id of a cluster, which users choose.
fn require_inside(name: &str) -> Result<(), StoreError> {
    if Path::new(name).components().all(|part| matches!(part, Component::Normal(_))) {
        return Ok(());
    }
    Err(StoreError::Failed(format!("{} is no name within the place", printable(name))))
}

#[cfg(test)]
mod tests {
    use std::sync::RwLock;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn a_file_system_that_hangs_keeps_few_threads_and_no_request() {
        let directory = Directory::new("/", Purpose::Tiering);
        let gate = Arc::new(RwLock::new(()));
        let (opening, opened) = std::sync::mpsc::channel::<()>();
        let (closing, closed) = oneshot::channel();
        let keeper = std::thread::spawn({
            let gate = Arc::clone(&gate);
            move || {
                let _closed = gate.write().unwrap();
                closing.send(()).unwrap();
                opened.recv().unwrap();
            }
        });
        closed.await.unwrap();
        tokio::time::pause();
        let began = tokio::time::Instant::now();
        let requests = (0..2 * THREADS_MAX).map(|_| {
            let gate = Arc::clone(&gate);
            directory.run("", move |_, _| Ok(gate.read().is_ok()))
        });
        for outcome in join_all(requests).await {
            assert_eq!(outcome.unwrap_err().kind(), ErrorKind::TimedOut);
        }
        assert_eq!((began.elapsed().as_secs(), Arc::strong_count(&gate)), (30, 2 + THREADS_MAX));
        tokio::time::resume();
        opening.send(()).unwrap();
        keeper.join().unwrap();
        directory.run("", |_, _| Ok(())).await.unwrap();
    }

    #[tokio::test]
    async fn what_an_unmounted_file_system_leaves_is_neither_read_nor_written() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::new(root.path().to_str().unwrap(), Purpose::Tiering);
        directory.root.was_mounted.store(true, Ordering::Relaxed);
        for outcome in
            [directory.names("d", false).await.map(drop), directory.write("d/a", Bytes::new()).await]
        {
            assert!(outcome.unwrap_err().to_string().contains("was a mount point"));
        }
        assert_eq!(root.path().read_dir().unwrap().count(), 0);
    }
}
