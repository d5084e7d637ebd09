//! Compares the patterns of a copy with the names that exist. One that is mistyped would leave records or positions behind.

use anyhow::{Result, bail};
use ottla_client_sdk::Client;
use ottla_copy::Note;

use super::CopyArgs;
use crate::failure::{NotFound, shell_word};
use crate::patterns::Patterns;

/// What a run does in the end, which decides whether a pattern without a match stops it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// It opens topics, which then take no more positions.
    Opening,
    /// It makes a backup, which must not fail because a group has expired.
    Backup,
    /// It follows, also topics and groups that are yet to come.
    Never,
}

/// What there is to select from.
#[derive(Default)]
pub struct Names {
    /// For texts.
    pub owner: String,
    pub topics: Vec<String>,
    pub groups: Vec<String>,
}

impl Names {
    /// Asks only for those that a pattern needs.
    pub async fn of_cluster(source: &Client, args: &CopyArgs) -> Result<Names> {
        let mut names = Names { owner: "that this user may describe".to_owned(), ..Names::default() };
        if !args.topic.is_empty() || !args.exclude_topic.is_empty() {
            let topics = source.admin().list_topics().await?;
            let topics = topics.iter().filter(|topic| !topic.is_internal);
            names.topics = topics.map(|topic| topic.name.to_string()).collect();
        }
        if !args.group.is_empty() {
            names.groups =
                source.admin().list_groups().await?.iter().map(|group| group.id.to_string()).collect();
        }
        Ok(names)
    }
}

/// The notes on the patterns.
///
/// # Errors
/// [`NotFound`] for a pattern that stops the run.
pub fn check(args: &CopyArgs, names: &Names, ending: Ending) -> Result<Vec<Note>> {
    let mut notes = Vec::new();
    for (option, texts, kind, all, stops) in [
        ("--topic", &args.topic, "topic", &names.topics, ending != Ending::Never),
        ("--exclude-topic", &args.exclude_topic, "topic", &names.topics, false),
        ("--group", &args.group, "group", &names.groups, ending == Ending::Opening),
    ] {
        for text in texts {
            let pattern = Patterns::of_option(option, std::slice::from_ref(text))?;
            let likely = respelled(text);
            let wider = Patterns::of_option(option, std::slice::from_ref(&likely)).ok();
            let missed =
                wider.and_then(|wider| all.iter().find(|name| wider.matches(name) && !pattern.matches(name)));
            let advice = match missed {
                Some(_) => format!("patterns are regular expressions; did you mean {}?", shell_word(&likely)),
                None => "a pattern has to match the whole name, as in 'orders.*'".to_owned(),
            };
            let problem = match missed {
                // This also skips the comparison of schema ids, which needs no such topic in a backup.
                _ if option == "--exclude-topic" && text == ottla_copy::SCHEMAS_TOPIC => continue,
                _ if !all.iter().any(|name| pattern.matches(name)) => {
                    let problem = format!("no {kind} {} matches {text}", names.owner);
                    if stops {
                        let without = if option == "--group" {
                            " (--no-groups copies no committed offsets)"
                        } else {
                            ""
                        };
                        bail!(NotFound(format!("{problem}{without}: {advice}")));
                    }
                    problem
                }
                Some(name) => format!("it does not match {kind} {name}"),
                None => continue,
            };
            notes.push(Note::new(format!("{option} {text}"), problem, advice));
        }
    }
    let selection = args.options(None, false)?.selection.topics;
    if !args.exclude_topic.is_empty()
        && selection.is_some_and(|is_selected| !names.topics.iter().any(|name| is_selected(name)))
    {
        let (problem, advice) = ("no topic is left to copy", "it overrides --topic; exclude fewer topics");
        notes.push(Note::new("--exclude-topic", problem, advice));
    }
    Ok(notes)
}

/// The regular expression for a text that was meant as a shell's pattern or as a list, or that still has quotes.
fn respelled(text: &str) -> String {
    let bare = text.trim().trim_matches(['"', '\'']);
    if bare.contains(['[', '(', '{', '\\']) {
        return bare.to_owned();
    }
    let items: Vec<&str> = bare.split([',', ' ']).filter(|item| !item.is_empty()).collect();
    items.join("|").replace(".*", "*").replace('*', ".*")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy::tests::args;

    fn outcome(line: &str, ending: Ending) -> String {
        let [topics, groups] =
            [["orders", "orders-eu"], ["billing-eu", "audit"]].map(|all| all.map(str::to_owned).to_vec());
        match check(&args(line), &Names { owner: "here".to_owned(), topics, groups }, ending) {
            Ok(notes) => notes.iter().map(|note| format!("note {}; {}", note.problem, note.advice)).collect(),
            Err(error) => format!("exit {} {error}", crate::failure::exit_code(&error)),
        }
    }

    #[test]
    fn a_pattern_without_a_match_is_told_and_stops_what_cannot_be_repeated() {
        assert_eq!(
            outcome("-t orders -t o.*u --exclude-topic .*-eu -g billing-.* -g [a-z]*", Ending::Opening),
            ""
        );
        for (line, ending, start, end) in [
            (
                "-g billing-*",
                Ending::Opening,
                "exit 3 no group here matches billing-*",
                "did you mean 'billing-.*'?",
            ),
            (
                "-g audit -g billing",
                Ending::Opening,
                "exit 3 no group here matches billing (--no-groups",
                "as in 'orders.*'",
            ),
            ("-g audit,billing-eu", Ending::Backup, "note no group", "did you mean 'audit|billing-eu'?"),
            ("-g other", Ending::Never, "note no group", ""),
            ("-t order", Ending::Backup, "exit 3 no topic", ""),
            ("-t order", Ending::Never, "note no topic", ""),
            (
                "-t orders*",
                Ending::Opening,
                "note it does not match topic orders-eu",
                "did you mean 'orders.*'?",
            ),
            ("--exclude-topic 'orders'", Ending::Opening, "note no topic here", "did you mean orders?"),
            ("-t orders --exclude-topic o.*", Ending::Opening, "note no topic is left", ""),
        ] {
            let outcome = outcome(line, ending);
            assert!(outcome.starts_with(start) && outcome.ends_with(end), "{line}: {outcome}");
        }
    }
}
