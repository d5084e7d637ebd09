//! `ottla schema`: lists, shows, registers, checks, infers and deletes schemas, and sets how they may change.

pub mod file;
mod infer;
pub mod local;
mod show;

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use ottla_admin::misspellings;
use ottla_admin::names::nearest_subject;
use ottla_admin::schemas::{Compatibility, LEVELS, Registered, Registry, RegistryError, Verdict};
use serde_json::json;

use crate::failure::{Failures, UNHEALTHY, did_you_mean, exit_code, is_broken_pipe, tell_with_name};
use crate::output::OutputWriter;
use crate::session::{confirm, connect};
use crate::settings::Settings;
use file::FileArgs;
use infer::InferArgs;
use show::GetArgs;

/// The registry's error code.
const SUBJECT_NOT_FOUND: i32 = 40401;

/// Arguments of `schema`.
#[derive(Debug, Args)]
pub struct SchemaArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: SchemaCommand,
}

/// What to do with schemas.
#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// Lists the subjects with their latest versions, or the versions of one subject
    #[command(after_help = "Examples:
  ottla schema list
  ottla schema list orders-value")]
    List {
        /// The subject whose versions are listed
        subject: Option<String>,
        /// Includes soft-deleted subjects and versions
        #[arg(long)]
        deleted: bool,
    },
    /// Prints a schema, or how it differs from another version
    #[command(after_help = "Examples:
  ottla schema get orders-value > order.avsc
  ottla schema get orders-value --version 3 --diff 2
  ottla schema get --id 17")]
    Get(GetArgs),
    /// Registers a schema as the next version of a subject, unless the subject has it already
    #[command(after_help = "Examples:
  ottla schema register orders-value order.avsc
  ottla schema register orders-value order.proto --reference money.proto=money:2")]
    Register(FileArgs),
    /// Checks whether a schema is compatible with a subject's versions, and changes nothing; exit code 1 if it is not
    #[command(after_help = "Examples:
  ottla schema check orders-value order.avsc

A valid schema for a subject that does not exist yet passes, unless the name looks like a misspelling of an existing subject. That and an invalid schema have exit code 2, and other failures 3 to 5.")]
    Check {
        #[command(flatten)]
        file: FileArgs,
        /// Checks against this version only; by default the subject's compatibility level selects the versions
        #[arg(long, value_name = "NUMBER", value_parser = version)]
        version: Option<i32>,
    },
    /// Prints a JSON Schema for a topic's JSON values, the one with which `table sync --infer-schema` would begin
    #[command(after_help = "Examples:
  ottla schema infer clicks > click.json
  ottla schema infer clicks | ottla schema register clicks-value -")]
    Infer(InferArgs),
    /// Deletes subjects or a version; their records can still be decoded, unless --permanent is given
    Delete(DeleteArgs),
    /// Shows or sets the compatibility level of a subject, or the default of the registry
    #[command(after_help = "Examples:
  ottla schema compatibility orders-value
  ottla schema compatibility orders-value --set full-transitive

backward: readers with the new schema can read old records. forward: readers with the old schema can read new records.
full: both. Each compares with the latest version, and with -transitive with all versions. none: nothing is checked.")]
    Compatibility {
        /// The subject; by default the whole registry
        subject: Option<String>,
        /// The level to set: backward, forward, full, each also with -transitive, or none
        #[arg(long, value_name = "LEVEL", value_parser = level)]
        set: Option<&'static str>,
        /// Removes the subject's own settings, so that it follows the default
        #[arg(long, requires = "subject", conflicts_with = "set")]
        unset: bool,
        /// Accepts a new subject whose name resembles an existing one
        #[arg(long, requires = "subject")]
        new: bool,
    },
}

#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// The subjects
    #[arg(required = true, value_name = "SUBJECT")]
    subjects: Vec<String>,
    /// Only this version
    #[arg(long, value_name = "NUMBER", value_parser = version)]
    version: Option<i32>,
    /// Deletes permanently, including soft-deleted versions
    #[arg(long)]
    permanent: bool,
    /// Does not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

fn version(text: &str) -> Result<i32, &'static str> {
    text.parse()
        .ok()
        .filter(|number| *number > 0)
        .ok_or("expected a version number of at least 1: `ottla schema list SUBJECT` lists the versions")
}

pub fn level(text: &str) -> Result<&'static str, &'static str> {
    let level = LEVELS.into_iter().find(|level| level.eq_ignore_ascii_case(&text.replace('-', "_")));
    level.ok_or("expected backward, forward or full, each also with -transitive, or none")
}

/// Runs the command. With another registry it needs no cluster.
///
/// # Errors
/// There is no registry, or it refuses; a file that cannot be read.
pub async fn run(command: SchemaCommand, settings: &Settings, out: &mut OutputWriter) -> Result<ExitCode> {
    if let SchemaCommand::Infer(args) = &command {
        return infer::run(args, settings, out).await;
    }
    let registry = match &settings.registry {
        Some(remote) => Registry::remote(&remote.complete()?),
        None => Registry::new(&connect(settings.client()?).await?, None),
    };
    let named = command.subjects();
    let done = match command {
        SchemaCommand::List { subject: None, deleted } => show::subjects(deleted, &registry, out).await,
        SchemaCommand::List { subject: Some(subject), deleted } => {
            show::versions(&subject, deleted, &registry, out).await
        }
        SchemaCommand::Get(args) => show::schema(args, &registry, out).await,
        SchemaCommand::Register(file) => register(&file, &registry, out).await,
        SchemaCommand::Check { file, version } => return check(&file, version, &registry, out).await,
        SchemaCommand::Infer(_) => unreachable!("it has been handled"),
        SchemaCommand::Delete(args) => delete(args, &registry, out).await,
        SchemaCommand::Compatibility { subject, set, unset, new } => {
            if let Some(subject) = &subject {
                refuse_misspelling(subject, new || unset, &registry).await?;
            }
            compatibility(subject.as_deref(), set, unset, &registry, out).await
        }
    };
    out.flush()?;
    let Err(error) = done else { return Ok(ExitCode::SUCCESS) };
    if is_broken_pipe(&error) {
        return Err(error);
    }
    let code = exit_code(&error);
    for error in Failures::split(error) {
        let missing = match error.downcast_ref() {
            Some(RegistryError::Refused { code: SUBJECT_NOT_FOUND, message, .. }) => {
                named.iter().find(|subject| named.len() == 1 || message.contains(&format!("'{subject}'")))
            }
            _ => None,
        };
        let meant = match missing {
            Some(subject) => nearest_subject(&registry, subject).await,
            None => None,
        };
        tell_with_name(&error, meant.as_deref());
    }
    Ok(ExitCode::from(code))
}

impl SchemaCommand {
    /// The subjects that have to exist.
    fn subjects(&self) -> Vec<String> {
        match self {
            SchemaCommand::List { subject, .. } | SchemaCommand::Compatibility { subject, .. } => {
                Vec::from_iter(subject.clone())
            }
            SchemaCommand::Get(args) => Vec::from_iter(args.subject.clone()),
            SchemaCommand::Delete(args) => args.subjects.clone(),
            SchemaCommand::Register(_) | SchemaCommand::Check { .. } | SchemaCommand::Infer(_) => Vec::new(),
        }
    }
}

async fn register(file: &FileArgs, registry: &Registry, out: &mut OutputWriter) -> Result<()> {
    let (subject, source) = (&file.subject, file.source(registry).await?);
    refuse_misspelling(subject, file.new, registry).await?;
    let Registered { id, version, is_new } =
        registry.register(subject, &source, file.normalize).await.map_err(|error| file.explain(error))?;
    let result = if is_new { "registered" } else { "unchanged" };
    let row = json!({"subject": subject, "version": version, "id": id, "type": source.kind.name(), "result": result});
    Ok(out.done(&row, &format!("subject {subject}: {result}, version {version}, id {id}"))?)
}

async fn check(
    file: &FileArgs,
    version: Option<i32>,
    registry: &Registry,
    out: &mut OutputWriter,
) -> Result<ExitCode> {
    let subject = &file.subject;
    let source = file.source(registry).await?;
    let verdict = registry
        .check(subject, &source, version, file.normalize)
        .await
        .map_err(|error| file.explain(error))?;
    if matches!(verdict, Verdict::NewSubject) {
        refuse_misspelling(subject, file.new, registry).await?;
    }
    // The verdict stands without it: reading the level may need another right.
    let level = registry.compatibility(Some(subject)).await.ok().map(|found| found.level);
    let (result, sentence, reasons) = match &verdict {
        Verdict::NewSubject => ("new", "compatible, since it has no versions yet", &[][..]),
        Verdict::Compatible => ("compatible", "compatible", &[][..]),
        Verdict::Incompatible(reasons) => ("incompatible", "not compatible", &reasons[..]),
    };
    let is_compatible = !matches!(verdict, Verdict::Incompatible(_));
    let row = json!({"subject": subject, "compatible": is_compatible, "result": result, "level": level, "reasons": reasons});
    let level = level.map(|level| format!(" (level {level})")).unwrap_or_default();
    let told = out.done(&row, &format!("subject {subject}: {sentence}{level}"));
    let told = told.and_then(|()| reasons.iter().try_for_each(|reason| out.line(&format!("  - {reason}"))));
    // A reader that has left must not turn the verdict into a success.
    let told = told.and_then(|()| out.flush());
    out.close_on_error(told);
    Ok(if is_compatible { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) })
}

/// Under a misspelled subject, a schema would be compared with nothing, and a level would apply to nothing.
async fn refuse_misspelling(subject: &str, is_new: bool, registry: &Registry) -> Result<()> {
    if !is_new && let Some(meant) = misspellings::of_subject(registry, subject).await? {
        bail!("subject {subject} does not exist{} For a new subject, use --new", did_you_mean(Some(&meant)));
    }
    Ok(())
}

async fn delete(args: DeleteArgs, registry: &Registry, out: &mut OutputWriter) -> Result<()> {
    let DeleteArgs { subjects, version, permanent, yes } = args;
    let what = version.map_or("all versions".to_owned(), |version| format!("version {version}"));
    let effect =
        if permanent { " permanently? Records with these schemas may never be decoded again." } else { "?" };
    confirm(&format!("delete {what} of {}{effect}", subjects.join(", ")), yes)?;
    let mut failures = Failures::default();
    for subject in &subjects {
        match registry.delete(subject, version, permanent).await {
            Ok(versions) => {
                let row = json!({"subject": subject, "versions": versions, "permanent": permanent, "result": "deleted"});
                let how = if permanent { " permanently" } else { "" };
                out.done(&row, &format!("subject {subject}: {what} deleted{how}"))?;
            }
            Err(error) => failures.add(error)?,
        }
    }
    failures.end()
}

async fn compatibility(
    subject: Option<&str>,
    set: Option<&str>,
    unset: bool,
    registry: &Registry,
    out: &mut OutputWriter,
) -> Result<()> {
    if let Some(subject) = subject.filter(|_| unset) {
        registry.clear_compatibility(subject).await?;
    }
    let Compatibility { level, is_inherited } = match set {
        Some(level) => {
            registry.set_compatibility(subject, level).await?;
            Compatibility { level: level.to_owned(), is_inherited: false }
        }
        None => registry.compatibility(subject).await?,
    };
    let whose = subject.map_or("default".to_owned(), |subject| format!("subject {subject}"));
    let sentence = format!("{whose}: {level}{}", if is_inherited { " (the default)" } else { "" });
    Ok(out.done(&json!({"subject": subject, "level": level, "inherited": is_inherited}), &sentence)?)
}
