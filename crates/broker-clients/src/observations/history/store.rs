//! The series of the last hour, within a budget. Times are arguments, by the history's clock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use ottla_partition::Partition;
use ottla_protocol::history::{Kind, Measure};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::curves::{COARSE_MS, Curves, FINE_MS, Values, floor, oldest_ms, place};
use crate::limits::{FORGOTTEN_SHARE, HISTORY_TOPICS_WEIGHT};
use crate::observations::recent::Sender;

/// A level that is not known.
pub(super) const UNKNOWN: i64 = -1;
/// A group without members counts as abandoned after this time without a join or a commit.
const ABANDONED_MS: i64 = 5 * COARSE_MS;
/// With the unused part of the tree's nodes.
const SERIES_BYTES: usize = size_of::<(Key, Series)>() * 3 / 2;

/// What a series is about. Topics are named by id, so that a new one inherits nothing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Topic(Uuid),
    Partition(Uuid, i32),
    /// A group, or its offset in one partition.
    Group(Str, Option<(Uuid, i32)>),
    Client(Arc<Sender<Box<str>>>),
}

impl Key {
    pub fn kind(&self) -> Kind {
        match self {
            Self::Topic(_) => Kind::Topic,
            Self::Partition(..) => Kind::Partition,
            Self::Group(_, None) => Kind::Group,
            Self::Group(_, Some(_)) => Kind::GroupPartition,
            Self::Client(_) => Kind::Client,
        }
    }

    pub fn topic_id(&self) -> Option<Uuid> {
        match self {
            Self::Topic(id) | Self::Partition(id, _) | Self::Group(_, Some((id, _))) => Some(*id),
            Self::Group(_, None) | Self::Client(_) => None,
        }
    }

    /// The levels that such a series has.
    pub(super) fn levels(&self) -> &'static [Measure] {
        match self.kind() {
            Kind::Topic | Kind::Client => &[],
            Kind::Partition => &[Measure::LogStart, Measure::LogEnd],
            Kind::Group => &[Measure::Members],
            Kind::GroupPartition => &[Measure::Committed],
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            Self::Topic(_) | Self::Partition(..) => 0,
            Self::Group(id, _) => id.len(),
            Self::Client(it) => {
                size_of_val(&**it) + it.client_id.len() + it.user.as_deref().map_or(0, str::len)
            }
        }
    }
}

/// The replica that a series' levels come from: the partition itself, or the one that stores the group.
#[derive(Clone, Debug)]
pub struct Source {
    partition: Weak<Partition>,
    /// By the wall clock; `None` for a follower.
    pub(super) led_since_ms: Option<i64>,
}

impl Source {
    pub fn of(partition: &Arc<Partition>) -> Self {
        Self { partition: Arc::downgrade(partition), led_since_ms: partition.led_since_ms() }
    }

    /// Whether the replica has led ever since.
    pub(super) fn lasts(&self) -> bool {
        self.led_since_ms.is_some()
            && self.partition.upgrade().and_then(|it| it.led_since_ms()) == self.led_since_ms
    }
}

/// The log start offset and the high watermark, if the replica leads.
pub(super) fn bounds(partition: &Partition) -> [i64; 2] {
    let bounds = partition.led_since_ms().and_then(|_| partition.published_bounds());
    bounds.map_or([UNKNOWN; 2], |bounds| bounds.map(|offset| offset.0))
}

/// What has happened to a series since the last sweep.
#[derive(Clone, Debug, Default)]
pub(super) struct Change {
    pub counts: Values,
    /// Those of [`Key::levels`] before, and now; `None` if the change tells nothing of them.
    pub levels: Option<[[i64; 2]; 2]>,
    pub source: Option<Source>,
    /// A hash of the client that has caused it; 0 if none is known.
    pub owner: u64,
}

impl Change {
    pub(super) fn count(&mut self, measure: Measure, count: i64) {
        self.counts[place(measure)] = self.counts[place(measure)].saturating_add(count);
    }

    /// For a series with one level.
    pub(super) fn move_level(&mut self, from: i64, to: i64) {
        self.levels.get_or_insert([[from, UNKNOWN]; 2])[1][0] = to;
    }
}

#[derive(Debug, Default)]
pub(super) struct Series {
    pub curves: Curves,
    /// The present values of [`Key::levels`], once they were told.
    pub levels: Option<[i64; 2]>,
    /// Before this time the curves may be incomplete.
    pub since_ms: i64,
    /// Before this time nothing is known of the levels.
    pub levels_since_ms: i64,
    pub source: Option<Source>,
    owner: u64,
    /// Its records, commits, joins and connections, of which those of the past count less and less.
    pub activity: u64,
}

impl Series {
    pub(super) fn idle(since_ms: i64) -> Self {
        Self { since_ms, ..Self::default() }
    }
}

pub(super) struct Store {
    pub series: BTreeMap<Key, Series>,
    pub started_ms: i64,
    /// When the running interval has begun.
    running_ms: i64,
    /// What the wall clock is ahead.
    pub skew_ms: i64,
    pub used_bytes: usize,
    pub evicted_count: u64,
    bytes_max: usize,
    /// When something was last forgotten early.
    lost_ms: HashMap<Kind, i64>,
}

impl Store {
    pub(super) fn new(bytes_max: usize, now_ms: i64) -> Self {
        Self {
            series: BTreeMap::new(),
            started_ms: now_ms,
            running_ms: floor(now_ms, FINE_MS),
            skew_ms: 0,
            used_bytes: 0,
            evicted_count: 0,
            bytes_max,
            lost_ms: HashMap::new(),
        }
    }

    /// Since when all is known of something that has no series.
    pub(super) fn since_ms(&self, kind: Kind, source: Option<&Source>) -> i64 {
        let lost_ms = self.lost_ms.get(&kind).copied();
        self.led_since_ms(source).max(lost_ms).unwrap_or(self.started_ms).max(self.started_ms)
    }

    fn led_since_ms(&self, source: Option<&Source>) -> Option<i64> {
        // If it lies in the future, the wall clock was set back since.
        Some(source?.led_since_ms? - self.skew_ms).filter(|ms| *ms < self.running_ms + COARSE_MS)
    }

    pub(super) fn has_lost(&self, kind: Kind, since_ms: i64) -> bool {
        self.lost_ms.get(&kind).is_some_and(|lost_ms| *lost_ms >= since_ms)
    }

    pub(super) fn lose(&mut self, kind: Kind, now_ms: i64) {
        self.lost_ms.insert(kind, now_ms);
    }

    /// Adds to the running interval.
    pub(super) fn add(&mut self, key: Key, change: Change) {
        let Change { mut counts, levels, source, owner } = change;
        let since_ms = self.since_ms(key.kind(), source.as_ref());
        let (led_since_ms, measures) = (self.led_since_ms(source.as_ref()), key.levels());
        let series = self.series.entry(key).or_insert_with(|| Series::idle(since_ms));
        series.since_ms = series.since_ms.max(led_since_ms.unwrap_or(0));
        series.source = source.or(series.source.take());
        if series.owner == 0 {
            series.owner = owner;
        }
        if let Some([before, now]) = levels {
            if series.levels.is_none() {
                series.levels_since_ms = series.since_ms;
            }
            let before = series.levels.replace(now).unwrap_or(before);
            for (index, measure) in measures.iter().enumerate() {
                counts[place(*measure)] = now[index].wrapping_sub(before[index]);
            }
        }
        let events =
            [Measure::RecordsIn, Measure::RecordsOut, Measure::Connections, Measure::Joins, Measure::Commits];
        let events = events.map(|measure| counts[place(measure)].unsigned_abs());
        series.activity = events.into_iter().fold(series.activity, u64::saturating_add);
        if counts != Values::default() {
            series.curves.add(self.running_ms, counts);
        }
    }

    /// Forgets a group with its partitions.
    pub(super) fn remove_group(&mut self, id: &Str) {
        let after = self.series.range(Key::Group(id.clone(), None)..).map(|(key, _)| key);
        let keys: Vec<_> =
            after.take_while(|key| matches!(key, Key::Group(it, _) if it == id)).cloned().collect();
        for key in keys {
            self.series.remove(&key);
        }
    }

    /// Forgets the groups that have moved to another coordinator, and notes bounds that have moved without a client's request.
    pub(super) fn follow_sources(&mut self) {
        let mut moved = Vec::new();
        self.series.retain(|key, series| match (key, &series.source) {
            (Key::Group(..), Some(source)) => source.lasts(),
            (Key::Partition(..), Some(source)) => {
                let partition = source.partition.upgrade();
                let now = partition.as_deref().map_or([UNKNOWN; 2], bounds);
                if series.levels != Some(now) {
                    let source = partition.as_ref().map(Source::of);
                    moved.push((key.clone(), Change { levels: Some([now; 2]), source, ..Change::default() }));
                }
                true
            }
            _ => true,
        });
        moved.into_iter().for_each(|(key, change)| self.add(key, change));
    }

    /// Begins the interval of `now_ms`, and forgets what is too old, too much, or of a topic that does not exist.
    pub(super) fn advance(&mut self, now_ms: i64, exists: impl Fn(&Uuid) -> bool) {
        let is_new_minute = floor(now_ms, COARSE_MS) > self.running_ms;
        self.running_ms = floor(now_ms, FINE_MS);
        self.used_bytes = 0;
        self.series.retain(|key, series| {
            if is_new_minute {
                series.curves.age(now_ms);
                series.activity -= series.activity / 8;
            }
            let is_kept = !series.curves.is_empty()
                && series.curves.last_ms >= oldest_ms(now_ms)
                && (!is_new_minute || key.topic_id().is_none_or(|id| exists(&id)));
            self.used_bytes += if is_kept { size_bytes(key, series) } else { 0 };
            is_kept
        });
        if self.used_bytes > self.bytes_max {
            self.make_room(now_ms);
        }
    }

    /// Whether the series belongs to a group that is no longer in use.
    pub(super) fn is_abandoned(&self, key: &Key) -> bool {
        let Key::Group(id, _) = key else { return false };
        self.series.get(&Key::Group(id.clone(), None)).is_some_and(|group| {
            matches!(group.levels, Some([0, _])) && self.running_ms - group.curves.last_ms > ABANDONED_MS
        })
    }

    /// Forgets abandoned groups, and then the least active series of those owners that hold most. So a client
    /// that invents names does not displace the live series of others.
    fn make_room(&mut self, now_ms: i64) {
        let mut ranked: Vec<_> = self.series.iter().map(|(key, series)| (0, key, series)).collect();
        ranked.sort_by_key(|(_, _, series)| Reverse((series.activity, series.curves.last_ms)));
        let mut held: HashMap<_, usize> = HashMap::new();
        for (rank, key, series) in &mut ranked {
            if self.is_abandoned(key) {
                // A group's own series is evicted last, since it shows that the others are abandoned.
                *rank = usize::MAX - usize::from(key.kind() == Kind::Group);
                continue;
            }
            let is_of_topic = matches!(key, Key::Topic(_) | Key::Partition(..));
            let bytes = held.entry((series.owner, is_of_topic, matches!(key, Key::Client(_)))).or_default();
            *bytes += size_bytes(key, series);
            *rank = if is_of_topic { *bytes / HISTORY_TOPICS_WEIGHT } else { *bytes };
        }
        ranked.sort_by_key(|(rank, ..)| *rank);
        let mut forgotten = Vec::new();
        while self.used_bytes > self.bytes_max - self.bytes_max / FORGOTTEN_SHARE
            && let Some((_, key, series)) = ranked.pop()
        {
            self.used_bytes -= size_bytes(key, series);
            forgotten.push(key.clone());
        }
        self.evicted_count += forgotten.len() as u64;
        for key in forgotten {
            self.series.remove(&key);
            self.lose(key.kind(), now_ms);
        }
    }
}

fn size_bytes(key: &Key, series: &Series) -> usize {
    SERIES_BYTES + key.size_bytes() + series.curves.size_bytes()
}
