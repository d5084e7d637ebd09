//! The location of each key's row. It is derived from the table, and exists only in memory.
//!
//! Rows are numbered across all data files, and a file has a range of these numbers. An entry whose number is in
//! no file's range is outdated, so a file can be forgotten without a search for its keys.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, Hash, Hasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_admin::changes::plain_key_text;
use ottla_admin::units::{bytes_text, count_text};
use ottla_protocol::text::counted;

use crate::catalog::TableError;
use crate::commit::{deletion_hash, row_fingerprint};
use crate::data::Key;

/// A hash table needs its old and its new buckets while it grows. With many small ones, that costs little.
const SHARDS: usize = 64;
/// A hash, an entry and a control byte. A hash table has between 1.15 and 2.3 buckets for each key.
const BUCKET_BYTES: usize = size_of::<(KeyHash, Entry)>() + 1;
/// Beyond this, the rows are numbered again, which leaves enough numbers for any commit.
const NUMBERS_MAX: u32 = u32::MAX - (1 << 29);

/// The bit of an entry that is set if its row has a `kafka_error`.
const HAS_ERROR: u16 = 1 << 15;

/// 96 bits. Among a billion keys, the probability that any two have the same hash is below 1 in 10^11.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHash([u32; 3]);

/// Its seeds are random, so that no producer can construct a collision.
#[derive(Default)]
pub(crate) struct KeyHasher([RandomState; 2]);

#[derive(Default)]
struct Unhashed(u64);

#[derive(Clone, Copy, Hash, PartialEq, Eq)]
pub(super) struct Entry {
    number: u32,
    /// The low bits of the partition of the row's record, and [`HAS_ERROR`].
    origin: u16,
    fingerprint: u16,
}

#[derive(Default)]
pub(super) struct IndexedFile {
    /// Empty until the file has been written.
    pub path: String,
    pub bytes: u64,
    /// Including deleted rows.
    pub rows: u32,
    /// The sum of [`deletion_hash`] over its deleted rows, which shows whether the table has the same ones.
    pub deletions: u64,
    keys: usize,
    errors: u64,
    fingerprints: u64,
}

/// The limit for the indexes of all tables of a process.
#[derive(Clone)]
pub struct IndexMemory {
    bytes_max: usize,
    used: Arc<AtomicUsize>,
}

pub(super) struct Index {
    hasher: KeyHasher,
    shards: Vec<HashMap<KeyHash, Entry, BuildHasherDefault<Unhashed>>>,
    /// By the number of the first row.
    files: BTreeMap<u32, IndexedFile>,
    next_number: u32,
    memory: IndexMemory,
    /// This index's share of the used memory.
    charged: usize,
    is_over_limit: bool,
}

impl KeyHasher {
    /// Equal JSON has one hash, however it is written.
    pub fn hash(&self, key: Key<'_>) -> KeyHash {
        let text = if let Key::Text(text) = key { Some(plain_key_text(text)) } else { None };
        let key = text.as_deref().map_or(key, Key::Text);
        let [one, other] = self.0.each_ref().map(|seed| seed.hash_one(key));
        KeyHash([one as u32, (one >> 32) as u32, other as u32])
    }
}

impl KeyHash {
    /// Assigns the hash to one of `count` groups of about equal size.
    pub fn group(self, count: usize) -> usize {
        self.0[2] as usize % count
    }
}

impl Hash for KeyHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(u64::from(self.0[0]) << 32 | u64::from(self.0[1]));
    }
}

impl Hasher for Unhashed {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("a key's hash is written as one number");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

impl Entry {
    pub fn is_from(self, partition: i32) -> bool {
        (self.origin ^ partition as u16) & !HAS_ERROR == 0
    }

    /// Another record of the same key and partition matches with a probability of 1 in 65,536.
    pub fn may_be_of(self, partition: i32, offset: i64) -> bool {
        self.is_from(partition) && self.fingerprint == row_fingerprint(partition, offset)
    }

    pub fn has_error(self) -> bool {
        self.origin & HAS_ERROR != 0
    }
}

impl IndexMemory {
    pub fn new(bytes_max: usize) -> IndexMemory {
        IndexMemory { bytes_max, used: Arc::default() }
    }
}

impl Index {
    pub fn new(memory: IndexMemory) -> Index {
        let shards = vec![HashMap::default(); SHARDS];
        Index {
            hasher: KeyHasher::default(),
            shards,
            files: BTreeMap::new(),
            next_number: 0,
            memory,
            charged: 0,
            is_over_limit: false,
        }
    }

    pub fn keys(&self) -> usize {
        self.files.values().map(|file| file.keys).sum()
    }

    /// The sum of [`row_fingerprint`] over the rows that have not been deleted.
    pub fn fingerprints(&self) -> u64 {
        self.files.values().map(|file| file.fingerprints).sum()
    }

    /// The number of rows that have a `kafka_error`, and have not been deleted.
    pub fn errors(&self) -> u64 {
        self.files.values().map(|file| file.errors).sum()
    }

    pub fn hash(&self, key: Key<'_>) -> KeyHash {
        self.hasher.hash(key)
    }

    pub fn get(&self, hash: KeyHash) -> Option<Entry> {
        self.shards[hash.group(SHARDS)].get(&hash).copied()
    }

    /// Notes that a row of the last file has got a `kafka_error`.
    pub fn add_error(&mut self, hash: KeyHash) {
        self.shards[hash.group(SHARDS)].entry(hash).and_modify(|entry| entry.origin |= HAS_ERROR);
        self.last_file().errors += 1;
    }

    pub fn files(&self) -> impl Iterator<Item = &IndexedFile> {
        self.files.values()
    }

    /// Leaves outdated entries, which [`Index::remove_outdated`] must remove before the next change.
    pub fn retain_files(&mut self, keep: impl Fn(&IndexedFile) -> bool) {
        self.files.retain(|_, file| keep(file));
    }

    pub fn remove_outdated(&mut self) {
        if self.shards.iter().map(HashMap::len).sum::<usize>() != self.keys() {
            for shard in &mut self.shards {
                shard.retain(|_, entry| file_of(&mut self.files, entry.number).is_some());
            }
        }
    }

    pub fn is_out_of_numbers(&self) -> bool {
        self.next_number > NUMBERS_MAX
    }

    pub fn clear(&mut self) {
        *self = Index::new(self.memory.clone());
    }

    /// The following rows belong to a new file.
    pub fn begin_file(&mut self) {
        self.files.insert(self.next_number, IndexedFile::default());
    }

    pub fn last_file(&mut self) -> &mut IndexedFile {
        self.files.values_mut().next_back().expect("a file has been begun")
    }

    /// Counts a row of the last file that is deleted or has no key.
    pub fn skip_row(&mut self) {
        self.last_file().rows += 1;
        self.next_number = self.next_number.checked_add(1).expect("the rows are numbered again in time");
    }

    /// Adds the next row of the last file. Returns the entry of the key's previous row, which counts as deleted.
    pub fn add_row(&mut self, hash: KeyHash, partition: i32, offset: i64, has_error: bool) -> Option<Entry> {
        let origin = (partition as u16 & !HAS_ERROR) | (u16::from(has_error) * HAS_ERROR);
        let fingerprint = row_fingerprint(partition, offset);
        let entry = Entry { number: self.next_number, origin, fingerprint };
        self.skip_row();
        let file = self.last_file();
        file.keys += 1;
        file.errors += u64::from(has_error);
        file.fingerprints += u64::from(fingerprint);
        let previous = self.shards[hash.group(SHARDS)].insert(hash, entry)?;
        delete(&mut self.files, previous)
    }

    pub fn remove(&mut self, hash: KeyHash) -> Option<Entry> {
        let previous = self.shards[hash.group(SHARDS)].remove(&hash)?;
        delete(&mut self.files, previous)
    }

    pub fn remove_all(&mut self, is_removed: &impl Fn(&KeyHash) -> bool) -> impl Iterator<Item = Entry> {
        let entries =
            self.shards.iter_mut().flat_map(move |shard| shard.extract_if(move |key, _| is_removed(key)));
        entries.filter_map(|(_, entry)| delete(&mut self.files, entry))
    }

    /// The position of a row in its file.
    pub fn position(&self, entry: Entry) -> u32 {
        entry.number - self.files.range(..=entry.number).next_back().expect("each row is in a file").0
    }

    /// Sorts the rows, and groups them by data file.
    pub fn by_file<'e>(&self, entries: &'e mut Vec<Entry>) -> Vec<(&IndexedFile, &'e [Entry])> {
        entries.sort_unstable_by_key(|entry| entry.number);
        entries.dedup_by_key(|entry| entry.number);
        let (mut rest, mut groups) = (&entries[..], Vec::new());
        for (first, file) in &self.files {
            let within;
            (within, rest) = rest.split_at(rest.partition_point(|entry| entry.number < first + file.rows));
            groups.extend((!within.is_empty()).then_some((file, within)));
        }
        assert!(rest.is_empty(), "each row is in a file");
        groups
    }

    /// By data file, the sorted positions of these rows.
    pub fn locate(&self, mut entries: Vec<Entry>) -> BTreeMap<&str, Vec<u32>> {
        let located = self.by_file(&mut entries).into_iter().map(|(file, rows)| {
            let first = rows[0].number - self.position(rows[0]);
            (file.path.as_str(), rows.iter().map(|entry| entry.number - first).collect())
        });
        located.collect()
    }

    pub fn is_over_limit(&self) -> bool {
        self.is_over_limit
    }

    /// Fails if this index has grown beyond the limit that all indexes share.
    pub fn charge_memory(&mut self) -> Result<(), TableError> {
        let bytes = self.shards.iter().map(|shard| shard.capacity() * 8 / 7 * BUCKET_BYTES).sum::<usize>();
        let before = std::mem::replace(&mut self.charged, bytes);
        let others = self.memory.used.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed) - before;
        if bytes <= before || others + bytes <= self.memory.bytes_max {
            return Ok(());
        }
        self.is_over_limit = true;
        let shared = match others {
            0 => String::new(),
            _ => format!(", of which other tables use {}", bytes_text(others as u64)),
        };
        Err(TableError::paused(
            format!(
                "the index of the table's keys has exceeded the memory limit of {}{shared}, after {}",
                bytes_text(self.memory.bytes_max as u64),
                counted(count_text(self.keys() as i64), "key")
            ),
            "restart the command with a higher --upsert-memory; each key requires up to 48 bytes",
        ))
    }
}

impl Drop for Index {
    fn drop(&mut self) {
        self.memory.used.fetch_sub(self.charged, Ordering::Relaxed);
    }
}

/// The file of a row, and the row's position in it.
fn file_of(files: &mut BTreeMap<u32, IndexedFile>, number: u32) -> Option<(&mut IndexedFile, u32)> {
    let (first, file) = files.range_mut(..=number).next_back()?;
    (number - first < file.rows).then_some((file, number - first))
}

/// Returns `None` for an outdated entry.
fn delete(files: &mut BTreeMap<u32, IndexedFile>, entry: Entry) -> Option<Entry> {
    let (file, position) = file_of(files, entry.number)?;
    file.keys -= 1;
    file.errors -= u64::from(entry.has_error());
    file.fingerprints -= u64::from(entry.fingerprint);
    file.deletions = file.deletions.wrapping_add(deletion_hash(position));
    Some(entry)
}
