//! A full disk, and a bucket that is slow or throttles requests.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use ottla_integration_tests::broker::{on_disk, programs};
use ottla_integration_tests::cli::finish;

use super::*;

#[test]
fn full_disk_loses_no_rows() {
    const DISK_BYTES: usize = 1 << 20;
    let broker = options().start();
    let lake = Lake::new(&broker);
    let directory = lake.directory.path();
    lake.ottla("topic create t");
    lake.produce("t", "a\n");
    let mut sync = on_disk(&programs().join("ottla"), DISK_BYTES as u64, directory);
    sync.args(lake.arguments("sync t --commit-interval 100ms --no-maintenance"));
    let writer = Writer::start(sync.args(["--bootstrap", &lake.bootstrap]).env("OTTLA_CONFIG", "/dev/null"));
    writer.await_rows(1);
    // The disk is mounted only in the writer's namespace.
    let disk = PathBuf::from(format!("/proc/{}/root{}", writer.child.id(), directory.display()));
    let filled = fs::write(disk.join("ballast"), vec![0; DISK_BYTES]);
    assert_eq!(filled.map_err(|error| error.kind()), Err(ErrorKind::StorageFull));
    lake.produce("t", "b\nc\n");
    writer.await_problem("No space left");
    fs::remove_file(disk.join("ballast")).expect("a file");
    writer.await_rows(2);
    assert!(Command::new("cp").arg("-r").arg(disk.join("t")).arg(directory).status().expect("cp").success());
    lake.assert_exact("t", 3, 0);
}

#[test]
fn slow_and_throttled_uploads_lose_no_rows_and_delay_no_other_table() {
    let (broker, listener) = (options().start(), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
    let bucket = Bucket::start(listener);
    let table = |line: &str| {
        let mut command = command(&broker, &words(&format!("table {line} --to s3://lake -o json")));
        command.env_clear().env("OTTLA_CONFIG", "/dev/null").env("AWS_ENDPOINT_URL", &endpoint);
        command.envs(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"].map(|name| (name, "test")));
        command.env("AWS_MAX_ATTEMPTS", "1");
        command
    };
    let lake = Lake::new(&broker);
    lake.ottla("topic create slow throttled other");
    lake.produce("slow", "a\n");
    lake.produce("throttled", "b\n");
    let writer = Writer::start(&mut table("sync .* --commit-interval 100ms --no-maintenance"));
    writer.await_problem("throttled/data");
    lake.produce("other", "c\n");
    assert_eq!(writer.next("commit")["topic"], "other");
    bucket.has_recovered.store(true, Ordering::Relaxed);
    writer.await_rows(2);
    let output = finish(&mut table("verify .*"), b"");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(text(&output.stdout).matches(r#""matched":1,"#).count(), 3, "{output:?}");
}

/// The S3 bucket `lake`. Until it has recovered, the tables `slow` and `throttled` cannot upload data files.
#[derive(Default)]
struct Bucket {
    objects: Mutex<BTreeMap<String, Vec<u8>>>,
    has_recovered: AtomicBool,
}

impl Bucket {
    fn start(listener: TcpListener) -> Arc<Bucket> {
        let bucket = Arc::new(Bucket::default());
        let shared = bucket.clone();
        thread::spawn(move || {
            for stream in listener.incoming().take(1000).flatten() {
                let bucket = shared.clone();
                thread::spawn(move || bucket.serve(&stream));
            }
        });
        bucket
    }

    fn serve(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let head =
            Vec::from_iter((&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ").unwrap_or("0").parse().ok()?];
        reader.read_exact(&mut body).ok()?;
        let request = words(head.first()?);
        let key = request[1].trim_start_matches("/lake/");
        let has_recovered = || self.has_recovered.load(Ordering::Relaxed);
        if key.starts_with("slow/data") {
            wait_until(TIMEOUT, "the bucket to recover", || has_recovered().then_some(()));
        }
        let error = |status, code| (status, format!("<Error><Code>{code}</Code></Error>").into_bytes());
        let mut objects = self.objects.lock().expect("no panic under this lock");
        let prefix = key.split(['?', '&']).find_map(|part| part.strip_prefix("prefix="));
        let (status, body) = match (request[0], prefix) {
            _ if key.starts_with("throttled/data") && !has_recovered() => error(503, "SlowDown"),
            ("PUT", _) if header("if-none-match").is_some() && objects.contains_key(key) => {
                error(412, "PreconditionFailed")
            }
            ("PUT", _) => {
                objects.insert(key.to_owned(), body);
                (200, Vec::new())
            }
            (_, Some(prefix)) => (200, listing(&objects, &prefix.replace("%2F", "/")).into_bytes()),
            _ => objects.get(key).map_or(error(404, "NoSuchKey"), |object| (200, object.clone())),
        };
        let length = body.len();
        write!(
            stream,
            "HTTP/1.1 {status} X\r\nconnection: close\r\netag: 1\r\ncontent-length: {length}\r\n\r\n"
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
