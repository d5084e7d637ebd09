//! Fetches from one broker: one request at a time, the next one as soon as the answer has arrived.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse};
use ottla_transport::client::ClientError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::Shared;
use super::assignment::{FetchPlan, FetchTarget};
use super::gaps::Stalls;
use super::session::{Session, TOPIC_IDS_SINCE};
use crate::connection::Connection;
use crate::error::{Error, code_of};
use crate::reading::attempt::{batches, readable_end};

/// From version 4 on, batches have the current format.
const FETCH_VERSIONS: (i16, i16) = (4, 18);
/// The first version with the consumer's rack (KIP-392).
const RACK_SINCE: i16 = 11;
/// How long a broker may wait at first if some partitions are left out of the request.
const PARTIAL_WAIT: Duration = Duration::from_millis(20);
/// A broker that has not answered for this long, in addition to the time that it may wait for records, may no longer
/// lead.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// How long the broker may wait for records.
#[derive(Default)]
struct FetchWait {
    time: Duration,
    held_bytes: usize,
}

impl FetchWait {
    /// Short while partitions are left out because `held_bytes` of them are buffered, since they may soon be needed
    /// again. Doubles as long as the program takes nothing of that data.
    fn next(&mut self, held_bytes: usize, longest: Duration) -> Duration {
        let time = match held_bytes {
            0 => longest,
            same if same == self.held_bytes => self.time * 2,
            _ => PARTIAL_WAIT,
        };
        *self = FetchWait { time: time.min(longest), held_bytes };
        self.time
    }
}

/// Runs until it is aborted.
pub(super) async fn run(shared: Arc<Shared>, broker: i32, work: Arc<Notify>) {
    let mut connection: Option<Connection> = None;
    let mut session = Session::default();
    let (mut wait, mut stalls) = (FetchWait::default(), Stalls::default());
    loop {
        let plan = shared.assignment().plan(broker, &shared.options);
        if plan.targets.is_empty() {
            let retry_at = async {
                match plan.retry_at {
                    Some(when) => sleep_until(when).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = work.notified() => {}
                () = retry_at => {}
            }
            continue;
        }
        if connection.take_if(|connection| connection.needs_replacement()).is_some() {
            session.reset();
        }
        let fetched = {
            let wait = wait.next(plan.held_bytes, shared.options.wait_max);
            let fetch = fetch(&shared, broker, &mut connection, &mut session, &plan, wait);
            let (mut fetch, begun) = (pin!(fetch), Instant::now());
            loop {
                tokio::select! {
                    fetched = &mut fetch => break fetched,
                    () = sleep(shared.options.wait_max + SILENCE_MAX) => {
                        note_silence(&shared, broker, &plan.targets, begun);
                    }
                }
            }
        };
        let accepted = fetched.map(|response| {
            let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            let is_idle = response.throttle_time_ms == 0 && partitions.all(|data| batches(data).is_none());
            accept(&shared, &mut session, &plan.targets, response);
            is_idle
        });
        let checked = match (accepted, &connection) {
            (Ok(true), Some(connection)) => stalls.check(&shared, connection, &plan.targets).await,
            (accepted, _) => accepted.map(drop),
        };
        if let Err(error) = checked {
            connection = None;
            session.reset();
            fail_fetch(&shared, &plan.targets, &error);
        }
    }
}

/// Looks for new leaders, whose fetchers can continue while this one waits.
fn note_silence(shared: &Shared, broker: i32, targets: &[FetchTarget], since: Instant) {
    shared.refresh_leaders.store(true, Ordering::Relaxed);
    shared.wake_supervisor.notify_one();
    if shared.options.client.throttled_until().is_none_or(|until| until + SILENCE_MAX < Instant::now()) {
        let source = ClientError::Timeout(since.elapsed());
        let error = Error::Connection { broker: broker.to_string().into(), source };
        let mut assignment = shared.assignment();
        targets.iter().for_each(|target| assignment.end_unknown_at(target, &error));
    }
}

async fn fetch(
    shared: &Shared,
    broker: i32,
    connection: &mut Option<Connection>,
    session: &mut Session,
    plan: &FetchPlan,
    wait: Duration,
) -> Result<FetchResponse, Error> {
    let (options, targets) = (&shared.options, &plan.targets);
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(options.client.dedicated_connection(broker).await?),
    };
    let has_ids = targets.iter().all(|one| !one.topic_id.is_zero());
    let newest = if has_ids { FETCH_VERSIONS.1 } else { TOPIC_IDS_SINCE - 1 };
    let version = connection.version::<FetchRequest>((FETCH_VERSIONS.0, newest))?;
    let wait_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
    let size = |bytes: usize| i32::try_from(bytes).expect("checked when the consumer started");
    let mut request = FetchRequest {
        replica_id: -1,
        max_wait_ms: wait_ms,
        min_bytes: options.min_bytes,
        max_bytes: size(options.fetch_bytes),
        isolation_level: options.isolation.code(),
        rack_id: options
            .rack
            .clone()
            .filter(|_| version >= RACK_SINCE && !plan.hides_rack)
            .unwrap_or_default(),
        ..FetchRequest::default()
    };
    session.fill(&mut request, targets, version, size(options.partition_bytes));
    let limit = options.client.request_max() + Duration::from_millis(u64::from(wait_ms.unsigned_abs()));
    let begun = Instant::now();
    let response = connection.call_within(&request, version, limit).await?;
    shared.assignment().meters.latency.add(begun.elapsed());
    Ok(response)
}

fn accept(shared: &Shared, session: &mut Session, targets: &[FetchTarget], response: FetchResponse) {
    match code_of(response.error_code) {
        ErrorCode::None => session.answered(response.session_id),
        ErrorCode::FetchSessionIdNotFound
        | ErrorCode::InvalidFetchSessionEpoch
        | ErrorCode::FetchSessionTopicIdError => {
            session.reset();
            return;
        }
        code => {
            session.reset();
            let error = Error::Refused { what: "Fetch".to_owned(), code, message: None };
            return fail_fetch(shared, targets, &error);
        }
    }
    for node in &response.node_endpoints {
        shared.options.client.update_address(node.node_id, &node.host, node.port);
    }
    let mut assignment = shared.assignment();
    for topic in response.responses {
        // By name or by id, as in the request.
        let is_of_topic = |one: &&FetchTarget| match topic.topic_id.is_zero() {
            true => one.place.topic == topic.topic,
            false => one.topic_id == topic.topic_id,
        };
        let Some(name) = targets.iter().find(is_of_topic).map(|one| &one.place.topic) else { continue };
        for data in topic.partitions {
            let place = (name, data.partition_index);
            let asked = targets.binary_search_by(|one| (&one.place.topic, one.place.partition).cmp(&place));
            if let Ok(at) = asked {
                let is_well = data.error_code == ErrorCode::None.code();
                let end = is_well.then(|| readable_end(&data, shared.options.isolation));
                session.note_end(&targets[at].place, end);
                assignment.accept(&targets[at], data, &shared.options);
            }
        }
    }
    for one in targets.iter().filter(|one| !one.has_end) {
        if let Some(end) = session.end(&one.place) {
            assignment.keep_end(one, end);
        }
    }
    assignment.wake();
    drop(assignment);
    shared.wake_supervisor.notify_one();
}

fn fail_fetch(shared: &Shared, targets: &[FetchTarget], error: &Error) {
    {
        let mut assignment = shared.assignment();
        for one in targets {
            assignment.fetch_failed(one, error.clone());
        }
        assignment.wake();
    }
    shared.wake_supervisor.notify_one();
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::fetch::{FetchableTopicResponse, PartitionData};

    use super::*;
    use crate::client::Client;
    use crate::metadata::{Partition, Topic};
    use crate::offsets::{Position, TopicPartition};

    /// One fetch from a broker that has granted a session and returns only what has changed.
    fn fetch_once(shared: &Shared, session: &mut Session, news: Option<PartitionData>) {
        let partition = Partition { leader: Some(1), ..Partition::default() };
        let topic = Topic { name: "t".into(), partitions: vec![partition], ..Topic::default() };
        shared.assignment().update_topic(&topic, Duration::MAX);
        let targets = shared.assignment().plan(1, &shared.options).targets;
        session.fill(&mut FetchRequest::default(), &targets, TOPIC_IDS_SINCE - 1, 1000);
        let partitions = news.into_iter().collect();
        let topic = FetchableTopicResponse { topic: "t".into(), partitions, ..Default::default() };
        let response = FetchResponse { session_id: 7, responses: vec![topic], ..Default::default() };
        accept(shared, session, &targets, response);
    }

    #[tokio::test]
    async fn who_comes_back_to_an_idle_partition_knows_its_end() {
        let consumer = Client::options("nowhere:1").unconnected().consumer().start().unwrap();
        let (mut session, place) = (Session::default(), TopicPartition::new("t", 0));
        consumer.assign([(place.clone(), Position::Offset(5))]);
        let news = PartitionData { high_watermark: 5, last_stable_offset: 5, ..Default::default() };
        fetch_once(consumer.shared(), &mut session, Some(news));
        assert_eq!(consumer.end(&place), Some(5));
        consumer.seek(&place, Position::Offset(5)).unwrap();
        fetch_once(consumer.shared(), &mut session, None);
        assert_eq!(consumer.end(&place), Some(5));
    }

    #[tokio::test]
    async fn a_gap_moves_the_position_and_the_lag_unless_the_program_has_sought_meanwhile() {
        let mut consumer = Client::options("nowhere:1").unconnected().consumer().start().unwrap();
        let (mut session, place) = (Session::default(), TopicPartition::new("t", 0));
        consumer.assign([(place.clone(), Position::Offset(5))]);
        for (seeks, position) in [(true, 5), (false, 9)] {
            let empty = PartitionData { high_watermark: 9, last_stable_offset: 9, ..Default::default() };
            fetch_once(consumer.shared(), &mut session, Some(empty));
            let target = consumer.shared().assignment().plan(1, &consumer.shared().options).targets.remove(0);
            assert!(consumer.shared().assignment().is_stalled(&target));
            if seeks {
                consumer.seek(&place, Position::Offset(5)).unwrap();
            }
            consumer.shared().assignment().skip_gap(&target, 9);
            assert!(futures_util::FutureExt::now_or_never(consumer.recv()).is_none());
            assert_eq!(consumer.position(&place), Some(position));
        }
        assert_eq!(consumer.statistics().lag, Some(0));
    }

    #[test]
    fn a_program_that_takes_nothing_has_its_broker_asked_ever_less() {
        let mut wait = FetchWait::default();
        let held = [0, 7, 7, 7, 5, 5, 5, 5, 5, 5, 5, 0, 5];
        let waits = held.map(|bytes| wait.next(bytes, Duration::from_millis(500)).as_millis());
        assert_eq!(waits, [500, 20, 40, 80, 20, 40, 80, 160, 320, 500, 500, 500, 20]);
    }
}
