//! ShareFetch at an entry of the relay, which takes turns between its own partitions and the leaders of the others.

use std::time::Duration;

use ottla_protocol::generated::share_fetch::ShareFetchRequest;
use tokio::time::{Instant, sleep_until, timeout};

use super::{BATCH_OPTIMIZED, Parts, RECORD_LIMIT, ShareFetch};
use crate::api::relay::share::{RemoteParts, RemoteShares};

/// How often the leaders are asked while they have no records. They must not wait themselves: if several of them locked records, the
/// response would have more than the client wants.
const POLL_PERIOD: Duration = Duration::from_millis(200);
/// How long a leader may hold up the other sources. Records that it locks later are delivered again when their locks expire.
const ANSWER_MAX: Duration = Duration::from_secs(3);

impl ShareFetch {
    /// Returns the records of the first source that has some: this broker, or one of the leaders. Errors of leaders do not end the wait.
    pub(super) async fn acquire_anywhere(&mut self) -> (Parts, RemoteParts) {
        let leaders = self.remote.as_ref().map(RemoteShares::leaders).unwrap_or_default();
        if leaders.is_empty() || self.records_max == 0 || self.max_bytes == 0 {
            return (self.acquire().await, RemoteParts::new());
        }
        // Each request begins with another source, so that none is starved.
        let mut sources: Vec<_> = leaders.into_iter().map(Some).chain([None]).collect();
        let first = self.epoch.unsigned_abs() as usize % sources.len();
        sources.rotate_left(first);
        let (deadline, mut remote) = (self.deadline, RemoteParts::new());
        loop {
            for source in &sources {
                let Some((leader, shares)) = source.zip(self.remote.as_ref()) else {
                    self.deadline = Instant::now();
                    let parts = self.acquire().await;
                    if !parts.values().any(Result::is_ok) {
                        continue;
                    }
                    return (parts, remote);
                };
                let Some(wanted) = self.wanted_from_leader() else { return (Parts::new(), remote) };
                remote.extend(timeout(ANSWER_MAX, shares.acquire(leader, wanted)).await.unwrap_or_default());
                remote.retain(|_, data| data.error_code != 0 || !data.acquired_records.is_empty());
                if remote.values().any(|data| data.error_code == 0) {
                    return (Parts::new(), remote);
                }
            }
            self.deadline = deadline.min(Instant::now() + POLL_PERIOD);
            let parts = self.acquire().await;
            if !parts.is_empty() {
                return (parts, remote);
            }
            sleep_until(self.deadline).await;
            if self.deadline >= deadline || self.session.member.is_gone() {
                return (parts, remote);
            }
        }
    }

    /// The limits of a request to a leader; `None` if the client's quota allows no records.
    fn wanted_from_leader(&self) -> Option<ShareFetchRequest> {
        let allowed =
            self.meter.as_ref().map_or(Some(self.max_bytes), |it| it.fetch_bytes_max(self.max_bytes));
        if let (None, Some(meter)) = (allowed, &self.meter) {
            meter.withhold();
        }
        Some(ShareFetchRequest {
            max_bytes: allowed?.try_into().unwrap_or(i32::MAX),
            max_records: self.records_max.try_into().unwrap_or(i32::MAX),
            batch_size: self.batch_size.try_into().unwrap_or(0),
            share_acquire_mode: if self.is_strict { RECORD_LIMIT } else { BATCH_OPTIMIZED },
            ..Default::default()
        })
    }
}
