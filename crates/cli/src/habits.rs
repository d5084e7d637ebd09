//! Understands what fingers know from Kafka's scripts, rpk and kcat, by translating a command line into one of `ottla`.
//!
//! Only a line that the parser has refused is translated, so no habit can change the meaning of a valid one. Clap's aliases would not do: they
//! cannot turn an option into an argument or a subcommand, and they would show in completions.

mod table;
#[cfg(test)]
mod tests;

use anyhow::{Result, anyhow, bail};
use clap::{Arg, Command, CommandFactory, Parser};

use crate::failure::shell_word;
use crate::options::{Command as OurCommand, Options};
use crate::{arguments, help};
use table::{COMMANDS, ELSEWHERE, OPTIONS, WITHOUT_ARGUMENTS};

/// Parses the arguments of the process, which ends here after help, or if they are wrong.
///
/// # Errors
/// A habit that would mean something else here, with what to say instead.
pub fn parse() -> Result<Options> {
    let refusal = match Options::try_parse() {
        Ok(options) => return refuse_key_as_separator(options),
        Err(refusal) => refusal,
    };
    let words: Option<Vec<String>> = std::env::args_os().map(|word| word.into_string().ok()).collect();
    if refusal.use_stderr()
        && let Some([program, words @ ..]) = words.as_deref()
        && let Some(ours) = translate(words)?
    {
        let line = std::iter::once(program).chain(&ours);
        let mut options =
            Options::try_parse_from(line.clone()).unwrap_or_else(|error| help::exit(&error, line));
        if let OurCommand::Produce(args) = &mut options.command {
            // rpk, whose partitioner is the same as Ottla's, has neither of these options.
            args.has_kcat_options = words.iter().any(|word| ["-P", "-K"].contains(&name_and_value(word).0));
        }
        return refuse_key_as_separator(options);
    }
    help::exit(&refusal, std::env::args_os())
}

/// In kcat and rpk, `-k` is the key. Here it is the separator, and stays so.
fn refuse_key_as_separator(options: Options) -> Result<Options> {
    let (separator, effect, purpose) = match &options.command {
        OurCommand::Produce(args) => {
            (&args.key_separator, "split each line into key and value at", "set the key")
        }
        OurCommand::Consume(args) => {
            (&args.key_separator, "separate each printed key from its value by", "filter by key")
        }
        _ => return Ok(options),
    };
    let words: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    if let Some(separator) = separator.as_deref().filter(|separator| is_meant_as_key(separator, &words)) {
        let word = shell_word(separator);
        bail!(
            "-k means --key-separator, so it would {effect} {separator:?}: to {purpose}, use --key {word}; for such a separator, use --key-separator {word}"
        );
    }
    Ok(options)
}

/// Whether a separator has letters or digits, and no option that can only mean a separator has given it.
fn is_meant_as_key(separator: &str, words: &[String]) -> bool {
    let is_explicit = |word: &String| {
        word.starts_with("-K") || word.contains("key-separator") || word.contains("key.separator")
    };
    arguments::unescape(separator).contains(char::is_alphanumeric) && !words.iter().any(is_explicit)
}

/// What an option of another tool is here.
#[derive(Clone, Copy)]
enum Meaning {
    /// It has no value, and stands for these options: for none if it asks for our default.
    Flag(&'static [&'static str]),
    /// Our option of this name.
    Renamed(&'static str),
    /// Its value names what the command is about.
    Subject,
    /// It has no value, and depends on the rest of the line.
    Switch(fn(&Line) -> Words),
    /// It depends on its value.
    Value(fn(&str, &Line) -> Words),
    /// Nothing here does the same. The text says what comes closest.
    Differs(&'static str),
}

/// The error says what to say instead. It never repeats a value, which may be a secret.
type Words = Result<Vec<Word>, &'static str>;

/// A part of the translated line, in the order in which they are written.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Word {
    Option(String),
    /// The first argument of `config`.
    Kind(&'static str),
    Subject(String),
    Argument(String),
}

/// A command line whose subcommand is known.
#[derive(Default)]
struct Line {
    /// Our subcommand, such as `group reset`.
    path: String,
    /// The last entry of [`COMMANDS`] that has led to it, such as `group seek`.
    said: Option<&'static str>,
    /// All other words.
    rest: Vec<String>,
}

/// `None` if there is no habit in the words.
fn translate(words: &[String]) -> Result<Option<Vec<String>>> {
    let mut root = Options::command();
    root.build();
    let line = Line::of(words, &root)?;
    let command = subcommand(&root, &line.path).expect("the table names our subcommands");
    let (mut ours, mut is_habit) = (Vec::new(), line.said.is_some());
    let mut rest = line.rest.iter();
    while let Some(word) = rest.next() {
        if (word == "--" || !is_option(word))
            && let Some((said, naming)) = WITHOUT_ARGUMENTS.iter().find(|(said, _)| Some(*said) == line.said)
        {
            bail!("`ottla {said}` accepts names only with {naming}: use that, or `ottla {}`", line.path);
        } else if word == "--" {
            ours.extend(rest.by_ref().cloned().map(Word::Argument));
        } else if !is_option(word) {
            ours.push(Word::Argument(word.clone()));
        } else if let Some(meant) = line.translate_option(word, command, &mut rest)? {
            is_habit = true;
            ours.extend(meant);
        } else {
            ours.push(own_option(word, command, &mut rest));
        }
    }
    let implied = table::implied(&line, &ours).map_err(|advice| anyhow!(advice))?;
    ours.extend(implied);
    Ok(is_habit.then(|| written(&line.path, ours, command)))
}

impl Line {
    /// Finds the subcommand, which Kafka's scripts have as an option anywhere in the line.
    fn of(words: &[String], root: &Command) -> Result<Line> {
        let (mut line, mut words) = (Line::default(), words.iter());
        while let Some(command) = subcommand(root, &line.path).filter(|command| command.has_subcommands())
            && let Some(word) = words.next()
        {
            let path = format!("{} {word}", line.path).trim_start().to_owned();
            if let Some(own) = command.find_subcommand(word) {
                line.path = format!("{} {}", line.path, own.get_name()).trim_start().to_owned();
            } else if let Some((said, ours)) = COMMANDS.iter().find(|(said, _)| *said == path) {
                (line.said, line.path) = (Some(*said), (*ours).to_owned());
            } else if let Some((said, advice)) = ELSEWHERE.iter().find(|(said, _)| *said == path) {
                bail!("there is no `ottla {said}`: {advice}");
            } else {
                line.rest.push(word.clone());
                if !is_option(word) || word == "--" {
                    break;
                } else if may_take_value(word, command) {
                    line.rest.extend(words.next().cloned());
                }
            }
        }
        line.rest.extend(words.cloned());
        if line.said == Some("config --alter") && line.has("--delete-config") {
            "config unset".clone_into(&mut line.path);
        }
        Ok(line)
    }

    /// `None` if the option is no habit.
    fn translate_option<'a>(
        &self,
        word: &'a str,
        command: &Command,
        rest: &mut impl Iterator<Item = &'a String>,
    ) -> Result<Option<Vec<Word>>> {
        let (name, attached) = name_and_value(word);
        // A habit of all commands gives way to an option of this one.
        let applies = |scope: &str| match scope {
            "" => find(command, name).is_none(),
            _ => scope.split('|').any(|one| one == self.path || Some(one) == self.said),
        };
        let habit = OPTIONS.iter().find(|(scope, names, _)| names.contains(&name) && applies(scope));
        let Some((_, _, meaning)) = habit else { return Ok(None) };
        let mut value = || {
            attached
                .or_else(|| rest.next().map(String::as_str))
                .ok_or_else(|| anyhow!("{name} needs a value"))
        };
        let meant = match *meaning {
            Meaning::Flag(_) | Meaning::Switch(_) if attached.is_some() => return Ok(None),
            Meaning::Flag(ours) => Ok(ours.iter().copied().map(flag).collect()),
            Meaning::Renamed(ours) => Ok(vec![option(ours, value()?)]),
            Meaning::Subject => Ok(vec![Word::Subject(value()?.to_owned())]),
            Meaning::Switch(translate) => translate(self),
            Meaning::Value(translate) => translate(value()?, self),
            Meaning::Differs(advice) => Err(advice),
        };
        meant.map(Some).map_err(|advice| anyhow!("{name} is different here: {advice}"))
    }

    fn has(&self, name: &str) -> bool {
        self.options().any(|word| name_and_value(word).0 == name)
    }

    /// Whether this is the value of some option.
    fn has_value(&self, is_it: impl Fn(&str) -> bool) -> bool {
        self.options()
            .any(|word| is_it(word) || is_option(word) && name_and_value(word).1.is_some_and(&is_it))
    }

    fn options(&self) -> impl Iterator<Item = &str> {
        self.rest.iter().map(String::as_str).take_while(|word| *word != "--")
    }
}

fn flag(name: &str) -> Word {
    Word::Option(name.to_owned())
}

fn option(name: &str, value: &str) -> Word {
    Word::Option(format!("{name}={value}"))
}

fn is_option(word: &str) -> bool {
    word.len() > 1 && word.starts_with('-')
}

/// Splits `--name=value`, `-nvalue` and `-n=value`.
fn name_and_value(word: &str) -> (&str, Option<&str>) {
    if word.starts_with("--") {
        return word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
    }
    match word.split_at_checked(2) {
        Some((name, value)) if is_option(word) && !value.is_empty() => {
            (name, Some(value.strip_prefix('=').filter(|rest| !rest.is_empty()).unwrap_or(value)))
        }
        _ => (word, None),
    }
}

fn subcommand<'a>(root: &'a Command, path: &str) -> Option<&'a Command> {
    path.split_whitespace().try_fold(root, |command, name| command.find_subcommand(name))
}

fn find<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| match name.strip_prefix("--") {
        Some(long) => arg.get_long() == Some(long),
        None => arg.get_short().is_some_and(|short| name == format!("-{short}")),
    })
}

fn takes_value(command: &Command, name: &str) -> bool {
    find(command, name).is_some_and(|arg| arg.get_action().takes_values())
}

/// For an option before the subcommand, which is not known yet.
fn may_take_value(word: &str, command: &Command) -> bool {
    let has_value = |meaning| matches!(meaning, Meaning::Renamed(_) | Meaning::Subject | Meaning::Value(_));
    takes_value(command, word)
        || command.get_subcommands().any(|below| takes_value(below, word))
        || OPTIONS.iter().any(|(_, names, meaning)| names.contains(&word) && has_value(*meaning))
}

/// One of our options with its value, or an unknown one, which the parser will refuse.
fn own_option<'a>(word: &str, command: &Command, rest: &mut impl Iterator<Item = &'a String>) -> Word {
    let wants_value = match word.strip_prefix('-').filter(|letters| !letters.starts_with('-')) {
        Some(letters) => {
            let first = letters.chars().position(|letter| takes_value(command, &format!("-{letter}")));
            first.is_some_and(|at| at + 1 == letters.chars().count())
        }
        None => takes_value(command, word),
    };
    let name =
        find(command, word).and_then(Arg::get_long).map_or(word.to_owned(), |long| format!("--{long}"));
    match wants_value.then(|| rest.next()).flatten() {
        Some(value) => option(&name, value),
        None => Word::Option(name),
    }
}

fn written(path: &str, words: Vec<Word>, command: &Command) -> Vec<String> {
    let mut line: Vec<String> = path.split_whitespace().map(str::to_owned).collect();
    let [mut kinds, mut subjects, mut arguments] = [const { Vec::new() }; 3];
    for word in words {
        match word {
            // Two habits may stand for the same flag.
            Word::Option(text) if line.contains(&text) && find(command, &text).is_some() => {}
            Word::Option(text) => line.push(text),
            Word::Kind(text) => kinds.push(text.to_owned()),
            Word::Subject(text) => subjects.push(text),
            Word::Argument(text) => arguments.push(text),
        }
    }
    let arguments = [kinds, subjects, arguments].concat();
    if arguments.iter().any(|argument| is_option(argument)) {
        line.push("--".to_owned());
    }
    [line, arguments].concat()
}
