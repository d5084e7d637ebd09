//! The feed of committed metadata from any coordinator that can be reached: a long poll on its own connection.

use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::image::{MetadataRecord, RecordError};
use ottla_protocol::generated::fetch_metadata::{FetchMetadataRequest, FetchMetadataResponse, MetadataEntry};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::{Message, Str};
use ottla_transport::client::Client;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::connection::{Pending, connect, decode};
use super::{KnownLeader, QuorumClient, leads_elsewhere, pause};
use crate::feed::{FeedEntry, FeedError};
use crate::limits::{FEED_ANSWER_MS_MAX, FEED_BYTES, FEED_PAUSE_MS_MAX, FEED_WAIT_MS, RETRY_PAUSE_MS};

/// A feed over the network.
#[derive(Debug)]
pub(crate) struct RemoteFeed {
    remote: Arc<QuorumClient>,
    leader: watch::Receiver<KnownLeader>,
    next: i64,
    /// The whole metadata, while only some of its pieces have been received.
    whole: Option<FeedEntry>,
    connection: Option<FeedConnection>,
    pause_ms: u64,
    /// Whether the interruption was logged.
    is_lost: bool,
}

/// The present connection.
#[derive(Debug)]
struct FeedConnection {
    address: String,
    client: Client,
    /// The awaited response with its deadline. It is kept when the wait is cancelled.
    pending: Option<(Pending, Instant)>,
}

impl RemoteFeed {
    pub(crate) fn new(remote: Arc<QuorumClient>, from: i64) -> Self {
        Self {
            leader: remote.leader.subscribe(),
            remote,
            next: from.max(0),
            whole: None,
            connection: None,
            pause_ms: RETRY_PAUSE_MS,
            is_lost: false,
        }
    }

    pub(crate) fn next_index(&self) -> i64 {
        self.next
    }

    /// See [`crate::MetadataFeed::next`].
    pub(crate) async fn next(&mut self) -> Result<Vec<Arc<FeedEntry>>, FeedError> {
        loop {
            let response = match self.poll().await {
                Ok(Some(response)) => response,
                // The next request goes to the new leader.
                Ok(None) => continue,
                Err(error) => {
                    self.lost(&error).await;
                    continue;
                }
            };
            let entries = self.take(response).await?;
            if let Some(last) = entries.last() {
                self.next = last.index + 1;
                return Ok(entries);
            }
        }
    }

    /// Drops a coordinator that does not answer or refuses, and waits a little before the next one is tried.
    async fn lost(&mut self, error: &str) {
        let address = self.connection.take().map(|connection| connection.address);
        if let Some(address) = &address {
            self.remote.avoid(address);
        }
        if !std::mem::replace(&mut self.is_lost, true) {
            let address = address.unwrap_or_default();
            tracing::warn!(%address, %error, "the metadata feed is interrupted: trying another coordinator");
        }
        let far = Instant::now() + Duration::from_secs(3600);
        pause(&mut self.leader, self.pause_ms, far).await;
        self.pause_ms = (self.pause_ms * 2).min(FEED_PAUSE_MS_MAX);
    }

    /// The next response; `None` when another coordinator has become leader. Cancel-safe: the next call waits for the same response.
    async fn poll(&mut self) -> Result<Option<FetchMetadataResponse>, String> {
        self.ensure_connected().await?;
        let request = self.request();
        let connection = self.connection.as_mut().expect("it is connected");
        if connection.pending.is_none() {
            let body = request.encode(0).map_err(|error| error.to_string())?;
            let sent = connection.client.send(ApiKey::FetchMetadata, 0, &body);
            let wait_ms = u64::from(FEED_WAIT_MS.unsigned_abs()) + FEED_ANSWER_MS_MAX;
            let until = Instant::now() + Duration::from_millis(wait_ms);
            let sent = timeout_at(until, sent).await.map_err(|_| "no answer in time".to_owned())?;
            connection.pending = Some((sent.map_err(|error| error.to_string())?, until));
        }
        let (pending, until) = connection.pending.as_mut().expect("it was set just now");
        let address = &connection.address;
        let frame = tokio::select! {
            biased;
            frame = pending => frame.map_err(|error| error.to_string()),
            () = sleep_until(*until) => Err("no answer in time".to_owned()),
            // This feed keeps the sender alive.
            _ = self.leader.wait_for(|leader| leads_elsewhere(leader, address)) => return Ok(None),
        };
        connection.pending = None;
        decode(frame?, ApiKey::FetchMetadata).map(Some).map_err(|error| error.to_string())
    }

    /// Connects to the leader, or to any coordinator when none is known.
    async fn ensure_connected(&mut self) -> Result<(), String> {
        let leader = self.leader.borrow_and_update().address.clone();
        if let Some(connection) = &self.connection
            && leader.is_none_or(|leader| leader == connection.address)
        {
            return Ok(());
        }
        self.connection = None;
        let Some(address) = self.remote.target() else { return Err("no coordinator is known".to_owned()) };
        match connect(&address, &self.remote.options).await {
            Ok(client) => self.connection = Some(FeedConnection { address, client, pending: None }),
            Err(error) => {
                self.remote.avoid(&address);
                return Err(error);
            }
        }
        Ok(())
    }

    fn request(&self) -> FetchMetadataRequest {
        let (whole_index, whole_position) =
            self.whole.as_ref().map_or((-1, 0), |whole| (whole.index, position(whole)));
        FetchMetadataRequest {
            cluster_id: self.remote.state().cluster_id.as_deref().map(Str::from),
            from_index: self.next,
            whole_index,
            whole_position,
            max_wait_ms: FEED_WAIT_MS,
            max_bytes: FEED_BYTES,
            ..self.remote.fetch_request()
        }
    }

    /// The entries of a response that are complete and new.
    async fn take(&mut self, response: FetchMetadataResponse) -> Result<Vec<Arc<FeedEntry>>, FeedError> {
        let address =
            self.connection.as_ref().map_or_else(String::new, |connection| connection.address.clone());
        if let Err(own) = self.remote.learn_from(&response) {
            return Err(FeedError::OtherCluster { address, found: response.cluster_id.to_string(), own });
        }
        if response.error_code != ErrorCode::None.code() {
            let text = response.error_message.as_ref().map_or_else(String::new, ToString::to_string);
            self.lost(&text).await;
            return Ok(Vec::new());
        }
        if std::mem::take(&mut self.is_lost) {
            tracing::info!(%address, "the metadata feed has resumed");
        }
        self.pause_ms = RETRY_PAUSE_MS;
        if response.leader_id < 0 && response.entries.is_empty() {
            // The coordinator may be cut off from the others, so that the next one may know more. One that still returns entries is kept:
            // the whole metadata arrives in pieces, which would start over on another connection.
            self.connection = None;
        }
        let mut entries = Vec::with_capacity(response.entries.len());
        for entry in response.entries {
            if let Some(entry) =
                self.complete(entry).map_err(|error| FeedError::Unreadable(error.to_string()))?
            {
                entries.push(Arc::new(entry));
            }
        }
        Ok(entries)
    }

    fn complete(&mut self, entry: MetadataEntry) -> Result<Option<FeedEntry>, RecordError> {
        if entry.index < self.next {
            return Ok(None);
        }
        let decoded: Result<Vec<_>, _> = entry.records.into_iter().map(MetadataRecord::decode).collect();
        let records = decoded?;
        if !entry.is_whole {
            return Ok(Some(FeedEntry::change(entry.index, records)));
        }
        let known = self.whole.take().filter(|whole| whole.index == entry.index);
        let mut whole = match known {
            Some(whole) if position(&whole) == entry.position => whole,
            _ if entry.position == 0 => FeedEntry::begin_whole(entry.index),
            // This is not the next piece: the transfer starts over.
            _ => return Ok(None),
        };
        whole.records.extend(records);
        if entry.is_last {
            return Ok(Some(whole));
        }
        self.whole = Some(whole);
        Ok(None)
    }
}

fn position(whole: &FeedEntry) -> i64 {
    i64::try_from(whole.records.len()).unwrap_or(i64::MAX)
}
