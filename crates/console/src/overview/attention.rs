//! The partitions that need attention.

use std::collections::HashMap;

use futures_util::future::join_all;
use maud::{Markup, html};
use ottla_client_sdk::{Admin, Partition, Reassignment, Resource, Topic};
use tokio::time::timeout;

use crate::format;
use crate::leaders::PATIENCE;
use crate::page::{self, Tone};
use crate::visit::Visit;

const ROWS_MAX: usize = 50;
/// The most topics whose `min.insync.replicas` is looked up: those with the fewest replicas in sync.
const LOOKED_UP_TOPICS_MAX: usize = 50;

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    NoLeader,
    UnderMinIsr,
    UnderReplicated,
    BeingMoved,
}

impl Trouble {
    /// `adding` is set during a reassignment: the new replicas lack records, but nothing is wrong with them.
    fn of(partition: &Partition, adding: Option<&[i32]>, min_isr: usize) -> Option<Trouble> {
        let in_sync = &partition.in_sync_replicas;
        let is_behind = |id: &i32| !in_sync.contains(id) && !adding.is_some_and(|adding| adding.contains(id));
        if partition.leader.is_none() {
            Some(Trouble::NoLeader)
        } else if !partition.replicas.iter().any(is_behind) {
            adding.map(|_| Trouble::BeingMoved)
        } else if in_sync.len() < min_isr {
            Some(Trouble::UnderMinIsr)
        } else {
            Some(Trouble::UnderReplicated)
        }
    }

    pub fn look(self) -> (Tone, &'static str) {
        match self {
            Trouble::NoLeader => (Tone::Bad, "no leader"),
            Trouble::UnderMinIsr => (Tone::Bad, "under min ISR"),
            Trouble::UnderReplicated => (Tone::Warn, "under-replicated"),
            Trouble::BeingMoved => (Tone::Info, "being moved"),
        }
    }
}

pub(super) type Troubled<'a> = (Trouble, &'a str, &'a Partition);

/// The worst come first.
pub(super) async fn find<'a>(
    admin: &Admin,
    topics: &'a [Topic],
    moves: &[Reassignment],
) -> Vec<Troubled<'a>> {
    let adding: HashMap<(&str, i32), &[i32]> = moves
        .iter()
        .map(|one| ((one.place.topic.as_str(), one.place.partition), one.adding.as_slice()))
        .collect();
    let judge = |name: &str, partition: &Partition, min_isr| {
        Trouble::of(partition, adding.get(&(name, partition.index)).copied(), min_isr)
    };
    let (mut troubled, mut suspects) = (Vec::new(), Vec::new());
    for topic in topics {
        let name = topic.name.as_str();
        let mut in_sync_min = usize::MAX;
        for partition in &topic.partitions {
            let trouble = judge(name, partition, 0);
            troubled.extend(trouble.map(|trouble| (trouble, name, partition)));
            if trouble == Some(Trouble::UnderReplicated) {
                in_sync_min = in_sync_min.min(partition.in_sync_replicas.len());
            }
        }
        if in_sync_min < usize::MAX {
            suspects.push((in_sync_min, name));
        }
    }
    suspects.sort_unstable();
    let asked = suspects.iter().take(LOOKED_UP_TOPICS_MAX).map(|(_, name)| min_isr(admin, name));
    let minimums: HashMap<&str, usize> = join_all(asked).await.into_iter().flatten().collect();
    for (trouble, name, partition) in &mut troubled {
        *trouble = judge(name, partition, minimums.get(name).copied().unwrap_or(0)).unwrap_or(*trouble);
    }
    troubled.sort_unstable_by_key(|(trouble, name, partition)| (*trouble, *name, partition.index));
    troubled
}

async fn min_isr<'a>(admin: &Admin, topic: &'a str) -> Option<(&'a str, usize)> {
    let resource = Resource::Topic(topic.to_owned());
    let entries = timeout(PATIENCE, admin.describe_configs(&resource)).await.ok()?.ok()?;
    let entry = entries.into_iter().find(|entry| entry.key == "min.insync.replicas")?;
    Some((topic, entry.value?.parse().ok()?))
}

pub(super) fn card(visit: &Visit, troubled: &[Troubled]) -> Markup {
    let ids =
        |ids: &[i32]| html! { @for (index, id) in ids.iter().enumerate() { @if index > 0 { ", " } (id) } };
    let rows = html! {
        @for (trouble, topic, partition) in troubled.iter().take(ROWS_MAX) {
            @let (tone, word) = trouble.look();
            tr {
                td { (visit.topic_link(topic)) }
                td.num { (partition.index) }
                td { (page::badge(tone, word)) }
                td { @if let Some(leader) = partition.leader { (leader) } @else { "none" } }
                td { (ids(&partition.replicas)) }
                td { (ids(&partition.in_sync_replicas)) }
            }
        }
        @if troubled.len() > ROWS_MAX {
            tr { td.muted colspan="6" {
                "and " (format::count((troubled.len() - ROWS_MAX) as i64)) " more: "
                code { "ottla cluster health" } " lists them"
            } }
        }
    };
    let content = if troubled.is_empty() {
        page::empty("None", "Every partition has a leader, and all replicas are in sync.")
    } else {
        page::table(&["Topic", "#Partition", "Trouble", "Leader", "Replicas", "In sync"], rows)
    };
    page::card("Partitions that need attention", content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_shows_its_worst_trouble() {
        let of = |leader, in_sync: &[i32], adding, min_isr| {
            let mut partition = Partition::default();
            (partition.leader, partition.replicas) = (leader, vec![1, 2, 3]);
            partition.in_sync_replicas = in_sync.to_vec();
            Trouble::of(&partition, adding, min_isr)
        };
        assert_eq!(of(Some(1), &[1, 2, 3], None, 2), None);
        assert_eq!(of(None, &[1], Some(&[3]), 2), Some(Trouble::NoLeader));
        assert_eq!(of(Some(1), &[1], None, 2), Some(Trouble::UnderMinIsr));
        assert_eq!(of(Some(1), &[1, 2], None, 2), Some(Trouble::UnderReplicated));
        assert_eq!(of(Some(1), &[1, 2], Some(&[3]), 2), Some(Trouble::BeingMoved));
        assert_eq!(of(Some(1), &[1], Some(&[3]), 1), Some(Trouble::UnderReplicated));
    }
}
