//! The text of `/metrics` (OpenMetrics), generated from the atomics on request.

use std::borrow::Cow;
use std::fmt::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ottla_process::metrics::{
    build, certificates, counter, gauge, gauges, hidden_series, histogram, label, log_dirs, signed,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;

use super::{ApiMetrics, CleanerMetrics, Metrics, look};

/// All metrics as text. May block as long as the source of log sizes does.
pub fn text(metrics: &Arc<Metrics>) -> String {
    ottla_process::metrics::exposition(Box::new(BrokerCollector(metrics.clone())))
}

/// The name of an API in the label `api`.
fn api_name(key: i16) -> Cow<'static, str> {
    ApiKey::from_i16(key).map_or_else(|| Cow::Owned(key.to_string()), |key| Cow::Borrowed(key.name()))
}

/// The name of an error in the label `error`.
fn error_name(code: i16) -> Cow<'static, str> {
    ErrorCode::from_code(code).map_or_else(|| Cow::Owned(code.to_string()), |code| Cow::Borrowed(code.name()))
}

#[derive(Debug)]
struct BrokerCollector(Arc<Metrics>);

impl Collector for BrokerCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), Error> {
        let e = &mut encoder;
        build(e)?;
        certificates(e)?;
        hidden_series(e)?;
        let help = "1 while the keytab or the OAuth key set at `source` cannot be loaded; otherwise absent";
        let unusable = look(&self.0.unusable_keys).into_iter().map(|source| (source, 1));
        gauges(e, "sasl_keys_unusable", help, "source", unusable)?;
        requests(e, &self.0)?;
        network(e, &self.0)?;
        self.0.throttles.encode(e)?;
        self.0.budgets.encode(e)?;
        self.0.refusals.encode(e)?;
        let help = "Errors that `ottla errors` does not show, since too many different ones came";
        counter(e, "errors_forgotten", help, self.0.errors_forgotten.get())?;
        let help = "Series that were evicted from the history because `ottla.history.bytes.max` was reached";
        counter(e, "history_evicted_series", help, look(&self.0.history_evictions))?;
        let help = "Times that a rule of `ottla fault` has hit a request to this broker";
        counter(e, "fault_hits", help, self.0.fault_hits.get())?;
        logs(e, &self.0)?;
        traffic(e, &self.0)?;
        cleaner(e, &self.0.cleaner)?;
        log_sizes(e, &self.0)?;
        groups(e, &self.0)?;
        self.0.share.encode(e)?;
        look(&self.0.share_shards).encode(e)?;
        let (queued, lost) = look(&self.0.audit_queue).map_or((0, 0), |queue| (queue.queued(), queue.lost()));
        gauge(e, "audit_queued_events", "Events that wait to be written to the audit topic", queued)?;
        counter(
            e,
            "audit_lost_events",
            "Events that are missing from the audit topic because a queue was full or the broker crashed",
            lost,
        )?;
        self.0.tiering.encode(e)?;
        self.0.tiered_reads.encode(e)?;
        self.0.zones.encode(e)?;
        self.0.relay.encode(e)?;
        self.0.registry.encode(e)?;
        super::transactions::encode(e, &self.0)?;
        if let Some(quorum) = look(&self.0.quorum) {
            quorum.encode(e)?;
        }
        super::cluster::encode(e, &self.0)
    }
}

/// The APIs with at least one request or error.
fn seen(metrics: &Metrics) -> impl Iterator<Item = (Cow<'static, str>, &ApiMetrics)> {
    metrics
        .apis_in_order()
        .filter(|(_, api)| api.latency.count() > 0 || api.errors().next().is_some())
        .map(|(key, api)| (key.map_or(Cow::Borrowed("other"), api_name), api))
}

fn requests(e: &mut DescriptorEncoder, metrics: &Metrics) -> Result<(), Error> {
    let mut family =
        e.encode_descriptor("requests", "Requests answered, by `api`", None, MetricType::Counter)?;
    for (name, api) in seen(metrics) {
        let labels = [("api", name.as_ref())];
        let mut sample = family.encode_family(&labels)?;
        sample.encode_counter::<NoLabelSet, _, f64>(&api.latency.count(), None)?;
    }
    let help = "Errors in responses, one for each topic or partition, by `api` and `error`";
    let mut family = e.encode_descriptor("request_errors", help, None, MetricType::Counter)?;
    for (name, api) in seen(metrics) {
        for (code, count) in api.errors() {
            let labels = [("api", name.as_ref()), ("error", &error_name(code))];
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
    }
    let help = "Time from a request's last byte to its response, including waits for data, by `api`";
    let unit = Unit::Seconds;
    let mut family = e.encode_descriptor("request_duration", help, Some(&unit), MetricType::Histogram)?;
    for (name, api) in seen(metrics) {
        let labels = [("api", name.as_ref())];
        let mut sample = family.encode_family(&labels)?;
        let latency = &api.latency;
        let buckets = latency.buckets();
        let count = buckets.iter().map(|(_, count)| count).sum();
        sample.encode_histogram::<NoLabelSet>(latency.sum_seconds(), count, &buckets, None)?;
    }
    Ok(())
}

fn network(e: &mut DescriptorEncoder, metrics: &Metrics) -> Result<(), Error> {
    let now = look(&metrics.network);
    counter(
        e,
        "network_received_bytes",
        "Bytes of requests from clients and brokers, without records fetched from leaders",
        now.received_bytes,
    )?;
    counter(e, "network_sent_bytes", "Bytes sent to clients and brokers", now.sent_bytes)?;
    gauge(e, "connections", "Open connections", now.connections)?;
    counter(e, "connections_accepted", "Connections accepted", now.connections_accepted)?;
    counter(e, "connections_refused", "Connections closed because of a limit", now.connections_refused)?;
    counter(e, "accept_errors", "Failed attempts to accept a connection", now.accept_errors)?;
    let help = "Memory of unanswered requests, and of responses that clients have not read";
    gauge(e, "request_memory_bytes", help, now.request_memory_bytes)
}

fn logs(e: &mut DescriptorEncoder, m: &Metrics) -> Result<(), Error> {
    counter(
        e,
        "appended_bytes",
        "Bytes of batches from producers, in led partitions",
        m.appended_bytes.get(),
    )?;
    counter(e, "appended_batches", "Batches from producers, in led partitions", m.appended_batches.get())?;
    counter(e, "appended_records", "Records from producers, in led partitions", m.appended_records.get())?;
    let help = "Produced records that failed the schema validation of their topic, so that their batches were refused";
    counter(e, "schema_invalid_records", help, m.schema_invalid_records.get())?;
    counter(e, "fetched_bytes", "Bytes of records sent to consumers", m.fetched_bytes.get())?;
    histogram(e, "append_duration", "Time of one append to the page cache", &m.append)?;
    histogram(e, "fdatasync_duration", "Time of one fdatasync of a log or a journal", &m.fdatasync)
}

fn traffic(e: &mut DescriptorEncoder, metrics: &Metrics) -> Result<(), Error> {
    let topics = look(&metrics.traffic);
    let families = [
        ("topic_appended_records", "Records from producers, by `topic`"),
        ("topic_appended_bytes", "Bytes of batches from producers, by `topic`"),
        (
            "topic_fetched_records",
            "Offsets sent to consumers, including transaction markers and gaps left by compaction, by `topic`",
        ),
        ("topic_fetched_bytes", "Bytes of records sent to consumers, by `topic`"),
    ];
    for (index, (name, help)) in families.into_iter().enumerate() {
        let mut family = e.encode_descriptor(name, help, None, MetricType::Counter)?;
        for traffic in &topics {
            let labels = [("topic", &*traffic.topic)];
            family
                .encode_family(&labels)?
                .encode_counter::<NoLabelSet, _, f64>(&traffic.counts[index], None)?;
        }
    }
    Ok(())
}

fn cleaner(e: &mut DescriptorEncoder, m: &CleanerMetrics) -> Result<(), Error> {
    counter(e, "cleaner_runs", "Compactions of a log", m.runs.get())?;
    counter(e, "cleaner_cleaned_bytes", "Bytes of segments that compaction replaced", m.cleaned_bytes.get())?;
    counter(e, "cleaner_kept_bytes", "Bytes of segments that compaction wrote", m.kept_bytes.get())?;
    let last_run_seconds = m.last_run_ms.load(Relaxed) / 1000;
    let help = "End of the last compaction, in seconds since 1970";
    gauge(e, "cleaner_last_run_timestamp_seconds", help, last_run_seconds)?;
    let help = "Logs that are not compacted because compaction failed or the disk lacks space";
    gauge(e, "cleaner_uncleanable_logs", help, m.uncleanable.load(Relaxed))
}

fn groups(e: &mut DescriptorEncoder, metrics: &Metrics) -> Result<(), Error> {
    let now = look(&metrics.groups);
    let groups = now.groups.iter().map(|(state, count)| (state, signed(*count)));
    gauges(e, "groups", "Groups that this broker coordinates, by `state`", "state", groups)?;
    let help =
        "Groups that this broker coordinates, by `type` (classic, consumer, share, streams) and `state`";
    let mut family = e.encode_descriptor("groups_by_type", help, None, MetricType::Gauge)?;
    for (&(group_type, state), count) in &now.by_type {
        family.encode_family(&[("type", group_type), ("state", state)])?.encode_gauge(&signed(*count))?;
    }
    let members = now.members.iter().map(|(group, members)| (label(group), signed(*members)));
    gauges(
        e,
        "group_members",
        "Members of groups that this broker coordinates, by `group`",
        "group",
        members,
    )?;
    gauge(
        e,
        "group_offsets",
        "Number of committed offsets of the groups that this broker coordinates",
        now.offsets,
    )?;
    let help = "Committed offset, by `group`, `topic` and `partition`";
    let mut family = e.encode_descriptor("group_committed_offset", help, None, MetricType::Gauge)?;
    for of_group in now.committed.chunk_by(|a, b| a.group == b.group) {
        let group = label(&of_group[0].group);
        for committed in of_group {
            let labels = (
                [("group", group.as_str()), ("topic", committed.topic.as_str())],
                [("partition", committed.index)],
            );
            family.encode_family(&labels)?.encode_gauge(&committed.offset)?;
        }
    }
    omitted(e, "group_members", now.members_omitted)?;
    omitted(e, "group_committed_offset", now.committed_omitted)?;
    counter(e, "group_rebalances", "Completed rebalances", metrics.group_rebalances.get())?;
    gauge(
        e,
        "group_shards_loading",
        "Partitions of `__consumer_offsets` that are being loaded",
        now.shards_loading,
    )?;
    gauge(
        e,
        "group_shards_failed",
        "Partitions of `__consumer_offsets` that could not be loaded",
        now.shards_failed,
    )?;
    histogram(
        e,
        "group_load_duration",
        "Time to load one partition of `__consumer_offsets`",
        &metrics.group_load,
    )
}

fn omitted(e: &mut DescriptorEncoder, metric: &str, count: u64) -> Result<(), Error> {
    let help = format!("Series of `ottla_{metric}` that are omitted because there are too many");
    gauge(e, &format!("omitted_{metric}_series"), &help, count)
}

fn log_sizes(e: &mut DescriptorEncoder, metrics: &Metrics) -> Result<(), Error> {
    let now = look(&metrics.logs);
    let partitions = now.topics.iter().map(|topic| topic.partitions).sum();
    gauge(e, "partitions", "Partitions with a replica on this broker", partitions)?;
    let help = "Replicas on this broker whose log cannot be used";
    gauge(e, "partitions_offline", help, now.partitions_offline)?;
    gauge(e, "log_dirs_offline", "Failed log directories", now.log_dirs_offline)?;
    log_dirs(e, &now.log_dirs)?;
    super::disks::encode(e, &now.disks)?;
    gauge(
        e,
        "journal_bytes",
        "Bytes in the journals, which a start after a crash would replay",
        now.journal_bytes,
    )?;
    counter(e, "journal_syncs", "Syncs of a journal, each in place of several logs", now.journal_syncs)?;
    gauge(
        e,
        "write_buffer_bytes",
        "Memory of batches that wait behind the journals to be written to their segments",
        now.write_buffer_bytes,
    )?;
    let help = "Partitions that were set aside in the log directory `path`";
    let counts = now.strays.iter().map(|(path, strays)| (path, signed(strays.partitions)));
    gauges(e, "log_dir_stray_partitions", help, "path", counts)?;
    let help = "Disk space that partitions set aside in `path` use until an operator removes them";
    let sizes = now.strays.iter().map(|(path, strays)| (path, signed(strays.size_bytes)));
    gauges(e, "log_dir_stray_bytes", help, "path", sizes)?;
    let help = "Stray directories in `path` with committed records that a replica had to truncate";
    let counts = now.strays.iter().map(|(path, strays)| (path, signed(strays.truncated)));
    gauges(e, "log_dir_stray_truncations", help, "path", counts)?;
    let sizes = now.topics.iter().map(|logs| (&logs.topic, signed(logs.size_bytes)));
    gauges(e, "log_size_bytes", "Size of the logs on this broker, by `topic`", "topic", sizes)?;
    let counts = now.topics.iter().map(|logs| (&logs.topic, signed(logs.partitions)));
    gauges(e, "topic_partitions", "Partitions on this broker, by `topic`", "topic", counts)?;
    let help =
        "End of a led partition as consumers see it, by `topic` and `partition`; missing without records";
    let mut family = e.encode_descriptor("partition_high_watermark", help, None, MetricType::Gauge)?;
    for partition in &now.led {
        let labels = ([("topic", &*partition.topic)], [("partition", partition.index)]);
        family.encode_family(&labels)?.encode_gauge(&partition.high_watermark)?;
    }
    omitted(e, "partition_high_watermark", now.led_omitted)?;
    let help = "Age of the oldest open transaction in any led partition";
    gauge(e, "partition_transaction_oldest_open_seconds", help, now.oldest_transaction_ms / 1000)?;
    let help = "Records of led partitions that open transactions hide from `read_committed` consumers";
    gauge(e, "unstable_records", help, now.unstable_records)?;
    let help = "Records that the follower `broker` lacks, in the led partition where it lacks most";
    let lags = now.follower_lag.iter().map(|(broker, records)| (broker.to_string(), signed(*records)));
    gauges(e, "follower_lag_records", help, "broker", lags)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_cluster::image::{Degradation, DegradationCause};
    use ottla_cluster::links::{BrokenLink, LinkFault};
    use ottla_coordinator::QuorumStatus;
    use ottla_process::metrics::NodeLinks;
    use ottla_protocol::ids::BrokerId;
    use ottla_storage::directory::Strays;
    use ottla_storage::pacing::{IoClass, Pacer};

    use super::*;
    use crate::metrics::groups::CommittedView;
    use crate::metrics::groups::GroupsView;
    use crate::metrics::{ClusterView, DirectorySpace, LedPartition, LogSize, LogsView, NetworkView};

    fn lines_of(text: &str, start: &str) -> Vec<String> {
        text.lines().filter(|line| line.starts_with(start)).map(str::to_owned).collect()
    }

    #[test]
    fn requests_and_errors_have_their_labels() {
        let metrics = Arc::new(Metrics::new());
        metrics.api(3).observe(Duration::from_micros(70));
        metrics.api(3).observe(Duration::from_millis(3));
        metrics.api(3).error(0);
        metrics.api(3).error(3);
        metrics.api(3).error(3);
        metrics.api(3).error(-1);
        metrics.api(1000).observe(Duration::from_micros(1));
        let text = text(&metrics);
        assert_eq!(
            lines_of(&text, "ottla_requests_total"),
            [
                format!("ottla_requests_total{{api=\"{}\"}} 2", api_name(3)),
                "ottla_requests_total{api=\"other\"} 1".to_owned()
            ]
        );
        let api = api_name(3);
        assert_eq!(
            lines_of(&text, "ottla_request_errors_total"),
            [
                format!("ottla_request_errors_total{{api=\"{api}\",error=\"{}\"}} 1", error_name(-1)),
                format!("ottla_request_errors_total{{api=\"{api}\",error=\"{}\"}} 2", error_name(3)),
            ]
        );
        let buckets =
            lines_of(&text, &format!("ottla_request_duration_seconds_bucket{{le=\"0.0001\",api=\"{api}\""));
        assert_eq!(buckets.len(), 1, "{text}");
        assert!(buckets[0].ends_with(" 1"), "{buckets:?}");
        let all =
            lines_of(&text, &format!("ottla_request_duration_seconds_bucket{{le=\"+Inf\",api=\"{api}\""));
        assert!(all[0].ends_with(" 2"), "{all:?}");
    }

    #[test]
    fn a_broker_tells_nothing_of_a_cluster_that_it_has_not_joined() {
        let metrics = Arc::new(Metrics::new());
        let leaderless = || lines_of(&text(&metrics), "ottla_cluster_partitions_leaderless");
        assert!(leaderless().is_empty());
        metrics.set_cluster(ClusterView::default);
        assert_eq!(leaderless(), ["ottla_cluster_partitions_leaderless 0"]);
    }

    #[test]
    fn a_broken_link_has_a_series_but_no_latency() {
        let link = BrokenLink {
            node_id: 1,
            address: "n1:9092".into(),
            fault: LinkFault::Timeout,
            duration_ms: 12_500,
        };
        let cause = DegradationCause::CannotReach(BrokerId(1));
        let view = ClusterView {
            links: NodeLinks { node_id: 2, to_brokers: vec![link], to_coordinators: Vec::new() },
            degraded: vec![(BrokerId(2), Degradation { since_ms: 1500, cause, recovery_ms: 0, isr_min: 2 })],
            ..ClusterView::default()
        };
        let metrics = Arc::new(Metrics::new());
        metrics.set_cluster(move || view.clone());
        let text = text(&metrics);
        for line in [
            r#"ottla_node_info{node="2"} 1"#,
            r#"ottla_link_broken_seconds{node="2",peer="1",peer_role="broker",address="n1:9092"} 12.5"#,
            r#"ottla_cluster_degraded_since_seconds{broker="2",cause="link"} 1.5"#,
        ] {
            assert!(text.contains(line), "{line}");
        }
        assert!(lines_of(&text, "ottla_cluster_degraded_latency_seconds").is_empty());
    }

    #[test]
    fn every_family_is_there_with_its_value() {
        let metrics = Arc::new(Metrics::new());
        metrics.set_network(|| NetworkView {
            received_bytes: 11,
            connections: 1,
            request_memory_bytes: 77,
            ..NetworkView::default()
        });
        metrics.appended(500, 3, Duration::from_micros(10));
        metrics.fdatasync.observe(Duration::from_secs(60));
        let mut usage = Pacer::unpaced().usage();
        (usage.is_saturated, usage.urgent_bytes, usage.bound_bytes) = (true, 12, 13);
        usage.busy = Duration::from_millis(1500);
        let reads = &mut usage.classes[IoClass::Reads as usize];
        (reads.bytes, reads.waited) = (14, Duration::from_millis(250));
        metrics.set_logs(move || LogsView {
            disks: vec![("/d".into(), usage.clone())],
            topics: vec![LogSize { topic: "a\"b".into(), partitions: 3, size_bytes: 99 }],
            partitions_offline: 2,
            log_dirs_offline: 1,
            journal_bytes: 70,
            journal_syncs: 5,
            write_buffer_bytes: 60,
            log_dirs: vec![DirectorySpace { path: "/d".into(), total_bytes: 100, usable_bytes: 60 }],
            strays: vec![("/d".into(), Strays { partitions: 2, size_bytes: 30, truncated: 1 })],
            led: vec![LedPartition { topic: "t".into(), index: 7, high_watermark: 50 }],
            led_omitted: 21,
            follower_lag: [(2, 8)].into(),
            oldest_transaction_ms: 7500,
            unstable_records: 4,
        });
        metrics.set_groups(|| GroupsView {
            by_type: [(("share", "Stable"), 3)].into(),
            members_omitted: 22,
            committed_omitted: 23,
            members: vec![("g".into(), 2)],
            committed: vec![CommittedView { group: "g".into(), topic: "t".into(), index: 7, offset: 40 }],
            ..GroupsView::default()
        });
        metrics.set_cluster(|| ClusterView { under_min_isr: 4, ..ClusterView::default() });
        metrics.set_quorum(|| Some(QuorumStatus { term: 4, leader_id: None, is_leader: false, voters: 3 }));
        metrics.replication.isr_shrinks.add(1);
        let text = text(&metrics);
        for line in [
            "ottla_network_received_bytes_total 11",
            "ottla_connections 1",
            "ottla_request_memory_bytes 77",
            "ottla_appended_bytes_total 500",
            "ottla_appended_batches_total 1",
            "ottla_appended_records_total 3",
            "ottla_partitions 3",
            "ottla_partitions_offline 2",
            "ottla_log_dirs_offline 1",
            "ottla_journal_bytes 70",
            "ottla_write_buffer_bytes 60",
            "ottla_journal_syncs_total 5",
            "ottla_log_dir_saturated{path=\"/d\"} 1",
            "ottla_log_dir_io_limit_bytes{path=\"/d\"} 13",
            "ottla_log_dir_io_busy_seconds_total{path=\"/d\"} 1.5",
            "ottla_log_dir_io_bytes_total{path=\"/d\",class=\"small_writes\"} 12",
            "ottla_log_dir_io_bytes_total{path=\"/d\",class=\"reads\"} 14",
            "ottla_log_dir_io_wait_seconds_total{path=\"/d\",class=\"reads\"} 0.25",
            "ottla_log_dir_usable_bytes{path=\"/d\"} 60",
            "ottla_log_dir_stray_bytes{path=\"/d\"} 30",
            "ottla_log_dir_stray_truncations{path=\"/d\"} 1",
            "ottla_append_duration_seconds_bucket{le=\"0.000025\"} 1",
            "ottla_fdatasync_duration_seconds_bucket{le=\"30.0\"} 0",
            "ottla_fdatasync_duration_seconds_bucket{le=\"+Inf\"} 1",
            "ottla_log_size_bytes{topic=\"a\\\"b\"} 99",
            "ottla_topic_partitions{topic=\"a\\\"b\"} 3",
            "ottla_partitions_under_min_isr 4",
            "ottla_partition_high_watermark{topic=\"t\",partition=\"7\"} 50",
            "ottla_follower_lag_records{broker=\"2\"} 8",
            "ottla_group_committed_offset{group=\"g\",topic=\"t\",partition=\"7\"} 40",
            "ottla_group_members{group=\"g\"} 2",
            "ottla_groups_by_type{type=\"share\",state=\"Stable\"} 3",
            "ottla_partition_transaction_oldest_open_seconds 7",
            "ottla_omitted_partition_high_watermark_series 21",
            "ottla_omitted_group_members_series 22",
            "ottla_omitted_group_committed_offset_series 23",
            "ottla_unstable_records 4",
            "ottla_isr_shrinks_total 1",
            "ottla_quorum_has_leader 0",
            "ottla_quorum_voters 3",
            "# EOF",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in\n{text}");
        }
        assert_eq!(text.matches("# EOF").count(), 1);
        let is_named = |line: &&str| line.contains("{topic=") || line.contains("{group=");
        let totals: Vec<&str> = text.lines().filter(|line| !is_named(line)).collect();
        assert_eq!(
            ottla_process::metrics::without_names(&text).trim_end(),
            totals.join("\n").replace("ottla_hidden_series 0", "ottla_hidden_series 5"),
            "only names are hidden; a new label that is not a name has to be listed as open"
        );
        assert_eq!(lines_of(&text, "process_resident_memory_bytes").len(), 1, "{text}");
    }

    #[test]
    fn groups_that_differ_in_control_characters_have_series_of_their_own() {
        const GROUPS: [&str; 5] = ["a b", "a\u{1b}b", "a\rb", r"a\u001bb", r"a\user"];
        let metrics = Arc::new(Metrics::new());
        let committed =
            |group: &str| CommittedView { group: group.into(), topic: "t".into(), index: 0, offset: 1 };
        metrics.set_groups(move || GroupsView {
            members: GROUPS.map(|group| (group.into(), 1)).into(),
            committed: GROUPS.map(committed).into(),
            ..GroupsView::default()
        });
        let text = text(&metrics);
        for name in ["ottla_group_members{", "ottla_group_committed_offset{"] {
            let lines = lines_of(&text, name);
            let labels: Vec<_> = lines.iter().map(|line| line.split('"').nth(1).unwrap()).collect();
            assert_eq!(labels, ["a b", r"a\\u001bb", r"a\\u000db", r"a\\u005cu001bb", r"a\\user"]);
        }
    }
}
