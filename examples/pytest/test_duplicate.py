import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

import ottla


@pytest.mark.parametrize(("mended", "payments"), [(False, 3), (True, 2)])
def test_two_payments(ottla_broker: ottla.Broker, mended: bool, payments: int) -> None:
    address = {"bootstrap.servers": ottla_broker.bootstrap_servers}
    producer = Producer({**address, "enable.idempotence": mended})
    producer.produce("payments", b"10 EUR")
    assert producer.flush(30) == 0

    with ottla_broker.fault("lose-response", api="produce", times=1) as fault:
        producer.produce("payments", b"20 EUR")
        assert producer.flush(30) == 0
    assert fault.hits == 1

    consumer = Consumer({**address, "group.id": "audit"})
    assert consumer.get_watermark_offsets(TopicPartition("payments", 0), 30) == (0, payments)
    consumer.close()
