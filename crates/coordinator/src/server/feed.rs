//! FetchMetadata: the feed of committed metadata, for brokers and other followers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ottla_cluster::image::RecordError;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch_metadata::{
    FetchMetadataRequest, FetchMetadataResponse, MetadataEntry, MetadataNode,
};
use ottla_protocol::wire::Str;

use super::ServerState;
use crate::feed::FeedEntry;
use crate::leadership::Leadership;
use crate::limits::{FEED_BYTES_MAX, FEED_WAIT_MS_MAX};

/// The whole metadata of each connection that is receiving it in several pieces, as of the first piece. At most one per connection.
#[derive(Debug, Default)]
pub(super) struct MetadataTransfers(Mutex<BTreeMap<u64, Arc<FeedEntry>>>);

impl MetadataTransfers {
    fn get(&self, connection: u64) -> Option<Arc<FeedEntry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&connection).cloned()
    }

    fn keep(&self, connection: u64, whole: Arc<FeedEntry>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(connection, whole);
    }

    /// The connection has ended, or has received all pieces.
    pub(super) fn forget(&self, connection: u64) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&connection);
    }
}

/// Error code and message of a refused request.
type Refused = (ErrorCode, String);

/// Handles FetchMetadata.
pub(super) async fn fetch(
    state: Arc<ServerState>,
    connection: u64,
    request: FetchMetadataRequest,
) -> FetchMetadataResponse {
    let own = state.local_node.cluster_id().borrow().clone();
    let fetched = match (request.cluster_id.as_deref(), own.as_deref()) {
        (_, None) => {
            let why = "this coordinator belongs to no cluster yet".to_owned();
            Err((ErrorCode::CoordinatorNotAvailable, why))
        }
        (Some(asked), Some(own)) if asked != own => {
            let why = format!("this is a coordinator of cluster {own}, not of {asked}");
            Err((ErrorCode::InconsistentClusterId, why))
        }
        (_, Some(_)) if request.from_index < 0 => Ok(Vec::new()),
        (_, Some(_)) => entries(&state, connection, &request).await,
    };
    let mut response = FetchMetadataResponse {
        cluster_id: Str::from(own.unwrap_or_default()),
        node_id: state.local_node.me.id,
        committed_index: *state.driver.published.committed().borrow(),
        ..FetchMetadataResponse::default()
    };
    if let (Ok(_), Some(written), Some(queue)) =
        (&fetched, &request.audit_written, state.admission.audit.queue())
    {
        queue.acknowledge(written);
        response.audit_records = queue.oldest();
    }
    match fetched {
        Ok(entries) => response.entries = entries,
        Err((code, why)) => {
            (response.error_code, response.error_message) = (code.code(), Some(Str::from(why)))
        }
    }
    let leadership = Leadership::told_by(&state.local_node);
    response.leader_epoch = leadership.term;
    response.leader_id = leadership.leader.map_or(-1, |leader| leader.id);
    let nodes = leadership.nodes.into_iter().map(|node| MetadataNode {
        node_id: node.id,
        host: Str::from(node.host),
        port: node.port,
        ..MetadataNode::default()
    });
    response.nodes = nodes.collect();
    response
}

async fn entries(
    state: &ServerState,
    connection: u64,
    request: &FetchMetadataRequest,
) -> Result<Vec<MetadataEntry>, Refused> {
    let failed = |error: String| (ErrorCode::UnknownServerError, error);
    let bytes_max = usize::try_from(request.max_bytes.clamp(1, FEED_BYTES_MAX)).unwrap_or(1);
    let begun = state.transfers.get(connection).filter(|whole| whole.index == request.whole_index);
    if let Some(whole) = begun {
        let piece = piece(state, connection, &whole, request.whole_position, bytes_max);
        return piece.map(|piece| vec![piece]).map_err(|error| failed(error.to_string()));
    }
    let mut feed = state.driver.feed(request.from_index);
    let wait_ms = u64::try_from(request.max_wait_ms.clamp(0, FEED_WAIT_MS_MAX)).unwrap_or(0);
    if tokio::time::timeout(Duration::from_millis(wait_ms), feed.wait()).await.is_err() {
        return Ok(Vec::new());
    }
    // This has no timeout: the client would only repeat the request.
    let read = feed.next().await.map_err(|error| failed(error.to_string()))?;
    let (mut entries, mut left) = (Vec::new(), bytes_max);
    for entry in read {
        if left == 0 {
            break;
        }
        let encoded = if entry.is_whole {
            left = 0;
            piece(state, connection, &entry, 0, bytes_max)
        } else {
            encode(&entry).inspect(|encoded| left = left.saturating_sub(size(&encoded.records)))
        };
        entries.push(encoded.map_err(|error| failed(error.to_string()))?);
    }
    Ok(entries)
}

fn encode(entry: &FeedEntry) -> Result<MetadataEntry, RecordError> {
    Ok(MetadataEntry { index: entry.index, records: entry.encoded()?, ..MetadataEntry::default() })
}

fn size(records: &[Bytes]) -> usize {
    records.iter().map(Bytes::len).sum()
}

/// The records of the whole metadata from a position on, at least one, and as many as fit.
fn piece(
    state: &ServerState,
    connection: u64,
    whole: &Arc<FeedEntry>,
    position: i64,
    bytes_max: usize,
) -> Result<MetadataEntry, RecordError> {
    let position = usize::try_from(position).unwrap_or(0);
    let (mut records, mut bytes) = (Vec::new(), 0);
    for record in whole.records.iter().skip(position) {
        if bytes >= bytes_max {
            break;
        }
        let record = record.encode()?;
        bytes += record.len();
        records.push(record);
    }
    let is_last = position + records.len() >= whole.records.len();
    if is_last {
        state.transfers.forget(connection);
    } else {
        state.transfers.keep(connection, whole.clone());
    }
    Ok(MetadataEntry {
        index: whole.index,
        is_whole: true,
        position: i64::try_from(position).unwrap_or(0),
        is_last,
        records,
        ..MetadataEntry::default()
    })
}
