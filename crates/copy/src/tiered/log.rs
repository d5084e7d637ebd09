//! One partition as its newest manifest has it, with markers for the transactions that are open at its end.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{Builder, Compression};
use ottla_tier::{Crossing, Ending, Manifest, ObjectEntry, PartitionPath, Stamp, Store, TierError};

use crate::model::Cut;

/// A cluster that still runs replaces manifests and pages.
const TRIES_MAX: usize = 3;
const NO_SEQUENCE: i32 = -1;

/// The default is a partition of which nothing was uploaded.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// Its tail is `markers`.
    pub cut: Cut,
    pub objects: Vec<ObjectEntry>,
    /// A batch for each offset from the cut's end on.
    pub markers: Vec<Bytes>,
}

impl Log {
    pub(super) async fn read(store: &impl Store, path: &PartitionPath) -> Result<Self, TierError> {
        for _ in 1..TRIES_MAX {
            match Self::read_once(store, path).await {
                Err(TierError::Missing(_)) => {}
                read => return read,
            }
        }
        Self::read_once(store, path).await
    }

    async fn read_once(store: &impl Store, path: &PartitionPath) -> Result<Self, TierError> {
        let directory = path.directory();
        let names = store.files(&directory).await.map_err(|error| TierError::of_store(&directory, error))?;
        let newest = names.iter().filter_map(|name| Stamp::of_manifest(name)).max();
        // A file builds on the manifest of the revision before its own. Without that one, an older manifest would pass for the newest.
        let built_on =
            names.iter().filter_map(|name| Some(Stamp::of_file(name)?.revision.saturating_sub(1))).max();
        if let Some(lost) = built_on.filter(|revision| *revision > newest.unwrap_or_default().revision) {
            return Err(TierError::Missing(path.file(&format!("{lost:010}_*.manifest"))));
        }
        let Some(stamp) = newest else { return Ok(Self::default()) };
        let manifest = Manifest::read(store, path, stamp).await?;
        let (start, end) = (manifest.log_start.0, manifest.end().max(manifest.log_start).0);
        let mut log = Self { cut: Cut { start, end, ..Cut::default() }, ..Self::default() };
        for index in 0..manifest.parts().len() {
            log.objects.extend_from_slice(&manifest.entries(store, path, index).await?);
        }
        if let Some(last) = manifest.last() {
            for (offset, crossing) in (end..i64::MAX).zip(Ending::read(store, path, last).await?.crossing) {
                log.cut.tail.insert(crossing.producer_id.0, offset);
                log.markers.push(marker(&crossing, offset, last.newest_ms));
            }
        }
        Ok(log)
    }

    /// The first offsets that no object is about. Gaps of the log itself lie within objects.
    pub(super) fn hole(&self) -> Option<Range<i64>> {
        let mut pairs = self.objects.windows(2).map(|pair| pair[0].end.0..pair[1].start.0);
        pairs.find(|between| !between.is_empty())
    }
}

fn marker(crossing: &Crossing, offset: i64, time_ms: i64) -> Bytes {
    let mut builder = Builder::new(Compression::None)
        .base_offset(Offset(offset))
        .producer(crossing.producer_id, crossing.producer_epoch, NO_SEQUENCE)
        .transactional()
        .control();
    // Both begin with their version.
    let key = u32::from(!crossing.is_aborted).to_be_bytes();
    let value = [&[0; 2][..], &crossing.coordinator_epoch.to_be_bytes()].concat();
    builder.append(time_ms, Some(&key), Some(&value), &[]).expect("one marker fits");
    builder.finish().expect("the batch has a record").into()
}
