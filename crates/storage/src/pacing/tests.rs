//! The policy against a modelled device, in simulated time.

use std::collections::VecDeque;

use super::*;

const MS: Duration = Duration::from_millis(1);
const MIB: f64 = 1_048_576.0;

/// A device with one queue, a latency and a bandwidth. It keeps unused bandwidth for 100 ms.
#[derive(Default)]
struct Model {
    latency: Duration,
    mib_per_second: f64,
    policy: Policy,
    now: Duration,
    paid_until: Duration,
    /// When each request ends and when it began. Urgent writes have no ticket.
    queue: VecDeque<(Duration, Duration, Option<Ticket>)>,
    waiting: Vec<Ticket>,
}

impl Model {
    fn new(latency: Duration, mib_per_second: f64) -> Self {
        let mut model = Self { latency, mib_per_second, ..Self::default() };
        model.run(1, &[], true);
        model
    }

    fn submit(&mut self, ticket: Option<Ticket>) {
        let seconds = ticket.map_or(4096, |it| it.size_bytes) as f64 / MIB / self.mib_per_second;
        self.paid_until =
            self.paid_until.max(self.now.saturating_sub(100 * MS)) + Duration::from_secs_f64(seconds);
        self.queue.push_back((self.paid_until.max(self.now) + self.latency, self.now, ticket));
    }

    /// Runs classes that always have work. Returns the 99th percentile of the delay of urgent writes, and each
    /// class's percentage of the bandwidth.
    fn run(&mut self, seconds: u32, classes: &[IoClass], has_urgent: bool) -> (Duration, Vec<u32>) {
        let (end, before, mut delays) =
            (self.now + seconds * 1000 * MS, self.policy.usage(), vec![Duration::ZERO]);
        while self.now < end {
            if has_urgent && self.queue.iter().all(|it| it.2.is_some()) {
                self.submit(None);
            }
            for class in classes {
                if self.waiting.iter().all(|it| it.class != *class) {
                    self.waiting.push(self.policy.enqueue(*class, self.policy.piece_bytes()));
                }
            }
            if let Some(ticket) = self.policy.admit_next() {
                self.waiting.retain(|it| *it != ticket);
                self.submit(Some(ticket));
                continue;
            }
            let (now, began, ticket) = self.queue.pop_front().unwrap();
            self.now = now;
            self.policy.advance(now);
            if let Some(ticket) = ticket {
                self.policy.end(ticket, Some(ticket.size_bytes));
            } else {
                self.policy.note_urgent(4096, now - began, false);
                delays.push(now - began - self.latency);
            }
        }
        delays.sort_unstable();
        let percent = |class: &IoClass| {
            let bytes =
                self.policy.usage().classes[*class as usize].bytes - before.classes[*class as usize].bytes;
            (100.0 * bytes as f64 / MIB / self.mib_per_second / f64::from(seconds)) as u32
        };
        (delays[delays.len() * 99 / 100], classes.iter().map(percent).collect())
    }
}

#[test]
fn bulk_io_fills_slow_and_fast_devices_and_delays_urgent_writes_only_a_little() {
    for (latency, mib_per_second) in [(MS, 125.0), (MS, 40.0), (10 * MS, 200.0), (MS / 10, 3000.0)] {
        let mut model = Model::new(latency, mib_per_second);
        let (delay, percents) = model.run(20, &[IoClass::Reads], true);
        let delay_max = 3 * latency.max(4 * MS);
        assert!(delay < delay_max && percents[0] >= 90, "{mib_per_second} MiB/s: {delay:?}, {percents:?}");
        assert!(model.policy.usage().is_saturated);
        model.run(2, &[], true);
        assert!(!model.policy.usage().is_saturated && !model.policy.is_saturated());
    }
}

#[test]
fn the_bound_opens_without_urgent_writes_and_follows_a_volume_that_loses_its_burst_credits() {
    let mut model = Model::new(MS, 1000.0);
    model.run(12, &[IoClass::Writes], false);
    assert!(!model.policy.is_contended());
    // The bound rises and falls around its target.
    let bounds = [(); 5].map(|()| {
        model.run(1, &[IoClass::Writes], false);
        model.policy.usage().bound_bytes
    });
    assert!(bounds.iter().sum::<u64>() / 5 > 16 << 20, "{bounds:?}");
    model.mib_per_second = 100.0;
    let (delay, percents) = model.run(10, &[IoClass::Writes], true);
    assert!(model.policy.is_contended() && delay < 12 * MS && percents[0] >= 90, "{delay:?}, {percents:?}");
}

#[test]
fn no_class_starves_and_write_back_gains_as_the_journal_fills() {
    let mut model = Model::new(MS, 125.0);
    let (_, percents) = model.run(5, &IoClass::ALL, true);
    assert!(percents.iter().all(|percent| (3..=16).contains(percent)), "{percents:?}");
    for (pressure, expected) in [(0.0, 25..36), (1.0, 75..83)] {
        model.policy.set_write_back_pressure(pressure);
        let (_, percents) = model.run(5, &[IoClass::WriteBack, IoClass::Writes], true);
        assert!(expected.contains(&percents[0]), "{percents:?}");
    }
}

#[test]
fn a_piece_that_never_ends_or_is_given_up_does_not_block_the_others() {
    let mut policy = Policy::default();
    let [stuck, given_up, last] = [(); 3].map(|()| policy.enqueue(IoClass::Move, 1 << 30));
    assert_eq!([policy.admit_next(), policy.admit_next()], [Some(stuck), None]);
    policy.end(given_up, None);
    policy.advance(1000 * MS);
    assert!(!policy.begin(last));
    assert_eq!(policy.admit_next(), Some(last));
}

#[test]
fn a_thread_gets_its_permit_after_the_one_before_and_only_used_permits_count() {
    let pacer = Pacer::measured();
    let (first, second) = (pacer.acquire(IoClass::Writes, 1 << 30), pacer.reserve(IoClass::Writes, 7));
    let waiting = thread::spawn(|| drop(second.wait()));
    first.end_with(0);
    waiting.join().unwrap();
    assert_eq!(pacer.usage().classes[0].bytes, 7);
}

#[test]
fn write_back_forms_no_queue_while_the_journal_has_much_room() {
    let mut policy = Policy::default();
    policy.note_urgent(4096, MS, false);
    let [first, second] = [(); 2].map(|()| policy.enqueue(IoClass::WriteBack, 128 << 10));
    assert_eq!([policy.admit_next(), policy.admit_next()], [Some(first), None]);
    policy.set_write_back_pressure(0.5);
    assert_eq!(policy.admit_next(), Some(second));
}

#[test]
fn a_single_writer_or_task_saturates_a_device_if_it_mostly_waits_for_it() {
    for (class, piece_ms, sync_ms, pause_ms, is_saturated) in [
        (IoClass::Writes, 10, 10, 1, true),
        (IoClass::Writes, 10, 10, 20, false),
        (IoClass::Writes, 1, 1, 0, false),
        (IoClass::Move, 5, 0, 4, true),
        (IoClass::Move, 5, 0, 10, false),
    ] {
        let (mut policy, mut now) = (Policy::default(), Duration::ZERO);
        while now < 10_000 * MS {
            let ticket = policy.enqueue(class, 1000);
            assert_eq!(policy.admit_next(), Some(ticket));
            policy.advance(now + piece_ms * MS);
            policy.end(ticket, Some(1000));
            policy.begin_sync();
            policy.advance(now + (piece_ms + sync_ms) * MS);
            policy.end_sync(class, 0);
            now += (piece_ms + sync_ms + pause_ms) * MS;
            policy.advance(now);
        }
        assert_eq!(policy.usage().is_saturated, is_saturated, "{class:?}, pauses of {pause_ms} ms");
    }
}

#[test]
fn the_sync_after_a_write_back_is_counted_but_does_not_wait() {
    let pacer = Pacer::measured();
    let _permit = pacer.acquire(IoClass::Reads, 1 << 30);
    pacer.count_sync(IoClass::Writes, 7, || ());
    let writes = pacer.usage().classes[IoClass::Writes as usize];
    assert_eq!((writes.bytes, writes.waited), (7, Duration::ZERO));
}

#[test]
fn a_single_urgent_write_tightens_the_bound_only_briefly() {
    let mut policy = Policy::default();
    for (writes, tight_ms) in [(1, 1000), (100, 10_000)] {
        let began = 100_000 * MS * writes;
        policy.advance(began);
        (0..writes).for_each(|_| policy.note_urgent(4096, MS, false));
        policy.advance(began + (tight_ms - 1) * MS);
        assert!(policy.is_contended());
        policy.advance(began + tight_ms * MS);
        assert!(!policy.is_contended());
    }
}

#[test]
fn a_sync_that_returns_at_once_does_not_starve_a_device_with_a_high_latency() {
    let mut model = Model::new(10 * MS, 200.0);
    model.run(5, &[IoClass::Writes], true);
    model.policy.note_urgent(4096, Duration::ZERO, false);
    let (_, percents) = model.run(5, &[IoClass::Writes], true);
    assert!(percents[0] >= 90, "{percents:?}");
}

#[test]
fn the_window_of_flushes_follows_the_bandwidth_and_the_latency() {
    let window_bytes = |latency, mib_per_second| {
        let mut model = Model::new(latency, mib_per_second);
        model.run(10, &[IoClass::Writes], true);
        model.policy.flush_window_bytes()
    };
    assert_eq!(Policy::default().flush_window_bytes(), 0);
    let small = window_bytes(MS, 125.0);
    assert!((512 << 10..2 << 20).contains(&small), "{small}");
    assert!(window_bytes(MS, 500.0) > 3 * small);
    assert!(window_bytes(10 * MS, 125.0) > 3 * small);
}

#[test]
fn frames_overlap_only_on_a_device_that_is_slow_enough_and_serves_them_in_parallel() {
    let frames_max = |latency: Duration, parallel: usize| {
        let mut policy = Policy::default();
        for step in 1..500 {
            policy.advance(step * 100 * MS);
            let frames = policy.frames_max();
            policy.note_urgent(4096, latency * frames.div_ceil(parallel) as u32, frames > 1);
        }
        policy.frames_max()
    };
    assert_eq!([MS / 10, 2 * MS, 10 * MS].map(|latency| frames_max(latency, 32)), [1, 5, FRAMES_MAX]);
    assert!(frames_max(10 * MS, 1) <= 2);
}

#[test]
fn pacers_for_files_in_memory_do_not_depend_on_the_duration_of_writes() {
    for create in [Pacer::unpaced, || Pacer::fixed(4096)] {
        let [quick, slow] = [Duration::from_micros(1), 50 * MS].map(|took| {
            let pacer = create();
            drop(pacer.acquire(IoClass::Writes, 4096));
            pacer.note_urgent(100, took);
            pacer.device()
        });
        assert!(quick.window_bytes > 0);
        assert_eq!(quick, slow);
    }
}
