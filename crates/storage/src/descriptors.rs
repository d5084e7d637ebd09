//! Keeps a limited number of files open for very many segments. A segment has a [`DescriptorSlot`] per file, which opens the file
//! when it is needed; slots that were not used lately have theirs closed (second-chance order). A pinned slot, one with unsynced
//! bytes, always keeps its file: a failed write-back is reported reliably only to descriptors that were open when it happened. So fewer
//! slots may be pinned than files may be open, and owners check this before they write.
//!
//! Locks: the ring before a slot, never the other way round; no file is opened under the ring's lock.

mod lent;

use std::any::Any;
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::files::{File, Files, Open, is_out_of_files};

pub(crate) use lent::{Borrower, LentFile};

/// The bounded set of open files. Shared by all segments of a broker.
#[derive(Debug)]
pub struct Descriptors {
    files: Arc<dyn Files>,
    capacity: usize,
    /// Number of pinned slots. Signed, because a slot may be pinned again before its unpinning has been counted.
    pinned: AtomicIsize,
    /// Number of files that are held for long, whether their slots still have them or not.
    lent: AtomicUsize,
    ring: Mutex<Ring>,
}

/// Slots that hold an open file; the next one to be examined is in front.
#[derive(Debug, Default)]
struct Ring {
    slots: VecDeque<Weak<Slot>>,
    /// How many of `slots` were dropped or closed, and wait to be removed. Signed, because a slot may be opened again before its
    /// close has been counted.
    gone: isize,
}

/// How many slots one opening examines for a file to close. So an opening among very many pinned slots stays cheap, and the limit
/// may be exceeded for a moment.
const LOOKS_MAX: usize = 64;
/// How many idle files are closed when the process has no descriptor left.
const SPARED: usize = 16;

impl Ring {
    fn open_count(&self) -> usize {
        self.slots.len().saturating_add_signed(-self.gone)
    }

    /// Takes the files of idle slots while more than `open_max` are open, and examines at most `looks_left` slots. The caller
    /// closes them, outside of the lock.
    fn take_idle(&mut self, open_max: usize, mut looks_left: usize) -> Vec<Arc<dyn File>> {
        let mut taken = Vec::new();
        while self.open_count() > open_max && looks_left > 0 {
            looks_left -= 1;
            let Some(candidate) = self.slots.pop_front() else { break };
            let Some(candidate) = candidate.upgrade() else {
                self.gone -= 1;
                continue;
            };
            match candidate.take_if_idle() {
                Idle::Busy => self.slots.push_back(Arc::downgrade(&candidate)),
                Idle::Closed => {
                    candidate.in_ring.store(false, Ordering::Relaxed);
                    self.gone -= 1;
                }
                Idle::Taken(file) => {
                    candidate.in_ring.store(false, Ordering::Relaxed);
                    taken.push(file);
                }
            }
        }
        taken
    }
}

#[derive(Debug)]
struct Slot {
    open: Open,
    /// Whether the kernel reads ahead in the file.
    has_read_ahead: bool,
    pins: AtomicU32,
    used: AtomicBool,
    /// Whether the ring has an entry for it; changed under the ring's lock only.
    in_ring: AtomicBool,
    /// Guards path and file together, so that a file is opened once and under its current name.
    state: Mutex<SlotState>,
}

#[derive(Debug)]
struct SlotState {
    path: PathBuf,
    file: Option<Arc<dyn File>>,
    /// The file as it was last lent to each [`Borrower`].
    lent: [Weak<LentFile>; 2],
    /// See [`DescriptorSlot::keep`].
    kept: Option<Arc<dyn Any + Send + Sync>>,
}

impl SlotState {
    /// Takes the file out of the slot.
    fn take(&mut self) -> Option<Arc<dyn File>> {
        self.kept = None;
        self.file.take()
    }
}

impl Descriptors {
    /// At most `capacity` (at least 1) files stay open here, not counting pinned ones. A file that a caller still holds stays open, too.
    #[must_use]
    pub fn new(files: Arc<dyn Files>, capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            files,
            capacity: capacity.max(1),
            pinned: AtomicIsize::new(0),
            lent: AtomicUsize::new(0),
            ring: Mutex::default(),
        })
    }

    /// The file system behind it.
    #[must_use]
    pub fn files(&self) -> &Arc<dyn Files> {
        &self.files
    }

    /// A slot for the file at `path`. Nothing is opened before the first [`DescriptorSlot::get`].
    #[must_use]
    pub fn slot(self: &Arc<Self>, path: PathBuf, open: Open) -> DescriptorSlot {
        self.new_slot(path, open, true)
    }

    /// A slot for the records of a segment. The file is opened without the kernel's read-ahead.
    pub(crate) fn segment_slot(self: &Arc<Self>, path: PathBuf) -> DescriptorSlot {
        self.new_slot(path, Open::ReadWrite, false)
    }

    fn new_slot(self: &Arc<Self>, path: PathBuf, open: Open, has_read_ahead: bool) -> DescriptorSlot {
        let slot = Slot {
            open,
            has_read_ahead,
            pins: AtomicU32::new(0),
            used: AtomicBool::new(false),
            in_ring: AtomicBool::new(false),
            state: Mutex::new(SlotState { path, file: None, lent: Default::default(), kept: None }),
        };
        DescriptorSlot { cache: Arc::clone(self), slot: Arc::new(slot) }
    }

    /// How many files are open here now.
    #[must_use]
    pub fn open_count(&self) -> usize {
        lock(&self.ring).open_count()
    }

    fn pinned_count(&self) -> usize {
        usize::try_from(self.pinned.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Whether more than half of the files that may be open are pinned: owners should sync soon.
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        self.pinned_count() > self.capacity / 2
    }

    /// Whether as many files are pinned as may be open: an owner that has none pinned must wait.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.pinned_count() >= self.capacity
    }

    /// Calls `act`, which takes a file descriptor. If the process has none left, some idle files are closed, and `act` is called
    /// once more.
    pub(crate) fn with_reclaim<T>(&self, act: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match act() {
            Err(error) if is_out_of_files(&error) && self.close_some() => act(),
            outcome => outcome,
        }
    }

    /// Closes some idle files; false if there are none.
    pub fn close_some(&self) -> bool {
        let mut ring = lock(&self.ring);
        let (open_max, looks) = (ring.open_count().saturating_sub(SPARED), 2 * ring.slots.len());
        let closed = ring.take_idle(open_max, looks);
        drop(ring);
        !closed.is_empty()
    }

    /// Adds a slot that was just opened to the ring, and closes other files while there are too many.
    fn admit(&self, slot: &Arc<Slot>) {
        let mut ring = lock(&self.ring);
        if slot.in_ring.swap(true, Ordering::Relaxed) {
            // It was closed, and its entry has not been removed yet: that entry counts again.
            ring.gone -= 1;
        } else {
            ring.slots.push_back(Arc::downgrade(slot));
        }
        // The first look clears a slot's `used`, the second takes its file.
        let looks = LOOKS_MAX.min(2 * ring.slots.len());
        let closed = ring.take_idle(self.capacity, looks);
        drop(ring);
        // The files are closed here, outside the lock.
        drop(closed);
    }

    /// Counts a slot in the ring that has no file any more. When such slots are the majority, they are removed.
    fn forget_one(&self) {
        let mut ring = lock(&self.ring);
        ring.gone += 1;
        if ring.gone.unsigned_abs() > ring.slots.len() / 2 {
            ring.slots.retain(|slot| {
                let Some(slot) = slot.upgrade() else { return false };
                let is_open = lock(&slot.state).file.is_some();
                slot.in_ring.store(is_open, Ordering::Relaxed);
                is_open
            });
            ring.gone = 0;
        }
    }
}

enum Idle {
    /// Pinned, or used since it was last examined.
    Busy,
    /// It has no file.
    Closed,
    /// The file, taken out of the slot.
    Taken(Arc<dyn File>),
}

impl Slot {
    fn take_if_idle(&self) -> Idle {
        let mut state = lock(&self.state);
        if state.file.is_none() {
            return Idle::Closed;
        }
        // A pin is counted before the file is requested under this lock, so none can be missed here.
        if self.pins.load(Ordering::SeqCst) > 0 || self.used.swap(false, Ordering::Relaxed) {
            return Idle::Busy;
        }
        state.take().map_or(Idle::Closed, Idle::Taken)
    }
}

/// One file of a segment. It is open while it is pinned or was used lately, and is opened when it is needed.
#[derive(Debug)]
pub struct DescriptorSlot {
    cache: Arc<Descriptors>,
    slot: Arc<Slot>,
}

impl DescriptorSlot {
    /// The open file; opens it if it is not. Keep the `Arc` only for the current read or write.
    pub fn get(&self) -> io::Result<Arc<dyn File>> {
        self.get_as(self.slot.open)
    }

    /// Like [`DescriptorSlot::get`], but makes the file if it is absent, whatever the slot's mode. Only for a new file: one that
    /// was renamed or removed must not be replaced by an empty one.
    pub fn make(&self) -> io::Result<Arc<dyn File>> {
        self.get_as(Open::Create)
    }

    /// Like [`DescriptorSlot::get`], but an absent file is `NotFound`, whatever the slot's mode.
    pub fn get_existing(&self) -> io::Result<Arc<dyn File>> {
        self.get_as(Open::ReadWrite)
    }

    /// The open file, or else a descriptor that the slot does not keep. For callers without the log's lock, for
    /// whom the path may already name another file.
    /// `None` if it cannot be opened, or was moved out of `dir`.
    pub(crate) fn get_uncached(&self, dir: &Path) -> Option<Arc<dyn File>> {
        let state = Some(lock(&self.slot.state)).filter(|state| state.path.starts_with(dir))?;
        state.file.clone().or_else(|| self.cache.files.open(&state.path, Open::ReadWrite).ok())
    }

    fn get_as(&self, open: Open) -> io::Result<Arc<dyn File>> {
        let (file, is_new) = self.cache.with_reclaim(|| self.open(open))?;
        if is_new {
            self.cache.admit(&self.slot);
        }
        Ok(file)
    }

    /// The open file, and whether it was not open before.
    fn open(&self, open: Open) -> io::Result<(Arc<dyn File>, bool)> {
        let mut state = lock(&self.slot.state);
        self.slot.used.store(true, Ordering::Relaxed);
        if let Some(file) = &state.file {
            return Ok((Arc::clone(file), false));
        }
        let file = self.cache.files.open(&state.path, open)?;
        if !self.slot.has_read_ahead {
            file.disable_read_ahead();
        }
        state.file = Some(Arc::clone(&file));
        Ok((file, true))
    }

    /// Keeps data that was read from the file for as long as that stays open: so the limit on open files limits this memory, too.
    pub(crate) fn keep(&self, what: Arc<dyn Any + Send + Sync>) {
        let mut state = lock(&self.slot.state);
        state.kept = state.file.is_some().then_some(what);
    }

    /// Counts the file as used, because what is kept of it was used.
    pub(crate) fn touch(&self) {
        self.slot.used.store(true, Ordering::Relaxed);
    }

    /// The open file, which stays open until the matching [`DescriptorSlot::unpin`]. For a file that is about to be written. Pins
    /// are counted. After an error nothing is pinned.
    pub fn pin(&self) -> io::Result<Arc<dyn File>> {
        self.pin_unopened();
        self.get().inspect_err(|_| self.unpin())
    }

    /// Like [`DescriptorSlot::pin`], for a file that may never have to be opened.
    pub(crate) fn pin_unopened(&self) {
        if self.slot.pins.fetch_add(1, Ordering::SeqCst) == 0 {
            self.cache.pinned.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn descriptors(&self) -> &Descriptors {
        &self.cache
    }

    /// Removes one pin, after an fdatasync that covered every byte written since the pin.
    pub fn unpin(&self) {
        let before = self.slot.pins.fetch_sub(1, Ordering::SeqCst);
        assert!(before > 0, "unpin without pin");
        if before == 1 {
            self.cache.pinned.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Whether it is pinned.
    #[must_use]
    pub fn is_pinned(&self) -> bool {
        self.slot.pins.load(Ordering::SeqCst) > 0
    }

    /// The file's path.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        lock(&self.slot.state).path.clone()
    }

    /// The file was renamed to `path`; an open descriptor remains valid.
    pub fn moved_to(&self, path: &Path) {
        lock(&self.slot.state).path = path.to_owned();
    }

    /// A copy at `path` takes the file's place. Callers that hold the old one keep it.
    pub(crate) fn copied_to(&self, path: &Path) {
        self.moved_to(path);
        self.close();
        lock(&self.slot.state).lent = Default::default();
    }

    /// Closes the file now, pinned or not, for example before it is removed; callers that hold it keep it open.
    /// [`DescriptorSlot::get`] would open it again.
    pub fn close(&self) {
        let file = lock(&self.slot.state).take();
        if file.is_some() {
            self.cache.forget_one();
        }
    }
}

impl Drop for DescriptorSlot {
    fn drop(&mut self) {
        if self.is_pinned() {
            self.cache.pinned.fetch_sub(1, Ordering::Relaxed);
        }
        self.close();
    }
}

/// No change under these locks can be left half done, so one that is poisoned by a panic can be used.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use super::*;
    use crate::files::faulty::{Fault, FaultyFiles, Operation};

    struct Fixture {
        cache: Arc<Descriptors>,
        files: FaultyFiles,
    }

    fn cache(capacity: usize) -> Fixture {
        let files = FaultyFiles::new();
        files.create_dir_all(Path::new("/d")).unwrap();
        Fixture { cache: Descriptors::new(files.shared(), capacity), files }
    }

    impl Fixture {
        fn slots(&self, count: usize) -> Vec<DescriptorSlot> {
            let path = |index| PathBuf::from(format!("/d/{index}"));
            (0..count).map(|index| self.cache.slot(path(index), Open::Create)).collect()
        }
    }

    fn is_open(slot: &DescriptorSlot) -> bool {
        lock(&slot.slot.state).file.is_some()
    }

    #[test]
    fn nothing_is_opened_before_it_is_needed_and_then_once() {
        let fixture = cache(4);
        let slots = fixture.slots(3);
        assert_eq!(fixture.cache.open_count(), 0);
        assert!(!fixture.files.exists(Path::new("/d/0")).unwrap());
        let first = slots[0].get().unwrap();
        assert!(Arc::ptr_eq(&first, &slots[0].get().unwrap()));
        assert_eq!(fixture.cache.open_count(), 1);
    }

    #[test]
    fn read_ahead_is_disabled_whenever_a_segment_is_opened() {
        let fixture = cache(1);
        let (segment, others) =
            (crate::segment::SegmentFile::new(&fixture.cache, "/d/0.log".into()), fixture.slots(1));
        segment.make().unwrap();
        others[0].get().unwrap();
        segment.get().unwrap();
        assert_eq!(fixture.files.read_ahead_disabled_count(), 2);
    }

    #[test]
    fn the_bound_holds_and_the_recently_used_stay() {
        let fixture = cache(4);
        let slots = fixture.slots(100);
        for slot in &slots {
            slots[0].get().unwrap();
            slot.get().unwrap();
            assert!(fixture.cache.open_count() <= 4);
        }
        assert!(is_open(&slots[0]), "used before each of the others");
        assert!(is_open(&slots[99]));
        assert_eq!(slots.iter().filter(|slot| is_open(slot)).count(), 4);
        // A file that was closed is opened again.
        slots[1].get().unwrap();
        assert!(is_open(&slots[1]));
    }

    #[test]
    fn pinned_slots_are_never_closed_and_the_bound_returns_after() {
        let fixture = cache(2);
        let slots = fixture.slots(10);
        let pinned: Vec<Arc<dyn File>> = slots[..5].iter().map(|slot| slot.pin().unwrap()).collect();
        for slot in &slots {
            slot.get().unwrap();
        }
        for (slot, file) in slots.iter().zip(&pinned) {
            assert!(Arc::ptr_eq(&slot.get().unwrap(), file));
        }
        slots[0].pin().unwrap();
        slots[..5].iter().for_each(DescriptorSlot::unpin);
        assert!(slots[0].is_pinned() && !slots[1].is_pinned());
        for slot in &slots[5..] {
            slot.get().unwrap();
        }
        assert_eq!(fixture.cache.open_count(), 2);
        assert!(Arc::ptr_eq(&slots[0].get().unwrap(), &pinned[0]));
        slots[0].unpin();
    }

    #[test]
    fn owners_learn_that_too_many_are_pinned() {
        let fixture = cache(4);
        let mut slots = fixture.slots(4);
        let count = |expected: (bool, bool)| {
            assert_eq!((fixture.cache.is_crowded(), fixture.cache.is_full()), expected);
        };
        for (slot, expected) in
            slots.iter().zip([(false, false), (false, false), (true, false), (true, true)])
        {
            slot.pin().unwrap();
            slot.pin().unwrap();
            slot.unpin();
            count(expected);
        }
        slots[0].unpin();
        count((true, false));
        slots.pop();
        count((false, false));
    }

    #[test]
    fn idle_files_are_closed_when_the_process_has_no_descriptor_left() {
        let fixture = cache(100);
        let slots = fixture.slots(4);
        fixture.files.set_open_max(3);
        let pinned = slots[0].pin().unwrap();
        slots[1..].iter().for_each(|slot| drop(slot.get().unwrap()));
        assert!(is_open(&slots[3]) && !is_open(&slots[1]));
        slots[1..3].iter().for_each(|slot| drop(slot.pin().unwrap()));
        assert!(!is_open(&slots[3]));
        assert!(is_out_of_files(&slots[3].get().unwrap_err()), "all are pinned");
        assert!(Arc::ptr_eq(&slots[0].get().unwrap(), &pinned));
    }

    #[test]
    fn a_dropped_or_closed_slot_makes_room() {
        let fixture = cache(3);
        let mut slots = fixture.slots(3);
        for slot in &slots {
            slot.get().unwrap();
        }
        slots[1].close();
        assert_eq!(fixture.cache.open_count(), 2);
        drop(slots.remove(2));
        assert_eq!(fixture.cache.open_count(), 1);
        slots[1].get().unwrap();
        assert_eq!(fixture.cache.open_count(), 2);
        slots.clear();
        assert_eq!(fixture.cache.open_count(), 0);
        assert!(lock(&fixture.cache.ring).slots.is_empty());
    }

    #[test]
    fn a_renamed_file_is_opened_under_its_new_name() {
        let fixture = cache(1);
        let slots = fixture.slots(2);
        slots[0].get().unwrap().write_all_at(&mut [IoSlice::new(b"x")], 0).unwrap();
        fixture.files.rename(Path::new("/d/0"), Path::new("/d/0.deleted")).unwrap();
        slots[0].moved_to(Path::new("/d/0.deleted"));
        slots[1].get().unwrap();
        assert!(!is_open(&slots[0]));
        assert_eq!(slots[0].get().unwrap().size_bytes().unwrap(), 1);
        assert_eq!(slots[0].path(), Path::new("/d/0.deleted"));
    }

    #[test]
    fn a_file_that_does_not_open_is_an_error_and_no_pin() {
        let fixture = cache(1);
        let slots = fixture.slots(1);
        let (operation, error) = (Operation::Create, io::ErrorKind::StorageFull);
        fixture.files.fail(Fault {
            operation,
            path_suffix: String::new(),
            after: 0,
            error,
            written_bytes: 0,
        });
        assert_eq!(slots[0].get().unwrap_err().kind(), error);
        assert_eq!(slots[0].pin().unwrap_err().kind(), error);
        assert!(!slots[0].is_pinned());
        fixture.files.heal();
        slots[0].get().unwrap();
        assert_eq!(fixture.cache.open_count(), 1);
    }

    #[test]
    fn threads_share_it_without_losing_count() {
        let fixture = cache(8);
        let slots = fixture.slots(40);
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let slots = &slots;
                scope.spawn(move || {
                    for turn in 0..3000 {
                        let index = (turn * 7 + thread * 11) % slots.len();
                        let slot = &slots[index];
                        match turn % 5 {
                            // A close takes the file even from a pinned slot, so no slot gets both.
                            0 if index.is_multiple_of(2) => {
                                let pinned = slot.pin().unwrap();
                                assert!(Arc::ptr_eq(&slot.get().unwrap(), &pinned));
                                slot.unpin();
                            }
                            1 if index % 2 == 1 => slot.close(),
                            _ => drop(slot.get().unwrap()),
                        }
                    }
                });
            }
        });
        // All threads have ended. One more use of each slot restores the limit, and the count has to match the files that are open.
        slots.iter().for_each(|slot| drop(slot.get().unwrap()));
        let open = slots.iter().filter(|slot| is_open(slot)).count();
        assert_eq!(fixture.cache.open_count(), open);
        assert!(open <= 8, "{open}");
    }
}
