//! Measures bulk writes as on a server that has run for a while: every new page of the page cache is reclaimed from older data, and
//! a turn ends only when its records are on disk.
//!
//! On a virtual machine, a page that was never used, or has been free for two seconds, can cost several times as much as a reclaimed
//! one, since the host has to provide it first. With free memory, a turn's figure depends on which kind of pages it gets.

use std::fs::{self, File};
use std::io::Write as _;
use std::time::Instant;

use ottla_integration_tests::{process, work_directory};

use crate::turns::sync_disk;
use crate::{Options, mb_s};

pub const TURN_MS: u64 = 5_000;
/// A turn ends early after this many bytes, in all replicas together. No file can be deleted between turns, since that would free
/// pages, so this bounds the disk space.
pub const TURN_BYTES: f64 = 2.5e9;
/// The memory that the ballast leaves available. Some kernels free idle pages ahead of demand, and would free most of a
/// larger page cache.
const LEFT_BYTES: u64 = 3 << 30;
/// A few reclaimed pages do not show that the free memory is used up: the kernel also reclaims to get contiguous pages.
const RECLAIMED_BYTES_MIN: u64 = 512 << 20;
const CHUNK_BYTES: u64 = 64 << 20;
/// The unit of `/proc/stat`.
const TICKS_PER_S: f64 = 100.0;

/// Leaves the machine without free memory, until the returned file is dropped. With `--quick` it does nothing.
///
/// A ballast takes most of the memory, and the file's pages take the rest, until the brokers' records displace them. Call this after
/// the warm-up, when the JVMs have touched their heaps.
#[must_use]
pub fn fill_memory(options: &Options) -> Option<File> {
    if options.quick {
        return None;
    }
    let began = Instant::now();
    // Zeros would take no memory.
    let chunk = vec![1; CHUNK_BYTES as usize];
    let mut ballast = options.kept.ballast();
    let available =
        ballast.len() as u64 * CHUNK_BYTES + (counters("/proc/meminfo", "MemAvailable:")[0] << 10);
    ballast.resize((available.saturating_sub(LEFT_BYTES) / CHUNK_BYTES) as usize, chunk.clone());
    let (mut filler, before) = (tempfile::tempfile_in(work_directory()).expect("a file"), reclaimed_bytes());
    let is_full = (0..2 * LEFT_BYTES / CHUNK_BYTES).any(|_| {
        filler.write_all(&chunk).expect("room on the disk");
        reclaimed_bytes() - before >= RECLAIMED_BYTES_MIN
    });
    let outcome =
        if is_full { "the memory is full" } else { "warning: the kernel reports no reclaimed pages" };
    println!("  {outcome} after {} s", began.elapsed().as_secs());
    Some(filler)
}

/// Runs a load that returns bytes and seconds, and syncs the disk. Returns MB/s until all is on disk.
pub fn rate(load: impl FnOnce() -> [f64; 2]) -> f64 {
    mb_s(until_on_disk(load))
}

/// Like [`rate`], for clients in this process. Also returns the seconds of CPU per GB that the rest of the machine has used, which
/// includes the kernel's write-back and reclaim.
pub fn cost(load: impl FnOnce() -> [f64; 2]) -> [f64; 2] {
    let before = cpu_s_of_others();
    let [bytes, seconds] = until_on_disk(load);
    [mb_s([bytes, seconds]), (cpu_s_of_others() - before) / (bytes / 1e9)]
}

fn until_on_disk(load: impl FnOnce() -> [f64; 2]) -> [f64; 2] {
    let [bytes, seconds] = load();
    let began = Instant::now();
    sync_disk();
    [bytes, seconds + began.elapsed().as_secs_f64()]
}

fn cpu_s_of_others() -> f64 {
    let [user, nice, system, _idle, _iowait, irq, softirq, ..] = counters("/proc/stat", "cpu")[..] else {
        panic!("/proc/stat has too few columns");
    };
    (user + nice + system + irq + softirq) as f64 / TICKS_PER_S - process::cpu_s(std::process::id())
}

/// Assumes pages of 4 KiB. With larger ones, the filler only gets longer.
fn reclaimed_bytes() -> u64 {
    ["pgsteal_kswapd", "pgsteal_direct"].iter().map(|key| counters("/proc/vmstat", key)[0] << 12).sum()
}

/// The numbers in the line whose first word is `key`.
fn counters(path: &str, key: &str) -> Vec<u64> {
    let text = fs::read_to_string(path).expect("Linux has this file");
    let line = text.lines().find(|line| line.split_whitespace().next() == Some(key));
    line.expect("Linux has this counter").split_whitespace().filter_map(|word| word.parse().ok()).collect()
}
