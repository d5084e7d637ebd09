//! The metrics of a coordinator at `/metrics`.

use std::fmt::Error;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use ottla_cluster::image::MetadataImage;
use ottla_process::metrics::{
    self, DirectorySpace, LatencyHistogram, NodeLinks, build, certificates, gauge, histogram, log_dirs,
};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use crate::{CoordinatorHandle, QuorumStatus};

/// The sources of the metrics.
#[derive(Debug)]
pub struct Source {
    /// Set once the coordinator has started.
    handle: OnceLock<CoordinatorHandle>,
    /// Durations of fdatasyncs of the metadata log.
    pub fdatasync: LatencyHistogram,
    /// Directory of the metadata log.
    dir: PathBuf,
    node_id: i32,
}

impl Source {
    /// The sources for a coordinator with its log in `dir` that has not started yet.
    pub fn new(node_id: i32, dir: PathBuf) -> Self {
        Self { handle: OnceLock::new(), fdatasync: LatencyHistogram::default(), dir, node_id }
    }

    /// The coordinator has started.
    pub fn set(&self, handle: CoordinatorHandle) {
        assert!(self.handle.set(handle).is_ok(), "a process has one coordinator");
    }
}

/// All metrics as text.
pub fn text(source: &Arc<Source>) -> String {
    metrics::exposition(Box::new(CoordinatorCollector(source.clone())))
}

#[derive(Debug)]
struct CoordinatorCollector(Arc<Source>);

impl Collector for CoordinatorCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), Error> {
        encode_process(&mut encoder, &self.0)?;
        let Some(handle) = self.0.handle.get() else { return Ok(()) };
        let (node_id, to_coordinators) = (self.0.node_id, handle.broken_links());
        NodeLinks { node_id, to_brokers: Vec::new(), to_coordinators }.encode(&mut encoder)?;
        encode_metadata(&mut encoder, &handle.image(), handle.quorum())
    }
}

/// The metrics of an imaginary coordinator with this status, for their reference page.
#[must_use]
pub fn sample_metrics(quorum: QuorumStatus) -> String {
    metrics::exposition(Box::new(SampleCollector(quorum)))
}

#[derive(Debug)]
struct SampleCollector(QuorumStatus);

impl Collector for SampleCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), Error> {
        encode_process(&mut encoder, &Source::new(1, PathBuf::new()))?;
        NodeLinks::default().encode(&mut encoder)?;
        encode_metadata(&mut encoder, &MetadataImage::default(), Some(self.0))
    }
}

fn encode_process(e: &mut DescriptorEncoder, source: &Source) -> Result<(), Error> {
    build(e)?;
    certificates(e)?;
    histogram(e, "fdatasync_duration", "Time of one fdatasync of a log or a journal", &source.fdatasync)?;
    log_dirs(e, &[DirectorySpace::of(&source.dir)])
}

fn encode_metadata(
    e: &mut DescriptorEncoder,
    image: &MetadataImage,
    quorum: Option<QuorumStatus>,
) -> Result<(), Error> {
    let help = "Committed entries of the metadata log, including those in the snapshot";
    gauge(e, "metadata_entries", help, u64::try_from(image.index() + 1).unwrap_or(0))?;
    if let Some(quorum) = quorum {
        quorum.encode(e)?;
    }
    gauge(e, "brokers", "Brokers that are registered", image.brokers().count() as u64)?;
    let help = "Registered brokers that may not serve: they are starting, or their heartbeats are missing";
    gauge(e, "brokers_fenced", help, image.brokers().filter(|broker| broker.fenced).count() as u64)?;
    gauge(e, "topics", "Topics of the cluster", image.topics().count() as u64)
}

impl QuorumStatus {
    /// The gauges of a quorum node, which may also be in a broker's process.
    ///
    /// # Errors
    /// Errors of the encoder.
    pub fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let number = |id: i32| u64::try_from(id).unwrap_or(0);
        let has_leader = u64::from(self.leader_id.is_some());
        for (name, help, value) in [
            ("quorum_term", "Term of the quorum; grows with each election", number(self.term)),
            ("quorum_voters", "Nodes that vote in the metadata quorum", self.voters as u64),
            ("quorum_has_leader", "1 if this node hears a leader, or leads with a majority", has_leader),
            (
                "quorum_is_leader",
                "1 if this node leads, and so is the active controller",
                self.is_leader.into(),
            ),
        ] {
            gauge(e, name, help, value)?;
        }
        match self.leader_id {
            Some(id) => gauge(e, "quorum_leader_id", "The leader's `node.id`, if there is one", number(id)),
            None => Ok(()),
        }
    }
}
