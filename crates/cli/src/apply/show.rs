//! Shows a plan. The lines of its text begin with `+`, `-`, `~` or `!`, so that a code block of the type `diff` colours them.

use std::io;

use ottla_admin::apply::{Gap, Plan, PlannedStep, Step};
use ottla_client_sdk::Acl;
use ottla_protocol::text::counted;
use serde::Serialize;
use serde_json::json;

use super::export::with_unit;
use crate::outcome::take_omissions;
use crate::output::OutputWriter;
use crate::{acl, quota};

const DESTRUCTIVE: &str = "This requires --allow-data-loss.";

/// A step.
#[derive(Serialize)]
struct Row<'a> {
    /// `step` in a plan, and `done` once it has been made.
    kind: &'static str,
    action: Action,
    resource_type: &'static str,
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    acl: Option<acl::Row<'a>>,
    changes: Vec<Change>,
    warnings: &'a [String],
    is_destructive: bool,
    file: Option<&'a str>,
    line: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Create,
    Change,
    Delete,
}

#[derive(Serialize)]
struct Change {
    key: String,
    old: Option<String>,
    new: Option<String>,
    is_reset: bool,
}

fn change(key: &str, old: Option<impl ToString>, new: Option<impl ToString>) -> Change {
    Change {
        key: key.to_owned(),
        old: old.map(|it| it.to_string()),
        new: new.map(|it| it.to_string()),
        is_reset: false,
    }
}

impl<'a> Row<'a> {
    fn of(kind: &'static str, planned: &'a PlannedStep) -> Row<'a> {
        const NONE: Option<&str> = None;
        let is_new = |is_new: bool| if is_new { Action::Create } else { Action::Change };
        let (action, resource_type, name, changes) = match &planned.step {
            Step::SetCompatibility { subject, from, to } => (
                Action::Change,
                "subject",
                subject.clone(),
                vec![change("compatibility", from.as_ref(), Some(to))],
            ),
            Step::RegisterSchema { subject, is_new_subject } => (
                is_new(*is_new_subject),
                "subject",
                subject.clone(),
                vec![change("schema", NONE, Some("new version"))],
            ),
            Step::AddAcl(acl) => (Action::Create, "acl", acl.to_string(), Vec::new()),
            Step::RemoveAcl(acl) => (Action::Delete, "acl", acl.to_string(), Vec::new()),
            Step::SetPassword { user, is_new_user, .. } => (
                is_new(*is_new_user),
                "user",
                user.clone(),
                vec![change("password", NONE, Some("(not shown)"))],
            ),
            Step::DeleteUser { user, .. } => (Action::Delete, "user", user.clone(), Vec::new()),
            Step::SetQuota { entity, key, from, to } => {
                let action = if to.is_none() { Action::Delete } else { is_new(from.is_none()) };
                (action, "quota", entity.to_string(), vec![change(key.name(), *from, *to)])
            }
            Step::CreateTopic { name, partitions, replicas, settings } => {
                let numbers = [
                    partitions.map(|it| change("partitions", NONE, Some(it))),
                    replicas.map(|it| change("replicas", NONE, Some(it))),
                ];
                let settings = settings.iter().map(|(key, value)| change(key, NONE, Some(value)));
                (
                    Action::Create,
                    "topic",
                    name.clone(),
                    numbers.into_iter().flatten().chain(settings).collect(),
                )
            }
            Step::AlterTopic { name, settings, added, .. } => {
                let partitions = added.iter().map(|it| change("partitions", Some(it.from), Some(it.to)));
                let settings = settings.iter().map(|it| Change {
                    is_reset: it.is_reset,
                    ..change(&it.key, it.old.as_ref(), it.new.as_ref())
                });
                (Action::Change, "topic", name.clone(), partitions.chain(settings).collect())
            }
            Step::ChangeReplicas { name, from: (fewest, most), to } => {
                let from = if fewest == most { most.to_string() } else { format!("{fewest} to {most}") };
                (Action::Change, "topic", name.clone(), vec![change("replicas", Some(from), Some(to))])
            }
            Step::DeleteTopic(name) => (Action::Delete, "topic", name.clone(), Vec::new()),
        };
        let acl: Option<&Acl> =
            if let Step::AddAcl(acl) | Step::RemoveAcl(acl) = &planned.step { Some(acl) } else { None };
        Row {
            kind,
            action,
            resource_type,
            name,
            acl: acl.map(acl::Row::of),
            changes,
            warnings: &planned.warnings,
            is_destructive: planned.is_destructive,
            file: planned.origin.as_ref().map(|it| &*it.file),
            line: planned.origin.as_ref().map(|it| it.line),
        }
    }

    fn subject(&self) -> String {
        let kind = match self.resource_type {
            "acl" => "ACL:",
            "quota" => "quota of",
            other => other,
        };
        format!("{kind} {}", self.name)
    }
}

impl Change {
    fn text(&self, step: &Step) -> String {
        let value = |value: &String| match (step, value.parse()) {
            (Step::SetQuota { key, .. }, Ok(limit)) => quota::in_words(*key, limit).1,
            _ if value.is_empty() => "(empty)".to_owned(),
            _ => with_unit(&self.key, value).unwrap_or_else(|| value.clone()),
        };
        let (old, new) = (self.old.as_ref().map(value), self.new.as_ref().map(value));
        let new = match (new, self.is_reset) {
            (new, true) => Some(new.map_or("the default".to_owned(), |new| format!("{new} (the default)"))),
            (new, false) => new,
        };
        format!("{}: {}", self.key, Vec::from_iter(old.into_iter().chain(new)).join(" -> "))
    }
}

/// Writes the steps, the notes and a summary.
pub(super) fn plan(plan: &Plan, gaps: &[Gap], out: &mut OutputWriter) -> io::Result<()> {
    let mut counts = [0; 3];
    for planned in &plan.steps {
        let row = Row::of("step", planned);
        counts[row.action as usize] += 1;
        let sign = ["+", "~", "-"][row.action as usize];
        out.done(&row, &format!("{sign} {}", row.subject()))?;
        row.changes
            .iter()
            .try_for_each(|change| out.line(&format!("{sign}     {}", change.text(&planned.step))))?;
        let warnings =
            planned.warnings.iter().map(String::as_str).chain(planned.is_destructive.then_some(DESTRUCTIVE));
        warnings.into_iter().try_for_each(|warning| out.line(&format!("!     {warning}")))?;
    }
    for acl in &plan.unlisted_acls {
        let row = json!({"kind": "unlisted", "resource_type": "acl", "name": acl.to_string(), "acl": acl::Row::of(acl)});
        out.done(&row, &format!("! ACL: {acl} (not in the files)"))?;
    }
    if !plan.steps.is_empty() || !plan.unlisted_acls.is_empty() {
        out.line("")?;
    }
    for note in &plan.notes {
        out.done(&json!({"kind": "note", "text": note}), &format!("note: {note}"))?;
    }
    gaps.iter().for_each(|gap| ottla_admin::omissions::report(&gap.text));
    if out.is_json() {
        take_omissions()
            .texts()
            .iter()
            .try_for_each(|text| out.json(&json!({"kind": "gap", "text": text})))?;
    }
    let [create, change, delete] = counts;
    let destructive = plan.steps.iter().filter(|step| step.is_destructive).count();
    let unlisted = plan.unlisted_acls.len();
    let mut sentence = match (plan.steps.is_empty() && unlisted == 0, gaps.is_empty()) {
        (true, true) => "No differences.".to_owned(),
        (true, false) => "The plan is incomplete. No differences in what could be compared.".to_owned(),
        (false, is_complete) => {
            let title = if is_complete { "Plan" } else { "Incomplete plan" };
            format!("{title}: {create} to create, {change} to change, {delete} to delete.")
        }
    };
    if unlisted > 0 {
        sentence += &format!(
            " The files lack {} on their topics and users, which `ottla apply` does not remove: add entries, with `absent: true` to revoke them.",
            counted(unlisted, "ACL")
        );
    }
    let row = json!({"kind": "summary", "unlisted": unlisted, "create": create, "change": change, "delete": delete, "destructive": destructive, "is_complete": gaps.is_empty()});
    out.done(&row, &sentence)
}

/// Reports a step that has been made.
pub(super) fn done(planned: &PlannedStep, out: &mut OutputWriter) -> io::Result<()> {
    let row = Row::of("done", planned);
    let verb = ["created", "changed", "deleted"][row.action as usize];
    let keys =
        Vec::from_iter(row.changes.iter().filter(|_| row.action == Action::Change).map(|it| it.key.as_str()));
    let keys = if keys.is_empty() { String::new() } else { format!(" ({})", keys.join(", ")) };
    out.done(&row, &format!("{verb} {}{keys}", row.subject()))
}

/// What an error or a signal has left.
pub(super) fn progress(done: usize, all: usize) -> String {
    let which = if done > 0 { ", as listed" } else { "" };
    format!("{done} of {} made{which}; run the command again to make the others", counted(all, "step"))
}
