//! `consume --share`: reads as a member of a share group, and accepts what has been written.

use std::pin::{Pin, pin};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures_util::FutureExt;
use ottla_client_sdk::{Client, ConsumerOptions, ShareConsumer, ShareRecord};

use super::{ConsumeArgs, LOOK_EVERY, RecordPrinter};
use crate::output::remark;
use crate::session::stopped;

/// The most records that are written before they are accepted.
const UNACCEPTED_MAX: usize = 500;
/// With a slow reader, written records are accepted and the others renewed this often, so that no lock expires.
const ACCEPT_EVERY: Duration = Duration::from_secs(1);

/// Reads what the group delivers; returns true if a signal has interrupted that.
pub(super) async fn run(
    args: &ConsumeArgs,
    group: &str,
    options: ConsumerOptions,
    client: &Client,
    printer: &mut RecordPrinter<'_>,
) -> Result<bool> {
    for topic in &args.topics {
        client.topic(topic).await?;
    }
    // A record that is fetched and not shown in time has used up one of its deliveries. With this option
    // `recv_many` fetches no more than it is asked for.
    let options = options.share_group(group).fetch_records(UNACCEPTED_MAX);
    let mut member = options.subscribe(&args.topics).start()?;
    let done = read(&mut member, printer).await;
    let closed = member.close().await;
    let is_interrupted = done?;
    closed.context("the last records could not be acknowledged and may be delivered again")?;
    Ok(is_interrupted)
}

fn wanted(remaining: Option<u64>) -> usize {
    remaining
        .and_then(|count| usize::try_from(count).ok())
        .map_or(UNACCEPTED_MAX, |count| count.min(UNACCEPTED_MAX))
}

async fn read(member: &mut ShareConsumer, printer: &mut RecordPrinter<'_>) -> Result<bool> {
    let mut stop = pin!(stopped());
    let mut look = tokio::time::interval(LOOK_EVERY);
    while printer.remaining != Some(0) {
        let mut records = Vec::new();
        // All are cancel-safe: `recv_many` loses no record.
        tokio::select! {
            biased;
            () = &mut stop => return Ok(true),
            received = member.recv_many(&mut records, wanted(printer.remaining)) => match received {
                Ok(_) => {}
                Err(error) if error.is_retriable() => remark(&format!("ottla: {error}; retrying")),
                Err(error) => return Err(error.into()),
            },
            _ = look.tick() => {
                if printer.on_idle(!member.assignment().is_empty())? {
                    printer.on_idle_exit(member.assignment()).await;
                    break;
                }
            }
        }
        if records.is_empty() {
            continue;
        }
        if write(records, printer, stop.as_mut()).await? {
            return Ok(true);
        }
        // Closing commits the last ones.
        if printer.remaining != Some(0)
            && let Err(error) = member.commit().await
        {
            remark(&format!("ottla: {error}; records may be delivered again"));
        }
    }
    Ok(false)
}

/// Prints records; returns true if a signal has interrupted that.
///
/// Only accepts records that have left this process, since the reader of the output may be gone (`| head`). After an
/// error the others are dropped, which releases them.
async fn write(
    records: Vec<ShareRecord>,
    printer: &mut RecordPrinter<'_>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<bool> {
    let (mut rest, mut printed, mut since) = (records.into_iter(), Vec::new(), Instant::now());
    while let Some(record) = rest.next() {
        printer.add(&record).await?;
        printed.push(record);
        let is_interrupted = stop.as_mut().now_or_never().is_some();
        if is_interrupted || rest.as_slice().is_empty() || since.elapsed() >= ACCEPT_EVERY {
            printer.out.flush()?;
            printed.drain(..).for_each(ShareRecord::accept);
            if is_interrupted {
                return Ok(true);
            }
            rest.as_mut_slice().iter_mut().for_each(ShareRecord::renew);
            since = Instant::now();
        }
    }
    Ok(false)
}
