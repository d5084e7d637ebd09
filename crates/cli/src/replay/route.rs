//! Decides for each record of the source whether it is sent, with which payload, and where to.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow};
use ottla_admin::dead_letters::{DeadLetter, headers_for_replay};
use ottla_admin::filter::{Filter, Search, Verdict};
use ottla_admin::schemas::{Decoder, Part, RegistryError, View};
use ottla_admin::units::duration_text;
use ottla_client_sdk::internals::with_payload_of;
use ottla_client_sdk::{ConsumerRecord, Partitioner, TopicPartition};

use super::ReplayArgs;
use super::reader::Originals;
use super::topics::Topics;
use crate::output::remark;
use crate::produce::{CompressionArg, configured_partitioner};
use crate::search;
use crate::session::Session;

/// Maximum number of unusable records that are listed on standard error.
const LISTED_MAX: usize = 20;
/// The minimum that a batch header and a record's own fields add to its content.
const OVERHEAD_BYTES: usize = 68;

pub enum Route {
    /// The filters reject the record.
    Excluded,
    /// An earlier run has sent or skipped it.
    Done,
    Send(Outgoing),
    /// It may be selected, but cannot be sent for this reason.
    Unusable(String),
}

pub struct Outgoing {
    /// The record of the source, with the payload of its original if it had none.
    pub record: ConsumerRecord,
    pub topic: String,
    /// `None` if the partitioner chooses.
    pub partition: Option<i32>,
    pub letter: Option<DeadLetter>,
}

pub struct Router<'a> {
    pub topics: Topics,
    /// The topics from which payloads have been requested.
    pub read_topics: BTreeSet<String>,
    pub partitioner: Partitioner,
    args: &'a ReplayArgs,
    filter: Filter,
    search: Search,
    /// Only the `--header` conditions, which can exclude a dead letter before its payload is read.
    header_search: Search,
    /// The same as `search`, but never reported.
    silent_search: Search,
    decoder: Decoder,
    originals: Originals,
    has_undecided: bool,
    listed: BTreeSet<(i32, i64)>,
}

/// Why a record has no destination. A `String` concerns only that record, while an error ends the run.
enum Failure {
    Unusable(String),
    Fatal(anyhow::Error),
}

impl From<String> for Failure {
    fn from(reason: String) -> Failure {
        Failure::Unusable(reason)
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Failure {
        Failure::Fatal(error)
    }
}

impl Outgoing {
    /// The headers that are sent, which give the record fresh attempts.
    pub fn headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        headers_for_replay(&self.record)
    }

    /// The size of the key, value and headers that are sent.
    fn content_bytes(&self) -> usize {
        let headers = self.headers().flat_map(|(name, value)| [Some(name), value]);
        headers.chain([self.record.key(), self.record.value()]).flatten().map(<[u8]>::len).sum()
    }

    /// The topic from which the payload was read, unless that is the source.
    pub fn payload_topic(&self) -> Option<&str> {
        self.letter.as_ref().filter(|letter| letter.lacks_payload).map(|letter| letter.topic.as_str())
    }
}

impl<'a> Router<'a> {
    /// # Errors
    /// The schema file, the settings of the registry or the configured partitioner are invalid.
    pub fn new(args: &'a ReplayArgs, topics: Topics, session: &Session) -> Result<Router<'a>> {
        let filter = args.filters.filter();
        let headers = Filter { headers: filter.headers.clone(), ..Filter::default() };
        let partitioner = match (args.partitioner, &session.partitioner) {
            (None, Some(name)) => configured_partitioner(name)?,
            (given, _) => given.map(Into::into).unwrap_or_default(),
        };
        Ok(Router {
            partitioner,
            topics,
            read_topics: BTreeSet::new(),
            args,
            search: Search::new(&filter, Vec::new()),
            header_search: Search::new(&headers, Vec::new()),
            silent_search: Search::new(&filter, Vec::new()),
            filter,
            decoder: Decoder::new(session.registry()?).with_file(args.schemas.load()?),
            originals: Originals::new(&session.client),
            has_undecided: false,
            listed: BTreeSet::new(),
        })
    }

    /// Records that are done are searched too, so that a repeated command reports the same about its filters.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn route(&mut self, record: &ConsumerRecord, is_done: bool) -> Result<Route> {
        if let Some(into) =
            self.args.into.as_ref().filter(|_| is_done && !self.args.overwrite && record.key().is_some())
            && let Some(values) = self.topics.current_values(into).await?
        {
            values.add_replayed(record);
        }
        match self.decide(record.clone(), is_done).await {
            Ok(route) => Ok(route),
            Err(Failure::Unusable(_)) if is_done => Ok(Route::Done),
            Err(Failure::Unusable(reason)) => Ok(Route::Unusable(reason)),
            Err(Failure::Fatal(error)) => Err(error),
        }
    }

    /// Prints why a record is unusable, unless it or too many others have been listed.
    pub fn list_unusable(&mut self, record: &ConsumerRecord, reason: &str) {
        let (topic, partition, offset) = (record.topic(), record.partition(), record.offset());
        if self.listed.len() <= LISTED_MAX && self.listed.insert((partition, offset)) {
            match self.listed.len() <= LISTED_MAX {
                true => {
                    remark(&format!("ottla: cannot replay {topic}-{partition} offset {offset}: {reason}"))
                }
                false => remark("ottla: more records cannot be replayed; --dry-run --output json lists all"),
            }
        }
    }

    /// Prints the notes of the search. Returns true if the filter is probably wrong. Undecided records do not
    /// count, since they are reported as unusable.
    pub fn report_search(&self) -> bool {
        let is_incomplete = !self.filter.is_empty() && search::report(&self.search);
        self.search.report().has_mistake || is_incomplete && !self.has_undecided
    }

    async fn decide(&mut self, mut record: ConsumerRecord, is_done: bool) -> Result<Route, Failure> {
        let letter = DeadLetter::of(&record).map_err(|error| error.to_string());
        // The filters must see the payload that would be sent.
        let restores_first = record.value().is_none()
            && self.filter.reads_payload()
            && self.header_search.verdict(&self.decoder, &record).await != Verdict::NoMatch;
        if restores_first && let Some(letter) = letter.clone()? {
            record = self.restore(&record, &letter).await?;
        }
        // A record that is done cannot make the result incomplete.
        if is_done && self.silent_search.verdict(&self.decoder, &record).await == Verdict::Undecided {
            return Ok(Route::Done);
        }
        match self.search.verdict(&self.decoder, &record).await {
            Verdict::NoMatch => return Ok(Route::Excluded),
            Verdict::Match if is_done => return Ok(Route::Done),
            Verdict::Match => {}
            Verdict::Undecided => {
                if self.args.skip_unusable {
                    self.require_registry(&record).await?;
                }
                self.has_undecided = true;
                return Err("the filter cannot decode or compare it".to_owned().into());
            }
        }
        let letter = letter?;
        if !restores_first && let Some(letter) = letter.as_ref().filter(|letter| letter.lacks_payload) {
            record = self.restore(&record, letter).await?;
        }
        self.address(record, letter).await.map(Route::Send)
    }

    /// A record must not be skipped permanently because of an outage.
    async fn require_registry(&self, record: &ConsumerRecord) -> Result<()> {
        for part in [Part::Key, Part::Value] {
            if let View::Unavailable(error) = self.decoder.view(record, part).await
                && !matches!(error, RegistryError::Absent(_))
            {
                return Err(anyhow!(
                    "--skip-unusable does not skip records while the schema registry is unavailable: {error}"
                ));
            }
        }
        Ok(())
    }

    /// Adds the payload of the original record to a dead letter that has none.
    async fn restore(
        &mut self,
        record: &ConsumerRecord,
        letter: &DeadLetter,
    ) -> Result<ConsumerRecord, Failure> {
        let location = letter.partition.zip(letter.offset);
        let (partition, offset) = location.ok_or_else(|| {
            "it has no payload, and no header names its original partition and offset".to_owned()
        })?;
        let place = TopicPartition::new(&letter.topic, partition);
        let missing =
            |why: &str| Failure::Unusable(format!("it has no payload, and {place} offset {offset} {why}"));
        if partition >= self.topics.partitions_count(&letter.topic).await?? {
            return Err(missing("is in a partition that does not exist"));
        }
        self.read_topics.insert(letter.topic.clone());
        let original = self.originals.get(&place, offset).await?.map_err(missing)?;
        // The headers have no topic id, so only the record itself can show that its offset has been reused.
        let newer_ms = original.timestamp_ms().saturating_sub(record.timestamp_ms());
        if u128::try_from(newer_ms).is_ok_and(|ms| ms > self.args.clock_skew.unwrap_or_default().as_millis())
        {
            return Err(missing(&format!(
                "is {} newer than the dead letter, so the topic may have been recreated (if not, use --clock-skew)",
                duration_text(newer_ms)
            )));
        }
        if record.key().is_some() && record.key() != original.key() {
            return Err(missing("has a different key"));
        }
        // A replayed tombstone that fails again names its own topic. Any other such record is a dead letter.
        let is_letter =
            |it: DeadLetter| it.lacks_payload && (it.topic != letter.topic || it.topic == record.topic());
        if matches!(DeadLetter::of(&original).map(|it| it.is_some_and(is_letter)), Ok(true)) {
            return Err(missing("is also a dead letter without a payload"));
        }
        Ok(with_payload_of(record, &original))
    }

    async fn address(
        &mut self,
        record: ConsumerRecord,
        letter: Option<DeadLetter>,
    ) -> Result<Outgoing, Failure> {
        let topic = self.args.into.clone().or_else(|| Some(letter.as_ref()?.topic.clone()));
        let topic = topic
            .or_else(|| self.args.fallback_topic.clone())
            .ok_or_else(|| "no header names its original topic: use --fallback-topic TOPIC".to_owned())?;
        if topic == self.args.source {
            return Err("its headers name the source as its original topic".to_owned().into());
        }
        let partitions_count = self.topics.partitions_count(&topic).await??;
        let mut partition = letter.as_ref().and_then(|letter| letter.partition).filter(|_| !self.args.by_key);
        if let Some(missing) = partition.take_if(|index| *index >= partitions_count)
            && self.args.partitioner.is_none()
        {
            return Err(format!(
                "topic {topic} has no partition {missing}: use --partitioner to place it by its key"
            )
            .into());
        }
        let outgoing = Outgoing { record, topic, partition, letter };
        let topic = &outgoing.topic;
        // A record that the broker refuses would abort the transaction of the records around it.
        if let Some(settings) = self.topics.settings(topic).await {
            if settings.is_compacted && outgoing.record.key().is_none() {
                return Err(format!("it has no key, and topic {topic} is compacted").into());
            }
            if matches!(self.args.compression, CompressionArg::None)
                && outgoing.content_bytes() + OVERHEAD_BYTES > settings.batch_bytes_max
            {
                return Err(format!(
                    "it exceeds max.message.bytes of topic {topic}: raise that, or use --compression"
                )
                .into());
            }
        }
        if outgoing.record.key().is_some() {
            self.check_partition(&outgoing, partitions_count).await?;
            self.check_newer_value(&outgoing).await?;
        }
        Ok(outgoing)
    }

    /// A key must not end up in a second partition of the destination.
    async fn check_partition(&mut self, outgoing: &Outgoing, partitions_count: i32) -> Result<(), Failure> {
        let topic = &outgoing.topic;
        if let Some(letter) = outgoing.letter.as_ref().filter(|_| outgoing.partition.is_some()) {
            if partitions_count > 1
                && self
                    .topics
                    .partitions_count(&letter.topic)
                    .await?
                    .is_ok_and(|count| count != partitions_count)
            {
                return Err(format!(
                    "its partition is one of topic {}, and topic {topic} has a different number of partitions: use --by-key",
                    letter.topic
                )
                .into());
            }
        } else if self.args.partitioner.is_none() && partitions_count > 1 {
            let (example, placement) = match self.topics.placement(topic).await {
                Some(placement) => (topic, Some(placement)),
                None => (&self.args.source, self.topics.placement(&self.args.source).await),
            };
            if let Some(placement) = placement.filter(|it| !it.hashes_like(self.partitioner)) {
                let name = placement.name;
                return Err(format!(
                    "the keys in topic {example} were placed by another partitioner: use --partitioner {name}"
                )
                .into());
            }
        }
        Ok(())
    }

    async fn check_newer_value(&mut self, outgoing: &Outgoing) -> Result<(), Failure> {
        if !self.args.overwrite
            && let Some(conflict) =
                self.topics.current_values(&outgoing.topic).await?.and_then(|it| it.conflict(outgoing))
        {
            let policy = match self.topics.settings(&outgoing.topic).await {
                Some(_) => "is compacted",
                None => "may be compacted, which only the DescribeConfigs permission shows",
            };
            return Err(
                format!("{conflict}, and the topic {policy}: use --overwrite to send it anyway").into()
            );
        }
        Ok(())
    }
}
