//! Sets of characters: those with names, and ignoring case.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use crate::Alphabet;

/// Ranges and cased characters that the classes of one expression may have together. This bounds the time for reading it.
const WORK_MAX: usize = 100_000;

/// All characters that have another case. The library folds a class by visiting each of its characters, of which there may be a million.
static CASED: LazyLock<ClassUnicode> =
    LazyLock::new(|| unicode("Changes_When_Casemapped").expect("a property of Unicode"));
/// ASCII, and the two other characters that are a case of one of its letters.
static FOLDS_TO_ASCII: LazyLock<ClassUnicode> =
    LazyLock::new(|| of_ranges("\0\x7f\u{17f}\u{17f}\u{212a}\u{212a}"));

/// Makes the classes of one expression.
pub(crate) struct Classes {
    alphabet: Alphabet,
    work: usize,
}

impl Classes {
    pub(crate) fn new(alphabet: Alphabet) -> Self {
        Self { alphabet, work: 0 }
    }

    /// What `class` stands for among the characters of the alphabet. Case is ignored before it is negated.
    pub(crate) fn finish(
        &mut self,
        mut class: ClassUnicode,
        ignores_case: bool,
        is_negated: bool,
    ) -> Result<ClassUnicode, String> {
        if self.alphabet == Alphabet::Ascii {
            class.intersect(&FOLDS_TO_ASCII);
        }
        if ignores_case {
            let mut cased = class.clone();
            cased.intersect(&CASED);
            self.work += cased.iter().map(ClassUnicodeRange::len).sum::<usize>();
            cased.case_fold_simple();
            class.union(&cased);
        }
        if is_negated {
            class.negate();
        }
        if self.alphabet == Alphabet::Ascii {
            class.intersect(&range(0, 0x7f));
        }
        self.work += class.ranges().len();
        if self.work > WORK_MAX { Err("its classes are too large".to_owned()) } else { Ok(class) }
    }
}

/// The characters with these codes. Surrogates are none.
pub(crate) fn range(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last)))
}

/// `\d`, `\s` or `\w`, which know only ASCII.
pub(crate) fn perl(letter: char) -> Option<ClassUnicode> {
    match letter {
        'd' => posix("digit"),
        's' => Some(of_ranges("\t\n\x0c\r  ")),
        'w' => posix("word"),
        _ => None,
    }
}

/// `[:name:]`
pub(crate) fn posix(name: &str) -> Option<ClassUnicode> {
    Some(of_ranges(match name {
        "alnum" => "09AZaz",
        "alpha" => "AZaz",
        "ascii" => "\0\x7f",
        "blank" => "\t\t  ",
        "cntrl" => "\0\x1f\x7f\x7f",
        "digit" => "09",
        "graph" => "!~",
        "lower" => "az",
        "print" => " ~",
        "punct" => "!/:@[`{~",
        "space" => "\t\r  ",
        "upper" => "AZ",
        "word" => "09AZ__az",
        "xdigit" => "09AFaf",
        _ => return None,
    }))
}

/// `\p{name}`
pub(crate) fn unicode(name: &str) -> Option<ClassUnicode> {
    if name == "Cs" {
        return Some(ClassUnicode::empty());
    }
    // With a `=`, the library would take properties that cost more to look up.
    let is_name = name.chars().all(|sign| sign.is_ascii_alphabetic() || sign == '_');
    match regex_syntax::parse(&is_name.then(|| format!(r"\p{{{name}}}"))?).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        // A category of one character.
        HirKind::Literal(literal) => Some(of_ranges(&str::from_utf8(&literal.0).ok()?.repeat(2))),
        _ => None,
    }
}

/// From the first and the last character of each range.
fn of_ranges(ends: &str) -> ClassUnicode {
    let ends: Vec<char> = ends.chars().collect();
    ClassUnicode::new(ends.chunks(2).map(|range| ClassUnicodeRange::new(range[0], range[1])))
}
