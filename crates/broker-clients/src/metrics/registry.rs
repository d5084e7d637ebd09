//! Metrics of the schema registry.

use std::collections::BTreeMap;
use std::fmt::{Display, Error};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ottla_process::metrics::{counter, gauge, histogram};
use ottla_registry::Size;
use ottla_transport::server::LogGate;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::{Counter, LatencyHistogram};
use crate::limits::REFUSAL_LINES_MAX;

#[derive(Debug, Default)]
pub struct RegistryMetrics {
    pub skipped_records: Counter,
    latency: LatencyHistogram,
    /// A leaf.
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    requests: BTreeMap<(&'static str, u16), u64>,
    refusals: BTreeMap<&'static str, (u64, LogGate)>,
    /// Schemas, subjects and bytes.
    size: [usize; 3],
}

impl RegistryMetrics {
    pub fn answered(&self, operation: &'static str, status: u16, took: Duration) {
        self.latency.observe(took);
        *self.counts().requests.entry((operation, status)).or_default() += 1;
    }

    /// Counts what a limit has refused, and logs it at a bounded rate.
    pub fn refused(&self, limit: &'static str, client: &dyn Display, why: &str) {
        let mut counts = self.counts();
        let (count, gate) =
            counts.refusals.entry(limit).or_insert_with(|| (0, LogGate::new(REFUSAL_LINES_MAX)));
        *count += 1;
        let open = gate.open(Instant::now());
        drop(counts);
        if let Some(held_back) = open {
            let (client, held_back) = (client.to_string(), (held_back > 0).then_some(held_back));
            tracing::warn!(
                limit,
                client,
                why,
                held_back,
                "a limit of the schema registry has refused a request"
            );
        }
    }

    pub fn set_size(&self, size: Size) {
        self.counts().size = [size.schemas, size.subjects, size.bytes];
    }

    /// Versions, subjects and bytes.
    pub fn size(&self) -> [usize; 3] {
        self.counts().size
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("no code panics while it holds the counts")
    }

    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let counts = self.counts();
        let help = "Requests that the schema registry has answered, by `operation` and HTTP `status`";
        let mut family = e.encode_descriptor("registry_requests", help, None, MetricType::Counter)?;
        for ((operation, status), count) in &counts.requests {
            let labels = [("operation", *operation), ("status", &status.to_string())];
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(count, None)?;
        }
        let help = "Requests that a `limit` of the schema registry has refused";
        let mut family = e.encode_descriptor("registry_refusals", help, None, MetricType::Counter)?;
        for (limit, (count, _)) in &counts.refusals {
            family.encode_family(&[("limit", *limit)])?.encode_counter::<NoLabelSet, _, f64>(count, None)?;
        }
        let [schemas, subjects, bytes] = counts.size.map(|size| size as u64);
        gauge(e, "registry_schemas", "Schemas in the schema registry, if this broker follows it", schemas)?;
        gauge(
            e,
            "registry_subjects",
            "Subjects in the schema registry, if this broker follows it",
            subjects,
        )?;
        gauge(
            e,
            "registry_bytes",
            "Size of the schemas in the schema registry, if this broker follows it",
            bytes,
        )?;
        let help = "Records of `_schemas` that were skipped, since they cannot be understood";
        counter(e, "registry_skipped_records", help, self.skipped_records.get())?;
        histogram(e, "registry_request_duration", "Time in which the schema registry answers", &self.latency)
    }
}
