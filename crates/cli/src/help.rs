//! Keeps the help short. `ottla -h` is an overview, and only `ottla --help` lists the options for TLS, authentication and an external
//! schema registry. Parsing, completions and manual pages use the complete definition.

mod overview;
#[cfg(test)]
mod tests;

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory};

use crate::options::{GLOBAL_HEADING, Options};

const POINTER: &str = "`ottla --help` lists the options for TLS, authentication and schema registries,
such as --tls, --user, --command-config and --registry. All commands accept them.";

/// Prints the error or the help that parsing `line` has resulted in, and ends the process.
pub fn exit(error: &clap::Error, line: impl Iterator<Item = impl Into<OsString> + Clone>) -> ! {
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) {
        let line: Vec<OsString> = line.map(Into::into).collect();
        let mut root = with_short_help();
        if !line.iter().any(|word| word == "--help" || word == "help") {
            root = root.override_help(overview::text());
        }
        if let Err(help) = root.try_get_matches_from(line) {
            help.exit()
        }
    }
    error.exit()
}

fn with_short_help() -> Command {
    let root = Options::command();
    let hidden: Vec<Arg> = root
        .get_arguments()
        .filter(|arg| arg.get_help_heading() != Some(GLOBAL_HEADING))
        .map(|arg| arg.clone().hide(true))
        .collect();
    // A subcommand's own definition of a global option replaces the inherited one.
    root.mut_subcommands(|command| with_pointer(command.args(&hidden)))
}

fn with_pointer(command: Command) -> Command {
    let own = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    command.after_help(own + POINTER).mut_subcommands(with_pointer)
}
