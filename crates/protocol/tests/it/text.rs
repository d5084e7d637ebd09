//! Text files in the encodings that editors save.

use ottla_protocol::text::*;

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn every_encoding_gives_the_same_text() {
    let text = "a=ä€😀\r\nb=密码\n";
    for mark in ["", "\u{feff}"] {
        let saved = format!("{mark}{text}");
        assert_eq!(decode(saved.as_bytes()).unwrap(), text);
        assert_eq!(decode(&utf16(&saved, u16::to_le_bytes)).unwrap(), text);
        assert_eq!(decode(&utf16(&saved, u16::to_be_bytes)).unwrap(), text);
    }
    assert_eq!(decode(b"a=\xe4").unwrap(), "a=ä");
    assert_eq!(decode(b"").unwrap(), "");
    assert_eq!(decode("\u{feff}a=1\n\u{feff}b=2\n".as_bytes()).unwrap(), "a=1\nb=2\n");
}

#[test]
fn carriage_returns_end_the_lines_of_a_file_without_line_feeds() {
    assert_eq!(decode(b"a=1\rb=2\r").unwrap(), "a=1\nb=2\n");
    assert_eq!(decode(&utf16("a=1\rb=2", u16::to_le_bytes)).unwrap(), "a=1\nb=2");
    assert_eq!(decode(b"a=1\rb=2\n").unwrap(), "a=1\rb=2\n");
}

#[test]
fn mixed_encodings_are_refused() {
    let wide = utf16("\u{feff}a=1\r\n", u16::to_le_bytes);
    assert_eq!(decode(&[b"b=2\n", &wide[2..]].concat()), Err(NotText::ZeroBytes { line: 2 }));
    assert_eq!(decode(&[&wide[..], b"b=2\n"].concat()), Err(NotText::MixedUtf16 { line: 2 }));
    assert_eq!(decode(&[&wide[..], b"b=22\n"].concat()), Err(NotText::BrokenUtf16));
    assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(NotText::ZeroBytes { line: 1 }), "UTF-32");
}

#[test]
fn what_a_terminal_would_act_on_becomes_a_blank() {
    assert_eq!(printable("a\x1b[2J\r\n\u{9b}b\u{202e}c"), "a [2J   b c");
    assert_eq!(printable("a\u{61c}b\u{200e}c\u{200f}d\u{2067}e"), "a b c d e");
    assert_eq!(escaped("ä\x7f\u{9b}\u{202e}\n"), r"ä\u007f\u009b\u202e\u000a");
    assert_eq!(printable("Grüße 😀"), "Grüße 😀");
}
