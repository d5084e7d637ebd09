//! Expressions are read as RE2/J reads them, and at a bounded cost.

use ottla_pattern::{Alphabet, BYTES_MAX, Pattern};

#[test]
fn expressions_match_what_they_match_in_re2j() {
    let mut lines = include_str!("../data/re2j.tsv").lines().skip(1);
    let names: Vec<String> =
        lines.next().unwrap().split('\t').map(|name| name.replace(r"\n", "\n")).collect();
    for line in lines {
        let (text, expected) = line.split_once('\t').unwrap();
        for alphabet in [Alphabet::Unicode, Alphabet::Ascii] {
            let compiled = Pattern::compile(text, alphabet);
            assert_eq!(compiled.is_err(), expected == "invalid", "{text}: {:?}", compiled.err());
            let Ok(mut pattern) = compiled else { continue };
            assert_eq!(names.len(), expected.len());
            for (name, expected) in names.iter().zip(expected.chars()) {
                let expected = expected == 'x' && (alphabet == Alphabet::Unicode || name.is_ascii());
                assert_eq!(pattern.matches(name), expected, "{text} on {name:?} in {alphabet:?}");
            }
        }
    }
}

#[test]
fn large_classes_that_ignore_case_are_small_among_the_names_of_topics() {
    for (class, name) in [(r"[\s\S]", "a"), (r"[\x00-\x{10ffff}]", "b"), (r"\pL", "C"), (r"\P{Lu}", "-")] {
        let count = (BYTES_MAX - 4) / class.len();
        let mut pattern = Pattern::compile(&format!("(?i){}", class.repeat(count)), Alphabet::Ascii).unwrap();
        assert!(pattern.matches(&name.repeat(count)) && !pattern.matches(&name.repeat(count + 1)), "{class}");
    }
    assert!(Pattern::compile(r"[\p{L}\d._-]{1,249}", Alphabet::Ascii).unwrap().matches("a.b"));
}

#[test]
fn what_is_too_large_is_refused() {
    for (text, why) in [
        ("a".repeat(BYTES_MAX + 1), "longer than"),
        ("((a{999}){999}){999}".to_owned(), "when compiled"),
        (format!("({}ab){{999}}", "ab|".repeat(1300)), "when compiled"),
        (r"(([^\s\S]{999}){999}){999}".to_owned(), "when compiled"),
        (format!("(?i)[{}]", r"\pL".repeat(1000)), "classes are too large"),
        (format!("{}{}", "(".repeat(1000), ")*".repeat(1000)), "inside each other"),
        (format!("a{}", "*(?i)".repeat(800)), "repeats nothing"),
    ] {
        let error = Pattern::compile(&text, Alphabet::Unicode).map(drop).unwrap_err();
        assert!(error.contains(why), "{text}: {error}");
    }
    let deepest = format!("{}a{}", "(b|c".repeat(64), ")*".repeat(64));
    assert!(Pattern::compile(&deepest, Alphabet::Unicode).unwrap().matches("cb"));
}

#[test]
fn a_long_name_is_matched_in_many_steps() {
    let (mut pattern, name) = (Pattern::compile("a*b", Alphabet::Ascii).unwrap(), "a".repeat(10_000) + "b");
    let steps = (1..).find(|_| pattern.step(&name).inspect(|is_match| assert!(is_match)).is_some());
    assert!(steps > Some(100));
    assert!(!pattern.matches("a") && pattern.matches("b"));
}
