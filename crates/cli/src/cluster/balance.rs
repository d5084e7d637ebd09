//! `ottla cluster balance`: shows a plan, and has it carried out.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use ottla_admin::balance::{Proposal, check_drained, propose};
use ottla_admin::moves::plan_file::PlanFile;
use ottla_admin::moves::{Move, PARALLEL, Throttle, in_progress, parse_throttle};
use ottla_admin::units::bytes_text;
use ottla_client_sdk::{Admin, TopicPartition};
use ottla_protocol::text::{counted, counted_as};
use serde_json::json;

use crate::arguments::Partitions;
use crate::output::{Column, OfKind, OutputWriter, remark};
use crate::session::Session;
use crate::{moves, topic};

/// Less than half of a gigabit network.
const THROTTLE: Throttle = Throttle(Some(50 << 20));

/// Arguments of `cluster balance`.
#[derive(Debug, Args)]
pub struct BalanceArgs {
    /// Moves all replicas off these brokers, which may be offline; other replicas are not moved
    #[arg(long, value_name = "BROKERS", value_parser = topic::brokers)]
    drain: Vec<Partitions>,
    /// With --execute, cordons the drained brokers first, so that they get no new partitions
    #[arg(long, requires = "drain")]
    cordon: bool,
    /// Executes the plan and waits for it to complete
    #[arg(long)]
    execute: bool,
    /// Bytes per second that each broker may send and fetch for the moves, for example 10MiB, or off [default: 50MiB]
    #[arg(long, value_name = "RATE", value_parser = parse_throttle, requires = "execute")]
    throttle: Option<Throttle>,
    /// How many partitions are copied at a time
    #[arg(long, value_name = "COUNT", default_value_t = PARALLEL, value_parser = clap::value_parser!(u16).range(1..=500), requires = "execute")]
    parallel: u16,
    /// Prints the plan as JSON for `ottla topic move --plan` and kafka-reassign-partitions
    #[arg(long, conflicts_with = "execute")]
    print_plan: bool,
}

/// Runs the command.
///
/// # Errors
/// When a broker cannot be drained, and errors that the cluster returns.
pub async fn run(args: BalanceArgs, session: &mut Session) -> Result<ExitCode> {
    let (admin, out) = (session.admin(), &mut session.out);
    let drained: Vec<i32> = args.drain.iter().flat_map(|brokers| brokers.0.iter().copied()).collect();
    if args.execute {
        return moves::until_signal(execute(&args, &drained, &admin, out)).await;
    }
    let ongoing = in_progress(&admin).await?.len();
    if ongoing > 0 {
        bail!(
            "{ongoing} being moved, so a plan would be out of date: wait with `ottla topic move --wait`, or \
             cancel with `ottla topic move --cancel`",
            ongoing = counted_as(ongoing, "partition is", "partitions are")
        );
    }
    let proposal = propose(&admin, &drained).await?;
    if args.print_plan {
        out.json(&PlanFile::of(&proposal.moves))?;
        proposal.notes.iter().for_each(|note| remark(note));
    } else {
        show(&proposal, out)?;
        if !(proposal.moves.is_empty() && proposal.elections.is_empty()) {
            out.line("nothing was changed; add --execute to apply the plan")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn execute(
    args: &BalanceArgs,
    drained: &[i32],
    admin: &Admin,
    out: &mut OutputWriter,
) -> Result<ExitCode> {
    let mut to_cordon = if args.cordon { drained } else { &[] };
    while let ongoing = in_progress(admin).await?
        && !ongoing.is_empty()
    {
        // These moves may take hours, or be stuck.
        cordon(admin, std::mem::take(&mut to_cordon)).await?;
        remark(&format!(
            "waiting for {} in progress; `ottla topic move --cancel` cancels them",
            counted(ongoing.len(), "move")
        ));
        // They may be somebody else's, which the default must not slow down.
        let options = moves::options(args.throttle.unwrap_or(Throttle(None)), args.parallel);
        let code = moves::carry_out(admin, ongoing.into_values().collect(), options).await?;
        if code != ExitCode::SUCCESS {
            return Ok(code);
        }
    }
    let proposal = propose(admin, drained).await?;
    let shown = show(&proposal, out).and_then(|()| out.flush());
    out.close_on_error(shown);
    if let Some(broker) = proposal.overfull {
        bail!(
            "broker {broker} has too little free space, so nothing was moved: edit the plan of --print-plan, or add disks"
        );
    }
    // If there was nothing to wait for, a plan that is refused has changed nothing.
    cordon(admin, to_cordon).await?;
    let options = moves::options(args.throttle.unwrap_or(THROTTLE), args.parallel);
    let moved: BTreeSet<TopicPartition> = proposal.moves.iter().map(Move::place).collect();
    let code = moves::carry_out(admin, [proposal.elections, proposal.moves].concat(), options).await?;
    if code == ExitCode::SUCCESS && !drained.is_empty() {
        check_drained(admin, drained, &moved).await?;
    }
    Ok(code)
}

async fn cordon(admin: &Admin, brokers: &[i32]) -> Result<()> {
    for &broker in brokers {
        if super::is_registered(admin, broker).await? {
            super::set_cordoned(admin, broker, true).await?;
            remark(&format!("broker {broker} is cordoned until `ottla cluster uncordon {broker}`"));
        }
    }
    Ok(())
}

fn show(proposal: &Proposal, out: &mut OutputWriter) -> std::io::Result<()> {
    if out.is_json() {
        proposal.moves.iter().try_for_each(|row| out.json(&OfKind { kind: "move", row }))?;
    } else if !proposal.moves.is_empty() {
        moves::show(&proposal.moves, out)?;
        out.line("")?;
    }
    let columns = [
        Column::new("broker", "BROKER"),
        Column::new("rack", "RACK"),
        Column::new("replicas", "REPLICAS"),
        Column::new("replicas_after", "AFTER"),
        Column::new("leaders", "LEADERS"),
        Column::new("leaders_after", "AFTER"),
        Column::new("bytes", "BYTES"),
        Column::new("bytes_after", "AFTER"),
    ];
    let rows: Vec<_> = proposal.brokers.iter().map(|row| OfKind { kind: "broker", row }).collect();
    out.rows(&columns, &rows, "no brokers")?;
    for note in &proposal.notes {
        out.done(&json!({"kind": "note", "text": note}), note)?;
    }
    let (moves, elections, copies, bytes) =
        (proposal.moves.len(), proposal.elections.len(), proposal.copies, proposal.bytes);
    let mut sentence = match moves {
        0 => "nothing moves".to_owned(),
        _ => format!(
            "{moves}; {copies} with {} will be copied",
            bytes_text(bytes),
            moves = counted_as(moves, "partition changes", "partitions change"),
            copies = counted(copies, "replica")
        ),
    };
    if elections > 0 {
        sentence += &format!(
            "; {elections} will only return to the preferred leader",
            elections = counted(elections, "partition")
        );
    }
    let row =
        json!({"kind": "summary", "moves": moves, "copies": copies, "bytes": bytes, "elections": elections});
    out.done(&row, &sentence)
}
