//! Regular expressions that clients send, in the syntax of RE2. They match whole names, in time that is linear in the length of the names
//! times the size of the expression.

use std::time::Instant;

use regex::{Regex, RegexBuilder};

use crate::limits::{PATTERN_BYTES_MAX, PATTERN_COMPILED_BYTES_MAX, PATTERN_MATCHING_MAX};

pub(crate) struct Pattern(Regex);

impl Pattern {
    /// `Err` says in one line why the expression is invalid or too large.
    pub(crate) fn compile(text: &str) -> Result<Self, String> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        let text = translated(text);
        let build = |text: &str| RegexBuilder::new(text).size_limit(PATTERN_COMPILED_BYTES_MAX).build();
        // By itself first: `a)(b` would be valid in parentheses.
        build(&text).and_then(|_| build(&format!(r"\A(?:{text})\z"))).map(Self).map_err(|error| {
            // The lines before the last repeat the expression.
            let error = error.to_string();
            error.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
        })
    }

    /// The entries whose name matches; `None` if that takes too long. Do not call it under a lock.
    pub(crate) fn filter<T>(
        &self,
        entries: impl IntoIterator<Item = T>,
        name: impl Fn(&T) -> &str,
    ) -> Option<Vec<T>> {
        let (began, mut matched) = (Instant::now(), Vec::new());
        for entry in entries {
            if began.elapsed() > PATTERN_MATCHING_MAX {
                return None;
            }
            if self.0.is_match(name(&entry)) {
                matched.push(entry);
            }
        }
        Some(matched)
    }
}

/// Writes an expression of RE2 for the library. That lacks `\Q...\E`, which Java's `Pattern.quote` makes, and its `\w` has all letters of
/// Unicode, so that `\w{1,249}` would be too large.
fn translated(mut rest: &str) -> String {
    let mut plain = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        plain.push_str(before);
        if let Some(quotation) = after.strip_prefix('Q') {
            let (quoted, behind) = quotation.split_once(r"\E").unwrap_or((quotation, ""));
            plain.push_str(&regex::escape(quoted));
            rest = behind;
        } else {
            let (escaped, behind) = after.split_at(after.chars().next().map_or(0, char::len_utf8));
            match escaped {
                "w" => plain.push_str("[[:word:]]"),
                "W" => plain.push_str("[[:^word:]]"),
                _ => plain.extend(["\\", escaped]),
            }
            rest = behind;
        }
    }
    plain + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_names_are_matched() {
        let names = ["a.b", "axb", "a.bc", "A", r"\Q"];
        let matched = |text| Pattern::compile(text).unwrap().filter(names, |name| name).unwrap();
        assert_eq!(matched("a.b"), ["a.b", "axb"]);
        assert_eq!(matched(r"\Qa.\E[\w-]{1,249}"), ["a.b", "a.bc"]);
        assert_eq!(matched(r"\\Q"), [r"\Q"]);
        assert_eq!(matched("(?i)a|(^axb)"), ["axb", "A"]);
    }

    #[test]
    fn invalid_and_large_expressions_are_refused() {
        assert_eq!(Pattern::compile("a)(b").err().unwrap(), "unopened group");
        for text in ["a\\", "(?=a)", "((a{999}){999}){999}", &"a".repeat(PATTERN_BYTES_MAX + 1)] {
            assert!(Pattern::compile(text).is_err(), "{text}");
        }
    }
}
