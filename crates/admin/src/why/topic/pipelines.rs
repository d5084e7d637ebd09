//! The hint that producers of a relayed topic may be limited by their five requests in flight.

use ottla_client_sdk::TopicWriter;

use crate::refusals::origin;
use crate::why::{Cause, Finding};

const NAMED_MAX: usize = 10;

pub(super) fn finding(topic: &str, writers: &[TopicWriter]) -> Option<Finding> {
    let limited = writers.iter().filter(|writer| writer.is_limited_by_requests_in_flight).take(NAMED_MAX);
    let lines: Vec<String> = limited
        .map(|it| {
            format!("{} ({}) keeps five requests in flight", it.client_id, origin(&it.host, Some(&it.user)))
        })
        .collect();
    let text = format!(
        "Producers of topic {topic} may be limited by their five requests in flight. The topic is relayed, so each request waits for the \
         bucket, and further records wait in the producer."
    );
    let remedy = "If they fall behind, send larger requests. In Java, raise `batch.size`, `max.request.size` and `linger.ms`. librdkafka sends one partition \
                  per request: raise `linger.ms`, `batch.size` and `batch.num.messages`, or use fewer partitions or more producers. A \
                  lower `ottla.relay.linger.ms` on the brokers also helps, but costs more requests.";
    // A producer that keeps up looks the same, if it sends a request for each partition.
    (!lines.is_empty())
        .then(|| Finding::new(Cause::InFlightLimit, text, lines, remedy.to_owned()).about(topic).hint())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_limited_producers_are_named_and_only_in_a_hint() {
        let mut writers = [TopicWriter::default(), TopicWriter::default()];
        assert!(finding("t", &writers).is_none());
        (writers[1].client_id, writers[1].is_limited_by_requests_in_flight) = ("shop".to_owned(), true);
        let Finding { evidence, is_hint, .. } = finding("t", &writers).unwrap();
        assert!(is_hint);
        assert!(matches!(&evidence[..], [line] if line.starts_with("shop")), "{evidence:?}");
    }
}
