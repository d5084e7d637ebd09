//! Runs the broker process: parses the command line, starts the broker and stops it in order.
//!
//! Threads: the main thread drives the control runtime (signals, HTTP, control traffic of the broker), one worker per core serves clients,
//! and one thread writes the log output. Threads for blocking work, and one for the console, are started on demand.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use clap::Parser as _;
use ottla_broker_clients::admission::connection_limits;
use ottla_broker_clients::metrics::exposition;
use ottla_broker_clients::shell::Shell;
use ottla_broker_node::config::BrokerConfig;
use ottla_coordinator::process::CoordinatorConfig;
use ottla_coordinator::recover_quorum;
use ottla_process::config::{Reader, Roles, quorum};
use ottla_process::health;
use ottla_process::health::State;
use ottla_process::options::ConfigArgs;
use ottla_process::runner::{self, RUNTIME_STOP_MAX, outcome};
use ottla_process::shutdown::{Reason, listen_for_signals};
use ottla_process::{http, logging};
use ottla_storage::files::Files;
use ottla_storage::files::real::RealFiles;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::limits::FATAL_STOP_MAX;
use crate::startup::broker::Broker;
use crate::startup::options::{Command, Options};
use crate::startup::{cgroup, child, console, faults, mending, scrapers};

/// After polling this many tasks, a worker thread checks for I/O events. Where clients keep every thread busy, all other connections wait
/// until then.
const TURNS_PER_LOOK: u32 = 2;
const PROGRAM: &str = "ottla-broker";
/// Most threads for blocking work (cold reads, requests that wait for a slow disk). An idle one ends after ten seconds.
const BLOCKING_THREADS_MAX: usize = 512;

/// What `process.roles` makes of this process. As with Kafka, one program and one image serve all roles.
enum Node {
    Broker(Box<BrokerConfig>),
    Coordinator(Box<CoordinatorConfig>),
}

/// Runs the process to its end.
pub fn main() -> ExitCode {
    let started = Instant::now();
    let options = Options::parse();
    let done = match &options.command {
        None => serve(&options.sources, started),
        Some(Command::Health(health)) => {
            return health::ask(&health.args, || runner::gather(&options.sources.with(health)));
        }
        Some(Command::Check(check)) => {
            configured(&options.sources.with(check)).and_then(|config| mending::check(&config, &check.args))
        }
        Some(Command::Mend(mend)) => {
            configured(&options.sources.with(mend)).and_then(|config| mending::mend(&config, &mend.args))
        }
        Some(Command::RecoverQuorum(recover)) => runner::gather(&options.sources.with(recover))
            .and_then(|settings| recover_quorum::run(&settings, &recover.args)),
        Some(Command::PrintConfigDocs) => print(&ottla_cluster::config::docs::render()),
        Some(Command::PrintMetricsDocs) => print(&ottla_broker_clients::metrics::docs::render()),
        Some(Command::PrintPermissionsDocs) => print(&crate::api::docs::render()),
        Some(Command::TestNode) => child::serve(),
        Some(Command::Manual(manual)) => manual.run::<Options>(),
    };
    runner::exit_code(PROGRAM, done)
}

fn print(page: &str) -> anyhow::Result<()> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(page.as_bytes()).context("writing to standard output")
}

fn configured(sources: &ConfigArgs) -> anyhow::Result<BrokerConfig> {
    runner::configuration(sources, BrokerConfig::from_settings)
}

fn serve(sources: &ConfigArgs, started: Instant) -> anyhow::Result<()> {
    let node = runner::configuration(sources, |settings| {
        let both = Roles { broker: true, controller: true };
        Ok(match quorum::roles(&Reader::new(&settings)?, both)?.broker {
            true => Node::Broker(Box::new(BrokerConfig::from_settings(settings)?)),
            false => Node::Coordinator(Box::new(CoordinatorConfig::from_settings(settings)?)),
        })
    })?;
    let mut config = match node {
        Node::Broker(config) => *config,
        Node::Coordinator(config) => {
            return ottla_coordinator::process::serve(*config, sources.file(), started);
        }
    };
    logging::start(config.log_format);
    runner::watch_panics();
    announce(&config, sources.file());
    if let Some(limit_bytes) = cgroup::memory_limit(Path::new("/")) {
        config = config.fitted_to(limit_bytes);
    }
    runner::raise_descriptor_limit();
    connection_limits::announce();
    let control = runner::control_runtime()?;
    let main = main_runtime(std::thread::available_parallelism().map_or(1, std::num::NonZero::get))?;
    let done = control.block_on(run(config, &main, started));
    main.shutdown_timeout(RUNTIME_STOP_MAX);
    control.shutdown_timeout(RUNTIME_STOP_MAX);
    if done.is_ok() {
        tracing::info!("stopped");
    }
    done
}

pub(super) fn main_runtime(workers: usize) -> anyhow::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .event_interval(TURNS_PER_LOOK)
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name("ottla-main")
        .enable_all()
        .build()
        .context("starting the main runtime")
}

async fn run(config: BrokerConfig, main: &Runtime, started: Instant) -> anyhow::Result<()> {
    console::check(&config)?;
    let console_port = console::OwnPort::bind(&config)?;
    let mut console_server = None;
    let shell = Shell::new(tokio::runtime::Handle::current());
    let signals = listen_for_signals(shell.shutdown.clone()).context("installing the signal handlers")?;
    shell.health.set_workers(main.handle().clone());
    let metrics = shell.metrics.clone();
    let content = http::Content {
        program: PROGRAM,
        health: shell.health.clone(),
        is_disk_stalled: shell.is_disk_stalled.clone(),
        metrics: Arc::new(move || exposition::text(&metrics)),
        hides_names: config.authorizer.is_some(),
    };
    let http = http::start(config.http_listener.clone(), content)?;
    if let Some(http) = &http {
        tracing::info!(
            "http on {}://{} (/healthz, /readyz, /in-sync, /metrics)",
            http.scheme(),
            http.address()
        );
        if console_port.is_none() {
            console::reserve(http);
        }
    }
    let ready = |broker: &Broker| {
        match console_port {
            Some(port) => console_server = port.serve(&config, broker.addresses()),
            None => console::mount(&config, http.as_ref(), broker.addresses()),
        }
        if let Some(http) = &http {
            scrapers::connect(http, broker.state());
            faults::http::mount(http, broker.fault_control(main.handle()));
        }
        tracing::info!(took_ms = started.elapsed().as_millis(), "ready");
    };
    let done = run_broker(config.clone(), Arc::new(RealFiles), main, &shell, ready).await;
    shell.health.set(State::Stopping);
    drop(console_server);
    if let Some(http) = http {
        http.stop().await;
    }
    signals.abort();
    done
}

/// Starts the broker on the main runtime, calls `ready` when it serves, waits for a stop request, and stops it.
pub(super) async fn run_broker(
    config: BrokerConfig,
    files: Arc<dyn Files>,
    main: &Runtime,
    shell: &Shell,
    ready: impl FnOnce(&Broker),
) -> anyhow::Result<()> {
    let mut starting = main.spawn(Broker::start_on(config, shell.clone(), files));
    // Both branches are cancel-safe: the task continues until it is aborted.
    let broker = tokio::select! {
        broker = &mut starting => broker.context("the start of the broker panicked")??,
        reason = shell.shutdown.requested() => {
            // An aborted start is like a crash: the next start recovers from it.
            starting.abort();
            return outcome(reason);
        }
    };
    shell.health.set_started();
    ready(&broker);
    let reason = shell.shutdown.requested().await;
    shell.health.set(State::Stopping);
    let stopped = match &reason {
        Reason::Signal(_) | Reason::Embedder { hand_over: true } => {
            return broker.stop_unless_hung(main.handle()).await;
        }
        Reason::Embedder { hand_over: false } => main.spawn(broker.stop_at_once()).await,
        Reason::Killed => main.spawn(broker.kill()).await,
        Reason::Fatal(cause) => {
            // The stop may take long, and what it logs would make no sense without the cause.
            tracing::warn!(cause, "stopping after a fatal error");
            broker.resign().await;
            // The timeout runs on the control runtime: a disk that hangs may block all threads of the main one.
            match timeout(FATAL_STOP_MAX, main.spawn(broker.stop_at_once())).await {
                Ok(stopped) => stopped,
                Err(_) => {
                    tracing::error!(
                        "the broker did not shut down in time: the next start will recover the logs"
                    );
                    Ok(())
                }
            }
        }
    };
    stopped.context("the stop of the broker panicked")?;
    outcome(reason)
}

/// Logs the version and the settings, with warnings about unusual ones.
fn announce(config: &BrokerConfig, file: Option<&Path>) {
    let join = |items: Vec<String>| items.join(",");
    let listeners = join(config.listeners.iter().map(ToString::to_string).collect());
    let advertised = join(config.advertised_listeners.iter().map(ToString::to_string).collect());
    let log_dirs = join(config.log_dirs.iter().map(|dir| dir.display().to_string()).collect());
    let (version, commit) = (ottla_process::release::VERSION, ottla_process::release::commit());
    tracing::info!(
        version,
        commit,
        node_id = config.node_id,
        listeners,
        advertised,
        log_dirs,
        "{PROGRAM} starts"
    );
    let without_any = format!(
        "data in {log_dirs}, listening on {listeners} for this machine only; see ottla-broker --help"
    );
    runner::announce_settings(&config.settings, file, &without_any);
    runner::warn_of_open_listeners(config.listeners.iter().chain(&config.controller_listeners));
    ottla_process::config::authorizer::announce(&config.settings);
    config
        .groups
        .warnings
        .iter()
        .chain(&config.quotas.warnings)
        .for_each(|warning| tracing::warn!("{warning}"));
    if config.heartbeat_interval >= config.session_timeout {
        tracing::warn!(
            "broker.heartbeat.interval.ms is not below broker.session.timeout.ms: unless the coordinators have a longer timeout, \
             this broker will be fenced between its heartbeats without noticing it"
        );
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_configuration_reference_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
        let written = std::fs::read_to_string(path).expect("docs/reference/configuration.md is there");
        assert!(written == ottla_cluster::config::docs::render(), "run `make gen`");
    }
}
