//! `backup` and `restore` with damage, and with the schemas in a bucket.

mod consumers;
mod durability;
mod omissions;

use std::path::{Path, PathBuf};

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{TIMEOUT, rows, run, said, said_with, text};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until, work_directory};
use serde_json::{Value, json};

fn with_registry() -> BrokerOptions {
    BrokerOptions::default().set("ottla.registry.listener", format!("127.0.0.1:{}", free_port()))
}

/// The topic `t` has offsets 0 to 2 in an object each, and offset 3 on the disk.
pub(super) fn tiered(bucket: &Path) -> Broker {
    let broker = with_registry()
        .set("remote.log.storage.system.enable", true)
        .set("ottla.remote.storage", format!("file://{}", bucket.display()))
        .set("remote.log.manager.task.interval.ms", 50)
        .set("log.retention.check.interval.ms", 50)
        .start();
    said(&broker, &["topic", "create", "t", "--config", "segment.bytes=1MiB"]);
    said(
        &broker,
        &["config", "set", "topic", "t", "remote.storage.enable=true", "local.retention.bytes=1000"],
    );
    for offset in 0..4 {
        said_with(&broker, &["produce", "t"], "x".repeat(600_000).as_bytes());
        let is_uploaded = || rows(&broker, &["topic", "describe", "t"])[0]["local_start"] == offset;
        wait_until(TIMEOUT, "an upload", || is_uploaded().then_some(()));
    }
    broker
}

fn find(directory: &Path, ending: &str) -> Option<PathBuf> {
    let mut paths = std::fs::read_dir(directory).ok()?.flatten().map(|entry| entry.path());
    paths.find_map(|path| if path.to_str()?.ends_with(ending) { Some(path) } else { find(&path, ending) })
}

/// Checks the exit code, and returns standard error.
fn told(broker: &Broker, arguments: &[&str], code: i32) -> String {
    let output = run(broker, arguments);
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    text(&output.stderr)
}

#[test]
fn damage_is_skipped_on_request_and_its_offsets_are_named() {
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let [bucket, backups] = ["bucket", "backups"].map(|name| format!("{}/{name}", work.path().display()));
    let source = tiered(bucket.as_ref());
    std::fs::remove_file(find(bucket.as_ref(), "02.object").expect("an object")).expect("a file");
    let missing = |broker: &Broker, arguments: &[&str]| {
        let output = run(broker, &[arguments, &["--skip-damaged", "--output", "json"]].concat());
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let rows = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().flatten();
        let rows = rows.filter(|row| row["kind"] == "missing");
        rows.map(|row| json!([row["first_offset"], row["last_offset"]])).collect::<Value>()
    };
    assert_eq!(missing(&source, &["backup", &backups, "--timeout", "10s"]), json!([[1, 1]]));
    for (place, offsets) in [(&bucket, json!([0, 2])), (&backups, json!([0, 2, 3]))] {
        let target = Broker::start_default();
        assert!(told(&target, &["restore", place], 1).contains("--skip-damaged"));
        for _ in 0..2 {
            assert_eq!(missing(&target, &["restore", place]), json!([[1, 1]]));
        }
        assert_eq!(
            rows(&target, &["consume", "t"]).iter().map(|row| row["offset"].clone()).collect::<Value>(),
            offsets
        );
    }
}

#[test]
fn schemas_come_back_from_the_bucket_and_other_ones_are_named() {
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let [bucket, backups, file] =
        ["bucket", "backups", "a.avsc"].map(|name| format!("{}/{name}", work.path().display()));
    let register = |broker: &Broker, kind: &str| {
        std::fs::write(&file, format!("\"{kind}\"")).expect("a file");
        rows(broker, &["schema", "register", kind, &file])[0]["id"].clone()
    };
    let source = tiered(bucket.as_ref());
    for kind in ["long", "double"] {
        register(&source, kind);
        wait_until(TIMEOUT, "the schemas in the bucket", || {
            std::fs::read_to_string(find(bucket.as_ref(), "schemas.json")?)
                .ok()
                .filter(|it| it.contains(kind))
        });
    }
    said(&source, &["backup", &backups]);
    let (empty, same, other) = (Broker::start_default(), with_registry().start(), with_registry().start());
    register(&same, "long");
    register(&other, "bytes");
    assert!(
        told(&empty, &["restore", &backups, "-t", "t", "-N"], 0)
            .contains("lacks the schemas with the ids 1, 2")
    );
    for (target, added) in [(&empty, "versions: 2"), (&same, "versions: 1")] {
        assert!(told(target, &["restore", &bucket, "-t", "_schemas", "-N"], 0).contains(added));
        assert!(told(target, &["restore", &bucket, "-t", "t"], 0).contains(added));
        assert!(!told(target, &["restore", &bucket], 0).contains("schemas"));
        assert_eq!(["int", "double", "long"].map(|kind| register(target, kind)), [3, 2, 1]);
    }
    for (place, code) in [(&backups, 5), (&bucket, 1)] {
        assert!(told(&other, &["restore", place], code).contains("other schemas under the ids 1,"));
    }
    assert_eq!(["int", "bytes"].map(|kind| register(&other, kind)), [3, 1]);
}
