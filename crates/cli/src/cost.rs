//! `ottla cost`: traffic between zones, storage and requests in dollars a month, and what would lower them.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use ottla_admin::cost::{Cost, Prices, TopicCost, dollars_text};
use ottla_admin::units::{bytes_text, compact_text, parse_duration};
use serde::Serialize;
use serde_json::Value;

use crate::output::{Column, OfKind, OutputWriter};
use crate::session::Session;

/// Arguments of `cost`.
#[derive(Debug, Args)]
#[command(
    after_help = "The default prices are the list prices of AWS in us-east-1. Traffic between zones is counted only if the brokers
have broker.rack. Kafka counts no traffic, so against Kafka only the disks are priced.

Examples:
  ottla cost
  ottla cost --measure 1m
  ottla cost --traffic-price 0.01 --disk-price 0.1 --output json"
)]
pub struct CostArgs {
    /// Measures the traffic for this time from now on [default: the averages since the brokers' start]
    #[arg(short, long, value_name = "TIME", value_parser = measured_time)]
    measure: Option<Duration>,
    /// At most this many rows in each table [default: 20; all in JSON]
    #[arg(short = 'n', long, value_name = "ROWS", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// The price of a GiB between zones, for both sides together
    #[arg(long, value_name = "DOLLARS", default_value_t = Prices::AWS.traffic, value_parser = price)]
    traffic_price: f64,
    /// The price of a GiB on a disk for a month
    #[arg(long, value_name = "DOLLARS", default_value_t = Prices::AWS.disk, value_parser = price)]
    disk_price: f64,
    /// The price of a GiB in the bucket for a month
    #[arg(long, value_name = "DOLLARS", default_value_t = Prices::AWS.bucket, value_parser = price)]
    bucket_price: f64,
    /// The price of 1,000 requests that write to the bucket or list it
    #[arg(long, value_name = "DOLLARS", default_value_t = Prices::AWS.writes, value_parser = price)]
    write_price: f64,
    /// The price of 1,000 requests that read from the bucket
    #[arg(long, value_name = "DOLLARS", default_value_t = Prices::AWS.reads, value_parser = price)]
    read_price: f64,
}

const ROWS_SHOWN: usize = 20;
const PRICE_MAX: f64 = 1e6;

fn price(text: &str) -> Result<f64, String> {
    let price = text.trim_start_matches('$').parse().ok().filter(|price| (0.0..=PRICE_MAX).contains(price));
    price.map(f64::abs).ok_or_else(|| "expected a price from 0 to 1000000, such as 0.02".to_owned())
}

fn measured_time(text: &str) -> Result<Duration, String> {
    let time = Some(parse_duration(text)?).filter(|time| (1..=86_400).contains(&time.as_secs()));
    time.ok_or_else(|| "expected a duration from 1s to 1d".to_owned())
}

#[derive(Serialize)]
struct TotalRow<'a> {
    #[serde(flatten)]
    total: &'a TopicCost,
    observed_ms: Option<i64>,
    prices: Prices,
    notes: &'a [String],
}

/// Runs the command.
///
/// # Errors
/// The lack of Describe on the cluster; errors that keep all brokers from answering.
pub async fn run(args: CostArgs, session: &mut Session) -> Result<ExitCode> {
    let prices = Prices {
        traffic: args.traffic_price,
        disk: args.disk_price,
        bucket: args.bucket_price,
        writes: args.write_price,
        reads: args.read_price,
    };
    let (cost, out) = (Cost::ask(&session.client, prices, args.measure).await?, &mut session.out);
    let limit = args.limit.map(|limit| limit as usize);
    if out.is_json() {
        let limit = limit.unwrap_or(usize::MAX);
        cost.topics.iter().take(limit).try_for_each(|row| out.json(&OfKind { kind: "topic", row }))?;
        cost.savings.iter().take(limit).try_for_each(|row| out.json(&OfKind { kind: "saving", row }))?;
        cost.clients.iter().take(limit).try_for_each(|row| out.json(&OfKind { kind: "client", row }))?;
        let row = TotalRow { total: &cost.total, observed_ms: cost.observed_ms, prices, notes: &cost.notes };
        out.json(&OfKind { kind: "total", row })?;
    } else {
        show(&cost, &prices, limit.unwrap_or(ROWS_SHOWN), out)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn show(cost: &Cost, prices: &Prices, limit: usize, out: &mut OutputWriter) -> Result<()> {
    let mut topics: Vec<TopicCost> = cost.topics.iter().take(limit).cloned().collect();
    topics.iter_mut().filter(|it| it.topic.is_empty()).for_each(|it| "(other)".clone_into(&mut it.topic));
    topics.push(TopicCost { topic: "(total)".to_owned(), ..cost.total.clone() });
    let topic = Column::new("topic", "TOPIC");
    let bytes = |key, title| Column::new(key, title).written(bytes);
    let dollars =
        |key, title| Column::new(key, title).written(|row, key| row[key].as_f64().map(dollars_text));
    if cost.observed_ms.is_some() {
        let mut columns =
            vec![topic, bytes("bytes_in_per_second", "IN"), bytes("bytes_out_per_second", "OUT")];
        if cost.total.replication_bytes_per_second.is_some() {
            title(
                out,
                "Bytes a second; between zones by cause, and relayed instead",
                limit,
                cost.topics.len(),
            )?;
            columns.extend([
                bytes("producers_bytes_per_second", "PRODUCERS"),
                bytes("replication_bytes_per_second", "REPLICATION"),
                bytes("consumers_bytes_per_second", "CONSUMERS"),
                bytes("relayed_bytes_per_second", "RELAYED"),
            ]);
        } else {
            title(out, "Bytes a second", limit, cost.topics.len())?;
        }
        out.rows(&columns, &topics, "")?;
        out.line("")?;
    }
    title(out, "Storage and requests, and dollars a month", limit, cost.topics.len())?;
    let columns = [
        topic,
        bytes("disk_bytes", "DISKS"),
        bytes("bucket_bytes", "BUCKET"),
        Column::new("requests_per_second", "REQ/S").written(|row, key| row[key].as_f64().map(compact_text)),
        dollars("traffic_dollars", "$ZONES"),
        dollars("disk_dollars", "$DISKS"),
        dollars("bucket_dollars", "$BUCKET"),
        dollars("request_dollars", "$REQUESTS"),
        dollars("dollars", "$TOTAL"),
    ];
    out.rows(&columns, &topics, "")?;
    if !cost.savings.is_empty() {
        out.line("")?;
        title(out, "Estimated savings a month", limit, cost.savings.len())?;
        let columns = [topic, Column::new("remedy", "REMEDY"), dollars("dollars", "SAVES")];
        out.rows(&columns, &cost.savings[..cost.savings.len().min(limit)], "")?;
        for (remedy, dollars) in cost.remedies() {
            out.line("")?;
            out.paragraph(
                "",
                &format!("{} saves {}: {}", remedy.name(), dollars_text(dollars), remedy.advice()),
            )?;
        }
    }
    if !cost.clients.is_empty() {
        out.line("")?;
        title(out, "Clients that read across zones, or whose zone is unknown", limit, cost.clients.len())?;
        let columns = [
            Column::new("client_id", "CLIENT").brief(),
            Column::new("host", "HOST"),
            topic,
            Column::new("cause", "CAUSE"),
            Column::new("zone", "ZONE"),
            Column::new("problem", "PROBLEM"),
            dollars("dollars", "$ZONES"),
        ];
        out.rows(&columns, &cost.clients[..cost.clients.len().min(limit)], "")?;
    }
    out.line("")?;
    cost.notes.iter().chain([&prices.text()]).try_for_each(|note| out.paragraph("", note))?;
    Ok(())
}

fn title(out: &mut OutputWriter, text: &str, limit: usize, count: usize) -> Result<()> {
    let part =
        if count > limit { format!(" (the first {limit} of {count}; see --limit)") } else { String::new() };
    Ok(out.line(&format!("{text}{part}:"))?)
}

/// Without a blank, so that `awk` can read the table.
fn bytes(row: &Value, key: &str) -> Option<String> {
    row[key].as_f64().map(|bytes| bytes_text(bytes as i64).replace(' ', ""))
}
