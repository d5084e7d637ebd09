//! Real broker processes with third-party clients and tools, one module per subject. `.config/nextest.toml` assigns the modules to tiers.

mod backup;
#[path = "../../../crates/transport/tests/it/certificates.rs"]
#[allow(
    dead_code,
    clippy::unwrap_used,
    reason = "shared with the tests of the transport, which need more of it"
)]
mod certificates;
mod cli;
mod client_quirks;
mod cluster;
#[cfg(feature = "libraries")]
#[allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
mod codec_oracle;
mod compaction;
mod console;
#[cfg(feature = "containers")]
mod containers;
mod directories;
mod groups;
mod images;
mod kafka_tools;
mod kerberos;
#[allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
mod key_stores;
mod listeners;
mod logins;
mod metrics;
mod migrate;
mod proxy;
mod python_clients;
mod rd;
mod rdkafka_roundtrip;
mod relay;
mod released;
mod restart;
mod rights;
mod schemas;
mod sdk;
mod secrets;
mod share_groups;
mod sign_on;
mod tiering;
#[allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
mod tls;
mod tokens;
mod upgrade;
