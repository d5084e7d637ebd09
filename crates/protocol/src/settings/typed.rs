//! Keys and values as people type them, with the habits of shells. None of this is for passwords, which are literal.

use std::path::{Path, PathBuf};

/// `value` without blanks and quotes around it, and without a `# remark` behind it.
pub fn plain(value: &str) -> &str {
    let value = value.trim();
    let quoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.split_once(quote));
    if let Some((inside, behind)) = quoted
        && (behind.is_empty() || behind.trim_start().starts_with('#'))
    {
        return inside;
    }
    let remark = value.match_indices('#').find(|(at, _)| value[..*at].ends_with([' ', '\t']));
    remark.map_or(value, |(at, _)| value[..at].trim_end())
}

/// The [plain] path, with the home directory for a leading `~`. If a file has exactly this name, it is meant.
pub fn path(typed: impl AsRef<Path>) -> PathBuf {
    let typed = typed.as_ref();
    let Some(text) = typed.to_str().filter(|_| !typed.exists()) else { return typed.to_owned() };
    let path = Path::new(plain(text));
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(below), Some(home)) => home.join(below),
        _ => path.to_owned(),
    }
}

/// The known name that `name` misspells: apart from case and separators, at most two letters differ. `None` if `name` is known.
pub fn misspelled<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let letters = |name: &str| name.to_lowercase().replace(['.', '_', '-'], "");
    let distances = known.iter().map(|one| (strsim::osa_distance(&letters(name), &letters(one)), *one));
    let (distance, nearest) = distances.min()?;
    (distance <= 2 && distance < name.len() / 2 && !known.contains(&name)).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_remarks_are_no_part_of_a_value() {
        for typed in ["7", " 7\r", "\"7\"", "'7'", "7 # days", "7\t#days", "\"7\" # it's \"days\""] {
            assert_eq!(plain(typed), "7", "{typed}");
        }
        assert_eq!(plain("'a # b'"), "a # b");
        for literal in ["a#b", "#a", "\"a", "'a'b", "a'b'"] {
            assert_eq!(plain(literal), literal);
        }
    }

    #[test]
    fn a_tilde_is_the_home_directory() {
        assert_eq!(path("\"~/a b\" # mine"), std::env::home_dir().unwrap().join("a b"));
        assert_eq!([path("~a/b"), path("a/~")], [Path::new("~a/b"), Path::new("a/~")]);
    }

    #[test]
    fn only_near_names_are_misspelled() {
        let meant = |name| misspelled(name, &["security.protocol", "ca"]);
        for name in ["security.protocl", "secuirty.protocoll", "SECURITY_PROTOCOL"] {
            assert_eq!(meant(name), Some("security.protocol"));
        }
        assert_eq!(["security.protocol", "security.providers", "id"].map(meant), [None; 3]);
    }
}
