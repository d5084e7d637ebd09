//! The findings on a topic. A healthy one has none, so a rule that lacks evidence says nothing.

use ottla_client_sdk::internals::{Overdue, command, option};
use ottla_client_sdk::{ErrorCode, OpenTransaction};
use ottla_protocol::text::{counted, counted_as};

use super::{Evidence, Near, Traffic, saturation};
use crate::health::Trouble;
use crate::names::differ_by_affix;
use crate::refusals::{self, Related, Tie};
use crate::why::client_errors::{expired_id, is_expiry};
use crate::why::{Cause, Finding, ago};

/// Words in the names of topics that stay empty while all is well.
const FAILURE_WORDS: [&str; 6] = ["dlq", "dlt", "dead", "retry", "error", "errors"];
const BROKERS_REMEDY: &str =
    "`ottla cluster brokers` and `ottla cluster health` show which are offline or behind.";

impl Evidence {
    /// The most pressing first.
    pub(in crate::why) fn findings(&self, errors: &Related) -> Vec<Finding> {
        let found = [
            self.topic_missing(),
            self.closed_by_copy(),
            self.no_controller.clone(),
            self.no_leader(),
            self.too_few_replicas(),
            self.writes_stalled(),
            self.transactional_id_expired(errors),
            self.producer_refused(errors),
            // A transaction that is open because it cannot be committed must not be aborted.
            self.transaction_outage.clone().or_else(|| self.open_transaction()),
            self.only_aborted(),
            self.records_deleted(),
            self.similar_topic(|near| self.is_silent() || self.is_taken_over_by(near)),
        ];
        let mut findings: Vec<Finding> = found.into_iter().flatten().collect();
        if findings.is_empty() {
            findings.extend(self.nobody_writes());
        }
        if let Some(traffic) = &self.traffic {
            let writers = self.writers.as_deref().unwrap_or_default();
            findings.extend(traffic.findings(self.partitions_count, self.offsets_count(), writers));
        }
        findings.extend(self.slow_broker());
        findings.extend(self.broken_link());
        findings.extend(saturation::finding(&self.name, &self.disks));
        findings.extend(super::pipelines::finding(&self.name, self.writers.as_deref().unwrap_or_default()));
        findings.extend(self.size_limit.as_ref().and_then(|limit| limit.finding(&self.name)));
        findings.sort_by_key(|finding| finding.is_hint);
        findings
    }

    /// Those that a group's own findings lack. A topic that is merely idle is no fault of a group.
    pub(in crate::why) fn findings_for_readers(&self) -> Vec<Finding> {
        let found = [
            self.closed_by_copy().map(Finding::hint),
            self.too_few_replicas(),
            self.transaction_outage.clone(),
            self.only_aborted(),
            self.records_deleted(),
            self.similar_topic(|near| self.is_silent() && (self.is_unused() || self.is_taken_over_by(near))),
        ];
        found.into_iter().flatten().collect()
    }

    fn finding(&self, cause: Cause, text: String, evidence: Vec<String>, remedy: String) -> Finding {
        Finding::new(cause, text, evidence, remedy).about(&self.name)
    }

    fn topic_missing(&self) -> Option<Finding> {
        let create = match self.missing.as_ref()?.code() {
            Some(ErrorCode::InvalidTopicException) => ": it is not a valid topic name".to_owned(),
            _ => format!(", or create the topic: {}", command("topic create", &self.name, "")),
        };
        let question =
            self.near.first().map(|near| format!(" Did you mean {}?", near.name)).unwrap_or_default();
        let text = format!("Topic {} does not exist.{question}", self.name);
        Some(self.finding(
            Cause::TopicMissing,
            text,
            Vec::new(),
            format!("Correct the name (`ottla topic list`){create}."),
        ))
    }

    fn closed_by_copy(&self) -> Option<Finding> {
        let closure = self.closure?;
        let text = format!("Topic {} is read-only. {}", self.name, closure.meaning());
        Some(self.finding(Cause::ClosedByCopy, text, Vec::new(), closure.remedy().to_owned()))
    }

    /// The evidence of the partitions with this trouble, and how many of all they are.
    fn troubled(&self, trouble: Trouble) -> Option<(Vec<String>, String)> {
        let lines: Vec<String> =
            self.troubled.iter().filter(|(own, _)| *own == trouble).map(|(_, line)| line.clone()).collect();
        let some = format!(
            "{} of {} of topic {}",
            lines.len(),
            counted(self.partitions_count, "partition"),
            self.name
        );
        (!lines.is_empty()).then_some((lines, some))
    }

    fn no_leader(&self) -> Option<Finding> {
        let (lines, some) = self.troubled(Trouble::NoLeader)?;
        let text = format!("There is no leader for {some}, so producers cannot write there.");
        Some(self.finding(
            Cause::NoLeader,
            text,
            lines,
            format!("Start a broker that has an in-sync replica. {BROKERS_REMEDY} If that broker is running, its log names the damaged file or failed disk."),
        ))
    }

    fn too_few_replicas(&self) -> Option<Finding> {
        let (mut lines, some) = self.troubled(Trouble::UnderMinIsr)?;
        lines.extend(self.refusals());
        if self.no_controller.is_some() {
            let text =
                format!("Too few replicas are available in {some}: writes with acks=all are rejected.");
            let remedy =
                format!("Restore the metadata quorum, and start the missing brokers. {BROKERS_REMEDY}");
            return Some(self.finding(Cause::TooFewReplicas, text, lines, remedy));
        }
        let remedy = if self.broken_links.is_empty() {
            "Start the missing brokers, or lower `min.insync.replicas`."
        } else {
            "Repair the broken link, and start any missing brokers."
        };
        Some(self.finding(
            Cause::TooFewReplicas,
            format!("Too few replicas are in sync in {some}: writes with acks=all are rejected, and other writes are not visible to consumers."),
            lines,
            format!("{remedy} {BROKERS_REMEDY}"),
        ))
    }

    fn refusals(&self) -> impl Iterator<Item = String> {
        self.blocked_writes.iter().filter(|it| it.is_refused).map(ToString::to_string)
    }

    fn writes_stalled(&self) -> Option<Finding> {
        let lines: Vec<String> =
            self.blocked_writes.iter().filter(|it| !it.is_refused).map(ToString::to_string).collect();
        let text = format!("Writes to topic {} are waiting to be committed.", self.name);
        let remedy = "Check the disks and the network of the brokers that they wait for. `ottla health` names broken links.";
        (!lines.is_empty()).then(|| self.finding(Cause::WritesStalled, text, lines, remedy.to_owned()))
    }

    /// It is a hint while writes succeed.
    fn broken_link(&self) -> Option<Finding> {
        let finding = self.finding(
            Cause::BrokenLink,
            format!("Topic {} has replicas on a broker with a broken link to another node.", self.name),
            self.refusals().chain(self.broken_links.iter().cloned()).collect(),
            "Check that the address leads to that node (DNS and `advertised.listeners`), and that the network between the nodes works (firewall rules, routes and MTU). A degraded broker returns automatically after the repair.".to_owned(),
        );
        (!self.broken_links.is_empty()).then_some(finding.hint_if(self.blocked_writes.is_empty()))
    }

    fn slow_broker(&self) -> Option<Finding> {
        let is_awaited = self.degraded.iter().map(|(_, is_awaited)| *is_awaited).max()?;
        let effect = if is_awaited {
            "Writes with acks=all wait for it in the partitions where it is still in sync."
        } else {
            "It has left the in-sync replicas, so writes do not wait for it."
        };
        let finding = self.finding(
            Cause::SlowBroker,
            format!("Topic {} has replicas on a slow broker. {effect}", self.name),
            self.degraded.iter().map(|(line, _)| line.clone()).collect(),
            "Check the broker's disk, CPU and network. It returns automatically when it is fast again."
                .to_owned(),
        );
        Some(finding.hint_if(!is_awaited))
    }

    /// A producer gets this error once, so it counts until the producer writes again.
    fn transactional_id_expired(&self, errors: &Related) -> Option<Finding> {
        let lasting = errors.entries.iter().filter(|(tie, one)| {
            let mut own =
                self.writers.iter().flatten().filter(|it| it.transactional_id == one.transactional_id);
            *tie == Tie::Topic
                && is_expiry(one)
                && own.all(|it| it.last_timestamp_ms <= one.last_timestamp_ms)
        });
        Some(expired_id(&Vec::from_iter(lasting.map(|(_, one)| one)))?.about(&self.name))
    }

    fn producer_refused(&self, errors: &Related) -> Option<Finding> {
        let refused = errors.entries.iter().filter(|(tie, one)| {
            let is_write = one.api.as_deref() == Some("Produce") || one.transactional_id.is_some();
            // Metadata is where a producer is refused first, but readers ask for it, too.
            let may_be_write = one.api.as_deref() == Some("Metadata") && self.is_silent();
            *tie == Tie::Topic && (is_write || may_be_write) && refusals::is_recent(one) && !is_expiry(one)
        });
        let (mut lines, mut is_hint) = (Vec::new(), true);
        for (_, one) in refused {
            let has_written_since = self.writers.iter().flatten().any(|it| {
                it.client_id == one.client_id
                    && it.host == one.host
                    && it.last_timestamp_ms > one.last_timestamp_ms
            });
            is_hint &= has_written_since || one.api.as_deref() == Some("Metadata");
            lines.push(format!(
                "client {} at {} got {} {}{}",
                one.client_id,
                refusals::origin(&one.host, one.user.as_deref()),
                one.error,
                ago(one.last_timestamp_ms),
                if has_written_since { ", and has written since" } else { "" }
            ));
        }
        if lines.is_empty() {
            return None;
        }
        let finding = self.finding(
            Cause::ProducerRefused,
            format!("Brokers have rejected writes to topic {}.", self.name),
            lines,
            "See the errors below for the reasons. A producer sees them only in its delivery reports, and not at all with `acks=0`.".to_owned(),
        );
        Some(finding.hint_if(is_hint))
    }

    fn open_transaction(&self) -> Option<Finding> {
        let (mut lines, mut is_hint) = (Vec::new(), true);
        for (line, overdue) in self.open.iter().filter_map(|open| self.overdue(open)) {
            is_hint &= overdue.is_hint;
            lines.push(line + &overdue.evidence.map(|it| format!("; {it}")).unwrap_or_default());
        }
        if lines.is_empty() {
            return None;
        }
        let count = self.logs.values().map(|log| log.end - log.stable).fold(0, i64::saturating_add);
        let finding = self.finding(
            Cause::OpenTransaction,
            format!("An open transaction hides {count} of topic {} from read_committed consumers.", self.name, count = counted(count, "record")),
            lines,
            format!(
                "Wait for the producer to commit, or find the transaction with `ottla transaction list --open {}` and abort it. {}",
                option("topic", &self.name),
                OpenTransaction::ABORT_WARNING
            ),
        );
        Some(finding.hint_if(is_hint))
    }

    /// A line of evidence and the verdict, if the transaction is overdue.
    fn overdue(&self, open: &OpenTransaction) -> Option<(String, Overdue)> {
        let described = match &open.transactional_id {
            // If it is missing, it began or ended between the two requests.
            Some(id) => Some(self.transactions.iter().find(|it| it.id == *id)?),
            None => None,
        };
        let overdue = Overdue::judge(open.producer.id, described, &self.open, self.now_ms)?;
        let who = match described {
            Some(it) => format!("transaction {}, which began {}", it.id, ago(it.start_timestamp_ms?)),
            None => format!(
                "producer {}, which last wrote {}",
                open.producer.id,
                ago(open.producer.last_timestamp_ms?)
            ),
        };
        Some((format!("{who}, holds {} at offset {}", open.place, open.start_offset), overdue))
    }

    /// After committed records it is a hint: a healthy program aborts now and then.
    fn only_aborted(&self) -> Option<Finding> {
        let aborted = self.aborted?;
        let mut lines = vec![match aborted.committed_ms {
            Some(ms) => {
                format!(
                    "{} aborted since the last committed one, {}",
                    counted_as(aborted.count, "record was", "records were"),
                    ago(ms)
                )
            }
            None if aborted.count == 1 => "the last record was aborted".to_owned(),
            None => format!("at least the last {} records were all aborted", aborted.count),
        }];
        lines.extend(self.writers.iter().flatten().filter_map(|writer| {
            Some(format!(
                "client {} writes with transactional id {}",
                writer.client_id,
                writer.transactional_id.as_ref()?
            ))
        }));
        let finding = self.finding(
            Cause::OnlyAborted,
            format!("The newest records of topic {} are in aborted transactions, which read_committed consumers skip.", self.name),
            lines,
            "Check why the producer does not commit. The broker aborts a transaction that exceeds `transaction.timeout.ms`, or whose `transactional.id` is taken over by another producer.".to_owned(),
        );
        Some(finding.hint_if(aborted.committed_ms.is_some()))
    }

    fn records_deleted(&self) -> Option<Finding> {
        let finding = self.finding(
            Cause::RecordsDeleted,
            format!("All records of topic {} have been deleted.", self.name),
            self.retention.clone(),
            "If the topic was not purged, increase `retention.ms`. Retention uses record timestamps, so records expire immediately if their timestamps are old, or in seconds instead of milliseconds.".to_owned(),
        );
        // Kafka Streams deletes the records of a repartition topic as soon as it has processed them.
        (self.is_emptied() && !self.name.ends_with("-repartition")).then(|| finding.hint())
    }

    fn is_unused(&self) -> bool {
        self.written_ms.is_none() && self.logs.values().all(|log| log.end == 0)
    }

    /// Whether the other topic's writers began after the last record of this one.
    fn is_taken_over_by(&self, near: &Near) -> bool {
        near.writers.iter().map(|writer| writer.first_timestamp_ms).min() > self.written_ms
    }

    /// Topics that belong together differ by an affix, so that counts only if this one should have had records, and never had any.
    fn similar_topic(&self, counts: impl Fn(&Near) -> bool) -> Option<Finding> {
        let has = |name: &str, words: &[&str]| {
            name.to_lowercase().split(['.', '_', '-']).any(|word| words.contains(&word))
        };
        let is_for_failures = has(&self.name, &FAILURE_WORDS);
        // Records pass through `orders-retry-1000`, `orders-retry-2000` and `orders-dlt`, and most do not reach the last.
        let is_other_hop =
            |near: &Near| is_for_failures && (has(&self.name, &["retry"]) || has(&near.name, &["retry"]));
        let may_be_meant = |near: &Near| match differ_by_affix(&self.name, &near.name) {
            true => self.is_unused() && !is_for_failures,
            false => !is_other_hop(near),
        };
        let busy: Vec<&Near> = self
            .near
            .iter()
            .filter(|near| near.written_ms > self.written_ms && may_be_meant(near) && counts(near))
            .collect();
        let lines = busy.iter().filter_map(|near| {
            let writer = near.writers.first().map(|it| {
                format!(" by client {} at {}", it.client_id, refusals::origin(&it.host, Some(&it.user)))
            });
            Some(format!(
                "topic {} was written to {}{}",
                near.name,
                ago(near.written_ms?),
                writer.unwrap_or_default()
            ))
        });
        Some(self.finding(
            Cause::SimilarTopic,
            format!("Records go to topic {}, not to {}.", busy.first()?.name, self.name),
            lines.collect(),
            "Configure the same topic name in producers and consumers. With `auto.create.topics.enable`, a misspelled name creates a new topic.".to_owned(),
        ).hint())
    }

    fn nobody_writes(&self) -> Option<Finding> {
        let text = match self.written_ms {
            Some(ms) => format!(
                "No producer is writing to topic {}. The last record was written {}.",
                self.name,
                ago(ms)
            ),
            None => format!("No records have been written to topic {}.", self.name),
        };
        let remedy = format!(
            "Check that the producer is running, connects to this cluster, and flushes before it exits. Run `ottla doctor {}` on its host, with its bootstrap address and credentials.",
            option("topic", &self.name)
        );
        let lines = Vec::from_iter(self.traffic.as_ref().and_then(Traffic::former_rate));
        self.is_silent().then(|| self.finding(Cause::NobodyWrites, text, lines, remedy).hint())
    }
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::{
        BrokerCondition, Degradation, Error, Partition, RememberedError, TopicPartition, TopicWriter,
    };

    use super::super::Log;
    use super::*;
    use crate::health::BlockedWrites;
    use crate::why::aborted::Aborted;

    /// Far ahead, so that errors are recent by any clock.
    const NOW_MS: i64 = 1 << 50;

    fn writer(age_ms: i64) -> TopicWriter {
        let mut writer = TopicWriter::default();
        writer.client_id = "app".to_owned();
        (writer.first_timestamp_ms, writer.last_timestamp_ms) = (NOW_MS - age_ms, NOW_MS - age_ms);
        writer
    }

    fn topic(log: Log, written_age_ms: Option<i64>) -> Evidence {
        Evidence {
            name: "orders".to_owned(),
            now_ms: NOW_MS,
            partitions_count: 1,
            logs: [(TopicPartition::new("orders", 0), log)].into(),
            writers: Some(written_age_ms.map(writer).into_iter().collect()),
            written_ms: written_age_ms.map(|ms| NOW_MS - ms),
            ..Evidence::default()
        }
    }

    fn healthy() -> Evidence {
        topic(Log { start: 0, stable: 5, end: 5 }, Some(1_000))
    }

    fn no_errors() -> Related {
        Related { entries: Vec::new(), gaps: Vec::new() }
    }

    /// The causes, with a question mark for a hint.
    fn causes(findings: &[Finding]) -> String {
        let causes = findings.iter().map(|it| format!("{}{}", it.cause, if it.is_hint { "?" } else { "" }));
        causes.collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    fn check(evidence: &Evidence, of_topic: &str, for_readers: &str) {
        assert_eq!(causes(&evidence.findings(&no_errors())), of_topic);
        assert_eq!(causes(&evidence.findings_for_readers()), for_readers);
    }

    #[test]
    fn a_degraded_broker_with_replicas_is_named() {
        let (mut partition, mut condition) = (Partition::default(), BrokerCondition::default());
        (partition.replicas, partition.in_sync_replicas) = (vec![1, 2, 3], vec![1, 2]);
        for (broker, expected) in [(2, "slow-broker"), (3, "slow-broker?"), (4, "")] {
            (condition.broker, condition.degradation) = (broker, Some(Degradation::default()));
            let mut evidence = healthy();
            evidence.note_degraded(std::slice::from_ref(&partition), std::slice::from_ref(&condition));
            check(&evidence, expected, "");
        }
    }

    #[test]
    fn a_broken_link_is_not_slowness_and_is_a_hint_unless_writes_are_blocked() {
        let (mut partition, mut condition) = (Partition::default(), BrokerCondition::default());
        partition.replicas = vec![condition.broker];
        condition.degradation.get_or_insert_default().is_broken_link = true;
        let mut evidence = healthy();
        evidence.note_degraded(&[partition], &[condition]);
        check(&evidence, "broken-link?", "");
        evidence.blocked_writes.push(BlockedWrites::default());
        check(&evidence, "writes-stalled broken-link", "");
    }

    #[test]
    fn silence_is_a_finding_only_if_it_is_known_and_unexplained() {
        check(&healthy(), "", "");
        check(&topic(Log { start: 0, stable: 5, end: 5 }, Some(60_000)), "nobody-writes?", "");
        let mut empty = topic(Log::default(), None);
        check(&empty, "nobody-writes?", "");
        empty.closure = Some(crate::copies::Closure::Copy);
        check(&empty, "closed-by-copy", "closed-by-copy?");
        (empty.closure, empty.partitions_count) = (None, 2);
        check(&empty, "", "");
        check(&topic(Log { start: 5, stable: 5, end: 5 }, None), "records-deleted?", "records-deleted?");
    }

    #[test]
    fn a_purged_repartition_topic_is_healthy() {
        let purged = topic(Log { start: 5, stable: 5, end: 5 }, Some(1_000));
        check(&Evidence { name: "app-counts-repartition".to_owned(), ..purged }, "", "");
    }

    #[test]
    fn replicas_count_only_if_writes_fail() {
        let mut evidence = healthy();
        evidence.troubled = vec![(Trouble::UnderReplicated, String::new())];
        check(&evidence, "", "");
        evidence.troubled.extend([(Trouble::UnderMinIsr, String::new()), (Trouble::NoLeader, String::new())]);
        check(&evidence, "no-leader too-few-replicas", "too-few-replicas");
    }

    #[test]
    fn aborted_records_are_a_hint_after_committed_ones() {
        let mut evidence = healthy();
        evidence.aborted = Some(Aborted { count: 3, committed_ms: None });
        check(&evidence, "only-aborted", "only-aborted");
        evidence.aborted = Some(Aborted { count: 3, committed_ms: Some(0) });
        check(&evidence, "only-aborted?", "only-aborted?");
    }

    #[test]
    fn a_near_topic_counts_if_the_records_go_there() {
        let near = |first_age_ms| Near {
            name: "ordres".to_owned(),
            written_ms: Some(NOW_MS),
            writers: vec![writer(first_age_ms)],
        };
        check(&Evidence { near: vec![near(5_000)], ..healthy() }, "", "");
        check(&Evidence { near: vec![near(500)], ..healthy() }, "similar-topic?", "");
        let empty = || topic(Log::default(), None);
        check(&Evidence { near: vec![near(5_000)], ..empty() }, "similar-topic?", "similar-topic?");
        check(&Evidence { near: vec![Near::default()], ..empty() }, "nobody-writes?", "");
        let missing = Evidence {
            missing: Some(Error::Options(String::new())),
            near: vec![near(5_000)],
            ..Evidence::default()
        };
        let findings = missing.findings(&no_errors());
        assert_eq!(causes(&findings), "topic-missing similar-topic?");
        assert!(findings[0].text.ends_with("Did you mean ordres?"));
    }

    #[test]
    fn an_idle_topic_beside_a_busy_one_alarms_no_reader() {
        let beside_orders = |name: &str, written_age_ms: Option<i64>, first_age_ms| {
            let end = i64::from(written_age_ms.is_some());
            let writers = vec![writer(first_age_ms)];
            let near = vec![Near { name: "orders".to_owned(), written_ms: Some(NOW_MS), writers }];
            Evidence {
                name: name.to_owned(),
                near,
                ..topic(Log { start: 0, stable: end, end }, written_age_ms)
            }
        };
        check(&beside_orders("orders-eu", Some(5_000), 500), "", "");
        check(&beside_orders("orders-eu", Some(90_000), 500), "nobody-writes?", "");
        check(&beside_orders("orders-eu", None, 500), "similar-topic?", "similar-topic?");
        check(&beside_orders("orders.DLT", None, 500), "nobody-writes?", "");
        check(&beside_orders("order", Some(90_000), 100_000), "similar-topic?", "");
        check(&beside_orders("order", Some(90_000), 500), "similar-topic?", "similar-topic?");
    }

    #[test]
    fn an_empty_retry_topic_beside_an_earlier_one_alarms_no_reader() {
        let empty = |name: &str, busy: &str| {
            let near = Near { name: busy.to_owned(), written_ms: Some(NOW_MS), writers: vec![writer(500)] };
            Evidence { name: name.to_owned(), near: vec![near], ..topic(Log::default(), None) }
        };
        check(&empty("orders-retry-2000", "orders-retry-1000"), "nobody-writes?", "");
        check(&empty("orders-dlt", "orders-retry"), "nobody-writes?", "");
        check(&empty("orders-dlt", "orders-dlq"), "similar-topic?", "similar-topic?");
    }

    #[test]
    fn an_expired_transactional_id_is_named_until_its_producer_writes() {
        let mut one = RememberedError::default();
        (one.code, one.last_timestamp_ms) = (Some(ErrorCode::InvalidProducerIdMapping), NOW_MS - 80_000);
        let errors = Related { entries: vec![(Tie::Topic, one)], gaps: Vec::new() };
        let silent = topic(Log { start: 0, stable: 5, end: 5 }, Some(90_000));
        assert_eq!(causes(&silent.findings(&errors)), "transactional-id-expired");
        assert_eq!(causes(&healthy().findings(&errors)), "");
    }

    #[test]
    fn a_refusal_is_a_hint_once_its_client_has_written() {
        for (api, age_ms, expected) in [
            ("Produce", 500, "producer-refused"),
            ("Produce", 5_000, "producer-refused?"),
            ("Fetch", 500, ""),
        ] {
            let mut one = RememberedError::default();
            (one.client_id, one.api) = ("app".to_owned(), Some(api.to_owned()));
            one.last_timestamp_ms = NOW_MS - age_ms;
            let errors = Related { entries: vec![(Tie::Topic, one)], gaps: Vec::new() };
            assert_eq!(causes(&healthy().findings(&errors)), expected);
        }
    }
}
