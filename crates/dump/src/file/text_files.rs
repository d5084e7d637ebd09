//! Decodes small text files: checkpoints, properties and JSON.

use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use ottla_protocol::settings::properties::{Entry, parse};
use ottla_protocol::text::decode;

use super::read_small;
use crate::mask::{is_secret_setting, is_secret_text};
use crate::printer::Printer;
use crate::text::Source;
use crate::tree::{Label, Node, TypeName, Value};

/// Reads a file that a program wrote, and that somebody may have saved in another encoding; positions are then those in UTF-8.
/// Damage is left as it is, to be shown.
fn read_text(path: &Path, printer: &mut Printer) -> io::Result<Bytes> {
    let bytes = read_small(path, printer)?;
    Ok(decode(&bytes).map_or(bytes, Bytes::from))
}

/// The positions of a file's lines, without line ends.
fn lines(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    bytes.split_inclusive(|byte| *byte == b'\n').map(move |line| {
        let start = at;
        at += line.len();
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        start..start + line.strip_suffix(b"\r").unwrap_or(line).len()
    })
}

fn text(bytes: &Bytes, span: Range<usize>) -> Value {
    let part = bytes.slice(span);
    if std::str::from_utf8(&part).is_ok() { Value::Text(part) } else { Value::Bytes(part) }
}

/// A checkpoint: its version, the number of entries, and one entry per line with topic, partition and offset, or epoch
/// and offset, or one number.
pub(super) fn checkpoint(path: &Path, printer: &mut Printer) -> io::Result<bool> {
    let bytes = read_text(path, printer)?;
    let mut found: Vec<_> =
        lines(&bytes).filter(|line| !bytes[line.clone()].trim_ascii().is_empty()).collect();
    let number = |line: Option<&Range<usize>>| {
        let text = std::str::from_utf8(&bytes[line?.clone()]).ok()?;
        text.trim().parse::<usize>().ok()
    };
    let (version, count) = (number(found.first()), number(found.get(1)));
    if version != Some(0) || count != found.len().checked_sub(2) {
        let why = format!("version 0 and the number of entries are expected first, of {} lines", found.len());
        printer.failure(0, &why, &bytes)?;
        return Ok(false);
    }
    for (index, line) in found.drain(..).skip(2).enumerate() {
        let words = words(&bytes, &line);
        let names: &[&'static str] = match words.len() {
            1 => &["offset"],
            2 => &["leader_epoch", "start_offset"],
            _ => &["topic", "partition", "offset"],
        };
        let parts = names.iter().zip(&words).map(|(name, span)| {
            let digits = std::str::from_utf8(&bytes[span.clone()]).ok().filter(|_| *name != "topic");
            match digits.and_then(|digits| digits.parse().ok()) {
                Some(number) => Node::named(name, "text", span.clone(), Value::Int(number)),
                None => Node::named(name, "text", span.clone(), text(&bytes, span.clone())),
            }
        });
        let value = Value::Struct(parts.collect());
        let (label, ty) = (Label::Element(index), TypeName::Named("entry"));
        printer.entry(&Node { label, ty, span: line, value }, Source { bytes: &bytes, at: 0 })?;
    }
    Ok(true)
}

fn words(bytes: &[u8], line: &Range<usize>) -> Vec<Range<usize>> {
    let mut at = line.start;
    let mut found = Vec::new();
    for word in bytes[line.clone()].split(|byte| *byte == b' ') {
        if !word.is_empty() {
            found.push(at..at + word.len());
        }
        at += word.len() + 1;
    }
    found
}

/// The positions of settings. One that ends in a backslash continues on the next line.
fn settings(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let goes_on = move |span: &Range<usize>| {
        bytes[span.clone()].iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1
    };
    let mut lines = lines(bytes);
    std::iter::from_fn(move || {
        let mut span = lines.next()?;
        while goes_on(&span)
            && let Some(next) = lines.next()
        {
            span.end = next.end;
        }
        Some(span)
    })
}

/// Properties, as used for the settings of a node and for the ids of directories and partitions.
pub(super) fn properties(path: &Path, show_secrets: bool, printer: &mut Printer) -> io::Result<bool> {
    let failure = |at, why: &str, rest: &[u8], printer: &mut Printer| {
        // It may contain a password.
        printer.failure(at, why, if show_secrets { rest } else { &[] }).map(|()| false)
    };
    let bytes = read_small(path, printer)?;
    let text = match decode(&bytes) {
        // In properties, a lone CR ends a line, too.
        Ok(text) if !text.contains('\n') => text.replace('\r', "\n"),
        Ok(text) => text,
        Err(error) => return failure(0, &error.to_string(), &bytes, printer),
    };
    // Where a backslash is missing, the lines of a private key read as settings of their own.
    let mut is_in_pem = false;
    for span in settings(text.as_bytes()) {
        let part = &text[span.clone()];
        let entries = match parse(part) {
            Ok(entries) => entries,
            Err(error) => return failure(span.start, &error.reason, part.as_bytes(), printer),
        };
        for Entry { key, value, .. } in entries {
            let shown = |text: &str, is_secret: bool| match is_secret && !show_secrets {
                true => Value::Masked(text.len()),
                false => Value::Text(Bytes::from(text.to_owned())),
            };
            let is_secret = is_in_pem || is_secret_setting(&key) || is_secret_text(&format!("{key}={value}"));
            property(span.clone(), shown(&key, is_in_pem), "text", shown(&value, is_secret), printer)?;
        }
        is_in_pem = match (part.rfind("-----BEGIN"), part.rfind("-----END")) {
            (None, None) => is_in_pem,
            (begin, end) => begin > end,
        };
    }
    Ok(true)
}

fn property(
    span: Range<usize>,
    key: Value,
    ty: &'static str,
    value: Value,
    printer: &mut Printer,
) -> io::Result<()> {
    let parts =
        vec![Node::named("key", "text", span.clone(), key), Node::named("value", ty, span.clone(), value)];
    let node = Node::named("property", "", span, Value::Struct(parts));
    printer.entry(&node, Source { bytes: &[], at: 0 })
}

/// A JSON object, shown field by field.
pub(super) fn json(path: &Path, printer: &mut Printer) -> io::Result<bool> {
    let bytes = read_text(path, printer)?;
    let parsed = serde_json::from_slice::<serde_json::Map<String, serde_json::Value>>(&bytes);
    let map = match parsed {
        Ok(map) => map,
        Err(error) => {
            printer.failure(0, &error.to_string(), &bytes)?;
            return Ok(false);
        }
    };
    for (key, value) in map {
        let value = match value {
            serde_json::Value::String(text) => Value::Text(Bytes::from(text)),
            serde_json::Value::Number(number) if number.is_i64() => {
                Value::Int(number.as_i64().unwrap_or_default())
            }
            other => Value::Text(Bytes::from(other.to_string())),
        };
        property(0..bytes.len(), Value::Text(Bytes::from(key)), "JSON", value, printer)?;
    }
    Ok(true)
}
