//! The S3 bucket `lake` in memory, with the few requests that a table needs without maintenance. Unlike [`crate::s3`], it needs no other
//! program.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fs, thread};

use crate::cli::{ClusterAddress, command};

/// Each request has a connection of its own.
const CONNECTIONS_MAX: usize = 1000;

/// The HTTP status and the S3 error code with which a request for this key is refused, if any. It may also delay the request.
type Fault = dyn Fn(&str) -> Option<(u16, &'static str)> + Send + Sync;

pub struct MemoryBucket {
    endpoint: String,
    objects: Mutex<BTreeMap<String, Vec<u8>>>,
    fault: Box<Fault>,
}

impl MemoryBucket {
    pub fn start(fault: impl Fn(&str) -> Option<(u16, &'static str)> + Send + Sync + 'static) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
        let bucket = Arc::new(Self { endpoint, objects: Mutex::default(), fault: Box::new(fault) });
        let shared = bucket.clone();
        thread::spawn(move || {
            for stream in listener.incoming().take(CONNECTIONS_MAX).flatten() {
                let bucket = shared.clone();
                thread::spawn(move || bucket.serve(&stream));
            }
        });
        bucket
    }

    /// `ottla table` with these words, for tables in this bucket and with output in JSON.
    pub fn table_command(&self, cluster: &impl ClusterAddress, words: &str) -> Command {
        let line = format!("table {words} --to s3://lake -o json");
        let mut command = command(cluster, &Vec::from_iter(line.split(' ')));
        command.env_clear().env("OTTLA_CONFIG", "/dev/null").env("AWS_ENDPOINT_URL", &self.endpoint);
        command.envs(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"].map(|name| (name, "test")));
        command.env("AWS_MAX_ATTEMPTS", "1");
        command
    }

    /// Writes each object to a file below `directory`.
    pub fn save(&self, directory: &Path) {
        for (key, object) in self.objects().iter() {
            let path = directory.join(key);
            fs::create_dir_all(path.parent().expect("it is below the directory")).expect("a directory");
            fs::write(path, object).expect("a file");
        }
    }

    /// Adds the objects that [`MemoryBucket::save`] has written.
    pub fn load(&self, directory: &Path) {
        let mut paths: Vec<PathBuf> = vec![directory.to_owned()];
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(path.read_dir().expect("a directory").map(|it| it.expect("an entry").path()));
            } else {
                let key =
                    path.strip_prefix(directory).expect("it is below the directory").display().to_string();
                self.objects().insert(key, fs::read(&path).expect("a file"));
            }
        }
    }

    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Vec<u8>>> {
        self.objects.lock().expect("no panic under this lock")
    }

    fn serve(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let head =
            Vec::from_iter((&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ").unwrap_or("0").parse().ok()?];
        reader.read_exact(&mut body).ok()?;
        let request = Vec::from_iter(head.first()?.split_whitespace());
        let key = request[1].trim_start_matches("/lake/");
        let refusal = (self.fault)(key);
        let error = |status, code| (status, format!("<Error><Code>{code}</Code></Error>").into_bytes());
        let mut objects = self.objects();
        let prefix = key.split(['?', '&']).find_map(|part| part.strip_prefix("prefix="));
        let (mut status, mut body) = match (refusal, request[0], prefix) {
            (Some((status, code)), ..) => error(status, code),
            (None, "PUT", _) if header("if-none-match").is_some() && objects.contains_key(key) => {
                error(412, "PreconditionFailed")
            }
            (None, "PUT", _) => {
                objects.insert(key.to_owned(), body);
                (200, Vec::new())
            }
            (None, _, Some(prefix)) => (200, listing(&objects, &prefix.replace("%2F", "/")).into_bytes()),
            (None, _, None) => {
                objects.get(key).map_or(error(404, "NoSuchKey"), |object| (200, object.clone()))
            }
        };
        let mut content_range = String::new();
        if let Some((first, last)) =
            header("range: bytes=").filter(|_| status == 200).and_then(|it| it.split_once('-'))
        {
            let (first, last) =
                (first.parse::<usize>().ok()?, last.parse::<usize>().ok()?.min(body.len() - 1));
            content_range = format!("content-range: bytes {first}-{last}/{}\r\n", body.len());
            (status, body) = (206, body.get(first..=last)?.to_vec());
        }
        let length = body.len();
        write!(
            stream,
            "HTTP/1.1 {status} X\r\nconnection: close\r\netag: 1\r\n{content_range}content-length: {length}\r\n\r\n"
        )
        .ok()?;
        stream.write_all(&body).ok()
    }
}

fn listing(objects: &BTreeMap<String, Vec<u8>>, prefix: &str) -> String {
    let mut entries = Vec::new();
    for (key, object) in objects {
        if key.strip_prefix(prefix).is_some_and(|name| !name.contains('/')) {
            let (size, time) = (object.len(), "<LastModified>2024-01-01T00:00:00Z</LastModified>");
            entries.push(format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>"));
        }
    }
    format!("<ListBucketResult>{}</ListBucketResult>", entries.concat())
}
