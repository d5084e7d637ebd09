//! What the pages of groups and topics share: findings, and the errors that concern them.

use maud::{Markup, html};
use ottla_admin::refusals::Related;
use ottla_admin::why::Finding;

use crate::errors;
use crate::page::{self, Tone};
use crate::table::Table;
use crate::visit::Visit;

pub(crate) fn findings(findings: &[Finding]) -> Markup {
    html! {
        @for finding in findings {
            @let tone = if finding.is_hint { Tone::Info } else { Tone::Warn };
            div.finding.hint[finding.is_hint] data-cause=(finding.cause) {
                h3 { (page::badge(tone, finding.cause)) " " (finding.text) }
                @if !finding.evidence.is_empty() { ul { @for line in &finding.evidence { li { (line) } } } }
                p { strong { "What to do: " } (with_code(&finding.remedy)) }
            }
        }
    }
}

pub(crate) fn related_errors(visit: &Visit, related: &Related) -> Markup {
    let table = Table::named(visit, "errors", errors::HEADERS);
    let mut entries: Vec<_> = related.entries.iter().collect();
    table.sort(&mut entries, |(_, one)| errors::keys(one));
    html! {
        @if !related.entries.is_empty() {
            @let rows = html! { @for (tie, one) in entries { (errors::row(visit, one, tie.doubt())) } };
            (page::card("Errors that brokers have answered", table.render(rows)))
        }
        (errors::gaps(&related.gaps))
    }
}

/// Shows what stands between backticks as code.
pub(crate) fn with_code(text: &str) -> Markup {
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
