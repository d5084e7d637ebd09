//! Formats records for people: text with placeholders for the fields.

use std::io;

use anyhow::{Result, bail};
use ottla_client_sdk::ConsumerRecord;

use crate::output::OutputWriter;

/// A text with placeholders.
#[derive(Debug, PartialEq, Eq)]
pub struct Format(Vec<FormatPart>);

#[derive(Debug, PartialEq, Eq)]
enum FormatPart {
    Text(String),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    Headers,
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
            parts.push(FormatPart::Text(std::mem::take(&mut plain)));
            parts.push(FormatPart::named(name)?);
            rest = behind;
        }
        plain.push_str(rest);
        parts.push(FormatPart::Text(plain));
        parts.retain(|part| *part != FormatPart::Text(String::new()));
        Ok(Format(parts))
    }

    /// Writes a record.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn write(&self, record: &ConsumerRecord, out: &mut OutputWriter) -> io::Result<()> {
        for part in &self.0 {
            match part {
                FormatPart::Text(text) => out.raw(text.as_bytes())?,
                FormatPart::Topic => out.data(record.topic().as_bytes())?,
                FormatPart::Partition => out.raw(record.partition().to_string().as_bytes())?,
                FormatPart::Offset => out.raw(record.offset().to_string().as_bytes())?,
                FormatPart::Timestamp => out.raw(record.timestamp_ms().to_string().as_bytes())?,
                FormatPart::Key => out.data(record.key().unwrap_or_default())?,
                FormatPart::Value => out.data(record.value().unwrap_or_default())?,
                FormatPart::Headers => headers(record, out)?,
            }
        }
        Ok(())
    }
}

fn headers(record: &ConsumerRecord, out: &mut OutputWriter) -> io::Result<()> {
    for (index, (name, value)) in record.headers().enumerate() {
        if index > 0 {
            out.raw(b",")?;
        }
        out.data(name)?;
        out.raw(b"=")?;
        out.data(value.unwrap_or_default())?;
    }
    Ok(())
}

impl FormatPart {
    fn named(name: &str) -> Result<FormatPart> {
        Ok(match name {
            "topic" => FormatPart::Topic,
            "partition" => FormatPart::Partition,
            "offset" => FormatPart::Offset,
            "timestamp" => FormatPart::Timestamp,
            "key" => FormatPart::Key,
            "value" => FormatPart::Value,
            "headers" => FormatPart::Headers,
            _ => bail!(
                "--format: there is no {{{name}}}: say {{topic}}, {{partition}}, {{offset}}, {{timestamp}}, {{key}}, {{value}} or {{headers}}"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_is_text_and_places() {
        let text = |text: &str| FormatPart::Text(text.to_owned());
        let parsed = Format::parse("{key}: {{{value}}}\n").unwrap();
        assert_eq!(parsed.0, [FormatPart::Key, text(": {"), FormatPart::Value, text("}\n")]);
    }

    #[test]
    fn a_wrong_format_says_what_there_is() {
        for text in ["{", "}", "{key", "{vlaue}"] {
            assert!(Format::parse(text).unwrap_err().to_string().contains("--format"), "{text}");
        }
    }
}
