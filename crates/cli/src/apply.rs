//! `ottla diff`, `apply` and `export`: a cluster's topics, users, ACLs, quotas and schemas as files. `ottla_admin::apply` has the plan.

mod export;
mod files;
mod format;
mod paths;
mod show;
mod strimzi;
#[cfg(test)]
mod tests;
mod yaml;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use ottla_admin::apply::{
    self, ApplyError, Execution, Mistake, Plan, PlannedStep, Purpose, Scope, Snapshot, Target, Wanted,
};
use ottla_admin::moves::{PARALLEL, Throttle, parse_throttle};
use ottla_admin::omissions;
use ottla_protocol::text::counted;
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::files::Contents;
use crate::failure::{MISUSED, REFUSED, UNHEALTHY};
use crate::moves;
use crate::output::{OutputWriter, remark};
use crate::session::{Session, can_ask, demand_consent, interrupted, stopped};
use crate::settings::Settings;

const JSON_SCHEMA: &str = include_str!("../cluster.schema.json");
const MISTAKES_SHOWN_MAX: usize = 50;
/// How long the brokers' metadata may take to show the changes.
const SETTLE_MAX: Duration = Duration::from_secs(10);
const SETTLE_PAUSE: Duration = Duration::from_millis(200);

/// The files, and what may be deleted.
#[derive(Debug, Args)]
pub struct FileArgs {
    /// YAML files, directories of them, or - for standard input. They may also have Strimzi's KafkaTopic and KafkaUser
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Deletes the topics with this prefix that the files do not have, and their ACLs. Takes NAME* or a full name; may be repeated
    #[arg(long, value_name = "PREFIX*", value_parser = Scope::parse)]
    prune: Vec<Scope>,
}

/// Arguments of `diff`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla diff cluster/
  ottla diff cluster/ --prune 'shop.*' --output json")]
pub struct DiffArgs {
    #[command(flatten)]
    files: FileArgs,
}

/// Arguments of `apply`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla apply cluster.yaml
  ottla apply cluster/ --prune 'shop.*' --yes")]
pub struct ApplyArgs {
    #[command(flatten)]
    files: FileArgs,
    /// Allows changes of settings that delete existing records, end compaction or lift a protection
    #[arg(long)]
    allow_data_loss: bool,
    /// Sets all passwords that the files name. By default, a password is set only if a login with it fails
    #[arg(long)]
    set_passwords: bool,
    /// Bytes per second that each broker may copy to new replicas, or off
    #[arg(long, value_name = "RATE", default_value = "50MiB", value_parser = parse_throttle)]
    throttle: Throttle,
    /// Does not ask for confirmation; required in scripts
    #[arg(short, long)]
    yes: bool,
}

/// Arguments of `export`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla export > cluster.yaml
  ottla export --json-schema > cluster.schema.json")]
pub struct ExportArgs {
    /// Writes the JSON Schema of the format instead, for editors; needs no cluster
    #[arg(long)]
    json_schema: bool,
}

/// Runs `diff`.
///
/// # Errors
/// Errors that keep the cluster or the registry from answering.
pub async fn diff(args: DiffArgs, settings: &Settings, out: OutputWriter) -> Result<ExitCode> {
    let contents = match args.files.read(Purpose::Compare) {
        Ok(contents) => contents,
        Err(code) => return Ok(code),
    };
    let mut session = Session::start(settings, settings.client()?, out).await?;
    let (snapshot, plan) = reviewed_plan(&contents, &session).await?;
    if !plan.mistakes.is_empty() {
        return Ok(report_mistakes(&plan.mistakes));
    }
    // A reader that has left must not turn a difference into a success.
    let shown = show::plan(&plan, &snapshot.gaps, &mut session.out).and_then(|()| session.out.flush());
    session.out.close_on_error(shown);
    let is_same = plan.steps.is_empty() && plan.unlisted_acls.is_empty();
    Ok(if is_same { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) })
}

/// Runs `apply`.
///
/// # Errors
/// The plan is not confirmed, or a step fails.
pub async fn apply(args: ApplyArgs, settings: &Settings, out: OutputWriter) -> Result<ExitCode> {
    let mut contents = match args.files.read(Purpose::Apply) {
        Ok(contents) => contents,
        Err(code) => return Ok(code),
    };
    contents.wanted.sets_passwords = args.set_passwords;
    let mut session = Session::start(settings, settings.client()?, out).await?;
    let (mut snapshot, mut plan) = reviewed_plan(&contents, &session).await?;
    loop {
        let gaps = snapshot.gaps.iter().filter(|gap| gap.prevents_apply);
        plan.mistakes.extend(gaps.map(|gap| Mistake {
            origin: None,
            text: gap.text.clone(),
            is_denial: true,
        }));
        if !plan.mistakes.is_empty() {
            return Ok(report_mistakes(&plan.mistakes));
        }
        let shown = show::plan(&plan, &snapshot.gaps, &mut session.out).and_then(|()| session.out.flush());
        session.out.close_on_error(shown);
        if plan.steps.iter().any(|step| step.is_destructive) && !args.allow_data_loss {
            bail!(
                "nothing was changed: the plan requires --allow-data-loss. To keep a setting as it is, write its present value into the file"
            );
        }
        demand_consent("apply this plan?", args.yes || plan.steps.is_empty())?;
        if args.yes || plan.steps.is_empty() || !can_ask() {
            break;
        }
        let confirmed = plan;
        (snapshot, plan) = reviewed_plan(&contents, &session).await?;
        let is_same = plan.steps.len() == confirmed.steps.len()
            && plan.steps.iter().zip(&confirmed.steps).all(|(step, earlier)| step.is_equivalent_to(earlier));
        if is_same && plan.mistakes.is_empty() && !snapshot.gaps.iter().any(|gap| gap.prevents_apply) {
            break;
        }
        remark("ottla: the cluster has changed meanwhile, so the plan was made again");
    }
    if let Some(code) = carry_out(&contents.wanted, &snapshot, &plan, args.throttle, &mut session).await? {
        return Ok(code);
    }
    contents.wanted.sets_passwords = false;
    let is_settled = plan.steps.is_empty() || settles(&contents.wanted, &plan, &session).await;
    Ok(if is_settled { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) })
}

/// Runs `export`.
///
/// # Errors
/// Errors that keep the cluster or the registry from answering.
pub async fn export(args: ExportArgs, settings: &Settings, mut out: OutputWriter) -> Result<ExitCode> {
    if args.json_schema {
        out.raw(JSON_SCHEMA.as_bytes())?;
        out.flush()?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut session = Session::start(settings, settings.client()?, out).await?;
    let (registry, options) = (session.registry()?, session.require_current_broker().await?);
    let target = Target { client: &session.client, options: &options, registry: &registry };
    let snapshot = Snapshot::read_all(target).await.map_err(plain)?;
    let (wanted, lacks) = apply::export(&snapshot);
    let exported = export::render(&wanted);
    let omitted = exported.omitted.iter().map(|what| format!("{what} cannot be written in this format"));
    let lacks: Vec<String> =
        snapshot.gaps.iter().map(|gap| gap.text.clone()).chain(lacks).chain(omitted).collect();
    for lack in &lacks {
        omissions::report(lack);
        session.out.raw(format!("# Incomplete: {}\n", ottla_protocol::text::printable(lack)).as_bytes())?;
    }
    // The output is YAML, whatever the format.
    crate::outcome::take_omissions();
    session.out.raw(exported.text.as_bytes())?;
    session.out.flush()?;
    Ok(ExitCode::SUCCESS)
}

impl FileArgs {
    /// Fails with the exit code, after printing the mistakes.
    fn read(&self, purpose: Purpose) -> Result<Contents, ExitCode> {
        let mut contents = Contents::read(&self.paths, purpose);
        contents.wanted.prune.clone_from(&self.prune);
        if contents.mistakes.is_empty() { Ok(contents) } else { Err(report_mistakes(&contents.mistakes)) }
    }
}

/// Exit codes and hints depend on the type of an error.
fn plain(error: ApplyError) -> anyhow::Error {
    match error {
        ApplyError::Cluster(error) => error.into(),
        ApplyError::Registry(error) => error.into(),
    }
}

fn report_mistakes(mistakes: &[Mistake]) -> ExitCode {
    mistakes.iter().take(MISTAKES_SHOWN_MAX).for_each(|mistake| remark(&format!("ottla: {mistake}")));
    let shown = if mistakes.len() > MISTAKES_SHOWN_MAX {
        format!(", of which {MISTAKES_SHOWN_MAX} are shown")
    } else {
        String::new()
    };
    remark(&format!("ottla: {}{shown}; nothing was changed", counted(mistakes.len(), "error")));
    ExitCode::from(if mistakes.iter().all(|mistake| mistake.is_denial) { REFUSED } else { MISUSED })
}

async fn reviewed_plan(contents: &Contents, session: &Session) -> Result<(Snapshot, Plan)> {
    let (wanted, registry) = (&contents.wanted, session.registry()?);
    let options = session.require_current_broker().await?;
    let target = Target { client: &session.client, options: &options, registry: &registry };
    let snapshot = Snapshot::read(target, wanted).await.map_err(plain)?;
    let mut plan = apply::plan(wanted, &snapshot);
    apply::review(target, wanted, &snapshot, &mut plan, contents.purpose).await.map_err(plain)?;
    plan.notes.splice(..0, contents.notes.iter().cloned());
    Ok((snapshot, plan))
}

/// Returns an exit code if a signal or an error has ended it.
async fn carry_out(
    wanted: &Wanted,
    snapshot: &Snapshot,
    plan: &Plan,
    throttle: Throttle,
    session: &mut Session,
) -> Result<Option<ExitCode>> {
    let registry = session.registry()?;
    let target = Target { client: &session.client, options: &session.options, registry: &registry };
    let (out, mut made) = (&mut session.out, 0);
    let mut done = |step: &PlannedStep| {
        made += 1;
        let shown = show::done(step, out).and_then(|()| out.flush());
        out.close_on_error(shown);
    };
    let execution = Execution {
        moves: moves::options(throttle, PARALLEL),
        observer: &moves::observe_in_lines,
        done: &mut done,
    };
    // The steps may be dropped between any two requests, as the process may be killed.
    let result = tokio::select! {
        biased;
        () = stopped() => None,
        result = apply::carry_out(target, wanted, snapshot, plan, execution) => Some(result),
    };
    let progress = show::progress(made, plan.steps.len());
    match result {
        None => Ok(Some(interrupted(&format!("{progress}. Requests and moves that have begun continue")))),
        Some(Err(error)) => {
            let code = session.tell(plain(error)).await;
            remark(&format!("ottla: {progress}"));
            // The code of invalid input promises that nothing was changed.
            Ok(Some(if made > 0 && code == ExitCode::from(MISUSED) { ExitCode::FAILURE } else { code }))
        }
        Some(Ok(())) => {
            if made > 0 {
                let shown = session.out.done(
                    &json!({"kind": "applied", "steps": made}),
                    &format!("Applied {}.", counted(made, "step")),
                );
                let shown = shown.and_then(|()| session.out.flush());
                session.out.close_on_error(shown);
            }
            Ok(None)
        }
    }
}

/// Waits until the cluster shows the wanted state, so that a `diff` or an application can follow immediately.
async fn settles(wanted: &Wanted, applied: &Plan, session: &Session) -> bool {
    // The user may not be able to look any more.
    if applied.steps.iter().any(PlannedStep::concerns_caller) {
        return true;
    }
    let (deadline, mut pause) = (Instant::now() + SETTLE_MAX, SETTLE_PAUSE);
    loop {
        let left = async {
            let (registry, options) = (session.registry()?, session.require_current_broker().await?);
            let target = Target { client: &session.client, options: &options, registry: &registry };
            anyhow::Ok(apply::plan(wanted, &Snapshot::read(target, wanted).await.map_err(plain)?).steps.len())
        };
        let problem = match left.await {
            Ok(0) => return true,
            Ok(count) => format!(
                "the cluster still differs from the files in {}; someone else may have changed it",
                counted(count, "step")
            ),
            Err(error) => format!("the result could not be checked: {error}"),
        };
        if Instant::now() >= deadline {
            remark(&format!("ottla: all steps were made, but {problem}: run `ottla diff`"));
            return false;
        }
        sleep(pause).await;
        pause *= 2;
    }
}
