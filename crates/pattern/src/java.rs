//! Java's regular expressions. [`translate`] turns them into those of `fancy-regex`, and [`JavaPattern`] applies them to names.
//!
//! Such a pattern decides who a client is, so [`JavaPattern`] refuses whatever may not mean exactly what it means in Java.

mod translator;

use fancy_regex::{Captures, Regex, RegexBuilder};
pub use translator::{Kind, Repetition, Token, Translation, translate};
use translator::{LINE_ENDS, Piece};

/// Longest name to which a pattern is applied.
const NAME_BYTES_MAX: usize = 4096;
/// How often one search in a name may go back to try another way. Only look-around, back references and the like do that.
const BACKTRACKS_MAX: usize = 100_000;
/// Maximum number of places in a name that one pattern replaces. Useful rules have one or two.
const MATCHES_MAX: usize = 16;

/// A pattern, and what replaces it.
#[derive(Clone, Debug)]
pub struct JavaPattern {
    whole: Regex,
    anywhere: Regex,
    replacement: Vec<Piece>,
}

/// The text has a line break, or matching it costs too much.
#[derive(Debug)]
pub struct Undecided;

impl JavaPattern {
    /// Compiles a pattern and its replacement.
    ///
    /// # Errors
    /// Why one of them is invalid or not supported.
    pub fn new(source: &str, replacement: &str) -> Result<JavaPattern, String> {
        let mut pattern = String::new();
        let translation = translate(source, |token| pattern += &token.text)?;
        if let Some(reason) = translation.unsupported {
            return Err(reason);
        }
        let compile = |pattern: &str| {
            let mut builder = RegexBuilder::new(pattern);
            builder.backtrack_limit(BACKTRACKS_MAX).backref_fold(Some(|sign| sign.to_ascii_lowercase()));
            builder.build().map_err(|error| format!("it is invalid or not supported: {error}"))
        };
        let replacement = translation.replacement(replacement)?;
        Ok(JavaPattern {
            anywhere: compile(&pattern)?,
            whole: compile(&format!(r"\A(?:{pattern})\z"))?,
            replacement,
        })
    }

    /// `None` unless the pattern matches the whole text. Then, as in Kafka, every match that a search finds is replaced, which need not
    /// be that one: `.*` also matches the nothing at the end.
    ///
    /// # Errors
    /// See [`Undecided`].
    pub fn replace(&self, text: &str) -> Result<Option<String>, Undecided> {
        self.matches(text)?.then(|| self.substitute(text, true)).transpose()
    }

    /// Whether the pattern matches the whole text.
    ///
    /// # Errors
    /// See [`Undecided`].
    pub fn matches(&self, text: &str) -> Result<bool, Undecided> {
        check_name(text)?;
        self.whole.is_match(text).map_err(|_| Undecided)
    }

    /// Java's `replaceAll` if `is_global`, and otherwise `replaceFirst`.
    ///
    /// # Errors
    /// See [`Undecided`].
    pub fn substitute(&self, text: &str, is_global: bool) -> Result<String, Undecided> {
        check_name(text)?;
        let (mut replaced, mut copied, mut from) = (String::new(), 0, 0);
        for count in 0..=MATCHES_MAX {
            let searches = from <= text.len() && (is_global || count == 0);
            let groups = searches.then(|| self.anywhere.captures_from_pos(text, from));
            let Some(groups) = groups.transpose().map_err(|_| Undecided)?.flatten() else {
                return Ok(replaced + &text[copied..]);
            };
            let found = groups.get(0).ok_or(Undecided)?.range();
            replaced += &text[copied..found.start];
            self.expand(&groups, &mut replaced);
            let step =
                if found.is_empty() { text[found.end..].chars().next().map_or(1, char::len_utf8) } else { 0 };
            (copied, from) = (found.end, found.end + step);
        }
        Err(Undecided)
    }

    fn expand(&self, groups: &Captures<'_, str>, text: &mut String) {
        for piece in &self.replacement {
            match piece {
                Piece::Sign(sign) => text.push(*sign),
                Piece::Group(number) => text.extend(groups.get(*number).map(|group| group.as_str())),
            }
        }
    }
}

/// Whether a regular expression in Java's syntax matches the whole text. A text with a line break, or that costs too much, never does.
///
/// # Errors
/// Why the pattern is invalid or not supported.
pub fn matches(pattern: &str, text: &str) -> Result<bool, String> {
    Ok(JavaPattern::new(pattern, "")?.replace(text).is_ok_and(|replaced| replaced.is_some()))
}

/// At line ends, `.`, `^` and `$` differ from Java's.
fn check_name(text: &str) -> Result<(), Undecided> {
    if text.len() > NAME_BYTES_MAX || text.contains(LINE_ENDS) { Err(Undecided) } else { Ok(()) }
}
