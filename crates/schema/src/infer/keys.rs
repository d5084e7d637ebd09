//! Groups the members of objects by name, and tells objects whose keys are data, such as identifiers and dates,
//! from those whose keys name fields.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::hash::{BuildHasher as _, RandomState};
use std::mem::discriminant;
use std::ops::Range;

use super::sample::{Position, Sample};
use super::{COLUMNS_MAX, Node};
use crate::typed::parse::Token;

/// The number of keys from which rare keys count as data, in a nested object and at the top level.
const RARE_KEYS_MIN: usize = 20;
const RARE_TOP_KEYS_MIN: usize = 100;
/// An object with ordinary fields may also have so many whose names look like data, such as `2fa` or `404`.
const DATA_FIELDS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 255;

/// The members of all objects at one path. A sample can have a million names, so they are not copied.
pub(super) struct Fields<'a> {
    sample: &'a Sample,
    objects: usize,
    /// Sorted, so that those with one name are adjacent.
    members: Vec<Member>,
    /// By rank.
    pub all: Vec<Field>,
}

#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Member {
    name_hash: u64,
    key: Position,
    is_empty: bool,
}

/// The members that have one name.
pub(super) struct Field {
    pub rank: Rank,
    members: Range<u32>,
}

/// The most frequent field comes first, and among equally frequent ones the earliest.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Rank {
    /// The number of records in which the field is not empty.
    records: Reverse<u32>,
    pub first_key: Position,
}

impl Field {
    pub fn is_empty(&self) -> bool {
        self.rank.records.0 == 0
    }
}

impl<'a> Fields<'a> {
    /// Ignores the values that are not objects.
    pub fn of(sample: &'a Sample, values: &[Position]) -> Fields<'a> {
        let (hasher, mut members, mut objects) = (RandomState::new(), Vec::new(), 0);
        for value in values {
            let before = members.len();
            sample.for_members(*value, |key, name, is_empty| {
                members.push(Member { name_hash: hasher.hash_one(name), key, is_empty });
            });
            objects += usize::from(members.len() > before);
        }
        members.sort_unstable();
        let mut end = 0;
        let mut all = Vec::from_iter(members.chunk_by(|a, b| a.name_hash == b.name_hash).map(|named| {
            let mut last = None;
            let records = named.iter().filter(|member| !member.is_empty).map(|it| sample.record_of(it.key));
            let records = records.filter(|record| last.replace(*record) != Some(*record)).count();
            let start = end;
            end += named.len() as u32;
            Field {
                rank: Rank { records: Reverse(records as u32), first_key: named[0].key },
                members: start..end,
            }
        }));
        all.sort_unstable_by_key(|field| field.rank);
        Fields { sample, objects, members, all }
    }

    pub fn name(&self, field: &Field) -> Cow<'a, str> {
        self.sample.member(field.rank.first_key).0
    }

    pub fn values(&self, field: &Field) -> Vec<Position> {
        let members = &self.members[field.members.start as usize..field.members.end as usize];
        members.iter().map(|member| self.sample.member(member.key).1).collect()
    }

    /// At the top level, a map leaves the table with a single column, so it takes more evidence.
    pub fn are_data(&self, is_top_level: bool) -> bool {
        let (count, mut names) = (self.all.len(), self.all.iter().map(|field| self.name(field)));
        if is_top_level {
            return names.all(|name| is_data(&name))
                || (count >= RARE_TOP_KEYS_MIN
                    && self.all.iter().all(|field| field.members.len() <= self.objects / 10)
                    && self.have_one_type());
        }
        let is_numbered = |name: &str| name.bytes().filter(u8::is_ascii_digit).count() >= 4;
        let are_rare = 4 * self.members.len() <= self.objects * count;
        count > COLUMNS_MAX
            || 2 * names.filter(|name| is_data(name) || is_numbered(name)).count() > count
            || (count >= RARE_KEYS_MIN && are_rare && self.have_one_type())
    }

    fn have_one_type(&self) -> bool {
        let tokens = self.members.iter().map(|member| self.sample.token(self.sample.member(member.key).1));
        let mut kinds = tokens.filter(|token| !matches!(token, Token::Null)).map(|it| discriminant(&it));
        kinds.next().is_none_or(|first| kinds.all(|kind| kind == first))
    }
}

/// The values of all members of those values that are objects, in the order of the sample.
pub(super) fn entries(sample: &Sample, values: &[Position]) -> Vec<Position> {
    let mut entries = Vec::new();
    for value in values {
        sample.for_members(*value, |key, _, _| entries.push(sample.member(key).1));
    }
    entries
}

/// How many more fields whose names look like data an object may get.
pub(super) struct DataAllowance(usize);

impl DataAllowance {
    pub fn of(fields: &[(String, Node)]) -> DataAllowance {
        let used = fields.iter().filter(|(name, _)| is_data(name)).take(DATA_FIELDS_MAX).count();
        DataAllowance(DATA_FIELDS_MAX - used)
    }

    /// Whether the object may get a field with this name.
    pub fn take(&mut self, name: &str) -> bool {
        let cost = usize::from(is_data(name));
        let is_allowed = name.len() <= NAME_BYTES_MAX && cost <= self.0;
        self.0 -= if is_allowed { cost } else { 0 };
        is_allowed
    }
}

/// Numbers, dates, addresses, UUIDs, hashes and paths.
fn is_data(name: &str) -> bool {
    let is_hex = name.len() >= 8
        && name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        && name.bytes().any(|byte| byte.is_ascii_digit());
    is_hex
        || name.trim_start_matches(['-', '+']).starts_with(|first: char| first.is_ascii_digit())
        || name.find('@').is_some_and(|at| at > 0)
        || name.starts_with('/')
        || name.contains("://")
        || name.len() > NAME_BYTES_MAX
}
