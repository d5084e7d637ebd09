//! Writes one JSON object per line.

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_protocol::text::escaped;

use crate::batch::{Batch, Batches, Record};
use crate::closing::Closing;
use crate::contents::{Contents, transaction_state};
use crate::file::RecordRow;
use crate::frame::Frame;
use crate::tree::{Label, Message, Node, Value};

/// Writes the members of one object.
struct ObjectWriter<'a> {
    out: &'a mut dyn Write,
    any: bool,
}

impl<'a> ObjectWriter<'a> {
    fn open(out: &'a mut dyn Write) -> io::Result<Self> {
        out.write_all(b"{")?;
        Ok(Self { out, any: false })
    }

    fn key(&mut self, name: &str) -> io::Result<&mut dyn Write> {
        if self.any {
            self.out.write_all(b",")?;
        }
        self.any = true;
        text(self.out, name)?;
        self.out.write_all(b":")?;
        Ok(self.out)
    }

    fn text(&mut self, name: &str, value: &str) -> io::Result<()> {
        text(self.key(name)?, value)
    }

    fn nullable(&mut self, name: &str, value: Option<&str>) -> io::Result<()> {
        match value {
            Some(value) => self.text(name, value),
            None => self.key(name)?.write_all(b"null"),
        }
    }

    fn int(&mut self, name: &str, value: i64) -> io::Result<()> {
        write!(self.key(name)?, "{value}")
    }

    fn bool(&mut self, name: &str, value: bool) -> io::Result<()> {
        write!(self.key(name)?, "{value}")
    }

    fn close(self) -> io::Result<()> {
        self.out.write_all(b"}")
    }
}

fn text(out: &mut dyn Write, value: &str) -> io::Result<()> {
    // Most texts are names of fields, which need no escapes.
    if value.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return write!(out, "\"{value}\"");
    }
    out.write_all(escaped(&serde_json::to_string(value)?).as_bytes())
}

fn base64(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    write!(out, "\"{}\"", STANDARD.encode(bytes))
}

/// Writes text if the bytes are UTF-8, otherwise an object with base64.
fn readable(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    match std::str::from_utf8(bytes) {
        Ok(value) => text(out, value),
        Err(_) => {
            out.write_all(b"{\"base64\":")?;
            base64(out, bytes)?;
            out.write_all(b"}")
        }
    }
}

fn list<T>(
    out: &mut dyn Write,
    items: impl Iterator<Item = T>,
    mut each: impl FnMut(&mut dyn Write, T) -> io::Result<()>,
) -> io::Result<()> {
    out.write_all(b"[")?;
    for (index, item) in items.enumerate() {
        if index > 0 {
            out.write_all(b",")?;
        }
        each(out, item)?;
    }
    out.write_all(b"]")
}

type WriteBytes = fn(&mut dyn Write, &[u8]) -> io::Result<()>;

fn optional(out: &mut dyn Write, bytes: Option<&Bytes>, write: WriteBytes) -> io::Result<()> {
    match bytes {
        None => out.write_all(b"null"),
        Some(bytes) => write(out, bytes),
    }
}

/// A frame.
pub(crate) fn frame(out: &mut dyn Write, frame: &Frame) -> io::Result<()> {
    let mut members = ObjectWriter::open(out)?;
    members.text("direction", frame.direction.name())?;
    members.int("connection", frame.connection as i64)?;
    if let Some(time_us) = frame.time_us {
        members.int("time_us", time_us)?;
    }
    if let Some(api) = frame.api {
        members.int("api_key", api.key.into())?;
        if let Some(name) = api.name() {
            members.text("api", name)?;
        }
        members.int("api_version", api.version.into())?;
    }
    if let Some(id) = frame.correlation_id {
        members.int("correlation_id", id.into())?;
    }
    members.nullable("client_id", frame.client_id.as_deref())?;
    members.int("bytes", frame.bytes.len() as i64)?;
    if let Some(latency_us) = frame.latency_us {
        members.int("latency_us", latency_us as i64)?;
    }
    object(members.key("body")?, &frame.body)?;
    if let Some(note) = frame.note {
        members.text("note", note)?;
    }
    if let Some(failure) = &frame.failure {
        members.text("error", &failure.to_string())?;
    }
    if !frame.rest.is_empty() && frame.is_rest_secret {
        members.text("rest", &masked(frame.rest.len()))?;
    } else if !frame.rest.is_empty() {
        members.text("rest", &hex_string(&frame.bytes[frame.rest.clone()]))?;
    }
    members.close()?;
    out.write_all(b"\n")
}

pub(crate) fn masked(size: usize) -> String {
    format!("({size} bytes masked)")
}

fn hex_string(bytes: &[u8]) -> String {
    let shown = &bytes[..bytes.len().min(crate::limits::REST_BYTES_MAX)];
    let more = if shown.len() < bytes.len() { "..." } else { "" };
    hex::encode(shown) + more
}

fn object(out: &mut dyn Write, nodes: &[Node]) -> io::Result<()> {
    let mut members = ObjectWriter::open(out)?;
    for node in nodes {
        let out = match node.label {
            Label::Tag(tag) => members.key(&format!("tag {tag}"))?,
            Label::Field(field) => members.key(field.name)?,
            label => members.key(&label.to_string())?,
        };
        value(out, node)?;
    }
    members.close()
}

fn value(out: &mut dyn Write, node: &Node) -> io::Result<()> {
    match &node.value {
        Value::Null => out.write_all(b"null"),
        Value::Bool(value) => write!(out, "{value}"),
        Value::Int(value) => write!(out, "{value}"),
        // JSON has neither infinities nor NaN.
        Value::Float(value) => serde_json::to_writer(out, value).map_err(io::Error::from),
        Value::Uuid(id) => text(out, &id.to_string()),
        Value::Text(bytes) | Value::Bytes(bytes) => readable(out, bytes),
        Value::Struct(nodes) => object(out, nodes),
        Value::Array(nodes) => list(out, nodes.iter(), value),
        Value::Message(inner) => message(out, inner),
        Value::Batches(batches) => record_batches(out, batches),
        Value::Masked(size) => text(out, &masked(*size)),
    }
}

fn message(out: &mut dyn Write, message: &Message) -> io::Result<()> {
    let mut members = ObjectWriter::open(out)?;
    members.text("message", message.name)?;
    members.int("version", message.version.into())?;
    object(members.key("fields")?, &message.nodes)?;
    members.close()
}

fn record_batches(out: &mut dyn Write, batches: &Batches) -> io::Result<()> {
    list(out, batches.list.iter(), |out, one| batch(out, one, batches.contents))
}

fn batch(out: &mut dyn Write, batch: &Batch, contents: Contents) -> io::Result<()> {
    let header = &batch.header;
    let mut members = ObjectWriter::open(out)?;
    members.int("base_offset", header.base_offset)?;
    members.int("last_offset", header.last_offset())?;
    members.int("partition_leader_epoch", header.partition_leader_epoch.into())?;
    members.text("compression", header.codec())?;
    members.text("timestamp_type", header.timestamp_type())?;
    members.bool("transactional", header.attributes.is_transactional())?;
    members.bool("control", header.attributes.is_control())?;
    members.int("producer_id", header.producer_id)?;
    members.int("producer_epoch", header.producer_epoch.into())?;
    members.int("base_sequence", header.base_sequence.into())?;
    // A record that cannot be parsed is reported by the batch's error.
    list(members.key("records")?, batch.records().map_while(Result::ok), |out, record| {
        let mut members = ObjectWriter::open(out)?;
        members.int("offset", record.offset)?;
        members.int("timestamp_ms", record.timestamp_ms)?;
        plain_record(&mut members, &record, readable)?;
        let inside = contents.inside_frame(header, &record);
        decoded(&mut members, inside.control, &inside.messages)?;
        members.close()
    })?;
    if let Some(failure) = &batch.failure {
        members.text("error", &failure.to_string())?;
    }
    members.close()
}

/// Writes key, value and headers.
fn plain_record(members: &mut ObjectWriter<'_>, record: &Record, bytes: WriteBytes) -> io::Result<()> {
    optional(members.key("key")?, record.key.as_ref(), bytes)?;
    optional(members.key("value")?, record.value.as_ref(), bytes)?;
    list(members.key("headers")?, record.headers.iter(), |out, (name, value)| {
        out.write_all(b"[")?;
        readable(out, name)?;
        out.write_all(b",")?;
        optional(out, value.as_ref(), bytes)?;
        out.write_all(b"]")
    })
}

/// Writes what a control record, or a record of an internal topic, means.
fn decoded(
    members: &mut ObjectWriter<'_>,
    control: Option<&str>,
    messages: &[(&str, Message)],
) -> io::Result<()> {
    if let Some(control) = control {
        members.text("control", control)?;
    }
    for (name, inside) in messages {
        message(members.key(&format!("{name}_decoded"))?, inside)?;
        if let Some(state) = inside.nodes.iter().find_map(transaction_state) {
            members.text("transaction_state", state)?;
        }
    }
    Ok(())
}

/// Writes a record of a segment, with bytes in base64.
pub(crate) fn record(out: &mut dyn Write, row: &RecordRow<'_>) -> io::Result<()> {
    let (record, header) = (row.record, row.header);
    let mut members = ObjectWriter::open(out)?;
    members.int("offset", record.offset)?;
    members.text("timestamp_type", header.timestamp_type())?;
    members.int("timestamp_ms", record.timestamp_ms)?;
    // Key and value of control records are not data. Possible secrets are only shown decoded and masked.
    if row.control.is_none() && !row.is_raw_secret {
        plain_record(&mut members, record, base64)?;
    }
    if let Some(committed) = row.committed {
        members.bool("committed", committed)?;
    }
    members.int("leader_epoch", header.partition_leader_epoch.into())?;
    members.text("compression", header.codec())?;
    if header.producer_id >= 0 {
        members.int("producer_id", header.producer_id)?;
        members.int("producer_epoch", header.producer_epoch.into())?;
        members.bool("transactional", header.attributes.is_transactional())?;
    }
    if header.base_sequence >= 0 {
        members.int("sequence", row.sequence())?;
    }
    decoded(&mut members, row.control, &row.inside)?;
    if let Some(failure) = &row.failure {
        members.text("error", &failure.to_string())?;
    }
    members.close()?;
    out.write_all(b"\n")
}

/// Writes an entry of a file that is not a segment.
pub(crate) fn entry(out: &mut dyn Write, node: &Node) -> io::Result<()> {
    match &node.value {
        Value::Struct(nodes) => object(out, nodes)?,
        _ => object(out, std::slice::from_ref(node))?,
    }
    out.write_all(b"\n")
}

/// Writes an error in a file.
pub(crate) fn failure(out: &mut dyn Write, at: usize, why: &str, rest: &[u8]) -> io::Result<()> {
    let mut members = ObjectWriter::open(out)?;
    members.int("position", at as i64)?;
    members.text("error", why)?;
    members.text("rest", &hex_string(rest))?;
    members.close()?;
    out.write_all(b"\n")
}

/// Writes that a connection can no longer be decoded.
pub(crate) fn unreadable(out: &mut dyn Write, connection: u64, direction: &str, why: &str) -> io::Result<()> {
    let mut members = ObjectWriter::open(out)?;
    members.text("direction", direction)?;
    members.int("connection", connection as i64)?;
    members.text("error", why)?;
    members.close()?;
    out.write_all(b"\n")
}

/// Writes the end of a connection.
pub(crate) fn closing(
    out: &mut dyn Write,
    connection: u64,
    client_id: Option<&str>,
    closing: &Closing,
    unanswered: usize,
) -> io::Result<()> {
    let mut members = ObjectWriter::open(out)?;
    members.text("direction", "closed")?;
    members.int("connection", connection as i64)?;
    members.int("time_us", closing.time_us)?;
    members.nullable("client_id", client_id)?;
    members.text("by", closing.by.name())?;
    members.bool("reset", closing.is_reset)?;
    members.int("unanswered", unanswered as i64)?;
    if let Some(error) = &closing.error {
        members.text("error", error)?;
    }
    members.close()?;
    out.write_all(b"\n")
}
