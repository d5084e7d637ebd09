//! The client crate against Apache Kafka.

use futures_util::future::join_all;
use ottla_client_sdk::typed::Json;
use ottla_client_sdk::{Client, HandlerError, NewTopic, Partitioner, Position, Record};
use ottla_integration_tests::kafka::Kafka;
use ottla_integration_tests::sdk::{
    QUICK_GROUPS, Rebalancing, client, concurrent, processor, run, subscriptions, until,
};

#[test]
fn concurrent_consumers_and_changes_of_subscriptions_work_with_kafka() {
    let kafka = Kafka::start_briefly(QUICK_GROUPS);
    let address = kafka.address().to_string();
    run(join_all(Rebalancing::ALL.map(|it| subscriptions::a_member_follows_its_subscription(&address, it))));
    run(async {
        let client = client(&address).await;
        join_all(Rebalancing::ALL.map(|it| concurrent::kills_and_rebalances_lose_nothing(&client, it))).await;
    });
    run(async { a_garbled_record_becomes_a_dead_letter(&client(&address).await).await });
}

#[test]
fn processors_count_each_record_once_on_kafka() {
    let aborts_soon = [("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500")];
    let kafka = Kafka::start_briefly(&[QUICK_GROUPS, &aborts_soon].concat());
    run(async {
        let client = client(&kafka.address().to_string()).await;
        let protocols = [Rebalancing::Cooperative, Rebalancing::Consumer];
        join_all(protocols.map(|it| processor::kills_and_rebalances_count_each_record_once(&client, it)))
            .await;
    });
}

async fn a_garbled_record_becomes_a_dead_letter(client: &Client) {
    client.admin().create_topic(&NewTopic::new("numbers").partitions(5)).await.expect("created");
    let producer =
        client.producer().partitioner(Partitioner::ConsistentRandom).start().await.expect("started");
    for value in ["one", "2"] {
        let delivery =
            producer.send(Record::to("numbers").key("123456789").value(value)).await.expect("queued");
        assert_eq!(delivery.await.expect("written").partition, 2);
    }
    let options = Rebalancing::Eager.member(client, "numbers").subscribe(["numbers"]).concurrent(2);
    let consumer = options.dead_letter_topic("garbled").start(|record| async move {
        Json::decode_value::<u8>(&record).map(drop).map_err(HandlerError::permanent)
    });
    let consumer = consumer.expect("valid options");
    until(async || consumer.statistics().handlers.is_some_and(|it| it.records.total == 1)).await;
    until(async || consumer.statistics().lag == Some(0)).await;
    let mut reader = client.consumer().start().expect("valid options");
    reader.assign_topic("garbled", Position::Beginning).await.expect("created by its first record");
    assert_eq!(reader.recv().await.expect("a dead letter").value(), Some(&b"one"[..]));
}
