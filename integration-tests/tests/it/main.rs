//! Real broker processes with our own client, our command and raw requests. These tests need nothing but Rust; `tests/clients` has the others.

mod benchmark_ranges;
mod churn;
mod cli;
mod cluster;
mod connections;
mod groups;
mod hostile_clients;
mod hostile_frames;
mod hostile_handshakes;
mod hostile_records;
mod releases;
mod replay_memory;
mod sdk;
mod versions;
