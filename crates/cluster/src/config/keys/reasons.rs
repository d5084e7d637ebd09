//! The reasons why keys of Kafka's are not used, for the documentation.

use super::super::Status;
use super::super::Status::NotUsed;

pub(super) const BUILT_IN_VALIDATOR: Status = NotUsed(
    "Ottla cannot load Java classes; a listener with OAUTHBEARER accepts the name of Kafka's own for signed tokens, and refuses others",
);
pub(super) const BY_VERSIONS: Status = NotUsed("ssl.enabled.protocols determines the TLS versions");
pub(super) const JAVA: Status = NotUsed("Ottla cannot load Java classes");
pub(super) const KERBEROS: Status = NotUsed("brokers only verify Kerberos tickets, and never obtain any");
pub(super) const METADATA_LOG: Status =
    NotUsed("the metadata log has its own limits: from time to time a snapshot replaces old entries");
pub(super) const METRICS: Status = NotUsed("metrics are served over HTTP, see ottla.http.listener");
pub(super) const NEW_CERTIFICATES: Status =
    NotUsed("a new certificate may always have other names than the old one");
pub(super) const NO_BUFFERS: Status =
    NotUsed("buffers are not reused: each write of group records allocates one of the right size");
pub(super) const NO_EARLY_START: Status =
    NotUsed("all listeners are opened at the start, and serve clients as soon as the broker does");
pub(super) const NO_IDLE_ENTRIES: Status =
    NotUsed("nothing is written to the metadata log while nothing changes");
pub(super) const NO_LINGER: Status =
    NotUsed("group records are written without delay, and many writes share one fdatasync");
pub(super) const NO_OFFLOAD: Status =
    NotUsed("a target assignment is computed during the heartbeat that needs it");
pub(super) const NO_PREALLOCATION: Status =
    NotUsed("files grow as they are written, large ones by a MiB at a time");
pub(super) const NO_PURGATORY: Status =
    NotUsed("waiting requests are removed as soon as they are answered, so there is nothing to purge");
pub(super) const NO_QUEUE: Status =
    NotUsed("requests are not queued between threads; queued.max.request.bytes limits their memory");
pub(super) const NO_THREADS: Status = NotUsed("work runs on one thread per core, there are no such pools");
pub(super) const NO_TIER_PLUGIN: Status = NotUsed("tiered storage needs no plugin: see ottla.remote.storage");
pub(super) const NO_TIER_TOPIC: Status =
    NotUsed("the controller and the bucket itself record what is uploaded");
pub(super) const NO_WARMUP: Status = NotUsed("the task assignor `sticky` assigns no warm-up tasks");
pub(super) const NO_WINDOWS: Status =
    NotUsed("throttles keep an even pace, and do not average over windows of samples");
pub(super) const NO_SCOPES: Status =
    NotUsed("rights come from access control entries, not from the scope of a token");
pub(super) const OAUTH_CLIENT: Status =
    NotUsed("nodes log in at each other by PLAIN, and never request a token");
pub(super) const ONE_TASK_ASSIGNOR: Status = NotUsed("`sticky` is the only task assignor");
pub(super) const OWN_DEADLINE: Status = NotUsed(
    "nothing is scanned at intervals: each transaction and each transactional id has its own deadline",
);
pub(super) const OWN_PAUSES: Status =
    NotUsed("a leader has its own pauses for asking the transaction coordinator again");
pub(super) const PATIENT: Status =
    NotUsed("a broker waits for the coordinators without a time limit, and logs that it waits");
pub(super) const RAFT: Status = NotUsed("the metadata quorum uses Raft, with its own intervals and sizes");
pub(super) const TOKENS: Status = NotUsed("delegation tokens are not supported");
