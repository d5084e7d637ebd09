//! The groups that get nowhere, wherever groups are listed.

use std::collections::BTreeMap;

use maud::{Markup, html};
use ottla_admin::lookups::PATIENCE;
use ottla_admin::why::stuck::stuck_groups;
use ottla_client_sdk::{Admin, GroupListing};

use crate::page::{self, Tone};
use crate::table::Key;
use crate::visit::Visit;
use crate::why::with_code;

/// How many the overview names.
const NAMED_MAX: usize = 10;

/// Their ids, each with the reason.
pub(crate) struct Stuck(Result<BTreeMap<String, String>, String>);

impl Stuck {
    /// Only all brokers together list the groups, and one that has just died must not hold up a page.
    pub async fn ask(admin: &Admin) -> Stuck {
        Stuck(match tokio::time::timeout(2 * PATIENCE, stuck_groups(admin)).await {
            Ok(found) => found.map_err(|error| error.to_string()),
            Err(_late) => Err("a broker does not answer in time".to_owned()),
        })
    }

    fn reason(&self, group: &GroupListing) -> Option<&String> {
        self.0.as_ref().ok()?.get(&group.id)
    }

    /// What is searched of a group's state.
    pub fn words(&self, group: &GroupListing) -> String {
        format!("{} {}", if self.reason(group).is_some() { "stuck" } else { "" }, state(group))
    }

    /// Stuck groups come first.
    pub fn key(&self, group: &GroupListing) -> Key {
        if self.reason(group).is_some() { Key::Number(0) } else { group.state.as_deref().into() }
    }

    /// The state of a group. It is green only if the group is not stuck.
    pub fn cell(&self, group: &GroupListing) -> Markup {
        let reason = self.reason(group);
        let tone = match state(group) {
            "Stable" if self.0.is_ok() && reason.is_none() => Tone::Ok,
            "Stable" | "Empty" | "unknown" => Tone::Neutral,
            "Dead" => Tone::Bad,
            _ => Tone::Warn,
        };
        html! {
            td {
                @if reason.is_some() { (page::badge(Tone::Bad, "Stuck")) " " }
                (page::badge(tone, state(group)))
                @if let Some(reason) = reason { div.muted.small { (with_code(reason)) } }
            }
        }
    }

    /// Why no group is marked, if the brokers have not told.
    pub fn gap(&self) -> Markup {
        html! { @if let Err(error) = &self.0 { p.muted.small { "It is unknown which groups are stuck: " (error) "." } } }
    }

    /// Nothing if no group is stuck.
    pub fn notice(&self, visit: &Visit) -> Markup {
        let Some(groups) = self.0.as_ref().ok().filter(|groups| !groups.is_empty()) else {
            return self.gap();
        };
        page::notice(
            Tone::Warn,
            html! {
                strong { @if groups.len() == 1 { "1 group is stuck" } @else { (groups.len()) " groups are stuck" } }
                ul {
                    @for (id, reason) in groups.iter().take(NAMED_MAX) { li { (visit.group_link(id)) ": " (with_code(reason)) } }
                    @if groups.len() > NAMED_MAX {
                        li { a href=(visit.link("/groups", &[("sort", "state")])) { "and " (groups.len() - NAMED_MAX) " more" } }
                    }
                }
            },
        )
    }
}

fn state(group: &GroupListing) -> &str {
    group.state.as_deref().unwrap_or("unknown")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_group_is_not_green_and_comes_first() {
        let [well, held] = ["a", "b"].map(|id| {
            let mut group = GroupListing::default();
            (group.id, group.state) = (id.to_owned(), Some("Stable".to_owned()));
            group
        });
        let stuck = Stuck(Ok([("b".to_owned(), "at offset 5".to_owned())].into()));
        assert!(stuck.cell(&well).0.contains("badge ok") && !stuck.words(&well).contains("stuck"));
        let cell = stuck.cell(&held).0;
        assert!(
            cell.contains(">Stuck<") && cell.contains("at offset 5") && !cell.contains("badge ok"),
            "{cell}"
        );
        assert!(stuck.key(&held) < stuck.key(&well) && stuck.words(&held).contains("stuck"));
    }
}
