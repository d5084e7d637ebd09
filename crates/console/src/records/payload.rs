//! Keys, values and headers as markup: JSON as JSON, text as text, other bytes as hex. Whatever they contain stays text.

use std::fmt::Write as _;
use std::ops::Range;

use maud::{Markup, PreEscaped, Render as _, html};

/// How much of a key or value a list shows.
const PREVIEW_BYTES_MAX: usize = 200;
/// How much of it stands before a match that would otherwise be out of sight.
const PREVIEW_LEAD_BYTES: usize = 24;
/// Larger payloads get no colours: browsers are slow with that many elements.
const COLOURED_BYTES_MAX: usize = 128 << 10;
/// JSON that is deeper than this, or would be larger when indented, is shown as it was written.
const JSON_DEPTH_MAX: usize = 32;
const JSON_MARKUP_BYTES_MAX: usize = 6 << 20;
const HEX_LINE_BYTES: usize = 16;

/// Where `needle`, which is in lower case, first occurs. The case of ASCII letters is ignored. In bytes that are not
/// UTF-8 the range is only approximate.
pub(super) fn find(bytes: &[u8], needle: &str) -> Option<Range<usize>> {
    let at = String::from_utf8_lossy(bytes).to_ascii_lowercase().find(needle)?;
    Some(at..at + needle.len())
}

/// One short line, which shows the match if there is one.
pub(super) fn preview(bytes: Option<&[u8]>, found: Option<Range<usize>>) -> Markup {
    let Some(bytes @ [_, ..]) = bytes else { return absent(bytes) };
    let mut out = String::new();
    let is_cut = match as_text(bytes) {
        None => {
            let shown = bytes.len().min(PREVIEW_BYTES_MAX / 4);
            out.push_str("<span class=\"payload-tag\">hex</span> ");
            push_hex(&mut out, &bytes[..shown]);
            shown < bytes.len()
        }
        Some(text) => {
            let lead = found.as_ref().map_or(0, |found| found.start.saturating_sub(PREVIEW_LEAD_BYTES));
            let (start, end) = (boundary(text, lead), boundary(text, lead + PREVIEW_BYTES_MAX));
            let (shown, is_cut) = (&text[start..end], end < text.len());
            if let Some(found) = found {
                let found = found.start..found.end.min(end);
                out.push_str(if start > 0 { "…" } else { "" });
                push_text(&mut out, &text[start..found.start], Style::LINE);
                out.push_str("<mark>");
                push_text(&mut out, &text[found.clone()], Style::LINE);
                out.push_str("</mark>");
                push_text(&mut out, &text[found.end..end], Style::LINE);
            } else if is_json(shown, is_cut) {
                push_json(&mut out, shown, Style::LINE);
            } else {
                push_text(&mut out, shown, Style::LINE);
            }
            is_cut
        }
    };
    out.push_str(if is_cut { "…" } else { "" });
    PreEscaped(out)
}

/// The name of the format, and at most `bytes_max` of the payload as the content of a `pre`.
pub(super) fn full(bytes: &[u8], bytes_max: usize) -> (&'static str, Markup) {
    let style = Style { has_lines: true, has_colours: bytes.len() <= COLOURED_BYTES_MAX };
    let mut out = String::new();
    let format = match as_text(bytes) {
        None => {
            push_dump(&mut out, &bytes[..bytes.len().min(bytes_max)]);
            "Hex"
        }
        Some(text) if text.len() <= bytes_max && is_json(text, false) && push_json(&mut out, text, style) => {
            "JSON"
        }
        Some(text) => {
            out.clear();
            push_text(&mut out, &text[..boundary(text, bytes_max)], style);
            "Text"
        }
    };
    out.push_str(if bytes.len() > bytes_max { "…" } else { "" });
    (format, PreEscaped(out))
}

/// Null or empty, in a way that no text looks like.
pub(super) fn absent(bytes: Option<&[u8]>) -> Markup {
    html! { span.payload-tag { @if bytes.is_none() { "null" } @else { "empty" } } }
}

#[derive(Clone, Copy)]
struct Style {
    has_lines: bool,
    has_colours: bool,
}

impl Style {
    const LINE: Style = Style { has_lines: false, has_colours: true };
}

/// Binary numbers are often valid UTF-8, so that the share of control characters counts, too.
fn as_text(bytes: &[u8]) -> Option<&str> {
    let head = &bytes[..bytes.len().min(PREVIEW_BYTES_MAX)];
    let controls = head.iter().filter(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()).count();
    str::from_utf8(bytes).ok().filter(|_| controls * 4 <= head.len())
}

/// The last boundary between characters that is not after `at`.
fn boundary(text: &str, at: usize) -> usize {
    (0..=at.min(text.len())).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0)
}

/// Whether this is an object or an array, or, if it `is_cut`, the beginning of one.
fn is_json(text: &str, is_cut: bool) -> bool {
    text.trim_start().starts_with(['{', '['])
        && serde_json::from_str::<serde::de::IgnoredAny>(text)
            .err()
            .is_none_or(|error| is_cut && error.is_eof())
}

/// Works on tokens and not on parsed values, which would round numbers, sort keys and drop duplicates. Returns false if
/// it has given up at a limit.
fn push_json(out: &mut String, text: &str, style: Style) -> bool {
    let (mut rest, mut depth, mut previous) = (text.trim_start(), 0_usize, ' ');
    while let Some(first) = rest.chars().next() {
        let (token, after) = rest.split_at(token_bytes(rest));
        rest = after.trim_start();
        let (has_opened, closes) = (matches!(previous, '{' | '['), matches!(first, '}' | ']'));
        depth = (depth + usize::from(has_opened)).saturating_sub(usize::from(closes));
        if style.has_lines && (previous == ',' || has_opened != closes) {
            if depth > JSON_DEPTH_MAX || out.len() > JSON_MARKUP_BYTES_MAX {
                return false;
            }
            out.push('\n');
            out.extend(std::iter::repeat_n("  ", depth));
        } else if matches!(previous, ',' | ':') {
            out.push(' ');
        }
        let class = match first {
            '{' | '}' | '[' | ']' | ',' | ':' => None,
            '"' if rest.starts_with(':') => Some("json-key"),
            '"' => Some("json-string"),
            't' | 'f' | 'n' => Some("json-literal"),
            _ => Some("json-number"),
        };
        let class = class.filter(|_| style.has_colours);
        if let Some(class) = class {
            out.extend(["<span class=\"", class, "\">"]);
        }
        push_text(out, token, style);
        out.push_str(if class.is_some() { "</span>" } else { "" });
        previous = first;
    }
    true
}

/// The length of the token with which `text` begins; at least 1.
fn token_bytes(text: &str) -> usize {
    let ends_word = |c: char| c.is_ascii_whitespace() || "{}[],:".contains(c);
    let Some(content) = text.strip_prefix('"') else {
        return text.find(ends_word).unwrap_or(text.len()).max(1);
    };
    let mut is_escaped = false;
    let quote = content.bytes().position(|byte| {
        let ends = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        ends
    });
    quote.map_or(text.len(), |at| at + 2)
}

/// Escapes for HTML, and spells out the characters that would be invisible or reorder what follows them.
fn push_text(out: &mut String, text: &str, style: Style) {
    let is_hidden = |c: char| match c {
        '\n' | '\t' => !style.has_lines,
        '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}' => true,
        '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' => true,
        _ => c.is_control(),
    };
    let mut start = 0;
    for (at, hidden) in text.match_indices(is_hidden) {
        text[start..at].render_to(out);
        out.push_str(if style.has_colours { "<span class=\"escape\">" } else { "" });
        out.extend(hidden.escape_default());
        out.push_str(if style.has_colours { "</span>" } else { "" });
        start = at + hidden.len();
    }
    text[start..].render_to(out);
}

fn push_hex(out: &mut String, bytes: &[u8]) {
    let digit = |value: u8| char::from(b"0123456789abcdef"[usize::from(value)]);
    for byte in bytes {
        out.extend([digit(byte >> 4), digit(byte & 15), ' ']);
    }
}

/// Lines of position, hex and ASCII.
fn push_dump(out: &mut String, bytes: &[u8]) {
    for (index, line) in bytes.chunks(HEX_LINE_BYTES).enumerate() {
        write!(out, "{:06x}  ", index * HEX_LINE_BYTES).expect("a string takes everything");
        push_hex(out, line);
        out.extend(std::iter::repeat_n("   ", HEX_LINE_BYTES - line.len()));
        out.push(' ');
        let shown = |byte: &u8| if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '.' };
        line.iter().map(shown).collect::<String>().render_to(out);
        out.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text that a browser shows.
    fn seen(markup: &Markup) -> String {
        let parts = markup.0.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text));
        parts.collect::<String>().replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">")
    }

    fn check(bytes: &[u8], format: &str, expected: &str) {
        let (found, markup) = full(bytes, 1 << 20);
        assert_eq!((found, seen(&markup).as_str()), (format, expected));
    }

    #[test]
    fn json_keeps_its_numbers_order_and_duplicate_keys() {
        let json = br#" {"z":12345678901234567890123,"a":[1.10,1e999,{ },[]],"z":"\\\",:{","n":null}"#;
        let expected = "{\n  \"z\": 12345678901234567890123,\n  \"a\": [\n    1.10,\n    1e999,\n    {},\n    []\n  ],\n  \"z\": \"\\\\\\\",:{\",\n  \"n\": null\n}";
        check(json, "JSON", expected);
    }

    #[test]
    fn broken_or_very_deep_json_is_text() {
        check(b"{\"a\":1", "Text", "{\"a\":1");
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        check(deep.as_bytes(), "Text", &deep);
    }

    #[test]
    fn hidden_characters_are_spelled_out_and_other_bytes_are_hex() {
        check("a\u{202e}b\u{1b}[0m\r\nü".as_bytes(), "Text", "a\\u{202e}b\\u{1b}[0m\\r\nü");
        check(&[0, 0, 0, b'A'], "Hex", &format!("000000  00 00 00 41 {} ...A\n", "   ".repeat(12)));
    }

    #[test]
    fn a_script_stays_text_in_every_format() {
        for bytes in [&b"<script>x</script>"[..], br#"{"<script>":"<script>"}"#, b"\xff<script>"] {
            let found = find(bytes, "<script>");
            for markup in [full(bytes, 100).1, preview(Some(bytes), None), preview(Some(bytes), found)] {
                assert!(!markup.0.contains("<script"), "{}", markup.0);
            }
        }
    }

    #[test]
    fn null_empty_and_the_word_null_look_different() {
        let [null, empty, word] = [None, Some(&b""[..]), Some(b"null")].map(|bytes| preview(bytes, None).0);
        assert!(null != empty && null != word, "{null}");
    }

    #[test]
    fn a_preview_is_short_and_shows_the_match() {
        let text = format!("{0}Needle{0}", "€".repeat(200_000));
        for found in [None, find(text.as_bytes(), "needle")] {
            let markup = preview(Some(text.as_bytes()), found.clone()).0;
            assert!(markup.len() < 300 && markup.ends_with('…'), "{markup}");
            assert_eq!(markup.contains("<mark>Needle</mark>"), found.is_some());
        }
    }
}
