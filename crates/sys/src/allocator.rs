//! Makes glibc's allocator return freed memory to the operating system.
//!
//! By default it has up to eight arenas for each core of the host, and releases memory only at the end of an
//! arena. Since work moves between threads, every arena eventually keeps the peak of the whole process.

/// Configures the allocator, and starts a thread that releases free pages until the process ends. To be called
/// in the `main` of a server, before it has other threads. Does nothing with another C library.
///
/// # Panics
/// If a thread cannot be started.
pub fn release_freed_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
    {
        let blocks = if glibc::is_configured_by_user() { Vec::new() } else { glibc::configure() };
        let thread = std::thread::Builder::new().name("malloc-trim".to_owned());
        thread.spawn(|| glibc::trim_periodically(blocks)).expect("a new process can start a thread");
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
mod glibc {
    use std::ffi::c_int;
    use std::hint::black_box;
    use std::time::{Duration, Instant};

    // Declared in `<malloc.h>`.
    const M_TRIM_THRESHOLD: c_int = -1;
    const M_MMAP_THRESHOLD: c_int = -3;
    const M_ARENA_MAX: c_int = -8;
    unsafe extern "C" {
        fn mallopt(parameter: c_int, value: c_int) -> c_int;
        fn malloc_trim(pad: usize) -> c_int;
    }

    /// Free memory that an arena may keep at its end until the next trimming. With less, each large request
    /// or replication response would have to fault its pages in again.
    const KEPT_BYTES_MAX: c_int = 16 << 20;
    /// A block of this size bypasses the caches of threads.
    const SMALL_BLOCK_BYTES: usize = 2 << 10;
    /// glibc checks the end of an arena whenever at least 64 KiB are freed in it.
    const LARGE_BLOCK_BYTES: usize = 128 << 10;
    /// Trimming locks one arena at a time, and takes longer if it is fragmented. The pause is this many times
    /// as long as the last trimming, within the bounds below.
    const PAUSE_FACTOR: u32 = 500;
    const PAUSE_MIN: Duration = Duration::from_secs(3);
    const PAUSE_MAX: Duration = Duration::from_secs(10);

    pub fn is_configured_by_user() -> bool {
        std::env::vars_os().any(|(name, _)| name.as_encoded_bytes().starts_with(b"MALLOC_"))
            || std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("glibc.malloc."))
    }

    fn set(parameter: c_int, value: c_int) {
        // SAFETY: the call takes no pointers. Only the trim threshold is set while other threads run, and
        // glibc changes that without a lock itself. The result is ignored, because glibc accepts our values,
        // and an allocator that was preloaded in its place does not need them.
        unsafe { mallopt(parameter, value) };
    }

    /// Returns one block of each arena, for [`trim_end`].
    pub fn configure() -> Vec<Vec<u8>> {
        let arenas = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        set(M_ARENA_MAX, c_int::try_from(arenas).unwrap_or(c_int::MAX));
        set(M_TRIM_THRESHOLD, KEPT_BYTES_MAX);
        // Setting one threshold stops glibc from raising the other one above its initial 128 KiB.
        set(M_MMAP_THRESHOLD, KEPT_BYTES_MAX);
        allocate_in_arenas(arenas)
    }

    /// Allocates a block on each of `count` threads. They exist at the same time, so each gets its own arena.
    fn allocate_in_arenas(count: usize) -> Vec<Vec<u8>> {
        let mut blocks = vec![Vec::with_capacity(SMALL_BLOCK_BYTES)];
        if count > 1 {
            let others = std::thread::spawn(move || allocate_in_arenas(count - 1));
            blocks.extend(others.join().expect("a new process can start threads"));
        }
        blocks
    }

    /// Releases the free end of the block's arena, which `malloc_trim` does only for the main arena. A block
    /// stays in its arena when it is resized, whichever thread does that.
    fn trim_end(block: &mut Vec<u8>) {
        block.reserve_exact(LARGE_BLOCK_BYTES);
        set(M_TRIM_THRESHOLD, 0);
        black_box(block).shrink_to(SMALL_BLOCK_BYTES);
        set(M_TRIM_THRESHOLD, KEPT_BYTES_MAX);
    }

    pub fn trim_periodically(mut blocks: Vec<Vec<u8>>) {
        let mut pause = PAUSE_MIN;
        loop {
            std::thread::sleep(pause);
            let started = Instant::now();
            blocks.iter_mut().for_each(trim_end);
            // SAFETY: the call takes no pointers, and locks each arena that it changes.
            unsafe { malloc_trim(0) };
            pause = (started.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        }
    }
}
