from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer


# Either is enough. By default the module starts what it takes for a broker with ZooKeeper.
@pytest.fixture(params=["default", "kraft"])
def kafka(request: pytest.FixtureRequest) -> Iterator[KafkaContainer]:
    container = KafkaContainer("ottla-kafka:8.4.0")
    with container.with_kraft() if request.param == "kraft" else container:
        yield container


def test_an_order_arrives(kafka: KafkaContainer) -> None:
    address = {"bootstrap.servers": kafka.get_bootstrap_server()}
    producer = Producer(address)
    producer.produce("orders", b"one coffee")
    assert producer.flush(30) == 0

    consumer = Consumer({**address, "group.id": "kitchen", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    record = consumer.poll(30)
    consumer.close()
    assert record is not None and record.value() == b"one coffee"
