//! The curves of one series, as a list of what has changed in which interval. Intervals without a change take no room.
//!
//! Levels are kept as differences, like counts. So joining intervals is adding them, and a past level is the present one without the
//! changes since.

use ottla_protocol::history::Measure;

pub(super) const FINE_MS: i64 = 5_000;
pub(super) const COARSE_MS: i64 = 60_000;
/// For at least this long, intervals stay fine.
const FINE_AGE_MS: i64 = 5 * COARSE_MS;
pub(super) const AGE_MS_MAX: i64 = 60 * COARSE_MS;
/// The list grows by about a minute of a busy partition. Doubling would waste a third of the budget.
const GROWTH_BYTES: usize = 128;

/// A number for each of [`Measure::ALL`].
pub(super) type Values = [i64; Measure::ALL.len()];

/// The place of a measure in [`Values`].
pub(super) const fn place(measure: Measure) -> usize {
    let (code, first_level) = (measure as usize, Measure::LogStart as usize);
    if code < first_level { code } else { code - first_level + Measure::Rewound as usize + 1 }
}

pub(super) fn floor(ms: i64, step_ms: i64) -> i64 {
    ms - ms.rem_euclid(step_ms)
}

/// From when on intervals are fine.
pub(super) fn fine_since_ms(now_ms: i64) -> i64 {
    floor(now_ms - FINE_AGE_MS, COARSE_MS)
}

pub(super) fn oldest_ms(now_ms: i64) -> i64 {
    floor(now_ms - AGE_MS_MAX, COARSE_MS)
}

#[derive(Debug, Default)]
pub(super) struct Curves {
    /// For each interval, as varints: how many fine intervals it begins after the previous one, a bit for each value that is not 0, and
    /// those values.
    bytes: Vec<u8>,
    /// Where the last interval is in `bytes`.
    last_position: usize,
    /// When the last interval begins.
    pub last_ms: i64,
}

impl Curves {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Adds to the interval that begins at `begin_ms`, which is the last one or later.
    pub(super) fn add(&mut self, begin_ms: i64, mut values: Values) {
        let mut steps = (begin_ms - self.last_ms) / FINE_MS;
        if steps == 0 && !self.is_empty() {
            let (last_steps, last) = read_interval(&mut &self.bytes[self.last_position..]);
            values.iter_mut().zip(last).for_each(|(value, last)| *value = value.wrapping_add(last));
            steps = last_steps;
            self.bytes.truncate(self.last_position);
        }
        (self.last_position, self.last_ms) = (self.bytes.len(), begin_ms);
        self.write(steps);
        self.write(values.iter().rev().fold(0, |mask, value| (mask << 1) | i64::from(*value != 0)));
        values.into_iter().filter(|value| *value != 0).for_each(|value| self.write(value));
    }

    /// The begin of each interval, and its values.
    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, Values)> {
        let (mut rest, mut begin_ms) = (&self.bytes[..], 0);
        std::iter::from_fn(move || {
            let (steps, values) = (!rest.is_empty()).then(|| read_interval(&mut rest))?;
            begin_ms += steps * FINE_MS;
            Some((begin_ms, values))
        })
    }

    /// Joins the intervals that need not be fine any more, and drops those that are too old.
    pub(super) fn age(&mut self, now_ms: i64) {
        let mut aged = Self { bytes: Vec::with_capacity(self.bytes.len()), ..Self::default() };
        for (begin_ms, values) in self.iter().filter(|(begin_ms, _)| *begin_ms >= oldest_ms(now_ms)) {
            aged.add(
                if begin_ms < fine_since_ms(now_ms) { floor(begin_ms, COARSE_MS) } else { begin_ms },
                values,
            );
        }
        aged.bytes.shrink_to_fit();
        *self = aged;
    }

    fn write(&mut self, value: i64) {
        let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
        loop {
            if self.bytes.len() == self.bytes.capacity() {
                self.bytes.reserve_exact(GROWTH_BYTES);
            }
            self.bytes.push((rest & 0x7f) as u8 | (u8::from(rest > 0x7f) << 7));
            rest >>= 7;
            if rest == 0 {
                return;
            }
        }
    }
}

fn read_interval(bytes: &mut &[u8]) -> (i64, Values) {
    let (steps, mask) = (read(bytes), read(bytes));
    (steps, std::array::from_fn(|place| if (mask >> place) & 1 == 1 { read(bytes) } else { 0 }))
}

fn read(bytes: &mut &[u8]) -> i64 {
    let length = bytes.iter().position(|byte| *byte < 0x80).expect("a varint was written whole") + 1;
    let zigzag = bytes[..length].iter().rev().fold(0_u64, |all, byte| (all << 7) | u64::from(byte & 0x7f));
    *bytes = &bytes[length..];
    (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()
}
