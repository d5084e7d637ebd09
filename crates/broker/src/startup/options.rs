//! The command line of the broker.

use clap::{Parser, Subcommand};
use ottla_coordinator::recover_quorum::RecoverQuorumArgs;
use ottla_process::manual::ManualCommand;
use ottla_process::options::{ConfigArgs, HealthArgs, SubcommandArgs};

use crate::startup::mending::{CheckArgs, MendArgs};

const ABOUT: &str = "A commit log that speaks the Apache Kafka protocol.";

const LONG_ABOUT: &str = "A commit log that speaks the Apache Kafka protocol: Kafka clients can use it without changes.

Without arguments, it stores its data in ./ottla-data and listens on 127.0.0.1:9092. Data directories need not be formatted \
before the first start. With process.roles=controller it runs as ottla-coordinator does.";

const AFTER_HELP: &str = "Settings have Kafka's names. Later sources take precedence:
  1. the configuration file (server.properties)
  2. environment variables: KAFKA_LOG_DIRS is log.dirs (_ stands for a dot, __ for _, ___ for -)
  3. --override KEY=VALUE; if a key is repeated, its last value counts

Examples:
  ottla-broker
  ottla-broker server.properties --override log.dirs=/var/lib/ottla
  ottla-broker --override listeners=PLAINTEXT://0.0.0.0:9092 \\
               --override advertised.listeners=PLAINTEXT://db1:9092
  ottla-broker health
  ottla-broker server.properties check

The HTTP listener (ottla.http.listener, http://127.0.0.1:9095 by default) serves /healthz, /readyz, /in-sync and /metrics. \
The environment variable RUST_LOG sets the log level, for example RUST_LOG=debug.";

/// The command line of `ottla-broker`.
#[derive(Debug, Parser)]
#[command(name = "ottla-broker", version, about = ABOUT, long_about = LONG_ABOUT, after_long_help = AFTER_HELP)]
#[command(args_conflicts_with_subcommands = false, subcommand_negates_reqs = true)]
pub(crate) struct Options {
    /// What to do instead of serving.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Where the settings come from.
    #[command(flatten)]
    pub sources: ConfigArgs,
}

/// What to do instead of serving.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Checks whether the broker on this machine is ready: exit code 0 if it is, 1 if not (for containers without a shell)
    Health(SubcommandArgs<HealthArgs>),
    /// Checks the logs on this machine's disks for damage, also while the broker runs; exit code 1 if there is any
    Check(SubcommandArgs<CheckArgs>),
    /// Removes the damaged parts of logs that have no other in-sync replica; the broker must be stopped
    Mend(SubcommandArgs<MendArgs>),
    /// Makes this node the only voter of the metadata quorum after most voters were lost permanently; all coordinators have to be stopped
    RecoverQuorum(SubcommandArgs<RecoverQuorumArgs>),
    /// `completions` and `man`.
    #[command(flatten)]
    Manual(ManualCommand),
    /// Writes the reference of all settings in Markdown
    #[command(hide = true)]
    PrintConfigDocs,
    /// Writes the reference of all metrics in Markdown
    #[command(hide = true)]
    PrintMetricsDocs,
    /// Writes the reference of the permissions that each API requires in Markdown
    #[command(hide = true)]
    PrintPermissionsDocs,
    /// Runs a node for the crate `ottla-test`, which controls it through standard input and output
    #[command(hide = true)]
    TestNode,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_before_and_behind_a_subcommand_count() {
        let line = "ottla-broker --override log.dirs=/a mend t-0 --override node.id=2 --config c";
        let options = Options::parse_from(line.split(' '));
        let Some(Command::Mend(mend)) = &options.command else { panic!("{options:?}") };
        assert_eq!(mend.args.partitions, ["t-0"]);
        let sources = options.sources.with(mend);
        assert_eq!(sources.overrides, ["log.dirs=/a", "node.id=2"]);
        assert_eq!(sources.file(), Some(std::path::Path::new("c")));
    }

    #[test]
    fn the_help_fits_a_terminal() {
        // clap wraps lines at this width, which would break longer ones a second time.
        for line in AFTER_HELP.lines().chain(LONG_ABOUT.lines()).filter(|line| line.starts_with(' ')) {
            assert!(line.len() <= 98, "{line}");
        }
        let hard_breaks = LONG_ABOUT.lines().chain(AFTER_HELP.lines().filter(|line| !line.starts_with(' ')));
        assert!(hard_breaks.filter(|line| !line.is_empty()).all(|line| line.ends_with(['.', ':'])));
    }
}
