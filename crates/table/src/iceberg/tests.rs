//! Manifests as other writers encode them.

use std::io::Write as _;

use super::avro::{Type, Writer, optional, record, required};
use super::manifest::{self, Context, Status};
use super::manifest_list::{self, Manifest};

fn context(sequence_number: i64) -> Context {
    let (schema_json, spec_fields_json) = ("{}".to_owned(), r#"[{"transform":"day"}]"#.to_owned());
    Context {
        snapshot_id: 100 + sequence_number,
        sequence_number,
        schema_id: 0,
        schema_json,
        spec_id: 0,
        spec_fields_json,
    }
}

fn listed(file: &[u8]) -> Manifest {
    Manifest::new("file:/m", file.len(), false, &[], &context(7))
}

/// Two blocks with one entry each. Fields are renamed, reordered, missing and unknown, and null comes last.
fn foreign(codec: &str) -> Vec<u8> {
    let bounds = |key| {
        let pair = record(&format!("p{key}"), &[required(key + 1, "v", "bytes"), required(key, "k", "int")]);
        format!(r#"{{"type":"array","items":{pair}}}"#)
    };
    let file = [
        required(9000, "hash", r#"{"type":"fixed","name":"x.Hash","size":2}"#),
        r#"{"name":"more","type":{"type":"map","values":"Hash"}}"#.to_owned(),
        required(100, "path", "string"),
        required(101, "format", "string"),
        required(
            102,
            "partition",
            &record("p", &[r#"{"name":"d","type":["int","null"],"field-id":1000}"#.to_owned()]),
        ),
        required(104, "size", "long"),
        required(103, "rows", "long"),
        required(134, "content", "int"),
        required(125, "lower", &bounds(126)),
        required(128, "upper", &bounds(129)),
    ];
    let schema = record(
        "e",
        &[required(2, "file", &record("f", &file)), required(0, "status", "int"), optional(1, "id", "long")],
    );
    // The map has a negative count, which is followed by a size.
    let entry = b"hh\x01\x08\x02khh\0\x0efile:/a\x0ePARQUET\0\x05\x64\x06\0\x02\x08\x05\0\0\0\x02\0\x02\x08\x09\0\0\0\x02\0\x02\0";
    let block = match codec {
        "deflate" => {
            let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(entry).and_then(|()| encoder.finish()).unwrap()
        }
        "snappy" => {
            let mut crc = flate2::Crc::new();
            crc.update(entry);
            [snap::raw::Encoder::new().compress_vec(entry).unwrap(), crc.sum().to_be_bytes().to_vec()]
                .concat()
        }
        "zstandard" => zstd::encode_all(&entry[..], 1).unwrap(),
        _ => entry.to_vec(),
    };
    let mut out = Writer(b"Obj\x01".to_vec());
    out.array(&[["avro.codec", codec], ["avro.schema", &schema]], |out, pair| {
        pair.iter().for_each(|text| out.bytes(text.as_bytes()))
    });
    out.0.extend([7; 16]);
    for _ in 0..2 {
        out.long(1);
        out.bytes(&block);
        out.0.extend([7; 16]);
    }
    out.0
}

#[test]
fn foreign_entries_survive_a_rewrite() {
    for codec in ["null", "deflate", "snappy", "zstandard"] {
        let file = foreign(codec);
        let mut entries = manifest::read(&file, &listed(&file)).unwrap();
        let [entry, _] = &entries[..] else { panic!("{entries:?}") };
        assert_eq!((entry.snapshot_id, entry.sequence_number, entry.file_sequence_number), (107, 7, Some(7)));
        assert_eq!(
            (&*entry.file.path, entry.file.day, entry.file.rows, entry.file.bytes),
            ("file:/a", Some(-3), 3, 50)
        );
        assert_eq!(entry.file.integer_bounds(1), Some(5..=9));

        (entries[0].status, entries[1].status) = (Status::Existing, Status::Deleted);
        let (file, rewritten) = manifest::write("n".to_owned(), &entries, &context(9));
        let list = manifest_list::read(&manifest_list::write(&[rewritten], None, &context(10))).unwrap();
        assert_eq!(
            (list[0].sequence_number, list[0].live_files, list[0].days()),
            (9, 1, Some(-3)..=Some(-3))
        );
        assert_eq!(manifest::read(&file, &list[0]).unwrap(), entries[..1]);
    }
}

#[test]
fn damage_never_drops_an_entry_silently() {
    let file = foreign("null");
    let manifest = listed(&file);
    assert!(manifest::read(&foreign("bzip2"), &manifest).unwrap_err().contains("compression"));
    for index in 0..file.len() {
        assert!(manifest::read(&file[..index], &manifest).is_err());
        for mask in [0x01, 0xff] {
            let mut damaged = file.clone();
            damaged[index] ^= mask;
            assert_eq!(
                manifest::read(&damaged, &manifest).map_or(2, |entries| entries.len()),
                2,
                "byte {index}"
            );
        }
    }
}

#[test]
fn references_cannot_expand_a_schema_without_bound() {
    let doubled = |inner: String, level: i32| {
        record(
            &format!("r{level}"),
            &[required(1, "a", &inner), required(2, "b", &format!("r{}", level - 1))],
        )
    };
    assert!(Type::parse(&(1..4).fold(record("r0", &[]), doubled)).is_ok());
    assert!(Type::parse(&(1..40).fold(record("r0", &[]), doubled)).is_err());
}
