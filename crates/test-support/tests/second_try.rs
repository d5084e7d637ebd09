//! Runs `scripts/test/binary` on this program, whose test `subject` then fails as it is told to.

#![cfg(test)]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use ottla_test_support::{InTime as _, TimedOut};

/// Fails in its first try if `FAILURE` says how, and counts its tries in the file `TRIES`.
#[test]
fn subject() {
    let (sender, receiver) = channel::<u8>();
    sender.send(7).unwrap();
    assert_eq!(receiver.recv_timeout(Duration::ZERO).in_time("the number"), 7);
    let (Ok(failure), Ok(tries)) = (std::env::var("FAILURE"), std::env::var("TRIES")) else { return };
    let before = fs::read_to_string(&tries).unwrap_or_default();
    fs::write(tries, format!("{before}x")).unwrap();
    match failure.as_str() {
        "always late" => TimedOut::check(Instant::now(), "the answer"),
        _ if !before.is_empty() => {}
        "late" => drop(receiver.recv_timeout(Duration::ZERO).in_time("the answer")),
        "wrong" => panic!("timed out: a record is lost"),
        "wrong, then late" => {
            std::thread::spawn(|| panic!("a record is lost")).join().unwrap_err();
            TimedOut::raise("the next record");
        }
        "late, then wrong" => {
            std::thread::spawn(|| TimedOut::raise("the answer")).join().unwrap_err();
            panic!("a record is lost");
        }
        "ended" => {
            drop(sender);
            receiver.recv_timeout(Duration::ZERO).in_time("the answer");
        }
        other => unreachable!("{other}"),
    }
}

#[test]
fn only_a_time_out_gets_a_second_try_and_is_counted() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/test/binary");
    let cases = [
        ("late", true, 2),
        ("always late", false, 2),
        ("wrong", false, 1),
        ("wrong, then late", false, 1),
        ("late, then wrong", false, 1),
        ("ended", false, 1),
    ];
    for (failure, passes, count) in cases {
        // As nextest runs a test, and as `cargo test` does.
        for arguments in [&["--exact", "subject", "--nocapture"][..], &["subject"]] {
            let place = tempfile::tempdir().unwrap();
            let (tries, retried) = (place.path().join("tries"), place.path().join("retried"));
            let mut command = Command::new(&script);
            command.arg(std::env::current_exe().unwrap()).args(arguments);
            command.env("FAILURE", failure).env("TRIES", &tries).env("OTTLA_SECOND_TRIES", &retried);
            let output = command.output().unwrap();
            assert_eq!(output.status.success(), passes, "{failure}: {output:?}");
            assert_eq!(fs::read_to_string(tries).unwrap().len(), count, "{failure}: {output:?}");
            let retried = fs::read_to_string(retried).unwrap_or_default();
            assert_eq!(retried, "subject: the answer\n".repeat(count - 1), "{failure}");
        }
    }
}
