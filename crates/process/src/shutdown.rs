//! The orderly stop of the process, which signals and fatal errors request, and for which tasks wait.
//!
//! SIGTERM, SIGINT and SIGHUP request an orderly stop. Another of them more than a second later ends the process immediately. PID 1 of a
//! container has no default action for SIGTERM, so the handlers must be installed before anything that may take long.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::logging;

/// Signals within this time count as one: `timeout`, `make` and others signal the process, and then its group once more.
const SIGNAL_DEBOUNCE: Duration = Duration::from_secs(1);

/// Why the process stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// SIGTERM, SIGINT or SIGHUP (the signal's name).
    Signal(&'static str),
    /// The program in which the node is embedded stops it.
    Embedder {
        /// Whether other brokers are to lead first.
        hand_over: bool,
    },
    /// The program in which the node is embedded ends it as SIGKILL would.
    Killed,
    /// A fatal error, with the cause. The process ends with exit code 1.
    Fatal(String),
}

/// Requests the stop and announces it. Clones share one state, in which the first reason stays.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    token: CancellationToken,
    reason: Arc<OnceLock<Reason>>,
}

impl Shutdown {
    /// Creates one without a request to stop.
    pub fn new() -> Shutdown {
        Shutdown::default()
    }

    /// Requests the orderly stop. Later calls have no effect.
    pub fn request(&self, reason: Reason) {
        if self.reason.set(reason).is_ok() {
            self.token.cancel();
        }
    }

    /// Waits until a stop is requested, and returns the reason. Cancel-safe.
    pub async fn requested(&self) -> Reason {
        self.token.cancelled().await;
        self.reason.get().expect("the reason is set before the token is cancelled").clone()
    }

    /// A token that is cancelled when the stop begins, for tasks that end themselves.
    pub fn token(&self) -> CancellationToken {
        self.token.child_token()
    }
}

/// Starts listening for SIGTERM, SIGINT and SIGHUP. A later signal ends the process immediately with 128 plus its number. Must be called
/// inside a runtime that runs until the end (the control runtime).
///
/// # Errors
/// The handlers cannot be installed.
pub fn listen_for_signals(shutdown: Shutdown) -> std::io::Result<tokio::task::JoinHandle<()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = may_hang_up().then(|| signal(SignalKind::hangup())).transpose()?;
    Ok(tokio::spawn(async move {
        let mut first: Option<Instant> = None;
        loop {
            // All branches are cancel-safe: a signal stays pending until it is received.
            let (name, number) = tokio::select! {
                _ = terminate.recv() => ("SIGTERM", 15),
                _ = interrupt.recv() => ("SIGINT", 2),
                Some(()) = received(&mut hangup) => ("SIGHUP", 1),
            };
            match first {
                None => {
                    first = Some(Instant::now());
                    tracing::info!(signal = name, "stopping; a second signal ends the process immediately");
                    shutdown.request(Reason::Signal(name));
                }
                Some(first) if first.elapsed() <= SIGNAL_DEBOUNCE => {}
                Some(_) => {
                    tracing::warn!(signal = name, "second signal: ending immediately");
                    logging::flush();
                    std::process::exit(128 + number);
                }
            }
        }
    }))
}

async fn received(signal: &mut Option<Signal>) -> Option<()> {
    signal.as_mut()?.recv().await
}

/// Whether SIGHUP may end this process. `nohup` starts processes with this signal ignored. If that cannot be determined, the signal is not
/// handled.
fn may_hang_up() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|signals| u64::from_str_radix(signals.trim(), 16).ok());
    ignored.is_some_and(|signals| signals & 1 == 0)
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    #[tokio::test]
    async fn a_hangup_asks_for_the_stop_unless_it_is_ignored() {
        if !may_hang_up() {
            return;
        }
        let shutdown = Shutdown::new();
        let listening = listen_for_signals(shutdown.clone()).unwrap();
        kill_process(getpid(), Signal::HUP).unwrap();
        assert_eq!(shutdown.requested().await, Reason::Signal("SIGHUP"));
        listening.abort();
    }
}
