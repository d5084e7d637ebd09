//! Text files in the encodings that editors save.

use ottla_protocol::text::*;

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn a_byte_order_mark_names_the_encoding() {
    let text = "a=ä€😀\r\nb=密码\n";
    let marked = format!("\u{feff}{text}");
    for saved in
        [text.into(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into()]
    {
        assert_eq!(decode(&saved).unwrap(), text);
        let (mut decoder, mut pieces) = (Decoder::default(), String::new());
        saved.chunks(1).try_for_each(|byte| decoder.decode(byte, false, &mut pieces)).unwrap();
        assert_eq!(pieces, text);
    }
    assert_eq!(decode(b"").unwrap(), "");
}

#[test]
fn bytes_that_are_not_text_are_refused_with_their_line() {
    let latin_1 = decode(b"a=\xef\xbf\xbd\nb=\xe4\n").unwrap_err();
    assert_eq!(latin_1.to_string(), "line 2 is not valid UTF-8; save the file as UTF-8");
    let wide = utf16("\u{feff}a=1\r\n", u16::to_le_bytes);
    assert_eq!(decode(&wide[2..]), Err(NotText::ZeroBytes { line: 1 }));
    assert_eq!(decode(&[b"b=2\n", &wide[2..]].concat()), Err(NotText::ZeroBytes { line: 2 }));
    let odd = [&wide[..], b"b=22\n"].concat();
    assert_eq!(decode(&odd), Err(NotText::Malformed { line: 2, encoding: "UTF-16LE" }));
    assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(NotText::ZeroBytes { line: 1 }), "UTF-32");
}

#[test]
fn properties_files_with_byte_order_marks_may_be_joined() {
    let text = decode("\u{feff}a=1\n\u{feff}b=2\n".as_bytes()).unwrap();
    let entries = ottla_protocol::settings::properties::parse(&text).unwrap();
    assert_eq!(entries.iter().map(|entry| entry.key.as_str()).collect::<Vec<_>>(), ["a", "b"]);
}

#[test]
fn durations_have_the_largest_unit_of_which_there_are_two() {
    let spans = [-5, 119_999, 120_000, 7_200_000, 172_799_999, 172_800_000].map(span);
    assert_eq!(spans, ["0 s", "119 s", "2 min", "2 h", "47 h", "2 days"]);
}

#[test]
fn what_a_terminal_would_act_on_becomes_a_blank() {
    assert_eq!(printable("a\x1b[2J\r\n\u{9b}b\u{202e}c"), "a [2J   b c");
    assert_eq!(printable("a\u{61c}b\u{200e}c\u{200f}d\u{2067}e"), "a b c d e");
    assert_eq!(escaped("ä\x7f\u{9b}\u{202e}\n"), r"ä\u007f\u009b\u202e\u000a");
    assert_eq!(printable("Grüße 😀"), "Grüße 😀");
}
