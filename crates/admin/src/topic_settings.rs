//! Reads the settings of many topics, and compares values that are spelled differently.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::{self, CollectMap as _};
use ottla_client_sdk::{Client, Error, ErrorCode};
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, DescribeConfigsResult,
};

const DESCRIBE_CONFIGS_VERSIONS: (i16, i16) = (1, 4);
/// The type of a resource, and the source of a value, on the wire.
const TOPIC_RESOURCE: i8 = 2;
const TOPIC_SOURCE: i8 = 1;
const TOPICS_PER_REQUEST: usize = 200;

/// A topic's settings, as one response has them.
pub struct Described<'a>(&'a DescribeConfigsResult);

impl<'a> Described<'a> {
    /// Each key that has a value, with that value and whether it is set on the topic itself.
    pub fn settings(&self) -> impl Iterator<Item = (&'a str, &'a str, bool)> + use<'a> {
        let configs = self.0.configs.iter();
        configs
            .filter_map(|it| Some((it.name.as_str(), it.value.as_deref()?, it.config_source == TOPIC_SOURCE)))
    }
}

/// The settings of one topic; `None` if it does not exist.
pub type Outcome<'a> = Result<Option<Described<'a>>, Error>;

/// Calls `visit` for each of these topics, in their order.
///
/// # Errors
/// Errors that keep brokers from answering.
pub fn describe<'a>(
    client: &'a Client,
    names: &'a [&'a str],
    visit: &'a mut (dyn FnMut(&str, Outcome<'_>) + Send),
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let resource = |name: &&str| DescribeConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: (*name).into(),
                configuration_keys: None,
                ..DescribeConfigsResource::default()
            };
            let request = DescribeConfigsRequest {
                resources: names.iter().map(resource).collect(),
                ..Default::default()
            };
            let judge = |response: &DescribeConfigsResponse| {
                let mut errors = response.results.iter().filter_map(|result| outcome(result).err());
                errors.find(Error::is_retriable).map_or(Ok(()), Err)
            };
            let response =
                internals::ask_controller(client, &request, DESCRIBE_CONFIGS_VERSIONS, judge).await?;
            // Kafka responds in another order.
            let results: BTreeMap<_, _> =
                response.results.iter().map(|it| (it.resource_name.as_str(), it)).collect_map();
            for name in names {
                let missing = || Error::Topic {
                    topic: (*name).to_owned(),
                    code: ErrorCode::UnknownServerError,
                    message: None,
                };
                visit(name, results.get(name).ok_or_else(missing).and_then(|result| outcome(result)));
            }
        }
        Ok(())
    })
}

fn outcome(result: &DescribeConfigsResult) -> Outcome<'_> {
    if result.error_code == ErrorCode::UnknownTopicOrPartition.code() {
        return Ok(None);
    }
    internals::check(result.error_code, |code| Error::Topic {
        topic: result.resource_name.to_string(),
        code,
        message: result.error_message.as_ref().map(ToString::to_string),
    })?;
    Ok(Some(Described(result)))
}

/// Whether brokers read two values alike. They differ in how they describe booleans, numbers and lists.
pub fn is_same(one: &str, other: &str) -> bool {
    let (one, other) = (one.trim(), other.trim());
    let is_boolean = ["true", "false"].iter().any(|word| one.eq_ignore_ascii_case(word));
    if one == other || is_boolean && one.eq_ignore_ascii_case(other) {
        return true;
    }
    // Large integers that differ may be the same floating-point number.
    if let (Ok(one), Ok(other)) = (one.parse::<i64>(), other.parse::<i64>()) {
        return one == other;
    }
    if let (Ok(one), Ok(other)) = (one.parse::<f64>(), other.parse::<f64>()) {
        return one == other;
    }
    let [one, other] = [one, other].map(|list| BTreeSet::from_iter(list.split(',').map(str::trim)));
    one == other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_value_are_the_same() {
        for (one, other) in [
            ("TRUE", "true"),
            ("0.50", ".5"),
            ("1", "1.0"),
            ("+05", " 5"),
            ("delete, compact", "compact,delete"),
        ] {
            assert!(is_same(one, other) && is_same(other, one), "{one}");
        }
        for (one, other) in [
            ("9223372036854775807", "9223372036854775806"),
            ("compact", "compact,delete"),
            ("", "0"),
            ("a", "A"),
        ] {
            assert!(!is_same(one, other), "{one}");
        }
    }
}
