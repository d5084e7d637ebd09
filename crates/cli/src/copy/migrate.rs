//! `ottla migrate`: copies a running cluster into the one that the usual options name.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::Args;
use ottla_client_sdk::Client;
use ottla_copy::{Error, Mode};

use super::matching::{self, Ending, Names};
use super::reporter::Reporter;
use super::{CopyArgs, WaitArgs, connect, failed, until_stopped};
use crate::failure::OfSource;
use crate::login::{self, Login};
use crate::options::GlobalArgs;
use crate::output::OutputWriter;
use crate::session::interrupted;
use crate::settings::{Environment, Settings};

/// Arguments of `migrate`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("source").required(true).multiple(true))]
#[command(after_help = "Examples:
  ottla migrate --from kafka:9092 -b ottla:9092 --dry-run    what would be copied, and what not
  ottla migrate --from kafka:9092 -b ottla:9092              copy once, and open the topics
  ottla migrate --from kafka:9092 -b ottla:9092 --follow     keep up while clients are switched
  ottla migrate --from kafka:9092 -b ottla:9092 --finish     compare both sides, and open the topics

The source is only read. Options and variables for a login or TLS are the target's alone.
Until a topic is opened, clients can read it on the target, but not write to it.")]
pub struct MigrateArgs {
    /// Addresses of the source's brokers
    #[arg(long, value_name = "HOST:PORT,...", group = "source")]
    from: Option<String>,
    /// The profile with the source's addresses, login and TLS
    #[arg(long, value_name = "NAME", group = "source")]
    from_profile: Option<String>,
    /// A properties file for the source, as for Kafka's own tools
    #[arg(long, value_name = "FILE", group = "source")]
    from_command_config: Option<PathBuf>,
    /// Keeps up with the source and shows the lag; the topics stay closed to clients' writes
    #[arg(short, long, conflicts_with_all = ["finish", "quick", "wait"])]
    follow: bool,
    /// Copies the rest and opens the topics, but refuses if the source is still written
    #[arg(long)]
    finish: bool,
    /// Compares only the ends of the logs, not all that earlier runs have copied
    #[arg(long)]
    quick: bool,
    #[command(flatten)]
    copy: CopyArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Runs the command.
///
/// # Errors
/// Wrong arguments or settings; errors that either cluster returns.
pub async fn run(
    args: MigrateArgs,
    global: &GlobalArgs,
    environment: &Environment,
    settings: &Settings,
    out: &mut OutputWriter,
) -> Result<ExitCode> {
    let options = args.copy.options(args.wait.wait, args.quick)?;
    let (mode, outcome) = match (args.follow, args.finish) {
        (true, _) => (Mode::Follow, "another run has taken over"),
        (false, true) => (Mode::Finish, "the topics are open to clients"),
        (false, false) => (Mode::Once, "the topics are open to clients"),
    };
    let MigrateArgs { from, from_profile, from_command_config, .. } = args;
    let source = Settings::of_source(from, from_profile, from_command_config, global.timeout, environment);
    let mut source = source.context(OfSource)?;
    if let Some(of_source) = &mut source.login {
        complete_login(of_source, login::ask).context(OfSource)?;
    }
    let source = connect(&source).await.context(OfSource)?;
    let target = connect(settings).await?;
    refuse_one_cluster(&source, &target).await?;
    let names = Names::of_cluster(&source, &args.copy).await.context(OfSource)?;
    let ending = if mode == Mode::Follow { Ending::Never } else { Ending::Opening };
    let reporter = Reporter::with_notes(out, &matching::check(&args.copy, &names, ending)?);
    let done = until_stopped(ottla_copy::migrate(&source, &target, mode, &options, &reporter)).await;
    reporter.clear();
    match done {
        Some(Ok(summary)) => reporter.summarize(&summary, options.is_dry_run, outcome),
        Some(Err(Error::Source(error))) => Err(error).context(OfSource),
        Some(Err(error)) => failed(error),
        None if options.is_dry_run => Ok(interrupted("nothing was changed")),
        None => Ok(interrupted(
            "the same command goes on where this one was. Until --finish or a plain run has ended, clients cannot write \
             to the topics on the target",
        )),
    }
}

/// The usual question does not tell the two clusters apart, and the usual advice names the target's options.
fn complete_login(login: &mut Login, ask: impl FnOnce(&str) -> Result<String>) -> Result<()> {
    if login.password.is_none() {
        let typed = ask(&format!("password of {} on the source: ", login.user));
        login.password = Some(typed.context("set password-file or password in the source's profile")?);
    }
    Ok(())
}

/// The ids alone do not tell: many clusters have the one of a compose file.
async fn refuse_one_cluster(source: &Client, target: &Client) -> Result<()> {
    let source = source.admin().describe_cluster().await.context(OfSource)?;
    let target = target.admin().describe_cluster().await?;
    let shared = source.brokers.iter().find(|broker| target.brokers.contains(broker));
    if let Some(broker) = shared.filter(|_| source.id == target.id) {
        bail!(
            "source and target are the same cluster, with a broker at {}: name the target with --bootstrap or --profile",
            broker.address()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::login::Mechanism;

    #[test]
    fn the_sources_password_is_asked_for_as_the_sources() -> Result<()> {
        let mut login = Login { user: "admin".to_owned(), mechanism: Mechanism::Plain, password: None };
        let error = complete_login(&mut login, |_| bail!("no terminal")).unwrap_err();
        assert!(error.to_string().contains("the source's profile"), "{error}");
        complete_login(&mut login, |question| Ok(question.to_owned()))?;
        assert_eq!(login.password.as_deref(), Some("password of admin on the source: "));
        complete_login(&mut login, |_| bail!("it is known"))
    }
}
