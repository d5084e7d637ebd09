//! Manifests, which list data files or delete files. The numbers are the specification's field ids.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use bytes::Bytes;

use super::Malformed;
use super::avro::{Datum, Reader, Record, Type, Writer, list, optional, record, required};
use super::container::Layout;
use super::manifest_list::Manifest;
use super::metadata::{DAY_FIELD_ID, DAY_FIELD_NAME};
use crate::data::{ColumnMetrics, DataFile};

/// The column `file_path` of a position delete file.
pub const DELETED_PATH_ID: i32 = 2_147_483_546;

/// Entries are held in this layout, whether or not the table is partitioned.
static LAYOUT: LazyLock<Layout> = LazyLock::new(|| layout(true));
static UNPARTITIONED_LAYOUT: LazyLock<Layout> = LazyLock::new(|| layout(false));

fn layout(is_partitioned: bool) -> Layout {
    let by_column = |key: i64, kind: &str| {
        let pair = [required(key, "key", "int"), required(key + 1, "value", kind)];
        let pair = record(&format!("k{key}_v{}", key + 1), &pair);
        format!(r#"{{"type":"array","items":{pair},"logicalType":"map"}}"#)
    };
    let day = optional(DAY_FIELD_ID, DAY_FIELD_NAME, r#"{"type":"int","logicalType":"date"}"#);
    let file = [
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", &record("r102", is_partitioned.then_some(day).as_slice())),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        optional(108, "column_sizes", &by_column(117, "long")),
        optional(109, "value_counts", &by_column(119, "long")),
        optional(110, "null_value_counts", &by_column(121, "long")),
        optional(137, "nan_value_counts", &by_column(138, "long")),
        optional(125, "lower_bounds", &by_column(126, "bytes")),
        optional(128, "upper_bounds", &by_column(129, "bytes")),
        optional(131, "key_metadata", "bytes"),
        optional(132, "split_offsets", &list(133, "long")),
        optional(135, "equality_ids", &list(136, "int")),
        optional(140, "sort_order_id", "int"),
        optional(143, "referenced_data_file", "string"),
    ];
    let entry = [
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", &record("r2", &file)),
    ];
    Layout::new(record("manifest_entry", &entry))
}

fn file_type(layout: &Layout) -> &Type {
    let Type::Record(fields) = &layout.kind else { unreachable!("an entry is a record") };
    &fields[4].1
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Existing = 0,
    Added = 1,
    Deleted = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    Data = 0,
    PositionDeletes = 1,
    EqualityDeletes = 2,
}

/// Inherited values are filled in, so an entry can move to another manifest.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub status: Status,
    pub snapshot_id: i64,
    /// Decides which delete files apply, and therefore never changes.
    pub sequence_number: i64,
    /// Old writers did not record it.
    pub file_sequence_number: Option<i64>,
    pub file: ContentFile,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ContentFile {
    pub content: Content,
    pub path: String,
    pub day: Option<i32>,
    pub rows: u64,
    pub bytes: u64,
    /// The whole `data_file` record, in our schema.
    encoded: Vec<u8>,
}

impl ContentFile {
    pub fn new(content: Content, path: String, file: &DataFile) -> ContentFile {
        let mut out = Writer::default();
        out.long(content as i64);
        out.bytes(path.as_bytes());
        out.bytes(b"PARQUET");
        out.optional_long(file.day.map(i64::from));
        out.long(file.rows);
        out.long(file.bytes.len() as i64);
        let counts: [fn(&ColumnMetrics) -> Option<i64>; 4] =
            [|it| Some(it.size), |it| Some(it.values), |it| Some(it.nulls), |it| it.nans];
        for count in counts {
            let pairs = Vec::from_iter(file.columns.iter().filter_map(|it| Some([it.id.into(), count(it)?])));
            out.some().array(&pairs, |out, pair| pair.iter().for_each(|number| out.long(*number)));
        }
        for is_upper in [false, true] {
            let pairs = file
                .columns
                .iter()
                .filter_map(|it| Some((it.id, if is_upper { &it.upper } else { &it.lower }.as_ref()?)));
            out.some().array(&Vec::from_iter(pairs), |out, (id, bound)| {
                out.long((*id).into());
                out.bytes(bound);
            });
        }
        out.null(); // key_metadata
        out.some().array(&file.split_offsets, |out, offset| out.long(*offset));
        out.null(); // equality_ids
        out.optional_long((content == Content::Data).then_some(0)); // sort_order_id: unsorted
        out.null(); // referenced_data_file
        let (rows, bytes) = (file.rows.unsigned_abs(), file.bytes.len() as u64);
        ContentFile { content, path, day: file.day, rows, bytes, encoded: out.0 }
    }

    fn parse(datum: Datum<'_>) -> Result<ContentFile, Malformed> {
        let (file, mut encoded) = (datum.record()?, Writer::default());
        datum.convert(file_type(&LAYOUT), &mut encoded)?;
        let day = file.field(102).record()?.field(DAY_FIELD_ID).optional().map(Datum::long).transpose()?;
        Ok(ContentFile {
            content: match file.field(134).long()? {
                0 => Content::Data,
                1 => Content::PositionDeletes,
                2 => Content::EqualityDeletes,
                _ => return Err("a file has an unknown content type"),
            },
            path: file.field(100).text()?.to_owned(),
            day: day.map(i32::try_from).transpose().map_err(|_| "a day is out of range")?,
            rows: file.field(103).count()?,
            bytes: file.field(104).count()?,
            encoded: encoded.0,
        })
    }

    /// The bounds of an `int` or `long` column.
    pub fn integer_bounds(&self, column: i32) -> Option<RangeInclusive<i64>> {
        let (lower, upper) = self.bounds(column)?;
        Some(integer(lower)?..=integer(upper)?)
    }

    /// Bounds of the paths of the data files that a position delete file refers to.
    pub fn deleted_paths(&self) -> Option<(&[u8], &[u8])> {
        let only = self.fields()?.field(143).bytes().ok();
        only.zip(only).or_else(|| self.bounds(DELETED_PATH_ID))
    }

    fn bounds(&self, column: i32) -> Option<(&[u8], &[u8])> {
        let file = self.fields()?;
        let bound = |id: i64| {
            let mut pairs = file.field(id).items().ok()?.into_iter().flat_map(Datum::record);
            pairs.find(|pair| pair.field(id + 1).long() == Ok(column.into()))?.field(id + 2).bytes().ok()
        };
        bound(125).zip(bound(128))
    }

    fn fields(&self) -> Option<Record<'_>> {
        Reader(&self.encoded).record(file_type(&LAYOUT)).ok()
    }
}

/// Decodes a bound of the type `int`, `date` or `long`.
pub(super) fn integer(bound: &[u8]) -> Option<i64> {
    let short = bound.try_into().map(|bytes| i32::from_le_bytes(bytes).into());
    short.or_else(|_| bound.try_into().map(i64::from_le_bytes)).ok()
}

/// The entries that are part of the table: those with the status `Deleted` are left out.
pub fn read(file: &[u8], manifest: &Manifest) -> Result<Vec<Entry>, Malformed> {
    // A container that ends between two blocks looks complete.
    if (file.len() as u64) < manifest.bytes {
        return Err("it is truncated");
    }
    let mut entries = Vec::new();
    LAYOUT.read(file, &mut |entry| {
        let entry = entry.record()?;
        let status = match entry.field(0).long()? {
            0 => Status::Existing,
            1 => Status::Added,
            2 => return Ok(()),
            _ => return Err("an entry has an unknown status"),
        };
        let number = |id| entry.field(id).optional().map(Datum::long).transpose();
        let inherited = (status == Status::Added).then_some(manifest.sequence_number);
        entries.push(Entry {
            status,
            snapshot_id: number(1)?.unwrap_or(manifest.snapshot_id),
            sequence_number: number(3)?.or(inherited).ok_or("an entry has no sequence number")?,
            file_sequence_number: number(4)?.or(inherited),
            file: ContentFile::parse(entry.field(2))?,
        });
        Ok(())
    })?;
    Ok(entries)
}

/// What the manifests of one new snapshot have in common.
pub struct Context {
    pub snapshot_id: i64,
    pub sequence_number: i64,
    pub schema_id: i32,
    pub schema_json: String,
    pub spec_id: i64,
    pub spec_fields_json: String,
}

impl Context {
    pub(super) fn is_partitioned(&self) -> bool {
        self.spec_fields_json != "[]"
    }
}

/// Returns the file, and its record for the manifest list.
pub fn write(path: String, entries: &[Entry], context: &Context) -> (Bytes, Manifest) {
    let layout = if context.is_partitioned() { &*LAYOUT } else { &*UNPARTITIONED_LAYOUT };
    let mut out = Writer::default();
    for entry in entries {
        let is_explicit = entry.status != Status::Added;
        out.long(entry.status as i64);
        out.some().long(entry.snapshot_id);
        out.optional_long(is_explicit.then_some(entry.sequence_number));
        out.optional_long(entry.file_sequence_number.filter(|_| is_explicit));
        let file = Reader(&entry.file.encoded).datum(file_type(&LAYOUT));
        file.and_then(|file| file.convert(file_type(layout), &mut out))
            .expect("the entry follows our schema");
    }
    let has_deletes = entries.iter().any(|entry| entry.file.content != Content::Data);
    let properties = [
        ("schema", context.schema_json.as_str()),
        ("schema-id", &context.schema_id.to_string()),
        ("partition-spec", &context.spec_fields_json),
        ("partition-spec-id", &context.spec_id.to_string()),
        ("format-version", "2"),
        ("content", if has_deletes { "deletes" } else { "data" }),
    ];
    let file = layout.write(&properties, entries.len(), &out.0);
    let manifest = Manifest::new(&path, file.len(), has_deletes, entries, context);
    (file, manifest)
}
