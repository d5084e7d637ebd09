//! `consume --share`: reads as a member of a share group, and accepts what the reader of the output has taken.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::pin::{Pin, pin};
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::FutureExt;
use ottla_client_sdk::{Client, ConsumerOptions, ShareConsumer, ShareRecord};
use tokio::time::Instant;

use super::output::{abandons_reader, pause};
use super::{ConsumeArgs, LOOK_EVERY, RecordPrinter};
use crate::output::remark;
use crate::session::stopped;

/// The most records that are written before they are accepted.
const UNACCEPTED_MAX: usize = 500;
/// No record is written while this much is unread. A full pipe would block the renewal of locks.
const UNREAD_BYTES_MAX: u64 = 32 << 10;
/// With a slow reader, the locks of unread records are renewed this often.
const RENEW_EVERY: Duration = Duration::from_secs(1);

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
        if let ControlFlow::Break(is_interrupted) = write(records, printer, stop.as_mut()).await? {
            return Ok(is_interrupted);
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

/// Prints records, and accepts each when it has been read from the output. If that ends early, the result says whether a signal is the
/// cause, and the other records are dropped, which releases them.
async fn write(
    records: Vec<ShareRecord>,
    printer: &mut RecordPrinter<'_>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<ControlFlow<bool>> {
    // Each printed record has the number of bytes up to its end.
    let (mut waiting, mut printed) = (VecDeque::from(records), VecDeque::new());
    let mut read_bytes = printer.out.written_bytes();
    let (mut renewed_at, mut printed_at) = (Instant::now(), Instant::now());
    loop {
        while printer.out.written_bytes() - read_bytes < UNREAD_BYTES_MAX
            && let Some(record) = waiting.pop_front()
        {
            printer.add(&record).await?;
            printed.push_back((printer.out.written_bytes(), record));
            printed_at = Instant::now();
        }
        printer.check_search()?;
        let is_interrupted = stop.as_mut().now_or_never().is_some();
        read_bytes = match is_interrupted {
            true => printer.out.drain(true).await?,
            false => printer.out.read_bytes(printer.remaining == Some(0))?,
        };
        let read = printed.partition_point(|(end, _)| *end <= read_bytes);
        printed.drain(..read).for_each(|(_, record)| record.accept());
        if is_interrupted {
            return Ok(ControlFlow::Break(true));
        }
        if printed.is_empty() && waiting.is_empty() {
            return Ok(ControlFlow::Continue(()));
        }
        if renewed_at.elapsed() >= RENEW_EVERY {
            printed.iter_mut().map(|(_, record)| record).chain(&mut waiting).for_each(ShareRecord::renew);
            renewed_at = Instant::now();
        }
        if read == 0 {
            if !printer.args.is_endless() && abandons_reader(read_bytes, printed_at) {
                return Ok(ControlFlow::Break(false));
            }
            pause(printed_at).await;
        }
    }
}
