//! Which leader is asked next, where the number of records is limited. If all were asked at once, each would lock that
//! many, and those that the program does not take would use up one of their deliveries.

use std::collections::VecDeque;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Turns {
    /// The brokers that can be asked. It is the turn of the first.
    queue: VecDeque<i32>,
    /// How many more fetches must not wait, since another broker has just had records.
    hurried: usize,
}

impl Turns {
    pub fn current(&self) -> Option<i32> {
        self.queue.front().copied()
    }

    pub fn set_ready(&mut self, broker: i32, is_ready: bool) {
        if !is_ready {
            self.queue.retain(|other| *other != broker);
        } else if !self.queue.contains(&broker) {
            self.queue.push_back(broker);
        }
    }

    /// How long the current fetch may wait for records, if a whole round may take `wait_max`.
    pub fn wait(&self, wait_max: Duration) -> Duration {
        let brokers = u32::try_from(self.queue.len().max(1)).unwrap_or(u32::MAX);
        if self.hurried > 0 { Duration::ZERO } else { wait_max / brokers }
    }

    /// Ends the current turn.
    pub fn pass(&mut self, has_records: bool) {
        self.hurried = if has_records { self.queue.len() } else { self.hurried }.saturating_sub(1);
        if let Some(broker) = self.queue.pop_front() {
            self.queue.push_back(broker);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_brokers_do_not_hold_up_one_that_has_records() {
        let mut turns = Turns::default();
        [1, 2, 3, 4, 1].into_iter().for_each(|broker| turns.set_ready(broker, true));
        turns.set_ready(4, false);
        let asked = [true, false, false, false, false].map(|has_records| {
            let turn = (turns.current().unwrap(), turns.wait(Duration::from_millis(300)).as_millis());
            turns.pass(has_records);
            turn
        });
        assert_eq!(asked, [(1, 100), (2, 0), (3, 0), (1, 100), (2, 100)]);
    }
}
