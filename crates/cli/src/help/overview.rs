//! The text of `ottla -h`: the commands grouped by task, on one screen.

use std::fmt::Write as _;

/// The frequent commands, each with a summary.
const DESCRIBED: &[(&str, &[(&str, &str)])] = &[
    (
        "Work with topics and records",
        &[
            ("topic", "Create, list, describe, alter and delete topics"),
            ("produce", "Send records"),
            ("consume", "Read, filter and follow records"),
            ("replay", "Send dead letters or other records again"),
            ("group", "Show the lag of consumer groups, and reset their offsets"),
            ("schema", "Register, check and show schemas"),
        ],
    ),
    (
        "Find problems",
        &[
            ("health", "Check the cluster, in one line"),
            ("doctor", "Check a connection step by step"),
            ("top", "Watch topics, groups and clients by rate and lag"),
            ("errors", "List the errors that brokers have returned to clients"),
            ("console", "Serve the web console"),
        ],
    ),
    (
        "Manage the cluster",
        &[
            ("cluster", "Show, balance and drain brokers"),
            ("config", "Show and change settings"),
            ("cost", "Estimate the cost in a cloud, and what would lower it"),
            ("export", "Write topics, users, ACLs, quotas and schemas as YAML"),
            ("diff", "Compare the cluster with such files"),
            ("apply", "Change the cluster to match such files"),
        ],
    ),
];

/// The other commands.
const LISTED: &[(&str, &[&str])] = &[
    ("Control access", &["user", "acl", "quota", "audit", "security"]),
    ("Copy data", &["migrate", "backup", "restore", "table", "tier"]),
    ("Test and debug", &["transaction", "fault", "bench", "dump"]),
    ("Set up this tool", &["profile", "completions", "man"]),
];

pub(super) const EXAMPLES: &str = "Examples:
  ottla topic create orders --partitions 6
  echo hello | ottla produce orders
  ottla consume orders --follow";

const OPTIONS: &str = "Options:
  -b, --bootstrap HOST:PORT  A broker's address [default: 127.0.0.1:9092]
  -o, --output json          Print one JSON object per line

`ottla COMMAND -h` describes a command. `ottla --help` lists all options,
including those for TLS and authentication, and the exit codes.
";

pub(super) fn text() -> String {
    let mut text =
        "Command-line tool for Ottla and Kafka clusters.\n\nUsage: ottla [OPTIONS] <COMMAND>\n".to_owned();
    // Writing to a string cannot fail.
    for (title, commands) in DESCRIBED {
        _ = writeln!(text, "\n{title}:");
        commands.iter().for_each(|(name, summary)| _ = writeln!(text, "  {name:9}{summary}"));
    }
    text.push('\n');
    for (title, names) in LISTED {
        _ = writeln!(text, "{:18}{}", format!("{title}:"), names.join(", "));
    }
    format!("{text}\n{EXAMPLES}\n\n{OPTIONS}")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::options::Options;

    #[test]
    fn the_overview_names_each_command_once_and_fits_on_a_screen() {
        let described = DESCRIBED.iter().flat_map(|(_, commands)| commands.iter().map(|(name, _)| *name));
        let mut named: Vec<&str> =
            described.chain(LISTED.iter().flat_map(|(_, names)| names.iter().copied())).collect();
        let root = Options::command();
        let mut existing: Vec<&str> = root.get_subcommands().map(clap::Command::get_name).collect();
        named.sort_unstable();
        existing.sort_unstable();
        assert_eq!(named, existing);
        assert!(text().lines().count() <= 45 && text().lines().all(|line| line.len() < 80), "{}", text());
    }
}
