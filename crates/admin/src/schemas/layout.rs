//! A schema's text for people. Keys keep their order, and numbers their spelling.

use serde::de::IgnoredAny;

use super::{SchemaType, Source};

/// An object or array without objects in it stays on one line, if it has no more bytes than this.
const INLINE_BYTES_MAX: usize = 80;
/// Deeper levels are not indented further, so that the text grows only in proportion.
const INDENTS_MAX: usize = 30;

/// Indented, with about one field on each line.
pub fn layout(source: &Source) -> String {
    let is_json =
        source.kind != SchemaType::Protobuf && serde_json::from_str::<IgnoredAny>(&source.text).is_ok();
    if is_json { indented(&tokens(&source.text)) } else { source.text.trim_end().to_owned() }
}

/// Those of valid JSON.
fn tokens(json: &str) -> Vec<&str> {
    let (mut tokens, mut rest) = (Vec::new(), json.trim());
    while let Some(first) = rest.bytes().next() {
        let mut is_escaped = false;
        let length = match first {
            b'{' | b'}' | b'[' | b']' | b',' | b':' => Some(1),
            b'"' => {
                let is_end = |byte| {
                    let is_end = byte == b'"' && !is_escaped;
                    is_escaped = byte == b'\\' && !is_escaped;
                    is_end
                };
                rest.bytes().skip(1).position(is_end).map(|end| end + 2)
            }
            _ => rest.find([',', '}', ']']),
        };
        let (token, behind) = rest.split_at(length.unwrap_or(rest.len()));
        tokens.push(token.trim_end());
        rest = behind.trim_start();
    }
    tokens
}

fn indented(tokens: &[&str]) -> String {
    // Tokens before `inline_end` stay on their line.
    let (mut text, mut depth, mut inline_end) = (String::new(), 0, 0);
    let new_line = |text: &mut String, depth: usize| {
        text.push('\n');
        text.push_str(&"  ".repeat(depth.min(INDENTS_MAX)));
    };
    for (index, token) in tokens.iter().copied().enumerate() {
        if index >= inline_end && matches!(token, "{" | "[") {
            inline_end = index + inline_count(&tokens[index..]).unwrap_or(0);
        }
        let is_inline = index < inline_end;
        if !is_inline && matches!(token, "}" | "]") {
            depth -= 1;
            new_line(&mut text, depth);
        }
        text.push_str(token);
        match (token, is_inline) {
            (":", _) | (",", true) => text.push(' '),
            ("{" | "[" | ",", false) => {
                depth += usize::from(token != ",");
                new_line(&mut text, depth);
            }
            _ => {}
        }
    }
    text
}

/// The number of tokens of the object or array with which they begin, if that stays on one line.
fn inline_count(tokens: &[&str]) -> Option<usize> {
    let (mut depth, mut bytes) = (0, 0);
    for (index, token) in tokens.iter().copied().enumerate() {
        bytes += token.len();
        if bytes > INLINE_BYTES_MAX || (token == "{" && index > 0) {
            return None;
        }
        depth += i32::from(matches!(token, "{" | "[")) - i32::from(matches!(token, "}" | "]"));
        if depth == 0 {
            return Some(index + 1);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(text: &str) -> String {
        super::layout(&Source { kind: SchemaType::Avro, text: text.to_owned(), references: Vec::new() })
    }

    #[test]
    fn each_field_has_a_line_and_nothing_else_changes() {
        let compact =
            r#"{"name":"Ä\\","fields":[{"doc":"\"{,:","type":["null","int"]},{"default":1.50 ,"x":{}}]}"#;
        let expected = r#"{
  "name": "Ä\\",
  "fields": [
    {"doc": "\"{,:", "type": ["null", "int"]},
    {
      "default": 1.50,
      "x": {}
    }
  ]
}"#;
        assert_eq!([layout(compact), layout(expected)], [expected; 2]);
        for same in ["\"int\"", "true", "{\"broken", "]", ""] {
            assert_eq!(layout(same), same);
        }
    }
}
