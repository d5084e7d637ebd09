//! Runs a broker inside another program, for the crate `ottla-test`. The process belongs to that program: no signal handler, panic hook
//! or logger is installed, no environment variable is read, no limit is raised, and a fatal error ends only the broker.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use ottla_broker_clients::shell::Shell;
use ottla_broker_node::config::{BrokerConfig, StaticSettings};
use ottla_process::config::notices::{self, Notice};
use ottla_process::runner::{self, RUNTIME_STOP_MAX};
use ottla_process::shutdown::Reason;
use ottla_storage::files::Files;
use ottla_storage::files::real::RealFiles;

use crate::startup::broker::Broker;
use crate::startup::faults::FaultControl;
use crate::startup::process::{main_runtime, run_broker};

/// Not one for each core, since many such brokers run at once.
const WORKERS: usize = 2;

/// A broker on threads and runtimes of its own. Its methods block, but on no runtime, so that they can be called inside of any. Errors are
/// one line of text.
#[derive(Debug)]
pub struct Embedded {
    shell: Shell,
    thread: JoinHandle<anyhow::Result<()>>,
    /// `None` once the broker has been seen ready. In a mutex only so that this type is `Sync`.
    ready: Option<std::sync::Mutex<Receiver<FaultControl>>>,
    faults: Option<FaultControl>,
}

impl Embedded {
    /// Begins to start a broker with these settings, each as `key=value`. Of a repeated key, the last value counts.
    ///
    /// # Errors
    /// A setting is unknown or invalid, or the system has no thread to spare.
    pub fn spawn(settings: &[String]) -> Result<Embedded, String> {
        let config = configuration(settings).map_err(|error| runner::in_one_line(&error))?;
        Embedded::spawn_on(config, Arc::new(RealFiles))
    }

    /// [`Embedded::spawn`] on the caller's file system, for tests of failing disks.
    pub(crate) fn spawn_on(config: BrokerConfig, files: Arc<dyn Files>) -> Result<Embedded, String> {
        let (created, creation) = mpsc::channel();
        let (serves, ready) = mpsc::channel();
        // The runtimes live on this thread alone: dropping one inside of the caller's runtime would panic.
        let run = move || {
            let created = |shell| created.send(shell).context("nobody waits for this broker");
            // The receiver is gone if the broker is being stopped already.
            run(config, files, created, |faults| _ = serves.send(faults))
        };
        let thread = std::thread::Builder::new().name("ottla-control".to_owned()).spawn(run);
        let thread = thread.map_err(|error| format!("starting a thread: {error}"))?;
        match creation.recv() {
            Ok(shell) => Ok(Embedded { shell, thread, ready: Some(ready.into()), faults: None }),
            Err(_) => Err(ended(thread).expect_err("the thread ends early only with an error")),
        }
    }

    /// Waits until the broker serves.
    ///
    /// # Errors
    /// Its start has failed or took longer than `limit`. It is stopped then.
    pub fn ready(mut self, limit: Duration) -> Result<Embedded, String> {
        let Some(ready) = self.ready.take() else { return Ok(self) };
        let waited = ready.into_inner().expect("it is never locked").recv_timeout(limit);
        let why = match waited {
            Ok(faults) => return Ok(Embedded { faults: Some(faults), ..self }),
            Err(RecvTimeoutError::Timeout) => {
                format!("not ready after {limit:?}: {}", self.shell.health.state())
            }
            Err(RecvTimeoutError::Disconnected) => "it has ended".to_owned(),
        };
        self.request_stop(false);
        self.join().and(Err(why))
    }

    /// Where the schema registry listens, if it does and the broker is ready.
    #[must_use]
    pub fn registry_address(&self) -> Option<std::net::SocketAddr> {
        self.shell.registry_address.get().copied()
    }

    /// Manages faults, once the broker is ready.
    #[must_use]
    pub fn fault_control(&self) -> Option<FaultControl> {
        self.faults.clone()
    }

    /// Whether the broker has stopped, so that [`Embedded::join`] returns immediately.
    #[cfg(test)]
    pub(crate) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    /// Begins to stop the broker; with `hand_over`, other brokers lead first.
    pub fn request_stop(&self, hand_over: bool) {
        self.shell.shutdown.request(Reason::Embedder { hand_over });
    }

    /// Begins to end the broker as SIGKILL would.
    pub fn request_kill(&self) {
        self.shell.shutdown.request(Reason::Killed);
    }

    /// Waits until the broker has stopped.
    ///
    /// # Errors
    /// The fatal error that had ended it.
    pub fn join(self) -> Result<(), String> {
        ended(self.thread)
    }
}

/// Runs a broker until it is stopped through the shell that `created` gets. Calls `ready` when it serves.
pub(super) fn run(
    config: BrokerConfig,
    files: Arc<dyn Files>,
    created: impl FnOnce(Shell) -> anyhow::Result<()>,
    ready: impl FnOnce(FaultControl),
) -> anyhow::Result<()> {
    let (control, main) = (runner::control_runtime()?, main_runtime(WORKERS)?);
    let shell = Shell::new(control.handle().clone());
    created(shell.clone())?;
    let ready = |broker: &Broker| ready(broker.fault_control(main.handle()));
    let done = control.block_on(run_broker(config, files, &main, &shell, ready));
    main.shutdown_timeout(RUNTIME_STOP_MAX);
    control.shutdown_timeout(RUNTIME_STOP_MAX);
    done
}

fn ended(thread: JoinHandle<anyhow::Result<()>>) -> Result<(), String> {
    let done = thread.join().unwrap_or_else(|_| Err(anyhow!("the broker panicked")));
    done.map_err(|error| runner::in_one_line(&error))
}

/// Unlike the program, this refuses unknown keys: there may be no log in which to warn of them.
pub(super) fn configuration(settings: &[String]) -> anyhow::Result<BrokerConfig> {
    let settings = StaticSettings::gather(None, [], settings)?;
    let notices = notices::of(&settings);
    if let Some(refusal) = notices::refusal(&notices) {
        bail!(refusal);
    }
    for notice in notices {
        match notice {
            Notice::Unknown { key, meant: Some(meant), .. } => {
                bail!("the setting {key} is unknown; did you mean {meant}?")
            }
            Notice::Unknown { key, meant: None, .. } => bail!("the setting {key} is unknown"),
            other => other.log(),
        }
    }
    Ok(BrokerConfig::from_settings(settings)?)
}
