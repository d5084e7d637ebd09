//! Formats records for people: text with placeholders for the fields.

use std::io;

use anyhow::{Context, Result, bail};
use ottla_admin::schemas::Part;
use ottla_client_sdk::ConsumerRecord;

use super::output::RecordOutput;
use crate::output::remark;

/// A text with placeholders.
#[derive(Debug, PartialEq, Eq)]
pub struct Format(Vec<FormatPart>);

#[derive(Debug, PartialEq, Eq)]
enum FormatPart {
    Text(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    /// With the text for a value that is null.
    Headers(&'static str),
    KeyLength,
    ValueLength,
    /// In four bytes, big-endian.
    BinaryValueLength,
}

impl Format {
    /// Parses a format; `{{` and `}}` stand for braces.
    ///
    /// # Errors
    /// An unknown placeholder.
    pub fn parse(text: &str) -> Result<Format> {
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut rest = text;
        while let Some(at) = rest.find(['{', '}']) {
            plain.push_str(&rest[..at]);
            let brace = &rest[at..=at];
            rest = &rest[at + 1..];
            if let Some(behind) = rest.strip_prefix(brace) {
                plain.push_str(brace);
                rest = behind;
                continue;
            }
            let Some((name, behind)) = rest.split_once('}').filter(|_| brace == "{") else {
                bail!("--format: unmatched brace: write {{{{ or }}}} for a brace");
            };
            parts.push(FormatPart::Text(std::mem::take(&mut plain).into_bytes()));
            parts.push(FormatPart::named(name)?);
            rest = behind;
        }
        plain.push_str(rest);
        parts.push(FormatPart::Text(plain.into_bytes()));
        parts.retain(|part| *part != FormatPart::Text(Vec::new()));
        Ok(Format(parts))
    }

    /// Parses `--format`, which those who know kcat or rpk take for theirs.
    ///
    /// # Errors
    /// An unknown placeholder; a format that has only theirs.
    pub fn parse_option(text: &str) -> Result<Format> {
        let parsed = Format::parse(text);
        let is_ours =
            parsed.as_ref().is_ok_and(|it| it.0.iter().any(|part| !matches!(part, FormatPart::Text(_))));
        match Format::kcat_placeholder(text) {
            Some(theirs) if is_ours => {
                remark(&format!("ottla: --format prints {theirs} literally; use --kcat-format to expand it"))
            }
            Some(theirs) => {
                bail!(
                    "--format expects placeholders such as {{key}} and {{value}}: use --kcat-format for {theirs}"
                )
            }
            None if text.trim_end() == "json" => {
                bail!("--format expects placeholders such as {{key}} and {{value}}: use --output json")
            }
            None => {}
        }
        parsed
    }

    /// The first placeholder of kcat in a text.
    pub fn kcat_placeholder(text: &str) -> Option<&str> {
        let mut pairs = text.match_indices('%').filter_map(|(at, _)| text.get(at..at + 2));
        pairs.find(|pair| *pair != "%%" && FormatPart::of_kcat(pair.as_bytes().last()).is_ok())
    }

    /// Parses a format of kcat, in which rpk's `%v` is the value, too.
    ///
    /// # Errors
    /// An unknown placeholder or escape.
    pub fn parse_kcat(text: &str) -> Result<Format> {
        let mut parts = Vec::new();
        let mut rest = text.as_bytes();
        while let [first, behind @ ..] = rest {
            let part;
            (part, rest) = match (first, behind) {
                (b'%', _) => (FormatPart::of_kcat(behind.first())?, &behind[1..]),
                (b'\\', [_, ..]) => {
                    let (byte, behind) =
                        escape(behind).context(r"--kcat-format: the escapes are \n, \r, \t, \\ and \xNN")?;
                    (FormatPart::Text(vec![byte]), behind)
                }
                _ => (FormatPart::Text(vec![*first]), behind),
            };
            match (parts.last_mut(), part) {
                (Some(FormatPart::Text(text)), FormatPart::Text(more)) => text.extend(more),
                (_, part) => parts.push(part),
            }
        }
        Ok(Format(parts))
    }

    pub fn ends_line(&self) -> bool {
        matches!(self.0.last(), Some(FormatPart::Text(text)) if text.ends_with(b"\n"))
    }

    /// Whether it has this part, or its length.
    pub fn shows(&self, part: Part) -> bool {
        self.0.iter().any(|it| match part {
            Part::Key => matches!(it, FormatPart::Key | FormatPart::KeyLength),
            Part::Value => {
                matches!(it, FormatPart::Value | FormatPart::ValueLength | FormatPart::BinaryValueLength)
            }
        })
    }

    /// Writes a record, with this key and value.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn write(
        &self,
        record: &ConsumerRecord,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        out: &mut RecordOutput<'_>,
    ) -> io::Result<()> {
        for part in &self.0 {
            match part {
                FormatPart::Text(text) => out.raw(text)?,
                FormatPart::Topic => out.data(record.topic().as_bytes())?,
                FormatPart::Partition => out.raw(record.partition().to_string().as_bytes())?,
                FormatPart::Offset => out.raw(record.offset().to_string().as_bytes())?,
                FormatPart::Timestamp => out.raw(record.timestamp_ms().to_string().as_bytes())?,
                FormatPart::Key => out.data(key.unwrap_or_default())?,
                FormatPart::Value => out.data(value.unwrap_or_default())?,
                FormatPart::Headers(null) => headers(record, null, out)?,
                FormatPart::KeyLength => out.raw(length(key).to_string().as_bytes())?,
                FormatPart::ValueLength => out.raw(length(value).to_string().as_bytes())?,
                FormatPart::BinaryValueLength => out.data(&length(value).to_be_bytes())?,
            }
        }
        Ok(())
    }
}

/// The byte that the text behind a backslash stands for, and what follows it.
fn escape(text: &[u8]) -> Option<(u8, &[u8])> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    Some(match text {
        [b'n', rest @ ..] => (b'\n', rest),
        [b'r', rest @ ..] => (b'\r', rest),
        [b't', rest @ ..] => (b'\t', rest),
        [b'x', high, low, rest @ ..] => (u8::try_from(digit(high)? * 16 + digit(low)?).ok()?, rest),
        [sign, rest @ ..] if sign.is_ascii_punctuation() => (*sign, rest),
        _ => return None,
    })
}

/// -1 for null.
fn length(bytes: Option<&[u8]>) -> i32 {
    bytes.map_or(-1, |bytes| i32::try_from(bytes.len()).unwrap_or(i32::MAX))
}

fn headers(record: &ConsumerRecord, null: &str, out: &mut RecordOutput<'_>) -> io::Result<()> {
    for (index, (name, value)) in record.headers().enumerate() {
        if index > 0 {
            out.raw(b",")?;
        }
        out.data(name)?;
        out.raw(b"=")?;
        out.data(value.unwrap_or(null.as_bytes()))?;
    }
    Ok(())
}

impl FormatPart {
    fn of_kcat(letter: Option<&u8>) -> Result<FormatPart> {
        Ok(match letter {
            Some(b't') => FormatPart::Topic,
            Some(b'p') => FormatPart::Partition,
            Some(b'o') => FormatPart::Offset,
            Some(b'T') => FormatPart::Timestamp,
            Some(b'k') => FormatPart::Key,
            Some(b's' | b'v') => FormatPart::Value,
            Some(b'h') => FormatPart::Headers("NULL"),
            Some(b'K') => FormatPart::KeyLength,
            Some(b'S') => FormatPart::ValueLength,
            Some(b'R') => FormatPart::BinaryValueLength,
            Some(b'%') => FormatPart::Text(vec![b'%']),
            _ => bail!(
                "--kcat-format: the placeholders are %t, %p, %o, %T, %k, %s, %v, %h, %K, %S and %R; %% is a percent sign"
            ),
        })
    }

    fn named(name: &str) -> Result<FormatPart> {
        Ok(match name {
            "topic" => FormatPart::Topic,
            "partition" => FormatPart::Partition,
            "offset" => FormatPart::Offset,
            "timestamp" => FormatPart::Timestamp,
            "key" => FormatPart::Key,
            "value" => FormatPart::Value,
            "headers" => FormatPart::Headers(""),
            _ => bail!(
                "--format: unknown placeholder {{{name}}}: use {{topic}}, {{partition}}, {{offset}}, {{timestamp}}, {{key}}, {{value}} or {{headers}}"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_is_text_and_places() {
        let text = |text: &str| FormatPart::Text(text.into());
        let parsed = Format::parse("{key}: {{{value}}}\n").unwrap();
        assert_eq!(parsed.0, [FormatPart::Key, text(": {"), FormatPart::Value, text("}\n")]);
    }

    #[test]
    fn a_format_of_kcat_has_bytes_and_no_line_feed_of_its_own() {
        let parsed = Format::parse_kcat(r"ä{key}\t%k%%s\\n\xfF0%v").unwrap();
        let texts = ["ä{key}\t".as_bytes(), b"%s\\n\xff0"].map(|bytes| FormatPart::Text(bytes.to_vec()));
        let [first, second] = texts;
        assert_eq!(parsed.0, [first, FormatPart::Key, second, FormatPart::Value]);
        for text in ["%", "%z", "%ä", r"\x4", r"\xzz", r"\q"] {
            assert!(Format::parse_kcat(text).unwrap_err().to_string().contains("--kcat-format"), "{text}");
        }
    }

    #[test]
    fn a_format_of_other_tools_points_to_the_option_that_takes_it() {
        for (text, option) in
            [("%k=%s\n", "--kcat-format for %k"), ("%v{hex}", "--kcat-format"), ("json\n", "--output json")]
        {
            assert!(Format::parse_option(text).unwrap_err().to_string().contains(option), "{text}");
        }
        for text in ["{value}%k", "100% %% %ä %", "x"] {
            assert_eq!(Format::parse_option(text).unwrap(), Format::parse(text).unwrap());
        }
    }

    #[test]
    fn a_wrong_format_says_what_there_is() {
        for text in ["{", "}", "{key", "{vlaue}"] {
            assert!(Format::parse(text).unwrap_err().to_string().contains("--format"), "{text}");
        }
    }
}
