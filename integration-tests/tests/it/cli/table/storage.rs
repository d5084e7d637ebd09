//! A full disk, and a bucket that is slow or throttles requests.

use std::fs;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_integration_tests::broker::{on_disk, programs};
use ottla_integration_tests::cli::finish;
use ottla_integration_tests::memory_bucket::MemoryBucket;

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
    let (broker, has_recovered) = (options().start(), Arc::new(AtomicBool::new(false)));
    let recovery = has_recovered.clone();
    // Until it has recovered, the tables `slow` and `throttled` cannot upload data files.
    let bucket = MemoryBucket::start(move |key| {
        let has_recovered = || recovery.load(Ordering::Relaxed);
        if key.starts_with("slow/data") {
            wait_until(TIMEOUT, "the bucket to recover", || has_recovered().then_some(()));
        }
        (key.starts_with("throttled/data") && !has_recovered()).then_some((503, "SlowDown"))
    });
    let table = |words: &str| bucket.table_command(&broker, words);
    let lake = Lake::new(&broker);
    lake.ottla("topic create slow throttled other");
    lake.produce("slow", "a\n");
    lake.produce("throttled", "b\n");
    let writer = Writer::start(&mut table("sync .* --commit-interval 100ms --no-maintenance"));
    writer.await_problem("throttled/data");
    lake.produce("other", "c\n");
    assert_eq!(writer.next("commit")["topic"], "other");
    has_recovered.store(true, Ordering::Relaxed);
    writer.await_rows(2);
    let output = finish(&mut table("verify .*"), b"");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(text(&output.stdout).matches(r#""matched":1,"#).count(), 3, "{output:?}");
}
