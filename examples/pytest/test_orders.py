from confluent_kafka import Consumer, Producer

import ottla


def test_an_order_arrives(ottla_broker: ottla.Broker) -> None:
    address = {"bootstrap.servers": ottla_broker.bootstrap_servers}
    producer = Producer(address)
    producer.produce("orders", b"2 apples")
    assert producer.flush(10) == 0

    consumer = Consumer({**address, "group.id": "shop", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    record = consumer.poll(10)
    consumer.close()
    assert record is not None and record.value() == b"2 apples"
