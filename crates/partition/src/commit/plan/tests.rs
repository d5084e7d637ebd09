//! Seeded tests of the plan, on devices from 0.05 to 10 ms for a sync and from 50 MiB/s to 4 GiB/s.

use std::time::Duration;

use ottla_storage::pacing::{FRAMES_MAX, Pacer};
use ottla_test_support::by_tier;

use super::*;

struct Random(u64);

impl Random {
    fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    fn below(&mut self, below: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % below
    }

    /// Each order of magnitude is equally likely.
    fn between(&mut self, low: u64, high: u64) -> u64 {
        (low as f64 * (high as f64 / low as f64).powf(self.below(1001) as f64 / 1000.0)).round() as u64
    }
}

/// A device, and what the plan knows about it after some syncs.
struct Model {
    sync_ns: u64,
    bytes_per_second: u64,
    device: Device,
}

impl Model {
    fn draw(random: &mut Random) -> Self {
        let (sync_ns, bytes_per_second) =
            (random.between(50_000, 10_000_000), random.between(50 << 20, 4 << 30));
        let (pacer, limits) = (Pacer::unpaced(), JournalLimits::default());
        for size_bytes in [1000, 1 << 20].into_iter().cycle().take(200) {
            pacer.note_sync(
                size_bytes,
                Duration::from_nanos(sync_ns + size_bytes * 1_000_000_000 / bytes_per_second),
            );
        }
        let state = DeviceState {
            piece_bytes: (bytes_per_second / 500).clamp(128 << 10, 8 << 20),
            frames_max: 1 + random.below(FRAMES_MAX as u64) as usize,
            is_contended: random.below(2) == 0,
            ..pacer.device()
        };
        let class = if random.below(2) == 0 { WriterClass::Light } else { WriterClass::Heavy };
        let break_even_bytes = limits.break_even_bytes(pacer.sync_cost_bytes());
        Self {
            sync_ns,
            bytes_per_second,
            device: Device { class, state, limits, break_even_bytes, room: Room::Free, groups: 0 },
        }
    }

    /// The device's time for so many syncs and bytes, if it does one after the other.
    fn cost_ns(&self, syncs: usize, size_bytes: u64) -> u64 {
        syncs as u64 * self.sync_ns
            + (u128::from(size_bytes) * 1_000_000_000 / u128::from(self.bytes_per_second)) as u64
    }
}

fn draw_waiting(random: &mut Random, device: &Device) -> Vec<Waiting> {
    let (count, largest) = (random.between(1, 6000), random.between(100, 4 << 20));
    let waiting = (0..count).map(|_| {
        let size_bytes = random.between(largest / 50, largest);
        let fits_journal = size_bytes <= 4 * device.break_even_bytes && random.below(20) > 0;
        Waiting {
            size_bytes,
            fits_journal,
            has_small_batches: size_bytes <= 64 << 10 || random.below(2) == 0,
        }
    });
    waiting.collect()
}

fn bytes_of(waiting: &[Waiting], indexes: &[usize]) -> u64 {
    indexes.iter().map(|index| waiting[*index].size_bytes).sum()
}

fn for_each_seed(check: impl Fn(&mut Random, Model, Vec<Waiting>)) {
    for seed in 0..by_tier(500, 20_000) {
        let mut random = Random::new(seed);
        let model = Model::draw(&mut random);
        let waiting = draw_waiting(&mut random, &model.device);
        println!("seed {seed}");
        check(&mut random, model, waiting);
    }
}

#[test]
fn every_partition_is_planned_once_within_the_limits() {
    for_each_seed(|random, Model { mut device, .. }, mut waiting| {
        device.room = [Room::Free, Room::Uncreated, Room::Soon, Room::Never][random.below(4) as usize];
        while !waiting.is_empty() {
            let Plan { group, route, segments } = plan(&waiting, &device);
            let groups_max = if device.class == WriterClass::Light { device.state.frames_max } else { 2 };
            if let Some((_, but_last)) = group.split_last() {
                assert!(device.groups < groups_max && group.len() <= GROUP_PARTITIONS_MAX);
                let bytes_max = match route {
                    Route::Frame => 2 * device.limits.backlog_bytes,
                    Route::PacedFrame => 2 * device.state.piece_bytes,
                    Route::Bypass => BYPASS_BYTES_MAX,
                };
                assert!(bytes_of(&waiting, but_last) <= bytes_max, "{route:?}");
                assert!(route == Route::Bypass || matches!(device.room, Room::Free | Room::Uncreated));
                assert!(
                    device.class == WriterClass::Light || route != Route::Frame,
                    "heavy writers are paced"
                );
                device.groups += 1;
            } else {
                // Something that was running ends.
                (device.groups, device.room) = (device.groups.saturating_sub(1), Room::Free);
            }
            let mut times_planned = vec![0; waiting.len()];
            group.iter().chain(&segments).for_each(|index| times_planned[*index] += 1);
            assert!(
                times_planned.iter().all(|times| *times <= 1) && group.is_sorted() && segments.is_sorted()
            );
            let mut times_planned = times_planned.into_iter();
            waiting.retain(|_| times_planned.next() == Some(0));
        }
    });
}

/// Below 64 KiB a tail, the journal is used on any device: the sync of a segment passes the device's queue three times.
#[test]
fn a_frame_costs_the_device_less_than_the_syncs_that_it_replaces() {
    for_each_seed(|_, model, mut waiting| {
        let mean_bytes_max = model.device.limits.entry_bytes;
        waiting.retain(|it| it.fits_journal);
        let Plan { route, segments, .. } = plan(&waiting, &model.device);
        let framed: Vec<_> =
            (0..waiting.len()).filter(|index| segments.binary_search(index).is_err()).collect();
        let size_bytes = bytes_of(&waiting, &framed);
        if route != Route::Bypass && size_bytes > framed.len() as u64 * mean_bytes_max {
            // The measured cost may be off by a tenth.
            assert!(model.cost_ns(0, size_bytes) <= model.cost_ns(framed.len(), 0) * 11 / 10);
        }
    });
}

#[test]
fn a_small_light_write_begins_at_once_beside_any_others() {
    for_each_seed(|random, Model { mut device, .. }, mut waiting| {
        (device.class, device.groups) =
            (WriterClass::Light, random.below(device.state.frames_max as u64) as usize);
        waiting.insert(
            0,
            Waiting { size_bytes: random.between(1, 16 << 10), fits_journal: true, has_small_batches: true },
        );
        assert_eq!(plan(&waiting, &device).group.first(), Some(&0));
        let alone = plan(&waiting[..1], &device);
        assert_eq!((alone.group, alone.route), (vec![0], Route::Frame));
    });
}

#[test]
fn a_deep_backlog_is_written_once_unless_syncs_are_very_slow() {
    for_each_seed(|random, Model { mut device, .. }, _| {
        device.class = WriterClass::Heavy;
        let size_bytes = random.between(32 << 10, 64 << 10);
        let Plan { group, route, segments } =
            plan(&[Waiting { size_bytes, fits_journal: true, has_small_batches: true }; 200], &device);
        assert_eq!(route == Route::Bypass, !device.state.has_slow_syncs);
        assert!(segments.is_empty() && (route != Route::Bypass || group.len() == 200));
    });
}
