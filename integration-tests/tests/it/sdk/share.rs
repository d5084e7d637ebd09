//! The share consumer of the client crate.

use std::collections::BTreeSet;

use ottla_client_sdk::{
    Client, ConfigChange, ErrorCode, NewTopic, Record, Resource, ShareConsumer, ShareOptions, ShareRecord,
};
use ottla_integration_tests::sdk::{client, run};
use ottla_integration_tests::{Broker, Cluster};

use super::consumer_protocol::{create, write};

/// A topic, and a group of the same name that reads it from the beginning, without a backoff.
pub(super) async fn queue(client: &Client, name: &str, partitions: i32) -> ShareOptions {
    create(client, name, partitions).await;
    from_beginning(client, name).await
}

async fn from_beginning(client: &Client, name: &str) -> ShareOptions {
    let settings = [("share.auto.offset.reset", "earliest"), ("ottla.share.retry.backoff.ms", "0")];
    let changes = settings.map(|(key, value)| ConfigChange::Set(key.to_owned(), value.to_owned()));
    client.admin().alter_configs(&Resource::Group(name.to_owned()), &changes).await.expect("set");
    client.consumer().share_group(name).subscribe([name])
}

async fn next(member: &mut ShareConsumer, offset: i64, delivery_count: i16) -> ShareRecord {
    let record = member.recv().await.expect("a record");
    assert_eq!((record.offset(), record.delivery_count()), (offset, delivery_count));
    record
}

#[test]
fn only_released_records_are_delivered_again() {
    let broker = Broker::start_default();
    run(async {
        let client = client(&broker.bootstrap()).await;
        let options = queue(&client, "outcomes", 1).await.fetch_records(1);
        write(&client, "outcomes", [0; 4]).await;
        let mut member = options.clone().start().unwrap();
        next(&mut member, 0, 1).await.accept();
        next(&mut member, 1, 1).await.reject();
        next(&mut member, 2, 1).await.release();
        drop(next(&mut member, 2, 2).await);
        let mut renewed = next(&mut member, 2, 3).await;
        renewed.renew();
        member.commit().await.unwrap();
        assert!(member.lock_duration().is_some());

        let mut other = options.start().unwrap();
        let held = next(&mut other, 3, 1).await;
        renewed.accept();
        member.commit().await.unwrap();
        other.close().await.unwrap();
        next(&mut member, 3, 2).await.accept();
        drop(held);
        member.close().await.unwrap();
    });
}

#[test]
fn members_get_each_record_once() {
    let broker = Broker::start_default();
    run(async {
        let client = client(&broker.bootstrap()).await;
        let options = queue(&client, "jobs", 3).await.fetch_records(70);
        write(&client, "jobs", (0..3000).map(|number| number % 3)).await;
        let (mut one, mut other) = (options.clone().start().unwrap(), options.start().unwrap());
        let mut seen = BTreeSet::new();
        while seen.len() < 3000 {
            let (mut ones, mut others) = (Vec::new(), Vec::new());
            tokio::select! {
                received = one.recv_many(&mut ones, 50) => received.unwrap(),
                received = other.recv_many(&mut others, 50) => received.unwrap(),
            };
            for record in ones.into_iter().chain(others) {
                assert!(seen.insert((record.partition(), record.offset())), "{record:?}");
                record.accept();
            }
        }
        one.close().await.unwrap();
        other.close().await.unwrap();
    });
}

#[test]
fn markers_of_transactions_are_passed_over() {
    let broker = Broker::start_default();
    run(async {
        let client = client(&broker.bootstrap()).await;
        let mut member = queue(&client, "marked", 1).await.start().unwrap();
        let mut producer = client.producer().transactional("marker").start().await.unwrap();
        for offset in [0, 2, 4] {
            let transaction = producer.begin();
            let _delivery = transaction.send(Record::to("marked").value("v")).await.unwrap();
            transaction.commit().await.unwrap();
            next(&mut member, offset, 1).await.accept();
        }
        member.close().await.unwrap();
    });
}

#[test]
fn no_more_is_locked_than_is_asked_for_whichever_brokers_have_records() {
    let cluster = Cluster::start(&[]);
    run(async {
        let client = client(&cluster.bootstrap()).await;
        let topic = NewTopic::new("spread").assignments([vec![1], vec![2], vec![3]]);
        client.admin().create_topic(&topic).await.expect("created");
        let options = from_beginning(&client, "spread").await.fetch_records(100);
        write(&client, "spread", [0, 0, 1, 1, 2, 2]).await;
        for _ in 0..6 {
            let (mut member, mut records) = (options.clone().start().unwrap(), Vec::new());
            member.recv_many(&mut records, 1).await.unwrap();
            assert_eq!(records[0].delivery_count(), 1, "{records:?}");
            records.into_iter().for_each(ShareRecord::accept);
            member.close().await.unwrap();
        }
    });
}

#[test]
fn an_expired_lock_is_neither_renewed_nor_acknowledged() {
    let broker = Broker::start_with(&[
        ("group.share.min.record.lock.duration.ms", "1000"),
        ("group.share.record.lock.duration.ms", "1000"),
    ]);
    run(async {
        let client = client(&broker.bootstrap()).await;
        let mut member = queue(&client, "late", 1).await.start().unwrap();
        write(&client, "late", [0]).await;
        let mut expired = next(&mut member, 0, 1).await;
        // The member counts from the reply, so a little behind the broker. One more expiry leaves no doubt.
        let _later = (next(&mut member, 0, 2).await, next(&mut member, 0, 3).await);
        expired.renew();
        assert_eq!(member.commit().await.unwrap_err().code(), Some(ErrorCode::InvalidRecordState));
        expired.accept();
        assert_eq!(member.commit().await.unwrap_err().code(), Some(ErrorCode::InvalidRecordState));
        next(&mut member, 0, 4).await.accept();
    });
}
