from contextlib import nullcontext

import pytest
from confluent_kafka import Consumer, KafkaException, Producer

import ottla


@pytest.mark.parametrize("mended", [False, True])
def test_an_entry_is_booked(ottla_broker: ottla.Broker, mended: bool) -> None:
    address = {"bootstrap.servers": ottla_broker.bootstrap_servers}

    def start() -> Producer:
        producer = Producer({**address, "transactional.id": "clerk"})
        producer.init_transactions(30)
        return producer

    producer = start()
    with nullcontext() if mended else pytest.raises(KafkaException, match="fenced"):
        for attempt in [b"first", b"second"]:
            try:
                producer.begin_transaction()
                producer.produce("ledger", attempt)
                producer.flush(30)
                if attempt == b"first":
                    ottla_broker.fence("clerk")
                producer.commit_transaction(30)
                break
            except KafkaException as error:
                if mended and error.args[0].fatal():
                    producer = start()
                else:
                    producer.abort_transaction(30)  # The bug: a fenced producer cannot even abort.

    if mended:
        consumer = Consumer({**address, "group.id": "audit", "auto.offset.reset": "earliest"})
        consumer.subscribe(["ledger"])
        record = consumer.poll(30)
        consumer.close()
        assert record is not None and record.value() == b"second"
