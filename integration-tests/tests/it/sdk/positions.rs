//! Where consumers start: after their offset has been deleted, and after an awaited seek.

use std::time::Duration;

use ottla_client_sdk::{Client, Error, Fault, Position, StartAt, TopicPartition};
use ottla_integration_tests::Broker;
use ottla_integration_tests::sdk::{HEARTBEAT, QUICK_GROUPS, client, run};

use super::consumer_protocol::{create, write};

#[test]
fn a_group_whose_offset_was_deleted_continues_at_the_start_of_the_log() {
    let mut broker = Broker::start_with(QUICK_GROUPS);
    let member = |client: &Client, start_at| {
        let options = client.consumer().start_at(start_at).group("g").heartbeat_every(HEARTBEAT);
        options.subscribe(["t"]).start().unwrap()
    };
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "t", 1).await;
        write(&client, "t", [0; 10]).await;
        let mut first = member(&client, StartAt::Beginning);
        first.recv().await.unwrap();
        first.close().await.unwrap();
    });
    // The leader epoch of the committed offset is then deleted, too.
    broker.restart();
    run(async {
        let client = client(&broker.bootstrap()).await;
        write(&client, "t", [0; 10]).await;
        client.admin().delete_records(&TopicPartition::new("t", 0), 15).await.unwrap();
        let mut second = member(&client, StartAt::default());
        assert_eq!(second.recv().await.unwrap().offset(), 15);
        assert_eq!(second.statistics().missed, 14);
    });
}

#[test]
fn a_record_that_is_written_after_an_awaited_seek_is_read() {
    let broker = Broker::start_with(&[QUICK_GROUPS, &[("ottla.faults.enable", "true")]].concat());
    run(async {
        let (client, writer) = (client(&broker.bootstrap()).await, client(&broker.bootstrap()).await);
        let place = TopicPartition::new("t", 0);
        create(&client, "t", 1).await;
        write(&writer, "t", [0]).await;
        let options = client.consumer().start_at(StartAt::Beginning).group("g").subscribe(["t"]);
        let mut member = options.start().unwrap();
        member.recv().await.unwrap();
        let slow = Fault::delay(Duration::from_millis(300)).api("ListOffsets");
        client.admin().add_fault(&slow).await.unwrap();

        let mut consumer = client.consumer().start().unwrap();
        consumer.assign_topic("t", Position::End).await.unwrap();
        assert_eq!(consumer.position(&place), Some(1));
        consumer.assign([(place.clone(), Position::Timestamp(i64::MAX))]).await.unwrap();
        member.reader().seek(&place, Position::End).unwrap().await.unwrap();
        write(&writer, "t", [0]).await;
        assert_eq!(consumer.recv().await.unwrap().offset(), 1);
        assert_eq!(member.recv().await.unwrap().offset(), 1);

        let missing = consumer.assign([(TopicPartition::new("t", 1), Position::End)]).await.unwrap_err();
        assert!(matches!(missing, Error::NoSuchPartition { partition: 1, .. }), "{missing}");
    });
}
