//! Keeps users' text from hiding in ours, or reordering it. The gate passes all HTML through here, so no page has to think of it, and a
//! name is covered also in the middle of a sentence that a broker has written.
//!
//! Invisible characters are spelled out, as in `\u{202e}`, and right-to-left words are isolated. What a form sends, which is in `value`
//! and in `textarea`, stays as it is. A page puts `bdi` or `pre.code` around a longer text that has nothing of ours in it: that keeps its
//! lines and its own order of words.

use std::fmt::Write as _;

use icu_properties::props::{BidiClass, DefaultIgnorableCodePoint, GeneralCategory, VariationSelector};
use icu_properties::{CodePointMapData, CodePointSetData};

/// Where a text stands.
#[derive(Clone, Copy)]
struct Place {
    /// Whether elements may be added.
    takes_markup: bool,
    /// Whether line feeds and tabs show as such.
    has_lines: bool,
    is_isolated: bool,
}

impl Place {
    const TEXT: Place = Place { takes_markup: true, has_lines: false, is_isolated: false };
    const LABEL: Place = Place { takes_markup: false, ..Place::TEXT };
    const TOOLTIP: Place = Place { has_lines: true, ..Place::LABEL };
    const BLOCK: Place = Place { takes_markup: true, has_lines: true, is_isolated: true };
}

/// `html` is what maud has written: `<`, `>` and `"` are escaped in all texts, and values of attributes stand in double quotes.
pub(crate) fn html(html: &str) -> String {
    let mut out = String::with_capacity(html.len());
    // The end tag up to which the place holds, which is `None` for a text that is left alone.
    let (mut until, mut place) = (None, Some(Place::TEXT));
    for part in html.split_inclusive('>') {
        let (text, tag) = part.split_at(part.find('<').unwrap_or(part.len()));
        match place {
            Some(place) => push_text(&mut out, text, place),
            None => out.push_str(text),
        }
        push_tag(&mut out, tag);
        if until.is_none_or(|end| end == tag) {
            (until, place) = match tag.split([' ', '>']).next() {
                Some("<textarea") => (Some("</textarea>"), None),
                Some("<title") => (Some("</title>"), Some(Place::LABEL)),
                Some("<option") => (Some("</option>"), Some(Place::LABEL)),
                Some("<text") => (Some("</text>"), Some(Place::LABEL)),
                Some("<bdi") => (Some("</bdi>"), Some(Place::BLOCK)),
                Some("<pre") if tag.contains("class=\"code") => (Some("</pre>"), Some(Place::BLOCK)),
                _ => (None, Some(Place::TEXT)),
            };
        }
    }
    out
}

/// The same JSON without invisible characters, for a text that is copied from the page.
pub(crate) fn json(line: &str) -> String {
    let mut out = String::with_capacity(line.len());
    for (_, character, is_hidden) in characters(line) {
        if is_hidden {
            for unit in character.encode_utf16(&mut [0; 2]) {
                write!(out, "\\u{unit:04x}").expect("a string takes everything");
            }
        } else {
            out.push(character);
        }
    }
    out
}

/// Each character with its position, and whether it would be invisible or act on its neighbours. Emoji and some scripts need a joiner
/// or a variation selector after a letter, where it does show.
pub(crate) fn characters(text: &str) -> impl Iterator<Item = (usize, char, bool)> {
    let mut previous = ' ';
    text.char_indices().map(move |(at, character)| {
        let before = std::mem::replace(&mut previous, character);
        let is_glue = || {
            let is_joiner = matches!(character, '\u{200c}' | '\u{200d}');
            let follows_letter = !before.is_ascii() && !is_invisible(before);
            (follows_letter
                && (is_joiner || CodePointSetData::new::<VariationSelector>().contains(character)))
                || (before, character) == ('\u{fe0f}', '\u{200d}')
        };
        (at, character, is_invisible(character) && !is_glue())
    })
}

fn is_invisible(character: char) -> bool {
    use GeneralCategory::{Control, Format, LineSeparator, ParagraphSeparator};
    if character.is_ascii() {
        return character.is_ascii_control();
    }
    let category = CodePointMapData::<GeneralCategory>::new().get(character);
    matches!(category, Control | Format | LineSeparator | ParagraphSeparator)
        || CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(character)
}

/// Writes a hidden character as Rust would, and in a colour of its own if `is_marked`.
pub(crate) fn push_escape(out: &mut String, character: char, is_marked: bool) {
    out.push_str(if is_marked { "<span class=\"escape\">" } else { "" });
    out.extend(character.escape_default());
    out.push_str(if is_marked { "</span>" } else { "" });
}

fn push_tag(out: &mut String, tag: &str) {
    let mut parts = tag.split_inclusive('"');
    while let Some(before) = parts.next() {
        out.push_str(before);
        let value = parts.next().unwrap_or_default();
        match before.rsplit(' ').next() {
            Some("value=\"") => out.push_str(value),
            Some("title=\"") => push_text(out, value, Place::TOOLTIP),
            _ => push_text(out, value, Place::LABEL),
        }
    }
}

fn push_text(out: &mut String, text: &str, place: Place) {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return out.push_str(text);
    }
    let (open, close) = if place.takes_markup { ("<bdi>", "</bdi>") } else { ("\u{2068}", "\u{2069}") };
    // In a run of right-to-left words, where its last letter ends in `out`. Only blanks have followed.
    let mut run_end = None;
    for (_, character, is_hidden) in characters(text) {
        let is_hidden = is_hidden && !(place.has_lines && matches!(character, '\n' | '\t'));
        let is_in_run = !is_hidden
            && !place.is_isolated
            && match CodePointMapData::<BidiClass>::new().get(character) {
                BidiClass::RightToLeft | BidiClass::ArabicLetter | BidiClass::ArabicNumber => true,
                BidiClass::NonspacingMark | BidiClass::BoundaryNeutral => run_end == Some(out.len()),
                _ => false,
            };
        if is_in_run {
            out.push_str(if run_end.is_none() { open } else { "" });
            run_end = Some(out.len() + character.len_utf8());
        } else if let Some(end) = run_end.take_if(|_| character != ' ') {
            out.insert_str(end, close);
        }
        if is_hidden {
            push_escape(out, character, place.takes_markup);
        } else {
            out.push(character);
        }
    }
    if let Some(end) = run_end {
        out.insert_str(end, close);
    }
}

#[cfg(test)]
mod tests {
    use maud::{Html, html};

    use super::*;

    fn shown(markup: Html) -> String {
        html(&markup.into_string())
    }

    #[test]
    fn every_invisible_character_is_spelled_out() {
        let bidirectional =
            "\u{61c}\u{200e}\u{200f}\u{202a}\u{202b}\u{202c}\u{202d}\u{202e}\u{2066}\u{2067}\u{2068}\u{2069}";
        let others = "\0\t\n\r\u{1b}\u{7f}\u{85}\u{ad}\u{34f}\u{180e}\u{200b}\u{200d}\u{2028}\u{2029}\u{2060}\u{206e}\u{3164}\u{fe0f}\u{feff}\u{fff9}\u{e0041}";
        for hidden in bidirectional.chars().chain(others.chars()) {
            let expected = format!("<p>a<span class=\"escape\">{}</span>b</p>", hidden.escape_default());
            assert_eq!(shown(html! { p { "a" (hidden) "b" } }), expected);
        }
    }

    #[test]
    fn joiners_stay_only_where_they_shape_letters() {
        let text = "👩\u{200d}💻 ❤\u{fe0f}\u{200d}🔥 क्\u{200d}ष café 東京";
        assert_eq!(html(text), text);
        assert_eq!(json("é\u{200d}\u{200d}\u{fe01}"), "é\u{200d}\\u200d\\ufe01");
    }

    #[test]
    fn right_to_left_words_do_not_take_in_what_stands_beside_them() {
        assert_eq!(
            html("אב גד 12 times, הו, مَرحباً "),
            "<bdi>אב גד</bdi> 12 times, <bdi>הו</bdi>, <bdi>مَرحباً</bdi> "
        );
        assert_eq!(html("א\u{202e}ב"), "<bdi>א</bdi><span class=\"escape\">\\u{202e}</span><bdi>ב</bdi>");
    }

    #[test]
    fn where_elements_cannot_stand_characters_do_the_same() {
        let name = "\"<a>\u{202e}א";
        let page = shown(html! {
            title { (name) } option { (name) } svg { text { tspan { (name) } } }
            form title=(name) aria-label=(name) data-confirm=(name) {}
        });
        assert_eq!(page.matches("&quot;&lt;a&gt;\\u{202e}\u{2068}א\u{2069}").count(), 6, "{page}");
    }

    #[test]
    fn forms_keep_what_they_send() {
        let name = "a\u{202e}\n\tא title=";
        let form = html! { input value=(name) name="a"; option value=(name) {} textarea { (name) } };
        let form = form.into_string();
        assert_eq!(html(&form), form);
        assert!(shown(html! { (form) p { (name) } }).contains("<p>a<span"));
    }

    #[test]
    fn a_block_keeps_its_lines_and_its_order_but_hides_nothing() {
        let text = html! { b { "א, ב" } "\n\t" };
        for block in [html! { pre.code { (text) "\u{202e}" } }, html! { bdi { (text) "\u{202e}" } }] {
            let page = shown(html! { (block) "\n" });
            assert!(
                page.contains(&text.clone().into_string())
                    && !page.contains('\u{202e}')
                    && page.ends_with("\\n</span>"),
                "{page}"
            );
        }
    }

    #[test]
    fn json_keeps_its_meaning() {
        let text = "a\u{202e}\u{7f}\u{e0041}\nא";
        let line = json(&serde_json::to_string(text).unwrap());
        assert_eq!(line, "\"a\\u202e\\u007f\\udb40\\udc41\\nא\"");
        assert_eq!(serde_json::from_str::<String>(&line).unwrap(), text);
    }
}
