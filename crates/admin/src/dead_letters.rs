//! Reads the headers that say where a dead letter came from. Any producer can write them, so they are
//! untrusted input.

use ottla_client_sdk::ConsumerRecord;

/// The header that names the share group or consumer group in which a record failed.
pub const GROUP_HEADER: &str = "__dlq.errors.group";
/// The group setting that names the dead-letter topic of a share group. Its default is that group's own topic.
pub const TOPIC_SETTING: &str = "errors.deadletterqueue.topic.name";
/// Groups with this prefix store the progress of `ottla replay`. They are not expected to keep up with a topic.
pub const REPLAY_GROUP_PREFIX: &str = "ottla-replay-";

const SPRING_GROUP_HEADER: &str = "kafka_dlt-original-consumer-group";
/// When the next attempt of Spring's retry topics is due.
const RETRY_DUE_HEADER: &str = "retry_topic-backoff-timestamp";
/// Prefixes of the headers by which Spring's retry topics continue a series of attempts: its count and times, and its first
/// failure, which Spring does not overwrite.
const RETRY_STATE_PREFIXES: [&str; 4] =
    ["retry_topic-attempts", RETRY_DUE_HEADER, "retry_topic-original-timestamp", "kafka_original-"];

const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The software whose headers a dead letter has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Convention {
    /// Share groups (KIP-1191) and the client crate.
    Kafka,
    Connect,
    /// KIP-1034.
    Streams,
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
pub enum InvalidHeader {
    #[error("the header {prefix}{field} is not a valid {field}")]
    Malformed { prefix: &'static str, field: &'static str },
    #[error("Kafka Streams wrote it for a failure with no input record, such as in a punctuator")]
    NoInput,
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
    Names {
        convention: Convention::Streams,
        prefix: "__streams.errors.",
        group: None,
        message: "__streams.errors.message",
    },
    // DeadLetterPublishingRecoverer.
    Names {
        convention: Convention::Spring,
        prefix: "kafka_dlt-original-",
        group: Some(SPRING_GROUP_HEADER),
        message: "kafka_dlt-exception-message",
    },
    // Retry topics, which keep the location of the first failure.
    Names {
        convention: Convention::Spring,
        prefix: "kafka_original-",
        group: Some(SPRING_GROUP_HEADER),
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
    /// The topic, partition or offset is malformed, or the letter has no original record.
    pub fn of(record: &ConsumerRecord) -> Result<Option<DeadLetter>, InvalidHeader> {
        parse(&Vec::from_iter(record.headers()), record.value().is_none())
    }
}

/// The headers of a record, without those that would make it continue its old series of attempts when it is replayed.
pub fn headers_for_replay(record: &ConsumerRecord) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    let is_state =
        |name: &[u8]| RETRY_STATE_PREFIXES.iter().any(|prefix| name.starts_with(prefix.as_bytes()));
    // Retry topics share the name of this header with the recoverer, but do not overwrite it either.
    let stale_group =
        record.headers().any(|(name, _)| is_state(name)).then_some(SPRING_GROUP_HEADER.as_bytes());
    record.headers().filter(move |(name, _)| !is_state(name) && Some(*name) != stale_group)
}

/// The time before which Spring does not process a record of a retry topic. Each hop appends the header, as a Java `BigInteger`.
pub(crate) fn retry_due_ms<'a>(headers: impl Iterator<Item = Header<'a>>) -> Option<i64> {
    let (_, value) = headers.filter(|(name, _)| *name == RETRY_DUE_HEADER.as_bytes()).last()?;
    value.filter(|bytes| matches!(bytes, [..0x80, rest @ ..] if rest.len() < 8)).map(big_endian)
}

fn parse(headers: &[Header<'_>], lacks_payload: bool) -> Result<Option<DeadLetter>, InvalidHeader> {
    // Connect, Streams and Spring append a set of headers for each failure. In each set, the topic precedes the partition and offset.
    let latest = NAMES.iter().filter_map(|names| Some((last(headers, names.prefix, "topic")?, names)));
    let Some((index, names)) = latest.max_by_key(|(index, _)| *index) else { return Ok(None) };
    let is_repeated = last(&headers[..index], names.prefix, "topic").is_some();
    let headers = if is_repeated { &headers[index..] } else { headers };

    let value = |prefix: &str, field: &str| headers[last(headers, prefix, field)?].1;
    let text = |name: &str| value(name, "").map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let invalid = |field| InvalidHeader::Malformed { prefix: names.prefix, field };
    let number = |field: &'static str, width: usize| {
        let parsed = value(names.prefix, field).map(|bytes| {
            // Other programs write text under Spring's names. The binary numbers that look like digits are
            // above 800 million for partitions and 3 * 10^18 for offsets.
            let is_binary = names.convention == Convention::Spring && bytes.len() == width && bytes[0] < b' ';
            is_binary.then(|| big_endian(bytes)).or_else(|| decimal(bytes)).ok_or_else(|| invalid(field))
        });
        parsed.transpose()
    };
    if names.convention == Convention::Streams && value(names.prefix, "topic").is_none() {
        return Err(InvalidHeader::NoInput);
    }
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

fn big_endian(bytes: &[u8]) -> i64 {
    bytes.iter().fold(0, |number, byte| number << 8 | i64::from(*byte))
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
            Err(InvalidHeader::Malformed { field, .. }) => format!("invalid {field}"),
            Err(InvalidHeader::NoInput) => "no input".to_owned(),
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
    fn the_last_hop_says_when_a_retry_is_due() {
        let due_ms =
            |values: &[&[u8]]| retry_due_ms(values.iter().map(|it| (RETRY_DUE_HEADER.as_bytes(), Some(*it))));
        assert_eq!(due_ms(&[b"\x01", b"\x01\x9b\x79\x6d\xd9\xe8"]), Some(1_767_268_801_000));
        for value in [&b""[..], b"\xff\0", b"1767268801000"] {
            assert_eq!(due_ms(&[b"\x01", value]), None);
        }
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
