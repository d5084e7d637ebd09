//! Command-line arguments that all processes share.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::config::quorum;

/// The sources of settings that the command line names.
#[derive(Clone, Debug, Default, Args)]
pub struct ConfigArgs {
    /// The configuration file, in the syntax of Kafka's server.properties
    #[arg(value_name = "FILE", conflicts_with = "config")]
    pub file: Option<PathBuf>,
    /// The configuration file (the same as FILE)
    #[arg(long, value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    /// Sets a configuration key; may be repeated, and the last value of a key counts
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub overrides: Vec<String>,
    /// The coordinators that found a new cluster, as for kafka-storage format (sets controller.quorum.voters; directory ids are ignored)
    #[arg(long, value_name = "ID@HOST:PORT[:DIRECTORY],...", value_parser = quorum::initial_voters)]
    pub initial_controllers: Option<String>,
    /// Writes the log as one JSON object per line (the same as --override ottla.log.format=json)
    #[arg(long, global = true)]
    pub log_json: bool,
}

impl ConfigArgs {
    /// The file, by whichever of the two ways it was named.
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        self.config.as_deref().or(self.file.as_deref())
    }

    /// Adds the overrides that follow a subcommand.
    #[must_use]
    pub fn with<A: Args>(&self, subcommand: &SubcommandArgs<A>) -> Self {
        let overrides = self.overrides.iter().chain(&subcommand.overrides).cloned().collect();
        Self { overrides, ..self.clone() }
    }
}

/// Arguments after a subcommand. `--override` is repeated here instead of being global: of a global option, the values before the
/// subcommand would be lost.
#[derive(Clone, Debug, Args)]
pub struct SubcommandArgs<A: Args> {
    /// Arguments of the subcommand.
    #[command(flatten)]
    pub args: A,
    /// Sets a configuration key; may be repeated, and the last value of a key counts
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub overrides: Vec<String>,
}

/// Arguments of `health`.
#[derive(Clone, Debug, Args)]
pub struct HealthArgs {
    /// Address of the process's HTTP listener; by default ottla.http.listener of the configuration
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<String>,
    /// Only checks whether the process is alive (/healthz), not whether it is ready (/readyz)
    #[arg(long)]
    pub live: bool,
    /// Checks whether another process of the cluster can be stopped now: this one has to be ready and in sync with the others (/in-sync)
    #[arg(long, conflicts_with = "live")]
    pub in_sync: bool,
    /// How long to wait for the response, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 2000)]
    pub timeout_ms: u64,
}
