//! The statistics of the client crate's producers and consumers.

use std::time::Duration;

use ottla_client_sdk::{Consumer, ConsumerStatistics, ErrorCode, Fault, Position, Record, TopicPartition};
use ottla_integration_tests::sdk::{client, run, take, until};
use ottla_integration_tests::{Broker, BrokerOptions};

use super::consumer_protocol::{create, write};
use super::share::queue;

fn broker() -> Broker {
    BrokerOptions::default().set("ottla.faults.enable", true).start()
}

/// Waits for a snapshot with this lag.
async fn at_lag(consumer: &Consumer, lag: u64) -> ConsumerStatistics {
    until(async || consumer.statistics().lag == Some(lag)).await;
    consumer.statistics()
}

#[test]
fn a_producer_counts_what_is_buffered_retried_written_and_refused() {
    let broker = broker();
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "t", 1).await;
        write(&client, "t", [0]).await;
        let producer = client.producer().linger(Duration::from_secs(100)).start().await.unwrap();
        for (code, errors) in [(ErrorCode::NotEnoughReplicas, 0), (ErrorCode::InvalidRecord, 3)] {
            client.admin().add_fault(&Fault::error(code).api("Produce").times(1)).await.unwrap();
            for _ in 0..3 {
                let _delivery = producer.send(Record::to("t").value(&[0; 1000])).await.unwrap();
            }
            assert!((3000..3200).contains(&producer.statistics().buffered_bytes));
            producer.flush().await;
            let seen = producer.statistics();
            assert_eq!((seen.records.total, seen.batches.total, seen.retries), (3, 1, 1));
            assert_eq!((seen.errors, seen.buffered_bytes, seen.delivery_latency.count), (errors, 0, 1));
            assert!((3000..3200).contains(&seen.bytes.total) && seen.request_latency.count >= 2, "{seen:?}");
        }
    });
}

#[test]
fn lag_grows_while_the_buffer_is_full_or_a_partition_is_paused_but_not_by_open_transactions() {
    let broker = broker();
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "t", 2).await;
        write(&client, "t", [0, 0, 0, 1]).await;
        let fault = Fault::error(ErrorCode::NotLeaderOrFollower).api("Fetch").topic("t").times(1);
        client.admin().add_fault(&fault).await.unwrap();
        let mut consumer = client.consumer().prefetch_bytes(1).start().unwrap();
        consumer.assign_topic("t", Position::Beginning).await.unwrap();
        let full = at_lag(&consumer, 4).await;
        assert!(full.buffered_bytes > 0 && full.retries > 0 && full.fetch_latency.count > 0, "{full:?}");
        assert_eq!((full.records.total, full.bytes.total), (0, full.buffered_bytes as u64));
        write(&client, "t", [0, 1]).await;
        at_lag(&consumer, 6).await;
        let count = consumer.recv_many(&mut Vec::new(), 3).await.unwrap();
        take(&mut consumer, 6 - count).await;
        let read = consumer.statistics();
        assert_eq!((read.lag, read.records.total, read.buffered_bytes, read.errors), (Some(0), 6, 0, 0));

        let paused = TopicPartition::new("t", 1);
        consumer.pause(&paused).unwrap();
        let mut producer = client.producer().transactional("id").start().await.unwrap();
        write(&client, "t", [1]).await;
        let open = producer.begin();
        open.send(Record::to("t").partition(1)).await.unwrap().await.unwrap();
        // Forgets the end, so that the next one is from after the transaction's record.
        consumer.seek(&paused, Position::Offset(2)).unwrap();
        let seen = &at_lag(&consumer, 1).await.partitions[&paused];
        assert_eq!((seen.position, seen.end, seen.is_paused), (Some(2), Some(3), true));
        open.commit().await.unwrap();
        assert_eq!(producer.statistics().records.total, 1);
        at_lag(&consumer, 3).await;
    });
}

#[test]
fn a_share_consumer_counts_redeliveries() {
    let broker = Broker::start_default();
    run(async {
        let client = client(&broker.bootstrap()).await;
        let options = queue(&client, "jobs", 1).await;
        write(&client, "jobs", [0; 2]).await;
        let mut member = options.start().unwrap();
        member.recv().await.unwrap().accept();
        assert_eq!(member.statistics().buffered_bytes, 1);
        member.recv().await.unwrap().release();
        member.recv().await.unwrap().accept();
        let seen = member.statistics();
        assert_eq!((seen.records.total, seen.redeliveries, seen.errors), (3, 1, 0));
        assert!(seen.bytes.total > 0 && seen.fetch_latency.count >= 2, "{seen:?}");
    });
}
