//! `ottla bench`: measures a cluster under load, with the distribution of latencies.

mod payloads;
mod report;
mod run;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use ottla_admin::units;

use crate::produce::{AcksArg, CompressionArg};
use crate::session::Session;

/// Arguments of `bench`.
#[derive(Debug, Args)]
pub struct BenchArgs {
    /// What to measure.
    #[command(subcommand)]
    pub command: BenchCommand,
}

/// What to measure.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Sends records; latency is from sending to acknowledgement
    Produce(ProduceBench),
    /// Reads existing records
    Consume(ConsumeBench),
    /// Sends and reads the same records; latency is from sending to reading
    #[command(after_help = "Example:
  ottla bench latency --rate 1k --duration 10s")]
    Latency(ProduceBench),
}

/// Arguments of `bench produce` and `bench latency`.
#[derive(Clone, Debug, Args)]
pub struct ProduceBench {
    /// The topic; created if it does not exist
    #[arg(default_value = "ottla-bench")]
    pub topic: String,
    /// Partitions of the topic, if it is created
    #[arg(short, long, default_value_t = 6)]
    pub partitions: i32,
    /// Replicas of each partition, if the topic is created; the brokers' default if not set
    #[arg(short, long)]
    pub replicas: Option<i16>,
    /// Size of each record's value
    #[arg(short, long, value_name = "BYTES", default_value = "1KiB", value_parser = units::parse_bytes)]
    pub size: usize,
    /// Maximum number of records
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = units::parse_count)]
    pub records: Option<u64>,
    /// Time limit; 10s by default
    #[arg(short, long, value_name = "TIME", value_parser = units::parse_duration)]
    pub duration: Option<Duration>,
    /// Records per second; unlimited by default, 1000 for latency
    #[arg(long, value_name = "COUNT", value_parser = units::parse_rate)]
    pub rate: Option<u64>,
    /// Which replicas must have a record before it is acknowledged
    #[arg(long, value_enum, default_value_t = AcksArg::All)]
    pub acks: AcksArg,
    /// Compression of batches
    #[arg(long, value_enum, default_value_t = CompressionArg::None)]
    pub compression: CompressionArg,
    /// How long a batch waits for more records
    #[arg(long, value_name = "TIME", default_value = "5ms", value_parser = units::parse_duration)]
    pub linger: Duration,
}

/// Arguments of `bench consume`.
#[derive(Clone, Debug, Args)]
pub struct ConsumeBench {
    /// The topic
    #[arg(default_value = "ottla-bench")]
    pub topic: String,
    /// Maximum number of records
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = units::parse_count)]
    pub records: Option<u64>,
    /// Time limit
    #[arg(short, long, value_name = "TIME", value_parser = units::parse_duration)]
    pub duration: Option<Duration>,
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn run(command: BenchCommand, session: &mut Session) -> Result<ExitCode> {
    match command {
        BenchCommand::Produce(args) => run::produce(args, session).await?,
        BenchCommand::Consume(args) => run::consume(args, session).await?,
        BenchCommand::Latency(args) => run::latency(args, session).await?,
    }
    Ok(ExitCode::SUCCESS)
}
