import json
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection

import pytest
from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer


# Either is enough. By default the module starts what it takes for a broker with ZooKeeper.
@pytest.fixture(params=["default", "kraft"])
def kafka(request: pytest.FixtureRequest) -> Iterator[KafkaContainer]:
    container = KafkaContainer("ottla-kafka:8.4.0")
    container.with_env("KAFKA_OTTLA_FAULTS_ENABLE", "true").with_exposed_ports(9095)
    with container.with_kraft() if request.param == "kraft" else container:
        yield container


def faults(kafka: KafkaContainer, method: str, rule: object = None) -> str:
    with closing(HTTPConnection(kafka.get_container_host_ip(), int(kafka.get_exposed_port(9095)), timeout=30)) as http:
        http.request(method, "/faults", json.dumps(rule) if rule else None, {"Content-Type": "application/json"})
        response = http.getresponse()
        answer = response.read().decode()
    assert response.status == 200, answer
    return answer


def test_an_order_arrives_despite_errors(kafka: KafkaContainer) -> None:
    faults(kafka, "POST", {"action": "error", "error": "NOT_ENOUGH_REPLICAS", "api": "produce", "times": 2})
    address = {"bootstrap.servers": kafka.get_bootstrap_server()}
    producer = Producer(address)
    producer.produce("orders", b"one coffee")
    assert producer.flush(30) == 0
    assert [rule["hits"] for rule in json.loads(faults(kafka, "GET"))] == [2]

    consumer = Consumer({**address, "group.id": "kitchen", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    record = consumer.poll(30)
    consumer.close()
    assert record is not None and record.value() == b"one coffee"
