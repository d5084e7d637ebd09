//! The feed of committed metadata from any coordinator that can be reached: a long poll on its own connection.
//!
//! The feed prefers the leader, which has new entries first. If that fails, the feed stays with a coordinator
//! that works until there is a new leader.

use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::image::{MetadataRecord, RecordError};
use ottla_cluster::links::LinkFault;
use ottla_protocol::generated::fetch_metadata::{FetchMetadataRequest, FetchMetadataResponse, MetadataEntry};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::{Message, Str};
use ottla_transport::client::Client;
use tokio::sync::watch;
use tokio::time::Instant;

use super::connection::{Pending, connect, decode};
use super::{KnownLeader, QuorumClient, pause};
use crate::feed::{FeedEntry, FeedError};
use crate::limits::{FEED_ANSWER_MS_MAX, FEED_BYTES, FEED_PAUSE_MS_MAX, FEED_WAIT_MS, RETRY_PAUSE_MS};
use crate::links::{LinkError, Traffic};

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
    /// The last term whose leader the feed has tried.
    tried_term: Option<i32>,
    /// Whether the interruption was logged.
    is_lost: bool,
}

/// The present connection.
#[derive(Debug)]
struct FeedConnection {
    address: String,
    client: Client,
    /// The awaited response with the time of its request. It is kept when the wait is cancelled.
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
            tried_term: None,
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
    pub(super) async fn lost(&mut self, error: &str) {
        let address = self.connection.take().map(|connection| connection.address);
        if let Some(address) = &address {
            self.avoid(address);
        }
        self.remote.state().is_feed_interrupted = true;
        if !std::mem::replace(&mut self.is_lost, true) {
            let address = address.unwrap_or_default();
            tracing::warn!(%address, %error, "the metadata feed is interrupted: trying another coordinator");
        }
        let far = Instant::now() + Duration::from_secs(3600);
        pause(&mut self.leader, self.pause_ms, far).await;
        self.pause_ms = (self.pause_ms * 2).min(FEED_PAUSE_MS_MAX);
    }

    /// Has a coordinator tried last. If it leads, heartbeats still go to it: they may pass where metadata does not.
    fn avoid(&self, address: &str) {
        self.remote.state().silent.insert(address.to_owned(), Instant::now());
    }

    /// The next response; `None` when another coordinator has become leader. Cancel-safe: the next call waits for the same response.
    async fn poll(&mut self) -> Result<Option<FetchMetadataResponse>, String> {
        self.ensure_connected().await?;
        let request = self.request();
        let connection = self.connection.as_mut().expect("it is connected");
        if connection.pending.is_none() {
            let body = request.encode(0).map_err(|error| error.to_string())?;
            let sent = connection.client.send(ApiKey::FetchMetadata, 0, &body).await;
            connection.pending = Some((sent.map_err(|error| error.to_string())?, Instant::now()));
        }
        let (pending, began) = connection.pending.as_mut().expect("it was set just now");
        let tried_term = self.tried_term;
        let frame = tokio::select! {
            biased;
            frame = pending => frame.map_err(LinkError::from),
            // This feed keeps the sender alive.
            _ = self.leader.wait_for(|leader| is_untried(leader, tried_term)) => return Ok(None),
        };
        let invalid = |error| LinkError::new(LinkFault::Rejected, error);
        let response = frame.and_then(|frame| decode(frame, ApiKey::FetchMetadata).map_err(invalid));
        self.remote.note_link(
            &connection.address,
            Traffic::Metadata,
            *began,
            response.as_ref().err().map(|it| it.fault),
        );
        connection.pending = None;
        response.map(Some).map_err(|error| error.to_string())
    }

    /// Connects to a new leader, or to the next coordinator if there is no connection.
    async fn ensure_connected(&mut self) -> Result<(), String> {
        let (term, leader) = {
            let known = self.leader.borrow_and_update();
            let is_new = is_untried(&known, self.tried_term);
            (is_new.then_some(known.term), known.address.clone().filter(|_| is_new))
        };
        self.tried_term = self.tried_term.max(term);
        let leader = leader.filter(|it| !self.remote.state().is_own(it));
        if self
            .connection
            .as_ref()
            .is_some_and(|it| leader.as_ref().is_none_or(|leader| *leader == it.address))
        {
            return Ok(());
        }
        self.connection = None;
        let address = leader.or_else(|| self.remote.next_in_turn()).ok_or("no coordinator is known")?;
        let silence_max = Duration::from_millis(u64::from(FEED_WAIT_MS.unsigned_abs()) + FEED_ANSWER_MS_MAX);
        let began = Instant::now();
        match connect(&address, self.remote.node_at(&address), &self.remote.options, Some(silence_max)).await
        {
            Ok(client) => self.connection = Some(FeedConnection { address, client, pending: None }),
            Err(error) => {
                self.remote.note_link(&address, Traffic::Control, began, Some(error.fault));
                self.avoid(&address);
                return Err(error.to_string());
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
    pub(super) async fn take(
        &mut self,
        response: FetchMetadataResponse,
    ) -> Result<Vec<Arc<FeedEntry>>, FeedError> {
        let address =
            self.connection.as_ref().map_or_else(String::new, |connection| connection.address.clone());
        let own_id = self.remote.state().own_id;
        if own_id.is_some_and(|id| response.nodes.iter().all(|node| node.node_id != id)) {
            // After `recover-quorum`, its log may differ from the entries that this node has applied.
            self.lost("this node is not a member of that coordinator's quorum").await;
            return Ok(Vec::new());
        }
        if let Err(own) = self.remote.learn_from(&response) {
            let error = FeedError::OtherCluster {
                address: address.clone(),
                found: response.cluster_id.to_string(),
                own,
            };
            if !self.remote.skips_other_cluster(&address, &error.to_string()) {
                return Err(error);
            }
            self.lost(&error.to_string()).await;
            return Ok(Vec::new());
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
        let is_behind = response.node_id != response.leader_id && self.remote.state().committed >= self.next;
        let is_useless = response.entries.is_empty() && (response.leader_id < 0 || is_behind);
        self.remote.state().is_feed_interrupted = is_useless;
        if is_useless {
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

impl Drop for RemoteFeed {
    fn drop(&mut self) {
        self.remote.state().is_feed_interrupted = false;
    }
}

fn is_untried(leader: &KnownLeader, tried_term: Option<i32>) -> bool {
    leader.address.is_some() && Some(leader.term) > tried_term
}

fn position(whole: &FeedEntry) -> i64 {
    i64::try_from(whole.records.len()).unwrap_or(i64::MAX)
}
