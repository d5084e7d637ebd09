//! Keys and values as people type them, with the habits of shells. None of this is for passwords, which are literal.

use std::path::{Path, PathBuf};

/// Opening and closing quotes, including those that word processors make.
pub const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// `value` without blanks and quotes around it, and without a `# remark` behind it.
pub fn plain(value: &str) -> &str {
    unquoted(value).unwrap_or_else(|| without_remark(value.trim()))
}

/// What is in the quotes, without blanks around it, if `value` is in quotes and at most a remark follows them.
pub fn unquoted(value: &str) -> Option<&str> {
    let (inside, behind) =
        QUOTES.iter().find_map(|&(open, close)| value.trim().strip_prefix(open)?.split_once(close))?;
    (behind.is_empty() || behind.trim_start().starts_with('#')).then(|| inside.trim())
}

/// `value` up to the first `#` that follows a blank.
pub fn without_remark(value: &str) -> &str {
    let mut before = value.match_indices('#').map(|(at, _)| &value[..at]);
    before.find(|text| text.ends_with(char::is_whitespace)).map_or(value, str::trim_end)
}

/// An address without a leading `PROTOCOL://`, as it is copied from `listeners`. Kafka's clients ignore that name, whatever it is.
pub fn without_protocol(address: &str) -> &str {
    let is_name =
        |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-%._".contains(&byte));
    address.split_once("://").filter(|(name, _)| is_name(name)).map_or(address, |(_, rest)| rest)
}

/// The [plain] path, with the home directory for a leading `~`. If a file has exactly this name, it is meant.
pub fn path(typed: impl AsRef<Path>) -> PathBuf {
    let typed = typed.as_ref();
    let Some(text) = typed.to_str().filter(|_| !typed.exists()) else { return typed.to_owned() };
    let path = plain(text);
    std::env::home_dir().and_then(|home| in_home(path, &home)).unwrap_or_else(|| path.into())
}

/// The path with `home` for its leading `~`; `None` if it has none.
pub fn in_home(path: &str, home: &Path) -> Option<PathBuf> {
    let below = Path::new(path).strip_prefix("~").ok()?;
    Some(home.components().chain(below.components()).collect())
}

/// The known name that `name` [misspells](misspelling). `None` if `name` is known.
pub fn misspelled<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let (_, nearest) = known.iter().filter_map(|one| Some((misspelling(name, one)?, *one))).min()?;
    (!known.contains(&name)).then_some(nearest)
}

/// The [distance], if it is that of a typing mistake: two letters, or one in a short name.
pub fn misspelling(written: &str, known: &str) -> Option<usize> {
    let (length, written_length) = (letters(known).len(), letters(written).len());
    let most = match length {
        0..3 => 0,
        3..10 => 1,
        _ => 2,
    };
    (length.abs_diff(written_length) <= most).then(|| distance(written, known)).filter(|&found| found <= most)
}

/// How many [letters] of two names differ. Two that are swapped count as one.
pub fn distance(one: &str, other: &str) -> usize {
    strsim::osa_distance(&letters(one), &letters(other))
}

/// The letters and digits of a name, in lower case.
pub fn letters(name: &str) -> String {
    name.chars().filter(|sign| sign.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}
