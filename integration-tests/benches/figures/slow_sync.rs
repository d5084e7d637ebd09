//! Slows down the syncs of a broker. The program is static, so strace adds the time.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::{Child, Command};

use ottla_integration_tests::{broker, work_directory};
use tempfile::TempDir;

/// With `-D` the broker keeps the script's process id. With the seccomp filter, strace stops a thread only at the traced calls,
/// but only from the first of them on. So two calls are traced with which threads begin: otherwise a thread that never syncs would
/// be stopped at every call.
const SCRIPT: &str = r#"#!/bin/sh
syncs=fdatasync,fsync,syncfs
exec strace -D -f --seccomp-bpf -qq -o /dev/null --trace=$syncs,set_robust_list,prctl --inject=$syncs:delay_exit=1000 "$0.real" "$@"
"#;

/// A directory with an `ottla-broker` whose syncs take 1 ms longer, as on a cloud's disk. It is `None` without strace or the permission to trace.
pub fn programs() -> Option<TempDir> {
    let directory = tempfile::tempdir_in(work_directory()).expect("a directory");
    let script = directory.path().join("ottla-broker");
    symlink(broker::binary(), script.with_extension("real")).expect("a new link");
    fs::write(&script, SCRIPT).expect("room on the disk");
    fs::set_permissions(&script, Permissions::from_mode(0o755)).expect("own file");
    let tried = Command::new(script).arg("--version").output().expect("a shell");
    if tried.status.success() && tried.stderr.is_empty() {
        return Some(directory);
    }
    println!("  no rows with slower syncs: {}", String::from_utf8_lossy(&tried.stderr).trim());
    None
}

/// Delays each sync of a running process by 200 ms, until it is dropped.
pub struct Tracer(Child);

impl Tracer {
    /// `None` if strace is missing.
    pub fn attach(pid: u32) -> Option<Tracer> {
        let mut command = Command::new("strace");
        command.args(["-f", "-qq", "-o", "/dev/null", "-p", &pid.to_string()]);
        command
            .args(["--trace=fdatasync,fsync,syncfs", "--inject=fdatasync,fsync,syncfs:delay_enter=200000"]);
        command.spawn().ok().map(Tracer)
    }

    /// It ends by itself without the permission to trace.
    pub fn has_ended(&mut self) -> bool {
        self.0.try_wait().expect("own child").is_some()
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // It may already have ended.
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
