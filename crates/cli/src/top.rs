//! `ottla top`: topics, groups and clients by rate and lag, once or live.

mod live;
mod screen;
mod view;

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use futures_util::future::try_join_all;
use ottla_admin::activity::{NO_CLIENTS, Samples};
use ottla_admin::history::HOUR;
use ottla_admin::units::parse_duration;
use ottla_client_sdk::Admin;

use self::view::{Look, Selection, Sort, View};
use crate::failure::Denied;
use crate::output::{OfKind, OutputWriter};
use crate::session::Session;
use crate::settings;

const LIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Between the two samples of a cluster without a history. Consumers commit this often by default.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Arguments of `top`.
#[derive(Debug, Args)]
#[command(
    after_help = "In a terminal the tables are live until you press q or Ctrl-C; otherwise they are printed once.
Kafka keeps no history, so against Kafka the rates are sampled, and reads and clients are not shown.

Examples:
  ottla top
  ottla top groups --once
  ottla top clients --sort producers --window 10m --limit 5 --output json"
)]
pub struct TopArgs {
    /// The table to show [default: all three]
    view: Option<View>,
    /// The order of the rows [default: lag for groups, otherwise rate]
    #[arg(short, long, value_name = "BY")]
    sort: Option<Sort>,
    /// At most this many rows in each table [default: all, or as many as fit the terminal]
    #[arg(short = 'n', long, value_name = "ROWS", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// The time window over which rates are averaged, at most 1h
    #[arg(short, long, value_name = "TIME", default_value = "1m", value_parser = span)]
    window: Duration,
    /// The time between two updates [default: 2s; with Kafka and --once, 5s between the two samples]
    #[arg(short, long, value_name = "TIME", value_parser = span)]
    interval: Option<Duration>,
    /// Prints the tables once, even in a terminal
    #[arg(long)]
    once: bool,
    /// Includes the cluster's internal topics
    #[arg(long)]
    internal: bool,
}

fn span(text: &str) -> Result<Duration, String> {
    let span = Some(parse_duration(text)?).filter(|span| (INTERVAL_MIN..=HOUR).contains(span));
    span.ok_or_else(|| "expected a duration from 500ms to 1h".to_owned())
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns; in the live view only those that will not pass.
pub async fn run(args: TopArgs, session: &mut Session) -> Result<ExitCode> {
    if let Some((view, sort)) = args.view.zip(args.sort)
        && !view.sorts().contains(&sort)
    {
        let sorts: Vec<String> = view.sorts().iter().map(|sort| sort.name()).collect();
        bail!("{}s cannot be sorted by {}: choose one of {}", view.kind(), sort.name(), sorts.join(", "));
    }
    let views = args.view.map_or_else(|| View::ALL.to_vec(), |view| vec![view]);
    let limit = args.limit.map_or(usize::MAX, |limit| limit as usize);
    let selection = Selection { sort: args.sort, limit, window: args.window, has_internal: args.internal };
    let (admin, out) = (session.admin(), &mut session.out);
    let can_redraw = io::stdout().is_terminal() && settings::variable("TERM").as_deref() != Some("dumb");
    if can_redraw && !args.once && !out.is_json() {
        live::run(&admin, &views, &selection, args.interval.unwrap_or(LIVE_INTERVAL), out).await?;
    } else {
        once(&admin, &views, &selection, args.interval.unwrap_or(SAMPLE_INTERVAL), out).await?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn once(
    admin: &Admin,
    views: &[View],
    selection: &Selection,
    interval: Duration,
    out: &mut OutputWriter,
) -> Result<()> {
    let looks = views.iter().map(|view| look_with_rates(admin, *view, selection, interval));
    for (index, (view, look)) in views.iter().zip(try_join_all(looks).await?).enumerate() {
        let look = match look {
            Some(look) => look,
            None if views.len() == 1 => return Err(no_clients()),
            // Kafka has no such table.
            None => continue,
        };
        let shown = &look.rows[..look.rows.len().min(selection.limit)];
        if out.is_json() {
            shown.iter().try_for_each(|row| out.json(&OfKind { kind: view.kind(), row }))?;
        } else {
            if index > 0 {
                out.line("")?;
            }
            out.line(&look.title(*view, shown.len()))?;
            if !shown.is_empty() {
                out.rows(&view.columns(look.coverage.is_sampled), shown, "")?;
            }
            look.stuck.iter().try_for_each(|sentence| out.line(sentence))?;
        }
        look.omissions.pass_on();
    }
    Ok(())
}

async fn look_with_rates(
    admin: &Admin,
    view: View,
    selection: &Selection,
    interval: Duration,
) -> Result<Option<Look>> {
    let mut samples = Samples::default();
    match view.look(admin, selection, &mut samples).await? {
        Some(first) if first.coverage.is_sampled && !first.rows.is_empty() => {
            tokio::time::sleep(interval).await;
            view.look(admin, selection, &mut samples).await
        }
        look => Ok(look),
    }
}

fn no_clients() -> anyhow::Error {
    Denied(NO_CLIENTS.to_owned()).into()
}
