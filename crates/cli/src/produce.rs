//! `ottla produce`: sends records.

mod checks;
mod damage;
mod encoding;
mod input;
mod json;
mod lines;
mod partitioner;
mod topic_settings;
mod transaction;

use std::collections::VecDeque;
use std::io::{IsTerminal, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use futures_util::FutureExt as _;
use ottla_admin::record_json::ParsedRecord;
use ottla_admin::times;
use ottla_admin::units;
use ottla_client_sdk::{Acks, Compression, Delivery, Error, ErrorCode, Partitioner, Receipt, Record};
use ottla_protocol::text::counted_as;
use ottla_transport::token_bucket::{Rate, TokenBucket};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::arguments::{self, setting};
use crate::failure::{UNHEALTHY, did_you_mean, meant_by};
use crate::output::remark;
use crate::platform;
use crate::progress::Progress;
use crate::session::{SLOW_AFTER, Session, interrupted, stopped};
use checks::Checks;
use encoding::{Encoding, EncodingArgs};
use input::Input;
use json::JsonReader;
use lines::Lines;
pub use partitioner::{PartitionerArg, configured_partitioner};
pub use topic_settings::{TopicSettings, broker_settings};
pub use transaction::{abort_cause, until_visible};

/// Minimum size of the producer's buffer.
const BUFFER_BYTES_MIN: usize = 32 << 20;
/// Maximum number of outstanding acknowledgements.
const DELIVERIES_MAX: usize = 100_000;
/// Memory for records that have been checked and wait to be sent. Further ones are parsed twice.
const CHECKED_BYTES_MAX: usize = 128 << 20;
/// So much of a pause is made up for by a higher rate.
const RATE_BURST: Duration = Duration::from_millis(100);
/// How long a signal still leaves for acknowledgements that are about to arrive.
const LAST_ACKS_MAX: Duration = Duration::from_millis(500);
/// Maximum number of different reasons for missing acknowledgements that are printed.
const REASONS_TOLD_MAX: usize = 10;

/// Arguments of `produce`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  echo hello | ottla produce greetings
  ottla produce orders --key-separator : < orders.txt
  ottla produce orders --schema orders-value < orders.jsonl
  ottla produce pictures --whole cat.jpg dog.jpg
  ottla topic create copy --partitions 3     # as many as orders has
  ottla consume orders --output json | ottla produce copy --json
  ottla produce orders --transaction monday.txt tuesday.txt     # all records or none
  seq 1000000 | ottla produce numbers --rate 5k --compression lz4")]
pub struct ProduceArgs {
    /// The topic to write to
    topic: String,
    /// Files to read; standard input by default
    files: Vec<PathBuf>,
    /// Splits each line into key and value at this text; \t is a tab
    #[arg(short, long, value_name = "TEXT")]
    pub key_separator: Option<String>,
    /// Reads records as JSON, as printed by `ottla consume --output json`, `kcat -J` or rpk. Values may be objects, and headers may be a map
    #[arg(long, conflicts_with_all = ["key_separator", "whole", "key"])]
    json: bool,
    /// Sends each file as one record
    #[arg(long, conflicts_with = "key_separator")]
    whole: bool,
    /// Sends lines byte for byte: keeps carriage returns, a byte order mark and trailing blank lines, and does not decode UTF-16. Also accepts records that look damaged
    #[arg(long)]
    exact: bool,
    /// The key for all records
    #[arg(long, conflicts_with = "key_separator")]
    key: Option<String>,
    #[command(flatten)]
    schemas: EncodingArgs,
    #[arg(skip)]
    encoding: Encoding,
    /// Adds a header to all records; can be repeated
    #[arg(short = 'H', long, value_name = "KEY=VALUE", value_parser = setting)]
    header: Vec<(String, String)>,
    /// Sends an empty value, or a JSON record without one, as null, which deletes the key on a compacted topic
    #[arg(long)]
    tombstones: bool,
    /// Writes all records to this partition; by default the partitioner chooses one
    #[arg(short, long)]
    partition: Option<i32>,
    /// How keys are mapped to partitions; use the same as the topic's other producers. Overrides the partitions in --json input [default: the one in --command-config, or murmur2_random]
    #[arg(long, value_name = "NAME", value_enum, ignore_case = true)]
    partitioner: Option<PartitionerArg>,
    /// Whether the command line was translated from kcat's.
    #[arg(skip)]
    pub has_kcat_options: bool,
    #[arg(skip)]
    chosen_partitioner: Partitioner,
    /// The timestamp for all records, in milliseconds since 1970 or as a time such as 2026-01-31T12:00:00Z; now by default
    #[arg(long, value_name = "TIME", value_parser = times::parse_timestamp)]
    timestamp: Option<i64>,
    /// Sends records even if they are older than the topic's retention, which deletes them at its next check
    #[arg(long)]
    allow_expired: bool,
    /// Maximum number of records per second
    #[arg(long, value_name = "COUNT", value_parser = units::parse_rate)]
    rate: Option<u64>,
    /// Which replicas must have a record before it is acknowledged
    #[arg(long, value_enum, default_value_t = AcksArg::All)]
    acks: AcksArg,
    /// The compression codec
    #[arg(long, value_enum, default_value_t = CompressionArg::None)]
    compression: CompressionArg,
    /// Writes all of the input in one transaction, or none of it if anything fails
    #[arg(long)]
    transaction: bool,
    /// The transactional id, generated by default; an earlier producer with this id is fenced
    #[arg(long, value_name = "ID", requires = "transaction", value_parser = arguments::transactional_id)]
    transactional_id: Option<String>,
    /// How long the transaction may be open before the cluster aborts it, for example 10m [default: 60s]
    #[arg(long, value_name = "TIME", requires = "transaction", value_parser = arguments::transaction_timeout)]
    transaction_timeout: Option<Duration>,
    /// Prints the partition and offset of each record
    #[arg(short, long)]
    verbose: bool,
}

/// [`Acks`] on the command line.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum AcksArg {
    /// All in-sync replicas.
    All,
    /// Only the leader.
    #[value(alias = "1")]
    Leader,
    /// None: does not wait for acknowledgements, so records that the broker refuses are lost without an error.
    #[value(alias = "0")]
    None,
}

/// [`Compression`] on the command line.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum CompressionArg {
    /// No compression.
    None,
    /// Gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl From<AcksArg> for Acks {
    fn from(acks: AcksArg) -> Acks {
        match acks {
            AcksArg::All => Acks::All,
            AcksArg::Leader => Acks::Leader,
            AcksArg::None => Acks::None,
        }
    }
}

impl From<CompressionArg> for Compression {
    fn from(compression: CompressionArg) -> Compression {
        match compression {
            CompressionArg::None => Compression::None,
            CompressionArg::Gzip => Compression::Gzip(-1),
            CompressionArg::Snappy => Compression::Snappy,
            CompressionArg::Lz4 => Compression::Lz4,
            CompressionArg::Zstd => Compression::Zstd(3),
        }
    }
}

/// The results of the records.
#[derive(Default)]
struct Deliveries {
    sent: u64,
    refused: u64,
    /// Records that may or may not have been written, since an answer may have been lost.
    unknown: u64,
    /// The reasons that were printed.
    reasons: Vec<String>,
    /// The reason to print if a leader refuses the user.
    denied: String,
    /// That refusal, until the principals that the leader tried have been printed.
    denial: Option<Error>,
    pending: VecDeque<Delivery>,
    /// With `--acks none`, a record counts as sent although the broker may refuse it.
    is_unconfirmed: bool,
    /// Whether the first record that fails ends the work.
    is_all_or_none: bool,
    /// The error of that record, which has not been printed.
    fatal: Option<Error>,
}

/// Hands a record to a producer or to a transaction.
trait SendRecord: AsyncFn(Record<'_>) -> Result<Delivery, Error> {}

impl<F: AsyncFn(Record<'_>) -> Result<Delivery, Error>> SendRecord for F {}

/// Runs the command.
///
/// # Errors
/// Input that does not match the arguments; a topic that does not exist and cannot be created.
pub async fn run(mut args: ProduceArgs, session: &mut Session) -> Result<ExitCode> {
    if args.whole && args.files.is_empty() {
        bail!("--whole requires files: list them after the topic");
    }
    if args.transaction && !matches!(args.acks, AcksArg::All) {
        bail!("--transaction requires --acks all");
    }
    if args.schemas.has_key_schema() && !args.json && args.key.is_none() && args.key_separator.is_none() {
        bail!("--key-schema requires keys: use --key-separator, --key or --json");
    }
    args.encoding = args.schemas.start(session).await?;
    let mut options = session.producer(args.acks.into()).compression(args.compression.into());
    args.chosen_partitioner = partitioner::choose(&args, session.partitioner.as_deref())?;
    options = options.partitioner(args.chosen_partitioner);
    if args.whole {
        // The largest file has to fit, with some overhead.
        let sizes = args.files.iter().filter_map(|path| std::fs::metadata(path).ok()).map(|file| file.len());
        let largest = usize::try_from(sizes.max().unwrap_or(0).min(input::RECORD_BYTES_MAX))?;
        options = options.buffer_bytes(BUFFER_BYTES_MIN.max(largest + largest / 8));
    }
    if args.transaction {
        return Ok(transaction::run(&args, options, session).await);
    }
    let producer = session.start_producer(options, &args.topic).await?;
    let send_record = async |record: Record<'_>| producer.send(record).await;
    let mut deliveries = Deliveries {
        denied: session.lacks_write(&args.topic),
        is_unconfirmed: matches!(args.acks, AcksArg::None),
        ..Deliveries::default()
    };
    let mut stop = pin!(stopped());
    // Cancel-safe: a record is either sent or not, and sent ones are counted. A signal takes precedence, since it may
    // have ended the input, too.
    let is_read = tokio::select! {
        biased;
        () = &mut stop => Ok(false),
        sent = send_all(&args, &send_record, &mut deliveries, session) => sent.map(|()| true),
    };
    let is_complete = match is_read {
        // Finishes what has been started. Another signal ends the process.
        Ok(false) => {
            deliveries.wait_for_acks(0, args.verbose, session).await;
            true
        }
        _ => deliveries.finish(stop, args.verbose, session).await,
    };
    if is_complete {
        producer.close().await?;
    }
    // Records that were written before the input became invalid must not be sent again, so they are reported.
    if is_read.is_ok() || deliveries.sent > 0 {
        report(&deliveries.row(&args.topic), &deliveries.sentence(&args.topic), session);
    }
    match is_read {
        Ok(true) => {}
        Ok(false) => return Ok(interrupted("the input was not read to its end")),
        Err(error) => return Err(name_right(error, session).await),
    }
    if !is_complete {
        return Ok(interrupted(&format!(
            "{} not acknowledged",
            counted_as(deliveries.unknown, "record is", "records are")
        )));
    }
    Ok(if deliveries.failed() > 0 { ExitCode::from(UNHEALTHY) } else { ExitCode::SUCCESS })
}

fn records(count: u64) -> String {
    ottla_protocol::text::counted(count, "record")
}

/// Names the rights that are missing, if the cluster does not even describe the topic.
async fn name_right(error: anyhow::Error, session: &Session) -> anyhow::Error {
    match error.downcast_ref() {
        Some(cause @ Error::Topic { topic, code: ErrorCode::TopicAuthorizationFailed, .. }) => {
            let lacks = session.lacks_write(topic);
            let meant = did_you_mean(meant_by(&error, &session.admin()).await.as_deref());
            let text =
                format!("{lacks}; or the topic does not exist and the Create permission is missing{meant}");
            session.denied(text, cause).await
        }
        _ => error,
    }
}

/// Reports the result to programs on standard output, as long as that is read, and to people on standard error.
pub fn report(row: &Value, sentence: &str, session: &mut Session) {
    let out = &mut session.out;
    let told = match out.is_json() {
        true => out.json(row),
        false => Ok(()),
    };
    let told = told.and_then(|()| out.flush());
    out.close_on_error(told);
    if !out.is_json() || out.is_closed() {
        remark(sentence);
    }
}

async fn send_all(
    args: &ProduceArgs,
    producer: &impl SendRecord,
    deliveries: &mut Deliveries,
    session: &mut Session,
) -> Result<()> {
    if args.files.is_empty() && std::io::stdin().is_terminal() {
        remark("Enter one record per line, and press Ctrl-D to finish.");
    }
    let mut checks = Checks::new(args, &session.client);
    let mut checked = check_files(args, &mut checks).await?.into_iter();
    let progress = Progress::of_files(&args.files);
    let mut progress = if args.verbose { progress.beside_data() } else { progress };
    let mut limiter = args.rate.map(RateLimiter::new);
    for input in Input::open(&args.files)? {
        if args.whole {
            let value = input.whole().await?;
            progress.add(value.len() as u64);
            let parsed = ParsedRecord { value: Some(value), ..ParsedRecord::default() };
            let parsed = prepare(args, parsed).with_context(|| input.name().to_owned())?;
            send(args, producer, parsed, &mut checks, deliveries, session)
                .await
                .with_context(|| input.name().to_owned())?;
            continue;
        }
        let mut lines = input.lines(args.exact).await?;
        let (mut json, mut checked) = (JsonReader::default(), checked.next().unwrap_or_default());
        loop {
            let is_more = tokio::select! {
                biased;
                is_more = lines.advance() => is_more?,
                // While there is no input, results are shown as they arrive.
                () = deliveries.show_then_idle(args.verbose, session) => bail!("a record could not be written"),
            };
            if !is_more {
                break;
            }
            progress.add(lines.take_read_bytes());
            let where_from = || location(&lines);
            let parsed = if checked.is_empty() {
                read(args, &mut json, &lines).with_context(where_from)?
            } else {
                checked.pop_front_if(|(line, _)| *line == lines.number()).map(|(_, parsed)| parsed)
            };
            let Some(parsed) = parsed else { continue };
            if let Some(limiter) = &mut limiter {
                limiter.wait().await;
            }
            send(args, producer, parsed, &mut checks, deliveries, session).await.with_context(where_from)?;
        }
        json.end(&lines)?;
    }
    checks.end();
    Ok(())
}

/// Checks input that can be read twice before any of it is sent. Plain lines that are not decoded can only be refused if they are
/// damaged, and a transaction is aborted anyway.
///
/// Returns the first records of each input, with the numbers of their last lines, so that their JSON is not parsed again.
async fn check_files(
    args: &ProduceArgs,
    checks: &mut Checks<'_>,
) -> Result<Vec<VecDeque<(u64, ParsedRecord)>>> {
    let is_structured = args.json || args.key_separator.is_some() || args.encoding.has_value();
    let stdin = platform::stdin_file()
        .ok()
        .filter(|it| args.files.is_empty() && it.metadata().is_ok_and(|it| it.is_file()));
    if args.whole || args.transaction || stdin.is_none() && !input::are_regular_files(&args.files) {
        return Ok(Vec::new());
    }
    let mut inputs = Vec::new();
    let mut room_bytes = if args.json || args.encoding.has_value() { CHECKED_BYTES_MAX } else { 0 };
    let start = stdin.as_ref().map(|mut file| file.stream_position()).transpose()?;
    for input in Input::open(&args.files)? {
        let (mut lines, mut json) = (input.lines(args.exact).await?, JsonReader::default());
        let checked = inputs.push_mut(VecDeque::new());
        while lines.advance().await? && (is_structured || lines.is_text()) {
            let where_from = || format!("nothing was sent: {}", location(&lines));
            let Some(parsed) = read(args, &mut json, &lines).with_context(where_from)? else { continue };
            checks.before_send(&parsed).await.with_context(where_from)?;
            room_bytes = room_bytes.saturating_sub(memory_bytes(&parsed));
            if room_bytes > 0 {
                checked.push_back((lines.number(), parsed));
            }
        }
        json.end(&lines)?;
    }
    if let Some((mut file, start)) = stdin.zip(start) {
        file.seek(SeekFrom::Start(start))?;
    }
    Ok(inputs)
}

fn memory_bytes(record: &ParsedRecord) -> usize {
    let size = |part: &Option<Vec<u8>>| size_of_val(part) + part.as_ref().map_or(0, Vec::capacity);
    let headers =
        record.headers.iter().map(|(name, value)| size_of_val(name) + name.capacity() + size(value));
    size_of_val(record) + size(&record.key) + size(&record.value) + headers.sum::<usize>()
}

fn location(lines: &Lines) -> String {
    format!("{}, line {}", lines.name(), lines.number())
}

/// The record that ends on the current line, if any.
fn read(args: &ProduceArgs, json: &mut JsonReader, lines: &Lines) -> Result<Option<ParsedRecord>> {
    let is_json = args.json || (args.encoding.has_value() && !args.tombstones);
    if is_json && !args.exact && lines.line().trim_ascii().is_empty() {
        return Ok(None);
    }
    let parsed = if args.json { json.read(args, lines)? } else { Some(parse(args, lines.line())?) };
    if let Some(parsed) = parsed.as_ref().filter(|_| !args.exact) {
        damage::check(args, lines.line(), parsed)?;
    }
    parsed.map(|parsed| prepare(args, parsed)).transpose()
}

/// Applies the options to a record.
fn prepare(args: &ProduceArgs, mut parsed: ParsedRecord) -> Result<ParsedRecord> {
    if args.tombstones && parsed.value.as_ref().is_some_and(Vec::is_empty) {
        parsed.value = None;
    }
    parsed.key = args.key.clone().map(String::into_bytes).or(parsed.key.take());
    args.encoding.encode(&mut parsed)?;
    parsed.partition.take_if(|_| args.partitioner.is_some() || args.partition.is_some());
    Ok(parsed)
}

/// Limits the number of records per second, evenly.
pub struct RateLimiter {
    rate: Rate,
    bucket: TokenBucket,
}

impl RateLimiter {
    /// Starts a limiter. `per_second` must not be 0.
    pub fn new(per_second: u64) -> RateLimiter {
        let rate = Rate { per_second: per_second as f64, burst: RATE_BURST };
        RateLimiter { rate, bucket: TokenBucket::empty(rate, Instant::now().into_std()) }
    }

    /// Waits until the next record is due.
    pub async fn wait(&mut self) {
        let wait = self.bucket.take_turn(self.rate, Instant::now().into_std());
        // Timers have a resolution of a millisecond. What is due by then is sent now.
        if wait > Duration::from_millis(1) {
            tokio::time::sleep(wait).await;
        }
    }
}

fn parse(args: &ProduceArgs, line: &[u8]) -> Result<ParsedRecord> {
    let Some(separator) = &args.key_separator else {
        return Ok(ParsedRecord { value: Some(line.to_vec()), ..ParsedRecord::default() });
    };
    let separator = arguments::unescape(separator).into_bytes();
    if separator.is_empty() {
        bail!("--key-separator must not be empty");
    }
    let found = line.windows(separator.len()).position(|window| window == separator);
    let Some(at) = found else {
        bail!(
            "the key separator {:?} is missing: add it, or omit --key-separator",
            String::from_utf8_lossy(&separator)
        );
    };
    let value = &line[at + separator.len()..];
    Ok(ParsedRecord {
        key: Some(line[..at].to_vec()),
        value: Some(value.to_vec()),
        ..ParsedRecord::default()
    })
}

async fn send(
    args: &ProduceArgs,
    producer: &impl SendRecord,
    parsed: ParsedRecord,
    checks: &mut Checks<'_>,
    deliveries: &mut Deliveries,
    session: &mut Session,
) -> Result<()> {
    checks.before_send(&parsed).await?;
    if deliveries.is_unconfirmed
        && let Some(refusal) = checks.certain_refusal(&parsed).await
    {
        deliveries.sent += 1;
        deliveries.add_failure(&refusal);
        checks.report_creation().await;
        return Ok(());
    }
    let mut record = Record::to(&args.topic);
    if let Some(partition) = args.partition.or(parsed.partition) {
        record = record.partition(partition);
    }
    if let Some(timestamp_ms) = args.timestamp.or(parsed.timestamp_ms) {
        record = record.timestamp_ms(timestamp_ms);
    }
    if let Some(key) = &parsed.key {
        record = record.key(key);
    }
    if let Some(value) = &parsed.value {
        record = record.value(value);
    }
    for (name, value) in &args.header {
        record = record.header(name, Some(value.as_bytes()));
    }
    for (name, value) in &parsed.headers {
        record = record.header(name, value.as_deref());
    }
    let delivery = producer(record).await;
    // The record is counted before anything is awaited, since a signal may cancel this.
    let queued = delivery.map(|delivery| deliveries.pending.push_back(delivery));
    deliveries.sent += u64::from(queued.is_ok());
    checks.report_creation().await;
    queued?;
    checks.after_send(&parsed);
    if deliveries.pending.len() >= DELIVERIES_MAX {
        deliveries.wait_for_acks(DELIVERIES_MAX / 2, args.verbose, session).await;
    }
    Ok(())
}

impl Deliveries {
    /// Waits for all acknowledgements and shows the results; then waits forever, unless there is a fatal error.
    /// Cancel-safe.
    async fn show_then_idle(&mut self, verbose: bool, session: &mut Session) {
        self.wait_for_acks(0, verbose, session).await;
        let told = session.out.flush();
        session.out.close_on_error(told);
        if self.fatal.is_none() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until at most `left` acknowledgements are outstanding, or there is a fatal error. Cancel-safe. Continues even if nobody reads the
    /// output.
    async fn wait_for_acks(&mut self, left: usize, verbose: bool, session: &mut Session) {
        while self.pending.len() > left && self.fatal.is_none() {
            let Some(delivery) = self.pending.front_mut() else { break };
            let result = delivery.await;
            self.pending.pop_front();
            self.add_result(result, verbose, session);
        }
        if let Some(denial) = &self.denial {
            if let Some(tried) = session.tried_principals(denial).await {
                remark(&format!("  {tried}"));
            }
            self.denial = None;
        }
    }

    /// Waits for all acknowledgements, or until `stop` and a moment longer. Returns false if some are still missing.
    async fn finish(&mut self, stop: impl Future<Output = ()>, verbose: bool, session: &mut Session) -> bool {
        let settled = async {
            if timeout(SLOW_AFTER, self.wait_for_acks(0, verbose, session)).await.is_err() {
                let count = self.pending.len();
                if count > 0 {
                    remark(&format!(
                        "{count} not acknowledged yet; press Ctrl-C to stop waiting",
                        count = counted_as(count, "record is", "records are")
                    ));
                }
                self.wait_for_acks(0, verbose, session).await;
            }
        };
        // Both are cancel-safe.
        let is_stopped = tokio::select! {
            biased;
            () = stop => true,
            () = settled => false,
        };
        if !is_stopped || timeout(LAST_ACKS_MAX, self.wait_for_acks(0, verbose, session)).await.is_ok() {
            return true;
        }
        for delivery in std::mem::take(&mut self.pending) {
            match delivery.now_or_never() {
                Some(result) => self.add_result(result, verbose, session),
                None => self.unknown += 1,
            }
        }
        false
    }

    /// Handles the result of a record.
    fn add_result(&mut self, result: Result<Receipt, Error>, verbose: bool, session: &mut Session) {
        match result {
            Ok(receipt) if verbose => {
                let row = json!({"topic": receipt.topic.as_str(), "partition": receipt.partition, "offset": receipt.offset});
                let offset = receipt.offset.map_or("unknown".to_owned(), |offset| offset.to_string());
                let text = format!("{}-{} offset {offset}", receipt.topic, receipt.partition);
                let told = session.out.done(&row, &text);
                session.out.close_on_error(told);
            }
            Ok(_receipt) => {}
            Err(error) => self.add_failure(&error),
        }
    }

    /// Counts a record that was not acknowledged.
    fn add_failure(&mut self, error: &Error) {
        match error {
            Error::TimedOut { .. } => self.unknown += 1,
            _ => self.refused += 1,
        }
        if self.is_all_or_none {
            self.fatal.get_or_insert_with(|| error.clone());
        } else if self.reasons.len() < REASONS_TOLD_MAX {
            let reason = match error {
                Error::Partition { code: ErrorCode::TopicAuthorizationFailed, .. }
                | Error::Topic { code: ErrorCode::TopicAuthorizationFailed, .. } => self.denied.clone(),
                _ => error.to_string(),
            };
            if !self.reasons.contains(&reason) {
                remark(&format!("ottla: {reason}"));
                if reason == self.denied {
                    self.denial = Some(error.clone());
                }
                self.reasons.push(reason);
            }
        }
    }

    fn failed(&self) -> u64 {
        self.refused + self.unknown
    }

    fn row(&self, topic: &str) -> Value {
        let sent = self.sent - self.failed();
        json!({"topic": topic, "sent": sent, "refused": self.refused, "not_acknowledged": self.unknown})
    }

    fn sentence(&self, topic: &str) -> String {
        let counted = |count: u64, what: &str| match count {
            0 => String::new(),
            _ => format!(", {count} {what}"),
        };
        let refused = counted(self.refused, "refused");
        let unknown = counted(self.unknown, "not acknowledged, may have been written");
        let sent = self.sent - self.failed();
        let how =
            if self.is_unconfirmed && sent > 0 { " (sent, but not confirmed: --acks none)" } else { "" };
        format!("{} to {topic}{how}{refused}{unknown}", records(sent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_whose_fate_is_unknown_is_not_told_as_refused() {
        let refusal = Error::Closed("producer");
        let what = "sending to t-0".to_owned();
        let late = Error::TimedOut { what, after: Duration::ZERO, last: Box::new(refusal.clone()) };
        let mut deliveries = Deliveries { sent: 5, ..Deliveries::default() };
        for error in [&refusal, &late, &late] {
            deliveries.add_failure(error);
        }
        let sentence = "2 records to t, 1 refused, 2 not acknowledged, may have been written";
        assert_eq!(deliveries.sentence("t"), sentence);
        assert_eq!(deliveries.reasons, [refusal.to_string(), late.to_string()], "each is told once");
        assert_eq!(
            deliveries.row("t"),
            json!({"topic": "t", "sent": 2, "refused": 1, "not_acknowledged": 2})
        );
    }
}
