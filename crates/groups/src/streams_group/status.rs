//! What a heartbeat's response tells a member about its group, besides tasks.

use ottla_cluster::error_text::error_text;
use ottla_protocol::generated::streams_group_heartbeat::Status;

/// Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    /// Clients know it from version 1 of the heartbeat on.
    MissingClientTags = 6,
}

impl StatusCode {
    pub(super) fn with(self, detail: &str) -> Status {
        Status { status_code: self as i8, status_detail: error_text(detail), ..Default::default() }
    }
}
