//! `ottla migrate --promote`: opens a standby's topics without their source.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use ottla_admin::copies::{self, problems_json};
use ottla_admin::lookups::checked;
use ottla_admin::omissions;
use ottla_admin::units::duration_text;
use ottla_client_sdk::Client;
use ottla_copy::{PromotedTopic, Promotion, SKIPPED_SCHEMA_IDS, Transaction};
use ottla_protocol::copies::ProblemKind;
use serde_json::{Value, json};

use super::matching::{self, Ending, Names};
use super::reporter::Reporter;
use super::{CopyArgs, failed, until_stopped};
use crate::clock::ControllerClock;
use crate::output::{Column, OutputWriter, remark};
use crate::session::{demand_consent, interrupted};

/// Transactions that people are shown. JSON has all.
const SHOWN_MAX: usize = 50;
/// A larger difference between the clocks is reported. Brokers use the same limit among themselves.
const SKEW_MS_MAX: i64 = 5 * 60_000;
/// A standby whose clock is further ahead is not promoted.
const AHEAD_MS_MAX: i64 = 60 * 60_000;
/// Long enough for the election of a controller, which the promotion has to wait for anyway.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(15);

pub async fn run(
    standby: &Client,
    copy: &CopyArgs,
    is_agreed: bool,
    ignores_clock: bool,
    out: &mut OutputWriter,
) -> Result<ExitCode> {
    let selection = copy.options(None, false)?.selection;
    let names = Names::of_cluster(standby, copy).await?;
    drop(Reporter::with_notes(out, &matching::check(copy, &names, Ending::Opening)?));
    let clock = checked("the standby's clock", CLOCK_TIMEOUT, ControllerClock::read(&standby.admin())).await;
    match check_clock(clock, ignores_clock) {
        Ok(Some(warning)) => remark(&warning),
        Ok(None) => {}
        Err(refusal) => return failed(ottla_copy::Error::Refused(refusal)),
    }
    if copy.dry_run || !is_agreed {
        let planned = match ottla_copy::promote(standby, &selection, true).await {
            Ok(planned) => planned,
            Err(error) => return failed(error),
        };
        show(&planned, true, out)?;
        if copy.dry_run || planned.was_done {
            return Ok(ExitCode::SUCCESS);
        }
        demand_consent(
            "Records that have not been mirrored yet will not be copied. Promote these topics?",
            false,
        )?;
    }
    match until_stopped(ottla_copy::promote(standby, &selection, false)).await {
        Some(Ok(promotion)) => {
            for (topic, reason) in &promotion.left {
                omissions::report(format!("topic {topic} was not promoted: {reason}"));
            }
            show(&promotion, false, out).map(|()| ExitCode::SUCCESS)
        }
        Some(Err(error)) => failed(error),
        None => Ok(interrupted(
            "the topics may still be read-only, and no longer mirrored: run the command again",
        )),
    }
}

/// Returns a warning, or fails with the reason to refuse. Retention begins with the promotion, when the standby
/// may have the only copy of the records, and brokers cannot detect an error that their clocks share.
///
/// A clock that cannot be read is only a warning, so that the check itself does not prevent a failover.
fn check_clock(
    clock: Result<Option<ControllerClock>, String>,
    ignores_clock: bool,
) -> Result<Option<String>, String> {
    let unreported = || "the standby's controller does not report its time".to_owned();
    let clock = match clock.and_then(|clock| clock.ok_or_else(unreported)) {
        Ok(clock) => clock,
        Err(reason) => {
            return Ok(Some(format!(
                "warning: {reason}; if the brokers' clocks are ahead, retention deletes records early after the promotion"
            )));
        }
    };
    if clock.ahead_ms > AHEAD_MS_MAX && !ignores_clock {
        return Err(format!(
            "{clock}, so retention could delete records early after the promotion: correct the wrong clock, \
             or use --ignore-clock if most brokers of the standby have the right time"
        ));
    }
    Ok((clock.ahead_ms.abs() > SKEW_MS_MAX)
        .then(|| format!("warning: {clock}, which affects retention and the age of the copy")))
}

fn show(promotion: &Promotion, is_planned: bool, out: &mut OutputWriter) -> Result<()> {
    let is_planned = is_planned && !promotion.was_done;
    let now_ms = ottla_admin::times::now_ms();
    let age_ms = |topic: &PromotedTopic| copies::age_ms(topic.complete_ms?, now_ms);
    let result = match (promotion.was_done, is_planned) {
        (true, _) => "promoted earlier",
        (false, true) => "would be promoted",
        (false, false) => "promoted",
    };
    let promoted = promotion.topics.iter().map(|topic| {
        json!({
            "kind": "topic", "topic": topic.name, "partitions": topic.forks.len(), "forks": topic.forks,
            "complete_ms": topic.complete_ms, "age_ms": age_ms(topic), "result": result,
        })
    });
    let result = if is_planned { "its failback would be undone" } else { "its failback is undone" };
    let released =
        promotion.released.iter().map(|name| json!({"kind": "topic", "topic": name, "result": result}));
    let result = if is_planned { "cannot be promoted" } else { "not promoted" };
    let left = promotion
        .left
        .iter()
        .map(|(name, reason)| json!({"kind": "topic", "topic": name, "result": result, "reason": reason}));
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("partitions", "PARTITIONS"),
        Column::new("complete_ms", "COMPLETE UNTIL").time(),
        Column::new("age_ms", "AGE").duration(),
        Column::new("result", "RESULT"),
        Column::new("reason", "REASON"),
    ];
    let columns = &columns[..columns.len() - usize::from(promotion.left.is_empty())];
    out.rows(columns, &Vec::from_iter(promoted.chain(released).chain(left)), "no topics")?;
    show_transactions(&promotion.transactions, is_planned, out)?;
    drop(Reporter::with_notes(out, &promotion.notes));

    // The copy of a topic that the source has deleted does not get outdated.
    let deleted = promotion.problems.iter().filter(|it| it.kind == ProblemKind::Deleted);
    let deleted = BTreeSet::from_iter(deleted.map(|it| &it.topic));
    let are_all_deleted = promotion.topics.iter().all(|topic| deleted.contains(&topic.name));
    let followed = promotion.topics.iter().filter(|topic| are_all_deleted || !deleted.contains(&topic.name));
    let age_ms = followed.map(age_ms).collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().max());
    let aborted = promotion.transactions.iter().filter(|it| it.committed_ms.is_none()).count();
    let partial = promotion.transactions.len() - aborted;
    let (topics, quotas) = (promotion.topics.len() + promotion.released.len(), promotion.quotas);
    let skipped = if promotion.skips_schema_ids { SKIPPED_SCHEMA_IDS } else { 0 };
    let totals = json!({
        "kind": "summary", "topics": topics, "age_ms": age_ms, "aborted": aborted, "possibly_partial": partial, "quotas": quotas,
        "skipped_schema_ids": skipped, "notes": promotion.notes.len(), "is_dry_run": is_planned,
        "not_promoted": promotion.left.len(), "problems": problems_json(&promotion.problems),
    });
    let sentence = format!(
        "topics {topics}, parts of transactions aborted {aborted}, possibly partial {partial}, quotas {quotas}, schema ids skipped {skipped}"
    );
    out.done(&totals, &sentence)?;
    match age_ms {
        Some(ms) => out.line(&format!(
            "the copy is {} old: newer records of the source may be missing",
            duration_text(ms)
        ))?,
        None if promotion.topics.is_empty() => {}
        None => {
            out.line("the age of the copy is unknown: a first copy has not finished, or a clock was wrong")?
        }
    }
    out.line(match (is_planned, promotion.left.is_empty()) {
        (true, _) => "nothing has been changed",
        (false, true) => "the topics are open to clients",
        (false, false) => "only the promoted topics are open to clients: if other copies were offline, run the command again when they are back",
    })?;
    Ok(out.flush()?)
}

fn show_transactions(transactions: &[Transaction], is_planned: bool, out: &mut OutputWriter) -> Result<()> {
    if transactions.is_empty() {
        return Ok(());
    }
    let row = |it: &Transaction| {
        let result = match (it.committed_ms, is_planned) {
            (Some(_), _) => "possibly partial",
            (None, true) => "would be aborted",
            (None, false) => "aborted",
        };
        json!({
            "kind": "transaction", "producer_id": it.producer_id, "producer_epoch": it.producer_epoch, "topic": it.topic,
            "partition": it.partition, "offset": it.offset, "committed_ms": it.committed_ms, "result": result,
        })
    };
    let columns = [
        Column::new("producer_id", "PRODUCER"),
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("offset", "OFFSET"),
        Column::new("committed_ms", "COMMITTED").time(),
        Column::new("result", "TRANSACTION"),
    ];
    let shown = if out.is_json() { transactions.len() } else { transactions.len().min(SHOWN_MAX) };
    let rows: Vec<Value> = transactions[..shown].iter().map(row).collect();
    out.line("")?;
    out.rows(&columns, &rows, "")?;
    if shown < transactions.len() {
        out.line(&format!(
            "and {} more: the same command with --output json lists all",
            transactions.len() - shown
        ))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_that_is_far_ahead_prevents_the_promotion() {
        let check = |minutes: i64, ignores_clock| {
            check_clock(
                Ok(Some(ControllerClock { node: 1, time_ms: 0, ahead_ms: minutes * 60_000 })),
                ignores_clock,
            )
        };
        assert_eq!(check(5, false), Ok(None));
        assert!(check(120, false).unwrap_err().contains("is 2h ahead of this machine's"));
        for (minutes, ignores_clock) in [(6, false), (-120, false), (120, true)] {
            assert!(check(minutes, ignores_clock).unwrap().unwrap().starts_with("warning: the clock"));
        }
    }

    #[test]
    fn a_clock_that_cannot_be_read_causes_a_warning() {
        for (clock, reason) in [(Err("access is denied".to_owned()), "denied"), (Ok(None), "does not report")]
        {
            let warning = check_clock(clock, false).unwrap().unwrap();
            assert!(warning.starts_with("warning: ") && warning.contains(reason), "{warning}");
        }
    }
}
