//! Real broker processes with our own client, our command and raw requests. These tests need nothing but Rust; `tests/clients` has the others.

mod benchmark_pairs;
#[path = "../../../crates/transport/tests/it/certificates.rs"]
#[allow(
    dead_code,
    clippy::unwrap_used,
    reason = "shared with the tests of the transport, which need more of it"
)]
mod certificates;
mod churn;
mod cli;
mod cluster;
mod connections;
mod groups;
mod hostile_clients;
mod hostile_frames;
mod hostile_handshakes;
mod hostile_records;
mod https;
mod migration;
mod releases;
mod replay_memory;
mod sdk;
mod versions;
