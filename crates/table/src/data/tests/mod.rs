//! Tests of `columns` and `data` together. Files are read with the Parquet library's own row reader.

mod altered;
mod evolution;
mod files;
mod renames;
mod retyping;
mod values;
mod verify;

use std::sync::Arc;

use ottla_schema::SchemaType;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::Field as Cell;

use super::*;
use crate::columns::{Columns, Field, Primitive, Schema, Type};

const PLAIN: Record<'static> = Record {
    partition: 0,
    offset: 0,
    timestamp_ms: 0,
    key: None,
    key_json: None,
    headers: &[],
    value: Some(b"text"),
    content: Content::Plain,
};

#[derive(Clone)]
struct RecordType {
    schema: Arc<ottla_schema::Schema>,
    reader: Arc<Reader>,
}

impl RecordType {
    fn new(format: SchemaType, text: &str) -> RecordType {
        let schema = Arc::new(ottla_schema::Schema::parse(format, text, &[]).unwrap());
        RecordType { reader: Arc::new(Reader::new(schema.clone(), None).unwrap()), schema }
    }

    fn encode(&self, json: &str) -> Vec<u8> {
        match self.schema.kind() {
            SchemaType::Json => json.into(),
            SchemaType::Avro => self.schema.encode(json, None).unwrap(),
            SchemaType::Protobuf => self.schema.encode(json, None).unwrap().split_off(1),
        }
    }

    fn record<'a>(&'a self, body: &'a [u8]) -> Record<'a> {
        Record { value: Some(body), content: Content::Typed { reader: &self.reader, body }, ..PLAIN }
    }
}

/// An Avro record with the given names and types of fields.
fn avro(fields: &[(&str, &str)]) -> RecordType {
    RecordType::new(SchemaType::Avro, &avro_record("Order", fields))
}

fn avro_record(name: &str, fields: &[(&str, &str)]) -> String {
    let field = |(name, kind): &(&str, &str)| {
        let quote = if kind.contains('"') { "" } else { "\"" };
        format!(r#"{{"name":"{name}","type":{quote}{kind}{quote}}}"#)
    };
    format!(
        r#"{{"type":"record","name":"{name}","fields":[{}]}}"#,
        fields.iter().map(field).collect::<Vec<_>>().join(",")
    )
}

fn decimal(precision: u32, scale: u32) -> String {
    format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}"#)
}

/// The Avro encoding of a decimal.
fn unscaled(number: i128) -> Vec<u8> {
    [&[32][..], &number.to_be_bytes()].concat()
}

fn protobuf(messages: &str) -> RecordType {
    RecordType::new(SchemaType::Protobuf, &format!("syntax = \"proto3\"; {messages}"))
}

fn json_schema(properties: &str) -> RecordType {
    RecordType::new(SchemaType::Json, &format!(r#"{{"type":"object","properties":{{{properties}}}}}"#))
}

/// A table whose rows all belong to one day.
struct Table {
    writer: Writer,
    files: Vec<Bytes>,
    /// The schema, the last column id and the mapping, as a catalog would store them.
    stored: (Schema, i32, Option<String>),
    /// The typed records, by offset.
    records: Vec<(RecordType, Vec<u8>)>,
    /// The number of these that are in `files`.
    committed: usize,
    /// For a question, the suffix of the id that the user accepts.
    answer: fn(&str) -> Option<&'static str>,
    accepted: Vec<String>,
    infers: bool,
    rewrites: usize,
}

impl Table {
    fn new() -> Table {
        let writer = Writer::new(Columns::open(Schema::initial(), 0, None).unwrap(), PlainValues::Text);
        Table {
            writer,
            files: Vec::new(),
            stored: (Schema::initial(), 0, None),
            records: Vec::new(),
            committed: 0,
            answer: |_| None,
            accepted: Vec::new(),
            infers: false,
            rewrites: 0,
        }
    }

    fn push(&mut self, kind: &RecordType, json: &str) -> Option<String> {
        self.push_bytes(kind, &kind.encode(json))
    }

    fn push_bytes(&mut self, kind: &RecordType, body: &[u8]) -> Option<String> {
        let record = Record { offset: self.records.len() as i64, ..kind.record(body) };
        let error = self.write(&record).unwrap();
        self.records.push((kind.clone(), body.to_vec()));
        error
    }

    /// Like `sync`, it reads the uncommitted records again after a rewrite or an answer.
    fn write(&mut self, record: &Record<'_>) -> Result<Option<String>, String> {
        loop {
            match (
                self.writer.push(record).map_err(|error| error.to_string()),
                self.writer.reshaped_columns(),
            ) {
                (Ok(error), None) => return Ok(error),
                (Ok(_), Some(columns)) => self.rewrite(columns),
                (Err(question), _) => {
                    let suffix = (self.answer)(&question).ok_or(&question)?;
                    self.accepted
                        .push(format!("{}{suffix}", &question.split("--accept ").nth(1).unwrap()[..8]));
                }
            }
            self.restart();
            for (offset, (kind, body)) in self.records.iter().enumerate().skip(self.committed) {
                self.writer.push(&Record { offset: offset as i64, ..kind.record(body) }).unwrap();
            }
        }
    }

    fn rewrite(&mut self, mut columns: Columns) {
        let mut files = Vec::new();
        while let Some(file) = self.files.get(files.len()) {
            match convert(file.clone(), &columns, Some(0), &[]).unwrap() {
                Conversion::Done(file) => files.push(file.bytes),
                Conversion::Outgrown(id, kind) => {
                    columns.outgrow(id, kind);
                    files.clear();
                }
            }
        }
        self.files = files;
        self.rewrites += usize::from(!columns.replacements().is_empty());
        self.store(&columns);
    }

    fn store(&mut self, columns: &Columns) {
        if let Some(change) = columns.change() {
            self.stored =
                (change.schema.unwrap_or(self.stored.0.clone()), change.last_column_id, Some(change.mapping));
        }
    }

    fn restart(&mut self) {
        self.writer =
            Writer::new(self.open().unwrap(), PlainValues::Text).answering(&self.accepted, self.infers);
    }

    fn open(&self) -> Result<Columns, ColumnError> {
        Columns::open(Schema::from_json(&self.stored.0.to_json())?, self.stored.1, self.stored.2.as_deref())
    }

    /// Stores the rows and columns, and restarts the writer.
    fn commit(&mut self) {
        self.files.extend(self.writer.take_file().unwrap().map(|file| file.bytes));
        self.committed = self.records.len();
        self.store(&self.writer.columns().clone());
        self.restart();
    }

    /// Changes the schema as another engine would.
    fn alter(&mut self, change: impl FnOnce(&mut Vec<Field>)) {
        self.commit();
        change(&mut self.stored.0.fields);
        self.restart();
    }

    fn columns(&self) -> String {
        let fields = self
            .writer
            .columns()
            .schema()
            .fields
            .iter()
            .filter(|field| field.id > Schema::initial().highest_id());
        fields.map(|field| format!("{}: {}", field.name, field.kind)).collect::<Vec<_>>().join(", ")
    }

    fn merge(&mut self) -> DataFile {
        self.commit();
        let mut merger = Merger::new(&self.stored.0, Some(0)).unwrap();
        self.files.iter().for_each(|file| merger.add(file.clone()).unwrap());
        merger.finish().unwrap()
    }

    /// The non-null values of each row, without the `kafka_*` columns except for a marker for `kafka_raw`.
    /// It also verifies the rows, before and after merging the files.
    fn rows(&mut self) -> Vec<String> {
        let merged = self.merge().bytes;
        let (mut verifier, mut rows) = (Verifier::new(self.open().unwrap()), Vec::new());
        for file in self.files.iter().chain([&merged]) {
            verifier.read(file.clone(), &mut |_, row| rows.push(row)).unwrap();
        }
        assert_eq!(rows.len(), 2 * self.records.len());
        for row in rows {
            let (kind, body) = &self.records[row.offset as usize];
            assert_eq!(verifier.compare(&row, &kind.record(body)).unwrap(), Verdict::Same, "{row:?}");
        }
        render(&merged, |name, cell| match name {
            "kafka_raw" => Some("raw".to_owned()),
            _ => (!name.starts_with("kafka_")).then(|| format!("{name}={cell}")),
        })
    }

    /// The values of one column; null is an empty string.
    fn column(&mut self, wanted: &str) -> Vec<String> {
        render(&self.merge().bytes, |name, cell| (name == wanted).then(|| cell.to_string()))
    }
}

fn render(file: &Bytes, show: impl Fn(&str, &Cell) -> Option<String>) -> Vec<String> {
    let mut rows = Vec::new();
    for row in SerializedFileReader::new(file.clone()).unwrap().get_row_iter(None).unwrap() {
        let cells = row.unwrap().into_columns().into_iter().filter(|(_, cell)| *cell != Cell::Null);
        rows.push(
            cells
                .filter_map(|(name, cell)| show(&name, &cell))
                .collect::<Vec<_>>()
                .join(" ")
                .replace('"', ""),
        );
    }
    rows
}
