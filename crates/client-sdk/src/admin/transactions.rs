//! Transactions, as their coordinators and as partitions see them (KIP-664).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, ProducerState, TopicRequest,
};
use ottla_protocol::generated::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
use ottla_protocol::generated::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_protocol::wire::{Message, Str};

use super::Admin;
use crate::ErrorCode;
use crate::client::Route;
use crate::coordinator::{self, Key};
use crate::error::{Error, check, code_of};
use crate::offsets::{self, TopicPartition};

const LIST_TRANSACTIONS_VERSIONS: (i16, i16) = (0, 2);
const DESCRIBE_TRANSACTIONS_VERSIONS: (i16, i16) = (0, 0);
const DESCRIBE_PRODUCERS_VERSIONS: (i16, i16) = (0, 0);
const INIT_PRODUCER_ID_VERSIONS: (i16, i16) = (0, 5);
const WRITE_TXN_MARKERS_VERSIONS: (i16, i16) = (1, 2);
/// Most transactional ids or partitions in one request.
const NAMED_MAX: usize = 500;
const STATE_TOPIC: &str = "__transaction_state";
/// The states in which partitions may lack the transaction's marker.
const OPEN_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

/// A transactional id and its latest transaction, as its coordinator sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DescribedTransaction {
    /// The transactional id.
    pub id: String,
    /// `Empty`, `Ongoing`, `PrepareCommit`, `PrepareAbort`, `PrepareEpochFence`, `CompleteCommit` or `CompleteAbort`.
    pub state: String,
    /// The coordinator's broker id.
    pub coordinator: i32,
    /// The producer id that belongs to the transactional id.
    pub producer_id: i64,
    /// The producer's epoch. Producers with a lower one are fenced.
    pub producer_epoch: i16,
    /// How long a transaction may be open before the coordinator aborts it.
    pub timeout: Duration,
    /// When the transaction began, in milliseconds since 1970 by the coordinator's clock; `None` unless it is open.
    pub start_timestamp_ms: Option<i64>,
    /// The duration of the longest transaction that its producer has recently committed. Ids that differ only
    /// in trailing numbers count as one producer. `None` with Kafka, if no transaction is open, or if the
    /// coordinator has not seen a commit yet.
    pub usual_duration: Option<Duration>,
    /// The partitions in which it has not ended, without those of topics that this client may not describe.
    pub partitions: Vec<TopicPartition>,
}

impl DescribedTransaction {
    /// Whether a transaction has begun, and has not ended in all of its partitions.
    #[must_use]
    pub fn is_open(&self) -> bool {
        OPEN_STATES.contains(&self.state.as_str())
    }

    fn from_wire(said: &TransactionState, coordinator: i32) -> DescribedTransaction {
        let partitions = said.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| TopicPartition::new(&topic.topic, *partition))
        });
        let mut described = DescribedTransaction {
            id: said.transactional_id.to_string(),
            state: said.transaction_state.to_string(),
            coordinator,
            producer_id: said.producer_id,
            producer_epoch: said.producer_epoch,
            timeout: Duration::from_millis(u64::try_from(said.transaction_timeout_ms).unwrap_or(0)),
            start_timestamp_ms: None,
            usual_duration: u64::try_from(said.usual_duration_ms).ok().map(Duration::from_millis),
            partitions: partitions.collect(),
        };
        described.partitions.sort();
        // Kafka keeps the time after the transaction has ended.
        described.start_timestamp_ms =
            Some(said.transaction_start_time_ms).filter(|ms| *ms >= 0 && described.is_open());
        described
    }
}

/// A transactional id as its coordinator lists it. [`Admin::describe_transactions`] has the details.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedTransaction {
    /// The transactional id.
    pub id: String,
    /// See [`DescribedTransaction::state`].
    pub state: String,
    /// The coordinator's broker id.
    pub coordinator: i32,
    /// The producer id that belongs to the transactional id.
    pub producer_id: i64,
}

impl ListedTransaction {
    /// Whether a transaction has begun, and has not ended in all of its partitions.
    #[must_use]
    pub fn is_open(&self) -> bool {
        OPEN_STATES.contains(&self.state.as_str())
    }
}

/// An idempotent or transactional producer, as a partition remembers it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActiveProducer {
    /// Its producer id.
    pub id: i64,
    /// The epoch of its last batch or marker.
    pub epoch: i16,
    /// The sequence number of its last record; -1 if there is none in this epoch.
    pub last_sequence: i32,
    /// The timestamp of its last batch or marker, in milliseconds since 1970.
    pub last_timestamp_ms: Option<i64>,
    /// The epoch of the coordinator that wrote its last marker; `None` before the first one.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of its open transaction, if it has one.
    pub transaction_start_offset: Option<i64>,
}

impl ActiveProducer {
    fn from_wire(said: &ProducerState) -> ActiveProducer {
        ActiveProducer {
            id: said.producer_id,
            // Only this API has 32 bits for an epoch.
            epoch: i16::try_from(said.producer_epoch).unwrap_or(-1),
            last_sequence: said.last_sequence,
            last_timestamp_ms: Some(said.last_timestamp).filter(|ms| *ms >= 0),
            coordinator_epoch: Some(said.coordinator_epoch).filter(|epoch| *epoch >= 0),
            transaction_start_offset: Some(said.current_txn_start_offset).filter(|offset| *offset >= 0),
        }
    }
}

/// A transaction that is open in a partition. Readers of committed records get nothing from its first offset on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransaction {
    /// The partition.
    pub place: TopicPartition,
    /// The offset of its first record there.
    pub start_offset: i64,
    /// Its producer.
    pub producer: ActiveProducer,
    /// The id under which a coordinator will end it. `None` if it is hanging: no coordinator will. Coordinators hide the ids that this
    /// client may not describe, so that their transactions look the same.
    pub transactional_id: Option<String>,
}

impl OpenTransaction {
    /// A sentence for people, to follow any advice to abort a transaction.
    pub const ABORT_WARNING: &str = "If it belongs to a Flink job, restart the job instead: Flink commits it after its restart, and an abort loses its records.";
}

impl Admin {
    /// The transactional ids of all online brokers that this client may describe, by id. `states` selects some of
    /// [`DescribedTransaction::state`]; if it is empty, all are listed.
    ///
    /// # Errors
    /// [`Error::Unsupported`] for Kafka before 3.0; errors that keep a broker from answering.
    pub async fn list_transactions(&self, states: &[&str]) -> Result<Vec<DescribedTransaction>, Error> {
        let mut retries = self.retries::<ListTransactionsRequest>();
        loop {
            let once = async { self.describe_transactions(&self.list_ids(states).await?).await };
            match retries.attempt(once).await {
                Ok(mut described) => {
                    // A state may have changed between the list and the description.
                    described.retain(|one| states.is_empty() || states.contains(&one.state.as_str()));
                    return Ok(described);
                }
                Err(error) => retries.pause(error).await?,
            }
        }
    }

    /// Like [`Admin::list_transactions`], but without details, so that it takes one request for each broker however many ids there are.
    ///
    /// # Errors
    /// The same as for [`Admin::list_transactions`].
    pub async fn list_transactional_ids(&self, states: &[&str]) -> Result<Vec<ListedTransaction>, Error> {
        self.list_ids(states).await
    }

    fn list_ids<'a>(&'a self, states: &'a [&'a str]) -> BoxFuture<'a, Result<Vec<ListedTransaction>, Error>> {
        Box::pin(async move {
            let state_filters = states.iter().map(|state| Str::from(*state)).collect();
            let request = ListTransactionsRequest { state_filters, ..ListTransactionsRequest::default() };
            let judge = |broker: i32, response: &ListTransactionsResponse| {
                let what = format!("broker {broker}: ListTransactions");
                check(response.error_code, |code| Error::Refused { what, code, message: None })
            };
            let mut listed = Vec::new();
            for (coordinator, response) in
                self.ask_coordinators(&request, LIST_TRANSACTIONS_VERSIONS, judge).await?
            {
                listed.extend(response.transaction_states.iter().map(|said| ListedTransaction {
                    id: said.transactional_id.to_string(),
                    state: said.transaction_state.to_string(),
                    coordinator,
                    producer_id: said.producer_id,
                }));
            }
            listed.sort_by(|a, b| a.id.cmp(&b.id));
            Ok(listed)
        })
    }

    /// The latest transactions of listed ids, by id, without those that have expired since.
    ///
    /// # Errors
    /// Errors that keep a broker from answering; the code `NotCoordinator` if an id has moved since it was listed. List it again then.
    pub async fn describe_transactions(
        &self,
        listed: &[ListedTransaction],
    ) -> Result<Vec<DescribedTransaction>, Error> {
        let mut by_coordinator = BTreeMap::<i32, Vec<Str>>::new();
        for one in listed {
            by_coordinator.entry(one.coordinator).or_default().push(Str::from(one.id.as_str()));
        }
        let mut described = Vec::new();
        for (broker, ids) in by_coordinator {
            for some in ids.chunks(NAMED_MAX) {
                let request =
                    DescribeTransactionsRequest { transactional_ids: some.to_vec(), ..Default::default() };
                let response: DescribeTransactionsResponse =
                    self.client.call(Route::Broker(broker), &request, DESCRIBE_TRANSACTIONS_VERSIONS).await?;
                for said in &response.transaction_states {
                    match code_of(said.error_code) {
                        ErrorCode::None => described.push(DescribedTransaction::from_wire(said, broker)),
                        ErrorCode::TransactionalIdNotFound => {}
                        code => return Err(Error::transaction(&said.transactional_id, code)),
                    }
                }
            }
        }
        described.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(described)
    }

    /// A transactional id and its latest transaction.
    ///
    /// # Errors
    /// The code `TransactionalIdNotFound` when no producer has used the id, or it has expired; [`Error::Unsupported`] for Kafka before
    /// 3.0.
    pub async fn describe_transaction(&self, id: &str) -> Result<DescribedTransaction, Error> {
        let request =
            DescribeTransactionsRequest { transactional_ids: vec![Str::from(id)], ..Default::default() };
        let judge = |response: &DescribeTransactionsResponse| {
            let said = response.transaction_states.first();
            let said = said.ok_or_else(|| Error::transaction(id, ErrorCode::UnknownServerError))?;
            check(said.error_code, |code| Error::transaction(id, code))
        };
        let key = Key::Transaction(id);
        let response =
            coordinator::ask(&self.client, key, &request, DESCRIBE_TRANSACTIONS_VERSIONS, judge).await?;
        let said = response.transaction_states.first().expect("judged");
        Ok(DescribedTransaction::from_wire(said, coordinator::find(&self.client, key).await?))
    }

    /// Aborts the `Ongoing` transaction of an id in all of its partitions, and fences its producer, as a new producer with this id
    /// would. A commit that reaches the coordinator first is completed.
    ///
    /// Returns the transaction as it was before. In any other state there is nothing to abort, and nothing is done.
    ///
    /// # Errors
    /// The same as for [`Admin::describe_transaction`]: an id that does not exist is not created. The code
    /// `TransactionalIdAuthorizationFailed` without the right to write with the id.
    pub async fn abort_transaction(&self, id: &str) -> Result<DescribedTransaction, Error> {
        let described = self.describe_transaction(id).await?;
        if described.state != "Ongoing" {
            return Ok(described);
        }
        let request = InitProducerIdRequest {
            transactional_id: Some(Str::from(id)),
            transaction_timeout_ms: i32::try_from(described.timeout.as_millis())
                .expect("it came from the wire"),
            ..InitProducerIdRequest::default()
        };
        // The answer is CONCURRENT_TRANSACTIONS until all markers are written.
        let judge = |response: &InitProducerIdResponse| {
            check(response.error_code, |code| Error::transaction(id, code))
        };
        coordinator::ask(&self.client, Key::Transaction(id), &request, INIT_PRODUCER_ID_VERSIONS, judge)
            .await?;
        Ok(described)
    }

    /// The producers that partitions remember, by producer id, from the leader of each.
    ///
    /// # Errors
    /// [`Error::Topic`], [`Error::NoSuchPartition`]; [`Error::Partition`] without the right to read the topic;
    /// [`Error::Unsupported`] for Kafka before 2.8.
    pub async fn describe_producers(
        &self,
        places: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Vec<ActiveProducer>>, Error> {
        let request = |places: &[&TopicPartition]| {
            let topics = places.chunk_by(|a, b| a.topic == b.topic).map(|places| TopicRequest {
                name: places[0].topic.clone(),
                partition_indexes: places.iter().map(|place| place.partition).collect(),
                ..TopicRequest::default()
            });
            DescribeProducersRequest { topics: topics.collect(), ..DescribeProducersRequest::default() }
        };
        let read = |response: DescribeProducersResponse| {
            let mut found = Vec::new();
            for topic in &response.topics {
                for said in &topic.partitions {
                    check(said.error_code, |code| Error::partition(&topic.name, said.partition_index, code))?;
                    let mut producers: Vec<_> =
                        said.active_producers.iter().map(ActiveProducer::from_wire).collect();
                    producers.sort_by_key(|producer| producer.id);
                    found.push((TopicPartition::new(&topic.name, said.partition_index), producers));
                }
            }
            Ok(found)
        };
        let found = self.ask_leaders(places, request, DESCRIBE_PRODUCERS_VERSIONS, read).await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// The transactions that are open in these partitions for the whole time of the call, each with the id under which a coordinator
    /// knows it. Those without one are hanging, which Kafka's older protocol allows (KIP-890).
    ///
    /// # Errors
    /// Those of [`Admin::describe_producers`] and [`Admin::list_transactions`]. If a transaction seems to be hanging, also
    /// [`Error::Topic`] without the right to describe `__transaction_state`, and [`Error::TimedOut`] while a coordinator is offline.
    pub async fn open_transactions(&self, places: &[TopicPartition]) -> Result<Vec<OpenTransaction>, Error> {
        let mut open = self.open_in_partitions(places).await?;
        if open.is_empty() {
            return Ok(open);
        }
        name_transactions(&mut open, &self.list_transactions(&OPEN_STATES).await?);
        if open.iter().any(|one| one.transactional_id.is_none()) {
            name_transactions(&mut open, &self.open_at_every_coordinator().await?);
        }
        // A transaction that has ended meanwhile is unknown to its coordinator, too.
        let mut places: Vec<_> = open.iter().map(|one| one.place.clone()).collect();
        places.dedup();
        let still = self.open_in_partitions(&places).await?;
        open.retain(|one| {
            still.iter().any(|now| (&now.place, now.start_offset) == (&one.place, one.start_offset))
        });
        Ok(open)
    }

    fn open_in_partitions<'a>(
        &'a self,
        places: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<OpenTransaction>, Error>> {
        Box::pin(async move {
            let mut open = Vec::new();
            for (place, producers) in self.describe_producers(places).await? {
                open.extend(producers.into_iter().filter_map(|producer| {
                    let start_offset = producer.transaction_start_offset?;
                    Some(OpenTransaction {
                        place: place.clone(),
                        start_offset,
                        producer,
                        transactional_id: None,
                    })
                }));
            }
            Ok(open)
        })
    }

    /// All open transactions. A plain list silently lacks those of a coordinator that is offline, or moves while brokers are asked.
    fn open_at_every_coordinator(&self) -> BoxFuture<'_, Result<Vec<DescribedTransaction>, Error>> {
        Box::pin(async move {
            let mut retries = self.retries::<ListTransactionsRequest>();
            loop {
                let listed = retries.attempt(async {
                    let before = self.coordinator_epochs().await?;
                    let listed = self.list_transactions(&OPEN_STATES).await?;
                    match self.coordinator_epochs().await? == before {
                        true => Ok(listed),
                        false => Err(Error::topic(STATE_TOPIC, ErrorCode::CoordinatorLoadInProgress)),
                    }
                });
                match listed.await {
                    Ok(listed) => return Ok(listed),
                    Err(error) => retries.pause(error).await?,
                }
            }
        })
    }

    /// The leader epochs of the coordinators' partitions, provided that each has a leader.
    async fn coordinator_epochs(&self) -> Result<Vec<i32>, Error> {
        let partitions = match self.describe_topic(STATE_TOPIC).await {
            Ok(topic) => topic.partitions,
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Vec::new(),
            Err(error) => return Err(error),
        };
        let epochs = partitions.iter().map(|partition| match partition.leader {
            Some(_) => Ok(partition.leader_epoch),
            None => Err(Error::partition(STATE_TOPIC, partition.index, ErrorCode::LeaderNotAvailable)),
        });
        epochs.collect()
    }

    /// Aborts a hanging transaction in its partition, by writing a marker there as a coordinator would.
    ///
    /// # Errors
    /// [`Error::Options`] if a coordinator knows the transaction: it could still be committed in its other partitions, so use
    /// [`Admin::abort_transaction`]. [`Error::Partition`] with `ClusterAuthorizationFailed` without the right to alter the cluster, and
    /// with `InvalidProducerEpoch` or `TransactionCoordinatorFenced` if the transaction has ended since it was found.
    pub async fn abort_hanging_transaction(&self, open: &OpenTransaction) -> Result<(), Error> {
        let OpenTransaction { place, producer, .. } = open;
        if let Some(id) = &open.transactional_id {
            return Err(Error::Options(format!(
                "{place}: the transaction is not hanging: abort it by its id, {id:?}. {}",
                OpenTransaction::ABORT_WARNING
            )));
        }
        let request = |_: &[&TopicPartition]| {
            let (name, partition_indexes) = (place.topic.clone(), vec![place.partition]);
            let marker = WritableTxnMarker {
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                transaction_result: false,
                topics: vec![WritableTxnMarkerTopic { name, partition_indexes, ..Default::default() }],
                // A higher epoch would fence the real coordinator in this partition.
                coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
                ..WritableTxnMarker::default()
            };
            WriteTxnMarkersRequest { markers: vec![marker], ..WriteTxnMarkersRequest::default() }
        };
        let read = |response: WriteTxnMarkersResponse| {
            let refused = |code| Error::partition(&place.topic, place.partition, code);
            let said = response.markers.first().and_then(|marker| marker.topics.first()?.partitions.first());
            check(said.ok_or_else(|| refused(ErrorCode::UnknownServerError))?.error_code, refused)
        };
        self.ask_leaders(std::slice::from_ref(place), request, WRITE_TXN_MARKERS_VERSIONS, read).await?;
        Ok(())
    }

    /// Sends requests to the leaders of these partitions until `read` accepts each answer. If one fails, all are asked again.
    async fn ask_leaders<Q: Message + Sync, R: Message + Send, T>(
        &self,
        places: &[TopicPartition],
        request: impl Fn(&[&TopicPartition]) -> Q,
        versions: (i16, i16),
        read: impl Fn(R) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        for place in places {
            offsets::check_exists(&self.client, place).await?;
        }
        let mut topics: Vec<Str> = places.iter().map(|place| place.topic.clone()).collect();
        topics.dedup();
        let mut retries = self.retries::<Q>();
        loop {
            let asked = retries.attempt(async {
                let mut by_leader: BTreeMap<i32, Vec<&TopicPartition>> = BTreeMap::new();
                for place in places {
                    let topic = self.client.topic(&place.topic).await?;
                    let leader = topic.partition(place.partition).and_then(|partition| partition.leader);
                    let nobody =
                        || Error::partition(&place.topic, place.partition, ErrorCode::LeaderNotAvailable);
                    by_leader.entry(leader.ok_or_else(nobody)?).or_default().push(place);
                }
                let mut answers = Vec::new();
                for (leader, led) in &by_leader {
                    for some in led.chunks(NAMED_MAX) {
                        let response =
                            self.client.call(Route::Broker(*leader), &request(some), versions).await?;
                        answers.push(read(response)?);
                    }
                }
                Ok(answers)
            });
            match asked.await {
                Ok(answers) => return Ok(answers),
                Err(error) => retries.pause(error).await?,
            }
            self.client
                .refresh(&topics, false, retries.left())
                .await
                .map_err(|error| retries.as_own(error))?;
        }
    }
}

/// Adds the ids of those transactions whose partition will get a marker from a coordinator. Epochs do not matter: a marker also ends
/// what its producer has begun in an earlier one.
fn name_transactions(open: &mut [OpenTransaction], known: &[DescribedTransaction]) {
    let by_producer: BTreeMap<i64, _> = known.iter().map(|known| (known.producer_id, known)).collect();
    for one in open {
        if let Some(known) =
            by_producer.get(&one.producer.id).filter(|known| known.partitions.contains(&one.place))
        {
            one.transactional_id = Some(known.id.clone());
        }
    }
}
