//! Real sockets: order, bad input, limits, bodies, stop, client, TLS. And the fuzzing corpus.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test that fails says where, and counts belong to the tests"
)]

mod bad_input;
mod bodies;
mod certificates;
mod client;
mod connection_rejector;
mod corpus;
mod limits;
mod memory;
mod mute;
mod nodes;
mod order;
mod sent_files;
mod stop;
mod support;
mod tls;
mod tls_ends;
