//! Checks the text of a file: line ends and forbidden words.

use super::{Source, UNSAFE_CRATE};

/// Words that must not stay in the source, each with what to do instead. Split in two so that this file passes its own
/// rule.
const WORDS: &[(&str, &str, &str)] = &[
    ("todo", "!(", "finish it"),
    ("unimplemented", "!(", "finish it"),
    ("dbg", "!(", "remove it"),
    ("#[ign", "ore", "a test runs or does not exist"),
    ("unsafe", " {", "the workspace forbids it"),
    ("unsafe", " fn", "the workspace forbids it"),
    ("unsafe", " impl", "the workspace forbids it"),
    ("#[allow(", "unsafe_code", "the workspace forbids it"),
];

/// File names that say nothing, and attract unrelated code.
const FILE_NAMES: &[&str] = &["helper", "helpers", "util", "utils", "common", "manager", "misc", "types"];

const LINE_RULE_ENDINGS: &[&str] =
    &[".rs", ".toml", ".md", ".sh", ".py", ".txt", ".yml", ".yaml", "Makefile", "/run"];

/// Finds trailing whitespace, carriage returns, a missing final newline, and markers of an unfinished merge.
pub(super) fn lines(source: &Source) -> Vec<String> {
    let mut breaches = Vec::new();
    if !LINE_RULE_ENDINGS.iter().any(|ending| source.path.ends_with(ending)) {
        return breaches;
    }
    for (index, line) in source.text.split('\n').enumerate() {
        let at = index + 1;
        if line.ends_with([' ', '\t', '\r']) {
            breaches.push(format!("{}:{at}: blank at the end of the line", source.path));
        }
        if line.starts_with("<<<<<<< ") || line.starts_with(">>>>>>> ") {
            breaches.push(format!("{}:{at}: an unfinished merge", source.path));
        }
    }
    if !source.text.is_empty() && !source.text.ends_with('\n') {
        breaches.push(format!("{}: the last line has no end", source.path));
    }
    breaches
}

/// Finds forbidden words and file names, and sleeps in tests.
pub(super) fn words(source: &Source) -> Vec<String> {
    let mut breaches = Vec::new();
    let stem = source.path.rsplit('/').next().unwrap_or_default().trim_end_matches(".rs");
    if FILE_NAMES.contains(&stem) {
        breaches.push(format!("{}: a name that attracts everything", source.path));
    }
    // The loop that waits for a condition is written once, in a support file.
    let is_test = source.path.contains("/tests/") && !source.path.ends_with("/support.rs");
    for (index, line) in source.text.lines().enumerate() {
        let at = index + 1;
        let code = line.split("//").next().unwrap_or_default();
        for (first, second, instead) in WORDS {
            let is_excepted = *first == "unsafe" && source.path.starts_with(UNSAFE_CRATE);
            if code.contains(&format!("{first}{second}")) && !is_excepted {
                breaches.push(format!("{}:{at}: `{first}{second}`: {instead}", source.path));
            }
        }
        if is_test && code.contains("sleep(") {
            breaches.push(format!("{}:{at}: a test waits for a condition, it does not sleep", source.path));
        }
    }
    breaches
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(path: &str, text: &str) -> Source {
        Source { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn words_that_do_not_stay_are_found_in_code_only() {
        let mark = ["to", "do!()"].concat();
        assert_eq!(words(&source("crates/a/src/b.rs", &format!("fn f() {{ {mark} }}\n"))).len(), 1);
        assert!(words(&source("crates/a/src/b.rs", &format!("// no {mark}\n"))).is_empty());
        assert_eq!(words(&source("crates/a/src/utils.rs", "")).len(), 1);
        assert_eq!(words(&source("crates/a/tests/t.rs", "std::thread::sleep(x);\n")).len(), 1);
    }

    #[test]
    fn line_ends_are_checked() {
        assert_eq!(lines(&source("a.md", "one \ntwo")).len(), 2);
        assert!(lines(&source("a.md", "one\ntwo\n")).is_empty());
        assert!(lines(&source("a.bin", "one ")).is_empty());
    }
}
