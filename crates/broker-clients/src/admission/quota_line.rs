//! The connections that share a fetch quota and got no records because it is in debt. If whoever asks at the right moment were served, some
//! would never be. So the longer one has waited, the more debt it may add to; and one that is passed while it is first is served next
//! time in any case, so that nobody has to wait for a client that is slow or gone.

use std::time::{Duration, Instant};

use crate::limits::{FETCH_QUOTA_DEBT_MAX, FETCH_QUOTA_PLACE_IDLE_MAX, FETCH_QUOTA_TURN};

#[derive(Debug, Default)]
pub(super) struct QuotaLine {
    /// The longest waiting first. So those that were passed come before all others.
    places: Vec<Place>,
}

#[derive(Debug)]
struct Place {
    connection_id: u64,
    asked_at: Instant,
    was_passed: bool,
}

impl QuotaLine {
    /// Whether the connection may have records while the quota has this debt. Without debt everybody may.
    pub(super) fn admits(&self, connection_id: u64, debt: Duration) -> bool {
        let mut debt_max = FETCH_QUOTA_DEBT_MAX;
        for place in &self.places {
            match (place.connection_id == connection_id, place.was_passed) {
                (true, true) => return true,
                (true, false) => break,
                (false, true) => {}
                (false, false) => debt_max = debt_max.saturating_sub(FETCH_QUOTA_TURN),
            }
        }
        debt <= debt_max
    }

    /// The connection was not admitted. It keeps its place, or gets the last if `has_room` agrees to that many bytes for the line.
    pub(super) fn wait(&mut self, connection_id: u64, now: Instant, has_room: impl FnOnce(usize) -> bool) {
        self.places
            .retain(|place| now.saturating_duration_since(place.asked_at) < FETCH_QUOTA_PLACE_IDLE_MAX);
        if let Some(place) = self.places.iter_mut().find(|place| place.connection_id == connection_id) {
            place.asked_at = now;
        } else if has_room(2 * (self.places.len() + 1) * size_of::<Place>()) {
            self.places.push(Place { connection_id, asked_at: now, was_passed: false });
        }
    }

    /// The connection has got records.
    pub(super) fn served(&mut self, connection_id: u64) {
        let own = self.places.iter().position(|place| place.connection_id == connection_id);
        let ahead = own.unwrap_or(self.places.len());
        if let Some(first) = self.places[..ahead].iter_mut().find(|place| !place.was_passed) {
            first.was_passed = true;
        }
        if let Some(own) = own {
            self.places.remove(own);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::FETCH_QUOTA_PAUSE_MAX;

    /// Connections ask for ten minutes, each again after its pause and its `delay`; a response costs `cost`. Returns how often each was
    /// served, and the highest debt.
    fn share(delays: &[Duration], cost: Duration) -> (Vec<u32>, Duration) {
        let (start, mut line) = (Instant::now(), QuotaLine::default());
        let (mut next, mut served) = (vec![start; delays.len()], vec![0; delays.len()]);
        let (mut paid_at, mut debt_max) = (start, Duration::ZERO);
        loop {
            let (index, now) = next.iter().copied().enumerate().min_by_key(|(_, at)| *at).unwrap();
            if now - start > Duration::from_secs(600) {
                return (served, debt_max);
            }
            if line.admits(index as u64, paid_at.saturating_duration_since(now)) {
                line.served(index as u64);
                served[index] += 1;
                paid_at = paid_at.max(now) + cost;
            } else {
                line.wait(index as u64, now, |_| true);
            }
            debt_max = debt_max.max(paid_at - now);
            next[index] = now + (paid_at - now).min(FETCH_QUOTA_PAUSE_MAX) + delays[index];
        }
    }

    #[test]
    fn connections_take_turns_at_the_rate_however_large_their_batches_are() {
        for cost in [FETCH_QUOTA_TURN, Duration::from_secs(1), Duration::from_secs(3)] {
            let mut delays = vec![Duration::from_millis(1); 60];
            delays[7] = Duration::from_secs(5);
            let (served, debt_max) = share(&delays, cost);
            let fair = 600.0 / cost.as_secs_f64() / 60.0;
            assert!(
                served.iter().all(|count| (0.6 * fair..=1.3 * fair).contains(&f64::from(*count))),
                "{served:?}"
            );
            assert!(debt_max <= FETCH_QUOTA_DEBT_MAX + 8 * cost, "{debt_max:?}");
        }
    }

    #[test]
    fn connections_that_are_gone_hold_up_nobody_and_are_forgotten() {
        let (now, mut line) = (Instant::now(), QuotaLine::default());
        (0..100).for_each(|id| line.wait(id, now, |_| true));
        assert!(line.admits(100, Duration::ZERO) && !line.admits(100, FETCH_QUOTA_TURN));
        line.wait(100, now + FETCH_QUOTA_PLACE_IDLE_MAX, |_| true);
        assert!(line.admits(100, FETCH_QUOTA_DEBT_MAX) && line.places.len() == 1);
    }
}
