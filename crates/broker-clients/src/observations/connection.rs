//! What is remembered of one connection, within its limits.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_cluster::image::MetadataImage;
use ottla_cluster::quotas::QuotaKind;
use ottla_partition::PartitionKey;
use ottla_process::audit::principal_of;
use ottla_protocol::generated::explain_clients::{ExplainedConnection, ExplainedPosition, ExplainedRefusal};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Offset;
use ottla_protocol::wire::Str;
use ottla_transport::server::ConnectionInfo;

use super::recent::cut;
use crate::admission::budget::{Budget, Reservation};
use crate::limits::{
    FETCH_SAMPLE_PERIOD, FETCH_SAMPLES_EAGER, LISTED_END_AGE_MAX, OBSERVATION_AGE_MAX, OBSERVED_GROUPS_MAX,
    OBSERVED_NAME_BYTES_MAX, OBSERVED_POSITIONS_MAX, OBSERVED_REFUSALS_MAX,
};

/// The memory of each kind of entry: with the longest name, or with the free places of a hash table.
const GROUP_BYTES: usize = size_of::<(Str, Instant)>() + OBSERVED_NAME_BYTES_MAX;
const REFUSAL_BYTES: usize = size_of::<Refusal>() + OBSERVED_NAME_BYTES_MAX;
const POSITION_BYTES: usize = 2 * size_of::<(PartitionKey, Position)>();

/// The positions of one fetch, also those that only its session names.
pub struct FetchSample<'a> {
    pub received: Instant,
    /// How long it is going to wait for records. The client counts as fetching until then.
    pub wait: Duration,
    pub isolation_level: i8,
    /// Each with the offset, and whether that is in the log.
    pub partitions: &'a mut dyn Iterator<Item = (&'a PartitionKey, Offset, bool)>,
}

pub(super) struct Connection {
    info: Arc<ConnectionInfo>,
    client_id: Str,
    host: Str,
    software: (Str, Str),
    pub produces: bool,
    opened: Instant,
    closed: Option<Instant>,
    fetched: Option<Instant>,
    /// No fetch is sampled before this, unless it is before `eager_until`.
    next_sample: Instant,
    /// Clients start their partitions one after the other, and the first offset of each counts.
    eager_until: Instant,
    throttle: Option<(QuotaKind, Duration, Instant)>,
    /// They do not expire, since a client looks for its coordinator only once.
    groups: Vec<(Str, Instant)>,
    refusals: Vec<Refusal>,
    positions: HashMap<PartitionKey, Position>,
    /// When a refusal or a fetched position last found no room.
    overflowed: Option<Instant>,
    budget: Arc<Budget>,
    /// Taken at the first need, when the client has logged in.
    room: Option<Reservation>,
}

struct Refusal {
    /// Also tells whether `name` is a group's or a topic's.
    code: ErrorCode,
    name: Str,
    api: ApiKey,
    first: Instant,
    last: Instant,
}

/// An offset, and when it was seen.
type Seen = Option<(Offset, Instant)>;

#[derive(Default)]
struct Position {
    isolation_level: i8,
    first: Seen,
    last: Seen,
    listed_end: Seen,
    out_of_range: Seen,
}

impl Position {
    fn fetched(&self) -> Option<Instant> {
        self.last.map(|(_, at)| at).max(self.out_of_range.map(|(_, at)| at))
    }
}

/// Milliseconds since `then`; 0 if that is yet to come, and -1 for never.
fn age_ms(then: Option<Instant>, now: Instant) -> i64 {
    then.map_or(-1, |then| i64::try_from(now.saturating_duration_since(then).as_millis()).unwrap_or(i64::MAX))
}

impl Connection {
    pub(super) fn new(info: Arc<ConnectionInfo>, budget: Arc<Budget>) -> Self {
        let now = Instant::now();
        Self {
            host: format!("/{}", info.peer().ip()).into(),
            info,
            client_id: Str::default(),
            software: Default::default(),
            produces: false,
            opened: now,
            closed: None,
            fetched: None,
            next_sample: now,
            eager_until: now,
            throttle: None,
            groups: Vec::new(),
            refusals: Vec::new(),
            positions: HashMap::new(),
            overflowed: None,
            budget,
            room: None,
        }
    }

    pub(super) fn name(&mut self, client_id: &str) {
        if self.client_id != cut(client_id) {
            self.client_id = cut(client_id).into();
        }
    }

    /// Its client id and host.
    pub(super) fn client(&self) -> (&str, &str) {
        (&self.client_id, &self.host)
    }

    pub(super) fn software(&mut self, name: &str, version: &str) {
        self.software = (cut(name).into(), cut(version).into());
    }

    pub(super) fn is_librdkafka(&self) -> bool {
        // Bindings have their own names, such as `rdkafka-ruby` and `confluent-kafka-go`.
        ["rdkafka", "confluent-kafka"].iter().any(|name| self.software.0.contains(name))
    }

    pub(super) fn throttled(&mut self, kind: QuotaKind, pause: Duration, now: Instant) {
        self.produces |= kind == QuotaKind::Produce;
        self.throttle = Some((kind, pause, now));
    }

    /// A client with more groups than the limit is a tool, so nothing is missed.
    pub(super) fn group(&mut self, group_id: &str, now: Instant) {
        if let Some((_, at)) = self.groups.iter_mut().find(|(known, _)| *known == group_id) {
            *at = now;
        } else if self.groups.len() < OBSERVED_GROUPS_MAX
            && group_id.len() <= OBSERVED_NAME_BYTES_MAX
            && self.reserve(GROUP_BYTES)
        {
            self.groups.push((group_id.into(), now));
        }
    }

    /// When it last named the group.
    pub(super) fn named_group(&self, group_id: &str) -> Option<Instant> {
        self.groups.iter().find(|(known, _)| *known == group_id).map(|(_, at)| *at)
    }

    /// A long name is not cut but left out, since the rights to what remains of it could be others.
    pub(super) fn refused(&mut self, api: ApiKey, code: ErrorCode, name: &str, now: Instant) {
        if code == ErrorCode::GroupAuthorizationFailed {
            self.group(name, now);
        }
        if let Some(known) = self.refusals.iter_mut().find(|it| it.code == code && it.name == name) {
            (known.api, known.last) = (api, now);
        } else if self.refusals.len() < OBSERVED_REFUSALS_MAX
            && name.len() <= OBSERVED_NAME_BYTES_MAX
            && self.reserve(REFUSAL_BYTES)
        {
            self.refusals.push(Refusal { code, name: name.into(), api, first: now, last: now });
        } else {
            self.overflowed = Some(now);
        }
    }

    pub(super) fn is_sample_due(&self, now: Instant) -> bool {
        self.fetched.is_none() || now >= self.next_sample || now < self.eager_until
    }

    pub(super) fn fetching(&mut self, now: Instant) {
        (self.fetched, self.next_sample) = (Some(now), now + FETCH_SAMPLE_PERIOD);
    }

    pub(super) fn sample(&mut self, sample: FetchSample<'_>) {
        let FetchSample { received, wait, isolation_level, partitions } = sample;
        self.fetched = Some(received + wait);
        // After one failure the budget, which all connections share, is not asked again.
        let mut positions_max = OBSERVED_POSITIONS_MAX;
        for (partition, offset, is_in_log) in partitions {
            let Some(position) = self.position(partition, positions_max, received) else {
                (self.overflowed, positions_max) = (Some(received), 0);
                continue;
            };
            position.isolation_level = isolation_level;
            if is_in_log {
                position.first.get_or_insert((offset, received));
                position.last = Some((offset, received + wait));
            } else {
                position.out_of_range = Some((offset, received));
            }
        }
    }

    /// Tools ask for the ends of all partitions. They get a part of the room, and what does not fit is not missed.
    pub(super) fn listed_ends(&mut self, ends: &[(&PartitionKey, Offset)], now: Instant) {
        let count_max = OBSERVED_POSITIONS_MAX / 8;
        for (partition, end) in ends {
            // If the client has never fetched, all its positions have an end already.
            if self.fetched.is_none() && self.positions.len() >= count_max {
                return;
            }
            if let Some(position) = self.position(partition, count_max, now) {
                position.listed_end.get_or_insert((*end, now));
            }
        }
    }

    fn position(
        &mut self,
        partition: &PartitionKey,
        count_max: usize,
        now: Instant,
    ) -> Option<&mut Position> {
        if self.positions.len() < count_max
            && !self.positions.contains_key(partition)
            && self.reserve(POSITION_BYTES)
        {
            self.positions.insert(partition.clone(), Position::default());
            self.eager_until = now + FETCH_SAMPLES_EAGER;
        }
        self.positions.get_mut(partition)
    }

    pub(super) fn has_overflowed(&self) -> bool {
        self.overflowed.is_some()
    }

    pub(super) fn may_be_of_consumer(&self) -> bool {
        self.fetched.is_some() || !self.groups.is_empty() || !self.refusals.is_empty()
    }

    pub(super) fn is_open(&self) -> bool {
        self.closed.is_none()
    }

    pub(super) fn is_over_unnoticed(&self) -> bool {
        self.closed.is_none() && self.info.is_over()
    }

    /// Moves it to the budget of closed connections. Returns false if that has no room.
    pub(super) fn close(&mut self, budget: &Arc<Budget>, now: Instant) -> bool {
        self.positions.retain(|_, position| position.fetched().is_some());
        self.positions.shrink_to_fit();
        (self.closed, self.budget, self.room) = (Some(now), budget.clone(), None);
        self.reserve(0)
    }

    /// Forgets what is too old. Returns false if that is all of it.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let is_within = |then: Instant, age_max| now.saturating_duration_since(then) <= age_max;
        let is_recent = |then: Instant| is_within(then, OBSERVATION_AGE_MAX);
        let bytes = self.bytes();
        self.refusals.retain(|refusal| is_recent(refusal.last));
        self.positions.retain(|_, position| match position.fetched() {
            Some(fetched) => is_recent(fetched),
            None => position.listed_end.is_some_and(|(_, at)| is_within(at, LISTED_END_AGE_MAX)),
        });
        self.throttle =
            self.throttle.filter(|(_, pause, at)| is_within(*at, pause.saturating_add(OBSERVATION_AGE_MAX)));
        self.overflowed = self.overflowed.filter(|at| is_recent(*at));
        if self.bytes() < bytes {
            self.refusals.shrink_to_fit();
            self.positions.shrink_to_fit();
            self.reserve(0);
        }
        self.closed.is_none_or(is_recent)
    }

    /// Has the reservation cover what is stored, and `more`.
    fn reserve(&mut self, more: usize) -> bool {
        let bytes = self.bytes() + more;
        if let Some(room) = &mut self.room {
            return room.resize(bytes);
        }
        self.room = self.budget.reserve(&self.info.client(), bytes);
        self.room.is_some()
    }

    fn bytes(&self) -> usize {
        let names =
            [&*self.client_id, &self.software.0, &self.software.1, self.info.principal().unwrap_or("")];
        let own = size_of::<Self>() + size_of::<ConnectionInfo>() + names.map(str::len).iter().sum::<usize>();
        self.closed.map_or(0, |_| own)
            + self.groups.len() * GROUP_BYTES
            + self.refusals.len() * REFUSAL_BYTES
            + self.positions.len() * POSITION_BYTES
    }

    /// Leaves out other groups, missing topics that exist by now, and positions in deleted ones.
    pub(super) fn explain(&self, group_id: &str, image: &MetadataImage, now: Instant) -> ExplainedConnection {
        let refusals = self.refusals.iter().filter(|refusal| match refusal.code {
            ErrorCode::GroupAuthorizationFailed => refusal.name == group_id,
            ErrorCode::UnknownTopicOrPartition => image.topic_by_name(&refusal.name).is_none(),
            _ => true,
        });
        let refusals = refusals.map(|refusal| ExplainedRefusal {
            topic: (refusal.code != ErrorCode::GroupAuthorizationFailed).then(|| refusal.name.clone()),
            api_key: refusal.api.code(),
            error_code: refusal.code.code(),
            first_age_ms: age_ms(Some(refusal.first), now),
            age_ms: age_ms(Some(refusal.last), now),
            ..Default::default()
        });
        let offset = |seen: Seen| seen.map_or(-1, |(offset, _)| offset.0);
        let age = |seen: Seen| age_ms(seen.map(|(_, at)| at), now);
        let positions = self.positions.iter().filter(|(key, _)| image.topic_by_id(&key.topic_id).is_some());
        let positions = positions.map(|(key, position)| ExplainedPosition {
            topic: (&*key.topic).into(),
            partition_index: key.index,
            isolation_level: position.isolation_level,
            first_offset: offset(position.first),
            first_age_ms: age(position.first),
            offset: offset(position.last),
            age_ms: age(position.last),
            listed_end_offset: offset(position.listed_end),
            listed_end_age_ms: age(position.listed_end),
            out_of_range_offset: offset(position.out_of_range),
            out_of_range_age_ms: age(position.out_of_range),
            ..Default::default()
        });
        ExplainedConnection {
            client_id: self.client_id.clone(),
            client_host: self.host.clone(),
            principal: Some(principal_of(&self.info).as_str().into()),
            software_name: self.software.0.clone(),
            software_version: self.software.1.clone(),
            opened_age_ms: age_ms(Some(self.opened), now),
            closed_age_ms: age_ms(self.closed, now),
            produces: self.produces,
            group_age_ms: age_ms(self.named_group(group_id), now),
            other_group: self.groups.iter().any(|(known, _)| *known != group_id),
            fetch_age_ms: age_ms(self.fetched, now),
            throttle_age_ms: age_ms(self.throttle.map(|(_, _, at)| at), now),
            throttle_ms: self
                .throttle
                .map_or(0, |(_, pause, _)| pause.as_millis().try_into().unwrap_or(i32::MAX)),
            quota: Str::from_static(self.throttle.map_or("", |(kind, _, _)| kind.key())),
            refusals: refusals.collect(),
            positions: positions.collect(),
            ..Default::default()
        }
    }
}
