//! Limits of this crate that have no setting. Those with a Kafka setting are in the configuration.

use std::time::Duration;

/// Rules of faults, spent ones included. Each request that one matches sends them all to every broker.
pub const FAULT_RULES_MAX: usize = 100;

/// A topic, group or id in such a rule.
pub const FAULT_NAME_BYTES_MAX: usize = 1024;

/// Longer than any client waits by default.
pub const FAULT_DELAY_MAX: Duration = Duration::from_secs(600);

/// Additions and counts that are recognized when they are sent again.
pub(crate) const FAULT_DECISIONS_MAX: usize = 64;

/// How often a change of the rules begins anew because another broker has newer ones.
pub(crate) const FAULT_CONFLICTS_MAX: usize = 16;

/// How long a change of the rules waits for a broker that hangs. Below `PEER_ANSWER_MAX`.
pub(crate) const FAULT_COPY_WAIT_MAX: Duration = Duration::from_secs(4);

/// How long a client may take to log in after connecting, where a login is required. Then its connection is closed.
pub(crate) const LOGIN_MAX: Duration = Duration::from_secs(30);

/// Least time between two requests for an identity provider's keys that tokens with unknown key ids cause.
pub(crate) const JWKS_PAUSE_MIN: Duration = Duration::from_secs(2);

/// How long a login waits for such a request. Then its connection is closed, and the client tries again.
pub(crate) const JWKS_WAIT_MAX: Duration = Duration::from_secs(4);

/// Least lifetime of a login with a token that is about to expire, or is only accepted for the clock skew. To clients 0 means forever, and
/// they may not renew a login within a second.
pub(crate) const TOKEN_SESSION_MIN: Duration = Duration::from_secs(2);

/// Longest lifetime of a login with a token. Clients convert it to nanoseconds.
pub(crate) const TOKEN_SESSION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// How often a keytab is checked for changes. A ticket for an unknown key causes a check at once.
pub(crate) const KEYTAB_PERIOD: Duration = Duration::from_secs(5);

/// The minimum time between two reads of a keytab.
pub(crate) const KEYTAB_PAUSE_MIN: Duration = Duration::from_millis(100);

/// How long a client waits for such a read. Then its connection is closed, and it tries again.
pub(crate) const KEYTAB_WAIT_MAX: Duration = Duration::from_secs(2);

/// How long the broker's start, or a request that enables GSSAPI, waits for the keytab and `krb5.conf`.
pub(crate) const KEYTAB_CHECK_MAX: Duration = Duration::from_secs(10);

/// The size of each of these files.
pub(crate) const KERBEROS_FILE_BYTES_MAX: u64 = 4 << 20;

/// How deeply the includes of `krb5.conf` may be nested.
pub(crate) const KRB5_INCLUDE_DEPTH_MAX: usize = 5;

/// Kerberos authenticators in the replay cache.
pub(crate) const AUTHENTICATORS_MAX: usize = 100_000;

/// Interval between attempts to open a listener that was added at run time, while its port is in use or its host is unknown.
pub(crate) const LISTEN_RETRY_PAUSE: Duration = Duration::from_secs(30);

/// How long a request that changes listeners waits until the metadata has the broker's new addresses. The request may have come through a
/// listener that is being closed: then `DRAIN_MAX` is left for the response.
pub(crate) const LISTENERS_TOLD_MAX: Duration = Duration::from_secs(3);

/// How long a broker tries to read `_schemas` up to its end for a request.
pub(crate) const REGISTRY_CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// How long a schema that was found by its id waits for the news that it is deleted.
pub(crate) const REGISTRY_CONFIRM_MAX: Duration = Duration::from_millis(250);

/// How long the leader of `_schemas` works on one write. Below `PEER_ANSWER_MAX`.
pub(crate) const REGISTRY_WRITE_MAX: Duration = Duration::from_secs(7);

/// How long a write looks for a leader that takes it: longer than an election, and shorter than clients wait.
pub(crate) const REGISTRY_RETRIES_MAX: Duration = Duration::from_secs(15);

/// How long a new leader of `_schemas` waits for the ids that a broker has seen, before it asks again.
pub(crate) const REGISTRY_IDS_WAIT_MAX: Duration = Duration::from_secs(2);

/// The same for a fenced broker, which has most likely ended, and is asked again only when it is back.
pub(crate) const REGISTRY_FENCED_IDS_WAIT_MAX: Duration = Duration::from_millis(500);

/// Contexts whose lost ids are reserved in one batch.
pub(crate) const REGISTRY_RESERVATIONS_MAX: usize = 500;

/// The pause between two attempts to read or write `_schemas`.
pub(crate) const REGISTRY_PAUSE: Duration = Duration::from_millis(25);

/// How often a broker that uses the registry looks for new records unasked.
pub(crate) const REGISTRY_FOLLOW_PERIOD: Duration = Duration::from_millis(500);

/// How much of `_schemas` is read at once.
pub(crate) const REGISTRY_FETCH_BYTES: usize = 1 << 20;

/// The registry's connections may use one in this many of the process's file descriptors. Beyond that, the oldest makes room.
pub(crate) const REGISTRY_CONNECTIONS_SHARE: usize = 8;

/// See [`REGISTRY_CONNECTIONS_SHARE`].
pub(crate) const REGISTRY_CONNECTIONS_MAX: usize = 10_000;

/// A connection to the registry without a complete request for this long is closed.
pub(crate) const REGISTRY_IDLE_MAX: Duration = Duration::from_secs(600);

/// How long the registry waits for the body of a request.
pub(crate) const REGISTRY_RECEIVE_MAX: Duration = Duration::from_secs(30);

/// The head of a request to the registry, with its token. Bodies up to this size are not counted in `REGISTRY_BODIES_BYTES_MAX`.
pub(crate) const REGISTRY_HEAD_BYTES_MAX: usize = 64 << 10;

/// How long a password that was right need not be hashed again.
pub(crate) const PROVEN_PASSWORD_MEMORY: Duration = Duration::from_secs(300);

/// Most passwords that are remembered so.
pub(crate) const PROVEN_PASSWORDS_MAX: usize = 10_000;
