//! A live group that changes from the classic protocol to the consumer protocol and back, member by member (KIP-848).
//!
//! The first ConsumerGroupHeartbeat upgrades a classic group. Its classic members stay, and the coordinator answers their requests from the
//! consumer group's state. When only classic members are left, the group is downgraded.

mod classic_members;
mod downgrade;
mod embedded;
mod upgrade;

pub(super) use upgrade::upgraded;

use super::consumer_group::{Consumer, ConsumerGroup};
use super::limits::CONVERSION_BYTES_MAX;
use super::modern::{GroupType, Key};

/// `group.consumer.migration.policy`: in which directions a group with members may change its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Both.
    Bidirectional,
    /// From classic to consumer.
    Upgrade,
    /// From consumer to classic.
    Downgrade,
    /// Neither, and classic members cannot join a consumer group.
    Disabled,
}

impl MigrationPolicy {
    /// The policy with this name, in any case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "bidirectional" => Some(Self::Bidirectional),
            "upgrade" => Some(Self::Upgrade),
            "downgrade" => Some(Self::Downgrade),
            "disabled" => Some(Self::Disabled),
            _ => None,
        }
    }

    fn allows(self, direction: Self) -> bool {
        self == Self::Bidirectional || self == direction
    }
}

/// Whether the records of a conversion, in either direction, fit into the one batch that makes it atomic. A batch that the log refuses
/// would stall the group. A member's record has the names of its topics twice, which covers those in a classic assignment.
fn fits_one_batch(group: &ConsumerGroup) -> bool {
    const RECORD_OVERHEAD: usize = 24;
    let members = group.members().keys().map(|id| {
        let values = [Key::Member, Key::Current].map(|key| Consumer::encode(group, &key(id.clone())).len());
        3 * (RECORD_OVERHEAD + group.id.len() + id.len()) + values.iter().sum::<usize>()
    });
    members.sum::<usize>() <= CONVERSION_BYTES_MAX
}
