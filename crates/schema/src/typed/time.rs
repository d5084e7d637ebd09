//! Dates and times in ISO 8601. Date libraries end at the year 9999, but records may hold any 64-bit value:
//! Debezium writes PostgreSQL's `infinity` as one.

use std::fmt;

pub(crate) const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;
/// The Gregorian calendar repeats every 400 years.
const DAYS_PER_ERA: i64 = 146_097;
/// From 0000-03-01 to 1970-01-01. The calculations begin a year in March, so that the leap day comes last.
const DAYS_BEFORE_EPOCH: i64 = 719_468;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Unit {
    Millis,
    Micros,
    Nanos,
}

impl Unit {
    /// The number of nanoseconds in one unit.
    pub fn nanos(self) -> i64 {
        match self {
            Self::Millis => 1_000_000,
            Self::Micros => 1_000,
            Self::Nanos => 1,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timestamp {
    /// Since 1970.
    pub nanos: i128,
    /// The unit of its type.
    pub unit: Unit,
    /// Whether it is an instant, rather than a local time in an unknown zone.
    pub is_utc: bool,
}

impl Timestamp {
    pub fn new(count: i64, unit: Unit, is_utc: bool) -> Self {
        Self { nanos: i128::from(count) * i128::from(unit.nanos()), unit, is_utc }
    }

    /// The time since 1970 in its own unit.
    pub fn count(self) -> i128 {
        self.nanos.div_euclid(self.unit.nanos().into())
    }

    /// The microseconds since 1970, rounded down.
    pub fn micros(self) -> Option<i64> {
        self.nanos.div_euclid(1000).try_into().ok()
    }

    /// Parses `2026-01-02T03:04:05.678+01:00`. The time, its seconds and the offset are optional.
    pub fn parse(text: &str) -> Option<Self> {
        let mut input = Input(text.as_bytes());
        let (mut nanos, mut is_utc) = (i128::from(input.date()?) * DAY, false);
        if input.take(b"Tt ").is_some() {
            nanos += input.time()?;
            input.take(b" ");
            is_utc = !input.0.is_empty();
            if let Some(sign @ (b'+' | b'-')) = input.take(b"+-Zz") {
                nanos -= input.offset()? * if sign == b'+' { 1 } else { -1 };
            }
        }
        input.0.is_empty().then_some(Self { nanos, unit: Unit::Nanos, is_utc })
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (date, time) = (Date(self.nanos.div_euclid(DAY) as i64), Time(self.nanos.rem_euclid(DAY)));
        write!(f, "{date}T{time}{}", if self.is_utc { "Z" } else { "" })
    }
}

/// Days since 1970.
pub(crate) struct Date(pub(crate) i64);

impl Date {
    /// `None` unless the day exists, and its year has at most four digits.
    pub(crate) fn days(year: i64, month: i64, day: i64) -> Option<i32> {
        if !matches!((year, month, day), (0..=9999, 1..=12, 1..=31)) {
            return None;
        }
        let years = year - i64::from(month < 3);
        let leap_days = years.div_euclid(4) - years.div_euclid(100) + years.div_euclid(400);
        let days = years * 365 + leap_days + (153 * ((month + 9) % 12) + 2) / 5 + day - 1 - DAYS_BEFORE_EPOCH;
        (Self(days).parts() == (year, month, day)).then_some(days as i32)
    }

    pub(super) fn parse(text: &str) -> Option<i32> {
        let mut input = Input(text.as_bytes());
        input.date().filter(|_| matches!(input.0, b"" | b"Z"))
    }

    /// The year, month and day.
    fn parts(&self) -> (i64, i64, i64) {
        let days = self.0 + DAYS_BEFORE_EPOCH;
        let (era, day) = (days.div_euclid(DAYS_PER_ERA), days.rem_euclid(DAYS_PER_ERA));
        let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
        let day = day - (365 * year + year / 4 - year / 100);
        let month = (5 * day + 2) / 153;
        (era * 400 + year + i64::from(month >= 10), (month + 2) % 12 + 1, day - (153 * month + 2) / 5 + 1)
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parts() {
            (year @ 0..=9999, month, day) => write!(f, "{year:04}-{month:02}-{day:02}"),
            (year, month, day) => write!(f, "{year:+07}-{month:02}-{day:02}"),
        }
    }
}

/// Nanoseconds since midnight.
pub(super) struct Time(pub(super) i128);

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, seconds) = (if self.0 < 0 { "-" } else { "" }, self.0.abs() / SECOND);
        write!(
            f,
            "{sign}{:02}:{:02}:{:02}{}",
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60,
            Fraction(self.0)
        )
    }
}

/// The part of these nanoseconds that is less than a second, with 0, 3, 6 or 9 digits.
pub(crate) struct Fraction(pub(crate) i128);

impl fmt::Display for Fraction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 % SECOND).abs() {
            0 => Ok(()),
            nanos if nanos % 1_000_000 == 0 => write!(f, ".{:03}", nanos / 1_000_000),
            nanos if nanos % 1000 == 0 => write!(f, ".{:06}", nanos / 1000),
            nanos => write!(f, ".{nanos:09}"),
        }
    }
}

struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn date(&mut self) -> Option<i32> {
        let year = self.number(4, 9999)?;
        self.take(b"-")?;
        let month = self.number(2, 12)?;
        self.take(b"-")?;
        Date::days(year, month, self.number(2, 31)?)
    }

    fn time(&mut self) -> Option<i128> {
        let hours = self.number(2, 23)?;
        self.take(b":")?;
        let mut nanos = i128::from(hours * 60 + self.number(2, 59)?) * 60 * SECOND;
        if self.take(b":").is_some() {
            nanos += i128::from(self.number(2, 60)?) * SECOND;
            if self.take(b".,").is_some() {
                let mut weight = SECOND as i64;
                self.0.first().filter(|byte| byte.is_ascii_digit())?;
                while let Some(digit) = self.number(1, 9) {
                    weight /= 10;
                    nanos += i128::from(digit * weight);
                }
            }
        }
        Some(nanos)
    }

    fn offset(&mut self) -> Option<i128> {
        let hours = self.number(2, 23)?;
        let minutes = if self.take(b":").is_some() || !self.0.is_empty() { self.number(2, 59)? } else { 0 };
        Some(i128::from(hours * 60 + minutes) * 60 * SECOND)
    }

    /// Takes the next byte if it is one of these.
    fn take(&mut self, wanted: &[u8]) -> Option<u8> {
        self.0.first().filter(|byte| wanted.contains(byte))?;
        self.0.split_off_first().copied()
    }

    fn number(&mut self, digits: usize, max: i64) -> Option<i64> {
        let text = self.0.get(..digits).filter(|text| text.iter().all(u8::is_ascii_digit))?;
        self.0 = &self.0[digits..];
        Some(text.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0')))
            .filter(|number| *number <= max)
    }
}
