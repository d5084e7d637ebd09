//! Reads a process's resources from `/proc`: processor time, memory, reads, descriptors and threads.

use std::fs;
use std::time::Duration;

use nix::time::ClockId;
use nix::unistd::Pid;

/// User and system time that the process has used, in seconds.
pub fn cpu_s(pid: u32) -> f64 {
    let pid = Pid::from_raw(i32::try_from(pid).expect("the system's pids fit"));
    let clock = ClockId::pid_cpu_clock_id(pid).expect("the process lives");
    Duration::from(clock.now().expect("the process lives")).as_secs_f64()
}

/// Resident memory in bytes.
pub fn rss_bytes(pid: u32) -> u64 {
    status_bytes(pid, "VmRSS:").expect("the process lives")
}

/// The resident memory without the program's code and other mapped files, in bytes.
pub fn anonymous_bytes(pid: u32) -> u64 {
    status_bytes(pid, "RssAnon:").expect("the process lives")
}

/// The resident part of the C library's main heap, in bytes. Stacks and other arenas are not included.
pub fn heap_bytes(pid: u32) -> u64 {
    let mappings = std::fs::read_to_string(format!("/proc/{pid}/smaps")).expect("the process lives");
    let kib = |fields: &str| {
        let value = fields.lines().find_map(|line| line.strip_prefix("Rss:")?.strip_suffix("kB"));
        value.and_then(|value| value.trim().parse::<u64>().ok()).expect("each mapping has this field")
    };
    let bytes = mappings.split("[heap]").skip(1).map(kib).sum::<u64>() << 10;
    assert!(bytes > 0, "process {pid} has no heap");
    bytes
}

/// The largest resident memory so far, in bytes.
pub fn rss_peak_bytes(pid: u32) -> u64 {
    rss_peak_bytes_if_alive(pid).expect("the process lives")
}

/// Like [`rss_peak_bytes`], for a process that may end at any moment.
pub fn rss_peak_bytes_if_alive(pid: u32) -> Option<u64> {
    status_bytes(pid, "VmHWM:")
}

fn status_bytes(pid: u32, key: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(key))?;
    Some(line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number of KiB") * 1024)
}

/// The bytes that the process has read from disks, not from the page cache.
pub fn disk_read_bytes(pid: u32) -> u64 {
    let counters = fs::read_to_string(format!("/proc/{pid}/io")).expect("the process lives");
    counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).expect("a counter")
}

/// How many file descriptors the process has open.
pub fn descriptors(pid: u32) -> usize {
    fs::read_dir(format!("/proc/{pid}/fd")).expect("the process lives").count()
}

/// How many threads the process has.
pub fn threads(pid: u32) -> usize {
    fs::read_dir(format!("/proc/{pid}/task")).expect("the process lives").count()
}

/// Whether the process has stopped (SIGSTOP), with all its threads.
pub fn is_stopped(pid: u32) -> bool {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).expect("the process lives");
    tasks.flatten().all(|task| {
        let status = fs::read_to_string(task.path().join("status")).unwrap_or_default();
        status.lines().any(|line| line.starts_with("State:") && line.contains('T'))
    })
}
