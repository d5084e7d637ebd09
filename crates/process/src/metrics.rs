//! Counters and histograms, and the text of `/metrics`. Each process decides what it counts.

mod format;
pub mod instruments;
mod links;
mod names;
mod process;
mod space;

use std::fmt::Error;

pub use format::Format;
pub use instruments::{Counter, LatencyHistogram};
pub use links::NodeLinks;
pub use names::{hidden_series, without_names};
use ottla_protocol::text::escaped;
use ottla_transport::tls;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};
pub use space::{DirectorySpace, log_dirs};

use crate::release;

/// All metrics in OpenMetrics format: those of `collector` with the prefix `ottla_`, and the system's metrics of the process.
#[must_use]
pub fn exposition(collector: Box<dyn Collector>) -> String {
    let mut registry = Registry::with_prefix("ottla");
    registry.register_collector(collector);
    let mut plain = Registry::default();
    plain.register_collector(Box::new(process::ProcessCollector));
    let mut text = String::with_capacity(16 * 1024);
    encode_registry(&mut text, &registry)
        .and_then(|()| encode_registry(&mut text, &plain))
        .and_then(|()| encode_eof(&mut text))
        .expect("writing to a String does not fail");
    text
}

/// The label for a name that a client has chosen. Blanks for its control characters would give two names one label, and Prometheus
/// refuses a duplicate series. So they are escaped, and so is the backslash of what only looks like such an escape.
#[must_use]
pub fn label(name: &str) -> String {
    escaped(&name.replace(r"\u00", r"\u005cu00").replace(r"\u20", r"\u005cu20")).into_owned()
}

/// `ottla_build_info`.
///
/// # Errors
/// Those of the encoder.
pub fn build(e: &mut DescriptorEncoder) -> Result<(), Error> {
    let help = "The `version` that runs, and the `commit` of a packaged program (otherwise `unknown`)";
    let mut family = e.encode_descriptor("build", help, None, MetricType::Info)?;
    family.encode_info(&[("version", release::VERSION), ("commit", release::commit())])
}

/// When the certificates of this process's listeners expire, and which of their stores cannot be reloaded.
///
/// # Errors
/// Those of the encoder.
pub fn certificates(e: &mut DescriptorEncoder) -> Result<(), Error> {
    let help = "1 while a listener cannot reload its TLS stores from the files `source`; otherwise absent";
    gauges(
        e,
        "tls_keys_unusable",
        help,
        "source",
        tls::unusable_stores().into_iter().map(|files| (files, 1)),
    )?;
    let (name, help) = (
        "certificate_expires_timestamp_seconds",
        "When the certificate in a listener's file `keystore` expires, in seconds since 1970",
    );
    gauges(e, name, help, "keystore", tls::expiries().into_iter().map(|(place, at)| (place, signed(at))))
}

/// One counter without labels.
///
/// # Errors
/// Those of the encoder.
pub fn counter(e: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> Result<(), Error> {
    let mut sample = e.encode_descriptor(name, help, None, MetricType::Counter)?;
    sample.encode_counter::<NoLabelSet, _, f64>(&value, None)
}

/// One gauge without labels.
///
/// # Errors
/// Those of the encoder.
pub fn gauge(e: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> Result<(), Error> {
    e.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&signed(value))
}

/// A gauge with one label: a series for each pair of the label's value and the gauge's.
pub fn gauges(
    e: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    label: &str,
    series: impl IntoIterator<Item = (impl AsRef<str>, i64)>,
) -> Result<(), Error> {
    let mut family = e.encode_descriptor(name, help, None, MetricType::Gauge)?;
    series
        .into_iter()
        .try_for_each(|(of, value)| family.encode_family(&[(label, of.as_ref())])?.encode_gauge(&value))
}

/// One histogram of seconds without labels.
///
/// # Errors
/// Those of the encoder.
pub fn histogram(
    e: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    values: &LatencyHistogram,
) -> Result<(), Error> {
    let unit = Unit::Seconds;
    let mut sample = e.encode_descriptor(name, help, Some(&unit), MetricType::Histogram)?;
    let buckets = values.buckets();
    let count = buckets.iter().map(|(_, count)| count).sum();
    sample.encode_histogram::<NoLabelSet>(values.sum_seconds(), count, &buckets, None)
}

/// Converts a value to the type of OpenMetrics' gauges.
#[must_use]
pub fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
