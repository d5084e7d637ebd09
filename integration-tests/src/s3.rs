//! A real S3 server, SeaweedFS, with one bucket. All its ports are on loopback, and it calls nobody.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::broker::free_port;
use crate::clients::root;
use crate::{http, wait_until, work_directory};

pub const BUCKET: &str = "shelf";
pub const SECRET: &str = "the-secret-of-the-tests";
const KEY: &str = "tests";
const START_MAX: Duration = Duration::from_secs(120);

/// Dropping it kills the process.
pub struct S3Server {
    command: Command,
    child: Child,
    port: u16,
    /// It makes these outside of its directory.
    sockets: Vec<String>,
    _directory: TempDir,
}

impl S3Server {
    /// Returns once the bucket exists.
    pub fn start() -> S3Server {
        S3Server::start_for(Vec::new())
    }

    /// Like [`S3Server::start`], but it also serves requests without a signature.
    pub fn start_open() -> S3Server {
        S3Server::start_for(vec![json!({"name": "anonymous", "actions": ["Read", "Write"]})])
    }

    fn start_for(mut identities: Vec<Value>) -> S3Server {
        let directory = tempfile::tempdir_in(work_directory()).expect("a directory");
        let credentials = json!([{"accessKey": KEY, "secretKey": SECRET}]);
        identities.push(json!({"name": KEY, "credentials": credentials, "actions": ["Admin"]}));
        let identities = json!({"identities": identities});
        std::fs::write(directory.path().join("s3.json"), identities.to_string()).expect("a file");
        let mut command = Command::new(root().join(".venv/seaweedfs/bin/weed"));
        command.env_clear().env("HOME", directory.path()).current_dir(directory.path());
        command.args(["-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
        command.args(["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=1024"]);
        command.args(["-volume.max=20", "-volume.minFreeSpace=0", "-filer", "-filer.localSocket=filer.sock"]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.localSocket=s3.sock", "-s3.port.iceberg=0"]);
        let mut sockets = Vec::new();
        let [_, _, filer, port] = ["master", "volume", "filer", "s3"].map(|part| {
            let (port, grpc) = (free_port(), free_port());
            sockets.push(format!("/tmp/seaweedfs-{part}-grpc-{grpc}.sock"));
            command.args([format!("-{part}.port={port}"), format!("-{part}.port.grpc={grpc}")]);
            port
        });
        let log_path = directory.path().join("log");
        let log = File::create(&log_path).expect("a file");
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        let child = child.expect("SeaweedFS starts (make setup installs it, with micromamba)");
        let mut server = S3Server { command, child, port, sockets, _directory: directory };
        wait_until(START_MAX, "the S3 server", || {
            let ended = server.child.try_wait().expect("own child");
            assert!(ended.is_none(), "{}", std::fs::read_to_string(&log_path).unwrap_or_default());
            (http::get(port, "/status").is_ok() && make_bucket(filer)).then_some(())
        });
        server
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.child.kill().expect("own child");
        self.child.wait().expect("own child");
    }

    /// Starts the killed process again, with its data and ports. Does not wait until it serves.
    pub fn start_again(&mut self) {
        assert!(self.child.try_wait().expect("own child").is_some(), "it runs already");
        self.child = self.command.spawn().expect("it has started before");
    }

    /// Sends a signal: STOP lets all requests hang, CONT resumes it.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("own child");
    }

    /// Where it serves S3.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    /// What a client needs in its environment.
    pub fn variables(&self) -> [(&'static str, String); 3] {
        [
            ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.port)),
            ("AWS_ACCESS_KEY_ID", KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
        ]
    }
}

/// A bucket is a directory of the filer, which needs no signature.
fn make_bucket(filer: u16) -> bool {
    let answer = std::net::TcpStream::connect(("127.0.0.1", filer)).and_then(|mut stream| {
        stream.set_read_timeout(Some(START_MAX))?;
        write!(stream, "POST /buckets/{BUCKET}/ HTTP/1.0\r\nContent-Length: 0\r\n\r\n")?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).map(|()| status)
    });
    answer.is_ok_and(|status| status.ends_with(b" 201"))
}

impl Drop for S3Server {
    fn drop(&mut self) {
        // It may already have ended.
        self.child.kill().ok();
        self.child.wait().ok();
        for socket in &self.sockets {
            std::fs::remove_file(socket).ok();
        }
    }
}
