//! What `migrate`, `backup` and `restore` share: the selection, the connections, and how a run ends. `ottla_copy` does the work.

mod accept;
mod archive;
pub mod backup;
mod failback;
mod matching;
pub mod migrate;
mod promote;
mod reporter;
pub mod restore;
mod resync;

use std::num::NonZeroU64;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use ottla_admin::moves::{Throttle, parse_throttle};
use ottla_admin::units;
use ottla_client_sdk::Client;
use ottla_copy::{Error, Options, Pattern, SCHEMAS_TOPIC, Selection};

use crate::failure::{MISUSED, NOT_FOUND, REFUSED, UNHEALTHY, UNREACHABLE};
use crate::output::remark;
use crate::patterns::Patterns;
use crate::session;
use crate::settings::Settings;

/// Kafka aborts a transaction after a minute by default, and takes a while to notice.
const WAIT: Duration = Duration::from_secs(120);

/// What is copied, and how fast.
#[derive(Debug, Args)]
pub struct CopyArgs {
    /// Only topics whose whole name matches this regular expression; may be repeated
    #[arg(short, long, value_name = "PATTERN")]
    topic: Vec<String>,
    /// Excludes the topics that match this regular expression; may be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude_topic: Vec<String>,
    /// Copies committed offsets only for groups that match this regular expression; may be repeated
    #[arg(short, long, value_name = "PATTERN")]
    group: Vec<String>,
    /// Excludes all groups, with their committed offsets and ACLs
    #[arg(long, conflicts_with = "group")]
    no_groups: bool,
    /// Excludes ACLs; access control is then neither copied nor compared
    #[arg(long)]
    no_acls: bool,
    /// Excludes quotas
    #[arg(long)]
    no_quotas: bool,
    /// Reads at most this many bytes per second, for example 10MiB
    #[arg(long, value_name = "RATE", value_parser = rate)]
    rate: Option<Throttle>,
    /// Only shows what would be copied, and what could not
    #[arg(short = 'N', long)]
    dry_run: bool,
}

impl CopyArgs {
    /// # Errors
    /// A pattern that is no regular expression.
    fn options(&self, wait: Option<Duration>, is_quick: bool) -> Result<Options> {
        let wanted = Patterns::of_option("--topic", &self.topic)?;
        let excluded = Patterns::of_option("--exclude-topic", &self.exclude_topic)?;
        let groups = Patterns::of_option("--group", &self.group)?;
        let skips_schemas = excluded.matches(SCHEMAS_TOPIC);
        let wants_all = self.topic.is_empty();
        let topics: Pattern =
            Box::new(move |name| (wants_all || wanted.matches(name)) && !excluded.matches(name));
        let groups: Pattern = Box::new(move |name| groups.matches(name));
        let mut topic_patterns: Vec<(String, Pattern)> = Vec::new();
        for text in &self.topic {
            let pattern = Patterns::of_option("--topic", std::slice::from_ref(text))?;
            topic_patterns.push((text.clone(), Box::new(move |name| pattern.matches(name))));
        }
        let selection = Selection {
            topic_patterns,
            topics: (!wants_all || !self.exclude_topic.is_empty()).then_some(topics),
            groups: (self.no_groups || !self.group.is_empty()).then_some(groups),
            skips_groups: self.no_groups,
            skips_acls: self.no_acls,
            syncs_acls: false,
            allows_wider_access: false,
            allows_expired: false,
            skips_quotas: self.no_quotas,
            skips_schemas,
            skips_damage: false,
        };
        let rate = self.rate.and_then(|Throttle(rate)| NonZeroU64::new(rate?.unsigned_abs()));
        Ok(Options {
            selection,
            is_dry_run: self.dry_run,
            bytes_per_second: rate,
            wait_max: wait.unwrap_or(WAIT),
            is_quick,
        })
    }
}

/// A small number without a unit is hardly meant as bytes: one batch would take hours.
fn rate(text: &str) -> Result<Throttle, String> {
    match text.trim().trim_end_matches("/s").parse::<u16>() {
        Ok(number @ 1..1024) => {
            Err(format!("{text} needs a unit: use {number}MiB, or {number}B for bytes per second"))
        }
        _ => parse_throttle(text),
    }
}

/// How long a copy of a running cluster waits for transactions.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// How long to wait for transactions that are still open at the end of the copy [default: 2m; 3s before a failback aborts it]
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    wait: Option<Duration>,
}

/// A wrong address fails within the usual time. After that the client waits for brokers that restart.
async fn connect(settings: &Settings) -> Result<Client> {
    let options = settings.client()?;
    session::connect(options.clone()).await?;
    Ok(settings.patient(options).connect().await?)
}

/// `None` after Ctrl-C. The work can be dropped at any point, since it survives a kill there as well.
async fn until_stopped<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        done = Box::pin(work) => Some(done),
        () = session::stopped() => None,
    }
}

/// Prints an error and returns its exit code, or leaves that to `failure` if it is a cluster's.
fn failed(error: Error) -> Result<ExitCode> {
    let (code, text) = match &error {
        Error::Source(_) | Error::Target(_) => return Err(error.into()),
        Error::Store { source, .. } => (UNREACHABLE, format!("{error}: {source}")),
        Error::NotFound(_) | Error::Replaced(_) => (NOT_FOUND, error.to_string()),
        Error::Refused(_) | Error::Corrupt(_) | Error::TakenOver(_) | Error::Archived(_) => {
            (REFUSED, error.to_string())
        }
        Error::Harmful(_) => (MISUSED, error.to_string()),
        Error::Differs(_) => (UNHEALTHY, error.to_string()),
        Error::Unreachable(_) => (UNREACHABLE, error.to_string()),
        Error::Damaged(files) | Error::DamagedTiers(files) => {
            remark(&format!("ottla: {}", error.to_string().lines().next().unwrap_or_default()));
            files.iter().for_each(|file| remark(&format!("  {file}")));
            return Ok(ExitCode::from(UNHEALTHY));
        }
    };
    remark(&format!("ottla: {text}"));
    Ok(ExitCode::from(code))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        copy: CopyArgs,
    }

    pub(super) fn args(line: &str) -> CopyArgs {
        Line::try_parse_from(["copy"].into_iter().chain(line.split_whitespace())).unwrap().copy
    }

    #[test]
    fn an_exclusion_overrides_a_selection() {
        let selected = |line| {
            let matches = args(line).options(None, false).unwrap().selection.topics?;
            Some(["a", "ab", "b", "__c"].into_iter().filter(|name| matches(name)).collect::<Vec<_>>())
        };
        assert_eq!(selected(""), None);
        assert_eq!(selected("-t a -t _.*"), Some(vec!["a", "__c"]));
        assert_eq!(selected("--exclude-topic a"), Some(vec!["ab", "b", "__c"]));
        assert_eq!(selected("-t a.* --exclude-topic .*b"), Some(vec!["a"]));
    }

    #[test]
    fn all_groups_can_be_left_out() {
        let groups = |line| args(line).options(None, false).unwrap().selection.groups;
        assert!(groups("").is_none() && groups("--no-groups").is_some_and(|matches| !matches("billing")));
        assert!(Line::try_parse_from(["copy", "--no-groups", "-g", "billing"]).is_err());
    }

    #[test]
    fn a_wrong_pattern_names_its_option_and_a_rate_has_a_unit() {
        let error = args("-g *").options(None, false).map(drop).unwrap_err();
        assert!(error.to_string().starts_with("--group takes"), "{error}");
        let rate = args("--rate 2MiB/s").options(None, false).unwrap().bytes_per_second;
        assert_eq!(rate, NonZeroU64::new(2 << 20));
        assert!(super::rate("50").is_err_and(|why| why.contains("50MiB")) && super::rate("50B").is_ok());
    }
}
