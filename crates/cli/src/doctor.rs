//! `ottla doctor`: checks a connection step by step, and says what mends each step that fails.

mod advertised;
mod bucket;
mod check;
mod clock;
mod closed;
mod connection;
mod kerberos;
mod registry;
mod rights;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures_util::future::join_all;
use ottla_admin::brokers::offline_gaps;
use ottla_client_sdk::{ClientOptions, ClusterInfo};

use self::check::{Check, Status, Step};
use self::connection::Reached;
use crate::failure::{UNHEALTHY, UNREACHABLE};
use crate::output::OutputWriter;
use crate::settings::Settings;

/// How long each step may take, unless a time limit was set.
const STEP_MAX: Duration = Duration::from_secs(3);

/// Arguments of `doctor`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla doctor -b db1:9092
  ottla doctor -b db1:9094 --ca ca.pem --user alice --topic orders --group readers")]
pub struct DoctorArgs {
    /// Also checks the Read and Write permissions on this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Also checks the Read permission on this group
    #[arg(long, value_name = "ID")]
    group: Option<String>,
}

/// Runs the command. What is wrong with the connection is in the output and the exit code.
///
/// # Errors
/// Settings that cannot be used.
pub async fn run(args: DoctorArgs, settings: &Settings, out: &mut OutputWriter) -> Result<ExitCode> {
    let limit = settings.own_timeout.unwrap_or(STEP_MAX);
    let options = settings.client()?.connect_max(limit).request_max(limit).call_max(limit);
    let addresses = options.addresses()?;
    let attempts =
        join_all(addresses.iter().map(|address| connection::check(&options, address, limit))).await;

    let mut report = Report { out, checks: Vec::new() };
    let mut reached: Vec<Reached> = Vec::new();
    for (address, attempt) in addresses.iter().zip(attempts) {
        let (checks, arrived) = attempt?;
        report.section(address, checks)?;
        let Some(arrived) = arrived else {
            report.add(Step::Advertised.unreached(address))?;
            continue;
        };
        for check in check_advertised(&options, &arrived, &reached, limit).await? {
            report.add(check)?;
        }
        reached.push(arrived);
    }

    let mut checks = Vec::new();
    if let Some(first) = reached.first() {
        let offline = offline_gaps(&first.probe.admin()).await;
        checks.extend(offline.into_iter().map(|gap| Step::Advertised.at(&first.address).unanswered(gap)));
        if let Some(topic) = &args.topic {
            checks.push(rights::of_topic(&options, first, topic, args.group.is_some()).await);
        }
        checks.extend(closed::check(first, args.topic.as_deref(), limit).await);
        if let Some(group) = &args.group {
            let is_routed = !report.has(Step::Advertised, Status::Failed);
            checks.push(rights::of_group(&options, first, group, is_routed).await);
        }
        checks.push(clock::check(first).await);
        if report.has(Step::Advertised, Status::Ok) {
            checks.extend(kerberos::check(&options, &first.address, limit).await);
        }
        checks.extend(registry::of_broker(first, limit).await);
        let answering = first.cluster.brokers.iter().filter(|broker| !report.has_failed_at(broker.id));
        checks.extend(bucket::check(&options, first, &Vec::from_iter(answering), limit).await);
    } else {
        let asked = [args.topic.map(|_| Step::Topic), args.group.map(|_| Step::Group), Some(Step::Clock)];
        checks.extend(asked.into_iter().flatten().map(|step| step.unreached(&addresses[0])));
    }
    let mut answering = None;
    if let Some(remote) = &settings.registry {
        let check = registry::of_remote(remote, limit).await;
        answering = (check.status == Status::Ok).then_some(remote);
        checks.push(check);
    }
    let is_routed = !report.has(Step::Advertised, Status::Failed);
    let cluster = reached.first().filter(|_| is_routed);
    checks.extend(registry::of_unserved(&options, cluster, answering, limit).await);
    report.section("the cluster", checks)?;
    report.end()
}

/// Checks the addresses that `arrived` names, unless one of the `earlier` bootstrap addresses has named the same.
async fn check_advertised(
    options: &ClientOptions,
    arrived: &Reached,
    earlier: &[Reached],
    limit: Duration,
) -> Result<Vec<Check>> {
    let step = Step::Advertised.at(&arrived.address);
    let ClusterInfo { id, brokers, .. } = &arrived.cluster;
    if let Some(other) = earlier.iter().find(|other| other.cluster.id != *id) {
        let check = step.failed(UNHEALTHY, "the bootstrap addresses belong to different clusters");
        let check = check.evidence(other.identity()).evidence(arrived.identity());
        return Ok(vec![
            check.remedy("list brokers of only one cluster: a client uses whichever responds first"),
        ]);
    }
    match earlier.iter().find(|other| other.cluster.brokers == *brokers) {
        Some(same) => Ok(vec![step.skipped(format!("it advertises the same addresses as {}", same.address))]),
        None => advertised::check(options, arrived, limit).await,
    }
}

/// Prints checks as they are made, and remembers them for the exit code.
struct Report<'a> {
    out: &'a mut OutputWriter,
    checks: Vec<Check>,
}

impl Report<'_> {
    fn section(&mut self, title: &str, checks: Vec<Check>) -> Result<()> {
        self.out.line(title)?;
        checks.into_iter().try_for_each(|check| self.add(check))
    }

    fn add(&mut self, check: Check) -> Result<()> {
        let line = format!("  {:<8} {:<11} {}", check.status.name(), check.step.name(), check.text);
        self.out.done(&check.row(), &line)?;
        let evidence = check.evidence.iter().map(|text| ("evidence", text));
        for (label, text) in evidence.chain(check.remedy.iter().map(|text| ("remedy", text))) {
            self.out.line(&format!("{:23}{label}: {text}", ""))?;
        }
        self.checks.push(check);
        Ok(self.out.flush()?)
    }

    fn has(&self, step: Step, status: Status) -> bool {
        self.checks.iter().any(|check| check.step == step && check.status == status)
    }

    fn has_failed_at(&self, broker: i32) -> bool {
        self.checks.iter().any(|check| check.broker == Some(broker) && check.status == Status::Failed)
    }

    fn end(self) -> Result<ExitCode> {
        let count = |status| self.checks.iter().filter(|check| check.status == status).count();
        let counts = [Status::Ok, Status::Warning, Status::Failed, Status::Skipped]
            .map(|status| format!("{} {}", status.name(), count(status)));
        self.out.line(&counts.join(", "))?;
        self.out.flush()?;
        // "No broker was reached" does not hold if a client can use one.
        let is_usable = self.has(Step::Advertised, Status::Ok);
        let codes = self.checks.iter().map(|check| match check.exit_code {
            UNREACHABLE if is_usable => UNHEALTHY,
            code => code,
        });
        Ok(ExitCode::from(codes.max().unwrap_or(0)))
    }
}
