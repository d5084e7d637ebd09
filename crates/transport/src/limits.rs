//! The limits of this crate: the defaults of what a user can configure in `ServerOptions`, and limits that cannot be configured.

use std::time::Duration;

/// Bytes of a frame's length prefix.
pub const LENGTH_PREFIX_BYTES: usize = 4;

/// `socket.request.max.bytes`: Kafka's default of 100 MiB.
pub const REQUEST_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Requests of one connection whose reply has not been written yet. At this many, the connection is not read. Requests that wait
/// for a commit do not count.
pub const IN_FLIGHT_REQUESTS_MAX: usize = 100;

/// Like [`IN_FLIGHT_REQUESTS_MAX`], with requests that wait for a commit. librdkafka sends one request per partition, and does not
/// wait for replies: with acks=all, the more of them wait, the more batches of a partition are synced together.
pub const IN_FLIGHT_ACKNOWLEDGEMENTS_MAX: usize = 500;

/// A client that has pipelined a request is expected to do so again during this many further requests.
pub const PIPELINING_REMEMBERED_REQUESTS: usize = 64;

/// `socket.listen.backlog.size`. Kafka's default of 50 overflows when some hundred clients reconnect at the same time, and each one
/// beyond it waits a second before it tries again.
pub const LISTEN_BACKLOG: i32 = 1024;

/// `connections.max.idle.ms`: Kafka's default.
pub const IDLE_MS_MAX: u64 = 600_000;

/// A frame up to this size gets its whole buffer when it begins. The buffer of a longer one starts with this much, and grows as
/// bytes arrive.
pub const FRAME_BYTES_AT_ONCE_MAX: usize = 1024 * 1024;

/// Unused room in the buffers of one client's unfinished frames. At this much, the client's next frame begins with a small buffer
/// that grows as bytes arrive. Otherwise clients that announce much and send little would take gigabytes, since buffers of reused
/// memory are filled with zeros.
pub const RESERVED_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Unused room in the buffers of all clients' unfinished frames. At this much, each new frame begins with a small buffer. It is
/// more than [`RESERVED_BYTES_MAX`], so that one client alone hardly slows others down.
pub const RESERVED_TOGETHER_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// Size of a connection's look-ahead buffer. Frames that fit are read many at a time, and copied out.
pub const LOOK_AHEAD_BYTES: usize = 8 * 1024;

/// How far a read for a large frame reaches past its end, to get the next frame's length by the same system call.
pub const FRAME_TAIL_BYTES: usize = 1024;

/// After a large frame of up to this size, the next one is expected to have the same size: its length and its content are read by
/// one system call.
pub const FRAME_BYTES_EXPECTED_MAX: usize = 64 * 1024;

/// Replies are assembled, and written to the socket, in pieces of at most this size.
pub const REPLY_CHUNK_BYTES_MAX: usize = 256 * 1024;

/// A file range of at least this size is sent with sendfile; a shorter one is copied into the reply chunk.
pub const SENT_FILE_BYTES_MIN: usize = 32 * 1024;

/// Bytes of a file that one call of sendfile sends at most.
pub const SENT_FILE_BYTES_MAX: usize = 256 * 1024;

/// Before sendfile, one byte in each stretch of this size is checked for being in the page cache, so that the call does not wait for the
/// disk.
pub const PROBED_BYTES: usize = 128 * 1024;

/// Chunk size for a client that did not take a chunk in time. It doubles with each chunk that the client takes.
pub const REPLY_CHUNK_BYTES_MIN: usize = 4 * 1024;

/// How long a chunk larger than [`REPLY_CHUNK_BYTES_MIN`] is kept for a client that does not take it. Then its memory is released,
/// and file contents in it are read again later.
pub const CHUNK_KEPT_MAX: Duration = Duration::from_secs(1);

/// Total size of the chunks that are kept for clients that do not take them. Beyond this, no further one is kept.
pub const CHUNKS_KEPT_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// If a chunk has less room left than this, no body is begun in it that does not fit.
pub const REPLY_CHUNK_ROOM_BYTES_MIN: usize = 16 * 1024;

/// Ready replies that are collected, to be sent by one system call, while the connection has further requests to read.
pub const REPLIES_COMBINED_MAX: usize = 32;

/// Bytes of ready replies that are collected, or wait for an earlier reply, while the connection has further requests to read. File
/// contents do not count, since they are read when they are sent. A client that requests much and reads nothing costs this and one
/// more reply.
pub const REPLY_BYTES_COMBINED_MAX: usize = 16 * 1024;

/// Bytes of requests that are handled before the ready replies are sent.
pub const REQUEST_BYTES_PER_REPLY_WRITE: usize = 256 * 1024;

/// After this many bytes, the other connections of the thread get their turn. These are bytes of handled requests, bytes read of
/// one request, or bytes moved to a larger buffer.
pub const REQUEST_BYTES_PER_TURN: usize = 1024 * 1024;

/// A turn ends early if its requests take this long: a client that sends without a pause must not delay others.
pub const TURN_MAX: Duration = Duration::from_micros(100);

/// A connection that sends without a pause yields its processor to other threads after each turn. But if no other connection has
/// had a request for [`OTHERS_ACTIVE_MAX`], it yields only once in this time: what runs meanwhile evicts the requests from the
/// processor's cache, which costs a sixth of what producing does.
pub const YIELD_PAUSE: Duration = Duration::from_millis(1);

/// Other connections count as active for this long after a request of any of them; see [`YIELD_PAUSE`].
pub const OTHERS_ACTIVE_MAX: Duration = Duration::from_millis(100);

/// Bytes of unused buffers that a server may keep for later frames or chunks, whatever the size of the machine.
pub const POOL_BYTES_MIN: usize = 32 * 1024 * 1024;

/// A server with many worker threads may keep this much for each, up to half of `queued.max.request.bytes`.
pub const POOL_BYTES_PER_WORKER: usize = 8 * 1024 * 1024;

/// Larger buffers are not kept for later frames or chunks.
pub const POOLED_BUFFER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Unused buffers are freed if none was needed for this time.
pub const POOL_IDLE_MAX: Duration = Duration::from_secs(10);

/// While `queued.max.request.bytes` is used up, one connection at a time may complete its frame, within this time.
pub const OVERDRAFT_MAX: Duration = Duration::from_secs(30);

/// Memory for unfinished requests of all clients that have yet to log in.
pub const UNAUTHENTICATED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// How much of a frame is read when there is no memory for it, to find out whether the client has sent more.
pub const UNADMITTED_READ_BYTES: usize = 1024;

/// Connections that are woken together when there is memory again. Each one that finds some wakes as many more, so that a crowd
/// does not wake up for what one of them takes.
pub const WOKEN_MAX: usize = 100;

/// While memory is short, a connection that holds some and has made no progress for this long is closed; see [`STALLED_PART`].
pub const STALLED_MAX: Duration = Duration::from_secs(2);

/// Progress means to transfer at least the bytes that the connection holds divided by this, and at least [`STALLED_BYTES_MIN`].
/// Otherwise a byte from time to time would be enough to hold memory forever.
pub const STALLED_PART: u64 = 64;

/// A connection that holds less than this is not closed, however short memory is: the reply to a fetch may stay unread while its
/// consumer works.
pub const STALLED_BYTES_MIN: u64 = 16 * 1024;

/// Errors that may come in floods (refused connections, failed accepts) are logged once in this time.
pub const LOG_PAUSE: Duration = Duration::from_secs(5);

/// If a server is full, a connection whose login or TLS handshake is not complete after this time is closed in favour of a new one.
pub const LOGIN_PLACE_MIN: Duration = Duration::from_secs(1);

/// If a server is full and one client has more than half of its places, connections of other clients are admitted beyond the limit. This is
/// allowed while the connections that have yet to log in, or to complete a handshake, are at most the places divided by this.
pub const UNAUTHENTICATED_PLACES_PART: usize = 16;

/// How long a TLS handshake may take.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// TLS handshakes in progress on a server's listeners for clients. Beyond this, a new one replaces an old one. Handshakes between
/// brokers count separately.
pub const HANDSHAKES_MAX: usize = 1000;

/// How long a handshake that has begun cannot be replaced, however many wait. A client that connects together with many others may
/// need that long.
pub const HANDSHAKE_PLACE_MIN: Duration = Duration::from_millis(500);

/// What a client may send until its TLS handshake, and its login if one is required, are complete: a long chain of certificates,
/// and a record of 16 KiB, which may follow it directly.
pub const HANDSHAKE_BYTES_MAX: usize = 32 * 1024;

/// What a client may send until its TLS handshake and its login are complete, if a login is required and no certificate.
pub const LOGIN_BYTES_MAX: usize = 12 * 1024;

/// What TLS may buffer of replies that the client does not take: one record. With more, several records would be sent by one system
/// call, but many clients that read nothing would each cost that much.
pub const TLS_UNREAD_BYTES_MAX: usize = 16 * 1024;

/// How long a client whose TLS handshake failed has to read the reason.
pub const ALERT_LINGER_MAX: Duration = Duration::from_secs(1);

/// Bytes that are read and discarded from a client whose TLS handshake failed, while it can read the reason.
pub const ALERT_LINGER_BYTES_MAX: u64 = 64 * 1024;

/// Minimum time between two checks of the files with keys and certificates.
pub const CERTIFICATES_PAUSE: Duration = Duration::from_secs(1);

/// How often a warning about unusable files with keys and certificates is repeated.
pub const CERTIFICATES_NOTICE_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// Maximum size of a file with keys or certificates. All authorities of a system take a quarter of it.
pub const STORE_BYTES_MAX: u64 = 1024 * 1024;

/// Memory for decrypting a key that is protected by scrypt. OpenSSL makes none that needs more than half of it.
pub const SCRYPT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Rounds for decrypting a key that is protected by PBKDF2, which take half a second or more. The library for PKCS12 has the same limit.
pub const PBKDF2_ROUNDS_MAX: u32 = 1_000_000;

/// Log lines per [`LOG_PAUSE`] about connections that ended because of an error of the client.
pub const ENDED_LINES_MAX: u32 = 50;

/// Pause after a failed accept, for example for lack of file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum time between two checks for idle connections.
pub const SWEEP_PAUSE_MAX: Duration = Duration::from_secs(1);

/// How often a connection that is muted, or has a deferred request, checks whether its client has gone.
pub const HANG_UP_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// A client's limit for a response. The response to a fetch may be somewhat larger than the size that was requested.
pub const RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// A frame that a client receives gets up to this much address space when it begins. The buffer of a longer one grows as bytes arrive.
pub const FRAME_RESERVE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// How long a connection to another node waits for the name server before it tries the last known address. Also the pause between
/// lookups during that attempt.
pub const LOOKUP_PATIENCE: Duration = Duration::from_millis(250);

/// A lookup that has not ended after this time is repeated.
pub const LOOKUP_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Concurrent lookups of one node's host name, each of which has a thread.
pub const HOST_LOOKUPS_MAX: usize = 4;

/// How often the host name of another node is resolved if no connection needs it.
pub const HOST_REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Like [`HOST_REFRESH_INTERVAL`], for a name that has never resolved.
pub const UNKNOWN_HOST_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Host names of other nodes whose addresses are remembered. The one that was unused for longest is forgotten first.
pub const REMEMBERED_HOSTS_MAX: usize = 4096;

/// Addresses that are remembered from one lookup.
pub const HOST_ADDRESSES_MAX: usize = 16;

/// Most bytes of an identity provider's keys, or of its response with a token.
pub const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;

/// How long to wait for the connection to an identity provider, and how much longer for its response.
pub const PROVIDER_WAIT_MAX: Duration = Duration::from_secs(10);

/// Redirects that a request without secrets follows.
pub const REDIRECTS_MAX: u32 = 3;
