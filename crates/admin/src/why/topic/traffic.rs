//! The findings that come from the shapes of a topic's curves, and of those of its writers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::{command, option};
use ottla_client_sdk::{Admin, TopicWriter};

use crate::history::{ClientName, HOUR, History, Kind, Measure, Query, Subject};
use crate::lookups::PATIENCE;
use crate::omissions;
use crate::units::{bytes_text, compact_text, count_text};
use crate::why::shapes::{Curve, LASTING_MS, lopsided};
use crate::why::{Cause, Finding, SHORT_HISTORY_MS, needed, span};

/// How far back the curves of partitions and clients are asked for, which may be many.
const RECENT: Duration = Duration::from_secs(300);
const RECENT_STEP: Duration = Duration::from_secs(15);
/// Producers are short-lived if each third of the time has this many new ones, and each writes at most this many records.
const NEW_PRODUCERS_MIN: f64 = 4.0;
const RECORDS_PER_PRODUCER_MAX: f64 = 5.0;
/// Fewer records are lopsided by chance, and Java's producer sticks to a partition for 16 KiB.
const LOPSIDED_RECORDS_MIN: i64 = 1000;
const LOPSIDED_BYTES_MIN: i64 = 32 << 10;
/// In records a second. A change among lower rates is chance.
const SHIFT_RATE_MIN: f64 = 5.0;
/// More consumers than this rarely follow one topic.
const READERS_MAX: f64 = 50.0;

/// The curves of a topic.
pub(super) struct Traffic {
    name: String,
    /// Of the whole topic, for an hour.
    whole: History,
    /// Of its partitions, and of clients.
    partitions: History,
    clients: History,
}

impl Traffic {
    /// `None` if the cluster keeps no history, or does not tell it soon.
    pub fn ask<'a>(admin: &'a Admin, name: &'a str) -> BoxFuture<'a, Option<Traffic>> {
        Box::pin(async move {
            let topics = [name];
            let recent = Query { age_max: RECENT, step: RECENT_STEP, ..Query::default() };
            let queries = [
                Query { kinds: &[Kind::Topic], topics: &topics, age_max: HOUR, ..Query::default() },
                Query { kinds: &[Kind::Partition], topics: &topics, ..recent },
                Query { kinds: &[Kind::Client], age_max: RECENT / 2, ..recent },
            ];
            let ask = |index: usize| {
                needed("the topic's history", 2 * PATIENCE, History::ask(admin, &queries[index]))
            };
            let (whole, partitions, clients) = tokio::join!(ask(0), ask(1), ask(2));
            let [partitions, clients] = [partitions, clients].map(|it| it.flatten().unwrap_or_default());
            let whole = whole??;
            for broker in &whole.silent_brokers {
                omissions::report(format!("the history of broker {broker} is unavailable"));
            }
            Some(Traffic { name: name.to_owned(), whole, partitions, clients })
        })
    }

    fn curve(&self, measure: Measure) -> Curve {
        Curve::of(&self.whole, &Subject::Topic(self.name.clone()), measure)
    }

    /// Its rates, as the end of a sentence.
    pub fn summary(&self) -> String {
        let subject = Subject::Topic(self.name.clone());
        let [written, sent] = [Measure::RecordsIn, Measure::RecordsOut]
            .map(|measure| compact_text(self.whole.rate(&subject, measure, Duration::from_secs(60))));
        let known = match self.whole.now_ms() - self.whole.known_since_ms(&subject) {
            ms @ ..SHORT_HISTORY_MS => format!(" (the history covers only the last {})", span(ms)),
            _ => String::new(),
        };
        format!(", {written} records/s in and {sent} out{known}")
    }

    /// What it got before it fell silent, if that was steady.
    pub fn former_rate(&self) -> Option<String> {
        let shift = self.curve(Measure::RecordsIn).shift(self.whole.now_ms())?;
        Some(format!("until then it received {} records/s", compact_text(shift.before)))
    }

    /// `offsets_count` is how many offsets its logs have.
    pub fn findings(
        &self,
        partitions_count: usize,
        offsets_count: i64,
        writers: &[TopicWriter],
    ) -> Vec<Finding> {
        let mut found = vec![self.short_lived_producers(writers), self.throttled(writers)];
        // What a silent broker has got would look like a drop, or like a hot partition elsewhere.
        if [&self.whole, &self.partitions].iter().all(|it| it.silent_brokers.is_empty()) {
            found.extend([
                self.hot_partition(partitions_count),
                self.shifted(),
                self.read_repeatedly(offsets_count),
            ]);
        }
        found.into_iter().flatten().map(|it| it.about(&self.name)).collect()
    }

    /// The clients that have lately written to the topic. Their curves are those of all topics.
    fn clients<'a>(
        &'a self,
        writers: &'a [TopicWriter],
    ) -> impl Iterator<Item = (&'a Subject, &'a ClientName)> {
        let recent = writers.iter().filter(|it| self.clients.now_ms() - it.last_timestamp_ms <= LASTING_MS);
        let names: BTreeSet<_> = recent.map(|it| (&it.client_id, it.host.trim_start_matches('/'))).collect();
        self.clients.series.keys().filter_map(move |subject| match subject {
            Subject::Client(it) if names.contains(&(&it.client_id, it.host.trim_start_matches('/'))) => {
                Some((subject, it))
            }
            _ => None,
        })
    }

    fn short_lived_producers(&self, writers: &[TopicWriter]) -> Option<Finding> {
        // Flink takes a new transactional id, and so a new producer id, for each checkpoint.
        if writers.iter().filter_map(|it| it.transactional_id.as_ref()).collect::<BTreeSet<_>>().len() > 2 {
            return None;
        }
        let repeats = |history: &History, subject: &Subject| {
            let thirds = |measure| Curve::of(history, subject, measure).thirds(history.now_ms());
            let records: f64 = thirds(Measure::RecordsIn).iter().sum();
            let kinds =
                [(Measure::ProducerIds, "new producer ids"), (Measure::Connections, "new connections")];
            kinds.into_iter().find_map(|(measure, what)| {
                let (each, count) = (thirds(measure), thirds(measure).iter().sum::<f64>());
                let [count_shown, records_shown] = [count, records].map(|it| count_text(it.round() as i64));
                let text =
                    format!("{count_shown} {what} for {records_shown} records in {}", span(LASTING_MS));
                let is_steady = each.iter().all(|count| *count >= NEW_PRODUCERS_MIN);
                is_steady.then_some((text, records <= count * RECORDS_PER_PRODUCER_MAX))
            })
        };
        let (of_topic, is_all) = repeats(&self.whole, &Subject::Topic(self.name.clone()))?;
        let lines = self.clients(writers).filter_map(|(subject, name)| {
            let (text, _) = repeats(&self.clients, subject).filter(|(_, is_short)| *is_short)?;
            Some(format!("client {} at {} has had {text}", name.client_id, name.host))
        });
        let lines = Some(lines.collect::<Vec<_>>()).filter(|lines| is_all || !lines.is_empty())?;
        Some(Finding::new(
            Cause::ShortLivedProducers,
            format!("An application creates a new producer for every few records: topic {} has had {of_topic}.", self.name),
            lines,
            "Create one producer and reuse it; it is thread-safe. Each new producer has to connect, authenticate and fetch metadata, and brokers keep its id for `producer.id.expiration.ms`.".to_owned(),
        ))
    }

    fn throttled(&self, writers: &[TopicWriter]) -> Option<Finding> {
        let window = Duration::from_millis(LASTING_MS.unsigned_abs());
        let held = self.clients(writers).filter_map(|(subject, name)| {
            let (paused_ms, ms) = self.clients.sum(subject, Measure::ThrottledMs, window);
            let rate = |measure| self.clients.rate(subject, measure, window);
            let line = format!(
                "client {} at {} was throttled for {} of the last {}, and writes {}/s",
                name.client_id,
                name.host,
                span(paused_ms.min(ms)),
                span(ms),
                bytes_text(rate(Measure::BytesIn) as i64)
            );
            (paused_ms * 10 >= LASTING_MS && rate(Measure::BytesIn) * 2.0 > rate(Measure::BytesOut))
                .then_some((name, line))
        });
        let (names, lines): (Vec<_>, Vec<_>) = held.unzip();
        let first = names.first()?;
        let user = first.user.strip_prefix("User:").unwrap_or(&first.user);
        let resolve = command("quota resolve", user, &option("client-id", &first.client_id));
        Some(Finding::new(
            Cause::ProducerThrottled,
            format!("Producers of topic {} are throttled by a quota.", self.name),
            lines,
            format!("{resolve} shows which quota applies. Increase it with `ottla quota set`."),
        ))
    }

    fn hot_partition(&self, partitions_count: usize) -> Option<Finding> {
        let history = &self.partitions;
        let subjects: Vec<&Subject> = history.series.keys().collect();
        let thirds: Vec<_> = subjects
            .iter()
            .map(|it| Curve::of(history, it, Measure::RecordsIn).thirds(history.now_ms()))
            .collect();
        let hot =
            |third: usize| lopsided(&Vec::from_iter(thirds.iter().map(|it| it[third])), partitions_count);
        let (index, share) =
            hot(2).filter(|(index, _)| (0..2).all(|third| hot(third).is_some_and(|it| it.0 == *index)))?;
        let Subject::Partition(place) = subjects[index] else { return None };
        let sum = |measure| history.sum(subjects[index], measure, RECENT);
        let ((records, ms), (bytes, _)) = (sum(Measure::RecordsIn), sum(Measure::BytesIn));
        let keys = command(
            "consume",
            &self.name,
            &format!("--partitions {} --from=-20 --format '{{key}}'", place.partition),
        );
        let finding = Finding::new(
            Cause::HotPartition,
            format!(
                "Partition {place} gets {:.0} % of the records, although the topic has {partitions_count} partitions.",
                share * 100.0
            ),
            vec![format!("it received {} records in {}", count_text(records), span(ms))],
            format!(
                "A single consumer in each group has to read them all. Check for a hot key, or a producer that sets the partition explicitly: {keys} shows the last keys."
            ),
        );
        (records >= LOPSIDED_RECORDS_MIN && bytes >= LOPSIDED_BYTES_MIN).then(|| finding.hint())
    }

    /// A drop to nothing is `nobody-writes`.
    fn shifted(&self) -> Option<Finding> {
        let now_ms = self.whole.now_ms();
        let written = self.curve(Measure::RecordsIn);
        let shift = written.shift(now_ms).filter(|it| it.before.max(it.after) >= SHIFT_RATE_MIN)?;
        written.counted(now_ms - LASTING_MS / 3).next()?;
        let (cause, verb, remedy) = match shift.after < shift.before {
            true => (
                Cause::WritesDropped,
                "dropped",
                "Look for a producer that has stopped, or that receives less input.",
            ),
            false => (
                Cause::WritesSurged,
                "surged",
                "Look for a new producer, a replay, or an application that writes in a loop.",
            ),
        };
        let text = format!(
            "Writes to topic {} have {verb} from {} to {} records/s, about {} ago.",
            self.name,
            compact_text(shift.before),
            compact_text(shift.after),
            span(now_ms - shift.at_ms)
        );
        Some(
            Finding::new(
                cause,
                text,
                Vec::new(),
                format!("{remedy} `ottla top` lists clients by throughput."),
            )
            .hint(),
        )
    }

    fn read_repeatedly(&self, offsets_count: i64) -> Option<Finding> {
        let [written, sent] =
            [Measure::RecordsIn, Measure::RecordsOut].map(|it| self.curve(it).thirds(self.whole.now_ms()));
        let usual = |written: f64| 2.0 * offsets_count.max(10) as f64 + READERS_MAX * written;
        let repeats = sent.iter().zip(written).all(|(sent, written)| *sent >= usual(written));
        let finding = Finding::new(
            Cause::ReadRepeatedly,
            format!("The same records of topic {} are being read repeatedly.", self.name),
            vec![format!(
                "it has {} records, and brokers have sent {} in {}",
                count_text(offsets_count),
                count_text(sent.iter().sum::<f64>() as i64),
                span(LASTING_MS)
            )],
            "Look for a consumer that seeks back, restarts without committing, or uses a new `group.id` each time. `ottla top` lists clients by throughput.".to_owned(),
        );
        repeats.then(|| finding.hint())
    }
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::TopicPartition;

    use super::*;
    use crate::why::shapes::tests::{draw, history};

    type Drawing = (Measure, fn(i64) -> i64);

    /// The causes after 150 s of a topic with three partitions and one writer. `shares` are the partitions' percentages.
    fn causes(drawings: &[Drawing], shares: [i64; 3]) -> Vec<&'static str> {
        let mut traffic = Traffic {
            name: "t".to_owned(),
            whole: history(150),
            partitions: history(150),
            clients: history(150),
        };
        let name = ClientName { client_id: "app".to_owned(), user: "ann".to_owned(), host: "::1".to_owned() };
        for (measure, at) in drawings {
            draw(&mut traffic.whole, &Subject::Topic("t".to_owned()), *measure, at);
            draw(&mut traffic.clients, &Subject::Client(name.clone()), *measure, at);
            for (index, share) in (0..).zip(shares) {
                let subject = Subject::Partition(TopicPartition::new("t", index));
                draw(&mut traffic.partitions, &subject, *measure, |s| at(s) * share / 100);
            }
        }
        let mut writer = TopicWriter::default();
        (writer.client_id, writer.host, writer.last_timestamp_ms) = (name.client_id, name.host, 150_000);
        traffic.findings(3, 1000, &[writer]).iter().map(|it| it.cause.name()).collect()
    }

    const EVEN: [i64; 3] = [33, 33, 34];
    const RECORDS: Drawing = (Measure::RecordsIn, |s| 50 * s);
    const BYTES: Drawing = (Measure::BytesIn, |s| 2000 * s);
    const FEW: Drawing = (Measure::RecordsIn, |s| s);

    #[test]
    fn each_shape_has_its_finding() {
        assert_eq!(causes(&[FEW, (Measure::ProducerIds, |s| s)], EVEN), ["short-lived-producers"]);
        assert_eq!(causes(&[FEW, (Measure::Connections, |s| s / 2)], EVEN), ["short-lived-producers"]);
        assert_eq!(
            causes(&[RECORDS, BYTES, (Measure::ThrottledMs, |s| 500 * s)], EVEN),
            ["producer-throttled"]
        );
        assert_eq!(causes(&[RECORDS, BYTES], [5, 90, 5]), ["hot-partition"]);
        assert_eq!(causes(&[(Measure::RecordsIn, |s| s + 50 * s.min(75))], EVEN), ["writes-dropped"]);
        assert_eq!(causes(&[(Measure::RecordsIn, |s| s + 50 * (s - 75).max(0))], EVEN), ["writes-surged"]);
        assert_eq!(causes(&[(Measure::RecordsOut, |s| 200 * s)], EVEN), ["read-repeatedly"]);
    }

    #[test]
    fn healthy_traffic_has_none() {
        let cases: [(&[Drawing], _); 6] = [
            (&[RECORDS, BYTES, (Measure::RecordsOut, |s| 1000 * s)], EVEN),
            (&[FEW, BYTES], [0, 100, 0]),
            (&[(Measure::RecordsIn, |s| s / 70 * 5000), BYTES], [0, 100, 0]),
            (&[FEW, (Measure::ProducerIds, |s| if s > 100 { 200 } else { 0 })], EVEN),
            (&[RECORDS, (Measure::Connections, |s| s / 5)], EVEN),
            (&[RECORDS, BYTES, (Measure::ThrottledMs, |s| 10 * s)], EVEN),
        ];
        for (index, (drawings, shares)) in cases.into_iter().enumerate() {
            assert_eq!(causes(drawings, shares), [""; 0], "case {index}");
        }
    }
}
