//! Turns orders into invoices: many at once, and those of one customer in their order.

use ottla_client_sdk::typed::Json;
use ottla_client_sdk::{
    Client, ConcurrentConsumer, ConsumerRecord, Error, HandlerError, Producer, Record, StartAt,
};
use serde::{Deserialize, Serialize};

/// A value of the topic `orders`. Its key is the customer.
#[derive(Debug, Deserialize, Serialize)]
pub struct Order {
    pub id: u64,
    pub quantity: u32,
    pub unit_cents: u32,
}

/// A value of the topic `invoices`. After a crash it may be written again, which readers notice by `order_id`.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
pub struct Invoice {
    pub order_id: u64,
    pub total_cents: u64,
}

pub async fn start(client: &Client) -> Result<ConcurrentConsumer, Error> {
    let producer = client.producer().start().await?;
    let group = client.consumer().start_at(StartAt::Beginning).group("billing").subscribe(["orders"]);
    group.concurrent(100).dead_letter_topic("orders.dlq").start(move |record| bill(producer.clone(), record))
}

async fn bill(producer: Producer, record: ConsumerRecord) -> Result<(), HandlerError> {
    let order = Json::decode_value::<Order>(&record).map_err(HandlerError::from_decoding)?;
    let (Some(customer), Some(order)) = (record.key(), order) else {
        return Err(HandlerError::permanent("an order needs a key and a value"));
    };
    let total_cents = u64::from(order.quantity) * u64::from(order.unit_cents);
    let invoice = Json::encode(&Invoice { order_id: order.id, total_cents })?;
    // The second await is the acknowledgement. Without it, the order could be committed before its invoice is written.
    producer.send(Record::to("invoices").key(customer).value(&invoice)).await?.await?;
    Ok(())
}
