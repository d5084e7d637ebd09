//! The concurrent consumer, and changes of a subscription.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client_sdk::typed::{Decoder, SchemaRegistry};
use ottla_client_sdk::{
    Client, Compression, ConcurrentConsumer, ConcurrentOptions, Error, ErrorCode, Fault, FaultEvent,
    GroupOptions, HandlerError, Order, Position, Record, TopicPartition,
};
use ottla_integration_tests::Broker;
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::sdk::{
    HEARTBEAT, QUICK_GROUPS, Rebalancing, client, concurrent, delivered, run, subscriptions, take, until,
};
use tokio::sync::{mpsc, oneshot};

use super::consumer_protocol::{create, write};

/// Runs a test on topic `t`, whose one partition has a record for each of these keys.
fn with_keys(keys: &str, test: impl AsyncFnOnce(&Client, GroupOptions)) {
    let broker = Broker::start_with(&[QUICK_GROUPS, &[("ottla.faults.enable", "true")]].concat());
    run(async {
        let client = client(&broker.bootstrap()).await;
        let producer = client.producer().start().await.expect("a producer");
        let mut deliveries = Vec::new();
        for key in keys.as_bytes().chunks(1) {
            let record = Record::to("t").partition(0).key(key).value("v").header("own", Some(b"h"));
            deliveries.push(producer.send(record).await.expect("queued"));
        }
        delivered(deliveries).await;
        test(&client, Rebalancing::Eager.member(&client, "g").subscribe(["t"])).await;
    });
}

async fn committed(client: &Client) -> i64 {
    client.admin().committed_offsets("g").await.expect("offsets")[&TopicPartition::new("t", 0)]
}

/// A running handler, which returns what is sent here.
type Call = oneshot::Sender<Result<(), HandlerError>>;

struct Calls(mpsc::UnboundedReceiver<(i64, Call)>);

impl Calls {
    fn start(options: ConcurrentOptions) -> (ConcurrentConsumer, Calls) {
        let (calls, receiver) = mpsc::unbounded_channel();
        let consumer = options.retry_backoff(Duration::ZERO, Duration::ZERO).start(move |record| {
            let (call, result) = oneshot::channel();
            calls.send((record.offset(), call)).expect("the test runs");
            async { result.await.expect("told to panic") }
        });
        (consumer.expect("valid options"), Calls(receiver))
    }

    /// The next calls are for these offsets, and no other one has begun.
    async fn expect<const COUNT: usize>(&mut self, offsets: [i64; COUNT]) -> [Call; COUNT] {
        let mut calls = Vec::new();
        for _ in offsets {
            calls.push(self.0.recv().await.expect("a call"));
        }
        calls.extend(tokio::time::timeout(HEARTBEAT, self.0.recv()).await.ok().flatten());
        calls.sort_by_key(|(offset, _)| *offset);
        let (begun, calls): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
        assert_eq!(begun, offsets);
        calls.try_into().expect("just compared")
    }

    async fn answer(&mut self, offset: i64, result: Result<(), HandlerError>) {
        let [call] = self.expect([offset]).await;
        call.send(result).expect("the handler waits");
    }
}

fn succeed(call: Call) {
    call.send(Ok(())).expect("the handler waits");
}

#[test]
fn kills_and_rebalances_lose_nothing() {
    let broker = Broker::start_with(QUICK_GROUPS);
    run(async {
        let client = client(&broker.bootstrap()).await;
        join_all(Rebalancing::ALL.map(|it| concurrent::kills_and_rebalances_lose_nothing(&client, it))).await;
    });
}

#[test]
fn a_member_follows_its_subscription() {
    let broker = Broker::start_with(QUICK_GROUPS);
    let address = broker.bootstrap();
    run(join_all(Rebalancing::ALL.map(|it| subscriptions::a_member_follows_its_subscription(&address, it))));
}

#[test]
fn a_slow_key_holds_up_others_when_it_fills_the_buffer() {
    with_keys("aabbbac", async |client, group| {
        let (consumer, mut calls) = Calls::start(group.concurrent(10).buffer_records(3));
        let [slow, other] = calls.expect([0, 2]).await;
        succeed(other);
        calls.answer(3, Ok(())).await;
        calls.answer(4, Ok(())).await;
        until(async || consumer.statistics().records.total >= 6).await;
        calls.expect([]).await;
        let statistics = consumer.statistics();
        assert_eq!(statistics.lag, Some(7));
        let handlers = statistics.handlers.unwrap();
        assert_eq!((handlers.records.total, handlers.running, handlers.buffered_records), (3, 1, 3));
        consumer.handle().commit_offsets(&[(TopicPartition::new("t", 0), 5)]).await.unwrap();
        assert_eq!(committed(client).await, 0);
        succeed(slow);
        let _running = calls.expect([1, 6]).await;
        consumer.handle().commit().await.unwrap();
        assert_eq!(committed(client).await, 1);
    });
}

#[test]
fn a_shutdown_repeats_nothing_after_other_keys_have_run_ahead_of_a_busy_one() {
    with_keys(&"ab".repeat(1500), async |client, group| {
        let (consumer, mut calls) = Calls::start(group.concurrent(10));
        let [busy, other] = calls.expect([0, 1]).await;
        succeed(other);
        for _ in 1..500 {
            succeed(calls.0.recv().await.unwrap().1);
        }
        calls.expect([]).await;
        let finish = async {
            succeed(busy);
            let mut count = 501;
            while let Some((_, call)) = calls.0.recv().await {
                succeed(call);
                count += 1;
            }
            count
        };
        let (closed, count) = tokio::join!(consumer.close(), finish);
        closed.unwrap();
        assert_eq!(committed(client).await, count);
    });
}

#[test]
fn a_stuck_partition_leaves_room_for_others_and_continues_in_order() {
    with_keys(&"a".repeat(100), async |client, group| {
        create(client, "u", 1).await;
        let options = group.subscribe(["t", "u"]).concurrent(5).ahead_max(2).buffer_bytes(20_000);
        let (_consumer, mut calls) = Calls::start(options);
        let [stuck] = calls.expect([0]).await;
        write(client, "u", [0]).await;
        calls.answer(0, Ok(())).await;
        succeed(stuck);
        for expected in 1..100 {
            let (offset, call) = calls.0.recv().await.unwrap();
            assert_eq!(offset, expected);
            succeed(call);
        }
    });
}

#[test]
fn lag_is_unknown_before_the_assignment_and_zero_for_an_empty_one() {
    with_keys("a", async |client, group| {
        assert_eq!(client.consumer().start().unwrap().statistics().lag, None);
        let admin = client.admin();
        admin.add_fault(&Fault::error(ErrorCode::CoordinatorLoadInProgress).api("JoinGroup")).await.unwrap();
        let consumer = group.concurrent(1).drain_max(Duration::ZERO).start(|_| pending()).unwrap();
        assert_eq!(consumer.statistics().lag, None);
        admin.clear_faults().await.unwrap();
        until(async || consumer.statistics().lag == Some(1)).await;
        consumer.handle().subscribe([""; 0]);
        until(async || consumer.statistics().lag == Some(0)).await;
    });
}

#[test]
fn only_bad_records_become_dead_letters_after_a_decoding_error() {
    with_keys("a", async |client, group| {
        let producer = client.producer().start().await.unwrap();
        producer.send(Record::to("t").key("a").value(&[0, 0, 0, 0, 1, 2])).await.unwrap().await.unwrap();
        let mut reader = client.consumer().start().unwrap();
        reader.assign_topic("t", Position::Beginning).await.unwrap();
        let records = take(&mut reader, 2).await;
        let down = SchemaRegistry::options(&format!("http://127.0.0.1:{}", free_port())).build().unwrap();
        let decode = async |registry: &SchemaRegistry, index: usize| {
            Decoder::<i32>::json_schema(registry).decode_value(&records[index]).await.unwrap_err()
        };
        let (bad, outage) = (decode(&down, 0).await, decode(&down, 1).await);
        let misconfigured = decode(&SchemaRegistry::of(client), 1).await;

        let (consumer, mut calls) =
            Calls::start(group.concurrent(1).attempts_max(2).dead_letter_topic("dead"));
        calls.answer(0, Err(HandlerError::from_decoding(bad))).await;
        for _ in 0..3 {
            calls.answer(1, Err(HandlerError::from_decoding(outage.clone()))).await;
        }
        calls.answer(1, Err("the first attempt that counts".into())).await;
        calls.answer(1, Err(HandlerError::from_decoding(misconfigured))).await;
        assert_eq!(consumer.statistics().handlers.unwrap().dead_letters, 1);
        let error = consumer.run_until(pending::<()>()).await.unwrap_err();
        assert!(matches!(error, Error::Handler { offset: 1, attempts: 5, .. }), "{error}");
    });
}

#[test]
fn a_rebalance_waits_for_handlers_and_repeats_nothing() {
    with_keys("aabc", async |client, group| {
        let (_consumer, mut calls) = Calls::start(group.concurrent(2));
        let [first, third] = calls.expect([0, 2]).await;
        client.admin().start_fault_event(&FaultEvent::Rebalance { group: "g".into() }).await.unwrap();
        calls.expect([]).await;
        succeed(first);
        let [second] = calls.expect([1]).await;
        [second, third].into_iter().for_each(succeed);
        calls.answer(3, Ok(())).await;
        until(async || client.admin().describe_group("g").await.unwrap().state == "Stable").await;
        assert!(committed(client).await >= 3);
        calls.expect([]).await;
    });
}

#[test]
fn handlers_are_cancelled_at_the_deadline_and_when_the_partition_is_lost() {
    with_keys("aa", async |client, group| {
        let (consumer, mut calls) = Calls::start(group.concurrent(2).order(Order::None).drain_max(HEARTBEAT));
        let group = || "g".to_owned();
        for event in [
            FaultEvent::Rebalance { group: group() },
            FaultEvent::ExpireMember { group: group(), member: None },
        ] {
            let [mut hung, other] = calls.expect([0, 1]).await;
            succeed(other);
            client.admin().start_fault_event(&event).await.unwrap();
            hung.closed().await;
        }
        let [first, mut hung] = calls.expect([0, 1]).await;
        succeed(first);
        until(async || consumer.handle().commit().await.is_ok() && committed(client).await == 1).await;
        consumer.close().await.unwrap();
        hung.closed().await;
        assert_eq!(committed(client).await, 1);
    });
}

#[test]
fn the_last_failure_stops_the_consumer_after_earlier_records_have_finished() {
    with_keys("abb", async |client, group| {
        let (consumer, mut calls) = Calls::start(group.concurrent(5).attempts_max(2));
        let [earlier, panicking] = calls.expect([0, 1]).await;
        drop(panicking);
        calls.answer(1, Err("no stock".into())).await;
        calls.expect([]).await;
        succeed(earlier);
        let error = consumer.run_until(pending::<()>()).await.unwrap_err();
        assert!(matches!(error, Error::Handler { offset: 1, attempts: 2, .. }), "{error}");
        assert!(error.to_string().contains("no stock"), "{error}");
        assert_eq!(committed(client).await, 1);
    });
}

#[test]
fn a_handler_that_hangs_has_failed_after_work_max() {
    with_keys("a", async |_, group| {
        let consumer = group.work_max(HEARTBEAT).concurrent(1).attempts_max(2).start(|_| pending()).unwrap();
        let error = consumer.run_until(pending::<()>()).await.unwrap_err();
        assert!(error.to_string().contains("attempt 2: it took longer than work_max"), "{error}");
    });
}

#[test]
fn a_record_is_passed_only_when_its_dead_letter_is_written() {
    with_keys("ab", async |client, group| {
        assert!(group.clone().commit_every(None).concurrent(1).start(|_| pending()).is_err());
        let options = group.concurrent(5).order(Order::Partition).attempts_max(2);
        let (consumer, mut calls) = Calls::start(options.clone().dead_letter_topic("dead"));
        calls.answer(0, Err(HandlerError::fatal("wrong password"))).await;
        let error = consumer.run_until(pending::<()>()).await.unwrap_err();
        assert!(matches!(error, Error::Handler { offset: 0, attempts: 1, .. }), "{error}");

        assert!(options.clone().dead_letter_topic("t").start(|_| pending()).is_err());
        let (consumer, mut calls) = Calls::start(options.clone().dead_letter_topic("not a name"));
        calls.answer(0, Err(HandlerError::permanent("garbled"))).await;
        let error = consumer.run_until(pending::<()>()).await.unwrap_err();
        assert!(matches!(error, Error::DeadLetter { offset: 0, .. }), "{error}");

        let (consumer, mut calls) = Calls::start(options.dead_letter_topic("dead"));
        calls.answer(0, Err("first".into())).await;
        calls.answer(0, Err("second".into())).await;
        calls.answer(1, Ok(())).await;
        consumer.close().await.unwrap();
        assert_eq!(committed(client).await, 2);

        let mut reader = client.consumer().start().unwrap();
        reader.assign_topic("dead", Position::Beginning).await.unwrap();
        let letter = take(&mut reader, 1).await.remove(0);
        assert_eq!((letter.key(), letter.value()), (Some(&b"a"[..]), Some(&b"v"[..])));
        let headers = letter
            .headers()
            .map(|(name, value)| format!("{}={}", name.escape_ascii(), value.unwrap().escape_ascii()));
        assert_eq!(
            headers.collect::<Vec<_>>().join(" ").replace("__dlq.errors", ""),
            "own=h .topic=t .partition=0 .offset=0 .group=g .delivery.count=2 .message=second"
        );
    });
}

#[test]
fn a_large_record_becomes_a_dead_letter_that_a_pattern_does_not_bring_back() {
    with_keys("", async |client, group| {
        let producer = client.producer().compression(Compression::Lz4).start().await.unwrap();
        producer.send(Record::to("t").value(&vec![0; 2 << 20])).await.unwrap().await.unwrap();
        let (consumer, mut calls) = Calls::start(group.concurrent(1).dead_letter_topic("t.dlq"));
        calls.answer(0, Err(HandlerError::permanent("garbled"))).await;
        until(async || consumer.statistics().handlers.unwrap().dead_letters == 1).await;
        consumer.handle().subscribe_pattern("t.*").unwrap();
        until(async || consumer.statistics().records.total == 2).await;
        calls.expect([]).await;
        consumer.close().await.unwrap();
    });
}

#[test]
fn an_unknown_error_of_the_broker_does_not_stop_the_consumer() {
    with_keys("a", async |client, group| {
        let fault = Fault::error(ErrorCode::UnknownServerError).api("JoinGroup").times(1);
        client.admin().add_fault(&fault).await.unwrap();
        let (consumer, mut calls) = Calls::start(group.concurrent(1));
        calls.answer(0, Ok(())).await;
        assert_eq!(consumer.statistics().errors, 1);
        consumer.close().await.unwrap();
    });
}

#[test]
fn a_cooperative_member_that_is_closed_while_it_joins_commits_its_work() {
    with_keys("a", async |client, _| {
        let group = Rebalancing::Cooperative.member(client, "g").subscribe(["t"]);
        let (consumer, mut calls) = Calls::start(group.concurrent(1));
        let [call] = calls.expect([0]).await;
        let admin = client.admin();
        admin.add_fault(&Fault::delay(10 * HEARTBEAT).api("JoinGroup").times(2)).await.unwrap();
        admin.start_fault_event(&FaultEvent::Rebalance { group: "g".into() }).await.unwrap();
        until(async || admin.list_faults().await.unwrap()[0].hits > 0).await;
        let finish = async {
            until(async || admin.describe_group("g").await.unwrap().state != "PreparingRebalance").await;
            succeed(call);
        };
        tokio::join!(consumer.close(), finish).0.unwrap();
        assert_eq!(committed(client).await, 1);
    });
}
