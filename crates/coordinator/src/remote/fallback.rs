//! The feed of a broker with a coordinator in its process. While that coordinator hears no leader or stays
//! behind, the metadata comes from another one. The broker's image may then be ahead of its coordinator's.

use std::sync::Arc;

use tokio::time::sleep;

use super::QuorumClient;
use super::feed::RemoteFeed;
use crate::driver_handle::DriverHandle;
use crate::feed::{FeedEntry, FeedError, LocalFeed};
use crate::leadership::Leadership;
use crate::limits::{FALLBACK_CHECK, LEADER_NAMED};

#[derive(Debug)]
pub(crate) struct FeedWithFallback {
    local: LocalFeed,
    fallback: Fallback,
}

#[derive(Debug)]
struct Fallback {
    driver: DriverHandle,
    peers: Arc<QuorumClient>,
    /// Present while it is needed.
    remote: Option<RemoteFeed>,
}

impl FeedWithFallback {
    pub(crate) fn new(driver: DriverHandle, peers: Arc<QuorumClient>, from: i64) -> Self {
        Self { local: driver.feed(from), fallback: Fallback { driver, peers, remote: None } }
    }

    pub(crate) fn next_index(&self) -> i64 {
        self.local.next
    }

    /// See [`crate::MetadataFeed::next`].
    pub(crate) async fn next(&mut self) -> Result<Vec<Arc<FeedEntry>>, FeedError> {
        let from = self.local.next;
        // Both branches are cancel-safe.
        tokio::select! {
            biased;
            entries = self.local.next() => {
                self.fallback.remote = None;
                entries
            }
            entries = self.fallback.next(from) => {
                self.local.next = entries.last().map_or(from, |last| last.index + 1);
                Ok(entries)
            }
        }
    }
}

impl Fallback {
    /// Returns entries only while the local coordinator does not get them. Cancel-safe.
    async fn next(&mut self, from: i64) -> Vec<Arc<FeedEntry>> {
        let Self { driver, peers, remote } = self;
        loop {
            let Some(feed) = remote else {
                // `driver` keeps the sender alive.
                driver.published.leadership().wait_for(Leadership::has_others).await.ok();
                while keeps_up(driver, peers).await {}
                peers.learn(&driver.local_node, &Leadership::told_by(&driver.local_node));
                *remote = Some(RemoteFeed::new(peers.clone(), from));
                continue;
            };
            tokio::select! {
                entries = feed.next() => match entries {
                    Ok(entries) => return entries,
                    // Only the local coordinator's errors end the feed.
                    Err(error) => feed.lost(&error.to_string()).await,
                },
                () = async { while !keeps_up(driver, peers).await {} } => *remote = None,
            }
        }
    }
}

/// Whether, after a moment, the local coordinator hears a leader and has what is committed now.
async fn keeps_up(driver: &DriverHandle, peers: &QuorumClient) -> bool {
    let committed = peers.state().committed;
    sleep(FALLBACK_CHECK).await;
    driver.local_node.is_led_within(LEADER_NAMED) && *driver.published.committed().borrow() >= committed
}
