//! A marker file in the data directory of a quorum member. It is outside of the metadata log's directory, so that it survives the loss of
//! that. A node with a marker but no log has forgotten its promises: it must neither found a cluster nor vote under its old id.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::Uuid;
use ottla_storage::checkpoint;
use ottla_storage::files::Files;
use serde::{Deserialize, Serialize};

use crate::coordinator::CoordinatorOptions;
use crate::error::OpenError;
use crate::hard_state::{HardState, read_file};

/// Name of the file, in the same directory as `meta.properties`.
pub(crate) const FILE_NAME: &str = ".ottla-quorum-member";
/// Version of its contents.
const VERSION: u32 = 0;

/// The contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberMarker {
    version: u32,
    /// The cluster of which the node became a member.
    pub(crate) cluster_id: String,
    /// The node's id.
    pub(crate) node_id: i32,
    /// The directory id under which the quorum knows the node.
    pub(crate) directory_id: String,
    /// Always true: otherwise earlier versions expect that id to be the one of the first data directory.
    #[serde(default)]
    is_drawn: bool,
}

impl MemberMarker {
    /// The marker of a member.
    pub(crate) fn of(state: &HardState) -> Self {
        Self {
            version: VERSION,
            cluster_id: state.cluster_id.clone(),
            node_id: state.node_id,
            directory_id: state.directory_id.clone(),
            is_drawn: true,
        }
    }

    /// Reads the marker; `None` when there is none.
    ///
    /// # Errors
    /// When it is damaged, or was written by a newer program.
    pub(crate) fn read(files: &Arc<dyn Files>, dir: &Path) -> Result<Option<Self>, OpenError> {
        let path = dir.join(FILE_NAME);
        let bytes = match read_file(files, &path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(OpenError::Marker { path, why: error.to_string() }),
        };
        let damaged = |why: String| OpenError::Marker { path: path.clone(), why };
        let marker: Self = serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
        if marker.version > VERSION || Uuid::parse(&marker.directory_id).is_none() {
            return Err(damaged(format!("version {}, directory {}", marker.version, marker.directory_id)));
        }
        Ok(Some(marker))
    }

    /// Replaces the marker, durably.
    ///
    /// # Errors
    /// Those of the file system.
    pub(crate) fn write(&self, files: &Arc<dyn Files>, dir: &Path) -> Result<(), OpenError> {
        let mut bytes = serde_json::to_vec(self).expect("a struct of numbers and strings has a JSON form");
        bytes.push(b'\n');
        Ok(checkpoint::write_atomically(files.as_ref(), &dir.join(FILE_NAME), &bytes)?)
    }

    /// Checks that the marker belongs to this node.
    ///
    /// # Errors
    /// When it belongs to another: a directory cannot be moved between nodes.
    pub(crate) fn check(&self, options: &CoordinatorOptions) -> Result<(), OpenError> {
        let own_cluster = options.cluster_id.as_ref().unwrap_or(&self.cluster_id);
        if self.node_id == options.node_id && self.cluster_id == *own_cluster {
            return Ok(());
        }
        let name = |node: i32, cluster: &str| format!("node {node} of cluster {cluster}");
        let found = name(self.node_id, &self.cluster_id);
        Err(OpenError::OtherNode { found, own: name(options.node_id, own_cluster) })
    }
}
