//! Metrics of the relay: its requests to the bucket, and whether a fault keeps it from being used.

use std::fmt::Error;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_process::metrics::{counter, gauge};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::Counter;

#[derive(Debug, Default)]
pub struct RelayMetrics {
    pub writes: Counter,
    pub reads: Counter,
    pub lists: Counter,
    pub deletes: Counter,
    pub errors: Counter,
    pub written_bytes: Counter,
    /// For how long relayed records have been sent directly because of a fault; 0 if they are not.
    pub fault_ms: AtomicU64,
    /// The last fault's text. A leaf.
    pub fault: Mutex<Option<String>>,
}

impl RelayMetrics {
    /// The fault because of which records are sent directly, and its duration in milliseconds.
    pub fn current_fault(&self) -> Option<(String, u64)> {
        let duration_ms = Some(self.fault_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0)?;
        let text = self.fault.lock().expect("no panic while it is held").clone();
        Some((text.unwrap_or_default(), duration_ms))
    }

    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let help = "Requests of the relay to its bucket, by `operation`";
        let mut family = e.encode_descriptor("relay_requests", help, None, MetricType::Counter)?;
        for (operation, count) in
            [("read", &self.reads), ("write", &self.writes), ("list", &self.lists), ("delete", &self.deletes)]
        {
            family
                .encode_family(&[("operation", operation)])?
                .encode_counter::<NoLabelSet, _, f64>(&count.get(), None)?;
        }
        counter(
            e,
            "relay_errors",
            "Requests of the relay to its bucket that have failed",
            self.errors.get(),
        )?;
        let help = "Bytes that the relay has written to its bucket";
        counter(e, "relay_written_bytes", help, self.written_bytes.get())?;
        let help = "For how long a fault has made this broker send the records of relayed topics directly; 0 without a fault";
        gauge(e, "relay_fault_seconds", help, self.fault_ms.load(Ordering::Relaxed) / 1000)
    }
}
