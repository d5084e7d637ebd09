//! Limits for untrusted input: no count, length or compressed data can use more memory than this.

/// Maximum size of a frame. After a longer one, the rest of its connection is not decoded.
pub const FRAME_BYTES_MAX: usize = 256 << 20;
/// Maximum number of fields in a message. Each takes about 100 bytes of memory.
pub const NODES_MAX: usize = 1 << 20;
/// Maximum depth of messages in fields of other messages, such as an envelope in an envelope.
pub const NESTING_MAX: usize = 4;
/// Maximum total size of the decompressed record batches of one frame.
pub const DECOMPRESSED_BYTES_MAX: u64 = 128 << 20;
/// Maximum size of a batch in a file.
pub const BATCH_BYTES_MAX: usize = 256 << 20;
/// Maximum size of a tiered object, which may be one batch and its footer.
pub const OBJECT_BYTES_MAX: u64 = BATCH_BYTES_MAX as u64 + SMALL_FILE_BYTES_MAX;
/// Maximum number of bytes shown of data that could not be decoded.
pub const REST_BYTES_MAX: usize = 4 << 10;
/// Maximum number of requests per connection that wait for a response; the oldest are dropped.
pub const OPEN_REQUESTS_MAX: usize = 100_000;
/// Maximum number of connections to track; the one that has been inactive for longest is dropped.
pub const CONNECTIONS_MAX: usize = 20_000;
/// Maximum number of topic ids whose names are stored.
pub const TOPIC_NAMES_MAX: usize = 200_000;
/// Maximum number of partitions of a fetch session that are stored.
pub const SESSION_PARTITIONS_MAX: usize = 100_000;
/// Maximum number of distinct reasons that are reported for frames to which a filter cannot be applied.
pub const DOUBTS_MAX: usize = 20;
/// Maximum size of segments received out of order, per direction of a captured connection. Beyond that, the missing
/// bytes are skipped.
pub const EARLY_BYTES_MAX: usize = 4 << 20;
/// Maximum number of these segments.
pub const EARLY_SEGMENTS_MAX: usize = 8 << 10;
/// Maximum size of a packet in a capture.
pub const PACKET_BYTES_MAX: usize = 1 << 20;
/// Maximum size of standard input, as text.
pub const HEX_TEXT_BYTES_MAX: usize = 1 << 30;
/// Maximum size of files that are read completely.
pub const SMALL_FILE_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of concurrent connections to a proxy.
pub const PROXY_CONNECTIONS_MAX: usize = 10_000;
/// Maximum number of brokers that a proxy listens for.
pub const PROXY_ROUTES_MAX: usize = 1_000;
/// Maximum size of the frames that a proxy has forwarded but not shown; beyond that, clients have to wait.
pub const PROXY_QUEUE_BYTES_MAX: usize = 256 << 20;
/// Maximum number of these frames.
pub const PROXY_QUEUE_FRAMES_MAX: usize = 65_536;
/// Maximum size of the records that are read from one journal. A broker keeps its journal well below that.
pub const JOURNALED_BYTES_MAX: u64 = 1 << 30;
