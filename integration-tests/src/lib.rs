//! Support code of the integration tests: real broker processes on their own ports, external clients, a raw connection
//! for requests that no well-behaved client sends, and an independent encoder of record batches. Everything here panics
//! on failure, since only tests use it.

pub mod azurite;
pub mod batch;
pub mod bench;
pub mod broker;
pub mod cli;
pub mod clients;
pub mod cluster;
pub mod cluster_data;
pub mod floods;
pub mod group_members;
pub mod groups;
pub mod healthy;
pub mod http;
pub mod identity_provider;
pub mod kafka;
pub mod memory_bucket;
pub mod process;
pub mod program;
pub mod random;
pub mod reference_data;
pub mod release_data;
pub mod requests;
pub mod s3;
pub mod sdk;
pub mod unauthenticated;
pub mod wait;
pub mod wire;

pub use broker::{Broker, BrokerOptions};
pub use cluster::{Cluster, Node};
pub use healthy::HealthyClient;
pub use wait::{repeat_until, wait_until};

/// Directory for the data of brokers and benchmarks. It is on the disk of the build: a temporary directory may be in
/// memory, where durability cannot be tested.
#[must_use]
pub fn work_directory() -> std::path::PathBuf {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/work");
    std::fs::create_dir_all(&path).expect("the build directory can be written");
    path
}
