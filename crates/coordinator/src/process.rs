//! The process `ottla-coordinator`: a coordinator without a broker, from its command line to its end.

mod config;
mod disk_space;
mod exposition;

pub use exposition::sample_metrics;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
pub use config::CoordinatorConfig;
use ottla_process::health::{self, Health, State};
use ottla_process::manual::ManualCommand;
use ottla_process::options::{ConfigArgs, HealthArgs, SubcommandArgs};
use ottla_process::runner::{self, RUNTIME_STOP_MAX, outcome};
use ottla_process::shutdown::{Reason, Shutdown, listen_for_signals};
use ottla_process::{http, logging, random};
use ottla_protocol::ids::BrokerId;
use ottla_storage::directory::{Identity, LockedDirectory, LogDirectory};
use ottla_storage::files::Files;
use ottla_storage::files::real::RealFiles;
use ottla_storage::meta::MetaProperties;

use crate::recover_quorum::{self, RecoverQuorumArgs};
use crate::{
    Coordinator, CoordinatorHandle, CoordinatorOptions, ImageReplica, RequestError, await_migration, settings,
};

const PROGRAM: &str = "ottla-coordinator";

const ABOUT: &str = "A node of the metadata quorum of an Ottla cluster.";

const LONG_ABOUT: &str = "A node of the metadata quorum of an Ottla cluster. The quorum is an odd number of \
coordinators, which agree on the brokers, the topics and the leaders of all partitions.

A coordinator needs a listener whose name is in controller.listener.names. Without controller.quorum.* settings, it forms a quorum by \
itself. Without log.dirs, it stores its data in ./ottla-data. Data directories need not be formatted before the first start.";

const AFTER_HELP: &str = "Settings have Kafka's names, like those of ottla-broker. Later sources take precedence: the \
configuration file, KAFKA_* environment variables, --override.

Examples (the first of three coordinators, and its health check):
  ottla-coordinator --override node.id=101 --override log.dirs=/var/lib/ottla \\
    --override controller.listener.names=CONTROLLER --override listeners=CONTROLLER://0.0.0.0:9093 \\
    --override controller.quorum.voters=101@one:9093,102@two:9093,103@three:9093
  ottla-coordinator health

The HTTP listener (ottla.http.listener) serves /healthz, /readyz, /in-sync and /metrics. The environment variable RUST_LOG sets the log \
level, for example RUST_LOG=debug.";

/// The command line of `ottla-coordinator`.
#[derive(Debug, Parser)]
#[command(name = PROGRAM, version, about = ABOUT, long_about = LONG_ABOUT, after_long_help = AFTER_HELP)]
#[command(args_conflicts_with_subcommands = false, subcommand_negates_reqs = true)]
pub struct Options {
    /// What to do instead of serving.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Where the settings come from.
    #[command(flatten)]
    pub sources: ConfigArgs,
}

/// What to do instead of serving.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Checks whether the coordinator on this machine is ready: exit code 0 if it is, 1 if not (for containers without a shell)
    Health(SubcommandArgs<HealthArgs>),
    /// Makes this node the only voter of the metadata quorum after most voters were lost permanently; all coordinators have to be stopped
    RecoverQuorum(SubcommandArgs<RecoverQuorumArgs>),
    /// `completions` and `man`.
    #[command(flatten)]
    Manual(ManualCommand),
}

/// Runs the process to its end.
pub fn main() -> ExitCode {
    let started = Instant::now();
    let options = Options::parse();
    match &options.command {
        None => {
            let config = runner::configuration(&options.sources, CoordinatorConfig::from_settings);
            runner::exit_code(
                PROGRAM,
                config.and_then(|config| serve(config, options.sources.file(), started)),
            )
        }
        Some(Command::Health(health)) => {
            health::ask(&health.args, || runner::gather(&options.sources.with(health)))
        }
        Some(Command::Manual(manual)) => runner::exit_code(PROGRAM, manual.run::<Options>()),
        Some(Command::RecoverQuorum(recover)) => {
            let done = runner::gather(&options.sources.with(recover))
                .and_then(|settings| recover_quorum::run(&settings, &recover.args));
            runner::exit_code(PROGRAM, done)
        }
    }
}

/// Makes this process a coordinator until it is stopped. `file` is where the settings came from.
///
/// # Errors
/// It cannot start, or has failed.
pub fn serve(config: CoordinatorConfig, file: Option<&Path>, started: Instant) -> anyhow::Result<()> {
    logging::start(config.log_format);
    runner::watch_panics();
    announce(&config, file);
    runner::raise_descriptor_limit();
    let runtime = runner::control_runtime()?;
    let done = runtime.block_on(run(config, started));
    runtime.shutdown_timeout(RUNTIME_STOP_MAX);
    if done.is_ok() {
        tracing::info!("stopped");
    }
    done
}

fn announce(config: &CoordinatorConfig, file: Option<&Path>) {
    let listeners: Vec<_> = config.listeners.iter().map(ToString::to_string).collect();
    let (listeners, quorum) = (listeners.join(","), config.quorum.addresses().join(","));
    let metadata = config.metadata_log_dir.display().to_string();
    let (version, commit) = (ottla_process::release::VERSION, ottla_process::release::commit());
    tracing::info!(
        version,
        commit,
        node_id = config.node_id,
        listeners,
        quorum,
        metadata,
        "{PROGRAM} starts"
    );
    let without_any = format!("a quorum of its own, data in {metadata}; see {PROGRAM} --help");
    runner::announce_settings(&config.settings, file, &without_any);
    runner::warn_of_open_listeners(&config.listeners);
}

async fn run(config: CoordinatorConfig, started: Instant) -> anyhow::Result<()> {
    let shutdown = Shutdown::new();
    let signals = listen_for_signals(shutdown.clone()).context("installing the signal handlers")?;
    let health = Arc::new(Health::default());
    let metrics = Arc::new(exposition::Source::new(config.node_id, config.metadata_log_dir.clone()));
    let content = http::Content {
        program: PROGRAM,
        health: health.clone(),
        // The coordinator's runtime leaves the disk to other threads.
        is_disk_stalled: Arc::default(),
        metrics: {
            let metrics = metrics.clone();
            Arc::new(move || exposition::text(&metrics))
        },
        // No series of a coordinator has a name. It cannot authenticate scrapers, so it must not get one.
        hides_names: true,
    };
    let http = http::start(config.http_listener.clone(), content)?;
    if let Some(http) = &http {
        tracing::info!(
            "http on {}://{} (/healthz, /readyz, /in-sync, /metrics)",
            http.scheme(),
            http.address()
        );
    }
    let done = match start(&config, &metrics) {
        Ok((coordinator, handle, locked)) => {
            health.set_workers(coordinator.runtime().clone());
            metrics.set(handle.clone());
            let asked = handle.clone();
            health.set_leader_probe(move || asked.quorum().is_some_and(|quorum| quorum.leader_id.is_some()));
            let asked = handle.clone();
            health.set_sync_probe(move || {
                let lacks = "this node lacks entries of the metadata log, or does not vote yet";
                (!asked.is_in_sync(false)).then(|| lacks.to_owned())
            });
            let disk_space = disk_space::watch(
                Arc::new(RealFiles),
                config.metadata_log_dir.clone(),
                || handle.disk_hang(),
                &health,
            );
            // This is cancel-safe: the disk check can be dropped at any point.
            let done = tokio::select! {
                done = live(&config, &handle, locked, &health, &shutdown, started) => done,
                never = disk_space => match never {},
            };
            health.set(State::Stopping);
            let stopped = tokio::task::spawn_blocking(|| coordinator.stop());
            let stopped = stopped.await.context("the stop of the coordinator panicked")?;
            why_ended(done, stopped)
        }
        Err(error) => Err(error),
    };
    if let Some(http) = http {
        http.stop().await;
    }
    signals.abort();
    done
}

/// The result of the process. Only stopping the coordinator returns why it ended by itself; `done` merely says that it has ended.
fn why_ended(done: anyhow::Result<()>, stopped: Result<(), RequestError>) -> anyhow::Result<()> {
    stopped.context("the coordinator did not shut down cleanly").and(done)
}

/// Binds the listeners, locks the directory and starts the coordinator. A second process on the same port ends before it has touched any
/// data.
fn start(
    config: &CoordinatorConfig,
    metrics: &Arc<exposition::Source>,
) -> anyhow::Result<(Coordinator, CoordinatorHandle, LockedDirectory)> {
    let files: Arc<dyn Files> = Arc::new(RealFiles);
    let listeners = settings::bind(&config.listeners, &config.tls)?;
    let locked = LockedDirectory::lock(files.clone(), config.metadata_log_dir.clone())?;
    let other_dirs = other_dirs(config);
    let others = other_dirs.iter().filter_map(|dir| MetaProperties::read(&*files, dir).ok().flatten());
    let cluster_id = locked.meta()?.into_iter().chain(others).map(|meta| meta.cluster_id).next();
    let directory_id = locked.directory_id(random::id())?;
    let syncs = metrics.clone();
    let options = CoordinatorOptions {
        other_dirs,
        config: (*config.fixed).clone(),
        advertised: settings::endpoints(&config.advertised, &listeners),
        listeners,
        quorum: settings::quorum(&config.quorum),
        auto_join: config.quorum.auto_join,
        may_create_cluster: config.quorum.may_create_cluster,
        new_cluster_id: config.quorum.cluster_id.clone(),
        credentials: settings::credentials(&config.nodes, &config.tls)?,
        nodes: config.nodes.clone(),
        synced: Arc::new(move |took| syncs.fdatasync.observe(took)),
        ..CoordinatorOptions::new(
            files,
            config.metadata_log_dir.clone(),
            cluster_id,
            config.node_id,
            directory_id,
        )
    };
    let (coordinator, handle) = Coordinator::start(options)
        .map_err(crate::OpenError::with_advice)
        .context("starting the coordinator")?;
    Ok((coordinator, handle, locked))
}

/// The data directories besides that of the metadata log. Settings may name the same directory twice, by different paths.
fn other_dirs(config: &CoordinatorConfig) -> Vec<PathBuf> {
    let place = |dir: &PathBuf| std::fs::canonicalize(dir).ok();
    let own = place(&config.metadata_log_dir);
    config.log_dirs.iter().filter(|dir| place(dir) != own).cloned().collect()
}

/// Serves from the start until a stop is requested.
async fn live(
    config: &CoordinatorConfig,
    handle: &CoordinatorHandle,
    locked: LockedDirectory,
    health: &Health,
    shutdown: &Shutdown,
    started: Instant,
) -> anyhow::Result<()> {
    // Both branches are cancel-safe.
    let cluster_id = tokio::select! {
        cluster_id = handle.cluster_id() => cluster_id?,
        reason = shutdown.requested() => return outcome(reason),
    };
    if let Some(other) = config.quorum.other_cluster(&cluster_id) {
        tracing::warn!("{other}");
    }
    let migrated = async {
        let mut replica = ImageReplica::new(handle.image());
        let mut feed = handle.feed(replica.next_index());
        await_migration(&mut replica, &mut feed, health).await
    };
    // Both branches are cancel-safe.
    tokio::select! {
        migrated = migrated => migrated?,
        reason = shutdown.requested() => return outcome(reason),
    }
    let _directory = own(config, locked, &cluster_id)?;
    let mut feed = handle.local_feed().expect("the coordinator is in this process");
    loop {
        // Both branches are cancel-safe.
        tokio::select! {
            entries = feed.next() => match entries {
                Ok(_) if health.state() == State::Starting => {
                    health.set_started();
                    tracing::info!(cluster_id, took_ms = started.elapsed().as_millis(), "ready");
                }
                Ok(_) => {}
                Err(error) => {
                    let cause = format!("the coordinator has stopped: {error}");
                    shutdown.request(Reason::Fatal(cause));
                }
            },
            reason = shutdown.requested() => return outcome(reason),
        }
    }
}

/// Marks the directory as belonging to this node of this cluster.
fn own(
    config: &CoordinatorConfig,
    locked: LockedDirectory,
    cluster_id: &str,
) -> anyhow::Result<LogDirectory> {
    let identity = Identity {
        cluster_id: cluster_id.to_owned(),
        node_id: BrokerId(config.node_id),
        new_directory_id: random::id(),
    };
    let (directory, found) = locked.open(&identity)?;
    for warning in found.warnings {
        tracing::warn!("{warning}");
    }
    Ok(directory)
}

#[cfg(test)]
mod tests {
    use ottla_process::config::StaticSettings;

    use super::*;

    #[test]
    fn a_coordinator_that_ended_by_itself_says_why() {
        let noticed = || Err(anyhow::anyhow!("the coordinator has stopped"));
        let text = |stopped| format!("{:#}", why_ended(noticed(), stopped).unwrap_err());
        assert!(text(Err(RequestError::Fenced("the disk hangs".to_owned()))).contains("the disk hangs"));
        assert_eq!(text(Ok(())), "the coordinator has stopped");
    }

    /// Starts and stops a coordinator with these settings.
    fn start_with(settings: &[String]) -> anyhow::Result<()> {
        let own = ["node.id=101", "listeners=CONTROLLER://127.0.0.1:0"].map(str::to_owned);
        let settings = StaticSettings::gather(None, [], &[&own[..], settings].concat()).unwrap();
        let config = CoordinatorConfig::from_settings(settings).unwrap();
        let metrics = Arc::new(exposition::Source::new(config.node_id, config.metadata_log_dir.clone()));
        start(&config, &metrics).map(|(coordinator, _, _)| coordinator.stop().unwrap())
    }

    #[test]
    fn a_coordinator_does_not_start_beside_its_metadata_log() {
        let home = tempfile::tempdir().unwrap();
        let start_in = |dirs: [&str; 2]| {
            let dirs = dirs.map(|dir| home.path().join(dir).display().to_string());
            start_with(&[format!("log.dirs={}", dirs.join(","))])
        };
        start_in(["old", "new"]).unwrap();
        let refused = format!("{:#}", start_in(["new", "old"]).unwrap_err());
        let old = home.path().join("old");
        assert!(refused.contains(&format!("set metadata.log.dir={}", old.display())), "{refused}");
        start_in(["old", "new"]).unwrap();

        std::fs::write(home.path().join("file"), "no directory").unwrap();
        let refused = format!("{:#}", start_in(["empty", "file"]).unwrap_err());
        assert!(refused.contains("file cannot be read"), "{refused}");
        start_in(["old", "file"]).unwrap();
    }

    /// The node was a broker, too, and the disk with its metadata log was replaced.
    #[test]
    fn a_coordinator_knows_its_cluster_by_its_other_directories() {
        let home = tempfile::tempdir().unwrap();
        let (data, new) = (home.path().join("data"), home.path().join("new"));
        std::fs::create_dir_all(data.join("t-0")).unwrap();
        let meta =
            MetaProperties { cluster_id: "c".to_owned(), node_id: BrokerId(101), directory_id: random::id() };
        meta.write(&RealFiles, &data).unwrap();
        let mut settings =
            vec![format!("log.dirs={}", data.display()), format!("metadata.log.dir={}", new.display())];
        let refused = format!("{:#}", start_with(&settings).unwrap_err());
        assert!(refused.contains("holds partitions (t-0, ...)"), "{refused}");
        // No other coordinator answers, and this one waits.
        settings.push("controller.quorum.bootstrap.servers=127.0.0.1:1".to_owned());
        start_with(&settings).unwrap();
    }
}
