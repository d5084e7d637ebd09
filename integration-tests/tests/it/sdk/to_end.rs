//! `Consumer::read_to_end` with transactions, deleted records, and records that arrive meanwhile.

use std::time::Duration;

use ottla_client_sdk::{Client, Consumer, Error, Position, Record, TopicPartition};
use ottla_integration_tests::Broker;
use ottla_integration_tests::sdk::{client, run, take};

use super::consumer_protocol::{create, write};

async fn from_beginning(client: &Client) -> Consumer {
    let consumer = client.consumer().start().expect("a consumer");
    consumer.assign_topic("t", Position::Beginning).await.expect("assigned");
    consumer
}

/// The partitions and offsets of the records up to the end, sorted. `first` is called at the first record.
async fn read(consumer: &mut Consumer, first: impl FnOnce()) -> Result<Vec<(i32, i64)>, Error> {
    let (mut seen, mut first) = (Vec::new(), Some(first));
    let each = |record: ottla_client_sdk::ConsumerRecord| {
        first.take().into_iter().for_each(|first| first());
        seen.push((record.partition(), record.offset()));
        Ok::<_, Error>(())
    };
    consumer.read_to_end(each).await?;
    seen.sort_unstable();
    Ok(seen)
}

#[test]
fn partitions_may_be_empty_or_deleted_or_end_with_markers_and_aborted_records() {
    let broker = Broker::start_default();
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "t", 4).await;
        write(&client, "t", [0, 1, 1]).await;
        client.admin().delete_records(&TopicPartition::new("t", 1), 2).await.unwrap();
        let mut producer = client.producer().transactional("id").start().await.unwrap();
        for (partition, commits) in [(0, false), (2, true)] {
            let transaction = producer.begin();
            transaction.send(Record::to("t").partition(partition)).await.unwrap().await.unwrap();
            if commits { transaction.commit().await } else { transaction.abort().await }.unwrap();
        }
        let mut consumer = from_beginning(&client).await;
        assert_eq!(read(&mut consumer, || ()).await.unwrap(), [(0, 0), (2, 0)]);
        assert_eq!(read(&mut consumer, || ()).await.unwrap(), []);
    });
}

#[test]
fn an_open_transaction_is_waited_for_and_later_records_are_left_for_recv() {
    let broker = Broker::start_default();
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "t", 2).await;
        write(&client, "t", [0]).await;
        let mut producer = client.producer().transactional("id").start().await.unwrap();
        let open = producer.begin();
        open.send(Record::to("t").partition(1)).await.unwrap().await.unwrap();
        write(&client, "t", [1]).await;

        let impatient = Client::options(&broker.bootstrap()).call_max(Duration::from_secs(3));
        let mut impatient = from_beginning(&impatient.connect().await.unwrap()).await;
        let error = read(&mut impatient, || ()).await.unwrap_err();
        assert!(matches!(error, Error::OpenTransaction { partition: 1, offset: 0, .. }), "{error}");

        let mut consumer = from_beginning(&client).await;
        let (begin, begun) = tokio::sync::oneshot::channel();
        let meanwhile = async {
            begun.await.unwrap();
            write(&client, "t", [0, 1]).await;
            open.commit().await.unwrap();
        };
        let (seen, ()) = tokio::join!(read(&mut consumer, || begin.send(()).unwrap()), meanwhile);
        assert_eq!(seen.unwrap(), [(0, 0), (1, 0), (1, 1)]);
        let later = take(&mut consumer, 2).await;
        let mut later: Vec<_> = later.iter().map(|record| (record.partition(), record.offset())).collect();
        later.sort_unstable();
        assert_eq!(later, [(0, 1), (1, 2)]);
        assert_eq!(read(&mut impatient, || ()).await.unwrap(), [(0, 1), (1, 0), (1, 1), (1, 2)]);
    });
}
