//! Response formats of `/metrics`. The library writes only OpenMetrics. Clients that do not accept it get the classic text.

/// Format of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Prometheus' old format, version 0.0.4: for tools that read nothing else, and for people.
    Classic,
    /// OpenMetrics, version 1.0.0.
    OpenMetrics,
}

impl Format {
    /// The format for a client that has sent these values of `Accept`.
    pub fn wanted<'a>(accepted: impl IntoIterator<Item = &'a str>) -> Format {
        let knows = |accepted: &str| accepted.to_ascii_lowercase().contains("application/openmetrics-text");
        match accepted.into_iter().any(knows) {
            true => Format::OpenMetrics,
            false => Format::Classic,
        }
    }

    /// The response's content type.
    #[must_use]
    pub fn content_type(self) -> &'static str {
        match self {
            Format::Classic => "text/plain; version=0.0.4; charset=utf-8",
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }

    /// Converts the result of [`super::exposition`] to this format.
    #[must_use]
    pub fn write(self, open_metrics: String) -> String {
        match self {
            Format::Classic => classic(&open_metrics),
            Format::OpenMetrics => open_metrics,
        }
    }
}

/// Converts to the classic text. The samples are the same, but comments have their full names, the type `info` does not exist, and neither
/// do units and the end mark.
fn classic(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = "";
    for line in open_metrics.lines() {
        let Some(comment) = line.strip_prefix("# ") else {
            text.extend([line, "\n"]);
            continue;
        };
        if let Some(said) = comment.strip_prefix("HELP ") {
            // It comes before the type, which determines the ending of the name.
            help = said.split_once(' ').map_or("", |(_name, help)| help);
        } else if let Some((name, kind)) = comment.strip_prefix("TYPE ").and_then(|said| said.split_once(' '))
        {
            let (ending, kind) = match kind {
                "counter" => ("_total", "counter"),
                "info" => ("_info", "gauge"),
                kind => ("", kind),
            };
            text.extend(["# HELP ", name, ending, " ", help, "\n"]);
            text.extend(["# TYPE ", name, ending, " ", kind, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::fmt::Error;

    use prometheus_client::collector::Collector;
    use prometheus_client::encoding::DescriptorEncoder;

    use super::*;
    use crate::metrics::{LatencyHistogram, build, counter, exposition, gauge, histogram};

    #[derive(Debug)]
    struct Few;

    impl Collector for Few {
        fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), Error> {
            let e = &mut encoder;
            build(e)?;
            counter(e, "requests", "Requests answered", 7)?;
            gauge(e, "connections", "Connections open", 3)?;
            histogram(e, "append_duration", "One append", &LatencyHistogram::default())
        }
    }

    #[test]
    fn the_classic_text_has_what_its_readers_know() {
        let text = Format::Classic.write(exposition(Box::new(Few)));
        let version = env!("CARGO_PKG_VERSION");
        let begin = format!(
            "# HELP ottla_build_info The `version` that runs, and the `commit` of a packaged program (otherwise `unknown`)\n\
             # TYPE ottla_build_info gauge\n\
             ottla_build_info{{version=\"{version}\",commit=\"unknown\"}} 1\n\
             # HELP ottla_requests_total Requests answered\n\
             # TYPE ottla_requests_total counter\n\
             ottla_requests_total 7\n\
             # HELP ottla_connections Connections open\n\
             # TYPE ottla_connections gauge\n\
             ottla_connections 3\n\
             # HELP ottla_append_duration_seconds One append\n\
             # TYPE ottla_append_duration_seconds histogram\n\
             ottla_append_duration_seconds_sum 0.0\n"
        );
        assert!(text.starts_with(&begin), "{text}");
        assert!(text.contains("# TYPE process_cpu_seconds_total counter\n"), "{text}");
        assert!(!text.contains("# UNIT") && !text.contains("# EOF"), "{text}");
    }

    #[test]
    fn open_metrics_are_for_those_who_ask_for_them() {
        // Prometheus sends this.
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.4";
        assert_eq!(Format::wanted([prometheus]), Format::OpenMetrics);
        assert_eq!(Format::wanted(["text/plain", "Application/OpenMetrics-Text"]), Format::OpenMetrics);
        assert_eq!(Format::wanted(["*/*"]), Format::Classic);
        assert_eq!(Format::wanted([]), Format::Classic);
        let text = exposition(Box::new(Few));
        assert!(text.ends_with("# EOF\n"), "{text}");
        assert_eq!(Format::OpenMetrics.write(text.clone()), text);
    }
}
