//! The four kinds of groups, and what can be asked of each of them.

use super::classic::{ClassicGroup, State};
use super::consumer_group::Consumer;
use super::modern::{GroupType, ModernGroup};
use super::share_group::Share;
use super::streams_group::Streams;

/// A group's members and rebalances. A new group, and one that is being deleted, is classic.
#[derive(Debug)]
pub(super) enum Kind {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ModernGroup<Consumer>>),
    Share(Box<ModernGroup<Share>>),
    Streams(Box<ModernGroup<Streams>>),
}

/// Matches a [`Kind`] with two arms: the first for the classic kind, the second for each of the modern ones, whose types differ.
macro_rules! match_kind {
    ($kind:expr, $classic:pat => $if_classic:expr, $modern:pat => $if_modern:expr $(,)?) => {
        match $kind {
            $crate::kind::Kind::Classic($classic) => $if_classic,
            $crate::kind::Kind::Consumer($modern) => $if_modern,
            $crate::kind::Kind::Share($modern) => $if_modern,
            $crate::kind::Kind::Streams($modern) => $if_modern,
        }
    };
}
pub(super) use match_kind;

impl Kind {
    pub fn classic(&self) -> Option<&ClassicGroup> {
        if let Self::Classic(classic) = self { Some(classic) } else { None }
    }

    /// The type in ListGroups.
    pub fn name(&self) -> &'static str {
        match_kind!(self, _ => "classic", modern => modern.type_name())
    }

    /// The state in ListGroups.
    pub fn state(&self) -> &'static str {
        match_kind!(self, classic => classic.state.name(), modern => modern.state())
    }

    pub fn members_count(&self) -> usize {
        match_kind!(self, classic => classic.members.len(), modern => modern.members().len())
    }

    pub fn held_bytes(&self) -> usize {
        match_kind!(self, classic => classic.held_bytes(), modern => modern.held_bytes())
    }

    /// Whether members use a topic's offsets.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        match_kind!(self, classic => classic.is_subscribed(topic), modern => modern.is_subscribed(topic))
    }

    /// [`GroupType::HAS_OFFSETS`].
    pub fn has_offsets(&self) -> bool {
        match_kind!(self, _ => true, modern => modern.has_offsets())
    }

    pub fn is_dead(&self) -> bool {
        self.classic().is_some_and(|classic| classic.state == State::Dead)
    }

    /// Whether a member of another kind may take over the group with its offsets.
    pub fn can_change(&self) -> bool {
        match_kind!(self,
            classic => classic.state == State::Empty,
            modern => modern.has_offsets() && modern.members().is_empty(),
        )
    }
}

/// Ties a [`GroupType`] to its variant of [`Kind`].
pub(super) trait Variant: GroupType {
    fn of(kind: &Kind) -> Option<&ModernGroup<Self>>;
    fn of_mut(kind: &mut Kind) -> Option<&mut ModernGroup<Self>>;
    fn kind(modern: ModernGroup<Self>) -> Kind;
}

macro_rules! variants {
    ($($name:ident),*) => {$(
        impl Variant for $name {
            fn of(kind: &Kind) -> Option<&ModernGroup<Self>> {
                if let Kind::$name(modern) = kind { Some(modern) } else { None }
            }

            fn of_mut(kind: &mut Kind) -> Option<&mut ModernGroup<Self>> {
                if let Kind::$name(modern) = kind { Some(modern) } else { None }
            }

            fn kind(modern: ModernGroup<Self>) -> Kind {
                Kind::$name(Box::new(modern))
            }
        }
    )*};
}
variants!(Consumer, Share, Streams);
