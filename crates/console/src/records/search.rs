//! Finds a text in keys, values and headers: in any case, and however JSON has escaped or spaced it.

use std::ops::Range;

use ottla_admin::schemas::typed::Timestamp;
use ottla_client_sdk::ConsumerRecord;

use super::content::{Content, Contents};
use super::view::{Shown, View, as_text, parse_hex};

/// JSON in a string of JSON is escaped twice, and so on.
const ESCAPE_DEPTH_MAX: usize = 4;
/// JSON allows white space around these characters.
const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ',', ':'];

pub(super) struct Search {
    /// The spellings that count, in lower case; none if every record matches.
    needles: Vec<String>,
    /// The text as hex, and whether it has spaces: `1234` is more likely a number.
    bytes: Option<(Vec<u8>, bool)>,
    has_punctuation: bool,
    /// Plain words are the same in the original and the readable form of a record, unlike dates, numbers and
    /// bytes in base64.
    pub is_plain_words: bool,
}

/// Where a record matches, in the text that is shown. A match that cannot be pointed at has an empty range.
#[derive(Default)]
pub(super) struct Found {
    pub in_key: Option<Range<usize>>,
    pub in_value: Option<Range<usize>>,
    /// With the header as `name=value`.
    pub in_header: Option<(String, Range<usize>)>,
}

impl Search {
    pub fn new(text: &str) -> Search {
        let plain = unescaped(text).map(|(sign, _)| sign).collect();
        // The text may start inside or outside of a JSON string.
        let [inside, outside] =
            [true, false].map(|is_quoted| compact(text, is_quoted).map(|(sign, _)| sign).collect());
        let mut needles: Vec<String> =
            [text.to_owned(), inside, outside, plain].iter().map(|text| lower(text)).collect();
        // A time that was copied from a column.
        let time = text.trim_end_matches(" UTC");
        needles.extend(Timestamp::parse(time).map(|_| lower(&time.replacen(' ', "T", 1))));
        needles.retain(|needle| !needle.is_empty());
        needles.sort_unstable();
        needles.dedup();
        let bytes = parse_hex(text).filter(|bytes| !bytes.is_empty());
        let may_be_base64 = text.len().is_multiple_of(4) && text.chars().skip(1).any(char::is_uppercase);
        Search {
            has_punctuation: needles.iter().any(|needle| needle.contains(PUNCTUATION)),
            is_plain_words: !may_be_base64 && text.chars().all(|sign| sign.is_alphabetic() || sign == ' '),
            needles,
            bytes: bytes.map(|bytes| (bytes, text.trim().contains(' '))),
        }
    }

    pub fn in_record(&self, record: &ConsumerRecord, contents: &Contents) -> Option<Found> {
        if self.needles.is_empty() {
            return Some(Found::default());
        }
        let in_content = |content: &Content| {
            let in_original = || self.in_payload(content.bytes(record)?, content.view());
            let Some(json) = &content.readable else { return in_original() };
            // The text may have been copied from the list or from the record's page.
            self.in_text(json, ESCAPE_DEPTH_MAX).or_else(|| in_original().map(|_| 0..0))
        };
        let (in_key, in_value) = (in_content(&contents.key), in_content(&contents.value));
        let in_header = record.headers().find_map(|(name, value)| self.in_header(name, value));
        let matches = in_key.is_some() || in_value.is_some() || in_header.is_some();
        matches.then_some(Found { in_key, in_value, in_header })
    }

    fn in_payload(&self, bytes: &[u8], view: View) -> Option<Range<usize>> {
        // Validating JSON takes longer than searching it, and only matters around punctuation.
        if !self.has_punctuation
            && matches!(view, View::Auto | View::Json)
            && let Some(text) = as_text(bytes)
        {
            return self.in_text(text, ESCAPE_DEPTH_MAX);
        }
        let unseen = || self.in_text(&String::from_utf8_lossy(bytes), ESCAPE_DEPTH_MAX).map(|_| 0..0);
        match view.show(bytes).0 {
            Shown::Text(text) => self.in_text(&text, ESCAPE_DEPTH_MAX),
            Shown::Json(text) => self.in_text(text, ESCAPE_DEPTH_MAX).or_else(|| self.in_compact(text)),
            Shown::Number(text) => self.in_text(&text, 0),
            Shown::Hex(_) => match &self.bytes {
                Some((wanted, has_spaces))
                    if (*has_spaces || view == View::Hex)
                        && bytes.windows(wanted.len()).any(|some| some == wanted) =>
                {
                    Some(0..0)
                }
                _ => unseen(),
            },
        }
    }

    fn in_compact(&self, json: &str) -> Option<Range<usize>> {
        if !self.has_punctuation || !json.bytes().any(|byte| byte.is_ascii_whitespace()) {
            return None;
        }
        let text: String = compact(json, false).map(|(sign, _)| sign).collect();
        Some(source(compact(json, false), self.in_text(&text, ESCAPE_DEPTH_MAX)?))
    }

    fn in_header(&self, name: &[u8], value: Option<&[u8]>) -> Option<(String, Range<usize>)> {
        let bytes = value.map_or_else(|| name.to_vec(), |value| [name, b"=", value].concat());
        let text = String::from_utf8_lossy(&bytes);
        self.in_text(&text, ESCAPE_DEPTH_MAX).map(|found| (text.into_owned(), found))
    }

    /// `depth` is how often escapes are still undone.
    fn in_text(&self, text: &str, depth: usize) -> Option<Range<usize>> {
        let lowered = lower(text);
        let find = |needle: &String| lowered.find(needle).map(|at| at..at + needle.len());
        if let Some(found) = self.needles.iter().find_map(find) {
            return Some(if text.is_ascii() { found } else { source(in_lower_case(text), found) });
        }
        if depth == 0 || !text.contains('\\') {
            return None;
        }
        let plain: String = unescaped(text).map(|(sign, _)| sign).collect();
        let found = (plain.len() < text.len()).then(|| self.in_text(&plain, depth - 1))??;
        Some(source(unescaped(text), found))
    }
}

/// A character of a converted text, and the bytes of the original from which it comes.
type Converted = (char, Range<usize>);

/// The bytes of the original for a range of the converted text.
fn source(converted: impl Iterator<Item = Converted>, found: Range<usize>) -> Range<usize> {
    let (mut at, mut source) = (0, 0..0);
    for (sign, from) in converted {
        if at >= found.end {
            break;
        }
        source = if at <= found.start { from } else { source.start..from.end };
        at += sign.len_utf8();
    }
    source
}

fn lower(text: &str) -> String {
    if text.is_ascii() {
        text.to_ascii_lowercase()
    } else {
        in_lower_case(text).map(|(sign, _)| sign).collect()
    }
}

fn in_lower_case(text: &str) -> impl Iterator<Item = Converted> {
    let lower =
        |(at, sign): (usize, char)| sign.to_lowercase().map(move |low| (low, at..at + sign.len_utf8()));
    text.char_indices().flat_map(lower)
}

/// A piece of JSON without the white space around its punctuation. `is_quoted` is whether it starts inside a string.
fn compact(text: &str, mut is_quoted: bool) -> impl Iterator<Item = Converted> {
    let (mut is_escaped, mut run_end, mut is_padding) = (false, 0, false);
    text.char_indices().filter_map(move |(at, sign)| {
        is_quoted ^= sign == '"' && !is_escaped;
        is_escaped = sign == '\\' && !is_escaped;
        if !is_quoted && sign.is_ascii_whitespace() && at >= run_end {
            let after = text[at..].trim_ascii_start();
            run_end = text.len() - after.len();
            is_padding = text[..at].ends_with(PUNCTUATION) || after.starts_with(PUNCTUATION);
        }
        (at >= run_end || !is_padding).then_some((sign, at..at + sign.len_utf8()))
    })
}

/// A backslash that begins no escape of JSON stays.
fn unescaped(text: &str) -> impl Iterator<Item = Converted> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let first = text[at..].chars().next()?;
        let (sign, size) = escape(&text[at..]).unwrap_or((first, first.len_utf8()));
        at += size;
        Some((sign, at - size..at))
    })
}

/// The character for the escape with which `text` begins, and the length of that.
fn escape(text: &str) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix("\\u").filter(|digits| !digits.starts_with('+'))?;
        u16::from_str_radix(digits, 16).ok()
    };
    let sign = match text.strip_prefix('\\')?.chars().next()? {
        sign @ ('"' | '\\' | '/') => sign,
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        _ => {
            let sign = char::decode_utf16(std::iter::once(unit(0)?).chain(unit(6))).next()?.ok()?;
            return Some((sign, 6 * sign.len_utf16()));
        }
    };
    Some((sign, 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_however_it_is_escaped_and_in_any_case() {
        for (value, search, marked) in [
            (r#"{"a":"Caf\u00E9 noir"}"#, "café", Some(r"Caf\u00E9")),
            (r#"{"a":"\u00c9cole"}"#, "école", Some(r"\u00c9cole")),
            (r#"{"a":"http:\/\/x\/y"}"#, "//x/y", Some(r"\/\/x\/y")),
            (r#"{"a":"say \"hi\""}"#, "y \"hi\"", Some(r#"y \"hi\""#)),
            (r#"{"a":"C:\\new"}"#, r"c:\new", Some(r"C:\\new")),
            (r#"["\ud83d\ude00!"]"#, "😀", Some(r"\ud83d\ude00")),
            (r#"{"body":"{\"name\":\"Zo\\u00eb\"}"}"#, r#""name":"zoë""#, Some(r#"\"name\":\"Zo\\u00eb\""#)),
            (r#"{"a":"\u00e9"}"#, r"\u00e9", Some(r"\u00e9")),
            (r#"["2026-01-31T12:00:00Z"]"#, "2026-01-31 12:00:00 UTC", Some("2026-01-31T12:00:00")),
            ("İİ CAFÉ", r"caf\u00e9", Some("CAFÉ")),
            (r#"{"a":1,"b":2}"#, r#""a": 1, "b""#, Some(r#""a":1,"b""#)),
            (r#"{"a" : "x, y"}"#, r#""a":"x, y""#, Some(r#""a" : "x, y""#)),
            ("{\"ab\":\n\t[ 1,\r\n 2 ]}", r#"b" :[1, 2]"#, Some("b\":\n\t[ 1,\r\n 2 ]")),
            (r#"{"a": "\", y"}"#, ",y", None),
            (r#"{"a": "NewYork"}"#, "new york", None),
            (r"\ud83d \u12 \u+0e9 \u00€ \", "é", None),
        ] {
            let found = Search::new(search).in_payload(value.as_bytes(), View::Auto);
            assert_eq!(found.map(|found| &value[found]), marked, "{search} in {value}");
        }
    }

    #[test]
    fn bytes_are_searched_as_they_are_shown() {
        let bytes = b"\x00\x00\x12\x34";
        let finds = |search: &str, view| Search::new(search).in_payload(bytes, view).is_some();
        assert!(finds("4660", View::Integer) && !finds("4660", View::Auto));
        assert!(finds("12 34", View::Auto) && finds("1234", View::Hex) && !finds("1234", View::Auto));
        assert!(Search::new("anna").in_payload(b"\xff\x08Anna", View::Auto).is_some());
    }

    #[test]
    fn a_header_is_found_by_name_value_or_both() {
        for search in ["trace", "AB1", "id=ab"] {
            assert!(Search::new(search).in_header(b"trace-id", Some(b"ab1")).is_some(), "{search}");
        }
        assert!(Search::new("id=").in_header(b"trace-id", None).is_none());
    }
}
