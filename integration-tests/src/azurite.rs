//! Microsoft's emulator of Azure Blob Storage, with one container. It listens on loopback, and its telemetry is off.

use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use tempfile::TempDir;

use crate::broker::free_port;
use crate::clients::root;
use crate::{http, wait_until, work_directory};

pub const CONTAINER: &str = "shelf";
/// The account's key, in Base64.
pub const KEY: &str = "TheKeyOfTheTests";
const ACCOUNT: &str = "tests";
const START_MAX: Duration = Duration::from_secs(120);

/// Dropping it kills the process.
pub struct Azurite {
    child: Child,
    port: u16,
    _directory: TempDir,
}

impl Azurite {
    /// Returns once the container exists.
    pub fn start() -> Azurite {
        let (directory, port) = (tempfile::tempdir_in(work_directory()).expect("a directory"), free_port());
        let installed = root().join(".venv/azurite");
        let mut command = Command::new(installed.join("node"));
        command.env_clear().env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{KEY}")).current_dir(directory.path());
        command.arg(installed.join("node_modules/.bin/azurite-blob"));
        command.args([
            "--disableTelemetry",
            "--silent",
            "--blobHost",
            "127.0.0.1",
            "--blobPort",
            &port.to_string(),
        ]);
        let log_path = directory.path().join("log");
        let log = File::create(&log_path).expect("a file");
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        let child = child.expect("Azurite starts (make setup installs it)");
        let mut server = Azurite { child, port, _directory: directory };
        let container = format!("/{ACCOUNT}/{CONTAINER}?restype=container&{}", signature("c"));
        let (status, answer) = wait_until(START_MAX, "Azurite", || {
            let ended = server.child.try_wait().expect("own child");
            assert!(ended.is_none(), "{}", std::fs::read_to_string(&log_path).unwrap_or_default());
            http::send(port, "PUT", &container, "").ok()
        });
        // An earlier request may have been answered too late.
        assert!(status == 201 || answer.contains("ContainerAlreadyExists"), "{status} {answer}");
        server
    }

    /// The container's blobs, in XML.
    pub fn listing(&self) -> String {
        let path = format!("/{ACCOUNT}/{CONTAINER}?restype=container&comp=list&{}", signature("l"));
        let (status, listing) = http::get(self.port, &path).expect("Azurite answers");
        assert_eq!(status, 200, "{listing}");
        listing
    }

    /// The environment of a client that has this key.
    pub fn with_key(&self, key: &str) -> Vec<(&'static str, String)> {
        self.variables("access_key", &format!("AccountName={ACCOUNT};AccountKey={key}"))
    }

    /// That of one with a shared access signature for these permissions, such as `rl` to read and list.
    pub fn with_signature(&self, permissions: &str) -> Vec<(&'static str, String)> {
        self.variables("sas_token", &format!("SharedAccessSignature={}", signature(permissions)))
    }

    /// They outweigh the machine's own variables, which a broker inherits.
    fn variables(&self, kind: &str, login: &str) -> Vec<(&'static str, String)> {
        let endpoint = format!("http://127.0.0.1:{}/{ACCOUNT}", self.port);
        vec![
            ("AZURE_STORAGE_CONNECTION_STRING", format!("BlobEndpoint={endpoint};{login}")),
            ("AZURE_CREDENTIAL_TYPE", kind.to_owned()),
            ("no_proxy", "127.0.0.1".to_owned()),
        ]
    }
}

/// An account SAS for containers and blobs.
fn signature(permissions: &str) -> String {
    let (expiry, version) = ("2999-01-01", "2019-12-12");
    let key = hmac::Key::new(hmac::HMAC_SHA256, &BASE64_STANDARD.decode(KEY).expect("Base64"));
    let signed = format!("{ACCOUNT}\n{permissions}\nb\nco\n\n{expiry}\n\n\n{version}\n");
    let signature = BASE64_STANDARD.encode(hmac::sign(&key, signed.as_bytes())).replace('+', "%2B");
    format!("sv={version}&ss=b&srt=co&sp={permissions}&se={expiry}&sig={signature}")
}

impl Drop for Azurite {
    fn drop(&mut self) {
        // It may already have ended.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
