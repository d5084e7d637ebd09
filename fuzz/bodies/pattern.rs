//! The body of the fuzz target `pattern`; the tests of `ottla-pattern` replay its corpus through the same function.

use ottla_pattern::{Alphabet, Pattern};

/// The first line is an expression, and the others are names. For names in ASCII, the alphabet makes no difference.
pub fn pattern(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    let (expression, names) = text.split_once('\n').unwrap_or((text, ""));
    let Ok(mut ascii) = Pattern::compile(expression, Alphabet::Ascii) else { return };
    ottla_pattern::translate(expression).expect("it has compiled");
    let Ok(mut unicode) = Pattern::compile(expression, Alphabet::Unicode) else { return };
    for name in names.split('\n') {
        assert_eq!(ascii.matches(name), unicode.matches(name) && name.is_ascii(), "{name}");
    }
}
