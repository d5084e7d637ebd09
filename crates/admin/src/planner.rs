//! Decides where replicas should be. Pure: the same cluster always gets the same plan.
//!
//! The goals, each of which is pursued only as far as it costs the earlier ones nothing:
//!
//! 1. Every partition spans as many racks as it can.
//! 2. Brokers have equally many replicas.
//! 3. Brokers have about equally many bytes.
//! 4. Brokers are the preferred leader of equally many partitions.
//!
//! Whether a step is taken depends only on where the replicas are by then; where they came from only decides which of
//! the possible steps is cheapest. So a cluster that has carried out a plan gets an empty one.

mod counts;
mod layout;
mod resize;
mod swaps;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use counts::Share;
use layout::{Layout, Scope};
pub use resize::Resizer;

/// What a plan may do with a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It gives and takes replicas.
    Online,
    /// It keeps what it has, and gets nothing.
    Offline,
    /// It loses all replicas. A plan with such a broker moves no others.
    Draining,
}

#[derive(Clone, Debug)]
pub struct Broker {
    pub id: i32,
    /// Brokers without a rack count as one rack, as in Kafka's placement.
    pub rack: Option<String>,
    pub role: Role,
}

#[derive(Clone, Debug)]
pub struct Partition {
    /// Topics are numbered from 0.
    pub topic: usize,
    /// At least one, the preferred leader first. Each is among the brokers.
    pub replicas: Vec<i32>,
    /// The size of one replica.
    pub bytes: i64,
    pub is_movable: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    /// The replicas of each partition afterwards.
    pub replicas: Vec<Vec<i32>>,
    /// How many partitions span fewer racks than before. Only draining does that.
    pub lose_racks: usize,
    pub are_replicas_even: bool,
    pub are_leaders_even: bool,
    pub are_bytes_even: bool,
}

/// The partition with this index has more replicas than there are brokers left for it.
#[derive(Debug, PartialEq, Eq)]
pub struct TooFewBrokers(pub usize);

/// Takes time in proportion to the number of replicas times the number of brokers.
///
/// # Errors
/// When a broker cannot be drained.
pub fn plan(brokers: &[Broker], partitions: &[Partition]) -> Result<Plan, TooFewBrokers> {
    let mut layout = Layout::new(brokers, partitions);
    if brokers.iter().any(|broker| broker.role == Role::Draining) {
        drain(&mut layout)?;
        counts::even(&mut layout, Share::Replicas, Scope::Planned);
        swaps::even_bytes(&mut layout, Scope::Planned);
        spread_leaders_of_topics(&mut layout);
        counts::even(&mut layout, Share::Leaders, Scope::Planned);
    } else {
        mend_racks(&mut layout);
        counts::even(&mut layout, Share::Replicas, Scope::Planned);
        counts::even(&mut layout, Share::Replicas, Scope::All);
        swaps::even_bytes(&mut layout, Scope::All);
        spread_leaders_of_topics(&mut layout);
        counts::even(&mut layout, Share::Leaders, Scope::All);
        while swaps::trade_leaders(&mut layout) {
            counts::even(&mut layout, Share::Leaders, Scope::All);
        }
    }
    let mut replicas = vec![Vec::new(); partitions.len()];
    for placed in &layout.partitions {
        let is_same =
            placed.now[0] == placed.before[0] && placed.now.iter().all(|one| placed.before.contains(one));
        let then = if is_same { &placed.before } else { &placed.now };
        replicas[placed.index] = then.iter().map(|broker| brokers[*broker].id).collect();
    }
    let loses_racks = |placed: &&layout::Placed| layout.span(&placed.now) < layout.span(&placed.before);
    Ok(Plan {
        replicas,
        lose_racks: layout.partitions.iter().filter(loses_racks).count(),
        are_replicas_even: layout.spread(|broker| layout.replicas(broker)) <= 1,
        are_leaders_even: layout.spread(|broker| layout.leaders[broker]) <= 1,
        are_bytes_even: layout.spread(|broker| layout.bytes[broker]) <= layout.bytes_gap_max,
    })
}

fn drain(layout: &mut Layout) -> Result<(), TooFewBrokers> {
    let mut order: Vec<usize> = (0..layout.partitions.len()).collect();
    // The small ones fill the gaps that the large ones leave.
    order.sort_by_key(|partition| Reverse(layout.partitions[*partition].bytes));
    for partition in order {
        let is_draining = |layout: &Layout, broker: usize| layout.roles[broker] == Role::Draining;
        while let placed = &layout.partitions[partition]
            && placed.is_movable
            && let Some(from) = placed.now.iter().copied().find(|broker| is_draining(layout, *broker))
        {
            let has_rack = |to: usize| {
                placed
                    .now
                    .iter()
                    .any(|one| !is_draining(layout, *one) && layout.racks[*one] == layout.racks[to])
            };
            let free = layout.online.iter().copied().filter(|to| !placed.now.contains(to));
            let to = free.min_by_key(|to| (has_rack(*to), layout.fullness(partition, *to)));
            layout.move_replica(partition, from, to.ok_or(TooFewBrokers(placed.index))?);
        }
    }
    Ok(())
}

/// Moves replicas that share a rack to racks without one.
fn mend_racks(layout: &mut Layout) {
    for partition in 0..layout.partitions.len() {
        while let Some((from, to)) = mending(layout, partition) {
            layout.move_replica(partition, from, to);
        }
    }
}

fn mending(layout: &Layout, partition: usize) -> Option<(usize, usize)> {
    let placed = Some(&layout.partitions[partition]).filter(|placed| placed.is_movable)?;
    let in_rack_of =
        |broker: usize| placed.now.iter().filter(|one| layout.racks[**one] == layout.racks[broker]).count();
    let spare = placed
        .now
        .iter()
        .copied()
        .filter(|from| layout.roles[*from] == Role::Online && in_rack_of(*from) > 1);
    let from = spare.max_by_key(|from| layout.fullness(partition, *from))?;
    let free = layout.online.iter().copied().filter(|to| in_rack_of(*to) == 0);
    Some((from, free.min_by_key(|to| layout.fullness(partition, *to))?))
}

/// Gives partitions that move anyway to the replica that leads the fewest of their topic.
fn spread_leaders_of_topics(layout: &mut Layout) {
    for partition in 0..layout.partitions.len() {
        let placed = &layout.partitions[partition];
        let led = |broker: usize| layout.leaders_of_topic(partition, broker);
        let online = placed.now.iter().copied().filter(|broker| layout.roles[*broker] == Role::Online);
        if placed.now.iter().any(|broker| !placed.before.contains(broker))
            && layout.roles[placed.now[0]] == Role::Online
            && let Some(idlest) = online.min_by_key(|broker| (led(*broker), layout.leaders[*broker]))
            && led(idlest) + 2 <= led(placed.now[0])
        {
            layout.set_leader(partition, idlest);
        }
    }
}
