//! `ottla`: the command-line tool for a cluster.

mod acl;
mod apply;
mod arguments;
mod audit;
mod bench;
mod clock;
mod cluster;
mod config;
mod console;
mod consume;
mod copy;
mod cost;
mod doctor;
mod dump;
mod errors;
mod failure;
mod fault;
mod findings;
mod group;
mod habits;
mod help;
mod login;
mod manual;
mod moves;
mod msk;
mod oauth;
mod options;
mod outcome;
mod output;
mod patterns;
mod platform;
mod produce;
mod profile;
mod progress;
mod quota;
mod registry;
mod replay;
mod schema;
mod search;
mod security;
mod session;
mod settings;
mod table;
mod tier;
mod top;
mod topic;
mod transaction;
mod user;

use std::io;
use std::process::ExitCode;

use anyhow::Result;
use futures_util::FutureExt as _;
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_client_sdk::Fault;
use ottla_client_sdk::internals::avoid_cluster_denials;
use ottla_protocol::text::printable;
use tracing_subscriber::field::MakeExt as _;

use crate::options::{Color, Command, Options};
use crate::output::OutputWriter;
use crate::session::Session;
use crate::settings::{Environment, Settings};

/// As much as the main thread has: unoptimized, the console's pages need more than a thread's default.
const STACK_BYTES: usize = 8 << 20;

fn main() -> ExitCode {
    ottla_sys::avoid_nss_modules();
    outcome::print_omissions();
    outcome::exit_code(match habits::parse().and_then(run) {
        Ok(code) => code,
        Err(error) if failure::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            failure::tell(&error);
            ExitCode::from(failure::exit_code(&error))
        }
    })
}

fn run(options: Options) -> Result<ExitCode> {
    log_to_stderr(options.global.color);
    let environment = Environment::of_process();
    match options.command {
        // These need no settings, and work even if the settings are invalid.
        Command::Completions { shell } => return manual::completions(shell),
        Command::Man { markdown: true, .. } => return manual::reference(),
        Command::Man { directory, .. } => return manual::pages(directory.as_deref()),
        Command::Profile { command: Some(command) } => {
            return profile::run(command, &options.global, &environment).map(|()| ExitCode::SUCCESS);
        }
        _ => {}
    }
    settings::remark_on_misspelled_variables();
    let settings = Settings::resolve(&options.global, &environment)?;
    let settings = if let Command::Health = options.command { settings.of_probe() } else { settings };
    let code = run_with(options, &environment, &settings);
    outcome::append_omissions(settings.output);
    code
}

fn run_with(options: Options, environment: &Environment, settings: &Settings) -> Result<ExitCode> {
    let mut out = OutputWriter::new(settings.output, options.global.color);
    match options.command {
        Command::Dump(args) => return dump::run(args.command, settings, options.global.color),
        Command::Profile { .. } => {
            settings::show_profiles(environment, &mut out)?;
            out.flush()?;
            return Ok(ExitCode::SUCCESS);
        }
        // It runs as a service, and its merges need much memory for a short time.
        Command::Table(ref args) if matches!(args.command, table::TableCommand::Sync(_)) => {
            ottla_sys::release_freed_memory();
        }
        _ => {}
    }
    let runtime =
        tokio::runtime::Builder::new_multi_thread().thread_stack_size(STACK_BYTES).enable_all().build()?;
    let code = runtime.block_on(async {
        match options.command {
            // It has to work where no session can start.
            Command::Doctor(args) => return doctor::run(args, settings, &mut out).await,
            // These have two clusters, or none.
            Command::Migrate(args) => {
                return copy::migrate::run(args, &options.global, environment, settings, &mut out).await;
            }
            Command::Schema(args) => return schema::run(args.command, settings, &mut out).await,
            Command::Backup(args) => return copy::backup::run(args, settings, &mut out).await,
            Command::Restore(args) => return copy::restore::run(args, settings, &mut out).await,
            // These read their files before they connect.
            Command::Diff(args) => return apply::diff(args, settings, out).await,
            Command::Apply(args) => return apply::apply(args, settings, out).await,
            Command::Export(args) => return apply::export(args, settings, out).await,
            _ => {}
        }
        let mut client = settings.client()?;
        if let Command::Fault(_) = options.command {
            client = client.client_id(Fault::CLIENT_ID);
        }
        let mut session = Session::start(settings, client, out).await?;
        let code = against_cluster(options.command, &mut session).await;
        session.out.flush()?;
        match code {
            Err(error) if !failure::is_broken_pipe(&error) => Ok(session.tell(error).await),
            code => code,
        }
    });
    // Does not wait for a thread that may still be reading from a terminal.
    runtime.shutdown_background();
    code
}

async fn against_cluster(command: Command, session: &mut Session) -> Result<ExitCode> {
    prepare(&command, session).await?;
    match command {
        Command::Topic(args) => topic::run(args.command, session).await,
        Command::Produce(args) => produce::run(args, session).await,
        Command::Consume(args) => consume::run(args, session).await,
        Command::Replay(args) => Box::pin(replay::run(args, session)).await,
        Command::Group(args) => group::run(args.command, session).await,
        Command::Transaction(args) => transaction::run(args.command, session).await,
        Command::Table(args) => Box::pin(table::run(args.command, session)).await,
        Command::Tier(args) => tier::run(args.command, session).await,
        Command::Top(args) => top::run(args, session).await,
        Command::Cost(args) => cost::run(args, session).await,
        Command::Errors(args) => errors::run(args, session).await,
        Command::Config(args) => config::run(args.command, session).await,
        Command::Cluster(args) => cluster::run(args.command, session).await,
        Command::User(args) => user::run(args.command, session).await,
        Command::Acl(args) => acl::run(args.command, session).await,
        Command::Audit(args) => audit::run(args, session).await,
        Command::Quota(args) => quota::run(args.command, session).await,
        Command::Fault(args) => fault::run(args.command, session).await,
        Command::Security(args) => security::run(args.command, session).await,
        Command::Bench(args) => bench::run(args.command, session).await,
        Command::Console(args) => console::run(args, session).await,
        Command::Health => cluster::health::in_one_line(session).await,
        Command::Doctor(_)
        | Command::Migrate(_)
        | Command::Schema(_)
        | Command::Backup(_)
        | Command::Restore(_)
        | Command::Diff(_)
        | Command::Apply(_)
        | Command::Export(_) => {
            unreachable!("done without a session")
        }
        Command::Dump(_) | Command::Profile { .. } | Command::Completions { .. } | Command::Man { .. } => {
            unreachable!("done without a cluster")
        }
    }
}

/// Selects a broker with current metadata, and learns the user's permissions, for the commands that need either.
async fn prepare(command: &Command, session: &Session) -> Result<()> {
    use topic::TopicCommand::{Describe, List, Why};
    let only_reads = match command {
        // A diagnosis asks all brokers itself.
        Command::Topic(args) if matches!(args.command, Why { .. }) => None,
        Command::Topic(args) => Some(matches!(args.command, List { .. } | Describe { .. })),
        Command::Config(args) => Some(matches!(args.command, config::ConfigCommand::Describe { .. })),
        Command::User(args) => Some(matches!(args.command, user::UserCommand::List)),
        Command::Acl(args) => Some(matches!(args.command, acl::AclCommand::List(_))),
        Command::Quota(args) => {
            Some(matches!(args.command, quota::QuotaCommand::List(_) | quota::QuotaCommand::Resolve { .. }))
        }
        _ => None,
    };
    if let Some(only_reads) = only_reads {
        session.prefer_current_broker(only_reads).await?;
    }
    // These add details about the cluster to their result if the user may see them.
    if matches!(
        command,
        Command::Topic(_) | Command::Group(_) | Command::Top(_) | Command::Cluster(_) | Command::Health
    ) {
        briefly(PATIENCE, avoid_cluster_denials(&session.client).map(Ok)).await;
    }
    Ok(())
}

/// Logs what `RUST_LOG` selects; by default errors, and misspelled keys of `--command-config`.
fn log_to_stderr(color: Color) {
    let selected = settings::variable("RUST_LOG");
    let filter = tracing_subscriber::EnvFilter::builder()
        .with_default_directive(tracing_subscriber::filter::LevelFilter::ERROR.into())
        .parse_lossy(
            selected.as_deref().unwrap_or("error,ottla_client_sdk::properties=warn,ottla_copy=warn"),
        );
    let fields = tracing_subscriber::fmt::format::debug_fn(|line, field, value| {
        let value = format!("{value:?}");
        match field.name() {
            "message" => write!(line, "{}", printable(&value)),
            name => write!(line, "{name}={}", printable(&value)),
        }
    });
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr);
    log.with_ansi(color.is_wanted(&io::stderr())).fmt_fields(fields.delimited(" ")).init();
}
