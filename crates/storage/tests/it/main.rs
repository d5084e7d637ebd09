//! Tests of logs and journals through their public interface, on crash images and on files of Kafka.
#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

mod committed;
mod compaction;
mod compaction_crash;
mod compaction_run;
mod copied;
mod corpus;
mod crash;
mod crash_run;
mod damage;
mod epochs;
mod fixtures;
mod hostile;
mod journal_crash;
mod journal_run;
mod log;
mod mending;
mod resume;
mod second_crash;
mod spoiled;
mod staged_close;
mod transactions;
