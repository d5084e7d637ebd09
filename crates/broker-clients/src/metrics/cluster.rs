//! Metrics about the cluster and this broker's part in it, computed from the metadata at a scrape.

use std::fmt::Error;

use ottla_cluster::image::{
    Degradation, MetadataDelta, MetadataImage, MinInsync, PartitionImage, TopicImage,
};
use ottla_process::metrics::{NodeLinks, counter, gauge};
use ottla_protocol::copies::{Problem, ProblemKind};
use ottla_protocol::ids::BrokerId;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::{Counter, Metrics, look};

/// The cluster as this broker knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// Index of the last metadata entry that this broker has applied.
    pub metadata_index: u64,
    /// Brokers that are registered.
    pub brokers: u64,
    /// Registered brokers that may not serve.
    pub brokers_fenced: u64,
    /// Registered brokers that get no new replicas.
    pub brokers_cordoned: u64,
    /// The brokers that are degraded for being slow or having a broken link.
    pub degraded: Vec<(BrokerId, Degradation)>,
    /// Partitions of all topics.
    pub partitions: u64,
    /// Partitions of all topics without a leader.
    pub leaderless: u64,
    /// Partitions that this broker leads.
    pub led: u64,
    /// Led partitions whose ISR lacks a replica.
    pub under_replicated: u64,
    /// Led partitions whose ISR is smaller than `min.insync.replicas`: they refuse acks=all.
    pub under_min_isr: u64,
    /// Led partitions whose ISR has exactly `min.insync.replicas` members: they refuse acks=all if another one is lost.
    pub at_min_isr: u64,
    /// Led partitions whose records have been waiting for a commit for seconds. Not set by [`Self::of`].
    pub stalled: u64,
    /// The nodes that this broker cannot reach. Not set by [`Self::of`].
    pub links: NodeLinks,
    /// Whether the clock guard keeps records from expiring. Not set by [`Self::of`].
    pub is_retention_paused: bool,
    /// How far the system clock is from a time that contradicts it. Not set by [`Self::of`].
    pub clock_skew_seconds: u64,
    /// Led partitions whose preferred leader is another broker.
    pub not_preferred: u64,
    /// Led partitions whose replicas are being changed.
    pub reassigning: u64,
    /// Topics that are being copied into, or are sealed.
    pub closed: u64,
    /// Closed topics for which no mirror has completed a round.
    pub closed_without_round: u64,
    /// Closed topics that may lack tombstones.
    pub lacking_tombstones: u64,
    /// Topics that differ from their source, other than those that it has deleted.
    pub problem_topics: u64,
    /// Groups whose offsets differ from those on the source.
    pub differing_groups: u64,
    /// The age of the oldest round of a closed topic.
    pub round_age_seconds: u64,
}

impl ClusterView {
    /// The view of broker `me`. `min_isr` gives a topic's `min.insync.replicas`.
    pub fn of(
        image: &MetadataImage,
        me: BrokerId,
        now_ms: i64,
        min_isr: impl Fn(&TopicImage) -> MinInsync,
    ) -> Self {
        let mut view = Self { metadata_index: u64::try_from(image.index()).unwrap_or(0), ..Self::default() };
        for broker in image.brokers() {
            view.brokers += 1;
            view.brokers_fenced += u64::from(broker.fenced);
            view.brokers_cordoned += u64::from(image.is_cordoned(broker.id));
            view.degraded.extend(broker.condition.degradation.map(|it| (broker.id, it)));
        }
        for topic in image.topics() {
            if topic.is_closed() {
                view.count_closed(topic, now_ms);
            }
            let mut min = None;
            for (_, partition) in topic.partitions() {
                view.partitions += 1;
                view.leaderless += u64::from(partition.leader.0 < 0);
                if partition.leader != me {
                    continue;
                }
                let factor = partition.replication_factor();
                let min = partition.min_isr(min.get_or_insert_with(|| min_isr(topic)).of(partition));
                let isr = partition.isr.len();
                view.led += 1;
                view.under_replicated += u64::from(partition.is_under_replicated());
                view.under_min_isr += u64::from(isr < min || !partition.eligible.is_empty());
                view.at_min_isr += u64::from(isr == min && factor > min);
                view.not_preferred += u64::from(partition.replicas.first() != Some(&me));
                let moving = !partition.adding.is_empty() || !partition.removing.is_empty();
                view.reassigning += u64::from(moving);
            }
        }
        if view.closed > 0 {
            view.count_problems(image.copy_problems(now_ms));
        }
        view
    }

    /// `problems` are ordered by topic.
    fn count_problems(&mut self, mut problems: Vec<Problem>) {
        self.differing_groups = problems.iter().filter(|it| it.kind == ProblemKind::Group).count() as u64;
        problems.retain(|it| it.kind.raises_alert());
        self.problem_topics = problems.chunk_by(|a, b| a.topic == b.topic).count() as u64;
    }

    fn count_closed(&mut self, topic: &TopicImage, now_ms: i64) {
        let round = topic.current_round();
        self.closed += 1;
        if topic.is_copy_of_deleted() {
            return;
        }
        self.lacking_tombstones += u64::from(round.is_some_and(|round| round.may_lack_tombstones));
        match round.and_then(|round| round.time_ms) {
            Some(time_ms) => {
                let age_seconds = u64::try_from((now_ms - time_ms) / 1000).unwrap_or(0);
                self.round_age_seconds = self.round_age_seconds.max(age_seconds);
            }
            None => self.closed_without_round += 1,
        }
    }
}

/// Number of replicas of broker `me` that lack records which they could have and others may rely on. Replicas that are being added or
/// removed do not count, nor do those of partitions without a leader.
pub fn replicas_behind(image: &MetadataImage, me: BrokerId) -> usize {
    let partitions = image.topics().flat_map(|topic| topic.partitions());
    let is_behind = |partition: &PartitionImage| {
        let is_moving = partition.adding.contains(&me) || partition.removing.contains(&me);
        partition.replicas.contains(&me)
            && !partition.isr.contains(&me)
            && partition.leader.0 >= 0
            && !is_moving
    };
    partitions.filter(|(_, partition)| is_behind(partition)).count()
}

/// Changes of the partitions that this broker leads, according to the metadata.
#[derive(Debug, Default)]
pub struct ReplicationMetrics {
    /// Replicas that left the ISR of a partition that this broker led before and after.
    pub isr_shrinks: Counter,
    /// Replicas that joined the ISR of a partition that this broker led before and after.
    pub isr_expands: Counter,
    /// Bytes of records sent to followers.
    pub replicated_bytes: Counter,
    /// Bytes of records that counted against this broker's throttle as a leader.
    pub leader_throttled_bytes: Counter,
    /// Bytes of records that counted against its throttle as a follower.
    pub follower_throttled_bytes: Counter,
    /// Times that this broker became the leader of a partition, also if it led the partition before.
    pub leaderships: Counter,
    /// Uncommitted records that the successor lacked when this broker had to hand a partition over.
    pub handover_lost_records: Counter,
}

impl ReplicationMetrics {
    /// Counts the changes in `delta`, between the two images, that concern broker `me`.
    pub fn count(&self, before: &MetadataImage, after: &MetadataImage, delta: &MetadataDelta, me: BrokerId) {
        for (topic, index) in &delta.partitions_changed {
            let Some(now) = after.partition(*topic, *index).filter(|now| now.leader == me) else { continue };
            let led = before.partition(*topic, *index).filter(|old| old.leader == me);
            if led.is_none_or(|old| old.leader_epoch != now.leader_epoch) {
                self.leaderships.add(1);
            }
            if let Some(old) = led {
                // A replica that was moved away has not fallen behind.
                let is_gone = |id: &&BrokerId| !now.isr.contains(id) && now.replicas.contains(id);
                let gone = old.isr.iter().filter(is_gone).count();
                let new = now.isr.iter().filter(|id| !old.isr.contains(id)).count();
                self.isr_shrinks.add(gone as u64);
                self.isr_expands.add(new as u64);
            }
        }
    }
}

pub(super) fn encode(e: &mut DescriptorEncoder, metrics: &Metrics) -> Result<(), Error> {
    // Omitted before this broker has joined the cluster: zeros would suggest that all is well.
    if let Some(now) = look(&metrics.cluster) {
        encode_view(e, &now)?;
    }
    let m = &metrics.replication;
    counter(e, "isr_shrinks", "Followers that left the ISR of a led partition", m.isr_shrinks.get())?;
    counter(e, "isr_expands", "Followers that came into the ISR of a led partition", m.isr_expands.get())?;
    counter(e, "replicated_bytes", "Bytes of records sent to followers", m.replicated_bytes.get())?;
    let help = "Bytes of records sent to followers that count against `leader.replication.throttled.rate`";
    counter(e, "leader_throttled_bytes", help, m.leader_throttled_bytes.get())?;
    let help =
        "Bytes of records fetched from leaders that count against `follower.replication.throttled.rate`";
    counter(e, "follower_throttled_bytes", help, m.follower_throttled_bytes.get())?;
    let help = "Records that were lost because this leader had to hand over to a replica that could not fetch them; none of them was acknowledged with `acks=all`";
    counter(e, "handover_lost_records", help, m.handover_lost_records.get())?;
    counter(e, "leaderships", "Times that this broker became a partition's leader", m.leaderships.get())
}

fn encode_view(e: &mut DescriptorEncoder, now: &ClusterView) -> Result<(), Error> {
    for (name, help, value) in [
        ("metadata_index", "Last metadata entry that this broker has applied", now.metadata_index),
        ("cluster_brokers", "Brokers that are registered", now.brokers),
        (
            "cluster_brokers_fenced",
            "Registered brokers that may not serve: they are starting, or their heartbeats are missing",
            now.brokers_fenced,
        ),
        ("cluster_brokers_cordoned", "Registered brokers that are cordoned", now.brokers_cordoned),
        (
            "cluster_brokers_degraded",
            "Brokers that are degraded for being slow or having a broken link",
            now.degraded.len() as u64,
        ),
        ("cluster_partitions", "Partitions of all topics", now.partitions),
        ("cluster_partitions_leaderless", "Partitions of all topics without a leader", now.leaderless),
        (
            "cluster_standby_topics",
            "Topics that a mirror, migration, restore or failback has made read-only",
            now.closed,
        ),
        (
            "cluster_standby_topics_incomplete",
            "Read-only topics for which no mirror has completed a round",
            now.closed_without_round,
        ),
        (
            "cluster_standby_topics_lacking_tombstones",
            "Mirrored topics in which keys may live on that the source has deleted",
            now.lacking_tombstones,
        ),
        (
            "cluster_standby_topics_with_problems",
            "Topics that differ from their source or are not being mirrored, except those that the source has deleted; problems of the whole standby count as one topic",
            now.problem_topics,
        ),
        (
            "cluster_standby_groups_differing",
            "Groups whose offsets differ from those on the source",
            now.differing_groups,
        ),
        (
            "cluster_standby_age_seconds",
            "Age of the oldest complete round among the mirrored topics; 0 if there is none",
            now.round_age_seconds,
        ),
        ("partitions_led", "Partitions that this broker leads", now.led),
        ("partitions_under_replicated", "Led partitions with a replica out of sync", now.under_replicated),
        (
            "partitions_under_min_isr",
            "Led partitions that refuse acks=all because too few replicas are in sync",
            now.under_min_isr,
        ),
        (
            "partitions_at_min_isr",
            "Led partitions that will refuse acks=all if one more replica is lost",
            now.at_min_isr,
        ),
        (
            "partitions_not_preferred",
            "Led partitions whose preferred leader is another broker",
            now.not_preferred,
        ),
        (
            "partitions_stalled",
            "Led partitions that accept writes and have uncommitted records, but have committed nothing for five seconds",
            now.stalled,
        ),
        ("partitions_reassigning", "Led partitions whose replicas are being moved", now.reassigning),
        (
            "clock_retention_paused",
            "1 while this broker deletes no records by time, because its system clock is wrong or unconfirmed",
            u64::from(now.is_retention_paused),
        ),
        (
            "clock_skew_seconds",
            "How far the system clock is from that of other brokers, or has jumped; 0 up to five minutes",
            now.clock_skew_seconds,
        ),
    ] {
        gauge(e, name, help, value)?;
    }
    now.links.encode(e)?;
    encode_degraded(e, &now.degraded)
}

fn encode_degraded(e: &mut DescriptorEncoder, degraded: &[(BrokerId, Degradation)]) -> Result<(), Error> {
    let mut encode = |name: &str, help: &str, seconds: fn(&Degradation) -> Option<f64>| {
        let mut family = e.encode_descriptor(name, help, None, MetricType::Gauge)?;
        degraded.iter().try_for_each(|(id, it)| {
            let (id, Some(seconds)) = (id.to_string(), seconds(it)) else { return Ok(()) };
            family
                .encode_family(&[("broker", id.as_str()), ("cause", it.cause.name())])?
                .encode_gauge(&seconds)
        })
    };
    let help =
        "When a broker was degraded, as Unix time, by `broker` and `cause` (`syncs`, `responses` or `link`)";
    encode("cluster_degraded_since_seconds", help, |it| Some(it.since_ms as f64 / 1e3))?;
    let help = "Median latency of a slow broker when it was degraded, by `broker` and `cause`";
    encode("cluster_degraded_latency_seconds", help, |it| {
        Some(f64::from(it.cause.slowness()?.latency_us) / 1e6)
    })?;
    let help = "Highest median latency of its peers at that time, by `broker` and `cause`";
    encode("cluster_degraded_peer_latency_seconds", help, |it| {
        Some(f64::from(it.cause.slowness()?.peer_latency_us) / 1e6)
    })
}

#[cfg(test)]
mod tests {
    use ottla_cluster::image::MetadataRecord;
    use ottla_protocol::generated::records::metadata::TopicRound;
    use ottla_protocol::generated::records::{
        CopyRoundRecord, PartitionChangeRecord, PartitionRecord, TopicCopyRecord, TopicRecord,
    };
    use ottla_protocol::ids::Uuid;

    use super::*;

    const TOPIC: Uuid = Uuid([7; 16]);

    /// The image after the creation of a partition with three replicas, which broker 1 leads.
    fn made() -> MetadataImage {
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..TopicRecord::default() };
        let partition = PartitionRecord {
            topic_id: TOPIC,
            partition_id: 0,
            replicas: vec![1, 2, 3],
            isr: vec![1, 2, 3],
            leader: 1,
            directories: vec![Uuid([1; 16]); 3],
            ..PartitionRecord::default()
        };
        let mut image = MetadataImage::default();
        for record in [MetadataRecord::from(topic), MetadataRecord::from(partition)] {
            image.apply(&record, &mut MetadataDelta::default()).unwrap();
        }
        image
    }

    #[test]
    fn changes_of_led_partitions_are_counted() {
        let mut image = made();
        let metrics = ReplicationMetrics::default();
        let (one, two) = (BrokerId(1), BrokerId(2));
        metrics.count(&MetadataImage::default(), &image, &MetadataDelta::everything(&image), one);
        let mut change = |isr: &[i32], leader: Option<i32>| {
            let before = image.clone();
            let record = PartitionChangeRecord {
                topic_id: TOPIC,
                partition_id: 0,
                isr: Some(isr.to_vec()),
                leader: leader.unwrap_or(-2),
                ..PartitionChangeRecord::default()
            };
            let mut delta = MetadataDelta::default();
            image.apply(&MetadataRecord::from(record), &mut delta).unwrap();
            metrics.count(&before, &image, &delta, one);
        };
        change(&[1], None);
        change(&[1, 3], None);
        change(&[3], Some(3));
        let counted = [&metrics.leaderships, &metrics.isr_shrinks, &metrics.isr_expands].map(Counter::get);
        assert_eq!(counted, [1, 2, 1], "partitions of other leaders are not counted");
        let view = ClusterView::of(&made(), two, 0, |_| MinInsync::Fixed(2));
        assert_eq!((view.partitions, view.led), (1, 0));
        let view = ClusterView::of(&made(), one, 0, |_| MinInsync::Fixed(2));
        assert_eq!((view.led, view.under_replicated, view.leaderless), (1, 0, 0));
    }

    #[test]
    fn only_topics_that_are_being_copied_have_an_age() {
        let mut image = MetadataImage::default();
        // Whether it is closed and sealed, the time of its round, and whether it may lack tombstones.
        let topics = [
            (true, false, 97_000, true),
            (true, false, 200_000, false),
            (true, false, -1, false),
            (true, true, 0, true),
            (false, false, 0, true),
        ];
        for (number, (closed, sealed, time_ms, may_lack_tombstones)) in (1..).zip(topics) {
            let topic_id = Uuid([number; 16]);
            let topics = vec![TopicRound { topic_id, may_lack_tombstones, ..Default::default() }];
            let records: [MetadataRecord; 3] = [
                TopicRecord { name: number.to_string().into(), topic_id, ..Default::default() }.into(),
                TopicCopyRecord { topic_id, origin: "c/t".into(), closed, sealed, ..Default::default() }
                    .into(),
                CopyRoundRecord { time_ms, topics, ..Default::default() }.into(),
            ];
            records.iter().for_each(|record| image.apply(record, &mut MetadataDelta::default()).unwrap());
        }
        let view = ClusterView::of(&image, BrokerId(1), 100_500, |_| MinInsync::Fixed(1));
        assert_eq!(
            [view.closed, view.closed_without_round, view.lacking_tombstones, view.round_age_seconds],
            [4, 2, 1, 3]
        );
    }

    #[test]
    fn a_replica_is_behind_only_where_it_can_catch_up() {
        let behind = |leader: i32, isr: &[i32], adding: &[i32]| {
            let record = PartitionChangeRecord {
                topic_id: TOPIC,
                partition_id: 0,
                isr: Some(isr.to_vec()),
                leader,
                adding_replicas: Some(adding.to_vec()),
                ..PartitionChangeRecord::default()
            };
            let mut image = made();
            image.apply(&MetadataRecord::from(record), &mut MetadataDelta::default()).unwrap();
            replicas_behind(&image, BrokerId(3))
        };
        assert_eq!(behind(1, &[1, 2, 3], &[]), 0);
        assert_eq!(behind(1, &[1, 2], &[]), 1);
        assert_eq!(behind(-1, &[1], &[]), 0, "no replica has what it lacks");
        assert_eq!(behind(1, &[1, 2], &[3]), 0, "a replica that is being added does not count");
    }
}
