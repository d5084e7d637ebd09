//! The last commit and leaving the group, within `close_max`.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Member;
use crate::error::Error;
use crate::group::{GroupProtocol, calls};
use crate::heartbeats::LEAVE_MAX;
use crate::retry::Retries;

/// How often a member that waits for its listener checks for an outage.
const CHECK_EVERY: Duration = Duration::from_millis(100);

impl Member {
    pub(super) async fn end(&mut self) -> Result<(), Error> {
        if let Some(work) = &self.handle.work {
            self.with_heartbeats(work.drain(&self.owned, Duration::MAX)).await;
        }
        let (begun, close_max) = (Instant::now(), self.handle.client.close_max());
        self.revoke_at_end(close_max).await;
        // In an outage, the listener has probably spent its time waiting for brokers too.
        let since = if self.is_cut_off() { begun } else { Instant::now() };
        let deadline = since + close_max;
        let committed = match self.options.commit_every {
            Some(_) => {
                let what = format!("committing the offsets of group {}", self.options.group);
                Retries::since(since, what, close_max).attempt(self.handle.commit()).await
            }
            None => Ok(()),
        };
        self.handle.remove(|_| true);
        if timeout_at(deadline, self.leave()).await.is_err() {
            tracing::debug!(group = %self.options.group, "no time is left to tell the group that this member leaves");
        }
        committed
    }

    /// Calls the listener, and gives it no more than `close_max` during an outage.
    async fn revoke_at_end(&self, close_max: Duration) {
        let Some(listener) = self.options.listener.as_ref().filter(|_| !self.owned.is_empty()) else {
            return;
        };
        self.handle.consumer.pause_all(&self.owned);
        let revoked = self.with_heartbeats(listener.revoked(&self.handle, &self.owned));
        let outage = async {
            sleep(close_max).await;
            while !self.is_cut_off() {
                sleep(CHECK_EVERY).await;
            }
        };
        tokio::select! {
            Ok(()) = timeout(self.options.rebalance_max, revoked) => return,
            _ended = timeout(self.options.rebalance_max, outage) => {}
        }
        tracing::warn!(group = %self.options.group, "leaving the group before the listener has finished");
    }

    fn is_cut_off(&self) -> bool {
        let health = self.handle.condition.membership.health();
        self.handle.client.has_outage() || !health.is_ready()
    }

    async fn leave(&mut self) {
        let me = self.handle.committer().clone();
        if let Some(heartbeats) = self.heartbeats.take() {
            heartbeats.leave().await;
        } else if self.options.protocol == GroupProtocol::Classic
            && !me.member.is_empty()
            && me.instance.is_none()
        {
            let left = calls::leave(&self.handle.client, &me, "its consumer is closed", LEAVE_MAX).await;
            if let Err(error) = left {
                tracing::debug!(group = %self.options.group, %error, "cannot tell the group that this member leaves");
            }
        }
    }
}
