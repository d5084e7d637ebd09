//! The body of the fuzz target `tiered_file`; the tests of `ottla-dump` replay its corpus through the same function.

use bytes::Bytes;
use crc_fast::crc32_iscsi as crc32c;
use ottla_tier::{
    FORMAT_VERSION, Manifest, ParsedObject, Stamp, TRAILER_BYTES, TopicDescription, parse_page,
};

/// What is read of a file can be used as readers do.
pub fn tiered_file(data: &[u8]) {
    for file in [Some(data.to_vec()), with_checksums(data)].into_iter().flatten() {
        if let Ok(object) = ParsedObject::parse(&Bytes::from(file)) {
            let all = object.verify();
            let mut are_whole = true;
            for block in object.footer.blocks() {
                let span = object.footer.span(block.start, 0).expect("a block has a batch");
                assert_eq!(span.positions, block.positions);
                let bytes = &object.batches[span.positions.start as usize..span.positions.end as usize];
                are_whole &= object.footer.verify(&span, bytes).is_ok();
                assert!(object.footer.span_by_time(block.max_timestamp, block.start) == Some(span));
            }
            assert_eq!(all.is_ok(), are_whole);
        }
    }
    for file in [data.to_vec(), sealed("manifest", data), sealed("page", data), sealed("topic", data)] {
        let objects = match Manifest::parse(&file) {
            Ok(manifest) => {
                assert!(
                    manifest
                        .last()
                        .is_none_or(|last| last.end == manifest.end() && last.bytes <= manifest.bytes())
                );
                assert!(manifest.epoch_at(manifest.end()).is_none());
                manifest.inline().to_vec()
            }
            Err(_) => parse_page(&file).unwrap_or_default(),
        };
        for entry in objects {
            assert!(entry.file_bytes() > entry.bytes && Stamp::of_file(&entry.name()) == Some(entry.stamp));
        }
        drop(TopicDescription::parse(&file));
    }
}

/// JSON behind the line with its checksum.
pub fn sealed(kind: &str, body: &[u8]) -> Vec<u8> {
    let checksum = crc32c(body) ^ u32::from(FORMAT_VERSION);
    let seal =
        format!("{{\"ottla_tier\":{FORMAT_VERSION},\"kind\":\"{kind}\",\"checksum\":\"{checksum:08x}\"}}\n");
    [seal.as_bytes(), body].concat()
}

/// An object whose trailer has the right checksums of footer, ending and itself.
pub fn with_checksums(data: &[u8]) -> Option<Vec<u8>> {
    let mut file = data.to_vec();
    let (parts, trailer) = file.split_last_chunk_mut::<TRAILER_BYTES>()?;
    let mut rest = parts.get(usize::try_from(u64::from_be_bytes(*trailer[36..].first_chunk()?)).ok()?..)?;
    for at in [60, 68] {
        let section;
        (section, rest) = rest.split_at_checked(u32::from_be_bytes(*trailer[at..].first_chunk()?) as usize)?;
        trailer[at + 4..at + 8].copy_from_slice(&crc32c(section).to_be_bytes());
    }
    let checksum = crc32c(&trailer[..88]);
    trailer[88..92].copy_from_slice(&checksum.to_be_bytes());
    Some(file)
}
