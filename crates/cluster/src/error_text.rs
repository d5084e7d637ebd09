//! Bounds the length of error messages in responses.

use ottla_protocol::wire::Str;

use crate::limits::ERROR_TEXT_BYTES_MAX;

/// An error message that fits into every version of a response. If it repeats long names, its middle is omitted.
#[must_use]
pub fn error_text(text: &str) -> Str {
    if text.len() <= ERROR_TEXT_BYTES_MAX {
        return Str::from(text);
    }
    let head = &text[..text.floor_char_boundary(ERROR_TEXT_BYTES_MAX / 2)];
    let tail = &text[text.ceil_char_boundary(text.len() - ERROR_TEXT_BYTES_MAX / 2)..];
    Str::from(format!("{head} ... {tail}"))
}
