//! A place as the store of tiered storage.

use std::ops::Range;

use bytes::Bytes;
use object_store::path::Path;
use ottla_protocol::text::printable;
use ottla_tier::{Store, StoreError};

use crate::cloud::BucketError;
use crate::place::{Kind, Place};

const PROBE: &[u8] = b"Ottla tries whether it can use this place, and deletes this file again.\n";

impl Store for Place {
    async fn read(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        match &self.kind {
            Kind::Directory(store) => store.read(name, bytes_max).await,
            Kind::Bucket(store) => {
                store.read(name, bytes_max).await.map_err(|error| self.unread(name, &error))
            }
        }
    }

    async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        match &self.kind {
            Kind::Directory(store) => store.read_range(name, range).await,
            Kind::Bucket(store) => {
                store.read_range(name, range).await.map_err(|error| self.unread(name, &error))
            }
        }
    }

    async fn write(&self, name: &str, contents: Bytes) -> Result<(), StoreError> {
        match &self.kind {
            Kind::Directory(store) => store.write(name, contents).await,
            Kind::Bucket(store) => {
                store.write(name, contents).await.map_err(|error| self.failed("write", name, &error))
            }
        }
    }

    async fn files(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        match &self.kind {
            Kind::Directory(store) => store.names(directory, false).await,
            Kind::Bucket(store) => {
                let listed =
                    store.list(directory).await.map_err(|error| self.failed("list", directory, &error))?;
                Ok(bare(listed.objects.iter().map(|object| &object.location)))
            }
        }
    }

    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        match &self.kind {
            Kind::Directory(store) => store.names(directory, true).await,
            Kind::Bucket(store) => {
                let listed =
                    store.list(directory).await.map_err(|error| self.failed("list", directory, &error))?;
                Ok(bare(listed.directories.iter()))
            }
        }
    }

    async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        match &self.kind {
            Kind::Directory(store) => store.delete(names).await,
            Kind::Bucket(store) => {
                store.delete(names).await.map_err(|error| self.failed("delete in", "", &error))
            }
        }
    }
}

impl Place {
    /// Tries each kind of request that tiered storage needs, on a file in `directory`. Who may probe at the same time needs another
    /// `name_part`. The first write creates a place that is a directory.
    pub async fn probe(&self, directory: &str, name_part: &str) -> Result<(), String> {
        let bare = format!("probe-{name_part}");
        let name = if directory.is_empty() { bare.clone() } else { format!("{directory}/{bare}") };
        self.write(&name, Bytes::from_static(PROBE)).await.map_err(|error| error.to_string())?;
        let checked = async {
            match self.read_range(&name, 6..11).await {
                Ok(read) if read == PROBE[6..11] => {}
                Ok(_) => return Err(format!("{self} gives other bytes than were written")),
                Err(StoreError::NotFound) => {
                    return Err(format!("{self} does not have a file that was just written"));
                }
                Err(StoreError::Failed(why)) => return Err(why),
            }
            if !self.files(directory).await.map_err(|error| error.to_string())?.contains(&bare) {
                let why = format!("{self} does not list a file that was just written");
                return Err(match &self.kind {
                    Kind::Directory(_) => why,
                    Kind::Bucket(bucket) => format!("{why}; {}", bucket.service.endpoint_hint()),
                });
            }
            Ok(())
        };
        let checked = checked.await;
        checked.and(self.delete(&[name]).await.map_err(|error| error.to_string()))
    }

    fn unread(&self, name: &str, error: &BucketError) -> StoreError {
        match error {
            BucketError::NotFound => StoreError::NotFound,
            _ => self.failed("read", name, error),
        }
    }

    fn failed(&self, verb: &str, name: &str, error: &BucketError) -> StoreError {
        let place = self.to_string();
        StoreError::Failed(format!(
            "cannot {verb} {}/{}: {error}",
            place.trim_end_matches('/'),
            printable(name)
        ))
    }
}

fn bare<'a>(paths: impl Iterator<Item = &'a Path>) -> Vec<String> {
    paths.filter_map(Path::filename).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Purpose;
    use crate::cloud::server::Server;

    fn in_directory(path: &std::path::Path) -> Place {
        Place::parse(&format!("file://{}/", path.display())).unwrap()
    }

    fn in_bucket(server: &Server, text: &str) -> Place {
        Place::new(text, Purpose::Tiering, server.variables("").into_iter()).unwrap()
    }

    fn names(words: &str) -> Vec<String> {
        words.split_whitespace().map(str::to_owned).collect()
    }

    fn sorted(listed: Result<Vec<String>, StoreError>) -> String {
        let mut listed = listed.unwrap();
        listed.sort();
        listed.join(" ")
    }

    fn why<T: std::fmt::Debug>(outcome: Result<T, StoreError>) -> String {
        let Err(StoreError::Failed(why)) = outcome else { panic!("{outcome:?}") };
        why
    }

    #[tokio::test]
    async fn directories_and_buckets_are_the_same_store() {
        let (root, server) = (tempfile::tempdir().unwrap(), Server::start(None).await);
        for place in [
            in_directory(&root.path().join("new")),
            in_bucket(&server, "s3://b/p/"),
            in_bucket(&server, "s3://b"),
            in_bucket(&server, "gs://b/g ä"),
            in_bucket(&server, "az://b/a ä"),
            in_bucket(&server, "az://b"),
        ] {
            place.probe("c", "1").await.unwrap();
            for name in ["c/t/0/a", "c/t/0/a", "c/t/0/b", "c/t/1/a", "c/t/about", "c/t2/a"] {
                place.write(name, Bytes::from_static(b"0123456789")).await.unwrap();
            }
            assert_eq!(place.read("c/t/0/a", 10).await.unwrap(), "0123456789");
            assert!(why(place.read("c/t/0/a", 9).await).contains("10 bytes"));
            for (range, expected) in [(2..5, "234"), (8..99, "89"), (10..11, ""), (3..3, "")] {
                assert_eq!(place.read_range("c/t/0/a", range).await.unwrap(), expected);
            }
            assert_eq!(place.read("c/t/0/c", 9).await, Err(StoreError::NotFound));
            assert_eq!(place.read_range("c/u/0/a", 0..1).await, Err(StoreError::NotFound));
            for (directory, files, directories) in [
                ("", "", "c"),
                ("c", "", "t t2"),
                ("c/t", "about", "0 1"),
                ("c/t/0", "a b", ""),
                ("d", "", ""),
            ] {
                assert_eq!(sorted(place.files(directory).await), files, "{place} {directory}");
                assert_eq!(sorted(place.directories(directory).await), directories, "{place} {directory}");
            }
            place.delete(&[]).await.unwrap();
            place.delete(&names("c/t/0/a c/t/1/a c/t/1/absent c/u/absent")).await.unwrap();
            assert_eq!(sorted(place.directories("c/t").await), "0");
            place.delete(&names("c/t/0/b c/t/about c/t2/a")).await.unwrap();
            assert_eq!(sorted(place.directories("").await), "");
        }
    }

    #[tokio::test]
    async fn a_root_that_is_gone_is_not_empty_and_is_not_made_anew() {
        let above = tempfile::tempdir().unwrap();
        let root = above.path().join("root");
        let place = in_directory(&root);
        assert!(why(place.directories("").await).contains("does not exist"));
        place.probe("c", "1").await.unwrap();
        std::fs::remove_dir(&root).unwrap();
        for why in [
            why(place.files("c").await),
            why(place.read("c/a", 1).await),
            why(place.delete(&names("c/a")).await),
            place.probe("c", "1").await.unwrap_err(),
        ] {
            assert!(why.contains("is its file system mounted?"), "{why}");
        }
        assert!(why(place.write("../a", Bytes::new()).await).contains("no name within"));
        assert_eq!(above.path().read_dir().unwrap().count(), 0);
        std::fs::create_dir(&root).unwrap();
        place.probe("c", "1").await.unwrap();
    }

    #[tokio::test]
    async fn writes_get_through_beside_writes_of_the_same_name_and_removals_of_their_directories() {
        let root = tempfile::tempdir().unwrap();
        let place = &in_directory(root.path());
        let probes = |part: &'static str| async move {
            for _ in 0..20 {
                place.probe("c/t/0", part).await.unwrap();
            }
        };
        tokio::join!(probes("1"), probes("2"), probes("3"));
        let writes = (0..8).map(|byte| place.write("c/same", vec![byte; 1 << 16].into()));
        futures_util::future::try_join_all(writes).await.unwrap();
        let read = place.read("c/same", 1 << 16).await.unwrap();
        assert_eq!(read, vec![read[0]; 1 << 16]);
        assert_eq!(sorted(place.files("c").await), "same");
    }

    #[tokio::test]
    async fn only_an_absent_file_is_not_found() {
        let server = Server::start(None).await;
        let place = in_bucket(&server, "s3://b/p");
        server.fail("HTTP/1.1 404 X\r\n\r\n<Error><Code>NoSuchBucket</Code></Error>");
        assert_eq!(why(place.read("a", 1).await), "cannot read s3://b/p/a: there is no such bucket");
        for _ in 0..4 {
            server.fail("HTTP/1.1 404 X\r\n\r\n");
        }
        assert!(why(place.files("d").await).contains("404"));
    }

    #[tokio::test]
    async fn the_probe_fails_at_an_endpoint_that_includes_the_bucket() {
        let server = Server::start(None).await;
        let variables = server.variables(&format!("AWS_ENDPOINT_URL={}/b", server.url));
        let place = Place::new("s3://b/p", Purpose::Tiering, variables.into_iter()).unwrap();
        let why = place.probe("c", "1").await.unwrap_err();
        assert!(why.contains("check that AWS_ENDPOINT_URL"), "{why}");
    }

    #[tokio::test]
    async fn a_server_without_deletion_in_bulk_is_asked_for_each_object_from_then_on() {
        let server = Server::start(None).await;
        let place = in_bucket(&server, "s3://b/p");
        let methods = async |words: &str| {
            server.contents.lock().unwrap().objects.insert("p/a".to_owned(), Vec::new());
            place.delete(&names(words)).await.unwrap();
            assert!(server.contents.lock().unwrap().objects.is_empty());
            Vec::from_iter(server.heads().iter().filter_map(|head| head.split(' ').next())).join(" ")
        };
        assert_eq!(methods("a b").await, "POST");
        server.fail("HTTP/1.1 501 X\r\n\r\n<Error><Code>NotImplemented</Code></Error>");
        assert_eq!(methods("a b").await, "POST DELETE DELETE");
        assert_eq!(methods("a").await, "DELETE");
    }
}
