//! `ottla.create.topics`: topics that a broker creates at its start.

use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig};

use super::{ConfigError, Reader};

const KEY: &str = "ottla.create.topics";

/// Reads the topics. The controller judges their names and policies.
///
/// # Errors
/// The first format error.
pub(crate) fn read(r: &Reader<'_>) -> Result<Vec<CreatableTopic>, ConfigError> {
    let text = r.text(KEY).unwrap_or_default();
    let mut topics: Vec<CreatableTopic> = Vec::new();
    for item in text.split(';').map(str::trim).filter(|item| !item.is_empty()) {
        let topic = topic(item).ok_or_else(|| {
            let advice = "write NAME:PARTITIONS:REPLICAS, optionally followed by :compact";
            r.bad(KEY, format!("{item} does not describe a topic"), advice)
        })?;
        // The controller refuses a name that a request has twice.
        if !topics.iter().any(|earlier| earlier.name == topic.name) {
            topics.push(topic);
        }
    }
    Ok(topics)
}

fn topic(item: &str) -> Option<CreatableTopic> {
    let mut fields = item.splitn(4, ':').map(str::trim);
    let name = fields.next().filter(|name| !name.is_empty())?;
    let mut count = || match fields.next() {
        None | Some("") => Some(-1),
        Some(count) => count.parse::<i32>().ok().filter(|count| *count > 0),
    };
    let (num_partitions, replication_factor) = (count()?, count()?.try_into().ok()?);
    let policy = fields.next().filter(|policy| !policy.is_empty()).map(|policy| CreatableTopicConfig {
        name: "cleanup.policy".into(),
        value: Some(policy.into()),
        ..Default::default()
    });
    let configs = policy.into_iter().collect();
    Some(CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor,
        configs,
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_that_are_left_out_are_the_defaults_and_wrong_ones_are_refused() {
        let counts = |item| topic(item).map(|topic| (topic.num_partitions, topic.replication_factor));
        assert_eq!(["a", "a:4", "a: 4 :2:"].map(counts), [Some((-1, -1)), Some((4, -1)), Some((4, 2))]);
        assert_eq!([":1:1", "a:0:1", "a:1:40000", "a:1:1 b:1:1"].map(counts), [None; 4]);
    }
}
