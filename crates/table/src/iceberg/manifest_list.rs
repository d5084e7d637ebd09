//! The list of a snapshot's manifests. The numbers are the specification's field ids.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use bytes::Bytes;

use super::Malformed;
use super::avro::{Datum, Reader, Writer, list, optional, record, required};
use super::container::Layout;
use super::manifest::{Context, Entry, Status, integer};

static LAYOUT: LazyLock<Layout> = LazyLock::new(|| {
    let summary = [
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let manifest = [
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
        required(504, "added_files_count", "int"),
        required(505, "existing_files_count", "int"),
        required(506, "deleted_files_count", "int"),
        required(512, "added_rows_count", "long"),
        required(513, "existing_rows_count", "long"),
        required(514, "deleted_rows_count", "long"),
        optional(507, "partitions", &list(508, &record("r508", &summary))),
        optional(519, "key_metadata", "bytes"),
    ];
    Layout::new(record("manifest_file", &manifest))
});

#[derive(Clone, Debug, PartialEq)]
pub struct Manifest {
    pub path: String,
    pub bytes: u64,
    pub spec_id: i64,
    pub has_deletes: bool,
    pub sequence_number: i64,
    /// The lowest sequence number of its live files.
    pub min_sequence_number: i64,
    pub snapshot_id: i64,
    pub added_files: u64,
    /// Added and existing files.
    pub live_files: u64,
    /// The whole record, in our schema.
    encoded: Vec<u8>,
}

impl Manifest {
    pub(super) fn new(
        path: &str,
        bytes: usize,
        has_deletes: bool,
        entries: &[Entry],
        context: &Context,
    ) -> Manifest {
        let live = entries.iter().filter(|entry| entry.status != Status::Deleted);
        let mut out = Writer::default();
        out.bytes(path.as_bytes());
        out.long(bytes as i64);
        out.long(context.spec_id);
        out.long(has_deletes.into());
        out.long(context.sequence_number);
        out.long(live.map(|entry| entry.sequence_number).min().unwrap_or(context.sequence_number));
        out.long(context.snapshot_id);
        let groups = [Status::Added, Status::Existing, Status::Deleted]
            .map(|status| entries.iter().filter(move |entry| entry.status == status));
        for group in groups.clone() {
            out.long(group.count() as i64);
        }
        for group in groups {
            out.long(group.map(|entry| entry.file.rows as i64).sum());
        }
        let days = entries.iter().filter_map(|entry| entry.file.day);
        let summary = context.is_partitioned().then(|| [days.clone().min(), days.max()]);
        out.some().array(summary.as_slice(), |out, bounds| {
            out.0.push(entries.iter().any(|entry| entry.file.day.is_none()).into());
            out.some().0.push(0); // contains_nan
            for bound in bounds {
                match bound {
                    Some(day) => out.some().bytes(&day.to_le_bytes()),
                    None => out.null(),
                }
            }
        });
        out.null(); // key_metadata
        Reader(&out.0).datum(&LAYOUT.kind).and_then(Manifest::parse).expect("the record follows the schema")
    }

    fn parse(datum: Datum<'_>) -> Result<Manifest, Malformed> {
        let (manifest, mut encoded) = (datum.record()?, Writer::default());
        datum.convert(&LAYOUT.kind, &mut encoded)?;
        let added_files = manifest.field(504).count()?;
        Ok(Manifest {
            path: manifest.field(500).text()?.to_owned(),
            bytes: manifest.field(501).count()?,
            spec_id: manifest.field(502).long()?,
            has_deletes: manifest.field(517).long()? != 0,
            sequence_number: manifest.field(515).long()?,
            min_sequence_number: manifest.field(516).long()?,
            snapshot_id: manifest.field(503).long()?,
            added_files,
            live_files: added_files + manifest.field(505).count()?,
            encoded: encoded.0,
        })
    }

    /// The days that its files may have, if it is partitioned by day. `None` stands for a missing timestamp.
    pub fn days(&self) -> RangeInclusive<Option<i64>> {
        let known = || {
            let summaries = Reader(&self.encoded).record(&LAYOUT.kind).ok()?.field(507).items().ok()?;
            let summary = summaries.first()?.record().ok()?;
            let bound = |id| summary.field(id).bytes().ok().and_then(integer);
            Some(bound(510).filter(|_| summary.field(509).encoded == [0])..=bound(511))
        };
        known().unwrap_or(None..=Some(i64::MAX))
    }
}

pub fn read(file: &[u8]) -> Result<Vec<Manifest>, Malformed> {
    let mut manifests = Vec::new();
    LAYOUT.read(file, &mut |datum| Manifest::parse(datum).map(|manifest| manifests.push(manifest)))?;
    Ok(manifests)
}

pub fn write(manifests: &[Manifest], parent_id: Option<i64>, context: &Context) -> Bytes {
    let properties = [
        ("format-version", "2"),
        ("snapshot-id", &context.snapshot_id.to_string()),
        ("parent-snapshot-id", &parent_id.map_or("null".to_owned(), |id| id.to_string())),
        ("sequence-number", &context.sequence_number.to_string()),
    ];
    let records = Vec::from_iter(manifests.iter().map(|manifest| manifest.encoded.as_slice())).concat();
    LAYOUT.write(&properties, manifests.len(), &records)
}
