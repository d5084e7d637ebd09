//! A Kafka-compatible broker, or a cluster of three, inside a Rust test. Any Kafka client can connect to it. Linux only.
//!
//! ```
//! let broker = ottla_test::Broker::start()?;
//! std::net::TcpStream::connect(broker.address())?; // what a client takes as `bootstrap.servers`
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Each [`Broker`] and [`Cluster`] has free ports on 127.0.0.1, a temporary directory, and threads of its own. Dropping it stops the
//! threads and removes the directory. All calls block, and work in `#[test]` as in any kind of `#[tokio::test]`.
//!
//! The process is left as it is: no signal handler, panic hook or logger is installed, no limit is changed, and `KAFKA_*` variables are not
//! read. To see the brokers' log, install a global subscriber of `tracing`.
//!
//! # An installed broker
//!
//! The default feature `embedded` compiles the broker into the test. With `default-features = false`, each node is a child process instead,
//! which runs the program `ottla-broker` from `PATH`. The variable `OTTLA_TEST_BROKER` names another program, and selects child processes
//! with either choice of features. Calls, settings and the log work in the same way. A child ends when the test's process does, even if that is
//! killed.
//!
//! # Faults
//!
//! ```
//! use ottla_test::{Broker, ErrorCode, Fault};
//!
//! let broker = Broker::start()?;
//! let fault = broker.fault(Fault::error(ErrorCode::NotEnoughReplicas).api("produce").times(2))?;
//! // The code under test runs here.
//! assert_eq!(fault.hits()?, 0);
//! # Ok::<(), ottla_test::Error>(())
//! ```
//!
//! # Settings
//!
//! Settings have Kafka's names. Unlike in the program `ottla-broker`, an unknown one is an error, faults are on, groups rebalance without delay,
//! and each internal topic has one partition. Those that say who and where a node is (`node.id`, `listeners`, `log.dirs` and the like)
//! cannot be set.
#![warn(missing_docs, unreachable_pub)]

mod broker;
mod child;
mod cluster;
#[cfg(feature = "embedded")]
mod embedded;
mod error;
mod faults;
mod node;
mod running;

pub use broker::Broker;
pub use cluster::Cluster;
pub use error::Error;
pub use faults::FaultGuard;
pub use ottla_client_sdk::{ErrorCode, Fault};
