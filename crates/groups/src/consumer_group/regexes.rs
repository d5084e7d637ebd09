//! The regular expressions of a group with the topics that match them. Matching is slow and depends on rights, so the driver does it,
//! without the shard's lock, and passes the result with a heartbeat.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::state_record::{read_value, with_version};
use ottla_protocol::generated::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::generated::records::group::{
    ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue,
};
use ottla_protocol::wire::{Reader, Str};

use super::Consumer;
use crate::context::Context;
use crate::kind::Variant;
use crate::limits::{NAME_BYTES, REGEX_MATCH_INTERVAL_MS, SUBSCRIPTION_BYTES_MAX};
use crate::modern::Counts;
use crate::{Event, GroupShard, Refusal, ReplayError, StateRecord};

pub(super) const REGEX_KEY: i16 = 16;

/// The result of matching what [`GroupShard::regex_to_match`] returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegexMatch {
    /// The regular expression.
    pub regex: Str,
    /// The topics that match it, and that the member may describe.
    pub topics: Vec<Str>,
    /// The index of the metadata image that was used.
    pub image_index: i64,
}

#[derive(Debug, Default)]
pub(super) struct Regexes {
    used: Counts,
    matches: BTreeMap<Str, Matched>,
    matches_bytes: usize,
    /// Those whose topics have changed in the present event.
    changed: BTreeSet<Str>,
    /// Those that may have lost their last member.
    released: BTreeSet<Str>,
}

#[derive(Debug)]
struct Matched {
    topics: BTreeSet<Str>,
    image_index: i64,
    timestamp_ms: i64,
    /// A newer match has been dropped, and the log says so.
    lacks_room: bool,
}

impl GroupShard {
    /// The regular expression that has to be matched for this heartbeat: that of its member, if it is new to the group, or if topics or
    /// ACLs have changed since it was matched. It is always the first of its members that matches it again: with the rights of whichever
    /// comes next the topics would change back and forth. The member may also have other rights since `authenticated_ms`.
    #[must_use]
    pub fn regex_to_match(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
        image: &MetadataImage,
        authenticated_ms: i64,
        wall_ms: i64,
    ) -> Option<Str> {
        let group = self.groups.get(&request.group_id).and_then(|group| Consumer::of(&group.kind));
        let sender = group.and_then(|group| group.sender(&request.member_id, request.instance_id.as_ref()));
        let regex = request.subscribed_topic_regex.as_ref();
        let regex = regex.or_else(|| sender?.profile.subscription.regex.as_ref())?;
        let is_fresh = group.and_then(|group| group.own.regexes.matches.get(regex)).is_some_and(|matched| {
            let age_ms = wall_ms.saturating_sub(matched.timestamp_ms);
            let members = group.into_iter().flat_map(|group| group.members().values());
            let mut users =
                members.filter(|member| member.profile.subscription.regex.as_ref() == Some(regex));
            (matched.image_index >= self.names_changed_at(image) && matched.timestamp_ms >= authenticated_ms)
                || (0..REGEX_MATCH_INTERVAL_MS).contains(&age_ms)
                || users.next().is_some_and(|first| sender.is_none_or(|sender| sender.id != first.id))
        });
        (request.member_epoch >= 0 && !regex.is_empty() && !is_fresh).then(|| regex.clone())
    }
}

impl Regexes {
    pub fn held_bytes(&self) -> usize {
        self.matches_bytes
    }

    /// A member uses `new` in place of `old`.
    pub fn replace(&mut self, old: Option<&Str>, new: Option<&Str>) {
        self.used.replace(old, new);
        self.released.extend(old.filter(|old| self.matches.contains_key(*old)).cloned());
    }

    pub fn topics_of(&self, regex: Option<&Str>) -> Option<&BTreeSet<Str>> {
        Some(&self.matches.get(regex?)?.topics)
    }

    /// The topics of each expression that is in use.
    pub fn all_topics(&self) -> impl Iterator<Item = &BTreeSet<Str>> {
        self.used.names().filter_map(|regex| self.topics_of(Some(regex)))
    }

    /// Whether the topics of an expression that is in use are unknown: a large match is not stored, and is repeated after loading.
    pub fn lacks_match(&self) -> bool {
        self.used.names().any(|regex| !self.matches.contains_key(regex))
    }

    /// Whether a match may be taken; then its room is taken, too. Without room an expression keeps its old topics, and a new one is refused.
    pub fn make_room(
        &mut self,
        cx: &mut Context<'_>,
        group_id: &Str,
        new: &RegexMatch,
    ) -> Result<bool, Refusal> {
        let old = self.matches.get_mut(&new.regex);
        let old_bytes = old.as_ref().map_or(0, |old| bytes_of(&new.regex, &old.topics));
        let bytes = bytes_of(&new.regex, &new.topics).saturating_sub(old_bytes);
        let Err(refusal) = cx.check_room(bytes) else {
            cx.room_bytes -= bytes;
            return Ok(true);
        };
        let old = old.ok_or(refusal)?;
        old.timestamp_ms = cx.now.wall_ms;
        if !std::mem::replace(&mut old.lacks_room, true) {
            cx.log(Event::NoRoom { group_id: group_id.clone(), bytes });
        }
        Ok(false)
    }

    /// Takes a match unless it is of no use, or older than the present one. Returns whether topics have changed.
    pub fn update(&mut self, new: &RegexMatch, timestamp_ms: i64) -> bool {
        let old = self.matches.get(&new.regex);
        if self.used.count(&new.regex) == 0 || old.is_some_and(|old| old.image_index > new.image_index) {
            return false;
        }
        let topics: BTreeSet<_> = new.topics.iter().map(Str::detached).collect();
        let has_changed = old.is_none_or(|old| old.topics != topics);
        if has_changed {
            self.changed.insert(new.regex.detached());
        }
        self.set(
            &new.regex,
            Some(Matched { topics, image_index: new.image_index, timestamp_ms, lacks_room: false }),
        );
        has_changed
    }

    pub fn take_records(&mut self, group_id: &Str) -> Vec<StateRecord> {
        for regex in std::mem::take(&mut self.released) {
            if self.used.count(&regex) == 0 {
                self.set(&regex, None);
                self.changed.insert(regex);
            }
        }
        let record = |regex: Str| {
            // A match that is too large for a record is repeated after loading.
            let stored =
                self.matches.get(&regex).filter(|m| bytes_of(&regex, &m.topics) <= SUBSCRIPTION_BYTES_MAX);
            let value = stored.map(|matched| ConsumerGroupRegularExpressionValue {
                topics: matched.topics.iter().cloned().collect(),
                version: matched.image_index,
                timestamp: matched.timestamp_ms,
                ..Default::default()
            });
            StateRecord { key: key(group_id, &regex), value: value.map(|value| with_version(0, 0, &value)) }
        };
        std::mem::take(&mut self.changed).into_iter().map(record).collect()
    }

    pub fn tombstones(&self, group_id: &Str) -> Vec<StateRecord> {
        self.matches.keys().map(|regex| StateRecord { key: key(group_id, regex), value: None }).collect()
    }

    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), ReplayError> {
        let mut reader = Reader::new(Bytes::copy_from_slice(key));
        reader.i16();
        let regex = ConsumerGroupRegularExpressionKey::read(&mut reader, 0).regular_expression;
        reader.check()?;
        let value: Option<ConsumerGroupRegularExpressionValue> = value.map(read_value).transpose()?;
        let matched = value.map(|value| Matched {
            topics: value.topics.into_iter().collect(),
            image_index: value.version,
            timestamp_ms: value.timestamp,
            lacks_room: false,
        });
        if matched.is_none() {
            self.released.remove(&regex);
        }
        self.set(&regex, matched);
        Ok(())
    }

    fn set(&mut self, regex: &Str, matched: Option<Matched>) {
        if let Some(old) = self.matches.remove(regex) {
            self.matches_bytes -= bytes_of(regex, &old.topics);
        }
        if let Some(matched) = matched {
            self.matches_bytes += bytes_of(regex, &matched.topics);
            self.matches.insert(regex.detached(), matched);
        }
    }
}

fn bytes_of<'a>(regex: &'a Str, topics: impl IntoIterator<Item = &'a Str>) -> usize {
    topics.into_iter().chain([regex]).map(|name| NAME_BYTES + name.len()).sum()
}

fn key(group_id: &Str, regex: &Str) -> Bytes {
    let key =
        ConsumerGroupRegularExpressionKey { group_id: group_id.clone(), regular_expression: regex.clone() };
    with_version(REGEX_KEY, 0, &key)
}
