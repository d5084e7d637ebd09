//! The finding that a topic has replicas on a saturated disk.

use crate::disks::{DiskActivity, Source};
use crate::why::{Cause, Finding};

/// `disks` are those with replicas of the topic. The finding is a hint unless producers are the main cause,
/// since reading a backlog and background work saturate any disk for a while.
pub(super) fn finding(topic: &str, disks: &[DiskActivity]) -> Option<Finding> {
    let source = disks.iter().filter_map(DiskActivity::saturated_by).min()?;
    let (cause, remedy) = match source {
        Source::Producers => (
            "producers",
            "Provision more bandwidth or IOPS, or add disks or brokers. Compression and larger batches (`batch.size`, `linger.ms`) reduce the I/O. `ottla top` shows which topics and clients write most.",
        ),
        Source::Consumers => (
            "consumers that read old records",
            "This ends when the consumers have caught up. `ottla top` shows which clients read most, and `ottla quota set` can limit them.",
        ),
        Source::Background => (
            "background work",
            "If clients are too slow, throttle that work, or provision more bandwidth or IOPS.",
        ),
    };
    let text = format!("Topic {topic} has replicas on a disk that is saturated, mainly by {cause}.");
    let lines = disks.iter().filter(|disk| disk.saturated_by().is_some()).map(ToString::to_string).collect();
    let finding = Finding::new(Cause::DiskSaturated, text, lines, remedy.to_owned());
    Some(finding.about(topic).hint_if(source != Source::Producers))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::explain_broker::{ExplainedDisk, ExplainedIoClass};

    use super::*;

    /// The rates are in MiB/s.
    fn disk(saturated: bool, rates: &[(&str, i64)]) -> DiskActivity {
        let classes = rates.iter().map(|&(name, rate)| ExplainedIoClass {
            name: name.into(),
            bytes_per_second: rate << 20,
            ..Default::default()
        });
        let paths = vec!["/a".into(), "/b".into()];
        DiskActivity::of(
            2,
            &ExplainedDisk { paths, saturated, classes: classes.collect(), ..Default::default() },
        )
    }

    #[test]
    fn only_a_disk_that_limits_clients_is_reported() {
        let is_hint = |disk| finding("t", &[disk]).map(|it| it.is_hint);
        assert_eq!(is_hint(disk(false, &[("writes", 500)])), None);
        assert_eq!(is_hint(disk(true, &[])), None);
        assert_eq!(is_hint(disk(true, &[("compaction", 110), ("small_writes", 10)])), None);
        assert_eq!(is_hint(disk(true, &[("move", 70), ("writes", 50)])), Some(true));
        assert_eq!(is_hint(disk(true, &[("reads", 110), ("small_writes", 10)])), Some(true));
        assert_eq!(is_hint(disk(true, &[("reads", 50), ("writes", 35), ("write_back", 35)])), Some(false));
    }

    #[test]
    fn the_evidence_lists_the_largest_class_first() {
        let saturated = disk(true, &[("future", 100), ("scrub", 0), ("writes", 300)]);
        assert_eq!(
            finding("t", &[disk(false, &[("reads", 1)]), saturated]).unwrap().evidence,
            [
                "the disk of /a and /b on broker 2 transfers 400 MiB/s (bulk writes 300 MiB/s, future 100 MiB/s)"
            ]
        );
    }
}
