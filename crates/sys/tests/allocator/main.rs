//! One test, so that nothing else allocates meanwhile.

#![cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]

mod support;

use std::hint::black_box;

fn anonymous_kib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[test]
fn free_memory_is_released_within_an_arena_and_at_its_end() {
    ottla_sys::release_freed_memory();
    let before = anonymous_kib();
    // The test has a thread of its own, so these are not in the main arena.
    // glibc would give larger blocks their own mappings, which it releases even without trimming.
    let [first, _kept, last] = black_box([192, 16, 192].map(|count| vec![vec![1_u8; 64 << 10]; count]));
    drop((first, last));
    support::wait_until("the freed blocks to be released", || anonymous_kib() <= before + (8 << 10));
}
