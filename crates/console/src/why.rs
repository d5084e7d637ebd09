//! What the pages of groups and topics share: findings, and the errors that concern them.

use maud::{Html, html};
use ottla_admin::refusals::Related;
use ottla_admin::why::Finding;
use ottla_client_sdk::TopicPartition;

use crate::errors;
use crate::page::{self, Tone};
use crate::table::Table;
use crate::visit::Visit;

/// `group` is the group that they are about, if any.
pub(crate) fn findings(visit: &Visit, group: Option<&str>, findings: &[Finding]) -> Html {
    html! {
        @for finding in findings {
            @let tone = if finding.is_hint { Tone::Info } else { Tone::Warn };
            div.finding.hint[finding.is_hint] data-cause=(finding.cause.name()) {
                h3 { (page::badge(tone, finding.cause.name())) " " (finding.text) }
                @if !finding.evidence.is_empty() { ul { @for line in &finding.evidence { li { (line) } } } }
                p {
                    strong { "What to do: " }
                    @for (index, line) in finding.remedy.lines().enumerate() { @if index > 0 { br; } (with_code(line)) }
                }
                @if let Some((place, offset)) = &finding.record { (record_buttons(visit, group, place, *offset)) }
            }
        }
    }
}

fn record_buttons(visit: &Visit, group: Option<&str>, place: &TopicPartition, offset: i64) -> Html {
    let (partition, offset) = (place.partition.to_string(), offset.to_string());
    let record = [("topic", place.topic.as_str()), ("partition", &partition), ("offset", &offset)];
    html! {
        div.row {
            a.button href=(visit.link("/record/next", &record)) { "Show the record" }
            @if let Some(group) = group.filter(|_| !visit.read_only) {
                a.button href=(visit.link("/group/skip", &[&[("name", group)], &record[..]].concat())) { "Skip the record…" }
            }
        }
    }
}

pub(crate) fn related_errors(visit: &Visit, related: &Related) -> Html {
    let table = Table::named(visit, "errors", errors::HEADERS);
    let mut entries: Vec<_> = related.entries.iter().collect();
    table.sort(&mut entries, |(_, one)| errors::keys(one));
    html! {
        @if !related.entries.is_empty() {
            @let rows = html! { @for (tie, one) in entries { (errors::row(visit, one, tie.doubt())) } };
            (page::card("Recent errors", table.render(rows)))
        }
        (errors::gaps(&related.gaps))
    }
}

/// Shows what stands between backticks as code.
pub(crate) fn with_code(text: &str) -> Html {
    html! { @for (index, part) in text.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_stays_text_around_its_commands() {
        assert_eq!(with_code("<b> `x <i>` y").into_string(), "&lt;b&gt; <code>x &lt;i&gt;</code> y");
    }
}
