//! Files that other programs read too, such as those of a table. Paths and keys are used exactly as they are
//! written, and new files in a directory that is shared through a group are accessible to that group.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use ottla_protocol::text::printable;

use crate::address::Address;
use crate::cloud::{Bucket, BucketError};
use crate::directory::Directory;
use crate::files;
use crate::place::{Entry, Kind, Place, PlaceError, Purpose};

/// The whole file system, or a whole bucket. Requests have the timeouts of [`Purpose::Tiering`].
#[derive(Clone)]
pub struct SharedPlace(Kind);

impl SharedPlace {
    /// Converts a location that a user has typed to an absolute URL, which is not percent-encoded.
    pub fn url(text: &str) -> Result<String, String> {
        let usage =
            "a location is a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";
        match Address::parse_with_usage(text, usage, true)? {
            Address::Bucket { service, name, prefix } => {
                let url = format!("{}{name}/{}", service.scheme(), prefix.trim_matches('/'));
                Ok(url.trim_end_matches('/').to_owned())
            }
            Address::Directory(path) => file_url(Path::new(&*path))
                .map_err(|error| format!("cannot use {}: {error}", printable(&path))),
        }
    }

    /// The file system, whose files are named by absolute paths.
    pub fn local() -> Self {
        Self(Kind::Directory(Directory::new("", Purpose::Tiering)))
    }

    /// A bucket such as `s3://BUCKET`, whose files are named by their keys. Sends no request.
    pub fn bucket(url: &str, variables: Vec<(String, String)>) -> Result<Self, String> {
        Ok(Self(Place::new(url, Purpose::Tiering, variables.into_iter())?.kind))
    }

    /// Reads a file or a part of it. Returns `None` if the file does not exist.
    pub async fn read(
        &self,
        path: &str,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Option<Bytes>, PlaceError> {
        match &self.0 {
            Kind::Directory(store) => {
                let read = store.with_path("read", path, move |path| {
                    let read = match range {
                        Some(range) => files::read_range(path, range),
                        None => files::read(path, bytes_max).and_then(|read| read.map_err(io::Error::other)),
                    };
                    match read {
                        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                        read => read.map(Some),
                    }
                });
                read.await.map_err(PlaceError::Directory)
            }
            Kind::Bucket(store) => {
                let object: Bucket = store.with_prefix(path)?;
                let read =
                    range.map_or_else(|| object.read("", bytes_max), |range| object.read_range("", range));
                match read.await {
                    Err(BucketError::NotFound) => Ok(None),
                    read => Ok(Some(read?)),
                }
            }
        }
    }

    /// Creates or replaces a file, atomically and durably.
    pub async fn write(&self, path: &str, contents: Bytes) -> Result<(), PlaceError> {
        match &self.0 {
            Kind::Directory(store) => {
                let written =
                    store.with_path("write", path, move |path| files::write_shared(path, &contents));
                written.await.map_err(PlaceError::Directory)
            }
            Kind::Bucket(store) => Ok(store.with_prefix(path)?.write("", contents).await?),
        }
    }

    /// Like `write`, but returns false if the file exists. After a lost response, it may be this call's file.
    pub async fn create(&self, path: &str, contents: Bytes) -> Result<bool, PlaceError> {
        match &self.0 {
            Kind::Directory(store) => {
                let created =
                    store.with_path("write", path, move |path| files::create_shared(path, &contents));
                created.await.map_err(PlaceError::Directory)
            }
            Kind::Bucket(store) => Ok(store.with_prefix(path)?.create("", contents).await?),
        }
    }

    /// The files directly in a directory, in any order.
    pub async fn entries(&self, directory: &str) -> Result<Vec<Entry>, PlaceError> {
        match &self.0 {
            Kind::Directory(store) => store.entries(directory).await.map_err(PlaceError::Directory),
            Kind::Bucket(store) => Ok(store.with_prefix(directory)?.list("").await?.entries()),
        }
    }

    /// Deletes files of one directory. A missing file is not an error.
    pub async fn delete(&self, directory: &str, names: &[String]) -> Result<(), PlaceError> {
        match &self.0 {
            Kind::Directory(store) => {
                let paths = Vec::from_iter(names.iter().map(|name| Path::new(directory).join(name)));
                let deleted =
                    store.with_path("delete in", directory, move |root| files::delete(root, &paths));
                deleted.await.map_err(PlaceError::Directory)
            }
            Kind::Bucket(store) => Ok(store.with_prefix(directory)?.delete(names).await?),
        }
    }
}

/// Resolves symbolic links as far as the path exists, so that each directory has one URL.
fn file_url(path: &Path) -> io::Result<String> {
    let mut resolved = PathBuf::new();
    for part in std::path::absolute(path)?.components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
        }
        if cfg!(unix) && resolved.is_symlink() {
            resolved = resolved.canonicalize()?;
        }
    }
    if resolved.is_file() {
        return Err(ErrorKind::NotADirectory.into());
    }
    let text = resolved.to_str().ok_or_else(|| io::Error::other("the path is not valid UTF-8"))?;
    let text = if cfg!(windows) { format!("/{}", text.replace('\\', "/")) } else { text.to_owned() };
    Ok(format!("file://{}", text.trim_end_matches('/')))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cloud::server::Server;

    #[tokio::test]
    async fn creation_never_replaces_a_file() {
        let (root, server) = (tempfile::tempdir().unwrap(), Server::start(None).await);
        let bucket = SharedPlace::bucket("s3://b", server.variables("")).unwrap();
        for (place, directory) in
            [(SharedPlace::local(), format!("{}/a~b", root.path().display())), (bucket, "a~b".to_owned())]
        {
            let path = format!("{directory}/v1");
            assert!(place.create(&path, "first".into()).await.unwrap());
            assert!(!place.create(&path, "second".into()).await.unwrap());
            assert_eq!(place.read(&path, None, 9).await.unwrap().unwrap(), "first");
            assert_eq!(place.read(&path, Some(1..3), 9).await.unwrap().unwrap(), "ir");
            assert_eq!(place.entries(&directory).await.unwrap().len(), 1);
            place.delete(&directory, &["v1".to_owned()]).await.unwrap();
            assert_eq!(place.read(&path, None, 9).await.unwrap(), None);
        }
        assert!(server.heads()[0].starts_with("PUT /b/a~b/v1 "));
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn only_the_group_of_a_shared_directory_can_read_new_files() {
        use std::os::unix::fs::PermissionsExt as _;
        for (existing, expected) in [(0o755, [0o700, 0o600]), (0o2750, [0o750, 0o640])] {
            let root = tempfile::tempdir().unwrap();
            std::fs::set_permissions(&root, std::fs::Permissions::from_mode(existing)).unwrap();
            SharedPlace::local()
                .write(&format!("{}/a/f", root.path().display()), Bytes::new())
                .await
                .unwrap();
            let mode = |name| root.path().join(name).metadata().unwrap().permissions().mode() & 0o777;
            assert_eq!(["a", "a/f"].map(mode), expected);
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_directory_has_one_url() {
        let root = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(root.path(), root.path().join("link")).unwrap();
        let url = |rest| SharedPlace::url(&format!("{}/{rest}", root.path().display())).unwrap();
        assert_eq!(url("link/new/../lake/"), url("lake"));
        assert_eq!(SharedPlace::url("s3://b/").unwrap(), "s3://b");
    }
}
