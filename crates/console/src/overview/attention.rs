//! The partitions that need attention.

use maud::{Html, html};
use ottla_admin::health::{Trouble, Troubled};
use ottla_admin::units::count_text;

use crate::page::{self, Tone};
use crate::table::Table;
use crate::visit::Visit;

const ROWS_MAX: usize = 50;

fn look(trouble: Trouble) -> (Tone, &'static str) {
    match trouble {
        Trouble::NoLeader => (Tone::Bad, "no leader"),
        Trouble::UnderMinIsr => (Tone::Bad, "under min ISR"),
        Trouble::UnderReplicated => (Tone::Warn, "under-replicated"),
        Trouble::BeingMoved => (Tone::Info, "reassigning"),
    }
}

/// Users' topics come first, and among them the worst.
pub(super) fn card(visit: &Visit, troubled: &[Troubled]) -> Html {
    let mut troubled: Vec<&Troubled> = troubled.iter().collect();
    troubled.sort_by_key(|one| (one.is_internal, one.trouble));
    let table =
        Table::named(visit, "attention", ["Topic", "#Partition", "Problem", "Leader", "Replicas", "In sync"]);
    table.sort(&mut troubled, |Troubled { trouble, topic, partition, .. }| {
        [
            topic.to_string().into(),
            partition.index.into(),
            (*trouble as i64).into(),
            partition.leader.into(),
            format!("{:?}", partition.replicas).into(),
            partition.in_sync_replicas.len().into(),
        ]
    });
    let ids =
        |ids: &[i32]| html! { @for (index, id) in ids.iter().enumerate() { @if index > 0 { ", " } (id) } };
    let rows = html! {
        @for Troubled { trouble, topic, partition, .. } in troubled.iter().take(ROWS_MAX) {
            @let (tone, word) = look(*trouble);
            tr {
                td { (visit.topic_link(topic)) }
                td.num { (partition.index) }
                td { (page::badge(tone, word)) }
                td { @if let Some(leader) = partition.leader { (visit.broker_link(leader)) } @else { "none" } }
                td { (ids(&partition.replicas)) }
                td { (ids(&partition.in_sync_replicas)) }
            }
        }
        @if troubled.len() > ROWS_MAX {
            tr { td.muted colspan="6" {
                "and " (count_text((troubled.len() - ROWS_MAX) as i64)) " more: "
                code { "ottla cluster health" } " lists them"
            } }
        }
    };
    let content = if troubled.is_empty() {
        page::empty("None", "Every partition has a leader, and all replicas are in sync.")
    } else {
        table.render(rows)
    };
    page::card("Partitions that need attention", content)
}
