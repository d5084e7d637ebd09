//! The state that readiness probes ask for.

use std::fmt;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

use crate::error::Error;

/// How long a failure that is retried may last before it counts. Changes of leaders and coordinators usually take less.
pub(crate) const GRACE: Duration = Duration::from_secs(5);

/// Whether a client, consumer or producer can do its work now. Asking for it never waits for a broker.
///
/// It is [`Health::Failing`] within 2 seconds if all brokers are down, and within 5 seconds if they hang. Other failures that
/// are retried count after they have lasted for 5 seconds. Idle times and rebalances do not count.
///
/// It is serialized as `{"state": "failing", "reason": "..."}`, without a reason when it is ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "state", content = "reason", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Health {
    /// It is connecting, joining its group for the first time, or looking up where to start.
    Starting(String),
    /// It works, or would if there were records.
    Ready,
    /// It cannot do all of its work, for this reason. It is ready again when the cause is gone.
    Failing(String),
    /// It is closing, or has been closed or stopped by an error. This is final.
    Stopped(String),
}

impl Health {
    /// Whether a readiness probe should succeed.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        *self == Health::Ready
    }

    pub(crate) fn failing(error: Option<impl fmt::Display>) -> Health {
        error.map_or(Health::Ready, |error| Health::Failing(error.to_string()))
    }

    pub(crate) fn closed(what: &str) -> Health {
        Health::Stopped(format!("the {what} is closed"))
    }

    /// The worse of two states, or this one if they are equally bad.
    #[must_use]
    pub fn and(self, other: Health) -> Health {
        let rank = |health: &Health| match health {
            Health::Ready => 0,
            Health::Starting(_) => 1,
            Health::Failing(_) => 2,
            Health::Stopped(_) => 3,
        };
        if rank(&other) > rank(&self) { other } else { self }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Health::Starting(reason) => write!(f, "starting: {reason}"),
            Health::Ready => f.write_str("ready"),
            Health::Failing(reason) => write!(f, "failing: {reason}"),
            Health::Stopped(reason) => write!(f, "stopped: {reason}"),
        }
    }
}

/// The last error of something that is retried, and when the first one occurred.
#[derive(Debug, Default)]
pub(crate) struct LastFailure(Mutex<Option<(Error, Instant)>>);

impl LastFailure {
    fn state(&self) -> MutexGuard<'_, Option<(Error, Instant)>> {
        self.0.lock().expect("no panic under this lock")
    }

    pub fn note(&self, error: &Error) {
        let mut state = self.state();
        *state = Some((error.clone(), state.as_ref().map_or_else(Instant::now, |(_, since)| *since)));
    }

    /// To be called after each success.
    pub fn clear(&self) {
        *self.state() = None;
    }

    pub fn is_set(&self) -> bool {
        self.state().is_some()
    }

    pub fn error(&self) -> Option<Error> {
        self.state().as_ref().map(|(error, _)| error.clone())
    }

    /// Failing once the errors have lasted for [`GRACE`].
    pub fn health(&self) -> Health {
        let state = self.state();
        Health::failing(state.as_ref().filter(|(_, since)| since.elapsed() >= GRACE).map(|(error, _)| error))
    }
}
