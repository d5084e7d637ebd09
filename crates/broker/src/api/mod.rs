//! A request in, a response out: the table of APIs, their guards and their handlers.
//!
//! # The way of a request
//!
//! 1. `transport::server` reads a frame, and the connection's only task calls `Service::call`
//!    (`ottla_broker_records::api::dispatch`). While earlier replies are pending, the frame is deferred and
//!    nothing more is read, so that requests take effect in their order. The exceptions
//!    (`Service::may_overlap`) are the requests of other brokers, and the rows of `api/table.rs` with
//!    `overlaps`, such as Produce behind Produce. Replies are always sent in the order of the requests.
//! 2. The API's row in `api/table.rs` names its permissions and its handler. Requests that may take long wait
//!    for their client's turn on another thread.
//! 3. `Respond::respond` decodes the request and calls `Authorization::access`. Without an authorizer, and
//!    for super users, nothing more is checked.
//! 4. `Guarded::guard` removes the parts that `cluster::acl::Authorizer` does not allow. The handler gets the
//!    rest, and the refusals are added to its response. Fetch checks permissions when it looks up its
//!    partitions.
//! 5. `Call::note_errors` remembers the response's errors; `api/reasons.rs` says why, and which are normal.
//!
//! # How to add an API
//!
//! 1. Define it in `protocol-spec/messages`, or set `served` there if it is defined already, and run
//!    `make gen`. ApiVersions follows from that.
//! 2. Write one handler in `crates/broker/src/api`. Implement `Guarded` for the request beside it; the
//!    existing guards are in `api/guards`.
//! 3. Add one row to `api/table.rs`: the permissions, how it is audited, whether it takes long, and the way
//!    to the handler. `now` answers immediately, `later` with a future, and `via_group` needs
//!    `__consumer_offsets`, as does `read_group`, for requests that change nothing there.
//!    `forward` needs no handler in the broker: the controller decides. Add `overlaps`
//!    only with a reason. If the request changes something, describe that in
//!    `crates/process/src/audit/requests`.
//! 4. Run `make gen` again, for `docs/reference/permissions.md`.
//! 5. Send it in `crates/broker/src/tests/hardening/rights_matrix/requests.rs` and
//!    `integration-tests/tests/it/versions`, which demand every advertised version.
//! 6. If `fuzz/corpus/request_decoder` lacks a request in its first or its last served version, add one: a
//!    test demands both.

pub(crate) mod cluster;
pub(crate) mod docs;
pub(crate) mod faults;
mod forwarding;
pub(crate) mod groups;
pub(crate) mod guard;
pub(crate) mod guards;
mod pattern;
pub(crate) mod records;
pub(crate) mod respond;
pub(crate) mod security;
pub(crate) mod share_groups;
pub(crate) mod share_state;
pub(crate) mod table;
pub(crate) mod topics;
pub(crate) mod transactions;
