//! One broker whose wall clock is repeatedly a year ahead or behind, while the topic under test has a
//! retention time of a month. The episodes overlap with all other faults, including restarts of that broker.

use crate::broker::WALL_MS;
use crate::faults::{FIRST_US, HEALED_US};
use crate::message::Address;
use crate::random::Random;

const DAY_MS: i64 = 86_400_000;
/// The tolerance of the clock guard. The smaller errors of the fault "clock" are within it, so that they still
/// reach all code that reads the time.
pub(crate) const TOLERATED_SKEW_MS: i64 = 3 * 3_600_000;
/// One in this many runs has a wrong clock.
const ODDS: u64 = 4;
/// Makes these random numbers independent of all others of the seed.
const STREAM: u64 = 0xc10c << 32;

#[derive(Clone, Copy, Debug)]
pub(crate) struct WrongClock {
    broker: Address,
    episode_us: u64,
    seed: u64,
}

impl WrongClock {
    pub(crate) fn draw(seed: u64, brokers: Address) -> Option<Self> {
        let mut random = Random::new(seed ^ STREAM);
        random.one_in(ODDS).then(|| Self {
            broker: random.between(1, brokers.into()) as Address,
            episode_us: random.between(500_000, 8_000_000),
            seed: random.next(),
        })
    }

    /// How far the clock of `broker` is ahead.
    pub(crate) fn error_ms(self, broker: Address, now_us: u64) -> i64 {
        if broker != self.broker || !(FIRST_US..HEALED_US).contains(&now_us) {
            return 0;
        }
        let years = Random::new(self.seed ^ (now_us / self.episode_us)).below(3).cast_signed() - 1;
        years * 365 * DAY_MS
    }
}

/// The `retention.ms` of the topic under test. The timestamps of its records begin at 0.
pub(crate) fn retention_ms(wrong_clock: Option<WrongClock>) -> i64 {
    wrong_clock.map_or(-1, |_| WALL_MS + 30 * DAY_MS)
}
