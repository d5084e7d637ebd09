//! The groups that are stuck or fall behind, wherever groups are listed.

use std::time::Duration;

use maud::{Html, html};
use ottla_admin::lookups::PATIENCE;
use ottla_admin::why::stuck::{GroupStatuses, Status};
use ottla_client_sdk::{Admin, GroupListing};
use tokio::time::timeout;

use crate::page::{self, Tone};
use crate::table::Key;
use crate::visit::Visit;
use crate::why::with_code;

/// How many the overview names.
const NAMED_MAX: usize = 10;
/// One partition with many aborted records can take [`PATIENCE`] to examine, which must not cost the other groups their marks.
const SURVEY_MAX: Duration = PATIENCE.saturating_mul(3);

pub(crate) struct Stuck(GroupStatuses);

impl Stuck {
    /// Only all brokers together list the groups, and one that has just died must not hold up a page.
    pub async fn ask(admin: &Admin) -> Stuck {
        let survey = match timeout(2 * PATIENCE, admin.list_groups()).await {
            Ok(Ok(groups)) => {
                timeout(SURVEY_MAX, GroupStatuses::of(admin, &Vec::from_iter(&groups), None)).await
            }
            Ok(Err(error)) => Ok(GroupStatuses::failed(&error.to_string())),
            Err(late) => Err(late),
        };
        Stuck(survey.unwrap_or_else(|_late| GroupStatuses::failed("a broker did not respond in time")))
    }

    /// The rank, tone and text of a group's badge, if it has one.
    fn mark(&self, group: &GroupListing) -> Option<(i64, Tone, &'static str)> {
        match self.0.statuses.get(&group.id)? {
            Status::Stuck(_) => Some((0, Tone::Bad, "Stuck")),
            Status::FallingBehind => Some((1, Tone::Warn, "Falling behind")),
            Status::Normal => None,
        }
    }

    /// What is searched of a group's state.
    pub fn words(&self, group: &GroupListing) -> String {
        format!("{} {}", self.mark(group).map_or("", |(.., text)| text).to_lowercase(), state(group))
    }

    /// Stuck groups come first, then those that fall behind.
    pub fn key(&self, group: &GroupListing) -> Key {
        self.mark(group).map_or_else(|| group.state.as_deref().into(), |(rank, ..)| rank.into())
    }

    /// The state of a group. It is green only if the group keeps up.
    pub fn cell(&self, group: &GroupListing) -> Html {
        let status = self.0.statuses.get(&group.id);
        let reason = status.and_then(Status::stuck_reason);
        let tone = match state(group) {
            "Stable" if status.map_or(!self.0.is_partial, |it| *it == Status::Normal) => Tone::Ok,
            "Stable" | "Empty" | "unknown" => Tone::Neutral,
            "Dead" => Tone::Bad,
            _ => Tone::Warn,
        };
        html! {
            td {
                @if let Some((_, tone, text)) = self.mark(group) { (page::badge(tone, text)) " " }
                (page::badge(tone, state(group)))
                @if let Some(reason) = reason { div.muted.small { (with_code(reason)) } }
            }
        }
    }

    /// Nothing if no group is stuck.
    pub fn notice(&self, visit: &Visit) -> Html {
        let groups: Vec<_> =
            self.0.statuses.iter().filter_map(|(id, it)| Some((id, it.stuck_reason()?))).collect();
        if groups.is_empty() {
            return Html::default();
        }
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
        let [well, held, slow] = ["a", "b", "c"].map(|id| {
            let mut group = GroupListing::default();
            (group.id, group.state) = (id.to_owned(), Some("Stable".to_owned()));
            group
        });
        let statuses = [
            ("a", Status::Normal),
            ("b", Status::Stuck("at offset 5".to_owned())),
            ("c", Status::FallingBehind),
        ];
        let stuck = Stuck(GroupStatuses {
            statuses: statuses.map(|(id, it)| (id.to_owned(), it)).into(),
            is_partial: false,
        });
        assert!(
            stuck.cell(&slow).into_string().contains(">Falling behind<")
                && stuck.key(&slow) < stuck.key(&well)
        );
        assert!(
            stuck.cell(&well).into_string().contains("badge ok") && !stuck.words(&well).contains("stuck")
        );
        let cell = stuck.cell(&held).into_string();
        assert!(
            cell.contains(">Stuck<") && cell.contains("at offset 5") && !cell.contains("badge ok"),
            "{cell}"
        );
        assert!(stuck.key(&held) < stuck.key(&well) && stuck.words(&held).contains("stuck"));
    }
}
