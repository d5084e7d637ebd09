//! `ottla migrate`: copies a running cluster into the one that the usual options name.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use ottla_admin::units;
use ottla_client_sdk::Client;
use ottla_copy::{Error, Following, Mode};

use super::matching::{self, Ending, Names};
use super::reporter::Reporter;
use super::{CopyArgs, WaitArgs, accept, connect, failback, failed, promote, resync, until_stopped};
use crate::failure::OfSource;
use crate::login::{self, Login};
use crate::options::GlobalArgs;
use crate::output::{OutputWriter, remark};
use crate::session::interrupted;
use crate::settings::{Environment, Settings};

/// Arguments of `migrate`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("source").required(true).multiple(true))]
#[command(group = clap::ArgGroup::new("ending"))]
#[command(after_help = "Examples:
  ottla migrate --from kafka:9092 -b ottla:9092 --dry-run    show what would be copied
  ottla migrate --from kafka:9092 -b ottla:9092              copy an idle cluster, and open the topics
  ottla migrate --from kafka:9092 -b ottla:9092 --follow     keep copying while clients are switched
  ottla migrate --from kafka:9092 -b ottla:9092 --finish     compare both sides, and open the topics
  ottla migrate --from kafka:9092 -b ottla:9092 --resync t   replace the diverged copy of topic t
  ottla migrate --accept 5d1c07e2 -b standby:9092            accept a difference that `ottla health` reports
  ottla migrate --promote -b standby:9092                    open the topics although the source is lost
  ottla migrate --from standby:9092 -b old:9092 --failback saved --follow
                                                             make the old primary the standby

The source is only read. Authentication and TLS options and variables apply only to the target.
Until a topic is opened, clients can read it on the target, but not write to it.")]
pub struct MigrateArgs {
    /// Addresses of the source's brokers
    #[arg(long, value_name = "HOST:PORT,...", group = "source")]
    from: Option<String>,
    /// The profile with the source's addresses, authentication and TLS settings
    #[arg(long, value_name = "NAME", group = "source")]
    from_profile: Option<String>,
    /// A properties file for the source, in the format of Kafka's tools
    #[arg(long, value_name = "FILE", group = "source")]
    from_command_config: Option<PathBuf>,
    /// Mirrors the source continuously and shows the lag; the topics stay read-only on the target
    #[arg(short, long, group = "ending", conflicts_with = "quick")]
    follow: bool,
    /// Copies the remaining records and makes the topics writable; fails if the source is still receiving writes
    #[arg(long, group = "ending")]
    finish: bool,
    /// Makes the topics of a standby writable without contacting the source, and aborts their open transactions
    #[arg(long, group = "source", conflicts_with_all = [
        "from", "from_profile", "from_command_config", "ending", "failback", "sync_acls", "allow_wider_access", "quick", "group",
        "no_groups", "no_acls", "rate", "wait",
    ])]
    promote: bool,
    /// With --promote: continues although the standby's clock is more than an hour ahead of this machine's
    #[arg(long, conflicts_with_all = ["from", "from_profile", "from_command_config", "accept"])]
    ignore_clock: bool,
    /// Accepts a deliberate difference between a standby and its source, by the id that `ottla health` shows;
    /// may be repeated. `all` accepts all current differences, `none` withdraws all acceptances, and
    /// `source-loss` confirms that the source's topics were deleted on purpose
    #[arg(long, value_name = "ID", group = "source", conflicts_with_all = [
        "from", "from_profile", "from_command_config", "ending", "promote", "failback", "no_backup", "sync_acls", "prune", "resync",
        "allow_wider_access", "save_to", "quick", "topic", "exclude_topic", "group", "no_groups", "no_acls", "no_quotas", "rate", "wait",
    ])]
    accept: Vec<String>,
    /// With --follow or --finish: turns the old primary, or another standby of it, into a standby of the
    /// source. Records that only the target has are first saved in this directory
    #[arg(long, value_name = "DIR", requires = "ending")]
    failback: Option<PathBuf>,
    /// With --failback: replaces diverged topics without a backup of them in DIR, so that only the source has their history until it is copied
    #[arg(long, requires = "failback", conflicts_with = "promote")]
    no_backup: bool,
    /// Applies the source's removals of ACLs even to clients that have moved to finished topics; all other removals are always applied
    #[arg(long, conflicts_with = "no_acls")]
    sync_acls: bool,
    /// Makes the copy even if clients that the source denies could read it
    #[arg(long)]
    allow_wider_access: bool,
    /// Opens the topics even if retention would then delete all records of a partition
    #[arg(long, conflicts_with_all = ["follow", "promote", "accept"])]
    allow_expired: bool,
    /// With --follow: deletes the copies of topics that the source deleted this long ago, for example 7d
    #[arg(long, value_name = "TIME", value_parser = prune_time, conflicts_with = "promote")]
    prune: Option<Duration>,
    /// Empties a diverged or outdated copy, so that the mirror copies the topic again. Records that exist only in the copy are saved
    /// first; may be repeated
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["promote", "finish", "failback", "quick", "wait"])]
    resync: Vec<String>,
    /// With --resync: the directory for the saved records [default: saved]
    #[arg(long, value_name = "DIR", requires = "resync", conflicts_with_all = ["promote", "finish", "failback", "quick", "wait"])]
    save_to: Option<PathBuf>,
    /// Does not ask for confirmation before a promotion, a failback or a resync
    #[arg(short, long)]
    yes: bool,
    /// Verifies only the ends of the logs, instead of all records that earlier runs copied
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
    if !args.accept.is_empty() {
        return accept::run(&connect(settings).await?, &args.accept, args.copy.dry_run, out).await;
    }
    if args.promote {
        return promote::run(&connect(settings).await?, &args.copy, args.yes, args.ignore_clock, out).await;
    }
    if args.prune.is_some() && !args.follow {
        bail!("--prune can only be used with --follow");
    }
    if args.follow && args.wait.wait.is_some() && args.failback.is_none() {
        bail!("--wait cannot be used with --follow, except for a --failback");
    }
    let mut options = args.copy.options(args.wait.wait, args.quick)?;
    options.selection.syncs_acls = args.sync_acls;
    options.selection.allows_wider_access = args.allow_wider_access;
    options.selection.allows_expired = args.allow_expired;
    let (mode, outcome) = match (args.follow, args.finish) {
        (true, _) => (Mode::Follow, "another run has taken over"),
        (false, true) => (Mode::Finish, "the topics are open to clients"),
        (false, false) => (Mode::Whole, "the topics are open to clients"),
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
    let notes = matching::check(&args.copy, &names, ending)?;
    if let Some(directory) = &args.failback {
        let arguments = failback::Arguments {
            directory,
            wait: args.wait.wait,
            is_agreed: args.yes,
            skips_backup: args.no_backup,
        };
        let Some(done) = until_stopped(failback::run([&source, &target], arguments, &options, out)).await
        else {
            return Ok(interrupted(
                "topics of the old primary may be read-only: run the same command to resume",
            ));
        };
        let left_out = match done? {
            Ok(left_out) => left_out,
            Err(error) => return ended_by(error),
        };
        if options.is_dry_run {
            out.line("nothing was changed; run without --dry-run to apply the changes")?;
            return Ok(ExitCode::SUCCESS);
        }
        if !left_out.is_empty() {
            let selected = options.selection.topics.take();
            let is_selected =
                move |name: &str| !left_out.contains(name) && selected.as_ref().is_none_or(|it| it(name));
            options.selection.topics = Some(Box::new(is_selected));
        }
    }
    if !args.resync.is_empty() {
        let directory = args.save_to.as_deref().unwrap_or(Path::new("saved"));
        let arguments = resync::Arguments {
            topics: &args.resync,
            directory,
            is_dry_run: options.is_dry_run,
            is_agreed: args.yes,
        };
        match until_stopped(resync::run([&source, &target], arguments, out)).await.transpose()? {
            None => {
                return Ok(interrupted(
                    "no copy is replaced before its records are saved: run the command again",
                ));
            }
            Some(Err(error)) => return ended_by(error),
            Some(Ok(())) if args.follow && !options.is_dry_run => {}
            Some(Ok(())) => return Ok(ExitCode::SUCCESS),
        }
    }
    let following = Following { prune_after: args.prune, takes_over: args.failback.is_some() };
    let mut reporter = Reporter::with_notes(out, &notes);
    reporter.is_mirror = mode == Mode::Follow && !options.is_dry_run;
    let done =
        until_stopped(ottla_copy::migrate(&source, &target, mode, following, &options, &reporter)).await;
    reporter.clear();
    match done {
        Some(Ok(summary)) => reporter.summarize(&summary, options.is_dry_run, outcome),
        Some(Err(error)) => {
            if args.failback.is_some() {
                // A refusal has its own advice, and repeating the command alone would not help.
                let advice =
                    if matches!(error, Error::Refused(_)) { "" } else { "; run the same command to resume" };
                remark(&format!("ottla: the old primary's topics are now read-only copies{advice}"));
            }
            ended_by(error)
        }
        None if options.is_dry_run => Ok(interrupted("nothing was changed")),
        None => Ok(interrupted(
            "run the same command to resume. Until --finish or a run without --follow has completed, clients cannot write to \
             the topics on the target",
        )),
    }
}

/// A forgotten unit must not delete copies days too early.
fn prune_time(text: &str) -> Result<Duration, String> {
    if text.trim().parse::<f64>().is_ok_and(|number| number > 0.0) {
        return Err(format!("{text} needs a unit, as in {text}h or {text}d"));
    }
    units::parse_duration(text)
}

fn ended_by(error: Error) -> Result<ExitCode> {
    match error {
        Error::Source(error) => Err(error).context(OfSource),
        error => failed(error),
    }
}

/// The usual question does not tell the two clusters apart, and the usual advice names the target's options.
fn complete_login(login: &mut Login, ask: impl FnOnce(&str) -> Result<String>) -> Result<()> {
    if login.password.is_none() {
        let typed = ask(&format!("password for {} on the source: ", login.user));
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
            "source and target are the same cluster, with a broker at {}: specify the target with --bootstrap or --profile",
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
        assert_eq!(login.password.as_deref(), Some("password for admin on the source: "));
        complete_login(&mut login, |_| bail!("it is known"))
    }
}
