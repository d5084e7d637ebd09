//! The groups that need attention, wherever groups are listed: those that are stuck, blocked by a transaction, or stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};
use ottla_admin::halted::{self, Halt};
use ottla_admin::lookups::{PATIENCE, checked};
use ottla_admin::omissions;
use ottla_client_sdk::{Admin, GroupListing};

use super::stuck::Stuck;
use crate::page::{self, Tone};
use crate::table::Key;
use crate::visit::Visit;

/// How many the overview names.
const NAMED_MAX: usize = 10;
const SUBJECT: &str = "blocked and stopped groups";
const CHECK_MAX: Duration = PATIENCE.saturating_mul(3);

pub(crate) struct Marks {
    stuck: Stuck,
    /// Without the groups that are also stuck, as those are whose consumers keep crashing.
    halts: BTreeMap<String, Halt>,
}

impl Marks {
    pub async fn ask(admin: &Admin) -> Marks {
        // As in `Stuck::ask`, a broker that has just died must not hold up the page.
        let halts = async {
            let groups = checked(SUBJECT, 2 * PATIENCE, admin.list_groups()).await?;
            Ok::<_, String>((checked(SUBJECT, CHECK_MAX, halted::of_groups(admin, &groups)).await?, groups))
        };
        let (stuck, halts) = tokio::join!(Stuck::ask(admin), halts);
        let (mut halts, groups) = halts.map_err(omissions::report).unwrap_or_default();
        for group in groups.iter().filter(|group| stuck.words(group).starts_with("stuck")) {
            halts.remove(&group.id);
        }
        Marks { stuck, halts }
    }

    /// What is searched of a group's state.
    pub fn words(&self, group: &GroupListing) -> String {
        let label = self.halts.get(&group.id).map_or("", |halt| look(halt).1);
        format!("{label} {}", self.stuck.words(group))
    }

    /// Blocked groups are sorted with the stuck ones, and stopped groups with those that fall behind.
    pub fn key(&self, group: &GroupListing) -> Key {
        match self.halts.get(&group.id) {
            Some(halt) => i64::from(matches!(halt, Halt::Stopped(_))).into(),
            None => self.stuck.key(group),
        }
    }

    pub fn cell(&self, group: &GroupListing) -> Html {
        let Some((tone, label, reason)) = self.halts.get(&group.id).map(look) else {
            return self.stuck.cell(group);
        };
        html! {
            td {
                (page::badge(tone, label)) " " (page::badge(Tone::Neutral, group.state.as_deref().unwrap_or("unknown")))
                div.muted.small { (reason) }
            }
        }
    }

    /// Nothing if no group needs attention.
    pub fn notices(&self, visit: &Visit) -> Html {
        html! { (self.stuck.notice(visit)) @for label in ["Blocked", "Stopped"] { (self.notice(visit, label)) } }
    }

    fn notice(&self, visit: &Visit, label: &str) -> Html {
        let groups: Vec<_> = self.halts.iter().filter(|(_, halt)| look(halt).1 == label).collect();
        let word = label.to_lowercase();
        let content = html! {
            strong { (groups.len()) @if groups.len() == 1 { " group is " } @else { " groups are " } (word) }
            ul {
                @for (id, halt) in groups.iter().take(NAMED_MAX) { li { (visit.group_link(id)) ": " (word) " " (look(halt).2) } }
                @if groups.len() > NAMED_MAX {
                    li { a href=(visit.link("/groups", &[("q", &word)])) { "and " (groups.len() - NAMED_MAX) " more" } }
                }
            }
        };
        html! { @if !groups.is_empty() { (page::notice(Tone::Warn, content)) } }
    }
}

/// The tone and label of the badge, and the reason.
fn look(halt: &Halt) -> (Tone, &'static str, &str) {
    match halt {
        Halt::Blocked(reason) => (Tone::Bad, "Blocked", reason),
        Halt::Stopped(reason) => (Tone::Warn, "Stopped", reason),
    }
}
