//! `ottla errors`: the errors that brokers have answered. `group why` and `topic why` show theirs in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use ottla_admin::omissions;
use ottla_admin::refusals::{self, Identity, NOT_REMEMBERED, Related, Tie};
use ottla_admin::times::{now_ms, parse_time, time_text};
use ottla_admin::units::duration_text;
use ottla_client_sdk::{Error, ErrorCode, ErrorFilter, RememberedError};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::settings::typed::{letters, misspelled};
use serde::Serialize;

use crate::output::{Column, Highlight, OutputWriter, remark};
use crate::session::{Session, stopped};

const FOLLOW_EVERY: Duration = Duration::from_secs(1);

/// Arguments of `errors`.
#[derive(Debug, Args)]
#[command(
    after_help = "Transient errors, such as NOT_LEADER_OR_FOLLOWER, are listed only if they persist. Seeing the errors of
other users requires the Describe permission on the cluster; without it, select your own with --principal. A broker's list is cleared when it restarts.

Examples:
  ottla errors --since 10m
  ottla errors --topic orders --api produce --follow"
)]
pub struct ErrorsArgs {
    /// Only errors of this client id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Only errors of this user (--user is the user that you authenticate as)
    #[arg(long, value_name = "USER")]
    principal: Option<String>,
    /// Only errors about this topic; may be repeated
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Only errors about this group
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Only errors about this transactional id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Only errors of this API, for example produce or JoinGroup
    #[arg(long, value_name = "NAME", value_parser = api_name)]
    api: Option<String>,
    /// Only this error, for example INVALID_RECORD
    #[arg(long, value_name = "NAME")]
    error: Option<String>,
    /// Only errors that have occurred since this time, or within an age such as 10m
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<i64>,
    /// Keeps running, and prints a line whenever an error occurs, or occurs again
    #[arg(short, long)]
    follow: bool,
}

fn api_name(typed: &str) -> Result<String, String> {
    let names: Vec<&str> = ApiKey::ALL.iter().map(|key| key.name()).collect();
    let found = names.iter().find(|name| letters(name) == letters(typed));
    found.map(|name| (*name).to_owned()).ok_or_else(|| {
        let advice = misspelled(typed, &names).unwrap_or("for example Produce, Fetch or JoinGroup");
        format!("unknown API: try {advice}")
    })
}

/// Runs the command.
///
/// # Errors
/// A cluster that remembers no errors; errors that keep all brokers from answering.
pub async fn run(args: ErrorsArgs, session: &mut Session) -> Result<ExitCode> {
    let mut filter = ErrorFilter::default();
    (filter.client_id, filter.user, filter.topics) = (args.client_id, args.principal, args.topic);
    (filter.group, filter.transactional_id, filter.api) = (args.group, args.transactional_id, args.api);
    filter.error = args.error.map(|name| name.replace('-', "_"));
    let done = if args.follow {
        follow(&filter, args.since, session).await
    } else {
        list(&since(&filter, args.since), session).await
    };
    done.map(|()| ExitCode::SUCCESS).map_err(|error| match error.downcast_ref() {
        Some(Error::Unsupported { .. }) => error.context(NOT_REMEMBERED),
        _ => error,
    })
}

/// Brokers take an age, so it is worked out anew for each question.
fn since(filter: &ErrorFilter, since_ms: Option<i64>) -> ErrorFilter {
    let mut filter = filter.clone();
    filter.age_max =
        since_ms.map(|ms| Duration::from_millis(now_ms().saturating_sub(ms).try_into().unwrap_or(0)));
    filter
}

/// An unknown name is not refused: failed connections have names of their own, and brokers may be newer than this program.
fn doubt_about_error(typed: &str) -> Option<String> {
    let (name, names) =
        (typed.to_uppercase(), ErrorCode::ALL.iter().map(|code| code.name()).collect::<Vec<_>>());
    let advice = misspelled(&name, &names).map_or_else(
        || "omit --error to see the names of those that have occurred".to_owned(),
        |near| format!("did you mean {near}?"),
    );
    (!names.contains(&name.as_str())).then(|| format!("ottla: {typed:?} is not a Kafka error code: {advice}"))
}

fn explain_absence(filter: &ErrorFilter, entries: &[RememberedError]) {
    if let Some(doubt) = filter.error.as_deref().filter(|_| entries.is_empty()).and_then(doubt_about_error) {
        remark(&doubt);
    }
}

/// Whether the filter asks only for the errors of the user who runs the command.
fn is_own(filter: &ErrorFilter, session: &Session) -> bool {
    let wanted = filter.user.as_deref().map(|user| user.strip_prefix("User:").unwrap_or(user));
    wanted.is_some() && wanted == session.options.user()
}

async fn list(filter: &ErrorFilter, session: &mut Session) -> Result<()> {
    let listed = refusals::list(&session.admin(), filter).await?;
    if !is_own(filter, session) {
        listed.gaps.iter().for_each(omissions::report);
    }
    explain_absence(filter, &listed.entries);
    // The most recent one ends up next to the prompt.
    let rows: Vec<ErrorRow> = listed.entries.iter().rev().map(|one| ErrorRow::of(one, None)).collect();
    let none = if *filter == ErrorFilter::default() { "no recent errors" } else { "no matching errors" };
    table(&rows, none, &mut session.out)
}

/// Begins with what is remembered. Once the cluster has answered, it may be away for any time.
async fn follow(filter: &ErrorFilter, since_ms: Option<i64>, session: &mut Session) -> Result<()> {
    let (admin, mut stop) = (session.admin(), pin!(stopped()));
    let mut shown = Shown::default();
    let first = admin.list_errors(&since(filter, since_ms)).await?;
    explain_absence(filter, &first.entries);
    let mut answer = Ok(first);
    loop {
        if let Ok(report) = &mut answer {
            report.is_own_only &= !is_own(filter, session);
        }
        let gaps = answer.as_ref().map_or_else(|error: &Error| vec![error.to_string()], refusals::gaps);
        gaps.into_iter().for_each(omissions::report);
        if let Ok(report) = &answer {
            for one in shown.news(&report.entries) {
                let row = ErrorRow::of(&one, None);
                session.out.done(&row, &row.line())?;
            }
        }
        session.out.flush()?;
        session.out.check_reader()?;
        let next = async {
            tokio::time::sleep(FOLLOW_EVERY).await;
            admin.list_errors(&since(filter, since_ms)).await
        };
        // Cancel-safe: the question changes nothing.
        tokio::select! {
            next = next => answer = next,
            () = &mut stop => return Ok(()),
        }
    }
}

/// The count and the first time of each error that was printed, by broker. After a restart of the broker, the count begins again.
#[derive(Default)]
struct Shown(BTreeMap<i32, BTreeMap<Identity, (u64, i64)>>);

impl Shown {
    /// What has occurred since the last call, the most recent last. A broker without entries may be away, and keeps those it had.
    fn news(&mut self, entries: &[RememberedError]) -> Vec<RememberedError> {
        let seen = |one: &RememberedError| (one.count, one.first_timestamp_ms);
        let mut news = Vec::new();
        for broker in entries.iter().map(|one| one.broker).collect::<BTreeSet<_>>() {
            let own = refusals::merged(entries.iter().filter(|one| one.broker == broker).cloned().collect());
            let now = own.iter().map(|one| (refusals::identity(one), seen(one))).collect();
            let before = self.0.insert(broker, now).unwrap_or_default();
            news.extend(
                own.into_iter().rev().filter(|one| before.get(&refusals::identity(one)) != Some(&seen(one))),
            );
        }
        news.sort_by_key(|one| one.last_timestamp_ms);
        news
    }
}

/// Shows the errors of a group or a topic, if there are any, and why there may be more.
///
/// # Errors
/// When standard output cannot be written.
pub fn show_related(errors: &Related, out: &mut OutputWriter) -> Result<()> {
    let rows: Vec<ErrorRow> = errors.entries.iter().map(|(tie, one)| ErrorRow::of(one, Some(*tie))).collect();
    if !rows.is_empty() {
        out.line("recent errors:")?;
        table(&rows, "", out)?;
    }
    errors.gaps.iter().try_for_each(|gap| out.paragraph("", gap))?;
    if !rows.is_empty() || !errors.gaps.is_empty() {
        out.line("")?;
    }
    Ok(out.flush()?)
}

fn table(rows: &[ErrorRow], none: &str, out: &mut OutputWriter) -> Result<()> {
    let columns = [
        Column::new("age_ms", "AGO").duration(),
        Column::new("count", "COUNT"),
        Column::new("client_id", "CLIENT").brief(),
        Column::new("api", "API"),
        Column::new("error", "ERROR").highlight(|_error| Highlight::Bad),
    ];
    Ok(out.rows_with_sentences(&columns, rows, ("WHY", ErrorRow::sentence), none)?)
}

#[derive(Serialize)]
struct ErrorRow<'a> {
    kind: &'static str,
    /// How it is tied to the group or the topic that was asked about.
    #[serde(skip_serializing_if = "Option::is_none")]
    tie: Option<&'static str>,
    #[serde(skip)]
    doubt: Option<&'static str>,
    client_id: &'a str,
    user: Option<&'a str>,
    host: &'a str,
    api: Option<&'a str>,
    topic: Option<&'a str>,
    partition: Option<i32>,
    group: Option<&'a str>,
    transactional_id: Option<&'a str>,
    error: &'a str,
    error_code: Option<i16>,
    reason: &'a str,
    count: u64,
    first_timestamp_ms: i64,
    last_timestamp_ms: i64,
    /// Of the last occurrence.
    age_ms: i64,
    broker: i32,
}

impl<'a> ErrorRow<'a> {
    fn of(one: &'a RememberedError, tie: Option<Tie>) -> ErrorRow<'a> {
        ErrorRow {
            kind: "error",
            tie: tie.map(Tie::name),
            doubt: tie.and_then(Tie::doubt),
            client_id: &one.client_id,
            user: one.user.as_deref(),
            host: &one.host,
            api: one.api.as_deref(),
            topic: one.topic.as_deref(),
            partition: one.partition,
            group: one.group.as_deref(),
            transactional_id: one.transactional_id.as_deref(),
            error: &one.error,
            error_code: one.code.map(|code| code.code()),
            reason: &one.reason,
            count: one.count,
            first_timestamp_ms: one.first_timestamp_ms,
            last_timestamp_ms: one.last_timestamp_ms,
            age_ms: now_ms().saturating_sub(one.last_timestamp_ms).max(0),
            broker: one.broker,
        }
    }

    /// What the columns lack.
    fn sentence(&self) -> String {
        let named =
            [("topic", self.topic), ("group", self.group), ("transactional id", self.transactional_id)];
        let mut parts: Vec<_> =
            named.iter().filter_map(|(kind, name)| Some(format!("{kind} {}", (*name)?))).collect();
        parts.push(format!("from {}", refusals::origin(self.host, self.user)));
        let lasted_ms = self.last_timestamp_ms.saturating_sub(self.first_timestamp_ms);
        parts.extend((lasted_ms >= 2_000).then(|| format!("for {}", duration_text(lasted_ms))));
        let doubt = self.doubt.map(|doubt| format!(" ({doubt})")).unwrap_or_default();
        format!(
            "{}{doubt}{}{}",
            parts.join(", "),
            if self.reason.is_empty() { "" } else { ": " },
            self.reason
        )
    }

    /// As in a log.
    fn line(&self) -> String {
        let time = time_text(self.last_timestamp_ms).unwrap_or_default();
        let (api, client) = (self.api.unwrap_or("connection"), self.client_id);
        format!("{time} {} {api} #{} client {client:?}, {}", self.error, self.count, self.sentence())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_is_named_in_any_spelling() {
        assert_eq!(api_name("offset-commit").as_deref(), Ok("OffsetCommit"));
        assert_eq!(api_name("prodcue"), Err("unknown API: try Produce".to_owned()));
    }

    #[test]
    fn an_unknown_error_gets_a_remark() {
        assert_eq!(doubt_about_error("invalid_record"), None);
        assert!(doubt_about_error("INVALID_RECORDS").unwrap().ends_with("did you mean INVALID_RECORD?"));
        assert!(doubt_about_error("timeout").unwrap().contains("omit --error"));
    }

    #[test]
    fn following_repeats_nothing() {
        let mut shown = Shown::default();
        let mut news = |counts: &[(i32, u64)]| {
            let entries = counts.iter().map(|counted| {
                let mut one = RememberedError::default();
                (one.broker, one.count) = *counted;
                one
            });
            let news = shown.news(&entries.collect::<Vec<_>>());
            news.iter().map(|one| (one.broker, one.count)).collect::<Vec<_>>()
        };
        assert_eq!(news(&[(1, 1), (1, 2), (2, 5)]), [(1, 3), (2, 5)]);
        assert_eq!(news(&[(1, 1), (1, 2)]), [], "broker 2 is away");
        assert_eq!(news(&[(1, 2), (1, 2), (2, 5)]), [(1, 4)]);
    }
}
