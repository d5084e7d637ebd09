//! How the client crate's producers select partitions.

use std::collections::BTreeSet;

use ottla_client_sdk::{Error, Partitioner, Producer, Record};
use ottla_integration_tests::Broker;
use ottla_integration_tests::sdk::{client, run};

use super::consumer_protocol::create;

async fn partition(producer: &Producer, record: Record<'_>) -> Result<i32, Error> {
    Ok(producer.send(record).await?.await?.partition)
}

#[test]
fn a_function_selects_partitions_and_leaves_the_rest_to_the_partitioner() {
    let broker = Broker::start_default();
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "t", 5).await;
        let options = client.producer().partitioner(Partitioner::ConsistentRandom);
        let options = options.partition_by(|topic, _key, value, count| {
            assert_eq!((topic, count), ("t", 5));
            Some(String::from_utf8_lossy(value?).parse().expect("a number"))
        });
        let producer = options.clone().start().await.unwrap();
        let record = |value: &'static str| Record::to("t").key("k").value(value);
        assert_eq!(partition(&producer, record("3")).await.unwrap(), 3);
        assert_eq!(partition(&producer, record("3").partition(1)).await.unwrap(), 1);
        for outside in ["5", "-1"] {
            let error = partition(&producer, record(outside)).await.unwrap_err();
            assert!(matches!(error, Error::NoSuchPartition { count: 5, .. }), "{error}");
        }
        let clone = producer.clone();
        let panicked = tokio::spawn(async move { partition(&clone, record("three")).await });
        assert!(panicked.await.unwrap_err().is_panic());

        // Its CRC-32 is 3421780262.
        assert_eq!(partition(&producer, Record::to("t").key("123456789")).await.unwrap(), 2);
        let mut of_empty_keys = BTreeSet::new();
        for _ in 0..5 {
            of_empty_keys.insert(partition(&producer, Record::to("t").key("")).await.unwrap());
        }
        assert_eq!(of_empty_keys.len(), 5);

        let mut producer = options.transactional("id").start().await.unwrap();
        let transaction = producer.begin();
        let delivery = transaction.send(record("4")).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(delivery.await.unwrap().partition, 4);
    });
}
