//! Record batches from outside: what Kafka wrote, round trips, what producers must not send, and the fuzzing corpus.

mod corpus;
mod fast_path;
mod fixtures;
mod framing;
mod lookup;
mod produced;
mod retained;
mod rewritten;
mod roundtrip;
mod support;
