//! Which partition of an internal topic has a group or a transactional id. These mappings can never be changed.

/// Kafka's partition of a group or a transactional id, out of `count`: the absolute value of its hash decides, or 0 for the smallest integer, which has none.
#[must_use]
pub fn partition_of(id: &str, count: usize) -> i32 {
    hash(id).checked_abs().unwrap_or(0) % divisor(count)
}

/// The partition of a group in a topic that was created below feature level 3: the hash without its sign bit decides.
#[must_use]
pub fn older_partition_of(group_id: &str, count: usize) -> i32 {
    (hash(group_id) & i32::MAX) % divisor(count)
}

/// Java's `String.hashCode`, over UTF-16 units.
fn hash(text: &str) -> i32 {
    let add = |hash: i32, unit: i32| hash.wrapping_mul(31).wrapping_add(unit);
    if text.is_ascii() {
        return text.as_bytes().iter().fold(0, |hash, byte| add(hash, i32::from(*byte)));
    }
    text.encode_utf16().fold(0, |hash, unit| add(hash, i32::from(unit)))
}

fn divisor(count: usize) -> i32 {
    i32::try_from(count.max(1)).expect("a topic has fewer than 2^31 partitions")
}

#[cfg(test)]
mod tests {
    use super::{older_partition_of, partition_of};

    #[test]
    fn groups_live_where_kafka_puts_them() {
        // The hashes are Java's: "" 0, "a" 97, "polygenelubricants" Integer.MIN_VALUE, "\u{1f600}" 1772899.
        for (group_id, of_50) in [("", 0), ("a", 47), ("polygenelubricants", 0), ("\u{1f600}", 49)] {
            assert_eq!(partition_of(group_id, 50), of_50, "{group_id}");
        }
        assert_eq!(partition_of("a", 1), 0);
        // Negative hashes: the partition in Kafka, and the one in an older topic.
        for (group_id, of_50, older) in [("my-group", 12, 36), ("orders", 31, 17), ("group1", 40, 8)] {
            let places = (partition_of(group_id, 50), older_partition_of(group_id, 50));
            assert_eq!(places, (of_50, older), "{group_id}");
        }
    }
}
