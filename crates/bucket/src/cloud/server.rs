//! A bucket on loopback, which answers as S3, Google or Azure does, by the request.
//! The tests of `ottla-copy` include this file, so it imports nothing of this crate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};

pub(super) const KEYS: &str =
    "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=hunter2 AWS_ENDPOINT_URL=http://127.0.0.1:1";

const MODIFIED: &str = "Sat, 31 Jan 2026 12:00:00 GMT";

pub(super) fn environment(words: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = words.split(' ').filter_map(|word| word.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// Sent instead of an answer. After the empty one and one that ends in `...` the connection stays open.
type Fault = &'static str;

#[derive(Default)]
pub(crate) struct Contents {
    pub objects: BTreeMap<String, Vec<u8>>,
    pub archived: BTreeSet<String>,
    pub ignores_conditions: bool,
    faults: VecDeque<Fault>,
    /// Of all requests. A form is added to its head.
    heads: Vec<String>,
}

/// Serves the bucket `b`, also when it is asked as a proxy.
pub(crate) struct Server {
    pub contents: Arc<Mutex<Contents>>,
    pub url: String,
    task: JoinHandle<()>,
}

impl Server {
    pub(crate) async fn start(tls: Option<tokio_rustls::TlsAcceptor>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url =
            format!("{}://{}", if tls.is_some() { "https" } else { "http" }, listener.local_addr().unwrap());
        let contents = Arc::<Mutex<Contents>>::default();
        let shared = contents.clone();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (contents, tls) = (shared.clone(), tls.clone());
                connections.spawn(async move {
                    match tls {
                        Some(tls) => serve(tls.accept(stream).await?, &contents).await,
                        None => serve(stream, &contents).await,
                    }
                });
            }
        });
        Server { contents, url, task }
    }

    pub(crate) fn variables(&self, more: &str) -> Vec<(String, String)> {
        environment(&format!(
            "{KEYS} {} GOOGLE_OAUTH_ACCESS_TOKEN=hunter2 AZURE_STORAGE_KEY=hunter22 {more}",
            self.endpoints()
        ))
        .collect()
    }

    /// The variables that lead each service here.
    pub(crate) fn endpoints(&self) -> String {
        let url = &self.url;
        format!(
            "AWS_ENDPOINT_URL={url} GOOGLE_BASE_URL={url} AZURE_STORAGE_ENDPOINT={url} AZURE_STORAGE_ACCOUNT=a"
        )
    }

    pub(crate) fn fail(&self, fault: Fault) {
        self.contents.lock().unwrap().faults.push_back(fault);
    }

    pub(crate) fn heads(&self) -> Vec<String> {
        std::mem::take(&mut self.contents.lock().unwrap().heads)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    contents: &Mutex<Contents>,
) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await?;
    let response = contents.lock().unwrap().respond(head, body);
    stream.write_all(&response).await?;
    stream.flush().await?;
    if response.is_empty() || response.ends_with(b"...") {
        std::future::pending::<()>().await;
    }
    stream.shutdown().await
}

impl Contents {
    fn respond(&mut self, head: String, body: Vec<u8>) -> Vec<u8> {
        let form = if head.contains("x-www-form-urlencoded") { &body[..] } else { &[] };
        self.heads.push(format!("{head}{}", String::from_utf8_lossy(form)));
        if let Some(fault) = self.faults.pop_front() {
            return fault.into();
        }
        let target = head.split(' ').nth(1).unwrap();
        let url = reqwest::Url::parse("http://127.0.0.1").unwrap().join(target).unwrap();
        let key = key_of(url.path());
        let is_azure = head.contains("x-ms-version");
        let is_conditional =
            head.contains("if-none-match: *") || head.contains("x-goog-if-generation-match: 0");
        let query: BTreeMap<_, _> = url.query_pairs().into_owned().collect();
        let error = |code: &str| format!("<Error><Code>{code}</Code></Error>").into_bytes();
        let range = head.lines().find_map(|line| line.strip_prefix("range: bytes=")?.split_once('-'));
        let mut more = String::new();
        let (status, body) = match (head.starts_with("PUT"), self.objects.get(&key)) {
            _ if query.contains_key("list-type") && url.path() != "/b" => (404, error("NoSuchKey")),
            _ if query.contains_key("list-type") || query.get("comp").is_some_and(|it| it == "list") => {
                let after = query.get("continuation-token").or(query.get("marker"));
                (200, self.page(query.get("prefix").map_or("", String::as_str), after, is_azure))
            }
            _ if is_azure && head.starts_with("POST") => {
                more = "content-type: multipart/mixed; boundary=part\r\n".to_owned();
                (202, self.delete_batch(&String::from_utf8(body).unwrap()))
            }
            _ if head.starts_with("POST") => {
                for key in String::from_utf8(body).unwrap().split("<Key>").skip(1) {
                    self.objects.remove(key.split('<').next().unwrap());
                }
                (200, b"<DeleteResult><Deleted><Key>k</Key></Deleted></DeleteResult>".to_vec())
            }
            // As Google's does.
            _ if head.starts_with("DELETE") => match self.objects.remove(&key) {
                Some(_) => (204, Vec::new()),
                None => (404, error("NoSuchKey")),
            },
            (true, Some(_)) if is_conditional && !self.ignores_conditions => {
                if is_azure {
                    (409, error("BlobAlreadyExists"))
                } else {
                    (412, error("PreconditionFailed"))
                }
            }
            (true, _) => {
                self.objects.insert(key, body);
                (200, Vec::new())
            }
            (false, _) if self.archived.contains(&key) => {
                if is_azure {
                    (409, error("BlobArchived"))
                } else {
                    (403, error("InvalidObjectState"))
                }
            }
            (false, Some(object)) => {
                match range.map(|(first, last)| (first.parse().unwrap(), last.parse::<usize>().unwrap())) {
                    None => (200, object.clone()),
                    Some((first, _)) if first >= object.len() => (416, error("InvalidRange")),
                    Some((first, last)) => {
                        let last = last.min(object.len() - 1);
                        more = format!("content-range: bytes {first}-{last}/{}\r\n", object.len());
                        (206, object[first..=last].to_vec())
                    }
                }
            }
            (false, None) => (404, error(if is_azure { "BlobNotFound" } else { "NoSuchKey" })),
        };
        let head = format!(
            "HTTP/1.1 {status} X\r\nconnection: close\r\n{more}etag: \"1\"\r\nlast-modified: {MODIFIED}\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        [head.into_bytes(), body].concat()
    }

    fn delete_batch(&mut self, requests: &str) -> Vec<u8> {
        let paths =
            requests.lines().filter_map(|line| line.strip_prefix("DELETE ")?.split([' ', '?']).next());
        let parts = paths.enumerate().map(|(index, path)| {
            let status = if self.objects.remove(&key_of(path)).is_some() { 202 } else { 404 };
            format!("--part\r\nContent-ID: {index}\r\n\r\nHTTP/1.1 {status} X\r\n\r\n")
        });
        parts.chain(["--part--".to_owned()]).collect::<String>().into_bytes()
    }

    /// Has one object or directory.
    fn page(&self, prefix: &str, after: Option<&String>, is_azure: bool) -> Vec<u8> {
        let found = self.objects.iter().find(|(key, _)| key.starts_with(prefix) && Some(*key) > after);
        let entry = found.map(|(key, object)| {
            let directory = key[prefix.len()..].split_once('/').map(|(name, _)| format!("{prefix}{name}/"));
            let (next, size) = (directory.as_ref().map_or(key.clone(), |name| format!("{name}~")), object.len());
            let entry = match (directory, is_azure) {
                (Some(name), false) => format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
                (Some(name), true) => format!("<BlobPrefix><Name>{name}</Name></BlobPrefix>"),
                (None, false) => format!(
                    "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2026-01-31T12:00:00Z</LastModified></Contents>"
                ),
                (None, true) => format!(
                    "<Blob><Name>{key}</Name><Properties><Last-Modified>{MODIFIED}</Last-Modified>\
                     <Content-Length>{size}</Content-Length><Content-Type>a/b</Content-Type></Properties></Blob>"
                ),
            };
            (entry, next)
        });
        let (entry, next) = entry.unwrap_or_default();
        let page = if is_azure {
            format!(
                "<EnumerationResults><Blobs>{entry}</Blobs><NextMarker>{next}</NextMarker></EnumerationResults>"
            )
        } else {
            format!(
                "<ListBucketResult>{entry}<NextContinuationToken>{next}</NextContinuationToken></ListBucketResult>"
            )
        };
        page.into_bytes()
    }
}

fn key_of(path: &str) -> String {
    let as_query = reqwest::Url::parse(&format!("http://127.0.0.1/?={}", path.replace('+', "%2B"))).unwrap();
    as_query.query_pairs().next().unwrap().1.trim_start_matches("/b/").to_owned()
}
