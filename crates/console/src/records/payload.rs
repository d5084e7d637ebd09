//! Keys, values and headers as markup, in the form that `view` has found for them. Whatever they contain stays text.

use std::fmt::Write as _;
use std::ops::Range;

use maud::{Html, ToHtml as _, html};

use super::view::{Shown, View, hex};
use crate::legible;
use crate::table::Key;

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

/// One short line, which shows the match if there is one.
pub(super) fn preview(bytes: Option<&[u8]>, view: View, found: Option<Range<usize>>) -> Html {
    let Some(bytes @ [_, ..]) = bytes else { return absent(bytes) };
    let (shown, remark) = view.show(bytes);
    let mut out = html! { @if let Some(remark) = remark { span.payload-tag { (remark) } " " } }.into_string();
    let text: &str = match &shown {
        Shown::Text(text) => text,
        Shown::Json(text) => text,
        Shown::Number(text) => text,
        Shown::Hex(_) => {
            let head = &bytes[..bytes.len().min(PREVIEW_BYTES_MAX / 4)];
            return html! { (Html::from_already_escaped(out)) span.payload-tag { "hex" } " " (hex(head)) @if head.len() < bytes.len() { "…" } };
        }
    };
    let lead = found.as_ref().map_or(0, |found| found.start.saturating_sub(PREVIEW_LEAD_BYTES));
    let (start, end) = (boundary(text, lead), boundary(text, lead + PREVIEW_BYTES_MAX));
    if let Some(found) = found {
        let found = found.start..found.end.min(end);
        out.push_str(if start > 0 { "…" } else { "" });
        push_text(&mut out, &text[start..found.start], Style::LINE);
        out.push_str("<mark>");
        push_text(&mut out, &text[found.clone()], Style::LINE);
        out.push_str("</mark>");
        push_text(&mut out, &text[found.end..end], Style::LINE);
    } else if matches!(shown, Shown::Text(_)) {
        push_text(&mut out, &text[..end], Style::LINE);
    } else {
        push_json(&mut out, &text[..end], Style::LINE);
    }
    out.push_str(if end < text.len() { "…" } else { "" });
    Html::from_already_escaped(out)
}

/// By what a column of previews is sorted.
pub(super) fn order(bytes: Option<&[u8]>, view: View) -> Key {
    let head = |text: &str| text[..boundary(text, PREVIEW_BYTES_MAX)].into();
    match bytes.map(|bytes| view.show(bytes).0) {
        None => Key::Unknown,
        Some(Shown::Text(text)) => head(&text),
        Some(Shown::Json(text)) => head(text),
        Some(Shown::Number(text)) => text.parse().or_else(|_| text.parse().map(float_rank)).ok().into(),
        Some(Shown::Hex(bytes)) => Key::Text(hex(&bytes[..bytes.len().min(PREVIEW_BYTES_MAX)])),
    }
}

/// An integer that sorts as `f64::total_cmp` does.
pub(super) fn float_rank(float: f64) -> i64 {
    (float.to_bits() as i64) ^ if float.is_sign_negative() { i64::MAX } else { 0 }
}

/// The name of the format, and at most `bytes_max` of the payload as the content of a `pre`.
pub(super) fn full(shown: &Shown<'_>, bytes_max: usize) -> (&'static str, Html) {
    let mut out = String::new();
    let text: &str = match shown {
        Shown::Text(text) => text,
        Shown::Json(text) => text,
        Shown::Number(text) => return ("Number", html! { (text) }),
        Shown::Hex(bytes) => {
            push_dump(&mut out, &bytes[..bytes.len().min(bytes_max)]);
            return ("Hex", Html::from_already_escaped(out + if bytes.len() > bytes_max { "…" } else { "" }));
        }
    };
    let style = Style { has_lines: true, has_colours: text.len() <= COLOURED_BYTES_MAX };
    if matches!(shown, Shown::Json(_)) && text.len() <= bytes_max && push_json(&mut out, text, style) {
        return ("JSON", Html::from_already_escaped(out));
    }
    out.clear();
    push_text(&mut out, &text[..boundary(text, bytes_max)], style);
    ("Text", Html::from_already_escaped(out + if text.len() > bytes_max { "…" } else { "" }))
}

/// The content of a `pre` for a text that is no record. JSON gets colours.
pub(crate) fn highlighted(text: &str) -> Html {
    full(&View::Auto.show(text.as_bytes()).0, usize::MAX).1
}

pub(crate) fn plain_text(text: &str) -> Html {
    html! { bdi dir="ltr" { (full(&Shown::Text(text.into()), usize::MAX).1) } }
}

/// Null or empty, in a way that no text looks like.
pub(super) fn absent(bytes: Option<&[u8]>) -> Html {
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

/// The last boundary between characters that is not after `at`.
fn boundary(text: &str, at: usize) -> usize {
    (0..=at.min(text.len())).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0)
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
    let mut start = 0;
    for (at, character, is_hidden) in legible::characters(text) {
        if is_hidden && !(style.has_lines && matches!(character, '\n' | '\t')) {
            out.push_str(&text[start..at].to_html().into_string());
            legible::push_escape(out, character, style.has_colours);
            start = at + character.len_utf8();
        }
    }
    out.push_str(&text[start..].to_html().into_string());
}

/// Lines of position, hex and ASCII.
fn push_dump(out: &mut String, bytes: &[u8]) {
    for (index, line) in bytes.chunks(HEX_LINE_BYTES).enumerate() {
        write!(out, "{:06x}  ", index * HEX_LINE_BYTES).expect("a string takes everything");
        out.push_str(&hex(line));
        out.extend(std::iter::repeat_n("   ", HEX_LINE_BYTES - line.len()));
        out.push_str("  ");
        let shown = |byte: &u8| if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '.' };
        out.push_str(&line.iter().map(shown).collect::<String>().to_html().into_string());
        out.push('\n');
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The text that a browser shows.
    pub fn seen(markup: &Html) -> String {
        let text = markup.clone().into_string();
        let parts = text.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text));
        parts.collect::<String>().replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">")
    }

    fn check(bytes: &[u8], format: &str, expected: &str) {
        let (found, markup) = full(&View::Auto.show(bytes).0, 1 << 20);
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
            for (view, ..) in View::ALL {
                for markup in [
                    full(&view.show(bytes).0, 100).1,
                    preview(Some(bytes), view, None),
                    preview(Some(bytes), view, Some(0..3)),
                ] {
                    let markup = markup.into_string();
                    assert!(!markup.contains("<script"), "{markup}");
                }
            }
        }
    }

    #[test]
    fn numbers_are_sorted_by_value() {
        assert!([-10, -2, 3, 20_i32].map(|one| order(Some(&one.to_be_bytes()), View::Integer)).is_sorted());
        assert!(
            [-10.0, -2.5, 0.0, 0.25, 3.0, 1e30_f64]
                .map(|one| order(Some(&one.to_be_bytes()), View::Float))
                .is_sorted()
        );
    }

    #[test]
    fn null_empty_and_the_word_null_look_different() {
        let [null, empty, word] =
            [None, Some(&b""[..]), Some(b"null")].map(|bytes| preview(bytes, View::Auto, None).into_string());
        assert!(null != empty && null != word, "{null}");
    }

    #[test]
    fn a_preview_is_short_and_shows_the_match() {
        let text = format!("{0}Needle{0}", "€".repeat(200_000));
        for found in [None, Some(600_000..600_006)] {
            let markup = preview(Some(text.as_bytes()), View::Auto, found.clone()).into_string();
            assert!(markup.len() < 300 && markup.ends_with('…'), "{markup}");
            assert_eq!(markup.contains("<mark>Needle</mark>"), found.is_some());
        }
    }
}
