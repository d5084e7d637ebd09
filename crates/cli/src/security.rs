//! `ottla security`: finds what a cluster leaves open.

mod console;
pub mod findings;
mod unchecked;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use futures_util::future::join_all;
use ottla_admin::error::{is_unreachable, without_advice};
use ottla_client_sdk::{AclFilter, Admin, Error, ErrorCode, Resource};

use crate::failure::UNHEALTHY;
use crate::output::{Column, Highlight};
use crate::session::Session;
use findings::{Finding, Severity};

/// Arguments of `security`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: SecurityCommand,
}

/// What to do about security.
#[derive(Debug, Subcommand)]
pub enum SecurityCommand {
    /// Lists security problems and how to fix them; exit code 1 if there are any other than notes
    Check,
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns: reading settings and access control entries requires authorization.
pub async fn run(command: SecurityCommand, session: &mut Session) -> Result<ExitCode> {
    let SecurityCommand::Check = command;
    let admin = session.admin();
    let mut found: Vec<Finding> = Vec::new();
    let online = admin.describe_cluster().await?.brokers;
    let answers = join_all(online.iter().map(|broker| settings_of(broker.id, &admin))).await;
    let (mut of_brokers, mut gaps, mut failure) = (Vec::new(), Vec::new(), None);
    for (broker, answer) in online.iter().zip(answers) {
        match answer {
            Ok(settings) => {
                found.extend(findings::of_broker(broker.id, &settings));
                found.extend(findings::of_reauthentication(broker.id, &settings));
                of_brokers.push(settings);
            }
            Err(error) if is_unreachable(&error) || matches!(error, Error::TimedOut { .. }) => {
                gaps.push(unchecked::broker(broker.id, &without_advice(&error)));
                failure.get_or_insert(error);
            }
            Err(error) => return Err(error.into()),
        }
    }
    gaps.extend(unchecked::nodes(&admin, &online).await);
    found.extend(findings::of_group_claims(&of_brokers));
    let may_have_groups = of_brokers.iter().any(findings::may_have_groups);
    match admin.list_acls(&AclFilter::all()).await {
        Ok(acls) => found.extend(findings::of_acls(&acls, may_have_groups)),
        Err(Error::Unsupported { .. }) => gaps.push(unchecked::acls()),
        // That there is no access control has already been reported, for each broker.
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {}
        Err(error) => return Err(failure.unwrap_or(error).into()),
    }
    found.extend(gaps);
    found.sort();
    // All brokers report the same coordinators.
    found.dedup();
    let columns = [
        Column::new("severity", "SEVERITY").highlight(|severity| match severity.as_str() {
            Some("open") => Highlight::Bad,
            Some("weak") => Highlight::Doubtful,
            _ => Highlight::Plain,
        }),
        Column::new("place", "WHERE"),
        Column::new("what", "WHAT"),
        Column::new("advice", "REMEDY"),
    ];
    session.out.rows(
        &columns,
        &found,
        "no security problems were found in the settings that are visible to this user",
    )?;
    session.out.flush()?;
    if let Some(error) = failure {
        return Err(error.into());
    }
    let is_closed = found.iter().all(|finding| finding.severity == Severity::Note);
    Ok(if is_closed { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) })
}

/// The settings of a broker that are not secret.
///
/// # Errors
/// Errors that the broker returns.
pub async fn settings_of(broker: i32, admin: &Admin) -> Result<findings::Settings, Error> {
    let entries = admin.describe_configs(&Resource::Broker(broker)).await?;
    Ok(entries.into_iter().filter_map(|entry| Some((entry.key, entry.value?))).collect())
}
