//! `ottla.create.topics`: topics that a broker creates at its start.

use ottla_cluster::config::keys::broker::OTTLA_CREATE_TOPICS;
use ottla_cluster::config::keys::topic;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig};

use super::{ConfigError, Reader};

/// Reads the topics. The controller judges their names and settings.
///
/// # Errors
/// The first format error.
pub fn read(r: &Reader<'_>) -> Result<Vec<CreatableTopic>, ConfigError> {
    let text = r.get(OTTLA_CREATE_TOPICS).unwrap_or_default();
    let mut topics: Vec<CreatableTopic> = Vec::new();
    for item in text.split(';').map(str::trim).filter(|item| !item.is_empty()) {
        let topic = topic(item).ok_or_else(|| {
            let advice =
                "write NAME:PARTITIONS:REPLICAS, optionally followed by :compact or ::KEY=VALUE KEY=VALUE";
            r.bad(OTTLA_CREATE_TOPICS.name, format!("{item} does not describe a topic"), advice)
        })?;
        // The controller refuses a name that a request has twice.
        if !topics.iter().any(|earlier| earlier.name == topic.name) {
            topics.push(topic);
        }
    }
    Ok(topics)
}

fn topic(item: &str) -> Option<CreatableTopic> {
    let mut fields = item.splitn(5, ':').map(str::trim);
    let name = fields.next().filter(|name| !name.is_empty())?;
    let mut count = || match fields.next() {
        None | Some("") => Some(-1),
        Some(count) => count.parse::<i32>().ok().filter(|count| *count > 0),
    };
    let (num_partitions, replication_factor) = (count()?, count()?.try_into().ok()?);
    let config = |(name, value): (&str, &str)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    let policy = fields.next().filter(|policy| !policy.is_empty());
    let mut configs: Vec<_> =
        policy.map(|policy| config((topic::CLEANUP_POLICY.name, policy))).into_iter().collect();
    // Spaces separate them, since values may have commas and colons. The controller refuses a key without a value.
    let settings = fields.next().unwrap_or_default().split_whitespace();
    configs.extend(settings.map(|setting| match setting.split_once('=') {
        Some(pair) => config(pair),
        None => CreatableTopicConfig { name: setting.into(), value: None, ..Default::default() },
    }));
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
    fn settings_follow_the_cleanup_policy() {
        let check = |item: &str, expected: &[(&str, Option<&str>)]| {
            let configs = topic(item).unwrap().configs;
            let pairs: Vec<_> = configs.iter().map(|it| (it.name.as_str(), it.value.as_deref())).collect();
            assert_eq!(pairs, expected);
        };
        check("a:1:1:compact, delete", &[("cleanup.policy", Some("compact, delete"))]);
        check("a:1:1:compact:x=-1", &[("cleanup.policy", Some("compact")), ("x", Some("-1"))]);
        check("a::::x=0:1,1:2  y= z", &[("x", Some("0:1,1:2")), ("y", Some("")), ("z", None)]);
    }

    #[test]
    fn counts_that_are_left_out_are_the_defaults_and_wrong_ones_are_refused() {
        let counts = |item| topic(item).map(|topic| (topic.num_partitions, topic.replication_factor));
        assert_eq!(["a", "a:4", "a: 4 :2:"].map(counts), [Some((-1, -1)), Some((4, -1)), Some((4, 2))]);
        assert_eq!([":1:1", "a:0:1", "a:1:40000", "a:1:1 b:1:1"].map(counts), [None; 4]);
    }
}
