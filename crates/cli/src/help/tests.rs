use clap::{Command, CommandFactory as _};

use super::overview;
use crate::options::Options;

/// The commands whose help must have an example.
const FREQUENT: &str = "topic create,topic list,topic describe,topic why,topic alter,topic delete,topic purge,topic move,\
    produce,consume,replay,group list,group describe,group why,group reset,group delete,schema list,schema get,schema register,\
    schema check,top,errors,config describe,config set,config unset,cluster health,cluster balance,user create,user password,\
    acl list,acl add,acl remove,quota set,health,doctor,console,export,diff,apply";

/// The words of each `ottla` command in a line of a shell. The line ends at a comment, or at two spaces before a description.
fn commands_in(line: &str) -> Vec<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut signs = line.trim().chars().peekable();
    while let Some(sign) = signs.next() {
        match (sign, quote) {
            (_, Some(open)) if sign == open => quote = None,
            ('\'' | '"', None) => (quote, word) = (Some(sign), word.or(Some(String::new()))),
            ('#', None) if word.is_none() => break,
            (' ', None) if signs.peek() == Some(&' ') => break,
            (' ', None) => words.extend(word.take()),
            _ => word.get_or_insert_default().push(sign),
        }
    }
    words.extend(word);
    let parts = words.split(|word| ["|", "<", ">", ">>", "&&", "||", "&"].contains(&word.as_str()));
    let commands =
        parts.map(|part| Vec::from_iter(part.iter().skip_while(|word| word.contains('=')).cloned()));
    commands.filter(|words| words.first().is_some_and(|word| word == "ottla")).collect()
}

/// The subcommands that the examples of a help text run.
fn parse_examples(help: &str) -> Vec<String> {
    let help = help.replace("\\\n", "");
    let examples = help.lines().filter(|line| line.starts_with("  ")).flat_map(commands_in);
    let paths = examples.map(|words| {
        let matches = Options::command().try_get_matches_from(&words);
        let matches = matches.unwrap_or_else(|error| panic!("{}: {error}", words.join(" ")));
        let path = std::iter::successors(matches.subcommand(), |(_, below)| below.subcommand());
        Vec::from_iter(path.map(|(name, _)| name)).join(" ")
    });
    paths.collect()
}

/// Adds the commands that have an example of themselves.
fn visit(command: &Command, path: &str, shown: &mut Vec<String>) {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    shown.extend(parse_examples(&help).into_iter().filter(|example| example == path));
    for below in command.get_subcommands() {
        visit(below, format!("{path} {}", below.get_name()).trim_start(), shown);
    }
}

#[test]
fn all_examples_parse_and_each_frequent_command_has_one() {
    let mut shown = Vec::new();
    visit(&Options::command(), "", &mut shown);
    let lacking: Vec<_> = FREQUENT.split(',').filter(|path| !shown.iter().any(|it| it == path)).collect();
    assert_eq!(lacking, [""; 0]);
    assert_eq!(parse_examples(overview::EXAMPLES), ["topic create", "produce", "consume"]);
}
