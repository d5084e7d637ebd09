//! A member that changes its subscription, against any broker.

use std::time::Duration;

use ottla_client_sdk::{Client, GroupConsumer, NewTopic, Record, TopicPartition};

use super::{Rebalancing, until};

/// Goes from a name to a pattern, which finds a new topic, to nothing, and back to the name.
pub async fn a_member_follows_its_subscription(bootstrap: &str, rebalancing: Rebalancing) {
    let client = Client::options(bootstrap).metadata_age_max(Duration::from_millis(200));
    let client = client.connect().await.expect("a broker");
    let producer = client.producer().start().await.expect("a producer");
    let [named, old, new, pattern] =
        ["in-1-not", "in-1", "in-2", r"in-\d"].map(|it| format!("{rebalancing:?}-{it}"));
    let write = async |topic: &str| {
        producer.send(Record::to(topic)).await.expect("queued").await.expect("written");
    };
    let create = async |topic: &str| {
        client.admin().create_topic(&NewTopic::new(topic).partitions(1)).await.expect("created");
        write(topic).await;
    };
    create(&named).await;
    create(&old).await;
    let options = rebalancing.member(&client, &named).commit_every(Some(Duration::from_secs(3600)));
    let mut member = options.subscribe([&named]).start().expect("valid options");
    let handle = member.handle().clone();
    expect(&mut member, &named, 0).await;

    handle.subscribe_pattern(&pattern).expect("a valid pattern");
    expect(&mut member, &old, 0).await;
    assert_eq!(handle.assignment(), [TopicPartition::new(&old, 0)]);
    // With the consumer protocol, finding it is up to the coordinator.
    if rebalancing != Rebalancing::Consumer {
        assert!(handle.subscribe_pattern("(").is_err());
        create(&new).await;
        expect(&mut member, &new, 0).await;
    }

    handle.subscribe([""; 0]);
    tokio::select! {
        () = until(async || handle.assignment().is_empty()) => {}
        unexpected = member.recv() => panic!("{unexpected:?}"),
    }
    write(&old).await;
    write(&named).await;
    handle.subscribe([&named]);
    expect(&mut member, &named, 1).await;
    assert_eq!(handle.assignment(), [TopicPartition::new(&named, 0)]);
    member.close().await.expect("committed");
}

async fn expect(member: &mut GroupConsumer, topic: &str, offset: i64) {
    let record = member.recv().await.expect("a record");
    assert_eq!((record.topic(), record.offset()), (topic, offset));
}
