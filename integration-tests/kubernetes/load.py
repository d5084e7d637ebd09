"""A producer and a consumer group that run while a test changes the cluster."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from confluent_kafka import Consumer, Producer
from namespace import WAIT_MAX_SECONDS, until

PARTITIONS = 3


@contextmanager
def load(topic, settings):
    """Checks at the end that no record was refused, and that the group has found each once and in order."""
    producer = Producer({**settings, "enable.idempotence": True, "log_level": 2})
    member = Consumer({**settings, "group.id": "load", "auto.offset.reset": "earliest", "log_level": 2})
    member.subscribe([topic])
    outcomes, read, stop = [], {}, threading.Event()

    def consume(count, timeout):
        for record in member.consume(count, timeout):
            assert not record.error()
            assert read.setdefault((record.partition(), record.offset()), int(record.value())) == int(record.value())
        return len(read)

    def work():
        sent = 0
        while not stop.wait(0.02):
            for partition in range(PARTITIONS):
                producer.produce(
                    topic, f"{sent:1000}", partition=partition, on_delivery=lambda error, _: outcomes.append(error)
                )
            sent += 1
            producer.poll(0)
            consume(1000, 0)
        return sent

    with ThreadPoolExecutor() as pool:
        worker = pool.submit(work)
        try:
            until("the first records", lambda: read or worker.done())
            yield
        finally:
            stop.set()
        sent = worker.result()
    assert producer.flush(WAIT_MAX_SECONDS) == 0
    assert set(outcomes) == {None}
    until("the group to read everything", lambda: consume(100_000, 1) >= sent * PARTITIONS)
    member.close()
    assert read == {(partition, number): number for partition in range(PARTITIONS) for number in range(sent)}
