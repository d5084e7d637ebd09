//! What differs between two versions of a subject.

use std::fmt::Write as _;

use maud::{Html, html};
use ottla_admin::schemas::{Line, Source, difference, layout};

use super::{below_list, version_in, version_link};
use crate::page::{self, Failure, Page};
use crate::records::plain_text;
use crate::visit::Visit;

/// How many unchanged lines stay in sight beside a change.
const CONTEXT_LINES: usize = 6;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let (name, registry) = (visit.query.required("name")?, &visit.registry);
    let (from, to) = (version_in(&visit.query, "from")?, version_in(&visit.query, "to")?);
    let (all, old, new) = tokio::try_join!(
        registry.versions(name, true),
        registry.version(name, from, true),
        registry.version(name, to, true),
    )?;
    let (before, after) = (compared_text(&old.source), compared_text(&new.source));
    let content = match before == after {
        true => page::empty("No difference", "Both versions have the same text and references."),
        false => lines(&difference(&before, &after)),
    };
    let body = html! { (form(&visit, name, &all, old.version, new.version)) (page::card("", content)) };
    let title = format!("From version {} to {}", old.version, new.version);
    Ok(below_list(&visit, title, body).parent(name, version_link(&visit, name, new.version)))
}

/// Chooses two of the `versions`.
pub(super) fn form(visit: &Visit, subject: &str, versions: &[i32], from: i32, to: i32) -> Html {
    html! {
        form.toolbar method="get" action=(visit.link("/subject/difference", &[])) {
            input type="hidden" name="name" value=(subject);
            @for (label, name, chosen) in [("From version", "from", from), ("To version", "to", to)] {
                (page::field(label, "", html! {
                    select name=(name) { @for version in versions { option selected[*version == chosen] { (version) } } }
                }))
            }
            button { "Compare" }
        }
    }
}

/// Two versions may differ in their references alone.
fn compared_text(source: &Source) -> String {
    let mut text = layout(source).trim_end().to_owned();
    for one in &source.references {
        write!(text, "\n// {} is {}, version {}", one.name, one.subject, one.version)
            .expect("a string takes everything");
    }
    text
}

fn lines(all: &[Line<'_>]) -> Html {
    let is_same = |line: &Line<'_>| matches!(line, Line::Same(_));
    let shown = |lines: &[Line<'_>]| {
        html! { @for line in lines { @match line {
            Line::Same(text) => div { (plain_text(text)) },
            Line::Removed(text) => del { (plain_text(text)) },
            Line::Added(text) => ins { (plain_text(text)) },
        } } }
    };
    html! {
        div.difference.mono {
            @for run in all.chunk_by(|one, next| is_same(one) == is_same(next)) {
                @if is_same(&run[0]) && run.len() > 3 * CONTEXT_LINES {
                    @let folded = CONTEXT_LINES..run.len() - CONTEXT_LINES;
                    (shown(&run[..folded.start]))
                    details { summary { (folded.len()) " unchanged lines" } (shown(&run[folded.clone()])) }
                    (shown(&run[folded.end..]))
                } @else {
                    (shown(run))
                }
            }
        }
    }
}
