//! Text from people: files in whatever encoding an editor or a shell has saved them, and names that others have chosen.
//! Also counts in messages for people.

use std::borrow::Cow;
use std::fmt::Display;

/// A count with a regular noun: `1 unread record`, `2 unread records`.
pub fn counted(count: impl Display, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// A count with the words that agree with it: `1 batch is`, `2 batches are`.
pub fn counted_as(count: impl Display, singular: &str, plural: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { singular } else { plural })
}

/// How a file encodes its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8, or another encoding in which ASCII stands for itself.
    Bytes,
    /// UTF-16 with the low byte first, as PowerShell's `>` and Notepad's "Unicode" write it.
    Utf16Le,
    /// UTF-16 with the high byte first.
    Utf16Be,
}

impl Encoding {
    /// The encoding that a byte order mark at the start of `bytes` names, and the length of that mark.
    pub fn of_mark(bytes: &[u8]) -> Option<(Encoding, usize)> {
        match bytes {
            [0xef, 0xbb, 0xbf, ..] => Some((Encoding::Bytes, 3)),
            [0xff, 0xfe, ..] => Some((Encoding::Utf16Le, 2)),
            [0xfe, 0xff, ..] => Some((Encoding::Utf16Be, 2)),
            _ => None,
        }
    }

    /// The encoding of a file that is known to be text. Without a mark, UTF-16 shows by the zero byte in its first character.
    fn of_text(bytes: &[u8]) -> (Encoding, usize) {
        Encoding::of_mark(bytes).unwrap_or(match bytes {
            [1..=0xff, 0, ..] => (Encoding::Utf16Le, 0),
            [0, 1..=0xff, ..] => (Encoding::Utf16Be, 0),
            _ => (Encoding::Bytes, 0),
        })
    }
}

/// Why a file is not text. It never quotes the file, which may contain passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// An odd number of bytes, or half of a surrogate pair.
    #[error("it begins as UTF-16, but does not continue so; save it as UTF-8")]
    BrokenUtf16,
    /// A zero character.
    #[error(
        "line {line} has zero bytes, as when PowerShell's >> has appended UTF-16 to another encoding; save the file as UTF-8"
    )]
    ZeroBytes {
        /// From 1.
        line: usize,
    },
    /// Lines of ASCII, read as UTF-16.
    #[error("it begins as UTF-16, but line {line} was appended in another encoding; save the file as UTF-8")]
    MixedUtf16 {
        /// From 1.
        line: usize,
    },
}

/// Decodes a text file: UTF-8 or UTF-16, with or without a byte order mark, and otherwise Latin-1, like Java. Line ends are kept,
/// except in a file without LF: there CR ends lines, as in Excel's "CSV (Macintosh)", and becomes LF.
///
/// # Errors
/// A file that mixes encodings, of which a part would be misread, or that is not text.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (encoding, mark) = Encoding::of_text(bytes);
    let bytes = &bytes[mark..];
    let text = match encoding {
        Encoding::Utf16Le => decode_utf16(bytes, u16::from_le_bytes)?,
        Encoding::Utf16Be => decode_utf16(bytes, u16::from_be_bytes)?,
        Encoding::Bytes => match std::str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(_) => bytes.iter().map(|&byte| char::from(byte)).collect(),
        },
    };
    let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };
    match text.split('\n').position(|line| line.contains('\0')) {
        Some(index) => Err(NotText::ZeroBytes { line: index + 1 }),
        // Files that were joined with `cat` have a mark at the start of each part.
        None => Ok(text.replace("\n\u{feff}", "\n")),
    }
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(NotText::BrokenUtf16) };
    let units: Vec<u16> = pairs.iter().map(|&pair| unit(pair)).collect();
    // Appended ASCII has no line feed of UTF-16, so it is the last line. It reads as Chinese, and its settings would be lost.
    let lines = units.split(|&unit| unit == u16::from(b'\n'));
    let last = &bytes[bytes.len() - 2 * lines.clone().next_back().map_or(0, <[u16]>::len)..];
    let is_ascii = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    if last.iter().all(is_ascii) && last.contains(&b'=') {
        return Err(NotText::MixedUtf16 { line: lines.count() });
    }
    String::from_utf16(&units).map_err(|_| NotText::BrokenUtf16)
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
