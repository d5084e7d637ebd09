//! The command line of `ottla dump`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ottla_protocol::ids::Uuid;

/// Arguments of `dump`.
#[derive(Debug, Args)]
pub struct DumpArgs {
    /// The source.
    #[command(subcommand)]
    pub command: DumpCommand,
}

/// Where frames and records come from.
#[derive(Debug, Subcommand)]
pub enum DumpCommand {
    /// Runs a proxy that shows its traffic: clients connect to it instead of the broker
    #[command(
        after_help = "The proxy connects to brokers with the TLS settings of --tls, --ca, --certificate, --command-config or the profile. \
        Clients may connect with or without TLS, and authenticate with SASL themselves.

Examples:
  ottla dump proxy --listen 127.0.0.1:9192 --upstream 127.0.0.1:9092
  kcat -b 127.0.0.1:9192 -L
  ottla dump proxy -b broker-1:9094 --ca ca.pem --listen-certificate proxy.pem"
    )]
    Proxy(ProxyArgs),
    /// Shows files of a data directory: segments, indexes, snapshots, checkpoints, the metadata log
    #[command(
        after_help = "Exit code: 0 if everything was decoded, 1 if something is damaged (it is shown as far as possible).

Examples:
  ottla dump file ottla-data/orders-0/00000000000000000000.log
  ottla dump file --output json ottla-data/__consumer_offsets-7/*.log"
    )]
    File(FileArgs),
    /// Shows the sessions in a packet capture (pcap or pcapng)
    #[command(after_help = "Example:
  tcpdump -i lo -U -w - port 9092 | ottla dump pcap -")]
    Pcap(PcapArgs),
    /// Shows hex from standard input: frames, batches, or any message or record
    #[command(
        after_help = "Accepts plain hex digits, and the output of xxd and hexdump -C. Frames may begin with their length.

Examples:
  echo 001200030000000100046162636400010100 | ottla dump hex
  ottla dump hex --response-to Metadata:9 < reply.txt
  xxd -s 2 value.bin | ottla dump hex --as OffsetCommitValue:3    # skips its version"
    )]
    Hex(HexArgs),
}

/// How frames and records are shown.
#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Shows every field of each frame, instead of one line for a request and its response
    #[arg(long)]
    pub fields: bool,
    /// Shows the bytes of each field in hex; implies --fields
    #[arg(long)]
    pub hex: bool,
    /// Shows passwords, tokens and credentials, which are otherwise masked
    #[arg(long)]
    pub show_secrets: bool,
}

/// Which frames are shown: those that meet all given conditions. If a condition is given several times, one of its
/// values has to match.
#[derive(Clone, Debug, Args)]
pub struct FilterArgs {
    /// Only frames of this API, by name or key
    #[arg(long, value_name = "API")]
    pub api: Vec<String>,
    /// Only frames of this client id
    #[arg(long, value_name = "ID")]
    pub client_id: Vec<String>,
    /// Only frames that name this topic, and their responses
    #[arg(long, value_name = "NAME")]
    pub topic: Vec<String>,
    /// Like --topic, for a topic whose name the session does not show
    #[arg(long, value_name = "ID", value_parser = parse_topic_id)]
    pub topic_id: Vec<Uuid>,
    /// Only frames that name this group, and their responses
    #[arg(long, value_name = "NAME")]
    pub group: Vec<String>,
    /// Only frames of this connection
    #[arg(long, value_name = "NUMBER")]
    pub connection: Vec<u64>,
    /// Only responses with an error, frames that cannot be decoded, and connections that end abnormally; or only responses with this error (name or
    /// code)
    #[arg(long, value_name = "ERROR", num_args = 0..=1, default_missing_value = "any")]
    pub error: Option<String>,
}

fn parse_topic_id(text: &str) -> Result<Uuid, &'static str> {
    Uuid::parse(text.strip_prefix("id:").unwrap_or(text))
        .ok_or("expected the 22 characters that `ottla topic describe` shows")
}

/// Arguments of `dump proxy`.
#[derive(Debug, Args)]
pub struct ProxyArgs {
    /// Address that clients connect to; port 0 selects a free one
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9192")]
    pub listen: String,
    /// Address of the broker; by default the first one of --bootstrap, --command-config or the profile
    #[arg(long, value_name = "HOST:PORT")]
    pub upstream: Option<String>,
    /// Host to advertise to clients in place of the brokers' hosts; by default the address at which they reached the proxy
    #[arg(long, value_name = "HOST")]
    pub advertised_host: Option<String>,
    /// The certificate for clients that use TLS (PEM, PKCS12 or JKS); by default that of --certificate
    #[arg(long, value_name = "FILE")]
    pub listen_certificate: Option<PathBuf>,
    /// The private key of --listen-certificate, if it is not in the same file
    #[arg(long, value_name = "FILE", requires = "listen_certificate")]
    pub listen_key_file: Option<PathBuf>,
    /// Reads that key's password from this file, if it has one; by default from the terminal
    #[arg(long, value_name = "FILE", requires = "listen_certificate")]
    pub listen_key_password_file: Option<PathBuf>,
    /// Accepts only clients with a certificate that a CA in this file has signed
    #[arg(long, value_name = "FILE")]
    pub listen_ca: Option<PathBuf>,
    /// Also records the frames in this file, for `ottla dump file`
    #[arg(long, value_name = "FILE.frames")]
    pub record: Option<PathBuf>,
    /// How frames are shown.
    #[command(flatten)]
    pub show: ShowArgs,
    /// Which frames are shown.
    #[command(flatten)]
    pub filter: FilterArgs,
}

/// Arguments of `dump file`.
#[derive(Debug, Args)]
pub struct FileArgs {
    /// The files; the directory of a partition stands for its segments
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// The file type, if it cannot be inferred from the name: segment, offsets, transactions, share-state, metadata, metadata-snapshot,
    /// index, timeindex, txnindex, snapshot, checkpoint, properties, frames; of a tiered topic: object, manifest, page, topic
    #[arg(long = "as", value_name = "KIND")]
    pub kind: Option<String>,
    /// How they are shown.
    #[command(flatten)]
    pub show: ShowArgs,
    /// Which frames of a recording are shown.
    #[command(flatten)]
    pub filter: FilterArgs,
}

/// Arguments of `dump pcap`.
#[derive(Debug, Args)]
pub struct PcapArgs {
    /// The capture file; - for standard input
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Port of a broker; by default every connection is checked
    #[arg(long, value_name = "PORT")]
    pub port: Vec<u16>,
    /// How frames are shown.
    #[command(flatten)]
    pub show: ShowArgs,
    /// Which frames are shown.
    #[command(flatten)]
    pub filter: FilterArgs,
}

/// Arguments of `dump hex`.
#[derive(Debug, Args)]
pub struct HexArgs {
    /// The input is a response to a request of this API and version, for example Metadata:9. Requests do not need this
    #[arg(long, value_name = "API:VERSION", conflicts_with = "message")]
    pub response_to: Option<String>,
    /// The input is not a frame but record batches (records), or a message or record of this schema and version. Leave
    /// out the first two bytes of keys (their type) and values (their version) in __consumer_offsets,
    /// __transaction_state and __share_group_state
    #[arg(long = "as", value_name = "records|NAME:VERSION")]
    pub message: Option<String>,
    /// How it is shown.
    #[command(flatten)]
    pub show: ShowArgs,
}
