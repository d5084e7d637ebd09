//! Reads the headers that say where a dead letter came from. Any producer can write them, so they are
//! untrusted input.

use ottla_client_sdk::ConsumerRecord;

/// The header that names the share group or consumer group in which a record failed.
pub const GROUP_HEADER: &str = "__dlq.errors.group";
/// Groups with this prefix store the progress of `ottla replay`. They are not expected to keep up with a topic.
pub const REPLAY_GROUP_PREFIX: &str = "ottla-replay-";

const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The software whose headers a dead letter has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Convention {
    /// Share groups (KIP-1191) and the client crate.
    Kafka,
    Connect,
    Spring,
}

/// The latest failure that the headers of a record describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub convention: Convention,
    /// A legal topic name.
    pub topic: String,
    pub partition: Option<i32>,
    pub offset: Option<i64>,
    /// The group or the connector.
    pub group: Option<String>,
    pub delivery_count: Option<i64>,
    pub message: Option<String>,
    /// The letter has no value. Only the original record shows whether it was a tombstone or was not copied.
    pub lacks_payload: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the header {prefix}{field} is not a valid {field}")]
pub struct InvalidHeader {
    prefix: &'static str,
    field: &'static str,
}

struct Names {
    convention: Convention,
    /// Precedes `topic`, `partition` and `offset`.
    prefix: &'static str,
    group: Option<&'static str>,
    message: &'static str,
}

const NAMES: &[Names] = &[
    Names {
        convention: Convention::Kafka,
        prefix: "__dlq.errors.",
        group: Some(GROUP_HEADER),
        message: "__dlq.errors.message",
    },
    Names {
        convention: Convention::Connect,
        prefix: "__connect.errors.",
        group: Some("__connect.errors.connector.name"),
        message: "__connect.errors.exception.message",
    },
    // DeadLetterPublishingRecoverer.
    Names {
        convention: Convention::Spring,
        prefix: "kafka_dlt-original-",
        group: Some("kafka_dlt-original-consumer-group"),
        message: "kafka_dlt-exception-message",
    },
    // Retry topics, which keep the location of the first failure.
    Names {
        convention: Convention::Spring,
        prefix: "kafka_original-",
        group: Some("kafka_dlt-original-consumer-group"),
        message: "kafka_exception-message",
    },
    // Spring Cloud Stream.
    Names {
        convention: Convention::Spring,
        prefix: "x-original-",
        group: None,
        message: "x-exception-message",
    },
];

type Header<'a> = (&'a [u8], Option<&'a [u8]>);

impl DeadLetter {
    /// Returns `None` if no header names an original topic.
    ///
    /// # Errors
    /// The topic, partition or offset is malformed.
    pub fn of(record: &ConsumerRecord) -> Result<Option<DeadLetter>, InvalidHeader> {
        parse(&Vec::from_iter(record.headers()), record.value().is_none())
    }
}

fn parse(headers: &[Header<'_>], lacks_payload: bool) -> Result<Option<DeadLetter>, InvalidHeader> {
    // Connect and Spring append a set of headers for each failure, and each set begins with the topic.
    let latest = NAMES.iter().filter_map(|names| Some((last(headers, names.prefix, "topic")?, names)));
    let Some((index, names)) = latest.max_by_key(|(index, _)| *index) else { return Ok(None) };
    let is_repeated = last(&headers[..index], names.prefix, "topic").is_some();
    let headers = if is_repeated { &headers[index..] } else { headers };

    let value = |prefix: &str, field: &str| headers[last(headers, prefix, field)?].1;
    let text = |name: &str| value(name, "").map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let invalid = |field| InvalidHeader { prefix: names.prefix, field };
    let number = |field: &'static str, width: usize| {
        let parsed = value(names.prefix, field).map(|bytes| {
            // Other programs write text under Spring's names. The binary numbers that look like digits are
            // above 800 million for partitions and 3 * 10^18 for offsets.
            let is_binary = names.convention == Convention::Spring && bytes.len() == width && bytes[0] < b' ';
            let binary = || bytes.iter().fold(0, |number, byte| number << 8 | i64::from(*byte));
            is_binary.then(binary).or_else(|| decimal(bytes)).ok_or_else(|| invalid(field))
        });
        parsed.transpose()
    };
    let topic =
        value(names.prefix, "topic").filter(|name| is_topic_name(name)).ok_or_else(|| invalid("topic"))?;
    let partition = number("partition", 4)?.map(i32::try_from).transpose();
    Ok(Some(DeadLetter {
        convention: names.convention,
        topic: String::from_utf8_lossy(topic).into_owned(),
        partition: partition.map_err(|_| invalid("partition"))?,
        offset: number("offset", 8)?,
        group: names.group.and_then(text),
        delivery_count: value(names.prefix, "delivery.count").and_then(decimal),
        message: text(names.message),
        lacks_payload,
    }))
}

fn last(headers: &[Header<'_>], prefix: &str, field: &str) -> Option<usize> {
    headers.iter().rposition(|(name, _)| name.strip_prefix(prefix.as_bytes()) == Some(field.as_bytes()))
}

fn decimal(bytes: &[u8]) -> Option<i64> {
    crate::times::unsigned(std::str::from_utf8(bytes).ok()?)
}

fn is_topic_name(name: &[u8]) -> bool {
    name.len() <= TOPIC_NAME_BYTES_MAX
        && !matches!(name, b"" | b"." | b"..")
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each set is a prefix and the headers that have it.
    fn check(sets: &[(&str, &str)], expected: &str) {
        let owned: Vec<String> = sets
            .iter()
            .flat_map(|(prefix, fields)| fields.split(' ').map(move |it| format!("{prefix}{it}")))
            .collect();
        let pairs = owned.iter().map(|header| header.split_once('=').unwrap());
        let headers: Vec<_> = pairs.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))).collect();
        let found = match parse(&headers, false) {
            Ok(Some(it)) => {
                format!("{} {} {}", it.topic, it.partition.unwrap_or(-1), it.offset.unwrap_or(-1))
            }
            Ok(None) => "none".to_owned(),
            Err(error) => format!("invalid {}", error.field),
        };
        assert_eq!(found, expected, "{sets:?}");
    }

    #[test]
    fn numbers_are_text_or_big_endian() {
        for prefix in ["__dlq.errors.", "__connect.errors.", "x-original-"] {
            check(&[(prefix, "offset=12345678 topic=t partition=1234")], "t 1234 12345678");
        }
        for prefix in ["kafka_dlt-original-", "kafka_original-", "x-original-"] {
            check(&[(prefix, "topic=t partition=\0\0\0\x31 offset=\0\0\0\x01\0\0\0\x02")], "t 49 4294967298");
        }
        check(&[("", "topic=t")], "none");
    }

    #[test]
    fn repeated_failures_are_not_mixed() {
        let first = ("__connect.errors.", "topic=a partition=1 offset=2");
        check(&[first, (first.0, "topic=b partition=3 offset=4")], "b 3 4");
        check(&[first, (first.0, "topic=b")], "b -1 -1");
        check(&[first, ("__dlq.errors.", "topic=c partition=5")], "c 5 -1");
        check(&[("__dlq.errors.", "topic=c"), first], "a 1 2");
    }

    #[test]
    fn malformed_headers_are_errors() {
        for topic in ["topic=", "topic=..", "topic=a\x1b[2J"] {
            check(&[("__dlq.errors.", topic)], "invalid topic");
        }
        for partition in ["", "-100", "4294967296", "\0\0\x01", "null"] {
            check(&[("x-original-", &format!("topic=t partition={partition}"))], "invalid partition");
        }
    }
}
