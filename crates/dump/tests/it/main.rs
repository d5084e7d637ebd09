//! The dump tool from outside: recorded sessions, Kafka's files, captures, hostile input, a proxy between sockets.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on ends")]
#![allow(clippy::print_stdout, reason = "counts belong to the tests")]

mod captures;
mod exchanges;
mod files;
mod golden;
mod groups;
mod hostile;
mod journal;
mod proxy;
mod proxy_tls;
mod secrets;
mod sessions;
mod support;
mod tables;
mod texts;
mod tiered;
mod transactions;

#[path = "../../../transport/tests/it/certificates.rs"]
#[allow(dead_code, reason = "the transport's tests use more of it")]
mod certificates;
#[path = "../../../protocol/tests/it/codec/filler.rs"]
#[allow(dead_code, reason = "the codec's tests use more of it")]
mod filler;
#[path = "../../../../fuzz/bodies/tiered_file.rs"]
mod fuzz_body;
#[path = "../../../../fuzz/replay.rs"]
mod replay;
