//! The system's metrics of this process, under the names that every Prometheus dashboard knows.

use std::fmt::Error;
use std::fs;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use rustix::param::clock_ticks_per_second;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::gauge;

#[derive(Debug)]
pub(super) struct ProcessCollector;

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), Error> {
        let e = &mut encoder;
        if let Some(bytes) = resident_memory_bytes() {
            gauge(e, "process_resident_memory_bytes", "Resident memory of the process", bytes)?;
        }
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
        let help = "Processor time that the process has used";
        let mut sample =
            e.encode_descriptor("process_cpu", help, Some(&Unit::Seconds), MetricType::Counter)?;
        sample.encode_counter::<NoLabelSet, _, f64>(&cpu, None)?;
        if let Some(started) = start_time_seconds() {
            gauge(e, "process_start_time_seconds", "Start of the process, in seconds since 1970", started)?;
        }
        if let Some(max) = getrlimit(Resource::Nofile).current {
            gauge(e, "process_max_fds", "File descriptors that the process may open", max)?;
        }
        if let Ok(descriptors) = fs::read_dir("/proc/self/fd") {
            let open = descriptors.count() as u64;
            gauge(e, "process_open_fds", "Open file descriptors", open)?;
        }
        Ok(())
    }
}

/// When this process started. The system gives that in ticks since the machine started.
fn start_time_seconds() -> Option<u64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name, in parentheses, may contain blanks. The start is the 20th field after it.
    let ticks: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
    let machine = fs::read_to_string("/proc/stat").ok()?;
    let booted: u64 = machine.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()?;
    Some(booted + ticks / clock_ticks_per_second())
}

/// The line VmRSS of `/proc/self/status`; none where there is no `/proc`.
fn resident_memory_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}
