//! What a member knows about its own health, apart from that of its client and its partitions.

use std::sync::{Arc, Mutex, MutexGuard};

use crate::health::{Health, LastFailure};

pub(super) struct Condition {
    phase: Mutex<Health>,
    /// Failures to join the group or to send heartbeats.
    pub membership: Arc<LastFailure>,
    /// Failures of automatic commits.
    pub commits: LastFailure,
    /// Subscribed topics that are missing or must not be read.
    pub topics: LastFailure,
}

impl Condition {
    pub fn new(group: &str) -> Condition {
        let (membership, commits, topics) = Default::default();
        let phase = Mutex::new(Health::Starting(format!("joining group {group}")));
        Condition { phase, membership, commits, topics }
    }

    fn phase(&self) -> MutexGuard<'_, Health> {
        self.phase.lock().expect("no panic under this lock")
    }

    /// Has no effect after [`Health::Stopped`].
    pub fn enter(&self, next: Health) {
        let mut phase = self.phase();
        if !matches!(*phase, Health::Stopped(_)) {
            *phase = next;
        }
    }

    pub fn health(&self) -> Health {
        let phase = self.phase().clone();
        phase.and(self.membership.health()).and(self.commits.health()).and(self.topics.health())
    }
}
