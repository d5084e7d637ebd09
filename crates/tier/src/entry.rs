//! What a manifest knows of an object, and the trailer in which the object tells the same of itself.
//!
//! The trailer is the last 100 bytes: start, end (i64), the stamp's revision (i64), epoch (i32) and nonce (i64), the bytes of the
//! batches, `max_timestamp` and `newest_ms` (i64), size and CRC32C of the footer and of the ending (u32; size 0 if there is none),
//! zeros up to byte 86, the format version (u16), the CRC32C of the trailer up to here, and `OTTLATIR`.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::wire::Reader;
use serde::{Deserialize, Serialize};

use crate::names::{PartitionPath, Stamp};
use crate::sealed::StoredOffset;
use crate::store::{Store, TierError};
use crate::{FORMAT_VERSION, checksum, unknown_version};

pub const TRAILER_BYTES: usize = 100;
const VERSION_AT: usize = 86;
const CHECKSUM_AT: usize = 88;
const MAGIC: &[u8; 8] = b"OTTLATIR";

/// The usual bytes of an object and then the largest batch that Kafka's format allows.
pub(crate) const BATCHES_BYTES_MAX: u64 = 1 << 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ObjectEntry {
    /// The first batch may begin below it, if the log start lay within that batch.
    #[serde(with = "StoredOffset")]
    pub start: Offset,
    /// May lie beyond the last batch, if a gap follows.
    #[serde(with = "StoredOffset")]
    pub end: Offset,
    pub stamp: Stamp,
    /// Of the batches.
    pub bytes: u64,
    /// -1 if no batch has one.
    pub max_timestamp: i64,
    /// For retention: `max_timestamp`, or else the time of the upload.
    pub newest_ms: i64,
    pub(crate) footer: Section,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ending: Option<Section>,
}

/// A part of an object behind its batches. It begins with the format version (u16), since it is read without the trailer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Section {
    bytes: u32,
    checksum: u32,
}

impl Section {
    pub(crate) fn append(object: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) -> Self {
        let position = object.len();
        object.put_u16(FORMAT_VERSION);
        encode(object);
        let section = &object[position..];
        Self { bytes: count(section.len()), checksum: checksum(section) }
    }

    pub(crate) fn decode<T>(
        self,
        what: &str,
        section: Bytes,
        decode: impl FnOnce(&mut Reader) -> T,
    ) -> Result<T, String> {
        if section.len() != self.bytes as usize || checksum(&section) != self.checksum {
            return Err(format!("its {what} does not match its checksum"));
        }
        let mut reader = Reader::new(section);
        let version = reader.u16();
        if version != FORMAT_VERSION {
            return Err(unknown_version(version));
        }
        let value = decode(&mut reader);
        reader.finish().map(|()| value).map_err(|error| format!("its {what} is not understood: {error}"))
    }
}

/// A length as it is stored.
pub(crate) fn count(len: usize) -> u32 {
    u32::try_from(len).expect("no section comes near 4 GiB")
}

impl ObjectEntry {
    /// Stands for records whose object is lost, and whose entry is, too. It names no file, so that readers fail there instead of skipping
    /// the offsets in silence. Retention removes it like an object.
    #[must_use]
    pub fn placeholder(offsets: Range<Offset>, newest_ms: i64) -> Self {
        let (Range { start, end }, stamp, footer) = (offsets, Stamp::default(), Section::default());
        Self { start, end, stamp, bytes: 1, max_timestamp: newest_ms, newest_ms, footer, ending: None }
    }

    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        self.footer.bytes == 0
    }

    /// Checks with one small request that the bucket has the object, at its full length.
    pub async fn check_exists(&self, store: &impl Store, path: &PartitionPath) -> Result<(), TierError> {
        let trailer = self.ending_positions().end..self.file_bytes();
        self.read(store, path, trailer, |bytes| self.check_is(&Self::of_trailer(&bytes)?)).await
    }

    pub(crate) fn check_is(&self, found: &Self) -> Result<(), String> {
        if found == self { Ok(()) } else { Err(format!("it is the object {}", found.name())) }
    }

    /// The bare name of its file.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}.{:020}-{:020}.object", self.stamp, self.start, self.end)
    }

    /// True for the last object of an upload.
    #[must_use]
    pub fn has_ending(&self) -> bool {
        self.ending.is_some()
    }

    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.ending_positions().end + TRAILER_BYTES as u64
    }

    /// From an object's bytes, of which the last [`TRAILER_BYTES`] are enough.
    pub fn of_trailer(object: &[u8]) -> Result<Self, String> {
        let trailer = object.last_chunk::<TRAILER_BYTES>().filter(|trailer| trailer.ends_with(MAGIC));
        let trailer = trailer.ok_or("it does not end as an object does")?;
        let mut last = &trailer[VERSION_AT..];
        let version = last.get_u16();
        if last.get_u32() != checksum(&trailer[..CHECKSUM_AT]) {
            return Err("its trailer does not match its checksum".to_owned());
        }
        if version != FORMAT_VERSION {
            return Err(unknown_version(version));
        }
        let mut fields = &trailer[..];
        let section = |fields: &mut &[u8]| Section { bytes: fields.get_u32(), checksum: fields.get_u32() };
        let entry = Self {
            start: Offset(fields.get_i64()),
            end: Offset(fields.get_i64()),
            stamp: Stamp {
                revision: fields.get_i64(),
                epoch: LeaderEpoch(fields.get_i32()),
                nonce: fields.get_i64(),
            },
            bytes: fields.get_u64(),
            max_timestamp: fields.get_i64(),
            newest_ms: fields.get_i64(),
            footer: section(&mut fields),
            ending: Some(section(&mut fields)).filter(|ending| ending.bytes > 0),
        };
        if entry.is_sound() { Ok(entry) } else { Err("its trailer contradicts itself".to_owned()) }
    }

    pub(crate) fn append_trailer(&self, object: &mut Vec<u8>) {
        let position = object.len();
        object.put_i64(self.start.0);
        object.put_i64(self.end.0);
        object.put_i64(self.stamp.revision);
        object.put_i32(self.stamp.epoch.0);
        object.put_i64(self.stamp.nonce);
        object.put_u64(self.bytes);
        object.put_i64(self.max_timestamp);
        object.put_i64(self.newest_ms);
        for section in [self.footer, self.ending.unwrap_or_default()] {
            object.put_u32(section.bytes);
            object.put_u32(section.checksum);
        }
        object.resize(position + VERSION_AT, 0);
        object.put_u16(FORMAT_VERSION);
        object.put_u32(checksum(&object[position..]));
        object.put_slice(MAGIC);
    }

    pub(crate) fn is_sound(&self) -> bool {
        (Offset(0)..=self.end).contains(&self.start) && self.bytes <= BATCHES_BYTES_MAX
    }

    pub(crate) fn footer_positions(&self) -> Range<u64> {
        self.bytes..self.bytes + u64::from(self.footer.bytes)
    }

    pub(crate) fn ending_positions(&self) -> Range<u64> {
        let position = self.footer_positions().end;
        position..position + u64::from(self.ending.unwrap_or_default().bytes)
    }

    /// One ranged request.
    pub(crate) async fn read<T>(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        positions: Range<u64>,
        parse: impl FnOnce(Bytes) -> Result<T, String>,
    ) -> Result<T, TierError> {
        let name = path.object(self);
        let bytes =
            store.read_range(&name, positions).await.map_err(|error| TierError::of_store(&name, error))?;
        parse(bytes).map_err(|why| TierError::damaged(&name, why))
    }
}
