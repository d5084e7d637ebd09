//! What a shard tells of its groups' members and offsets, if its host keeps a history of them.

use ottla_cluster::image::MetadataImage;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::offsets::{OffsetKey, Offsets};
use super::{Action, Event, GroupShard};

/// What one request, write or timer has done to a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    pub group_id: Str,
    /// How many members it had before, and has now.
    pub members: [usize; 2],
    /// A static member that returns has left and joined.
    pub joins: usize,
    pub moves: Vec<OffsetMove>,
    pub is_deleted: bool,
}

/// A commit that has taken effect, or the deletion of an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetMove {
    pub topic_id: Uuid,
    pub partition: i32,
    /// `None` if the group had no offset.
    pub from: Option<i64>,
    /// `None` if the offset is deleted.
    pub to: Option<i64>,
}

impl Activity {
    pub(super) fn is_empty(&self) -> bool {
        self.members[0] == self.members[1] && self.joins == 0 && self.moves.is_empty() && !self.is_deleted
    }

    pub(super) fn told(self) -> Action {
        Action::Tell(Event::Active(Box::new(self)))
    }
}

impl Offsets {
    /// The move to `to` from what is committed now; `None` if the topic does not exist.
    pub fn move_to(
        &self,
        image: &MetadataImage,
        (topic, partition): &OffsetKey,
        to: Option<i64>,
    ) -> Option<OffsetMove> {
        let topic_id = image.topic_by_name(topic)?.id;
        let from = self.get(topic, *partition).filter(|it| it.is_of(topic_id)).map(|it| it.offset);
        Some(OffsetMove { topic_id, partition: *partition, from, to })
    }
}

impl GroupShard {
    /// Has it tell [`Event::Active`] from now on, and list its populated groups. To be called before it is loaded.
    pub fn watch(&mut self) {
        self.is_watched = true;
    }

    /// The groups that have members, if it is watched.
    pub fn populated(&self) -> impl Iterator<Item = &Str> {
        self.populated.iter()
    }

    pub(super) fn note_members(&mut self, group_id: &Str, count: usize) {
        if count == 0 {
            self.populated.remove(group_id);
        } else if self.is_watched {
            self.populated.insert(group_id.clone());
        }
    }
}
