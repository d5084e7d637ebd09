//! Selects topics by regular expressions (`--regex`).

use anyhow::{Context, Result, bail};
use ottla_admin::internal_topics::is_internal;
use ottla_client_sdk::Admin;
use regex::bytes::{Regex, RegexBuilder};

use crate::failure::NotFound;
use crate::output::remark;

/// Regular expressions, each of which has to match a whole name.
pub struct Patterns(Vec<Regex>);

impl Patterns {
    /// # Errors
    /// A text that is no regular expression.
    pub fn parse(texts: &[String]) -> Result<Patterns> {
        Patterns::of_option("--regex", texts)
    }

    /// # Errors
    /// A text that is no regular expression, with the name of the option that has it.
    pub fn of_option(option: &str, texts: &[String]) -> Result<Patterns> {
        // The names of topics are ASCII.
        let build = |text: &str| RegexBuilder::new(text).unicode(false).build();
        // Checked alone first, since `a)|(b` would get out of the anchors.
        let anchored = |text: &str| build(text).and_then(|_| build(&format!("^(?:{text})$")));
        let whole = |text: &String| {
            // Kafka's syntax has more, such as `[\d-.]` and `\Q...\E`.
            let as_in_kafka = || anchored(&ottla_pattern::translate(text).ok()?).ok();
            anchored(text).or_else(|error| as_in_kafka().ok_or(error)).map_err(|error| {
                // The lines before the last one draw the pattern.
                let error = error.to_string();
                let why = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
                anyhow::anyhow!("{text}: {why}")
            })
        };
        let patterns = texts.iter().map(whole).collect::<Result<_>>();
        let advice = || format!("{option} takes regular expressions, in which .* matches any text");
        patterns.map(Patterns).with_context(advice)
    }

    /// Whether one of them matches.
    pub fn matches(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| pattern.is_match(name.as_bytes()))
    }

    /// Those that match none of these topics. `texts` are what the patterns were parsed from.
    fn unmatched<'a>(&self, texts: &'a [String], topics: &[impl AsRef<str>]) -> Vec<&'a str> {
        let is_vain =
            |pattern: &Regex| !topics.iter().any(|topic| pattern.is_match(topic.as_ref().as_bytes()));
        self.0
            .iter()
            .zip(texts)
            .filter(|(pattern, _)| is_vain(pattern))
            .map(|(_, text)| text.as_str())
            .collect()
    }

    /// Says which of them match none of these topics, and returns whether there are any.
    pub fn remark_on_unmatched(&self, texts: &[String], topics: &[impl AsRef<str>]) -> bool {
        let unmatched = self.unmatched(texts, topics);
        for text in &unmatched {
            remark(&format!("ottla: no topic matches {text}{}", instead_of_glob(text)));
        }
        !unmatched.is_empty()
    }
}

/// For a pattern as shells have them, a remark with the regular expression; otherwise nothing.
fn instead_of_glob(text: &str) -> String {
    let is_glob = text.contains('*') && !text.contains(".*") && !text.contains(['\\', '[', '(']);
    if is_glob { format!(" (did you mean '{}'?)", text.replace('*', ".*")) } else { String::new() }
}

/// The topics that arguments stand for: themselves, or with `is_regex` the existing ones that match and are not internal.
///
/// # Errors
/// An invalid pattern; no topic matches; errors that keep brokers from answering.
pub async fn topics(admin: &Admin, arguments: Vec<String>, is_regex: bool) -> Result<Vec<String>> {
    if !is_regex {
        let mut seen = std::collections::BTreeSet::new();
        return Ok(arguments.into_iter().filter(|name| seen.insert(name.clone())).collect());
    }
    let patterns = Patterns::parse(&arguments)?;
    let all = admin.list_topics().await?;
    let matching = all.iter().filter(|topic| !is_internal(topic) && patterns.matches(&topic.name));
    let names: Vec<String> = matching.map(|topic| topic.name.to_string()).collect();
    if names.is_empty() {
        bail!(NotFound(format!(
            "no topic matches {}: a pattern has to match the whole name, as in 'orders.*', and does not match internal topics",
            arguments
                .iter()
                .map(|text| format!("{text}{}", instead_of_glob(text)))
                .collect::<Vec<_>>()
                .join(" or ")
        )));
    }
    patterns.remark_on_unmatched(&arguments, &names);
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let patterns = Patterns::parse(&["a|b".to_owned(), r"(?i)^log-\d+$".to_owned()]).unwrap();
        let names = ["a", "b", "ab", "ax", "xb", "LOG-12", "log-", "log-1x"];
        assert_eq!(
            names.into_iter().filter(|name| patterns.matches(name)).collect::<Vec<_>>(),
            ["a", "b", "LOG-12"]
        );
    }

    #[test]
    fn what_kafka_accepts_is_accepted() {
        let patterns = Patterns::parse(&[r"v[\d-.]+".to_owned(), r"(?i)\Qa.\E\pL.*\b".to_owned()]).unwrap();
        assert_eq!(
            ["v1-2.3", "v1x", "A.b", "axb"].map(|name| patterns.matches(name)),
            [true, false, true, false]
        );
    }

    #[test]
    fn a_wrong_pattern_is_refused_in_one_line() {
        for text in ["*", "a)|(b", "["] {
            let error = format!("{:#}", Patterns::parse(&[text.to_owned()]).map(drop).unwrap_err());
            assert!(error.contains(text) && !error.contains('\n'), "{error}");
        }
    }
}
