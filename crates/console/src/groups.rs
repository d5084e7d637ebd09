//! The list of groups of every type, and deleting one.

mod charts;
mod detail;
mod marks;
mod progress;
mod reset;
mod stuck;

use axum::Router;
use axum::response::Response;
use axum::routing::{get, post};
use maud::{Html, html};
use ottla_admin::lag::{self, ConsumedPartition, Lag};
use ottla_admin::lookups::{Lookups, PATIENCE};
use ottla_admin::units::count_text;
use ottla_client_sdk::{GroupListing, GroupType};

pub(crate) use self::marks::Marks;
use crate::format;
use crate::listing::Listing;
use crate::page::{Failure, Page, Section};
use crate::table::Table;
use crate::visit::Visit;

/// For how many groups a page looks up members and offsets.
pub(crate) const LOOKED_UP_MAX: usize = 5000;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/groups", get(list))
        .route("/group", get(detail::show))
        .route("/group/reset", get(reset::preview).post(reset::apply))
        .route("/group/skip", get(reset::skip))
        .route("/group/delete", post(delete))
}

async fn list(visit: Visit) -> Result<Page, Failure> {
    let admin = visit.admin();
    let (groups, marks) = tokio::join!(admin.list_groups(), Marks::ask(&admin));
    let groups = live_first(groups?);
    let table = Table::new(&visit, ["Group", "State", "Type", "Topics", "#Members", "#Lag"])
        .minor(&["Type", "Topics", "#Members"]);
    let mut listing =
        Listing::new(table, groups.iter().collect(), |group| format!("{} {}", group.id, marks.words(group)));
    let mut lookups = Lookups::partial(&admin, PATIENCE);
    let of_all = match listing.needs(&["Topics", "#Members", "#Lag"], LOOKED_UP_MAX) {
        Some(groups) => Some(lag::of_groups(&mut lookups, groups).await?),
        None => None,
    };
    listing.sort(|group| {
        let known = of_all.as_ref().and_then(|listed| listed.get(&group.id));
        [
            group.id.as_str().into(),
            marks.key(group),
            type_name(group.group_type, &group.protocol_type).into(),
            known.and_then(|known| Some(known.partitions.first()?.place.topic.as_str())).into(),
            known.map(|known| known.members).into(),
            known.and_then(|known| Lag::unread(&known.partitions).least()).into(),
        ]
    });
    let listed = match of_all {
        Some(listed) => listed,
        None => lag::of_groups(&mut lookups, listing.shown()).await?,
    };
    let rows = html! {
        @for group in listing.shown() {
            @let known = listed.get(&group.id);
            @let partitions = known.map_or(&[][..], |known| &known.partitions[..]);
            tr {
                td { (visit.group_link(&group.id)) }
                (marks.cell(group))
                td.minor { (type_name(group.group_type, &group.protocol_type)) }
                td.minor { (topic_links(&visit, partitions)) }
                td.num.minor { @if let Some(known) = known { (known.members) } @else { (format::UNKNOWN) } }
                td.num { (lag_cell(partitions)) }
            }
        }
    };
    let search = visit.query.text("q");
    let hint = "A group appears when a consumer joins it. If your group is missing, search for its name.";
    let body = html! {
        (listing.render("groups", hint, rows))
        p.muted #missing data-filtered {
            @if !search.is_empty() && groups.iter().all(|group| group.id != search) {
                "A consumer that fails before joining does not create a group. "
                a href=(visit.link("/group", &[("name", search)])) { "Diagnose the group " (search) }
            }
        }
    };
    Ok(Page::new(Section::Groups, "Groups", body))
}

/// Moves empty groups to the end if there are too many groups to look up all of them.
pub(crate) fn live_first(mut groups: Vec<GroupListing>) -> Vec<GroupListing> {
    if groups.len() > LOOKED_UP_MAX {
        groups.sort_by_key(|group| group.state.as_deref() == Some("Empty"));
    }
    groups
}

async fn delete(visit: Visit) -> Result<Response, Failure> {
    let name = visit.form.required("name")?;
    visit.admin().delete_group(name).await?;
    Ok(visit.done(&format!("Deleted the group {name}."), &visit.link("/groups", &[])))
}

/// Classic groups also serve other programs than consumers, such as Kafka Connect.
pub(crate) fn type_name(group_type: GroupType, protocol_type: &str) -> String {
    match protocol_type {
        other if group_type == GroupType::Classic && !["", "consumer"].contains(&other) => {
            format!("classic ({other})")
        }
        _ => group_type.name().to_owned(),
    }
}

/// The lag, and beside it what open transactions hold back.
pub(crate) fn lag_cell(partitions: &[ConsumedPartition]) -> Html {
    html! { (Lag::unread(partitions).text(count_text)) (held_back(lag::held_back(partitions))) }
}

fn held_back(count: Option<i64>) -> Html {
    html! {
        @if let Some(count @ 1..) = count {
            div.muted.small title="These records are blocked by an open transaction." { "+ " (count_text(count)) " held back" }
        }
    }
}

fn topic_links(visit: &Visit, partitions: &[ConsumedPartition]) -> Html {
    const LINKS_MAX: usize = 2;
    let mut names: Vec<&str> = partitions.iter().map(|partition| partition.place.topic.as_str()).collect();
    names.dedup();
    html! {
        @for (index, name) in names.iter().take(LINKS_MAX).enumerate() { @if index > 0 { ", " } (visit.topic_link(name)) }
        @if names.len() > LINKS_MAX { span.muted { " and " (names.len() - LINKS_MAX) " more" } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_groups_do_not_displace_live_ones() {
        let mut groups = vec![GroupListing::default(); LOOKED_UP_MAX + 1];
        for (index, group) in groups.iter_mut().enumerate() {
            group.state = Some(if index < LOOKED_UP_MAX { "Empty" } else { "Stable" }.to_owned());
        }
        assert_eq!(live_first(groups)[0].state.as_deref(), Some("Stable"));
    }
}
