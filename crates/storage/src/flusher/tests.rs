use std::sync::Barrier;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Receiver, Sender};

use super::*;

const DEADLINE: Duration = Duration::from_secs(20);
const NEVER: Duration = Duration::from_secs(3600);
const PACED_BYTES: u64 = 1 << 20;

/// Signals when a flush begins, and waits for permission to end it.
struct GatedItem {
    state: FlushState,
    owner: AtomicU64,
    is_paced: AtomicBool,
    began: Sender<()>,
    leave: Mutex<Receiver<()>>,
}

impl Flushable for GatedItem {
    fn flush(&self) {
        self.began.send(()).expect("the test waits");
        self.leave.lock().expect("one flush at a time").recv_timeout(DEADLINE).expect("the test lets it end");
    }
    fn flush_state(&self) -> &FlushState {
        &self.state
    }
    fn owner(&self) -> u64 {
        self.owner.load(Ordering::Relaxed)
    }
    fn paced_bytes(&self) -> Option<u64> {
        self.is_paced.load(Ordering::Relaxed).then_some(PACED_BYTES)
    }
}

fn gated() -> (Arc<GatedItem>, Receiver<()>, Sender<()>) {
    gated_of(0)
}

fn gated_of(owner: u64) -> (Arc<GatedItem>, Receiver<()>, Sender<()>) {
    let (began, begins) = mpsc::channel();
    let (leaves, leave) = mpsc::channel();
    let (owner, leave) = (AtomicU64::new(owner), Mutex::new(leave));
    let (state, is_paced) = (FlushState::default(), AtomicBool::new(false));
    (Arc::new(GatedItem { state, owner, is_paced, began, leave }), begins, leaves)
}

fn start(each_max: usize, gather: Duration) -> Flusher {
    Flusher::start("flush-test", FlusherConfig { each_max, gather }, || 0).expect("threads start")
}

#[test]
fn requests_during_a_flush_cause_exactly_one_more() {
    let flusher = start(2, NEVER);
    let (item, begins, leaves) = gated();
    flusher.request_of(&item, Urgency::Now);
    begins.recv_timeout(DEADLINE).expect("the first flush begins");
    for _ in 0..100 {
        flusher.request_of(&item, Urgency::Now);
        flusher.request_of(&item, Urgency::Soon);
    }
    leaves.send(()).expect("it waits");
    begins.recv_timeout(DEADLINE).expect("the second flush begins");
    leaves.send(()).expect("it waits");
    flusher.stop();
    assert_eq!(flusher.flush_count(), 2);
    assert!(begins.try_recv().is_err());
}

#[test]
fn soon_gathers_now_does_not_and_stop_drains() {
    let flusher = start(2, NEVER);
    let (lazy, lazy_begins, lazy_leaves) = gated();
    let (hasty, hasty_begins, hasty_leaves) = gated();
    for leaves in [&lazy_leaves, &hasty_leaves] {
        leaves.send(()).expect("kept for the flush");
    }
    for _ in 0..10 {
        flusher.request_of(&lazy, Urgency::Soon);
        flusher.request_of(&hasty, Urgency::Soon);
    }
    flusher.request_of(&hasty, Urgency::Now);
    hasty_begins.recv_timeout(DEADLINE).expect("it does not gather any more");
    assert!(lazy_begins.try_recv().is_err(), "it gathers for an hour");
    flusher.stop();
    lazy_begins.try_recv().expect("stop flushes what gathers");
    assert_eq!(flusher.flush_count(), 2);
    flusher.stop();
    flusher.request_of(&lazy, Urgency::Now);
    assert_eq!(flusher.flush_count(), 2);
}

#[test]
fn soon_comes_by_itself() {
    let flusher = start(1, Duration::from_millis(1));
    let (item, begins, leaves) = gated();
    let item: Arc<dyn Flushable> = item;
    for _ in 0..3 {
        leaves.send(()).expect("kept for the flush");
        flusher.request(&item, Urgency::Soon);
        begins.recv_timeout(DEADLINE).expect("after a millisecond");
    }
}

#[test]
fn nothing_gathers_for_an_item_that_has_rested() {
    let flusher = start(1, NEVER);
    let (flushed, order) = mpsc::channel();
    let before_the_start = 0_u64.wrapping_sub(2 * NEVER.as_micros() as u64);
    for (owner, last) in [(1, 1), (2, before_the_start)] {
        let state = FlushState(AtomicU8::default(), AtomicU64::new(last));
        flusher.request_of(&Arc::new(OwnedItem { state, owner, flushed: flushed.clone() }), Urgency::Soon);
    }
    assert_eq!(order.recv_timeout(DEADLINE), Ok(2), "the other one was flushed just now");
    flusher.stop();
}

struct BarrierItem {
    state: FlushState,
    barrier: Arc<Barrier>,
}

impl Flushable for BarrierItem {
    fn flush(&self) {
        self.barrier.wait();
    }
    fn flush_state(&self) -> &FlushState {
        &self.state
    }
}

#[test]
fn several_items_are_flushed_at_once() {
    let flusher = start(3, NEVER);
    let barrier = Arc::new(Barrier::new(3));
    for _ in 0..3 {
        let item = Arc::new(BarrierItem { state: FlushState::default(), barrier: Arc::clone(&barrier) });
        flusher.request_of(&item, Urgency::Now);
    }
    flusher.stop();
    assert_eq!(flusher.flush_count(), 3);
}

/// Sends its owner when it is flushed.
struct OwnedItem {
    state: FlushState,
    owner: u64,
    flushed: Sender<u64>,
}

impl Flushable for OwnedItem {
    fn flush(&self) {
        self.flushed.send(self.owner).expect("the test waits");
    }
    fn flush_state(&self) -> &FlushState {
        &self.state
    }
    fn owner(&self) -> u64 {
        self.owner
    }
}

#[test]
fn nobody_waits_for_all_that_another_has() {
    let flusher = start(1, NEVER);
    let gates = [gated_of(8), gated_of(9)];
    for (item, begins, _) in &gates {
        flusher.request_of(item, Urgency::Now);
        begins.recv_timeout(DEADLINE).expect("there is a thread for it");
    }
    let (flushed, order) = mpsc::channel();
    for owner in [1, 1, 1, 2, 1, 2] {
        let item = Arc::new(OwnedItem { state: FlushState::default(), owner, flushed: flushed.clone() });
        flusher.request_of(&item, Urgency::Now);
    }
    let [(_, _, leaves), (_, _, last)] = gates;
    leaves.send(()).expect("it waits");
    let flushed: Vec<u64> = (0..6).map(|_| order.recv_timeout(DEADLINE).expect("a thread is free")).collect();
    assert_eq!(flushed, [1, 2, 1, 2, 1, 1]);
    last.send(()).expect("it waits");
}

#[test]
fn nobody_has_all_threads() {
    let flusher = start(2, Duration::from_millis(1));
    let gates: Vec<_> = (0..4).map(|_| gated_of(1)).collect();
    // Urgent flushes and others count alike.
    for ((item, begins, _), urgency) in gates.iter().zip([Urgency::Soon, Urgency::Now]) {
        flusher.request_of(item, urgency);
        begins.recv_timeout(DEADLINE).expect("there is a thread for it");
    }
    flusher.request_of(&gates[2].0, Urgency::Now);
    flusher.request_of(&gates[3].0, Urgency::Soon);
    let (other, begins, leaves) = gated_of(2);
    for urgency in [Urgency::Now, Urgency::Soon] {
        leaves.send(()).expect("kept for the flush");
        flusher.request_of(&other, urgency);
        begins.recv_timeout(DEADLINE).expect("one thread was left for it");
    }
    assert!(gates[2..].iter().all(|(_, begins, _)| begins.try_recv().is_err()));
    gates.iter().for_each(|(_, _, leaves)| leaves.send(()).expect("it waits, or will"));
    for (_, begins, _) in &gates[2..] {
        begins.recv_timeout(DEADLINE).expect("a thread that is done takes the next");
    }
}

#[test]
fn paced_flushes_fill_the_window_and_leave_a_thread_to_small_flushes() {
    let window_bytes = Arc::new(AtomicU64::new(3 * PACED_BYTES));
    let device = window_bytes.clone();
    let config = FlusherConfig { each_max: 1, gather: NEVER };
    let flusher = Flusher::start("flush-test", config, move || device.load(Ordering::SeqCst)).unwrap();
    let items = [(); 6].map(|()| gated());
    for (item, ..) in &items {
        item.is_paced.store(true, Ordering::Relaxed);
        flusher.request_of(item, Urgency::Now);
    }
    let begins = |index: usize| items[index].1.recv_timeout(DEADLINE).expect("the flush begins");
    let end = |index: usize| items[index].2.send(()).expect("it waits");
    let running = || lock(&flusher.shared.queues).running.len();
    begins(0);
    assert_eq!(running(), 1);
    end(0);
    [1, 2, 3].into_iter().for_each(begins);
    assert_eq!(running(), 3);

    let (small, small_begins, small_leaves) = gated();
    flusher.request_of(&small, Urgency::Now);
    small_begins.recv_timeout(DEADLINE).expect("a small flush does not wait for the paced ones");
    small_leaves.send(()).expect("it waits");

    window_bytes.store(0, Ordering::SeqCst);
    [1, 2].into_iter().for_each(end);
    wait_until(|| running() == 1);
    assert!(items[4].1.try_recv().is_err(), "without a window, the owner's limit applies");
    [3, 4, 5].into_iter().for_each(end);
    begins(5);
}

#[test]
fn what_has_gathered_does_not_wait_for_a_pause() {
    let flusher = start(1, Duration::from_millis(1));
    let (busy, begins, leaves) = gated();
    let (patient, patient_begins, patient_leaves) = gated();
    patient_leaves.send(()).expect("kept for the flush");
    flusher.request_of(&busy, Urgency::Now);
    flusher.request_of(&patient, Urgency::Soon);
    // The busy item is always requested again during its flush.
    let has_had_turn = (0..1000).any(|_| {
        begins.recv_timeout(DEADLINE).expect("it is urgent");
        flusher.request_of(&busy, Urgency::Now);
        thread::sleep(Duration::from_millis(1));
        leaves.send(()).expect("it waits");
        patient_begins.try_recv().is_ok()
    });
    assert!(has_had_turn);
    leaves.send(()).expect("kept for the last flush");
}

/// Everything that can happen to one item, as seen by the threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ItemModel {
    state: u8,
    in_now: u8,
    in_soon: u8,
    running: u8,
    /// There was a request that no flush begun since covers.
    uncovered: bool,
}

impl ItemModel {
    fn queue(&mut self, urgency: Urgency) {
        match urgency {
            Urgency::Now => self.in_now += 1,
            Urgency::Soon => self.in_soon += 1,
        }
    }

    fn request(mut self, urgency: Urgency) -> Self {
        let state = FlushState(AtomicU8::new(self.state), AtomicU64::default());
        if state.want(urgency) {
            self.queue(urgency);
        }
        Self { state: state.0.into_inner(), uncovered: true, ..self }
    }

    fn take(mut self, queued: u8) -> Self {
        let state = FlushState(AtomicU8::new(self.state), AtomicU64::default());
        *(if queued == IN_NOW { &mut self.in_now } else { &mut self.in_soon }) -= 1;
        if state.claim(queued) {
            self.running += 1;
            self.uncovered = false;
        }
        Self { state: state.0.into_inner(), ..self }
    }

    fn finish(mut self) -> Self {
        let state = FlushState(AtomicU8::new(self.state), AtomicU64::default());
        self.running -= 1;
        if let Some(urgency) = state.finish() {
            self.queue(urgency);
        }
        Self { state: state.0.into_inner(), ..self }
    }

    fn check(&self) {
        assert!(self.running <= 1, "one flush at a time: {self:?}");
        assert!(self.in_now <= 1 && self.in_soon <= 1, "queued once: {self:?}");
        let comes = self.running + self.in_now + self.in_soon > 0;
        assert!(!self.uncovered || self.state & WANTED != 0 && comes, "no request is lost: {self:?}");
        let urgent = self.state & WANT_NOW == 0 || self.running + self.in_now > 0;
        assert!(urgent, "an urgent one does not gather: {self:?}");
    }
}

#[test]
fn in_no_order_of_events_is_a_request_lost_or_a_flush_doubled() {
    let begin = ItemModel { state: 0, in_now: 0, in_soon: 0, running: 0, uncovered: false };
    let mut seen = std::collections::BTreeSet::from([begin]);
    let mut open = vec![begin];
    while let Some(world) = open.pop() {
        world.check();
        let mut next = vec![world.request(Urgency::Now), world.request(Urgency::Soon)];
        next.extend((world.in_now > 0).then(|| world.take(IN_NOW)));
        next.extend((world.in_soon > 0).then(|| world.take(IN_SOON)));
        next.extend((world.running > 0).then(|| world.finish()));
        open.extend(next.into_iter().filter(|world| seen.insert(*world)));
    }
    println!("flusher: {} states of an item", seen.len());
    assert!(seen.len() > 20);
}

/// Holds the last reference to its flusher, and drops it during its flush.
struct FlusherOwner {
    state: FlushState,
    flusher: Mutex<Option<Flusher>>,
    done: Sender<()>,
}

impl Flushable for FlusherOwner {
    fn flush(&self) {
        drop(self.flusher.lock().expect("one flush at a time").take());
        self.done.send(()).expect("the test waits");
    }
    fn flush_state(&self) -> &FlushState {
        &self.state
    }
}

#[test]
fn a_flusher_may_be_dropped_by_what_it_flushes() {
    let (done, is_done) = mpsc::channel();
    let item = Arc::new(FlusherOwner { state: FlushState::default(), flusher: Mutex::default(), done });
    let mut place = item.flusher.lock().expect("nobody has it yet");
    let flusher = place.insert(start(2, NEVER));
    flusher.request_of(&item, Urgency::Now);
    drop(place);
    is_done.recv_timeout(DEADLINE).expect("it does not wait for itself");
}

struct PanickingItem {
    state: FlushState,
    armed: AtomicBool,
}

impl Flushable for PanickingItem {
    fn flush(&self) {
        assert!(!self.armed.swap(false, Ordering::SeqCst), "the test wants it");
    }
    fn flush_state(&self) -> &FlushState {
        &self.state
    }
}

#[test]
fn a_panic_stops_neither_thread_nor_item() {
    let flusher = start(1, NEVER);
    let item = Arc::new(PanickingItem { state: FlushState::default(), armed: AtomicBool::new(true) });
    flusher.request_of(&item, Urgency::Now);
    wait_until(|| flusher.panic_count() == 1);
    wait_until(|| item.state.0.load(Ordering::SeqCst) == 0);
    flusher.request_of(&item, Urgency::Now);
    flusher.stop();
    assert_eq!((flusher.flush_count(), flusher.panic_count()), (2, 1));
}

#[derive(Default)]
struct CountingItem {
    state: FlushState,
    written: AtomicU64,
    flushed: AtomicU64,
    inside: AtomicBool,
    overlaps: AtomicU64,
}

impl Flushable for CountingItem {
    fn flush(&self) {
        if self.inside.swap(true, Ordering::SeqCst) {
            self.overlaps.fetch_add(1, Ordering::SeqCst);
        }
        let written = self.written.load(Ordering::SeqCst);
        thread::yield_now();
        self.flushed.fetch_max(written, Ordering::SeqCst);
        self.inside.store(false, Ordering::SeqCst);
    }
    fn flush_state(&self) -> &FlushState {
        &self.state
    }
}

#[test]
fn under_stress_every_write_is_covered_and_no_flush_overlaps() {
    const ITEMS: usize = 7;
    const WRITERS: usize = 4;
    const WRITES: usize = 20_000;
    let flusher = start(3, Duration::from_micros(50));
    let items: Vec<Arc<CountingItem>> = (0..ITEMS).map(|_| Arc::default()).collect();
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let (items, flusher) = (&items, &flusher);
            scope.spawn(move || {
                for write in 0..WRITES {
                    let item = &items[(write * 31 + writer) % ITEMS];
                    let mine = item.written.fetch_add(1, Ordering::SeqCst) + 1;
                    let urgency = if write % 3 == 0 { Urgency::Now } else { Urgency::Soon };
                    flusher.request_of(item, urgency);
                    if write % 1000 == 999 {
                        wait_until(|| item.flushed.load(Ordering::SeqCst) >= mine);
                    }
                }
            });
        }
    });
    for item in &items {
        wait_until(|| item.flushed.load(Ordering::SeqCst) == item.written.load(Ordering::SeqCst));
        assert_eq!(item.overlaps.load(Ordering::SeqCst), 0);
    }
    let written: u64 = items.iter().map(|item| item.written.load(Ordering::SeqCst)).sum();
    assert_eq!(written, (WRITERS * WRITES) as u64);
    assert!(flusher.flush_count() <= written);
    flusher.stop();
    // Nothing is left over: every state is as at the beginning.
    assert!(items.iter().all(|item| item.state.0.load(Ordering::SeqCst) == 0));
}

fn wait_until(condition: impl Fn() -> bool) {
    let begin = Instant::now();
    while !condition() {
        assert!(begin.elapsed() < DEADLINE, "the condition does not become true");
        thread::yield_now();
    }
}

#[test]
fn a_request_during_a_flush_on_the_calling_thread_gets_one_more_flush() {
    let (flusher, (item, begins, leaves)) = (start(1, Duration::ZERO), gated());
    thread::scope(|scope| {
        let caller = scope.spawn(|| flusher.flush_here(&item));
        begins.recv_timeout(DEADLINE).unwrap();
        // These calls return at once, because the item is running.
        flusher.flush_here(&item);
        flusher.flush_here(&item);
        assert!(!caller.is_finished());
        leaves.send(()).unwrap();
        leaves.send(()).unwrap();
        flusher.stop();
        assert_eq!(flusher.flush_count(), 2);
    });
    flusher.flush_here(&item);
    assert_eq!(flusher.flush_count(), 2, "a stopped flusher flushes nothing");
}

#[test]
fn an_item_whose_owner_changes_in_the_queue_waits_for_a_turn_of_the_new_owner() {
    let mut queues =
        Queues { each_max: 1, running: vec![(Owner { id: 2, is_paced: false }, 0)], ..Queues::default() };
    let (changing, other) = (gated_of(1).0, gated_of(1).0);
    queues.now.push_back(changing.clone());
    queues.now.push_back(other);
    changing.owner.store(2, Ordering::Relaxed);
    assert_eq!(queues.take().map(|task| task.running.0.id), Some(1));
    assert!(queues.take().is_none());
    queues.running.clear();
    assert_eq!(queues.take().map(|task| task.running.0.id), Some(2));
}
