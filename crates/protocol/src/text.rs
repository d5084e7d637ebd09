//! Text from people: the content of files, and names that others have chosen. Also counts and durations in messages.

use std::borrow::Cow;
use std::fmt::Display;

use encoding_rs::{DecoderResult, Encoding, UTF_8};

/// A count with a regular noun: `1 unread record`, `2 unread records`.
pub fn counted(count: impl Display, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// A count with the words that agree with it: `1 batch is`, `2 batches are`.
pub fn counted_as(count: impl Display, singular: &str, plural: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { singular } else { plural })
}

/// A duration in a sentence, rounded down to the largest unit of which it has at least two: `90 s`, `3 min`.
pub fn span(ms: i64) -> String {
    let seconds = ms.max(0) / 1000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Why a file is not text. It never quotes the file, which may contain passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// Bytes that stand for no character.
    #[error("line {line} is not valid {encoding}; save the file as UTF-8")]
    Malformed {
        /// From 1.
        line: usize,
        /// The name of the encoding in which the file was read.
        encoding: &'static str,
    },
    /// A zero character.
    #[error("line {line} has zero bytes, as UTF-16 without a byte order mark does; save the file as UTF-8")]
    ZeroBytes {
        /// From 1.
        line: usize,
    },
}

/// Decodes a text file. It is in UTF-8, unless it begins with the byte order mark of UTF-16. The mark is dropped; line ends are kept.
///
/// # Errors
/// The first line that is not text in that encoding.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let mut text = String::new();
    Decoder::default().decode(bytes, true, &mut text)?;
    Ok(text)
}

/// Whether `bytes` begin with the byte order mark of UTF-8 or UTF-16.
pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

/// [`decode`] for a file that arrives in pieces.
pub struct Decoder {
    decoder: encoding_rs::Decoder,
    /// The line in which the text so far ends.
    line: usize,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { decoder: UTF_8.new_decoder(), line: 1 }
    }
}

impl Decoder {
    /// Appends the text of the next piece to `text`. It must not be called again after the last piece, or after an error.
    ///
    /// # Errors
    /// As for [`decode`]. The text before the error has been appended.
    pub fn decode(&mut self, piece: &[u8], is_last: bool, text: &mut String) -> Result<(), NotText> {
        let start = text.len();
        let bytes_max = self.decoder.max_utf8_buffer_length_without_replacement(piece.len());
        text.reserve(bytes_max.expect("the piece is in memory, so its size is far from overflowing"));
        let (result, _) = self.decoder.decode_to_string_without_replacement(piece, text, is_last);
        let zero = text[start..].find('\0');
        if let Some(zero) = zero {
            text.truncate(start + zero);
        }
        self.line += text[start..].matches('\n').count();
        match result {
            _ if zero.is_some() => Err(NotText::ZeroBytes { line: self.line }),
            DecoderResult::InputEmpty => Ok(()),
            DecoderResult::Malformed(..) => {
                Err(NotText::Malformed { line: self.line, encoding: self.decoder.encoding().name() })
            }
            DecoderResult::OutputFull => unreachable!("room for the longest text was reserved"),
        }
    }
}

/// Whether a terminal or an editor acts on this character instead of showing it: control characters, separators of lines, and
/// all that set the direction of the text around them (Unicode's Bidi_Control).
pub fn is_unprintable(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// `text` as one line for a terminal, a log or a label, with a blank for each [unprintable](is_unprintable) character.
pub fn printable(text: &str) -> Cow<'_, str> {
    if text.contains(is_unprintable) { text.replace(is_unprintable, " ").into() } else { text.into() }
}

/// `text` without its middle, if it has more than `bytes_max` bytes.
pub fn abridged(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return text.into();
    }
    let head = &text[..text.floor_char_boundary(bytes_max / 2)];
    let tail = &text[text.ceil_char_boundary(text.len() - bytes_max / 2)..];
    format!("{head} ... {tail}").into()
}

/// `text` with `\uXXXX` for each [unprintable](is_unprintable) character, where nothing may be lost. A line of JSON keeps its meaning.
pub fn escaped(text: &str) -> Cow<'_, str> {
    let is_plain = text.bytes().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~'));
    if is_plain || !text.contains(is_unprintable) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_unprintable(character) {
            true => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
            false => escaped.push(character),
        }
    }
    escaped.into()
}
