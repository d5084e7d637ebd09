//! The subcommands that generate a server's completion scripts and manual pages from the definition of its command line.

use std::io::{self, Write as _};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{CommandFactory, Subcommand};

/// What packages install beside a program. The same subcommands as those of `ottla`.
#[derive(Clone, Debug, Subcommand)]
pub enum ManualCommand {
    /// Writes a completion script for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Writes the manual page, or those of all subcommands into a directory
    Man {
        /// Directory for the pages of all subcommands
        #[arg(long, value_name = "DIRECTORY")]
        directory: Option<PathBuf>,
    },
}

impl ManualCommand {
    /// Describes the command line `C`.
    ///
    /// # Errors
    /// Standard output or the directory cannot be written.
    pub fn run<C: CommandFactory>(&self) -> anyhow::Result<()> {
        let mut command = C::command();
        let mut text = Vec::new();
        match self {
            Self::Completions { shell } => {
                let program = command.get_name().to_owned();
                clap_complete::generate(*shell, &mut command, &program, &mut text);
                // clap_complete's script for bash spells a hyphen in the program's name in two ways, and then finds no subcommand.
                let (wrong, right) = (program.replace('-', "__subcmd__"), program.replace('-', "__"));
                if *shell == clap_complete::Shell::Bash {
                    text = String::from_utf8(text)?.replace(&wrong, &right).into_bytes();
                }
            }
            Self::Man { directory: None } => clap_mangen::Man::new(command).render(&mut text)?,
            Self::Man { directory: Some(directory) } => {
                return std::fs::create_dir_all(directory)
                    .and_then(|()| clap_mangen::generate_to(command, directory))
                    .with_context(|| {
                        format!("{}: name a directory that can be written", directory.display())
                    });
            }
        }
        io::stdout().write_all(&text).context("writing to standard output")
    }
}
