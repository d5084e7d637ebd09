import time
from threading import Event

import pytest
from confluent_kafka import Consumer, Producer

import ottla


@pytest.mark.parametrize(("mended", "shipped"), [(False, [b"milk"]), (True, [b"tea", b"milk"])])
def test_orders_are_shipped_together(ottla_broker: ottla.Broker, mended: bool, shipped: list[bytes]) -> None:
    address = {"bootstrap.servers": ottla_broker.bootstrap_servers}
    producer = Producer(address)
    producer.produce("orders", b"tea")
    assert producer.flush(30) == 0

    parcel: list[object] = []
    revoked = Event()

    def drop_work(*_: object) -> None:
        parcel.clear()  # The partition may go to another member.
        revoked.set()

    settings = {"auto.offset.reset": "earliest", "enable.auto.commit": False, "heartbeat.interval.ms": 100}
    consumer = Consumer({**address, **settings, "group.id": "shipping"})
    consumer.subscribe(["orders"], on_revoke=drop_work)
    deadline = time.monotonic() + 30

    def work() -> None:
        assert time.monotonic() < deadline
        if record := consumer.poll(0.1):
            parcel.append(record.value())
            if not mended:
                consumer.commit(asynchronous=False)  # The bug: the order is not shipped yet.

    while not parcel:
        work()
    ottla_broker.rebalance("shipping")
    while not revoked.is_set():
        work()
    producer.produce("orders", b"milk")
    while b"milk" not in parcel:
        work()

    assert parcel == shipped
    if mended:
        consumer.commit(asynchronous=False)
    consumer.close()
