//! Decides whether the filter box contains a text to search for or a condition.
//!
//! The decision does not depend on whether the input parses. Otherwise a condition with a typing error would
//! become a text search that finds nothing.

use ottla_admin::filter::{Expression, SyntaxError};

const OPERATOR_SIGNS: [&str; 9] = ["=", "<", ">", "~", "≠", "≤", "≥", "&&", "||"];
/// Includes operators of other query languages, so that these cause a syntax error.
const OPERATOR_WORDS: [&str; 15] = [
    "in", "is", "like", "ilike", "between", "contains", "matches", "equals", "regexp", "eq", "ne", "gt",
    "ge", "lt", "le",
];

pub(super) enum Input {
    Empty,
    Text(String),
    Condition(Expression),
}

pub(super) fn parse(input: &str) -> Result<Input, SyntaxError> {
    let input = input.trim();
    let text = match unquoted(input) {
        Some(text) => text,
        None if resembles_condition(input) => return Expression::parse(input).map(Input::Condition),
        None => input.to_owned(),
    };
    Ok(if text.is_empty() { Input::Empty } else { Input::Text(text) })
}

/// The input that searches for exactly this text.
pub(super) fn for_text(text: &str) -> String {
    if text.trim() == text && unquoted(text).is_none() && !resembles_condition(text) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "''"))
    }
}

/// The content of an input that is one quoted string. As in SQL, a quote inside the string is doubled.
fn unquoted(input: &str) -> Option<String> {
    ["'", "\""].into_iter().find_map(|quote| {
        let (content, doubled) = (input.strip_prefix(quote)?.strip_suffix(quote)?, quote.repeat(2));
        (!content.replace(&doubled, "").contains(quote)).then(|| content.replace(&doubled, quote))
    })
}

fn resembles_condition(input: &str) -> bool {
    if OPERATOR_SIGNS.iter().any(|sign| input.contains(sign)) {
        return true;
    }
    // A fragment of JSON.
    if input.starts_with(['{', '[']) || input.contains("\":") && !input.contains('\'') {
        return false;
    }
    // Each name in double quotes counts as one word.
    let lowered = input.to_lowercase().split('"').step_by(2).collect::<Vec<_>>().join("name");
    let words: Vec<&str> = lowered
        .split(|sign: char| sign.is_whitespace() || "()".contains(sign))
        .filter(|word| !matches!(*word, "" | "not" | "where"))
        .collect();
    words.split(|word| matches!(*word, "and" | "or")).any(|clause| {
        let is_operator = |word: &str| OPERATOR_WORDS.contains(&word);
        let has_literal = clause.iter().skip(1).any(|word| {
            word.starts_with(['\'', '‘'])
                || word.split_once('\'').is_some_and(|(start, _)| is_operator(start))
        });
        has_literal
            || matches!(clause, [_, operator, _, ..] if is_operator(operator))
            || matches!(clause, [_, "null" | "isnull" | "notnull"] | [_, _, "null"])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(input: &str) -> Option<String> {
        if let Ok(Input::Text(text)) = parse(input) { Some(text) } else { None }
    }

    #[test]
    fn plain_words_are_a_text_search() {
        for input in [
            "apples",
            "user not found",
            "logged in",
            "salt and pepper",
            "user:42",
            "O'Brien",
            "it doesn't work",
            "ca fe 00",
            "2026-01-31 12:00",
            r#""city": "Oslo""#,
            r#""coupon": null"#,
            r#"{"a":"b is c"}"#,
        ] {
            assert_eq!(text(input).as_deref(), Some(input));
        }
    }

    #[test]
    fn conditions_are_recognized() {
        for input in [
            "n>1",
            "n IN(1,2)",
            "not (n between 1 and 2)",
            "a not like'x%'",
            r#""odd name" is not null"#,
            r#""a" = "b""#,
            "'x' = a or b = 'y'",
        ] {
            assert!(matches!(parse(input), Ok(Input::Condition(_))), "{input}");
        }
    }

    #[test]
    fn mistyped_conditions_are_errors() {
        for input in [
            "status = 'PAID",
            "total >",
            "total => 5",
            "total ≥ 5",
            "status 'PAID'",
            "status lik 'P%'",
            "status is PAID",
            "status in PAID, SENT",
            "coupon is nul",
            "coupon si null",
            "total gt 5",
            "total between 1",
            "city contains Os",
            "a = 1 adn b = 2",
        ] {
            assert!(parse(input).is_err(), "{input}");
        }
    }

    #[test]
    fn any_text_can_be_quoted() {
        for wanted in ["by=zoe", "'a'", "\"a\"", "'", "''", " a ", "a = 'b'", "error in payment", "plain"] {
            assert_eq!(text(&for_text(wanted)).as_deref(), Some(wanted));
        }
    }
}
