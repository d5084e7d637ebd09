//! `ottla restore`: copies a backup, or the topics in tiered storage, into a cluster.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use ottla_admin::{times, topic_settings};
use ottla_client_sdk::{Client, Resource};
use ottla_copy::{Condition, Error, Lack, Listed, Note, Place, Restore, Summary};

use super::matching::{self, Ending, Names};
use super::reporter::Reporter;
use super::{CopyArgs, connect, failed, until_stopped};
use crate::arguments;
use crate::failure::NotFound;
use crate::output::{OutputWriter, remark};
use crate::patterns::Patterns;
use crate::session::interrupted;
use crate::settings::Settings;

/// Arguments of `restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla restore /mnt/backups/ottla
  ottla restore s3://backups/ottla --topic orders --rename orders=orders-before --until 2026-01-31T12:00:00Z
  ottla restore s3://tiers/ottla    # restores tiered topics from the location of ottla.remote.storage

Patterns match the names in the backup. Nothing is changed if a file that is needed is damaged, unless --skip-damaged is given.")]
pub struct RestoreArgs {
    /// A directory, file:///DIR, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX, with backups or with tiered topics
    #[arg(value_name = "LOCATION")]
    place: String,
    /// The backup with this number, as `ottla backup LOCATION --list` shows it [default: the first one after --until, else the last
    /// complete one]
    #[arg(long, value_name = "NUMBER")]
    backup: Option<u64>,
    /// Restores tiered topics as they were before the `ottla tier claim` with this number, when another copy of the cluster owned them
    #[arg(long, value_name = "NUMBER", conflicts_with = "backup", value_parser = clap::value_parser!(i64).range(1..))]
    before_claim: Option<i64>,
    /// Only records up to a date (2026-01-31, at 00:00 UTC), a time (2026-01-31T12:00:00Z, @MILLISECONDS) or an age (5m)
    #[arg(long, value_name = "TIME", value_parser = times::parse_time)]
    until: Option<i64>,
    /// Restores a topic under another name; may be repeated
    #[arg(long, value_name = "OLD=NEW", value_parser = rename)]
    rename: Vec<(String, String)>,
    /// Overrides a setting on all restored topics, for example retention.ms=-1; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = arguments::config)]
    config: Vec<(String, String)>,
    /// Verifies only the ends of the logs, instead of all records that an interrupted run copied
    #[arg(long)]
    quick: bool,
    /// Skips damaged or missing files, reports the missing offsets, and exits with code 1
    #[arg(long)]
    skip_damaged: bool,
    /// Restores the topics even if clients that the backup's ACLs deny could read them
    #[arg(long)]
    allow_wider_access: bool,
    /// Restores records that are older than their topic's retention.ms, although retention then deletes them
    #[arg(long)]
    allow_expired: bool,
    #[command(flatten)]
    copy: CopyArgs,
}

fn rename(text: &str) -> Result<(String, String), String> {
    let names = arguments::setting(text).ok().filter(|(_, new)| !new.is_empty());
    names.ok_or_else(|| "expected OLD=NEW, with the names of two topics".to_owned())
}

/// Runs the command.
///
/// # Errors
/// Wrong arguments or settings; errors that the cluster returns.
pub async fn run(args: RestoreArgs, settings: &Settings, out: &mut OutputWriter) -> Result<ExitCode> {
    let place = Place::parse(&args.place)?;
    let mut options = args.copy.options(None, args.quick)?;
    options.selection.skips_damage = args.skip_damaged;
    options.selection.allows_wider_access = args.allow_wider_access;
    options.selection.allows_expired = args.allow_expired;
    let restore = Restore {
        backup: args.backup,
        before_claim: args.before_claim,
        until_ms: args.until,
        renames: args.rename,
        settings: args.config,
    };
    let mut notes = Vec::new();
    if options.selection.topics.is_some() || options.selection.groups.is_some() {
        notes = match ottla_copy::tiered_topics(&place).await {
            Ok(Some(topics)) => {
                let names = Names { owner: "in tiered storage".to_owned(), topics, groups: Vec::new() };
                matching::check(&args.copy, &names, Ending::Opening)?
            }
            Ok(None) => match ottla_copy::list(&place).await {
                Ok(listed) => check_patterns(&args.copy, &restore, &listed)?,
                Err(error) => return failed(error),
            },
            Err(error) => return failed(error),
        };
    }
    let target = connect(settings).await?;
    let reporter = Reporter::with_notes(out, &notes);
    let done = until_stopped(ottla_copy::restore(&place, &target, &restore, &options, &reporter)).await;
    reporter.clear();
    match done {
        Some(Ok(mut summary)) => {
            if !restore.settings.is_empty() {
                note_unaltered(&target, &restore.settings, &mut summary).await?;
            }
            reporter.summarize(&summary, options.is_dry_run, "the topics are open to clients")
        }
        Some(Err(error @ (Error::Damaged(_) | Error::DamagedTiers(_)))) if !args.skip_damaged => {
            let code = failed(error);
            remark("--skip-damaged restores what can be read, and reports the missing offsets");
            code
        }
        Some(Err(error)) => failed(error),
        None if options.is_dry_run => Ok(interrupted("nothing was changed")),
        None => {
            // An age would be another time by then.
            let until = restore.until_ms.map(|ms| format!(" with --until @{ms}")).unwrap_or_default();
            Ok(interrupted(&format!(
                "run the same command{until} to resume. Until it has completed, clients cannot write to the topics"
            )))
        }
    }
}

/// `--config` comes too late for a topic that is open.
async fn note_unaltered(target: &Client, settings: &[(String, String)], summary: &mut Summary) -> Result<()> {
    let problem = "an earlier run has already restored it, so this --config is not applied to it";
    let advice = "use `ottla topic alter`; if records are gone already, delete the topic and restore again";
    // The last value of a key counts.
    let wanted: BTreeMap<String, String> = settings.iter().cloned().collect();
    for name in summary.topics.iter().filter(|topic| topic.was_finished).map(|topic| &topic.name) {
        let present = target.admin().describe_configs(&Resource::Topic(name.clone())).await?;
        let is_in_effect = |(key, value): (&String, &String)| {
            let entry = present.iter().find(|entry| entry.key == *key);
            entry
                .and_then(|entry| entry.value.as_deref())
                .is_some_and(|has| topic_settings::is_same(has, value))
        };
        if !wanted.iter().all(is_in_effect) {
            summary
                .notes
                .push(Note::new(format!("topic {name}"), problem, advice).lacking(Lack::Topic(name.clone())));
        }
    }
    Ok(())
}

/// Compares the patterns with the backup that is restored. A topic that was deleted by mistake is in an earlier one.
fn check_patterns(copy: &CopyArgs, restore: &Restore, listed: &[Listed]) -> Result<Vec<Note>> {
    let finished = || listed.iter().filter(|one| one.condition != Condition::Unfinished);
    let chosen = match restore.backup {
        Some(number) => finished().find(|one| one.number == number),
        None => finished()
            .find(|one| restore.until_ms.is_some_and(|until| one.time_ms >= until))
            .or_else(|| finished().next_back()),
    };
    // The restore itself says what is wrong with another one.
    let Some(chosen) =
        chosen.filter(|one| matches!(one.condition, Condition::Complete | Condition::Partial(_)))
    else {
        return Ok(Vec::new());
    };
    let owner = format!("of backup {}", chosen.number);
    for text in &copy.topic {
        let pattern = Patterns::of_option("--topic", std::slice::from_ref(text))?;
        let has_match = |one: &&Listed| one.topics.iter().any(|name| pattern.matches(name));
        if let Some(other) = finished().rfind(has_match).filter(|_| !has_match(&chosen)) {
            bail!(NotFound(format!(
                "no topic {owner} matches {text}: the last one that has such a topic is --backup {}",
                other.number
            )));
        }
    }
    let names = Names { owner, topics: chosen.topics.clone(), groups: chosen.groups.clone() };
    matching::check(copy, &names, Ending::Opening)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::options::{Command, Options};

    fn args(line: &str) -> Result<RestoreArgs, clap::Error> {
        let words = ["ottla", "restore", "place"].into_iter().chain(line.split_whitespace());
        let Command::Restore(args) = Options::try_parse_from(words)?.command else { unreachable!() };
        Ok(args)
    }

    #[test]
    fn until_takes_times_and_no_offsets() {
        assert_eq!(args("--until 1970-01-02").unwrap().until, Some(86_400_000));
        assert_eq!(args("--until @5").unwrap().until, Some(5));
        for wrong in ["--until 1700000000", "--until end", "--rename a", "--rename a=", "--rename =b"] {
            assert!(args(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_deleted_topic_is_found_in_an_earlier_backup() {
        let listed = [(1, "orders"), (2, "orders"), (3, "other")].map(|(number, topic)| Listed {
            number,
            condition: Condition::Complete,
            time_ms: 1000 * number.cast_signed(),
            topics: vec![topic.to_owned()],
            ..Listed::default()
        });
        let missing = |line| {
            let args = args(line).unwrap();
            let restore = Restore { backup: args.backup, until_ms: args.until, ..Restore::default() };
            check_patterns(&args.copy, &restore, &listed).err().map(|error| error.to_string())
        };
        assert!(missing("-t orders").unwrap().ends_with("--backup 2"));
        assert!(missing("-g readers").unwrap().starts_with("no group of backup 3"));
        assert!(missing("-t order").unwrap().contains("whole name"));
        assert_eq!([missing("-t orders --backup 1"), missing("-t orders --until @1500")], [None, None]);
    }
}
