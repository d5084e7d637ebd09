//! Removes the series that name topics, groups or clients, for a scraper that may not know them.
//!
//! The list has the labels that are harmless, not those that are names. So a series with a new label is hidden until the label is added here.

use std::fmt::Error;

use prometheus_client::encoding::DescriptorEncoder;

use super::gauge;

/// Labels whose values are constants of the program, or describe nodes and their files. No client can choose them.
const OPEN_LABELS: &[&str] = &[
    "address",
    "api",
    "broker",
    "budget",
    "cause",
    "class",
    "commit",
    "error",
    "keystore",
    "le",
    "limit",
    "node",
    "operation",
    "outcome",
    "path",
    "peer",
    "peer_role",
    "quota",
    "setting",
    "source",
    "state",
    "status",
    "type",
    "version",
    "when_full",
];

/// What [`hidden_series`] writes.
const NONE_HIDDEN: &str = "\nottla_hidden_series 0\n";

/// The gauge in which [`without_names`] reports how many series it has removed.
///
/// # Errors
/// Those of the encoder.
pub fn hidden_series(e: &mut DescriptorEncoder) -> Result<(), Error> {
    let help = "Series that name topics or groups, and are omitted from this response because the scraper has not authenticated";
    gauge(e, "hidden_series", help, 0)
}

/// The result of [`super::exposition`] with only those series whose labels are all open.
#[must_use]
pub fn without_names(open_metrics: &str) -> String {
    let (mut text, mut hidden_count) = (String::new(), 0_usize);
    for line in open_metrics.split_inclusive('\n') {
        if line.starts_with("# ") || is_open(line) {
            text.push_str(line);
        } else {
            hidden_count += 1;
        }
    }
    text.replacen(NONE_HIDDEN, &format!("\nottla_hidden_series {hidden_count}\n"), 1)
}

/// Whether all labels of a sample are open. A sample that cannot be parsed is not.
fn is_open(sample: &str) -> bool {
    let Some((_, mut labels)) = sample.split_once('{') else { return true };
    while !labels.starts_with('}') {
        let open = labels.split_once("=\"").filter(|(name, _)| OPEN_LABELS.contains(name));
        let Some(rest) = open.and_then(|(_, value)| after_value(value)) else { return false };
        labels = rest.strip_prefix(',').unwrap_or(rest);
    }
    true
}

/// What follows the closing quote of a label's value.
fn after_value(text: &str) -> Option<&str> {
    let mut characters = text.chars();
    loop {
        match characters.next()? {
            '"' => return Some(characters.as_str()),
            '\\' => _ = characters.next(),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_is_hidden_unless_all_its_labels_are_known_to_be_open() {
        for (sample, is_kept) in [
            ("a 1", true),
            (r#"a{le="0.5",api="Fetch"} 1"#, true),
            (r#"a{path="/\",topic=\"\\"} 1"#, true),
            (r#"a{topic="t"} 1"#, false),
            (r#"a{api="Fetch",future_label="x"} 1"#, false),
            (r#"a{path="\"} ",group="g"} 1"#, false),
            (r#"a{path="unfinished 1"#, false),
        ] {
            let text = format!("# TYPE a gauge\n{sample}{NONE_HIDDEN}# EOF\n");
            let expected = if is_kept { &text } else { "# TYPE a gauge\nottla_hidden_series 1\n# EOF\n" };
            assert_eq!(without_names(&text), expected);
        }
    }
}
