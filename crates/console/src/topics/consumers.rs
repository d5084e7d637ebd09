//! The groups that read a topic.

use std::collections::BTreeSet;

use maud::html;
use ottla_admin::lag::{self, ConsumedPartition, Lag};
use ottla_admin::lookups::{Lookups, PATIENCE};
use ottla_admin::omissions;
use ottla_admin::units::count_text;
use ottla_client_sdk::GroupListing;

use super::{Tab, frame};
use crate::groups::{LOOKED_UP_MAX, Marks, lag_cell, live_first, type_name};
use crate::listing::{self, Listing};
use crate::page::{Failure, Page};
use crate::table::{Key, Table};
use crate::visit::Visit;

/// A group, as far as it concerns the topic.
struct Consumer<'a> {
    group: &'a GroupListing,
    partitions: Vec<ConsumedPartition>,
}

impl Consumer<'_> {
    /// Those that have partitions of the topic.
    fn members(&self) -> usize {
        let ids = self.partitions.iter().filter_map(|partition| Some(&partition.member.as_ref()?.id));
        ids.collect::<BTreeSet<_>>().len()
    }
}

/// No request tells the groups of a topic, so all are asked for their offsets.
pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let (admin, name) = (visit.admin(), visit.query.required("name")?);
    let topic = admin.describe_topic(name).await?;
    let (all, marks) = tokio::join!(admin.list_groups(), Marks::ask(&admin));
    let all = live_first(all?);
    let mut groups: Vec<_> = all.iter().filter(|group| listing::is_found(&visit, &group.id)).collect();
    if groups.len() > LOOKED_UP_MAX {
        omissions::report(format!(
            "only {} of {} groups were checked, beginning with those that have members; search by name to find others",
            count_text(LOOKED_UP_MAX as i64),
            count_text(groups.len() as i64)
        ));
    }
    groups.truncate(LOOKED_UP_MAX);
    let mut lookups = Lookups::partial(&admin, PATIENCE);
    let mut listed = lag::of_groups_in(&mut lookups, &groups, |place| place.topic == topic.name).await?;
    let mut consumers = Vec::new();
    for group in groups {
        let partitions = listed.remove(&group.id).map(|listed| listed.partitions).unwrap_or_default();
        if !partitions.is_empty() {
            consumers.push(Consumer { group, partitions });
        }
    }

    let table = Table::new(&visit, ["Group", "State", "Type", "#Members", "#Partitions", "#Lag", ""])
        .minor(&["Type", "#Members", "#Partitions", ""]);
    let mut listing = Listing::new(table, consumers, |one| one.group.id.clone());
    listing.sort(|one| {
        [
            one.group.id.as_str().into(),
            marks.key(one.group),
            type_name(one.group.group_type, &one.group.protocol_type).into(),
            one.members().into(),
            one.partitions.len().into(),
            Lag::unread(&one.partitions).least().into(),
            Key::Unknown,
        ]
    });
    let rows = html! {
        @for one in listing.shown() {
            tr {
                td { (visit.group_link(&one.group.id)) }
                (marks.cell(one.group))
                td.minor { (type_name(one.group.group_type, &one.group.protocol_type)) }
                td.num.minor { (one.members()) }
                td.num.minor { (one.partitions.len()) " of " (topic.partitions.len()) }
                td.num { (lag_cell(&one.partitions)) }
                td.minor { @if !visit.read_only { div.row.setting-actions {
                    a.button.small href=(visit.link("/group/reset", &[("name", &one.group.id), ("topic", name)])) { "Reset offsets" }
                } } }
            }
        }
    };
    let hint = match visit.query.get("q") {
        Some(_) => "No matching group reads this topic.",
        None => "No group that you have permission to describe has members or offsets for this topic.",
    };
    let body = html! {
        (listing.render("consumers", hint, rows))
        p.muted.small { "Members and lag refer to this topic only. Consumers that neither join a group nor commit offsets are not listed." }
    };
    Ok(frame(&visit, &topic, Tab::Consumers, body).await)
}
