//! Restores partitions before the member reads them, and has the runner commit before they are revoked.

use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::Shared;
use super::changelog::Restored;
use crate::concurrent::may_pass;
use crate::error::Error;
use crate::group::{GroupHandle, RebalanceListener};
use crate::offsets::{Position, TopicPartition};
use crate::retry::Backoff;

/// The runner ends its transaction before it applies one of these.
pub(super) enum Event {
    /// Sent before the member returns a record of these partitions.
    Restored(Vec<Restored>),
    /// The sender is dropped when the runner has forgotten the partitions.
    Removed(Vec<TopicPartition>, Option<oneshot::Sender<()>>),
    Stop(Result<(), Error>),
}

pub(super) struct Listener {
    pub shared: Arc<Shared>,
    /// Has a few events for each rebalance.
    pub events: mpsc::UnboundedSender<Event>,
}

impl Listener {
    fn tell(&self, event: Event) {
        // The member is closed after the runner has ended.
        let _ended = self.events.send(event);
    }

    /// Waits until the runner has committed, and has forgotten these partitions.
    async fn remove(&self, places: &[TopicPartition]) {
        let (forgotten, wait) = oneshot::channel();
        self.tell(Event::Removed(places.to_vec(), Some(forgotten)));
        let _dropped = wait.await;
    }

    async fn restore(&self, places: &[TopicPartition]) -> Result<Vec<Restored>, Error> {
        // Partitions that were lost before must no longer count towards the limit.
        self.remove(&[]).await;
        let mut backoff = Backoff::default();
        loop {
            let used_bytes = self.shared.meters().state_bytes;
            match self.shared.changelog.restore(places, used_bytes).await {
                Err(error) if may_pass(&error) => {
                    tracing::warn!(%error, "cannot restore the processor's state; retrying");
                    self.shared.restore_failure.note(&error);
                }
                restored => return restored,
            }
            sleep(backoff.next()).await;
        }
    }
}

impl RebalanceListener for Listener {
    fn positions<'a>(
        &'a self,
        places: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = Vec<(TopicPartition, Position)>> + Send + 'a>> {
        Box::pin(async move {
            let restored = match self.restore(places).await {
                Ok(restored) => restored,
                Err(error) => {
                    self.tell(Event::Stop(Err(error)));
                    return std::future::pending().await;
                }
            };
            // The offsets that the member has fetched are outdated if it has lost its session since.
            let position = |it: &Restored| {
                let place =
                    TopicPartition { topic: self.shared.changelog.input.clone(), partition: it.partition };
                Some((place, Position::Offset(it.position?)))
            };
            let positions = restored.iter().filter_map(position).collect();
            self.tell(Event::Restored(restored));
            self.shared.restore_failure.clear();
            positions
        })
    }

    fn revoked<'a>(
        &'a self,
        _group: &'a GroupHandle,
        places: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(self.remove(places))
    }

    fn lost(&self, places: &[TopicPartition]) {
        self.tell(Event::Removed(places.to_vec(), None));
    }
}
