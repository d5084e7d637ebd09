//! Metrics of tiered storage: the requests to the bucket, and what waits for them.

use std::fmt::Error;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_process::metrics::{gauge, gauges, signed};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::{Counter, View, look};

/// A kind of request to the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read,
    Write,
    List,
    Delete,
    /// All requests of one test of the bucket.
    Probe,
    /// A read or write of the owner mark.
    Mark,
}

/// In the order of [`Operation`].
const OPERATIONS: [&str; 6] = ["read", "write", "list", "delete", "probe", "mark"];

#[derive(Debug, Default)]
pub struct OperationMetrics {
    /// Counted when they begin.
    pub requests: Counter,
    pub errors: Counter,
}

/// What is left to do, for one partition or for all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub bytes: u64,
    pub segments: u64,
    /// Partitions whose uploads wait for an open transaction.
    pub held: u64,
    /// Partitions whose last round failed.
    pub failing: u64,
    /// Those of them that have met the files of another copy of the cluster.
    pub conflicting: u64,
}

#[derive(Default)]
pub struct TieringMetrics {
    operations: [OperationMetrics; OPERATIONS.len()],
    pub read_bytes: Counter,
    pub written_bytes: Counter,
    /// Whether the broker cannot show that the bucket is its cluster's own.
    pub is_bucket_in_doubt: AtomicBool,
    pub unreadable_partitions: AtomicU64,
    /// A leaf.
    backlog: Mutex<Backlog>,
    /// Bytes in the bucket by topic.
    sizes: View<Vec<(Arc<str>, u64)>>,
}

impl TieringMetrics {
    pub fn of(&self, operation: Operation) -> &OperationMetrics {
        &self.operations[operation as usize]
    }

    /// Replaces one partition's share of the backlog.
    pub fn replace_backlog(&self, before: Backlog, after: Backlog) {
        let mut all = self.backlog();
        *all = Backlog {
            bytes: all.bytes - before.bytes + after.bytes,
            segments: all.segments - before.segments + after.segments,
            held: all.held - before.held + after.held,
            failing: all.failing - before.failing + after.failing,
            conflicting: all.conflicting - before.conflicting + after.conflicting,
        };
    }

    pub fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().expect("no code panics while it holds the backlog")
    }

    pub fn set_sizes(&self, view: impl Fn() -> Vec<(Arc<str>, u64)> + Send + Sync + 'static) {
        *self.sizes.lock().expect("no panic while it is held") = Some(Arc::new(view));
    }

    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let help = "Requests to the bucket of tiered storage, by `operation`; a repeated one counts once";
        self.by_operation(e, "remote_requests", help, |of| &of.requests)?;
        let help = "Requests to the bucket that have failed, by `operation`";
        self.by_operation(e, "remote_errors", help, |of| &of.errors)?;
        for (name, help, bytes) in [
            ("remote_read_bytes", "Bytes read from the bucket", &self.read_bytes),
            ("remote_written_bytes", "Bytes written to the bucket", &self.written_bytes),
        ] {
            ottla_process::metrics::counter(e, name, help, bytes.get())?;
        }
        let Backlog { bytes, segments, held, failing, .. } = *self.backlog();
        let help = "Bytes in closed segments of led partitions that wait for their upload";
        gauge(e, "remote_upload_lag_bytes", help, bytes)?;
        let help = "Closed segments of led partitions that wait for their upload";
        gauge(e, "remote_upload_lag_segments", help, segments)?;
        let help = "Led partitions whose uploads wait for an open transaction";
        gauge(e, "remote_partitions_held", help, held)?;
        let help = "Tiered replicas whose last upload, confirmation or deletion has failed";
        gauge(e, "remote_partitions_failing", help, failing)?;
        let help = "1 while the broker holds back uploads or deletions, since it cannot show that the bucket is its cluster's own";
        gauge(
            e,
            "remote_ownership_in_doubt",
            help,
            u64::from(self.is_bucket_in_doubt.load(Ordering::Relaxed)),
        )?;
        let help = "Tiered partitions of which this broker knows a missing or damaged file in the bucket";
        gauge(e, "remote_partitions_unreadable", help, self.unreadable_partitions.load(Ordering::Relaxed))?;
        let sizes = look(&self.sizes).into_iter().map(|(topic, bytes)| (topic, signed(bytes)));
        let help = "Bytes of records that led partitions have in the bucket, by `topic`";
        gauges(e, "remote_size_bytes", help, "topic", sizes)
    }

    fn by_operation(
        &self,
        e: &mut DescriptorEncoder,
        name: &str,
        help: &str,
        counter: fn(&OperationMetrics) -> &Counter,
    ) -> Result<(), Error> {
        let mut family = e.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (operation, of) in OPERATIONS.into_iter().zip(&self.operations) {
            let (labels, count) = ([("operation", operation)], counter(of).get());
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
        Ok(())
    }
}
