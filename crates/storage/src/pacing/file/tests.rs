//! Paced reads and writes, and read-ahead, on a model of the page cache.

use std::collections::BTreeSet;

use ottla_protocol::records::{Builder, Compression};

use super::*;
use crate::files::read_exact_at;
use crate::segment::{BatchScanner, HeaderReader};

const PAGE_BYTES: u64 = 4096;
const PIECE_BYTES: u64 = 2 * BLOCK_BYTES;
const MIB: u64 = 1 << 20;

/// A file without the kernel's read-ahead. Writes are not stored.
#[derive(Debug)]
struct ModelFile {
    contents: Vec<u8>,
    pacer: Arc<Pacer>,
    cache: Mutex<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    pages: BTreeSet<u64>,
    /// Prefetched pages, which arrive when a read waits.
    in_flight: BTreeSet<u64>,
    in_flight_bytes_max: u64,
    /// Bytes that reads have requested from the device themselves.
    missed_bytes: u64,
    written_back: Vec<Range<u64>>,
    fails_next_write_back: bool,
    syncs: usize,
    has_read_ahead: bool,
}

fn pages(range: Range<u64>) -> Range<u64> {
    range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)
}

impl ModelFile {
    /// At least `size_bytes` of batches, of which nothing is cached.
    fn new(size_bytes: u64, value_bytes: usize) -> Arc<Self> {
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(&vec![7; value_bytes]), &[]).unwrap();
        let batch = builder.finish().unwrap();
        let contents = batch.repeat((size_bytes as usize).div_ceil(batch.len()));
        Arc::new(Self { contents, pacer: Pacer::fixed(PIECE_BYTES), cache: Mutex::default() })
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap()
    }

    fn end(&self) -> u64 {
        self.contents.len() as u64
    }

    fn paced(self: &Arc<Self>) -> PacedFile {
        PacedFile::new(self.clone(), IoClass::Move)
    }

    fn paced_bytes(&self) -> u64 {
        self.pacer.usage().classes[IoClass::Move as usize].bytes
    }

    fn read(&self, buf: &mut [u8], position: u64, waits: bool) -> io::Result<usize> {
        let (cache, end) = (&mut *self.cache(), self.end().min(position + buf.len() as u64));
        let is_hit = pages(position..end).all(|page| cache.pages.contains(&page));
        // As in Linux, a read loads its pages even if it does not wait for them.
        for page in pages(position..end).filter(|page| !cache.in_flight.contains(page)) {
            cache.missed_bytes += PAGE_BYTES * u64::from(cache.pages.insert(page));
        }
        if !is_hit {
            if !waits {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            cache.pages.append(&mut cache.in_flight);
        }
        let bytes = self.contents.get(position as usize..end as usize).unwrap_or_default();
        buf[..bytes.len()].copy_from_slice(bytes);
        Ok(bytes.len())
    }
}

impl File for ModelFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(buf, position, true)
    }

    fn read_at_nowait(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(buf, position, false)
    }

    /// Truncates the range like a device with small limits.
    fn prefetch(&self, range: Range<u64>) {
        let (cache, end) = (&mut *self.cache(), range.end.min(range.start + BLOCK_BYTES));
        cache.in_flight.extend(pages(range.start..end).filter(|page| !cache.pages.contains(page)));
        cache.in_flight_bytes_max = cache.in_flight_bytes_max.max(cache.in_flight.len() as u64 * PAGE_BYTES);
    }

    fn disable_read_ahead(&self) {
        self.cache().has_read_ahead = false;
    }

    fn enable_read_ahead(&self) {
        self.cache().has_read_ahead = true;
    }

    fn pacer(&self) -> Option<Arc<Pacer>> {
        Some(self.pacer.clone())
    }

    fn write_all_at(&self, _: &mut [IoSlice<'_>], _: u64) -> io::Result<()> {
        Ok(())
    }

    fn finish_write_back(&self, range: Range<u64>) -> io::Result<()> {
        if std::mem::take(&mut self.cache().fails_next_write_back) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.cache().written_back.push(range);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.cache().syncs += 1;
        Ok(())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.end())
    }

    fn modified_ms(&self) -> io::Result<i64> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

fn read_all(file: &Arc<ModelFile>) {
    let mut bytes = vec![0; file.contents.len()];
    read_exact_at(&file.paced(), &mut bytes, 0).unwrap();
    assert!(bytes == file.contents);
}

fn walk_headers(file: &dyn File) {
    let mut headers = HeaderReader::new(file, 0, file.size_bytes().unwrap());
    while headers.next_header().unwrap().is_some() {}
}

#[test]
fn cold_reads_load_one_piece_at_a_time() {
    let file = ModelFile::new(MIB + 50_000, 1000);
    read_all(&file);
    assert_eq!(file.paced_bytes(), file.end());
    assert_eq!(file.cache().in_flight_bytes_max, PIECE_BYTES);
    assert_eq!(file.cache().missed_bytes, 2 * PAGE_BYTES, "only the first probes bypass the pacer");
    assert_eq!(file.paced().read_at(&mut [0; 10], file.end() + 1).unwrap(), 0);
}

#[test]
fn cached_ranges_are_not_charged() {
    let file = ModelFile::new(MIB, 1000);
    file.cache().pages.extend(pages(0..BLOCK_BYTES).chain(pages(BLOCK_BYTES + PIECE_BYTES..file.end())));
    for _ in 0..2 {
        read_all(&file);
        assert_eq!(file.paced_bytes(), PIECE_BYTES);
    }
}

#[test]
fn a_cached_block_within_a_piece_is_not_charged() {
    let file = ModelFile::new(MIB, 1000);
    file.cache().pages.extend(pages(3 * BLOCK_BYTES..4 * BLOCK_BYTES));
    read_all(&file);
    assert_eq!(file.paced_bytes(), file.end() - BLOCK_BYTES);
}

#[test]
fn only_an_unsaturated_device_reads_ahead_without_a_permit() {
    for (pacer, ahead_bytes) in [(Pacer::unpaced(), 2 * BLOCK_BYTES), (Pacer::fixed(MIB), 0)] {
        let file = Arc::new(ModelFile { contents: vec![0; MIB as usize], pacer, cache: Mutex::default() });
        file.paced().reading_ahead(BLOCK_BYTES).read_at(&mut [0], 0).unwrap();
        assert_eq!(file.cache().in_flight.len() as u64 * PAGE_BYTES, ahead_bytes);
    }
}

#[test]
fn the_kernel_reads_ahead_only_while_it_is_allowed() {
    let file = ModelFile::new(MIB, 1000);
    for (read_bytes, is_allowed) in [(1000 * MIB, true), (0, false)] {
        file.pacer.set_read_ahead_kib(128);
        file.pacer.with_kernel_read_ahead(|it, now| it.note_read(read_bytes, now));
        file.cache().pages.clear();
        read_all(&file);
        let cache = file.cache();
        assert_eq!((cache.has_read_ahead, cache.in_flight_bytes_max == 0), (is_allowed, is_allowed));
    }
}

#[test]
fn a_repeated_probe_still_misses() {
    let paced = ModelFile::new(MIB, 1000).paced();
    for _ in 0..2 {
        assert_eq!(paced.read_at_nowait(&mut [0], 9000).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
    paced.read_at(&mut [0], 0).unwrap();
    assert_eq!(paced.read_at_nowait(&mut [0], 9000).unwrap(), 1);
}

#[test]
fn a_paced_header_walk_reads_ahead_only_with_permits() {
    let file = ModelFile::new(MIB, 10_000);
    walk_headers(&file.paced());
    assert_eq!(file.cache().in_flight_bytes_max, PIECE_BYTES);
    assert_eq!(file.cache().pages.len() as u64, file.paced_bytes().div_ceil(PAGE_BYTES));
}

#[test]
fn header_walks_read_ahead_unless_batches_are_large() {
    let [small, large] = [1000, 200_000].map(|value_bytes| ModelFile::new(6 * MIB, value_bytes));
    walk_headers(&*small);
    assert!(small.cache().missed_bytes <= 8 * PAGE_BYTES);
    assert!(small.cache().in_flight_bytes_max <= MIB + 2 * BLOCK_BYTES);
    walk_headers(&*large);
    assert_eq!(large.cache().in_flight_bytes_max, 0);
}

#[test]
fn recovery_scans_read_ahead() {
    let file = ModelFile::new(4 * MIB, 100_000);
    let (mut scanner, mut position) = (BatchScanner::new(&*file, file.end()), 0);
    while position < file.end() {
        position += scanner.batch_at(position).unwrap().unwrap().size_bytes() as u64;
    }
    assert_eq!(file.cache().missed_bytes, MIB, "only the first read");
}

fn write_block(file: &PacedFile, index: u64) -> io::Result<()> {
    file.write_all_at(&mut [IoSlice::new(&vec![0; BLOCK_BYTES as usize])], index * BLOCK_BYTES)
}

#[test]
fn writes_are_written_back_before_the_sync() {
    let file = ModelFile::new(0, 0);
    let paced = file.paced();
    (0..5).for_each(|index| write_block(&paced, index).unwrap());
    assert_eq!(file.cache().written_back, [0..PIECE_BYTES, PIECE_BYTES..2 * PIECE_BYTES]);
    paced.sync_data().unwrap();
    assert_eq!((file.paced_bytes(), file.cache().syncs), (5 * BLOCK_BYTES, 1));
}

#[test]
fn no_sync_succeeds_after_a_failed_write_back() {
    let file = ModelFile::new(0, 0);
    let paced = file.paced();
    file.cache().fails_next_write_back = true;
    write_block(&paced, 0).unwrap();
    for result in [write_block(&paced, 1), paced.sync_data(), paced.sync_data()] {
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
}
