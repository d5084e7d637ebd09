//! Remembers the errors that clients have got, and logs the first of each kind. `api::call` tells it those of all responses, `api::dispatch`
//! those that close a connection.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::phrases::kerberos::cause_and_details;
use ottla_protocol::text::printable;
use ottla_protocol::wire::Subject;
use ottla_transport::server::LogGate;

use super::recent::{Entry, Recent, Sender, cut};
use crate::clock::now_ms;
use crate::limits::{
    ERROR_GAP_MS_MAX, ERROR_LINE_PERIOD_MS, ERROR_LINES_MAX, ERROR_REASON_BYTES_MAX, ERROR_RETURN_MS_MAX,
    ERROR_RETURNS, ERRORS_MAX, REMEMBERED_MS_MAX,
};
use crate::metrics::Metrics;
use crate::metrics::budgets::Limit;

/// An error that a client gets.
#[derive(Clone, Copy, Debug)]
pub struct Occurrence<'a> {
    /// `None` outside of a request.
    pub api: Option<ApiKey>,
    /// That of an error code, or one in the same style for what has none.
    pub name: &'static str,
    /// With a topic's id only if the client did not know its name.
    pub subject: Subject<'a>,
    pub reason: &'a str,
    /// It is part of the normal course, and counts only after it has kept coming for this long.
    pub patience_ms: i64,
    /// It also counts if it comes back again and again, however briefly.
    pub counts_returns: bool,
}

impl<'a> Occurrence<'a> {
    /// One that concerns nothing in particular, and counts at once.
    pub fn new(api: Option<ApiKey>, name: &'static str, reason: &'a str) -> Self {
        Self { api, name, subject: Subject::default(), reason, patience_ms: 0, counts_returns: false }
    }
}

/// All occurrences of an error for one sender, API and subject.
#[derive(Clone, Debug, Default)]
pub struct Remembered {
    pub api: Option<ApiKey>,
    pub name: &'static str,
    pub topic: Box<str>,
    /// The client has sent only the topic's id, and may have no right to know its name.
    pub is_topic_looked_up: bool,
    pub partition: Option<i32>,
    pub group_id: Box<str>,
    pub transactional_id: Box<str>,
    pub reason: String,
    /// 0 while none of them counts.
    pub count: u64,
    pub first_ms: i64,
    pub last_ms: i64,
    /// When the occurrences began that have followed each other closely up to the last one.
    run_since_ms: i64,
    /// How often they have come back after a pause; `None` if that does not make them count.
    returns: Option<u32>,
    /// The occurrences that do not count yet, and when they began.
    pending_count: u64,
    pending_since_ms: i64,
}

impl Remembered {
    pub fn code(&self) -> Option<ErrorCode> {
        ErrorCode::ALL.iter().copied().find(|code| code.name() == self.name)
    }

    fn counts(&self) -> bool {
        self.count > 0
    }

    /// After a longer pause, what does not count yet is forgotten.
    fn pause_ms_max(&self) -> i64 {
        if self.returns.is_some() { ERROR_RETURN_MS_MAX } else { ERROR_GAP_MS_MAX }
    }

    /// Returns whether the occurrence counts.
    fn add(&mut self, occurrence: &Occurrence<'_>, previous_ms: i64, now_ms: i64) -> bool {
        let pause_ms = now_ms - previous_ms;
        if pause_ms > self.pause_ms_max() {
            (self.run_since_ms, self.pending_since_ms, self.pending_count) = (now_ms, now_ms, 0);
            self.returns = self.returns.map(|_| 0);
        } else if pause_ms > ERROR_GAP_MS_MAX {
            (self.run_since_ms, self.returns) = (now_ms, self.returns.map(|count| count + 1));
        }
        self.pending_count += 1;
        if occurrence.patience_ms > (now_ms - self.run_since_ms).max(0) && self.returns < Some(ERROR_RETURNS)
        {
            return false;
        }
        if !self.counts() {
            self.first_ms = self.pending_since_ms;
        }
        self.count += std::mem::take(&mut self.pending_count);
        (self.last_ms, self.partition) = (now_ms, occurrence.subject.partition);
        if self.reason != occurrence.reason {
            self.reason = occurrence.reason.to_owned();
        }
        true
    }
}

pub struct Errors {
    recent: Recent<Remembered>,
    started_ms: i64,
    /// A leaf.
    lines: Mutex<Lines>,
    metrics: Arc<Metrics>,
}

/// What was lately logged.
struct Lines {
    /// When each kind was, by its hash. The gate and their expiry bound their number.
    kinds: HashMap<u64, i64>,
    gate: LogGate,
    overflow_gate: LogGate,
}

impl Errors {
    pub fn new(metrics: &Arc<Metrics>) -> Arc<Self> {
        let lines = Lines {
            kinds: HashMap::new(),
            gate: LogGate::new(ERROR_LINES_MAX),
            overflow_gate: LogGate::new(1),
        };
        let errors = Arc::new(Self {
            recent: Recent::new(ERRORS_MAX),
            started_ms: now_ms(),
            lines: Mutex::new(lines),
            metrics: metrics.clone(),
        });
        metrics.budgets.watch_part(Limit::REMEMBERED_ERRORS, &errors, |errors| errors.recent.level());
        errors
    }

    pub fn note(&self, sender: Sender<&str>, occurrence: Occurrence<'_>) {
        self.note_at(sender, occurrence, now_ms());
    }

    /// Notes that so many errors are not remembered, for lack of room.
    pub fn lose(&self, count: u64) {
        if count == 0 {
            return;
        }
        self.recent.lose(now_ms());
        self.metrics.errors_forgotten.add(count);
        if self.lines().overflow_gate.open(Instant::now()).is_some() {
            tracing::warn!(
                count,
                "errors come faster than they can be remembered: those of the clients with most are forgotten"
            );
        }
    }

    /// What `pick` makes of the errors that last occurred within `age_ms`, in no order, and whether some are missing for lack of room.
    pub fn find<R>(
        &self,
        age_ms: i64,
        mut pick: impl FnMut(&Entry<Remembered>) -> Option<R>,
    ) -> (Vec<R>, bool) {
        let since_ms = now_ms() - age_ms.min(REMEMBERED_MS_MAX);
        let is_wanted = |error: &Remembered| error.counts() && error.last_ms >= since_ms;
        let found = self.recent.find(|entry| is_wanted(&entry.value).then(|| pick(entry)).flatten());
        (found, self.recent.has_lost_since(since_ms))
    }

    /// How far back the memory reaches.
    pub fn reach_ms(&self) -> i64 {
        (now_ms() - self.started_ms).clamp(0, REMEMBERED_MS_MAX)
    }

    /// Forgets what is too old.
    pub fn sweep(&self) {
        self.expire(now_ms());
    }

    fn expire(&self, now_ms: i64) {
        self.recent.retain(|Entry { noted_ms, value, .. }| {
            now_ms - noted_ms <= value.pause_ms_max()
                || value.counts() && now_ms - value.last_ms <= REMEMBERED_MS_MAX
        });
        self.lines().kinds.retain(|_, logged_ms| now_ms - *logged_ms <= ERROR_LINE_PERIOD_MS);
    }

    fn note_at(&self, sender: Sender<&str>, mut occurrence: Occurrence<'_>, now_ms: i64) {
        let Occurrence { api, name, subject, reason, .. } = &mut occurrence;
        *reason = &reason[..reason.floor_char_boundary(ERROR_REASON_BYTES_MAX)];
        for name in [&mut subject.topic, &mut subject.group_id, &mut subject.transactional_id] {
            *name = cut(name);
        }
        let (api, name, Subject { topic, topic_id, group_id, transactional_id, .. }) =
            (*api, *name, *subject);
        let is_topic_looked_up = !topic_id.is_zero();
        let new = || Remembered {
            api,
            name,
            topic: topic.into(),
            is_topic_looked_up,
            group_id: group_id.into(),
            transactional_id: transactional_id.into(),
            run_since_ms: now_ms,
            returns: occurrence.counts_returns.then_some(0),
            pending_since_ms: now_ms,
            ..Remembered::default()
        };
        self.lose(self.recent.make_room(now_ms, Remembered::counts));
        // Many Kerberos refusals come before the user is known, so that one client's cause would replace another's.
        let cause = cause_and_details(occurrence.reason).map(|(cause, details)| cause.unwrap_or(details));
        let about = (api, name, cause, topic, is_topic_looked_up, group_id, transactional_id);
        let add = |entry: &mut Entry<Remembered>| entry.value.add(&occurrence, entry.noted_ms, now_ms);
        match self.recent.note(sender, about, now_ms, new, add) {
            Some(true) => self.log(sender, &occurrence, now_ms),
            Some(false) => {}
            None => self.lose(1),
        }
    }

    /// A kind whose line is held back is logged when it occurs again.
    fn log(&self, sender: Sender<&str>, occurrence: &Occurrence<'_>, now_ms: i64) {
        let Occurrence { api, name, subject, reason, .. } = *occurrence;
        let mut lines = self.lines();
        let kind = lines.kinds.hasher().hash_one((sender.client_id, api, name));
        if lines.kinds.contains_key(&kind) {
            return;
        }
        let Some(held_back) = lines.gate.open(Instant::now()) else { return };
        lines.kinds.insert(kind, now_ms);
        drop(lines);
        let shown = |text| Some(printable(text)).filter(|text| !text.is_empty());
        tracing::info!(
            client_id = &*printable(sender.client_id),
            error = name,
            api = api.map(ApiKey::name),
            user = sender.user.and_then(shown).as_deref(),
            host = %sender.host,
            topic = shown(subject.topic).as_deref(),
            group = shown(subject.group_id).as_deref(),
            transactional_id = shown(subject.transactional_id).as_deref(),
            reason = &*printable(reason),
            held_back = (held_back > 0).then_some(held_back),
            "a client has got an error"
        );
    }

    fn lines(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().expect("no code panics while it holds the lines")
    }
}
