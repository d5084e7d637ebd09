//! Writes audit events to their topic. Each broker writes its own, and the topic's leader also those of the coordinators. No request
//! waits for this. A write whose outcome is unknown is repeated, so readers use an event's id to recognize duplicates.

mod backlog;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use ottla_broker_coordination::peers::Peers;
use ottla_broker_coordination::topic_writer::TopicWriter;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::config::keys::topic;
use ottla_cluster::topic_name::AUDIT_TOPIC;
use ottla_coordinator::{AuditSource, CoordinatorHandle};
use ottla_process::audit::{Audit, EventQueue};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch_metadata::AuditRecord;
use ottla_protocol::records::{Builder, Compression};
use tokio::time::{Instant, sleep, timeout_at};

use crate::service_topic;
use backlog::BacklogFile;

/// The pause between two writes, which bounds the number of syncs that a flood of events can cause.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
/// The pause after a failed write, and between two requests for the events of the coordinators.
const POLL_PAUSE: Duration = Duration::from_millis(500);
/// Events count as delayed when the queue has not been empty for this long.
const WRITE_DELAY_MAX: Duration = Duration::from_secs(1);
/// How long writes have to fail before the first warning, which is longer than an ordinary change of the leader.
const FIRST_WARNING: Duration = Duration::from_secs(5);
const WARNING_PERIOD: Duration = Duration::from_secs(60);
/// How long a stopping broker waits for its events to be written.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// With these, the brokers' defaults can neither refuse events nor delete them early.
const SETTINGS: [(&str, &str); 10] = [
    (topic::CLEANUP_POLICY.name, "delete"),
    // 90 days.
    (topic::RETENTION_MS.name, "7776000000"),
    (topic::RETENTION_BYTES.name, "-1"),
    (topic::MAX_MESSAGE_BYTES.name, "2097152"),
    (topic::MESSAGE_TIMESTAMP_TYPE.name, "CreateTime"),
    (topic::MESSAGE_TIMESTAMP_BEFORE_MAX_MS.name, "9223372036854775807"),
    (topic::MESSAGE_TIMESTAMP_AFTER_MAX_MS.name, "9223372036854775807"),
    (topic::OTTLA_DURABILITY.name, "durable"),
    (topic::UNCLEAN_LEADER_ELECTION_ENABLE.name, "false"),
    (topic::OTTLA_DELETION_PROTECTION.name, "true"),
];

pub struct AuditTopic {
    partitions: Arc<Partitions>,
    controller: ControllerClient,
    peers: Arc<Peers>,
    audit: Arc<Audit>,
    backlog: BacklogFile,
    pub writer: TopicWriter,
}

impl AuditTopic {
    pub fn new(
        partitions: Arc<Partitions>,
        controller: ControllerClient,
        peers: Arc<Peers>,
        audit: Arc<Audit>,
    ) -> Arc<Self> {
        let (writer, backlog) =
            (TopicWriter::new(partitions.clone(), peers.clone()), BacklogFile::new(partitions.logs.clone()));
        Arc::new(Self { partitions, controller, peers, audit, backlog, writer })
    }

    /// Starts writing, if `ottla.audit.topic.enable` is set. The tasks end with those of [`Peers`].
    pub async fn start(self: &Arc<Self>, coordinators: CoordinatorHandle) {
        let Some(queue) = self.audit.queue() else { return };
        if let Some(lines) = self.backlog.read().await {
            queue.restore(&lines);
        }
        self.peers.spawn(self.clone().write_own_events(queue.clone()));
        self.peers.spawn(self.clone().collect_events(coordinators, queue.clone()));
    }

    /// Waits briefly until all events are written, including those that were only counted so far.
    pub async fn flush(&self) {
        self.audit.flush();
        let deadline = Instant::now() + FLUSH_MAX;
        while self.audit.queue().is_some_and(|queue| queue.queued() > 0) && Instant::now() < deadline {
            sleep(WRITE_PAUSE).await;
        }
    }

    /// Saves the remaining events for the next start. To be called when no request is served any more.
    pub async fn close(&self) {
        self.audit.flush();
        let Some(queue) = self.audit.queue() else { return };
        if queue.queued() == 0 {
            return self.backlog.update(&[]).await;
        }
        tracing::info!(
            events = queue.queued(),
            "audit events are written to {AUDIT_TOPIC} after the next start"
        );
        self.backlog.save(queue.take_lines()).await;
    }

    async fn write_own_events(self: Arc<Self>, queue: Arc<EventQueue>) {
        let mut last_empty = Instant::now();
        loop {
            let records = queue.oldest();
            let mut written = pin!(self.write_with_retries(&records, &queue));
            if timeout_at(last_empty + WRITE_DELAY_MAX, &mut written).await.is_err() {
                tokio::join!(written, async { self.backlog.update(&queue.oldest()).await });
            }
            if let Some(last) = records.last() {
                queue.acknowledge(&last.id);
            }
            sleep(WRITE_PAUSE).await;
            while queue.queued() == 0 {
                self.backlog.update(&[]).await;
                queue.added().await;
                last_empty = Instant::now();
            }
        }
    }

    async fn write_with_retries(&self, records: &[AuditRecord], queue: &EventQueue) {
        let (mut next_warning, mut has_warned) = (Instant::now() + FIRST_WARNING, false);
        while let Err(error) = self.write(records).await {
            self.backlog.update(&queue.oldest()).await;
            if Instant::now() >= next_warning {
                (next_warning, has_warned) = (Instant::now() + WARNING_PERIOD, true);
                tracing::warn!(%error, queued = queue.queued(), lost = queue.lost(), "cannot write to the topic {AUDIT_TOPIC}; audit events wait in memory");
            }
            sleep(POLL_PAUSE).await;
        }
        if has_warned {
            tracing::info!("audit events are written to the topic {AUDIT_TOPIC} again");
        }
    }

    /// Asks one coordinator at a time, since two addresses may belong to the same one.
    async fn collect_events(self: Arc<Self>, coordinators: CoordinatorHandle, queue: Arc<EventQueue>) {
        let mut sources = Vec::new();
        loop {
            sleep(POLL_PAUSE).await;
            let leader = self
                .partitions
                .image()
                .topic_by_name(AUDIT_TOPIC)
                .and_then(|topic| Some(topic.partition(0)?.leader.0));
            if leader == Some(self.partitions.config.node_id) {
                coordinators.update_audit_sources(&mut sources);
            } else {
                sources.clear();
            }
            for source in &mut sources {
                self.collect_from(source, &queue).await;
            }
        }
    }

    async fn collect_from(&self, source: &mut AuditSource, queue: &EventQueue) {
        let (deadline, mut records) = (Instant::now() + WRITE_DELAY_MAX, source.oldest().await);
        while let Some(last) = records.last() {
            if let Err(error) = self.write(&records).await {
                return tracing::debug!(%error, "the audit events of a coordinator stay in its queue");
            }
            queue.count_losses_in(&records);
            source.acknowledge(&last.id);
            records = source.oldest().await;
            if Instant::now() >= deadline {
                return;
            }
        }
    }

    /// Creates the topic if it is missing, even without records.
    async fn write(&self, records: &[AuditRecord]) -> anyhow::Result<()> {
        if self.partitions.image().topic_by_name(AUDIT_TOPIC).is_none()
            && let Some(refusal) =
                service_topic::create(&self.partitions, &self.controller, AUDIT_TOPIC, &SETTINGS).await
        {
            let code = ErrorCode::from_code(refusal.error_code).unwrap_or(ErrorCode::UnknownServerError);
            bail!("the topic cannot be created: {}", refusal.error_message.as_deref().unwrap_or(code.name()));
        }
        if records.is_empty() {
            return Ok(());
        }
        let mut builder = Builder::new(Compression::Lz4);
        for record in records {
            builder.append(record.time_ms, None, Some(&record.json), &[])?;
        }
        let batch = builder.finish()?.into();
        Ok(self.writer.append(AUDIT_TOPIC, 0, &batch).await?)
    }
}
