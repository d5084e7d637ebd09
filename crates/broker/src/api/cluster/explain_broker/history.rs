//! The history in ExplainBroker: what is wanted and may be seen, and the levels of what is idle.

use std::collections::{BTreeMap, BTreeSet};

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_clients::observations::history::{Key, Present, Question, Source};
use ottla_broker_records::api::state::State;
use ottla_cluster::acl::ResourceType;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::share::SharePartitionKey;
use ottla_protocol::generated::explain_broker::{ExplainedHistory, ExplainedSeries, WantedHistory};
use ottla_protocol::history::Kind;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::View;
use crate::limits::HISTORY_IDLE_SERIES_MAX;

/// Chooses the series of an answer.
struct Selection<'a> {
    state: &'a State,
    image: &'a MetadataImage,
    view: &'a View,
    kinds: i8,
    /// Empty for all, like the next.
    topics: BTreeSet<&'a str>,
    groups: BTreeSet<&'a Str>,
}

/// What is returned even if it is idle.
#[derive(Default)]
struct Idle {
    present: BTreeMap<Key, Present>,
    is_full: bool,
}

pub(super) fn explain(
    state: &State,
    image: &MetadataImage,
    view: &View,
    wanted: &WantedHistory,
    (budget, version): (&mut ResponseBudget, i16),
) -> ExplainedHistory {
    let (topics, groups) =
        (wanted.topics.iter().map(Str::as_str).collect(), wanted.group_ids.iter().collect());
    let selection = Selection { state, image, view, kinds: wanted.kinds, topics, groups };
    let mut idle = Idle::default();
    selection.add_topics(&mut idle);
    selection.add_groups(&mut idle);
    let mut history = state.partitions.history.answer(Question {
        wanted,
        present: idle.present,
        name: &|key| selection.name(key),
        fits: &mut |series| budget.fit(|| series, |it, writer| it.write(writer, version)).is_ok(),
    });
    history.incomplete |= idle.is_full;
    history.own_only = view.own_only.is_some();
    history
}

impl Selection<'_> {
    fn wants(&self, kind: Kind) -> bool {
        self.kinds & kind as i8 != 0
    }

    /// `None` if it is not wanted, does not exist any more, or may not be seen.
    fn name(&self, key: &Key) -> Option<ExplainedSeries> {
        let mut series = ExplainedSeries { partition_index: -1, ..Default::default() };
        if let Some(id) = key.topic_id() {
            let name = &*self.image.topic_by_id(&id)?.name;
            let is_wanted = self.topics.is_empty() || self.topics.contains(name);
            series.topic = (is_wanted && self.view.sees_topic(name)).then(|| name.into())?;
        }
        match key {
            Key::Topic(_) => {}
            Key::Partition(_, index) => series.partition_index = *index,
            Key::Group(id, place) => {
                let is_wanted = self.groups.is_empty() || self.groups.contains(id);
                series.group_id =
                    (is_wanted && self.view.may_describe(ResourceType::Group, id)).then(|| id.clone())?;
                series.partition_index = place.map_or(-1, |(_, index)| index);
            }
            Key::Client(sender) => {
                series.client_id = self.view.sees(sender).then(|| (*sender.client_id).into())?;
                series.principal = sender.user.as_deref().unwrap_or_default().into();
                series.host = sender.host.to_string().into();
            }
        }
        Some(series)
    }

    fn add(&self, idle: &mut Idle, key: Key, levels: [i64; 2], source: Option<&Source>) {
        if !self.wants(key.kind()) || self.name(&key).is_none() {
            return;
        }
        idle.is_full = idle.present.len() >= HISTORY_IDLE_SERIES_MAX;
        if !idle.is_full {
            idle.present.insert(key, Present { levels, source: source.cloned() });
        }
    }

    /// Adds the named topics, and their partitions that this broker leads.
    fn add_topics(&self, idle: &mut Idle) {
        let partitions = &self.state.partitions;
        for topic in
            self.topics.iter().filter_map(|name| partitions.served(self.image.topic_by_name(name)?).ok())
        {
            let mut led = topic.partitions().filter(|(_, it)| it.led_since_ms().is_some()).peekable();
            if led.peek().is_some() {
                self.add(idle, Key::Topic(topic.id), [-1; 2], None);
            }
            for (index, partition) in led.filter(|_| self.wants(Kind::Partition)) {
                let levels = partition.published_bounds().map(|bounds| bounds.map(|offset| offset.0));
                // Nobody has used the log since the start.
                let levels =
                    levels.unwrap_or_else(|| match partitions.logs.noted_high_watermark(partition.key()).0 {
                        0 => [0, 0],
                        end => [-1, end],
                    });
                self.add(idle, Key::Partition(topic.id, index), levels, Some(&Source::of(partition)));
            }
        }
    }

    /// Adds the named groups, or else those that have members.
    fn add_groups(&self, idle: &mut Idle) {
        if !self.wants(Kind::Group) && !self.wants(Kind::GroupPartition) {
            return;
        }
        for id in &self.groups {
            self.add_group(idle, id);
        }
        if self.groups.is_empty() {
            for shard in self.state.groups.all() {
                let ids: Vec<Str> =
                    shard.read(|machine| machine.populated().cloned().collect()).unwrap_or_default();
                ids.iter().for_each(|id| self.add_group(idle, id));
            }
        } else if self.wants(Kind::GroupPartition) {
            self.add_share_partitions(idle);
        }
    }

    fn add_group(&self, idle: &mut Idle, id: &Str) {
        let Some(shard) = self.state.groups.shard_of(self.image, id).ok().filter(|_| !idle.is_full) else {
            return;
        };
        let found = shard.read(|machine| {
            let group = machine.summary(id)?;
            let offsets = self.wants(Kind::GroupPartition).then(|| group.committed_in(self.image));
            Some((group.members_count(), offsets.into_iter().flatten().collect::<Vec<_>>()))
        });
        let Ok(Some((members, offsets))) = found else { return };
        let source = Source::of(shard.partition());
        self.add(idle, Key::Group(id.clone(), None), [members as i64, -1], Some(&source));
        for (topic_id, index, offset) in offsets {
            self.add(idle, Key::Group(id.clone(), Some((topic_id, index))), [offset, -1], Some(&source));
        }
    }

    /// Adds the partitions of the named share groups whose state this broker stores.
    fn add_share_partitions(&self, idle: &mut Idle) {
        for shard in self.state.share_states.all() {
            let source = Source::of(shard.partition());
            for id in &self.groups {
                let first = SharePartitionKey { group_id: (*id).clone(), topic_id: Uuid::ZERO, partition: 0 };
                let starts = shard.read(|machine| {
                    let own = machine.states_from(&first).take_while(|(key, _)| key.group_id == **id);
                    own.map(|(key, state)| ((key.topic_id, key.partition), state.start_offset))
                        .collect::<Vec<_>>()
                });
                for (place, start) in starts.unwrap_or_default().into_iter().filter(|(_, start)| *start >= 0)
                {
                    self.add(idle, Key::Group((*id).clone(), Some(place)), [start, -1], Some(&source));
                }
            }
        }
    }
}
