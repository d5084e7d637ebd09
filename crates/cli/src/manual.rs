//! Generates completion scripts and manual pages from the definition of the command line.

mod markdown;

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::CommandFactory;

use crate::options::Options;

/// Writes a completion script to standard output.
///
/// # Errors
/// When standard output cannot be written.
pub fn completions(shell: clap_complete::Shell) -> Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Options::command(), "ottla", &mut script);
    io::stdout().write_all(&script)?;
    Ok(ExitCode::SUCCESS)
}

/// Writes the manual page to standard output, or a page for each subcommand into a directory.
///
/// # Errors
/// When they cannot be written.
pub fn pages(directory: Option<&Path>) -> Result<ExitCode> {
    match directory {
        Some(directory) => {
            let advice = || format!("{}: specify a writable directory", directory.display());
            std::fs::create_dir_all(directory).with_context(advice)?;
            clap_mangen::generate_to(Options::command(), directory).with_context(advice)?;
        }
        None => {
            let mut page = Vec::new();
            clap_mangen::Man::new(Options::command()).render(&mut page)?;
            io::stdout().write_all(&page)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes the reference of all commands to standard output.
///
/// # Errors
/// When standard output cannot be written.
pub fn reference() -> Result<ExitCode> {
    io::stdout().write_all(markdown::render().as_bytes())?;
    Ok(ExitCode::SUCCESS)
}
