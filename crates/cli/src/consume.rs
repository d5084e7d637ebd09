//! `ottla consume`: its options, and the choice of how to read records.

mod decoding;
pub(crate) mod ends;
mod fields;
mod format;
mod idle;
mod latest;
mod member;
mod output;
mod partitions;
mod pending;
mod printer;
mod ranges;
mod share;
mod tail;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use ottla_admin::offset_spec::{OFFSET_SPEC_FORMS, OffsetSpec, parse_offset_spec};
use ottla_admin::time_range::TimeRange;
use ottla_admin::units;
use ottla_client_sdk::Isolation;

use crate::arguments::{self, Partitions};
use crate::patterns;
use crate::schema::local::SchemaFileArgs;
use crate::search::FilterArgs;
use crate::session::{Session, interrupted};
use decoding::PartArg;
use fields::Paths;
use format::Format;
use printer::RecordPrinter;

/// How often to check what causes no event: ends that were reached without a record, idleness, and buffered output.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The size of a fetch that searches for the start or the end of a range, and in how many partitions to search at a time.
const FETCH_BYTES_MAX: usize = 1 << 20;
const SEARCHES_AT_ONCE_MAX: usize = 16;
/// With these options, the last record that is read of a key may not be its current value.
const NOT_WITH_LATEST: [&str; 5] = ["follow", "group", "share", "idle_exit", "uncommitted"];

/// Arguments of `consume`.
#[derive(Debug, Args)]
#[command(
    after_help = "Filters can be repeated, and all must match. They cannot be combined with --group or --share, which would consume the other records unseen.

Examples:
  ottla consume orders                                # all existing records
  ottla consume orders --from end --follow            # new records only
  ottla consume orders --from 10m --to 5m             # from 10 to 5 minutes ago
  ottla consume orders --tail 3                       # the last three records of each partition
  ottla consume orders --key order-17                 # all records with this key
  ottla consume orders --where 'total>100' --header tenant=acme
  ottla consume orders --filter \"status in ('PAID', 'SENT') and total > 100\"
  ottla consume orders --select id,address.city --csv # chosen fields, for a spreadsheet
  ottla consume customers --latest                    # the last value of each key
  ottla consume orders --schema-file order.proto      # Protobuf without a schema registry
  ottla consume orders --group readers                # as a member of a group
  ottla consume jobs --share workers                  # as a member of a share group
  ottla consume orders --decode                       # Avro, Protobuf or JSON Schema as JSON
  ottla consume orders --format '{partition} {offset} {key}={value}'
  ottla consume --regex 'orders-.*' --kcat-format '%t %k %s\\n'"
)]
pub struct ConsumeArgs {
    /// The topics to read
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Treats the topics as regular expressions that must match the whole name; internal topics and topics created later are not read
    #[arg(short, long)]
    regex: bool,
    /// Where to start reading [default: beginning]. With --group, only beginning and end are allowed, and they apply to
    /// partitions without a committed offset
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_offset_spec, long_help = format!("Where to start reading [default: beginning]. With --group, only beginning and end are allowed, and they apply to partitions without a committed offset. With a time, older records are left out. Accepts {OFFSET_SPEC_FORMS}"))]
    from: Option<OffsetSpec>,
    /// Starts at the last COUNT records of each partition. Unlike --from -COUNT, it does not count transaction markers, aborted records or
    /// records that compaction has removed
    #[arg(long, value_name = "COUNT", value_parser = tail::parse_count, conflicts_with_all = ["from", "group", "share"])]
    tail: Option<u64>,
    /// Where to stop reading, exclusive [default: the current end]
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_offset_spec, conflicts_with_all = ["follow", "group"], long_help = format!("Where to stop reading, exclusive [default: the current end]. With a time, the rest of the log is searched for records that arrived late, unless the topic uses LogAppendTime. Accepts {OFFSET_SPEC_FORMS}"))]
    to: Option<OffsetSpec>,
    /// Waits for new records until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Reads as a member of this consumer group and commits offsets, until Ctrl-C. Records that are still unread in a pipe are not committed
    #[arg(short, long, value_name = "ID", conflicts_with = "FilterArgs")]
    group: Option<String>,
    /// The rebalance protocol for --group [default: classic]
    #[arg(long, value_name = "NAME", requires = "group", conflicts_with = "share")]
    group_protocol: Option<Protocol>,
    /// Reads as a member of this share group and acknowledges each record once the output has been read, until Ctrl-C. The group's
    /// share.auto.offset.reset setting determines where a new group starts (at the end by default)
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "from", "to", "partitions", "uncommitted", "FilterArgs"])]
    share: Option<String>,
    /// Reads only these partitions, for example 0,3 or 0-5
    #[arg(short, long, value_parser = arguments::partitions, conflicts_with = "group")]
    partitions: Option<Partitions>,
    /// Exits after printing this many records
    #[arg(short = 'n', long, value_parser = units::parse_count)]
    count: Option<u64>,
    /// Exits when no record has arrived for this long; in a group, the timer starts with the first assignment. Time in which a quota
    /// throttles the command does not count. Without --follow, --group or --share, the exit code is 1 if this cuts the range short
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    idle_exit: Option<Duration>,
    /// Output template with the placeholders {topic}, {partition}, {offset}, {timestamp}, {key}, {value}, {headers}; {value} by
    /// default
    #[arg(long, value_name = "TEXT")]
    format: Option<String>,
    /// Output template in the syntax of kcat's -f; no newline is added: %t topic, %p partition, %o offset, %T timestamp, %k key,
    /// %s or %v value, %h headers (a=1,b=NULL), %K and %S lengths of key and value (-1 for null), %R value length as four bytes
    /// (big-endian), %% a percent sign; \n, \r, \t, \\ and \xNN are escapes
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["format", "key_separator"])]
    kcat_format: Option<String>,
    /// Prints the key and the value, separated by this text; \t is a tab
    #[arg(short, long, value_name = "TEXT", conflicts_with = "format")]
    pub key_separator: Option<String>,
    /// Prints only these comma-separated fields, as JSON lines. Takes the same paths as --filter, such as
    /// key,address.city,timestamp
    #[arg(long, value_name = "PATHS", value_parser = Paths::parse, conflicts_with_all = ["format", "kcat_format", "key_separator"])]
    select: Vec<Paths>,
    /// Prints the fields of --select as CSV with a header row, regardless of --output
    #[arg(long, requires = "select", conflicts_with_all = ["format", "kcat_format", "key_separator"])]
    csv: bool,
    /// Prints only the last committed record of each key, and omits deleted keys. Keys with a schema and JSON keys are compared by their
    /// values. Filters apply to that record
    #[arg(long, conflicts_with_all = NOT_WITH_LATEST)]
    latest: bool,
    /// Makes --latest follow the rules of `table sync --upsert`: Debezium's deletions and truncations remove keys
    #[arg(long, requires = "latest", conflicts_with_all = NOT_WITH_LATEST)]
    changes: bool,
    /// Memory limit for the records that --latest keeps; if they need more, the command fails and prints none
    #[arg(long, value_name = "SIZE", default_value = "512MiB", value_parser = units::parse_bytes, requires = "latest", conflicts_with_all = NOT_WITH_LATEST)]
    latest_memory: usize,
    /// Decodes keys and values to JSON using the schema registry. Data that cannot be decoded is printed as {"base64": ...}, and the exit code is 1
    #[arg(long)]
    decode: bool,
    /// Like --decode, but only for keys or only for values
    #[arg(long, value_name = "PART")]
    decode_only: Option<PartArg>,
    /// Includes records of open and aborted transactions; by default only committed records are read
    #[arg(long)]
    uncommitted: bool,
    /// Reads from replicas in this rack (the brokers' broker.rack), if the brokers have a replica.selector.class; by
    /// default client.rack of --command-config
    #[arg(long, value_name = "NAME", conflicts_with = "share")]
    rack: Option<String>,
    #[command(flatten)]
    schemas: SchemaFileArgs,
    #[command(flatten)]
    filters: FilterArgs,
}

/// How the members of a consumer group get their partitions.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Protocol {
    /// The group leader assigns the partitions
    Classic,
    /// The group coordinator assigns the partitions (KIP-848)
    Consumer,
}

/// Runs the command.
///
/// # Errors
/// A topic or partition that does not exist; errors that keep brokers from answering.
pub async fn run(mut args: ConsumeArgs, session: &mut Session) -> Result<ExitCode> {
    if args.from.zip(args.to).is_some_and(|(from, to)| from.is_after(to)) {
        bail!("--from is after --to, so nothing would be read: swap them");
    }
    if !args.regex && args.topics.iter().any(|topic| Format::kcat_placeholder(topic).is_some()) {
        bail!("a topic name cannot contain %: -f means --follow; use --kcat-format for a kcat format string");
    }
    let format = match (&args.kcat_format, &args.format, &args.key_separator) {
        (Some(format), ..) => Format::parse_kcat(format),
        (None, Some(format), _) => Format::parse_option(&format!("{}\n", arguments::unescape(format))),
        (None, None, Some(separator)) => {
            let plain = arguments::unescape(separator).replace('{', "{{").replace('}', "}}");
            Format::parse(&format!("{{key}}{plain}{{value}}\n"))
        }
        (None, None, None) => Format::parse("{value}\n"),
    }?;
    let mut options = session.client.consumer().isolation(args.isolation());
    if let Some(rack) = &args.rack {
        options = options.rack(rack);
    }
    args.topics = patterns::topics(&session.admin(), args.topics, args.regex).await?;
    let client = session.client.clone();
    let mut printer = RecordPrinter::start(&args, format, session).await?;
    let group = args.share.as_ref().or(args.group.as_ref()).cloned();
    let hint = group.map(|group| tokio::spawn(pending::explain(client.admin(), group, args.topics.clone())));
    let read = if let Some(group) = &args.share {
        share::run(&args, group, options, &client, &mut printer).await
    } else if args.group.is_some() {
        member::run(&args, options, &client, &mut printer).await
    } else {
        partitions::run(&args, options, &client, &mut printer).await
    };
    if let Some(hint) = hint {
        hint.abort();
    }
    let unavailable = printer.unavailable.take();
    // The notes also apply to the records that were printed before an error.
    let ended = printer.end(read.is_ok());
    if args.csv {
        // Lines of JSON would damage the file.
        crate::outcome::take_omissions();
    }
    let is_interrupted = read?;
    ended?;
    if let Some(unavailable) = unavailable {
        bail!(unavailable);
    }
    if is_interrupted && !args.is_endless() {
        return Ok(interrupted("the requested range was not read to its end"));
    }
    Ok(ExitCode::SUCCESS)
}

impl ConsumeArgs {
    fn isolation(&self) -> Isolation {
        if self.uncommitted { Isolation::Uncommitted } else { Isolation::Committed }
    }

    fn times(&self) -> TimeRange {
        TimeRange::of(self.from, self.to)
    }

    fn waits_for_records(&self) -> bool {
        self.follow || self.group.is_some() || self.share.is_some()
    }

    /// Whether only a signal can end it.
    fn is_endless(&self) -> bool {
        self.waits_for_records() && self.count.is_none() && self.idle_exit.is_none()
    }
}
