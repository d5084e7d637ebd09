//! `consume --idle-exit`: tells a topic that has no more records from one whose records cannot be fetched.

use std::time::Duration;

use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_client_sdk::internals::{find_offsets_once, refresh};
use ottla_client_sdk::{Client, Isolation, Position, TopicPartition};
use ottla_protocol::text::counted;
use tokio::time::Instant;

use crate::failure::Unavailable;

/// Measures the time since the last record, without the time in which a quota has throttled the client.
pub(super) struct IdleTimer {
    idle: Duration,
    counted_until: Instant,
}

impl IdleTimer {
    pub fn new(now: Instant) -> IdleTimer {
        IdleTimer { idle: Duration::ZERO, counted_until: now }
    }

    /// Returns the idle time. Must be called often, since only the end of the last pause is known.
    pub fn advance(&mut self, now: Instant, throttled_until: Option<Instant>) -> Duration {
        let since = throttled_until.map_or(self.counted_until, |until| until.max(self.counted_until));
        self.idle += now.saturating_duration_since(since);
        self.counted_until = now;
        self.idle
    }
}

/// Fails if a partition's leader is missing, isolated or does not respond. A consumer reports that only after its timeout.
pub(super) async fn check_available(client: &Client, places: Vec<TopicPartition>) -> Result<(), Unavailable> {
    if places.is_empty() {
        return Ok(());
    }
    let mut topics = Vec::from_iter(places.iter().map(|place| place.topic.clone()));
    topics.dedup();
    let wanted = Vec::from_iter(places.into_iter().map(|place| (place, Position::End)));
    let lookup = async {
        refresh(client, &topics).await?;
        Ok(find_offsets_once(client, &wanted, Isolation::Uncommitted).await)
    };
    let Some(found) = briefly(PATIENCE, lookup).await else {
        return Err(Unavailable(
            "--idle-exit expired while a broker did not respond, so records may be missing".to_owned(),
        ));
    };
    let mut failed = found.into_iter().filter_map(|(place, found)| Some((place, found.err()?)));
    let Some((place, error)) = failed.next() else { return Ok(()) };
    let others = match failed.count() {
        0 => String::new(),
        count => format!(" and {}", counted(count, "more partition")),
    };
    Err(Unavailable(format!(
        "--idle-exit expired while {place}{others} could not be read, so records may be missing: {error}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_time_is_not_idle_time() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut timer = IdleTimer::new(start);
        let looks = [(1, None), (2, Some(10)), (9, Some(10)), (11, Some(10)), (13, Some(10))];
        let idle = looks.map(|(now, until)| timer.advance(at(now), until.map(at)).as_secs());
        assert_eq!(idle, [1, 1, 1, 2, 4]);
    }
}
