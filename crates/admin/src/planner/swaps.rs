//! Lets two brokers swap replicas, which leaves their numbers even: a large one for a small one to even out bytes, and
//! a leader for a follower where reordering cannot even out leaders.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::layout::{Layout, Scope};

/// A swap has to shift this part of the size of a mean replica, and of the replica that goes back. Otherwise much would
/// be copied for little.
const GAIN_PARTS: i64 = 4;

/// The copies that each of the two moves of a swap adds to the plan, the cheapest swaps first.
const COPIES_ADDED: [(i64, i64); 9] =
    [(-1, -1), (-1, 0), (0, -1), (0, 0), (-1, 1), (1, -1), (0, 1), (1, 0), (1, 1)];

/// Replicas that a broker may give to another: the copies that this adds, the size, and the partition.
type Offers = BTreeSet<(i64, i64, usize)>;

pub fn even_bytes(layout: &mut Layout, scope: Scope) {
    // It goes further than it must, so that the next records do not call for another plan.
    if narrow_gaps(layout, scope, layout.bytes_gap_max) {
        while narrow_gaps(layout, scope, layout.bytes_gap_max / 2) {}
    }
}

/// Returns whether anything has moved.
fn narrow_gaps(layout: &mut Layout, scope: Scope, gap_max: i64) -> bool {
    let (mut in_vain, mut has_moved) = (BTreeSet::new(), false);
    while pairs(layout, &layout.bytes, gap_max).into_iter().any(|(heavy, light)| {
        let has_traded =
            !in_vain.contains(&(heavy, light)) && trade_bytes(layout, scope, heavy, light, gap_max);
        if !has_traded {
            in_vain.insert((heavy, light));
        }
        has_traded
    }) {
        has_moved = true;
    }
    has_moved
}

/// The online brokers whose values differ by more than `gap_max`, the widest gap first.
fn pairs(layout: &Layout, values: &[i64], gap_max: i64) -> Vec<(usize, usize)> {
    let all = layout.online.iter().flat_map(|more| layout.online.iter().map(|less| (*more, *less)));
    let mut pairs: Vec<_> = all.filter(|(more, less)| values[*more] - values[*less] > gap_max).collect();
    pairs.sort_by_key(|(more, less)| Reverse(values[*more] - values[*less]));
    pairs
}

/// How much one broker should give to another: not so much that either passes the mean, and has to undo it.
fn to_shift(layout: &Layout, values: &[i64], more: usize, less: usize) -> i64 {
    let (mean, gap) = (layout.mean(values), values[more] - values[less]);
    (values[more] - mean).min(mean - values[less]).max(gap / 8).max(1)
}

fn offers(layout: &Layout, scope: Scope, from: usize, to: usize) -> impl Iterator<Item = (i64, i64, usize)> {
    let movable = layout.held[from].iter().filter(move |one| layout.may_move(scope, **one, from, to));
    movable.map(move |one| {
        let placed = &layout.partitions[*one];
        (placed.copies_added(from, to), placed.bytes, *one)
    })
}

/// The offer that adds so many copies, and whose size is between `least` and `most` and nearest to `ideal`.
fn nearest(offers: &Offers, copies: i64, least: i64, ideal: i64, most: i64) -> Option<(i64, i64, usize)> {
    let ideal = (least <= most).then(|| ideal.clamp(least, most))?;
    let below = offers.range((copies, least, 0)..=(copies, ideal, usize::MAX)).next_back();
    let above = offers.range((copies, ideal, 0)..=(copies, most, usize::MAX)).next();
    below.into_iter().chain(above).min_by_key(|(_, bytes, _)| (bytes - ideal).abs()).copied()
}

/// Returns whether anything has moved.
fn trade_bytes(layout: &mut Layout, scope: Scope, heavy: usize, light: usize, gap_max: i64) -> bool {
    let mut large: Offers = offers(layout, scope, heavy, light).collect();
    let mut small: Offers = offers(layout, scope, light, heavy).collect();
    let (start, wanted) = (layout.bytes[heavy], to_shift(layout, &layout.bytes, heavy, light));
    for (copies_there, copies_back) in COPIES_ADDED {
        let backs = small.range((copies_back, i64::MIN, 0)..(copies_back + 1, i64::MIN, 0)).copied();
        // A broker with one more replica than the other needs nothing back.
        let backs: Vec<_> = (copies_back == 0).then_some(None).into_iter().chain(backs.map(Some)).collect();
        for back in backs {
            let (gap, left) =
                (layout.bytes[heavy] - layout.bytes[light], wanted - (start - layout.bytes[heavy]));
            if gap <= gap_max || left <= 0 {
                return true;
            }
            if back.is_none() && layout.replicas(heavy) <= layout.replicas(light) {
                continue;
            }
            let bytes = back.map_or(0, |(_, bytes, _)| bytes);
            let least = bytes + (bytes.max(layout.replica_bytes) / GAIN_PARTS).max(1);
            // More would mostly turn the gap around.
            let most = bytes + gap / 4 * 3;
            let Some(there) = nearest(&large, copies_there, least, bytes + left, most) else { continue };
            large.remove(&there);
            layout.move_replica(there.2, heavy, light);
            if let Some(back) = back {
                small.remove(&back);
                layout.move_replica(back.2, light, heavy);
            }
        }
    }
    layout.bytes[heavy] != start
}

/// Swaps leaders of one broker for followers of another, as long as bytes stay even. That is needed where a broker has
/// mostly partitions with few replicas. Returns whether anything has moved.
pub fn trade_leaders(layout: &mut Layout) -> bool {
    layout.spread(|broker| layout.bytes[broker]) <= layout.bytes_gap_max
        && pairs(layout, &layout.leaders, 1)
            .into_iter()
            .any(|(busy, idle)| trade_leaders_of(layout, busy, idle))
}

fn trade_leaders_of(layout: &mut Layout, busy: usize, idle: usize) -> bool {
    let leader = |partition: usize| layout.partitions[partition].now[0];
    let led: Offers =
        offers(layout, Scope::All, busy, idle).filter(|offer| leader(offer.2) == busy).collect();
    let mut followed: Offers =
        offers(layout, Scope::All, idle, busy).filter(|offer| leader(offer.2) != idle).collect();
    let (wanted, mut traded) = (to_shift(layout, &layout.leaders, busy, idle), 0);
    for (_, bytes, partition) in led {
        if traded == wanted {
            break;
        }
        let stays_even = |(_, bytes_back, _): &(i64, i64, usize)| {
            let gain = |broker: usize| {
                (i64::from(broker == idle) - i64::from(broker == busy)) * (bytes - bytes_back)
            };
            layout.spread(|broker| layout.bytes[broker] + gain(broker)) <= layout.bytes_gap_max
        };
        // The size that evens out the two brokers: if that one is too far off, all are.
        let ideal = bytes - (layout.bytes[busy] - layout.bytes[idle]) / 2;
        let mut backs = (-1..=1).filter_map(|copies| nearest(&followed, copies, 0, ideal, i64::MAX));
        let Some(back) = backs.find(stays_even) else { continue };
        followed.remove(&back);
        layout.move_replica(partition, busy, idle);
        layout.move_replica(back.2, idle, busy);
        traded += 1;
    }
    traded > 0
}
