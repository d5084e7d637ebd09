//! What every client does in a turn, with which settings, and how that is timed. `cost.go` has the same for franz-go.

use std::time::{Duration, Instant};

pub const LINGER: Duration = Duration::from_millis(5);
pub const BATCH_BYTES: usize = 512 << 10;
pub const BUFFER_BYTES: usize = 32 << 20;
pub const FETCH_BYTES: usize = 1 << 20;
pub const PREFETCH_BYTES: usize = 16 << 20;

#[derive(Clone, Copy)]
pub struct Work<'a> {
    pub bootstrap: &'a str,
    /// It has one partition.
    pub topic: &'a str,
    /// `none` or `lz4`.
    pub codec: &'a str,
    /// Those that are timed. One more comes before them.
    pub records: usize,
    pub value_bytes: usize,
    /// Values are cut from it.
    pub text: &'a [u8],
}

impl Work<'_> {
    pub fn value(&self, index: usize) -> &[u8] {
        let from = index * self.value_bytes % (self.text.len() - self.value_bytes);
        &self.text[from..from + self.value_bytes]
    }
}

#[derive(Clone, Copy, Default)]
pub struct Cost {
    pub seconds: f64,
    /// Of all threads of the client's process, in the kernel too.
    pub cpu_seconds: f64,
}

pub struct Stopwatch {
    began: Instant,
    cpu_seconds: f64,
}

impl Stopwatch {
    pub fn start() -> Stopwatch {
        Stopwatch { began: Instant::now(), cpu_seconds: cpu_seconds() }
    }

    pub fn stop(self) -> Cost {
        Cost { seconds: self.began.elapsed().as_secs_f64(), cpu_seconds: cpu_seconds() - self.cpu_seconds }
    }
}

fn cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
