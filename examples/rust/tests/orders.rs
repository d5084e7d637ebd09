use ottla_client_sdk::{Client, Record, StartAt};
use ottla_test::{Broker, Cluster, Fault};

#[tokio::test]
async fn an_order_is_read() -> Result<(), Box<dyn std::error::Error>> {
    let broker = Broker::start()?;
    let client = Client::connect(broker.address()).await?;
    let producer = client.producer().start().await?;
    let fault = broker.fault(Fault::lose_response().api("produce").times(1))?;
    producer.send(Record::to("orders").value("tea")).await?.await?;
    assert_eq!(fault.hits()?, 1);

    let group = client.consumer().start_at(StartAt::Beginning).group("shop");
    let mut consumer = group.subscribe(["orders"]).start()?;
    assert_eq!(consumer.recv().await?.value(), Some(&b"tea"[..]));
    Ok(())
}

#[tokio::test]
async fn orders_are_taken_while_a_node_is_down() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = Cluster::start()?;
    let producer = Client::connect(cluster.address()).await?.producer().start().await?;
    producer.send(Record::to("orders").value("tea")).await?.await?;

    cluster.stop_node(1)?;
    producer.send(Record::to("orders").value("coffee")).await?.await?;
    cluster.start_node(1)?;
    Ok(())
}
