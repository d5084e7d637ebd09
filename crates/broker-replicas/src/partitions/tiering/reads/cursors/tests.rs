use ottla_partition::read::ReadLimits;
use ottla_protocol::ids::Uuid;

use super::super::batches::tests::{batch, empty};
use super::super::memory::Memory;
use super::*;

const TIER: TierId = TierId { topic_id: Uuid::ZERO, generation: 1, index: 0 };
const LOCAL_START: Offset = Offset(100);
/// What each chunk is taken to need.
const CHUNK_BYTES: usize = 1000;

struct Bench {
    cursors: Cursors,
    memory: Arc<Memory>,
    now: Instant,
}

impl Bench {
    fn new() -> Self {
        Self { cursors: Cursors::default(), memory: Memory::new(100 * CHUNK_BYTES), now: Instant::now() }
    }

    fn open(&mut self, from: i64) -> CursorId {
        let id = self.cursors.open(TIER, Offset(from), self.now).unwrap().1.id;
        assert!(matches!(self.read(from), Found::Awaited(_)));
        id
    }

    /// Asks for one batch.
    fn read(&mut self, from: i64) -> Found {
        let limits = ReadLimits { max_bytes: 1, at_least_one_batch: true };
        let asked = Asked { from: Offset(from), until: Offset(200), local_start: LOCAL_START, limits };
        self.cursors.find(TIER, asked.from).unwrap().read(&asked, self.now)
    }

    fn awaited(&mut self, from: i64) -> Awaited {
        let Found::Awaited(awaited) = self.read(from) else { panic!("nothing is awaited at {from}") };
        awaited
    }

    fn sweep_after(&mut self, time: Duration) {
        self.now += time;
        self.cursors.sweep(self.now);
    }

    fn serves(&mut self, from: i64, offset: i64) -> bool {
        matches!(self.read(from), Found::Served(served) if served.batches == batch(offset))
    }

    fn load(&mut self, id: CursorId, offsets: Range<i64>, batches: &[Vec<u8>]) {
        let offsets = Offset(offsets.start)..Offset(offsets.end);
        let batches = Batches::new(batches.concat().into(), offsets.end, Vec::new()).unwrap();
        let chunk = Chunk {
            offsets: offsets.clone(),
            loaded: (Ok(batches), self.now).into(),
            memory: self.memory.take_spare(CHUNK_BYTES).unwrap(),
            _load: CancellationToken::new().drop_guard(),
        };
        self.cursors.get(id).unwrap().append(offsets.start, Arc::new(chunk));
    }

    /// From where the task would load.
    fn wanted(&mut self, id: CursorId) -> Option<i64> {
        match self.cursors.step(id, self.memory.ahead_bytes_max()) {
            Some(Step::Load(load)) => Some(load.from.0),
            _ => None,
        }
    }

    fn held(&self) -> usize {
        self.memory.level().used as usize / CHUNK_BYTES
    }

    /// Returns how many chunks are left.
    fn evict_to(&mut self, chunks: usize) -> usize {
        let memory = &self.memory;
        self.cursors.evict(|| memory.level().used as usize <= chunks * CHUNK_BYTES, self.now);
        self.held()
    }
}

#[test]
fn only_a_reader_that_goes_on_gets_ranges_ahead_and_what_it_has_passed_is_released() {
    let mut bench = Bench::new();
    let id = bench.open(0);
    assert_eq!(bench.wanted(id), Some(0));
    bench.load(id, 0..1, &[batch(0)]);
    assert!(bench.serves(0, 0) && bench.serves(0, 0));
    assert_eq!(bench.wanted(id), None);
    assert!(matches!(bench.read(1), Found::Awaited(_)));
    assert_eq!(bench.held(), 0);
    while let Some(from) = bench.wanted(id) {
        bench.load(id, from..from + 1, &[batch(from)]);
    }
    assert_eq!(bench.held(), AHEAD_FACTOR);

    let other = bench.open(3);
    assert!(bench.cursors.share(other, Offset(3)) && bench.serves(3, 3) && bench.serves(1, 1));
    bench.cursors.sweep(bench.now + TIERED_CURSOR_IDLE_MAX);
    assert_eq!(bench.held(), 0);
}

#[test]
fn gaps_and_empty_batches_are_passed_up_to_the_local_start() {
    let mut bench = Bench::new();
    let id = bench.open(0);
    bench.load(id, 0..5, &[empty(1)]);
    assert!(matches!(bench.read(0), Found::Awaited(_)));
    bench.cursors.get(id).unwrap().pass(Offset(5)..Offset(10));
    bench.load(id, 10..30, &[empty(10), batch(12), empty(20)]);
    assert!(bench.serves(0, 12));
    assert!(matches!(bench.read(13), Found::Awaited(_)));
    bench.cursors.get(id).unwrap().pass(Offset(30)..LOCAL_START);
    assert!(matches!(bench.read(13), Found::Local(Some(last)) if last == empty(20)));
}

#[test]
fn a_range_that_was_waited_for_is_evicted_last_and_only_after_a_while() {
    let mut bench = Bench::new();
    let (fast, slow) = (bench.open(0), bench.open(50));
    bench.load(fast, 0..1, &[batch(0)]);
    for from in [50, 52, 54] {
        bench.load(slow, from..from + 2, &[batch(from), batch(from + 1)]);
    }
    assert!(bench.serves(0, 0) && bench.serves(50, 50));
    assert_eq!([3, 2, 0].map(|chunks| bench.evict_to(chunks)), [3, 1, 1]);
    bench.now += TIERED_RANGE_KEPT_MIN;
    assert!(bench.serves(50, 50));
    assert_eq!((bench.evict_to(0), bench.wanted(slow)), (0, None));
    assert!(matches!(bench.read(50), Found::Awaited(_)));
    assert_eq!(bench.wanted(slow), Some(50));
}

#[test]
fn a_range_that_its_reader_has_missed_is_overdue_once_and_then_kept() {
    let mut bench = Bench::new();
    let (id, gone) = (bench.open(0), bench.open(50));
    assert_eq!(bench.awaited(0).overdue_since, None);
    bench.load(id, 0..1, &[batch(0)]);
    bench.sweep_after(TIERED_CURSOR_IDLE_MAX);
    assert_eq!((bench.held(), bench.wanted(id)), (0, None));
    let back = bench.now;
    assert_eq!(bench.awaited(0).overdue_since, Some(back));
    bench.sweep_after(TIERED_CURSOR_IDLE_MAX);
    assert_eq!(bench.awaited(0).overdue_since, Some(back), "a load that hangs is not waited for anew");

    bench.load(id, 0..1, &[batch(0)]);
    bench.now += TIERED_RANGE_KEPT_MIN;
    assert_eq!(bench.evict_to(0), 0);
    assert_eq!(bench.awaited(0).overdue_since, Some(bench.now));
    bench.load(id, 0..1, &[batch(0)]);
    bench.sweep_after(TIERED_CURSOR_OWED_MAX - TIERED_RANGE_KEPT_MIN);
    assert!(bench.serves(0, 0) && bench.cursors.get(gone).is_none());
    assert_eq!(bench.awaited(1).overdue_since, None);
}

#[test]
fn records_are_lost_only_if_their_file_is_missing_or_damaged_at_a_further_attempt() {
    let damaged = TierError::Damaged { name: "s3://place".to_owned(), why: String::new() };
    let (missing, down) =
        (TierError::Missing("s3://place".to_owned()), TierError::Store("s3://place".to_owned()));
    for (error, expected) in [(damaged, [false, true]), (missing, [false, true]), (down, [false, false])] {
        let mut bench = Bench::new();
        let id = bench.open(0);
        for is_lost in expected {
            bench.cursors.get(id).unwrap().fail(error.clone());
            assert_eq!(bench.awaited(0).is_lost(), is_lost, "{error}");
            assert!(!bench.awaited(0).failure().unwrap().contains("place"));
        }
    }
}
