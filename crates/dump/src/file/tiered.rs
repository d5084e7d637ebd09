//! Shows the files of tiered topics, as `ottla-tier` understands them. It does not tell where each field is, so only rows have positions.

use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use ottla_tier::{Ending, Manifest, ObjectEntry, ParsedObject, TRAILER_BYTES, TopicDescription, parse_page};

use super::segment::SegmentFile;
use super::{producers, read_small, read_whole, segment};
use crate::contents::Contents;
use crate::limits::OBJECT_BYTES_MAX;
use crate::mask::{is_secret_setting, is_secret_text};
use crate::printer::Printer;
use crate::text::Source;
use crate::tree::{Node, Value};

type Field = (&'static str, Value);

struct Rows<'a> {
    file: &'a Bytes,
    printer: &'a mut Printer,
}

/// The batches, then what the object says of itself.
pub(super) fn object(path: &Path, printer: &mut Printer) -> io::Result<bool> {
    let file = read_whole(path, OBJECT_BYTES_MAX)?;
    let object = match ParsedObject::parse(&file) {
        Ok(object) => object,
        Err(why) => {
            // Its batches may be whole all the same.
            let end = ObjectEntry::of_trailer(&file).map_or(file.len(), |entry| entry.bytes as usize);
            segment::show(
                SegmentFile { end, ..SegmentFile::whole(path) },
                None,
                Contents::Data,
                false,
                printer,
            )?;
            printer.failure(end.min(file.len()), &format!("the object is damaged: {why}"), &[])?;
            return Ok(false);
        }
    };
    let ParsedObject { entry, footer, ending, batches } = &object;
    let aborted = footer.aborted(entry.start, entry.end);
    let mut is_whole = segment::show(
        SegmentFile { end: batches.len(), ..SegmentFile::whole(path) },
        Some(&aborted),
        Contents::Data,
        false,
        printer,
    )?;
    printer.progress(file.len() - batches.len());
    let mut rows = Rows { file: &file, printer };
    let (at, trailer_at) = (batches.len(), file.len() - TRAILER_BYTES);
    for block in footer.blocks() {
        let positions = block.positions.start as usize..block.positions.end as usize;
        let fields = [
            ("start", Value::Int(block.start.0)),
            ("end", Value::Int(block.end.0)),
            ("position", count(block.positions.start)),
            ("bytes", count(positions.len() as u64)),
            ("max_timestamp_ms", Value::Int(block.max_timestamp)),
        ];
        rows.row("block", at..at, fields)?;
        if let Some(Err(why)) =
            footer.span(block.start, 0).map(|span| footer.verify(&span, &batches[positions.clone()]))
        {
            rows.printer.failure(positions.start, &why, &[])?;
            is_whole = false;
        }
    }
    for aborted in aborted {
        let fields = [
            ("producer_id", Value::Int(aborted.producer_id.0)),
            ("first_offset", Value::Int(aborted.first_offset.0)),
            ("last_offset", Value::Int(aborted.last_offset.0)),
        ];
        rows.row("aborted", at..at, fields)?;
    }
    if let Some(ending) = ending {
        is_whole &= rows.ending(ending, trailer_at)?;
    }
    rows.object(entry, trailer_at..file.len())?;
    Ok(is_whole)
}

pub(super) fn manifest(path: &Path, printer: &mut Printer) -> io::Result<bool> {
    sealed(path, printer, Manifest::parse, |rows, manifest| {
        let fields = [
            ("stamp", text(manifest.stamp)),
            ("log_start", Value::Int(manifest.log_start.0)),
            ("end", Value::Int(manifest.end().0)),
            ("bytes", count(manifest.bytes())),
        ];
        rows.row("manifest", 0..rows.file.len(), fields)?;
        for (epoch, start) in manifest.epochs() {
            rows.row(
                "epoch",
                0..0,
                [("leader_epoch", Value::Int(epoch.0.into())), ("start", Value::Int(start.0))],
            )?;
        }
        for (name, part) in manifest.parts().iter().filter_map(|part| Some((part.page_name()?, part))) {
            let fields = [
                ("name", text(name)),
                ("start", Value::Int(part.start.0)),
                ("end", Value::Int(part.end.0)),
                ("objects", count(part.objects as u64)),
                ("bytes", count(part.bytes)),
                ("max_timestamp_ms", Value::Int(part.max_timestamp)),
            ];
            rows.row("page", 0..0, fields)?;
        }
        manifest.inline().iter().try_for_each(|entry| rows.object(entry, 0..0))
    })
}

pub(super) fn page(path: &Path, printer: &mut Printer) -> io::Result<bool> {
    sealed(path, printer, parse_page, |rows, entries| {
        entries.iter().try_for_each(|entry| rows.object(entry, 0..0))
    })
}

pub(super) fn topic(path: &Path, show_secrets: bool, printer: &mut Printer) -> io::Result<bool> {
    sealed(path, printer, TopicDescription::parse, |rows, topic| {
        let fields = [
            ("name", text(topic.name)),
            ("partitions", Value::Int(topic.partitions.into())),
            ("replication_factor", Value::Int(topic.replication_factor.into())),
        ];
        rows.row("topic", 0..0, fields)?;
        for (key, value) in topic.settings {
            let is_masked = !show_secrets && (is_secret_setting(&key) || is_secret_text(&value));
            let value = if is_masked { Value::Masked(value.len()) } else { text(value) };
            rows.row("setting", 0..0, [("key", text(key)), ("value", value)])?;
        }
        Ok(())
    })
}

/// A file of JSON behind a line with its checksum. A damaged one is text, and needs no dump of its bytes.
fn sealed<T>(
    path: &Path,
    printer: &mut Printer,
    parse: impl FnOnce(&[u8]) -> Result<T, String>,
    show: impl FnOnce(&mut Rows<'_>, T) -> io::Result<()>,
) -> io::Result<bool> {
    let file = read_small(path, printer)?;
    match parse(&file) {
        Ok(parsed) => show(&mut Rows { file: &file, printer }, parsed).map(|()| true),
        Err(why) => printer.failure(0, &format!("the file is damaged or edited: {why}"), &[]).map(|()| false),
    }
}

impl Rows<'_> {
    fn ending(&mut self, ending: &Ending, at: usize) -> io::Result<bool> {
        for crossing in &ending.crossing {
            let fields = [
                ("producer_id", Value::Int(crossing.producer_id.0)),
                ("producer_epoch", Value::Int(crossing.producer_epoch.into())),
                ("coordinator_epoch", Value::Int(crossing.coordinator_epoch.into())),
                ("first_offset", Value::Int(crossing.first_offset.0)),
                ("committed", Value::Bool(!crossing.is_aborted)),
            ];
            self.row("crossing", at..at, fields)?;
        }
        if ending.producers.is_empty() {
            return Ok(true);
        }
        self.printer.title("the producers at its end, with positions within their snapshot")?;
        producers::show_bytes(&ending.producers, self.printer)
    }

    fn object(&mut self, entry: &ObjectEntry, span: Range<usize>) -> io::Result<()> {
        let fields = [
            ("name", text(entry.name())),
            ("start", Value::Int(entry.start.0)),
            ("end", Value::Int(entry.end.0)),
            ("bytes", count(entry.bytes)),
            ("max_timestamp_ms", Value::Int(entry.max_timestamp)),
            ("newest_ms", Value::Int(entry.newest_ms)),
            ("has_ending", Value::Bool(entry.has_ending())),
        ];
        self.row("object", span, fields)
    }

    /// In JSON only `kind` tells the rows apart.
    fn row(
        &mut self,
        kind: &'static str,
        span: Range<usize>,
        fields: impl IntoIterator<Item = Field>,
    ) -> io::Result<()> {
        let node = |(name, value): Field| {
            let ty = match value {
                Value::Int(_) => "int64",
                Value::Bool(_) => "bool",
                _ => "text",
            };
            Node::named(name, ty, span.end..span.end, value)
        };
        let parts = [("kind", text(kind))].into_iter().chain(fields).map(node).collect();
        let row = Node::named(kind, "row", span, Value::Struct(parts));
        self.printer.entry(&row, Source { bytes: self.file, at: 0 })
    }
}

fn text(value: impl ToString) -> Value {
    Value::Text(value.to_string().into())
}

fn count(number: u64) -> Value {
    Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
}
