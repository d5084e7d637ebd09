//! What a result lacks. Code that leaves something out calls [`report`], and needs to do nothing else.
//!
//! The command `ottla` prints each omission, adds it to its JSON output, and exits with an error. The console shows the omissions of
//! a request above its page. A limit that the user has asked for is not an omission, and neither is a loss that they have accepted.

use std::cell::RefCell;
use std::sync::{Mutex, OnceLock, PoisonError};

use serde::Serialize;

/// The most omissions that are kept for one result.
const KEPT_MAX: usize = 100;
const MORE: &str = "further omissions are not listed";

/// One thing that a result lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Omission {
    /// A name for programs, if the manual lists one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<&'static str>,
    pub text: String,
}

/// The distinct omissions of one result, in the order of their reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Omissions(Vec<Omission>);

impl Omissions {
    pub fn all(&self) -> &[Omission] {
        &self.0
    }

    pub fn texts(&self) -> Vec<&str> {
        self.0.iter().map(|omission| omission.text.as_str()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reports omissions that [`collect`] has returned.
    pub fn pass_on(self) {
        self.0.into_iter().for_each(Omission::report);
    }

    /// Returns the omission that was added, if any.
    fn add(&mut self, omission: Omission) -> Option<&Omission> {
        if self.0.len() > KEPT_MAX || self.0.contains(&omission) {
            return None;
        }
        let is_last = self.0.len() == KEPT_MAX;
        self.0.push(if is_last { Omission { cause: None, text: MORE.to_owned() } } else { omission });
        self.0.last()
    }
}

tokio::task_local! {
    static COLLECTED: RefCell<Omissions>;
}

static OF_PROCESS: Mutex<Omissions> = Mutex::new(Omissions(Vec::new()));
static LISTENER: OnceLock<fn(&str)> = OnceLock::new();

/// Marks the result that is being made as incomplete. The `text` says what is missing and why, and may name the remedy. It starts in
/// lower case and has no final full stop.
///
/// The omission goes to the innermost [`collect`] of this task, or else to the process.
pub fn report(text: impl Into<String>) {
    Omission { cause: None, text: text.into() }.report();
}

impl Omission {
    /// See [`report`].
    pub fn report(self) {
        if COLLECTED.try_with(|collected| _ = collected.borrow_mut().add(self.clone())).is_ok() {
            return;
        }
        let added = OF_PROCESS.lock().unwrap_or_else(PoisonError::into_inner).add(self).cloned();
        if let Some((omission, listener)) = added.zip(LISTENER.get()) {
            listener(&omission.text);
        }
    }
}

/// Runs `work` and returns its omissions instead of passing them on. This is for a page of the console, for one frame of a live view,
/// and for an attempt that is repeated. Tasks that `work` spawns are not covered.
pub async fn collect<T>(work: impl Future<Output = T>) -> (T, Omissions) {
    COLLECTED.scope(RefCell::default(), async { (work.await, COLLECTED.with(RefCell::take)) }).await
}

/// Whether the result that is being made has an omission so far.
pub fn exist() -> bool {
    COLLECTED
        .try_with(|collected| !collected.borrow().is_empty())
        .unwrap_or_else(|_| !of_process().is_empty())
}

/// Calls `listener` for each new omission of the process. Only the first listener is kept.
pub fn listen(listener: fn(&str)) {
    LISTENER.get_or_init(|| listener);
}

/// The omissions that were reported outside of [`collect`].
pub fn of_process() -> Omissions {
    OF_PROCESS.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_innermost_collector_gets_each_omission_once() {
        let (inner, outer) = collect(async {
            report("a");
            let ((), inner) = collect(async { report("b") }).await;
            report("c");
            report("a");
            inner
        })
        .await;
        assert_eq!(inner.texts(), ["b"]);
        assert_eq!(outer.texts(), ["a", "c"]);
    }

    #[tokio::test]
    async fn omissions_past_the_limit_are_summarized() {
        let ((), omissions) = collect(async { (0..10 * KEPT_MAX).for_each(|n| report(n.to_string())) }).await;
        assert_eq!(omissions.texts().len(), KEPT_MAX + 1);
        assert_eq!(omissions.texts()[KEPT_MAX], MORE);
    }
}
