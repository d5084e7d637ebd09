use std::time::Duration;

use billing::{Invoice, Order};
use ottla_client_sdk::typed::Json;
use ottla_client_sdk::{Client, ConsumerRecord, NewTopic, Position, Record};
use ottla_test::{Broker, ErrorCode, Fault};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

async fn connect(broker: &Broker) -> Result<Client> {
    let client = Client::connect(broker.address()).await?;
    for topic in ["orders", "orders.dlq", "invoices"] {
        client.admin().create_topic(&NewTopic::new(topic).partitions(1)).await?;
    }
    Ok(client)
}

async fn send(client: &Client, value: &[u8]) -> Result {
    let producer = client.producer().start().await?;
    producer.send(Record::to("orders").key("alice").value(value)).await?.await?;
    Ok(())
}

async fn order(client: &Client, id: u64) -> Result {
    send(client, &Json::encode(&Order { id, quantity: 3, unit_cents: 250 })?).await
}

async fn read(client: &Client, topic: &str, offset: i64) -> Result<ConsumerRecord> {
    let mut consumer = client.consumer().start()?;
    consumer.assign_topic(topic, Position::Offset(offset)).await?;
    Ok(tokio::time::timeout(Duration::from_secs(60), consumer.recv()).await??)
}

async fn invoice(client: &Client, offset: i64) -> Result<Invoice> {
    Ok(Json::decode_value(&read(client, "invoices", offset).await?)?.ok_or("a tombstone")?)
}

#[tokio::test]
async fn a_restart_bills_no_order_twice() -> Result {
    let broker = Broker::start()?;
    let client = connect(&broker).await?;
    for (offset, order_id) in [(0, 7), (1, 8)] {
        let service = billing::start(&client).await?;
        order(&client, order_id).await?;
        assert_eq!(invoice(&client, offset).await?, Invoice { order_id, total_cents: 750 });
        service.close().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_refused_invoice_is_retried_before_the_customers_next_one() -> Result {
    let broker = Broker::start()?;
    let client = connect(&broker).await?;
    let refusal = Fault::error(ErrorCode::TopicAuthorizationFailed).api("produce").topic("invoices");
    let _fault = broker.fault(refusal.times(2))?;
    order(&client, 7).await?;
    order(&client, 8).await?;
    let service = billing::start(&client).await?;
    assert_eq!([invoice(&client, 0).await?.order_id, invoice(&client, 1).await?.order_id], [7, 8]);
    assert_eq!(service.statistics().handlers.map(|handlers| handlers.retries), Some(2));
    Ok(())
}

#[tokio::test]
async fn a_garbled_order_goes_to_the_dead_letter_topic() -> Result {
    let broker = Broker::start()?;
    let client = connect(&broker).await?;
    let _service = billing::start(&client).await?;
    send(&client, b"three teas").await?;
    order(&client, 7).await?;
    assert_eq!(invoice(&client, 0).await?.order_id, 7);
    assert_eq!(read(&client, "orders.dlq", 0).await?.value(), Some(&b"three teas"[..]));
    Ok(())
}
