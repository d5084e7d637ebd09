//! Sends handlers' requests to groups. If the state machine does not answer immediately, the response is a future, and the connection's
//! next requests need not wait for it.

use std::future::Future;
use std::time::Duration;

use ottla_cluster::groups::{Client, Reply, Request};
use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_fetch::OffsetFetchRequest;
use tokio::sync::oneshot;

use crate::handler_response::HandlerResponse;

/// The machine's reply, now or later. The sender is dropped with the shard.
pub(super) enum ShardReply {
    /// The machine has replied immediately.
    Now(Reply),
    /// The machine will reply.
    Later(oneshot::Receiver<Reply>),
}

impl super::Groups {
    /// Sends a request to the group. `Err` says why there is no reply.
    pub(crate) fn ask(
        &self,
        image: &MetadataImage,
        group_id: &str,
        client: &Client,
        request: Request,
    ) -> HandlerResponse<Result<Reply, ErrorCode>> {
        let asked = self.shard_of(image, group_id).and_then(|shard| shard.ask(client, request));
        match asked {
            Ok(ShardReply::Now(reply)) => HandlerResponse::Now(Ok(reply)),
            Ok(ShardReply::Later(reply)) => {
                HandlerResponse::Later(Box::pin(async { reply.await.map_err(|_| ErrorCode::NotCoordinator) }))
            }
            Err(code) => HandlerResponse::Now(Err(code)),
        }
    }

    /// [`Groups::ask`](super::Groups::ask) for requests that only wait for the disk: after `offsets.commit.timeout.ms` the client gets
    /// COORDINATOR_NOT_AVAILABLE, as in Kafka. What was written may still take effect.
    pub(crate) fn ask_to_store(
        &self,
        image: &MetadataImage,
        group_id: &str,
        client: &Client,
        request: Request,
    ) -> HandlerResponse<Result<Reply, ErrorCode>> {
        match self.ask(image, group_id, client, request) {
            HandlerResponse::Later(reply) => {
                HandlerResponse::Later(Box::pin(within(self.context.config.commit_timeout, reply)))
            }
            reply => reply,
        }
    }

    /// Waits for commits of the requested offsets that are not on disk yet, for at most `offsets.commit.timeout.ms`, and returns whether
    /// some are still in progress after that; `None` if there are no such commits. Requests for stable offsets wait for commits of all
    /// clients, others only for those of their own connection. Topics have to be named, not identified by id.
    pub(crate) fn commits_under_way(
        &self,
        client: &Client,
        image: &MetadataImage,
        asked: &OffsetFetchRequest,
    ) -> Option<impl Future<Output = bool> + Send + use<>> {
        let connection = (!asked.require_stable).then_some(client.connection);
        let under_way = asked.groups.iter().filter_map(|group| {
            let shard = self.shard_of(image, &group.group_id).ok()?;
            shard.commit_under_way(connection, group)
        });
        let under_way: Vec<_> = under_way.collect();
        if under_way.is_empty() {
            return None;
        }
        let timeout = self.context.config.commit_timeout;
        Some(async move {
            let ended = async {
                for mut commit in under_way {
                    // Nothing is ever sent: an error means that the commit is finished.
                    commit.changed().await.ok();
                }
            };
            tokio::time::timeout(timeout, ended).await.is_err()
        })
    }
}

async fn within(
    timeout: Duration,
    reply: impl Future<Output = Result<Reply, ErrorCode>>,
) -> Result<Reply, ErrorCode> {
    tokio::time::timeout(timeout, reply).await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
}
