//! Avro's object container files.

use std::io::{Read, Write as _};

use bytes::Bytes;

use super::Malformed;
use super::avro::{Datum, INVALID_SCHEMA, Reader, Type, Writer};

const MAGIC: &[u8] = b"Obj\x01";
/// Our files have one block and are never split, so the marker need not be random.
const SYNC_MARKER: &[u8; 16] = b"\x8f\x1aottla-table\xc3\x07\xe5";
/// Maximum size of a file's blocks after decompression.
const BYTES_MAX: usize = 256 << 20;
const DAMAGED: Malformed = "a block is damaged or too large";

/// A schema that we write.
pub struct Layout {
    text: String,
    pub kind: Type,
}

impl Layout {
    pub fn new(text: String) -> Layout {
        Layout { kind: Type::parse(&text).expect("our schemas are valid"), text }
    }

    pub fn write(&self, properties: &[(&str, &str)], count: usize, records: &[u8]) -> Bytes {
        let mut out = Writer(MAGIC.to_vec());
        let header = [&[("avro.schema", self.text.as_str()), ("avro.codec", "deflate")], properties].concat();
        out.array(&header, |out, (key, value)| {
            out.bytes(key.as_bytes());
            out.bytes(value.as_bytes());
        });
        out.0.extend_from_slice(SYNC_MARKER);
        if count > 0 {
            let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
            let block = encoder.write_all(records).and_then(|()| encoder.finish());
            out.long(count as i64);
            out.bytes(&block.expect("writing to memory succeeds"));
            out.0.extend_from_slice(SYNC_MARKER);
        }
        out.0.into()
    }

    /// Visits each record of a file, which may have another schema.
    pub fn read(
        &self,
        file: &[u8],
        each: &mut dyn FnMut(Datum<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        let header = Type::map_of(Type::Bytes);
        let mut reader = Reader(file.strip_prefix(MAGIC).ok_or("it is not an Avro file")?);
        let (mut schema, mut codec) = (None, "null");
        for property in reader.datum(&header)?.items()? {
            let property = property.record()?;
            match property.field(0).text()? {
                "avro.schema" => schema = Some(property.field(1).text()?),
                "avro.codec" => codec = property.field(1).text()?,
                _ => {}
            }
        }
        let schema = schema.ok_or(INVALID_SCHEMA)?;
        let kind = if schema == self.text { &self.kind } else { &Type::parse(schema)? };
        let (marker, mut bytes_left) = (reader.fixed(SYNC_MARKER.len())?, BYTES_MAX);
        while !reader.0.is_empty() {
            let count = reader.long()?;
            let block = decompress(codec, reader.bytes()?, bytes_left)?;
            bytes_left = bytes_left.checked_sub(block.len()).ok_or(DAMAGED)?;
            let mut records = Reader(&block);
            for _ in 0..count {
                each(records.datum(kind)?)?;
            }
            if !records.0.is_empty() || reader.fixed(marker.len())? != marker {
                return Err(DAMAGED);
            }
        }
        Ok(())
    }
}

/// Returns at most one byte more than `bytes_max`.
fn decompress(codec: &str, mut block: &[u8], bytes_max: usize) -> Result<Vec<u8>, Malformed> {
    let read = |source: &mut dyn Read| {
        let mut bytes = Vec::new();
        source.take(bytes_max as u64 + 1).read_to_end(&mut bytes).map(|_| bytes).map_err(|_| DAMAGED)
    };
    match codec {
        "null" => read(&mut block),
        "deflate" => read(&mut flate2::bufread::DeflateDecoder::new(block)),
        "zstandard" => read(&mut zstd::Decoder::with_buffer(block).map_err(|_| DAMAGED)?),
        "snappy" => {
            let (block, checksum) = block.split_last_chunk::<4>().ok_or(DAMAGED)?;
            snap::raw::decompress_len(block).ok().filter(|size| *size <= bytes_max).ok_or(DAMAGED)?;
            let bytes = snap::raw::Decoder::new().decompress_vec(block).map_err(|_| DAMAGED)?;
            let mut crc = flate2::Crc::new();
            crc.update(&bytes);
            if crc.sum().to_be_bytes() == *checksum { Ok(bytes) } else { Err(DAMAGED) }
        }
        _ => Err("its compression is not deflate, Snappy or Zstandard"),
    }
}
