//! Remembers who has written to which topic. That costs a produce request one lookup for each topic, and never makes it wait for room.

use std::sync::Arc;

use ottla_protocol::ids::Uuid;

use super::recent::{Entry, Recent, Sender};
use crate::clock::now_ms;
use crate::limits::{REMEMBERED_MS_MAX, WRITERS_MAX};
use crate::metrics::budgets::{Budgets, Limit};

#[derive(Clone, Debug)]
pub(crate) struct Writer {
    pub topic_id: Uuid,
    /// Empty for none.
    pub transactional_id: Box<str>,
    pub first_ms: i64,
}

pub(crate) struct Writers(Recent<Writer>);

impl Writers {
    pub(crate) fn new(budgets: &Budgets) -> Arc<Self> {
        let writers = Arc::new(Self(Recent::new(WRITERS_MAX)));
        budgets.watch_part(Limit::REMEMBERED_WRITERS, &writers, |writers| writers.0.level());
        writers
    }

    /// While the table is full, a new writer is left out.
    pub(crate) fn note(&self, sender: Sender<&str>, topic_id: Uuid, transactional_id: &str, now_ms: i64) {
        let new = || Writer { topic_id, transactional_id: transactional_id.into(), first_ms: now_ms };
        self.0.note(sender, (topic_id, transactional_id), now_ms, new, |_| ());
    }

    /// What `pick` makes of the writers, in no order, and whether some are missing for lack of room.
    pub(crate) fn find<R>(&self, pick: impl FnMut(&Entry<Writer>) -> Option<R>) -> (Vec<R>, bool) {
        (self.0.find(pick), self.0.has_lost_since(now_ms() - REMEMBERED_MS_MAX))
    }

    /// Forgets what is too old, and makes room for new writers.
    pub(crate) fn sweep(&self) {
        let now_ms = now_ms();
        self.0.retain(|entry| now_ms - entry.noted_ms <= REMEMBERED_MS_MAX);
        self.0.make_room(now_ms, |_| true);
    }
}
